//! Finds offsets by time, for ListOffsets. Source: `UnifiedLog.fetchOffsetByTimestamp`.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_protocol::compression::{Codec, CompressionError, decompress_until};
use milena_protocol::legacy::message_set::{MessageRecord, MessageSetError, MessageView};
use milena_protocol::record_batch::{BatchError, BatchHeader, BatchView};
use milena_protocol::records::{RecordView, Search, largest_size};
use milena_protocol::types::{LeaderEpoch, NO_LEADER_EPOCH, Offset, Timestamp};
use parking_lot::Mutex;

use super::LogReader;
use crate::disk::DiskFile;
use crate::error::{CorruptFile, DiskError, ReadError};
use crate::scan::{HeaderScan, headers};
use crate::segment::{LOG, Segment};
use crate::validate::{DECOMPRESSED_BYTES_AT_ONCE, LARGE_BATCH};

/// Maximum decompressed size of a batch during a timestamp lookup. Large batches are decompressed one at a time.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 28;

/// Limits the concurrent lookups, because each may decompress a batch, and any client may request one.
static LOOK_UPS: [Mutex<()>; 4] = [const { Mutex::new(()) }; 4];
static NEXT_LOOK_UP: AtomicUsize = AtomicUsize::new(0);

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// Timestamp of the record.
    pub timestamp: Timestamp,
    pub offset: Offset,
    /// Leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
    /// Size of the largest record that Kafka decompresses in this batch to find it; 0 in an uncompressed batch.
    pub largest_decompressed: usize,
}

impl LogReader {
    /// The first record at or above the log start whose timestamp is `timestamp` or later, if it lies below `upper_bound_exclusive`.
    ///
    /// A disk operation fails; `Corrupt` for a corrupt batch; `Undecodable` if a batch with a valid checksum cannot be
    /// decoded.
    pub fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
        upper_bound_exclusive: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let view = self.view();
        for (index, segment) in view.segments.iter().enumerate().skip(self.first_segment_reaching(&view, timestamp)?) {
            let is_active = index + 1 == view.segments.len();
            let largest = segment.largest_timestamp()?;
            if !is_active && largest.is_none_or(|(largest, _)| largest < timestamp) {
                continue;
            }
            let position = segment.position_for_timestamp(timestamp, view.log_start_offset)?;
            let wanted = |header: &BatchHeader| header.max_timestamp >= timestamp;
            let matches =
                |found: &TimestampOffset| found.timestamp >= timestamp && found.offset >= view.log_start_offset;
            if let Some(found) = first_record(segment, position, view.limit(index), wanted, matches)? {
                return Ok(Some(found).filter(|found| found.offset < upper_bound_exclusive));
            }
        }
        Ok(None)
    }

    /// The first record that holds the largest timestamp of the log.
    ///
    /// A disk operation fails; `Corrupt` for a corrupt batch; `Undecodable` if a batch with a valid checksum cannot be
    /// decoded.
    pub fn max_timestamp_offset(&self) -> Result<Option<TimestampOffset>, ReadError> {
        let view = self.view();
        let mut best: Option<(usize, Timestamp, Offset)> = None;
        for (index, segment) in view.segments.iter().enumerate() {
            if let Some((timestamp, offset)) = segment.largest_timestamp()?
                && best.is_none_or(|(_, best, _)| timestamp > best)
            {
                best = Some((index, timestamp, offset));
            }
        }
        let Some((index, timestamp, batch_last_offset)) = best else { return Ok(None) };
        let Some(segment) = view.segments.get(index) else { return Ok(None) };
        let limit = view.limit(index);
        let Some(batch) = segment.find(batch_last_offset, limit)? else { return Ok(None) };
        first_record(segment, batch.position, limit, |_| true, |found| found.timestamp >= timestamp)
    }

    /// The base offsets of segments for ListOffsets v0, largest first and at most `max_num_offsets`. They belong to the
    /// newest segment that was last modified at or before `timestamp`, and to all earlier segments. If the active
    /// segment is not empty, the log end counts as a segment that was modified `now`. With `None`, the time is ignored.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn segment_offsets_before(
        &self,
        timestamp: Option<Timestamp>,
        max_num_offsets: usize,
        now: Timestamp,
    ) -> Result<Vec<Offset>, ReadError> {
        let view = self.view();
        let mut offsets: Vec<Offset> = Vec::new();
        if view.active_bytes > 0 && timestamp.is_none_or(|timestamp| now <= timestamp) && max_num_offsets > 0 {
            offsets.push(view.log_end_offset);
        }
        for segment in view.segments.iter().rev() {
            if offsets.len() >= max_num_offsets {
                break;
            }
            // Once a segment is old enough, all earlier segments are included, whatever their time.
            let is_old_enough = match timestamp {
                Some(timestamp) if offsets.is_empty() => segment.last_modified()? <= timestamp,
                Some(_) | None => true,
            };
            if is_old_enough {
                offsets.push(segment.base_offset().max(view.log_start_offset));
            }
        }
        offsets.sort_unstable_by(|one, other| other.cmp(one));
        Ok(offsets)
    }
}

/// The first record that `matches`, in batches from `position` on whose header is `wanted`.
fn first_record(
    segment: &Segment,
    position: u64,
    limit: u64,
    wanted: impl Fn(&BatchHeader) -> bool,
    matches: impl Fn(&TimestampOffset) -> bool,
) -> Result<Option<TimestampOffset>, ReadError> {
    let file = segment.log_file()?;
    let mut scan = HeaderScan::new(&*file, position, limit);
    while let Some((position, header)) = scan.next().map_err(|error| error.at(&segment.path(LOG)))? {
        if !wanted(&header) {
            continue;
        }
        let _permit = LOOK_UPS[NEXT_LOOK_UP.fetch_add(1, Ordering::Relaxed) % LOOK_UPS.len()].lock();
        let corrupt = |reason: String| CorruptFile { path: segment.path(LOG), position, reason };
        let bytes = read_batch(segment, &*file, position, &header)?;
        if let Some(found) = first_in_batch(&bytes, &header, &matches, corrupt)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The first record in these batches that lies at or above `start` and has `timestamp` or a later one. Errors name `path`.
///
/// # Errors
/// A batch cannot be decoded.
pub fn first_record_in(
    bytes: &[u8],
    path: &Path,
    timestamp: Timestamp,
    start: Offset,
) -> Result<Option<TimestampOffset>, ReadError> {
    let _permit = LOOK_UPS[NEXT_LOOK_UP.fetch_add(1, Ordering::Relaxed) % LOOK_UPS.len()].lock();
    let matches = |found: &TimestampOffset| found.timestamp >= timestamp && found.offset >= start;
    let mut position = 0;
    for header in headers(bytes) {
        let batch = &bytes[position..position + header.size_in_bytes()];
        let corrupt = |reason| CorruptFile { path: path.to_owned(), position: position as u64, reason };
        if header.max_timestamp >= timestamp
            && header.last_offset() >= start
            && let Some(found) = first_in_batch(batch, &header, matches, corrupt)?
        {
            return Ok(Some(found));
        }
        position += batch.len();
    }
    Ok(None)
}

/// As [`first_record`] in one batch. Decompresses it only up to the match.
fn first_in_batch(
    bytes: &[u8],
    header: &BatchHeader,
    matches: impl Fn(&TimestampOffset) -> bool,
    corrupt: impl Fn(String) -> CorruptFile,
) -> Result<Option<TimestampOffset>, ReadError> {
    let undecodable = |reason: String| ReadError::Undecodable(corrupt(reason));
    let batch = match BatchView::parse(bytes) {
        Err(BatchError::OldMagic { .. }) => match first_in_message(bytes, matches) {
            Ok(found) => return Ok(found),
            Err(error) if error.code() == 2 => return Err(corrupt(error.to_string()).into()),
            Err(error) => return Err(undecodable(error.to_string())),
        },
        batch => batch.map_err(|error| corrupt(error.to_string()))?,
    };
    if !batch.crc_is_valid() {
        return Err(corrupt("the batch has a wrong checksum".to_owned()).into());
    }
    let codec = header.attributes.codec().map_err(|id| undecodable(format!("unknown codec {id}")))?;
    let found = |record: &RecordView<'_>| TimestampOffset {
        timestamp: header.record_timestamp(record.timestamp_delta),
        offset: header.base_offset + i64::from(record.offset_delta),
        leader_epoch: header.leader_epoch,
        largest_decompressed: 0,
    };
    let mut search = Search::new(header.records_count, |record| matches(&found(record)));

    // The guard is declared first, so that it outlives the buffer.
    let _large_batch_guard;
    let mut decompressed = Vec::new();
    let plain = if codec == Codec::None {
        batch.record_bytes()
    } else {
        let mut decompress = |bytes_max| {
            decompress_until(codec, batch.record_bytes(), bytes_max, &mut decompressed, |so_far| {
                search.is_decided_by(so_far)
            })
        };
        let mut result = decompress(DECOMPRESSED_BYTES_AT_ONCE);
        if matches!(result, Err(CompressionError::TooLarge { .. })) {
            _large_batch_guard = LARGE_BATCH.lock();
            result = decompress(DECOMPRESSED_BYTES_MAX);
        }
        result.map_err(|error| undecodable(error.to_string()))?;
        &decompressed[..]
    };

    let first = search.find(plain).map_err(|error| undecodable(error.to_string()))?;
    Ok(first.map(|(index, record)| {
        let largest_decompressed = if codec == Codec::None { 0 } else { largest_size(plain, index + 1) };
        TimestampOffset { largest_decompressed, ..found(&record) }
    }))
}

/// As [`first_record`] in one message of magic 0 or 1, which may be a wrapper.
fn first_in_message(
    bytes: &[u8],
    matches: impl Fn(&TimestampOffset) -> bool,
) -> Result<Option<TimestampOffset>, MessageSetError> {
    let message = MessageView::parse(bytes).map_err(MessageSetError::Frame)?;
    message.check_crc()?;
    let (_large_batch_guard, mut large);
    let mut small = Vec::new();
    let records = match message.records(DECOMPRESSED_BYTES_AT_ONCE, &mut small) {
        Err(MessageSetError::DecompressedTooLarge { .. }) => {
            _large_batch_guard = LARGE_BATCH.lock();
            large = Vec::new();
            message.records(DECOMPRESSED_BYTES_MAX, &mut large)?
        }
        records => records?,
    };
    let largest_decompressed = records.largest_inner_size();
    for record in records {
        let MessageRecord { offset, timestamp, .. } = record?;
        let found = TimestampOffset { timestamp, offset, leader_epoch: NO_LEADER_EPOCH, largest_decompressed };
        if matches(&found) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn read_batch(
    segment: &Segment,
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
) -> Result<Vec<u8>, DiskError> {
    let mut bytes = vec![0; header.size_in_bytes()];
    file.read_exact_at(&mut bytes, position).map_err(DiskError::new("read", &segment.path(LOG)))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use milena_protocol::compression::Level;
    use milena_protocol::record_batch::{LOG_OVERHEAD, recompute_crc};
    use milena_protocol::records::BatchBuilder;

    use super::*;

    /// The batch has a valid checksum, but the end of its compressed stream is missing.
    #[test]
    fn a_lookup_decompresses_only_up_to_its_match() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut builder = BatchBuilder::new().compression(codec, Level::DEFAULT);
            for timestamp in 0..900 {
                builder.append(timestamp, None, Some(&[7; 1000]), []);
            }
            let mut batch = builder.build().unwrap();
            let header = BatchHeader::parse(&batch).unwrap();
            let size = batch.len() - 50;
            batch.truncate(size);
            BatchHeader { batch_length: (size - LOG_OVERHEAD) as i32, ..header }.write(&mut batch);
            recompute_crc(&mut batch);

            let look_up = |timestamp| first_record_in(&batch, Path::new("log"), timestamp, 0);
            for timestamp in [0, 500] {
                assert_eq!(look_up(timestamp).unwrap().map(|found| found.offset), Some(timestamp), "{codec:?}");
            }
            assert!(matches!(look_up(899), Err(ReadError::Undecodable(_))), "{codec:?}");
        }
    }
}
