//! Collects the metrics of the groups that this broker coordinates, including their lag.
//!
//! A scrape asks each leader once for its high watermarks. An unknown lag is omitted, and never reported as 0.
//! A share group commits no offsets. The scrape asks the share coordinators how many of its records are finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join_all};
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::summary::GroupSummary;
use milena_coordinator::share_state::SharePartitionKey;
use milena_metadata::image::MetadataImage;
use milena_metrics::table;
use milena_protocol::{Offset, TopicIdPartition};
use milena_server::node::Node;
use tokio::time::timeout;

use super::Out;
use crate::monitoring::ports::{Detail, Partitions};

/// Time limit for the response of a coordinator shard or a leader. Prometheus waits ten seconds for the whole scrape.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum series for all groups, because clients can create any number of groups. Groups beyond it get no series.
pub(super) const SERIES_MAX: usize = 100_000;
/// Each time this many bytes fit into a group's name, its series count once more towards `SERIES_MAX`.
const NAME_BYTES: usize = 200;

const SHARE_STATES: &[&str] = &["Empty", "Stable", "Dead"];
const STREAMS_STATES: &[&str] = &["Empty", "NotReady", "Assigning", "Reconciling", "Stable", "Dead"];

#[derive(Default)]
pub(super) struct Groups {
    all: Vec<GroupSummary>,
    /// The number of groups, from the start of `all`, that get their own series.
    shown: usize,
    pub(super) dropped_series: usize,
    high_watermarks: BTreeMap<Arc<str>, BTreeMap<i32, Offset>>,
}

impl Groups {
    pub(super) async fn gather(node: &Node, detail: Detail) -> Self {
        let mut all = node.coordinators.groups.read_all(REQUEST_TIMEOUT, GroupShard::summaries).await.concat();
        if !detail.has_exporter {
            return Self { all, ..Self::default() };
        }

        // Sort small groups first, so that one huge group cannot displace the others.
        all.sort_by_key(|group| (1 + partitions(group)) * weight(&group.name));
        let (mut shown, mut all_series, mut dropped_series) = (0, 0, 0);
        for group in &all {
            let of_partitions = if detail.partitions == Partitions::None { 0 } else { 2 * partitions(group) };
            let share_topics = group.share_partitions.chunk_by(|one, next| one.topic_id == next.topic_id);
            let series = 1 + by_topic(group).count() + share_topics.count() + of_partitions;
            all_series += series * weight(&group.name);
            if all_series <= SERIES_MAX { shown += 1 } else { dropped_series += series }
        }

        let image = node.image();
        let finished = join_all(all[..shown].iter().map(|group| share_offsets(node, &image, group)));
        let (finished, high_watermarks) = join(finished, high_watermarks(node, &image, &all[..shown])).await;
        for (group, offsets) in all.iter_mut().zip(finished) {
            group.offsets.extend(offsets.unwrap_or_default());
        }
        Self { all, shown, dropped_series, high_watermarks }
    }

    pub(super) fn write(&self, out: &mut Out<'_, '_>, detail: Detail) {
        for protocol in ["classic", "consumer", "share", "streams"] {
            out.put(&table::GROUP_COUNT, &[protocol], self.all.iter().filter(|it| it.protocol == protocol).count());
        }
        for state in self.all.iter().map(|group| group.state).collect::<BTreeSet<_>>() {
            out.put(&table::GROUP_STATES, &[state], self.all.iter().filter(|it| it.state == state).count());
        }
        for (metric, protocol, states) in [
            (&table::SHARE_GROUP_COUNT, "share", SHARE_STATES),
            (&table::STREAMS_GROUP_COUNT, "streams", STREAMS_STATES),
        ] {
            for state in states {
                let count = self.all.iter().filter(|it| it.protocol == protocol && it.state == *state).count();
                out.put(metric, &[state], count);
            }
        }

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

/// How often a series with this group's name counts towards [`SERIES_MAX`].
pub(super) fn weight(group: &str) -> usize {
    1 + group.len() / NAME_BYTES
}

fn partitions(group: &GroupSummary) -> usize {
    group.offsets.len() + group.share_partitions.len()
}

/// For each partition that a share group has begun to read: the start offset plus the finished records above it. `None`
/// if a share coordinator does not respond.
async fn share_offsets(
    node: &Node,
    image: &MetadataImage,
    group: &GroupSummary,
) -> Option<Vec<(Arc<str>, i32, Offset)>> {
    let existing = group
        .share_partitions
        .iter()
        .filter_map(|TopicIdPartition { topic_id: id, partition: index }| Some((image.topics.by_id(*id)?, *index)));
    let requests = existing.map(|(topic, partition)| async move {
        let key = SharePartitionKey { group: Arc::clone(&group.name), topic_id: topic.id, partition };
        node.coordinators.share_states.summary(&key).await.map(|state| (&topic.name, partition, state))
    });
    let states = timeout(REQUEST_TIMEOUT, try_join_all(requests.collect::<Vec<_>>())).await.ok()?.ok()?;

    let begun = states.into_iter().filter(|(.., state)| state.start_offset >= 0);
    let offsets = begun.map(|(topic, index, state)| {
        (Arc::clone(topic), index, state.start_offset.saturating_add(state.delivery_complete_count.max(0).into()))
    });
    Some(offsets.collect())
}

fn by_topic(group: &GroupSummary) -> impl Iterator<Item = &[(Arc<str>, i32, Offset)]> {
    group.offsets.chunk_by(|one, next| one.0 == next.0)
}

async fn high_watermarks(
    node: &Node,
    image: &MetadataImage,
    groups: &[GroupSummary],
) -> BTreeMap<Arc<str>, BTreeMap<i32, Offset>> {
    let mut by_leader: BTreeMap<i32, BTreeSet<TopicIdPartition>> = BTreeMap::new();
    for offsets in groups.iter().flat_map(by_topic) {
        let Some(topic) = image.topics.by_name(&offsets[0].0) else { continue };
        for (index, partition) in offsets.iter().filter_map(|(_, index, _)| topic.partitions.get_key_value(index)) {
            by_leader.entry(partition.leader).or_default().insert(TopicIdPartition::new(topic.id, *index));
        }
    }
    for TopicIdPartition { topic_id, partition: index } in groups.iter().flat_map(|group| &group.share_partitions) {
        if let Some(partition) = image.topics.by_id(*topic_id).and_then(|topic| topic.partitions.get(index)) {
            by_leader.entry(partition.leader).or_default().insert(TopicIdPartition::new(*topic_id, *index));
        }
    }

    let requests = by_leader.into_iter().map(|(leader, partitions)| async move {
        let partitions = Vec::from_iter(partitions);
        let offsets = if leader == node.id {
            partitions.iter().map(|id| node.led_high_watermark(id.topic_id, id.partition)).collect()
        } else {
            let response = timeout(REQUEST_TIMEOUT, node.brokers.high_watermarks(leader, &partitions)).await;
            response.ok().and_then(Result::ok).unwrap_or_default()
        };
        partitions.into_iter().zip(offsets)
    });

    let mut known: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (TopicIdPartition { topic_id, partition: index }, offset) in join_all(requests).await.into_iter().flatten() {
        if let Some((topic, offset)) = image.topics.by_id(topic_id).zip(offset) {
            known.entry(Arc::clone(&topic.name)).or_default().insert(index, offset);
        }
    }
    known
}
