//! Finds the batches of a segment that can be trusted, also after corruption.
//!
//! No checksum covers a batch's offset, so a batch counts only if the next one does not contradict it. After bad bytes
//! the search goes on byte by byte. It could find a batch inside the value of a record, so the batches that it finds
//! must lead to an index entry or to the end of the file. The bad bytes may also end inside the offset of the next
//! batch, so that batch must fit the one after it.

use std::ops::Range;
use std::sync::Arc;

use milena_protocol::types::Offset;

use super::device::{DeviceFile, OpenedFile};
use super::error::ScrubError;
use super::indexes::Indexes;
use crate::compaction::Pace;
use crate::disk::PIECE_BYTES;
use crate::error::DiskError;
use crate::repair::next_candidate;
use crate::scan::{BatchScan, HeaderScan, ScanError, ScannedBatch};
use crate::segment::{LOG, Segment};
use crate::view::View;

/// Valid batches that follow each other in the file, with ascending offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) bytes: Range<u64>,
    pub(super) offsets: Range<Offset>,
}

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
    is_active: bool,
}

/// The batches from one position up to bad bytes.
#[derive(Default)]
struct Chain {
    runs: Vec<Run>,
    is_indexed: bool,
    bad_position: Option<u64>,
}

impl Survey {
    pub(super) fn new(view: &View, index: usize) -> Result<Survey, DiskError> {
        let (segment, size) = (Arc::clone(&view.segments[index]), view.limit(index));
        Ok(Survey {
            file: OpenedFile::new(&segment, view.is_active(index))?.reader(size),
            size,
            offsets: segment.base_offset()..view.end_of(index).min(segment.base_offset().saturating_add(1 << 31)),
            indexes: Indexes::read(&segment)?,
            splits_at_gaps: false,
            may_end_early: view.may_end_early(index) && !view.is_active(index),
            may_have_holes: view.may_have_holes,
            is_active: view.is_active(index),
            segment,
        })
    }

    /// Whether this run is the true end of the segment, so that no later batch is lost.
    pub(super) fn ends_with(&self, run: &Run) -> bool {
        let may_be_last = self.may_end_early && self.indexes.end_offset() <= run.offsets.end;
        run.bytes.end == self.size && (run.offsets.end >= self.offsets.end || may_be_last)
    }

    /// The runs of the batches that begin in `part`. A batch begins at its start.
    pub(super) fn runs(&self, part: Range<u64>, pace: &mut Pace<'_>) -> Result<Vec<Run>, ScrubError> {
        let (mut runs, mut position, mut is_certain) = (Vec::<Run>::new(), part.start, true);
        while position < part.end {
            let floor = runs.last().map_or(self.offsets.start, |run| run.offsets.end);
            let chain = self.chain(position..part.end, floor, position > part.start, pace)?;
            let is_trusted = is_certain || chain.is_indexed || chain.bad_position.is_none();
            if is_trusted {
                runs.extend(chain.runs);
            }
            let Some(bad) = chain.bad_position else { break };

            (position, is_certain) = match self.position_after(bad).filter(|_| is_trusted) {
                Some(position_after) => (position_after, true),
                None => (next_candidate(&self.file, bad + 1..part.end, &self.offsets).map_err(self.failure())?, false),
            };
        }
        Ok(runs)
    }

    /// Where the next batch begins, if the length of the bad one is right.
    fn position_after(&self, bad: u64) -> Option<u64> {
        let mut headers = HeaderScan::new(&self.file, bad, self.size);
        let (_, header) = headers.next().ok()??;
        let is_followed = headers.next().ok()?.is_none_or(|(_, next)| self.offsets.contains(&next.base_offset));
        is_followed.then_some(bad + header.size_in_bytes() as u64)
    }

    /// Whether the first batch after bad bytes may have had a higher offset. `next` is the offset that follows it, if that is known.
    fn is_moved(&self, batch: &Run, floor: Offset, next: Option<Offset>) -> bool {
        if next == Some(batch.offsets.end) {
            return false;
        }
        // The bad bytes have held at least one offset.
        batch.offsets.start == floor || (!self.may_have_holes && next > Some(batch.offsets.end))
    }

    fn chain(
        &self,
        part: Range<u64>,
        mut floor: Offset,
        mut follows_bad_bytes: bool,
        pace: &mut Pace<'_>,
    ) -> Result<Chain, ScrubError> {
        let mut scan = BatchScan::new(&self.file, self.size).starting_at(part.start, PIECE_BYTES);
        let (mut chain, mut held) = (Chain::default(), None::<(Run, bool)>);
        loop {
            let ScannedBatch { position, header, batch, bytes } = match scan.next() {
                Ok(Some(scanned)) => scanned,
                Ok(None) => break,
                Err(ScanError::Bad { position, .. }) => {
                    chain.bad_position = Some(position);
                    break;
                }
                Err(ScanError::Disk(error)) => return Err(self.failure()(error).into()),
            };
            if !pace(bytes.len()) {
                return Err(ScrubError::Stopped);
            }
            chain.is_indexed |= self.indexes.names(position, &header);
            let run = Run {
                bytes: position..position + bytes.len() as u64,
                offsets: header.base_offset..header.next_offset(),
            };

            // An old message does not tell its first offset.
            let next = batch.is_some().then_some(run.offsets.start);
            if held.is_some() && std::mem::take(&mut follows_bad_bytes) {
                held.take_if(|(before, _)| self.is_moved(before, floor, next));
            }

            // Of two batches that contradict each other, the first is right if it continues the one before it.
            let contradicts = held.as_ref().is_some_and(|(before, _)| run.offsets.start < before.offsets.end);
            let is_misplaced = run.offsets.start < floor || run.offsets.end > self.offsets.end;
            if let Some((before, may_join)) = held.take()
                && (!contradicts || is_misplaced || before.offsets.start == floor)
            {
                floor = before.offsets.end;
                chain.push(before, may_join);
            }
            if position >= part.end {
                break;
            }
            if !contradicts && !is_misplaced {
                let may_join = !self.splits_at_gaps || batch.is_none() || run.offsets.start == floor;
                held = Some((run, may_join));
            }
        }

        if follows_bad_bytes {
            let has_known_end = chain.bad_position.is_none() && !self.is_active && !self.may_end_early;
            held.take_if(|(last, _)| self.is_moved(last, floor, has_known_end.then_some(self.offsets.end)));
        }
        if let Some((last, may_join)) = held {
            chain.push(last, may_join);
        }
        Ok(chain)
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

impl Chain {
    fn push(&mut self, run: Run, may_join: bool) {
        match self.runs.last_mut() {
            Some(last) if may_join && last.bytes.end == run.bytes.start => {
                (last.bytes.end, last.offsets.end) = (run.bytes.end, run.offsets.end);
            }
            _ => self.runs.push(run),
        }
    }
}
