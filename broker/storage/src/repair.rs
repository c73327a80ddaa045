//! Repair of a corrupt log while its broker is stopped.
//!
//! Every valid batch keeps its offset. Batches without records take the place of the lost offsets, so the log has no
//! hole and no offset is used twice. Lost transaction markers are written again (`markers`). The removed bytes are
//! kept in `<base offset>.damaged`.
//!
//! A segment is replaced by a rename. After a crash it is the old or the new one, and another repair does the rest.
//!
//! If this broker has never compacted the log, every offset gap counts as lost records. That includes harmless gaps
//! copied from a compacted leader or mirror source. The repaired log ends no earlier than the recovery point and the
//! checkpointed high watermark.

mod markers;
mod runs;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::record_batch::{BatchHeader, recompute_crc};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{LeaderEpoch, NO_LEADER_EPOCH, Offset, ProducerId};

use crate::checkpoint::{self, LEADER_EPOCH_CHECKPOINT};
use crate::disk::{DirEntry, Disk, DiskFile, Open, PIECE_BYTES, try_set_modified};
use crate::error::{CorruptFile, DiskError, StorageError};
use crate::leader_epochs::LeaderEpochs;
use crate::replay::end_txn_of;
use crate::scan::BatchScan;
use crate::segment::{INDEX, LOG, SNAPSHOT, SWAP, TIME_INDEX, TRANSACTION_INDEX, parse_offset};
use crate::{offset_index, snapshot, transaction_index};
use markers::{Markers, Restored};
pub(crate) use runs::{Run, SEGMENT_OFFSETS_MAX, Scanner, sound_ranges};

const CORRUPT_BYTES_SUFFIX: &str = ".damaged";
/// A startup removes a file with this suffix.
const UNFINISHED: &str = ".log.tmp";
/// The `.index` of a segment that is being replaced. A startup removes it, too.
pub(crate) const OLD_INDEX: &str = ".old-index.tmp";

/// A log that is not open.
#[derive(Clone, Debug)]
pub struct CorruptLog {
    /// The disk of the log dir.
    pub disk: Arc<dyn Disk>,
    /// The partition directory.
    pub dir: PathBuf,
    /// The log had at least this end offset, according to the checkpoints.
    pub known_end_offset: Offset,
    /// Whether the log has been compacted. Holes between its batches are then no corruption.
    pub is_compacted: bool,
}

/// A part of a segment where valid batches are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The segment file.
    pub path: PathBuf,
    /// The corrupt bytes; empty if they are gone.
    pub bytes: Range<u64>,
    /// The lost offsets; empty if none is known.
    pub offsets: Range<Offset>,
    /// An old message follows. It does not tell its first offset, so the hole stays.
    stays_hole: bool,
}

/// The corruption of a log, and the plan to remove it.
#[derive(Debug)]
pub struct Repair {
    log: CorruptLog,
    segments: Vec<Inspected>,
    leader_epochs: LeaderEpochs,
    restored: Restored,
}

#[derive(Debug)]
struct Inspected {
    base_offset: Offset,
    len: u64,
    runs: Vec<Run>,
    losses: Vec<Loss>,
}

impl CorruptLog {
    /// As [`CorruptLog::inspect_synced`], for a log without a known recovery point.
    ///
    /// # Errors
    /// See there.
    pub fn inspect(self) -> Result<Repair, StorageError> {
        self.inspect_synced(0)
    }

    /// Reads the whole log and changes nothing. No crash has removed a `.txnindex` entry below `recovery_point`.
    ///
    /// # Errors
    /// A disk operation fails; `Corrupt` in the middle of a compaction, when the segments are not all in place.
    pub fn inspect_synced(self, recovery_point: Offset) -> Result<Repair, StorageError> {
        let listing = self.disk.read_dir(&self.dir).map_err(DiskError::new("list", &self.dir))?;
        if let Some(swap) = listing.iter().find(|entry| entry.name.ends_with(SWAP)) {
            let reason = "a compaction was interrupted; start the broker once to finish it".to_owned();
            return Err(CorruptFile { path: self.dir.join(&swap.name), position: 0, reason }.into());
        }

        let bases = offsets_of(&listing, LOG);
        let indexed = [INDEX, TIME_INDEX].into_iter().flat_map(|suffix| offsets_of(&listing, suffix));
        let vanished: Vec<Offset> = indexed.filter(|base| bases.binary_search(base).is_err()).collect();
        let inspect = |(index, base): (usize, &Offset)| {
            let next_base = bases.get(index + 1).copied();
            let lacks_next = vanished.iter().any(|it| it > base && Some(*it) < next_base);
            self.inspect_segment(*base, next_base, lacks_next)
        };
        let segments = bases.iter().enumerate().map(inspect).collect::<Result<Vec<_>, _>>()?;

        let is_corrupt = segments.iter().any(|segment| !segment.losses.is_empty());
        let restored =
            if is_corrupt { self.restore_markers(&listing, &segments, recovery_point)? } else { Restored::default() };
        let mut leader_epochs = LeaderEpochs::default();
        if listing.iter().any(|entry| entry.name == LEADER_EPOCH_CHECKPOINT) {
            let bytes = self.read(&self.dir.join(LEADER_EPOCH_CHECKPOINT))?;
            leader_epochs = checkpoint::decode_epochs(&bytes).unwrap_or_default();
        }
        Ok(Repair { log: self, segments, leader_epochs, restored })
    }

    /// `lacks_next` says that an index shows a vanished segment between this one and `next_base`.
    fn inspect_segment(
        &self,
        base_offset: Offset,
        next_base: Option<Offset>,
        lacks_next: bool,
    ) -> Result<Inspected, DiskError> {
        let path = self.path(base_offset, LOG);
        let limit = next_base.unwrap_or(Offset::MAX).min(base_offset.saturating_add(SEGMENT_OFFSETS_MAX));
        let end_offset = next_base.unwrap_or(self.known_end_offset).min(limit);
        let index = self.read_index(base_offset);
        let read = || -> io::Result<_> {
            let file = self.disk.open(&path, Open::Read)?;
            let size = file.len()?;
            let scanner = Scanner {
                file: &*file,
                size,
                offsets: base_offset..limit,
                end_offset: Some(end_offset),
                index: &index,
                may_have_holes: self.is_compacted,
                splits_at_gaps: !self.is_compacted,
            };
            Ok((size, scanner.runs(0..size, &mut |_| true)?.expect("the pace stops no scan")))
        };
        let (len, runs) = read().map_err(DiskError::new("read", &path))?;

        let mut losses = Vec::new();
        let (mut position, mut offset) = (0, base_offset);
        let end = Run::empty(len, end_offset);
        for run in runs.iter().chain([&end]) {
            let (bytes, offsets) = (position..run.bytes.start, offset..run.offsets.start.max(offset));
            let must_be_whole = (next_base.is_none() || lacks_next) && run.bytes.is_empty();
            let may_be_hole = run.begins_with_old_message || (self.is_compacted && !must_be_whole);
            if !bytes.is_empty() || !(offsets.is_empty() || may_be_hole) {
                losses.push(Loss { path: path.clone(), bytes, offsets, stays_hole: run.begins_with_old_message });
            }
            (position, offset) = (run.bytes.end, run.offsets.end);
        }
        Ok(Inspected { base_offset, len, runs, losses })
    }

    /// The valid entries of a segment's `.index`; none if it cannot be read.
    fn read_index(&self, base_offset: Offset) -> Vec<u8> {
        let read = |suffix| self.disk.read(&self.path(base_offset, suffix));
        let mut index = read(INDEX).or_else(|_| read(OLD_INDEX)).unwrap_or_default();
        index.truncate(offset_index::valid_entries(&index) * offset_index::ENTRY_BYTES);
        index
    }

    fn restore_markers(
        &self,
        listing: &[DirEntry],
        segments: &[Inspected],
        recovery_point: Offset,
    ) -> Result<Restored, StorageError> {
        let losses = segments.iter().flat_map(|segment| &segment.losses);
        let mut markers = Markers::new(losses.filter(|loss| !loss.stays_hole).map(|loss| loss.offsets.clone()));
        // A segment without aborts has no `.txnindex`. If `.timeindex` is missing too, the operator may have removed both.
        let mut indexed: BTreeSet<Offset> = offsets_of(listing, TIME_INDEX).into_iter().collect();
        for base_offset in offsets_of(listing, TRANSACTION_INDEX) {
            let bytes = self.read(&self.path(base_offset, TRANSACTION_INDEX))?;
            transaction_index::entries(&bytes).for_each(|aborted| markers.note_aborted(&aborted));
            if transaction_index::entries(&bytes).count() * transaction_index::ENTRY_BYTES != bytes.len() {
                indexed.remove(&base_offset);
            }
        }
        for offset in offsets_of(listing, SNAPSHOT) {
            if let Ok(producers) = snapshot::decode(&self.read(&self.path(offset, SNAPSHOT))?) {
                let open = producers.iter().filter_map(|(id, entry)| Some((*id, entry.current_txn_first_offset?)));
                markers.note_snapshot(offset, open.collect());
            }
        }

        for segment in segments {
            let path = self.path(segment.base_offset, LOG);
            let file = self.disk.open(&path, Open::Read).map_err(DiskError::new("open", &path))?;
            let indexed_end = if indexed.contains(&segment.base_offset) { recovery_point } else { 0 };
            for run in &segment.runs {
                let mut scan = BatchScan::new(&*file, run.bytes.end).starting_at(run.bytes.start, PIECE_BYTES);
                while let Some(scanned) = scan.next().map_err(|error| error.at(&path))? {
                    let marker = scanned.batch.as_ref().and_then(end_txn_of);
                    if marker.is_some_and(|it| !it.committed) && scanned.header.base_offset < indexed_end {
                        markers.on_indexed_abort(&scanned.header);
                    }
                    markers.on_batch(&scanned.header, marker.is_some());
                }
            }
        }
        Ok(markers.finish())
    }

    fn path(&self, offset: Offset, suffix: &str) -> PathBuf {
        self.dir.join(format!("{offset:020}{suffix}"))
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, DiskError> {
        self.disk.read(path).map_err(DiskError::new("read", path))
    }
}

impl Repair {
    /// The losses in log order; none if the log is intact.
    pub fn losses(&self) -> impl Iterator<Item = &Loss> {
        self.segments.iter().flat_map(|segment| &segment.losses)
    }

    /// The producers whose transaction is open after the repair, and whose marker may be among the lost offsets.
    pub fn undecided_producers(&self) -> &[ProducerId] {
        &self.restored.undecided
    }

    /// Replaces the corrupt segments. Needs disk space for a copy of one segment.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn apply(&self) -> Result<(), DiskError> {
        for segment in self.segments.iter().filter(|segment| !segment.losses.is_empty()) {
            self.replace(segment).map_err(DiskError::new("repair", &self.log.path(segment.base_offset, LOG)))?;
        }
        Ok(())
    }

    fn replace(&self, segment: &Inspected) -> io::Result<()> {
        let CorruptLog { disk, dir, .. } = &self.log;
        let path = |suffix| self.log.path(segment.base_offset, suffix);
        let old = disk.open(&path(LOG), Open::Read)?;
        let new = disk.open(&path(UNFINISHED), Open::Create)?;
        let removed = disk.open(&path(CORRUPT_BYTES_SUFFIX), Open::Create)?;

        new.truncate(0)?;
        let mut position = 0;
        for loss in &segment.losses {
            append_range(&*old, position..loss.bytes.start, &*new)?;
            append_range(&*old, loss.bytes.clone(), &*removed)?;
            if !loss.stays_hole {
                let replacement = replacement_batches(&loss.offsets, &self.restored.markers, &self.leader_epochs);
                new.write_all_at(&replacement, new.len()?)?;
            }
            position = loss.bytes.end;
        }
        append_range(&*old, position..segment.len, &*new)?;
        // Retention takes the age of a segment without timestamps from its file.
        try_set_modified(&*new, disk.metadata(&path(LOG))?.modified)?;
        new.sync_data()?;
        removed.sync_data()?;

        // The old indexes must never be used with the new segment. Startup rebuilds missing indexes. But after a crash,
        // another repair needs the old `.index` to trust the same batches.
        for outcome in [disk.rename(&path(INDEX), &path(OLD_INDEX)), disk.remove_file(&path(TIME_INDEX))] {
            match outcome {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        disk.sync_dir(dir)?;
        disk.rename(&path(UNFINISHED), &path(LOG))?;
        disk.sync_dir(dir)
    }
}

/// One batch without records in the place of lost offsets. They must be fewer than 2^31.
pub fn empty_batch(offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> BytesMut {
    with_offsets(BatchBuilder::new().build().expect("an uncompressed batch needs no encoder"), offsets, leader_epoch)
}

fn with_offsets(mut batch: BytesMut, offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> BytesMut {
    let header = BatchHeader {
        base_offset: offsets.start,
        last_offset_delta: (offsets.end - offsets.start - 1) as i32,
        leader_epoch,
        ..BatchHeader::parse(&batch).expect("the batch was just built")
    };
    header.write(&mut batch);
    recompute_crc(&mut batch);
    batch
}

/// The batches for lost offsets: the restored markers, and between them an empty batch for each leader epoch.
fn replacement_batches(
    offsets: &Range<Offset>,
    markers: &BTreeMap<Offset, BytesMut>,
    leader_epochs: &LeaderEpochs,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut base_offset = offsets.start;
    while base_offset < offsets.end {
        let leader_epoch = leader_epochs.epoch_for_offset(base_offset).unwrap_or(NO_LEADER_EPOCH);
        let (batch, end) = if let Some(marker) = markers.get(&base_offset) {
            (with_offsets(marker.clone(), base_offset..base_offset + 1, leader_epoch), base_offset + 1)
        } else {
            let next_marker = markers.range(base_offset..).map(|(offset, _)| *offset).next();
            let mut epoch_starts = leader_epochs.entries().iter().map(|entry| entry.start_offset);
            let next_epoch = epoch_starts.find(|start| *start > base_offset);
            let end = next_marker.into_iter().chain(next_epoch).fold(offsets.end, Offset::min);
            (empty_batch(base_offset..end, leader_epoch), end)
        };
        bytes.extend_from_slice(&batch);
        base_offset = end;
    }
    bytes
}

pub(crate) fn append_range(from: &dyn DiskFile, range: Range<u64>, to: &dyn DiskFile) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    for position in range.clone().step_by(PIECE_BYTES) {
        let piece = &mut buffer[..(range.end - position).min(PIECE_BYTES as u64) as usize];
        from.read_exact_at(piece, position)?;
        to.write_all_at(piece, to.len()?)?;
    }
    Ok(())
}

/// The offsets in the names of the files with this suffix, ascending.
fn offsets_of(listing: &[DirEntry], suffix: &str) -> Vec<Offset> {
    listing.iter().filter_map(|entry| parse_offset(entry.name.strip_suffix(suffix)?)).collect()
}
