//! One of `log.dirs`: its lock, its identity, its checkpoints and the partitions in it.
//!
//! ```text
//! .lock                               locked while a broker uses the directory; never removed
//! meta.properties                     its cluster and node
//! .kafka_cleanshutdown                only between a clean shutdown and the next startup
//! recovery-point-offset-checkpoint    log-start-offset-checkpoint
//! replication-offset-checkpoint       cleaner-offset-checkpoint
//! <topic>-<partition>/                see `log`
//! <topic>-<partition>.<id>-future/    see `log::future_log`
//! <topic>-<partition>.<id>-delete/    to be removed, or see `kept`
//! <id>.renaming/                      see `renaming`
//! *-stray/  *.aside.log               see `quarantine`
//! ```
//!
//! Opening changes nothing but `.lock`, so a rejected directory stays as it was. [`LogDir::begin`] removes the clean
//! shutdown marker. A corrupt checkpoint counts as empty and is reported ([`LogDir::corrupt_checkpoints`]), because the
//! logs can be opened without it. Kafka fails the whole directory instead. Without recovery points, all segments are
//! recovered. Without log start offsets, records that were deleted inside a segment reappear.
//!
//! Directories that belong to no partition are ignored. Source: `LogManager`, `CleanShutdownFileHandler`,
//! `MetaProperties`.

mod meta_properties;
mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp, TopicPartition};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::checkpoint::{self, PARTITION_METADATA};
use crate::descriptors::{BoundedDisk, Descriptors};
use crate::disk::{Disk, DiskLock, Space};
use crate::error::{CorruptFile, DiskError, StorageError};
use crate::log::Log;
use crate::log_config::LogConfig;
use crate::open_log::{OpenLog, RecoveryReport};
use crate::partition_dir::{self, unique_dir_name};
use crate::renaming::rename_dir;
use crate::scrub::ClosedLog;
use crate::view::LogReader;

pub use crate::partition_dir::{PartitionDir, PartitionDirKind, SYNCED_MARK};
pub use meta_properties::MetaProperties;
pub use moves::finish_moves;

const LOCK: &str = ".lock";
const META_PROPERTIES: &str = "meta.properties";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// Why a log dir cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogDirError {
    /// Another process holds it.
    #[error(
        "failed to acquire lock on file .lock in {}. A Kafka instance in another process or thread is using this \
         directory. Find that process with \"fuser -v\" on the file.",
        .0.display()
    )]
    Locked(PathBuf),
    /// A required file is corrupt.
    #[error(transparent)]
    Corrupt(#[from] CorruptFile),
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// One of the text files that list an offset per partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetCheckpoint {
    /// `recovery-point-offset-checkpoint`.
    RecoveryPoint,
    /// `log-start-offset-checkpoint`: only partitions that start above their first segment.
    LogStartOffset,
    /// `replication-offset-checkpoint`: high watermarks.
    HighWatermark,
    /// `cleaner-offset-checkpoint`.
    Cleaner,
}

impl OffsetCheckpoint {
    pub const ALL: [OffsetCheckpoint; 4] = [
        OffsetCheckpoint::RecoveryPoint,
        OffsetCheckpoint::LogStartOffset,
        OffsetCheckpoint::HighWatermark,
        OffsetCheckpoint::Cleaner,
    ];

    pub fn file_name(self) -> &'static str {
        match self {
            OffsetCheckpoint::RecoveryPoint => "recovery-point-offset-checkpoint",
            OffsetCheckpoint::LogStartOffset => "log-start-offset-checkpoint",
            OffsetCheckpoint::HighWatermark => "replication-offset-checkpoint",
            OffsetCheckpoint::Cleaner => "cleaner-offset-checkpoint",
        }
    }
}

/// How to open one partition of a log dir.
#[derive(Clone, Debug)]
pub struct LoadLog {
    pub topic_partition: TopicPartition,
    pub topic_id: Option<Uuid>,
    pub config: Arc<LogConfig>,
    /// The wall clock.
    pub now: Timestamp,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
}

/// One of `log.dirs`, locked.
#[derive(Debug)]
pub struct LogDir {
    disk: Arc<dyn Disk>,
    descriptors: Arc<Descriptors>,
    path: PathBuf,
    meta_properties: Option<MetaProperties>,
    clean_shutdown: Option<CleanShutdown>,
    /// The checkpoint entries from startup. An entry is removed when its partition is opened.
    checkpoints: Mutex<BTreeMap<OffsetCheckpoint, BTreeMap<TopicPartition, Offset>>>,
    corrupt_checkpoints: Vec<(OffsetCheckpoint, CorruptFile)>,
    /// Released on drop, also in an unclean shutdown.
    _lock: Box<dyn DiskLock>,
}

#[derive(Clone, Copy, Debug)]
struct CleanShutdown {
    broker_epoch: Option<i64>,
}

impl LogDir {
    /// Creates the directory if it is missing, locks it, and reads `meta.properties`, the shutdown marker and the
    /// checkpoints.
    ///
    /// # Errors
    /// `Locked` if another process uses it; `Corrupt` if `meta.properties` cannot be understood.
    pub fn open(disk: Arc<dyn Disk>, descriptors: Arc<Descriptors>, path: &Path) -> Result<LogDir, LogDirError> {
        disk.create_private_dir(path).map_err(DiskError::new("create", path))?;
        let lock_path = path.join(LOCK);
        let lock = disk.lock(&lock_path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => LogDirError::Locked(path.to_owned()),
            _ => DiskError::new("lock", &lock_path)(error).into(),
        })?;

        let mut dir = LogDir {
            disk,
            descriptors,
            path: path.to_owned(),
            meta_properties: None,
            clean_shutdown: None,
            checkpoints: Mutex::default(),
            corrupt_checkpoints: Vec::new(),
            _lock: lock,
        };

        if let Some(bytes) = dir.read(META_PROPERTIES)? {
            let decoded = MetaProperties::decode(&bytes).map_err(|reason| dir.corrupt(META_PROPERTIES, reason))?;
            dir.meta_properties = Some(decoded);
        }
        dir.clean_shutdown =
            dir.read(CLEAN_SHUTDOWN)?.map(|bytes| CleanShutdown { broker_epoch: broker_epoch_in(&bytes) });

        for kind in OffsetCheckpoint::ALL {
            let bytes = dir.read(kind.file_name())?.unwrap_or_default();
            let entries = checkpoint::decode_offsets(&bytes).unwrap_or_else(|reason| {
                let corruption = dir.corrupt(kind.file_name(), reason);
                dir.corrupt_checkpoints.push((kind, corruption));
                BTreeMap::new()
            });
            dir.checkpoints.get_mut().insert(kind, entries);
        }
        Ok(dir)
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.path.join(name);
        match self.disk.read(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::new("read", &path)(error)),
        }
    }

    fn corrupt(&self, name: &str, reason: String) -> CorruptFile {
        CorruptFile { path: self.path.join(name), position: 0, reason }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The checkpoints that were corrupt when the directory was opened. They count as empty.
    pub fn corrupt_checkpoints(&self) -> impl Iterator<Item = &CorruptFile> {
        self.corrupt_checkpoints.iter().map(|(_, corruption)| corruption)
    }

    fn is_corrupt(&self, checkpoint: OffsetCheckpoint) -> bool {
        self.corrupt_checkpoints.iter().any(|(corrupt, _)| *corrupt == checkpoint)
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// The current `meta.properties`; `None` if the directory is not formatted.
    pub fn meta_properties(&self) -> Option<&MetaProperties> {
        self.meta_properties.as_ref()
    }

    /// Write `meta.properties`: formats the directory, or completes what an older version left out.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn write_meta_properties(&mut self, meta: MetaProperties) -> Result<(), DiskError> {
        let path = self.path.join(META_PROPERTIES);
        self.disk.replace(&path, &meta.encode()).map_err(DiskError::new("write", &path))?;
        self.meta_properties = Some(meta);
        Ok(())
    }

    /// Whether the last stop was a clean one.
    pub fn was_clean_shutdown(&self) -> bool {
        self.clean_shutdown.is_some()
    }

    /// Broker epoch of the last clean shutdown.
    pub fn previous_broker_epoch(&self) -> Option<i64> {
        self.clean_shutdown.and_then(|marker| marker.broker_epoch)
    }

    /// Removes the clean shutdown marker, so that a crash from now on leads to recovery. Call it before the first
    /// partition is opened.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn begin(&self) -> Result<(), DiskError> {
        if self.clean_shutdown.is_some() {
            let path = self.path.join(CLEAN_SHUTDOWN);
            self.disk.remove_file(&path).map_err(DiskError::new("remove", &path))?;
        }
        // The marker must not come back after a power cut.
        self.disk.sync_dir(&self.path).map_err(DiskError::new("sync", &self.path))
    }

    /// All partition directories, ordered by name.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn partitions(&self) -> Result<Vec<PartitionDir>, DiskError> {
        let listing = self.disk.read_dir(&self.path).map_err(DiskError::new("list", &self.path))?;
        let mut partitions = Vec::new();
        for entry in listing.iter().filter(|entry| entry.is_dir) {
            let Some((topic_partition, kind)) = partition_dir::parse_dir_name(&entry.name) else { continue };
            let path = self.path.join(&entry.name);
            let topic_id = self.topic_id_in(&entry.name)?;
            let unique = partition_dir::unique_of(&entry.name);
            partitions.push(PartitionDir { path, topic_partition, topic_id, kind, unique });
        }
        Ok(partitions)
    }

    /// The topic id in the directory with this name, if there is one.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn topic_id_in(&self, dir_name: &str) -> Result<Option<Uuid>, DiskError> {
        let metadata = self.read(&format!("{dir_name}/{PARTITION_METADATA}"))?;
        Ok(metadata.and_then(|bytes| checkpoint::decode_partition_metadata(&bytes).ok()))
    }

    /// Where a partition's directory is, or would be.
    pub fn partition_path(&self, topic_partition: &TopicPartition) -> PathBuf {
        self.path.join(topic_partition.to_string())
    }

    /// Opens or creates one partition, with the offsets that the checkpoints had at startup. These offsets are used
    /// only once, so a topic that is deleted and created again begins without them. Calls may run in parallel.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn load_one(&self, load: LoadLog) -> Result<(Log, RecoveryReport), StorageError> {
        let topic_partition = load.topic_partition.clone();
        let recovery_point = self.checkpointed(OffsetCheckpoint::RecoveryPoint, &topic_partition);
        let log_start_offset = self.checkpointed(OffsetCheckpoint::LogStartOffset, &topic_partition).unwrap_or(0);
        let first_dirty_offset = self.first_dirty_offset(&topic_partition);
        let opened = self.open_one(load, recovery_point, log_start_offset, first_dirty_offset)?;
        for entries in self.checkpoints.lock().values_mut() {
            entries.remove(&topic_partition);
        }
        Ok(opened)
    }

    /// Creates a partition that the broker knows to be new. The checkpoint entries of an earlier partition with that
    /// name are ignored.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn create_one(&self, load: LoadLog) -> Result<(Log, RecoveryReport), StorageError> {
        for entries in self.checkpoints.lock().values_mut() {
            entries.remove(&load.topic_partition);
        }
        self.open_one(load, None, 0, None)
    }

    /// Opens a log with these offsets, and recovers all its segments. The checkpoint entries for its name are ignored.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn recover_one(
        &self,
        load: LoadLog,
        log_start_offset: Offset,
        first_dirty_offset: Option<Offset>,
    ) -> Result<(Log, RecoveryReport), StorageError> {
        for entries in self.checkpoints.lock().values_mut() {
            entries.remove(&load.topic_partition);
        }
        Log::open(OpenLog { log_start_offset, first_dirty_offset, ..self.to_open(load) })
    }

    /// Where the compaction of an unopened log has ended. If the checkpoint is corrupt, any log may have been compacted.
    pub(crate) fn first_dirty_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.checkpointed(OffsetCheckpoint::Cleaner, partition)
            .or_else(|| self.is_corrupt(OffsetCheckpoint::Cleaner).then_some(0))
    }

    /// Whether the checkpoints tell the start of an unopened log. Only another checkpoint lists a log that starts at 0.
    pub(crate) fn knows_log_start(&self, partition: &TopicPartition) -> bool {
        !self.is_corrupt(OffsetCheckpoint::LogStartOffset)
            && OffsetCheckpoint::ALL.iter().any(|checkpoint| self.checkpointed(*checkpoint, partition).is_some())
    }

    /// Renames a partition's directory to `<topic>-<n>.<unique>-stray`, as Kafka does if it belongs to another topic
    /// with the same name. Its contents do not change.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn quarantine(&self, topic_partition: &TopicPartition, unique: Uuid) -> Result<PathBuf, DiskError> {
        self.quarantine_from(&self.partition_path(topic_partition), topic_partition, unique)
    }

    /// As [`LogDir::quarantine`], for a directory with another name, such as the copy of a move.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn quarantine_from(
        &self,
        from: &Path,
        topic_partition: &TopicPartition,
        unique: Uuid,
    ) -> Result<PathBuf, DiskError> {
        let to = self.path.join(unique_dir_name(topic_partition, unique, "stray"));
        rename_dir(&*self.disk, from, &to)?;
        self.disk.sync_dir(&self.path).map_err(DiskError::new("sync", &self.path))?;
        Ok(to)
    }

    fn open_one(
        &self,
        load: LoadLog,
        recovery_point: Option<Offset>,
        log_start_offset: Offset,
        first_dirty_offset: Option<Offset>,
    ) -> Result<(Log, RecoveryReport), StorageError> {
        Log::open(OpenLog {
            first_dirty_offset,
            recovery_point: recovery_point.unwrap_or(0),
            log_start_offset,
            // A clean shutdown lists every log. An unlisted log was not there, so it was not closed cleanly.
            clean_shutdown: self.was_clean_shutdown() && recovery_point.is_some(),
            is_foreign: self.was_clean_shutdown() && recovery_point.is_none(),
            ..self.to_open(load)
        })
    }

    /// The arguments to open a log that no checkpoint lists.
    pub fn to_open(&self, load: LoadLog) -> OpenLog {
        OpenLog {
            disk: Arc::clone(&self.disk),
            descriptors: Arc::clone(&self.descriptors),
            dir: self.partition_path(&load.topic_partition),
            topic_partition: load.topic_partition,
            topic_id: load.topic_id,
            config: load.config,
            recovery_point: 0,
            log_start_offset: 0,
            first_dirty_offset: None,
            clean_shutdown: false,
            is_foreign: false,
            now: load.now,
            producer_id_expiration_ms: load.producer_id_expiration_ms,
        }
    }

    /// The offset that a checkpoint had for a partition at startup; `None` once the partition was opened.
    pub fn checkpointed(&self, checkpoint: OffsetCheckpoint, partition: &TopicPartition) -> Option<Offset> {
        self.checkpoints.lock().get(&checkpoint)?.get(partition).copied()
    }

    /// As [`Log::prepare_rebuild`], for a log that is not open. The copy has these offsets, and is committed up to `high_watermark`.
    pub fn prepare_rebuild(&self, partition: &TopicPartition, copy: &Range<Offset>, high_watermark: Offset) {
        for (checkpoint, entries) in &mut *self.checkpoints.lock() {
            let known = entries.entry(partition.clone()).or_default();
            *known = (*known).min(match checkpoint {
                OffsetCheckpoint::RecoveryPoint => copy.end,
                OffsetCheckpoint::LogStartOffset => copy.start,
                OffsetCheckpoint::HighWatermark => high_watermark,
                OffsetCheckpoint::Cleaner => 0,
            });
        }
    }

    /// Reads a log in this log dir that is not open.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn read_closed(&self, log: &ClosedLog) -> Result<LogReader, DiskError> {
        log.read(BoundedDisk { disk: Arc::clone(&self.disk), descriptors: Arc::clone(&self.descriptors) })
    }

    /// The partitions that checkpoints listed when this directory was opened, without those opened since.
    pub fn listed(&self) -> BTreeSet<TopicPartition> {
        self.checkpoints.lock().values().flat_map(|entries| entries.keys().cloned()).collect()
    }

    /// Replace a checkpoint: written beside, synced, renamed.
    ///
    /// # Errors
    /// A disk operation fails; the old checkpoint is still there.
    pub fn write_checkpoint(
        &self,
        checkpoint: OffsetCheckpoint,
        entries: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), DiskError> {
        let path = self.path.join(checkpoint.file_name());
        self.disk.replace(&path, &checkpoint::encode_offsets(entries)).map_err(DiskError::new("write", &path))
    }

    /// The size and the free space of its disk.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn space(&self) -> Result<Space, DiskError> {
        self.disk.space(&self.path).map_err(DiskError::new("inspect", &self.path))
    }

    /// Writes the clean shutdown marker and releases the lock. Call it after all logs are closed and the checkpoints
    /// are written.
    ///
    /// # Errors
    /// A disk operation fails; the next startup then recovers.
    pub fn close(self, broker_epoch: i64) -> Result<(), DiskError> {
        let path = self.path.join(CLEAN_SHUTDOWN);
        let marker = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        self.disk.replace(&path, marker.as_bytes()).map_err(DiskError::new("write", &path))
    }
}

/// Index of the log dir with the fewest partitions; the first of several.
pub fn least_loaded(partitions_per_dir: &[usize]) -> Option<usize> {
    partitions_per_dir.iter().enumerate().min_by_key(|&(index, &count)| (count, index)).map(|(index, _)| index)
}

/// Reads the broker epoch from `{"version":0,"brokerEpoch":5}`. The order of the fields does not matter.
fn broker_epoch_in(bytes: &[u8]) -> Option<i64> {
    let (_, rest) = std::str::from_utf8(bytes).ok()?.split_once("\"brokerEpoch\"")?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start();
    let end = rest.find(|character: char| !character.is_ascii_digit() && character != '-').unwrap_or(rest.len());
    rest.get(..end)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::{Crash, SimDisk};

    fn open(disk: &SimDisk) -> Result<LogDir, LogDirError> {
        LogDir::open(Arc::new(disk.clone()), Descriptors::new(10, 1000), Path::new("/data"))
    }

    fn meta() -> MetaProperties {
        MetaProperties {
            is_guarded: false,
            version: 1,
            cluster_id: Some("cluster".to_owned()),
            node_id: Some(3),
            directory_id: Some(Uuid::from_u128(9)),
            other: BTreeMap::new(),
        }
    }

    #[test]
    fn a_fresh_directory_is_formatted_and_found_again() {
        let disk = SimDisk::new(1);
        let mut dir = open(&disk).unwrap();
        assert_eq!(dir.meta_properties(), None);
        assert!(!dir.was_clean_shutdown());
        dir.write_meta_properties(meta()).unwrap();
        assert!(matches!(open(&disk), Err(LogDirError::Locked(_))));
        dir.close(41).unwrap();
        let dir = open(&disk).unwrap();
        assert_eq!(dir.meta_properties(), Some(&meta()));
        assert_eq!(dir.previous_broker_epoch(), Some(41));
        dir.begin().unwrap();
        disk.crash(Crash::Power(1));
        assert!(!open(&disk).unwrap().was_clean_shutdown());
    }

    #[test]
    fn a_corrupt_checkpoint_counts_as_empty_and_is_reported() {
        let disk = SimDisk::new(1);
        drop(open(&disk).unwrap());
        for checkpoint in OffsetCheckpoint::ALL {
            let path = Path::new("/data").join(checkpoint.file_name());
            for (bytes, is_corrupt) in [(&b""[..], false), (b"0\n3\n", true), (b"\xff\x00", true), (b"0\n0\n", false)] {
                disk.set_bytes(&path, bytes);
                let dir = open(&disk).unwrap();
                assert_eq!(dir.corrupt_checkpoints().count(), usize::from(is_corrupt), "{checkpoint:?} {bytes:?}");
                assert_eq!(dir.checkpointed(checkpoint, &TopicPartition::new("t", 0)), None);
                drop(dir);
            }
        }
    }

    #[test]
    fn checkpoints_are_replaced_whole_and_a_leftover_is_ignored() {
        let disk = SimDisk::new(1);
        let dir = open(&disk).unwrap();
        let partition = TopicPartition::new("t", 0);
        dir.write_checkpoint(OffsetCheckpoint::HighWatermark, &BTreeMap::from([(partition.clone(), 5)])).unwrap();
        disk.set_bytes(Path::new("/data/replication-offset-checkpoint.tmp"), b"garbage");
        dir.write_checkpoint(OffsetCheckpoint::HighWatermark, &BTreeMap::from([(partition.clone(), 6)])).unwrap();
        disk.set_bytes(Path::new("/data/replication-offset-checkpoint.tmp"), b"garbage");
        disk.crash(Crash::Power(3));
        assert_eq!(open(&disk).unwrap().checkpointed(OffsetCheckpoint::HighWatermark, &partition), Some(6));
    }

    #[test]
    fn a_topic_that_is_created_again_does_not_inherit_offsets() {
        let disk = SimDisk::new(1);
        let dir = open(&disk).unwrap();
        let partition = TopicPartition::new("t", 0);
        dir.write_checkpoint(OffsetCheckpoint::LogStartOffset, &BTreeMap::from([(partition.clone(), 7)])).unwrap();
        drop(dir);
        let dir = open(&disk).unwrap();
        let load = LoadLog {
            topic_partition: partition,
            topic_id: Some(Uuid::from_u128(1)),
            config: Arc::default(),
            now: 0,
            producer_id_expiration_ms: 1000,
        };
        let (mut log, _) = dir.load_one(load.clone()).unwrap();
        assert_eq!(log.log_start_offset(), 7);
        log.delete(Uuid::from_u128(2), crate::Reason::TopicDeleted).unwrap();
        let (log, _) = dir.load_one(LoadLog { topic_id: Some(Uuid::from_u128(3)), ..load }).unwrap();
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, 0));
    }

    #[test]
    fn the_emptiest_directory_is_chosen() {
        assert_eq!(least_loaded(&[3, 1, 1]), Some(1));
        assert_eq!(least_loaded(&[]), None);
    }

    proptest! {
        #[test]
        fn any_marker_is_read_without_panic(bytes: Vec<u8>) {
            _ = broker_epoch_in(&bytes);
        }
    }
}
