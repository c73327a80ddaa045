//! The state that scrubs and repairs share, and their metrics.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_metrics::Rates;
use milena_metrics::verification::{LogProblem, ScrubbedPartition, Scrubbing, Verification};
use milena_protocol::TopicIdPartition;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::api::{self, Operation, Record, Reply, Request};
use super::jobs::Jobs;
use super::reading::Reading;
use super::repair::Repairs;
use crate::brokers::{Brokers, REPLICA_CHECK};
use crate::node::ReplicaNode;
use crate::replica::host::Host;

pub(super) const TARGET: &str = "kafka.log.LogScrubber";

/// The shortest and the longest time between two attempts to store the integrity of the replicas.
const STORE_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(10)];

/// Compares and repairs the replicas of one broker.
pub struct Scrubber {
    pub(crate) node: Arc<ReplicaNode>,
    brokers: Arc<Brokers>,
    pub(super) reading: Arc<Reading>,
    /// The jobs that other brokers have requested.
    pub(super) jobs: Jobs<Reply>,
    /// The verifications that clients have requested.
    pub(super) verifications: Jobs<Verification>,
    pub(super) recoveries: Jobs<super::recovery_api::Response>,
    /// When a recovery last gave up waiting for a leader's open transactions.
    pub(super) waited_in_vain: Mutex<Option<Instant>>,
    pub(super) records: Mutex<BTreeMap<TopicIdPartition, Record>>,
    /// The hash of the note as it was last read or written.
    pub(super) noted: Mutex<u64>,
    /// Lets only one thread wait for the files with the integrity of the replicas.
    storing: Arc<tokio::sync::Mutex<()>>,
    pub(super) repairs: Repairs,
    /// The old logs whose check has not succeeded yet.
    pub(super) unverified: Mutex<BTreeMap<PathBuf, LogProblem>>,
    pub(super) stopping: watch::Sender<bool>,
}

impl Scrubber {
    /// Creates a scrubber that can serve requests at once. [`run`](super::run) runs its background tasks.
    pub fn new(node: &Arc<ReplicaNode>, brokers: &Brokers) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            brokers: brokers.with_own_connections(),
            reading: Reading::new(node),
            jobs: Jobs::new(),
            verifications: Jobs::new(),
            recoveries: Jobs::new(),
            waited_in_vain: Mutex::default(),
            records: Mutex::default(),
            noted: Mutex::default(),
            storing: Arc::default(),
            repairs: Repairs::default(),
            unverified: Mutex::default(),
            stopping: watch::Sender::new(false),
        })
    }

    pub(super) fn host(&self) -> &Host {
        self.node.replicas.host()
    }

    /// Stores the integrity of the replicas when it changes. Runs for ever.
    pub(super) async fn keep_integrity(&self) {
        loop {
            _ = timeout(STORE_PAUSES[1], self.host().integrity.is_unsaved.notified()).await;
            let is_stored = self.store_integrity().await;
            sleep(STORE_PAUSES[usize::from(!is_stored)]).await;
        }
    }

    pub(super) async fn store_integrity(&self) -> bool {
        let replicas = Arc::clone(&self.node.replicas);
        let turn = Arc::clone(&self.storing).lock_owned().await;
        crate::env::spawn_blocking(turn, move || replicas.store_integrity()).await.unwrap_or(false)
    }

    /// False in a joined broker, because Kafka does not serve ReplicaCheck.
    pub(super) fn is_enabled(&self) -> bool {
        !self.node.image().is_joined()
    }

    /// Fails with a message for the operator if replicas cannot be compared or repaired.
    pub(super) fn require_enabled(&self) -> Result<(), String> {
        if self.is_enabled() {
            return Ok(());
        }
        Err("Replicas cannot be compared or repaired under Apache Kafka's controllers. See docs/joining.md".to_owned())
    }

    /// Sends a request to another broker. Fails at once when this broker shuts down. Cancel-safe.
    pub(super) async fn call_remote(
        &self,
        broker: i32,
        TopicIdPartition { topic_id, partition }: TopicIdPartition,
        operation: Operation,
    ) -> Reply {
        let body = serde_json::to_vec(&Request { topic: topic_id.as_u64_pair(), partition, operation });
        let (body, mut stopping) = (body.map_err(|error| error.to_string())?, self.stopping.subscribe());
        tokio::select! {
            biased;
            _ = stopping.wait_for(|is_stopping| *is_stopping) => {
                Err(format!("broker {} is shutting down", self.node.id))
            }
            response = Box::pin(self.brokers.call(broker, REPLICA_CHECK, 0, &body)) => {
                api::decode(response.map_err(|_| "it is not responding")?)
            }
        }
    }

    /// The bytes that scrubs and repairs have read, and the number of repairs.
    pub fn counts(&self) -> (Rates, Rates) {
        (self.reading.bytes.rates(), self.host().integrity.repair_count.rates())
    }

    /// The comparisons of the partitions that this broker leads, and the corruption and the repairs of all its
    /// replicas.
    pub fn describe(&self) -> Scrubbing {
        let image = self.node.image();
        let named = |id: TopicIdPartition| Some((image.topics.by_id(id.topic_id)?.name.to_string(), id.partition));
        let is_led = |TopicIdPartition { topic_id, partition: index }| {
            image.topics.partition_by_id(topic_id, index).is_some_and(|it| it.leader == self.node.id)
        };
        let scrubbed = |(partition_id, record): (&TopicIdPartition, &Record)| {
            let (topic, partition) =
                named(*partition_id).filter(|_| record.ended.is_some() && is_led(*partition_id))?;
            let (verified_ms, verdict, finding) = (record.verified, record.verdict, record.finding.clone());
            Some(ScrubbedPartition { topic, partition, verified_ms, verdict, finding })
        };
        let partitions = self.records.lock().iter().filter_map(scrubbed).collect();
        let corrupt = self.host().integrity.all().into_iter().filter_map(|(partition_id, findings)| {
            image
                .topics
                .partition_by_id(partition_id.topic_id, partition_id.partition)
                .filter(|it| it.replicas.contains(&self.node.id))?;
            let ((topic, partition), reason) = (named(partition_id)?, findings.integrity.reason()?);
            let obstacle =
                findings.obstacle.as_ref().map(|obstacle| format!("; it cannot be repaired yet, because {obstacle}"));
            Some(LogProblem { topic, partition, reason: format!("{reason}{}", obstacle.unwrap_or_default()) })
        });
        Scrubbing {
            partitions,
            corrupt: corrupt.collect(),
            kept: self.node.replicas.directories().iter().flat_map(crate::replica::log_dirs::Directory::kept).collect(),
            unverified: self.unverified.lock().values().cloned().collect(),
            repairs: self.host().integrity.repairs.lock().iter().cloned().collect(),
        }
    }
}
