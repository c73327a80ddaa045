//! Finding a batch by offset, and the end of a segment: index first, then a walk over the headers after it.
//!
//! A search treats the index as a hint: a wrong entry costs a longer scan, but never gives a wrong result. Finding the
//! end of the segment is stricter, because opening a log depends on it: there an index that does not match is
//! `Corrupt`. Source: `LogSegment.translateOffset`, `findOffsetByTimestamp`.

use milena_protocol::compression::Codec;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_LEADER_EPOCH, Offset};

use super::recent::RecentFind;
use super::{BatchPosition, LOG, Segment};
use crate::error::{CorruptFile, ReadError};
use crate::offset_index;
use crate::scan::HeaderScan;

impl Segment {
    /// The first batch that ends at `target` or later, looking only at the first `limit` bytes.
    pub(crate) fn find(&self, target: Offset, limit: u64) -> Result<Option<BatchPosition>, ReadError> {
        let relative = u32::try_from(target.saturating_sub(self.base_offset).max(0)).unwrap_or(u32::MAX);
        let (pending, entries_written) = {
            let state = self.state.lock();
            match state.recent.find(target) {
                RecentFind::At(found) => return Ok(Some(found).filter(|found| found.position < limit)),
                RecentFind::Beyond => return Ok(None),
                RecentFind::Unknown => {}
            }
            (offset_index::lookup_pending(&state.pending_offsets, relative), state.offset_entries_written)
        };

        let start = match pending {
            Some(position) => u64::from(position),
            None if entries_written == 0 => 0,
            None => {
                let (_, entries) = self.offset_index_around(&|entry| entry.relative_offset <= relative)?;
                u64::from(offset_index::lookup(&entries, relative))
            }
        };

        let file = self.log_file()?;
        if start > 0 && start < limit {
            let mut scan = HeaderScan::new(&*file, start, limit);
            // If the entry does not point at a batch, or points too far, scan from the start of the segment instead.
            match scan.next().map_err(|error| error.at(&self.path(LOG))) {
                Ok(Some(first)) if first.1.base_offset <= target => return self.walk(Some(first), scan, target),
                Err(error) if error.would_block() => return Err(error),
                _ => {}
            }
        }
        self.walk(None, HeaderScan::new(&*file, 0, limit), target)
    }

    /// The offset of the first index entry at or after `position`. All batches before `position` have lower offsets.
    pub(crate) fn indexed_offset_from(&self, position: u64) -> Result<Option<Offset>, ReadError> {
        let (pending, may_be_written) = {
            let state = self.state.lock();
            let before = state.pending_offsets.partition_point(|entry| u64::from(entry.position) < position);
            (state.pending_offsets.get(before).copied(), before == 0 && state.offset_entries_written > 0)
        };
        let written = if may_be_written {
            let (_, entries) = self.offset_index_around(&|entry| u64::from(entry.position) < position)?;
            offset_index::first_from(&entries, position)
        } else {
            None
        };
        let Some(entry) = written.or(pending) else { return Ok(None) };

        // A corrupt index may name too low an offset.
        let offset = self.base_offset + i64::from(entry.relative_offset);
        Ok(self.find(offset, self.size())?.filter(|found| found.position >= position).map(|_| offset))
    }

    /// The end of the segment, exclusive, found by walking from the last index entry on.
    ///
    /// One of these batches must end at the entry's offset. It need not be the first: see [`offset_index`].
    ///
    /// # Errors
    /// `Corrupt` if index and .log do not fit together or the .log does not end with a whole batch.
    pub(crate) fn end_offset_from_index(&self) -> Result<Offset, ReadError> {
        let (_, bytes) = self.offset_index_around(&|_| true)?;
        let last =
            offset_index::valid_entries(&bytes).checked_sub(1).and_then(|last| offset_index::entry(&bytes, last));
        let start = last.map_or(0, |entry| u64::from(entry.position));

        let file = self.log_file()?;
        let mut scan = HeaderScan::new(&*file, start, self.size());
        let mut end = None;
        let mut unmatched_offset = last.map(|entry| self.base_offset + i64::from(entry.relative_offset));
        let corrupt =
            |position, reason: &str| CorruptFile { path: self.path(LOG), position, reason: reason.to_owned() };
        while let Some((position, header)) = scan.next().map_err(|error| error.at(&self.path(LOG)))? {
            if header.base_offset < end.unwrap_or(self.base_offset) {
                return Err(corrupt(position, "the batch repeats an earlier offset").into());
            }
            if unmatched_offset == Some(header.last_offset()) {
                unmatched_offset = None;
            }
            end = Some(header.next_offset());
        }

        let end = end.ok_or_else(|| corrupt(start, "there is no batch at the position of the last index entry"))?;
        if unmatched_offset.is_some() {
            return Err(corrupt(start, "the batch does not match its index entry").into());
        }
        Ok(end)
    }

    /// The end of the segment after it was cut at `offset`: after its last batch.
    pub(crate) fn end_offset_by_walking(&self, offset: Offset) -> Result<Offset, ReadError> {
        match self.end_offset_from_index() {
            Ok(end) => Ok(end),
            Err(_) if self.size() == 0 => Ok(self.base_offset.min(offset)),
            Err(error) => Err(error),
        }
    }

    /// The first offset of the batch that holds `offset`, or of the next batch. For a wrapper of magic 0 or 1 it is the
    /// segment's base offset, because the wrapper's first offset is compressed.
    pub(crate) fn base_offset_of_batch(&self, offset: Offset) -> Result<Option<Offset>, ReadError> {
        let Some(found) = self.find(offset, self.size())? else { return Ok(None) };
        Ok(self.header_at(found.position)?.map(|header| {
            let is_wrapper = header.leader_epoch == NO_LEADER_EPOCH && header.attributes.codec() != Ok(Codec::None);
            if is_wrapper { self.base_offset } else { header.base_offset }
        }))
    }

    /// The header of the batch at `position`; `None` at the end of the segment.
    pub(crate) fn header_at(&self, position: u64) -> Result<Option<BatchHeader>, ReadError> {
        let file = self.log_file()?;
        let found = HeaderScan::new(&*file, position, self.size()).next();
        Ok(found.map_err(|error| error.at(&self.path(LOG)))?.map(|(_, header)| header))
    }

    /// Scans for the batch that holds `target`. `first` is a batch that `scan` has already returned.
    fn walk(
        &self,
        first: Option<(u64, BatchHeader)>,
        mut scan: HeaderScan<'_>,
        target: Offset,
    ) -> Result<Option<BatchPosition>, ReadError> {
        let mut next = first;
        loop {
            let found = match next.take() {
                Some(found) => Some(found),
                None => scan.next().map_err(|error| error.at(&self.path(LOG)))?,
            };
            match found {
                Some((position, header)) if header.last_offset() >= target => {
                    let size = header.size_in_bytes() as u64;
                    return Ok(Some(BatchPosition { base_offset: header.base_offset, position, size }));
                }
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }
}
