//! Tracks transactions while the cleaner reads a log. Pure. The records of an aborted transaction are removed, and a
//! marker is removed when its transaction has no records left.
//!
//! Everything below the last stable offset is decided, so that the aborted transactions of a segment are known before its batches are read.
//! Source: `CleanedTransactionMetadata`.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, ProducerId};

use crate::transaction_index::AbortedTransaction;

/// The transactions around the batch that is being read.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// Aborted transactions that begin later, by first offset. The same transaction may be added several times.
    ahead: BTreeMap<(Offset, ProducerId), AbortedTransaction>,
    /// Aborted transactions that have begun, and whether one of their batches was seen.
    aborted: BTreeMap<ProducerId, (AbortedTransaction, bool)>,
    /// Producers with a committed transaction of which a batch was seen.
    committed: BTreeSet<ProducerId>,
    /// Aborted transactions whose marker is kept.
    retained: Vec<AbortedTransaction>,
}

impl Transactions {
    /// Adds the entries of `.txnindex` for the batches that are read next.
    pub(super) fn add_aborted(&mut self, aborted: impl IntoIterator<Item = AbortedTransaction>) {
        self.ahead.extend(aborted.into_iter().map(|aborted| ((aborted.first_offset, aborted.producer_id), aborted)));
    }

    fn advance(&mut self, offset: Offset) {
        while let Some(next) = self.ahead.first_entry()
            && next.key().0 <= offset
        {
            let next = next.remove();
            self.aborted.entry(next.producer_id).or_insert((next, false));
        }
    }

    /// Notes a data batch. Returns whether its transaction was aborted.
    pub(super) fn on_data(&mut self, header: &BatchHeader) -> bool {
        self.advance(header.last_offset());
        if !header.attributes.is_transactional() {
            return false;
        }
        if let Some((_, has_batch)) = self.aborted.get_mut(&header.producer_id) {
            *has_batch = true;
            return true;
        }
        self.committed.insert(header.producer_id);
        false
    }

    /// Notes a control batch. Returns whether its transaction has no records left. `kind` is `None` if an earlier
    /// cleaning has emptied the batch.
    pub(super) fn on_control(&mut self, header: &BatchHeader, kind: Option<ControlRecordType>) -> bool {
        self.advance(header.last_offset());
        match kind {
            None => true,
            Some(ControlRecordType::Abort) => match self.aborted.remove(&header.producer_id) {
                Some((aborted, true)) => {
                    self.retained.push(aborted);
                    false
                }
                _ => true,
            },
            Some(ControlRecordType::Commit) => !self.committed.remove(&header.producer_id),
            Some(_) => false,
        }
    }

    /// The `.txnindex` entries for the batches written since the last call.
    pub(super) fn take_retained(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.retained)
    }
}
