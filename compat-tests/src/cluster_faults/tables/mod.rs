//! Transactions on logs with a past, beside the other clients of a round.
//!
//! Two writers, one of each transaction version, write to a compacted topic, to a topic with retention, and to a topic that is
//! deleted and created again. An operator works on these topics between the faults. In the end every replica must give a
//! `read_committed` reader what the model holds.

mod model;
mod operator;
mod reading;
mod watch;
mod writer;

use std::{
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use rand::{SeedableRng, rngs::SmallRng};

use crate::{
    Outcome,
    cluster::{Config, Tools},
    testbed::{
        INTERNAL_TOPICS, changes,
        nodes::{Nodes, PATIENCE, ids, until, until_within},
        transactions::{Client, Transaction},
    },
};
use model::{Model, last_values};
use writer::Writer;

/// Is compacted, except while the operator says otherwise.
const TABLE: &str = "table";
/// Retention keeps its last few segments.
const EVENTS: &str = "events";
/// Is compacted, and deleted and created again.
const DRAFTS: &str = "drafts";
/// Keeps one record of each transaction for good. It tells the outcome if the writer has not heard it.
const LEDGER: &str = "ledger";

/// Each topic with its partitions and its configs.
const TOPICS: [(&str, i32, Config); 4] = [
    (TABLE, 6, &[("cleanup.policy", "compact"), ("segment.ms", "1000")]),
    (EVENTS, 3, &[("retention.bytes", "2000")]),
    (DRAFTS, 2, &[("cleanup.policy", "compact")]),
    (LEDGER, 1, &[]),
];
const ALL_TOPICS: [&str; 6] = [TABLE, EVENTS, DRAFTS, LEDGER, INTERNAL_TOPICS[0], INTERNAL_TOPICS[1]];

/// What the threads share with the operator.
#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// How often [`DRAFTS`] has been created again. A writer holds this lock during a transaction.
    generation: RwLock<u32>,
    /// For each writer, how many of its transactions have committed.
    commits: [AtomicUsize; 2],
}

/// The writers, the watch and the operator of these topics.
pub(super) struct Tables {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Outcome<Vec<Transaction>>>>,
    watch: JoinHandle<Outcome>,
    is_throttled: bool,
}

impl Tables {
    /// Creates the topics, and returns when both writers have committed.
    pub(super) fn start(nodes: &Nodes<'_>, tools: &Tools, random: &mut SmallRng) -> Outcome<Self> {
        TOPICS.iter().try_for_each(|(name, partitions, config)| nodes.create_topic_with(name, *partitions, config))?;
        let (shared, bootstrap) = (Arc::<Shared>::default(), nodes.bootstrap());

        let clients = [Client::librdkafka(&bootstrap), Client::java(tools, &bootstrap)?];
        let writers = clients.into_iter().enumerate().map(|(index, client)| {
            let writer = Writer { index, client, shared: Arc::clone(&shared), random: SmallRng::from_rng(random) };
            thread::spawn(move || writer.run())
        });
        let writers = writers.collect();
        let watching = Arc::clone(&shared);
        let watch = thread::spawn(move || watch::run(&bootstrap, &watching.stop));

        let tables = Self { shared, writers, watch, is_throttled: false };
        tables.until_committed(5)?;
        Ok(tables)
    }

    /// Lifts the throttle, and waits until all replicas are in sync.
    pub(super) fn until_whole(&mut self, nodes: &Nodes<'_>) -> Outcome {
        if std::mem::take(&mut self.is_throttled) {
            changes::throttle(nodes, &operator::THROTTLED, "")?;
        }
        nodes.until_whole(&ALL_TOPICS)
    }

    /// Waits until each writer has committed so many more transactions. [`finish`](Self::finish) reports one that has ended.
    fn until_committed(&self, more: usize) -> Outcome {
        for (commits, writer) in self.shared.commits.iter().zip(&self.writers) {
            for _ in 0..more {
                let before = commits.load(Ordering::Acquire);
                let commits = || {
                    let goes_on = commits.load(Ordering::Acquire) > before || writer.is_finished();
                    if goes_on { Ok(()) } else { Err("it stands still".into()) }
                };
                // A call of the client may take a minute before it fails.
                until("a writer commits", commits).or_else(|_| until("a writer commits", commits))?;
            }
        }
        Ok(())
    }

    /// Stops the writers, and compares every replica with the model. Returns a summary.
    pub(super) fn finish(mut self, nodes: &Nodes<'_>) -> Outcome<String> {
        self.until_whole(nodes)?;
        operator::set_policy(nodes, "compact")?;
        self.until_committed(3)?;
        // As in Kafka, only a log with new records is compacted again, so the writers must still run.
        until_aged(nodes)?;

        self.shared.stop.store(true, Ordering::Release);
        let mut transactions = Vec::new();
        for writer in self.writers {
            transactions.extend(writer.join().map_err(|_| "a writer has panicked")??);
        }
        self.watch.join().map_err(|_| "the watch has panicked")??;
        nodes.until_whole(&ALL_TOPICS)?;

        let ledger = until("the ledger is read", || reading::to_the_end(nodes, 1, LEDGER, 0))?;
        let generation = *self.shared.generation.read().map_err(|_| "a writer has panicked")?;
        let model = Model::new(&transactions, &ledger, generation)?;
        for (topic, partitions, _) in TOPICS {
            (0..partitions).try_for_each(|partition| compare(nodes, &model, topic, partition))?;
        }
        for topic in INTERNAL_TOPICS {
            let partitions = until("a topic is known", || nodes.partitions(1, topic))?;
            partitions.iter().try_for_each(|row| compare_internal(nodes, topic, row.partition_index))?;
        }

        let failed: Vec<_> = transactions.iter().filter_map(|it| it.failure.as_deref()).collect();
        let first = failed.first().map(|reason| format!(" (first: {reason})")).unwrap_or_default();
        Ok(format!("{} transactions on tables, {} failed{first}", transactions.len(), failed.len()))
    }
}

/// Waits until every replica has removed the tombstones in the first half of a partition, and has deleted segments by retention.
fn until_aged(nodes: &Nodes<'_>) -> Outcome {
    let end = until("the table has an end", || reading::stable_offset(nodes, TABLE, 0))? / 2;
    ids().try_for_each(|id| {
        // On a busy machine the cleaner's low priority gives it a tenth of a thread's time, and it has other logs to compact.
        until_within(10 * PATIENCE, "tombstones and segments expire", || {
            thread::sleep(Duration::from_millis(200));
            let table = reading::up_to(nodes, id, TABLE, 0, end)?;
            if let Some(tombstone) = table.iter().find(|read| read.value.is_none() && read.offset < end) {
                return Err(format!("node {id} keeps {tombstone:?} in {TABLE}-0").into());
            }
            let is_cut = reading::log_start(nodes, id, EVENTS, 0)? > 0;
            if is_cut { Ok(()) } else { Err(format!("node {id} keeps all of {EVENTS}-0").into()) }
        })
    })
}

/// Compares each replica of a partition with the model.
fn compare(nodes: &Nodes<'_>, model: &Model<'_>, topic: &str, partition: i32) -> Outcome {
    for id in ids() {
        let place = |error| format!("{topic}-{partition} on node {id}: {error}");
        // A reader that is slower than `delete.retention.ms` can miss a tombstone, so it reads again. No delay excuses a record
        // that was not committed.
        until("a replica equals the model", || {
            let read = reading::to_the_end(nodes, id, topic, partition)?;
            if let Err(error) = model.has_committed(topic, partition, &read) {
                return Ok(Err(place(error)));
            }
            Ok(Ok(model.equals(topic, partition, &read).map_err(place)?))
        })??;
    }
    Ok(())
}

/// The replicas of a coordinator's partition have the same last value for each key.
fn compare_internal(nodes: &Nodes<'_>, topic: &str, partition: i32) -> Outcome {
    until("the replicas of an internal topic are equal", || {
        let reads = ids().map(|id| reading::to_the_end(nodes, id, topic, partition)).collect::<Outcome<Vec<_>>>()?;
        let values: Vec<_> = reads.iter().map(|read| last_values(read.iter().map(reading::Read::pair))).collect();
        if values.iter().all(|other| *other == values[0]) {
            return Ok(());
        }
        Err(format!("{topic}-{partition}: {values:?}").into())
    })
}
