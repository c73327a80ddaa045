//! Keeps the batches of a producer in order across the cut-over of a mirror.
//!
//! A producer has up to five batches in flight, and a log that does not know the producer accepts any sequence number.
//! If the first batch is refused and the second arrives after the cut-over, the first would be lost. So the second is
//! refused too.

use std::collections::BTreeMap;

use milena_protocol::types::{ProducerEpoch, ProducerId, Timestamp};
use milena_storage::TransactionalWriter;

/// How long a refused batch blocks later batches, from its last attempt. After that time its producer has given up.
const HELD_MS: Timestamp = 60_000;
/// Maximum producers remembered. A client can invent any number of these.
const PRODUCERS_MAX: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct FirstBatch {
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
    until: Timestamp,
}

/// The first batch of each producer that a partition has refused with a retriable error.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    first: BTreeMap<ProducerId, FirstBatch>,
    next_sweep: Timestamp,
}

impl RefusedBatches {
    /// Remembers a refused batch, unless an earlier one of its producer waits.
    pub fn add(&mut self, writer: TransactionalWriter, now: Timestamp) {
        let TransactionalWriter { producer_id, producer_epoch, base_sequence } = writer;
        if !self.overtakes(writer, now) && (self.first.len() < PRODUCERS_MAX || self.first.contains_key(&producer_id)) {
            let until = now.saturating_add(HELD_MS);
            self.first.insert(producer_id, FirstBatch { producer_epoch, base_sequence, until });
        }
    }

    /// Whether an earlier batch of this producer was refused, and is expected again.
    pub fn overtakes(&mut self, writer: TransactionalWriter, now: Timestamp) -> bool {
        if now >= self.next_sweep {
            self.first.retain(|_, first| now < first.until);
            self.next_sweep = now.saturating_add(HELD_MS);
        }
        self.first.get(&writer.producer_id).is_some_and(|first| {
            now < first.until
                && writer.producer_epoch == first.producer_epoch
                && writer.base_sequence > first.base_sequence
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(producer_id: ProducerId, producer_epoch: ProducerEpoch, base_sequence: i32) -> TransactionalWriter {
        TransactionalWriter { producer_id, producer_epoch, base_sequence }
    }

    #[test]
    fn the_lowest_refused_batch_holds_later_ones_back_until_it_is_given_up() {
        let mut refused = RefusedBatches::default();
        for (base_sequence, now) in [(11, 0), (10, 1), (12, 2)] {
            refused.add(writer(7, 0, base_sequence), now);
        }
        let writers = [writer(7, 0, 10), writer(7, 0, 11), writer(7, 1, 11), writer(8, 0, 11)];
        assert_eq!(writers.map(|writer| refused.overtakes(writer, HELD_MS)), [false, true, false, false]);
        assert!(!refused.overtakes(writer(7, 0, 11), HELD_MS + 1));
    }

    #[test]
    fn invented_producers_take_bounded_memory() {
        let mut refused = RefusedBatches::default();
        (0..10_000).for_each(|producer_id| refused.add(writer(producer_id, 0, 0), 0));
        assert_eq!(refused.first.len(), PRODUCERS_MAX);
        refused.add(writer(1, 0, 0), HELD_MS);
        assert_eq!(refused.first.len(), 1);
    }
}
