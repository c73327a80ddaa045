//! How long a coordinator takes to load a million offsets (the aim is 5 s on one core, records decoded), and for a commit:
//! `cargo run --release -p milena-coordinator --example measure_offsets`.
#![expect(clippy::print_stdout, reason = "a measurement")]

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::record::{GroupRecord, OffsetCommitValue};
use milena_coordinator::group::request::GroupRequest;
use milena_coordinator::group::settings::GroupSettings;
use milena_coordinator::{Client, CoordinatorRecord, Moment, RecordContext, Shard, Ticket, ValueVersions};
use milena_metadata::image::MetadataImage;
use uuid::Uuid;

const RECORDS: u64 = 1_000_000;

fn main() {
    measure_load("100,000 groups of 10 partitions, one after the other", 100_000, |index| index);
    measure_load("100,000 groups of 10 partitions, in no order", 100_000, |index| index * 7_368_787 % RECORDS);
    measure_load("1,000 groups of 1,000 partitions, in no order", 1_000, |index| index * 7_368_787 % RECORDS);
    measure_load("one partition of 1,000 groups, again and again", 1_000, |index| index % 1_000 * 1_000);
    measure_commits();
}

fn measure_load(name: &str, groups: u64, order: impl Fn(u64) -> u64) {
    let records: Vec<(Bytes, Bytes)> = (0..RECORDS).map(|index| record(groups, order(index))).collect();
    let before = resident_kib();
    let started = processor_ms();
    let mut shard = GroupShard::new(0);
    for (offset, (key, value)) in (0..).zip(&records) {
        let record = GroupRecord::read(key, Some(value)).expect("written above").expect("a known type");
        shard.apply(RecordContext { offset, producer: None }, record);
    }
    let (took, grown) = (processor_ms() - started, resident_kib().saturating_sub(before) / 1024);
    println!("{name}: {took} ms, {grown} MiB more resident");
}

/// Simple consumers of 100,000 groups, one partition at a time: decided, written and applied.
fn measure_commits() {
    let (settings, image) = (GroupSettings::default(), MetadataImage::default());
    let at = Moment { now: 0, wall: 1_700_000_000_000, image: &image, settings: &settings, room: usize::MAX };
    let client = Client { id: "client".into(), host: "/127.0.0.1".into(), version: 9, requester: None };
    let mut shard = GroupShard::new(0);
    let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
    let started = processor_ms();
    for index in 0..RECORDS {
        let text = |text: String| StrBytes::from_string(text);
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(index as i64);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("orders".to_owned())))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(format!("consumers-of-orders-{}", index * 7_368_787 % 100_000))))
            .with_topics(vec![topic]);
        let request = GroupRequest::OffsetCommit { client: client.clone(), request, commit_timestamps: Vec::new() };
        let outcome = shard.decide(at, Ticket { id: index, seed: index }, request);
        for record in outcome.records {
            key.clear();
            value.clear();
            record.write_key(&mut key);
            record.write_value(ValueVersions::LATEST, &mut value);
            shard.apply(RecordContext { offset: index as i64, producer: None }, record);
        }
    }
    println!("a commit of one partition: {} ns", (processor_ms() - started) * 1_000_000 / RECORDS);
}

fn record(groups: u64, index: u64) -> (Bytes, Bytes) {
    let partitions = RECORDS / groups;
    let (group, partition) = (index / partitions, (index % partitions) as i32);
    let value = OffsetCommitValue {
        offset: index as i64,
        leader_epoch: 1,
        metadata: "".into(),
        commit_timestamp: 1_700_000_000_000,
        expire_timestamp: -1,
        topic_id: Uuid::from_u128(1),
    };
    let record = GroupRecord::OffsetCommit {
        group: format!("consumers-of-orders-{group}").into(),
        topic: format!("orders-{}", partition / 10).into(),
        partition,
        value: Some(value),
    };
    let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
    record.write_key(&mut key);
    record.write_value(ValueVersions::LATEST, &mut value);
    (key.freeze(), value.freeze())
}

/// How long this process has had a processor, where the system tells: others may be busy.
fn processor_ms() -> u64 {
    let status = std::fs::read_to_string("/proc/self/schedstat").unwrap_or_default();
    status.split(' ').next().and_then(|time_ns| time_ns.parse::<u64>().ok()).unwrap_or(0) / 1_000_000
}

/// What of this process stands in memory, where the system tells. Only the first measurement grows: the others get what it freed.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok()).unwrap_or(0)
}
