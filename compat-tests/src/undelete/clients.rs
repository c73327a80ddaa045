//! The librdkafka producers and consumers of `compat undelete`.

use std::{
    collections::BTreeSet,
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use rdkafka::{
    ClientContext, Message as _,
    consumer::{BaseConsumer, Consumer as _},
    message::BorrowedMessage,
    producer::{BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext},
};

use super::{PARTITIONS, TOPICS, TRANSACTIONAL};
use crate::{Outcome, crash_groups::client, testbed::nodes::PATIENCE};

/// Each record of a round has its own key, and each key its partition.
const ROUND_RECORDS: i32 = 3 * PARTITIONS;
/// The key and the value of the record that each partition gets after the undelete.
const END: &str = "end";
const NO_PANIC: &str = "no thread panics with this lock";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) key: String,
    value: String,
}

impl Record {
    fn of(message: &BorrowedMessage<'_>) -> Self {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        Self {
            topic: message.topic().to_owned(),
            partition: message.partition(),
            offset: message.offset(),
            key: text(message.key()),
            value: text(message.payload()),
        }
    }
}

/// Records that were sent together: in one transaction, if the topic has transactions.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) acknowledged: Vec<Record>,
    pub(super) fate: Fate,
}

/// What a `read_committed` consumer must see of a [`Round`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    Visible,
    Aborted,
    /// The commit has returned an error.
    Unknown,
}

/// Writes rounds to one topic until its first error.
pub(super) struct Writer {
    pub(super) topic: &'static str,
    rounds: Mutex<Vec<Round>>,
    error: Mutex<Option<String>>,
}

impl Writer {
    pub(super) fn new(topic: &'static str) -> Self {
        Self { topic, rounds: Mutex::default(), error: Mutex::default() }
    }

    pub(super) fn run(&self, bootstrap: &str, stop: &AtomicBool) {
        let error = self.write(bootstrap, stop).err().map(|error| error.to_string());
        *self.error.lock().expect(NO_PANIC) = error;
    }

    /// The number of rounds so far, or the error that has ended them.
    pub(super) fn count(&self) -> Outcome<usize> {
        if let Some(error) = self.error.lock().expect(NO_PANIC).as_ref() {
            return Err(format!("the writer of {} has failed: {error}", self.topic).into());
        }
        Ok(self.rounds.lock().expect(NO_PANIC).len())
    }

    pub(super) fn into_rounds(self) -> Vec<Round> {
        self.rounds.into_inner().expect(NO_PANIC)
    }

    /// After an error it leaves its transaction open, so that the undelete must wait for the coordinator.
    fn write(&self, bootstrap: &str, stop: &AtomicBool) -> Outcome {
        let has_transactions = self.topic == TRANSACTIONAL;
        let mut config = client(bootstrap);
        config.set("enable.idempotence", "true").set("message.timeout.ms", "15000");
        if has_transactions {
            config.set("transactional.id", "writer").set("transaction.timeout.ms", "15000");
        }
        let delivered = Arc::new(Mutex::new(Vec::new()));
        let producer: BaseProducer<Deliveries> = config.create_with_context(Deliveries(Arc::clone(&delivered)))?;
        if has_transactions {
            producer.init_transactions(PATIENCE)?;
        }

        let mut number = 0;
        while !stop.load(Ordering::SeqCst) {
            if has_transactions {
                producer.begin_transaction()?;
            }
            let sent = send_round(&producer, self.topic, number);
            let (fate, ended) = if !has_transactions {
                (Fate::Visible, Ok(()))
            } else if sent.is_err() {
                (Fate::Aborted, Ok(()))
            } else if number % 3 == 2 {
                (Fate::Aborted, producer.abort_transaction(PATIENCE))
            } else {
                let ended = producer.commit_transaction(PATIENCE);
                (if ended.is_ok() { Fate::Visible } else { Fate::Unknown }, ended)
            };
            let acknowledged = mem::take(&mut *delivered.lock().expect(NO_PANIC));
            self.rounds.lock().expect(NO_PANIC).push(Round { acknowledged, fate });
            sent?;
            ended?;
            number += 1;
        }
        Ok(())
    }
}

/// Collects the acknowledged records.
struct Deliveries(Arc<Mutex<Vec<Record>>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Ok(message) = result {
            self.0.lock().expect(NO_PANIC).push(Record::of(message));
        }
    }
}

/// A value that no other record of its topic contains.
pub(super) fn value(round: u32, index: i32) -> String {
    format!("<round {round}, record {index}>")
}

fn send_round(producer: &BaseProducer<Deliveries>, topic: &str, number: u32) -> Outcome {
    for index in 0..ROUND_RECORDS {
        let (key, value) = (index.to_string(), value(number, index));
        let record = BaseRecord::to(topic).partition(index % PARTITIONS).key(&key).payload(&value);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    Ok(producer.flush(PATIENCE)?)
}

/// Appends a last record to each partition of all topics.
pub(super) fn write_ends(bootstrap: &str) -> Outcome {
    let producer: BaseProducer = client(bootstrap).set("enable.idempotence", "true").create()?;
    for topic in TOPICS {
        for partition in 0..PARTITIONS {
            let record = BaseRecord::to(topic).partition(partition).key(END).payload(END);
            producer.send(record).map_err(|(error, _)| error)?;
        }
    }
    Ok(producer.flush(PATIENCE)?)
}

/// A `read_committed` consumer of all topics. `reset` is its `auto.offset.reset`.
pub(super) fn consumer(bootstrap: &str, group: &str, reset: &str) -> Outcome<BaseConsumer> {
    let consumer: BaseConsumer = client(bootstrap)
        .set("group.id", group)
        .set("auto.offset.reset", reset)
        .set("enable.auto.commit", "false")
        .set("isolation.level", "read_committed")
        .create()?;
    consumer.subscribe(&TOPICS)?;
    Ok(consumer)
}

/// Reads up to the records of [`write_ends`].
pub(super) fn read_to_ends(consumer: &BaseConsumer) -> Outcome<Vec<Record>> {
    read_each_partition(consumer, |record| record.value == END)
}

/// Reads until each partition has returned a record that is wanted. Returns all records.
pub(super) fn read_each_partition(
    consumer: &BaseConsumer,
    is_wanted: impl Fn(&Record) -> bool,
) -> Outcome<Vec<Record>> {
    let deadline = Instant::now() + PATIENCE;
    let (mut read, mut done, mut last_error) = (Vec::new(), BTreeSet::new(), None);
    while done.len() < TOPICS.len() * PARTITIONS as usize {
        if Instant::now() > deadline {
            return Err(format!("a consumer has finished only {done:?}; its last error is {last_error:?}").into());
        }
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                let record = Record::of(&message);
                if is_wanted(&record) {
                    done.insert((record.topic.clone(), record.partition));
                }
                read.push(record);
            }
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
    }
    Ok(read)
}
