//! The newest record of each key, in bounded memory and linear time.
//!
//! When the table is full, its entries are sorted and appended to a temporary file as one run. In the end the runs are merged. An entry
//! takes 24 bytes there.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use milena_protocol::types::Offset;

use crate::disk::{DiskFile, Open};
use crate::error::DiskError;
use crate::removal::{self, Reason};
use crate::segment::{LogLocation, TEMPORARY};
use crate::view::LogReader;

const ENTRY_BYTES: usize = 24;
/// Bytes of a run that the merge reads at once.
const BUFFER_BYTES: u64 = 1024 * ENTRY_BYTES as u64;
/// The file leaves this much disk space to the logs.
const RESERVE_BYTES: u64 = 16 << 20;

/// The hash of a key, the offset of a record, and the hash of that record. A tombstone has the hash 0.
type Entry = (u64, Offset, u64);

/// The keys of one digest.
#[derive(Debug)]
pub struct KeyTable {
    location: Arc<LogLocation>,
    name: String,
    keys_max: usize,
    newest: HashMap<u64, (Offset, u64)>,
    /// The temporary file is unlinked, so it is deleted when this table is dropped.
    file: Option<Arc<dyn DiskFile>>,
    /// Their positions in the file.
    runs: Vec<Range<u64>>,
}

impl KeyTable {
    /// An empty table for one digest of this log, with at most `keys_max` keys in memory. `unique` is random.
    pub fn new(reader: &LogReader, keys_max: usize, unique: u64) -> Self {
        let (location, name) =
            (Arc::clone(reader.view().segments[0].location()), format!("keys-{unique:x}{TEMPORARY}"));
        Self { location, name, keys_max: keys_max.max(1), newest: HashMap::new(), file: None, runs: Vec::new() }
    }

    /// No record of these keys is live, because another log has [listed](super::Method::Keys) later ones with the same secret.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn replace(&mut self, keys: impl IntoIterator<Item = u64>) -> Result<(), DiskError> {
        keys.into_iter().try_for_each(|key| self.insert((key, Offset::MAX, 0)))
    }

    pub(super) fn insert(&mut self, (key, offset, hash): Entry) -> Result<(), DiskError> {
        let newest = self.newest.entry(key).or_insert((offset, hash));
        *newest = (offset, hash).max(*newest);
        if self.newest.len() > self.keys_max { self.write_run() } else { Ok(()) }
    }

    /// Whether the table has a key; `None` if only the merge can tell.
    pub(super) fn contains(&self, key: u64) -> Option<bool> {
        self.runs.is_empty().then(|| self.newest.contains_key(&key))
    }

    /// Calls `add` with the offset and the hash of each key's newest record, unless that is a tombstone.
    pub(super) fn finish(mut self, add: &mut dyn FnMut(Offset, u64)) -> Result<(), DiskError> {
        let Some(file) = self.file.clone() else {
            self.newest.into_values().filter(|(_, hash)| *hash != 0).for_each(|(offset, hash)| add(offset, hash));
            return Ok(());
        };
        self.write_run()?;

        let path = self.path();
        let mut runs: Vec<Run> = self.runs.into_iter().map(|unread| Run { unread, entries: Vec::new() }).collect();
        let mut heads = BinaryHeap::new();
        let mut advance = |heads: &mut BinaryHeap<_>, index: usize| {
            let next = runs[index].next(&*file).map_err(DiskError::new("read", &path))?;
            heads.extend(next.map(|(key, offset, hash)| (Reverse(key), offset, hash, index)));
            Ok(index + 1 < runs.len())
        };
        let mut index = 0;
        while advance(&mut heads, index)? {
            index += 1;
        }

        // The newest record of a key comes first.
        let mut previous = None;
        while let Some((key, offset, hash, index)) = heads.pop() {
            if previous.replace(key) != Some(key) && hash != 0 {
                add(offset, hash);
            }
            advance(&mut heads, index)?;
        }
        Ok(())
    }

    fn path(&self) -> PathBuf {
        self.location.dir().join(&self.name)
    }

    fn write_run(&mut self) -> Result<(), DiskError> {
        let mut entries: Vec<Entry> = self.newest.drain().map(|(key, (offset, hash))| (key, offset, hash)).collect();
        entries.sort_unstable();
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for (key, offset, hash) in entries {
            bytes.put_u64(key);
            bytes.put_i64(offset);
            bytes.put_u64(hash);
        }

        let (path, start) = (self.path(), self.runs.last().map_or(0, |run| run.end));
        self.runs.push(start..start + bytes.len() as u64);
        self.append(&bytes, start).map_err(DiskError::new("write", &path))
    }

    fn append(&mut self, bytes: &[u8], position: u64) -> io::Result<()> {
        let (disk, path) = (self.location.disk(), self.path());
        if disk.space(&self.location.dir()).is_ok_and(|space| space.usable_bytes < bytes.len() as u64 + RESERVE_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.file.is_none() {
            self.file = Some(disk.open(&path, Open::Create)?);
            removal::remove_file(disk, &path, Reason::NoRecords)?;
        }
        self.file.iter().try_for_each(|file| file.write_all_at(bytes, position))
    }
}

/// The rest of a sorted run.
struct Run {
    unread: Range<u64>,
    /// The next entry is the last.
    entries: Vec<Entry>,
}

impl Run {
    fn next(&mut self, file: &dyn DiskFile) -> io::Result<Option<Entry>> {
        if self.entries.is_empty() && !self.unread.is_empty() {
            let mut bytes = vec![0; BUFFER_BYTES.min(self.unread.end - self.unread.start) as usize];
            file.read_exact_at(&mut bytes, self.unread.start)?;
            self.unread.start += bytes.len() as u64;
            let decode = |mut entry: &[u8]| (entry.get_u64(), entry.get_i64(), entry.get_u64());
            self.entries.extend(bytes.chunks_exact(ENTRY_BYTES).rev().map(decode));
        }
        Ok(self.entries.pop())
    }
}
