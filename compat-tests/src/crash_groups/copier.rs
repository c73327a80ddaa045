//! Exactly once: reads the source as a member of a group, writes copies to the sink and commits its offsets, all in one
//! transaction at a time. Some transactions are aborted, and some producers find that another has taken their place.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use rand::{Rng, rngs::SmallRng};
use rdkafka::{
    config::RDKafkaLogLevel,
    consumer::Consumer,
    error::{KafkaError, KafkaResult},
    producer::{BaseRecord, Producer, ThreadedProducer},
};

use super::{
    PARTITIONS, PATIENCE, SINK,
    event::{End, Event, Place},
    history::History,
    member::{Group, Member, Settings, as_list, assign_again, join, leave, poll},
    trace::Trace,
};
use crate::Outcome;

/// One call of the client; calls that may be repeated are.
const CALL: Duration = Duration::from_secs(5);

/// What became of a call that ends, or begins to end, a transaction.
enum Called {
    Done,
    /// The transaction can only be aborted.
    MustAbort,
    /// The producer can do nothing any more.
    Dead,
}

/// One application with a transactional id of its own.
pub(crate) struct Copier {
    bootstrap: String,
    history: History,
    transactional_id: String,
    settings: Settings,
    /// It flushes before an abort. Otherwise Kafka may take a batch of the next transaction for a duplicate (decision 17).
    flushes: bool,
    random: SmallRng,
    consumer: Member,
    producer: ThreadedProducer<Trace>,
    /// The producer's name in the history.
    name: usize,
}

impl Copier {
    /// Joins the group and takes the transactional id.
    pub(crate) fn start(
        bootstrap: &str,
        history: &History,
        group: Group,
        transactional_id: String,
        flushes: bool,
        random: SmallRng,
    ) -> Outcome<Self> {
        let (producer, name) = producer(bootstrap, &transactional_id, history, group.settings)?;
        Ok(Self {
            bootstrap: bootstrap.to_owned(),
            history: history.clone(),
            transactional_id,
            settings: group.settings,
            flushes,
            random,
            consumer: join(bootstrap, history, group)?,
            producer,
            name,
        })
    }

    /// Copies until it is told to stop.
    pub(crate) fn copy(mut self, stop: &AtomicBool) -> Outcome {
        while !stop.load(Ordering::Acquire) {
            let read = self.read()?;
            if !read.is_empty() {
                self.producer.context().begin();
                self.copy_in_a_transaction(&read)?;
                self.note_timeout();
            }
        }
        leave(self.consumer)
    }

    /// Some records of one generation.
    fn read(&mut self) -> Outcome<Vec<Place>> {
        let wanted = self.random.random_range(1..30);
        let membership = self.consumer.context();
        let (mut read, mut rebalances) = (Vec::new(), membership.rebalances());
        while read.len() < wanted {
            let polled = poll(&self.consumer, Duration::from_millis(20))?;
            if membership.rebalances() != rebalances {
                // What was read before belongs to somebody else now, or is read again.
                rebalances = membership.rebalances();
                read.clear();
            }
            let Some(message) = polled else { break };
            read.push(membership.note_read(&message)?);
        }
        Ok(read)
    }

    fn copy_in_a_transaction(&mut self, read: &[Place]) -> Outcome {
        let transaction = self.history.new_name();
        if self.producer.begin_transaction().is_err() {
            return self.start_anew();
        }
        self.history.record(Event::Began { transaction, producer: self.name });
        for of in read {
            let value = format!("{transaction}:{}:{}", of.partition, of.offset);
            let partition = self.random.random_range(0..PARTITIONS);
            let record = BaseRecord::<(), str>::to(SINK).partition(partition).payload(&value);
            if self.producer.send(record).is_err() {
                return self.abort(transaction, read.len());
            }
        }
        if self.random.random_bool(0.3) {
            // What stands in the log of an open transaction must not be seen.
            std::thread::sleep(Duration::from_millis(self.random.random_range(5..60)));
        }
        match self.random.random_range(0..100) {
            0..=9 => self.abort(transaction, read.len()),
            10..=12 if self.settings == Settings::Quick => self.commit_as_a_zombie(transaction, read),
            _ => self.commit(transaction, read),
        }
    }

    fn commit(&mut self, transaction: usize, read: &[Place]) -> Outcome {
        let (next, copies, group) = (next_places(read), read.len(), self.consumer.context().group().name);
        match self.send_offsets(&next)? {
            Called::Done => {}
            Called::MustAbort => return self.abort(transaction, copies),
            Called::Dead => return self.start_anew(),
        }
        self.history.record_all(next.iter().map(|&next| Event::Committing { group, next }));
        self.history.record(Event::Ending { transaction, end: End::Commit, copies });
        match repeat(self.settings, || self.producer.commit_transaction(CALL))? {
            Called::Done => {}
            Called::MustAbort => return self.abort(transaction, copies),
            Called::Dead => return self.start_anew(),
        }
        self.history.record(Event::Ended { transaction, end: End::Commit });
        self.history.record_all(next.iter().map(|&next| Event::Committed { group, next }));
        Ok(())
    }

    fn abort(&mut self, transaction: usize, copies: usize) -> Outcome {
        self.history.record(Event::Ending { transaction, end: End::Abort, copies });
        if self.flushes {
            self.producer.flush(PATIENCE)?;
        }
        match repeat(self.settings, || self.producer.abort_transaction(CALL))? {
            Called::Done => self.history.record(Event::Ended { transaction, end: End::Abort }),
            Called::MustAbort | Called::Dead => return self.start_anew(),
        }
        assign_again(&self.consumer)
    }

    /// Another producer takes the transactional id while the transaction is open; only then it is to be committed.
    fn commit_as_a_zombie(&mut self, transaction: usize, read: &[Place]) -> Outcome {
        let successor = producer(&self.bootstrap, &self.transactional_id, &self.history, self.settings)?;
        self.history.record(Event::Replaced { producer: self.name });
        self.history.record(Event::Ending { transaction, end: End::Commit, copies: read.len() });
        let sent = self.send_offsets(&next_places(read))?;
        if matches!(sent, Called::Done)
            && matches!(repeat(self.settings, || self.producer.commit_transaction(CALL))?, Called::Done)
        {
            self.history.record(Event::Ended { transaction, end: End::Commit });
        }
        (self.producer, self.name) = successor;
        assign_again(&self.consumer)
    }

    fn send_offsets(&self, next: &[Place]) -> Outcome<Called> {
        let offsets = as_list(next)?;
        let sent = self.consumer.context().with_metadata(|metadata| {
            repeat(self.settings, || self.producer.send_offsets_to_transaction(&offsets, metadata, CALL))
        });
        sent.unwrap_or_else(|| Err("records came before a generation".into()))
    }

    /// With a new producer in the place of one that can do nothing any more.
    fn start_anew(&mut self) -> Outcome {
        self.note_timeout();
        (self.producer, self.name) = producer(&self.bootstrap, &self.transactional_id, &self.history, self.settings)?;
        self.producer.context().begin();
        assign_again(&self.consumer)
    }

    fn note_timeout(&self) {
        self.history.timeouts().extend(self.producer.context().end());
    }
}

/// Where to go on after these records, for each partition.
fn next_places(read: &[Place]) -> Vec<Place> {
    let next: std::collections::BTreeMap<i32, i64> =
        read.iter().map(|place| (place.partition, place.offset + 1)).collect();
    next.into_iter().map(|(partition, offset)| Place { partition, offset }).collect()
}

type Named = (ThreadedProducer<Trace>, usize);

/// A producer that owns this transactional id from now on.
fn producer(bootstrap: &str, transactional_id: &str, history: &History, settings: Settings) -> Outcome<Named> {
    let mut config = settings.client(bootstrap);
    config.set("transactional.id", transactional_id);
    match settings {
        // After the group's coordinator has left the metadata, librdkafka looks for the new one only when some connection
        // changes, also with Apache Kafka (librdkafka issue 5511). Closing idle ones is a change.
        Settings::Quick => config.set("linger.ms", "2").set("connections.max.idle.ms", "2000"),
        Settings::Default => config.set("debug", "eos,broker,protocol").set_log_level(RDKafkaLogLevel::Debug),
    };
    let producer: ThreadedProducer<_> = config.create_with_context(Trace::new())?;
    match repeat(settings, || producer.init_transactions(CALL))? {
        Called::Done => Ok((producer, history.new_name())),
        Called::MustAbort | Called::Dead => Err(format!("{transactional_id} could not be taken").into()),
    }
}

/// Calls until it is done or cannot be done. With default settings, a call that hangs beyond the transaction's timeout costs
/// the producer; otherwise it fails the test.
fn repeat(settings: Settings, mut call: impl FnMut() -> KafkaResult<()>) -> Outcome<Called> {
    let give_up = Instant::now() + PATIENCE;
    loop {
        let error = match call() {
            Ok(()) => return Ok(Called::Done),
            Err(error) => error,
        };
        match &error {
            KafkaError::Transaction(error) if error.is_fatal() => return Ok(Called::Dead),
            KafkaError::Transaction(error) if error.txn_requires_abort() => return Ok(Called::MustAbort),
            KafkaError::Transaction(error) if error.is_retriable() => {}
            // The broker is away.
            KafkaError::Flush(_) => {}
            _ => return Err(format!("a transaction: {error}").into()),
        }
        if Instant::now() > give_up {
            return match settings {
                Settings::Quick => Err(format!("a transaction came to no end in {PATIENCE:?}: {error}").into()),
                Settings::Default => Ok(Called::Dead),
            };
        }
    }
}
