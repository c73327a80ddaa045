//! Why records are removed from a disk or the store. Every call that removes or shortens a segment, a directory or an
//! object, or raises a log start, takes a [`Reason`]. Without one, a node keeps the bytes in
//! [quarantine](crate::quarantine).
//!
//! `broker/tests/removals.rs` lists which file has the evidence for which reason, and keeps all other calls out.

use std::io;
use std::path::Path;

use crate::disk::{Disk, DiskFile};

/// The reasons for which records may be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// `retention.*` has expired them.
    Retention,
    /// Other records replace them: those of a cleaned segment, or a coordinator's snapshot.
    Compaction,
    /// A client has sent DeleteRecords.
    DeleteRecords,
    /// The source of their mirror has raised its log start, and its topic id and history match.
    SourceStart,
    /// The metadata says that their topic, or its tier, is deleted.
    TopicDeleted,
    /// A move to another log dir or broker has ended, and its target has them.
    Moved,
    /// The leader or the committed tier has other records at their offsets, or has given these up.
    Replication,
    /// A repaired segment has their valid batches, and their other bytes are quarantined.
    Repaired,
    /// A crash or a failed write has torn them.
    TornTail,
    /// The operator has named them in a command.
    Command,
    /// They are uploaded to remote storage, and the controller has recorded the upload.
    Tiered,
    /// They are a copy that has never replaced its log.
    SpareCopy,
    /// The log starts after them, the committed manifest does not reach them, or their removal has begun. That had one of the
    /// other reasons.
    Decided,
    /// The file holds no batches: an index, a snapshot, an empty segment.
    NoRecords,
}

/// Removes a file. A missing one is no error.
pub(crate) fn remove_file(disk: &dyn Disk, path: &Path, reason: Reason) -> io::Result<()> {
    let is_segment =
        || path.extension().is_some_and(|it| it == "log") && disk.metadata(path).is_ok_and(|file| file.len > 0);
    debug_assert!(reason != Reason::NoRecords || !is_segment(), "{} has records", path.display());
    unless_missing(disk.remove_file(path))
}

/// Removes a file, or a directory with all that is in it. A missing one is no error.
///
/// # Errors
/// A disk operation fails.
pub fn remove(disk: &dyn Disk, path: &Path, reason: Reason) -> io::Result<()> {
    match disk.metadata(path) {
        Ok(found) if found.is_dir => unless_missing(disk.remove_dir_all(path)),
        Ok(_) => remove_file(disk, path, reason),
        Err(error) => unless_missing(Err(error)),
    }
}

/// Cuts a segment at `len`.
pub(crate) fn shorten(segment: &dyn DiskFile, len: u64, _: Reason) -> io::Result<()> {
    segment.truncate(len)
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
