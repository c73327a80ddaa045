//! Builds the segments that replace a corrupt one, from its own valid batches and from batches of other replicas.
//!
//! ```text
//! plan      which bytes stay, and which offsets are wanted
//! advance   copies what stays, up to the next wanted offsets        \ in turns, into .cleaned files
//! fill      adds a piece of another replica                         /
//! finish    makes .txnindex, syncs, and quarantines the bad bytes
//! ```
//!
//! The log does not change before [`Log::repair`](crate::Log::repair). No valid batch is dropped, unless the operator
//! has chosen another replica. A compacted log takes no batches of other replicas, so only its indexes can be repaired.
//! The caller must pause the cleaner, which uses the same file names.

mod aborts;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_LEADER_EPOCH, Offset, Timestamp, TopicPartition};

use super::error::ScrubError;
use super::source::{Piece, Wanted};
use super::survey::Survey;
use crate::compaction::Pace;
use crate::disk::{DiskFile as _, PIECE_BYTES};
use crate::error::DiskError;
use crate::log_config::LogConfig;
use crate::quarantine::{Content, Quarantine};
use crate::repair::{Run, empty_batch};
use crate::scan::headers;
use crate::segment::{Segment, SegmentFiles, WIDE_GAP};
use crate::validate::check_replicated;
use crate::view::{Cuts, LogReader, View};
pub(crate) use aborts::Aborts;

/// Batches are written in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// The part of a log to repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Aim {
    /// The bad bytes, the missing end and the indexes of the segment that holds this offset.
    Corruption(Offset),
    /// Like `Corruption`, for a log that failed to load at startup. The second offset is its recovery point; corruption
    /// after it is a torn tail.
    Refused(Offset, Offset),
    /// Also the gaps in the segment that holds this offset, as far as another replica has batches there.
    Gaps(Offset),
    /// These offsets of one segment, which [`crate::repair`] has removed. Its batches in their place are quarantined.
    Refill(Range<Offset>),
    /// All batches of the segments that hold these offsets. The old ones are quarantined.
    Replace(Range<Offset>),
    /// The [lost](LogReader::lost_from) batches from this offset up to the first segment.
    Head(Offset),
}

#[derive(Debug)]
enum Step {
    Keep(Run),
    /// Offsets in the place of bad or missing bytes.
    Lost(Range<Offset>),
    /// Offsets that the segment may never have had.
    Gap(Range<Offset>),
    /// The rest of an empty batch whose first offsets are copied back.
    Empty(Range<Offset>),
}

/// The result of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairSummary {
    /// The offsets of the replaced segments.
    pub offsets: Range<Offset>,
    /// The bytes that came from other replicas.
    pub copied_bytes: u64,
    /// The bytes that were quarantined.
    pub quarantined_bytes: u64,
}

/// A repair in progress. Pass it to a log, or call [`SegmentRepair::abandon`].
#[derive(Debug)]
pub struct SegmentRepair {
    aim: Aim,
    view: View,
    config: Arc<LogConfig>,
    now: Timestamp,
    /// The numbers of the old segments in the view.
    replaced: Range<usize>,
    /// Of the first old segment.
    survey: Survey,
    bad_bytes: Vec<Range<u64>>,
    steps: VecDeque<Step>,
    unwritten: Vec<u8>,
    /// The end of the batches so far.
    next_offset: Offset,
    summary: RepairSummary,
    /// Below this offset the new segments may lack batches, because their records are deleted.
    deleted_end: Offset,
    pub(crate) cuts: Cuts,
    pub(crate) new: Vec<Arc<Segment>>,
    pub(crate) aborts: Aborts,
}

impl SegmentRepair {
    /// Reads the corrupt segment. It must be closed, unless the log is not open.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn plan(
        reader: &LogReader,
        aim: Aim,
        config: Arc<LogConfig>,
        now: Timestamp,
        pace: &mut Pace<'_>,
    ) -> Result<Self, ScrubError> {
        let (cuts, mut view) = (reader.cuts(), reader.view());
        let Range { start, end } = aim.offsets();
        if aim == Aim::Head(start) {
            if view.lost_from.is_none_or(|from| !(from..view.log_start_offset).contains(&start)) {
                return Err(ScrubError::Changed);
            }
            // A segment without files stands for the lost ones.
            let lost = Segment::existing(view.segments[0].location(), start, &SegmentFiles::default(), now);
            view.segments = std::iter::once(Arc::new(lost)).chain(view.segments.iter().cloned()).collect();
            view.log_start_offset = start;
        }
        let replaced = view.segment_of(start)..view.segment_of(end - 1) + 1;
        let offsets = view.segments[replaced.start].base_offset()..view.end_of(replaced.end - 1);
        if end <= offsets.start || (view.is_active(replaced.end - 1) && !matches!(aim, Aim::Refused(..))) {
            return Err(ScrubError::Changed);
        }

        let mut survey = Survey::new(&view, replaced.start)?;
        survey.splits_at_gaps = matches!(aim, Aim::Gaps(_) | Aim::Refill(_));
        let (steps, bad_bytes) = match &aim {
            Aim::Replace(_) | Aim::Head(_) => (VecDeque::from([Step::Lost(offsets.clone())]), Vec::new()),
            Aim::Refused(_, recovery_point) => steps(&survey, survey.runs(0..survey.size, pace)?, *recovery_point),
            // Another repair may have split the segment.
            Aim::Refill(_) if replaced.len() > 1 => return Err(ScrubError::Changed),
            Aim::Refill(removed) => {
                let (runs, empty) = survey.runs_without(removed, pace)?;
                let (all, bad_bytes) = steps(&survey, runs, Offset::MAX);
                (keep_empty(all, &empty), bad_bytes)
            }
            Aim::Corruption(_) | Aim::Gaps(_) => steps(&survey, survey.runs(0..survey.size, pace)?, Offset::MAX),
        };
        Ok(SegmentRepair {
            aim,
            deleted_end: view.log_start_offset,
            view,
            config,
            now,
            replaced,
            survey,
            bad_bytes,
            steps,
            unwritten: Vec::new(),
            next_offset: offsets.start,
            summary: RepairSummary { offsets, ..RepairSummary::default() },
            cuts,
            new: Vec::new(),
            aborts: Aborts::default(),
        })
    }

    /// The result so far.
    pub fn summary(&self) -> &RepairSummary {
        &self.summary
    }

    /// Whether the log lacks batches that it should have. Otherwise the segment is only written again, with new indexes.
    pub fn needs_source(&self) -> bool {
        let is_needed = |offsets: &Range<Offset>| offsets.start.max(self.view.log_start_offset) < offsets.end;
        self.steps.iter().any(|step| matches!(step, Step::Lost(offsets) if is_needed(offsets)))
    }

    /// Copies this replica's intact batches up to the next missing offsets, and returns those offsets. `None` at the
    /// end.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn advance(&mut self, pace: &mut Pace<'_>) -> Result<Option<Wanted>, ScrubError> {
        while let Some(step) = self.steps.front_mut() {
            match step {
                Step::Keep(run) => {
                    let run = run.clone();
                    self.keep(run, pace)?;
                }
                Step::Empty(offsets) => {
                    let offsets = offsets.clone();
                    let epoch = self.view.leader_epochs.epoch_for_offset(offsets.start).unwrap_or(NO_LEADER_EPOCH);
                    self.add(&empty_batch(offsets, epoch))?;
                }
                Step::Lost(offsets) | Step::Gap(offsets) => {
                    offsets.start = offsets.start.max(self.view.log_start_offset);
                    if offsets.start < offsets.end {
                        let offsets = offsets.clone();
                        let is_forced = matches!(self.aim, Aim::Replace(_));
                        return Ok(Some(Wanted { is_forced, ..Wanted::of(&self.view, offsets) }));
                    }
                }
            }
            self.steps.pop_front();
        }
        Ok(None)
    }

    fn keep(&mut self, mut rest: Run, pace: &mut Pace<'_>) -> Result<(), ScrubError> {
        while !rest.bytes.is_empty() {
            let mut batches = Vec::new();
            self.survey.read(&rest, |scanned| {
                batches.extend_from_slice(scanned.bytes);
                Ok(batches.len() < WRITE_BYTES)
            })?;
            rest.bytes.start += batches.len() as u64;
            self.add(&batches)?;
            if !pace(batches.len()) {
                return Err(ScrubError::Stopped);
            }
        }
        Ok(())
    }

    /// Adds another replica's batches for the offsets that [`SegmentRepair::advance`] has returned.
    ///
    /// # Errors
    /// `Unfit` if the piece has other batches than were wanted; disk errors.
    pub fn fill(&mut self, piece: &Piece) -> Result<(), ScrubError> {
        let Some(Step::Lost(offsets) | Step::Gap(offsets)) = self.steps.front_mut() else { return Ok(()) };
        let unfit = |reason: &dyn std::fmt::Display| {
            ScrubError::Unfit(format!("the batches copied from another replica do not fit into the log: {reason}"))
        };
        if self.view.may_have_holes {
            return Err(unfit(&"the log is compacted"));
        }
        let (headers, whole_bytes) = check_replicated(&piece.batches).map_err(|error| unfit(&error))?;
        // The log may have begun inside a batch.
        if let (Aim::Head(_), Some(first), None) = (&self.aim, headers.first(), self.new.last())
            && (first.base_offset..first.next_offset()).contains(&self.next_offset)
        {
            self.next_offset = first.base_offset;
            self.new.push(Arc::new(Segment::create_cleaned(
                self.survey.segment.location(),
                first.base_offset,
                self.now,
            )?));
        }
        let is_within =
            |header: &BatchHeader| header.base_offset >= self.next_offset && header.next_offset() <= piece.end_offset;
        if whole_bytes < piece.batches.len() || piece.end_offset > offsets.end || !headers.iter().all(is_within) {
            return Err(unfit(&format_args!(
                "the batches do not match the requested offsets {} to {}",
                offsets.start,
                offsets.end - 1
            )));
        }

        offsets.start = offsets.start.max(piece.end_offset);
        if headers.is_empty() {
            self.deleted_end = self.deleted_end.max(piece.end_offset);
        }
        self.summary.copied_bytes += piece.batches.len() as u64;
        self.add(&piece.batches)
    }

    /// Skips the offsets that [`SegmentRepair::advance`] has returned, because no replica has them. Returns false if
    /// they are required.
    pub fn pass_over(&mut self) -> bool {
        self.steps.pop_front_if(|step| matches!(step, Step::Gap(_))).is_some()
    }

    fn add(&mut self, mut batches: &[u8]) -> Result<(), ScrubError> {
        for header in headers(batches) {
            let batch;
            (batch, batches) = batches.split_at(header.size_in_bytes());

            // A segment may be larger than `segment.bytes` already. A new one begins where the last batch ends, so no hole appears.
            let bytes_max = self.survey.size.max(self.config.segment_bytes.max(0) as u64).min(i32::MAX as u64);
            let segment = self.last_new()?;
            let size = segment.size() + self.unwritten.len() as u64;
            let is_far = i32::try_from(header.last_offset() - segment.base_offset()).is_err();
            if is_far || (size > 0 && size + batch.len() as u64 > bytes_max) {
                self.write()?;
                let is_wide = header.last_offset() - self.next_offset >= WIDE_GAP;
                self.begin_segment(if is_wide { header.base_offset } else { self.next_offset })?;
            }
            self.unwritten.extend_from_slice(batch);
            self.next_offset = header.next_offset();
        }
        Ok(self.write()?)
    }

    fn last_new(&mut self) -> Result<Arc<Segment>, DiskError> {
        match self.new.last() {
            Some(last) => Ok(Arc::clone(last)),
            None => self.begin_segment(self.summary.offsets.start),
        }
    }

    fn begin_segment(&mut self, base_offset: Offset) -> Result<Arc<Segment>, DiskError> {
        let segment = Arc::new(Segment::create_cleaned(self.survey.segment.location(), base_offset, self.now)?);
        self.new.push(Arc::clone(&segment));
        Ok(segment)
    }

    fn write(&mut self) -> Result<(), DiskError> {
        let segment = self.last_new()?;
        segment.append_in_pieces(&self.unwritten, PIECE_BYTES, self.config.index_interval_bytes)?;
        self.unwritten.clear();
        segment.write_indexes_if_many()
    }

    /// Completes the new segments, and quarantines the old bytes that they do not contain. `reader` must be the one
    /// given to [`SegmentRepair::plan`].
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn finish(&mut self, reader: &LogReader, partition: &TopicPartition) -> Result<(), ScrubError> {
        // The source lacks these offsets too. A hole after the segment would count as corruption.
        let (last, rest) = (self.replaced.end - 1, self.next_offset..self.summary.offsets.end);
        let may_be_torn = matches!(self.aim, Aim::Refused(_, recovery_point) if recovery_point < rest.end);
        if !rest.is_empty() && !may_be_torn && !self.view.may_end_early(last) && !self.view.is_active(last) {
            let epoch = self.view.leader_epochs.epoch_for_offset(rest.start).unwrap_or(NO_LEADER_EPOCH);
            self.add(&empty_batch(rest, epoch))?;
        }
        self.write()?;

        self.aborts = Aborts::find(reader, &self.new, &self.summary.offsets, self.deleted_end)?;
        let modified = self.view.segments[last].last_modified().unwrap_or(self.now);
        for segment in &self.new {
            segment.seal()?;
            segment.set_last_modified(modified)?;
            segment.sync(true)?;
        }
        if reader.was_cut_since(self.cuts) {
            return Err(ScrubError::Changed);
        }

        let dir = self.survey.segment.location().dir();
        let quarantine = Quarantine { dir: &dir, partition, now: self.now };
        for index in self.replaced.clone() {
            let old = Survey::new(&self.view, index)?;
            let len = old.file.len().map_err(old.failure())?;
            let (ranges, content) = match self.aim {
                Aim::Replace(_) => (std::iter::once(0..len).collect(), Content::Batches),
                _ => (
                    self.bad_bytes.iter().map(|bad| bad.start.min(len)..bad.end.min(len)).collect::<Vec<_>>(),
                    Content::BadBytes,
                ),
            };
            let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
            if bytes > 0 {
                quarantine.copy_from(&old.segment, &old.file, &ranges, content)?;
                self.summary.quarantined_bytes += bytes;
            }
        }
        Ok(())
    }

    /// For a log that is not open: its next opening exchanges the segments.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn leave_for_start(&self) -> Result<(), DiskError> {
        self.aborts.note_later(&self.view.segments)?;
        Segment::all_to_swap(&self.new)?;
        self.survey.segment.sync_dir()
    }

    /// Removes the new segments, unless a log has begun to swap them in. The next startup removes any leftover files.
    pub fn abandon(&self) {
        _ = Segment::remove_all_cleaned(&self.new);
    }

    /// The segments that it replaces. The head of a log replaces none.
    pub(crate) fn old(&self) -> &[Arc<Segment>] {
        if matches!(self.aim, Aim::Head(_)) { &[] } else { &self.view.segments[self.replaced.clone()] }
    }
}

impl Aim {
    /// Offsets in the segments that it replaces.
    pub fn offsets(&self) -> Range<Offset> {
        match self {
            Aim::Corruption(offset) | Aim::Refused(offset, _) | Aim::Gaps(offset) | Aim::Head(offset) => {
                *offset..offset.saturating_add(1)
            }
            Aim::Replace(offsets) | Aim::Refill(offsets) => {
                offsets.start..offsets.end.max(offsets.start.saturating_add(1))
            }
        }
    }
}

/// Plans the steps for the runs of a segment, and returns them with its bad bytes. After corruption at or above
/// `torn_from`, no batch is kept or requested.
fn steps(survey: &Survey, runs: Vec<Run>, torn_from: Offset) -> (VecDeque<Step>, Vec<Range<u64>>) {
    let (mut steps, mut bad_bytes) = (VecDeque::new(), Vec::new());
    let mut last = Run::empty(0, survey.offsets.start);
    for run in runs {
        let (bytes, offsets) = (last.bytes.end..run.bytes.start, last.offsets.end..run.offsets.start);
        if !bytes.is_empty() {
            if offsets.start >= torn_from {
                break;
            }
            bad_bytes.push(bytes);
            steps.push_back(Step::Lost(offsets));
        } else if survey.splits_at_gaps {
            steps.push_back(Step::Gap(offsets));
        }
        steps.push_back(Step::Keep(run.clone()));
        last = run;
    }

    if !survey.ends_with(&last) {
        bad_bytes.push(last.bytes.end..survey.size);
        steps.push_back(Step::Lost(last.offsets.end..survey.offsets.end.min(torn_from)));
    }
    (steps, bad_bytes)
}

/// Changes the steps so that the `empty` offsets get an empty batch, and are not requested.
fn keep_empty(old: VecDeque<Step>, empty: &Range<Offset>) -> VecDeque<Step> {
    let mut new = VecDeque::new();
    for step in old {
        match step {
            Step::Lost(lost) if !empty.is_empty() && lost.contains(&empty.start) => {
                new.push_back(Step::Lost(lost.start..empty.start));
                new.push_back(Step::Empty(empty.clone()));
                new.push_back(Step::Lost(empty.end..lost.end));
            }
            other => new.push_back(other),
        }
    }
    new
}
