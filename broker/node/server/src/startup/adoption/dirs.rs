//! The locked directories of a migrating node, and their guards.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_adoption::Blocker;
use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::ControllerConfig;
use milena_controller::adoption::Error;
use milena_replica::replica::NOTES;
use milena_storage::disk::Disk;
use milena_storage::log_dir::{MetaProperties, SYNCED_MARK};
use milena_storage::{Descriptors, LogDir, LogDirError};
use rustix::fs::{Access, access};
use uuid::Uuid;

use crate::kafka_guard::{self, RELEASED};
use crate::startup::log_dirs::{check_copies, check_identity, random_uuid};
use crate::startup::{describe_quorum, quorum_id};

/// Reads `meta.properties` without locking the directory. `None` if the file is missing or corrupt.
pub(super) fn read_meta(disk: &dyn Disk, dir: &Path) -> Option<MetaProperties> {
    MetaProperties::decode(&disk.read(&dir.join("meta.properties")).ok()?).ok()
}

/// The owner of the metadata log dir, if this process runs as root and the owner is another user.
pub fn non_root_owner(config: &ServerConfig) -> Option<u32> {
    let owner = config.metadata_log_dir.metadata().ok()?.uid();
    (rustix::process::geteuid().is_root() && owner != 0).then_some(owner)
}

/// The warning for an adoption as root.
pub(super) fn warning_of_root(config: &ServerConfig) -> Option<String> {
    let owner = non_root_owner(config)?;
    Some(format!(
        "The directories belong to user {owner}. If Milena runs as root, its new files belong to root, so you must \
         run \"chown -R {owner}\" on them before a rollback to Kafka"
    ))
}

/// The log dirs and the metadata log dir of a node.
pub(super) struct Dirs {
    pub(super) disk: Arc<dyn Disk>,
    /// The metadata log dir comes first.
    all: Vec<LogDir>,
    /// For each directory, what [`Dirs::guard`] and [`Dirs::remove_guards`] write.
    pub(super) metas: Vec<MetaProperties>,
    is_metadata_dir_separate: bool,
}

impl Dirs {
    /// Locks and checks the directories. A node without an id in its file takes the stored one.
    pub(super) fn lock(config: &mut ServerConfig, disk: &Arc<dyn Disk>) -> Result<Self, Error> {
        let metadata_dir = config.metadata_log_dir.clone();
        let is_metadata_dir_separate = !config.log_dirs.contains(&metadata_dir);
        let mut all = Vec::new();
        for path in [&metadata_dir].into_iter().chain(config.log_dirs.iter().filter(|path| **path != metadata_dir)) {
            let is_missing = |path: &Path| disk.metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
            // Earlier releases did not format a separate metadata log dir.
            let may_be_unformatted = *path == metadata_dir && is_metadata_dir_separate && !is_missing(path);
            if !is_missing(&path.join("meta.properties")) || may_be_unformatted {
                all.push(LogDir::open(Arc::clone(disk), Descriptors::new(1, 0), path).map_err(
                    |error| match error {
                        LogDirError::Locked(_) => Error::from(Blocker::new(
                            format!("Failed to acquire lock on file .lock in {}", path.display()),
                            "Stop the Milena or Kafka process that uses this directory",
                        )),
                        error => error.into(),
                    },
                )?);
            } else if *path == metadata_dir || config.process_roles.broker {
                let reason = format!("{} has no meta.properties", path.display());
                let remedy =
                    "Mount its disk. If the directory is new or lost, remove it from log.dirs for the migration";
                return Err(Blocker::new(reason, remedy).into());
            }
        }

        let stored_id = all.iter().find_map(|dir| dir.meta_properties()?.node_id);
        if let Some(id) = stored_id.filter(|_| !config.is_node_id_set) {
            config.take_node_id(id);
            config.is_node_id_set = true;
        }
        let cluster_id = check_identity(config, &all)?;
        let log_dirs = &all[usize::from(is_metadata_dir_separate)..];
        check_copies(log_dirs)?;

        let first_id = log_dirs.first().and_then(|dir| dir.meta_properties()?.directory_id);
        let unformatted = || MetaProperties {
            version: 1,
            is_guarded: false,
            cluster_id: cluster_id.clone(),
            node_id: Some(config.node_id),
            directory_id: Some(first_id.unwrap_or_else(random_uuid)),
            other: [].into(),
        };
        let mut metas: Vec<_> =
            all.iter().map(|dir| dir.meta_properties().cloned().unwrap_or_else(unformatted)).collect();
        if is_metadata_dir_separate {
            if let Some(shared) = first_id.filter(|id| metas[0].directory_id == Some(*id)) {
                // Kafka refuses two directories with one id. Without the key, the id in the quorum stays the same.
                metas[0].directory_id = Some(Uuid::from_u128(shared.as_u128() ^ 1));
                metas[0].other.retain(|key, _| key != quorum_id::KEY && key != INITIAL_CONTROLLERS);
            }
            if !quorum_id::is_of_first_log_dir(config, &**disk, Some(&metas[0]))? {
                quorum_id::claim(&mut metas[0]);
            }
        }
        Ok(Self { disk: Arc::clone(disk), all, metas, is_metadata_dir_separate })
    }

    /// Refuses directories that this user cannot change.
    pub(super) fn check_writable(&self) -> Result<(), Error> {
        for dir in &self.all {
            let entries = self.disk.read_dir(dir.path())?;
            let below = entries.iter().filter(|entry| entry.is_dir && entry.name != "lost+found");
            for path in below.map(|entry| dir.path().join(&entry.name)).chain([dir.path().to_owned()]) {
                // A running Kafka removes directories.
                if let Err(error) = access(&path, Access::READ_OK | Access::WRITE_OK)
                    && error != rustix::io::Errno::NOENT
                {
                    let reason = format!("This user cannot write to {}: {error}", path.display());
                    return Err(Blocker::new(reason, "Run Milena as the user that ran Kafka").into());
                }
            }
        }
        Ok(())
    }

    pub(super) fn log_dirs(&self) -> &[LogDir] {
        &self.all[usize::from(self.is_metadata_dir_separate)..]
    }

    /// A path in the metadata log dir.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.all[0].path().join(name)
    }

    pub(super) fn has(&self, name: &str) -> io::Result<bool> {
        self.disk.exists(&self.path(name))
    }

    /// Whether the metadata log dir is guarded. It is the first to get the guard, and the last to lose it.
    pub(super) fn is_guarded(&self) -> bool {
        self.all[0].meta_properties().is_some_and(|meta| meta.is_guarded)
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.metas.iter().find_map(|meta| meta.cluster_id.clone())
    }

    /// Builds the controller's configuration as startup would.
    pub(super) fn controller(&self, config: &ServerConfig) -> Result<ControllerConfig, Error> {
        let index = usize::from(quorum_id::is_of_first_log_dir(config, &*self.disk, Some(&self.metas[0]))?);
        let directory_id = self.metas.get(index).and_then(|meta| meta.directory_id).unwrap_or_else(random_uuid);
        Ok(describe_quorum(config, self.cluster_id(), directory_id, Some(&self.metas[0]), &*self.disk)?)
    }

    /// Guards every directory.
    pub(super) fn guard(&mut self) -> Result<(), Error> {
        if !self.is_guarded() {
            kafka_guard::remove_file(&*self.disk, &self.path(RELEASED))?;
        }
        (0..self.all.len()).try_for_each(|index| self.write(index, true))
    }

    /// Guards directories that Kafka may have used. An earlier release to Kafka may have left Milena's state files in
    /// them.
    pub(super) fn take_from_kafka(&mut self) -> Result<(), Error> {
        if !self.all.iter().any(|dir| dir.meta_properties().is_some_and(|meta| meta.is_guarded)) {
            self.remove_notes()?;
        }
        self.guard()
    }

    /// Removes Milena's state files about the logs, because Kafka does not keep them up to date. Quarantined records
    /// stay.
    pub(super) fn remove_notes(&self) -> Result<(), Error> {
        for dir in self.log_dirs() {
            for partition in dir.partitions()? {
                let mark = partition.path.join(SYNCED_MARK);
                if self.disk.exists(&mark)? {
                    self.disk.remove_file(&mark)?;
                    self.disk.sync_dir(&partition.path)?;
                }
            }
        }
        self.remove(&NOTES)
    }

    /// Removes every guard. Kafka would only treat a guarded log dir as offline, so the metadata log dir comes last.
    pub(super) fn remove_guards(&mut self) -> Result<(), Error> {
        (0..self.all.len()).rev().try_for_each(|index| self.write(index, false))
    }

    fn write(&mut self, index: usize, is_guarded: bool) -> Result<(), Error> {
        let (dir, meta) = (&mut self.all[index], MetaProperties { is_guarded, ..self.metas[index].clone() });
        if dir.meta_properties() == Some(&meta) {
            // The process that wrote the file may have exited before it synced the directory.
            return Ok(self.disk.sync_dir(dir.path())?);
        }
        Ok(dir.write_meta_properties(meta)?)
    }

    /// Removes files and directories of these names from every directory, durably.
    pub(super) fn remove(&self, names: &[&str]) -> Result<(), Error> {
        for dir in &self.all {
            for path in names.iter().map(|name| dir.path().join(name)) {
                match self.disk.metadata(&path) {
                    Ok(found) if found.is_dir => self.disk.remove_dir_all(&path)?,
                    Ok(_) => self.disk.remove_file(&path)?,
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.disk.sync_dir(dir.path())?;
        }
        Ok(())
    }

    /// Renames an entry of the metadata log dir, durably.
    pub(super) fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        self.disk.rename(&self.path(from), &self.path(to))?;
        self.sync_metadata_dir()
    }

    pub(super) fn sync_metadata_dir(&self) -> Result<(), Error> {
        Ok(self.disk.sync_dir(self.all[0].path())?)
    }
}
