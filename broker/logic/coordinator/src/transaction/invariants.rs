//! The invariants of a transactional id's state transitions.

use milena_protocol::{BrokenInvariant, invariant};

use super::TransactionShard;
use super::record::{TransactionLogValue, TransactionRecord};
use super::state::TransactionState::{self, CompleteAbort, CompleteCommit, PrepareAbort, PrepareCommit};

/// Checks each record against the value that it replaces.
pub(super) fn check(shard: &TransactionShard, records: &[TransactionRecord]) -> Result<(), BrokenInvariant> {
    for of_one_id in records.chunk_by(|one, next| one.transactional_id == next.transactional_id) {
        let id = &of_one_id[0].transactional_id;
        let mut before = shard.transactions.get(id).map(|transaction| &transaction.value);
        for after in of_one_id.iter().map(|record| record.value.as_ref()) {
            if let Some(before) = before {
                check_change(id, before, after)?;
            }
            before = after;
        }
    }
    Ok(())
}

fn check_change(
    id: &str,
    before: &TransactionLogValue,
    after: Option<&TransactionLogValue>,
) -> Result<(), BrokenInvariant> {
    let state = |value: &TransactionLogValue| TransactionState::from_id(value.transaction_status);
    let (from, to) = (state(before), after.and_then(state));
    let has_partitions = before.transaction_partitions.as_ref().is_some_and(|partitions| !partitions.is_empty());
    let is_allowed = match (from, to) {
        // A decided transaction keeps its result. One that needs markers does not complete without a decision.
        (Some(PrepareCommit), _) => matches!(to, Some(PrepareCommit | CompleteCommit)),
        (Some(PrepareAbort), _) => matches!(to, Some(PrepareAbort | CompleteAbort)),
        (Some(from), Some(to)) if !from.is_idle() && has_partitions => !to.is_idle(),
        (Some(from), None) => from.is_idle(),
        _ => true,
    };
    invariant!(is_allowed, "the transaction of {id:?} goes from {from:?} to {to:?}");

    if let Some(after) = after.filter(|after| after.producer_id == before.producer_id) {
        let (from, to) = (before.producer_epoch, after.producer_epoch);
        invariant!(to >= from, "the producer epoch of {id:?} falls from {from} to {to}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::ProducerIdAndEpoch;
    use TransactionState::{Empty, Ongoing};

    fn holds(history: &[Option<(TransactionState, i16)>]) -> bool {
        invariant::return_errors_on_this_thread();
        let value = |(state, producer_epoch): (TransactionState, i16)| TransactionLogValue {
            transaction_status: state.id(),
            transaction_partitions: Some([("t".into(), [0].into())].into()),
            ..TransactionLogValue::initial(ProducerIdAndEpoch { producer_id: 1, producer_epoch }, 1, 2, 0)
        };
        let records = history.iter().map(|it| TransactionRecord { transactional_id: "t".into(), value: it.map(value) });
        check(&crate::Shard::new(0), &records.collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn a_transaction_ends_as_it_was_decided() {
        assert!(holds(&[Some((Ongoing, 0)), Some((PrepareCommit, 1)), Some((CompleteCommit, 1)), None]));
        assert!(!holds(&[Some((PrepareCommit, 1)), Some((CompleteAbort, 1))]));
        assert!(!holds(&[Some((PrepareAbort, 1)), Some((Ongoing, 1))]));
        assert!(!holds(&[Some((Ongoing, 1)), Some((CompleteCommit, 1))]));
        assert!(!holds(&[Some((Ongoing, 1)), None]));
    }

    #[test]
    fn a_producer_epoch_never_falls() {
        assert!(!holds(&[Some((Empty, 2)), Some((Ongoing, 1))]));
    }
}
