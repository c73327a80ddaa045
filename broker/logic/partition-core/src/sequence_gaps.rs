//! Keeps the batches of an idempotent producer in order across a change of the leader.
//!
//! A producer has up to five batches in flight. The old leader may refuse or lose one while a later one reaches the new
//! leader. Kafka rejects the later batch with OUT_OF_ORDER_SEQUENCE_NUMBER: librdkafka then bumps its epoch, and
//! duplicates the batches that were replicated but not acknowledged. If the log does not know the producer, Kafka
//! accepts the later batch: the earlier one is lost, and librdkafka reports it as delivered.
//!
//! A new leader returns a retriable error instead, and the producer then resends its oldest batch first. The decision
//! does not depend on what another leader or connection has refused. It only delays Kafka's response, and never
//! replaces it with a fatal error.

use std::collections::BTreeMap;

use milena_protocol::types::{ProducerEpoch, ProducerId, Timestamp};
use milena_storage::TransactionalWriter;

use crate::published::AccessError;

/// How long a new leader expects earlier batches. This is the default of `request.timeout.ms`: a batch may wait that
/// long at the old leader.
pub const SEQUENCE_GAPS_MS: Timestamp = 30_000;
/// How long the leader waits for an earlier batch of an unknown producer. The producer's state may only have expired,
/// so the wait must not use up its retries: Sarama has three by default, 100 ms apart.
const FIRST_BATCH_MS: Timestamp = 150;
/// Maximum unknown producers remembered. A client can invent any number of these. Others wait for [`SEQUENCE_GAPS_MS`].
const PRODUCERS_MAX: usize = 4096;

/// The earliest batch that an unknown producer has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Earliest {
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
    refused_at: Timestamp,
}

/// Decides which batches a leader refuses because an earlier one may still come. The default refuses none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SequenceGaps {
    until: Option<Timestamp>,
    unknown: BTreeMap<ProducerId, Earliest>,
}

impl SequenceGaps {
    /// For a broker that takes over from another leader at `now`.
    pub(crate) fn after_change_of_leader(now: Timestamp) -> SequenceGaps {
        SequenceGaps { until: Some(now.saturating_add(SEQUENCE_GAPS_MS)), unknown: BTreeMap::new() }
    }

    /// See [`PartitionCore::check_sequence`](crate::PartitionCore::check_sequence).
    pub(crate) fn check(
        &mut self,
        writer: TransactionalWriter,
        last: impl FnOnce() -> Option<(ProducerEpoch, i32)>,
        now: impl FnOnce() -> Timestamp,
    ) -> Result<(), AccessError> {
        let Some(until) = self.until else { return Ok(()) };
        let now = now();
        if now >= until {
            *self = SequenceGaps::default();
            return Ok(());
        }

        let leaves_gap = match last() {
            // The log refuses a fenced producer.
            Some((epoch, _)) if writer.producer_epoch < epoch => false,
            Some((epoch, _)) if writer.producer_epoch > epoch => writer.base_sequence > 0,
            Some((_, last_sequence)) => is_after(writer.base_sequence, last_sequence.wrapping_add(1)),
            None => !self.may_begin(writer, now),
        };
        if leaves_gap { Err(AccessError::EarlierBatchExpected) } else { Ok(()) }
    }

    /// Whether an unknown producer may begin with this batch. A sequence above 0 is right if its state has expired or the topic was
    /// created again. The producer shows that by sending the same batch again, and no earlier one.
    fn may_begin(&mut self, writer: TransactionalWriter, now: Timestamp) -> bool {
        let TransactionalWriter { producer_id, producer_epoch, base_sequence } = writer;
        let earliest = self.unknown.get(&producer_id).copied();
        let of_this_epoch = earliest.filter(|earliest| earliest.producer_epoch == producer_epoch);
        let is_confirmed = of_this_epoch
            .is_some_and(|it| it.base_sequence == base_sequence && now.saturating_sub(it.refused_at) >= FIRST_BATCH_MS);
        if base_sequence <= 0 || is_confirmed {
            self.unknown.remove(&producer_id);
            return true;
        }

        let is_earliest = match earliest {
            Some(it) if it.producer_epoch == producer_epoch => is_after(it.base_sequence, base_sequence),
            Some(it) => it.producer_epoch < producer_epoch,
            None => self.unknown.len() < PRODUCERS_MAX,
        };
        if is_earliest {
            self.unknown.insert(producer_id, Earliest { producer_epoch, base_sequence, refused_at: now });
        }
        false
    }
}

/// Whether `sequence` comes after `other`. Sequences begin again at 0 after `i32::MAX`, so the shorter way between them decides.
pub fn is_after(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(producer_epoch: ProducerEpoch, base_sequence: i32) -> TransactionalWriter {
        TransactionalWriter { producer_id: 7, producer_epoch, base_sequence }
    }

    /// Sends batches of an unknown producer, each with its epoch, sequence and time. Returns which of them pass.
    fn unknown<const N: usize>(batches: [(ProducerEpoch, i32, Timestamp); N]) -> [bool; N] {
        let mut gaps = SequenceGaps::after_change_of_leader(0);
        batches.map(|(epoch, sequence, now)| gaps.check(writer(epoch, sequence), || None, || now).is_ok())
    }

    #[test]
    fn only_a_batch_that_leaves_a_gap_is_refused_and_only_for_a_while() {
        for (last, epoch, sequence, passes) in [
            ((3, 9), 3, 10, true),
            ((3, 9), 3, 11, false),
            ((3, 9), 3, 9, true),
            ((3, 9), 3, 0, true),
            ((3, 9), 2, 11, true),
            ((3, 9), 4, 0, true),
            ((3, 9), 4, 1, false),
            ((3, -1), 3, 0, true),
            ((3, -1), 3, 1, false),
            ((3, i32::MAX), 3, 0, true),
            ((3, i32::MAX), 3, 1, false),
            ((3, i32::MAX - 1), 3, 0, false),
            ((3, 1), 3, i32::MAX, true),
        ] {
            let check =
                |mut gaps: SequenceGaps, now| gaps.check(writer(epoch, sequence), || Some(last), || now).is_ok();
            let new = || SequenceGaps::after_change_of_leader(0);
            assert_eq!(check(new(), SEQUENCE_GAPS_MS - 1), passes, "{sequence} of epoch {epoch} after {last:?}");
            assert!(check(new(), SEQUENCE_GAPS_MS) && check(SequenceGaps::default(), 0));
        }
    }

    #[test]
    fn no_batch_overtakes_the_first_one() {
        assert_eq!(unknown([(0, 1, 0), (0, 2, 9_000), (0, 0, 9_000)]), [false, false, true]);
    }

    #[test]
    fn a_forgotten_producer_begins_with_the_earliest_batch_that_it_repeats() {
        assert_eq!(unknown([(0, 50, 0), (0, 50, 149), (0, 50, 150)]), [false, false, true]);
        assert_eq!(unknown([(0, 51, 0), (0, 50, 900), (0, 51, 1_400), (0, 50, 1_400)]), [false, false, false, true]);
        assert_eq!(
            unknown([(0, 1, 0), (0, i32::MAX, 0), (0, 1, 500), (0, i32::MAX, 500)]),
            [false, false, false, true]
        );
        assert_eq!(unknown([(0, 5, 0), (1, 5, 500), (0, 4, 600), (1, 5, 1_000)]), [false, false, false, true]);
    }

    #[test]
    fn a_producer_that_gives_a_batch_up_goes_on_in_the_end() {
        assert_eq!(unknown([(0, 50, 0), (0, 51, 9_000), (0, 51, SEQUENCE_GAPS_MS)]), [false, false, true]);
    }

    /// The append of the first batch can still fail, for example on a full disk.
    #[test]
    fn a_batch_that_has_passed_confirms_no_later_one() {
        assert_eq!(unknown([(0, 1, 0), (0, 0, 500), (0, 1, 500)]), [false, true, false]);
    }

    #[test]
    fn invented_producers_take_bounded_memory() {
        let mut gaps = SequenceGaps::after_change_of_leader(0);
        for producer_id in 0..10_000 {
            assert!(gaps.check(TransactionalWriter { producer_id, ..writer(0, 1) }, || None, || 0).is_err());
        }
        assert_eq!(gaps.unknown.len(), PRODUCERS_MAX);
        assert!(gaps.check(writer(0, 1), || None, || SEQUENCE_GAPS_MS).is_ok() && gaps.unknown.is_empty());
    }
}
