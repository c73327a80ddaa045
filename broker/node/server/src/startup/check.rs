//! Runs the checks of startup without starting. The node may be running, because they bind no port and write no file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_config::ServerConfig;
use milena_controller::{ControllerConfig, Recovery};
use milena_storage::disk::{DirEntry, Disk, DiskFile, DiskLock, Metadata, Open, OsDisk, Space};
use uuid::Uuid;

use super::new_node::{self, Age};
use super::{StartError, addresses, adoption, log_dirs, meeting, security, warn_of_missing_brokers};
use crate::kept_security;

/// Returns the first reason for which a start would fail. Warnings are logged, as at a start.
pub fn check(mut config: ServerConfig) -> Result<(), StartError> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly);
    let secured = check_security(config.clone())?;
    crate::server::warn_of_large_requests(&config);
    if disk.read_dir(&config.metadata_log_dir).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        let dir = config.metadata_log_dir.display();
        tracing::warn!("The log dirs are not checked, because this user has no permission to read {dir}");
        Age::HasData.check(&secured, &*disk)?;
        if let Err(error) = new_node::check_store(&config) {
            tracing::warn!("{error}");
        }
        return Ok(());
    }
    adoption::check_state(&config, &*disk).map_err(StartError::Moving)?;
    new_node::check_store(&config)?;
    for message in Age::of(&config, &*disk)?.check(&secured, &*disk)? {
        tracing::warn!("Unless the cluster has a dynamic truststore for this new node, startup will fail: {message}");
    }
    if config.joins_kafka() {
        adoption::join::prepare(&mut config, &*disk).map_err(StartError::Moving)?;
        tracing::warn!(
            "At startup, Milena will join an Apache Kafka cluster. Check that with \"milena storage adopt --dry-run\""
        );
        return Ok(());
    }
    if adoption::source_at_start(&config, &*disk)?.is_some() {
        tracing::warn!(
            "At startup, Milena will adopt the directories of Apache Kafka, which migrates their data to Milena. \
             Check them with \"milena storage adopt --dry-run\""
        );
        return Ok(());
    }
    log_dirs::inspect(&mut config, &disk)?;
    meeting::check(&config, &disk);
    if config.authorizer.is_some() {
        // A new node has no metadata log yet.
        let controller = ControllerConfig::new(config.node_id, Uuid::nil(), None, &config.metadata_log_dir);
        if let Ok(log) = Recovery::open(controller, Arc::clone(&disk)) {
            addresses::warn_of_acls(&config, log.image());
            if log.image().features.metadata_version() > 0 {
                security::warn_of_groups(&config, log.image());
            }
        }
    }

    // Without the metadata, only this broker and its own partitions are known.
    let has_topic =
        |topic: &str| config.log_dirs.iter().any(|dir| disk.metadata(&dir.join(format!("{topic}-0"))).is_ok());
    warn_of_missing_brokers(&config, 1, has_topic);
    Ok(())
}

/// Checks the keystores, the JAAS configuration, and the settings for connections to other nodes. Returns the
/// configuration with the node's dynamic configs for them.
pub fn check_security(mut config: ServerConfig) -> Result<ServerConfig, StartError> {
    match kept_security::apply(&ReadOnly, &mut config) {
        // The broker may run as another user.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => tracing::warn!("{error}"),
        applied => applied?,
    }
    if config.joins_kafka() {
        adoption::endpoints::advertise_as_kafka(&mut config);
    }
    let sasl = security::load_secrets(&config)?;
    security::to_brokers(&config)?;
    let mut controller = ControllerConfig::new(config.node_id, Uuid::nil(), None, &config.metadata_log_dir);
    security::of_controller(&mut controller, &config, &sasl)?;
    security::warn_of_own_certificates(&config);
    if config.process_roles.broker && config.is_one_of_several() {
        security::check_reaches_brokers(&config, &sasl)?;
    }
    Ok(config)
}

/// The machine's disk in read-only mode. It takes no locks.
#[derive(Debug)]
pub(super) struct ReadOnly;

impl DiskLock for ReadOnly {}

impl Disk for ReadOnly {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if how == Open::Read { OsDisk.open(path, how) } else { refused() }
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.metadata(path).map(drop)
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        OsDisk.metadata(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(Self))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        OsDisk.space(path)
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}
