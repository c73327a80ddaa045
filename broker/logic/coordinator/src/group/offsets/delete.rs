//! Deletes offsets, for OffsetDelete and when their topic is deleted.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use milena_metadata::image::MetadataDelta;

use super::{Committed, Key, Offsets};
use crate::group::record::GroupRecord;
use crate::group::request::GroupReply;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::Outcome;

/// Handles OffsetDelete. It fails for a subscribed topic, and succeeds for an offset that does not exist.
pub(in crate::group) fn delete(shard: &GroupShard, request: &OffsetDeleteRequest) -> Outcome<GroupShard> {
    let reply = |response| Outcome::reply(GroupReply::OffsetDelete(response));
    let group = shard.groups.get(request.group_id.as_str());
    let checked = match group {
        _ if request.group_id.is_empty() => Err(ResponseError::InvalidGroupId),
        Some(group) => group.check_offset_delete(),
        None if shard.offsets.contains(&request.group_id) => Ok(()),
        None => Err(ResponseError::GroupIdNotFound),
    };
    if let Err(error) = checked {
        return reply(OffsetDeleteResponse::default().with_error_code(error.code()));
    }
    let mut records = Vec::new();
    let topics = request.topics.iter().map(|topic| {
        let is_subscribed = group.is_some_and(|group| group.is_subscribed_to(&topic.name));
        let error_code = if is_subscribed { ResponseError::GroupSubscribedToTopic.code() } else { 0 };
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error_code)
        });
        let topic_response =
            OffsetDeleteResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions.collect());
        if !is_subscribed {
            let known = shard.offsets.known(&request.group_id, topic);
            records.extend(known.map(|key| shard.offsets.tombstone(key)));
        }
        topic_response
    });
    let response = OffsetDeleteResponse::default().with_topics(topics.collect());
    Outcome { records, ..reply(response) }
}

/// Deletes the committed and the pending offsets of deleted topics. It copies those of kept topics first.
pub(in crate::group) fn on_image(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    delta: &MetadataDelta,
) -> Outcome<GroupShard> {
    let offsets = &shard.offsets;
    let deleted = delta.topics.deleted.values();
    let deleted: BTreeMap<_, _> =
        deleted.filter_map(|topic| Some((offsets.topics.find(&topic.name)?, topic.id))).collect();

    let mut records = Vec::new();
    if !delta.deleted_entries.is_empty() || !delta.topics.deleted.is_empty() {
        records.extend(offsets.kept.tombstones(at.image));
    }
    if !deleted.is_empty() {
        records.extend(offsets.copies(at));
        records.extend(
            offsets.tombstones_where(|key, offset| deleted.get(&key.topic).is_some_and(|id| offset.is_for(*id))),
        );
    }
    Outcome { records, is_divisible: true, ..Outcome::default() }
}

impl Offsets {
    /// A tombstone deletes a key's committed offset and all its pending ones. So it is written only if `is_gone` holds
    /// for all of them.
    pub(super) fn tombstones_where(&self, is_gone: impl Fn(Key, &Committed) -> bool) -> Vec<GroupRecord> {
        let all = || self.committed.iter().chain(self.pending.iter());
        let mut gone: BTreeSet<Key> =
            all().filter(|(key, offset)| is_gone(**key, offset)).map(|(key, _)| *key).collect();
        if !gone.is_empty() {
            for (key, _) in all().filter(|(key, offset)| !is_gone(**key, offset)) {
                gone.remove(key);
            }
        }
        gone.into_iter().map(|key| self.tombstone(key)).collect()
    }

    /// The keys of the requested partitions that have a committed or a pending offset.
    fn known(&self, group: &str, topic: &OffsetDeleteRequestTopic) -> impl Iterator<Item = Key> {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        indexes
            .filter_map(|partition| self.find(group, &topic.name, partition))
            .filter(|key| self.committed.contains_key(key) || self.pending.contains(*key))
    }
}
