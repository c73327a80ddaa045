//! Moves of partitions between log dirs: beginning a move, and handling interrupted moves at startup.
//!
//! | one log dir has | another has | the broker stopped | the next startup |
//! |---|---|---|---|
//! | `t-0` | `t-0.<id>-future` | while it was copied | leaves it; the broker copies again |
//! | `t-0.<id>-delete` | `t-0.<id>-future` | between the two renames | gives the copy its name |
//! | `t-0` | `t-0` with a note | after the second rename had failed | removes the copy |
//! | `t-0.<id>-stray`, `t-0.<id>-future` | | between the two renames of a [rebuild](crate::Rebuild) | gives the copy its name |

use std::io;
use std::sync::Arc;

use milena_protocol::types::TopicPartition;
use uuid::Uuid;

use super::{LogDir, PartitionDir, PartitionDirKind};
use crate::descriptors::BoundedDisk;
use crate::error::DiskError;
use crate::log::{FutureLog, UNFINISHED_MOVE};
use crate::partition_dir::{parse_dir_name, unique_dir_name};
use crate::renaming::{rename_dir, undo_interrupted};

impl LogDir {
    /// Begin to move a partition to this log dir. `unique` is that of the copy that a stop interrupted, or a new one.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn begin_move(
        &self,
        topic_partition: &TopicPartition,
        topic_id: Option<Uuid>,
        unique: Uuid,
    ) -> Result<FutureLog, DiskError> {
        let disk = BoundedDisk { disk: Arc::clone(&self.disk), descriptors: Arc::clone(&self.descriptors) };
        FutureLog::create(disk, &self.path, topic_partition, topic_id, unique)
    }

    /// Whether a directory is the copy of a move that has not replaced the log. All its records also exist elsewhere.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn is_unfinished(&self, partition: &PartitionDir) -> Result<bool, DiskError> {
        let note = partition.path.join(UNFINISHED_MOVE);
        match self.disk.metadata(&note) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(DiskError::new("inspect", &note)(error)),
        }
    }

    /// Whether an unfinished copy is that of a rebuild. Only these have a name in their note.
    pub fn is_rebuild(&self, copy: &PartitionDir) -> bool {
        self.disk.metadata(&copy.path.join(UNFINISHED_MOVE)).is_ok_and(|note| note.len > 0)
    }

    /// Gives the copy of a move its partition's name.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn promote(&self, copy: &PartitionDir) -> Result<(), DiskError> {
        self.rename(copy, &copy.topic_partition.to_string())
    }

    fn finish_rebuild(&self, copy: &PartitionDir) -> Result<(), DiskError> {
        let note = self.disk.read(&copy.path.join(UNFINISHED_MOVE)).unwrap_or_default();
        let named = str::from_utf8(&note).ok().and_then(parse_dir_name).map(|(partition, _)| partition);
        let name = named.as_ref().unwrap_or(&copy.topic_partition);
        // An earlier release may have run meanwhile, and created another log.
        let is_taken = self.disk.metadata(&self.partition_path(name)).is_ok();
        if is_taken { Ok(()) } else { self.rename(copy, &name.to_string()) }
    }

    fn rename(&self, partition: &PartitionDir, name: &str) -> Result<(), DiskError> {
        rename_dir(&*self.disk, &partition.path, &self.path.join(name))?;
        self.disk.sync_dir(&self.path).map_err(DiskError::new("sync", &self.path))
    }
}

/// Complete the moves that stopped between their two renames: every partition then lies in one log dir. Call it with all log dirs, before anything in them is opened.
///
/// # Errors
/// A disk operation fails.
pub fn finish_moves(dirs: &[LogDir]) -> Result<(), DiskError> {
    let mut found = Vec::new();
    for dir in dirs {
        undo_interrupted(&*dir.disk, &dir.path)?;
        found.extend(dir.partitions()?.into_iter().map(|partition| (dir, partition)));
    }

    // A copy whose old directory is already renamed is the log.
    let of_kind = |kind: PartitionDirKind| found.iter().filter(move |(_, partition)| partition.kind == kind);
    for (dir, copy) in of_kind(PartitionDirKind::Future) {
        let replaces = |kind| of_kind(kind).any(|(_, old)| old.unique.is_some() && old.unique == copy.unique);
        if replaces(PartitionDirKind::Deleted) {
            dir.promote(copy)?;
        } else if replaces(PartitionDirKind::Stray) {
            dir.finish_rebuild(copy)?;
        }
    }

    // Of two directories of one log, the one with the note of an unfinished move is the copy.
    let mut current: Vec<_> = of_kind(PartitionDirKind::Current).collect();
    current.sort_by_key(|(_, partition)| (&partition.topic_partition, partition.topic_id));
    let is_same = |one: &PartitionDir, other: &PartitionDir| {
        one.topic_id.is_some() && (&one.topic_partition, one.topic_id) == (&other.topic_partition, other.topic_id)
    };
    for copies in current.chunk_by(|(_, one), (_, other)| is_same(one, other)).filter(|copies| copies.len() == 2) {
        let mut unfinished = Vec::new();
        for (dir, partition) in copies {
            if dir.is_unfinished(partition)? {
                unfinished.push((dir, partition));
            }
        }
        if let [(dir, copy)] = &*unfinished {
            dir.rename(copy, &unique_dir_name(&copy.topic_partition, Uuid::from_u128(0), "delete"))?;
        }
    }
    Ok(())
}
