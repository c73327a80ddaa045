//! Renames segments whose offsets do not fit into 31 bits after their base.
//!
//! Followers of format version 2 named a segment after their log end, however wide the gap before the next batch was. Such a
//! segment gets the name of its first batch. An empty one takes its place, so that the log starts where it did.

use std::collections::BTreeMap;

use milena_protocol::types::Offset;

use super::Loader;
use crate::error::{DiskError, ReadError};
use crate::replay::walk_headers;
use crate::segment::{INDEX, LOG, Segment, SegmentFiles, TIME_INDEX, TRANSACTION_INDEX};

const RELATIVE_MAX: Offset = i32::MAX as Offset;

impl Loader<'_> {
    /// Returns whether a segment was renamed.
    pub(super) fn rename_overflowing_segments(
        &mut self,
        files: &BTreeMap<Offset, SegmentFiles>,
    ) -> Result<bool, DiskError> {
        let mut has_renamed = false;
        let next_bases = files.keys().skip(1).copied().map(Some).chain([None]);
        for ((&base_offset, files), next_base) in files.iter().zip(next_bases) {
            let end_max = next_base.unwrap_or(Offset::MAX);
            if files.log_bytes == 0 || end_max - base_offset <= RELATIVE_MAX {
                continue;
            }

            let segment = Segment::existing(self.location, base_offset, files, self.open.now);
            let is_gap_expected = next_base.is_some() || self.open.may_have_holes();
            match true_base_offset(
                &segment,
                end_max,
                if is_gap_expected { Offset::MAX } else { self.open.recovery_point },
            ) {
                Ok(Some(true_base)) => {
                    self.rename_segment(&segment, true_base)?;
                    has_renamed = true;
                }
                Err(ReadError::Disk(error)) => return Err(error),
                // The rest of the recovery reports corruption.
                Ok(None) | Err(_) => {}
            }
        }
        Ok(has_renamed)
    }

    /// Whether the gap between two neighbours comes from a rename. Such a gap may be narrow.
    ///
    /// It ignores corrupt batches. Recovery truncates them, and the next startup must give the same result without them.
    pub(super) fn was_renamed(&mut self, before: &Segment, segment: &Segment) -> Result<bool, DiskError> {
        if before.size() > 0 {
            return Ok(false);
        }
        let last_offset = self.scan(segment, |_, _| {})?.next_offset - 1;
        Ok(last_offset - before.base_offset() > RELATIVE_MAX)
    }

    /// A crash leaves the .log under one of its names, and a `.txnindex` beside it.
    fn rename_segment(&mut self, segment: &Segment, base_offset: Offset) -> Result<(), DiskError> {
        let disk = self.location.disk();
        if segment.has_transaction_index() {
            let path = self.location.path(base_offset, TRANSACTION_INDEX);
            disk.replace(&path, &segment.transaction_index_bytes()?).map_err(DiskError::new("write", &path))?;
        }
        let from = segment.path(LOG);
        let to = self.location.path(base_offset, LOG);
        disk.rename(&from, &to).map_err(DiskError::new("rename", &from))?;
        self.sync_dir()?;

        for suffix in [INDEX, TIME_INDEX, TRANSACTION_INDEX] {
            self.remove(&format!("{:020}{suffix}", segment.base_offset()))?;
        }
        Segment::create(self.location, segment.base_offset(), self.open.now)?;
        self.sync_dir()
    }
}

/// The offset of the first batch, if the segment overflows and would be sound under that name.
///
/// A single batch after a gap looks like a corrupt offset. It is accepted only if it ends at `confirmed` or before.
fn true_base_offset(segment: &Segment, end_max: Offset, confirmed: Offset) -> Result<Option<Offset>, ReadError> {
    let Some(first) = segment.header_at(0)?.filter(|first| first.base_offset > segment.base_offset()) else {
        return Ok(None);
    };
    if segment.find(segment.base_offset().saturating_add(RELATIVE_MAX + 1), segment.size())?.is_none() {
        return Ok(None);
    }

    let mut end = first.base_offset;
    let mut is_ordered = true;
    let mut overflowing = 0;
    walk_headers(segment, 0, |_, header| {
        is_ordered &= header.base_offset >= end;
        end = header.next_offset();
        overflowing += usize::from(header.last_offset().saturating_sub(segment.base_offset()) > RELATIVE_MAX);
        Ok(())
    })?;
    let fits = is_ordered && end <= end_max && end - 1 - first.base_offset <= RELATIVE_MAX;
    Ok((fits && (overflowing > 1 || end <= confirmed)).then_some(first.base_offset))
}
