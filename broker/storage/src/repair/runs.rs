//! Decides which batches of a corrupt segment can be trusted. Every repair uses these rules, with or without a broker.
//!
//! No checksum covers a batch's length or base offset, and the value of a record may contain a valid batch. So:
//!
//! * After bad bytes, the scan continues where the bad batch's length points, if a header is there. Otherwise it searches
//!   byte by byte, and trusts only batches that lead to an index entry or to the end of the file.
//! * If the index is missing or ends early, batches also count once they are long enough to have had an entry.
//! * A batch's offsets are *confirmed* if they adjoin those of the batch before or after it, or an end of the segment.
//! * Bad bytes may end inside the next base offset. An unconfirmed batch after them is dropped if it seems to have moved.
//! * If the offsets of two batches overlap, only the better confirmed one stays. If neither is confirmed, both are dropped.
//!
//! The memory grows with the number of faults, but not with the gaps of a compacted log.

use std::io;
use std::ops::Range;

use milena_protocol::record_batch::{BatchError, HEADER_BYTES_UP_TO_MAGIC, size_at_start};
use milena_protocol::types::Offset;

use crate::disk::{DiskFile, PIECE_BYTES};
use crate::offset_index;
use crate::scan::{BatchScan, HeaderScan, ScanError, ScannedBatch};

/// The offsets of a segment fit into 31 bits after its base offset.
pub(crate) const SEGMENT_OFFSETS_MAX: Offset = 1 << 31;
/// The default of `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u64 = 4096;

/// Valid batches that follow each other in the file, with ascending offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) bytes: Range<u64>,
    pub(crate) offsets: Range<Offset>,
    /// A message of format 0 or 1 does not tell its first offset.
    pub(crate) begins_with_old_message: bool,
}

impl Run {
    /// A run without batches.
    pub(crate) fn empty(position: u64, offset: Offset) -> Run {
        Run { bytes: position..position, offsets: offset..offset, begins_with_old_message: false }
    }

    pub(crate) fn of(scanned: &ScannedBatch<'_>) -> Run {
        Run {
            bytes: scanned.position..scanned.position + scanned.bytes.len() as u64,
            offsets: scanned.header.base_offset..scanned.header.next_offset(),
            begins_with_old_message: scanned.batch.is_none(),
        }
    }

    /// Adds the batches that follow directly in the file.
    pub(crate) fn join(&mut self, next: &Run) {
        debug_assert!(self.bytes.end == next.bytes.start && self.offsets.end <= next.offsets.start);
        self.bytes.end = next.bytes.end;
        self.offsets.end = next.offsets.end;
    }
}

/// A segment that may be corrupt, and what is known about it.
#[derive(Debug)]
pub(crate) struct Scanner<'a> {
    pub(crate) file: &'a dyn DiskFile,
    pub(crate) size: u64,
    /// The offsets that the segment may hold.
    pub(crate) offsets: Range<Offset>,
    /// The offset at which its last batch is expected to end, exclusive.
    pub(crate) end_offset: Option<Offset>,
    /// The valid entries of its `.index`.
    pub(crate) index: &'a [u8],
    /// Whether compaction may have removed batches.
    pub(crate) may_have_holes: bool,
    /// Whether a gap between two batches ends a run.
    pub(crate) splits_at_gaps: bool,
}

/// How a sequence of valid batches has ended.
enum ChainEnd {
    /// At the end of the file, or at a batch that the visitor has declined.
    Sound,
    /// At bad bytes in this position.
    Bad(u64),
}

impl Scanner<'_> {
    /// The trusted runs of the batches that begin in `part`, and perhaps of one more batch. A batch must begin at the
    /// start of `part`. `pace` gets the size of each batch; if it returns false, the result is `None`.
    pub(crate) fn runs(&self, part: Range<u64>, pace: &mut dyn FnMut(usize) -> bool) -> io::Result<Option<Vec<Run>>> {
        let mut selection = Selection { scanner: self, start: part.start, kept: Vec::new(), held: None, newest: None };
        let mut is_running = true;
        let mut position = part.start;
        let mut is_batch_start = true;
        while position < part.end && is_running {
            let end = if is_batch_start {
                follow(self.file, position..self.size, |scanned| {
                    selection.add(Run::of(scanned), scanned.position < part.end);
                    is_running = pace(scanned.bytes.len());
                    is_running && scanned.position < part.end
                })?
            } else {
                follow(self.file, position..self.size, |scanned| {
                    is_running = pace(scanned.bytes.len());
                    is_running && !self.is_indexed(scanned, position)
                })?
            };

            match end {
                ChainEnd::Sound if is_batch_start => break,
                // These batches are not inside a value, so the next round reads them again, and adds them.
                ChainEnd::Sound => is_batch_start = true,
                ChainEnd::Bad(bad) => {
                    let next = if is_batch_start { self.position_after(bad) } else { None };
                    is_batch_start = next.is_some();
                    position = match next {
                        Some(next) => next,
                        None => next_candidate(self.file, bad + 1..part.end, &self.offsets)?,
                    };
                }
            }
        }
        Ok(is_running.then(|| selection.finish()))
    }

    /// Whether `.index` names this batch. A follower of Kafka indexes several batches at once, with the position of the
    /// first and the offset of the last. The valid batches before this one begin at `chain_start`.
    fn is_indexed(&self, scanned: &ScannedBatch<'_>, chain_start: u64) -> bool {
        let Some(entry) = offset_index::first_from(self.index, scanned.position) else {
            // Without this, two faults would cost all batches between them. A torn write at the end of the log is no
            // such fault, so batches in its value do not count.
            let is_before_end = self.end_offset.is_some_and(|end| scanned.header.next_offset() <= end);
            return is_before_end && scanned.position - chain_start > INDEX_INTERVAL_BYTES;
        };
        let offset = self.offsets.start.saturating_add(entry.relative_offset.into());
        u64::from(entry.position) == scanned.position && scanned.header.base_offset <= offset
    }

    /// Where the next batch begins, if the length of the bad one is right.
    fn position_after(&self, bad: u64) -> Option<u64> {
        let mut headers = HeaderScan::new(self.file, bad, self.size);
        let (_, header) = headers.next().ok()??;
        let is_followed = headers.next().ok()?.is_none_or(|(_, next)| self.offsets.contains(&next.base_offset));
        is_followed.then_some(bad + header.size_in_bytes() as u64)
    }
}

/// Batches without a gap between their bytes or their offsets.
struct Group {
    run: Run,
    confirmation: Confirmation,
    /// False for the batch after the scanned part. Its successor was not read, so it is only a witness.
    is_wanted: bool,
}

/// What shows that the offsets of a group are right. The strongest evidence is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Confirmation {
    Nothing,
    Neighbour,
    EndOfSegment,
}

/// Judges each group by the one before it and the one after it. Pure.
struct Selection<'a> {
    scanner: &'a Scanner<'a>,
    /// The position of the first batch.
    start: u64,
    kept: Vec<Run>,
    /// The group after the kept runs. The next group may still contradict it.
    held: Option<Group>,
    /// The group after that one. It may still grow.
    newest: Option<Group>,
}

impl Selection<'_> {
    fn add(&mut self, batch: Run, is_wanted: bool) {
        let offsets = &self.scanner.offsets;
        if batch.offsets.start < offsets.start || batch.offsets.end > offsets.end {
            return;
        }

        let before = self.newest.as_mut().filter(|it| it.run.bytes.end == batch.bytes.start);
        let next_offset = (before.is_some() && !batch.begins_with_old_message).then_some(batch.offsets.start);
        if let Some(before) = before
            && before.run.offsets.end == batch.offsets.start
        {
            before.run.join(&batch);
            before.confirmation = Confirmation::Neighbour;
            return;
        }
        self.judge_newest(next_offset);
        self.newest = Some(Group { run: batch, confirmation: Confirmation::Nothing, is_wanted });
    }

    /// `next_offset` is the offset directly after the group's bytes, if it is known.
    fn judge_newest(&mut self, next_offset: Option<Offset>) {
        let Some(mut group) = self.newest.take() else { return };
        let scanner = self.scanner;
        let Run { bytes, offsets, .. } = group.run.clone();
        let begins_segment = bytes.start == 0 && offsets.start == scanner.offsets.start;
        let ends_segment = bytes.end == scanner.size && Some(offsets.end) == scanner.end_offset;
        if begins_segment || ends_segment {
            group.confirmation = Confirmation::EndOfSegment;
        }

        let floor = self.kept.last().cloned().unwrap_or_else(|| Run::empty(self.start, scanner.offsets.start));
        let before = self.held.as_ref().map_or(&floor, |held| &held.run);
        let follows_bad_bytes = bytes.start > before.bytes.end;
        // The bad bytes have held at least one offset.
        let leaves_no_offset = offsets.start == before.offsets.end;
        let leaves_hole = !scanner.may_have_holes && next_offset > Some(offsets.end);
        let has_moved =
            group.confirmation == Confirmation::Nothing && follows_bad_bytes && (leaves_no_offset || leaves_hole);
        if has_moved || offsets.start < floor.offsets.end {
            return;
        }

        self.held = match self.held.take() {
            None => Some(group),
            Some(held) if held.run.offsets.end <= offsets.start => {
                self.keep(held.run);
                Some(group)
            }
            Some(held) if group.confirmation > held.confirmation => Some(group),
            Some(held) if held.confirmation > Confirmation::Nothing => Some(held),
            Some(_) => None,
        };
    }

    fn keep(&mut self, run: Run) {
        let may_join = !self.scanner.splits_at_gaps || run.begins_with_old_message;
        match self.kept.last_mut() {
            Some(last) if may_join && last.bytes.end == run.bytes.start => last.join(&run),
            _ => self.kept.push(run),
        }
    }

    fn finish(mut self) -> Vec<Run> {
        let ends_file = self.newest.as_ref().is_some_and(|it| it.run.bytes.end == self.scanner.size);
        self.judge_newest(if ends_file { self.scanner.end_offset } else { None });
        if let Some(held) = self.held.take()
            && held.is_wanted
        {
            self.keep(held.run);
        }
        debug_assert!(self.kept.is_sorted_by(|one, next| one.offsets.end <= next.offsets.start));
        self.kept
    }
}

/// Where the batches with valid checksums are in a part of the segment at `base_offset`, trusted or not.
pub(crate) fn sound_ranges(file: &dyn DiskFile, part: Range<u64>, base_offset: Offset) -> io::Result<Vec<Range<u64>>> {
    let offsets = base_offset..base_offset.saturating_add(SEGMENT_OFFSETS_MAX);
    let mut ranges = Vec::<Range<u64>>::new();
    let mut position = part.start;
    loop {
        let end = follow(file, position..part.end, |scanned| {
            let batch = Run::of(scanned);
            match ranges.last_mut() {
                _ if batch.offsets.start < offsets.start || batch.offsets.end > offsets.end => {}
                Some(last) if last.end == batch.bytes.start => last.end = batch.bytes.end,
                _ => ranges.push(batch.bytes),
            }
            true
        })?;
        let ChainEnd::Bad(bad) = end else { return Ok(ranges) };
        position = next_candidate(file, bad + 1..part.end, &offsets)?;
    }
}

/// Visits the valid batches from the start of `bytes` on, until `visit` returns false.
fn follow(
    file: &dyn DiskFile,
    bytes: Range<u64>,
    mut visit: impl FnMut(&ScannedBatch<'_>) -> bool,
) -> io::Result<ChainEnd> {
    let mut scan = BatchScan::new(file, bytes.end).starting_at(bytes.start, PIECE_BYTES);
    loop {
        match scan.next() {
            Ok(Some(scanned)) if visit(&scanned) => {}
            Ok(_) => return Ok(ChainEnd::Sound),
            Err(ScanError::Bad { position, .. }) => return Ok(ChainEnd::Bad(position)),
            Err(ScanError::Disk(error)) => return Err(error),
        }
    }
}

/// The first position in `range` at which a batch of this segment may begin; the end of the range if there is none.
fn next_candidate(file: &dyn DiskFile, range: Range<u64>, offsets: &Range<Offset>) -> io::Result<u64> {
    let may_begin_batch = |bytes: &[u8]| {
        bytes.first_chunk().is_some_and(|offset| offsets.contains(&Offset::from_be_bytes(*offset)))
            && matches!(size_at_start(bytes), Ok(_) | Err(BatchError::OldMagic { .. }))
    };
    let mut buffer = vec![0; PIECE_BYTES + HEADER_BYTES_UP_TO_MAGIC];
    for position in range.clone().step_by(PIECE_BYTES) {
        let read = file.read_at_most(&mut buffer, position)?;
        if let Some(found) = buffer[..read].windows(HEADER_BYTES_UP_TO_MAGIC).position(may_begin_batch) {
            return Ok(position + found as u64);
        }
    }
    Ok(range.end)
}
