mod copy;
mod kept;
mod model;
mod transacted;

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetDeleteRequest, TopicName, TxnOffsetCommitRequest,
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use milena_metadata::Record;
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_metadata::record::TopicRecord;
use uuid::Uuid;

use super::super::request::{GroupReply, GroupRequest};
use super::super::settings::GroupSettings;
use super::super::test_support::{Groups, Member};
use super::super::text::to_str_bytes;
use super::*;
use crate::shard::Shard as _;
use crate::test_support::{WALL_AT_ZERO, client};

const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const MINUTE: Millis = 60_000;
const DAY: Millis = 24 * 60 * MINUTE;
const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { producer_id: 1_000, producer_epoch: 2 };

fn groups() -> Groups {
    Groups::new(GroupSettings::default())
}

fn name(topic: &str) -> TopicName {
    TopicName(to_str_bytes(topic))
}

/// OffsetCommit of a simple consumer, for one partition.
fn commit_request(group: &str, topic: &str, partition: i32, offset: i64) -> OffsetCommitRequest {
    let entry = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![entry]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(to_str_bytes(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_retention_time_ms(-1)
        .with_topics(vec![topic])
}

/// TxnOffsetCommit, for one partition.
fn transactional_request(
    producer: ProducerIdAndEpoch,
    group: &str,
    generation: i32,
    topic: &str,
    partition: i32,
    offset: i64,
) -> TxnOffsetCommitRequest {
    let entry =
        TxnOffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
    TxnOffsetCommitRequest::default()
        .with_group_id(GroupId(to_str_bytes(group)))
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.producer_epoch)
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![
            TxnOffsetCommitRequestTopic::default()
                .with_name(TopicName(to_str_bytes(topic)))
                .with_topic_id(Uuid::nil())
                .with_partitions(vec![entry]),
        ])
}

/// What driving the shard looks like for offsets.
impl Groups {
    /// The error of the first partition.
    fn commit(&mut self, version: i16, request: OffsetCommitRequest) -> i16 {
        let commit_timestamps = Vec::new();
        let client = client("client", version);
        match self.call(GroupRequest::OffsetCommit { client, request, commit_timestamps }) {
            GroupReply::OffsetCommit(response) => response.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    pub(in crate::group) fn commit_simply(&mut self, group: &str, topic: &str, partition: i32, offset: i64) {
        assert_eq!(self.commit(9, commit_request(group, topic, partition, offset)), 0);
    }

    fn commit_as(&mut self, member: &Member, topic: &str, offset: i64) -> i16 {
        let request = commit_request(&member.group, topic, 0, offset)
            .with_member_id(to_str_bytes(&member.id))
            .with_generation_id_or_member_epoch(member.generation);
        self.commit(8, request)
    }

    fn commit_in_transaction(&mut self, group: &str, generation: i32, topic: &str, offset: i64) -> i16 {
        self.commit_in_transaction_of(transactional_request(PRODUCER, group, generation, topic, 0, offset))
    }

    /// Adds the topic's id, as the handler does.
    fn commit_in_transaction_of(&mut self, mut request: TxnOffsetCommitRequest) -> i16 {
        let topic = &mut request.topics[0];
        topic.topic_id = self.image.topics.by_name(&topic.name).map_or_else(Uuid::nil, |topic| topic.id);
        self.commit_in_version(3, request)
    }

    fn commit_in_version(&mut self, version: i16, request: TxnOffsetCommitRequest) -> i16 {
        match self.call(GroupRequest::TxnOffsetCommit { client: client("client", version), request }) {
            GroupReply::TxnOffsetCommit(response) => response.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    /// Offset and error of one partition.
    fn fetch(&mut self, require_stable: bool, group: &str, topic: &str, partition: i32) -> (i64, i16) {
        let topic = OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(vec![partition]);
        let topics = self.fetch_topics(require_stable, group, Some(vec![topic]));
        let entry = &topics[0].2;
        (entry[0].1, entry[0].2)
    }

    /// Every offset of a group: topic, partition, offset.
    fn fetch_all(&mut self, group: &str) -> Vec<(String, i32, i64)> {
        let topics = self.fetch_topics(false, group, None);
        let entries = topics
            .into_iter()
            .flat_map(|(name, _, entries)| entries.into_iter().map(move |entry| (name.clone(), entry)));
        entries.map(|(name, (partition, offset, _))| (name, partition, offset)).collect()
    }

    #[expect(clippy::type_complexity, reason = "name, id, rows of partition, offset and error")]
    fn fetch_topics(
        &mut self,
        require_stable: bool,
        group: &str,
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    ) -> Vec<(String, Uuid, Vec<(i32, i64, i16)>)> {
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(to_str_bytes(group)))
            .with_member_epoch(-1)
            .with_topics(topics);
        match self.call(GroupRequest::OffsetFetch { client: client("client", 9), require_stable, group }) {
            GroupReply::OffsetFetch(response) => {
                assert_eq!(response.error_code, 0);
                let topics = response.topics.into_iter().map(|topic| {
                    let entries = topic.partitions.iter();
                    let entries =
                        entries.map(|entry| (entry.partition_index, entry.committed_offset, entry.error_code));
                    (topic.name.to_string(), topic.topic_id, entries.collect())
                });
                topics.collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// The error of the whole, and of the first partition.
    fn delete_offset(&mut self, group: &str, topic: &str, partition: i32) -> (i16, Option<i16>) {
        let entry = OffsetDeleteRequestPartition::default().with_partition_index(partition);
        let topic = OffsetDeleteRequestTopic::default().with_name(name(topic)).with_partitions(vec![entry]);
        let request =
            OffsetDeleteRequest::default().with_group_id(GroupId(to_str_bytes(group))).with_topics(vec![topic]);
        match self.call(GroupRequest::OffsetDelete { request }) {
            GroupReply::OffsetDelete(response) => {
                let entry = response.topics.first().and_then(|topic| topic.partitions.first());
                (response.error_code, entry.map(|entry| entry.error_code))
            }
            other => panic!("{other:?}"),
        }
    }

    /// These topics are all that there are; their ids are given.
    fn set_topic_ids(&mut self, topics: &[(&str, u128)]) {
        let record = |&(name, id): &(&str, u128)| {
            Record::Topic(TopicRecord { name: name.into(), topic_id: Uuid::from_u128(id) })
        };
        let image = MetadataImage::from_records(&topics.iter().map(record).collect::<Vec<_>>(), 0, 0);
        let delta = MetadataDelta::between(&self.image, &image);
        self.publish(image, &delta);
    }
}

#[test]
fn a_simple_consumer_commits_and_reads_its_offsets() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 3, 55);
    groups.commit_simply("g", "t", 3, 56);
    groups.commit_simply("g", "u", 0, 7);
    groups.commit_simply("other", "t", 3, 1);
    for _ in 0..2 {
        assert_eq!(groups.fetch(false, "g", "t", 3), (56, 0));
        assert_eq!(groups.fetch(true, "g", "t", 4), (-1, 0), "never committed");
        assert_eq!(groups.fetch(false, "none", "t", 3), (-1, 0), "no such group");
        assert_eq!(groups.fetch_all("g"), [("t".into(), 3, 56), ("u".into(), 0, 7)]);
        assert_eq!(groups.fetch_all("none"), []);
        groups.reload();
    }
}

#[test]
fn a_generation_needs_a_group() {
    let mut groups = groups();
    let with_generation = || commit_request("g", "t", 0, 5).with_generation_id_or_member_epoch(3);
    assert_eq!(groups.commit(8, with_generation()), 22, "ILLEGAL_GENERATION");
    assert_eq!(groups.commit(9, with_generation()), 69, "GROUP_ID_NOT_FOUND");
    assert_eq!(groups.commit_in_transaction("g", 3, "t", 5), 22);
    groups.commit_simply("g", "t", 0, 5);
    assert_eq!(groups.commit(9, with_generation()), 25, "a simple group has no members");
}

/// Anybody may commit under any name, and what is committed stays for a week.
#[test]
fn offsets_of_made_up_groups_take_no_more_than_the_memory_that_is_left_and_others_go_on() {
    let mut groups = Groups::new(GroupSettings::default());
    groups.memory = 1 << 20;
    groups.commit_simply("usual", "t", 0, 1);
    let noted = |group: &str| {
        let mut request = commit_request(group, "t", 0, 1);
        request.topics[0].partitions[0].committed_metadata = Some(to_str_bytes(&"x".repeat(4_096)));
        request
    };
    let codes: Vec<_> = (0..1_000).map(|index| groups.commit(9, noted(&format!("made-up-{index}")))).collect();
    assert_eq!((codes[0], codes[999]), (0, COORDINATOR_NOT_AVAILABLE));
    let in_transaction = transactional_request(PRODUCER, "made-up", -1, "t", 0, 1);
    groups.memory = groups.shard.weight() + 100;
    assert_eq!(groups.commit_in_transaction_of(in_transaction), COORDINATOR_NOT_AVAILABLE);
    groups.commit_simply("usual", "t", 0, 2);
    assert_eq!(groups.fetch(false, "usual", "t", 0), (2, 0));
}

#[test]
fn members_commit_in_their_generation_and_others_not_at_all() {
    let mut groups = groups();
    let mut members = [Member::new("g", &["t"])];
    groups.settle(&mut members);
    let [member] = members;
    assert_eq!(groups.commit_as(&member, "t", 5), 0);
    let stale = Member { generation: member.generation - 1, ..member.clone() };
    assert_eq!(groups.commit_as(&stale, "t", 6), 22);
    assert_eq!(groups.commit(9, commit_request("g", "t", 0, 7)), 25, "somebody else");
    assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
}

#[test]
fn too_long_metadata_refuse_their_partition_only() {
    let mut groups = groups();
    let check = |groups: &mut Groups, metadata: &str, expected| {
        let mut request = commit_request("g", "t", 0, 5);
        let mut long = request.topics[0].partitions[0].clone();
        request.topics[0].partitions[0].partition_index = 1;
        long.committed_metadata = Some(to_str_bytes(metadata));
        request.topics[0].partitions.insert(0, long);
        assert_eq!(groups.commit(9, request), expected, "{} bytes", metadata.len());
        assert_eq!(groups.fetch(false, "g", "t", 1), (5, 0));
    };
    check(&mut groups, &"x".repeat(4_097), 12);
    assert_eq!(groups.fetch(false, "g", "t", 0), (-1, 0));
    check(&mut groups, &"x".repeat(4_096), 0);
    check(&mut groups, &"ü".repeat(4_096), 0);
    check(&mut groups, &"ü".repeat(4_097), 12);
}

#[test]
fn offsets_of_a_transaction_count_when_it_is_committed() {
    for result in [TransactionResult::Commit, TransactionResult::Abort] {
        let mut groups = groups();
        groups.commit_simply("g", "t", 0, 5);
        assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
        groups.reload();
        assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
        assert_eq!(groups.fetch(true, "g", "t", 0), (-1, 88), "UNSTABLE_OFFSET_COMMIT");
        let later_epoch = ProducerIdAndEpoch { producer_epoch: PRODUCER.producer_epoch + 1, ..PRODUCER };
        groups.end_transaction(later_epoch, result);
        let expected = if result == TransactionResult::Commit { 9 } else { 5 };
        for _ in 0..2 {
            assert_eq!(groups.fetch(true, "g", "t", 0), (expected, 0));
            groups.reload();
        }
    }
}

#[test]
fn of_a_plain_and_a_transactional_commit_the_later_record_counts() {
    let mut groups = groups();
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
    groups.commit_simply("g", "t", 0, 20);
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(groups.fetch(true, "g", "t", 0), (20, 0));
}

#[test]
fn deleted_offsets_do_not_come_back_with_a_transaction() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 0, 5);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
    assert_eq!(groups.delete_offset("g", "t", 0), (0, Some(0)));
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(groups.fetch(true, "g", "t", 0), (-1, 0));
    assert_eq!(groups.delete_offset("g", "t", 0), (0, Some(0)), "there was nothing left to delete");
}

#[test]
fn offsets_of_topics_that_are_read_cannot_be_deleted() {
    let mut groups = groups();
    let mut members = [Member::new("g", &["t"])];
    groups.settle(&mut members);
    assert_eq!(groups.commit_as(&members[0], "t", 5), 0);
    assert_eq!(groups.commit_as(&members[0], "u", 5), 0);
    assert_eq!(groups.delete_offset("g", "t", 0), (0, Some(86)), "GROUP_SUBSCRIBED_TO_TOPIC");
    assert_eq!(groups.delete_offset("g", "u", 0), (0, Some(0)));
    assert_eq!(groups.fetch_all("g"), [("t".into(), 0, 5)]);
    assert_eq!(groups.delete_offset("", "t", 0), (24, None));
}

#[test]
fn offsets_of_a_simple_consumer_expire_after_their_retention() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 0, 5);
    groups.advance(3 * DAY);
    groups.commit_simply("g", "t", 1, 5);
    groups.advance(4 * DAY - MINUTE);
    assert_eq!(groups.fetch_all("g").len(), 2);
    groups.advance(11 * MINUTE);
    assert_eq!(groups.fetch_all("g"), [("t".into(), 1, 5)]);
    groups.reload();
    groups.advance(3 * DAY);
    assert!(!groups.shard.offsets.contains("g"));
}

#[test]
fn offsets_of_a_group_expire_once_it_has_been_empty_long_enough_and_it_goes_with_them() {
    let mut groups = groups();
    let mut members = [Member::new("g", &["t"])];
    groups.settle(&mut members);
    assert_eq!(groups.commit_as(&members[0], "t", 5), 0);
    groups.leave(&members[0]);
    groups.advance(7 * DAY - MINUTE);
    assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
    groups.advance(11 * MINUTE);
    assert_eq!(groups.fetch(false, "g", "t", 0), (-1, 0));
    assert!(groups.shard.groups.is_empty());
    groups.reload();
    assert!(groups.shard.groups.is_empty());
}

#[test]
fn retention_that_a_client_asks_for_replaces_the_brokers() {
    let mut groups = groups();
    let request = commit_request("g", "t", 0, 5).with_retention_time_ms(DAY);
    assert_eq!(groups.commit(3, request), 0);
    groups.reload();
    groups.advance(DAY - MINUTE);
    assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
    groups.advance(11 * MINUTE);
    assert_eq!(groups.fetch(false, "g", "t", 0), (-1, 0));
}

#[test]
fn retention_counts_from_the_time_that_version_1_gives() {
    let mut groups = groups();
    let mut request = commit_request("g", "t", 0, 5);
    let mut second = request.topics[0].partitions[0].clone();
    second.partition_index = 1;
    request.topics[0].partitions.push(second);
    let commit_timestamps = vec![WALL_AT_ZERO - 6 * DAY, -1];
    groups.call(GroupRequest::OffsetCommit { client: client("client", 1), request, commit_timestamps });
    groups.advance(DAY + 10 * MINUTE);
    assert_eq!(groups.fetch_all("g"), [("t".into(), 1, 5)]);
}

#[test]
fn an_offset_that_a_transaction_is_about_to_replace_does_not_expire() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 0, 5);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
    groups.advance(8 * DAY);
    assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
}

#[test]
fn thousands_of_offsets_expire_some_at_a_time() {
    let mut groups = groups();
    for partition in 0..3_500 {
        groups.commit_simply(if partition < 3_000 { "large" } else { "small" }, "t", partition, 5);
    }
    let written = groups.log.len();
    groups.advance(8 * DAY);
    assert_eq!(groups.log.len(), written + 3_500 + 2, "tombstones of offsets and of both groups");
    assert_eq!(groups.shard.offsets.groups().count(), 0);
}

#[test]
fn offsets_go_with_their_topic_and_are_not_inherited_by_the_next_of_that_name() {
    let mut groups = groups();
    groups.set_topic_ids(&[("t", 1), ("u", 2)]);
    let with_id = |id| {
        let mut request = commit_request("g", "t", 0, 5);
        request.topics[0].topic_id = Uuid::from_u128(id);
        request
    };
    assert_eq!(groups.commit(9, with_id(1)), 0);
    groups.commit_simply("g", "u", 0, 7);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
    groups.set_topic_ids(&[("u", 2), ("t", 3)]);
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(groups.fetch_all("g"), [("u".into(), 0, 7)]);

    // A commit that was on its way while the topic was deleted.
    assert_eq!(groups.commit(9, with_id(1)), 0);
    assert_eq!(groups.fetch(false, "g", "t", 0), (-1, 0));
    assert_eq!(groups.fetch_all("g"), [("u".into(), 0, 7)]);
    assert_eq!(groups.commit(9, with_id(3)), 0);
    assert_eq!(groups.fetch(false, "g", "t", 0), (5, 0));
}

#[test]
fn an_offset_for_the_next_topic_of_that_name_outlives_the_news_that_the_last_is_gone() {
    let mut groups = groups();
    groups.set_topic_ids(&[("t", 1)]);
    assert_eq!(groups.commit_in_transaction("g", -1, "t", 9), 0);
    let before = groups.image.clone();
    groups.set_topic_ids(&[("t", 2)]);
    let mut request = commit_request("g", "t", 0, 5);
    request.topics[0].topic_id = Uuid::from_u128(2);
    assert_eq!(groups.commit(9, request), 0);
    let after = groups.image.clone();
    groups.publish(after.clone(), &MetadataDelta::between(&before, &after));
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(groups.fetch(true, "g", "t", 0), (5, 0));
}

#[test]
fn a_transactional_offset_of_a_deleted_topic_is_not_inherited_by_the_next_of_that_name() {
    let mut groups = groups();
    groups.set_topic_ids(&[("t", 2)]);
    for (id, expected) in [(1, -1), (2, 9)] {
        let mut request = transactional_request(PRODUCER, "g", -1, "t", 0, 9);
        request.topics[0].topic_id = Uuid::from_u128(id);
        assert_eq!(groups.commit_in_version(6, request), 0);
        groups.end_transaction(PRODUCER, TransactionResult::Commit);
        assert_eq!(groups.fetch(false, "g", "t", 0), (expected, 0));
    }
}

#[test]
fn a_transaction_is_told_of_an_unknown_group_from_version_6_on() {
    let mut groups = groups();
    let request = transactional_request(PRODUCER, "g", 3, "t", 0, 9);
    assert_eq!([5, 6].map(|version| groups.commit_in_version(version, request.clone())), [22, 69]);
}

#[test]
fn a_simple_group_can_be_deleted() {
    let mut groups = groups();
    groups.commit_simply("g", "t", 0, 5);
    assert_eq!(groups.commit_in_transaction("g", -1, "u", 9), 0);
    let delete = || GroupRequest::DeleteGroup { group: "g".into() };
    assert_eq!(groups.call(delete()), GroupReply::DeleteGroup(Ok(())));
    groups.end_transaction(PRODUCER, TransactionResult::Commit);
    assert_eq!(groups.fetch_all("g"), []);
    assert_eq!(groups.call(delete()), GroupReply::DeleteGroup(Err(kafka_protocol::ResponseError::GroupIdNotFound)));
}

#[test]
fn a_simple_group_outlives_its_offsets_until_retention_is_looked_at() {
    let mut groups = groups();
    groups.commit_simply("deleted", "t", 0, 5);
    assert_eq!(groups.commit_in_transaction("aborted", -1, "t", 9), 0);
    groups.end_transaction(PRODUCER, TransactionResult::Abort);
    for _ in 0..2 {
        assert_eq!(groups.delete_offset("deleted", "t", 0), (0, Some(0)));
        assert_eq!(groups.delete_offset("aborted", "t", 0), (0, Some(0)));
        groups.reload();
    }
    groups.advance(10 * MINUTE);
    for name in ["deleted", "aborted"] {
        assert_eq!(groups.delete_offset(name, "t", 0), (69, None));
    }
    groups.reload();
    assert!(groups.shard.groups.is_empty());
}

#[test]
fn offsets_that_are_not_replicated_are_shown_only_to_those_who_wait_for_them() {
    let mut groups = groups();
    groups.shard.on_high_watermark(0);
    for (partition, offset) in [(0, 10), (0, 20), (1, 5), (0, 30)] {
        groups.commit_simply("g", "t", partition, offset);
    }
    let expected: [&[(i32, i64)]; 5] = [&[], &[(0, 10)], &[(0, 20)], &[(0, 20), (1, 5)], &[(0, 30), (1, 5)]];
    for (high_watermark, expected) in (0..).zip(expected) {
        groups.shard.on_high_watermark(high_watermark);
        let all: Vec<_> = groups.fetch_all("g").into_iter().map(|(_, partition, offset)| (partition, offset)).collect();
        assert_eq!(all, expected);
        assert_eq!(groups.fetch(false, "g", "t", 0).0, expected.first().map_or(-1, |(_, offset)| *offset));
        assert_eq!(groups.fetch(true, "g", "t", 0).0, 30);
    }
}
