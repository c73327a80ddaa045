//! Reads a segment of a log from its device, and finds the batches that the [`Scanner`] trusts.

use std::ops::Range;
use std::sync::Arc;

use milena_protocol::types::Offset;

use super::device::{DeviceFile, OpenedFile};
use super::error::ScrubError;
use super::indexes::Indexes;
use crate::compaction::Pace;
use crate::disk::PIECE_BYTES;
use crate::error::DiskError;
use crate::repair::{Run, SEGMENT_OFFSETS_MAX, Scanner};
use crate::scan::{BatchScan, ScannedBatch};
use crate::segment::{LOG, Segment};
use crate::view::View;

/// One segment of a view.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) segment: Arc<Segment>,
    pub(super) file: DeviceFile,
    pub(super) size: u64,
    /// The offsets that it may hold.
    pub(super) offsets: Range<Offset>,
    pub(super) indexes: Indexes,
    /// Whether a gap between two batches ends a run.
    pub(super) splits_at_gaps: bool,
    may_end_early: bool,
    may_have_holes: bool,
    /// Whether its last batch is expected to end with `offsets`.
    has_known_end: bool,
}

impl Survey {
    pub(super) fn new(view: &View, index: usize) -> Result<Survey, DiskError> {
        let (segment, size) = (Arc::clone(&view.segments[index]), view.limit(index));
        let is_active = view.is_active(index);
        let may_end_early = view.may_end_early(index) && !is_active;
        Ok(Survey {
            file: OpenedFile::new(&segment, is_active)?.reader(size),
            size,
            offsets: segment.base_offset()
                ..view.end_of(index).min(segment.base_offset().saturating_add(SEGMENT_OFFSETS_MAX)),
            indexes: Indexes::read(&segment)?,
            splits_at_gaps: false,
            may_end_early,
            may_have_holes: view.may_have_holes,
            has_known_end: if is_active { view.is_end_known } else { view.may_have_holes || !may_end_early },
            segment,
        })
    }

    /// Whether this run is the true end of the segment, so that no later batch is lost.
    pub(super) fn ends_with(&self, run: &Run) -> bool {
        let may_be_last = self.may_end_early && self.indexes.end_offset() <= run.offsets.end;
        run.bytes.end == self.size && (run.offsets.end >= self.offsets.end || may_be_last)
    }

    /// See [`Scanner::runs`].
    pub(super) fn runs(&self, part: Range<u64>, pace: &mut Pace<'_>) -> Result<Vec<Run>, ScrubError> {
        let scanner = Scanner {
            file: &self.file,
            size: self.size,
            offsets: self.offsets.clone(),
            end_offset: self.has_known_end.then_some(self.offsets.end),
            index: &self.indexes.offsets,
            may_have_holes: self.may_have_holes,
            splits_at_gaps: self.splits_at_gaps,
        };
        scanner.runs(part, pace).map_err(self.failure())?.ok_or(ScrubError::Stopped)
    }

    /// The runs of the whole segment, without the batches that end in `removed`. No run spans these offsets.
    ///
    /// An empty batch that reaches beyond `removed` is left out, too. Its further offsets are returned with the runs.
    pub(super) fn runs_without(
        &self,
        removed: &Range<Offset>,
        pace: &mut Pace<'_>,
    ) -> Result<(Vec<Run>, Range<Offset>), ScrubError> {
        let mut runs = Vec::new();
        let mut empty = 0..0;
        for run in self.runs(0..self.size, pace)? {
            if run.offsets.end <= removed.start || run.offsets.start >= removed.end {
                runs.push(run);
                continue;
            }

            let mut sides: [Option<Run>; 2] = [None, None];
            self.read(&run, |scanned| {
                let last_offset = scanned.header.last_offset();
                let is_empty = scanned.batch.is_some() && scanned.header.records_count == 0;
                if is_empty && scanned.header.base_offset < removed.end && last_offset >= removed.end {
                    empty = removed.end..scanned.header.next_offset();
                } else if !removed.contains(&last_offset) {
                    match &mut sides[usize::from(last_offset >= removed.end)] {
                        Some(side) => side.join(&Run::of(scanned)),
                        side @ None => *side = Some(Run::of(scanned)),
                    }
                }
                if pace(scanned.bytes.len()) { Ok(true) } else { Err(ScrubError::Stopped) }
            })?;
            runs.extend(sides.into_iter().flatten());
        }
        Ok((runs, empty))
    }

    /// Reads the batches of a run again, until `visit` returns false.
    pub(super) fn read(
        &self,
        run: &Run,
        mut visit: impl FnMut(&ScannedBatch<'_>) -> Result<bool, ScrubError>,
    ) -> Result<(), ScrubError> {
        let mut scan = BatchScan::new(&self.file, run.bytes.end).starting_at(run.bytes.start, PIECE_BYTES);
        while let Some(scanned) = scan.next().map_err(|error| error.at(&self.segment.path(LOG)))?
            && visit(&scanned)?
        {}
        Ok(())
    }

    pub(super) fn failure(&self) -> impl FnOnce(std::io::Error) -> DiskError {
        let path = self.segment.path(LOG);
        move |source| DiskError { operation: "read", path, source }
    }
}
