//! A disk in memory that simulates faults: lost writes, torn writes, a full disk and I/O errors.
//!
//! Each file has its current bytes and the bytes of its last sync. Each directory has its current names and the names
//! of its last sync. A crash of the process loses nothing. A power cut keeps a part of the unsynced changes, chosen by
//! a seed: sectors of 512 bytes, lengths and names are chosen independently, but a renamed file keeps at least one of
//! its names. Handles from before a crash return errors. The same seed and the same calls give the same disk.

mod file;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::{DirEntry, Disk, DiskFile, DiskLock, Metadata, Open, Space};
use file::SimFile;

const SECTOR_BYTES: usize = 512;

/// How a machine stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process dies: every byte written and every name stays.
    Process,
    /// The power fails. The seed chooses which unsynced changes survive.
    Power(u64),
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This one operation fails with EIO; a write may have happened in part.
    Broken,
    /// Writes fail with ENOSPC, after a part of them, and nothing new is created, until the fault is cleared.
    Full,
    /// As `Full`, but only writes fail. Empty files need no space, as on most file systems.
    FullOfData,
    /// This one operation fails with ENOSPC, even a sync. That happens if space is allocated only at write-back.
    FullOnce,
    /// The machine stops in the middle of this operation: it and all later ones fail. [`SimDisk::crash`] starts it again.
    Stop,
}

/// Runs during a sync.
type SyncHook = Box<dyn FnOnce() + Send>;

/// A disk in memory. Clones share it.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    during_syncs: Arc<Mutex<VecDeque<SyncHook>>>,
}

#[derive(Clone)]
struct State {
    nodes: Vec<Node>,
    /// Grows with each crash. Handles and locks of an older generation are invalid.
    generation: u64,
    locks: BTreeMap<usize, u64>,
    /// The number of mutating operations so far.
    operations: u64,
    faults: Vec<(u64, Fault)>,
    /// Reads of file bytes so far, and which of them fails with EIO.
    reads: u64,
    failing_read: Option<u64>,
    bytes_read: u64,
    /// The next opening of this file finds no descriptor.
    lacks_descriptor: Option<PathBuf>,
    /// While descriptors are scarce: the paths whose last call has failed.
    refused_paths: Option<BTreeSet<PathBuf>>,
    /// The directories that cannot be renamed.
    lower_layer: Vec<usize>,
    /// Whether the files belong to another user.
    is_foreign: bool,
    /// Maximum bytes of all files together.
    capacity: Option<usize>,
    stopped: bool,
    random: SmallRng,
}

#[derive(Clone)]
enum Node {
    File { bytes: Vec<u8>, synced: Vec<u8> },
    Dir { names: BTreeMap<String, usize>, synced: BTreeMap<String, usize> },
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SimDisk").finish_non_exhaustive()
    }
}

impl SimDisk {
    /// An empty disk. The seed decides where a failing write is cut.
    pub fn new(seed: u64) -> SimDisk {
        let root = Node::Dir { names: BTreeMap::new(), synced: BTreeMap::new() };
        let state = State {
            nodes: vec![root],
            generation: 0,
            locks: BTreeMap::new(),
            operations: 0,
            faults: Vec::new(),
            reads: 0,
            failing_read: None,
            bytes_read: 0,
            lacks_descriptor: None,
            refused_paths: None,
            lower_layer: Vec::new(),
            is_foreign: false,
            capacity: None,
            stopped: false,
            random: SmallRng::seed_from_u64(seed),
        };
        SimDisk { state: Arc::new(Mutex::new(state)), during_syncs: Arc::default() }
    }

    /// The next opening of this file fails with EMFILE.
    pub fn lack_descriptor_for(&self, path: &Path) {
        self.state.lock().lacks_descriptor = Some(path.to_owned());
    }

    /// From now on, every call that needs a descriptor fails with EMFILE, and succeeds when it is repeated.
    pub fn make_descriptors_scarce(&self) {
        self.state.lock().refused_paths = Some(BTreeSet::new());
    }

    /// Renaming this directory fails with EXDEV, as on overlayfs.
    ///
    /// # Panics
    /// If the directory does not exist.
    pub fn put_in_lower_layer(&self, dir: &Path) {
        let mut state = self.state.lock();
        let index = state.find(dir).expect("the directory exists");
        state.lower_layer.push(index);
    }

    /// Setting a file's time fails with EPERM, as on a mount of another user.
    pub fn give_to_another_user(&self) {
        self.state.lock().is_foreign = true;
    }

    /// An independent copy with the same content, faults and random state.
    #[must_use]
    pub fn fork(&self) -> SimDisk {
        SimDisk { state: Arc::new(Mutex::new(self.state.lock().clone())), during_syncs: Arc::default() }
    }

    /// Runs `hook` during the next sync of a file's bytes. Each further call adds a hook for the following sync.
    pub fn during_next_sync(&self, hook: impl FnOnce() + Send + 'static) {
        self.during_syncs.lock().push_back(Box::new(hook));
    }

    /// How many operations have changed something.
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// Injects `fault` into mutating operation number `operations() + after`.
    pub fn fail_after(&self, after: u64, fault: Fault) {
        let mut state = self.state.lock();
        state.faults = vec![(state.operations + after, fault)];
    }

    /// As [`SimDisk::fail_after`], but keeps the faults that are already scheduled.
    pub fn also_fail_after(&self, after: u64, fault: Fault) {
        let mut state = self.state.lock();
        let at = state.operations + after;
        state.faults.push((at, fault));
    }

    /// How many times bytes of a file were read.
    pub fn reads(&self) -> u64 {
        self.state.lock().reads
    }

    /// How many bytes of files were read.
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// The read number `reads() + after` fails with EIO, once.
    pub fn fail_read_after(&self, after: u64) {
        let mut state = self.state.lock();
        state.failing_read = Some(state.reads + after);
    }

    /// Limits the free space to `bytes`. Removing files frees more. The limit survives a crash, and `None` lifts it.
    pub fn limit_free_space(&self, bytes: Option<usize>) {
        let mut state = self.state.lock();
        state.capacity = bytes.map(|bytes| state.bytes_below(0) + bytes);
    }

    pub fn clear_faults(&self) {
        let mut state = self.state.lock();
        state.faults.clear();
        state.failing_read = None;
    }

    /// Stop the machine and start it again.
    pub fn crash(&self, crash: Crash) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.locks.clear();
        state.faults.clear();
        state.failing_read = None;
        state.stopped = false;
        if let Crash::Power(seed) = crash {
            let mut random = SmallRng::seed_from_u64(seed);
            let is_dir: Vec<bool> = state.nodes.iter().map(|node| matches!(node, Node::Dir { .. })).collect();
            for node in &mut state.nodes {
                node.lose_power(&mut random, &is_dir);
            }
        }
    }

    /// The bytes of a file, for tests that look at them or change them.
    pub fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state.lock();
        match state.nodes.get(state.find(path).ok()?)? {
            Node::File { bytes, .. } => Some(bytes.clone()),
            Node::Dir { .. } => None,
        }
    }

    /// Replaces the bytes of a file durably, without the broker's knowledge.
    ///
    /// # Panics
    /// If the directory does not exist.
    pub fn set_bytes(&self, path: &Path, content: &[u8]) {
        let mut state = self.state.lock();
        let index = state.find(path).unwrap_or_else(|_| {
            let node = state.add(Node::File { bytes: Vec::new(), synced: Vec::new() });
            let (parent, name) = state.parent(path).expect("the directory exists");
            if let Some(Node::Dir { names, synced }) = state.nodes.get_mut(parent) {
                names.insert(name.clone(), node);
                synced.insert(name, node);
            }
            node
        });
        state.nodes[index] = Node::File { bytes: content.to_vec(), synced: content.to_vec() };
    }

    /// All files of the disk, with their bytes.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.state.lock();
        let mut files = BTreeMap::new();
        let mut open = vec![(PathBuf::from("/"), 0)];
        while let Some((path, index)) = open.pop() {
            match &state.nodes[index] {
                Node::File { bytes, .. } => _ = files.insert(path, bytes.clone()),
                Node::Dir { names, .. } => open.extend(names.iter().map(|(name, &index)| (path.join(name), index))),
            }
        }
        files
    }
}

impl Node {
    fn lose_power(&mut self, random: &mut SmallRng, is_dir: &[bool]) {
        match self {
            Node::File { bytes, synced } => {
                if bytes == synced {
                    return;
                }
                let (short, long) = (bytes.len().min(synced.len()), bytes.len().max(synced.len()));
                let len = if random.random_bool(0.3) { synced.len() } else { random.random_range(short..=long) };
                let mut after = vec![0; len];
                for (index, sector) in after.chunks_mut(SECTOR_BYTES).enumerate() {
                    let at = index * SECTOR_BYTES;
                    let source = if random.random_bool(0.5) { &*bytes } else { &*synced };
                    let end = source.len().min(at + sector.len());
                    if let Some(kept) = source.get(at..end) {
                        sector[..kept.len()].copy_from_slice(kept);
                    }
                }
                bytes.clone_from(&after);
                *synced = after;
            }
            Node::Dir { names, synced } => {
                let all: Vec<String> = names.keys().chain(synced.keys()).cloned().collect();
                let mut after = BTreeMap::new();
                for name in all {
                    let (new, old) = (names.get(&name), synced.get(&name));
                    let kept = if new == old || random.random_bool(0.5) { new } else { old };
                    if let Some(&kept) = kept {
                        after.entry(name).or_insert(kept);
                    }
                }
                // A journal keeps a rename whole: the file is there under the old name, the new one or both.
                for (name, &file) in &*names {
                    if synced.values().any(|&known| known == file) && !after.values().any(|&kept| kept == file) {
                        after.insert(name.clone(), file);
                    }
                }
                // A directory, unlike a file, never has two names.
                let renamed = names.iter().filter(|(_, index)| is_dir.get(**index) == Some(&true));
                for (name, &dir) in renamed.filter(|(name, _)| after.contains_key(*name)).collect::<Vec<_>>() {
                    after.retain(|other, index| *index != dir || other == name);
                }
                names.clone_from(&after);
                *synced = after;
            }
        }
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

fn stopped() -> io::Error {
    io::Error::other("the machine has stopped")
}

impl State {
    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn names(path: &Path) -> Vec<String> {
        let normal = path.components().filter_map(|component| match component {
            Component::Normal(name) => Some(name.to_string_lossy().into_owned()),
            _ => None,
        });
        normal.collect()
    }

    fn child(&self, dir: usize, name: &str) -> io::Result<usize> {
        match self.nodes.get(dir) {
            Some(Node::Dir { names, .. }) => names.get(name).copied().ok_or_else(not_found),
            _ => Err(io::Error::from(io::ErrorKind::NotADirectory)),
        }
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        Self::names(path).iter().try_fold(0, |dir, name| self.child(dir, name))
    }

    fn parent(&self, path: &Path) -> io::Result<(usize, String)> {
        let mut names = Self::names(path);
        let name = names.pop().ok_or_else(not_found)?;
        let dir = names.iter().try_fold(0, |dir, name| self.child(dir, name))?;
        Ok((dir, name))
    }

    fn dir_mut(&mut self, dir: usize) -> io::Result<&mut BTreeMap<String, usize>> {
        match self.nodes.get_mut(dir) {
            Some(Node::Dir { names, .. }) => Ok(names),
            _ => Err(io::Error::from(io::ErrorKind::NotADirectory)),
        }
    }

    fn take_descriptor(&mut self, path: &Path) -> io::Result<()> {
        let is_scarce =
            self.refused_paths.as_mut().is_some_and(|refused| !refused.remove(path) && refused.insert(path.to_owned()));
        if is_scarce || self.lacks_descriptor.take_if(|lacking| lacking == path).is_some() {
            return Err(io::Error::from_raw_os_error(24));
        }
        Ok(())
    }

    /// Counts a mutating operation and applies its fault. With `Some(error)`, the caller does a part of the operation
    /// and then returns that error.
    fn change(&mut self) -> io::Result<Option<io::Error>> {
        if self.stopped {
            return Err(stopped());
        }
        let number = self.operations;
        self.operations += 1;
        let meets = |fault| self.faults.iter().any(|&(at, kind)| kind == fault && number == at);
        if self.faults.iter().any(|&(at, kind)| kind == Fault::Stop && number >= at) {
            self.stopped = true;
            return Ok(Some(stopped()));
        }
        Ok(if meets(Fault::Broken) {
            Some(io::Error::from_raw_os_error(5))
        } else {
            meets(Fault::FullOnce).then(|| io::Error::from_raw_os_error(28))
        })
    }

    /// The bytes of a file, or of all files below a directory.
    fn bytes_below(&self, index: usize) -> usize {
        match &self.nodes[index] {
            Node::File { bytes, .. } => bytes.len(),
            Node::Dir { names, .. } => names.values().map(|child| self.bytes_below(*child)).sum(),
        }
    }

    /// The length that a file can reach.
    fn longest(&self, file: usize) -> usize {
        self.capacity.map_or(usize::MAX, |it| self.bytes_below(file) + it.saturating_sub(self.bytes_below(0)))
    }

    fn is_full(&self) -> bool {
        self.has_begun(Fault::Full)
    }

    fn has_begun(&self, fault: Fault) -> bool {
        self.faults.iter().any(|&(at, kind)| kind == fault && self.operations > at)
    }

    /// As [`State::change`], for an atomic operation.
    fn change_whole(&mut self) -> io::Result<()> {
        match self.change()? {
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        if state.stopped {
            return Err(stopped());
        }
        state.take_descriptor(path)?;
        let index = match state.find(path) {
            Ok(index) if matches!(state.nodes.get(index), Some(Node::File { .. })) => index,
            Ok(_) => return Err(io::Error::from(io::ErrorKind::IsADirectory)),
            Err(error) if error.kind() == io::ErrorKind::NotFound && how == Open::Create => {
                let (parent, name) = state.parent(path)?;
                state.change_whole()?;
                if state.is_full() {
                    return Err(io::Error::from(io::ErrorKind::StorageFull));
                }
                let index = state.add(Node::File { bytes: Vec::new(), synced: Vec::new() });
                state.dir_mut(parent)?.insert(name, index);
                index
            }
            Err(error) => return Err(error),
        };
        Ok(Arc::new(SimFile { disk: self.clone(), index, generation: state.generation }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let index = state.find(from)?;
        if state.lower_layer.contains(&index) {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        let ((from_dir, from_name), (to_dir, to_name)) = (state.parent(from)?, state.parent(to)?);
        state.change_whole()?;
        state.dir_mut(from_dir)?.remove(&from_name);
        state.dir_mut(to_dir)?.insert(to_name, index);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.find(path)?;
        let (dir, name) = state.parent(path)?;
        state.change_whole()?;
        state.dir_mut(dir)?.remove(&name);
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut dir = 0;
        for name in State::names(path) {
            dir = match state.child(dir, &name) {
                Ok(child) => child,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    state.change_whole()?;
                    if state.is_full() {
                        return Err(io::Error::from(io::ErrorKind::StorageFull));
                    }
                    let child = state.add(Node::Dir { names: BTreeMap::new(), synced: BTreeMap::new() });
                    state.dir_mut(dir)?.insert(name, child);
                    child
                }
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }

    /// Removes the entries one at a time, in reverse order, because callers must not rely on an order.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        for entry in self.read_dir(path)?.iter().rev() {
            let path = path.join(&entry.name);
            if entry.is_dir { self.remove_dir_all(&path)? } else { self.remove_file(&path)? }
        }
        self.remove_file(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut state = self.state.lock();
        state.take_descriptor(path)?;
        let index = state.find(path)?;
        let Some(Node::Dir { names, .. }) = state.nodes.get(index) else {
            return Err(io::Error::from(io::ErrorKind::NotADirectory));
        };
        let entry = |(name, &index): (&String, &usize)| match state.nodes.get(index) {
            Some(Node::File { bytes, .. }) => DirEntry { name: name.clone(), is_dir: false, len: bytes.len() as u64 },
            _ => DirEntry { name: name.clone(), is_dir: true, len: 0 },
        };
        Ok(names.iter().map(entry).collect())
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let state = self.state.lock();
        let index = state.find(path)?;
        Ok(match state.nodes.get(index) {
            Some(Node::File { bytes, .. }) => Metadata { is_dir: false, len: bytes.len() as u64, modified: 0 },
            _ => Metadata { is_dir: true, len: 0, modified: 0 },
        })
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.take_descriptor(path)?;
        let index = state.find(path)?;
        state.change_whole()?;
        match state.nodes.get_mut(index) {
            Some(Node::Dir { names, synced }) => synced.clone_from(names),
            _ => return Err(io::Error::from(io::ErrorKind::NotADirectory)),
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let file = self.open(path, Open::Create)?;
        drop(file);
        let mut state = self.state.lock();
        let (index, generation) = (state.find(path)?, state.generation);
        if state.locks.get(&index) == Some(&generation) {
            return Err(io::Error::from(io::ErrorKind::WouldBlock));
        }
        state.locks.insert(index, generation);
        Ok(Box::new(SimLock { disk: self.clone(), index, generation }))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        Ok(Space { total_bytes: 1 << 40, usable_bytes: 1 << 39, device: 0 })
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    index: usize,
    generation: u64,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state.lock();
        if state.locks.get(&self.index) == Some(&self.generation) {
            state.locks.remove(&self.index);
        }
    }
}

#[cfg(test)]
mod tests;
