//! The leaders of the partitions, with the rules of `milena-storage` for transactional batches and markers.

use std::collections::BTreeMap;

use milena_protocol::control_record::TransactionResult;
use milena_protocol::{ProducerEpoch, ProducerId};

use crate::shard::ProducerIdAndEpoch;

/// A transaction as its application knows it: the index of the producer, and that of its plan.
pub(super) type Origin = (usize, usize);

#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub(super) origin: Origin,
    pub(super) partition: i32,
    pub(super) producer: ProducerIdAndEpoch,
    /// The markers in the partition when the verification began. `None` with `transaction.version` 2.
    pub(super) guard: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Marker {
    pub(super) partition: i32,
    pub(super) producer: ProducerIdAndEpoch,
    pub(super) coordinator_epoch: i32,
    pub(super) result: TransactionResult,
    pub(super) transaction_version: i16,
}

/// What a partition knows about a producer id.
#[derive(Clone, Copy, Debug, Default)]
struct ProducerState {
    epoch: ProducerEpoch,
    coordinator_epoch: i32,
    markers: usize,
    open: Option<Origin>,
}

#[derive(Debug, Default)]
pub(super) struct Leaders {
    producers: BTreeMap<(i32, ProducerId), ProducerState>,
    /// The number of partitions in which each transaction is committed.
    pub(super) committed: BTreeMap<Origin, i32>,
}

impl Leaders {
    pub(super) fn markers(&self, partition: i32, producer: ProducerIdAndEpoch) -> usize {
        self.producers.get(&(partition, producer.producer_id)).map_or(0, |state| state.markers)
    }

    /// Returns whether the leader accepts the batch.
    pub(super) fn append(&mut self, batch: Batch) -> bool {
        let state = self.producers.entry((batch.partition, batch.producer.producer_id)).or_default();
        if batch.producer.producer_epoch < state.epoch || batch.guard.is_some_and(|markers| markers != state.markers) {
            return false;
        }
        assert_eq!(state.open, None, "{batch:?} joins another transaction");
        state.epoch = batch.producer.producer_epoch;
        state.open = Some(batch.origin);
        true
    }

    /// Returns whether the leader accepts the marker. `decided` is the result that the coordinator's log has prepared.
    pub(super) fn mark(&mut self, marker: Marker, decided: Option<TransactionResult>) -> bool {
        let Marker { partition, producer, coordinator_epoch, result, transaction_version } = marker;
        let epoch = producer.producer_epoch;
        let state = self.producers.entry((partition, producer.producer_id)).or_default();
        let is_late = transaction_version >= 2 && state.open.is_some() && epoch == state.epoch;
        if epoch < state.epoch || is_late || coordinator_epoch < state.coordinator_epoch {
            return false;
        }
        if let Some(origin) = state.open {
            assert_eq!(decided, Some(result), "{marker:?} ends {origin:?}");
            *self.committed.entry(origin).or_default() += i32::from(result == TransactionResult::Commit);
        }
        *state = ProducerState { epoch, coordinator_epoch, markers: state.markers + 1, open: None };
        true
    }

    pub(super) fn assert_none_is_open(&self) {
        assert!(self.producers.values().all(|state| state.open.is_none()), "a transaction stays open: {self:?}");
    }
}
