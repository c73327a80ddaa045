//! Finds the valid batches of a corrupt segment.
//!
//! After bad bytes the search goes on byte by byte, because a batch's length may be the corrupt part. The checksum does
//! not cover the base offset, so a batch with a valid checksum must also fit between its neighbours.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use milena_protocol::record_batch::{BatchError, HEADER_BYTES_UP_TO_MAGIC, size_at_start};
use milena_protocol::types::Offset;

use crate::disk::{DiskFile, PIECE_BYTES};
use crate::scan::{BatchScan, ScanError, ScannedBatch};

/// Batches with valid checksums that follow each other in the file and in their offsets.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) bytes: Range<u64>,
    pub(super) offsets: Range<Offset>,
    pub(super) batches: u64,
    pub(super) begins_with_old_message: bool,
}

/// The runs to keep, in order. The segment may hold `offsets`, and is expected to end at `end_offset`.
pub(super) fn sound_runs(
    file: &dyn DiskFile,
    len: u64,
    offsets: Range<Offset>,
    end_offset: Offset,
    is_compacted: bool,
) -> io::Result<Vec<Run>> {
    let found = all_runs(file, 0..len, &offsets)?;

    // Bad bytes may end inside the base offset of the next batch. That batch then stands alone, at a lower offset than it had.
    let mut runs = Vec::<Run>::new();
    for (index, run) in found.iter().enumerate() {
        let (position, floor) = runs.last().map_or((0, offsets.start), |before| (before.bytes.end, before.offsets.end));
        let next = match found.get(index + 1) {
            Some(next) if next.bytes.start == run.bytes.end && !next.begins_with_old_message => {
                Some(next.offsets.start)
            }
            None if run.bytes.end == len => Some(end_offset),
            _ => None,
        };
        let is_unconfirmed = run.bytes.start > position && run.batches == 1 && next != Some(run.offsets.end);
        let is_moved = run.offsets.start == floor || (!is_compacted && next > Some(run.offsets.end));
        if !(is_unconfirmed && is_moved) {
            runs.push(run.clone());
        }
    }

    // If two runs contradict each other, the one that an end of the segment confirms stays, or else the longer one.
    runs.sort_by_key(|run| {
        let begins_segment = run.bytes.start == 0 && run.offsets.start == offsets.start;
        let ends_segment = run.bytes.end == len && run.offsets.end == end_offset;
        Reverse((begins_segment || ends_segment, run.batches))
    });
    let mut kept: BTreeMap<u64, Run> = BTreeMap::new();
    for run in runs {
        let position = run.bytes.start;
        if kept.range(..position).next_back().is_none_or(|(_, before)| before.offsets.end <= run.offsets.start)
            && kept.range(position..).next().is_none_or(|(_, after)| run.offsets.end <= after.offsets.start)
        {
            kept.insert(position, run);
        }
    }
    Ok(kept.into_values().collect())
}

/// Where the batches with valid checksums are in a part of the segment at `base_offset`.
pub(crate) fn sound_ranges(file: &dyn DiskFile, part: Range<u64>, base_offset: Offset) -> io::Result<Vec<Range<u64>>> {
    let offsets = base_offset..base_offset.saturating_add(1 << 31);
    Ok(all_runs(file, part, &offsets)?.into_iter().map(|run| run.bytes).collect())
}

fn all_runs(file: &dyn DiskFile, part: Range<u64>, offsets: &Range<Offset>) -> io::Result<Vec<Run>> {
    let (mut runs, len) = (Vec::<Run>::new(), part.end);
    let mut scan = BatchScan::new(file, len).starting_at(part.start, PIECE_BYTES);
    loop {
        match scan.next() {
            Ok(None) => return Ok(runs),
            Ok(Some(ScannedBatch { position, header, batch, bytes })) => {
                if !offsets.contains(&header.base_offset) || !offsets.contains(&header.last_offset()) {
                    continue;
                }
                let end = position + bytes.len() as u64;
                match runs.last_mut() {
                    Some(run) if run.bytes.end == position && run.offsets.end == header.base_offset => {
                        (run.bytes.end, run.offsets.end) = (end, header.next_offset());
                        run.batches += 1;
                    }
                    _ => runs.push(Run {
                        bytes: position..end,
                        offsets: header.base_offset..header.next_offset(),
                        batches: 1,
                        begins_with_old_message: batch.is_none(),
                    }),
                }
            }
            Err(ScanError::Bad { position, .. }) => {
                let candidate = next_candidate(file, position + 1..len, offsets)?;
                scan = BatchScan::new(file, len).starting_at(candidate, PIECE_BYTES);
            }
            Err(ScanError::Disk(error)) => return Err(error),
        }
    }
}

/// The first position in `range` at which a batch of this segment may begin; the end of the range if there is none.
pub(crate) fn next_candidate(file: &dyn DiskFile, range: Range<u64>, offsets: &Range<Offset>) -> io::Result<u64> {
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
