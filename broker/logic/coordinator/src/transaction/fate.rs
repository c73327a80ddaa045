//! What a coordinator can prove about a transaction that is open in a partition's log, whose marker may be lost.
//!
//! A log names a transaction only by its producer id and epoch. Older clients keep their epoch for many transactions, and
//! the coordinator stores only the last one. So the stored result belongs to the log's transaction only if no other
//! transaction had that epoch, and none can get it any more. That always holds for a client of `transaction.version` 2.
//!
//! The record of an abort does not show this: after a timeout, the coordinator raises the epoch of an older client, too.
//! So [`History`] follows the records of a transactional id, as far as compaction has kept them.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::ProducerId;
use milena_protocol::control_record::TransactionResult;

use super::request::TransactionReply;
use super::state::TransactionState;
use super::transition::{LAST_EPOCH, Transaction};
use super::{EPOCH_BUMP_VERSION, TransactionShard};
use crate::shard::{Outcome, ProducerIdAndEpoch};

/// A transaction that has records in a partition, but no marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer id and epoch of its records.
    pub producer: ProducerIdAndEpoch,
    pub topic: Arc<str>,
    pub partition: i32,
}

/// What the coordinator of its producer knows about an [`OpenTransaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// This very transaction is in progress.
    InProgress,
    /// The partition will get a marker, but that may belong to a later transaction of the producer.
    MayBeInProgress,
    /// This very transaction has completed with this result. The producer's next transaction has a higher epoch.
    Completed(TransactionResult),
    /// The transaction is not in progress, and its result is unknown.
    Unknown,
}

/// What the earlier records of a transactional id add to its last one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    /// The producer of the transaction in progress, if no earlier transaction had its epoch.
    first_of_epoch: Option<ProducerIdAndEpoch>,
    /// The last completed transaction that was the only one of its epoch.
    completed: Option<(ProducerIdAndEpoch, TransactionResult)>,
}

impl History {
    /// The history that the oldest known record of a transactional id shows.
    pub(super) fn of_oldest(stored: &Transaction) -> Self {
        let value = &stored.value;
        if value.client_transaction_version < EPOCH_BUMP_VERSION {
            return Self::default();
        }
        let before_end = match value.producer_epoch {
            0 => ProducerIdAndEpoch { producer_id: value.previous_producer_id, producer_epoch: LAST_EPOCH },
            epoch => ProducerIdAndEpoch { producer_id: value.producer_id, producer_epoch: epoch.saturating_sub(1) },
        };
        match stored.state {
            TransactionState::Ongoing => Self { first_of_epoch: Some(stored.producer()), completed: None },
            TransactionState::PrepareCommit => Self { first_of_epoch: Some(before_end), completed: None },
            TransactionState::CompleteCommit => {
                Self { first_of_epoch: None, completed: Some((before_end, TransactionResult::Commit)) }
            }
            _ => Self::default(),
        }
    }

    /// The history after a record has changed a transactional id from `before` to `after`.
    pub(super) fn after(before: &Transaction, after: &Transaction) -> Self {
        let Self { first_of_epoch, completed } = before.history;
        if !after.state.is_idle() {
            let is_first = has_unused_epoch(before) && after.producer() == before.producer();
            let first_of_epoch = if is_first { Some(after.producer()) } else { first_of_epoch };
            return Self { first_of_epoch: first_of_epoch.filter(|it| may_be_in_progress(after, *it)), completed };
        }

        let result = match after.state {
            TransactionState::CompleteCommit => Some(TransactionResult::Commit),
            TransactionState::CompleteAbort => Some(TransactionResult::Abort),
            _ => None,
        };
        // While the epoch stays, the coordinator may have lost a later transaction of that epoch in a power cut.
        let only_of_epoch = first_of_epoch.filter(|producer| has_next_epoch(after, *producer));
        Self { first_of_epoch: None, completed: only_of_epoch.zip(result).or(completed) }
    }
}

impl TransactionShard {
    /// Replies with the fates of those transactions whose producers this shard knows.
    pub(super) fn find_fates(&self, open: &[OpenTransaction]) -> Outcome<Self> {
        let mut by_producer = BTreeMap::<ProducerId, Vec<usize>>::new();
        for (index, transaction) in open.iter().enumerate() {
            by_producer.entry(transaction.producer.producer_id).or_default().push(index);
        }

        let mut fates = BTreeMap::new();
        for stored in self.transactions.values() {
            let completed = stored.history.completed.map(|(producer, _)| producer.producer_id);
            // The previous producer id proves nothing: a client can name any id in its first InitProducerId.
            let ids = std::iter::once(stored.value.producer_id).chain(completed);
            for index in ids.filter_map(|id| by_producer.get(&id)).flatten() {
                fates.insert(*index, fate(&open[*index], stored));
            }
        }
        Outcome::reply(TransactionReply::Fates(fates))
    }
}

/// `stored` is the state of the producer's transactional id. The result is `InProgress` or `Completed` only if `open` is
/// the first transaction of its epoch.
fn fate(open: &OpenTransaction, stored: &Transaction) -> Fate {
    let History { first_of_epoch, completed } = stored.history;
    if let Some((producer, result)) = completed
        && producer == open.producer
    {
        return Fate::Completed(result);
    }

    let indexes = stored.partitions().and_then(|partitions| partitions.get(&open.topic));
    let gets_marker = indexes.is_some_and(|indexes| indexes.contains(&open.partition));
    // The completion raises the epoch, so it will prove the result even if the marker was already written and lost.
    let raises_epoch = stored.value.client_transaction_version >= EPOCH_BUMP_VERSION;
    if first_of_epoch == Some(open.producer) && (gets_marker || raises_epoch) {
        Fate::InProgress
    } else if gets_marker && may_be_in_progress(stored, open.producer) {
        Fate::MayBeInProgress
    } else {
        Fate::Unknown
    }
}

/// Whether no transaction has had the current epoch yet.
fn has_unused_epoch(stored: &Transaction) -> bool {
    let has_raised_epoch = stored.value.client_transaction_version >= EPOCH_BUMP_VERSION;
    stored.state == TransactionState::Empty || (stored.state.is_idle() && has_raised_epoch)
}

/// Whether the transaction in progress may have records of this producer.
fn may_be_in_progress(stored: &Transaction, producer: ProducerIdAndEpoch) -> bool {
    let is_prepared = stored.state.awaits_markers();
    (stored.producer() == producer && !stored.state.is_idle()) || (is_prepared && has_next_epoch(stored, producer))
}

/// Whether the stored epoch directly follows that of `producer`. The first epoch of a new id follows the last epoch.
fn has_next_epoch(stored: &Transaction, producer: ProducerIdAndEpoch) -> bool {
    let value = &stored.value;
    if value.producer_id == producer.producer_id {
        producer.producer_epoch.checked_add(1) == Some(value.producer_epoch)
    } else {
        value.previous_producer_id == producer.producer_id
            && producer.producer_epoch == LAST_EPOCH
            && value.producer_epoch == 0
    }
}
