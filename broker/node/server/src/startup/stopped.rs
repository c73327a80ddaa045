//! A stopped node whose metadata log `milena storage recover` replaces.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use milena_config::ServerConfig;
use milena_controller::{ControllerConfig, JoinCheck, Recovery, check_join, quarantine_metadata};
use milena_metadata::MetadataImage;
use milena_replica::replica::log_dirs::Directories;
use milena_storage::disk::Disk;
use milena_storage::env::Env;
use milena_storage::{Descriptors, LogDir};

use super::{StartError, adoption, describe_quorum, log_dirs, security};
use crate::replaced_metadata;

/// A stopped node with locked directories. The node cannot start while this value exists.
pub struct StoppedNode {
    /// The controller's configuration, as startup would build it.
    pub controller: ControllerConfig,
    disk: Arc<dyn Disk>,
    _locks: (Directories, Option<LogDir>),
}

impl StoppedNode {
    /// Locks the log dirs.
    pub async fn open(mut config: ServerConfig, disk: Arc<dyn Disk>, env: &Env) -> Result<Self, StartError> {
        adoption::check_state(&config, &*disk).map_err(StartError::Moving)?;
        let sasl = security::load(&mut config, &*disk)?;
        let found = log_dirs::open(&mut config, &disk, &Descriptors::new(1, 0)).await?;
        let directories = Directories::new(found.dirs, &config.metadata_log_dir, 1, env)?;
        let mut controller =
            describe_quorum(&config, found.cluster_id, found.quorum_id, found.metadata_dir_meta.as_ref(), &*disk)?;
        security::of_controller(&mut controller, &config, &sasl)?;
        Ok(Self { controller, disk, _locks: (directories, found.separate_metadata_dir) })
    }

    /// Reads its metadata log.
    pub fn metadata_log(&self) -> Result<Recovery, Box<dyn Error>> {
        Ok(Recovery::open(self.controller.clone(), Arc::clone(&self.disk))?)
    }

    /// Asks the running controllers whether they can replace its metadata log.
    pub async fn check_join(&self, env: &Env) -> JoinCheck {
        Box::pin(check_join(&self.controller, Arc::clone(&self.disk), env)).await
    }

    /// Quarantines the metadata log, so that the next startup fetches the log of the running controllers. Returns the
    /// new path of the old log.
    pub fn join(&self) -> Result<PathBuf, Box<dyn Error>> {
        // A corrupt log is also a reason to join, so an error is ignored.
        self.note_replacement(&self.metadata_log().map_or_else(|_| MetadataImage::empty(), |log| log.image().clone()))?;
        Ok(quarantine_metadata(&*self.disk, &self.controller.dir)?)
    }

    /// Makes this node the only voter of a quorum that begins with `image`.
    pub fn found(&self, log: Recovery, image: &MetadataImage) -> Result<(), Box<dyn Error>> {
        self.note_replacement(log.image())?;
        Ok(log.found(image)?)
    }

    /// Records for the node's broker, if it has one, that its new metadata may be older than the cluster's logs.
    fn note_replacement(&self, known: &MetadataImage) -> io::Result<()> {
        let has_broker = self.controller.incarnation_id.is_some();
        if has_broker { replaced_metadata::note(&*self.disk, &self.controller.dir, known) } else { Ok(()) }
    }
}
