//! Checks the offsets of a planned read. A reader that loads the bytes from the device checks them before they are
//! sent.
//!
//! A batch's offset lies outside its checksum. Any log may have gaps, since a follower copies those of a compacted leader. A
//! corrupt offset is found all the same: in a log without gaps it overlaps the batch before or the batch after.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::file_range::FileRange;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, Timestamp};

use crate::error::ReadError;
use crate::log_file::LogFile;
use crate::scan::HeaderScan;
use crate::segment::{LOG, Segment};

/// Checks the offsets of the batches in one range of a segment.
#[derive(Clone, Debug)]
pub struct RangeCheck {
    pub(super) segment: Arc<Segment>,
    file: Arc<LogFile>,
    from: u64,
    pub(super) to: u64,
    /// The next batch holds this offset or a later one.
    next_offset: Offset,
    /// Where the next batch begins.
    next_position: u64,
    /// Whether a gap lies before the last batch.
    follows_gap: bool,
    /// First offset of the next segment, or the log end.
    pub(super) end_offset: Offset,
}

impl RangeCheck {
    /// For the bytes `from..to`, which are read from the offset `start` on.
    pub(super) fn new(
        segment: &Arc<Segment>,
        file: &Arc<LogFile>,
        from: u64,
        to: u64,
        start: Offset,
        end_offset: Offset,
    ) -> Self {
        Self {
            segment: Arc::clone(segment),
            file: Arc::clone(file),
            from,
            to,
            next_offset: start,
            next_position: from,
            follows_gap: false,
            end_offset,
        }
    }

    /// Whether these bytes were appended moments ago.
    pub fn is_just_written(&self, now: Timestamp) -> bool {
        self.segment.written().is_some_and(|written| written.is_just_written(self.from, now))
    }

    /// The first `len` bytes, if memory has a copy. For a reader at the end of the log: the next small appends are copied for it.
    pub fn copy(&self, len: usize) -> Option<Bytes> {
        self.segment.copy_of(self.from, len)
    }

    /// Whether this process wrote or verified the first `len` bytes, and they have stayed in the page cache since.
    pub fn is_warm(&self, len: usize) -> bool {
        self.file.note_read(self.from, len)
    }

    /// The first `len` bytes, for a caller that knows that they are warm. Reads of the range do not check the page
    /// cache again.
    pub fn warm_range(&self, len: usize) -> FileRange {
        FileRange { source: self.file.plain(), position: self.from, len }
    }

    /// The last whole batch among the first `len` bytes, and the bytes up to its end. Call it only when they are warm.
    pub fn last_whole_batch(&self, len: usize) -> Option<(BatchHeader, usize)> {
        let file = self.file.plain();
        let mut scan = HeaderScan::new(&*file, self.from, self.from + len as u64);
        let (position, header) = std::iter::from_fn(|| scan.next().ok()?).last()?;
        Some((header, (position - self.from) as usize + header.size_in_bytes()))
    }

    /// As [`RangeCheck::warm_range`], for a caller that reads them from the device. The kernel may read ahead,
    /// so the rest of the segment is no longer verified.
    pub fn cold_range(&self, len: usize) -> FileRange {
        self.segment.forget_verified(self.from);
        self.warm_range(len)
    }

    /// Whether a batch's offsets follow those of the previous batch. Call it for each batch in order, and then
    /// [`RangeCheck::ends_in_place`].
    pub fn follows(&mut self, header: &BatchHeader) -> bool {
        let lowest = if self.next_position == self.from { header.last_offset() } else { header.base_offset };
        self.follows_gap = header.base_offset > self.next_offset;
        self.advance(lowest, header.next_offset(), header.size_in_bytes())
            && header.base_offset >= self.segment.base_offset()
    }

    /// The same for a message of magic 0 or 1, which knows only the last offset in it.
    pub fn follows_message(&mut self, last_offset: Offset, size: usize) -> bool {
        self.follows_gap = false;
        self.advance(last_offset, last_offset.saturating_add(1), size)
    }

    fn advance(&mut self, lowest: Offset, next_offset: Offset, size: usize) -> bool {
        let is_in_order = lowest >= self.next_offset && next_offset <= self.end_offset;
        self.next_offset = next_offset;
        self.next_position += size as u64;
        is_in_order
    }

    /// Whether the last batch does not overlap the batch after the range. Reads that batch's header only if a gap
    /// precedes the last batch.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn ends_in_place(&self) -> Result<bool, ReadError> {
        let next = if self.follows_gap { self.segment.header_at(self.next_position)? } else { None };
        Ok(next.is_none_or(|next| next.base_offset >= self.next_offset))
    }

    /// Marks the batches from the start of the range up to `end` as verified. They are checked again only after they
    /// are read from the device again.
    pub fn verified_up_to(&self, end: u64) {
        self.segment.mark_verified(self.from, end.min(self.to));
    }

    /// The path of the file, for error messages.
    pub fn path(&self) -> PathBuf {
        self.segment.path(LOG)
    }
}
