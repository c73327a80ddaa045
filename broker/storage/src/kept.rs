//! The logs of deleted topics that a broker keeps for an undelete.
//!
//! ```text
//! <topic>-<partition>.<topic id>-delete/                   the log; Kafka removes it
//! <topic>-<partition>.<topic id>-delete/milena-kept.tmp    the note; opening the log removes it
//! ```
//!
//! A directory is kept if it has such a name and a valid note with the same id. The note is synced before the rename,
//! and the records after it, so that the name is free at once. A removal begins with the note.
//!
//! The note is `<topic id> <log start> <log end> <high watermark> <first dirty offset> <closed bytes> <CRC-32C>\n`, with
//! -1 for none. One more byte follows, `y` if the log is intact. It is overwritten in place, so no crash can tear the note.

mod reclaiming;
mod registry;

use std::io;
use std::path::{Path, PathBuf};

use milena_protocol::types::{Offset, TopicPartition};
use uuid::Uuid;

use crate::checkpoint::{PARTITION_METADATA, encode_partition_metadata};
use crate::disk::{DirEntry, Disk, Open};
use crate::error::DiskError;
use crate::log::Log;
use crate::log_dir::{LogDir, OffsetCheckpoint};
use crate::partition_dir::{PartitionDir, PartitionDirKind, SYNCED_MARK, unique_dir_name};
use crate::removal::{self, Reason};
use crate::renaming::rename_dir;
use crate::segment::{LOG, parse_offset};

pub use reclaiming::ReclaimingDisk;
pub use registry::{KeptLogs, Unsynced};

/// The name of the note.
pub const NOTE: &str = "milena-kept.tmp";
const NOTE_BYTES_MAX: u64 = 256;
const INTACT: &str = "y";

/// The closed log of a partition of a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    pub path: PathBuf,
    pub topic_id: Uuid,
    pub partition: i32,
    /// The size of its files.
    pub bytes: u64,
    /// The size of all segments but the last, when it was kept. In a compacted log, no offset shows that one is missing.
    pub closed_bytes: u64,
    /// The records below were deleted on purpose. The first segment may begin above it.
    pub log_start_offset: Offset,
    /// `None` if it is unknown, or if a power cut may have shortened the log.
    pub log_end_offset: Option<Offset>,
    pub high_watermark: Offset,
    /// Where its compaction has ended, if it was ever compacted.
    pub first_dirty_offset: Option<Offset>,
    /// Whether it was synced after its last append, and has no known defect.
    pub is_intact: bool,
}

impl KeptLog {
    /// Writes the note of an open log, and renames its directory. No record is synced, and the caller syncs the log dir.
    /// The log is offline afterwards. `is_sound` says that the replica has no known defect.
    ///
    /// # Errors
    /// A disk operation fails. The directory has its old name.
    pub fn keep_open(
        disk: &dyn Disk,
        log: &mut Log,
        topic_id: Uuid,
        high_watermark: Offset,
        is_sound: bool,
    ) -> Result<(KeptLog, Option<Unsynced>), DiskError> {
        let is_sound = is_sound && !log.is_offline();
        let is_synced = log.unflushed_records() == 0;
        let (path, reader) = (log.dir(), log.reader());
        let listing = list(disk, &path)?;
        let mut kept = KeptLog {
            bytes: listing.iter().map(|entry| entry.len).sum(),
            closed_bytes: closed_bytes(&listing),
            path,
            topic_id,
            partition: log.topic_partition().partition,
            log_start_offset: reader.deleted_end(),
            log_end_offset: Some(log.log_end_offset()),
            high_watermark,
            first_dirty_offset: reader.first_dirty_offset(),
            is_intact: is_sound && is_synced,
        };

        kept.write_note(disk)?;
        kept.path = log.rename_as_deleted(topic_id)?;
        Ok((kept, (is_sound && !is_synced).then(|| Unsynced { recovery_point: log.recovery_point() })))
    }

    /// As [`KeptLog::keep_open`], for a log that was not opened since the startup. The offsets come from the note of an
    /// interrupted attempt, or from the checkpoints. Returns `None` if its log start is unknown, because deleted records
    /// could come back.
    ///
    /// # Errors
    /// A disk operation fails. The directory has its old name.
    pub fn keep_closed(
        log_dir: &LogDir,
        name: &TopicPartition,
        topic_id: Uuid,
        is_sound: bool,
    ) -> Result<Option<KeptLog>, DiskError> {
        let (disk, path) = (&**log_dir.disk(), log_dir.partition_path(name));
        let mut kept = match read_note(disk, &path, topic_id, name.partition)? {
            Some(noted) => {
                let note = path.join(NOTE);
                let synced = disk.open(&note, Open::Write).and_then(|file| file.sync_data());
                synced.and_then(|()| disk.sync_dir(&path)).map_err(DiskError::new("sync", &note))?;
                noted
            }
            None if log_dir.knows_log_start(name) => {
                let checkpointed = |checkpoint| log_dir.checkpointed(checkpoint, name);
                let clean_end = checkpointed(OffsetCheckpoint::RecoveryPoint).filter(|_| log_dir.was_clean_shutdown());
                let is_synced = clean_end.is_some() || disk.metadata(&path.join(SYNCED_MARK)).is_ok();
                let listing = list(disk, &path)?;
                let kept = KeptLog {
                    bytes: listing.iter().map(|entry| entry.len).sum(),
                    closed_bytes: closed_bytes(&listing),
                    path,
                    topic_id,
                    partition: name.partition,
                    log_start_offset: checkpointed(OffsetCheckpoint::LogStartOffset).unwrap_or(0),
                    log_end_offset: clean_end,
                    high_watermark: checkpointed(OffsetCheckpoint::HighWatermark).unwrap_or(0),
                    first_dirty_offset: log_dir.first_dirty_offset(name),
                    is_intact: is_sound && is_synced,
                };
                kept.write_note(disk)?;
                kept
            }
            None => return Ok(None),
        };

        kept.path = rename_as_deleted(disk, &kept.path, name, topic_id)?;
        Ok(Some(kept))
    }

    /// The kept log in a directory, if it is one.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn find(disk: &dyn Disk, directory: &PartitionDir) -> Result<Option<KeptLog>, DiskError> {
        let (PartitionDirKind::Deleted, Some(topic_id)) = (directory.kind, directory.unique) else { return Ok(None) };
        read_note(disk, &directory.path, topic_id, directory.topic_partition.partition)
    }

    /// Gives the log to a new topic, and renames its directory to `to`. The caller syncs the log dir.
    fn rename_for(&self, disk: &dyn Disk, new_topic_id: Uuid, to: &Path) -> Result<(), DiskError> {
        let path = self.path.join(PARTITION_METADATA);
        disk.replace(&path, &encode_partition_metadata(new_topic_id)).map_err(DiskError::new("write", &path))?;
        rename_dir(disk, &self.path, to)
    }

    /// The note without its last byte.
    fn note_line(&self) -> String {
        let Self { topic_id, log_start_offset, high_watermark, closed_bytes, .. } = self;
        let (end, dirty) = (self.log_end_offset.unwrap_or(-1), self.first_dirty_offset.unwrap_or(-1));
        let fields = format!("{} {log_start_offset} {end} {high_watermark} {dirty} {closed_bytes}", topic_id.simple());
        format!("{fields} {:08x}\n", crc32c::crc32c(fields.as_bytes()))
    }

    fn write_note(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let (path, text) = (self.path.join(NOTE), self.note_line() + if self.is_intact { INTACT } else { "n" });
        let write = || {
            removal::remove_file(disk, &path, Reason::NoRecords)?;
            let file = disk.open(&path, Open::Create)?;
            file.write_all_at(text.as_bytes(), 0)?;
            file.sync_data()?;
            disk.sync_dir(&self.path)
        };
        write().map_err(DiskError::new("write", &path))
    }

    /// Syncs the segments from the recovery point on, and notes that the log is intact. The other files need no sync,
    /// because an undelete recovers the whole log. It creates no file, so a removal may run meanwhile.
    fn sync(&self, disk: &dyn Disk, recovery_point: Offset) -> io::Result<()> {
        for entry in disk.read_dir(&self.path)?.iter().rev() {
            let Some(base_offset) = entry.name.strip_suffix(LOG).and_then(parse_offset) else { continue };
            disk.open(&self.path.join(&entry.name), Open::Write)?.sync_data()?;
            if base_offset <= recovery_point {
                break;
            }
        }
        disk.sync_dir(&self.path)?;

        let note = disk.open(&self.path.join(NOTE), Open::Write)?;
        note.write_all_at(INTACT.as_bytes(), self.note_line().len() as u64)?;
        note.sync_data()
    }

    fn remove(&self, disk: &dyn Disk) -> io::Result<()> {
        removal::remove_file(disk, &self.path.join(NOTE), Reason::NoRecords)?;
        // A power cut must not leave the note with a part of the segments. On a full disk, the space matters more.
        match disk.sync_dir(&self.path) {
            Err(error) if !lacks_space(&error) && error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => removal::remove(disk, &self.path, Reason::TopicDeleted),
        }
    }
}

/// Renames the directory of a closed log to `<topic>-<partition>.<unique>-delete`, and returns the new path. The caller
/// syncs the log dir.
///
/// # Errors
/// A disk operation fails.
pub fn rename_as_deleted(
    disk: &dyn Disk,
    from: &Path,
    name: &TopicPartition,
    unique: Uuid,
) -> Result<PathBuf, DiskError> {
    let to = from.with_file_name(unique_dir_name(name, unique, "delete"));
    rename_dir(disk, from, &to)?;
    Ok(to)
}

/// Durably removes a directory of a purged topic. `partition.metadata` goes last, so that the next attempt finds what a
/// crash leaves.
///
/// # Errors
/// A disk operation fails.
pub fn purge(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let remove = || {
        for entry in disk.read_dir(dir)?.iter().filter(|entry| entry.name != PARTITION_METADATA) {
            removal::remove(disk, &dir.join(&entry.name), Reason::TopicDeleted)?;
        }
        disk.sync_dir(dir)?;
        removal::remove(disk, dir, Reason::TopicDeleted)?;
        dir.parent().map_or(Ok(()), |log_dir| disk.sync_dir(log_dir))
    };
    remove().map_err(DiskError::new("remove", dir))
}

/// The bytes of the files in a directory.
///
/// # Errors
/// A disk operation fails.
pub fn size_of_files(disk: &dyn Disk, dir: &Path) -> Result<u64, DiskError> {
    Ok(list(disk, dir)?.iter().map(|entry| entry.len).sum())
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
    disk.read_dir(dir).map_err(DiskError::new("list", dir))
}

/// The size of all segments but the last.
pub(crate) fn closed_bytes(listing: &[DirEntry]) -> u64 {
    let segments = listing.iter().filter(|entry| entry.name.strip_suffix(LOG).and_then(parse_offset).is_some());
    segments.rev().skip(1).map(|entry| entry.len).sum()
}

/// Returns `None` unless the directory has a valid note with this topic id.
fn read_note(disk: &dyn Disk, dir: &Path, topic_id: Uuid, partition: i32) -> Result<Option<KeptLog>, DiskError> {
    let path = dir.join(NOTE);
    let bytes = match disk.metadata(&path) {
        Ok(file) if file.is_dir || file.len > NOTE_BYTES_MAX => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found.and_then(|_| disk.read(&path)).map_err(DiskError::new("read", &path))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let numbers: Vec<i64> = text.split(' ').skip(1).take(5).filter_map(|field| field.parse().ok()).collect();
    let [log_start_offset, end, high_watermark, dirty, closed_bytes] = numbers[..] else { return Ok(None) };
    let mut kept = KeptLog {
        path: dir.to_owned(),
        topic_id,
        partition,
        bytes: size_of_files(disk, dir)?,
        closed_bytes: closed_bytes.unsigned_abs(),
        log_start_offset,
        log_end_offset: (end >= 0).then_some(end),
        high_watermark,
        first_dirty_offset: (dirty >= 0).then_some(dirty),
        is_intact: true,
    };

    // This compares the id and the checksum.
    let Some(last_byte) = text.strip_prefix(kept.note_line().as_str()) else { return Ok(None) };
    if last_byte != INTACT {
        kept.is_intact = false;
        kept.log_end_offset = None;
    }
    Ok(Some(kept))
}

fn lacks_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
