//! The largest timestamp of a segment, and where to look for a timestamp.
//!
//! The time index is checked against the log when it is first needed, and again for each entry that a search uses. An
//! entry must name a batch with that timestamp, and the batches after the last entry may have a larger one. If the last
//! entry does not match, the index is emptied. So a lost, swapped or stale index costs a scan of the headers, but never
//! gives a wrong result. Source: `TimeIndex`, `LogSegment.findOffsetByTimestamp`, which trust the index.
//!
//! A corrupt batch must not make its segment look older, or retention on the leader would delete it from all replicas.
//! So the broker empties a mismatched time index only if every batch of the segment has a valid checksum.

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_TIMESTAMP, Offset, Timestamp};
use parking_lot::MutexGuard;

use super::{LOG, Segment, TIME_INDEX};
use crate::error::{DiskError, ReadError};
use crate::scan::{BatchScan, HeaderScan, ScanError};
use crate::time_index::{self, TimeIndexEntry};

/// The largest timestamps of a segment and of its time index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// Largest timestamp so far, -1 if none, and the batch that holds it.
    pub(super) largest: TimeIndexEntry,
    /// Timestamp of the last entry of the time index, -1 if none.
    pub(super) last_entry: Timestamp,
    /// Whether a corrupt batch was found. The true largest timestamp may then exceed `largest`.
    pub(super) is_corrupt: bool,
}

impl Times {
    /// The times of an intact segment whose time index ends with its largest timestamp.
    pub(super) const fn up_to(largest: TimeIndexEntry) -> Times {
        Times { largest, last_entry: largest.timestamp, is_corrupt: false }
    }
}

pub(super) const NO_TIMES: Times = Times::up_to(TimeIndexEntry { timestamp: NO_TIMESTAMP, relative_offset: 0 });

impl Segment {
    pub(super) fn times(&self) -> Result<Times, DiskError> {
        let (entries_written, size) = {
            let state = self.state.lock();
            match state.times {
                Some(times) => return Ok(times),
                None => (state.time_entries_written, state.size),
            }
        };

        let (times, entries) = self.read_times(entries_written, size)?;

        // Another thread may have read the times while the lock was free.
        let _truncation = self.time_index_truncation.lock();
        let mut state = self.state.lock();
        if let Some(known) = state.times {
            return Ok(known);
        }
        if entries != state.time_entries_written {
            // Nothing is appended to the time index before `times` is set.
            MutexGuard::unlocked(&mut state, || self.cut(TIME_INDEX, (entries * time_index::ENTRY_BYTES) as u64))?;
            state.time_entries_written = entries;
        }
        state.times = Some(times);
        drop(state);
        self.time_index.clear();
        Ok(times)
    }

    /// Returns the times, and how many entries of the time index to keep.
    fn read_times(&self, entries_written: usize, size: u64) -> Result<(Times, usize), DiskError> {
        let last = if entries_written > 0 { self.last_time_entry()? } else { None };
        let position = match last {
            Some((entry, _)) => self.batch_of(entry)?,
            None => None,
        };

        let mut walked = NO_TIMES.largest;
        let is_readable = self.walk_for_largest(position.unwrap_or(0), size, &mut walked)?;
        let is_corrupt = !is_readable || (position.is_none() && !self.has_valid_checksums(size)?);

        let (mut times, entries) = match last {
            Some((entry, entries)) if position.is_some() || is_corrupt => (Times::up_to(entry), entries),
            _ => (NO_TIMES, 0),
        };
        if walked.timestamp > times.largest.timestamp {
            times.largest = walked;
        }
        Ok((Times { is_corrupt, ..times }, entries))
    }

    /// The last valid entry of the time index, and the number of entries up to its end.
    fn last_time_entry(&self) -> Result<Option<(TimeIndexEntry, usize)>, DiskError> {
        let (first, bytes) = self.time_index_around(&|_| true)?;
        let count = time_index::valid_entries(&bytes);
        let entry = count.checked_sub(1).and_then(|last| time_index::entry(&bytes, last));
        Ok(entry.map(|entry| (entry, first + count)))
    }

    /// Where the batch that an entry names begins, if there is one of that timestamp.
    fn batch_of(&self, entry: TimeIndexEntry) -> Result<Option<u64>, DiskError> {
        let size = self.size();
        let found = match self.find(self.base_offset + i64::from(entry.relative_offset), size) {
            Ok(Some(found)) => found,
            Err(ReadError::Disk(error)) => return Err(error),
            // A later read reports the corruption.
            Ok(None) | Err(ReadError::OffsetOutOfRange(_) | ReadError::Corrupt(_) | ReadError::Undecodable(_)) => {
                return Ok(None);
            }
        };
        let file = self.log_file()?;
        let header = self.next_header(&mut HeaderScan::new(&*file, found.position, size))?;
        Ok(header.filter(|header| header.max_timestamp == entry.timestamp).map(|_| found.position))
    }

    /// Raises `largest` to the largest timestamp from `position` on. Returns false if a batch header is corrupt.
    fn walk_for_largest(&self, mut position: u64, size: u64, largest: &mut TimeIndexEntry) -> Result<bool, DiskError> {
        if position >= size {
            return Ok(true);
        }
        let file = self.log_file()?;
        let mut scan = HeaderScan::new(&*file, position, size);
        while let Some(header) = self.next_header(&mut scan)? {
            position += header.size_in_bytes() as u64;
            if header.max_timestamp > largest.timestamp
                && let Ok(relative_offset) = u32::try_from(header.last_offset() - self.base_offset)
            {
                *largest = TimeIndexEntry { timestamp: header.max_timestamp, relative_offset };
            }
        }
        Ok(position == size)
    }

    fn has_valid_checksums(&self, size: u64) -> Result<bool, DiskError> {
        if size == 0 {
            return Ok(true);
        }
        let file = self.log_file()?;
        let mut scan = BatchScan::new(&*file, size);
        loop {
            match scan.next() {
                Ok(Some(_)) => {}
                Ok(None) => return Ok(true),
                Err(ScanError::Bad { .. }) => return Ok(false),
                Err(ScanError::Disk(error)) => return Err(DiskError::new("read", &self.path(LOG))(error)),
            }
        }
    }

    /// The next header. `None` if the log is corrupt there; a later read reports that.
    fn next_header(&self, scan: &mut HeaderScan<'_>) -> Result<Option<BatchHeader>, DiskError> {
        match scan.next() {
            Ok(found) => Ok(found.map(|(_, header)| header)),
            Err(ScanError::Bad { .. }) => Ok(None),
            Err(ScanError::Disk(error)) => Err(DiskError::new("read", &self.path(LOG))(error)),
        }
    }

    /// Largest timestamp and the last offset of the batch that holds it.
    pub(crate) fn largest_timestamp(&self) -> Result<Option<(Timestamp, Offset)>, DiskError> {
        let largest = self.times()?.largest;
        let offset = self.base_offset + i64::from(largest.relative_offset);
        Ok((largest.timestamp >= 0).then_some((largest.timestamp, offset)))
    }

    /// The largest timestamp. The file's last change counts too if the records have no timestamps, or some are corrupt.
    pub(crate) fn retention_timestamp(&self) -> Result<Timestamp, DiskError> {
        let Times { largest, is_corrupt, .. } = self.times()?;
        if largest.timestamp >= 0 && !is_corrupt {
            return Ok(largest.timestamp);
        }
        Ok(self.last_modified()?.max(largest.timestamp))
    }

    /// Adds the largest timestamp to the time index, as a roll or a clean shutdown requires.
    pub(crate) fn note_largest_timestamp(&self) -> Result<(), DiskError> {
        let times = self.times()?;
        if times.largest.timestamp > times.last_entry {
            let mut state = self.state.lock();
            state.pending_times.push(times.largest);
            state.times = Some(Times { last_entry: times.largest.timestamp, ..times });
        }
        Ok(())
    }

    /// Where to look for records of `timestamp` or later, at offset `start` or later.
    pub(crate) fn position_for_timestamp(&self, timestamp: Timestamp, start: Offset) -> Result<u64, ReadError> {
        self.times()?;
        let entries = self.state.lock().time_entries_written;
        let written = match entries {
            0 => None,
            _ => time_index::lookup(&self.time_index_around(&|entry| entry.timestamp <= timestamp)?.1, timestamp),
        };
        let written = match written {
            Some(entry) => self.batch_of(entry)?.map(|_| entry),
            None => None,
        };
        let pending = {
            let state = self.state.lock();
            let above = state.pending_times.partition_point(|entry| entry.timestamp <= timestamp);
            above.checked_sub(1).and_then(|index| state.pending_times.get(index).copied())
        };
        let relative = pending.or(written).map_or(0, |entry| entry.relative_offset);
        let target = start.max(self.base_offset + i64::from(relative));
        // The batch that holds the entry's timestamp lies below; the first one after it that can match is at or above.
        Ok(self.find(target, self.size())?.map_or(self.size(), |found| found.position))
    }
}
