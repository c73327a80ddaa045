//! Draws transactions that span all partitions, and runs them with librdkafka or with Java.

use std::{
    fmt::Write as _,
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use rand::{Rng, rngs::SmallRng, seq::index::sample};
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use tempfile::TempDir;

use super::{
    DRAFTS, Shared, TABLE, TOPICS,
    model::{Transaction, Write},
};
use crate::{
    Outcome,
    cluster::Tools,
    cluster_faults::nodes::{PATIENCE, until},
    crash_groups::client,
    daemon::Daemon,
    java,
};

/// A transaction draws its keys from a window of this size. The window moves on, so the last value of an older key is final.
const KEYS: usize = 40;
/// Of each transaction, in each compacted partition.
const RECORDS: usize = 4;
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Writer {
    pub(super) index: usize,
    pub(super) client: Client,
    pub(super) shared: Arc<Shared>,
    pub(super) random: SmallRng,
}

impl Writer {
    /// Writes until it is told to stop. No transaction is open then.
    pub(super) fn run(mut self) -> Outcome<Vec<Transaction>> {
        let (shared, mut transactions, mut known) = (Arc::clone(&self.shared), Vec::new(), None);
        while !shared.stop.load(Ordering::Acquire) {
            thread::sleep(PAUSE);
            let generation = shared.generation.read().map_err(|_| "the operator has panicked")?;
            // A producer would go on with its sequence numbers in the new topic.
            if known.replace(*generation) != Some(*generation) {
                self.client.start()?;
            }

            let mut transaction = self.draw(transactions.len(), *generation);
            match self.client.transact(&transaction) {
                Ok(()) => {
                    _ = shared.commits[self.index].fetch_add(transaction.asks_to_commit.into(), Ordering::Release);
                }
                Err(error) => {
                    transaction.failure = Some(error.to_string());
                    self.client.start()?;
                }
            }
            transactions.push(transaction);
        }
        // This waits for the markers of the last transaction.
        self.client.start()?;
        Ok(transactions)
    }

    fn draw(&mut self, number: usize, generation: u32) -> Transaction {
        let (name, mut writes) = (format!("{}.{number}", self.index), Vec::new());
        for (topic, partitions, _) in TOPICS {
            let is_compacted = topic == TABLE || topic == DRAFTS;
            for partition in 0..partitions {
                for key in sample(&mut self.random, KEYS, if is_compacted { RECORDS } else { 1 }) {
                    let value = (!is_compacted || self.random.random_ratio(2, 3)).then(|| name.clone());
                    writes.push(Write { topic, partition, key: format!("{}/{}", self.index, number + key), value });
                }
            }
        }
        Transaction { name, generation, writes, asks_to_commit: self.random.random_ratio(3, 4), failure: None }
    }
}

pub(crate) enum Client {
    /// Keeps its epoch from one transaction to the next.
    Librdkafka { config: ClientConfig, producer: Option<BaseProducer> },
    /// `compat-tests/java/TableWriter.java`. Each of its transactions has a new epoch (KIP-890).
    Java { daemon: Daemon, _classes: TempDir },
}

impl Client {
    pub(crate) fn librdkafka(bootstrap: &str) -> Self {
        let mut config = client(bootstrap);
        // Each partition gets one batch, when the producer is flushed.
        config.set("transactional.id", "librdkafka-writer").set("linger.ms", "1000");
        Self::Librdkafka { config, producer: None }
    }

    pub(crate) fn java(tools: &Tools, bootstrap: &str) -> Outcome<Self> {
        let arguments = [bootstrap.to_owned(), "java-writer".to_owned()];
        let (daemon, classes) = java::start_beside(tools, "TableWriter", &arguments)?;
        Ok(Self::Java { daemon, _classes: classes })
    }

    /// Starts a new producer, which ends the transaction of the one before.
    pub(crate) fn start(&mut self) -> Outcome {
        let mut start = || match self {
            Self::Librdkafka { config, producer } => {
                Ok(producer.insert(config.create()?).init_transactions(PATIENCE)?)
            }
            Self::Java { daemon, .. } => ask(daemon, "start"),
        };
        // One attempt can take all the patience.
        start().or_else(|_| until("a producer starts", start))
    }

    pub(crate) fn transact(&mut self, transaction: &Transaction) -> Outcome {
        match self {
            Self::Librdkafka { producer, .. } => {
                let producer = producer.as_ref().ok_or("the producer has not started")?;
                producer.begin_transaction()?;
                for Write { topic, partition, key, value } in &transaction.writes {
                    let record = BaseRecord { payload: value.as_ref(), ..BaseRecord::to(topic).key(key) };
                    producer.send(record.partition(*partition)).map_err(|(error, _)| error)?;
                }
                // Aborted records must reach the log, too.
                producer.flush(PATIENCE)?;
                if transaction.asks_to_commit {
                    Ok(producer.commit_transaction(PATIENCE)?)
                } else {
                    Ok(producer.abort_transaction(PATIENCE)?)
                }
            }
            Self::Java { daemon, .. } => {
                let mut line = if transaction.asks_to_commit { "commit" } else { "abort" }.to_owned();
                for Write { topic, partition, key, value } in &transaction.writes {
                    write!(line, " {topic}:{partition}:{key}:{}", value.as_deref().unwrap_or_default())?;
                }
                ask(daemon, &line)
            }
        }
    }
}

fn ask(daemon: &mut Daemon, line: &str) -> Outcome {
    let before = daemon.lines().len();
    daemon.say(line)?;
    let answer = daemon.until("the Java writer answers", |daemon| Ok(daemon.lines().into_iter().nth(before)))?;
    if answer == "ok" { Ok(()) } else { Err(answer.into()) }
}
