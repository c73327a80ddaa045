//! A Fetch does not plan a partition that is quiet. Consumers with and without a session must still hear of each change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use futures_util::future::{join_all, poll_immediate};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest,
    FetchResponse, ProduceResponse, ResponseHeader, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::Decodable as _;
use milena::Broker;
use milena::fetch::read::{Read, Source, Wait};
use milena::fetch::slots::{Slots, TopicKey};
use milena::handlers::connection_state::ConnectionState;
use milena::handlers::context::{ConnectionInfo, EndpointType};
use milena::handlers::{Reply, dispatch};
use milena::replica::partition::{Acks, Isolation, LeaderResponse};
use milena_protocol::principal::{Groups, Principal};
use milena_protocol::records::BatchBuilder;
use milena_protocol::{Chunk, fetch_request};
use milena_storage::SimDisk;

use crate::client::requests::produce_to;
use crate::client::{Client, PATIENCE, encoded, frame, text, topic_name};
use crate::partition::{Fixture, LOCAL, NOW, OTHER, append, batch, elect, run};
use crate::support::lone_config;

const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// A row of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Row {
    error_code: i16,
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
    has_records: bool,
}

/// The row of a consumer at the end of a log.
fn at_end(offset: i64) -> Row {
    Row { error_code: 0, high_watermark: offset, last_stable: offset, log_start: 0, has_records: false }
}

fn denied() -> Row {
    Row { error_code: ResponseError::TopicAuthorizationFailed.code(), log_start: -1, ..at_end(-1) }
}

/// A consumer of partition 0 of `t`. It calls the handler, so that a test can choose the user and see that a fetch waits.
struct Consumer<'a> {
    broker: &'a Broker,
    connection: ConnectionInfo,
    version: i16,
    request: FetchRequest,
}

impl<'a> Consumer<'a> {
    /// Two consumers of Ann who have found nothing: the first has a session, and the second has none.
    async fn both(broker: &'a Broker, offset: i64, isolation: i8, expected: Row) -> [Self; 2] {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(topic_name("t"))
            .with_topic_id(broker.node().image().topics.by_name("t").unwrap().id)
            .with_partitions(vec![partition]);
        let request = FetchRequest::default().with_min_bytes(1).with_max_bytes(1 << 20).with_topics(vec![topic]);
        let mut both = [0, -1].map(|epoch| Self {
            broker,
            connection: connection_of("ann"),
            version: BY_NAME,
            request: request.clone().with_isolation_level(isolation).with_session_epoch(epoch),
        });
        assert_eq!(fetch_all(&mut both, 0).await, [Some(expected); 2]);
        assert_eq!(fetch_all(&mut both, 0).await, [None, Some(expected)]);
        both
    }

    /// The partition's row, if the answer has one.
    async fn fetch(&mut self, max_wait_ms: i32) -> Option<Row> {
        self.request.max_wait_ms = max_wait_ms;
        let request = frame(ApiKey::Fetch as i16, self.version, &encoded(&self.request, self.version));
        let reply = Box::pin(dispatch(self.broker.node(), &self.connection, BytesMut::from(&request[4..]))).await;
        let Reply::Chunks(chunks, _) = reply else { panic!("no answer") };
        let mut bytes = joined(chunks).slice(4..);
        ResponseHeader::decode(&mut bytes, ApiKey::Fetch.response_header_version(self.version)).unwrap();
        let response = FetchResponse::decode(&mut bytes, self.version).unwrap();
        assert_eq!(response.error_code, 0);

        if response.session_id != 0 {
            self.request.session_id = response.session_id;
            self.request.session_epoch += 1;
            self.request.topics.clear();
        }
        let row = response.responses.first()?.partitions.first()?;
        Some(Row {
            error_code: row.error_code,
            high_watermark: row.high_watermark,
            last_stable: row.last_stable_offset,
            log_start: row.log_start_offset,
            has_records: row.records.as_ref().is_some_and(|records| !records.is_empty()),
        })
    }
}

async fn fetch_all(consumers: &mut [Consumer<'_>], max_wait_ms: i32) -> Vec<Option<Row>> {
    join_all(consumers.iter_mut().map(|consumer| consumer.fetch(max_wait_ms))).await
}

/// Makes a change while each consumer has a Fetch waiting, and returns the partitions of the answers.
async fn fetch_during(consumers: &mut [Consumer<'_>], change: impl FnOnce()) -> Vec<Option<Row>> {
    let mut waiting = Box::pin(fetch_all(consumers, i32::MAX));
    assert_eq!(poll_immediate(&mut waiting).await, None);
    change();
    tokio::time::timeout(PATIENCE, waiting).await.expect("the change ends the wait")
}

fn connection_of(user: &str) -> ConnectionInfo {
    let address = "127.0.0.1:1".parse().unwrap();
    ConnectionInfo {
        listener: "PLAINTEXT".into(),
        endpoint_type: EndpointType::Broker,
        peer: address,
        local: address,
        principal: Principal::user(user),
        groups: Groups::NONE,
        by_token: false,
        account: None,
        state: ConnectionState::default(),
    }
}

fn joined(chunks: Vec<Chunk>) -> Bytes {
    let mut all = Vec::new();
    for chunk in chunks {
        match chunk {
            Chunk::Bytes(bytes) => all.extend_from_slice(&bytes),
            Chunk::File(range) => {
                let start = all.len();
                all.resize(start + range.len, 0);
                range.source.read_exact_at(&mut all[start..], range.position).unwrap();
            }
        }
    }
    all.into()
}

/// A broker with the topic `t`, which only Ann may read, and the client of a super user.
async fn start() -> (Broker, Client) {
    let config = lone_config(
        "log.dirs=/data
         transaction.partition.verification.enable=false
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS",
    );
    let broker = Broker::start_on(config, Arc::new(SimDisk::new(1))).await.unwrap();
    let mut admin = Client::connect(broker.addresses()[0]);
    admin.create_topic("t", 1, &[("retention.ms", "-1")]);
    add_acl_for_ann(&mut admin, ALLOW);
    (broker, admin)
}

fn add_acl_for_ann(admin: &mut Client, permission: i8) {
    let topic = AclCreation::default().with_resource_type(2).with_resource_name(text("t"));
    let ann = topic.with_resource_pattern_type(3).with_principal(text("User:ann")).with_host(text("*"));
    let read = ann.with_operation(3).with_permission_type(permission);
    admin.send(ApiKey::CreateAcls, 3, &CreateAclsRequest::default().with_creations(vec![read]));
    assert_eq!(admin.receive::<CreateAclsResponse>(ApiKey::CreateAcls, 3).results[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_acl_hides_offsets_and_records() {
    let (broker, mut admin) = start().await;
    let mut later = Consumer::both(&broker, 0, READ_UNCOMMITTED, at_end(0)).await;
    let mut waiting = Consumer::both(&broker, 0, READ_UNCOMMITTED, at_end(0)).await;
    let mut woken = Box::pin(fetch_all(&mut waiting, i32::MAX));
    assert_eq!(poll_immediate(&mut woken).await, None);

    add_acl_for_ann(&mut admin, DENY);
    assert_eq!(fetch_all(&mut later, 0).await, [Some(denied()); 2]);
    admin.append("t", b"secret");
    assert_eq!(tokio::time::timeout(PATIENCE, woken).await.unwrap(), [Some(denied()); 2]);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_gets_nothing_from_a_session() {
    let (broker, _admin) = start().await;
    let [mut consumer, _] = Consumer::both(&broker, 0, READ_UNCOMMITTED, at_end(0)).await;
    for (user, expected) in [("bob", denied()), ("ann", at_end(0))] {
        consumer.connection = connection_of(user);
        assert_eq!(consumer.fetch(0).await, Some(expected), "{user}");
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_at_the_end_hear_of_a_moved_log_start() {
    let (broker, mut admin) = start().await;
    admin.append("t", b"old");
    let mut both = Consumer::both(&broker, 1, READ_UNCOMMITTED, at_end(1)).await;

    let partition = DeleteRecordsPartition::default().with_offset(1);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
    admin.send(ApiKey::DeleteRecords, 2, &request);
    admin.receive::<DeleteRecordsResponse>(ApiKey::DeleteRecords, 2);
    assert_eq!(fetch_all(&mut both, 0).await, [Some(Row { log_start: 1, ..at_end(1) }); 2]);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_releases_a_transaction_to_waiting_consumers() {
    let (broker, mut admin) = start().await;
    let mut builder = BatchBuilder::new().producer(7, 0, 0).transactional(true);
    builder.append(NOW, None, Some(b"open".as_slice()), []);
    let request = produce_to("t", 0, -1, builder.build().unwrap().freeze());
    admin.send(ApiKey::Produce, 9, &request.with_transactional_id(Some(text("id").into())));
    assert_eq!(admin.receive::<ProduceResponse>(ApiKey::Produce, 9).responses[0].partition_responses[0].error_code, 0);
    let mut both = Consumer::both(&broker, 0, READ_COMMITTED, Row { last_stable: 0, ..at_end(1) }).await;

    let topic = WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_transaction_result(true);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(vec![topic])]);
    let commit = || {
        admin.send(ApiKey::WriteTxnMarkers, 1, &request);
        admin.receive::<WriteTxnMarkersResponse>(ApiKey::WriteTxnMarkers, 1);
    };
    assert_eq!(fetch_during(&mut both, commit).await, [Some(Row { has_records: true, ..at_end(2) }); 2]);
    broker.shutdown().await;
}

/// The partition reported its change to the slot by id, and the slot by name showed the old offsets.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_may_fetch_by_name_and_by_id_in_turn() {
    let (broker, mut admin) = start().await;
    let [_, mut consumer] = Consumer::both(&broker, 0, READ_UNCOMMITTED, at_end(0)).await;
    consumer.version = BY_ID;
    assert_eq!(consumer.fetch(0).await, Some(at_end(0)));
    admin.append("t", b"new");
    consumer.version = BY_NAME;
    assert_eq!(consumer.fetch(0).await, Some(Row { has_records: true, ..at_end(1) }));
    broker.shutdown().await;
}

/// Runs a full fetch of the fixture's partition. Returns whether it was planned, and its log start offset if it is quiet.
fn plan(fixture: &Fixture, slots: &mut Slots, fetch_offset: i64) -> (bool, Option<i64>) {
    let (partition, lookups) = (&fixture.partition, AtomicUsize::new(0));
    let read = Read {
        find: &|wanted| {
            lookups.fetch_add(wanted.len(), Ordering::Relaxed);
            wanted.iter().map(|_| Ok(Arc::clone(partition))).collect()
        },
        isolation: Isolation::ReadUncommitted,
        source: Source::AnyReplica(None),
        min_bytes: 1,
        max_bytes: 1 << 20,
        each_bytes_max: None,
        wait: Wait::from_now(0),
        host: &fixture.host,
    };
    let asked = fetch_request::FetchPartition {
        index: 0,
        current_leader_epoch: -1,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        max_bytes: 1 << 20,
        high_watermark: i64::MAX,
        cleaned: 0,
        has_readers: false,
        stream: fetch_request::Stream::None,
    };
    slots.begin_full();
    slots.name(&TopicKey::Name("t".into()), &[asked]);
    run(read.planned(slots));

    let quiet = slots.of_full_fetch().flatten().find_map(|(_, offsets)| offsets);
    // A test build looks up each quiet partition to check it.
    let checks = usize::from(cfg!(debug_assertions) && quiet.is_some());
    (lookups.load(Ordering::Relaxed) > checks, quiet.map(|offsets| offsets.log_start))
}

#[test]
fn a_partition_is_planned_only_after_a_change() {
    let (fixture, mut slots) = (Fixture::new(i64::MAX), Slots::default());
    elect(&fixture.partition, LOCAL, 1, &[LOCAL]);
    assert_eq!([0, 0].map(|offset| plan(&fixture, &mut slots, offset)), [(true, Some(0)), (false, Some(0))]);
    append(&fixture.partition, "new", Acks::Leader);
    let plans = [0, 1, 1].map(|offset| plan(&fixture, &mut slots, offset));
    assert_eq!(plans, [(true, None), (true, Some(0)), (false, Some(0))]);
}

#[test]
fn a_follower_reports_the_log_start_that_it_takes_from_its_leader() {
    let (fixture, mut slots) = (Fixture::new(i64::MAX), Slots::default());
    elect(&fixture.partition, OTHER, 1, &[LOCAL, OTHER]);
    let answer_with = |records: &[u8], log_start_offset| {
        let (_, fetch) = fixture.partition.next_fetch().unwrap();
        let answer =
            LeaderResponse::Records { records, high_watermark: 1, log_start_offset, gap_end: 0, cleaned_everywhere: 0 };
        run(fixture.partition.on_fetch_response(fetch.position(), answer, NOW, || Ok(()))).unwrap();
    };
    answer_with(&batch("old"), 0);
    assert_eq!(plan(&fixture, &mut slots, 1), (true, Some(0)));
    answer_with(&[], 1);
    assert_eq!(plan(&fixture, &mut slots, 1), (true, Some(1)));
}
