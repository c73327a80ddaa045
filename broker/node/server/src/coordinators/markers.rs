//! Markers: the control batches that end a transaction in every partition it touched.
//!
//! Both this broker's coordinator and the WriteTxnMarkers handler write markers through this module. A request from
//! another broker can arrive after its own retry, and must not end the producer's next transaction: see
//! [`Marker::number`]. Source: `KafkaApis.handleWriteTxnMarkersRequest`.
//!
//! The detection of late markers does not cover markers without a number, such as Apache Kafka's, so brokers also avoid
//! delaying any marker. A broker appends a marker even if earlier markers are not replicated yet, or if its memory for
//! responses is full.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::group::GroupShard;
use milena_metadata::record::NO_LEADER;
use milena_protocol::LeaderEpoch;
use milena_protocol::control_record::EndTransactionMarker;
use milena_replica::replica::Replicas;
use milena_replica::replica::partition::{AccessError, AckWait, Acks, AppendFailure, PartitionError, Preconditions};
use milena_storage::AppendError;
use milena_storage::AppendOrigin;
use milena_storage::env::Clock;
use milena_storage::error::ProducerStateError;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::OFFSETS_TOPIC;
use super::runtime::Runtime;

/// How long a marker waits for the in-sync replicas before it is retried. A remote coordinator waits longer for its
/// response, so it learns which markers were written.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The end of a transaction in one partition.
#[derive(Debug, Clone, Copy)]
pub struct Marker<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's index.
    pub index: i32,
    pub producer: ProducerIdAndEpoch,
    /// The transaction's result, and the coordinator's epoch.
    pub end: EndTransactionMarker,
    /// Determines which producer epochs are valid for the marker.
    pub transaction_version: i16,
    /// The coordinator's number of the transaction. A leader writes each number once. Only other Milena brokers send one.
    pub number: Option<i64>,
    /// The topic id and the leader epoch that a numbered marker is for. Any other leader does not know which numbers are written.
    pub leadership: Option<(Uuid, LeaderEpoch)>,
    /// Whether a coordinator of Milena sends it. Only another marker ends a transaction that the leader holds.
    pub is_of_coordinator: bool,
}

/// Writes markers into the partitions of this broker.
#[derive(Debug)]
pub struct Markers {
    replicas: Arc<Replicas>,
    groups: Arc<Runtime<GroupShard>>,
    clock: Arc<dyn Clock>,
}

impl Markers {
    pub(super) fn new(replicas: Arc<Replicas>, groups: Arc<Runtime<GroupShard>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { replicas, groups, clock })
    }

    /// Whether this broker's metadata has the partition.
    pub(super) fn is_known(&self, topic: &str, index: i32) -> bool {
        self.replicas.image().topics.partition(topic, index).is_some()
    }

    /// The broker that leads the partition, if it is not the one with the id `local`.
    pub(super) fn remote_leader(&self, topic: &str, index: i32, local: i32) -> Option<i32> {
        let image = self.replicas.image();
        let leader = image.topics.partition(topic, index)?.leader;
        (leader != local && leader != NO_LEADER).then_some(leader)
    }

    /// Writes markers, and waits until each is on all in-sync replicas. Returns Kafka's codes in the same order.
    ///
    /// Every marker is queued at its partition's append lock before any is awaited. The coordinator may time out and
    /// send the markers again. If a marker of the first attempt came after those, it would end the next transaction.
    pub async fn write_all<'a>(&self, markers: impl Iterator<Item = Marker<'a>>) -> Vec<Result<(), ResponseError>> {
        let mut appended = Vec::new();
        let mut waiting = Vec::new();
        for (index, marker) in markers.enumerate() {
            // Without `unconstrained`, tokio could yield before the append is queued at the lock.
            let mut append = Box::pin(unconstrained(self.append(marker)));
            appended.push((&mut append).now_or_never().unwrap_or_else(|| {
                waiting.push(append.map(move |outcome| (index, outcome)));
                Ok(None)
            }));
        }
        for (index, outcome) in join_all(waiting).await {
            appended[index] = outcome;
        }

        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let mut written = Vec::with_capacity(appended.len());
        for outcome in appended {
            written.push(committed(outcome, deadline).await);
        }
        written
    }

    async fn append(&self, marker: Marker<'_>) -> Result<Option<AckWait>, ResponseError> {
        let Marker { topic, index, producer, end: marker, transaction_version, number, leadership, is_of_coordinator } =
            marker;
        let image = self.replicas.image();
        let topic = image.topics.by_name(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
        if !topic.partitions.contains_key(&index) {
            return Err(ResponseError::UnknownTopicOrPartition);
        }
        let (topic_id, leader_epoch) = leadership.unzip();
        if topic_id.is_some_and(|topic_id| topic_id != topic.id) {
            return Err(ResponseError::NotLeaderOrFollower);
        }

        let origin = AppendOrigin::Marker { transaction_version, number, is_of_coordinator };
        let wait = if &*topic.name == OFFSETS_TOPIC {
            self.groups.end_transaction(index, leader_epoch, producer, marker, origin).await
        } else {
            let partition = self.replicas.get(topic.id, index).map_err(|error| to_response_error(&error.into()))?;
            let now = self.clock.now();
            let batch = marker.batch(producer.producer_id, producer.producer_epoch, now);
            let prepared = partition.prepare_urgently(batch, origin, now);
            let expected = Preconditions { leader_epoch, ..Preconditions::default() };
            partition.append_if(expected, prepared, Acks::All, now).await.map(|appended| appended.wait)
        };
        match wait {
            // The operator's marker will end all open records of this producer here. If the coordinator kept retrying,
            // the next leader would take this marker for that of the held transaction.
            Err(AppendFailure::Partition(PartitionError::Refused(AccessError::UndecidedTransaction)))
                if self.awaits_operator(topic.id, index, producer) =>
            {
                Ok(None)
            }
            wait => wait.map_err(|error| to_response_error(&error)),
        }
    }

    /// Whether the partition holds a transaction of this producer whose result the coordinator cannot prove.
    fn awaits_operator(&self, topic_id: Uuid, index: i32, producer: ProducerIdAndEpoch) -> bool {
        let Ok(partition) = self.replicas.get(topic_id, index) else { return false };
        partition.undecided_transactions().iter().any(|it| it.producer_id == producer.producer_id && it.is_checked)
    }
}

/// Waits until an appended marker is on all in-sync replicas.
async fn committed(appended: Result<Option<AckWait>, ResponseError>, deadline: Instant) -> Result<(), ResponseError> {
    let Some(wait) = appended? else { return Ok(()) };
    let outcome = timeout_at(deadline, unconstrained(wait.done())).await.map_err(|_| ResponseError::RequestTimedOut)?;
    outcome.map_err(|error| to_response_error(&error.into()))
}

fn to_response_error(error: &AppendFailure) -> ResponseError {
    match error {
        AppendFailure::Partition(PartitionError::Refused(
            AccessError::NotEnoughReplicas | AccessError::UndecidedTransaction,
        )) => ResponseError::NotEnoughReplicas,
        AppendFailure::Partition(PartitionError::Refused(AccessError::Offline)) => ResponseError::KafkaStorageError,
        AppendFailure::Partition(PartitionError::Refused(AccessError::Mirrored | AccessError::MirrorStopping)) => {
            ResponseError::PolicyViolation
        }
        AppendFailure::Partition(_) => ResponseError::NotLeaderOrFollower,
        AppendFailure::Log(AppendError::Producer(error)) => match error {
            ProducerStateError::InvalidProducerEpoch(_) => ResponseError::InvalidProducerEpoch,
            ProducerStateError::TransactionCoordinatorFenced(_) => ResponseError::TransactionCoordinatorFenced,
            ProducerStateError::OutOfOrderSequence(_) => ResponseError::OutOfOrderSequenceNumber,
            ProducerStateError::InvalidTxnState(_) => ResponseError::InvalidTxnState,
        },
        AppendFailure::Log(_) => ResponseError::KafkaStorageError,
    }
}
