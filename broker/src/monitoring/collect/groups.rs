//! Collects the metrics of the groups that this broker coordinates, including their lag.
//!
//! A scrape asks each leader once for its high watermarks. An unknown lag is omitted, and never reported as 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::summary::GroupSummary;
use milena_metadata::image::MetadataImage;
use milena_metrics::table;
use milena_protocol::Offset;
use tokio::time::timeout;
use uuid::Uuid;

use super::Out;
use crate::monitoring::ports::{Detail, Partitions};
use crate::node::Node;

/// Time limit for the answer of a shard or a leader. Prometheus waits ten seconds for the whole scrape.
const PATIENCE: Duration = Duration::from_secs(3);
/// Maximum series for all groups, because clients can create any number of groups. Groups beyond it get no series.
const SERIES_MAX: usize = 100_000;
/// Each time this many bytes fit into a group's name, its series count once more towards `SERIES_MAX`.
const NAME_BYTES: usize = 200;

#[derive(Default)]
pub(super) struct Groups {
    all: Vec<GroupSummary>,
    /// The number of groups, from the start of `all`, that get their own series.
    shown: usize,
    dropped_series: usize,
    high_watermarks: BTreeMap<Arc<str>, BTreeMap<i32, Offset>>,
}

impl Groups {
    pub(super) async fn gather(node: &Node, detail: Detail) -> Self {
        let mut all = node.coordinators.groups.look_at_all(PATIENCE, GroupShard::summaries).await.concat();
        if !detail.has_exporter {
            return Self { all, ..Self::default() };
        }

        // Sort small groups first, so that one huge group cannot displace the others.
        let weight = |group: &GroupSummary| 1 + group.name.len() / NAME_BYTES;
        all.sort_by_key(|group| (1 + group.offsets.len()) * weight(group));
        let (mut shown, mut all_series, mut dropped_series) = (0, 0, 0);
        for group in &all {
            let of_partitions = if detail.partitions == Partitions::None { 0 } else { 2 * group.offsets.len() };
            let series = 1 + by_topic(group).count() + of_partitions;
            all_series += series * weight(group);
            if all_series <= SERIES_MAX { shown += 1 } else { dropped_series += series }
        }
        let high_watermarks = high_watermarks(node, &node.image(), &all[..shown]).await;
        Self { all, shown, dropped_series, high_watermarks }
    }

    pub(super) fn write(&self, out: &mut Out<'_, '_>, detail: Detail) {
        for protocol in ["classic", "consumer"] {
            out.put(&table::GROUP_COUNT, &[protocol], self.all.iter().filter(|it| it.protocol == protocol).count());
        }
        for state in self.all.iter().map(|group| group.state).collect::<BTreeSet<_>>() {
            out.put(&table::GROUP_STATES, &[state], self.all.iter().filter(|it| it.state == state).count());
        }
        out.put(&table::DROPPED_SERIES, &[], self.dropped_series);

        let shown = &self.all[..self.shown];
        for group in shown {
            out.put(&table::GROUP_MEMBERS, &[&group.name], group.members);
        }
        for (group, offsets) in shown.iter().flat_map(|group| by_topic(group).map(move |offsets| (group, offsets))) {
            if let Some(lag) = offsets.iter().map(|committed| self.lag(committed)).sum::<Option<i64>>() {
                out.put(&table::GROUP_LAG_SUM, &[&group.name, &offsets[0].0], lag);
            }
        }
        if detail.partitions == Partitions::None {
            return;
        }

        let commits = || shown.iter().flat_map(|group| group.offsets.iter().map(move |it| (&group.name, it)));
        for (group, (topic, index, offset)) in commits() {
            out.put(&table::GROUP_OFFSET, &[group, topic, &index.to_string()], *offset);
        }
        for (group, committed @ (topic, index, _)) in commits() {
            if let Some(lag) = self.lag(committed) {
                out.put(&table::GROUP_LAG, &[group, topic, &index.to_string()], lag);
            }
        }
    }

    fn lag(&self, (topic, index, offset): &(Arc<str>, i32, Offset)) -> Option<i64> {
        let high_watermark = self.high_watermarks.get(topic)?.get(index).filter(|_| *offset >= 0)?;
        Some((high_watermark - offset).max(0))
    }
}

fn by_topic(group: &GroupSummary) -> impl Iterator<Item = &[(Arc<str>, i32, Offset)]> {
    group.offsets.chunk_by(|one, next| one.0 == next.0)
}

async fn high_watermarks(
    node: &Node,
    image: &MetadataImage,
    groups: &[GroupSummary],
) -> BTreeMap<Arc<str>, BTreeMap<i32, Offset>> {
    let mut by_leader: BTreeMap<i32, BTreeSet<(Uuid, i32)>> = BTreeMap::new();
    for offsets in groups.iter().flat_map(by_topic) {
        let Some(topic) = image.topics.by_name(&offsets[0].0) else { continue };
        for (index, partition) in offsets.iter().filter_map(|(_, index, _)| topic.partitions.get_key_value(index)) {
            by_leader.entry(partition.leader).or_default().insert((topic.id, *index));
        }
    }

    let asked = by_leader.into_iter().map(|(leader, partitions)| async move {
        let partitions = Vec::from_iter(partitions);
        let offsets = if leader == node.id {
            partitions.iter().map(|(topic_id, index)| node.led_high_watermark(*topic_id, *index)).collect()
        } else {
            let answer = timeout(PATIENCE, node.brokers.high_watermarks(leader, &partitions)).await;
            answer.ok().and_then(Result::ok).unwrap_or_default()
        };
        partitions.into_iter().zip(offsets)
    });

    let mut known: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for ((topic_id, index), offset) in join_all(asked).await.into_iter().flatten() {
        if let Some((topic, offset)) = image.topics.by_id(topic_id).zip(offset) {
            known.entry(Arc::clone(&topic.name)).or_default().insert(index, offset);
        }
    }
    known
}
