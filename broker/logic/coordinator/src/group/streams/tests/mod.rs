mod copy;
mod instances;
mod lost_messages;
mod model;
mod task_state;
mod topologies;

use std::collections::BTreeSet;

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, TopicName, TxnOffsetCommitRequest,
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use milena_protocol::messages::streams_group::{
    Endpoint, KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TaskIds, TopicInfo,
    Topology,
};

use super::*;
use crate::group::kafka_replay::KafkaReplay;
use crate::group::request::{GroupReply, GroupRequest};
use crate::group::settings::GroupSettings;
use crate::group::test_support::{Groups, LATE_MEMBERS, Member, at_once, check_fencing_of_many};
use crate::group::text::to_str_bytes;
use crate::test_support::{LogEntry, client};

/// What a stream thread remembers. It runs what it was last told.
#[derive(Clone, Debug, Default)]
struct Thread {
    id: Arc<str>,
    process: Arc<str>,
    instance: Option<Arc<str>>,
    topology: Topology,
    epoch: i32,
    active: Vec<TaskIds>,
    standby: Vec<TaskIds>,
}

impl Thread {
    /// Of an application that reads "in" into a store.
    fn new(id: &str, process: &str) -> Self {
        let topology = Topology { epoch: 1, subtopologies: vec![part("0", &["in"], &[], &[], &["log"])] };
        Self { id: id.into(), process: process.into(), topology, ..Self::default() }
    }

    fn request(&self) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            group_id: "group".into(),
            member_id: Arc::clone(&self.id),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: 20_000,
            topology: (self.epoch == 0).then(|| self.topology.clone()),
            active_tasks: Some(self.active.clone()),
            standby_tasks: Some(self.standby.clone()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some(Arc::clone(&self.process)),
            ..StreamsGroupHeartbeatRequest::default()
        }
    }

    /// After an error or a leave, the thread drops its tasks, and the next heartbeat joins.
    fn beat(&mut self, groups: &mut Groups) -> StreamsGroupHeartbeatResponse {
        let response = send(groups, self.request()).0;
        self.epoch = response.member_epoch.max(0);
        if response.active_tasks.is_some() || self.epoch == 0 {
            self.active = response.active_tasks.clone().unwrap_or_default();
            self.standby = response.standby_tasks.clone().unwrap_or_default();
        }
        response
    }

    fn leave(&mut self, groups: &mut Groups) {
        self.epoch = -1;
        self.beat(groups);
    }
}

fn part(id: &str, sources: &[&str], repartitioned: &[(&str, i32)], sinks: &[&str], changelogs: &[&str]) -> Subtopology {
    let info = |name: &str, partitions| TopicInfo { name: name.into(), partitions, ..TopicInfo::default() };
    Subtopology {
        subtopology_id: id.into(),
        source_topics: sources.iter().map(|name| (*name).into()).collect(),
        repartition_source_topics: repartitioned.iter().map(|(name, partitions)| info(name, *partitions)).collect(),
        repartition_sink_topics: sinks.iter().map(|name| (*name).into()).collect(),
        state_changelog_topics: changelogs.iter().map(|name| info(name, 0)).collect(),
        ..Subtopology::default()
    }
}

fn send(groups: &mut Groups, request: StreamsGroupHeartbeatRequest) -> (StreamsGroupHeartbeatResponse, Vec<TopicInfo>) {
    match groups.call(GroupRequest::StreamsGroupHeartbeat { client: client("client", 0), request: Box::new(request) }) {
        GroupReply::StreamsGroupHeartbeat(response, missing) => (response, missing),
        other => panic!("{other:?}"),
    }
}

fn groups(topics: &[(&str, i32)]) -> Groups {
    let settings =
        GroupSettings { streams: at_once(), group_streams_initial_rebalance_delay_ms: 0, ..GroupSettings::default() };
    let mut groups = Groups::new(settings);
    groups.set_topics(topics);
    groups
}

fn ready() -> Groups {
    groups(&[("in", 4), ("log", 4)])
}

fn group(groups: &Groups) -> Option<&StreamsGroup> {
    groups.shard.groups.get("group").and_then(StreamsGroup::of)
}

fn state(groups: &Groups) -> &'static str {
    group(groups).map_or("Dead", StreamsGroup::state_name)
}

fn indexes(tasks: &[TaskIds]) -> Vec<i32> {
    tasks.iter().flat_map(|tasks| tasks.partitions.clone()).collect()
}

fn codes(response: &StreamsGroupHeartbeatResponse) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.status_code).collect()
}

fn settle(groups: &mut Groups, threads: &mut [Thread]) {
    for _ in 0..6 {
        for thread in threads.iter_mut() {
            assert_eq!(thread.beat(groups).error_code, 0);
        }
    }
    assert_eq!(state(groups), "Stable");
}

/// The error codes of a plain and of a transactional commit for a partition of "in".
fn commit(groups: &mut Groups, member: &str, epoch: i32, index: i32) -> (i16, i16) {
    let (group, name) = (GroupId(to_str_bytes("group")), TopicName(to_str_bytes("in")));
    let partitions = vec![OffsetCommitRequestPartition::default().with_partition_index(index)];
    let request = OffsetCommitRequest::default()
        .with_group_id(group.clone())
        .with_member_id(to_str_bytes(member))
        .with_generation_id_or_member_epoch(epoch)
        .with_topics(vec![OffsetCommitRequestTopic::default().with_name(name.clone()).with_partitions(partitions)]);
    let plain =
        groups.call(GroupRequest::OffsetCommit { client: client("client", 9), request, commit_timestamps: Vec::new() });

    let partitions = vec![TxnOffsetCommitRequestPartition::default().with_partition_index(index)];
    let request = TxnOffsetCommitRequest::default()
        .with_group_id(group)
        .with_member_id(to_str_bytes(member))
        .with_generation_id_or_member_epoch(epoch)
        .with_topics(vec![TxnOffsetCommitRequestTopic::default().with_name(name).with_partitions(partitions)]);
    let transactional = groups.call(GroupRequest::TxnOffsetCommit { client: client("client", 5), request });
    let producer = crate::ProducerIdAndEpoch { producer_id: 0, producer_epoch: 0 };
    groups.end_transaction(producer, milena_protocol::control_record::TransactionResult::Commit);

    match (plain, transactional) {
        (GroupReply::OffsetCommit(one), GroupReply::TxnOffsetCommit(other)) => {
            (one.topics[0].partitions[0].error_code, other.topics[0].partitions[0].error_code)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_group_is_not_ready_until_its_source_topics_and_internal_topics_exist() {
    let (mut groups, mut thread) = (groups(&[]), Thread::new("1", "p"));
    assert_eq!((codes(&thread.beat(&mut groups)), thread.epoch, state(&groups)), (vec![1], 2, "NotReady"));
    let listed = |groups: &mut Groups, state: &str| {
        let (states, types) = (vec![state.to_owned()], vec!["streams".to_owned()]);
        groups.call(GroupRequest::ListGroups { client: client("client", 5), states, types })
            != GroupReply::ListGroups(vec![])
    };
    assert!(listed(&mut groups, "not_ready") && !listed(&mut groups, "stable"));

    groups.set_topics(&[("in", 3)]);
    assert_eq!((codes(&thread.beat(&mut groups)), thread.epoch), (vec![3], 3));
    assert_eq!(
        send(&mut groups, thread.request()).1,
        [TopicInfo { name: "log".into(), partitions: 3, ..TopicInfo::default() }]
    );

    groups.set_topics(&[("in", 3), ("log", 3)]);
    assert_eq!((codes(&thread.beat(&mut groups)), thread.epoch, indexes(&thread.active)), (vec![], 4, vec![0, 1, 2]));
    let records = groups.log.len();
    groups.reload();
    assert_eq!((thread.beat(&mut groups).member_epoch, state(&groups), groups.log.len()), (4, "Stable", records));

    groups.set_topics(&[("in", 4), ("log", 3)]);
    assert_eq!((codes(&thread.beat(&mut groups)), indexes(&thread.active)), (vec![2], vec![]));
}

#[test]
fn the_first_assignment_waits_for_the_initial_delay_and_the_next_for_the_interval() {
    let mut groups = ready();
    groups.settings = GroupSettings::default();
    let mut threads = [Thread::new("1", "p"), Thread::new("2", "q"), Thread::new("3", "r")];
    for thread in &mut threads[..2] {
        assert_eq!((codes(&thread.beat(&mut groups)), thread.epoch, state(&groups)), (vec![5], 1, "Assigning"));
    }
    groups.advance(3_000);
    assert_eq!(state(&groups), "Reconciling");
    settle(&mut groups, &mut threads[..2]);
    assert_eq!([indexes(&threads[0].active), indexes(&threads[1].active)], [[0, 2], [1, 3]]);

    assert_eq!(codes(&threads[2].beat(&mut groups)), [5]);
    groups.advance(1_000);
    assert_eq!(codes(&threads[2].beat(&mut groups)), []);
}

#[test]
fn an_active_task_moves_after_its_owner_has_given_it_back_or_is_fenced() {
    for gives_back in [true, false] {
        let (mut groups, mut first, mut second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
        first.beat(&mut groups);
        second.beat(&mut groups);
        first.beat(&mut groups);
        second.beat(&mut groups);
        assert_eq!((indexes(&first.active), first.epoch, indexes(&second.active)), (vec![0, 1], 2, vec![]));

        groups.reload();
        groups.advance(19_999);
        if gives_back {
            first.beat(&mut groups);
        }
        groups.advance(1);
        second.beat(&mut groups);
        assert_eq!(indexes(&second.active), if gives_back { vec![2, 3] } else { vec![0, 1, 2, 3] });
    }
}

#[test]
fn standbys_follow_the_groups_configuration_and_take_over_their_tasks() {
    let (mut groups, mut threads) = (ready(), ["p", "q", "r"].map(|id| Thread::new(id, id)));
    settle(&mut groups, &mut threads);
    assert!(threads.iter().all(|thread| thread.standby.is_empty()));
    groups.set_config("streams.num.standby.replicas", "9");
    settle(&mut groups, &mut threads);
    assert_eq!(threads.iter().map(|thread| indexes(&thread.standby).len()).sum::<usize>(), 8);

    groups.set_config("streams.num.standby.replicas", "1");
    settle(&mut groups, &mut threads);
    let before = threads.clone();
    threads[2].leave(&mut groups);
    settle(&mut groups, &mut threads[..2]);
    for (before, after) in before.iter().zip(&threads[..2]) {
        assert!(indexes(&before.active).iter().all(|task| indexes(&after.active).contains(task)));
        assert_eq!((indexes(&after.active).len(), indexes(&after.standby).len()), (2, 2));
    }
}

#[test]
fn an_older_epoch_may_commit_for_tasks_that_the_member_has_had_since_then() {
    let (mut groups, mut threads) = (ready(), [Thread::new("1", "p"), Thread::new("2", "q")]);
    settle(&mut groups, &mut threads);
    for (member, epoch, partition, expected) in [
        ("1", 3, 3, (0, 0)),
        ("1", 2, 0, (0, 0)),
        ("1", 2, 3, (113, 22)),
        ("2", 2, 3, (113, 22)),
        ("1", 4, 0, (113, 22)),
        ("3", 3, 0, (25, 25)),
        ("", -1, 0, (25, 0)),
    ] {
        assert_eq!(commit(&mut groups, member, epoch, partition), expected, "{member} {epoch} {partition}");
    }
}

#[test]
fn offsets_survive_the_way_from_a_classic_group_and_back() {
    let (mut groups, mut thread, mut classic) = (ready(), Thread::new("1", "p"), [Member::new("group", &["in"])]);
    commit(&mut groups, "", -1, 0);
    groups.settle(&mut classic);
    assert_eq!(thread.beat(&mut groups).error_message.as_deref(), Some("Group group is not a streams group."));
    groups.leave(&classic[0]);
    assert_eq!(thread.beat(&mut groups).member_epoch, 2);
    let ticket = groups.submit(Member::new("group", &["in"]).join());
    assert_eq!(groups.take_join(ticket).unwrap().error_code, 23);

    thread.leave(&mut groups);
    groups.settle(&mut [Member::new("group", &["in"])]);
    groups.compact();
    groups.reload();
    let summary = &groups.shard.summaries()[0];
    assert_eq!((summary.protocol, summary.members, summary.offsets.len()), ("classic", 1, 1));
}

fn visit_as_consumer(groups: &mut Groups, id: &str) {
    for epoch in [0, -1] {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(to_str_bytes("group")))
            .with_member_id(to_str_bytes(id))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(1)
            .with_subscribed_topic_names(Some(vec![TopicName(to_str_bytes("in"))]))
            .with_topic_partitions(Some(Vec::new()));
        groups.call(GroupRequest::ConsumerGroupHeartbeat { client: client("client", 1), request });
        assert_eq!(groups.shard.groups["group"].type_name(), "consumer");
    }
}

/// The log ended with the tombstones of the consumer group until the first rebalance. Kafka then showed no offsets.
#[test]
fn a_group_that_becomes_classic_has_a_record_before_its_first_rebalance() {
    let mut groups = ready();
    commit(&mut groups, "", -1, 0);
    visit_as_consumer(&mut groups, "first");
    groups.submit(Member::new("group", &["in"]).join());

    groups.compact();
    assert!(matches!(groups.records().last(), Some(GroupRecord::GroupMetadata { value: Some(_), .. })));
}

/// Compaction left an offset, a consumer's tombstones and those of the streams group, in this order. Kafka could not load that.
#[test]
fn kafka_loads_the_compacted_log_of_a_group_that_returns_to_the_consumer_protocol() {
    fn visit_as_classic(groups: &mut Groups) {
        let mut classic = [Member::new("group", &["in"])];
        groups.settle(&mut classic);
        groups.leave(&classic[0]);
    }

    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    commit(&mut groups, "", -1, 0);
    visit_as_consumer(&mut groups, "first");
    visit_as_classic(&mut groups);
    assert_eq!(thread.beat(&mut groups).error_code, 0);
    thread.leave(&mut groups);
    visit_as_classic(&mut groups);
    visit_as_consumer(&mut groups, "second");

    groups.compact();
    let mut replay = KafkaReplay::default();
    assert_eq!(groups.records().iter().find_map(|record| replay.apply(record).err()), None);
    groups.reload();
    assert_eq!(groups.shard.summaries()[0].offsets.len(), 1);
}

#[test]
fn a_group_expires_with_its_offsets_once_it_is_empty() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    groups.settings.offsets_retention_minutes = 1;
    thread.beat(&mut groups);
    commit(&mut groups, "1", 2, 0);
    for _ in 0..20 {
        groups.advance(40_000);
        thread.beat(&mut groups);
    }
    assert_eq!(groups.shard.summaries()[0].offsets.len(), 1);
    groups.advance(1_200_000);
    groups.reload();
    assert_eq!(groups.shard.summaries(), []);
}

#[test]
fn a_shutdown_is_announced_until_the_group_is_empty() {
    let (mut groups, mut threads) = (ready(), [Thread::new("1", "p"), Thread::new("2", "q")]);
    settle(&mut groups, &mut threads);
    send(
        &mut groups,
        StreamsGroupHeartbeatRequest { member_epoch: -1, shutdown_application: true, ..threads[0].request() },
    );
    assert_eq!(codes(&threads[1].beat(&mut groups)), [4]);
    threads[1].leave(&mut groups);
    assert_eq!(codes(&threads[1].beat(&mut groups)), []);
}

#[test]
fn endpoints_are_sent_to_members_that_have_an_older_version() {
    let (mut groups, mut first, second) = (ready(), Thread::new("1", "p"), Thread::new("2", "q"));
    first.beat(&mut groups);
    let user_endpoint = Some(Endpoint { host: "host".into(), port: 80 });
    send(&mut groups, StreamsGroupHeartbeatRequest { user_endpoint, ..second.request() });
    first.beat(&mut groups);
    first.beat(&mut groups);
    send(&mut groups, Thread { epoch: 3, ..second }.request());

    let response = first.beat(&mut groups);
    let endpoints = response.partitions_by_user_endpoint.unwrap();
    let partitions = &endpoints[0].active_partitions[0];
    assert_eq!((endpoints.len(), &*partitions.topic, &partitions.partitions[..]), (1, "in", &[2, 3][..]));
    let endpoint_information_epoch = response.endpoint_information_epoch;
    let current = StreamsGroupHeartbeatRequest { endpoint_information_epoch, ..first.request() };
    assert_eq!(send(&mut groups, current).0.partitions_by_user_endpoint, None);
}

#[test]
fn heartbeats_are_refused_in_kafkas_words() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    thread.beat(&mut groups);
    type Change = fn(&mut StreamsGroupHeartbeatRequest);
    let mut check = |request: &StreamsGroupHeartbeatRequest, change: Change, code, message: &str| {
        let mut request = request.clone();
        change(&mut request);
        let response = send(&mut groups, request).0;
        assert!(
            response.error_code == code && response.error_message.as_ref().unwrap().contains(message),
            "{response:?}"
        );
        assert_eq!(response.status, Some(Vec::new()));
    };

    let (known, new) = (thread.request(), Thread::new("2", "q").request());
    check(&known, |it| it.instance_id = Some("i".into()), 25, "Instance id i is unknown.");
    check(&known, |it| it.instance_id = Some(" ".into()), 42, "InstanceId can't be empty.");
    check(&known, |it| it.member_epoch = -2, 42, "InstanceId can't be null.");
    check(&known, |it| it.group_id = "".into(), 42, "GroupId can't be empty.");
    check(&known, |it| it.member_epoch = -3, 42, "MemberEpoch is -3, but must be greater than or equal to -2.");
    check(&known, |it| it.standby_tasks = None, 42, "If one task-type is non-null, all must be non-null.");
    check(&known, |it| it.group_id = "x".into(), 69, "Streams group x not found.");
    check(&known, |it| it.member_id = "x".into(), 25, "Member x is not a member of group group.");
    check(&known, |it| it.member_epoch = 9, 110, "The streams group member has a greater member epoch (9)");
    check(
        &known,
        |it| it.active_tasks.as_mut().unwrap()[0].partitions.push(4),
        42,
        "Task 4 for subtopology 0 is invalid.",
    );
    check(&new, |it| it.active_tasks = None, 42, "ActiveTasks must be empty when (re-)joining.");
    check(&new, |it| it.topology.as_mut().unwrap().epoch = 2, 42, "Topology updates are not supported yet.");
    check(&new, |it| it.topology.as_mut().unwrap().epoch = -1, 130, "must be non-negative, but it is set to -1.");
    check(&new, |it| it.topology.as_mut().unwrap().subtopologies.clear(), 131, "topology with the same epoch 1.");

    let mut stale = Thread { topology: Topology::default(), ..Thread::new("2", "q") };
    assert_eq!(codes(&stale.beat(&mut groups)), [0]);
}

#[test]
fn only_version_1_hears_of_missing_client_tags_and_the_required_tags_raise_the_epoch() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    let epoch = thread.beat(&mut groups).member_epoch;
    groups.set_config("streams.rack.aware.assignment.tags", "zone, row, hall");
    groups.set_config("streams.acceptable.recovery.lag", "5000000000");
    assert_eq!((codes(&thread.beat(&mut groups)), thread.epoch), (vec![], epoch + 1));

    let client_tags = Some(vec![KeyValue { key: "row".into(), value: "1".into() }]);
    let request = Box::new(StreamsGroupHeartbeatRequest { client_tags, ..thread.request() });
    let reply = groups.call(GroupRequest::StreamsGroupHeartbeat { client: client("client", 1), request });
    let GroupReply::StreamsGroupHeartbeat(response, _) = reply else { panic!("{reply:?}") };
    assert_eq!((response.acceptable_recovery_lag, response.task_offset_interval_ms), (5_000_000_000, 60_000));
    assert_eq!(codes(&response), [6]);
    assert!(response.status.unwrap()[0].status_detail.contains("assignment: [zone, hall]. Configure"));
}

#[test]
fn the_first_member_of_an_emptied_group_waits_for_no_assignment_interval() {
    let (mut groups, mut thread) = (ready(), Thread::new("1", "p"));
    groups.settings.streams = GroupSettings::default().streams;
    thread.beat(&mut groups);
    thread.leave(&mut groups);
    assert_eq!((codes(&thread.beat(&mut groups)), indexes(&thread.active)), (vec![], vec![0, 1, 2, 3]));
}

/// KAFKA-20254: after compaction the offsets came before the group's records, and the shard did not load.
#[test]
fn offsets_may_come_before_the_records_of_their_group() {
    let (mut groups, mut threads) = (ready(), [Thread::new("1", "p"), Thread::new("2", "q")]);
    settle(&mut groups, &mut threads);
    commit(&mut groups, "1", 3, 0);
    let facts = group(&groups).map(StreamsGroup::facts);

    groups.compact();
    groups.log.sort_by_key(|entry| matches!(entry, LogEntry::Record(_, GroupRecord::Streams { .. })));
    groups.reload();
    assert_eq!((group(&groups).map(StreamsGroup::facts), groups.shard.summaries()[0].offsets.len()), (facts, 1));
}

/// KAFKA-19862 and 21117: compaction during a replay hid a revocation or a tombstone, and the shard did not load.
#[test]
fn a_replay_accepts_a_log_that_lacks_any_record_that_a_later_one_replaces() {
    let (mut whole, mut threads) = (ready(), ["p", "q", "r"].map(|id| Thread::new(id, id)));
    settle(&mut whole, &mut threads);
    threads[0].leave(&mut whole);
    settle(&mut whole, &mut threads[1..]);
    let (facts, records) = (group(&whole).map(StreamsGroup::facts), whole.records());
    let key = |record| crate::record::golden::written(record).0;

    for (hidden, record) in records.iter().enumerate() {
        let mut groups = ready();
        groups.log.clone_from(&whole.log);
        groups.log.remove(hidden);
        groups.reload();
        if records[hidden + 1..].iter().any(|later| key(later) == key(record)) {
            assert_eq!(group(&groups).map(StreamsGroup::facts), facts);
        }

        // With any other record missing, the group at least recovers.
        let mut threads = threads.clone();
        for _ in 0..16 {
            groups.advance(5_000);
            for thread in &mut threads {
                thread.beat(&mut groups);
            }
        }
        let running: BTreeSet<i32> = threads.iter().flat_map(|thread| indexes(&thread.active)).collect();
        assert_eq!((state(&groups), running.len()), ("Stable", 4), "without {record:?}");
    }
}

/// The target and the current assignment went into one batch, and every join failed.
#[test]
fn the_largest_topology_is_assigned() {
    let (mut groups, mut thread) = (groups(&[("in", 1000)]), Thread::new("1", "a"));
    groups.batch_bytes_max = 1 << 20;
    thread.topology.subtopologies = (0..100).map(|id| part(&id.to_string(), &["in"], &[], &[], &[])).collect();
    assert_eq!([(); 2].map(|()| thread.beat(&mut groups).error_code), [0, 0]);
    assert_eq!(indexes(&thread.active).len(), 100_000);
}

#[test]
fn late_members_are_fenced_a_hundred_at_a_time_with_the_records_of_single_ones() {
    check_fencing_of_many(|| {
        let mut groups = ready();
        groups.settings.streams = GroupSettings::default().streams;
        for id in 0..LATE_MEMBERS {
            assert_eq!(Thread::new(&format!("{id:03}"), "p").beat(&mut groups).error_code, 0);
        }
        groups
    });
}
