//! What the bytes of a planned read must be. The reader that takes them from the device compares them before they are sent.
//!
//! A batch's offset lies outside its checksum. Any log may have gaps, since a follower copies those of a compacted leader. A
//! damaged offset is found all the same: in a log without gaps it overlaps the batch before or the batch behind.

use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::Offset;

use crate::error::ReadError;
use crate::segment::{LOG, Segment};

/// Checks the offsets of the batches in one range of a segment.
#[derive(Clone, Debug)]
pub struct RangeCheck {
    pub(super) segment: Arc<Segment>,
    from: u64,
    pub(super) to: u64,
    is_verified: bool,
    /// The next batch holds this offset or a later one.
    next_offset: Offset,
    /// Where the next batch begins.
    next_position: u64,
    /// Whether a gap lies before the last batch.
    has_jumped: bool,
    /// First offset of the next segment, or the log end.
    pub(super) end_offset: Offset,
}

impl RangeCheck {
    /// For the bytes `from..to`, which are read from the offset `start` on.
    pub(super) fn new(segment: &Arc<Segment>, from: u64, to: u64, start: Offset, end_offset: Offset) -> Self {
        Self {
            segment: Arc::clone(segment),
            from,
            to,
            is_verified: segment.is_verified(from, to),
            next_offset: start,
            next_position: from,
            has_jumped: false,
            end_offset,
        }
    }

    /// Whether this process wrote or verified all of these bytes.
    pub fn is_verified(&self) -> bool {
        self.is_verified
    }

    /// Whether a batch may stand where it does. Call it for each batch in order, and then [`RangeCheck::ends_in_place`].
    pub fn follows(&mut self, header: &BatchHeader) -> bool {
        let lowest = if self.next_position == self.from { header.last_offset() } else { header.base_offset };
        self.has_jumped = header.base_offset > self.next_offset;
        self.advance(lowest, header.next_offset(), header.size_in_bytes())
            && header.base_offset >= self.segment.base_offset()
    }

    /// The same for a message of magic 0 or 1, which knows only the last offset in it.
    pub fn follows_message(&mut self, last_offset: Offset, size: usize) -> bool {
        self.has_jumped = false;
        self.advance(last_offset, last_offset.saturating_add(1), size)
    }

    fn advance(&mut self, lowest: Offset, next_offset: Offset, size: usize) -> bool {
        let is_in_place = lowest >= self.next_offset && next_offset <= self.end_offset;
        self.next_offset = next_offset;
        self.next_position += size as u64;
        is_in_place
    }

    /// Whether the last batch leaves room for the one behind the range. Reads its header if a gap makes that doubtful.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn ends_in_place(&self) -> Result<bool, ReadError> {
        let next = if self.has_jumped { self.segment.header_at(self.next_position)? } else { None };
        Ok(next.is_none_or(|next| next.base_offset >= self.next_offset))
    }

    /// Every batch that begins here and ends before `end` is sound. It is checked again only when it comes from the device again.
    pub fn verified_up_to(&self, end: u64) {
        self.segment.mark_verified(self.from, end.min(self.to));
    }

    /// The file, for a message about it.
    pub fn path(&self) -> PathBuf {
        self.segment.path(LOG)
    }
}
