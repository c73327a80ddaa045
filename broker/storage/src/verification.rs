//! Transactions that are about to begin in a log, while their coordinator verifies them (KIP-890). Pure.
//!
//! The first batch of a transaction may be appended only if the coordinator knows that the partition is part of it.
//! Otherwise no marker would be written here, and `read_committed` consumers would wait for ever. The verification is
//! requested before the append, so a marker can arrive in between. The guard of that verification is then invalid, and
//! the batch is rejected. Source: `VerificationStateEntry`, `UnifiedLog.maybeStartTransactionVerification`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{ProducerEpoch, ProducerId, Timestamp};

/// Identifies one pending verification. Valid until the transaction begins in this log, or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

impl VerificationGuard {
    /// A guard that differs from all others of this process. A truncation makes a log forget its verifications, whose
    /// responses may still arrive.
    fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// How the partition is added to the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The producer has added the partition, and the coordinator verifies that.
    Explicit,
    /// The producer writes, and that adds the partition (Produce v12 and later). Each of its transactions has an epoch of its own, so its first
    /// sequence in a log that does not know it is 0.
    Implicit,
}

/// A producer that is about to write to its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalWriter {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record; -1 if a coordinator writes for the producer.
    pub base_sequence: i32,
}

impl TransactionalWriter {
    /// The producer of a batch.
    pub fn of(header: &BatchHeader) -> TransactionalWriter {
        TransactionalWriter {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        }
    }
}

#[derive(Clone, Debug)]
struct Pending {
    guard: VerificationGuard,
    since: Timestamp,
    kind: Verification,
    producer_epoch: ProducerEpoch,
    /// The lowest sequence that the producer has tried to append. A later batch must not be appended before the retry
    /// of that one.
    lowest_sequence: i32,
}

/// The pending verifications of one log, by producer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verifications {
    pending: BTreeMap<ProducerId, Pending>,
}

impl Verifications {
    /// Returns the guard for this writer. All batches of the transaction get the same guard until one is appended.
    pub(crate) fn begin(
        &mut self,
        writer: TransactionalWriter,
        kind: Verification,
        now: Timestamp,
    ) -> VerificationGuard {
        let TransactionalWriter { producer_id, producer_epoch, base_sequence } = writer;
        let pending = self.pending.entry(producer_id).or_insert_with(|| Pending {
            guard: VerificationGuard::unique(),
            since: now,
            kind,
            producer_epoch,
            lowest_sequence: base_sequence,
        });
        if producer_epoch > pending.producer_epoch {
            pending.producer_epoch = producer_epoch;
            pending.lowest_sequence = base_sequence;
        } else if producer_epoch == pending.producer_epoch {
            pending.lowest_sequence = pending.lowest_sequence.min(base_sequence);
        }
        pending.guard
    }

    /// Whether the guard is that of the producer's pending verification.
    pub(crate) fn admits(&self, producer_id: ProducerId, guard: Option<VerificationGuard>) -> bool {
        guard.is_some() && self.pending.get(&producer_id).map(|pending| pending.guard) == guard
    }

    /// The highest sequence with which the producer may go on; `None` for any.
    pub(crate) fn sequence_max(&self, producer_id: ProducerId, is_known: bool) -> Option<i32> {
        let pending = self.pending.get(&producer_id)?;
        Some(if pending.kind == Verification::Implicit && !is_known { 0 } else { pending.lowest_sequence })
    }

    /// Notes a transactional batch in the log: its transaction has begun.
    pub(crate) fn on_data(&mut self, header: &BatchHeader) {
        if !self.pending.is_empty() {
            self.pending.remove(&header.producer_id);
        }
    }

    /// Notes a marker in the log, which invalidates the producer's pending verification. Only a
    /// `Verification::Implicit` with the marker's epoch stays valid, because it belongs to the next transaction.
    pub(crate) fn on_marker(&mut self, header: &BatchHeader) {
        let is_next = |pending: &Pending| {
            pending.kind == Verification::Implicit && pending.producer_epoch == header.producer_epoch
        };
        if !self.pending.get(&header.producer_id).is_some_and(is_next) {
            self.pending.remove(&header.producer_id);
        }
    }

    /// Removes old verifications that no append has followed.
    pub(crate) fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.pending.retain(|_, pending| now.saturating_sub(pending.since) < expiration_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log counted its guards anew after a truncation, so a late answer admitted a batch of the previous transaction.
    #[test]
    fn a_guard_from_before_a_truncation_admits_nothing() {
        let writer = TransactionalWriter { producer_id: 7, producer_epoch: 0, base_sequence: 0 };
        let before = Verifications::default().begin(writer, Verification::Explicit, 0);
        let mut truncated = Verifications::default();
        let after = truncated.begin(writer, Verification::Explicit, 0);
        assert_eq!([before, after].map(|guard| truncated.admits(7, Some(guard))), [false, true]);
    }
}
