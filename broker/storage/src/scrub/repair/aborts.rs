//! The entries of `.txnindex` that repaired segments need. They come from the batches, since the old file may be lost or wrong.
//!
//! Copied batches may belong to a transaction that this log has never seen in full. Its marker may be in a later
//! segment, whose `.txnindex` then changes too. A hole may also have hidden a marker from the log. The later aborts and
//! snapshots are then rebuilt, up to the first snapshot that agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, ProducerId};

use crate::error::{DiskError, ReadError};
use crate::producer_state::EndTxn;
use crate::replay::{end_txn_of, replay};
use crate::scan::BatchScan;
use crate::scrub::device::OpenedFile;
use crate::scrub::indexes;
use crate::scrub::transactions::OpenTransactions;
use crate::segment::{LOG, SNAPSHOT, Segment, TRANSACTION_INDEX};
use crate::snapshot;
use crate::transaction_index::{self, AbortedTransaction};
use crate::view::LogReader;

/// The effects of repaired segments on the rest of the log.
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    /// The aborts after them that may be missing or wrong.
    later: Vec<AbortedTransaction>,
    /// The snapshots at these offsets were taken without the batches of a hole. An open end includes the
    /// producer state in memory.
    pub(crate) outdated: Range<Offset>,
}

impl Aborts {
    /// Writes `.txnindex` for the `new` segments, which take the place of `offsets`. They may lack markers below `deleted_end`.
    pub(super) fn find(
        reader: &LogReader,
        new: &[Arc<Segment>],
        offsets: &Range<Offset>,
        deleted_end: Offset,
    ) -> Result<Aborts, ReadError> {
        let view = reader.view();
        let (earlier, rest) = view.segments.split_at(view.segment_of(offsets.start));
        let mut transactions = if view.may_have_holes {
            // A snapshot also has transactions of which compaction has left nothing.
            let mut transactions = OpenTransactions::new(BTreeMap::new(), view.stop_offset);
            replay(earlier, 0, offsets.start, |header, marker| transactions.on_batch(header, marker))?;
            transactions
        } else {
            // The snapshot of the first segment says nothing about the offsets before it.
            let is_head = offsets.start < view.segments[0].base_offset();
            let open = if is_head { None } else { open_in(&reader.producers_at(offsets.start)?) }.unwrap_or_default();
            OpenTransactions::new(open, view.stop_offset.filter(|stop_offset| *stop_offset > offsets.start))
        };
        for segment in new {
            let mut aborted = Vec::new();
            replay(std::slice::from_ref(segment), 0, Offset::MAX, |header, marker| {
                aborted.extend(transactions.on_batch(header, marker));
            })?;
            segment.append_aborted_transactions(&aborted)?;
        }

        // A compacted log has taken no batches of other replicas.
        let mut aborts = Aborts::default();
        if view.may_have_holes {
            return Ok(aborts);
        }
        for segment in rest.iter().filter(|segment| segment.base_offset() >= offsets.end) {
            aborts.outdated = offsets.start + 1..segment.base_offset();
            let is_settled = open_in(&indexes::read(segment, SNAPSHOT)?).is_some_and(|known| {
                // Only the snapshot can tell whether a transaction has ended among the deleted records.
                transactions.open.retain(|producer_id, first_offset| {
                    *first_offset >= deleted_end || known.get(producer_id).map(|it| *first_offset = *it).is_some()
                });
                known == transactions.open
            });
            if is_settled {
                return Ok(aborts);
            }
            let mut later = Vec::new();
            match verified_replay(segment, view.log_end_offset, |header, marker| {
                later.extend(transactions.on_batch(header, marker));
            }) {
                // That corrupt segment is repaired later, from the producer snapshot before it. So that snapshot must be current.
                Err(ReadError::Corrupt(_)) => {
                    return Ok(Aborts { outdated: aborts.outdated.start..aborts.outdated.end + 1, ..aborts });
                }
                replayed => replayed?,
            }
            aborts.later.extend(later);
        }
        if transactions.open.values().all(|first_offset| *first_offset >= deleted_end) {
            aborts.outdated = offsets.start + 1..Offset::MAX;
        } else {
            // The log's own state knows the markers among the deleted records.
            aborts.outdated = 0..0;
        }
        Ok(aborts)
    }

    /// Adds the later aborts to the `.txnindex` files of these segments, durably. They are right with the old segments, too.
    pub(crate) fn note_later(&self, segments: &[Arc<Segment>]) -> Result<(), DiskError> {
        let index_of =
            |aborted: &AbortedTransaction| segments.partition_point(|it| it.base_offset() <= aborted.last_offset);
        for index in self.later.iter().map(index_of).collect::<BTreeSet<_>>() {
            let Some(segment) = index.checked_sub(1).and_then(|index| segments.get(index)) else { continue };
            let old = indexes::read(segment, TRANSACTION_INDEX)?;
            let mut entries: BTreeMap<_, _> = transaction_index::entries(&old).map(|it| (it.last_offset, it)).collect();
            entries.extend(self.later.iter().filter(|it| index_of(it) == index).map(|it| (it.last_offset, *it)));

            let (new, path) = (
                entries.values().flat_map(AbortedTransaction::encode).collect::<Vec<u8>>(),
                segment.path(TRANSACTION_INDEX),
            );
            // The rest of a corrupt file stays for the repair of its own segment.
            if new != old && transaction_index::entries(&old).count() == old.len() / transaction_index::ENTRY_BYTES {
                segment.forget_unconfirmed_aborts();
                segment.disk().replace(&path, &new).map_err(DiskError::new("write", &path))?;
                segment.set_transaction_index(true);
            }
        }
        Ok(())
    }
}

/// The first offsets of the open transactions in a snapshot, if it can be read.
fn open_in(snapshot: &[u8]) -> Option<BTreeMap<ProducerId, Offset>> {
    let producers = snapshot::decode(snapshot).ok()?;
    Some(producers.iter().filter_map(|(id, entry)| Some((*id, entry.current_txn_first_offset?))).collect())
}

/// Visits the batches of a segment below `end`. That segment may be corrupt too, so it reads whole batches, not only headers.
fn verified_replay(
    segment: &Segment,
    end: Offset,
    mut visit: impl FnMut(&BatchHeader, Option<EndTxn>),
) -> Result<(), ReadError> {
    let size = segment.size();
    let file = OpenedFile::new(segment, true)?.reader(size);
    let mut scan = BatchScan::new(&file, size);
    while let Some(scanned) = scan.next().map_err(|error| error.at(&segment.path(LOG)))? {
        if scanned.header.base_offset < end {
            visit(&scanned.header, scanned.batch.as_ref().and_then(end_txn_of));
        }
    }
    Ok(())
}
