//! Opens a partition directory: recovers from a crash, then reads the log's state.
//!
//! After a clean shutdown, only the batches after the last index entry are read. After any other shutdown, the segments
//! from the one with the recovery point on are read in full: every checksum is verified, the log is truncated at the
//! first bad batch, and the indexes, leader epochs and producer state are rebuilt. The log is never truncated below the
//! recovery point. Those bytes were on stable storage, so a bad batch there means a failing disk, and the log is not
//! opened. Opening is idempotent, so a crash during it is harmless.
//!
//! `cut` quarantines the batches after the corruption, `headers` finds epochs and holes, `leftovers` finishes
//! interrupted operations, `overflow` renames segments that an earlier release misnamed, `rebuild` verifies a segment,
//! and `snapshots` finds the snapshot to load the producer state from. Source: `LogLoader`.
//!
//! An offset gap between segments suggests that a power cut removed a segment's end, so recovery truncates there too.
//! It accepts the gap if the log may have been compacted, or the gap spans at least 2^30 offsets. The broker also
//! accepts gaps in a partition directory that was moved into the log dir by hand after a clean shutdown, because that
//! log may have been compacted. It lists either kind of log in `cleaner-offset-checkpoint`. Gaps in a listed log do not
//! count as corruption, even after `cleanup.policy` changes.
//!
//! Segments below the log start offset are removed. If the whole log ends below that offset, the broker quarantines its
//! segments, and starts an empty log there. As in Kafka, it then discards the producer state. If the cleaner's
//! checkpoint is above the log end offset, the whole log is compacted again.

mod cut;
mod fits;
mod headers;
mod leftovers;
mod overflow;
mod rebuild;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use milena_protocol::types::Offset;
use milena_protocol::{BrokenInvariant, invariant};

use crate::checkpoint::{self, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::disk::DirEntry;
use crate::error::{CorruptFile, DiskError, InconsistentTopicId, ReadError, StorageError};
use crate::leader_epochs::LeaderEpochs;
use crate::open_log::{OpenLog, RecoveryReport};
use crate::producer_state::ProducerState;
use crate::removal::{self, Reason};
use crate::replay::{apply, replay};
use crate::segment::{
    INDEX, LOG, LogLocation, SNAPSHOT, Segment, SegmentFiles, TIME_INDEX, TRANSACTION_INDEX, WIDE_GAP, parse_offset,
};
use crate::transaction_index::AbortedTransaction;

use fits::epochs_match_log;
pub(crate) use headers::is_hole_at;
use headers::{assign_newer, epochs_of, has_hole, unless_corrupt};
use snapshots::snapshot_name;

/// The state of a log as found on disk.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) log_start_offset: Offset,
    /// Where the leader epochs say that the log began, if that is below its start.
    pub(crate) lost_from: Option<Offset>,
    /// The base offsets of the segments that a compacted log has lost.
    pub(crate) vanished: Vec<Offset>,
    pub(crate) log_end_offset: Offset,
    pub(crate) producers: ProducerState,
    /// Offsets of the `.snapshot` files, ascending.
    pub(crate) snapshots: BTreeSet<Offset>,
    pub(crate) leader_epochs: LeaderEpochs,
    /// Whether `leader-epoch-checkpoint` has to be written.
    pub(crate) leader_epochs_changed: bool,
    /// Segments whose bytes may not be on stable storage.
    pub(crate) unsynced: Vec<Arc<Segment>>,
    /// Whether the directory or one of its small files was changed.
    pub(crate) names_changed: bool,
    pub(crate) has_written_topic_id: bool,
    pub(crate) is_marked_synced: bool,
    pub(crate) report: RecoveryReport,
}

pub(crate) fn load(open: &OpenLog, location: &Arc<LogLocation>) -> Result<Loaded, StorageError> {
    let report = RecoveryReport::default();
    let mut loader = Loader {
        open,
        location,
        report,
        vanished: Vec::new(),
        names_changed: false,
        has_written_topic_id: false,
        lacks_snapshots: false,
    };

    loader.create_dir()?;
    let listing = loader.finish_interrupted_work()?;
    loader.check_or_write_topic_id(&listing)?;

    let (mut files, snapshots) = loader.files(&listing)?;
    if loader.rename_overflowing_segments(&files)? {
        files = loader.files(&loader.list()?)?.0;
    }

    loader.load(&files, snapshots, &listing)
}

struct Loader<'a> {
    open: &'a OpenLog,
    location: &'a Arc<LogLocation>,
    report: RecoveryReport,
    vanished: Vec<Offset>,
    names_changed: bool,
    has_written_topic_id: bool,
    /// A snapshot could not be written because the disk is full.
    lacks_snapshots: bool,
}

impl Loader<'_> {
    fn create_dir(&mut self) -> Result<(), DiskError> {
        let dir = &self.open.dir;
        match self.location.disk().metadata(dir) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.names_changed = true;
                self.location.disk().create_dir_all(dir).map_err(DiskError::new("create", dir))
            }
            Err(error) => Err(DiskError::new("inspect", dir)(error)),
        }
    }

    fn list(&self) -> Result<Vec<DirEntry>, DiskError> {
        let dir = &self.open.dir;
        self.location.disk().read_dir(dir).map_err(DiskError::new("list", dir))
    }

    /// Removes a file that holds no batches.
    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.remove_for(name, Reason::NoRecords)
    }

    fn remove_for(&mut self, name: &str, reason: Reason) -> Result<(), DiskError> {
        self.names_changed = true;
        let path = self.open.dir.join(name);
        removal::remove_file(self.location.disk(), &path, reason).map_err(DiskError::new("remove", &path))
    }

    fn check_or_write_topic_id(&mut self, listing: &[DirEntry]) -> Result<(), StorageError> {
        let Some(expected) = self.open.topic_id else { return Ok(()) };
        let path = self.open.dir.join(PARTITION_METADATA);
        if listing.iter().any(|entry| entry.name == PARTITION_METADATA) {
            let bytes = self.location.disk().read(&path).map_err(DiskError::new("read", &path))?;
            match checkpoint::decode_partition_metadata(&bytes) {
                Ok(found) if found == expected => return Ok(()),
                Ok(found) => return Err(InconsistentTopicId { expected, found }.into()),
                // The file was torn by a power cut when the directory was created.
                Err(_) => {}
            }
        }

        self.names_changed = true;
        self.has_written_topic_id = true;
        let bytes = checkpoint::encode_partition_metadata(expected);
        self.location.disk().replace_unsynced(&path, &bytes).map_err(DiskError::new("write", &path))?;
        Ok(())
    }

    fn files(&mut self, listing: &[DirEntry]) -> Result<(BTreeMap<Offset, SegmentFiles>, BTreeSet<Offset>), DiskError> {
        let mut files: BTreeMap<Offset, SegmentFiles> = BTreeMap::new();
        let mut snapshots = BTreeSet::new();
        for entry in listing {
            if let Some(base) = entry.name.strip_suffix(LOG).and_then(parse_offset) {
                files.entry(base).or_default().log_bytes = entry.len;
            } else if let Some(offset) = entry.name.strip_suffix(SNAPSHOT).and_then(parse_offset) {
                snapshots.insert(offset);
            }
        }

        let mut orphans = Vec::new();
        for entry in listing {
            for suffix in [INDEX, TIME_INDEX, TRANSACTION_INDEX] {
                let Some(base) = entry.name.strip_suffix(suffix).and_then(parse_offset) else { continue };
                match (files.get_mut(&base), suffix) {
                    (Some(files), INDEX) => files.offset_index_bytes = Some(entry.len),
                    (Some(files), TIME_INDEX) => files.time_index_bytes = Some(entry.len),
                    (Some(files), _) => files.has_transaction_index = true,
                    (None, _) => orphans.push((base, &entry.name)),
                }
            }
        }

        self.vanished.clear();
        for (base_offset, name) in orphans {
            if self.has_vanished(base_offset, &files) {
                self.vanished.push(base_offset);
            } else {
                self.remove(name)?;
            }
        }
        // A segment has several indexes.
        self.vanished.sort_unstable();
        self.vanished.dedup();
        Ok((files, snapshots))
    }

    /// Whether an index without its segment shows that a compacted log has lost the segment. In an uncompacted log, the
    /// hole itself shows the loss.
    fn has_vanished(&self, base_offset: Offset, files: &BTreeMap<Offset, SegmentFiles>) -> bool {
        let neighbours = files.range(..base_offset).next_back().into_iter().chain(files.range(base_offset..).next());
        let existing =
            |(base, files): (&Offset, _)| Arc::new(Segment::existing(self.location, *base, files, self.open.now));
        self.open.may_have_holes()
            && base_offset > self.open.log_start_offset
            && is_hole_at(&neighbours.map(existing).collect::<Vec<_>>(), base_offset).unwrap_or(true)
    }

    /// Removes the indexes of vanished segments after the last segment. Recovery may have truncated the log at such a
    /// hole.
    fn forget_cut_holes(&mut self, segments: &[Arc<Segment>], listing: &[DirEntry]) -> Result<(), StorageError> {
        let last_base = segments.last().map_or(0, |segment| segment.base_offset());
        let cut: BTreeSet<Offset> = self.vanished.extract_if(.., |base_offset| *base_offset > last_base).collect();
        let names =
            cut.iter().flat_map(|base| [INDEX, TIME_INDEX, TRANSACTION_INDEX].map(|it| format!("{base:020}{it}")));
        for name in names.filter(|name| listing.iter().any(|entry| entry.name == *name)) {
            self.remove(&name)?;
        }
        Ok(())
    }

    fn load(
        mut self,
        files: &BTreeMap<Offset, SegmentFiles>,
        mut snapshots: BTreeSet<Offset>,
        listing: &[DirEntry],
    ) -> Result<Loaded, StorageError> {
        let open = self.open;
        let mut segments: Vec<Arc<Segment>> = files
            .iter()
            .map(|(&base, files)| Arc::new(Segment::existing(self.location, base, files, open.now)))
            .collect();
        let first_unflushed = if open.clean_shutdown {
            segments.len()
        } else {
            segments.partition_point(|segment| segment.base_offset() <= open.recovery_point).saturating_sub(1)
        };

        self.drop_snapshots_below(&mut snapshots, files.keys().next().copied().unwrap_or(open.log_start_offset))?;
        let flushed = segments.get(..first_unflushed).unwrap_or_default();
        let mut unsynced = self.rebuild_unsound_indexes(flushed, files, &mut snapshots)?;
        let (mut leader_epochs, mut leader_epochs_changed) = self.leader_epochs(listing, &segments, first_unflushed)?;

        let mut producers = ProducerState::default();
        let mut log_end_offset = match segments.last() {
            None => open.log_start_offset.max(0),
            Some(last) if first_unflushed == segments.len() => {
                let end = self.clean_end(last)?;
                if !epochs_match_log(&leader_epochs, &segments, open.log_start_offset, end)?
                    && let Some(epochs) = unless_corrupt(epochs_of(&segments))?
                {
                    leader_epochs = epochs;
                    leader_epochs_changed = true;
                }
                end
            }
            Some(_) => {
                let mut tail = Tail {
                    segments: &mut segments,
                    first_unflushed,
                    snapshots: &mut snapshots,
                    producers: &mut producers,
                    leader_epochs: &mut leader_epochs,
                    leader_epochs_changed: &mut leader_epochs_changed,
                };
                let end = self.recover_tail(&mut tail)?;
                unsynced.extend(segments.iter().skip(first_unflushed).map(Arc::clone));
                end
            }
        };

        self.forget_cut_holes(&segments, listing)?;
        if log_end_offset < open.log_start_offset {
            // Everything that is left lies below the log start, and its producer state lacks the batches up to there. The segments
            // are quarantined, because the checkpoint may be that of another log with this name.
            self.drop_snapshots(&mut snapshots, -1)?;
            producers = ProducerState::default();
            producers.set_stop_offset(open.config.mirror.stop_offset(), open.log_start_offset);
            while let Some(segment) = segments.pop() {
                self.cut_segment(&segment)?;
            }
            unsynced.clear();
            leader_epochs_changed |= leader_epochs.clear();
            log_end_offset = open.log_start_offset;
        }
        if segments.is_empty() {
            self.names_changed = true;
            segments.push(Arc::new(Segment::create(self.location, log_end_offset, open.now)?));
        }

        let first_base = segments.first().map_or(0, |segment| segment.base_offset());
        let log_start_offset = open.log_start_offset.max(first_base);

        // An epoch that began at the log end has no records yet; it stays, and the next one replaces it.
        leader_epochs_changed |= leader_epochs.truncate_from_end(log_end_offset.saturating_add(1));
        // The epochs of a tiered log may begin in the tier.
        let may_be_lost = !open.config.remote_storage_enable;
        let began = leader_epochs.entries().first().map(|first| first.start_offset.max(open.log_start_offset));
        let lost_from = began.filter(|began| may_be_lost && *began < log_start_offset);
        leader_epochs_changed |= leader_epochs.truncate_from_start(lost_from.unwrap_or(log_start_offset));

        if first_unflushed >= files.len() {
            self.drop_snapshots(&mut snapshots, log_end_offset)?;
            let (state, from) = self.newest_snapshot(&mut snapshots, log_end_offset, &segments)?;
            producers = state;
            replay(&segments, from.max(first_base), log_end_offset, |header, marker| {
                apply(&mut producers, header, marker)
            })?;
        }
        if !self.lacks_snapshots {
            self.remove_stray_snapshots(&mut snapshots, &segments)?;
        }

        if open.first_dirty_offset.is_none() && open.config.cleanup_policy.compact {
            self.report.has_unlisted_holes |= unless_corrupt(has_hole(&segments))? == Some(true);
        }
        check_recovered(&leader_epochs, &snapshots, log_end_offset)?;

        Ok(Loaded {
            segments,
            log_start_offset,
            lost_from,
            vanished: self.vanished,
            log_end_offset,
            producers,
            snapshots,
            leader_epochs,
            leader_epochs_changed,
            unsynced,
            names_changed: self.names_changed,
            has_written_topic_id: self.has_written_topic_id,
            is_marked_synced: !self.report.was_corrupt
                && listing.iter().any(|entry| entry.name == crate::partition_dir::SYNCED_MARK),
            report: self.report,
        })
    }

    /// The epochs below the unflushed segments, and whether they differ from the checkpoint. They are read from the
    /// batches if the checkpoint is missing, unreadable or belongs to another log.
    fn leader_epochs(
        &mut self,
        listing: &[DirEntry],
        segments: &[Arc<Segment>],
        first_unflushed: usize,
    ) -> Result<(LeaderEpochs, bool), StorageError> {
        let known = segments.get(..first_unflushed).unwrap_or_default();
        let path = self.open.dir.join(LEADER_EPOCH_CHECKPOINT);
        if listing.iter().any(|entry| entry.name == LEADER_EPOCH_CHECKPOINT) {
            let bytes = self.location.disk().read(&path).map_err(DiskError::new("read", &path))?;
            if let Ok(mut epochs) = checkpoint::decode_epochs(&bytes)
                && !bytes.is_empty()
            {
                let Some(unflushed) = segments.get(first_unflushed) else { return Ok((epochs, false)) };
                // The epochs of unflushed segments are rebuilt from their batches. An empty log has no batches, so it keeps
                // the epoch at its end: the controller compares that epoch in an election.
                let is_empty = segments.iter().all(|segment| segment.size() == 0);
                let changed = epochs.truncate_from_end(unflushed.base_offset().saturating_add(is_empty.into()));
                if epochs_match_log(&epochs, known, self.open.log_start_offset, unflushed.base_offset())? {
                    return Ok((epochs, changed));
                }
                let of_the_log = unless_corrupt(epochs_of(known))?;
                return Ok((of_the_log.unwrap_or(epochs), true));
            }
        }

        let epochs = epochs_of(known)?;
        let changed = !epochs.entries().is_empty();
        Ok((epochs, changed))
    }

    /// The end of a log that was closed cleanly: from the last index entry on, headers only.
    fn clean_end(&mut self, last: &Arc<Segment>) -> Result<Offset, StorageError> {
        if last.size() == 0 {
            return Ok(last.base_offset());
        }
        match last.end_offset_from_index() {
            Ok(end) => Ok(end),
            // The index may be wrong, so read the whole segment.
            Err(ReadError::Corrupt(_)) => self.rebuild_indexes(last),
            Err(error) => Err(error.into()),
        }
    }

    /// Verify the segments that may not be on stable storage, cut at the first bad batch. Returns the log's end.
    fn recover_tail(&mut self, tail: &mut Tail<'_>) -> Result<Offset, StorageError> {
        let Some(first) = tail.segments.get(tail.first_unflushed) else { return Ok(self.open.log_start_offset) };
        let first_base = first.base_offset();

        // Later snapshots are written again, because the batches that they cover may be cut.
        self.drop_snapshots(tail.snapshots, first_base)?;
        let known = tail.segments.get(..tail.first_unflushed).unwrap_or_default();
        let (state, from) = self.newest_snapshot(tail.snapshots, first_base, known)?;
        *tail.producers = state;
        let oldest = known.first().map_or(first_base, |segment| segment.base_offset());
        replay(known, from.max(oldest), first_base, |header, marker| apply(tail.producers, header, marker))?;
        // The older snapshot may be removed later as a stray one, so its producers need a snapshot here.
        if from != first_base && !tail.producers.is_empty() {
            self.snapshot_tail(tail, first_base)?;
        }

        let mut end = first_base;
        let mut index = tail.first_unflushed;
        while let Some(segment) = tail.segments.get(index).map(Arc::clone) {
            let is_hole = self.is_unexplained_hole(tail.segments, index, end)?;
            // A segment that begins below the end is no part of this log: an offset would have two values.
            if is_hole || segment.base_offset() < end {
                if end < self.open.recovery_point {
                    let reason = format!(
                        "the segment begins at offset {}, but offset {end} was expected",
                        segment.base_offset()
                    );
                    return Err(CorruptFile { path: segment.path(LOG), position: 0, reason }.into());
                }
                self.remove_segments_from(tail, index)?;
                break;
            }

            if index > tail.first_unflushed {
                self.snapshot_tail(tail, segment.base_offset())?;
            }
            index += 1;
            let recovered = self.recover_segment(&segment, tail)?;
            end = recovered.end_offset;
            if recovered.was_truncated {
                self.remove_segments_from(tail, index)?;
            }
        }

        if end > tail.segments.first().map_or(0, |segment| segment.base_offset()) {
            self.snapshot_tail(tail, end)?;
        }
        Ok(end)
    }

    /// Whether the gap between `end` and the segment at `index` means that records are lost. A power cut can lose the
    /// end of a segment and keep the next segment. Compaction leaves such gaps on purpose. It may set
    /// [`RecoveryReport::has_unlisted_holes`].
    fn is_unexplained_hole(&mut self, segments: &[Arc<Segment>], index: usize, end: Offset) -> Result<bool, DiskError> {
        let segment = &segments[index];
        let is_flushed = end < self.open.recovery_point;
        let is_allowed = if is_flushed { self.open.may_have_holes() } else { self.open.may_have_unflushed_holes() };
        if !(1..WIDE_GAP).contains(&(segment.base_offset() - end)) || is_allowed {
            return Ok(false);
        }

        if let Some(before) = segments.get(index - 1)
            && self.was_renamed(before, segment)?
        {
            return Ok(false);
        }

        // No checkpoint lists this log, so it may have been compacted under an earlier policy. This does not apply
        // after a crash, even if the log has other gaps: a power cut may have made this hole, and a replica that kept
        // it would claim records that it lacks.
        if self.open.recovery_point == 0 && self.open.is_foreign {
            self.report.has_unlisted_holes = true;
            return Ok(false);
        }
        Ok(true)
    }

    /// Takes the segments from `index` on out of the log, and quarantines those with bytes.
    fn remove_segments_from(&mut self, tail: &mut Tail<'_>, index: usize) -> Result<(), DiskError> {
        // Newest first, so that a crash leaves no hole.
        while tail.segments.len() > index
            && let Some(removed) = tail.segments.pop()
        {
            self.cut_segment(&removed)?;
        }
        Ok(())
    }

    fn recover_segment(
        &mut self,
        segment: &Arc<Segment>,
        tail: &mut Tail<'_>,
    ) -> Result<RecoveredSegment, StorageError> {
        let mut aborted = Vec::new();
        let scanned = self.scan(segment, |header, marker| {
            *tail.leader_epochs_changed |= assign_newer(tail.leader_epochs, header);
            aborted.extend(apply(tail.producers, header, marker));
        })?;
        if let Some((position, reason)) = scanned.bad
            && scanned.next_offset < self.open.recovery_point
        {
            return Err(CorruptFile { path: segment.path(LOG), position, reason }.into());
        }

        let valid_bytes = scanned.recovered.valid_bytes;
        let was_truncated = valid_bytes < scanned.file_bytes;
        if was_truncated {
            self.cut_tail(segment, valid_bytes..scanned.file_bytes)?;
        }

        self.write_indexes(segment, scanned.recovered)?;
        if segment.has_transaction_index() || !aborted.is_empty() {
            let entries: Vec<u8> = aborted.iter().flat_map(AbortedTransaction::encode).collect();
            self.write_whole(&segment.path(TRANSACTION_INDEX), &entries)?;
            segment.set_transaction_index(true);
        }
        Ok(RecoveredSegment { end_offset: scanned.next_offset, was_truncated })
    }

    /// Writes a producer snapshot. A full disk is not an error, because the next startup can use an older snapshot.
    fn snapshot_tail(&mut self, tail: &mut Tail<'_>, offset: Offset) -> Result<(), DiskError> {
        tail.producers.advance_to(offset);
        match self.write_snapshot(tail.producers, offset) {
            Ok(()) => _ = tail.snapshots.insert(offset),
            Err(error) if error.is_full() => {
                self.lacks_snapshots = true;
                self.remove(&snapshot_name(offset))?;
                tail.snapshots.remove(&offset);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn remove_segment(&mut self, segment: &Segment, reason: Reason) -> Result<(), DiskError> {
        // Remove the .log last: while it exists, the next recovery finds the segment again.
        for suffix in [INDEX, TIME_INDEX, TRANSACTION_INDEX, LOG] {
            self.remove_for(&format!("{:020}{suffix}", segment.base_offset()), reason)?;
        }
        // Without this a power cut could bring a later segment back and not an earlier one.
        self.sync_dir()
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        let dir = &self.open.dir;
        self.location.disk().sync_dir(dir).map_err(DiskError::new("sync", dir))
    }
}

/// The state that the recovery of the unflushed segments reads and changes.
struct Tail<'a> {
    segments: &'a mut Vec<Arc<Segment>>,
    first_unflushed: usize,
    snapshots: &'a mut BTreeSet<Offset>,
    producers: &'a mut ProducerState,
    leader_epochs: &'a mut LeaderEpochs,
    leader_epochs_changed: &'a mut bool,
}

/// The result of recovering one unflushed segment.
struct RecoveredSegment {
    /// The offset after the last valid batch.
    end_offset: Offset,
    /// Whether bytes after that batch were removed.
    was_truncated: bool,
}

/// Nothing that describes a recovered log may lie above its `end`.
fn check_recovered(epochs: &LeaderEpochs, snapshots: &BTreeSet<Offset>, end: Offset) -> Result<(), BrokenInvariant> {
    invariant!(
        epochs.entries().last().is_none_or(|last| last.start_offset <= end),
        "after recovery, the log still has a leader epoch that begins above the log end offset {end}"
    );
    invariant!(
        snapshots.last().is_none_or(|newest| *newest <= end),
        "after recovery, the log still has a producer snapshot above the log end offset {end}"
    );
    Ok(())
}
