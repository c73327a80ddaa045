//! Creates, writes and reads the topics of either cluster. The requests have versions that Kafka 2.8 and 4.4 both serve.

use std::{fmt::Debug, ops::Range, time::Duration};

use bytes::{Buf as _, Bytes};
use kafka_protocol::{
    messages::{
        CreateTopicsRequest, MetadataResponse,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
    protocol::Request,
};
use rdkafka::{
    Message as _, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer as _},
    error::KafkaError,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use uuid::Uuid;

use crate::{
    Outcome,
    crash_groups::client,
    moving::site::Site,
    raw::{
        Batch, Connection,
        requests::{Topic, fetch, from_offset, list_offsets, metadata, produce},
        text, topic_name,
    },
    scenarios::{offsets::delete_records, produce::now_ms},
    testbed::nodes::{PATIENCE, until},
    zookeeper::setup::require,
};

/// The topic of most cases.
pub(crate) const ORDERS: &str = "orders";
/// A topic with one partition, which has the transactions.
pub(crate) const PAYMENTS: &str = "payments";

/// Positions in a batch.
pub(crate) const MAGIC: usize = 16;
const LEADER_EPOCH: Range<usize> = 12..16;
const LAST_OFFSET_DELTA: usize = 23;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// What a consumer can fetch from one partition.
#[derive(PartialEq, Eq)]
pub(crate) struct Log {
    /// From the log start to the high watermark.
    pub(crate) offsets: Range<i64>,
    /// Their leader epochs are set to 0, because each cluster has its own.
    pub(crate) batches: Vec<Vec<u8>>,
}

pub(crate) fn named(name: &str) -> Topic<'_> {
    Topic { name, id: Uuid::nil() }
}

/// Connects to the first broker that runs.
pub(super) fn connect(site: &Site) -> Outcome<Connection> {
    let id = site.running_brokers().into_iter().next().ok_or("no broker runs")?;
    Ok(Connection::open(&site.node(id).bootstrap())?)
}

pub(crate) fn call<R: Request>(connection: &mut Connection, version: i16, request: &R) -> Outcome<R::Response>
where
    R::Response: Debug,
{
    connection.call(version, request)?.response().ok_or_else(|| format!("no answer to the API {}", R::KEY).into())
}

/// The answer has exactly this topic, with its partitions in order.
pub(crate) fn describe(site: &Site, topic: &str) -> Outcome<MetadataResponse> {
    let mut cluster = call(&mut connect(site)?, 10, &metadata(&[topic]))?;
    let row = cluster.topics.first_mut().ok_or("Metadata has no topic")?;
    require(!row.partitions.is_empty(), &format!("the topic {topic}, not the error {}", row.error_code))?;
    row.partitions.sort_by_key(|it| it.partition_index);
    Ok(cluster)
}

/// The address of each partition's leader.
pub(super) fn leaders(site: &Site, topic: &str) -> Outcome<Vec<String>> {
    let cluster = describe(site, topic)?;
    let mut addresses = Vec::new();
    for row in &cluster.topics[0].partitions {
        let leader = cluster.brokers.iter().find(|broker| broker.node_id == row.leader_id);
        let leader = leader.ok_or_else(|| format!("{topic}-{} has no leader", row.partition_index))?;
        addresses.push(format!("{}:{}", leader.host, leader.port));
    }
    Ok(addresses)
}

pub(crate) fn to_leader(site: &Site, topic: &str, partition: i32) -> Outcome<Connection> {
    Ok(Connection::open(leaders(site, topic)?.get(partition as usize).ok_or("no such partition")?)?)
}

/// Creates a topic with the cluster's replication factor, and waits until its leaders serve it.
pub(crate) fn create(site: &Site, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Outcome {
    create_all(site, &[topic.to_owned()], partitions, configs)?;
    offsets(site, topic).map(drop)
}

/// Creates topics with one request.
pub(crate) fn create_all(site: &Site, names: &[String], partitions: i32, configs: &[(&str, &str)]) -> Outcome {
    let configs = configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    let topics = names.iter().map(|name| topic.clone().with_name(topic_name(name)));
    let request = CreateTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(30_000);
    until("topics are created", || {
        let rows = call(&mut connect(site)?, 5, &request)?.topics;
        let refused = rows.iter().find(|row| !matches!(row.error_code, 0 | TOPIC_ALREADY_EXISTS));
        require(refused.is_none(), &format!("no refusal: {refused:?}"))
    })
}

/// A batch with the values `order 0`, `order 1` and so on.
pub(crate) fn orders(count: usize) -> Batch {
    let values: Vec<_> = (0..count).map(|number| format!("order {number}")).collect();
    Batch::new(now_ms(), &values.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Appends one batch of [`orders`].
pub(crate) fn append(site: &Site, topic: &str, partition: i32, count: usize) -> Outcome {
    append_batch(site, topic, partition, &orders(count)).map(drop)
}

/// Appends so many batches of 100 kB to partition 0.
pub(crate) fn append_large(site: &Site, topic: &str, count: usize) -> Outcome {
    let batch = Batch::new(now_ms(), &[&"x".repeat(100_000)]);
    (0..count).try_for_each(|_| append_batch(site, topic, 0, &batch).map(drop))
}

/// Returns the offset that the leader names.
pub(crate) fn append_batch(site: &Site, topic: &str, partition: i32, batch: &Batch) -> Outcome<i64> {
    until(&format!("{topic}-{partition} takes a batch"), || match write(site, topic, partition, batch)? {
        (0, offset) => Ok(offset),
        (code, _) => Err(format!("error {code}").into()),
    })
}

/// Partition 0 must refuse a producer with this error.
pub(super) fn require_refusal(site: &Site, topic: &str, error: i16) -> Outcome {
    let (code, _) = write(site, topic, 0, &orders(1))?;
    require(code == error, &format!("{topic} answers a producer with the error {error}, not {code}"))
}

/// Returns the error code and the offset.
pub(crate) fn write(site: &Site, topic: &str, partition: i32, batch: &Batch) -> Outcome<(i16, i64)> {
    let request = produce(7, -1, named(topic), &[(partition, batch.encode())]);
    let answer = call(&mut to_leader(site, topic, partition)?, 7, &request)?;
    let row = answer.responses.first().and_then(|it| it.partition_responses.first()).ok_or("Produce has no row")?;
    Ok((row.error_code, row.base_offset))
}

/// Raises the log start of partition 0.
pub(crate) fn delete_below(site: &Site, topic: &str, offset: i64) -> Outcome {
    let answer = call(&mut to_leader(site, topic, 0)?, 1, &delete_records(topic, &[(0, offset)]))?;
    let is_done = answer.topics.iter().flat_map(|it| &it.partitions).any(|row| row.low_watermark == offset);
    require(is_done, &format!("the log start {offset}: {answer:?}"))
}

/// The log start and the high watermark of each partition.
pub(crate) fn offsets(site: &Site, topic: &str) -> Outcome<Vec<Range<i64>>> {
    ask_leaders(site, topic, offsets_of)
}

pub(crate) fn logs(site: &Site, topic: &str) -> Outcome<Vec<Log>> {
    ask_leaders(site, topic, log_of)
}

/// The topic must have exactly these logs.
pub(crate) fn require_logs(site: &Site, topic: &str, expected: &[Log]) -> Outcome {
    let actual = logs(site, topic)?;
    require(actual.len() == expected.len(), &format!("{topic} has {} partitions", expected.len()))?;
    let summary = |log: &Log| format!("the offsets {:?} in {} batches", log.offsets, log.batches.len());
    for (partition, (expected, actual)) in expected.iter().zip(&actual).enumerate() {
        let equal = expected.batches.iter().zip(&actual.batches).take_while(|(one, other)| one == other).count();
        let (wanted, found) = (summary(expected), summary(actual));
        let what = format!("{topic}-{partition} has {wanted}; it has {found}, and the first {equal} are equal");
        require(expected == actual, &what)?;
    }
    Ok(())
}

fn ask_leaders<T>(site: &Site, topic: &str, ask: fn(&mut Connection, &str, i32) -> Outcome<T>) -> Outcome<Vec<T>> {
    until(&format!("the leaders of {topic} answer"), || {
        let mut answers = Vec::new();
        for (partition, leader) in (0..).zip(leaders(site, topic)?) {
            answers.push(ask(&mut Connection::open(&leader)?, topic, partition)?);
        }
        Ok(answers)
    })
}

fn offsets_of(leader: &mut Connection, topic: &str, partition: i32) -> Outcome<Range<i64>> {
    let mut offset = |time: i64| -> Outcome<i64> {
        let answer = call(leader, 5, &list_offsets(topic, &[(partition, time)]))?;
        let row = answer.topics.first().and_then(|it| it.partitions.first()).filter(|row| row.error_code == 0);
        Ok(row.ok_or_else(|| format!("{answer:?}"))?.offset)
    };
    Ok(offset(EARLIEST)?..offset(LATEST)?)
}

fn log_of(leader: &mut Connection, topic: &str, partition: i32) -> Outcome<Log> {
    let offsets = offsets_of(leader, topic, partition)?;
    let (mut next, mut batches) = (offsets.start, Vec::new());
    while next < offsets.end {
        let request = fetch(11, named(topic), vec![from_offset(partition, next)]).with_max_wait_ms(1000);
        let answer = call(leader, 11, &request)?;
        let row = answer.responses.first().and_then(|it| it.partitions.first()).ok_or("Fetch has no row")?;
        let (from, mut rest) = (next, row.records.clone().unwrap_or_default());
        while next < offsets.end
            && let Some((end, batch)) = take_batch(&mut rest)
        {
            next = end;
            batches.push(batch);
        }
        require(next > from, &format!("records at {from} of partition {partition}; error {}", row.error_code))?;
    }
    Ok(Log { offsets, batches })
}

/// Takes the first batch or old message if it is whole. Returns the offset after it, and its bytes without the leader epoch.
fn take_batch(rest: &mut Bytes) -> Option<(i64, Vec<u8>)> {
    let length = batch_length(rest)?;
    let mut batch = rest.get(..length)?.to_vec();
    // An old message begins with its last offset.
    let mut last_offset = rest.slice(..length).get_i64();
    if batch[MAGIC] == 2 {
        last_offset += i64::from(rest.slice(LAST_OFFSET_DELTA..).get_i32());
        batch[LEADER_EPOCH].fill(0);
    }
    rest.advance(length);
    Some((last_offset + 1, batch))
}

/// The size of the batch at the beginning of these bytes.
pub(super) fn batch_length(bytes: &[u8]) -> Option<usize> {
    Some(12 + u32::from_be_bytes(bytes.get(8..12)?.try_into().ok()?) as usize)
}

/// The keys and values that a consumer with `read_committed` gets from partition 0.
pub(crate) fn committed_records(site: &Site, topic: &str) -> Outcome<Vec<(String, String)>> {
    let consumer: BaseConsumer = client(&site.bootstrap())
        .set("group.id", "never-joined")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_committed")
        .set("fetch.wait.max.ms", "10")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;

    let mut records = Vec::new();
    let string = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    until(&format!("a consumer reaches the end of {topic}"), || {
        loop {
            match consumer.poll(Duration::from_secs(1)).ok_or("nothing arrives")? {
                Ok(message) => records.push((string(message.key()), string(message.payload()))),
                Err(KafkaError::PartitionEOF(_)) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    })?;
    Ok(records)
}

/// The committed records of [`PAYMENTS`] must have these keys.
pub(crate) fn require_payments(site: &Site, expected: &[&str]) -> Outcome {
    let keys: Vec<_> = committed_records(site, PAYMENTS)?.into_iter().map(|(key, _)| key).collect();
    require(keys == expected, &format!("the committed payments {expected:?}, not {keys:?}"))
}

/// Creates a topic whose cleaner runs all the time, and writes the key `deleted` to it.
pub(super) fn create_table(site: &Site, topic: &str, delete_retention_ms: &str) -> Outcome {
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", delete_retention_ms),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    create(site, topic, 1, &configs)?;
    append_batch(site, topic, 0, &orders(1).keyed("deleted")).map(drop)
}

/// Writes a tombstone for the key `deleted`, and waits until the cleaner has removed the record and the tombstone.
pub(super) fn delete_key_without_trace(site: &Site, topic: &str) -> Outcome {
    let producer: BaseProducer = client(&site.bootstrap()).create()?;
    producer.send(BaseRecord::<str, str, ()>::to(topic).key("deleted")).map_err(|(error, _)| error)?;
    producer.flush(PATIENCE)?;
    until("the cleaner removes the tombstone", || {
        // Each record closes a segment for the cleaner.
        std::thread::sleep(Duration::from_millis(200));
        append_batch(site, topic, 0, &orders(1).keyed("other"))?;
        let batches = logs(site, topic)?.swap_remove(0).batches;
        require(!batches.iter().any(|batch| batch.windows(7).any(|bytes| bytes == b"deleted")), "no record of the key")
    })
}

/// A transactional producer of [`PAYMENTS`]. Each of its transactions has one record.
pub(crate) struct Payer(BaseProducer);

impl Payer {
    /// It compresses with this codec, which is also its transactional id.
    pub(crate) fn start(site: &Site, codec: &str) -> Outcome<Self> {
        let producer: BaseProducer = client(&site.bootstrap())
            .set("transactional.id", codec)
            .set("transaction.timeout.ms", "900000")
            .set("compression.type", codec)
            .create()?;
        producer.init_transactions(PATIENCE)?;
        Ok(Self(producer))
    }

    /// Begins a transaction, and waits until the leader has its record.
    pub(crate) fn begin(&self, key: &str) -> Outcome {
        self.0.begin_transaction()?;
        send_compressible(&self.0, PAYMENTS, key)
    }

    pub(crate) fn commit(&self) -> Outcome {
        Ok(self.0.commit_transaction(PATIENCE)?)
    }

    pub(crate) fn abort(&self) -> Outcome {
        Ok(self.0.abort_transaction(PATIENCE)?)
    }
}

/// Sends one record to partition 0. librdkafka compresses a batch only if it becomes smaller.
pub(crate) fn send_compressible(producer: &BaseProducer, topic: &str, key: &str) -> Outcome {
    let value = "x".repeat(500);
    let record = BaseRecord::<str, str, ()>::to(topic).partition(0).key(key).payload(&value);
    producer.send(record).map_err(|(error, _)| error)?;
    Ok(producer.flush(PATIENCE)?)
}
