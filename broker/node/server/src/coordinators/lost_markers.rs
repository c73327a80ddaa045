//! Ends the transactions whose markers a partition has lost, as their coordinators have decided.
//!
//! One task watches the transactions that were open when a leader epoch of this broker began, until they end. It asks
//! the coordinators about them, writes the marker of a transaction whose result is proven, and tells the partition what
//! else it has learned. The limits are in `docs/guarantees.md#lost-transaction-markers`.
//!
//! | the coordinator | the leader |
//! |---|---|
//! | proves that this transaction has completed | writes the marker again |
//! | proves that this transaction is in progress | lets it go on |
//! | has a transaction in progress that may be a later one, does not know the producer, or does not respond | holds the transaction if records were given up since it began, and otherwise lets it go on |
//! | shows that the transaction is over, but cannot prove its result | holds the transaction |
//!
//! A proof needs a transaction that was the only one of its producer epoch. Every unclean election counts as a loss,
//! even if the logs were equal.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::{Fate, OpenTransaction};
use milena_partition_core::{InheritedTransaction, Progress, TransactionStatus};
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::{LeaderEpoch, TopicIdPartition, TopicPartition};
use milena_replica::replica::partition::Partition;
use milena_utils::Backoff;
use tokio::sync::watch;

use super::fates::Fates;
use super::markers::{Marker, Markers};

const TARGET: &str = "kafka.coordinator.transaction";
/// The pauses between the requests. A new leader epoch ends a pause.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// The `transaction.version` of a marker that has the epoch after that of its transaction.
const EPOCH_BUMP_VERSION: i16 = 2;

/// The task that watches inherited transactions.
pub(super) struct LostMarkers {
    pub(super) fates: Arc<Fates>,
    pub(super) markers: Arc<Markers>,
}

/// An inherited transaction and its partition.
struct Watched {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    transaction: InheritedTransaction,
}

impl LostMarkers {
    /// Runs until `stop` turns true. Owned by `Broker`.
    pub(super) async fn serve(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = Box::pin(self.watch()) => {}
        }
    }

    async fn watch(&self) {
        let inheriting = &self.fates.replicas.host().inheriting;
        let mut partitions = BTreeMap::<TopicIdPartition, Weak<Partition>>::new();
        let mut pauses = PAUSES;
        loop {
            let added = if partitions.is_empty() {
                inheriting.next().await
            } else {
                tokio::time::timeout(pauses.next_pause(), inheriting.next()).await.unwrap_or_default()
            };
            if !added.is_empty() {
                partitions.extend(added.iter().filter_map(Weak::upgrade).map(|it| (it.id(), it.weak())));
                pauses.reset();
            }

            let mut watched = Vec::new();
            partitions.retain(|_, partition| {
                let before = watched.len();
                watched.extend(partition.upgrade().into_iter().flat_map(Watched::all_of));
                watched.len() > before
            });
            // An earlier release closes the connection, so it is asked only about transactions that wait.
            if !self.fates.replicas.image().features.serves_transaction_fates() {
                watched.retain(|it| it.transaction.status != TransactionStatus::Open);
            }
            if !watched.is_empty() {
                self.check(&watched).await;
            }
        }
    }

    async fn check(&self, watched: &[Watched]) {
        let open: Vec<OpenTransaction> = watched.iter().map(Watched::describe).collect();
        let fates = self.fates.find(&open).await;

        let mut completed = Vec::new();
        for (watched, fate) in watched.iter().zip(fates) {
            match fate {
                Some(Fate::InProgress) => watched.note(Progress::Proven),
                Some(Fate::MayBeInProgress) => watched.note(Progress::Possible),
                Some(Fate::Unknown) => watched.note(Progress::Over),
                // The coordinator's own marker has usually arrived during the request.
                Some(Fate::Completed(result)) if watched.is_open() => completed.push(watched.marker(result)),
                Some(Fate::Completed(_)) | None => {}
            }
        }

        // The next round repeats a marker that fails.
        let written = self.markers.write_all(completed.clone().into_iter()).await;
        for (marker, _) in completed.iter().zip(written).filter(|(_, written)| written.is_ok()) {
            let result = if marker.end.result == TransactionResult::Commit { "committed" } else { "aborted" };
            tracing::info!(
                target: TARGET,
                "{}-{} lacked the marker of a transaction of producer {}. It is now {result}, as its coordinator had decided",
                marker.topic, marker.index, marker.producer.producer_id
            );
        }
    }
}

impl Watched {
    fn all_of(partition: Arc<Partition>) -> Vec<Self> {
        let (leader_epoch, transactions) = partition.inherited_transactions();
        let watch = |transaction| Self { partition: Arc::clone(&partition), leader_epoch, transaction };
        transactions.into_iter().map(watch).collect()
    }

    fn describe(&self) -> OpenTransaction {
        let InheritedTransaction { producer_id, producer_epoch, .. } = self.transaction;
        let TopicPartition { topic, partition } = self.partition.topic_partition.clone();
        OpenTransaction { producer: ProducerIdAndEpoch { producer_id, producer_epoch }, topic, partition }
    }

    fn is_open(&self) -> bool {
        let (leader_epoch, transactions) = self.partition.inherited_transactions();
        leader_epoch == self.leader_epoch
            && transactions.iter().any(|it| it.producer_id == self.transaction.producer_id)
    }

    fn note(&self, progress: Progress) {
        let InheritedTransaction { producer_id, first_offset, .. } = self.transaction;
        if self.partition.on_transaction_progress(self.leader_epoch, producer_id, progress) {
            tracing::warn!(
                target: TARGET,
                "{} may have lost the marker of the transaction that producer {producer_id} began at offset \
                 {first_offset}, and the coordinator cannot prove its result. That producer and read_committed consumers \
                 wait until you end it. Run \"milena recover-partitions\"",
                self.partition.topic_partition
            );
        }
    }

    /// The marker that the coordinator has written. It cannot end a later transaction, whose epoch is at least the
    /// marker's: the log then rejects it.
    fn marker(&self, result: TransactionResult) -> Marker<'_> {
        let InheritedTransaction { producer_id, producer_epoch, coordinator_epoch, .. } = self.transaction;
        Marker {
            topic: &self.partition.topic_partition.topic,
            index: self.partition.topic_partition.partition,
            producer: ProducerIdAndEpoch { producer_id, producer_epoch: producer_epoch.saturating_add(1) },
            // This epoch fences no coordinator.
            end: EndTransactionMarker { result, coordinator_epoch: coordinator_epoch.max(0) },
            transaction_version: EPOCH_BUMP_VERSION,
            number: None,
            leadership: Some((self.partition.topic_id, self.leader_epoch)),
            is_of_coordinator: false,
        }
    }
}
