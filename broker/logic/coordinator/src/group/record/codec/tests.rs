use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::messages::streams_group::{
    Assignment, CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use proptest::prelude::*;

use super::*;
use crate::group::record::modern::TargetEpoch;
use crate::group::record::{share, streams};
use crate::record::golden::{golden, written, written_at};

const TIME: i64 = 1_700_000_000_000;
const A: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
const B: Uuid = Uuid::from_u128(0x1112_1314_1516_1718_191a_1b1c_1d1e_1f20);

fn text(text: &str) -> Arc<str> {
    text.into()
}

fn offset(value: Option<OffsetCommitValue>) -> GroupRecord {
    GroupRecord::OffsetCommit { group: text("g"), topic: text("t"), partition: 3, value }
}

fn committed() -> OffsetCommitValue {
    OffsetCommitValue {
        offset: 55,
        leader_epoch: -1,
        metadata: text("m"),
        commit_timestamp: TIME,
        expire_timestamp: -1,
        topic_id: Uuid::nil(),
        is_copy: false,
    }
}

fn group() -> GroupMetadataValue {
    GroupMetadataValue {
        protocol_type: text("consumer"),
        generation: 7,
        protocol: Some(text("range")),
        leader: Some(text("m-1")),
        current_state_timestamp: TIME,
        members: vec![MemberMetadata {
            member_id: text("m-1"),
            group_instance_id: Some(text("i-1")),
            client_id: text("c"),
            client_host: text("/127.0.0.1"),
            rebalance_timeout_ms: 300_000,
            session_timeout_ms: 45_000,
            subscription: Bytes::from_static(&[1, 2]),
            assignment: Bytes::from_static(&[3]),
        }],
    }
}

fn partitions(topic_id: Uuid, partitions: &[i32], assignment_epochs: &[i32]) -> TopicPartitions {
    TopicPartitions { topic_id, partitions: partitions.into(), assignment_epochs: assignment_epochs.into() }
}

fn member(value: Option<ConsumerGroupMemberMetadataValue>) -> GroupRecord {
    GroupRecord::ConsumerGroupMemberMetadata { group: text("g"), member: text("m"), value }
}

fn offsets_and_classic_groups() -> Vec<(&'static str, GroupRecord)> {
    let group_record = |value| GroupRecord::GroupMetadata { group: text("g"), value };
    vec![
        ("offset", offset(Some(OffsetCommitValue { leader_epoch: 4, topic_id: A, ..committed() }))),
        ("offset_without_id", offset(Some(OffsetCommitValue { metadata: text(""), ..committed() }))),
        ("offset_that_expires", offset(Some(OffsetCommitValue { expire_timestamp: TIME + 1, ..committed() }))),
        ("offset_tombstone", offset(None)),
        ("group_v3", group_record(Some(group()))),
        (
            "group_empty",
            group_record(Some(GroupMetadataValue { current_state_timestamp: TIME, ..GroupMetadataValue::default() })),
        ),
        ("group_tombstone", group_record(None)),
    ]
}

fn consumer_groups() -> Vec<(&'static str, GroupRecord)> {
    let (group, in_member) = (text("g"), text("m"));
    let epoch = |value| GroupRecord::ConsumerGroupMetadata { group: text("g"), value };
    let target = |value| GroupRecord::ConsumerGroupTargetAssignmentMetadata { group: text("g"), value };
    let target_of_member =
        |value| GroupRecord::ConsumerGroupTargetAssignmentMember { group: text("g"), member: text("m"), value };
    let regex = |value| GroupRecord::ConsumerGroupRegularExpression { group: text("g"), regex: text("t.*"), value };
    let subscribed = ConsumerGroupMemberMetadataValue {
        client_id: text("c"),
        client_host: text("/127.0.0.1"),
        subscribed_topic_names: vec![text("t"), text("u")],
        rebalance_timeout_ms: 300_000,
        ..ConsumerGroupMemberMetadataValue::default()
    };
    let classic = ConsumerGroupMemberMetadataValue {
        instance_id: Some(text("i")),
        rack_id: Some(text("r")),
        subscribed_topic_names: vec![],
        subscribed_topic_regex: Some(text("t.*")),
        server_assignor: Some(text("uniform")),
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: 45_000,
            supported_protocols: vec![(text("range"), Bytes::from_static(&[1, 2]))],
        }),
        ..subscribed.clone()
    };
    let current = CurrentMemberAssignmentValue {
        member_epoch: 5,
        previous_member_epoch: 4,
        state: 1,
        assigned_partitions: vec![partitions(A, &[0, 1], &[4, 5])],
        partitions_pending_revocation: vec![partitions(B, &[2], &[])],
    };
    vec![
        ("consumer_group", epoch(Some(ConsumerGroupMetadataValue { epoch: 5, metadata_hash: 77 }))),
        ("consumer_group_without_hash", epoch(Some(ConsumerGroupMetadataValue { epoch: 5, metadata_hash: 0 }))),
        ("consumer_group_tombstone", epoch(None)),
        ("partition_metadata_tombstone", GroupRecord::ConsumerGroupPartitionMetadata { group: Arc::clone(&group) }),
        ("member", member(Some(subscribed))),
        ("member_full", member(Some(classic))),
        ("member_tombstone", member(None)),
        ("target", target(Some(TargetAssignmentMetadataValue { assignment_epoch: 5, assignment_timestamp: TIME }))),
        (
            "target_without_time",
            target(Some(TargetAssignmentMetadataValue { assignment_epoch: 5, assignment_timestamp: 0 })),
        ),
        ("target_tombstone", target(None)),
        ("target_of_member", target_of_member(Some(vec![partitions(A, &[0, 1], &[]), partitions(B, &[2], &[])]))),
        ("target_of_member_tombstone", target_of_member(None)),
        (
            "current",
            GroupRecord::ConsumerGroupCurrentMemberAssignment {
                group: Arc::clone(&group),
                member: Arc::clone(&in_member),
                value: Some(current),
            },
        ),
        (
            "current_tombstone",
            GroupRecord::ConsumerGroupCurrentMemberAssignment { group, member: in_member, value: None },
        ),
        (
            "regex",
            regex(Some(RegularExpressionValue { topics: vec![text("t"), text("tt")], version: 9, timestamp: TIME })),
        ),
        ("regex_tombstone", regex(None)),
    ]
}

fn examples() -> Vec<(&'static str, GroupRecord)> {
    [offsets_and_classic_groups(), consumer_groups()].concat()
}

fn read(name: &str) -> Option<GroupRecord> {
    let (key, value) = golden(name);
    GroupRecord::read(&key, value.as_deref()).unwrap()
}

#[test]
fn records_have_the_bytes_that_kafka_writes() {
    for (name, record) in examples() {
        assert_eq!(written(&record), golden(name), "{name}");
        assert_eq!(read(name), Some(record), "{name}");
    }
}

/// Kafka 3.3 could not load offsets of version 4 after a release, and the group had no offset.
#[test]
fn offsets_are_written_for_kafka_3_while_the_metadata_version_allows_it() {
    let record = offset(Some(OffsetCommitValue { leader_epoch: 4, topic_id: A, ..committed() }));
    for (metadata_version, name) in [(7, "offset_v3"), (21, "offset_v3"), (22, "offset")] {
        assert_eq!(written_at(metadata_version, 0, &record), golden(name), "{metadata_version}");
    }
}

#[test]
fn no_value_of_a_classic_group_is_flexible_at_the_oldest_level() {
    for (name, record) in offsets_and_classic_groups() {
        let (_, value) = written_at(7, 0, &record);
        assert!(value.is_none_or(|value| split_number(&value).unwrap().0 <= 3), "{name}");
    }
}

#[test]
fn offsets_of_every_version_are_read() {
    let check = |name, value| assert_eq!(read(name), Some(offset(Some(value))), "{name}");
    check("offset_v0", committed());
    check("offset_v2", committed());
    check("offset_v3", OffsetCommitValue { leader_epoch: 4, ..committed() });
    check("offset_legacy", committed());
}

#[test]
fn classic_groups_of_every_version_are_read() {
    let check = |name, change: fn(&mut GroupMetadataValue)| {
        let mut value = group();
        change(&mut value);
        assert_eq!(read(name), Some(GroupRecord::GroupMetadata { group: text("g"), value: Some(value) }), "{name}");
    };
    check("group_v4", |_| ());
    check("group_v2", |group| group.members[0].group_instance_id = None);
    check("group_v1", |group| {
        group.members[0].group_instance_id = None;
        group.current_state_timestamp = -1;
    });
    check("group_v0", |group| {
        group.members[0].group_instance_id = None;
        group.current_state_timestamp = -1;
        group.members[0].rebalance_timeout_ms = 45_000;
    });
}

#[test]
fn what_kafka_4_0_wrote_about_partitions_is_read_and_forgotten() {
    assert_eq!(read("partition_metadata"), Some(GroupRecord::ConsumerGroupPartitionMetadata { group: text("g") }));
}

fn check_bytes(name: &str, record: GroupRecord) {
    assert_eq!(written(&record), golden(name), "{name}");
    assert_eq!(read(name), Some(record), "{name}");
}

#[test]
fn records_of_share_groups_have_kafkas_bytes() {
    let topics = vec![share::Partitions { topic_id: A, partitions: vec![0, 1] }];
    let named = |index| vec![share::NamedPartitions { topic_id: A, topic_name: text("t"), partitions: vec![index] }];
    let deleting_topics = vec![share::NamedTopic { topic_id: B, topic_name: text("u") }];
    let states = share::StatePartitions {
        initializing_topics: named(1),
        initialized_topics: named(0),
        deleting_topics,
        ..Default::default()
    };
    let metadata = share::Metadata {
        rack_id: Some(text("r")),
        client_id: text("c"),
        client_host: text("/127.0.0.1"),
        subscribed_topic_names: vec![text("t")],
    };
    let current =
        share::Current { member_epoch: 5, previous_member_epoch: 4, state: 0, assigned_partitions: topics.clone() };

    for (name, entry) in [
        ("share_group", Entry::Epoch(Some(share::Epoch { epoch: 5, metadata_hash: 77 }.into()))),
        ("share_group_tombstone", Entry::Epoch(None)),
        ("share_member", Entry::Member(text("m"), Some(metadata.into()))),
        ("share_current", Entry::Current(text("m"), Some(current.into()))),
        (
            "share_target",
            Entry::TargetEpoch(Some(TargetEpoch { assignment_epoch: 5, assignment_timestamp: TIME }.into())),
        ),
        ("share_target_of_member", Entry::Target(text("m"), Some(share::Target { topics }.into()))),
        ("share_states", Entry::Topics(Some(states.into()))),
    ] {
        check_bytes(name, GroupRecord::Share { group: text("g"), entry });
    }
}

#[test]
fn records_of_streams_groups_have_kafkas_bytes() {
    let pairs = || vec![KeyValue { key: text("k"), value: text("v") }];
    let epoch = streams::Epoch {
        epoch: 5,
        metadata_hash: 77,
        validated_topology_epoch: 1,
        last_assignment_configs: Some(pairs()),
        ..streams::Epoch::default()
    };
    let metadata = streams::Metadata {
        instance_id: None,
        rack_id: Some(text("r")),
        client_id: text("c"),
        client_host: text("/127.0.0.1"),
        rebalance_timeout_ms: 300_000,
        topology_epoch: 1,
        process_id: text("p"),
        user_endpoint: Some(Endpoint { host: text("h"), port: 65_535 }),
        client_tags: pairs(),
    };
    let held = |index, assignment_epochs| {
        vec![streams::HeldTasks { subtopology_id: text("0"), partitions: vec![index], assignment_epochs }]
    };
    let current = streams::Current {
        member_epoch: 5,
        previous_member_epoch: 4,
        state: streams::UNREVOKED_TASKS,
        active_tasks: held(0, Some(vec![4])),
        standby_tasks: held(1, None),
        active_tasks_pending_revocation: held(2, Some(vec![3])),
        standby_tasks_pending_revocation: held(3, None),
        ..streams::Current::default()
    };
    let tasks = |index| vec![TaskIds { subtopology_id: text("0"), partitions: vec![index] }];
    let target = Assignment { active_tasks: tasks(0), standby_tasks: tasks(1), warmup_tasks: Vec::new() };
    let part = Subtopology {
        subtopology_id: text("0"),
        source_topics: vec![text("t")],
        source_topic_regex: Vec::new(),
        state_changelog_topics: vec![TopicInfo {
            name: text("c"),
            partitions: 0,
            replication_factor: 3,
            topic_configs: pairs(),
        }],
        repartition_sink_topics: vec![text("s")],
        repartition_source_topics: vec![TopicInfo { name: text("r"), partitions: 2, ..TopicInfo::default() }],
        copartition_groups: vec![CopartitionGroup { source_topics: vec![0], ..CopartitionGroup::default() }],
    };
    let topology = streams::IndexedTopology::from(Topology { epoch: 1, subtopologies: vec![part] });

    for (name, entry) in [
        ("streams_group", Entry::Epoch(Some(epoch.into()))),
        ("streams_member", Entry::Member(text("m"), Some(metadata.into()))),
        ("streams_member_tombstone", Entry::Member(text("m"), None)),
        ("streams_current", Entry::Current(text("m"), Some(current.into()))),
        (
            "streams_target",
            Entry::TargetEpoch(Some(TargetEpoch { assignment_epoch: 5, assignment_timestamp: TIME }.into())),
        ),
        ("streams_target_of_member", Entry::Target(text("m"), Some(target.into()))),
        ("streams_topology", Entry::Topics(Some(topology.into()))),
    ] {
        check_bytes(name, GroupRecord::Streams { group: text("g"), entry });
    }
}

#[test]
fn the_epochs_of_topology_descriptions_are_read() {
    let value = b"\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\x02\x02\x04\xff\xff\xff\xfe\x03\x04\0\0\0\x07";
    let epoch = streams::Epoch {
        epoch: 5,
        stored_description_topology_epoch: -2,
        failed_description_topology_epoch: 7,
        ..streams::Epoch::default()
    };
    let record = GroupRecord::Streams { group: text("g"), entry: Entry::Epoch(Some(epoch.into())) };
    assert_eq!(GroupRecord::read(b"\0\x11\0\x01g", Some(value)), Ok(Some(record)));
}

#[test]
fn other_types_are_skipped_and_later_versions_refused() {
    for unknown in [9, 18, 24] {
        assert_eq!(GroupRecord::read(&[0, unknown], Some(&[0, 9])), Ok(None));
    }
    let check = |name, version| {
        let (key, _) = golden(name);
        let refused = GroupRecord::read(&key, Some(&[0, version]));
        assert_eq!(refused, Err(RecordError::UnknownVersion(version.into())), "{name}");
    };
    check("offset", 5);
    check("group_v3", 5);
    check("consumer_group", 1);
    check("share_group", 1);
    check("streams_topology", 1);
}

#[test]
fn no_prefix_of_a_record_is_a_record() {
    for (name, record) in examples() {
        let (key, value) = written(&record);
        for length in 0..key.len() {
            assert!(GroupRecord::read(&key[..length], None).is_err(), "{name}: key cut at {length}");
        }
        for length in 0..value.as_ref().map_or(0, Vec::len) {
            let cut = value.as_ref().map(|value| &value[..length]);
            assert!(GroupRecord::read(&key, cut).is_err(), "{name}: value cut at {length}");
        }
    }
}

proptest! {
    #[test]
    fn any_offset_survives_being_written_and_read(
        names in prop::array::uniform3(".{0,20}"),
        (partition, leader_epoch, offset) in any::<(i32, i32, i64)>(),
        (commit_timestamp, expire_timestamp, topic_id) in any::<(i64, i64, u128)>(),
    ) {
        let [group, topic, metadata] = names.map(Arc::from);
        let (topic_id, is_copy) = (Uuid::from_u128(topic_id), false);
        let value =
            OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id, is_copy };
        for value in [
            OffsetCommitValue { expire_timestamp: -1, ..value.clone() },
            OffsetCommitValue { expire_timestamp: -1, is_copy: true, ..value.clone() },
            OffsetCommitValue { leader_epoch: -1, topic_id: Uuid::nil(), ..value },
        ] {
            let record = GroupRecord::OffsetCommit {
                group: Arc::clone(&group),
                topic: Arc::clone(&topic),
                partition,
                value: Some(value),
            };
            let (key, value) = written(&record);
            prop_assert_eq!(GroupRecord::read(&key, value.as_deref()), Ok(Some(record)));
        }
    }

    #[test]
    fn hostile_bytes_do_not_panic(
        key in 0_u8..25,
        version in 0_u8..5,
        bytes in prop::collection::vec(any::<u8>(), 0..120),
    ) {
        let whole_key = [&[0, key], &[0, 1, b'g', 0, 1, b'm', 0, 0, 0, 0][..]].concat();
        let value = [&[0, version], &bytes[..]].concat();
        let _ = GroupRecord::read(&whole_key, Some(&value));
        let _ = GroupRecord::read(&[&[0, key], &bytes[..]].concat(), None);
    }
}
