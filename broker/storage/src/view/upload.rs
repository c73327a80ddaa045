//! The reads for an upload to remote storage. None of them takes the append lock.

use std::io;
use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, Timestamp};

use super::LogReader;
use crate::error::{CorruptFile, DiskError, ReadError};
use crate::producer_state::ProducerState;
use crate::retention::SegmentSummary;
use crate::scan::chunk::ChunkScan;
use crate::segment::{LOG, SNAPSHOT, Segment};
use crate::{replay, snapshot};

/// The batches of a closed segment that are still to be read.
#[derive(Debug)]
pub struct ClosedSegment {
    segment: Arc<Segment>,
    position: u64,
    size: u64,
    /// The next batch begins here or later.
    next_offset: Offset,
    /// The offset that a log without gaps has next.
    expected_offset: Offset,
    has_passed_gap: bool,
    /// Where the next segment begins.
    pub end_offset: Offset,
    /// The timestamp that retention uses for the segment.
    pub timestamp: Timestamp,
    /// Bytes of all later segments, the active one included.
    pub newer_bytes: u64,
}

impl ClosedSegment {
    /// The next whole batches: at least one, and otherwise at most `bytes_max`. Empty at the end of the segment.
    /// They replace the contents of `buffer`.
    ///
    /// # Errors
    /// A disk operation fails; `Corrupt` for a wrong checksum, and for offsets that do not belong here.
    pub fn read(&mut self, bytes_max: usize, buffer: Vec<u8>) -> Result<Vec<u8>, ReadError> {
        let file = self.segment.log_file()?;
        let path = self.segment.path(LOG);
        let mut scan = ChunkScan::new(&*file, self.position..self.size, bytes_max, buffer);
        while let Some(batch) = scan.next().map_err(|error| error.at(&path))? {
            if batch.header.base_offset < self.next_offset || batch.header.last_offset() >= self.end_offset {
                let reason = "the batch has unexpected offsets".to_owned();
                return Err(CorruptFile { path, position: batch.position, reason }.into());
            }
            self.has_passed_gap |= batch.header.base_offset > self.expected_offset;
            self.next_offset = batch.header.next_offset();
            self.expected_offset = self.next_offset;
        }
        let bytes = scan.into_bytes();
        self.position += bytes.len() as u64;
        Ok(bytes)
    }

    /// Whether all batches were read.
    pub fn is_read(&self) -> bool {
        self.position == self.size
    }

    /// Whether both read the same segment file, and have the same end offset.
    pub fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.segment, &other.segment) && self.end_offset == other.end_offset
    }

    /// Whether an offset between the start and [`Self::end_offset`] has no batch. Call it after all batches are read.
    pub fn has_gap(&self) -> bool {
        self.has_passed_gap || self.expected_offset < self.end_offset
    }
}

impl LogReader {
    /// The rest of the segment with the first batch that ends after `start`, if it is closed and ends at `bound` or before.
    ///
    /// # Errors
    /// `OffsetOutOfRange`, and disk errors.
    pub fn closed_segment(&self, start: Offset, bound: Offset) -> Result<Option<ClosedSegment>, ReadError> {
        let view = self.view();
        view.check_in_range(start)?;
        let pairs = view.segments.iter().zip(view.segments.iter().skip(1));
        for (index, (segment, next)) in pairs.enumerate().skip(view.segment_of(start)) {
            let size = segment.size();
            let end_offset = next.base_offset();
            if end_offset > bound {
                break;
            }
            if let Some(first) = segment.find(start, size)? {
                let next_offset = segment.base_offset();
                let timestamp = segment.retention_timestamp()?;
                let segment = Arc::clone(segment);
                return Ok(Some(ClosedSegment {
                    segment,
                    position: first.position,
                    size,
                    next_offset,
                    expected_offset: start,
                    has_passed_gap: false,
                    end_offset,
                    timestamp,
                    newer_bytes: (index + 1..view.segments.len()).map(|later| view.limit(later)).sum(),
                }));
            }
        }
        Ok(None)
    }

    /// Where the oldest segment begins. It lies below the log start until retention has removed it.
    pub fn first_base_offset(&self) -> Offset {
        self.view().segments.first().map_or(0, |first| first.base_offset())
    }

    /// The segments from `start` on with their timestamps, the active one last. Bytes below `start` do not count.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn segments_from(&self, start: Offset) -> Result<Vec<(SegmentSummary, Timestamp)>, ReadError> {
        self.with_view(|view| {
            let first = view.segment_of(start);
            let describe = |(index, segment): (usize, &Arc<Segment>)| {
                let skipped = if start > segment.base_offset() { view.position_in(index, start)? } else { 0 };
                let size = view.limit(index).saturating_sub(skipped);
                let timestamp = if size == 0 { 0 } else { segment.retention_timestamp()? };
                Ok((SegmentSummary { end_offset: view.end_of(index), size }, timestamp))
            };
            view.segments.iter().enumerate().skip(first).map(describe).collect()
        })
    }

    /// The number and the bytes of the closed segments that end after `start`. Reads no file.
    pub fn closed_from(&self, start: Offset) -> (u64, u64) {
        let view = self.view();
        let closed = view.segment_of(start)..view.segments.len() - 1;
        (closed.len() as u64, closed.map(|index| view.limit(index)).sum())
    }

    /// The header of the first batch that ends at `offset` or later.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn header_from(&self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        self.with_view(|view| view.first_header_from(offset))
    }

    /// The bytes of the `.snapshot` at `offset`, where a segment begins. An older one and the batches replace a missing one.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn producers_at(&self, offset: Offset) -> Result<Vec<u8>, ReadError> {
        let view = self.view();
        let mut producers = ProducerState::default();
        let mut from = 0;
        for segment in view.segments.iter().take(view.segment_of(offset) + 1).rev() {
            from = segment.base_offset();
            let path = segment.path(SNAPSHOT);
            let bytes = match segment.disk().read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read.map_err(DiskError::new("read", &path))?,
            };
            if let Ok(entries) = snapshot::decode(&bytes) {
                producers = ProducerState::from_snapshot(entries);
                break;
            }
        }
        producers.set_stop_offset(view.stop_offset, from);
        replay::replay(&view.segments, from, offset, |header, marker| replay::apply(&mut producers, header, marker))?;
        producers.advance_to(offset);
        Ok(snapshot::encode(&producers))
    }
}
