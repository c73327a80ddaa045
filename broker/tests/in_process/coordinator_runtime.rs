//! What the runtime promises to every coordinator, shown with the smallest shard there is: sums by name.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut as _, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena::Broker;
use milena::coordinators::{Deferred, Memory, Runtime, ShardContext};
use milena::node::Node;
use milena_coordinator::{
    CoordinatorRecord, Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, RecordError, Shard, Ticket,
    ValueVersions,
};
use milena_metadata::MetadataDelta;
use milena_metadata::decide::Operation;
use milena_protocol::Codec;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::legacy::{Magic, MessageSetBuilder};
use milena_protocol::wire::{STRING_BYTES_MAX, StringTooLong};
use milena_storage::disk::Disk as _;
use milena_storage::{AppendOrigin, SimDisk, TransactionalWriter, Verification};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};

use crate::client::PATIENCE;
use crate::support::lone_config;

const TOPIC: &str = "sums";

/// Something was added to a name's sum. `padding` makes it as large as a test wants.
#[derive(Clone, Debug)]
struct Added {
    name: String,
    amount: i64,
    padding: usize,
}

impl CoordinatorRecord for Added {
    fn write_key(&self, key: &mut BytesMut) -> Result<(), StringTooLong> {
        key.put_slice(self.name.as_bytes());
        if self.name.len() > STRING_BYTES_MAX { Err(StringTooLong(self.name.len())) } else { Ok(()) }
    }

    fn write_value(&self, _: ValueVersions, value: &mut BytesMut) -> Result<bool, StringTooLong> {
        value.put_i64(self.amount);
        // Nothing that compression could make small.
        let mut random = SmallRng::seed_from_u64(7);
        value.extend((0..self.padding).map(|_| random.random::<u8>()));
        Ok(true)
    }

    fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let value = value.ok_or(RecordError::from(milena_protocol::wire::WireError::UnexpectedNull))?;
        let name = String::from_utf8(key.to_vec()).unwrap();
        Ok(Some(Self { name, amount: i64::from_be_bytes(*value.first_chunk().unwrap()), padding: value.len() - 8 }))
    }
}

#[derive(Debug)]
enum Ask {
    Add(Vec<Added>, Divisible),
    /// The same within this producer's transaction.
    AddLater(Added, ProducerIdAndEpoch),
    /// If that is too large, this much.
    AddOr(Added, i64),
    Sum(&'static str),
    /// Answered by the next `Wake`, or after so many milliseconds.
    Sleep(Millis),
    Wake,
    /// To be added as soon as time is looked at.
    Plan(Added),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Divisible {
    Yes,
    No,
}

enum Soft {
    Asleep(Ticket, Millis),
    Awake,
    Planned(Option<Added>),
}

#[derive(Debug, Default)]
struct Sums {
    by_name: BTreeMap<String, i64>,
    pending: Vec<(ProducerIdAndEpoch, Added)>,
    asleep: Option<(Ticket, Millis)>,
    planned: Option<Added>,
}

impl Sums {
    fn wake(&self) -> Outcome<Self> {
        let replies = self.asleep.iter().map(|(ticket, _)| (*ticket, 0)).collect();
        Outcome { soft: vec![Soft::Awake], replies, ..Outcome::default() }
    }
}

impl Shard for Sums {
    type Request = Ask;
    type Reply = i64;
    type Record = Added;
    type Soft = Soft;
    type Effect = std::convert::Infallible;
    type Settings = ();

    fn new(_: i32) -> Self {
        Self::default()
    }

    fn decide(&self, at: Moment<'_, ()>, ticket: Ticket, request: Ask) -> Outcome<Self> {
        match request {
            Ask::Add(records, divisible) => {
                let is_divisible = divisible == Divisible::Yes;
                Outcome { reply: Some(records.len() as i64), records, is_divisible, ..Outcome::default() }
            }
            Ask::AddLater(record, producer) => {
                Outcome { reply: Some(1), records: vec![record], producer: Some(producer), ..Outcome::default() }
            }
            Ask::AddOr(record, less) => {
                let instead = Ask::Add(vec![Added { amount: less, padding: 0, ..record.clone() }], Divisible::No);
                Outcome { reply: Some(0), records: vec![record], if_refused: Some(instead), ..Outcome::default() }
            }
            Ask::Sum(name) => Outcome::reply(self.by_name.get(name).copied().unwrap_or_default()),
            Ask::Sleep(millis) => Outcome { soft: vec![Soft::Asleep(ticket, at.now + millis)], ..Outcome::default() },
            Ask::Wake => Outcome { reply: Some(0), ..self.wake() },
            Ask::Plan(record) => {
                Outcome { reply: Some(0), soft: vec![Soft::Planned(Some(record))], ..Outcome::default() }
            }
        }
    }

    fn weight(&self) -> usize {
        0
    }

    fn apply(&mut self, at: RecordContext, record: Added) {
        match at.producer {
            Some(producer) => self.pending.push((producer, record)),
            None => *self.by_name.entry(record.name).or_default() += record.amount,
        }
    }

    fn apply_soft(&mut self, soft: Soft) {
        self.asleep = match soft {
            Soft::Asleep(ticket, until) => Some((ticket, until)),
            Soft::Awake => None,
            Soft::Planned(record) => {
                self.planned = record;
                return;
            }
        };
    }

    fn complete_transaction(&mut self, ended: ProducerIdAndEpoch, result: TransactionResult) {
        for (producer, record) in std::mem::take(&mut self.pending) {
            if producer != ended {
                self.pending.push((producer, record));
            } else if result == TransactionResult::Commit {
                *self.by_name.entry(record.name).or_default() += record.amount;
            }
        }
    }

    fn on_image(&self, _: Moment<'_, ()>, _: &MetadataDelta) -> Outcome<Self> {
        Outcome::default()
    }

    fn loaded(&self, _: Moment<'_, ()>) -> Outcome<Self> {
        Outcome::default()
    }

    fn deadline(&self) -> Option<Millis> {
        if self.planned.is_some() { Some(0) } else { self.asleep.map(|(_, until)| until) }
    }

    fn expire(&self, _: Moment<'_, ()>) -> Outcome<Self> {
        match &self.planned {
            Some(record) => {
                Outcome { records: vec![record.clone()], soft: vec![Soft::Planned(None)], ..Outcome::default() }
            }
            None => self.wake(),
        }
    }

    fn postpone(&self, _: Moment<'_, ()>) -> Outcome<Self> {
        Outcome { soft: vec![Soft::Planned(None)], ..Outcome::default() }
    }
}

/// A broker on a simulated disk, with the topic of the sums and their runtime.
struct Running {
    broker: Broker,
    sums: Arc<Runtime<Sums>>,
    _stop: watch::Sender<bool>,
}

async fn start(disk: &SimDisk) -> Running {
    let broker = Broker::start_on(lone_config("log.dirs=/data"), Arc::new(disk.clone())).await.unwrap();
    let node = broker.node();
    if node.image().topics.by_name(TOPIC).is_none() {
        create_topic(node).await;
    }
    let sums = runtime(node);
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(Arc::clone(&sums).follow(node.controller.changes(), stopped));
    let running = Running { broker, sums, _stop: stop };
    running.is_loaded().await;
    running
}

/// Shards that follow no metadata yet.
fn runtime(node: &Node) -> Arc<Runtime<Sums>> {
    Runtime::new(
        TOPIC,
        ShardContext {
            replicas: Arc::clone(&node.replicas),
            successors: Arc::clone(&node.coordinators.successors),
            live: Arc::clone(&node.live),
            settings: |_| &(),
            compression: |_| Codec::Lz4,
            write_timeout_ms: |settings| settings.offsets_commit_timeout_ms,
            clock: Arc::clone(&node.clock),
            seed: 7,
            memory: Memory::new(usize::MAX),
            effects: mpsc::unbounded_channel().0,
        },
    )
}

async fn create_topic(node: &Node) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let config = CreatableTopicConfig::default().with_name(text("max.message.bytes")).with_value(Some(text("10000")));
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![config]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    node.submit(Operation::CreateTopics { version: 7, request }, PATIENCE).await.unwrap();
}

impl Running {
    /// Waits until the shard has read its log: on a busy machine that takes longer than a request waits for it.
    async fn is_loaded(&self) {
        let loads = async {
            while self.asked(Ask::Sum("a")).await.wait().await == Err(ResponseError::CoordinatorLoadInProgress) {}
        };
        tokio::time::timeout(PATIENCE, loads).await.expect("it is loaded in time");
    }

    async fn call(&self, request: Ask) -> Result<i64, ResponseError> {
        tokio::time::timeout(PATIENCE, self.asked(request).await.wait()).await.expect("an answer in time")
    }

    async fn asked(&self, request: Ask) -> Deferred<Result<i64, ResponseError>> {
        self.sums.call("any key", request).await
    }
}

fn added(name: &str, amount: i64, padding: usize) -> Added {
    Added { name: name.to_owned(), amount, padding }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_answered_is_there_after_a_restart() {
    let disk = SimDisk::new(1);
    let running = start(&disk).await;
    for amount in [1, 20, 300] {
        assert_eq!(running.call(Ask::Add(vec![added("a", amount, 0)], Divisible::No)).await, Ok(1));
    }
    running.broker.shutdown().await;
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(321));
    running.broker.shutdown().await;
}

/// The shard gave up, and its groups had no coordinator until the next election.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_finds_no_descriptor_is_tried_again() {
    let disk = SimDisk::new(1);
    let running = start(&disk).await;
    let partition = running.broker.node().replicas.all().remove(0);
    for amount in [1, 20, 300] {
        running.call(Ask::Add(vec![added("a", amount, 0)], Divisible::No)).await.unwrap();
        partition.with_log(|log| log.roll(0)).await.unwrap();
    }
    running.broker.shutdown().await;

    disk.lack_descriptor_for(Path::new("/data/sums-0/00000000000000000001.log"));
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(321));
    running.broker.shutdown().await;
}

/// A coordinator's topic that was copied from an old Kafka had no coordinator: its log was taken for damaged.
#[tokio::test(flavor = "multi_thread")]
async fn messages_of_old_formats_are_loaded() {
    let disk = SimDisk::new(1);
    let running = start(&disk).await;
    running.broker.shutdown().await;
    let mut log = Vec::new();
    let (mut offset, mut sum) = (0, 0);
    for magic in [Magic::V0, Magic::V1] {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4] {
            let mut messages = MessageSetBuilder::new(magic).compression(codec);
            for _ in 0..3 {
                let amount = 1_i64 << offset;
                messages.append(offset, 1_000, Some(b"a"), Some(&amount.to_be_bytes()));
                (offset, sum) = (offset + 1, sum + amount);
            }
            log.extend(messages.build().unwrap());
        }
    }
    disk.set_bytes(Path::new("/data/sums-0/00000000000000000000.log"), &log);
    // Without the mark of a clean shutdown the log is read, and not what was known about it.
    disk.remove_file(Path::new("/data/.kafka_cleanshutdown")).unwrap();
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(sum));
    // The next batch follows the messages, in today's format.
    assert_eq!(running.call(Ask::Add(vec![added("a", 1 << offset, 0)], Divisible::No)).await, Ok(1));
    running.broker.shutdown().await;
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(sum + (1 << offset)));
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_append_changes_nothing() {
    let running = start(&SimDisk::new(1)).await;
    let too_large = vec![added("a", 1, 0), added("a", 1, 20_000)];
    assert_eq!(running.call(Ask::Add(too_large, Divisible::No)).await, Err(ResponseError::UnknownServerError));
    let too_long = vec![added("a", 1, 0), added(&"b".repeat(STRING_BYTES_MAX + 1), 1, 0)];
    assert_eq!(running.call(Ask::Add(too_long, Divisible::Yes)).await, Err(ResponseError::UnknownServerError));
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(0));
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_decided_instead_of_something_too_large_is_carried_out_and_answered() {
    let running = start(&SimDisk::new(1)).await;
    assert_eq!(running.call(Ask::AddOr(added("a", 10, 20_000), 1)).await, Ok(1));
    assert_eq!(running.call(Ask::AddOr(added("a", 10, 0), 1)).await, Ok(0));
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(11));
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_true_by_themselves_may_take_several_batches() {
    let disk = SimDisk::new(1);
    let running = start(&disk).await;
    let many: Vec<_> = (0..20).map(|_| added("a", 1, 3_000)).collect();
    assert_eq!(running.call(Ask::Add(many, Divisible::Yes)).await, Ok(20));
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(20));
    running.broker.shutdown().await;
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(20));
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_parked_is_answered_by_a_request_or_by_time() {
    let running = start(&SimDisk::new(1)).await;
    let parked = running.asked(Ask::Sleep(Millis::MAX / 2)).await;
    assert!(matches!(parked, Deferred::Later(_)));
    assert_eq!(running.call(Ask::Wake).await, Ok(0));
    assert_eq!(parked.wait().await, Ok(0));
    assert_eq!(running.call(Ask::Sleep(5)).await, Ok(0));
    running.broker.shutdown().await;
}

/// A group with more regular expressions than its topics fit into a batch: what they matched was decided and refused again and again, and no other
/// group of the partition lost a silent member or ended a rebalance.
#[tokio::test(flavor = "multi_thread")]
async fn what_the_log_refuses_for_good_keeps_nobody_else_waiting() {
    let running = start(&SimDisk::new(1)).await;
    for (padding, sum) in [(0, 1), (20_000, 1), (0, 2)] {
        assert_eq!(running.call(Ask::Plan(added("a", 1, padding))).await, Ok(0));
        assert_eq!(running.call(Ask::Sleep(5)).await, Ok(0));
        assert_eq!(running.call(Ask::Sum("a")).await, Ok(sum));
    }
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_parked_is_sent_away_when_the_leadership_ends() {
    let running = start(&SimDisk::new(1)).await;
    let parked = running.asked(Ask::Sleep(Millis::MAX / 2)).await;
    let topic = DeleteTopicState::default().with_name(Some(TopicName(StrBytes::from_static_str(TOPIC))));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1);
    running.broker.node().submit(Operation::DeleteTopics { version: 6, request }, PATIENCE).await.unwrap();
    let answer = tokio::time::timeout(PATIENCE, parked.wait()).await.expect("an answer in time");
    assert_eq!(answer, Err(ResponseError::NotCoordinator));
    assert_eq!(running.call(Ask::Sum("a")).await, Err(ResponseError::NotCoordinator));
    running.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_belongs_to_a_transaction_counts_with_its_marker_also_after_a_restart() {
    let disk = SimDisk::new(1);
    let running = start(&disk).await;
    let producer = |producer_id| ProducerIdAndEpoch { producer_id, producer_epoch: 0 };
    for (id, amount) in [(1, 10), (2, 200), (3, 3_000)] {
        assert_eq!(running.call(Ask::AddLater(added("a", amount, 0), producer(id))).await, Ok(1));
    }
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(0));
    for (id, result) in [(1, TransactionResult::Commit), (2, TransactionResult::Abort)] {
        let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
        running.sums.end_transaction(0, None, producer(id), marker, AppendOrigin::PLAIN_MARKER).await.unwrap();
    }
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(10));
    running.broker.shutdown().await;
    let running = start(&disk).await;
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(10));
    let marker = EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
    running.sums.end_transaction(0, None, producer(3), marker, AppendOrigin::PLAIN_MARKER).await.unwrap();
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(3_010));
    running.broker.shutdown().await;
}

/// TxnOffsetCommit asks the transaction's coordinator, then appends. An end of the transaction in between left offsets that
/// nobody would ever decide about.
#[tokio::test(flavor = "multi_thread")]
async fn what_comes_after_the_end_of_its_transaction_is_refused() {
    let running = start(&SimDisk::new(1)).await;
    let node = running.broker.node();
    let partition = node.replicas.get(node.image().topics.by_name(TOPIC).unwrap().id, 0).unwrap();
    let producer = ProducerIdAndEpoch { producer_id: 1, producer_epoch: 0 };
    let writer = TransactionalWriter { producer_id: 1, producer_epoch: 0, base_sequence: -1 };
    for is_ended in [false, true] {
        let guard = partition.begin_verification(writer, Verification::Explicit, node.now()).await.unwrap();
        assert!(guard.is_some(), "no transaction is open");
        let marker = EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 };
        if is_ended {
            running.sums.end_transaction(0, None, producer, marker, AppendOrigin::PLAIN_MARKER).await.unwrap();
        }
        let request = Ask::AddLater(added("a", 1, 0), producer);
        let origin = AppendOrigin::VerifiedCoordinator(guard);
        let answer = running.sums.call_as("any key", request, origin).await.wait().await;
        assert_eq!(answer, if is_ended { Err(ResponseError::InvalidTxnState) } else { Ok(1) });
        running.sums.end_transaction(0, None, producer, marker, AppendOrigin::PLAIN_MARKER).await.unwrap();
    }
    assert_eq!(running.call(Ask::Sum("a")).await, Ok(1));
    running.broker.shutdown().await;
}

/// A request found its shard by the metadata that has the topic, and the runtime then heard of the metadata before it: it gave the shard up, and
/// the next request began a second one of the same leadership beside it.
#[tokio::test(flavor = "multi_thread")]
async fn older_metadata_ends_no_shard() {
    let broker = Broker::start_on(lone_config("log.dirs=/data"), Arc::new(SimDisk::new(1))).await.unwrap();
    let before = broker.node().controller.changes();
    create_topic(broker.node()).await;
    let (stop, stopped) = watch::channel(false);
    let running = Running { sums: runtime(broker.node()), broker, _stop: stop };
    running.is_loaded().await;
    let parked = running.asked(Ask::Sleep(Millis::MAX / 2)).await;
    let mut follow = std::pin::pin!(Arc::clone(&running.sums).follow(before, stopped));
    tokio::select! {
        biased;
        () = &mut follow => unreachable!("nobody has stopped it"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(running.call(Ask::Wake).await, Ok(0));
    assert_eq!(tokio::time::timeout(PATIENCE, parked.wait()).await.expect("an answer in time"), Ok(0));
    running.broker.shutdown().await;
}

/// A request that came while the broker stopped began a shard anew, beside the one that had just been given up.
#[tokio::test(flavor = "multi_thread")]
async fn who_asks_a_coordinator_that_has_stopped_is_sent_away() {
    let running = start(&SimDisk::new(1)).await;
    let sums = runtime(running.broker.node());
    let (_stop, stopped) = watch::channel(true);
    Arc::clone(&sums).follow(running.broker.node().controller.changes(), stopped).await;
    let answer = sums.call("any key", Ask::Sum("a")).await.wait().await;
    assert_eq!(answer, Err(ResponseError::NotCoordinator));
    running.broker.shutdown().await;
}
