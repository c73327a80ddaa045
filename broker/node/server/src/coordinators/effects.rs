//! What transactions want done once it is committed that they end.
//!
//! The markers of a prepared transaction are written again and again until each stands in its partition, or the partition is gone, or
//! somebody newer has taken over. A transaction that takes too long is aborted as if a client had asked.
//! Source: `TransactionMarkerChannelManager`, `TransactionMarkerRequestCompletionHandler`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::TransactionShard;
use milena_coordinator::transaction::request::{Partitions, TransactionEffect, TransactionReply, TransactionRequest};
use milena_protocol::control_record::EndTransactionMarker;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::answer::Answer;
use super::elsewhere::{Elsewhere, Ended, each};
use super::producer_ids::ProducerIds;
use super::runtime::Runtime;
use super::{Marker, Markers};

/// Between two attempts: doubled up to the second.
const RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The operator is told once of markers that are not written after this time.
const WARN_AFTER: Duration = Duration::from_mins(1);

/// Whether a marker that was not written must be written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Done,
    Again,
    /// A newer coordinator has the transactional id, and writes the markers itself.
    Fenced,
}

/// Does what transactions want done.
pub(super) struct Effects {
    pub(super) transactions: Arc<Runtime<TransactionShard>>,
    pub(super) markers: Arc<Markers>,
    pub(super) producer_ids: Arc<ProducerIds>,
    pub(super) brokers: Arc<Elsewhere>,
}

impl Effects {
    /// Each effect in a task of its own, until `stop` turns true. Owned by `Broker`.
    pub(super) async fn serve(
        self: Arc<Self>,
        mut wanted: mpsc::UnboundedReceiver<TransactionEffect>,
        mut stop: watch::Receiver<bool>,
    ) {
        // A producer's transactions end one after the other, and a coordinator epoch ends with this process.
        for number in 0.. {
            let effect = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                effect = wanted.recv() => effect,
            };
            let Some(effect) = effect else { return };
            let (this, mut stop) = (Arc::clone(&self), stop.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = stop.wait_for(|stop| *stop) => {}
                    () = this.carry_out(effect, number) => {}
                }
            });
        }
    }

    async fn carry_out(&self, effect: TransactionEffect, number: i64) {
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
                let transaction = Ended { producer, end, transaction_version, number };
                self.write_markers(&transactional_id, transaction, partitions).await;
            }
            TransactionEffect::AbortTimedOut { transactional_id, producer } => {
                self.abort(&transactional_id, producer).await;
            }
        }
    }

    async fn write_markers(&self, transactional_id: &Arc<str>, transaction: Ended, partitions: Partitions) {
        let Ended { producer, end: marker, .. } = transaction;
        let (mut left, mut pause) = (partitions, RETRY.0);
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        // The next coordinator writes its own markers. One of ours that came after those could end the next transaction.
        while self.transactions.epoch_of(transactional_id) == Some(marker.coordinator_epoch) {
            let (mut written, mut again) = (Partitions::new(), Partitions::new());
            for (topic, index, result) in self.write_once(&left, transaction).await {
                let next = next_after(result, self.markers.is_known(&topic, index));
                let partitions = match next {
                    Next::Done => &mut written,
                    Next::Again => &mut again,
                    Next::Fenced => return,
                };
                if next == Next::Again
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
            // Also when there was nothing to write: a transaction without partitions ends, too.
            if !written.is_empty() || again.is_empty() {
                self.report(transactional_id, producer, marker.coordinator_epoch, written).await;
            }
            if again.is_empty() {
                return;
            }
            left = again;
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY.1);
        }
    }

    /// Writes the markers for partitions that this broker leads, and has others write theirs. All at once: each may wait for a
    /// disk, and they share its syncs.
    async fn write_once(
        &self,
        partitions: &Partitions,
        transaction: Ended,
    ) -> Vec<(Arc<str>, i32, Result<(), ResponseError>)> {
        let (mut here, mut elsewhere) = (Vec::new(), BTreeMap::<i32, Partitions>::new());
        for (topic, index) in each(partitions) {
            match self.markers.leader_elsewhere(&topic, index, self.brokers.id) {
                Some(broker) => _ = elsewhere.entry(broker).or_default().entry(topic).or_default().insert(index),
                None => here.push((topic, index)),
            }
        }
        let here = async {
            // A local append is never given up, so it cannot come after its retry.
            let (Ended { producer, end, transaction_version, .. }, number, leadership) = (transaction, None, None);
            let mut markers = Vec::with_capacity(here.len());
            for (topic, index) in &here {
                markers.push(Marker { topic, index: *index, producer, end, transaction_version, number, leadership });
            }
            let written = self.markers.write_all(markers.into_iter()).await;
            here.into_iter().zip(written).map(|((topic, index), written)| (topic, index, written)).collect::<Vec<_>>()
        };
        let elsewhere = elsewhere.into_iter().map(|(broker, partitions)| async move {
            let errors = self.brokers.write_markers(broker, transaction, &partitions).await;
            let result = |(topic, index): (Arc<str>, i32)| {
                let written = errors.get(&(Arc::clone(&topic), index)).map_or(Ok(()), |error| Err(*error));
                (topic, index, written)
            };
            each(&partitions).map(result).collect::<Vec<_>>()
        });
        let (mut written, others) = futures_util::future::join(here, join_all(elsewhere)).await;
        written.extend(others.into_iter().flatten());
        written
    }

    /// Tells the transaction. If its coordinator is elsewhere by now, that one writes the markers again.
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

    /// If it fails the coordinator notices again that the transaction takes too long.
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
        let reply = self.transactions.call(transactional_id, request.clone()).await.settled().await;
        if let Ok(TransactionReply::NeedsProducerId) = reply
            && let Ok(producer_id) = self.producer_ids.next().await
        {
            let request = request.with_new_producer_id(producer_id);
            self.transactions.call(transactional_id, request).await.settled().await.ok();
        }
    }
}

/// Asks until the coordinator has applied a report, or has moved.
///
/// An applied report is never repeated, even if its commit times out. It names only the producer and the coordinator's epoch, so a
/// second one could complete the producer's next transaction before that has its markers.
async fn until_applied<T: Send + 'static, F>(ask: impl Fn() -> F) -> Result<T, ResponseError>
where
    F: Future<Output = Answer<Result<T, ResponseError>>>,
{
    let mut pause = RETRY.0;
    loop {
        match ask().await {
            Answer::Now(Err(error)) if error != ResponseError::NotCoordinator => {}
            answer => return answer.settled().await,
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY.1);
    }
}

/// `is_known` tells whether this broker's own metadata has the partition.
fn next_after(written: Result<(), ResponseError>, is_known: bool) -> Next {
    match written {
        // A partition that knows a newer epoch of the producer needs no marker: a power cut took more from the coordinator's
        // log than from the partition. Kafka gives up here, and the transactional id is unusable until its coordinator moves.
        Ok(()) | Err(ResponseError::InvalidProducerEpoch) => Next::Done,
        // A deleted partition needs none either. But the leader of a new partition may not know it yet: without the marker,
        // the transaction would stay open there.
        Err(ResponseError::UnknownTopicOrPartition) if !is_known => Next::Done,
        Err(ResponseError::TransactionCoordinatorFenced) => Next::Fenced,
        Err(_) => Next::Again,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_report_is_repeated_only_until_it_is_applied() {
        let failed = Err::<(), _>(ResponseError::CoordinatorNotAvailable);
        let asked = std::cell::Cell::new(0);
        let ask = || {
            std::future::ready(match asked.replace(asked.get() + 1) {
                0 | 1 => Answer::Now(failed),
                2 => Answer::Later(Box::pin(std::future::ready(failed))),
                _ => Answer::Now(Ok(())),
            })
        };
        assert_eq!((until_applied(ask).await, asked.get()), (failed, 3));
    }

    #[test]
    fn a_marker_is_retried_until_it_is_written_or_not_needed() {
        let unknown = Err(ResponseError::UnknownTopicOrPartition);
        for (written, is_known, next) in [
            (Ok(()), true, Next::Done),
            (unknown, false, Next::Done),
            (unknown, true, Next::Again),
            (Err(ResponseError::NotLeaderOrFollower), true, Next::Again),
            (Err(ResponseError::KafkaStorageError), true, Next::Again),
            (Err(ResponseError::InvalidProducerEpoch), true, Next::Done),
            (Err(ResponseError::TransactionCoordinatorFenced), true, Next::Fenced),
        ] {
            assert_eq!(next_after(written, is_known), next, "{written:?}");
        }
    }
}
