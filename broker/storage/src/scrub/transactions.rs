//! Follows the transactions in a sequence of batches, and says what `.txnindex` must hold for them. Pure.

use std::collections::BTreeMap;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, ProducerId};

use crate::producer_state::EndTxn;
use crate::transaction_index::AbortedTransaction;

/// The open transactions: each has a batch in the sequence, and no marker yet.
#[derive(Debug, Default)]
pub(super) struct OpenTransactions {
    /// The first offset of each.
    pub(super) open: BTreeMap<ProducerId, Offset>,
    /// Where the producers of a mirror's source are forgotten, until that offset is reached.
    stop_offset: Option<Offset>,
}

impl OpenTransactions {
    pub(super) fn new(open: BTreeMap<ProducerId, Offset>, stop_offset: Option<Offset>) -> Self {
        Self { open, stop_offset }
    }

    /// Returns the transaction that this batch aborts.
    pub(super) fn on_batch(&mut self, header: &BatchHeader, marker: Option<EndTxn>) -> Option<AbortedTransaction> {
        if self.stop_offset.take_if(|stop_offset| header.base_offset >= *stop_offset).is_some() {
            self.open.clear();
        }
        let (producer_id, last_offset) = (header.producer_id, header.last_offset());
        let Some(marker) = marker else {
            if header.attributes.is_transactional() && !header.attributes.is_control() && header.has_producer_id() {
                self.open.entry(producer_id).or_insert(header.base_offset);
            }
            return None;
        };

        let first_offset = self.open.remove(&producer_id).filter(|_| !marker.committed)?;
        let last_stable_offset = self.open.values().copied().min().unwrap_or(last_offset + 1);
        Some(AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset })
    }
}
