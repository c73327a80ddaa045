//! Reads a segment's index files. A small file is read whole and cached. Of a large one a search reads single entries and
//! one page, so its cost does not depend on how many partitions are read at once.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::Offset;

use super::{INDEX, Segment, TIME_INDEX, TRANSACTION_INDEX};
use crate::descriptors::Slot;
use crate::disk::{DiskFile, Open};
use crate::error::DiskError;
use crate::offset_index::{self, OffsetIndexEntry};
use crate::time_index::{self, TimeIndexEntry};
use crate::transaction_index::{self, AbortedTransaction};

/// Largest index file that is cached.
const CACHED_BYTES_MAX: usize = 32 * 1024;
/// Minimum weight of a cached file, so that empty files cannot accumulate without limit.
const CACHED_BYTES_MIN: usize = 32;
/// Entries that one read takes from a large file.
const PAGE_ENTRIES: usize = 256;

enum IndexFile {
    Cached(Arc<[u8]>),
    Large { file: Arc<dyn DiskFile>, len: usize, path: PathBuf },
}

impl IndexFile {
    fn len(&self) -> usize {
        match self {
            Self::Cached(bytes) => bytes.len(),
            Self::Large { len, .. } => *len,
        }
    }

    /// The part of `range` that the file has.
    fn read(&self, range: Range<usize>) -> Result<Vec<u8>, DiskError> {
        let range = range.start.min(self.len())..range.end.min(self.len());
        match self {
            Self::Cached(bytes) => Ok(bytes.get(range).unwrap_or_default().to_vec()),
            Self::Large { file, path, .. } => {
                let mut bytes = vec![0; range.len()];
                let read = file.read_at_most(&mut bytes, range.start as u64).map_err(DiskError::new("read", path))?;
                bytes.truncate(read);
                Ok(bytes)
            }
        }
    }

    /// Finds the entry at which `is_before` turns false. Returns the entries around it, and the number of the first of
    /// them.
    fn around(&self, entry_bytes: usize, is_before: &dyn Fn(&[u8]) -> bool) -> Result<(usize, Arc<[u8]>), DiskError> {
        if let Self::Cached(bytes) = self {
            return Ok((0, Arc::clone(bytes)));
        }
        let mut low = 0;
        let mut high = self.len() / entry_bytes;
        while high - low > PAGE_ENTRIES {
            let middle = low.midpoint(high);
            if is_before(&self.read(middle * entry_bytes..(middle + 1) * entry_bytes)?) {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok((low, self.read(low * entry_bytes..(high + 1) * entry_bytes)?.into()))
    }
}

impl Segment {
    /// The valid entries of `.index` around the one at which `is_before` turns false, and the number of the first of
    /// them.
    pub(super) fn offset_index_around(
        &self,
        is_before: &dyn Fn(OffsetIndexEntry) -> bool,
    ) -> Result<(usize, Arc<[u8]>), DiskError> {
        // A file that Kafka preallocated ends in zeros.
        let is_before = |bytes: &[u8]| offset_index::entry(bytes, 0).is_some_and(|it| it.position > 0 && is_before(it));
        let valid = |bytes: &[u8]| offset_index::valid_entries(bytes) * offset_index::ENTRY_BYTES;
        self.index_around(&self.offset_index, INDEX, offset_index::ENTRY_BYTES, &valid, &is_before)
    }

    /// Whether `.index` names a batch beyond the end of `.log`.
    pub(crate) fn is_shorter_than_index(&self) -> Result<bool, DiskError> {
        let (_, bytes) = self.offset_index_around(&|_| true)?;
        Ok(offset_index::first_from(&bytes, self.size()).is_some())
    }

    /// As [`Self::offset_index_around`], for `.timeindex`.
    pub(super) fn time_index_around(
        &self,
        is_before: &dyn Fn(TimeIndexEntry) -> bool,
    ) -> Result<(usize, Arc<[u8]>), DiskError> {
        let valid = |bytes: &[u8]| time_index::valid_entries(bytes) * time_index::ENTRY_BYTES;
        let is_before = |bytes: &[u8]| valid(bytes) > 0 && time_index::entry(bytes, 0).is_some_and(is_before);
        self.index_around(&self.time_index, TIME_INDEX, time_index::ENTRY_BYTES, &valid, &is_before)
    }

    /// Adds the aborted transactions that concern `start..upper_bound` to `found`. Returns whether later segments have none.
    pub(crate) fn collect_aborted(
        &self,
        start: Offset,
        upper_bound: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, DiskError> {
        if !self.has_transaction_index() {
            return Ok(false);
        }
        let file = self.index_file(&self.transaction_index, TRANSACTION_INDEX, &<[u8]>::len)?;
        let has_ended = |bytes: &[u8]| transaction_index::entries(bytes).any(|entry| entry.last_offset < start);
        let (first, mut page) = file.around(transaction_index::ENTRY_BYTES, &has_ended)?;

        let mut position = first * transaction_index::ENTRY_BYTES;
        while !page.is_empty() {
            if transaction_index::collect(&page, start, upper_bound, found) {
                return Ok(true);
            }
            position += page.len();
            page = file.read(position..position + PAGE_ENTRIES * transaction_index::ENTRY_BYTES)?.into();
        }
        Ok(false)
    }

    /// All bytes of `.txnindex`; none if there is no such file.
    pub(crate) fn transaction_index_bytes(&self) -> Result<Vec<u8>, DiskError> {
        if !self.has_transaction_index() {
            return Ok(Vec::new());
        }
        self.index_file(&self.transaction_index, TRANSACTION_INDEX, &<[u8]>::len)?.read(0..usize::MAX)
    }

    fn index_around(
        &self,
        slot: &Arc<Slot<Arc<[u8]>>>,
        suffix: &str,
        entry_bytes: usize,
        valid: &dyn Fn(&[u8]) -> usize,
        is_before: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(usize, Arc<[u8]>), DiskError> {
        let file = self.index_file(slot, suffix, valid)?;
        let (first, bytes) = file.around(entry_bytes, is_before)?;
        Ok(match file {
            IndexFile::Cached(_) => (first, bytes),
            IndexFile::Large { .. } => (first, bytes.get(..valid(&bytes)).unwrap_or_default().into()),
        })
    }

    /// Only the first `valid` bytes of a small file are cached.
    fn index_file(
        &self,
        slot: &Arc<Slot<Arc<[u8]>>>,
        suffix: &str,
        valid: &dyn Fn(&[u8]) -> usize,
    ) -> Result<IndexFile, DiskError> {
        // The error says that nothing is cached: the file is large, or cannot be read.
        let load = || -> Result<_, Result<IndexFile, DiskError>> {
            let file = self.open_index(suffix).map_err(Err)?;
            if file.len() > CACHED_BYTES_MAX {
                return Err(Ok(file));
            }
            let mut bytes = file.read(0..file.len()).map_err(Err)?;
            bytes.truncate(valid(&bytes));
            let weight = bytes.len().max(CACHED_BYTES_MIN);
            Ok((bytes.into(), weight))
        };
        self.location.bounded.descriptors.indexes().get(slot, load).map(IndexFile::Cached).or_else(|other| other)
    }

    fn open_index(&self, suffix: &str) -> Result<IndexFile, DiskError> {
        let (path, opened) = self.with_path(suffix, |path| {
            let file = self.location.disk().open(path, Open::Read)?;
            Ok((file.len()? as usize, file))
        });
        match opened {
            Ok((len, file)) => Ok(IndexFile::Large { file, len, path }),
            // A missing offset or time index only slows a search down. Without `.txnindex`, aborted records would count
            // as committed.
            Err(error) if error.kind() == io::ErrorKind::NotFound && suffix != TRANSACTION_INDEX => {
                Ok(IndexFile::Cached(Arc::default()))
            }
            Err(error) => Err(DiskError::new("read", &path)(error)),
        }
    }
}
