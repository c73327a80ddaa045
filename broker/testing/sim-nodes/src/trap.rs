//! Hits work that begins and ends between two looks at a node: a compaction, a move between log dirs, an AlterPartition.
//!
//! A trap on the disk kills the process between two of its operations. A process cannot end in the middle of a task, so it runs
//! to the end of its tick. Meanwhile its disk refuses everything, and it sends nothing.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_storage::disk::{DirEntry, Disk, DiskFile, DiskLock, Fault, Metadata, Open, SimDisk, Space};
use parking_lot::Mutex;

use crate::host;
use crate::trouble::{Lasting, Trouble};

/// Maximum operations of the disk between the one that springs a trap and the kill.
const OPERATIONS_MAX: u64 = 3;

static TRAPS: Mutex<Vec<Weak<Trap>>> = Mutex::new(Vec::new());
/// The process that runs now is dead.
static HAS_KILLED: AtomicBool = AtomicBool::new(false);

/// What springs a trap.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger {
    /// A process creates or renames a path that contains one of these words. It is killed.
    Path(&'static [&'static str]),
    /// A broker sends an AlterPartition to another node. That connection stands still for this long.
    AlterPartition(Duration),
}

/// Springs once. Dropping it removes the trap, and ends the trouble of its victim.
#[derive(Debug)]
pub(crate) struct Trap {
    hosts: Vec<i32>,
    trigger: Trigger,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    /// It lets so many triggers pass.
    Set(u32),
    Sprung {
        host: i32,
        _trouble: Lasting,
    },
}

impl Trap {
    /// Sets a trap for these hosts, which lets the first `passes` triggers pass.
    pub(crate) fn set(hosts: Vec<i32>, trigger: Trigger, passes: u32) -> Arc<Self> {
        let (trap, mut traps) =
            (Arc::new(Self { hosts, trigger, state: Mutex::new(State::Set(passes)) }), TRAPS.lock());
        traps.retain(|trap| trap.strong_count() > 0);
        traps.push(Arc::downgrade(&trap));
        trap
    }

    /// The host that it has hit.
    pub(crate) fn victim(&self) -> Option<i32> {
        match *self.state.lock() {
            State::Set(_) => None,
            State::Sprung { host, .. } => Some(host),
        }
    }

    /// Returns whether it springs for the host that runs now.
    fn touch(&self, trouble: fn(i32) -> Trouble) -> bool {
        let (host, mut state) = (host::current(), self.state.lock());
        match &mut *state {
            _ if !self.hosts.contains(&host) => {}
            State::Set(0) => {
                *state = State::Sprung { host, _trouble: trouble(host).begin() };
                return true;
            }
            State::Set(passes) => *passes -= 1,
            State::Sprung { .. } => {}
        }
        false
    }
}

/// Whether a trap has killed the process that runs now.
pub(crate) fn has_killed() -> bool {
    HAS_KILLED.load(Ordering::Relaxed)
}

/// The same at the end of its tick. The caller ends the process.
pub(crate) fn take_kill() -> bool {
    HAS_KILLED.swap(false, Ordering::Relaxed)
}

/// The process that runs now sends an AlterPartition. Returns how late it is.
pub(crate) fn on_alter_partition() -> Duration {
    let stall = |trap: Arc<Trap>| match trap.trigger {
        Trigger::AlterPartition(stall) => trap.touch(Trouble::Stalled).then_some(stall),
        Trigger::Path(_) => None,
    };
    TRAPS.lock().iter().filter_map(Weak::upgrade).find_map(stall).unwrap_or_default()
}

/// The disk of a process, with the traps on it.
#[derive(Debug)]
pub(crate) struct Watched(pub(crate) SimDisk);

impl Watched {
    fn on_change(&self, path: &Path) {
        let springs = |trap: Arc<Trap>| match trap.trigger {
            Trigger::Path(words) => {
                let name = path.to_string_lossy();
                words.iter().any(|word| name.contains(word)) && trap.touch(Trouble::Down)
            }
            Trigger::AlterPartition(_) => false,
        };
        if !has_killed() && TRAPS.lock().iter().filter_map(Weak::upgrade).any(springs) {
            tracing::info!("FAULT kills the process at {}", path.display());
            self.0.fail_after(rand::random_range(0..=OPERATIONS_MAX), Fault::Stop);
            HAS_KILLED.store(true, Ordering::Relaxed);
        }
    }
}

impl Disk for Watched {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if matches!(how, Open::Create) {
            self.on_change(path);
        }
        self.0.open(path, how)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.on_change(from);
        self.0.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.on_change(path);
        self.0.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.0.metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.space(path)
    }
}
