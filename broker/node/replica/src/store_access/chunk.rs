//! A downloaded chunk in a file of the cache.
//!
//! The file is unlinked at once. It is freed with its last reader, so an eviction never disturbs a read, and a crash
//! leaves nothing behind. Its bytes are checked again before each response.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use milena_protocol::Offset;
use milena_protocol::file_range::{FileRange, FileSource};
use milena_storage::disk::{Disk, Open};
use milena_tier::{Object, Span, Spans};
use parking_lot::Mutex;

use super::TierError;

/// Maximum memory for chunks that cannot be written to the disk.
const IN_MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Makes the files of the cache.
#[derive(Debug)]
pub(super) struct ChunkFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The temporary name of a new file. It is locked until that file is unlinked.
    name: Mutex<String>,
    cache_bytes: u64,
}

/// Whole batches of a tiered segment.
#[derive(Debug)]
pub struct CachedChunk {
    object: Object,
    source: Arc<dyn FileSource>,
    spans: Spans,
    len: usize,
    weight: u64,
    is_on_disk: bool,
    /// Whether the chunk was downloaded by read-ahead.
    pub(super) is_ahead: bool,
    pub(super) is_read: AtomicBool,
    is_corrupt: AtomicBool,
}

impl ChunkFiles {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, cache_bytes: u64) -> Self {
        // Brokers may share the directory.
        Self { disk, dir, name: Mutex::new(format!("remote-chunk-{:016x}.tmp", rand::random::<u64>())), cache_bytes }
    }

    /// Stores a chunk in a file. Blocks. A full or broken disk does not stop consumers: the chunk then stays in memory,
    /// and has a higher weight in the cache.
    pub(super) fn keep(&self, object: Object, bytes: Bytes, is_ahead: bool) -> CachedChunk {
        let (spans, len, file) = (Spans::of(&bytes), bytes.len(), self.write(&bytes).ok());
        let is_on_disk = file.is_some();
        let weight =
            (len as u64).saturating_mul(if is_on_disk { 1 } else { self.cache_bytes.div_ceil(IN_MEMORY_BYTES_MAX) });
        let source = file.unwrap_or_else(|| Arc::new(InMemory(bytes)));
        CachedChunk {
            object,
            source,
            spans,
            len,
            weight,
            is_on_disk,
            is_ahead,
            is_read: false.into(),
            is_corrupt: false.into(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    fn write(&self, bytes: &[u8]) -> io::Result<Arc<dyn FileSource>> {
        let name = self.name.lock();
        let path = self.dir.join(&*name);
        let file = self.disk.open(&path, Open::Create).or_else(|_| {
            self.disk.create_dir_all(&self.dir)?;
            self.disk.open(&path, Open::Create)
        })?;
        self.disk.remove_file(&path)?;
        drop(name);

        file.write_all_at(bytes, 0)?;
        Ok(file)
    }
}

impl CachedChunk {
    pub(super) fn weight(&self) -> u64 {
        self.weight
    }

    pub(super) fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    /// Whether its file has failed a check. The next reader downloads it again.
    pub(super) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    /// The name of its object, for messages.
    pub fn path(&self) -> PathBuf {
        self.object.to_string().into()
    }

    /// Plans a read as `LogReader::read` does. Also returns an offset that no planned batch reaches.
    pub(super) fn plan(
        &self,
        offset: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<Option<(FileRange, Offset)>, TierError> {
        let lacks =
            || self.object.corrupt("an offset is missing from the object, although the segment's index lists it");
        let span = self.spans.holding(offset).ok_or_else(lacks)?;
        let first = if span.is_shared {
            span.find(&self.read(std::slice::from_ref(span))?, offset).ok_or_else(lacks)?
        } else {
            span.bytes.clone()
        };

        let len = (self.len - first.start).min(if min_one_batch { max_bytes.max(first.len()) } else { max_bytes });
        let end = self.spans.covering(first.start..first.start + len).last().map_or(span.end, |last| last.end);
        let range = FileRange { source: Arc::clone(&self.source), position: first.start as u64, len };
        Ok((len >= first.len()).then_some((range, end)))
    }

    /// Checks a planned range, which also brings it into the page cache. Blocks.
    ///
    /// # Errors
    /// The file cannot be read, or has changed.
    pub fn check(&self, range: &FileRange) -> Result<(), TierError> {
        let bytes = range.position as usize..range.position as usize + range.len;
        self.read(self.spans.covering(bytes)).map(drop)
    }

    /// All its bytes, checked. Blocks.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, TierError> {
        self.read(self.spans.covering(0..self.len))
    }

    fn read(&self, spans: &[Span]) -> Result<Vec<u8>, TierError> {
        let Range { start, end } =
            spans.first().map_or(0, |it| it.bytes.start)..spans.last().map_or(0, |it| it.bytes.end);
        let mut bytes = vec![0; end - start];
        let read = self.source.read_exact_at(&mut bytes, start as u64);
        if read.is_ok()
            && spans.iter().all(|span| span.is_intact(&bytes[span.bytes.start - start..span.bytes.end - start]))
        {
            return Ok(bytes);
        }
        self.is_corrupt.store(true, Ordering::Relaxed);
        Err(TierError::local(format_args!("the cached copy of {} is corrupt", self.object)))
    }
}

#[derive(Debug)]
struct InMemory(Bytes);

impl FileSource for InMemory {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        io::Read::read_exact(&mut self.0.get(position as usize..).unwrap_or_default(), buffer)
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::BatchBuilder;
    use milena_storage::SimDisk;
    use milena_tier::{Kind, ObjectId};

    use super::*;

    /// KAFKA-15511: a corrupt file of the cache failed every later read.
    #[test]
    fn a_chunk_whose_file_has_changed_is_not_sent_and_asks_for_a_new_download() {
        let mut batch = BatchBuilder::new();
        batch.append(0, None, Some(b"value"), []);
        let bytes = batch.build().unwrap().freeze();
        let files = ChunkFiles::new(Arc::new(SimDisk::new(1)), "/cache".into(), 1 << 30);
        let keep = || files.keep(ObjectId::default().object(Kind::Chunk(0)), bytes.clone(), false);
        assert!(keep().is_on_disk() && keep().bytes().unwrap() == bytes);

        let changed = CachedChunk { source: Arc::new(InMemory(vec![0; bytes.len()].into())), ..keep() };
        let (range, _) = changed.plan(0, 1, true).unwrap().unwrap();
        assert!(changed.check(&range).is_err() && changed.is_corrupt());
    }
}
