//! Truncates a log after its last valid batch. Valid batches after the corruption are [quarantined](crate::quarantine),
//! not removed.

use std::ops::Range;

use milena_protocol::record_batch::LOG_OVERHEAD;

use super::Loader;
use crate::error::DiskError;
use crate::partition_dir::SYNCED_MARK;
use crate::quarantine::Quarantine;
use crate::removal::{self, Reason};
use crate::repair::sound_ranges;
use crate::segment::{INDEX, LOG, Segment, TIME_INDEX, TRANSACTION_INDEX};

impl Loader<'_> {
    /// Truncates a segment at `torn.start`. If the disk has no space for a copy, valid batches after the corruption are
    /// discarded with the torn tail.
    pub(super) fn cut_tail(&mut self, segment: &Segment, torn: Range<u64>) -> Result<(), DiskError> {
        let file = segment.log_file()?;
        let path = segment.path(LOG);
        self.report.truncated_bytes += torn.end - torn.start;
        let sound = sound_ranges(&*file, torn.clone(), segment.base_offset()).map_err(DiskError::new("read", &path))?;
        let bytes: u64 = sound.iter().map(|range| range.end - range.start).sum();
        let mut head = [u8::MAX; LOG_OVERHEAD];
        file.read_at_most(&mut head, torn.start).map_err(DiskError::new("read", &path))?;
        let [.., a, b, c, d] = head;
        let batch_end = torn.start + LOG_OVERHEAD as u64 + u64::from(u32::from_be_bytes([a, b, c, d]));
        if bytes > 0 || batch_end <= torn.end {
            self.note_corruption()?;
        }
        if bytes > 0 {
            match self.quarantine().copy(segment, &sound) {
                Ok(()) => self.report.quarantined_bytes += bytes,
                Err(error) if error.is_full() => self.report.discarded_bytes += bytes,
                Err(error) => return Err(error),
            }
        }

        // Sync, so that the truncated bytes cannot reappear behind later appends.
        removal::shorten(&*file, torn.start, Reason::TornTail)
            .and_then(|()| file.sync_data())
            .map_err(DiskError::new("truncate", &path))
    }

    /// Takes a whole segment out of the log. A rename needs no disk space.
    pub(super) fn cut_segment(&mut self, segment: &Segment) -> Result<(), DiskError> {
        self.report.removed_segments += 1;
        self.report.truncated_bytes += segment.size();
        if segment.size() > 0 {
            self.note_corruption()?;
            // While the .log is there, the segment is found again.
            for suffix in [INDEX, TIME_INDEX, TRANSACTION_INDEX] {
                self.remove(&format!("{:020}{suffix}", segment.base_offset()))?;
            }
            self.quarantine().move_segment(segment)?;
            self.report.quarantined_bytes += segment.size();
        }
        self.remove_segment(segment, Reason::TornTail)
    }

    /// Removes the synced mark durably. Call it before the corrupt bytes are removed.
    fn note_corruption(&mut self) -> Result<(), DiskError> {
        self.report.was_corrupt = true;
        let path = self.open.dir.join(SYNCED_MARK);
        if self.location.disk().exists(&path).map_err(DiskError::new("inspect", &path))? {
            self.remove(SYNCED_MARK)?;
            self.sync_dir()?;
        }
        Ok(())
    }

    fn quarantine(&self) -> Quarantine<'_> {
        Quarantine { dir: &self.open.dir, partition: &self.open.topic_partition, now: self.open.now }
    }
}
