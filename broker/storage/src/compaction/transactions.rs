//! Which transactions a cleaner walks through: what an aborted one wrote goes, and a marker when nothing of its transaction is left. Pure.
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
    /// Aborted ones that begin further on, by their first offset; a transaction may be told of several times.
    ahead: BTreeMap<(Offset, ProducerId), AbortedTransaction>,
    /// Aborted ones that have begun, and whether a batch of them was met.
    aborted: BTreeMap<ProducerId, (AbortedTransaction, bool)>,
    /// Producers of committed ones of which a batch was met.
    committed: BTreeSet<ProducerId>,
    /// Aborted ones whose marker stays.
    retained: Vec<AbortedTransaction>,
}

impl Transactions {
    /// What the `.txnindex` files say of the batches to come.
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

    /// A batch of records is met. Answers whether its transaction was aborted.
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

    /// A control batch is met; `kind` is that of its record, `None` if an earlier cleaning left it empty. Answers whether nothing of its transaction is left.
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

    /// The entries for the `.txnindex` of what was written since the last call.
    pub(super) fn take_retained(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.retained)
    }
}
