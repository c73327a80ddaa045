//! Transactions that are about to begin in a log, while their coordinator is asked about them (KIP-890). Pure.
//!
//! The first batch of a transaction may be appended only if the coordinator knows that the partition takes part: nobody would write a marker here, and
//! readers of committed data would wait for ever. The question goes out before the append, so a marker can come in between. The guard that belongs to the
//! question is void then, and the batch is refused. Source: `VerificationStateEntry`, `UnifiedLog.maybeStartTransactionVerification`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{ProducerEpoch, ProducerId, Timestamp};

/// Belongs to one question to a coordinator. Valid until the transaction begins here, or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

impl VerificationGuard {
    /// Differs from all other guards of this process. A truncation makes a log forget its questions, whose answers may still come.
    fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Who asks the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The producer has added the partition; the coordinator is asked whether that is so.
    Explicit,
    /// The producer writes, and that adds the partition (Produce v12 and later). Each of its transactions has an epoch of its own, so its first
    /// sequence in a log that does not know it is 0.
    Implicit,
}

/// Who is about to write to its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalWriter {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record; -1 if a coordinator writes for the producer.
    pub base_sequence: i32,
}

impl TransactionalWriter {
    /// Who wrote a batch.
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
    /// The lowest sequence that was to be appended: one that is tried again must not find a later one in its place.
    lowest_sequence: i32,
}

/// The open questions of one log, by producer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verifications {
    pending: BTreeMap<ProducerId, Pending>,
}

impl Verifications {
    /// The guard for a question about this writer: the same for all batches of the transaction until one is appended.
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

    /// Whether the guard is that of the producer's open question.
    pub(crate) fn admits(&self, producer_id: ProducerId, guard: Option<VerificationGuard>) -> bool {
        guard.is_some() && self.pending.get(&producer_id).map(|pending| pending.guard) == guard
    }

    /// The highest sequence with which the producer may go on; `None` for any.
    pub(crate) fn sequence_max(&self, producer_id: ProducerId, is_known: bool) -> Option<i32> {
        let pending = self.pending.get(&producer_id)?;
        Some(if pending.kind == Verification::Implicit && !is_known { 0 } else { pending.lowest_sequence })
    }

    /// A transactional batch stands in the log: its transaction has begun.
    pub(crate) fn on_data(&mut self, header: &BatchHeader) {
        if !self.pending.is_empty() {
            self.pending.remove(&header.producer_id);
        }
    }

    /// A marker stands in the log: whatever was asked is out of date. Only a question about the transaction after the marker is not; with
    /// `Verification::Implicit` its epoch tells.
    pub(crate) fn on_marker(&mut self, header: &BatchHeader) {
        let is_next = |pending: &Pending| {
            pending.kind == Verification::Implicit && pending.producer_epoch == header.producer_epoch
        };
        if !self.pending.get(&header.producer_id).is_some_and(is_next) {
            self.pending.remove(&header.producer_id);
        }
    }

    /// Forgets questions that led to nothing.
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
