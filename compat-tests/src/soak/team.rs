//! The librdkafka clients of one team in one wave, and the check of what they read.
//!
//! Each transaction writes to the team's own topic, to a topic with retention and to a compacted one. Each producer has a
//! transactional id of its own, and each consumer a group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use rdkafka::{
    ClientConfig, Message as _,
    consumer::{BaseConsumer, CommitMode, Consumer as _},
    error::{KafkaError, KafkaResult},
    producer::{BaseProducer, BaseRecord, Producer as _},
};

use crate::{
    Outcome,
    testbed::{
        PARTITIONS,
        nodes::{PATIENCE, until},
    },
};

/// Keeps its records for seconds.
pub(super) const EVENTS: &str = "events";
/// Is compacted.
pub(super) const TABLE: &str = "table";

const PRODUCERS: usize = 4;
/// Of each producer. Every third is aborted.
const TRANSACTIONS: usize = 6;
/// Of each transaction, in each topic.
const RECORDS: usize = 30;
/// Makes a wave's records weigh more than the margin for the disk.
const VALUE_BYTES: usize = 500;

/// A key, and a value without its padding.
type Record = (String, Option<String>);

pub(super) struct Team {
    config: ClientConfig,
    topic: String,
    /// How many groups it has had.
    groups: AtomicUsize,
}

impl Team {
    pub(super) fn new(bootstrap: &str, name: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("client.id", name);
        Self { config, topic: format!("team-{name}"), groups: AtomicUsize::new(0) }
    }

    pub(super) fn topic(&self) -> &str {
        &self.topic
    }

    /// Writes, reads and checks, and then deletes its keys. Returns the number of committed records.
    pub(super) fn work(&self) -> Outcome<usize> {
        let mut committed = Vec::new();
        for number in 0..PRODUCERS {
            let producer = self.producer(number)?;
            for transaction in 0..TRANSACTIONS {
                let value = |row| Some(format!("{number}.{transaction}.{row}"));
                let records: Vec<Record> = (0..RECORDS).map(|row| (self.key(row), value(row))).collect();
                if transact(&producer, &[&self.topic, EVENTS, TABLE], &records, transaction % 3 != 2)? {
                    committed.extend(records);
                }
            }
        }
        self.check(&self.topic, &committed, |read| by_key(read) == by_key(&committed))?;
        self.check(TABLE, &committed, |read| last_values(read) == last_values(&committed))?;
        // Retention may have taken any part of them.
        self.check(EVENTS, &committed, |_| true)?;

        let tombstones: Vec<Record> = (0..RECORDS).map(|row| (self.key(row), None)).collect();
        let producer = self.producer(PRODUCERS)?;
        until("the keys are deleted", || {
            transact(&producer, &[TABLE], &tombstones, true)?.then_some(()).ok_or("aborted".into())
        })?;
        let count = 3 * committed.len() + tombstones.len();
        self.check(TABLE, &[committed, tombstones].concat(), |read| last_values(read).is_empty())?;
        Ok(count)
    }

    fn key(&self, row: usize) -> String {
        format!("{}/{row}", self.topic)
    }

    fn producer(&self, number: usize) -> Outcome<BaseProducer> {
        let producer: BaseProducer =
            self.config.clone().set("transactional.id", format!("{}-{number}", self.topic)).create()?;
        retrying(|| producer.init_transactions(PATIENCE))?;
        Ok(producer)
    }

    /// Reads a topic until it `is_whole`: an open transaction of another team may hold records back. A wrong record fails at once.
    fn check(&self, topic: &str, committed: &[Record], is_whole: impl Fn(&[Record]) -> bool) -> Outcome {
        let (known, give_up): (BTreeSet<_>, _) = (committed.iter().collect(), Instant::now() + PATIENCE);
        loop {
            let (read, mut seen) = (self.read(topic)?, BTreeSet::new());
            if let Some(wrong) = read.iter().find(|record| !known.contains(record) || !seen.insert(*record)) {
                return Err(format!("{topic}: {wrong:?} was not committed, or is there twice").into());
            }
            if is_whole(&read) {
                return Ok(());
            }
            if Instant::now() > give_up {
                return Err(format!("{topic}: records of {} are missing or out of order", self.topic).into());
            }
        }
    }

    /// A new group reads the team's records up to the last stable offsets.
    fn read(&self, topic: &str) -> Outcome<Vec<Record>> {
        let (mut config, group) = (self.config.clone(), self.groups.fetch_add(1, Ordering::Relaxed));
        config.set("group.id", format!("{}-{group}", self.topic));
        config.set("group.protocol", if group.is_multiple_of(2) { "classic" } else { "consumer" });
        config.set("auto.offset.reset", "earliest").set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.set("enable.partition.eof", "true").create()?;
        consumer.subscribe(&[topic])?;

        // By position: after a rebalance the consumer begins again.
        let (mut read, mut ended, give_up) = (BTreeMap::new(), BTreeSet::new(), Instant::now() + PATIENCE);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        while ended.len() < PARTITIONS as usize {
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => {
                    let record = (message.key().map(text).unwrap_or_default(), message.payload().map(text));
                    read.insert((message.partition(), message.offset()), record);
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => _ = ended.insert(partition),
                other if Instant::now() > give_up => return Err(format!("{topic} has no end: {other:?}").into()),
                _ => {}
            }
        }
        // These offsets go with the topic. Those of the other topics would keep the group for a minute at least.
        if topic == self.topic {
            // Nothing depends on it, and the coordinator may be moving.
            _ = consumer.commit_consumer_state(CommitMode::Sync);
        }
        Ok(read.into_values().filter(|(key, _)| key.starts_with(&self.topic)).collect())
    }
}

/// Writes the records to each topic, and commits them if `commits`. Returns whether they are committed.
fn transact(producer: &BaseProducer, topics: &[&str], records: &[Record], commits: bool) -> Outcome<bool> {
    producer.begin_transaction()?;
    let mut is_sent = true;
    for (key, value) in records {
        let value = value.as_ref().map(|value| format!("{value:VALUE_BYTES$}"));
        for topic in topics {
            let record = BaseRecord { payload: value.as_ref(), ..BaseRecord::to(topic).key(key) };
            is_sent &= producer.send(record).is_ok();
        }
    }
    // Aborted records must reach the log, too.
    producer.flush(PATIENCE)?;

    if commits && is_sent {
        match retrying(|| producer.commit_transaction(PATIENCE)) {
            Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {}
            ended => return Ok(ended.map(|()| true)?),
        }
    }
    Ok(retrying(|| producer.abort_transaction(PATIENCE)).map(|()| false)?)
}

fn retrying(call: impl Fn() -> KafkaResult<()>) -> KafkaResult<()> {
    let give_up = Instant::now() + PATIENCE;
    loop {
        match call() {
            Err(KafkaError::Transaction(error)) if error.is_retriable() && Instant::now() < give_up => {}
            done => return done,
        }
    }
}

/// The values of each key, in their order.
fn by_key(records: &[Record]) -> BTreeMap<&str, Vec<Option<&str>>> {
    let mut values: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, value) in records {
        values.entry(key.as_str()).or_default().push(value.as_deref());
    }
    values
}

/// The last value of each key that is not deleted.
fn last_values(records: &[Record]) -> BTreeMap<&str, &str> {
    by_key(records).into_iter().filter_map(|(key, mut values)| Some((key, values.pop()??))).collect()
}
