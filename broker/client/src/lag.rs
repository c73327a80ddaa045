//! How far a consumer group has read each of its partitions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{
    client::{Client, Error, TopicPartition, timestamp},
    groups::{Committed, Group, Member, Positions, committed},
};

/// A partition that a group owns or has an offset for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress<'a> {
    /// The partition.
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

/// Asks for the committed offsets of a group, and for the ends of its partitions.
pub async fn of_group<'a>(client: &mut Client, group: &'a Group) -> Result<Vec<Progress<'a>>, Error> {
    let committed = committed(client, &group.id).await?;
    let owned = group.members.iter().flat_map(|member| &member.partitions);
    let all: BTreeSet<TopicPartition> = owned.chain(committed.keys()).cloned().collect();
    let times = client.led(all).await?.into_iter().map(|partition| (partition, timestamp::LATEST)).collect();
    let ends = client.offsets(&times).await?;
    let ends = ends.into_iter().filter_map(|(partition, end)| Some((partition, end.ok()?))).collect();
    Ok(combine(group, &committed, &ends))
}

/// The partitions of each member, those with the most partitions first; then the partitions without an owner.
pub fn combine<'a>(group: &'a Group, committed: &Positions, ends: &BTreeMap<TopicPartition, i64>) -> Vec<Progress<'a>> {
    let row = |partition: &TopicPartition, owner| Progress {
        partition: partition.clone(),
        committed: committed.get(partition).copied(),
        end: ends.get(partition).copied(),
        owner,
    };
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.partitions.len()));
    let mut rows = Vec::new();
    for member in members {
        let partitions: BTreeSet<&TopicPartition> = member.partitions.iter().collect();
        rows.extend(partitions.into_iter().map(|partition| row(partition, Some(member))));
    }

    let owned: BTreeSet<&TopicPartition> = group.members.iter().flat_map(|member| &member.partitions).collect();
    rows.extend(committed.keys().filter(|partition| !owned.contains(partition)).map(|partition| row(partition, None)));
    rows
}
