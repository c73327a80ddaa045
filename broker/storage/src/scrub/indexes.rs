//! Checks the index files of a closed segment against its batches.
//!
//! An index may have fewer entries than Milena writes, so only a wrong entry counts. `.txnindex` must also be complete: without
//! an entry, aborted records count as committed.

use std::io;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::Offset;

use crate::error::DiskError;
use crate::offset_index::{self, OffsetIndexEntry};
use crate::producer_state::EndTxn;
use crate::segment::{INDEX, Segment, TIME_INDEX, TRANSACTION_INDEX};
use crate::time_index;
use crate::transaction_index::{self, AbortedTransaction};

/// The valid entries of `.index` and `.timeindex`.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    base_offset: Offset,
    pub(super) offsets: Vec<u8>,
    times: Vec<u8>,
    /// The suffix of the first file that is wrong.
    flaw: Option<&'static str>,
}

impl Indexes {
    pub(super) fn read(segment: &Segment) -> Result<Indexes, DiskError> {
        let mut flaw = None;
        let mut valid_part = |suffix, valid_bytes: fn(&[u8]) -> usize| -> Result<Vec<u8>, DiskError> {
            let mut bytes = read(segment, suffix)?;
            // A file that Kafka has preallocated ends in zeros.
            if bytes.split_off(valid_bytes(&bytes)).iter().any(|byte| *byte != 0) {
                flaw = Some(suffix);
            }
            Ok(bytes)
        };
        let offsets = valid_part(INDEX, |bytes| offset_index::valid_entries(bytes) * offset_index::ENTRY_BYTES)?;
        let times = valid_part(TIME_INDEX, |bytes| time_index::valid_entries(bytes) * time_index::ENTRY_BYTES)?;
        Ok(Indexes { base_offset: segment.base_offset(), offsets, times, flaw })
    }

    /// A follower of Kafka indexes several batches at once, with the position of the first and the offset of the last.
    fn fits(&self, entry: OffsetIndexEntry, position: u64, header: &BatchHeader) -> bool {
        u64::from(entry.position) == position && header.base_offset <= self.offset(entry.relative_offset)
    }

    /// The segment has had batches up to this offset, exclusive.
    pub(super) fn end_offset(&self) -> Offset {
        let last = |bytes: &[u8], entry_bytes: usize| (bytes.len() / entry_bytes).saturating_sub(1);
        let of_offsets = offset_index::entry(&self.offsets, last(&self.offsets, offset_index::ENTRY_BYTES));
        let of_times = time_index::entry(&self.times, last(&self.times, time_index::ENTRY_BYTES));
        let relative = of_offsets.map(|it| it.relative_offset).max(of_times.map(|it| it.relative_offset));
        relative.map_or(self.base_offset, |relative| self.offset(relative) + 1)
    }

    fn offset(&self, relative_offset: u32) -> Offset {
        self.base_offset + i64::from(relative_offset)
    }
}

/// Sees every batch of a segment in order.
#[derive(Debug)]
pub(super) struct IndexCheck {
    indexes: Indexes,
    /// How many entries of `.index` and of `.timeindex` are checked.
    checked: (usize, usize),
    /// The entries of `.txnindex` that are not checked, the last one first.
    aborted: Vec<AbortedTransaction>,
}

impl IndexCheck {
    pub(super) fn new(segment: &Segment) -> Result<IndexCheck, DiskError> {
        let (mut indexes, bytes) = (Indexes::read(segment)?, read(segment, TRANSACTION_INDEX)?);
        let mut aborted: Vec<_> = transaction_index::entries(&bytes).collect();
        aborted.reverse();
        if aborted.len() < bytes.len() / transaction_index::ENTRY_BYTES {
            indexes.flaw = Some(TRANSACTION_INDEX);
        }
        Ok(IndexCheck { indexes, checked: (0, 0), aborted })
    }

    /// `seen` is the transaction that this batch aborts, according to the batches read so far. An earlier transaction
    /// of its producer has ended at `ended_at`.
    pub(super) fn on_batch(
        &mut self,
        (position, header): (u64, &BatchHeader),
        marker: Option<EndTxn>,
        seen: Option<AbortedTransaction>,
        ended_at: Option<Offset>,
    ) {
        let (indexes, last_offset) = (&mut self.indexes, header.last_offset());
        while let Some(entry) = offset_index::entry(&indexes.offsets, self.checked.0)
            && u64::from(entry.position) <= position
        {
            self.checked.0 += 1;
            if !indexes.fits(entry, position, header) {
                indexes.flaw = Some(INDEX);
            }
        }
        while let Some(entry) = time_index::entry(&indexes.times, self.checked.1)
            && indexes.offset(entry.relative_offset) <= last_offset
        {
            self.checked.1 += 1;
            if entry.timestamp != header.max_timestamp {
                indexes.flaw = Some(TIME_INDEX);
            }
        }

        let is_right = match self.aborted.pop_if(|entry| entry.last_offset <= last_offset) {
            None => seen.is_none(),
            Some(entry) => {
                marker.is_some_and(|marker| !marker.committed)
                    && (entry.producer_id, entry.last_offset) == (header.producer_id, last_offset)
                    && seen.is_none_or(|seen| entry.first_offset <= seen.first_offset)
                    && ended_at < Some(entry.first_offset)
                    && entry.last_stable_offset <= last_offset + 1
            }
        };
        if !is_right {
            indexes.flaw = Some(TRANSACTION_INDEX);
        }
    }

    /// The suffix of a file that is wrong, after the last batch. The segment's batches end at `end_offset`.
    pub(super) fn finish(self, end_offset: Offset) -> Option<&'static str> {
        let Self { indexes, checked, aborted } = self;
        let has_more = offset_index::entry(&indexes.offsets, checked.0).is_some() || indexes.end_offset() > end_offset;
        indexes.flaw.or(has_more.then_some(INDEX)).or((!aborted.is_empty()).then_some(TRANSACTION_INDEX))
    }
}

/// The bytes of a small file of a segment; none if it is missing.
pub(super) fn read(segment: &Segment, suffix: &str) -> Result<Vec<u8>, DiskError> {
    match segment.with_path(suffix, |path| segment.disk().read(path)) {
        (_, Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        (path, read) => read.map_err(DiskError::new("read", &path)),
    }
}
