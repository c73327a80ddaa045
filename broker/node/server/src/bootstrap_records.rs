//! Metadata records that `milena storage format` leaves for the first leader of a new cluster.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use milena_adoption::kraft;
use milena_metadata::record::{Record, decode_all, encode_all};
use milena_storage::disk::{Disk, OsDisk};

/// The file with the records, in the metadata log dir. Kafka's `bootstrap.checkpoint` has another format.
pub(crate) const FILE: &str = "bootstrap.records";

/// Reads the records. If the file does not exist, returns the SCRAM users that Kafka's format tool has written.
pub(crate) fn read(disk: &dyn Disk, metadata_log_dir: &Path) -> io::Result<Vec<Record>> {
    let path = metadata_log_dir.join(FILE);
    let unreadable =
        |error: &dyn std::fmt::Display| io::Error::other(format!("cannot read {}: {error}", path.display()));
    match disk.read(&path) {
        Ok(bytes) => decode_all(&bytes).map_err(|error| unreadable(&error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => users_of_kafka(disk, metadata_log_dir),
        Err(error) => Err(unreadable(&error)),
    }
}

/// Converts the snapshot that Kafka 4.4's tool writes when it formats without voters into `bootstrap.checkpoint`, which
/// earlier releases write and Kafka 4.4 also reads. Returns whether there was such a snapshot. Such a node has nothing
/// to adopt, and may join any cluster.
pub(crate) fn unpack_snapshot(disk: &dyn Disk, metadata_log_dir: &Path) -> io::Result<bool> {
    let Some(snapshot) = kraft::lone_bootstrap_snapshot(disk, metadata_log_dir) else { return Ok(false) };
    disk.rename(&snapshot, &metadata_log_dir.join(kraft::BOOTSTRAP))?;
    disk.sync_dir(metadata_log_dir)?;
    disk.remove_dir_all(&metadata_log_dir.join(kraft::DIRECTORY))?;
    disk.sync_dir(metadata_log_dir)?;
    Ok(true)
}

fn users_of_kafka(disk: &dyn Disk, metadata_log_dir: &Path) -> io::Result<Vec<Record>> {
    let has = |name: &str| disk.exists(&metadata_log_dir.join(name));
    if !has(kraft::BOOTSTRAP)? || has(kraft::DIRECTORY)? {
        return Ok(Vec::new());
    }
    let log = kraft::read(disk, metadata_log_dir);
    let log = log.inspect_err(|error| {
        tracing::warn!("Cannot read {}, so any SCRAM users in it are not created: {error}", kraft::BOOTSTRAP);
    });
    let records = log.into_iter().flat_map(|log| log.image.records());
    Ok(records.filter(|record| matches!(record, Record::UserScramCredential(_))).collect())
}

/// Stores the records for the first startup, and replaces those of an earlier format command. The caller writes
/// `meta.properties` afterwards, which syncs the directory.
pub fn write(metadata_log_dir: &Path, records: &[Record]) -> io::Result<()> {
    OsDisk.create_private_dir(metadata_log_dir)?;
    let path = metadata_log_dir.join(FILE);
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o640).open(path)?;
    file.write_all(&encode_all(records))?;
    file.sync_all()
}
