//! Executes the effects of the transaction coordinator: writes markers, and aborts transactions that have timed out.
//!
//! A prepared transaction's markers are retried until each is written, its partition is deleted, or a newer coordinator
//! has taken over. An abort after a timeout goes through the shard like a client's request. Source:
//! `TransactionMarkerChannelManager`, `TransactionMarkerRequestCompletionHandler`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::{Partitions, TransactionEffect, TransactionReply, TransactionRequest};
use milena_protocol::control_record::EndTransactionMarker;
use milena_utils::Backoff;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::deferred::Deferred;
use super::hold::CommitHold;
use super::producer_ids::ProducerIds;
use super::remote_brokers::{EndedTransaction, RemoteBrokers, each};
use super::runtime::Runtime;
use super::{Marker, Markers};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// One warning is logged if a transaction's markers are not written after this time.
const WARN_AFTER: Duration = Duration::from_mins(1);

/// The result of one attempt to write a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MarkerOutcome {
    Done,
    Retry,
    /// A newer coordinator has the transactional id, and writes the markers itself.
    Fenced,
}

/// Executes the effects of transactions.
pub(super) struct Effects {
    pub(super) transactions: Arc<Runtime<TransactionShard>>,
    pub(super) hold: Arc<CommitHold>,
    pub(super) markers: Arc<Markers>,
    pub(super) producer_ids: Arc<ProducerIds>,
    pub(super) brokers: Arc<RemoteBrokers>,
}

impl Effects {
    /// Runs each effect in its own task, until `stop` turns true. Owned by `Broker`.
    pub(super) async fn serve(
        self: Arc<Self>,
        mut effects: mpsc::UnboundedReceiver<TransactionEffect>,
        mut stop: watch::Receiver<bool>,
    ) {
        // A counter is enough to number the markers: a producer's transactions end in order, and a coordinator epoch
        // ends with this process.
        for number in 0.. {
            let effect = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                effect = effects.recv() => effect,
            };
            let Some(effect) = effect else { return };
            let (this, mut stop) = (Arc::clone(&self), stop.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = stop.wait_for(|stop| *stop) => {}
                    () = this.execute(effect, number) => {}
                }
            });
        }
    }

    async fn execute(&self, effect: TransactionEffect, number: i64) {
        match effect {
            TransactionEffect::WriteMarkers {
                transactional_id,
                producer,
                coordinator_epoch,
                result,
                transaction_version,
                partitions,
            } => {
                let end = EndTransactionMarker { result, coordinator_epoch };
                let transaction = EndedTransaction { producer, end, transaction_version, number };
                self.write_markers(&transactional_id, transaction, partitions).await;
            }
            TransactionEffect::AbortTimedOut { transactional_id, producer } => {
                self.hold.after_delayed_commits().await;
                self.abort(&transactional_id, producer).await;
            }
        }
    }

    async fn write_markers(&self, transactional_id: &Arc<str>, transaction: EndedTransaction, partitions: Partitions) {
        let EndedTransaction { producer, end: marker, .. } = transaction;
        let mut remaining = partitions;
        let mut backoff = RETRY_BACKOFF;
        let mut warn_at = Some(Instant::now() + WARN_AFTER);

        // The next coordinator writes its own markers. One of ours that came after those could end the next transaction.
        while self.transactions.epoch_of(transactional_id) == Some(marker.coordinator_epoch) {
            let mut written = Partitions::new();
            let mut to_retry = Partitions::new();
            for (topic, index, result) in self.write_once(&remaining, transaction).await {
                let outcome = marker_outcome(result, self.markers.is_known(&topic, index));
                let partitions = match outcome {
                    MarkerOutcome::Done => &mut written,
                    MarkerOutcome::Retry => &mut to_retry,
                    MarkerOutcome::Fenced => return,
                };
                if outcome == MarkerOutcome::Retry
                    && let Err(error) = result
                    && warn_at.take_if(|at| *at <= Instant::now()).is_some()
                {
                    tracing::warn!(
                        target: "kafka.coordinator.transaction",
                        "The transaction of transactional.id {transactional_id} cannot complete because its commit or \
                         abort marker cannot be written to {topic}-{index}; retrying: {error}"
                    );
                }
                partitions.entry(topic).or_default().insert(index);
            }

            // Report even if there was nothing to write: a transaction without partitions must complete too.
            if !written.is_empty() || to_retry.is_empty() {
                self.report(transactional_id, producer, marker.coordinator_epoch, written).await;
            }
            if to_retry.is_empty() {
                return;
            }

            remaining = to_retry;
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Writes the markers of local partitions, and sends the others to their leaders. All are written concurrently, so
    /// that they share the syncs of a disk.
    async fn write_once(
        &self,
        partitions: &Partitions,
        transaction: EndedTransaction,
    ) -> Vec<(Arc<str>, i32, Result<(), ResponseError>)> {
        let mut local = Vec::new();
        let mut remote = BTreeMap::<i32, Partitions>::new();
        for (topic, index) in each(partitions) {
            match self.markers.remote_leader(&topic, index, self.brokers.id) {
                Some(broker) => _ = remote.entry(broker).or_default().entry(topic).or_default().insert(index),
                None => local.push((topic, index)),
            }
        }

        let local = async {
            // A local append is never given up, so it cannot come after its retry.
            let EndedTransaction { producer, end, transaction_version, .. } = transaction;
            let mut markers = Vec::with_capacity(local.len());
            for (topic, index) in &local {
                markers.push(Marker {
                    topic,
                    index: *index,
                    producer,
                    end,
                    transaction_version,
                    number: None,
                    leadership: None,
                    is_of_coordinator: true,
                });
            }
            let written = self.markers.write_all(markers.into_iter()).await;
            local.into_iter().zip(written).map(|((topic, index), written)| (topic, index, written)).collect::<Vec<_>>()
        };
        let remote = remote.into_iter().map(|(broker, partitions)| async move {
            let errors = self.brokers.write_markers(broker, transaction, &partitions).await;
            let result = |(topic, index): (Arc<str>, i32)| {
                let written = errors.get(&(Arc::clone(&topic), index)).map_or(Ok(()), |error| Err(*error));
                (topic, index, written)
            };
            each(&partitions).map(result).collect::<Vec<_>>()
        });

        let (mut written, others) = futures_util::future::join(local, join_all(remote)).await;
        written.extend(others.into_iter().flatten());
        written
    }

    /// Reports written markers to the shard. If the coordinator has moved, its successor writes the markers again.
    async fn report(
        &self,
        transactional_id: &Arc<str>,
        producer: ProducerIdAndEpoch,
        coordinator_epoch: i32,
        partitions: Partitions,
    ) {
        let request = TransactionRequest::MarkersWritten {
            transactional_id: Arc::clone(transactional_id),
            producer,
            coordinator_epoch,
            partitions,
        };
        let reply = until_applied(|| self.transactions.call(transactional_id, request.clone())).await;
        if let Ok(TransactionReply::Error(error)) = reply {
            tracing::debug!(target: "kafka.coordinator.transaction", "the markers of {transactional_id} are no longer needed: {error}");
        }
    }

    /// Aborts a transaction that has timed out. After a failure, the shard's next check finds the transaction again.
    async fn abort(&self, transactional_id: &Arc<str>, producer: ProducerIdAndEpoch) {
        tracing::info!(
            target: "kafka.coordinator.transaction",
            "Aborting the transaction of transactional.id {transactional_id} (producer {}) because it exceeded its \
             timeout",
            producer.producer_id
        );
        let request = TransactionRequest::AbortTimedOut {
            transactional_id: Arc::clone(transactional_id),
            producer,
            new_producer_id: None,
        };
        let reply = self.transactions.call(transactional_id, request.clone()).await.wait().await;
        if let Ok(TransactionReply::NeedsProducerId) = reply
            && let Ok(producer_id) = self.producer_ids.next().await
        {
            let request = request.with_new_producer_id(producer_id);
            self.transactions.call(transactional_id, request).await.wait().await.ok();
        }
    }
}

/// Calls `send` until the coordinator has applied the report, or has moved.
///
/// An applied report is never repeated, even if its commit times out. It names only the producer and the coordinator's epoch, so a
/// second one could complete the producer's next transaction before that has its markers.
async fn until_applied<T: Send + 'static, F>(send: impl Fn() -> F) -> Result<T, ResponseError>
where
    F: Future<Output = Deferred<Result<T, ResponseError>>>,
{
    let mut backoff = RETRY_BACKOFF;
    loop {
        match send().await {
            Deferred::Now(Err(error)) if error != ResponseError::NotCoordinator => {}
            response => return response.wait().await,
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// `is_known` tells whether this broker's own metadata has the partition.
fn marker_outcome(written: Result<(), ResponseError>, is_known: bool) -> MarkerOutcome {
    match written {
        // A partition that knows a newer epoch of the producer needs no marker: a power cut took more from the coordinator's
        // log than from the partition. Kafka gives up here, and the transactional id is unusable until its coordinator moves.
        Ok(()) | Err(ResponseError::InvalidProducerEpoch) => MarkerOutcome::Done,
        // A deleted partition needs none either. But the leader of a new partition may not know it yet: without the marker,
        // the transaction would stay open there.
        Err(ResponseError::UnknownTopicOrPartition) if !is_known => MarkerOutcome::Done,
        Err(ResponseError::TransactionCoordinatorFenced) => MarkerOutcome::Fenced,
        Err(_) => MarkerOutcome::Retry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_report_is_repeated_only_until_it_is_applied() {
        let failed = Err::<(), _>(ResponseError::CoordinatorNotAvailable);
        let attempts = std::cell::Cell::new(0);
        let send = || {
            std::future::ready(match attempts.replace(attempts.get() + 1) {
                0 | 1 => Deferred::Now(failed),
                2 => Deferred::Later(Box::pin(std::future::ready(failed))),
                _ => Deferred::Now(Ok(())),
            })
        };
        assert_eq!((until_applied(send).await, attempts.get()), (failed, 3));
    }

    #[test]
    fn a_marker_is_retried_until_it_is_written_or_not_needed() {
        let unknown = Err(ResponseError::UnknownTopicOrPartition);
        for (written, is_known, outcome) in [
            (Ok(()), true, MarkerOutcome::Done),
            (unknown, false, MarkerOutcome::Done),
            (unknown, true, MarkerOutcome::Retry),
            (Err(ResponseError::NotLeaderOrFollower), true, MarkerOutcome::Retry),
            (Err(ResponseError::KafkaStorageError), true, MarkerOutcome::Retry),
            (Err(ResponseError::InvalidProducerEpoch), true, MarkerOutcome::Done),
            (Err(ResponseError::TransactionCoordinatorFenced), true, MarkerOutcome::Fenced),
        ] {
            assert_eq!(marker_outcome(written, is_known), outcome, "{written:?}");
        }
    }
}
