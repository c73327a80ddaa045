//! Refuses unsafe settings on a new node. A node that has data only warns, so that no upgrade stops.
//!
//! A truststore may be a dynamic config, which a new node learns only from its cluster. The node has a metadata log by
//! then, so it first writes [`MARKER`], and stays new until it has passed that check.

use std::io;
use std::path::Path;

use milena_config::{INITIAL_CONTROLLERS, Listener, ServerConfig};
use milena_controller::{METADATA_DIRECTORY, QUARANTINE_DIRECTORY};
use milena_storage::disk::Disk;
use milena_storage::log_dir::MetaProperties;

use super::StartError;
use crate::kafka_guard::remove_file;

/// A file in the metadata log dir of a node that has never accepted a client.
const MARKER: &str = "milena-new";
const LOG: &str = "kafka.server.KafkaConfig";

/// What the directories contained before this startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    /// They are missing, empty, or only formatted.
    New,
    /// Milena or Kafka has run on them.
    HasData,
}

impl Age {
    /// An unreadable log dir does not count as data.
    pub(super) fn of(config: &ServerConfig, disk: &dyn Disk) -> io::Result<Self> {
        if disk.exists(&config.metadata_log_dir.join(MARKER))? {
            return Ok(Self::New);
        }
        let mut dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
        Ok(if dirs.any(|dir| has_data(disk, dir)) { Self::HasData } else { Self::New })
    }

    /// Runs the checks that need no metadata, and writes nothing. Returns the messages that the dynamic configs of the
    /// cluster may still make untrue.
    pub(super) fn check(self, config: &ServerConfig, disk: &dyn Disk) -> Result<Vec<String>, StartError> {
        let may_wait = self == Self::New && may_join_a_cluster(config, disk);
        let is_early = |listener: &Listener| !may_wait || serves_controllers(config, listener);
        self.refuse_or_warn(&[config.refused_if_new.clone(), config.missing_truststores(is_early)].concat())?;
        Ok(if may_wait { config.missing_truststores(|_| true) } else { Vec::new() })
    }

    /// Repeats the check of the truststores with the cluster's dynamic configs. After that, the node has data.
    pub(super) fn check_with_metadata(self, config: &ServerConfig, disk: &dyn Disk) -> Result<(), StartError> {
        if self == Self::New {
            self.refuse_or_warn(&config.missing_truststores(|_| true))?;
            remove_file(disk, &config.metadata_log_dir.join(MARKER))?;
        }
        Ok(())
    }

    fn refuse_or_warn(self, messages: &[String]) -> Result<(), StartError> {
        if self == Self::New && !messages.is_empty() {
            return Err(StartError::UnsafeForNewNode(messages.join(". ")));
        }
        for message in messages {
            tracing::warn!(target: LOG, "{message}");
        }
        Ok(())
    }
}

/// Keeps the node new until [`Age::check_with_metadata`] has passed.
pub(super) fn mark(config: &ServerConfig, disk: &dyn Disk) -> io::Result<()> {
    disk.create_private_dir(&config.metadata_log_dir)?;
    disk.replace(&config.metadata_log_dir.join(MARKER), b"")
}

/// Refuses a misread directory of the store, unless it has objects.
pub(super) fn check_store(config: &ServerConfig) -> Result<(), StartError> {
    if let Some(remote) = &config.remote
        && let Some(warning) = remote.check_directory()?
    {
        tracing::warn!(target: LOG, "{warning}");
    }
    Ok(())
}

fn has_data(disk: &dyn Disk, dir: &Path) -> bool {
    let names = |dir: &Path| disk.read_dir(dir).unwrap_or_default().into_iter().map(|entry| entry.name);
    // Kafka's format tool may create the directory of its metadata log, but no segment.
    let has_segment =
        |name: &str| names(&dir.join(name)).any(|file| Path::new(&file).extension() == Some("log".as_ref()));
    // Version 0 was written by a ZooKeeper-based Kafka at its startup.
    read_meta(disk, dir).is_some_and(|meta| meta.version == 0 || meta.is_guarded)
        || names(dir).any(|name| name == METADATA_DIRECTORY || name == QUARANTINE_DIRECTORY || has_segment(&name))
}

fn may_join_a_cluster(config: &ServerConfig, disk: &dyn Disk) -> bool {
    let is_joining = |meta: MetaProperties| meta.other.get(INITIAL_CONTROLLERS).is_some_and(String::is_empty);
    config.is_one_of_several()
        || config.quorum.zookeeper.is_some()
        || read_meta(disk, &config.metadata_log_dir).is_some_and(is_joining)
}

/// Whether a listener accepts connections before the node has metadata. With ZooKeeper, the controller's port takes the
/// settings of the inter-broker listener.
fn serves_controllers(config: &ServerConfig, listener: &Listener) -> bool {
    if config.controller_listeners.is_empty() {
        config.process_roles.controller && listener.name == config.inter_broker_listener_name
    } else {
        config.controller_listeners.iter().any(|it| it.name == listener.name)
    }
}

fn read_meta(disk: &dyn Disk, dir: &Path) -> Option<MetaProperties> {
    MetaProperties::decode(&disk.read(&dir.join("meta.properties")).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use milena_storage::disk::OsDisk;

    use super::*;

    #[test]
    fn only_a_node_that_has_run_has_data() {
        let meta = |version| ("meta.properties", format!("version={version}\nbroker.id=1\nnode.id=1\ncluster.id=a"));
        let file = |name| (name, String::new());
        for (files, expected) in [
            (vec![], Age::New),
            (vec![meta(1), file("__cluster_metadata-0/0-0.checkpoint"), file("lost+found/1"), file("a.log")], Age::New),
            (vec![meta(1), file("milena-metadata/any"), file(MARKER)], Age::New),
            (vec![meta(1), file("milena-metadata/any")], Age::HasData),
            (vec![meta(1), file("__cluster_metadata-0/0.log")], Age::HasData),
            (vec![file("orders-0/0.log")], Age::HasData),
            (vec![meta(0)], Age::HasData),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for (name, text) in &files {
                let path = dir.path().join(name);
                OsDisk.create_dir_all(path.parent().unwrap()).unwrap();
                OsDisk.replace_unsynced(&path, text.as_bytes()).unwrap();
            }
            let config = ServerConfig::from_properties([("log.dirs", dir.path().to_str().unwrap())]).unwrap();
            assert_eq!(Age::of(&config, &OsDisk).unwrap(), expected, "{files:?}");
        }
    }
}
