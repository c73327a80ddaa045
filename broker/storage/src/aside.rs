//! What lies aside in a log dir: records that belong to no log, and that only the operator removes.
//!
//! ```text
//! <topic>-<partition>.<id>-stray/                        a whole log
//! <base offset>.<topic>-<partition>.<time>.aside.log     batches that a recovery has cut from a log
//! ```
//!
//! Kafka ignores the files, and `kafka-dump-log.sh` reads them. They are outside of the partition's directory, so they outlive
//! its move and its deletion.

use std::path::{Path, PathBuf};

use milena_protocol::types::{Offset, Timestamp, TopicPartition};

use crate::disk::Disk;
use crate::error::DiskError;
use crate::partition_dir::{PartitionDirKind, parse_dir_name};
use crate::segment::LOG;

const SUFFIX: &str = ".aside.log";
/// With the other parts, a name stays within 255 bytes.
const TOPIC_BYTES_MAX: usize = 190;

/// A directory or a file that lies aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aside {
    /// Its path.
    pub path: PathBuf,
    /// The files that hold its batches, the oldest first.
    pub segments: Vec<PathBuf>,
    /// The room that it takes.
    pub bytes: u64,
}

/// Everything that lies aside in a log dir, ordered by name. It needs no lock.
///
/// # Errors
/// Those of the disk.
pub fn list(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<Aside>, DiskError> {
    let mut found = Vec::new();
    for entry in disk.read_dir(log_dir).map_err(DiskError::new("list", log_dir))? {
        let path = log_dir.join(&entry.name);
        if !entry.is_dir && entry.name.ends_with(SUFFIX) {
            found.push(Aside { segments: vec![path.clone()], path, bytes: entry.len });
        } else if entry.is_dir && matches!(parse_dir_name(&entry.name), Some((_, PartitionDirKind::Stray))) {
            let files = disk.read_dir(&path).map_err(DiskError::new("list", &path))?;
            let segments = files.iter().filter(|file| file.name.ends_with(LOG)).map(|file| path.join(&file.name));
            found.push(Aside { segments: segments.collect(), bytes: files.iter().map(|file| file.len).sum(), path });
        }
    }
    Ok(found)
}

/// The name for batches of the segment at `base_offset`.
pub(crate) fn file_name(partition: &TopicPartition, base_offset: Offset, now: Timestamp) -> String {
    let topic = &partition.topic[..partition.topic.floor_char_boundary(TOPIC_BYTES_MAX)];
    format!("{base_offset:020}.{topic}-{}.{now}{SUFFIX}", partition.partition)
}
