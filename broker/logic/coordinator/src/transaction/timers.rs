//! Aborts transactions that have timed out, and expires unused transactional ids.
//!
//! Both ages are measured by the wall clock, also across restarts. The shard checks them at the intervals of Kafka's
//! configs. Source: `TransactionCoordinator.abortTimedOutTransactions`,
//! `TransactionStateManager.removeExpiredTransactionalIds`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_protocol::Timestamp;

use super::record::{TransactionLogValue, TransactionRecord};
use super::request::TransactionEffect;
use super::settings::TransactionSettings;
use super::state::TransactionState;
use super::transition::Transaction;
use super::{TransactionShard, TransactionSoft};
use crate::shard::{Millis, Moment, Outcome};

/// Maximum ids that expire in one step.
const EXPIRED_AT_ONCE: usize = 1000;

/// Maximum transactions aborted in one step. After a long pause all may have timed out, and each abort has its own
/// task.
const ABORTED_AT_ONCE: usize = 1000;
/// Delay before the next step, if more transactions may have timed out.
const ABORT_BATCH_DELAY_MS: Millis = 100;

type ByTime = BTreeSet<(Timestamp, Arc<str>)>;

/// Whether an ongoing transaction has taken too long. `i32::MAX` is no limit.
///
/// A start that lies as far in the future counts too. After a clock was set back, or a coordinator with another clock took
/// over, the transaction would otherwise hold up `read_committed` consumers for the whole difference.
pub(super) fn has_timed_out(transaction: &Transaction, wall: Timestamp) -> bool {
    let TransactionLogValue { transaction_start_timestamp_ms, transaction_timeout_ms, .. } = transaction.value;
    transaction.state == TransactionState::Ongoing
        && transaction_timeout_ms != i32::MAX
        && wall.abs_diff(transaction_start_timestamp_ms) > transaction_timeout_ms.max(0) as u64
}

/// Indexes of the transactional ids that can time out or expire, ordered by time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ages {
    /// Ongoing transactions by their deadline.
    ongoing: ByTime,
    /// Ids without a transaction by their last change.
    idle: ByTime,
}

impl Ages {
    pub(super) fn add(&mut self, transactional_id: &Arc<str>, transaction: &Transaction) {
        if let Some((ages, time)) = self.index_of(transaction) {
            ages.insert((time, Arc::clone(transactional_id)));
        }
    }

    pub(super) fn remove(&mut self, transactional_id: &Arc<str>, transaction: &Transaction) {
        if let Some((ages, time)) = self.index_of(transaction) {
            ages.remove(&(time, Arc::clone(transactional_id)));
        }
    }

    fn index_of(&mut self, transaction: &Transaction) -> Option<(&mut ByTime, Timestamp)> {
        match transaction.state {
            TransactionState::Ongoing => Some((&mut self.ongoing, transaction.ends_at())),
            state if state.is_idle() => Some((&mut self.idle, transaction.value.transaction_last_update_timestamp_ms)),
            _ => None,
        }
    }
}

/// The times of the next checks, on the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timers {
    pub(super) abort_at: Option<Millis>,
    pub(super) expire_at: Option<Millis>,
}

impl TransactionShard {
    /// After a load, completes the prepared transactions and starts the timers.
    pub(super) fn resume(&self, at: Moment<'_, TransactionSettings>) -> Outcome<Self> {
        let is_prepared = |state| matches!(state, TransactionState::PrepareCommit | TransactionState::PrepareAbort);
        let prepared = self.transactions.iter().filter(|(_, transaction)| is_prepared(transaction.state));
        Outcome {
            effects: prepared.map(|(id, transaction)| self.markers(id, &transaction.value)).collect(),
            soft: vec![next_abort(at), next_expiry(at)],
            ..Outcome::default()
        }
    }

    pub(super) fn on_timer(&self, at: Moment<'_, TransactionSettings>) -> Outcome<Self> {
        if self.timers.abort_at.is_some_and(|due| due <= at.now) {
            let effects = self.timed_out(at);
            let is_last = effects.len() < ABORTED_AT_ONCE;
            let next = if is_last { next_abort(at) } else { TransactionSoft::AbortAt(at.now + ABORT_BATCH_DELAY_MS) };
            return Outcome { soft: vec![next], effects, ..Outcome::default() };
        }
        if self.timers.expire_at.is_none_or(|due| due > at.now) {
            return Outcome::default();
        }
        let expires_before = at.expiry_time - Timestamp::from(at.settings.transactional_id_expiration_ms);
        let expired = self.ages.idle.iter().take_while(|(last_update, _)| *last_update <= expires_before);
        let tombstone = |id: &Arc<str>| TransactionRecord { transactional_id: Arc::clone(id), value: None };
        let records: Vec<_> = expired.take(EXPIRED_AT_ONCE).map(|(_, id)| tombstone(id)).collect();
        let soft = if records.len() < EXPIRED_AT_ONCE { vec![next_expiry(at)] } else { Vec::new() };
        Outcome { records, soft, is_divisible: true, ..Outcome::default() }
    }

    fn timed_out(&self, at: Moment<'_, TransactionSettings>) -> Vec<TransactionEffect> {
        let ongoing = self.ages.ongoing.iter().filter_map(|(_, id)| Some((id, self.transactions.get(id)?)));
        ongoing
            .filter(|(_, transaction)| has_timed_out(transaction, at.wall))
            .take(ABORTED_AT_ONCE)
            .map(|(id, transaction)| TransactionEffect::AbortTimedOut {
                transactional_id: Arc::clone(id),
                producer: transaction.producer(),
            })
            .collect()
    }
}

fn next_abort(at: Moment<'_, TransactionSettings>) -> TransactionSoft {
    let interval = at.settings.transaction_abort_timed_out_transaction_cleanup_interval_ms;
    TransactionSoft::AbortAt(at.now + Millis::from(interval.max(1)))
}

pub(super) fn next_expiry(at: Moment<'_, TransactionSettings>) -> TransactionSoft {
    let interval = at.settings.transaction_remove_expired_transaction_cleanup_interval_ms;
    TransactionSoft::ExpireAt(at.now + Millis::from(interval.max(1)))
}
