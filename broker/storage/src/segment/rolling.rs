//! Decides when the active segment is full or old enough to be closed.

use milena_protocol::types::{NO_TIMESTAMP, Offset, Timestamp};

use super::{LOG, Segment};
use crate::error::DiskError;
use crate::log_config::LogConfig;
use crate::scan::{HeaderScan, ScanError};
use crate::{offset_index, time_index};

impl Segment {
    /// Whether an append of `bytes` whose largest timestamp is `timestamp` and last offset `last_offset` belongs in the next segment.
    pub(crate) fn should_roll(
        &self,
        config: &LogConfig,
        segment_ms: i64,
        bytes: usize,
        timestamp: Timestamp,
        last_offset: Offset,
        now: Timestamp,
    ) -> Result<bool, DiskError> {
        if i32::try_from(last_offset.wrapping_sub(self.base_offset)).is_err() {
            return Ok(true);
        }

        let (size, created, offset_entries, time_entries) = {
            let state = self.state.lock();
            (state.size, state.created, state.offset_entries(), state.time_entries())
        };
        let segment_bytes = config.segment_bytes.max(0) as u64;
        let index_bytes = config.segment_index_bytes.max(0) as usize;
        if size + bytes as u64 > segment_bytes
            || offset_entries >= index_bytes / offset_index::ENTRY_BYTES
            || time_entries + 1 >= index_bytes / time_index::ENTRY_BYTES
        {
            return Ok(true);
        }

        if size == 0 {
            return Ok(false);
        }
        let waited = match self.first_timestamp()? {
            first if first >= 0 => timestamp.saturating_sub(first),
            _ => now.saturating_sub(created),
        };
        Ok(waited > segment_ms)
    }

    /// Whether its first batch is older than `age_ms`. A segment that this process created must itself be that old, or a
    /// producer of old timestamps would get a roll at each check.
    pub(crate) fn has_batch_older_than(&self, age_ms: i64, now: Timestamp) -> Result<bool, DiskError> {
        let (size, is_new, has_lasted) = {
            let state = self.state.lock();
            (state.size, state.is_new, now.abs_diff(state.created) > age_ms.unsigned_abs())
        };
        if size == 0 || (is_new && !has_lasted) {
            return Ok(false);
        }
        let first = self.first_timestamp()?;
        Ok(if first < 0 { has_lasted } else { now.saturating_sub(first) > age_ms })
    }

    /// Largest timestamp of the first batch, by which the segment is rolled; -1 if there is none.
    pub(crate) fn first_timestamp(&self) -> Result<Timestamp, DiskError> {
        let (known, size) = {
            let state = self.state.lock();
            (state.first_timestamp, state.size)
        };
        // The result for an empty segment is not stored, because an append may run meanwhile.
        if let Some(first) = known.or((size == 0).then_some(NO_TIMESTAMP)) {
            return Ok(first);
        }
        let file = self.log_file()?;
        let first = match HeaderScan::new(&*file, 0, size).next() {
            Ok(Some((_, header))) => header.max_timestamp,
            Ok(None) | Err(ScanError::Bad { .. }) => NO_TIMESTAMP,
            Err(ScanError::Disk(error)) => return Err(DiskError::new("read", &self.path(LOG))(error)),
        };
        self.state.lock().first_timestamp = Some(first);
        Ok(first)
    }
}
