//! Finds the segment that contains an offset, and the end of each segment.

use std::sync::Arc;

use milena_protocol::types::Offset;

use super::View;
use crate::error::ReadError;
use crate::segment::{Segment, WIDE_GAP};

impl View {
    /// Returns the position in `segments` of the segment that contains `offset`.
    pub(crate) fn segment_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
    }

    /// First offset after a segment.
    pub(crate) fn end_of(&self, index: usize) -> Offset {
        self.segments.get(index + 1).map_or(self.log_end_offset, |next| next.base_offset())
    }

    /// Whether offsets may be missing between this segment and the next one, for example after compaction.
    pub(crate) fn may_end_early(&self, index: usize) -> bool {
        let has_next_end = self.is_end_known || !self.is_active(index + 1);
        let end = self.end_of(index + usize::from(has_next_end));
        let is_wide = |segment: &Arc<Segment>| end - segment.base_offset() >= WIDE_GAP;
        (self.may_have_holes || self.segments.get(index).is_some_and(is_wide)) && !self.precedes_vanished(index)
    }

    pub(super) fn precedes_vanished(&self, index: usize) -> bool {
        let mut vanished = self.vanished.iter().flat_map(|bases| bases.iter());
        vanished.any(|base| *base > self.log_start_offset && self.segment_of(*base) == index)
    }

    /// Whether no segment follows this one.
    pub(crate) fn is_active(&self, index: usize) -> bool {
        index + 1 >= self.segments.len()
    }

    /// Bytes of a segment that belong to this view.
    pub(crate) fn limit(&self, index: usize) -> u64 {
        if index + 1 == self.segments.len() {
            return self.active_bytes;
        }
        self.segments.get(index).map_or(0, |segment| segment.size())
    }

    /// Position in segment number `index` of the first batch that ends at `offset` or later, or the end of the segment.
    pub(super) fn position_in(&self, index: usize, offset: Offset) -> Result<u64, ReadError> {
        let limit = self.limit(index);
        match self.segments.get(index) {
            Some(segment) if offset < self.end_of(index) => {
                Ok(segment.find(offset, limit)?.map_or(limit, |found| found.position))
            }
            _ => Ok(limit),
        }
    }
}
