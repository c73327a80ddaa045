//! Verifies the kept log of a deleted topic. It reads every batch once, and changes no file.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, decode_epochs};
use crate::disk::{Disk, Open};
use crate::error::DiskError;
use crate::kept::{KeptLog, closed_bytes};
use crate::leader_epochs::LeaderEpochs;
use crate::replay::end_txn_of;
use crate::scan::{BatchScan, ScanError, ScannedBatch};
use crate::segment::{INDEX, LOG, WIDE_GAP, parse_offset};

/// Maximum leader epochs in a result.
const EPOCHS_MAX: usize = 16;

/// The contents of a kept log, up to its first corrupt batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scanned {
    /// The records below were deleted on purpose. If the log starts later, it has lost its oldest segments.
    pub deleted_end: Offset,
    pub log_start_offset: Offset,
    /// The end of the valid batches, exclusive.
    pub log_end_offset: Offset,
    /// The last leader epochs with their start offsets, newest first. Some may begin after the valid batches.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The producer and the first offset of each transaction without a marker.
    pub open_transactions: Vec<(ProducerId, ProducerEpoch, Offset)>,
    /// The largest timestamp of the oldest segment that has one.
    pub oldest_ms: Option<Timestamp>,
    /// The first offset that is missing between segments. Only compaction explains that.
    pub gap: Option<Offset>,
    /// Whether a batch is invalid, a segment is missing or has another size, or the log does not end where it did at the deletion.
    pub is_corrupt: bool,
}

/// The state of a scan between two batches.
struct Progress {
    scanned: Scanned,
    epochs: LeaderEpochs,
    open: BTreeMap<ProducerId, (ProducerEpoch, Offset)>,
}

/// Reads the whole log. Blocks.
///
/// # Errors
/// A file cannot be read. Corruption is not an error.
pub fn scan(disk: &dyn Disk, log: &KeptLog) -> Result<Scanned, DiskError> {
    let listing = disk.read_dir(&log.path).map_err(DiskError::new("list", &log.path))?;
    let segments = listing.iter().filter_map(|entry| Some((parse_offset(entry.name.strip_suffix(LOG)?)?, entry)));
    let segments: BTreeMap<_, _> = segments.collect();

    let epochs = disk.read(&log.path.join(LEADER_EPOCH_CHECKPOINT)).unwrap_or_default();
    let epochs = decode_epochs(&epochs).unwrap_or_default();

    let log_start_offset = log.log_start_offset.max(segments.keys().next().copied().unwrap_or(0));
    // After a crash the start is that of an older checkpoint. As in a recovery, the epochs then show where the log began.
    let began = epochs.entries().first().map_or(log_start_offset, |first| first.start_offset.min(log_start_offset));
    let deleted_end = if log.log_end_offset.is_some() { log.log_start_offset } else { log.log_start_offset.max(began) };
    let is_corrupt = segments.is_empty() || closed_bytes(&listing) != log.closed_bytes;
    let scanned = Scanned { deleted_end, log_start_offset, is_corrupt, ..Scanned::default() };
    let mut progress = Progress { scanned, epochs, open: BTreeMap::new() };

    // As in a recovery, an index in a gap shows a segment that vanished before the log was kept.
    let indexes = listing.iter().filter_map(|entry| parse_offset(entry.name.strip_suffix(INDEX)?));
    let orphans: BTreeSet<Offset> = indexes.filter(|it| *it > log_start_offset && !segments.contains_key(it)).collect();

    for (base_offset, entry) in segments {
        let next_orphan = orphans.range(progress.scanned.log_end_offset..).next();
        progress.scanned.is_corrupt |= next_orphan.is_some_and(|orphan| *orphan < base_offset);

        let path = log.path.join(&entry.name);
        let file = disk.open(&path, Open::Read).map_err(DiskError::new("open", &path))?;
        match progress.read_segment(base_offset, BatchScan::new(&*file, entry.len)) {
            Ok(()) => {}
            Err(ScanError::Disk(error)) => return Err(DiskError::new("read", &path)(error)),
            Err(ScanError::Bad { .. }) => {
                progress.scanned.is_corrupt = true;
                break;
            }
        }
    }

    let Progress { scanned, epochs, open } = progress;
    let log_end_offset = scanned.log_end_offset.max(log_start_offset);
    Ok(Scanned {
        log_end_offset,
        epochs: epochs.entries().iter().rev().take(EPOCHS_MAX).map(|it| (it.leader_epoch, it.start_offset)).collect(),
        open_transactions: open.into_iter().map(|(id, (epoch, first_offset))| (id, epoch, first_offset)).collect(),
        is_corrupt: scanned.is_corrupt || log.log_end_offset.is_some_and(|end| end != log_end_offset),
        ..scanned
    })
}

impl Progress {
    fn read_segment(&mut self, base_offset: Offset, mut batches: BatchScan<'_>) -> Result<(), ScanError> {
        let expected = self.scanned.log_end_offset.max(self.scanned.log_start_offset);
        // A mirror begins a new segment after a wide gap.
        if (1..WIDE_GAP).contains(&base_offset.saturating_sub(expected)) {
            self.scanned.gap.get_or_insert(expected);
        }
        self.scanned.log_end_offset = self.scanned.log_end_offset.max(base_offset);

        let is_oldest = self.scanned.oldest_ms.is_none();
        while let Some(batch) = batches.next()? {
            let header = &batch.header;
            if header.base_offset < self.scanned.log_end_offset {
                let reason = "the batch has unexpected offsets".to_owned();
                return Err(ScanError::Bad { position: batch.position, reason });
            }
            self.scanned.log_end_offset = header.next_offset();
            if is_oldest && header.max_timestamp >= 0 && header.next_offset() > self.scanned.log_start_offset {
                self.scanned.oldest_ms = self.scanned.oldest_ms.max(Some(header.max_timestamp));
            }
            // The checkpoint comes first, because compaction removes the first batches of an epoch.
            if Some(header.leader_epoch) > self.epochs.latest() {
                self.epochs.assign(header.leader_epoch, header.base_offset);
            }
            self.follow_transactions(&batch);
        }
        Ok(())
    }

    fn follow_transactions(&mut self, batch: &ScannedBatch<'_>) {
        let header = &batch.header;
        if batch.batch.as_ref().and_then(end_txn_of).is_some() {
            self.open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() && !header.attributes.is_control() && header.has_producer_id() {
            let open = self.open.entry(header.producer_id).or_insert((header.producer_epoch, header.base_offset));
            // Records of two epochs are not one transaction, so no coordinator's result applies to all of them.
            if open.0 != header.producer_epoch {
                open.0 = -1;
            }
        }
    }
}
