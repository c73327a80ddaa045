//! What names cost that a client only has to make up: 100,000 groups with one offset or one member each, and 100,000 transactional ids.
//! `cargo run --release -p milena-coordinator --example measure_memory`.
#![expect(clippy::print_stdout, reason = "a measurement")]

use bytes::BytesMut;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, OffsetCommitRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::request::GroupRequest;
use milena_coordinator::group::settings::GroupSettings;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::TransactionRequest;
use milena_coordinator::transaction::settings::TransactionSettings;
use milena_coordinator::{
    Client, CoordinatorRecord as _, Moment, ProducerIdAndEpoch, RecordContext, Shard, Ticket, ValueVersions,
};
use milena_metadata::image::MetadataImage;

const NAMES: u64 = 100_000;

fn main() {
    let client = Client { id: "client".into(), host: "/127.0.0.1".into(), version: 9, requester: None };
    let text = StrBytes::from_string;
    // All are held to the end: what one gives back another would take.
    let _groups = measure::<GroupShard>("a group with an offset", &GroupSettings::default(), |index| {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(index as i64);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("orders".to_owned())))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(format!("group-{index}"))))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        vec![GroupRequest::OffsetCommit { client: client.clone(), request, commit_timestamps: Vec::new() }]
    });
    let group_id = |index: u64| GroupId(text(format!("group-{index}")));
    let _classic = measure::<GroupShard>("a group with a member", &GroupSettings::default(), |index| {
        let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(index))
            .with_session_timeout_ms(10_000)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        vec![GroupRequest::JoinGroup { client: Client { version: 3, ..client.clone() }, request }]
    });
    let _consumer = measure::<GroupShard>("a consumer group with a member", &GroupSettings::default(), |index| {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(index))
            .with_member_id(StrBytes::from_static_str("member"))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![TopicName(StrBytes::from_static_str("orders"))]))
            .with_topic_partitions(Some(Vec::new()));
        vec![GroupRequest::ConsumerGroupHeartbeat { client: Client { version: 1, ..client.clone() }, request }]
    });
    let id = |index: u64| format!("transactional-{index}").into();
    let init = |index: u64| TransactionRequest::InitProducerId {
        transactional_id: id(index),
        transaction_timeout_ms: 60_000,
        expected: None,
        new_producer_id: Some(index as i64),
    };
    let settings = TransactionSettings::default();
    let _idle = measure::<TransactionShard>("a transactional id", &settings, |index| vec![init(index)]);
    let _open = measure::<TransactionShard>("a transactional id with an open transaction", &settings, |index| {
        let add = TransactionRequest::AddPartitions {
            transactional_id: id(index),
            producer: ProducerIdAndEpoch { producer_id: index as i64, producer_epoch: 0 },
            partitions: [("orders".into(), [0].into())].into(),
            client_transaction_version: 2,
        };
        vec![init(index), add]
    });
}

fn measure<S: Shard>(name: &str, settings: &S::Settings, requests: impl Fn(u64) -> Vec<S::Request>) -> S {
    let image = MetadataImage::default();
    let at = Moment {
        now: 0,
        wall: 1_700_000_000_000,
        expiry_time: 0,
        image: &image,
        settings,
        memory_available: usize::MAX,
    };
    let (before, mut logged, mut offset) = (resident_bytes(), 0, 0);
    let mut shard = S::new(0);
    let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
    for index in 0..NAMES {
        for request in requests(index) {
            let outcome = shard.decide(at, Ticket { id: index, seed: index }, request);
            for record in outcome.records {
                key.clear();
                value.clear();
                record.write_key(&mut key).expect("the names are short");
                record.write_value(ValueVersions::LATEST, &mut value).expect("the names are short");
                logged += key.len() + value.len();
                shard.apply(RecordContext { offset, producer: None }, record);
                offset += 1;
            }
            outcome.soft.into_iter().for_each(|soft| shard.apply_soft(soft));
        }
    }
    assert!(offset >= NAMES as i64, "every name has its record");
    let bytes = resident_bytes().saturating_sub(before) / NAMES;
    let (counted, logged) = (shard.weight() as u64 / NAMES, logged as u64 / NAMES);
    println!("{name}: {bytes} bytes resident, counted as {counted}, {logged} in the log");
    shard
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.map_or(0, |kib| kib * 1024)
}
