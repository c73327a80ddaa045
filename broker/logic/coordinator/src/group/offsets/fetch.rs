//! OffsetFetch, for one group.
//!
//! A partition without an offset gets -1 and no error. With `require_stable`, a partition with a pending transactional
//! offset gets an error, and the client retries. An offset for an earlier topic of the same name is ignored. Without
//! `require_stable`, the response has the replicated offsets and does not wait for later commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::mirror::Parting;
use milena_protocol::Timestamp;
use uuid::Uuid;

use super::{Committed, Key, NameId, OffsetCommitValue, Offsets};
use crate::group::request::GroupReply;
use crate::group::text::to_str_bytes;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::Outcome;

pub(in crate::group) fn fetch(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    require_stable: bool,
    request: &OffsetFetchRequestGroup,
) -> Outcome<GroupShard> {
    let response = OffsetFetchResponseGroup::default().with_group_id(request.group_id.clone());
    let checked = match shard.groups.get(request.group_id.as_str()) {
        Some(group) => group.check_offset_fetch(request.member_id.as_deref(), request.member_epoch),
        None => Ok(()),
    };
    let offsets = &shard.offsets;
    let group = offsets.groups.find(&request.group_id);
    let replaced = if require_stable { None } else { offsets.unreplicated.replaced(group) };
    let is_immediate = replaced.is_some();
    let offsets = Visible { offsets, require_stable, replaced: replaced.unwrap_or_default() };

    let response = match (checked, &request.topics, group) {
        (Err(error), _, _) => response.with_error_code(error.code()),
        (Ok(()), Some(topics), _) => {
            let responses = topics.iter().map(|topic| offsets.fetch_topic(at, &request.group_id, group, topic));
            response.with_topics(responses.collect())
        }
        (Ok(()), None, Some(group)) => response.with_topics(offsets.fetch_all(at, group)),
        (Ok(()), None, None) => response,
    };
    Outcome { is_immediate, ..Outcome::reply(GroupReply::OffsetFetch(response)) }
}

/// The id of the topic that has this name now, nil if there is none.
fn current_topic_id(at: GroupMoment<'_>, name: &str) -> Uuid {
    at.image.topics.by_name(name).map_or_else(Uuid::nil, |topic| topic.id)
}

/// The value that a committed offset shows. A mirror copies the log start sooner than offsets, so a forced cut-over can leave an
/// offset below the log start. A consumer would then jump to the end, so it gets the log start instead.
///
/// That also holds for a commit from before the cut-over: the group made it when this cluster was the source.
/// A negative offset means that the group has none, and stays.
fn shown(offset: i64, parting: Option<Parting>, is_copy: bool, committed_at: Timestamp) -> i64 {
    let parting = parting.filter(|parting| offset >= 0 && (is_copy || committed_at <= parting.at_ms));
    parting.map_or(offset, |parting| offset.max(parting.log_start))
}

fn shown_offset(at: GroupMoment<'_>, topic_id: Uuid, partition: i32, value: &OffsetCommitValue) -> i64 {
    shown(value.offset, at.image.mirrors.partition(topic_id, partition).parting, value.is_copy, value.commit_timestamp)
}

/// The offsets as one request sees them.
struct Visible<'a> {
    offsets: &'a Offsets,
    require_stable: bool,
    /// For each key with an unreplicated commit: its last replicated offset, if any. The response uses that one.
    replaced: BTreeMap<Key, Option<&'a Committed>>,
}

impl Visible<'_> {
    fn get(&self, key: &Key) -> Option<&Committed> {
        self.replaced.get(key).copied().unwrap_or_else(|| self.offsets.committed.get(key))
    }

    fn fetch_topic(
        &self,
        at: GroupMoment<'_>,
        group_name: &str,
        group: Option<NameId>,
        topic: &OffsetFetchRequestTopics,
    ) -> OffsetFetchResponseTopics {
        let topic_id = if topic.topic_id.is_nil() { current_topic_id(at, &topic.name) } else { topic.topic_id };
        let names = group.zip(self.offsets.topics.find(&topic.name));
        let partitions = topic.partition_indexes.iter().map(|&partition| {
            let key = names.map(|(group, topic)| Key { group, topic, partition });
            let committed = key.and_then(|key| self.get(&key)).filter(|offset| offset.is_for(topic_id));
            let awaited = self.offsets.awaited(at, topic_id, group_name, partition);
            let offset = awaited.as_ref().or(committed.map(|offset| &offset.value));
            self.partition_response(key, partition, offset.map(|it| (it, shown_offset(at, topic_id, partition, it))))
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    }

    fn fetch_all(&self, at: GroupMoment<'_>, group: NameId) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        let mut current = None;
        for (key, _) in self.offsets.committed.range(Key::all_of(group)) {
            let Some(offset) = self.get(key) else { continue };
            let topic_id = match current {
                Some((topic, topic_id)) if topic == key.topic => topic_id,
                _ => {
                    let name: &Arc<str> = self.offsets.topics.name(key.topic);
                    topics.push(OffsetFetchResponseTopics::default().with_name(TopicName(to_str_bytes(name))));
                    current_topic_id(at, name)
                }
            };
            current = Some((key.topic, topic_id));
            if let (Some(topic), true) = (topics.last_mut(), offset.is_for(topic_id)) {
                topic.partitions.push(self.partition_response(
                    Some(*key),
                    key.partition,
                    Some((&offset.value, shown_offset(at, topic_id, key.partition, &offset.value))),
                ));
            }
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        topics
    }

    fn partition_response(
        &self,
        key: Option<Key>,
        partition: i32,
        offset: Option<(&OffsetCommitValue, i64)>,
    ) -> OffsetFetchResponsePartitions {
        let response = OffsetFetchResponsePartitions::default()
            .with_partition_index(partition)
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(StrBytes::default()));
        if self.require_stable && key.is_some_and(|key| self.offsets.pending.contains(key)) {
            return response.with_error_code(ResponseError::UnstableOffsetCommit.code());
        }
        match offset {
            Some((value, shown)) => response
                .with_committed_offset(shown)
                .with_committed_leader_epoch(value.leader_epoch)
                .with_metadata(Some(to_str_bytes(&value.metadata))),
            None => response,
        }
    }
}

#[test]
fn only_a_commit_after_the_cut_over_may_lie_below_its_log_start() {
    let parting =
        Parting { shared_end: 12, copied_end: 12, log_start: 11, at_ms: 100, is_forced: true, last_crc: None };
    let found = [(true, 200), (false, 50), (false, 200)].map(|(is_copy, at)| shown(5, Some(parting), is_copy, at));
    assert_eq!(found, [11, 11, 5]);
    assert_eq!(shown(5, None, true, 50), 5);
    assert_eq!([-1, 12].map(|offset| shown(offset, Some(parting), true, 50)), [-1, 12]);
}
