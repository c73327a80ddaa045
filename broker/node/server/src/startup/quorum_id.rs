//! A node's id in the quorum is the `directory.id` of the directory with its metadata log.
//!
//! Up to 0.7.0, a node with a separate `metadata.log.dir` took the id of its first log dir, unless it was formatted for
//! a dynamic quorum. The quorum knows such a node by that id, so its metadata log dir gets that id too. [`KEY`]
//! distinguishes the two cases.

use std::io;

use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::{METADATA_DIRECTORY, QUARANTINE_DIRECTORY};
use milena_storage::disk::Disk;
use milena_storage::log_dir::MetaProperties;

/// In `meta.properties`: whether its `directory.id` is the node's id in the quorum. A node with one directory needs no key.
pub(super) const KEY: &str = "milena.quorum.directory";

/// Whether an earlier release has run this node under the id of its first log dir. `meta` is that of the metadata log dir.
pub(super) fn is_of_first_log_dir(
    config: &ServerConfig,
    disk: &dyn Disk,
    meta: Option<&MetaProperties>,
) -> io::Result<bool> {
    let has = |name: &str| disk.exists(&config.metadata_log_dir.join(name));
    let has_own = config.log_dirs.contains(&config.metadata_log_dir)
        || meta.is_some_and(|meta| {
            meta.other.get(KEY).is_some_and(|it| it == "true") || meta.other.contains_key(INITIAL_CONTROLLERS)
        });
    Ok(!has_own && (has(METADATA_DIRECTORY)? || has(QUARANTINE_DIRECTORY)?))
}

/// Adds [`KEY`]. It must be durable before the directory has a metadata log.
pub(super) fn claim(meta: &mut MetaProperties) {
    meta.other.insert(KEY.to_owned(), "true".to_owned());
}

/// Marks a new log dir: no earlier release has run under its id.
pub(super) fn disclaim(meta: &mut MetaProperties) {
    meta.other.insert(KEY.to_owned(), "false".to_owned());
}

/// The id that an earlier release may have taken from this log dir.
pub(super) fn offered_by(meta: &MetaProperties) -> Option<uuid::Uuid> {
    meta.directory_id.filter(|_| meta.other.get(KEY).is_none_or(|it| it != "false"))
}
