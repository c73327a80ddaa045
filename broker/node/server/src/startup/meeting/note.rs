//! `milena-meeting.json` in the metadata log dir: the state that a node needs to restart without ZooKeeper.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_replica::env::{self, FewTasks};
use milena_storage::disk::Disk;
use milena_zookeeper::Roster;
use serde::{Deserialize, Serialize};

use crate::startup::StartError;

pub(in crate::startup) const FILE: &str = "milena-meeting.json";

/// The stored result of a node's meeting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    /// This machine's address in the network of the ensemble.
    pub(super) own_ip: IpAddr,
    /// The free port that the controller took.
    pub(super) port: Option<u16>,
    /// The security settings of that port at the last complete startup. Release 0.7.0 did not store them.
    pub(super) security: Option<PortSecurity>,
    /// The roster as last seen. `None` until the node knows that the roster lists it.
    pub(super) roster: Option<Roster>,
    /// Whether the node has had a metadata log. A founder that loses its log must not create the cluster again.
    pub(super) has_had_log: bool,
}

/// The settings on which the nodes must agree to reach each other's controller ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PortSecurity {
    pub(super) protocol: String,
    pub(super) mechanism: Option<String>,
}

/// The file that stores the note.
pub(super) struct NoteFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl NoteFile {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned() }
    }

    pub(super) fn read(&self) -> Result<Option<Note>, StartError> {
        match self.disk.read(&self.dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.and_then(|json| Ok(Some(serde_json::from_slice(&json)?))).map_err(|error| self.failed(error)),
        }
    }

    /// Returns when the note is on stable storage.
    pub(super) fn write(&self, note: &Note) -> Result<(), StartError> {
        let write = || {
            // `metadata.log.dir` may be none of the log dirs.
            self.disk.create_private_dir(&self.dir)?;
            self.disk.replace(&self.dir.join(FILE), &serde_json::to_vec_pretty(note)?)
        };
        env::blocking(FewTasks::OfNode, write).map_err(|error| self.failed(error))
    }

    fn failed(&self, source: io::Error) -> StartError {
        StartError::MeetingNote { path: self.dir.join(FILE), source }
    }
}
