//! The transactions that were open in the log when the leader epoch began. Their markers may be lost.
//!
//! A log has one open transaction for each producer, and the producer's next marker ends it. If the real marker is lost,
//! the transaction would thus end like the producer's next one. So the leader holds a transaction when it has a reason
//! to suspect that: it rejects the producer's batches and the coordinator's markers. Without such a reason nothing waits.

use std::collections::BTreeMap;

use milena_metadata::image::PartitionRegistration;
use milena_protocol::{BatchHeader, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use milena_storage::AppendOrigin;

use crate::published::AccessError;

/// A transaction that was open when the leader epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InheritedTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub first_offset: Offset,
    /// The coordinator epoch of the producer's last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    pub status: TransactionStatus,
}

/// Whether the leader holds an [`InheritedTransaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// It goes on as usual.
    Open,
    /// It is held, and no coordinator has responded about it.
    Unchecked,
    /// It is held, and its coordinator cannot prove its result.
    Unprovable,
}

/// What a coordinator has said about a transaction whose result it has not told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// This very transaction is in progress.
    Proven,
    /// This transaction or a later one is in progress.
    Possible,
    /// The transaction is not in progress.
    Over,
}

/// A transaction that the leader holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndecidedTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub first_offset: Offset,
    /// Whether its coordinator has responded. If so, only an operator can end the transaction.
    pub is_checked: bool,
}

/// The inherited transactions of one leader epoch that are still open.
#[derive(Debug, Default)]
pub struct InheritedTransactions {
    leader_epoch: LeaderEpoch,
    by_producer: BTreeMap<ProducerId, InheritedTransaction>,
}

impl InheritedTransactions {
    pub fn new(leader_epoch: LeaderEpoch, transactions: impl IntoIterator<Item = InheritedTransaction>) -> Self {
        Self { leader_epoch, by_producer: transactions.into_iter().map(|it| (it.producer_id, it)).collect() }
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub fn all(&self) -> impl Iterator<Item = InheritedTransaction> + '_ {
        self.by_producer.values().copied()
    }

    /// The transactions that are held.
    pub fn undecided(&self) -> Vec<UndecidedTransaction> {
        let held = self.all().filter(|it| it.status != TransactionStatus::Open);
        let describe = |it: InheritedTransaction| UndecidedTransaction {
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            first_offset: it.first_offset,
            is_checked: it.status == TransactionStatus::Unprovable,
        };
        held.map(describe).collect()
    }

    /// Decides whether a transactional batch or a marker may be appended. One that belongs to a later transaction shows
    /// that a marker is lost, so the transaction is held from then on.
    ///
    /// # Errors
    /// `UndecidedTransaction`
    pub fn admit(&mut self, header: &BatchHeader, origin: AppendOrigin) -> Result<(), AccessError> {
        let Some(transaction) = self.by_producer.get_mut(&header.producer_id) else { return Ok(()) };
        let epoch = transaction.producer_epoch;
        let own_epochs = match origin {
            AppendOrigin::Marker { is_of_coordinator: false, .. } => return Ok(()),
            // The end of a transaction may raise the epoch.
            AppendOrigin::Marker { .. } => epoch..=epoch.saturating_add(1),
            _ => epoch..=epoch,
        };
        if header.producer_epoch < epoch {
            // The log rejects it with Kafka's error.
            return Ok(());
        }

        if transaction.status == TransactionStatus::Open && !own_epochs.contains(&header.producer_epoch) {
            transaction.status = TransactionStatus::Unchecked;
        }
        if transaction.status == TransactionStatus::Open { Ok(()) } else { Err(AccessError::UndecidedTransaction) }
    }

    /// Notes a marker in the log.
    pub fn on_marker(&mut self, producer_id: ProducerId) {
        self.by_producer.remove(&producer_id);
    }

    /// Follows a log whose markers a repair may have restored. `start_of` finds a producer's open transaction there.
    pub fn on_log(&mut self, start_of: impl Fn(ProducerId) -> Option<Offset>) {
        self.by_producer.retain(|producer_id, transaction| {
            let Some(first_offset) = start_of(*producer_id) else { return false };
            transaction.first_offset = first_offset;
            true
        });
    }

    /// Notes a coordinator's response. Returns whether the transaction has just become unprovable.
    pub fn on_progress(&mut self, producer_id: ProducerId, progress: Progress) -> bool {
        let Some(transaction) = self.by_producer.get_mut(&producer_id) else { return false };
        let before = transaction.status;
        transaction.status = match (progress, before) {
            (Progress::Proven, _) | (Progress::Possible, TransactionStatus::Open) => TransactionStatus::Open,
            (Progress::Possible | Progress::Over, _) => TransactionStatus::Unprovable,
        };
        transaction.status == TransactionStatus::Unprovable && before != TransactionStatus::Unprovable
    }
}

/// Whether the partition may have given up the marker of a transaction that began at `first_offset`, in `leader_epoch`.
pub fn may_have_lost_marker(
    partition: &PartitionRegistration,
    first_offset: Offset,
    leader_epoch: LeaderEpoch,
) -> bool {
    let lost = &partition.integrity.lost;
    let loss_epoch = partition.integrity.loss_epoch.unwrap_or(partition.partial_election_epoch);
    let precedes_loss = !lost.is_empty() && first_offset < lost.end && leader_epoch < loss_epoch;
    precedes_loss || leader_epoch < partition.lossy_election_epoch()
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::BatchBuilder;

    use super::TransactionStatus::{Open, Unchecked, Unprovable};
    use super::*;

    const DATA: AppendOrigin = AppendOrigin::Verified(None);
    const MARKER: AppendOrigin = AppendOrigin::Marker { transaction_version: 0, number: None, is_of_coordinator: true };

    /// A transaction of producer 7 with the epoch 3.
    fn inherited(status: TransactionStatus) -> InheritedTransactions {
        let transaction =
            InheritedTransaction { producer_id: 7, producer_epoch: 3, first_offset: 0, coordinator_epoch: -1, status };
        InheritedTransactions::new(1, [transaction])
    }

    fn header(producer_id: ProducerId, producer_epoch: ProducerEpoch) -> BatchHeader {
        let mut batch = BatchBuilder::new().producer(producer_id, producer_epoch, 0).transactional(true);
        batch.append(0, None, None, []);
        BatchHeader::parse(&batch.build().unwrap()).unwrap()
    }

    #[test]
    fn a_later_transaction_never_ends_an_inherited_one() {
        for (before, origin, epoch, is_admitted, after) in [
            (Open, DATA, 3, true, Open),
            (Open, DATA, 4, false, Unchecked),
            (Open, MARKER, 3, true, Open),
            (Open, MARKER, 4, true, Open),
            (Open, MARKER, 5, false, Unchecked),
            (Unchecked, DATA, 3, false, Unchecked),
            (Unchecked, MARKER, 4, false, Unchecked),
            (Unprovable, DATA, 2, true, Unprovable),
            (Unprovable, MARKER, 3, false, Unprovable),
            (Unprovable, AppendOrigin::PLAIN_MARKER, 3, true, Unprovable),
        ] {
            let case = format!("{before:?} {origin:?} {epoch}");
            let mut transactions = inherited(before);
            assert_eq!(transactions.admit(&header(8, epoch), origin), Ok(()), "{case}");
            assert_eq!(transactions.admit(&header(7, epoch), origin).is_ok(), is_admitted, "{case}");
            assert_eq!(transactions.all().next().unwrap().status, after, "{case}");

            transactions.on_marker(7);
            assert_eq!(transactions.admit(&header(7, epoch), origin), Ok(()), "{case}");
        }
    }

    #[test]
    fn a_restored_marker_ends_the_hold_of_its_records() {
        let mut transactions = inherited(Unprovable);
        transactions.on_log(|_| Some(5));
        assert_eq!(transactions.undecided()[0].first_offset, 5);
        transactions.on_log(|_| None);
        assert!(transactions.undecided().is_empty());
    }

    #[test]
    fn only_a_proof_releases_a_held_transaction() {
        for (before, progress, after) in [
            (Open, Progress::Possible, Open),
            (Open, Progress::Over, Unprovable),
            (Unchecked, Progress::Proven, Open),
            (Unchecked, Progress::Possible, Unprovable),
            (Unprovable, Progress::Possible, Unprovable),
            (Unprovable, Progress::Proven, Open),
        ] {
            let mut transactions = inherited(before);
            transactions.on_progress(7, progress);
            assert_eq!(transactions.all().next().unwrap().status, after, "{before:?} {progress:?}");
        }
    }
}
