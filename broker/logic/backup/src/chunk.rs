//! Chunks: the objects that hold batches, and the buffer in which they grow.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_mirror::copy::batches::{Batch, walk};
use milena_protocol::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::object::{ObjectError, ObjectRef};

/// Maximum size of a chunk, unless it has only one extent.
const CHUNK_BYTES_MAX: usize = 8 << 20;
/// Maximum size of all unfinished chunks.
const BUFFER_BYTES_MAX: usize = 32 << 20;

/// Batches of one topic. The object is the bytes of its extents, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    #[serde(flatten)]
    pub object: ObjectRef,
    pub topic: String,
    pub extents: Vec<Extent>,
}

/// Consecutive batches of one chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub partition: i32,
    pub chain: u64,
    /// The end of the chain's previous extent, or the offset at which the chain began.
    pub start: Offset,
    /// The offset after the last batch.
    pub end: Offset,
    pub size: usize,
    /// The smallest of the batches' largest timestamps, if they have any.
    pub oldest_ms: Option<Timestamp>,
}

impl Chunk {
    /// Each extent with its bytes.
    pub fn split<'a>(&'a self, bytes: &Bytes) -> Result<Vec<(&'a Extent, Bytes)>, ObjectError> {
        let mut rest = bytes.clone();
        let mut extents = Vec::new();
        for extent in &self.extents {
            if extent.size > rest.len() {
                return Err(ObjectError::corrupt("it is shorter than its index says"));
            }
            extents.push((extent, rest.split_to(extent.size)));
        }
        Ok(extents)
    }

    /// Checks every batch against its checksum and the index.
    pub fn check(&self, bytes: &Bytes) -> Result<(), ObjectError> {
        self.split(bytes)?.iter().try_for_each(|(extent, bytes)| extent.batches(bytes).map(drop))
    }
}

impl Extent {
    /// Parses the extent's bytes, and checks every batch.
    pub(crate) fn batches<'a>(&self, bytes: &'a [u8]) -> Result<Vec<Batch<'a>>, ObjectError> {
        let batches = walk(bytes).map_err(ObjectError::Corrupt)?;
        batches.iter().try_for_each(Batch::check_crc).map_err(ObjectError::Corrupt)?;

        let is_whole = batches.iter().map(Batch::size).sum::<usize>() == bytes.len();
        let begins_inside = batches.first().is_some_and(|first| first.end() > self.start);
        if !is_whole || !begins_inside || batches.last().map(Batch::end) != Some(self.end) {
            return Err(ObjectError::corrupt("its batches have other offsets than its index says"));
        }
        Ok(batches)
    }
}

/// A chunk that has no name yet.
#[derive(Debug, Default)]
pub struct NewChunk {
    pub topic: String,
    pub extents: Vec<Extent>,
    pub bytes: Vec<u8>,
}

/// The unfinished chunk of each topic. A chunk has one topic, so that a topic with a long retention keeps no other
/// topic's records in the store.
#[derive(Debug, Default)]
pub struct Buffer {
    chunks: BTreeMap<String, NewChunk>,
    size: usize,
}

impl Buffer {
    /// Adds an extent, and returns the chunks that must be written now.
    pub fn push(&mut self, topic: &str, extent: Extent, bytes: &[u8]) -> Vec<NewChunk> {
        assert_eq!(extent.size, bytes.len(), "an index finds each extent by the sizes of those before it");
        let mut finished = Vec::new();
        if self.chunks.get(topic).is_some_and(|chunk| chunk.bytes.len() + bytes.len() > CHUNK_BYTES_MAX) {
            finished.extend(self.take(topic));
        }

        let chunk = self.chunks.entry(topic.to_owned()).or_default();
        chunk.bytes.extend_from_slice(bytes);
        match chunk.extents.last_mut() {
            Some(last) if (last.partition, last.chain, last.end) == (extent.partition, extent.chain, extent.start) => {
                last.end = extent.end;
                last.size += extent.size;
                last.oldest_ms = last.oldest_ms.into_iter().chain(extent.oldest_ms).min();
            }
            _ => chunk.extents.push(extent),
        }
        self.size += bytes.len();

        while self.size > BUFFER_BYTES_MAX {
            finished.extend(self.take_largest());
        }
        finished
    }

    /// Finishes the largest chunk; `None` if the buffer is empty.
    fn take_largest(&mut self) -> Option<NewChunk> {
        let largest = self.chunks.iter().max_by_key(|(_, chunk)| chunk.bytes.len())?.0.clone();
        self.take(&largest)
    }

    /// Finishes all chunks.
    pub fn take_all(&mut self) -> impl Iterator<Item = NewChunk> + use<> {
        std::mem::take(self).chunks.into_iter().map(|(topic, chunk)| NewChunk { topic, ..chunk })
    }

    fn take(&mut self, topic: &str) -> Option<NewChunk> {
        let (topic, chunk) = self.chunks.remove_entry(topic)?;
        self.size -= chunk.bytes.len();
        Some(NewChunk { topic, ..chunk })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn push(buffer: &mut Buffer, topic: &str, start: Offset, size: usize) -> Vec<(String, usize, usize)> {
        let extent = Extent { partition: 0, chain: 1, start, end: start + 1, size, oldest_ms: None };
        let finished = buffer.push(topic, extent, &vec![0; size]);
        finished.into_iter().map(|chunk| (chunk.topic, chunk.extents.len(), chunk.bytes.len())).collect()
    }

    #[test]
    fn a_full_chunk_is_finished_with_its_consecutive_extents_merged() {
        let mut buffer = Buffer::default();
        assert_eq!(push(&mut buffer, "a", 0, 4 * MIB), []);
        assert_eq!(push(&mut buffer, "a", 1, 4 * MIB), []);
        assert_eq!(push(&mut buffer, "a", 2, 1), [("a".to_owned(), 1, 8 * MIB)]);
    }

    #[test]
    fn a_full_buffer_finishes_its_largest_chunk() {
        let mut buffer = Buffer::default();
        for (topic, size) in [("a", 6), ("b", 7), ("c", 6), ("d", 6), ("e", 6)] {
            assert_eq!(push(&mut buffer, topic, 0, size * MIB), []);
        }
        assert_eq!(push(&mut buffer, "f", 0, 2 * MIB), [("b".to_owned(), 1, 7 * MIB)]);
        assert_eq!(buffer.take_all().count(), 5);
    }
}
