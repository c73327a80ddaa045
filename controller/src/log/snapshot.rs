//! The newest image of the metadata as a file: a head, records in chunks, an end.
//!
//! Promise: after `write` returns, `recover` finds the snapshot after any crash. It never finds an unfinished one. The
//! file name has the index and term of the last entry, so the newest snapshot sorts last. Older snapshots are deleted
//! once a newer one is durable.

use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use milena_storage::disk::Disk;

use super::{
    frame::{self, Frame, LogId},
    segments::{MetadataLogError, failed},
};

const SUFFIX: &str = ".image";
/// The suffix of a snapshot from the leader that Raft has not installed yet. Recovery does not use it.
const RECEIVED: &str = ".received";

/// The metadata up to the entry `last`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) last: LogId,
    pub(crate) membership: Bytes,
    pub(crate) membership_at: Option<LogId>,
    /// Offset of the image.
    pub(crate) offset: i64,
    /// Encoded records, in chunks that can be read one by one.
    pub(crate) records: Vec<Bytes>,
}

impl Snapshot {
    /// Encodes the content of the snapshot's file.
    pub(crate) fn encode(&self) -> Bytes {
        let file = self.last.index;
        let mut buffer = BytesMut::new();
        let head = Frame::SnapshotHead {
            last: self.last,
            membership: self.membership.clone(),
            membership_at: self.membership_at,
            offset: self.offset,
        };
        head.encode(file, 0, 0, &mut buffer);
        for records in &self.records {
            Frame::SnapshotRecords(records.clone()).encode(file, 0, 0, &mut buffer);
        }
        Frame::SnapshotEnd(1 + self.records.len() as u64).encode(file, 0, 0, &mut buffer);
        buffer.freeze()
    }

    /// Decodes a complete snapshot. The error is the position of the first invalid frame.
    pub(crate) fn decode(last: LogId, bytes: &Bytes) -> Result<Self, u64> {
        let mut snapshot = None;
        let mut frames = 0;
        let mut position = 0;
        while let Some(found) = frame::decode(last.index, bytes, position) {
            match (found.frame, &mut snapshot) {
                (Frame::SnapshotHead { last: id, membership, membership_at, offset }, None) if id == last => {
                    snapshot = Some(Self { last, membership, membership_at, offset, records: Vec::new() });
                }
                (Frame::SnapshotRecords(records), Some(snapshot)) => snapshot.records.push(records),
                (Frame::SnapshotEnd(count), Some(_)) if count == frames && found.end == bytes.len() => {
                    return snapshot.ok_or(position as u64);
                }
                _ => break,
            }
            frames += 1;
            position = found.end;
        }
        Err(position as u64)
    }
}

/// Makes `snapshot` the newest one in `dir`, and removes older ones once it is durable. A received snapshot is only
/// renamed, so it needs no more disk space.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, snapshot: &Snapshot) -> Result<(), MetadataLogError> {
    let path = path_of(dir, snapshot.last, SUFFIX);
    let received = path_of(dir, snapshot.last, RECEIVED);
    if disk.metadata(&received).is_ok() {
        disk.rename(&received, &path).map_err(failed("rename", &received))?;
        disk.sync_dir(dir).map_err(failed("rename", &received))?;
    } else {
        write_whole(disk, dir, &path, snapshot)?;
    }
    remove_others(disk, dir, Some(snapshot.last))
}

/// Writes a snapshot that the leader has sent, for a later `write`.
pub(crate) fn receive(disk: &dyn Disk, dir: &Path, snapshot: &Snapshot) -> Result<(), MetadataLogError> {
    write_whole(disk, dir, &path_of(dir, snapshot.last, RECEIVED), snapshot)
}

fn write_whole(disk: &dyn Disk, dir: &Path, path: &Path, snapshot: &Snapshot) -> Result<(), MetadataLogError> {
    disk.replace(path, &snapshot.encode()).map_err(|error| {
        // On a full disk, the partial file takes space from the log. If this removal fails, the next successful write
        // removes it.
        let _ = remove_others(disk, dir, None);
        failed("write", path)(error)
    })
}

/// Finds the newest snapshot in `dir` during startup, and removes the others. Also syncs the directory, because the
/// snapshot's writer may have crashed before it did.
pub(crate) fn recover(disk: &dyn Disk, dir: &Path) -> Result<Option<LogId>, MetadataLogError> {
    let names = names(disk, dir)?;
    let newest = newest(disk, dir)?;
    if newest.is_some() {
        disk.sync_dir(dir).map_err(failed("sync", dir))?;
    }

    for name in names.iter().filter(|name| name.ends_with(RECEIVED)) {
        remove(disk, &dir.join(name))?;
    }
    remove_others(disk, dir, newest)?;
    Ok(newest)
}

/// Which snapshot in `dir` is the newest. Changes nothing.
pub(crate) fn newest(disk: &dyn Disk, dir: &Path) -> Result<Option<LogId>, MetadataLogError> {
    Ok(names(disk, dir)?.iter().filter_map(|name| id_of(name, SUFFIX)).max_by_key(|id| id.index))
}

/// The snapshot that ends with `last`.
pub(crate) fn read(disk: &dyn Disk, dir: &Path, last: LogId) -> Result<Snapshot, MetadataLogError> {
    let path = path_of(dir, last, SUFFIX);
    let bytes = Bytes::from(disk.read(&path).map_err(failed("read", &path))?);
    Snapshot::decode(last, &bytes).map_err(|position| MetadataLogError::Corrupt { path, position })
}

/// Removes the snapshots that are older than `keep`, and unfinished ones.
fn remove_others(disk: &dyn Disk, dir: &Path, keep: Option<LogId>) -> Result<(), MetadataLogError> {
    for name in names(disk, dir)? {
        let id = id_of(&name, SUFFIX).or_else(|| id_of(&name, RECEIVED));
        let older = id.is_some_and(|id| Some(id) != keep && Some(id.index) <= keep.map(|keep| keep.index));
        if older || name.ends_with(".image.tmp") || name.ends_with(".received.tmp") {
            remove(disk, &dir.join(name))?;
        }
    }
    Ok(())
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), MetadataLogError> {
    disk.remove_file(path).map_err(failed("remove", path))
}

fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, MetadataLogError> {
    Ok(disk.read_dir(dir).map_err(failed("list", dir))?.into_iter().map(|entry| entry.name).collect())
}

fn path_of(dir: &Path, last: LogId, suffix: &str) -> PathBuf {
    dir.join(format!("{:020}-{:010}{suffix}", last.index, last.term))
}

fn id_of(name: &str, suffix: &str) -> Option<LogId> {
    let (index, term) = name.strip_suffix(suffix)?.split_once('-')?;
    Some(LogId { term: term.parse().ok()?, index: index.parse().ok()? })
}
