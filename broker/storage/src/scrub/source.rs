//! Gives another replica the batches of a range, after reading them from the device.
//!
//! A piece ends where this log cannot know its original batches: at corruption, and at a gap unless the log is
//! compacted. So two replicas that are corrupt at different offsets can repair each other.

use std::ops::Range;
use std::path::Path;

use milena_protocol::types::{LeaderEpoch, NO_LEADER_EPOCH, Offset};
use serde::{Deserialize, Serialize};

use super::error::ScrubError;
use super::survey::Survey;
use crate::checkpoint::LEADER_EPOCH_CHECKPOINT;
use crate::compaction::Pace;
use crate::disk::{DiskFile as _, Open};
use crate::error::DiskError;
use crate::offset_index;
use crate::repair::{OLD_INDEX, Run, append_range};
use crate::segment::{INDEX, LOG, SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX};
use crate::view::{LogReader, View};

/// The batches that a replica lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub offsets: Range<Offset>,
    /// Offsets at the end of the range, and their leader epochs in the requesting log. Two logs that agree on one such
    /// pair have the same history up to there.
    pub witnesses: Vec<(Offset, LeaderEpoch)>,
    /// Whether the source sends its batches without comparing leader epochs, and skips its own gaps.
    pub is_forced: bool,
}

impl Wanted {
    pub(super) fn of(view: &View, offsets: Range<Offset>) -> Wanted {
        let epoch_at = |offset| (offset, view.leader_epochs.epoch_for_offset(offset).unwrap_or(NO_LEADER_EPOCH));
        // The epoch of an offset in a gap may be another one in each log, but a batch follows the range.
        let witnesses = [offsets.end - 1, offsets.end].into_iter().filter(|it| *it < view.log_end_offset);
        Wanted { witnesses: witnesses.map(epoch_at).collect(), offsets, is_forced: false }
    }
}

/// The first batches of a [`Wanted`] range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The log has no other batch from the first wanted offset up to this one. It is that first offset if the log cannot help.
    pub end_offset: Offset,
    /// See [`LogReader::keys_end`].
    pub keys_end: Offset,
    /// Whole batches.
    #[serde(skip)]
    pub batches: Vec<u8>,
}

impl LogReader {
    /// How this log requests `offsets` from a replica with the same history.
    pub fn wanted(&self, offsets: Range<Offset>) -> Wanted {
        Wanted::of(&self.view(), offsets)
    }

    /// About `bytes_max` of the wanted batches. Without leader epochs, only records below `high_watermark` count as the same.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn piece(
        &self,
        wanted: &Wanted,
        high_watermark: Offset,
        bytes_max: usize,
        pace: &mut Pace<'_>,
    ) -> Result<Piece, ScrubError> {
        let (cuts, view, Range { start, end }) = (self.cuts(), self.view(), wanted.offsets.clone());
        let mut piece = Piece { end_offset: start, keys_end: view.keys_end, batches: Vec::new() };
        let agrees = |(offset, epoch): &(Offset, LeaderEpoch)| match *epoch {
            NO_LEADER_EPOCH => *offset < high_watermark,
            epoch => *offset < view.log_end_offset && view.leader_epochs.epoch_for_offset(*offset) == Some(epoch),
        };
        let index = view.segment_of(start);
        let is_held = (view.segments[index].base_offset()..view.log_end_offset.min(end)).contains(&start);
        if !is_held || !(wanted.is_forced || wanted.witnesses.iter().any(agrees)) {
            return Ok(piece);
        }

        let survey = Survey::new(&view, index)?;
        let Some(run) = survey.run_from(start, bytes_max, pace)? else { return Ok(piece) };
        let (may_have_gaps, mut is_read) = (wanted.is_forced || view.may_have_holes, true);
        survey.read(&run, |scanned| {
            let header = &scanned.header;
            if header.next_offset() <= start {
                return Ok(true);
            }
            // `milena repair` puts empty batches in the place of lost ones.
            let is_gap =
                scanned.batch.is_some() && (header.base_offset > piece.end_offset || header.records_count == 0);
            is_read = (may_have_gaps || !is_gap) && piece.batches.len() < bytes_max;
            if is_read && header.last_offset() >= end {
                (piece.end_offset, is_read) = (header.base_offset.clamp(piece.end_offset, end), false);
            } else if is_read {
                piece.batches.extend_from_slice(scanned.bytes);
                piece.end_offset = header.next_offset();
            }
            Ok(is_read)
        })?;
        if is_read && survey.ends_with(&run) {
            piece.end_offset = view.end_of(index).min(end);
        }
        if self.was_cut_since(cuts) { Err(ScrubError::Changed) } else { Ok(piece) }
    }
}

impl LogReader {
    /// The end of the last valid batch in the last segment. A log that is not open knows its end in no other way.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn sound_end(&self, pace: &mut Pace<'_>) -> Result<Offset, ScrubError> {
        let view = self.view();
        let survey = Survey::new(&view, view.segments.len() - 1)?;
        Ok(survey.runs(0..survey.size, pace)?.last().map_or(survey.offsets.start, |run| run.offsets.end))
    }

    /// The offsets that the corrupt segment at `base_offset` has lost. They are all its offsets if no batch shows which.
    ///
    /// `log_end_offset` bounds the last segment, because a log that is not open does not know its end.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn lost_in_segment(
        &self,
        base_offset: Offset,
        log_end_offset: Offset,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<Range<Offset>>, ScrubError> {
        let view = self.view();
        let survey = Survey::new(&view, view.segment_of(base_offset))?;
        let end = survey.offsets.end.min(log_end_offset);

        let mut lost = Vec::new();
        let mut position = 0;
        let mut offset = survey.offsets.start;
        for run in survey.runs(0..survey.size, pace)? {
            if run.bytes.start > position || survey.splits_at_gaps {
                lost.push(offset..run.offsets.start);
            }
            position = run.bytes.end;
            offset = run.offsets.end;
        }

        // Corrupt bytes at the end of the log had at least one record.
        lost.push(offset..if position < survey.size { end.max(offset + 1) } else { end });
        lost.retain(|offsets| !offsets.is_empty());
        if lost.is_empty() {
            lost.push(survey.offsets.start..end.max(survey.offsets.start + 1));
        }
        Ok(lost)
    }

    /// Copies the files of the log into `dir`. Bytes that the device cannot read become zeros, and a missing segment leaves only an index.
    pub(crate) fn copy_files(&self, dir: &Path, pace: &mut Pace<'_>) -> Result<(), ScrubError> {
        let view = self.view();
        let (disk, home) = (view.segments[0].disk(), view.segments[0].location().dir());
        let listing = disk.read_dir(&home).map_err(DiskError::new("list", &home))?;
        let suffixes = [TIME_INDEX, TRANSACTION_INDEX, SNAPSHOT, LEADER_EPOCH_CHECKPOINT];
        // Recovery can do without any of these.
        for entry in listing.iter().filter(|entry| suffixes.iter().any(|suffix| entry.name.ends_with(suffix))) {
            let (Ok(bytes), path) = (disk.read(&home.join(&entry.name)), dir.join(&entry.name)) else { continue };
            disk.replace_unsynced(&path, &bytes).map_err(DiskError::new("write", &path))?;
        }
        let create = |base_offset: Offset, suffix| {
            let path = dir.join(format!("{base_offset:020}{suffix}"));
            disk.open(&path, Open::Create).map_err(DiskError::new("create", &path))
        };
        for base_offset in view.vanished.iter().flat_map(|it| it.iter()) {
            create(*base_offset, INDEX)?;
        }

        for (index, segment) in view.segments.iter().enumerate() {
            let old = Survey::new(&view, index)?;
            let len = old.file.len().map_err(old.failure())?;
            let is_missing = len == 0 && old.size > 0 && index > 0 && !view.is_active(index);
            let new = create(segment.base_offset(), if is_missing { INDEX } else { LOG })?;
            append_range(&old.file, 0..len, &*new).map_err(DiskError::new("write", dir))?;
            // The index may be wrong, so only the search for valid batches gets it.
            let old_index = create(segment.base_offset(), OLD_INDEX)?;
            old_index.write_all_at(&old.indexes.offsets, 0).map_err(DiskError::new("write", dir))?;
            if !pace(len as usize) {
                return Err(ScrubError::Stopped);
            }
        }
        Ok(())
    }
}

impl Survey {
    /// Finds the run of valid batches that covers `offset`.
    fn run_from(&self, offset: Offset, bytes: usize, pace: &mut Pace<'_>) -> Result<Option<Run>, ScrubError> {
        let before = u32::try_from(offset - self.offsets.start - 1).ok();
        let mut position = before.map_or(0, |before| offset_index::lookup(&self.indexes.offsets, before)).into();
        let mut bytes = bytes.max(1) as u64;
        loop {
            let part = position..self.size.min(position + bytes);
            let mut runs = self.runs(part.clone(), pace)?;
            if self.size == 0 {
                runs.push(Run::empty(0, self.offsets.start));
            }
            match runs.into_iter().find(|run| run.offsets.end > offset || self.ends_with(run)) {
                Some(run) if run.offsets.start <= offset || run.bytes.start == 0 => return Ok(Some(run)),
                // The index may point too far.
                Some(run) if run.bytes.start == position => position = 0,
                None if position >= self.size && position > 0 => position = 0,
                None if part.end < self.size => bytes *= 2,
                _ => return Ok(None),
            }
        }
    }
}
