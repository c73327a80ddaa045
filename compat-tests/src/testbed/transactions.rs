//! Transactions as data, and a producer that runs them with librdkafka or with Java.

use std::fmt::Write as _;

use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use tempfile::TempDir;

use super::nodes::{PATIENCE, until};
use crate::{Outcome, cluster::Tools, crash_groups::client, daemon::Daemon, java};

/// A record that a writer has sent. Its key begins with the writer's index, and its value is the name of its transaction.
pub(crate) struct Write {
    pub(crate) topic: &'static str,
    pub(crate) partition: i32,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
}

pub(crate) struct Transaction {
    pub(crate) name: String,
    /// How often the topic `drafts` of `cluster-faults --tables` has been created again.
    pub(crate) generation: u32,
    pub(crate) writes: Vec<Write>,
    pub(crate) asks_to_commit: bool,
    /// The error, if the writer has not heard the outcome.
    pub(crate) failure: Option<String>,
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
