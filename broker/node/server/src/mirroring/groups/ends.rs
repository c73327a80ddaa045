//! Finds the upper limit for copied group offsets in each partition of this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use milena_metadata::image::MetadataImage;
use milena_metadata::mirror::MirrorState;
use milena_mirror::failback::{copies, follows_back};
use milena_mirror::offsets::End;
use milena_protocol::{Offset, TopicIdPartition};
use tokio::time::timeout;
use uuid::Uuid;

use super::RoundErrors;
use crate::mirroring::Link;
use crate::node::Node;

/// Time limit for the response of another broker of this cluster.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The stopped partitions that the source mirrors from this cluster, each with the epoch of its stop.
pub(super) type FollowedBack = BTreeSet<(TopicIdPartition, Option<i32>)>;

/// Finds the end of each partition.
/// Call it after reading the group offsets: if the source then still has the same topic id, the offsets belong to that topic.
pub(super) async fn find(
    link: &Link,
    mut partitions: BTreeSet<TopicIdPartition>,
    errors: &RoundErrors,
) -> BTreeMap<TopicIdPartition, End> {
    let image = link.node.image();
    skip_followed_back(link, &image, &mut partitions, errors).await;
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let source_ids = source_ids(link, &image, &partitions, errors).await;
    let high_watermarks = high_watermarks(&link.node, &image, &partitions).await;

    // A partition that has stopped meanwhile may have a high watermark above the source's records.
    let (image, mut ends) = (link.node.image(), BTreeMap::new());
    for TopicIdPartition { topic_id: id, partition: index } in partitions {
        let (Some(topic), Some(mirrored)) = (image.topics.by_id(id), image.mirrors.topic(id)) else { continue };
        let (partition, high_watermark) =
            (image.mirrors.partition(id, index), high_watermarks.get(&TopicIdPartition::new(id, index)));
        if high_watermark.is_none() && partition.stop_offset.is_none() && mirrored.state != MirrorState::Failed {
            errors.of_topic(&topic.name, "a partition of this topic has no responding leader in this cluster");
        }
        ends.insert(
            TopicIdPartition::new(id, index),
            End::new(mirrored, partition, source_ids.get(&id).copied(), high_watermark.copied()),
        );
    }
    ends
}

/// Removes the partitions whose group offsets at the source were mirrored from this cluster. Copying those offsets back
/// would undo a reset.
async fn skip_followed_back(
    link: &Link,
    image: &MetadataImage,
    partitions: &mut BTreeSet<TopicIdPartition>,
    errors: &RoundErrors,
) {
    let stored = |id: &TopicIdPartition| image.mirrors.partition(id.topic_id, id.partition);
    let key = |partition: &TopicIdPartition| (*partition, stored(partition).stop_epoch);
    let mut followed = std::mem::take(&mut *link.groups.followed_back.lock());
    followed.retain(|known| stored(&known.0).stop_offset.is_some() && key(&known.0) == *known);

    if partitions.iter().any(|it| stored(it).stop_offset.is_some() && !followed.contains(&key(it))) {
        match Box::pin(link.source.mirrors()).await {
            Ok(mirrors) => {
                let copies: BTreeMap<_, _> = copies(&mirrors).collect();
                let is_followed = |partition: &&TopicIdPartition| {
                    let ours = stored(partition);
                    let both = copies.get(&partition.topic_id).zip(ours.stop_offset);
                    both.is_some_and(|(copy, stop)| {
                        follows_back(copy, partition.partition, stop, ours.parting.map(|it| it.at_ms))
                    })
                };
                followed.extend(partitions.iter().filter(is_followed).map(key));
            }
            // A mirror needs no right to see the source's mirrors.
            Err(error) if error.is_refusal() => {}
            Err(error) => {
                errors.of_all(error);
                partitions.clear();
            }
        }
    }
    partitions.retain(|partition| !followed.contains(&key(partition)));
    *link.groups.followed_back.lock() = followed;
}

/// The id that each topic has at the source, by its id here.
async fn source_ids(
    link: &Link,
    image: &MetadataImage,
    partitions: &BTreeSet<TopicIdPartition>,
    errors: &RoundErrors,
) -> BTreeMap<Uuid, Uuid> {
    let mut topics: BTreeMap<&str, Uuid> = BTreeMap::new();
    for TopicIdPartition { topic_id: id, .. } in partitions {
        let is_sound = image.mirrors.topic(*id).is_some_and(|topic| topic.state != MirrorState::Failed);
        if let Some(topic) = image.topics.by_id(*id).filter(|_| is_sound) {
            topics.insert(&topic.name, *id);
        }
    }
    let (names, mut ids) = (topics.keys().copied().collect::<Vec<_>>(), BTreeMap::new());
    let response = link.source.metadata(Some(names.as_slice())).await;
    let Ok(response) = response.inspect_err(|error| errors.of_all(error)) else { return ids };

    for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
        if let Some(id) = topic.name.as_ref().and_then(|name| topics.remove(name.as_str())) {
            ids.insert(id, topic.topic_id);
        }
    }
    for name in topics.keys() {
        errors.of_topic(name, "the source returned no metadata for the topic");
    }
    ids
}

/// Requests the high watermarks from each leader once. Skips the partitions that have a stop offset.
async fn high_watermarks(
    node: &Node,
    image: &MetadataImage,
    partitions: &BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, Offset> {
    let mut by_leader: BTreeMap<i32, Vec<TopicIdPartition>> = BTreeMap::new();
    for &TopicIdPartition { topic_id: id, partition: index } in partitions {
        if let Some(partition) = image.topics.partition_by_id(id, index).filter(|partition| partition.has_leader())
            && image.mirrors.partition(id, index).stop_offset.is_none()
        {
            by_leader.entry(partition.leader).or_default().push(TopicIdPartition::new(id, index));
        }
    }

    let mut calls = Vec::with_capacity(by_leader.len());
    for (leader, partitions) in by_leader {
        calls.push(call_leader(node, leader, partitions));
    }
    join_all(calls).await.into_iter().flatten().collect()
}

async fn call_leader(node: &Node, leader: i32, partitions: Vec<TopicIdPartition>) -> Vec<(TopicIdPartition, Offset)> {
    let offsets: Vec<Option<Offset>> = if leader == node.id {
        partitions.iter().map(|id| node.led_high_watermark(id.topic_id, id.partition)).collect()
    } else {
        let response = timeout(BROKER_TIMEOUT, node.brokers.high_watermarks(leader, &partitions)).await;
        response.ok().and_then(Result::ok).unwrap_or_default()
    };
    partitions.into_iter().zip(offsets).filter_map(|(partition, offset)| Some((partition, offset?))).collect()
}
