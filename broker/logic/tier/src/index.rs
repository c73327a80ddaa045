//! The index of a tiered segment, and how an upload makes it.

use bytes::Bytes;
use milena_metadata::record::Extent;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::{AbortedTransaction, batch_headers};

use crate::catalog::Segment;
use crate::object::{CorruptObject, Kind, Object, ObjectId};

/// The most bytes in a chunk, unless its only batch is larger.
pub const CHUNK_BYTES: usize = 4 << 20;

/// The index entry of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkEntry {
    /// The end of its last batch, exclusive.
    pub end: Offset,
    /// The largest timestamp of its records.
    pub max_timestamp: Timestamp,
    /// Its size.
    pub bytes: u32,
    /// Covers all bytes of the chunk, including the offsets and epochs that the batches' checksums leave out.
    checksum: u32,
}

/// Everything of a tiered segment except its batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    /// Its chunks, in order.
    pub chunks: Vec<ChunkEntry>,
    /// Every aborted transaction that overlaps it, wherever its marker is.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer state snapshot at the end of the segment.
    pub producers: Bytes,
}

/// A segment as its own objects describe it, without a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundSegment {
    /// Its entry for a catalog.
    pub segment: Segment,
    pub(crate) chunks: Vec<ChunkEntry>,
}

impl FoundSegment {
    /// Decodes a segment from its `index` and the first bytes of chunk 0. Without timestamps, retention counts from
    /// `now`.
    pub fn decode(id: ObjectId, index: &[u8], head: &[u8], now: Timestamp) -> Result<Self, CorruptObject> {
        let chunks = SegmentIndex::decode(id, index)?.chunks;
        let first = BatchHeader::parse(head)
            .map_err(|_| id.object(Kind::Chunk(0)).corrupt("it does not begin with a batch"))?;
        let max_timestamp = chunks.iter().map(|chunk| chunk.max_timestamp).max().unwrap_or(-1);
        let extent = Extent {
            end: chunks.last().map_or(first.base_offset, |last| last.end),
            bytes: chunks.iter().map(|chunk| u64::from(chunk.bytes)).sum(),
            timestamp: if max_timestamp < 0 { now } else { max_timestamp },
        };
        let segment = Segment {
            id,
            base: first.base_offset,
            first_epoch: first.leader_epoch,
            chunks: chunks.len() as u32,
            index_bytes: index.len() as u64,
            max_timestamp,
            extent,
        };
        Ok(Self { segment, chunks })
    }
}

impl ChunkEntry {
    /// Checks the bytes that the store has for `chunk`.
    pub fn check(&self, chunk: Object, bytes: &[u8]) -> Result<(), CorruptObject> {
        (milena_protocol::checksum::crc32c(bytes) == self.checksum)
            .then_some(())
            .ok_or(chunk.corrupt("its checksum is wrong"))
    }
}

impl SegmentIndex {
    /// Reads the index of the segment with this id.
    pub fn decode(id: ObjectId, bytes: &[u8]) -> Result<Self, CorruptObject> {
        id.object(Kind::Index).unseal(bytes, |reader| {
            let chunks = reader.array(24, |reader| {
                Ok(ChunkEntry {
                    end: reader.int64()?,
                    max_timestamp: reader.int64()?,
                    bytes: reader.int32()? as u32,
                    checksum: reader.int32()? as u32,
                })
            })?;
            let aborted = reader.array(32, |reader| {
                Ok(AbortedTransaction {
                    producer_id: reader.int64()?,
                    first_offset: reader.int64()?,
                    last_offset: reader.int64()?,
                    last_stable_offset: reader.int64()?,
                })
            })?;
            Ok(Self { chunks, aborted, producers: reader.bytes()? })
        })
    }

    fn encode(&self, id: ObjectId, padding: usize) -> Bytes {
        id.object(Kind::Index).seal(|writer| {
            writer.array(&self.chunks, |writer, chunk| {
                writer.int64(chunk.end);
                writer.int64(chunk.max_timestamp);
                writer.int32(chunk.bytes as i32);
                writer.int32(chunk.checksum as i32);
            });
            writer.array(&self.aborted, |writer, it| {
                for field in [it.producer_id, it.first_offset, it.last_offset, it.last_stable_offset] {
                    writer.int64(field);
                }
            });
            writer.bytes(&self.producers);
            (0..padding).for_each(|_| writer.int8(0));
        })
    }

    /// The number of the chunk with the first batch that ends after `offset`.
    pub fn chunk_of(&self, offset: Offset) -> u32 {
        self.chunks.partition_point(|chunk| chunk.end <= offset) as u32
    }

    /// The aborted transactions that concern `start..end`, in the order of their markers.
    pub fn aborted_in(&self, start: Offset, end: Offset) -> Vec<AbortedTransaction> {
        self.aborted.iter().filter(|it| it.last_offset >= start && it.first_offset < end).copied().collect()
    }
}

/// Describes a segment while its chunks are uploaded.
#[derive(Debug)]
pub struct SegmentWriter {
    segment: Segment,
    last_epoch: LeaderEpoch,
    chunks: Vec<ChunkEntry>,
}

impl SegmentWriter {
    /// Begins a segment at the end of the tier. Retention counts the segment's age from `timestamp`.
    pub fn new(id: ObjectId, base: Offset, timestamp: Timestamp) -> Self {
        let extent = Extent { end: base, bytes: 0, timestamp };
        let segment = Segment { id, base, first_epoch: -1, chunks: 0, index_bytes: 0, max_timestamp: -1, extent };
        Self { segment, last_epoch: -1, chunks: Vec::new() }
    }

    /// Adds whole batches as the next chunk, and returns its object. The caller has verified their checksums.
    pub fn add(&mut self, batches: &[u8]) -> Object {
        let segment = &mut self.segment;
        let mut max_timestamp = -1;
        for header in batch_headers(batches) {
            if segment.extent.end == segment.base {
                segment.first_epoch = header.leader_epoch;
            }
            (segment.extent.end, self.last_epoch) = (header.next_offset(), header.leader_epoch);
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }

        self.chunks.push(ChunkEntry {
            end: segment.extent.end,
            max_timestamp,
            bytes: batches.len() as u32,
            checksum: crate::checksum::of_verified(batches),
        });
        segment.max_timestamp = segment.max_timestamp.max(max_timestamp);
        segment.extent.bytes += batches.len() as u64;
        segment.chunks += 1;
        segment.id.object(Kind::Chunk(segment.chunks - 1))
    }

    /// Returns the bytes of the index, and the segment to pass to [`Catalog::next`](crate::Catalog::next).
    pub fn finish(self, aborted: Vec<AbortedTransaction>, producers: Bytes) -> (Bytes, (Segment, LeaderEpoch)) {
        let index = SegmentIndex { chunks: self.chunks, aborted, producers }.encode(self.segment.id, 0);
        let segment = Segment { index_bytes: index.len() as u64, ..self.segment };
        (index, (segment, self.last_epoch))
    }

    /// Returns the bytes that replace the lost index of `segment`, or `None` if the chunks are not those of that
    /// segment, or if the index would be larger than the catalog says. Another leader may have forgotten producers, so
    /// a smaller index is padded.
    pub fn replace_index(self, segment: &Segment, aborted: Vec<AbortedTransaction>, producers: Bytes) -> Option<Bytes> {
        let is_same = (self.segment.chunks, self.segment.extent) == (segment.chunks, segment.extent);
        let index = SegmentIndex { chunks: self.chunks, aborted, producers };
        let padding = (segment.index_bytes as usize).checked_sub(index.encode(segment.id, 0).len())?;
        is_same.then(|| index.encode(segment.id, padding))
    }
}
