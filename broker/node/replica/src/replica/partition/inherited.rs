//! The transactions that were open when this broker's leader epoch began. [`InheritedTransactions`] decides which of them
//! are held. A task of the broker asks the coordinators about them.

use milena_metadata::image::PartitionRegistration;
use milena_partition_core::{
    InheritedTransaction, InheritedTransactions, Progress, TransactionStatus, UndecidedTransaction,
    may_have_lost_marker,
};
use milena_protocol::{LeaderEpoch, Offset, ProducerId};
use milena_storage::{ActiveProducer, Log, MirrorPhase};

use super::Partition;

impl Partition {
    /// Notes the open transactions of the log, before the first append of a leader epoch.
    pub(super) fn inherit_transactions(
        &self,
        log: &Log,
        leader_epoch: LeaderEpoch,
        registration: &PartitionRegistration,
    ) {
        let transactions = self.describe_open_transactions(log, registration);
        let is_empty = transactions.is_empty();
        *self.inherited.lock() = InheritedTransactions::new(leader_epoch, transactions);
        if !is_empty {
            self.host.inheriting.add(self.weak());
        }
    }

    fn describe_open_transactions(&self, log: &Log, registration: &PartitionRegistration) -> Vec<InheritedTransaction> {
        if self.reader.last_stable_offset(log.log_end_offset()) == log.log_end_offset() {
            return Vec::new();
        }
        // The producer ids of a mirror's source mean other producers to the coordinators of this cluster.
        let own_from = match log.config().mirror {
            MirrorPhase::None => 0,
            MirrorPhase::Copying => Offset::MAX,
            MirrorPhase::Stopped(stop_offset) => stop_offset,
        };
        let epochs = self.epoch_starts();

        let describe = |producer: ActiveProducer| {
            let first_offset = producer.current_transaction_first_offset.filter(|offset| *offset >= own_from)?;
            let since = first_offset.max(log.log_start_offset())..log.log_end_offset();
            let began_in = epochs.iter().rfind(|it| it.start_offset <= since.start).map_or(-1, |it| it.leader_epoch);
            // The metadata has the offsets that `milena repair` removed only when no replica can restore them.
            let is_suspect = may_have_lost_marker(registration, first_offset, began_in)
                || self.host.integrity.of(self.id(), |it| it.removed.overlaps(&since));
            Some(InheritedTransaction {
                producer_id: producer.producer_id,
                producer_epoch: producer.producer_epoch,
                first_offset,
                coordinator_epoch: producer.coordinator_epoch,
                status: if is_suspect { TransactionStatus::Unchecked } else { TransactionStatus::Open },
            })
        };
        log.active_producers().into_iter().filter_map(describe).collect()
    }

    /// The inherited transactions that are still open, and their leader epoch. There are none after that epoch has ended.
    pub fn inherited_transactions(&self) -> (LeaderEpoch, Vec<InheritedTransaction>) {
        let known_epoch = self.published().leader_epoch;
        let is_closed = self.is_retired() || self.is_offline();
        let mut inherited = self.inherited.lock();
        // A repair restores markers without an append. If the log is busy, a later call notices them.
        if let Ok(log) = self.log.try_lock() {
            inherited.on_log(|producer_id| log.transaction_start(producer_id));
        }
        let has_ended = is_closed || known_epoch > inherited.leader_epoch();
        (inherited.leader_epoch(), if has_ended { Vec::new() } else { inherited.all().collect() })
    }

    /// The transactions that this broker holds as the leader, because their markers may be lost.
    pub fn undecided_transactions(&self) -> Vec<UndecidedTransaction> {
        if self.leader_epoch().is_some() { self.inherited.lock().undecided() } else { Vec::new() }
    }

    /// Notes a coordinator's response about a transaction of this leader epoch. Returns whether the transaction needs an
    /// operator from now on.
    pub fn on_transaction_progress(
        &self,
        leader_epoch: LeaderEpoch,
        producer_id: ProducerId,
        progress: Progress,
    ) -> bool {
        let mut inherited = self.inherited.lock();
        inherited.leader_epoch() == leader_epoch && inherited.on_progress(producer_id, progress)
    }
}
