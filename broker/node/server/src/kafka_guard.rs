//! Keeps Apache Kafka from starting on this node's directories (docs/moving.md).
//!
//! Kafka would trust its own outdated metadata, and delete the partitions that it does not know. The guard is a marker
//! in `meta.properties` of each directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_replica::node::ReplicaNode;
use milena_storage::LogDir;
use milena_storage::disk::Disk;
use milena_storage::log_dir::MetaProperties;
use parking_lot::Mutex;

/// The file in the metadata log dir with the metadata that a release has handed to Kafka. If the guard is also present,
/// the release is unfinished.
pub(crate) const RELEASED: &str = "milena-released";

/// The metadata log dir of a running node.
#[derive(Debug)]
pub(crate) struct MetadataLogDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Holds the lock of the directory, if it is not one of the log dirs.
    separate: Mutex<Option<LogDir>>,
}

impl MetadataLogDir {
    pub(crate) fn new(disk: &Arc<dyn Disk>, path: &Path, separate: Option<LogDir>) -> Self {
        Self { disk: Arc::clone(disk), path: path.to_owned(), separate: Mutex::new(separate) }
    }

    /// Stores the cluster id. A new node in a cluster of several nodes learns it only after it has formatted its
    /// directories.
    pub(crate) fn learn_cluster_id(&self, id: &str) -> io::Result<()> {
        self.change_separate(|meta| _ = meta.cluster_id.get_or_insert_with(|| id.to_owned()))
    }

    /// Writes the guard to this directory and to the log dirs. After a failure, the next startup tries again.
    pub(crate) fn guard(&self, node: &ReplicaNode) {
        if let Err(error) = self.try_to_guard(node) {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "Cannot write the marker that prevents Apache Kafka from starting on the log dirs; retrying at the \
                 next startup: {error}"
            );
        }
    }

    fn try_to_guard(&self, node: &ReplicaNode) -> io::Result<()> {
        remove_file(&*self.disk, &self.path.join(RELEASED))?;
        self.change_separate(|meta| meta.is_guarded = true)?;
        node.replicas.directories().change_meta_properties(|meta| meta.is_guarded = true).map_err(io::Error::other)
    }

    fn change_separate(&self, change: impl FnOnce(&mut MetaProperties)) -> io::Result<()> {
        let Some(dir) = &mut *self.separate.lock() else { return Ok(()) };
        let Some(mut meta) = dir.meta_properties().cloned() else { return Ok(()) };
        change(&mut meta);
        if dir.meta_properties() == Some(&meta) {
            Ok(())
        } else {
            dir.write_meta_properties(meta).map_err(io::Error::other)
        }
    }
}

/// Removes a file durably, if it exists.
pub(crate) fn remove_file(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => disk.remove_file(path).and_then(|()| disk.sync_dir(path.parent().unwrap_or(path))),
    }
}
