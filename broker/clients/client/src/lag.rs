//! How far a group has read each of its partitions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{
    client::{Client, Error, TopicPartition, timestamp},
    group_kind::GroupKind,
    groups::{Committed, Group, Member, Positions, committed},
    share_groups,
};

/// The positions of a group of any kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// The committed offsets, or the start offsets of a share group.
    pub positions: Positions,
    /// The lags that the broker reports for a share group. They leave out finished records after the start offset.
    share_lags: Option<BTreeMap<TopicPartition, i64>>,
}

impl Standing {
    /// Reads the positions from the group's coordinator.
    pub async fn read(client: &mut Client, kind: GroupKind, id: &str) -> Result<Self, Error> {
        if kind != GroupKind::Share {
            return Ok(Self { positions: committed(client, id).await?, share_lags: None });
        }

        let entries = share_groups::positions(client, id).await?;
        let positions =
            entries.iter().filter_map(|(partition, entry)| Some((partition.clone(), entry.start?))).collect();
        let lags = entries.into_iter().filter_map(|(partition, entry)| Some((partition, entry.lag?))).collect();
        Ok(Self { positions, share_lags: Some(lags) })
    }

    /// The number of offsets that the group has not finished, given the high watermarks.
    pub fn lag(&self, partition: &TopicPartition, ends: &BTreeMap<TopicPartition, i64>) -> Option<i64> {
        match &self.share_lags {
            Some(lags) => lags.get(partition).copied(),
            None => Some(ends.get(partition)?.saturating_sub(self.positions.get(partition)?.offset).max(0)),
        }
    }

    /// The sum of all lags. `None` if the group has no position, or if a lag is unknown.
    pub fn total_lag(&self, ends: &BTreeMap<TopicPartition, i64>) -> Option<i64> {
        let mut lags = self.positions.keys().map(|partition| self.lag(partition, ends));
        lags.try_fold(0_i64, |sum, lag| Some(sum.saturating_add(lag?))).filter(|_| !self.positions.is_empty())
    }
}

/// A partition that a group owns or has an offset for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress<'a> {
    pub partition: TopicPartition,
    /// `None` before the group's first commit.
    pub committed: Option<Committed>,
    /// The high watermark; `None` if no leader reports it.
    pub end: Option<i64>,
    /// The member that reads the partition now.
    pub owner: Option<&'a Member>,
}

impl Progress<'_> {
    /// The number of offsets between the committed one and the end.
    pub fn lag(&self) -> Option<i64> {
        Some(self.end?.saturating_sub(self.committed?.offset))
    }
}

/// Requests the committed offsets of a consumer group or streams group, and the end offsets of its partitions.
pub async fn of_group<'a>(client: &mut Client, group: &'a Group) -> Result<Vec<Progress<'a>>, Error> {
    let committed = committed(client, &group.id).await?;
    let owned = group.members.iter().flat_map(|member| &member.partitions);
    let all: BTreeSet<TopicPartition> = owned.chain(committed.keys()).cloned().collect();
    let times = client.led(all).await?.into_iter().map(|partition| (partition, timestamp::LATEST)).collect();
    let ends = client.offsets(&times).await?;
    let ends = ends.into_iter().filter_map(|(partition, end)| Some((partition, end.ok()?))).collect();
    Ok(combine(group, &committed, &ends))
}

/// Lists the partitions of each member, beginning with the member that has the most; then the partitions without an
/// owner.
pub fn combine<'a>(group: &'a Group, committed: &Positions, ends: &BTreeMap<TopicPartition, i64>) -> Vec<Progress<'a>> {
    let entry = |partition: &TopicPartition, owner| Progress {
        partition: partition.clone(),
        committed: committed.get(partition).copied(),
        end: ends.get(partition).copied(),
        owner,
    };
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.partitions.len()));
    let mut entries = Vec::new();
    for member in members {
        let partitions: BTreeSet<&TopicPartition> = member.partitions.iter().collect();
        entries.extend(partitions.into_iter().map(|partition| entry(partition, Some(member))));
    }

    let owned: BTreeSet<&TopicPartition> = group.members.iter().flat_map(|member| &member.partitions).collect();
    entries.extend(
        committed.keys().filter(|partition| !owned.contains(partition)).map(|partition| entry(partition, None)),
    );
    entries
}
