//! The kept logs of all log dirs of a broker. The thread that takes a log owns its directory, so a log is either removed
//! or undeleted.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_protocol::types::{Offset, Timestamp};
use parking_lot::{Mutex, ReentrantMutex};
use uuid::Uuid;

use super::{KeptLog, NOTE, read_note};
use crate::disk::Disk;
use crate::error::DiskError;
use crate::partition_dir::{PartitionDirKind, parse_dir_name, unique_of};

const TARGET: &str = "kafka.log.LogManager";
/// Kept logs are removed while a smaller part of the disk's bytes or inodes is free.
const FREE_PERCENT_MIN: u64 = 20;
/// A directory, a segment with two indexes, `partition.metadata` and the note.
const INODES_PER_LOG_MIN: u64 = 6;

/// The topic id and the partition.
type Key = (Uuid, i32);

/// A kept log that is intact once its newest records are synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsynced {
    pub(super) recovery_point: Offset,
}

/// The registry of kept logs. It holds no descriptors.
#[derive(Debug)]
pub struct KeptLogs {
    /// It does not reclaim space, so a removal never starts another.
    pub(super) disk: Arc<dyn Disk>,
    /// Never held during disk I/O.
    logs: Mutex<BTreeMap<Key, Entry>>,
    /// For each device, a lock that is held during a removal. It is reentrant, because a test's disk acts during a sync.
    removing: Mutex<BTreeMap<u64, Arc<ReentrantMutex<()>>>>,
    /// Counts the finished removals.
    pub(super) removals: AtomicU64,
}

#[derive(Debug, Clone)]
struct Entry {
    log: KeptLog,
    log_dir: usize,
    device: u64,
    deleted_ms: Timestamp,
    unsynced: Option<Unsynced>,
    /// Whether an undelete of its topic has begun.
    is_needed: bool,
    /// Whether a thread is removing or renaming it, or its removal or its log dir has failed.
    is_taken: bool,
}

fn of_topic(topic_id: Uuid) -> RangeInclusive<Key> {
    (topic_id, i32::MIN)..=(topic_id, i32::MAX)
}

impl KeptLogs {
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk, logs: Mutex::default(), removing: Mutex::default(), removals: AtomicU64::new(0) })
    }

    /// The disk, with its true free space.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Registers a log. Returns false if its partition has one already. Blocks on disk I/O.
    pub fn add(&self, log: KeptLog, log_dir: usize, deleted_ms: Timestamp, unsynced: Option<Unsynced>) -> bool {
        let (key, device) = ((log.topic_id, log.partition), self.device_of(&log.path).unwrap_or(0));
        let mut logs = self.logs.lock();
        let is_new = !logs.contains_key(&key);
        if is_new {
            logs.insert(key, Entry { log, log_dir, device, deleted_ms, unsynced, is_needed: false, is_taken: false });
        }
        is_new
    }

    /// Registers the logs of a locked log dir before the metadata is known, because fetching the metadata may need their
    /// space. It skips what it cannot read. Blocks on disk I/O.
    pub fn add_all(&self, log_dir: usize, path: &Path) {
        for entry in self.disk.read_dir(path).unwrap_or_default() {
            let dir = path.join(&entry.name);
            if let Some((name, PartitionDirKind::Deleted)) = parse_dir_name(&entry.name)
                && let Some(topic_id) = unique_of(&entry.name)
                && let Ok(Some(log)) = read_note(&*self.disk, &dir, topic_id, name.partition)
                && let Ok(note) = self.disk.metadata(&dir.join(NOTE))
            {
                self.add(log, log_dir, note.modified, None);
            }
        }
    }

    /// Forgets all logs, and waits for the removals that have begun.
    pub fn clear(&self) {
        self.logs.lock().clear();
        let locks = self.removing.lock().clone();
        for lock in locks.values() {
            drop(lock.lock());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.logs.lock().is_empty()
    }

    /// The logs of a topic, by partition.
    pub fn of_topic(&self, topic_id: Uuid) -> Vec<KeptLog> {
        let logs = self.logs.lock();
        logs.range(of_topic(topic_id)).filter(|(_, it)| !it.is_taken).map(|(_, it)| it.log.clone()).collect()
    }

    /// Whether a topic has a log, or the removal of one has not ended.
    pub fn has_files_of(&self, topic_id: Uuid) -> bool {
        self.logs.lock().range(of_topic(topic_id)).next().is_some()
    }

    /// Whether a log of the topic waits for [`KeptLogs::sync_next`].
    pub fn is_syncing(&self, topic_id: Uuid) -> bool {
        self.logs.lock().range(of_topic(topic_id)).any(|(_, it)| it.unsynced.is_some() && !it.is_taken)
    }

    pub fn log_dir_of(&self, topic_id: Uuid, partition: i32) -> Option<usize> {
        self.logs.lock().get(&(topic_id, partition)).filter(|it| !it.is_taken).map(|it| it.log_dir)
    }

    /// The partitions that have a log in a log dir, by topic id.
    pub fn in_log_dir(&self, log_dir: usize) -> BTreeMap<Uuid, Vec<i32>> {
        let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for it in self.logs.lock().values().filter(|it| it.log_dir == log_dir && !it.is_taken) {
            topics.entry(it.log.topic_id).or_default().push(it.log.partition);
        }
        topics
    }

    /// The bytes on a [device](crate::disk::Space::device).
    pub fn bytes_on(&self, device: u64) -> u64 {
        self.logs.lock().values().filter(|it| it.device == device && !it.is_taken).map(|it| it.log.bytes).sum()
    }

    /// The logs of a topic that an undelete needs are the last to be removed for space.
    pub fn set_needed(&self, topic_id: Uuid, is_needed: bool) {
        self.logs.lock().range_mut(of_topic(topic_id)).for_each(|(_, it)| it.is_needed = is_needed);
    }

    /// Hides the logs of a log dir that has failed. Their files stay.
    pub fn give_up(&self, log_dir: usize) {
        for entry in self.logs.lock().values_mut().filter(|it| it.log_dir == log_dir) {
            entry.is_taken = true;
        }
    }

    /// Syncs one log of a log dir. Returns false if none needs that.
    ///
    /// # Errors
    /// A disk operation fails. The log stays, and is never intact.
    pub fn sync_next(&self, log_dir: usize) -> Result<bool, DiskError> {
        let waits = |it: &&Entry| it.log_dir == log_dir && it.unsynced.is_some() && !it.is_taken;
        let next = self.logs.lock().values().find(waits).cloned();
        let Some(Entry { log, unsynced: Some(Unsynced { recovery_point }), .. }) = next else { return Ok(false) };

        let synced = log.sync(&*self.disk, recovery_point);
        if let Some(entry) = self.logs.lock().get_mut(&(log.topic_id, log.partition)) {
            entry.unsynced = None;
            entry.log.is_intact = synced.is_ok();
        }
        match synced {
            // A missing file was removed meanwhile.
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(DiskError::new("sync", &log.path)(error)),
            _ => Ok(true),
        }
    }

    /// Gives a log to the topic of an undelete, and renames its directory to `to`. The caller syncs the log dir.
    ///
    /// # Errors
    /// The log is gone, or a disk operation fails and the log stays.
    pub fn undelete(&self, disk: &dyn Disk, key: (Uuid, i32), new_topic_id: Uuid, to: &Path) -> Result<(), DiskError> {
        let missing = || Err(DiskError::new("find the kept log for", to)(io::ErrorKind::NotFound.into()));
        self.hand_over(key, |log| log.rename_for(disk, new_topic_id, to)).unwrap_or_else(missing)
    }

    /// Lets `rename` take a log's directory. After an error, the log stays. Returns `None` if the log is gone.
    pub fn hand_over<E>(
        &self,
        key: (Uuid, i32),
        rename: impl FnOnce(&KeptLog) -> Result<(), E>,
    ) -> Option<Result<(), E>> {
        let renamed = rename(&self.take(key)?);
        let mut logs = self.logs.lock();
        if renamed.is_ok() {
            logs.remove(&key);
        } else if let Some(entry) = logs.get_mut(&key) {
            entry.is_taken = false;
        }
        Some(renamed)
    }

    /// Removes a log from the disk, unless another thread has taken it. Logs a failure.
    pub fn remove(&self, key: (Uuid, i32)) {
        let Some(device) = self.logs.lock().get(&key).map(|it| it.device) else { return };
        let removing = self.lock_of(device);
        let _removing = removing.lock();
        let Some(log) = self.take(key) else { return };
        match log.remove(&*self.disk) {
            Ok(()) => drop(self.logs.lock().remove(&key)),
            Err(error) => tracing::error!(
                target: TARGET,
                "Cannot remove {}, the log of a deleted topic: {error}. Check the disk and the owner of the files, and \
                 restart the broker",
                log.path.display()
            ),
        }
        self.removals.fetch_add(1, Ordering::SeqCst);
    }

    /// Removes the oldest logs on the disk of `path` until enough bytes and inodes are free. Returns false if it runs out
    /// of logs. It asks the disk only once, because some file systems report freed space late.
    pub fn keep_space_free(&self, path: &Path) -> bool {
        let lacking = |total: u64, usable: u64| (total / 100 * FREE_PERCENT_MIN).saturating_sub(usable);
        let Ok(space) = self.disk.space(path) else { return true };
        let mut bytes = lacking(space.total_bytes, space.usable_bytes);
        let mut inodes = self.disk.inodes(path).map_or(0, |inodes| lacking(inodes.total, inodes.usable));
        while bytes > 0 || inodes > 0 {
            let Some(freed_bytes) = self.remove_oldest(space.device) else { return false };
            bytes = bytes.saturating_sub(freed_bytes);
            inodes = inodes.saturating_sub(INODES_PER_LOG_MIN);
        }
        true
    }

    /// Frees space after a call has failed for `path`. Returns whether to repeat the call. `removals` is the count from
    /// before that call: another thread may have freed enough since.
    pub(super) fn reclaim(&self, path: &Path, removals: u64) -> bool {
        let has_changed = || self.removals.load(Ordering::SeqCst) != removals;
        let device = if self.is_empty() { None } else { self.device_of(path) };
        let Some(device) = device else { return has_changed() };
        let removing = self.lock_of(device);
        let _removing = removing.lock();
        has_changed() || self.remove_oldest(device).is_some()
    }

    /// Returns the size of the log, or `None` if the device has no log.
    fn remove_oldest(&self, device: u64) -> Option<u64> {
        let log = {
            let logs = self.logs.lock();
            let candidates = logs.values().filter(|it| it.device == device && !it.is_taken);
            candidates.min_by_key(|it| (it.is_needed, it.deleted_ms))?.log.clone()
        };
        tracing::warn!(
            target: TARGET,
            "Removing {} early, because the disk needs the space. An undelete can no longer use this log of a deleted \
             topic. To keep such logs, leave {FREE_PERCENT_MIN}% of the disk's bytes and inodes free",
            log.path.display()
        );
        self.remove((log.topic_id, log.partition));
        Some(log.bytes)
    }

    fn take(&self, key: Key) -> Option<KeptLog> {
        let mut logs = self.logs.lock();
        let entry = logs.get_mut(&key).filter(|it| !it.is_taken)?;
        entry.is_taken = true;
        Some(entry.log.clone())
    }

    fn lock_of(&self, device: u64) -> Arc<ReentrantMutex<()>> {
        Arc::clone(self.removing.lock().entry(device).or_default())
    }

    /// The path may not exist: it is being created, or its directory was renamed.
    fn device_of(&self, path: &Path) -> Option<u64> {
        path.ancestors().find_map(|path| self.disk.space(path).ok()).map(|space| space.device)
    }
}
