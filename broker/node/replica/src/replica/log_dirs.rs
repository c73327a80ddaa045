//! The log dirs of this broker: which are online, how full each is, their checkpoints and committers.

mod checkpoints;
mod closed_logs;
pub mod committer;
pub(super) mod deletions;
pub mod hang_detection;
pub mod health;
pub mod moves;
mod quarantine;
pub(super) mod removed_names;
mod space;
mod undeleting;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use milena_metadata::MetadataImage;
use milena_metrics::verification::LogProblem;
use milena_protocol::{Offset, TopicPartition};
use milena_storage::env::Env;
use milena_storage::error::DiskError;
use milena_storage::log_dir::{LoadLog, MetaProperties, OffsetCheckpoint, PartitionDir, least_loaded};
use milena_storage::{FutureLog, Log, LogDir, RecoveryReport, StorageError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::partition::Partition;
use committer::Committer;
use health::{Failures, Health, Online};

/// One log dir.
#[derive(Debug)]
pub struct Directory {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its id in `meta.properties`; nil if that could not be read.
    pub id: Uuid,
    /// Whether the log dir is online, full or hung.
    pub health: Health,
    /// The workers that sync its logs.
    pub committer: Arc<Committer>,
    partitions: AtomicUsize,
    /// The entries that were last written to each checkpoint, so that an idle broker writes nothing.
    checkpointed: Mutex<BTreeMap<OffsetCheckpoint, BTreeMap<TopicPartition, Offset>>>,
    /// A high watermark may have moved since the last checkpoint.
    high_watermarks_dirty: AtomicBool,
    /// A log was opened that ends below its checkpointed high watermark.
    has_shortened_log: AtomicBool,
    /// A log was opened that the cleaner's checkpoint must list.
    has_unlisted_holes: AtomicBool,
    /// The number and total size of the quarantined directories and files, as last counted.
    quarantined_size: Mutex<(usize, u64)>,
    /// The old logs that were kept after a reassignment or a rebuild, each with the reason.
    kept: Mutex<Vec<LogProblem>>,
    has_new_quarantined: AtomicBool,
    /// A cordoned log dir takes no new partitions (KIP-1066).
    cordoned: AtomicBool,
    /// The logs that could not be opened. Their state is unknown, so no shutdown counts as clean.
    unopened: Mutex<BTreeSet<TopicPartition>>,
    /// Allows one query of the disk's size at a time.
    space_query: Arc<Semaphore>,
    /// `None` after a clean close, and if the log dir was unusable at startup.
    dir: RwLock<Option<LogDir>>,
}

impl Directory {
    /// Records that the high watermark checkpoint must be written again.
    pub fn mark_high_watermarks_dirty(&self) {
        // Most calls only read, so processors do not compete for the flag.
        if !self.high_watermarks_dirty.load(Ordering::SeqCst) {
            self.high_watermarks_dirty.store(true, Ordering::SeqCst);
        }
    }

    /// Whether [`Directory::mark_high_watermarks_dirty`] was called since the last call.
    pub fn take_high_watermarks_dirty(&self) -> bool {
        self.high_watermarks_dirty.swap(false, Ordering::SeqCst)
    }

    /// Whether it takes no new partitions.
    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Relaxed)
    }

    /// Whether a file is inside this log dir.
    pub fn holds(&self, file: &Path) -> bool {
        std::path::absolute(file).is_ok_and(|file| file.starts_with(&self.path))
    }

    /// `meta.properties`; `None` if the log dir cannot be used.
    pub fn meta_properties(&self) -> Option<MetaProperties> {
        self.dir.read().as_ref().and_then(|dir| dir.meta_properties().cloned())
    }

    /// Takes the log dir offline after a disk failure.
    pub fn fail(&self, reason: &dyn std::fmt::Display) {
        if self.health.fail() {
            let path = self.path.display();
            tracing::error!(
                target: "kafka.log.LogManager",
                "Log dir {path} has failed and is now offline (see docs/recovery.md): {reason}"
            );
        }
    }
}

/// A log dir as it was found at startup.
#[derive(Debug)]
pub struct FoundDir {
    pub path: PathBuf,
    /// The locked and formatted log dir, with its id; `None` if it cannot be used.
    pub dir: Option<(LogDir, Uuid)>,
}

/// An opened log, with its checkpointed high watermark.
#[derive(Debug)]
pub struct OpenedLog {
    pub log: Log,
    /// From `replication-offset-checkpoint`, 0 if it is not listed.
    pub high_watermark: Offset,
    /// Whether recovery has cut off valid batches, because they followed a gap or corrupt bytes.
    pub has_lost_batches: bool,
}

/// A function that opens or creates a partition's log in a log dir.
type OpenIn = fn(&LogDir, LoadLog) -> Result<(Log, RecoveryReport), StorageError>;

/// All log dirs, in the order of `log.dirs`.
#[derive(Debug)]
pub struct Directories {
    all: Arc<[Directory]>,
    online: Online,
    recovery_threads: usize,
    /// The log dirs that clients have requested for partitions that are not on this broker yet. Locked while a log dir
    /// is chosen.
    preferred_log_dirs: Mutex<BTreeMap<TopicPartition, usize>>,
    /// The partitions whose move is finishing, each with its target. Meanwhile the checkpoints of both log dirs list
    /// them.
    arriving: Mutex<BTreeMap<TopicPartition, usize>>,
}

/// Maximum number of preferred log dirs to remember. A client may name partitions that will never exist.
const PREFERRED_LOG_DIRS_MAX: usize = 10_000;

impl Directories {
    /// Takes ownership of opened and formatted log dirs, and starts a committer for each. The broker shuts down if
    /// `metadata_log_dir` fails.
    pub fn new(
        dirs: Vec<FoundDir>,
        metadata_log_dir: &Path,
        recovery_threads: usize,
        env: &Env,
    ) -> std::io::Result<Self> {
        let online = Online::new(dirs.iter().filter(|found| found.dir.is_some()).count());
        let all = dirs
            .into_iter()
            .enumerate()
            .map(|(index, FoundDir { path, dir })| {
                let fatal_message = (path == metadata_log_dir).then(|| {
                    format!("Shutdown broker because the metadata log dir {} has failed", metadata_log_dir.display())
                });
                let health =
                    if dir.is_some() { Health::new(&online, fatal_message) } else { Health::unusable(&online) };
                let (dir, id) = dir.map_or((None, Uuid::nil()), |(dir, id)| (Some(dir), id));
                Ok(Directory {
                    path: std::path::absolute(path)?,
                    id,
                    health,
                    committer: Committer::start(index, env.clone())?,
                    partitions: AtomicUsize::new(0),
                    checkpointed: Mutex::default(),
                    high_watermarks_dirty: AtomicBool::new(true),
                    has_shortened_log: AtomicBool::new(false),
                    has_unlisted_holes: AtomicBool::new(false),
                    quarantined_size: Mutex::default(),
                    kept: Mutex::default(),
                    has_new_quarantined: AtomicBool::new(true),
                    cordoned: AtomicBool::new(false),
                    unopened: Mutex::default(),
                    space_query: Arc::new(Semaphore::new(1)),
                    dir: RwLock::new(dir),
                })
            })
            .collect::<std::io::Result<_>>()?;
        Ok(Self { all, online, recovery_threads, preferred_log_dirs: Mutex::default(), arriving: Mutex::default() })
    }

    /// Writes the cluster id to the log dirs of a new node, which has learned the id from other nodes.
    ///
    /// # Errors
    /// Disk errors.
    pub fn learn_cluster_id(&self, id: &str) -> Result<(), DiskError> {
        self.change_meta_properties(|meta| _ = meta.cluster_id.get_or_insert_with(|| id.to_owned()))
    }

    /// Rewrites `meta.properties` in each log dir where `change` makes a difference.
    ///
    /// # Errors
    /// Disk errors.
    pub fn change_meta_properties(&self, change: impl Fn(&mut MetaProperties)) -> Result<(), DiskError> {
        for directory in self.iter().filter(|directory| !directory.health.is_offline()) {
            let Some(before) = directory.meta_properties() else { continue };
            let mut meta = before.clone();
            change(&mut meta);
            if meta != before
                && let Some(dir) = directory.dir.write().as_mut()
            {
                dir.write_meta_properties(meta)?;
            }
        }
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The log dir at this index of `log.dirs`.
    pub fn get(&self, log_dir: usize) -> &Directory {
        &self.all[log_dir]
    }

    pub fn iter(&self) -> impl Iterator<Item = &Directory> {
        self.all.iter()
    }

    /// All log dirs, to be shared with the partitions.
    pub fn shared(&self) -> Arc<[Directory]> {
        Arc::clone(&self.all)
    }

    pub fn path(&self, log_dir: usize) -> &Path {
        &self.all[log_dir].path
    }

    /// Waits until the broker must shut down, and returns the reason: all log dirs have failed, or the metadata log dir
    /// has. Cancel-safe.
    pub async fn lost(&self) -> String {
        self.online.lost().await
    }

    /// Subscribes to future log dir failures.
    pub fn failures(&self) -> Failures {
        self.online.failures()
    }

    /// Waits until an append fails for lack of disk space. Cancel-safe.
    pub async fn space_needed(&self) {
        self.online.space_needed().await;
    }

    /// How many appends have failed for lack of disk space.
    pub fn refused(&self) -> u64 {
        self.online.refused()
    }

    /// Whether any log dir is offline. A log that is not found may be there.
    pub fn any_offline(&self) -> bool {
        self.all.iter().any(|directory| directory.health.is_offline())
    }

    /// The online log dir with this id.
    pub fn online_with_id(&self, id: Uuid) -> Option<usize> {
        self.all.iter().position(|directory| directory.id == id && !directory.health.is_offline())
    }

    /// Takes a log dir offline after a disk failure.
    pub fn fail(&self, log_dir: usize, reason: &dyn std::fmt::Display) {
        self.all[log_dir].fail(reason);
    }

    /// `num.recovery.threads.per.data.dir`
    pub fn recovery_threads(&self) -> usize {
        self.recovery_threads.max(1)
    }

    /// `cordoned.log.dirs`: the log dirs that take no new partitions, `*` for all.
    pub fn cordon(&self, listed: &[String]) {
        for directory in self.iter() {
            let is_match =
                |name: &String| name == "*" || std::path::absolute(name).is_ok_and(|path| path == directory.path);
            directory.cordoned.store(listed.iter().any(is_match), Ordering::Relaxed);
        }
    }

    /// The ids of the log dirs that take no new partitions.
    pub fn cordoned(&self) -> Vec<Uuid> {
        let cordoned = self.all.iter().filter(|directory| directory.is_cordoned() && !directory.id.is_nil());
        cordoned.map(|directory| directory.id).collect()
    }

    /// Chooses the log dir for a new partition, and counts the partition there. Returns `None` if all log dirs are
    /// offline or in `tried`.
    ///
    /// The preferred log dir comes first. Without one, the log dir with the fewest partitions is chosen, and a cordoned
    /// one only if there is no other: the controller assigned the partition before it knew of the cordon.
    pub fn choose(&self, partition: &TopicPartition, tried: &[usize]) -> Option<usize> {
        let mut preferred_log_dirs = self.preferred_log_dirs.lock();
        let is_candidate = |index: &usize| !tried.contains(index) && !self.all[*index].health.is_offline();
        if let Some(preferred) = preferred_log_dirs.remove(partition).filter(is_candidate) {
            self.increment_partitions(preferred);
            return Some(preferred);
        }
        let mut candidates: Vec<usize> = (0..self.len()).filter(is_candidate).collect();
        if candidates.iter().any(|index| !self.all[*index].is_cordoned()) {
            candidates.retain(|index| !self.all[*index].is_cordoned());
        }
        let loads: Vec<usize> =
            candidates.iter().map(|index| self.all[*index].partitions.load(Ordering::Relaxed)).collect();
        let chosen = candidates[least_loaded(&loads)?];
        self.increment_partitions(chosen);
        Some(chosen)
    }

    /// Sets the log dir in which a partition is to be created once it is assigned to this broker.
    pub fn set_preferred_log_dir(&self, partition: &TopicPartition, log_dir: usize) {
        let mut preferred_log_dirs = self.preferred_log_dirs.lock();
        if preferred_log_dirs.len() < PREFERRED_LOG_DIRS_MAX || preferred_log_dirs.contains_key(partition) {
            preferred_log_dirs.insert(partition.clone(), log_dir);
        }
    }

    /// Counts one more partition in a log dir.
    pub fn increment_partitions(&self, log_dir: usize) {
        self.all[log_dir].partitions.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts one partition less in a log dir.
    pub fn decrement_partitions(&self, log_dir: usize) {
        self.all[log_dir].partitions.fetch_sub(1, Ordering::Relaxed);
    }

    /// The broker epoch of the last run if it ended cleanly: all log dirs are online and have a clean shutdown marker
    /// with the same epoch.
    pub fn previous_broker_epoch(&self) -> Option<i64> {
        let mut epochs = (0..self.len()).map(|log_dir| self.with(log_dir, LogDir::previous_broker_epoch).flatten());
        let epoch = epochs.next().flatten();
        epoch.filter(|_| epochs.all(|other| other == epoch))
    }

    /// Removes the clean shutdown markers, so that the next startup detects a crash.
    pub fn begin(&self) {
        for log_dir in 0..self.len() {
            if let Some(Err(error)) = self.with(log_dir, LogDir::begin) {
                self.fail(log_dir, &error);
            }
        }
    }

    /// Whether a checkpoint lists a partition that was not opened yet: it had a log in some log dir.
    pub fn is_checkpointed(&self, partition: &TopicPartition) -> bool {
        let lists =
            |dir: &LogDir| OffsetCheckpoint::ALL.iter().any(|kind| dir.checkpointed(*kind, partition).is_some());
        (0..self.len()).any(|log_dir| self.with(log_dir, lists) == Some(true))
    }

    /// Whether a checkpoint lists a partition that has no log there.
    pub fn lists_missing(&self, log_dir: usize, has_log: impl Fn(&TopicPartition) -> bool) -> bool {
        self.with(log_dir, LogDir::listed).is_some_and(|listed| listed.iter().any(|name| !has_log(name)))
    }

    /// Lists the partition directories in a log dir. If that fails, the log dir goes offline and the list is empty.
    pub fn partitions(&self, log_dir: usize) -> Vec<PartitionDir> {
        self.with(log_dir, LogDir::partitions)
            .transpose()
            .unwrap_or_else(|error| {
                self.fail(log_dir, &error);
                None
            })
            .unwrap_or_default()
    }

    /// Renames the copy of a move to its partition's name. Returns whether that succeeded.
    pub fn promote(&self, log_dir: usize, copy: &PartitionDir) -> bool {
        self.with(log_dir, |dir| dir.promote(copy).inspect_err(|error| self.fail(log_dir, error)).is_ok()) == Some(true)
    }

    /// The text of a small file in a log dir; `None` if it has none.
    pub(crate) fn read_note(&self, log_dir: usize, name: &str) -> Option<String> {
        let bytes = self.with(log_dir, |dir| dir.disk().read(&dir.path().join(name)))?.ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Replaces a small file in a log dir, or removes it if `text` is empty. Returns whether that succeeded.
    pub(crate) fn write_note(&self, log_dir: usize, name: &str, text: &str) -> bool {
        let write = |dir: &LogDir| {
            let (disk, note) = (&**dir.disk(), dir.path().join(name));
            let changed = if text.is_empty() { disk.remove_file(&note) } else { disk.replace(&note, text.as_bytes()) };
            let failure =
                changed.err().filter(|error| !text.is_empty() || error.kind() != std::io::ErrorKind::NotFound);
            failure
                .inspect(
                    |error| tracing::warn!(target: "kafka.log.LogManager", "Cannot update {}: {error}", note.display()),
                )
                .is_none()
        };
        self.with(log_dir, write) == Some(true)
    }

    /// The offset below which a log that was not opened yet was on stable storage; 0 if the checkpoint does not list it.
    pub fn recovery_point(&self, log_dir: usize, partition: &TopicPartition) -> Offset {
        self.with(log_dir, |dir| dir.checkpointed(OffsetCheckpoint::RecoveryPoint, partition)).flatten().unwrap_or(0)
    }

    /// The stored high watermark of a log that was not opened yet; 0 if the checkpoint does not list it.
    pub fn stored_high_watermark(&self, log_dir: usize, partition: &TopicPartition) -> Offset {
        self.with(log_dir, |dir| dir.checkpointed(OffsetCheckpoint::HighWatermark, partition)).flatten().unwrap_or(0)
    }

    /// Whether a directory is the copy of an unfinished move; false if that cannot be determined.
    pub fn is_unfinished(&self, log_dir: usize, partition: &PartitionDir) -> bool {
        self.with(log_dir, |dir| dir.is_unfinished(partition)).is_some_and(|found| found.unwrap_or(false))
    }

    /// Whether an unfinished copy belongs to a rebuild, and not to a move.
    pub(crate) fn is_rebuild(&self, log_dir: usize, copy: &PartitionDir) -> bool {
        self.with(log_dir, |dir| dir.is_rebuild(copy)) == Some(true)
    }

    /// Opens an existing log.
    pub fn open_log(&self, log_dir: usize, load: LoadLog, image: &MetadataImage) -> Result<OpenedLog, StorageError> {
        let checkpointed =
            self.with(log_dir, |dir| dir.checkpointed(OffsetCheckpoint::HighWatermark, &load.topic_partition));
        let name = load.topic_partition.clone();
        let opened = self.open_with(log_dir, load, image, LogDir::load_one).inspect_err(|error| {
            self.all[log_dir].unopened.lock().insert(name.clone());
            self.on_open_failure(log_dir, error);
        })?;
        let high_watermark = checkpointed.flatten().unwrap_or(0);
        self.all[log_dir].has_shortened_log.fetch_or(opened.log.log_end_offset() < high_watermark, Ordering::Relaxed);
        Ok(OpenedLog { high_watermark, ..opened })
    }

    /// Lets new checkpoints drop the old entries of a log that could not be opened. Returns whether there was such a log.
    pub(super) fn forget_unopened(&self, partition: &TopicPartition) -> bool {
        self.iter().filter(|directory| directory.unopened.lock().remove(partition)).count() > 0
    }

    /// Creates an empty log. It ignores checkpoint entries of an earlier log with the same name.
    pub fn create_log(&self, log_dir: usize, load: LoadLog, image: &MetadataImage) -> Result<OpenedLog, StorageError> {
        self.open_with(log_dir, load, image, LogDir::create_one)
            .inspect_err(|error| self.on_open_failure(log_dir, error))
    }

    /// Creates the empty copy for a partition that moves to this log dir. On failure, logs the error and returns
    /// `None`.
    pub fn begin_move(
        &self,
        log_dir: usize,
        partition: &Partition,
        unique: Uuid,
        image: &MetadataImage,
    ) -> Option<FutureLog> {
        let name = &partition.topic_partition;
        let begin = |dir: &LogDir| -> Result<_, StorageError> {
            if dir.disk().metadata(&dir.partition_path(name)).is_ok() {
                self.free_name((log_dir, dir), name, image)?;
            }
            Ok(dir.begin_move(name, Some(partition.topic_id), unique)?)
        };
        let begun = self.with(log_dir, begin)?;
        let log = begun.inspect_err(|error| {
            let path = self.path(log_dir).display();
            tracing::error!(
                target: "kafka.log.LogManager",
                "Cannot move {name} to {path}: {error}. Fix the cause, and repeat the move"
            );
            self.on_open_failure(log_dir, error);
        });
        log.ok()
    }

    /// Lists a moving partition in the checkpoints of its target log dir too, until [`Directories::arrived`] is called.
    /// Returns false if they cannot be written.
    pub fn announce(&self, log_dir: usize, partition: &Partition, partitions: &[Arc<Partition>]) -> bool {
        self.arriving.lock().insert(partition.topic_partition.clone(), log_dir);
        self.write_checkpoints(log_dir, partitions)
    }

    /// Ends [`Directories::announce`]: from now on, only the checkpoints of the partition's current log dir list it.
    pub fn arrived(&self, partition: &Partition) {
        self.arriving.lock().remove(&partition.topic_partition);
    }

    /// A device failure takes the log dir offline. Corruption, a full disk or a conflicting file affect only one
    /// partition.
    fn on_open_failure(&self, log_dir: usize, error: &StorageError) {
        if let StorageError::Disk(error) = error
            && error.is_device_failure()
        {
            self.fail(log_dir, error);
        }
    }

    /// After a crash, the directory of a deleted topic may still exist. It is quarantined, so that a new topic can use
    /// the name.
    fn open_with(
        &self,
        log_dir: usize,
        load: LoadLog,
        image: &MetadataImage,
        open: OpenIn,
    ) -> Result<OpenedLog, StorageError> {
        let guard = self.all[log_dir].dir.read();
        let dir = guard.as_ref().ok_or(StorageError::Offline)?;
        let name = load.topic_partition.clone();
        let (log, report) = match open(dir, load.clone()) {
            Err(StorageError::InconsistentTopicId(error)) => {
                let quarantined_path = self.free_name((log_dir, dir), &name, image)?;
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "{name} in {} has the log of another topic with the same name: {error}. That directory was renamed \
                     to {} and may be the last copy of its records",
                    self.path(log_dir).display(), quarantined_path.display()
                );
                dir.create_one(load)?
            }
            opened => opened?,
        };
        self.all[log_dir].has_unlisted_holes.fetch_or(report.has_unlisted_holes, Ordering::Relaxed);
        // After a crash every log is scanned. Empty logs do not need a log message.
        if report.scanned_bytes > 0 {
            tracing::info!(
                target: "kafka.log.UnifiedLog",
                "[UnifiedLog partition={name}, dir={}] Recovered {} segments ({} bytes read, {} bytes truncated)",
                self.path(log_dir).display(), report.recovered_segments, report.scanned_bytes, report.truncated_bytes
            );
        }
        if report.quarantined_bytes > 0 {
            self.all[log_dir].note_quarantined();
            tracing::warn!(
                target: "kafka.log.UnifiedLog",
                "{name} was truncated to offset {}, where its log is corrupt or has a gap. The {} bytes after that \
                 offset are quarantined: run \"milena storage aside\" to list them",
                log.log_end_offset(), report.quarantined_bytes
            );
        }
        if report.discarded_bytes > 0 {
            tracing::warn!(
                target: "kafka.log.UnifiedLog",
                "Recovery of {name} discarded {} bytes of valid batches that followed a corrupt or incomplete batch: \
                 there is not enough disk space to quarantine them", report.discarded_bytes
            );
        }
        if report.was_corrupt && report.truncated_bytes > 0 && report.quarantined_bytes + report.discarded_bytes == 0 {
            tracing::warn!(
                target: "kafka.log.UnifiedLog",
                "Recovery of {name} discarded {} corrupt bytes at the end of its log, which now ends at offset {}. A \
                 power failure or a faulty disk can cause this. Only another replica can restore these records",
                report.truncated_bytes, log.log_end_offset()
            );
        }
        Ok(OpenedLog {
            log,
            high_watermark: 0,
            has_lost_batches: report.quarantined_bytes + report.discarded_bytes > 0,
        })
    }

    /// Stops the committers, after they have run the syncs that are still requested.
    pub fn stop_committers(&self) {
        for directory in self.iter() {
            directory.committer.stop();
        }
    }

    /// Writes the clean shutdown marker and releases the log dir. Does nothing if one of its logs could not be opened,
    /// so that the next startup recovers that log from its recovery point instead of trusting it.
    pub fn close(&self, log_dir: usize, broker_epoch: i64) {
        if !self.all[log_dir].unopened.lock().is_empty() {
            return;
        }
        let dir = self.all[log_dir].dir.write().take();
        if let Some(Err(error)) = dir.map(|dir| dir.close(broker_epoch)) {
            tracing::error!(
                target: "kafka.log.LogManager",
                "cannot close a log dir cleanly, so the next startup recovers its logs. Check the disk: {error}"
            );
        }
    }

    pub(super) fn with<T>(&self, log_dir: usize, read: impl FnOnce(&LogDir) -> T) -> Option<T> {
        self.all[log_dir].dir.read().as_ref().map(read)
    }
}
