//! Reads a whole segment, verifies every checksum and offset, and rebuilds the indexes from the valid batches.
//!
//! Reading ends at the first bad batch. The caller decides whether to cut the segment or refuse the log. Source: `LogSegment.recover`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_TIMESTAMP, Offset};

use super::Loader;
use crate::disk::Open;
use crate::error::{CorruptFile, DiskError, StorageError};
use crate::offset_index::{self, OffsetIndexEntry};
use crate::producer_state::{EndTxn, ProducerState};
use crate::replay::{apply, end_txn_of, replay};
use crate::scan::{BatchScan, ScanError, ScannedBatch};
use crate::segment::{INDEX, LOG, Recovered, Segment, SegmentFiles, TIME_INDEX, TRANSACTION_INDEX};
use crate::time_index::{self, TimeIndexEntry};
use crate::transaction_index::AbortedTransaction;

impl Loader<'_> {
    /// Builds the indexes that are missing or cut, and returns their segments.
    ///
    /// A segment without aborts has no `.txnindex`. If `.index` is missing too, the operator may have removed the
    /// indexes or copied only the `.log`, so the batches are searched for aborts.
    pub(super) fn rebuild_unsound_indexes(
        &mut self,
        segments: &[Arc<Segment>],
        files: &BTreeMap<Offset, SegmentFiles>,
        snapshots: &mut BTreeSet<Offset>,
    ) -> Result<Vec<Arc<Segment>>, StorageError> {
        let mut rebuilt = Vec::new();
        let mut producers = ProducerState::default();
        let mut known_up_to = 0;
        for (index, (segment, files)) in segments.iter().zip(files.values()).enumerate() {
            if has_sound_indexes(files) {
                continue;
            }
            rebuilt.push(Arc::clone(segment));
            if files.offset_index_bytes.is_some() || files.has_transaction_index {
                self.rebuild_indexes(segment)?;
                continue;
            }

            let earlier = segments.get(..index).unwrap_or_default();
            let base_offset = segment.base_offset();
            let (state, from) = self.newest_snapshot(snapshots, base_offset, earlier)?;
            if from > known_up_to {
                producers = state;
                known_up_to = from;
            }
            replay(earlier, known_up_to, base_offset, |header, marker| apply(&mut producers, header, marker))?;
            known_up_to = self.rebuild_with_aborts(segment, Some(&mut producers))?;
        }
        Ok(rebuilt)
    }

    /// Rebuilds the indexes of a segment that must have no bad batch. Returns the segment's end offset.
    pub(super) fn rebuild_indexes(&mut self, segment: &Arc<Segment>) -> Result<Offset, StorageError> {
        self.rebuild_with_aborts(segment, None)
    }

    /// Given the `producers` at the segment's start, it also builds `.txnindex`, and advances them to the segment's
    /// end.
    fn rebuild_with_aborts(
        &mut self,
        segment: &Arc<Segment>,
        mut producers: Option<&mut ProducerState>,
    ) -> Result<Offset, StorageError> {
        let mut end = segment.base_offset();
        let mut aborts = Vec::new();
        let scanned = self.scan(segment, |header, marker| {
            end = header.next_offset();
            let aborted = producers.as_mut().and_then(|producers| apply(producers, header, marker));
            aborts.extend(aborted.iter().flat_map(AbortedTransaction::encode));
        })?;
        if let Some((position, reason)) = scanned.bad {
            return Err(CorruptFile { path: segment.path(LOG), position, reason }.into());
        }

        // It must be on stable storage before `.index`, or the next startup would not search again.
        if !aborts.is_empty() {
            let path = segment.path(TRANSACTION_INDEX);
            self.location.disk().replace(&path, &aborts).map_err(DiskError::new("write", &path))?;
            self.sync_dir()?;
            segment.set_transaction_index(true);
        }
        self.write_indexes(segment, scanned.recovered)?;
        Ok(end)
    }

    /// On a full disk the entries stay in memory and the files are removed, so that the next startup rebuilds them.
    pub(super) fn write_indexes(&mut self, segment: &Arc<Segment>, recovered: Recovered) -> Result<(), DiskError> {
        let offsets: Vec<u8> = recovered.offset_entries.iter().flat_map(|entry| entry.encode()).collect();
        let times: Vec<u8> = recovered.time_entries.iter().flat_map(|entry| entry.encode()).collect();
        self.names_changed = true;
        let written = self
            .write_whole(&segment.path(INDEX), &offsets)
            .and_then(|()| self.write_whole(&segment.path(TIME_INDEX), &times));
        match written {
            Ok(()) => {
                self.report.rebuilt_indexes += 1;
                segment.after_recovery(recovered, true);
            }
            Err(error) if error.is_full() => {
                for suffix in [INDEX, TIME_INDEX] {
                    self.remove(&format!("{:020}{suffix}", segment.base_offset()))?;
                }
                segment.after_recovery(recovered, false);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Overwrites the file before it shortens it, which needs no new space on a full disk.
    pub(super) fn write_whole(&self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        let write = || {
            let file = self.location.disk().open(path, Open::Create)?;
            file.write_all_at(bytes, 0)?;
            file.truncate(bytes.len() as u64)
        };
        write().map_err(DiskError::new("write", path))
    }

    /// Reads and verifies a whole segment. Calls `good` for each batch before the first bad one, with its marker if it
    /// ends a transaction.
    pub(super) fn scan(
        &mut self,
        segment: &Segment,
        mut good: impl FnMut(&BatchHeader, Option<EndTxn>),
    ) -> Result<Scanned, DiskError> {
        let file = segment.log_file()?;
        let path = segment.path(LOG);
        let limit = file.len().map_err(DiskError::new("inspect", &path))?;

        let mut scan = BatchScan::new(&*file, limit);
        let mut builder = IndexBuilder::new(segment.base_offset(), self.open.config.index_interval_bytes);
        let mut next_offset = segment.base_offset();
        let bad = loop {
            match scan.next() {
                Ok(None) => break None,
                Ok(Some(ScannedBatch { position, header, batch, .. })) => {
                    let relative = i32::try_from(header.last_offset().saturating_sub(segment.base_offset()));
                    if header.base_offset < next_offset || relative.is_err() {
                        let reason = format!(
                            "the batch has base offset {}, but offset {next_offset} was expected",
                            header.base_offset
                        );
                        break Some((position, reason));
                    }
                    next_offset = header.next_offset();
                    builder.note(&header);
                    good(&header, batch.as_ref().and_then(end_txn_of));
                }
                Err(ScanError::Bad { position, reason }) => break Some((position, reason)),
                Err(ScanError::Disk(error)) => return Err(DiskError::new("read", &path)(error)),
            }
        };

        self.report.scanned_bytes += builder.recovered.valid_bytes;
        self.report.recovered_segments += 1;
        Ok(Scanned { file_bytes: limit, next_offset, bad, recovered: builder.finish() })
    }
}

/// The result of scanning a segment.
pub(super) struct Scanned {
    pub(super) file_bytes: u64,
    pub(super) next_offset: Offset,
    /// Position of the first bad batch, and what is wrong with it.
    pub(super) bad: Option<(u64, String)>,
    pub(super) recovered: Recovered,
}

/// Collects the index entries of a segment that is read from its start. They are the same entries as in Kafka's
/// recovery.
struct IndexBuilder {
    base_offset: Offset,
    index_interval_bytes: u64,
    last_entry_at: u64,
    largest: TimeIndexEntry,
    recovered: Recovered,
}

impl IndexBuilder {
    fn new(base_offset: Offset, index_interval_bytes: i32) -> IndexBuilder {
        IndexBuilder {
            base_offset,
            index_interval_bytes: index_interval_bytes.max(0) as u64,
            last_entry_at: 0,
            largest: TimeIndexEntry { timestamp: NO_TIMESTAMP, relative_offset: 0 },
            recovered: Recovered::default(),
        }
    }

    fn note(&mut self, header: &BatchHeader) {
        let relative_offset = (header.last_offset() - self.base_offset) as u32;
        let position = self.recovered.valid_bytes;
        if header.max_timestamp > self.largest.timestamp {
            self.largest = TimeIndexEntry { timestamp: header.max_timestamp, relative_offset };
        }
        if position - self.last_entry_at > self.index_interval_bytes {
            self.recovered.offset_entries.push(OffsetIndexEntry { relative_offset, position: position as u32 });
            self.note_time();
            self.last_entry_at = position;
        }
        self.recovered.valid_bytes += header.size_in_bytes() as u64;
    }

    fn note_time(&mut self) {
        let last = self.recovered.time_entries.last().map_or(NO_TIMESTAMP, |entry| entry.timestamp);
        if self.largest.timestamp > last {
            self.recovered.time_entries.push(self.largest);
        }
    }

    fn finish(mut self) -> Recovered {
        self.note_time();
        self.recovered
    }
}

fn has_sound_indexes(files: &SegmentFiles) -> bool {
    let is_whole = |bytes: Option<u64>, entry_bytes: usize| bytes.is_some_and(|bytes| bytes % entry_bytes as u64 == 0);
    is_whole(files.offset_index_bytes, offset_index::ENTRY_BYTES)
        && is_whole(files.time_index_bytes, time_index::ENTRY_BYTES)
}
