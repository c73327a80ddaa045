//! A voter that starts with an empty log in an existing quorum: it started late, or its disk was lost and formatted
//! with the same ids.
//!
//! It does not vote until it has all committed entries. Otherwise it could help to elect a leader that lacks entries
//! which this voter once acknowledged. A marker file beside the log keeps this state across restarts.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use milena_storage::disk::Disk;

use crate::log::{
    frame::LogId,
    segments::{MetadataLogError, exists},
};

pub(crate) const FILE: &str = "catching-up";

/// Whether this node is still catching up, and so may not vote.
#[derive(Debug)]
pub(crate) struct CatchingUp {
    disk: Arc<dyn Disk>,
    file: PathBuf,
    is_on: AtomicBool,
}

impl CatchingUp {
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, MetadataLogError> {
        let file = dir.join(FILE);
        let is_on = AtomicBool::new(exists(&*disk, &file)?);
        Ok(Self { disk, file, is_on })
    }

    /// From now on this node may not vote.
    pub(crate) fn begin(&self) -> io::Result<()> {
        self.disk.replace(&self.file, b"")?;
        self.is_on.store(true, Ordering::Release);
        Ok(())
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Handles the committed entry that the leader of `term` has reported. This log ends at `last_index`. Returns
    /// whether this call has ended the catch-up.
    ///
    /// Only an entry of the leader's own term proves that everything before it is committed, too.
    pub(crate) fn heard(&self, term: u64, committed: Option<LogId>, last_index: Option<u64>) -> bool {
        let is_complete = committed.is_some_and(|id| id.term == term && last_index >= Some(id.index));
        if !self.is_on() || !is_complete {
            return false;
        }
        // The file must not reappear after a power failure: the operator may now empty the next voter's disk.
        let dir = self.file.parent().unwrap_or(&self.file);
        if let Err(error) = self.disk.remove_file(&self.file).and_then(|()| self.disk.sync_dir(dir)) {
            tracing::warn!(
                "This node has caught up with the metadata quorum, but cannot delete the marker file {}: {error}. \
                 After a restart, this node will have to catch up again",
                self.file.display()
            );
        }
        self.is_on.store(false, Ordering::Release);
        true
    }
}

#[cfg(test)]
mod tests {
    use milena_storage::disk::{Crash, SimDisk};

    use super::*;

    #[test]
    fn a_voter_with_an_empty_log_votes_once_it_has_what_was_committed() {
        let disk = SimDisk::new(0);
        disk.create_dir_all(Path::new("/log")).and_then(|()| disk.sync_dir(Path::new("/"))).unwrap();
        let open = || CatchingUp::open(Arc::new(disk.clone()), Path::new("/log")).unwrap();
        assert!(!open().is_on());
        open().begin().unwrap();
        let catching_up = open();
        assert!(catching_up.is_on(), "also after a restart");
        let id = |term, index| Some(LogId { term, index });
        assert!(!catching_up.heard(3, None, None));
        assert!(!catching_up.heard(3, id(2, 5), Some(5)), "the leader has committed nothing of its own");
        assert!(!catching_up.heard(3, id(3, 9), Some(8)));
        assert!(catching_up.heard(3, id(3, 9), Some(9)));
        assert!(!catching_up.is_on() && !open().is_on());
        assert!(!catching_up.heard(3, id(3, 9), Some(9)), "it is over");
        for seed in 0..20 {
            let disk = disk.fork();
            disk.crash(Crash::Power(seed));
            assert!(!CatchingUp::open(Arc::new(disk), Path::new("/log")).unwrap().is_on(), "also after a power cut");
        }
    }
}
