//! What a coordinator does for a group of 500 members over 1,000 partitions that all join, share the partitions and leave:
//! `cargo run --release -p milena-coordinator --example measure_groups`. Everything but the protocol's own delays.
#![expect(clippy::print_stdout, reason = "a measurement")]

use bytes::BytesMut;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_coordinator::group::settings::GroupSettings;
use milena_coordinator::{Client, CoordinatorRecord, Moment, RecordContext, Shard, Ticket, ValueVersions};
use milena_metadata::image::MetadataImage;
use milena_metadata::record::{PartitionRecord, Record, TopicRecord};
use uuid::Uuid;

const MEMBERS: usize = 500;
const TOPICS: u128 = 10;
const PARTITIONS_EACH: i32 = 100;
const HEARTBEAT_INTERVAL_MS: i64 = 5_000;

struct Member {
    id: StrBytes,
    epoch: i32,
    owned: Vec<TopicPartitions>,
}

struct World {
    shard: GroupShard,
    settings: GroupSettings,
    image: MetadataImage,
    now: i64,
    records: i64,
    heartbeats: u64,
}

fn main() {
    let settings = GroupSettings::default();
    let mut world = World { shard: GroupShard::new(0), settings, image: topics(), now: 0, records: 0, heartbeats: 0 };
    let member = |index| Member { id: format!("member-{index}").into(), epoch: 0, owned: Vec::new() };
    let mut members: Vec<Member> = (0..MEMBERS).map(member).collect();
    world.measure("all join within a second and beat until each has 2 partitions", |world| {
        for member in &mut members {
            world.now += 1_000 / MEMBERS as i64;
            world.beat(member);
        }
        while members.iter().any(|member| partitions(member) != 2) {
            world.beat_all(&mut members);
        }
    });
    world.measure("one beats without news 100,000 times", |world| {
        for _ in 0..100_000 {
            world.beat(&mut members[0]);
        }
    });
    world.measure("half of them leave, the others beat until each has 4 partitions", |world| {
        for mut member in members.drain(MEMBERS / 2..) {
            member.epoch = -1;
            world.beat(&mut member);
        }
        while members.iter().any(|member| partitions(member) != 4) {
            world.beat_all(&mut members);
        }
    });
}

impl World {
    fn measure(&mut self, name: &str, work: impl FnOnce(&mut Self)) {
        let (started, now, heartbeats, records) = (processor_us(), self.now, self.heartbeats, self.records);
        work(self);
        let (took, heartbeats) = (processor_us() - started, self.heartbeats - heartbeats);
        println!(
            "{name}: {} ms for {heartbeats} heartbeats ({} us each) and {} records; {} s pass",
            took / 1_000,
            took / heartbeats,
            self.records - records,
            (self.now - now) / 1_000
        );
    }

    fn beat_all(&mut self, members: &mut [Member]) {
        self.now += HEARTBEAT_INTERVAL_MS;
        for member in members {
            self.beat(member);
        }
    }

    /// One heartbeat: decided, written, applied; the member does as it is told.
    fn beat(&mut self, member: &mut Member) {
        let joins = member.epoch == 0;
        let topics = || (0..TOPICS).map(|topic| TopicName(format!("topic-{topic}").into())).collect();
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str("group")))
            .with_member_id(member.id.clone())
            .with_member_epoch(member.epoch)
            .with_rebalance_timeout_ms(if joins { 300_000 } else { -1 })
            .with_subscribed_topic_names(joins.then(topics))
            .with_topic_partitions(Some(member.owned.clone()));
        let client = Client { id: "client".into(), host: "/127.0.0.1".into(), version: 1, requester: None };
        let (settings, image, now) = (&self.settings, &self.image, self.now);
        let at = Moment { now, wall: 1_700_000_000_000 + now, image, settings, room: usize::MAX };
        self.heartbeats += 1;
        let ticket = Ticket { id: self.heartbeats, seed: self.heartbeats };
        let outcome = self.shard.decide(at, ticket, GroupRequest::ConsumerGroupHeartbeat { client, request });
        let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
        for record in outcome.records {
            record.write_key(&mut key);
            record.write_value(ValueVersions::LATEST, &mut value);
            self.shard.apply(RecordContext { offset: self.records, producer: None }, record);
            self.records += 1;
        }
        outcome.soft.into_iter().for_each(|soft| self.shard.apply_soft(soft));
        let Some(GroupReply::ConsumerGroupHeartbeat(response)) = outcome.reply else { panic!("no answer") };
        member.obey(response);
    }
}

impl Member {
    fn obey(&mut self, response: ConsumerGroupHeartbeatResponse) {
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.owned = topics
                .map(|topic| TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions))
                .collect();
        }
    }
}

fn topics() -> MetadataImage {
    let mut records = Vec::new();
    for topic in 0..TOPICS {
        let topic_id = Uuid::from_u128(topic + 1);
        records.push(Record::Topic(TopicRecord { name: format!("topic-{topic}").into(), topic_id }));
        records.extend((0..PARTITIONS_EACH).map(|partition_id| Record::Partition(partition(topic_id, partition_id))));
    }
    MetadataImage::from_records(&records, 1, 0)
}

fn partition(topic_id: Uuid, partition_id: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id,
        directories: vec![Uuid::from_u128(1)],
        isr: vec![1],
        replicas: vec![1],
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: 1,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        eligible_leader_replicas: None,
        last_known_elr: None,
    }
}

/// How long this process has had a processor, where the system tells: others may be busy.
fn processor_us() -> u64 {
    let status = std::fs::read_to_string("/proc/self/schedstat").unwrap_or_default();
    status.split(' ').next().and_then(|time_ns| time_ns.parse::<u64>().ok()).unwrap_or(0) / 1_000
}

fn partitions(member: &Member) -> usize {
    member.owned.iter().map(|topic| topic.partitions.len()).sum()
}
