//! The offsets that a mirror brings from another cluster.
//!
//! They change only a group without members, and never lower an offset. They create a simple group, which a member of
//! any protocol except that of share groups can join.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Timestamp;
use milena_protocol::types::NO_TIMESTAMP;
use milena_protocol::wire::STRING_BYTES_MAX;

use super::OffsetCommitValue;
use crate::group::record::GroupRecord;
use crate::group::request::{Copied, CopiedOffset, GroupReply};
use crate::group::{Group, GroupMoment, GroupShard, OUT_OF_MEMORY};
use crate::shard::Outcome;

/// How often an offset is renewed within `offsets.retention.minutes`. It keeps most of that time if the source is lost.
const RENEWALS: Timestamp = 10;

pub(in crate::group) fn copy(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    name: &Arc<str>,
    wanted: Vec<CopiedOffset>,
) -> Outcome<GroupShard> {
    let reply = |reply| Outcome::<GroupShard>::reply(GroupReply::CopyOffsets(reply));
    let (offsets, group) = (&shard.offsets, shard.groups.get(name));
    if matches!(group, Some(Group::Share(_))) {
        return reply(Err(ResponseError::GroupIdNotFound));
    }
    if name.len() > STRING_BYTES_MAX {
        return reply(Err(ResponseError::InvalidGroupId));
    }

    let has_members = group.is_some_and(|group| !group.is_empty());
    let metadata_length_max = usize::try_from(at.settings.offset_metadata_max_bytes).unwrap_or(0);
    let (mut records, mut after) = (Vec::new(), Vec::with_capacity(wanted.len()));
    for wanted in wanted {
        let Some(topic) = at.image.topics.by_id(wanted.topic_id) else {
            after.push(None);
            continue;
        };
        let key = offsets.find(name, &topic.name, wanted.partition);
        let known = key.and_then(|key| offsets.committed.get(&key)).filter(|known| known.is_for(topic.id));
        let known = known.map(|known| &known.value);

        // A record that is written now would override the offset that an open transaction commits later.
        let is_in_use = has_members || key.is_some_and(|key| offsets.pending.contains(key));
        let Some(value) = next_value(at, known, &wanted).filter(|_| !is_in_use) else {
            after.push(known.map(|known| known.offset));
            continue;
        };
        if value.metadata.len() > STRING_BYTES_MAX || value.metadata.encode_utf16().count() > metadata_length_max {
            return reply(Err(ResponseError::OffsetMetadataTooLarge));
        }
        after.push(Some(value.offset));
        let (group, topic) = (Arc::clone(name), Arc::clone(&topic.name));
        records.push(GroupRecord::OffsetCommit { group, topic, partition: wanted.partition, value: Some(value) });
    }

    if !records.is_empty() && !offsets.has_memory_for(&records, at.memory_available) {
        return reply(Err(OUT_OF_MEMORY));
    }
    Outcome { records, is_divisible: true, ..reply(Ok(Copied { has_members, offsets: after })) }
}

/// The value that replaces `known`; `None` if `known` stays.
fn next_value(
    at: GroupMoment<'_>,
    known: Option<&OffsetCommitValue>,
    wanted: &CopiedOffset,
) -> Option<OffsetCommitValue> {
    if !wanted.overrides && !known.is_some_and(|known| known.is_copy) {
        return None;
    }

    let is_newer = |offset: &i64| {
        known.is_none_or(|known| {
            *offset > known.offset || (*offset == known.offset && known.is_copy && known.metadata != wanted.metadata)
        })
    };
    if let Some(offset) = wanted.offset.filter(is_newer) {
        return Some(OffsetCommitValue {
            offset,
            leader_epoch: wanted.leader_epoch,
            metadata: Arc::clone(&wanted.metadata),
            commit_timestamp: at.wall,
            expire_timestamp: NO_TIMESTAMP,
            topic_id: wanted.topic_id,
            is_copy: true,
        });
    }

    // A client's commit is renewed, too: after its expiry the source's lower offset would take its place.
    let age_max = Timestamp::from(at.settings.offsets_retention_minutes) * 60_000 / RENEWALS;
    let old = known.filter(|known| at.wall.saturating_sub(known.commit_timestamp) >= age_max)?;
    Some(OffsetCommitValue { commit_timestamp: at.wall, expire_timestamp: NO_TIMESTAMP, is_copy: true, ..old.clone() })
}
