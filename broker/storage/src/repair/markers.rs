//! Restores the transaction markers among lost offsets. Pure.
//!
//! Without its marker a transaction would end like the producer's next one: aborted records would become visible, or
//! committed ones hidden. `.txnindex` names the offset of every abort marker. A transaction that is not named there
//! was committed if `.txnindex`, a `.snapshot` or a later producer epoch shows that it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::BytesMut;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_TIMESTAMP, Offset, ProducerId};

use crate::transaction_index::AbortedTransaction;

/// The markers to write.
#[derive(Debug, Default)]
pub(super) struct Restored {
    /// Marker batches by their offsets.
    pub(super) markers: BTreeMap<Offset, BytesMut>,
    /// Producers with an open transaction whose last batch lies before lost offsets.
    pub(super) undecided: Vec<ProducerId>,
}

/// A fact about an offset, from the files beside the segments.
#[derive(Debug)]
enum Fact {
    /// A transaction of the producer begins here, so its earlier one has ended.
    Begins(ProducerId),
    /// The producer's abort marker is at this offset.
    Aborts(ProducerId),
    /// Only these producers have an open transaction here.
    Open(BTreeSet<ProducerId>),
}

/// Restores markers. Add all facts first, then the valid batches in order.
#[derive(Debug)]
pub(super) struct Markers {
    lost: Vec<Range<Offset>>,
    facts: BTreeMap<Offset, Vec<Fact>>,
    /// The last transactional batch or marker of each producer.
    last_batches: BTreeMap<ProducerId, BatchHeader>,
    open: BTreeSet<ProducerId>,
    /// The offsets of all abort markers. A commit marker must not take one of them.
    aborts: BTreeSet<Offset>,
    written: BTreeMap<Offset, BytesMut>,
}

impl Markers {
    pub(super) fn new(lost: impl Iterator<Item = Range<Offset>>) -> Markers {
        Markers {
            lost: lost.filter(|offsets| !offsets.is_empty()).collect(),
            facts: BTreeMap::new(),
            last_batches: BTreeMap::new(),
            open: BTreeSet::new(),
            aborts: BTreeSet::new(),
            written: BTreeMap::new(),
        }
    }

    pub(super) fn note_aborted(&mut self, aborted: &AbortedTransaction) {
        self.facts.entry(aborted.first_offset).or_default().push(Fact::Begins(aborted.producer_id));
        self.facts.entry(aborted.last_offset).or_default().push(Fact::Aborts(aborted.producer_id));
        self.aborts.insert(aborted.last_offset);
    }

    /// `open` has the first offset of each transaction that is open at `offset`.
    pub(super) fn note_snapshot(&mut self, offset: Offset, open: BTreeMap<ProducerId, Offset>) {
        for (producer_id, first_offset) in &open {
            self.facts.entry(*first_offset).or_default().push(Fact::Begins(*producer_id));
        }
        self.facts.entry(offset).or_default().push(Fact::Open(open.into_keys().collect()));
    }

    pub(super) fn on_batch(&mut self, header: &BatchHeader, is_marker: bool) {
        self.apply_facts_up_to(header.base_offset);
        if header.attributes.is_transactional() && header.has_producer_id() {
            // The marker of a transaction may have the next epoch.
            if let Some(last) = self.last_batches.get(&header.producer_id)
                && header.producer_epoch > last.producer_epoch.saturating_add(i16::from(is_marker))
            {
                self.commit_before(header.producer_id, header.base_offset);
            }
            self.last_batches.insert(header.producer_id, *header);
            if is_marker {
                self.open.remove(&header.producer_id);
            } else {
                self.open.insert(header.producer_id);
            }
        }
    }

    /// Call it before [`Markers::on_batch`] for an abort marker whose segment has a complete `.txnindex`. If that file
    /// does not name the marker, the aborted transaction had no records here, so the producer's earlier one had ended.
    pub(super) fn on_indexed_abort(&mut self, header: &BatchHeader) {
        self.apply_facts_up_to(header.base_offset);
        self.commit_before(header.producer_id, header.base_offset);
    }

    pub(super) fn finish(mut self) -> Restored {
        self.apply_facts_up_to(Offset::MAX);
        let undecided = self.open.iter().copied().filter(|id| self.commit_offset(*id, Offset::MAX).is_some());
        Restored { undecided: undecided.collect(), markers: self.written }
    }

    fn apply_facts_up_to(&mut self, last_offset: Offset) {
        while let Some(next) = self.facts.first_entry().filter(|next| *next.key() <= last_offset) {
            let (offset, facts) = next.remove_entry();
            for fact in facts {
                match fact {
                    Fact::Begins(producer_id) => self.commit_before(producer_id, offset),
                    Fact::Open(open) => {
                        for producer_id in &self.open - &open {
                            self.commit_before(producer_id, offset);
                        }
                    }
                    Fact::Aborts(producer_id) => {
                        self.open.remove(&producer_id);
                        if self.lost.iter().any(|lost| lost.contains(&offset)) {
                            self.write(producer_id, TransactionResult::Abort, offset);
                        }
                    }
                }
            }
        }
    }

    /// The producer has no open transaction just before `offset`.
    fn commit_before(&mut self, producer_id: ProducerId, offset: Offset) {
        if self.open.remove(&producer_id)
            && let Some(marker_offset) = self.commit_offset(producer_id, offset)
        {
            self.write(producer_id, TransactionResult::Commit, marker_offset);
        }
    }

    /// The first free lost offset between the producer's last batch and `before`.
    fn commit_offset(&self, producer_id: ProducerId, before: Offset) -> Option<Offset> {
        let after = self.last_batches.get(&producer_id)?.next_offset();
        let mut offsets = self.lost.iter().flat_map(|lost| lost.start.max(after)..lost.end.min(before));
        offsets.find(|offset| !self.aborts.contains(offset) && !self.written.contains_key(offset))
    }

    fn write(&mut self, producer_id: ProducerId, result: TransactionResult, offset: Offset) {
        let last_batch = self.last_batches.get(&producer_id);
        let (epoch, timestamp) = last_batch.map_or((0, NO_TIMESTAMP), |last| (last.producer_epoch, last.max_timestamp));
        // The lowest coordinator epoch fences no coordinator.
        let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
        self.written.insert(offset, marker.batch(producer_id, epoch, timestamp));
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::BatchBuilder;

    use super::*;

    fn header(base_offset: Offset, producer_epoch: i16) -> BatchHeader {
        let mut batch = BatchBuilder::new().producer(7, producer_epoch, 0).transactional(true);
        batch.append(0, None, None, []);
        BatchHeader { base_offset, ..BatchHeader::parse(&batch.build().unwrap()).unwrap() }
    }

    #[test]
    fn a_later_producer_epoch_shows_that_a_marker_is_lost() {
        for (epoch, is_marker, is_restored) in [(3, false, false), (4, false, true), (4, true, false), (5, true, true)]
        {
            let mut markers = Markers::new(std::iter::once(1..2));
            markers.on_batch(&header(0, 3), false);
            markers.on_batch(&header(2, epoch), is_marker);

            let commit =
                EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 }.batch(7, 3, 0);
            assert_eq!(markers.finish().markers.get(&1), is_restored.then_some(&commit), "{epoch} {is_marker}");
        }
    }
}
