//! Stores the starts of this controller and of the others beside the metadata log, in order to refuse an older copy of
//! a disk (`older_copy`).
//!
//! Each start gets its own number before it is reported, and every controller remembers the newest start of every other
//! disk. A controller refuses a node that reports an older start. That node records the refusal on its disk and stops.
//! It must not recover by itself: it may have voted in a term that it no longer knows.
//!
//! The stored number grows only when the start is reported to another node. Otherwise an older copy that restarts often
//! while the others are down would pass the number that they know. Nodes without the controller role do not count their
//! starts: they have no vote, and an older copy receives the entries that it lacks.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use milena_storage::{
    disk::{Disk, OsDisk},
    env::{DiskThreads, Env},
};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

use crate::{
    config::ControllerConfig,
    log::{METADATA_DIRECTORY, frame::LogId, segments::MetadataLogError},
    node::NodeId,
    past::{
        catching_up::CatchingUp,
        older_copy::{Acknowledged, Start},
    },
};

pub(crate) const FILE: &str = "starts";
/// Maximum disks whose newest start is remembered. No real quorum has that many.
const DISKS_MAX: usize = 1000;

/// The reason for refusing an older copy, and the remedy.
pub(crate) const OLDER_COPY: &str = "its disk is an outdated or duplicate copy, such as a restored backup, and may be \
    missing metadata that the node has acknowledged. Run \"milena storage recover --join\" on that node: it keeps its \
    partitions and copies the metadata from the other controllers";

/// A node whose disk is an older copy of the one that this node knows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", OLDER_COPY)]
pub(crate) struct OlderCopy {
    /// The newest start of that disk.
    pub(crate) newest: Start,
}

/// The starts that this node knows. Shared by all connections.
#[derive(Debug)]
pub(crate) struct Starts {
    /// `directory.id` of this node's disk.
    own_disk: Uuid,
    state: Mutex<State>,
    /// Whether this node's own disk is an older copy.
    is_refused: watch::Sender<bool>,
    disk: Arc<dyn Disk>,
    file: PathBuf,
    threads: Arc<dyn DiskThreads>,
    log_dir: usize,
    /// Disk jobs run in any order, so each holds this lock while it writes the current state. Only disk threads take
    /// it.
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The last start that the file names; the present one from [`Starts::begin`] on.
    own: Start,
    stage: Stage,
    /// Whether this disk was empty at this start, so that it has given no vote or acknowledgement.
    is_new: bool,
    /// Set for a broker that has become a controller. The catch-up begins if other nodes know an earlier start of this
    /// disk.
    catching_up: Option<Arc<CatchingUp>>,
    is_refused: bool,
    others: BTreeMap<Uuid, Other>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The log is not open, or this node has no vote. No start is reported.
    #[default]
    Silent,
    Begun,
    /// The file has the number of this start, so the start may be reported.
    Persisted,
}

/// The known state of another controller's disk.
#[derive(Debug, PartialEq, Eq)]
struct Other {
    newest: Start,
    /// The acknowledgements of the newest start. They are not stored: a leader that restarts has a new term.
    acknowledged: Option<Acknowledged>,
    /// The acknowledgements of earlier starts. Only these can prove a loss: a running process does not become an older
    /// copy, and its responses on several connections may arrive out of order.
    before: Option<Acknowledged>,
    /// The start that was refused last, to log it once.
    refused: Option<Uuid>,
}

impl Other {
    fn new(newest: Start) -> Self {
        Self { newest, acknowledged: None, before: None, refused: None }
    }
}

impl Starts {
    /// Reads the stored starts.
    pub(crate) fn open(
        config: &ControllerConfig,
        disk: Arc<dyn Disk>,
        env: &Env,
    ) -> Result<Arc<Self>, MetadataLogError> {
        let file = config.dir.join(METADATA_DIRECTORY).join(FILE);
        let state = match disk.read(&file) {
            Ok(bytes) => State::parse(&String::from_utf8_lossy(&bytes)).map_err(|line| {
                let reason = format!("cannot parse the controller startup entry \"{line}\"");
                MetadataLogError::Contradiction { path: file.clone(), reason }
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => State::default(),
            Err(source) => return Err(MetadataLogError::Io { action: "read", path: file, source }),
        };
        Ok(Self::new(config, disk, file, state, env))
    }

    /// For a process that never opens the log. It reports no start, remembers none, and touches no file.
    pub(crate) fn silent(config: &ControllerConfig, env: &Env) -> Arc<Self> {
        Self::new(config, Arc::new(OsDisk), PathBuf::new(), State::default(), env)
    }

    fn new(config: &ControllerConfig, disk: Arc<dyn Disk>, file: PathBuf, state: State, env: &Env) -> Arc<Self> {
        Arc::new(Self {
            own_disk: config.directory_id,
            is_refused: watch::Sender::new(state.is_refused),
            state: Mutex::new(state),
            disk,
            file,
            threads: Arc::clone(&env.disk_threads),
            log_dir: config.log_dir,
            writing: Mutex::default(),
        })
    }

    /// Whether no start on this disk was ever reported. Valid until [`Starts::begin`].
    pub(crate) fn has_reported_none(&self) -> bool {
        self.state.lock().own.number == 0
    }

    /// Begins a start, which is reported to other nodes from now on. The log must be open. `is_new` says that this disk
    /// has not voted yet.
    pub(crate) fn begin(&self, is_new: bool) {
        let mut state = self.state.lock();
        state.own.number = state.own.number.saturating_add(1);
        state.own.id = random_id();
        state.stage = Stage::Begun;
        state.is_new = is_new;
    }

    /// As [`Starts::begin`], for a disk that has only been a broker's. If other nodes remember a start of this disk, it
    /// was emptied or restored, and the node does not vote until it has caught up.
    pub(crate) fn begin_as_promoted_broker(&self, catching_up: Arc<CatchingUp>) {
        self.state.lock().catching_up = Some(catching_up);
        self.begin(true);
    }

    /// Returns this start for a greeting. `None` if there is none, or while its number cannot be stored. Other nodes do
    /// not check a node without a start.
    pub(crate) async fn report(self: &Arc<Self>) -> Option<Start> {
        if self.state.lock().stage == Stage::Begun {
            self.persist().await;
        }
        let state = self.state.lock();
        (state.stage == Stage::Persisted).then_some(state.own)
    }

    /// Records the start that another node reports, or refuses it as an older copy.
    pub(crate) async fn heard(self: &Arc<Self>, node: NodeId, start: Option<Start>) -> Result<(), OlderCopy> {
        let Some(start) = start.filter(|_| node.directory_id != self.own_disk) else { return Ok(()) };

        {
            let mut state = self.state.lock();
            let has_capacity = state.others.len() < DISKS_MAX;
            let remembers = state.stage != Stage::Silent;
            match state.others.get_mut(&node.directory_id) {
                Some(known) if start.is_outdated_by(&known.newest) => {
                    let older = OlderCopy { newest: known.newest };
                    match (known.refused.replace(start.id) == Some(start.id), start.number) {
                        (true, _) => {}
                        // The refusal tells the node of its earlier starts, and it connects again.
                        (false, 1) => tracing::info!(
                            "Node {} has a new disk that reuses the directory.id of its old disk. The node must catch \
                            up with the metadata quorum",
                            node.id
                        ),
                        (false, _) => tracing::error!("Node {} is refused: {older}", node.id),
                    }
                    return Err(older);
                }
                Some(known) if known.newest == start => return Ok(()),
                Some(known) if remembers => {
                    // An emptied disk has lost its acknowledged entries, and is not expected to have them.
                    let so_far = known.acknowledged.take().into_iter().chain(known.before).reduce(Acknowledged::and);
                    known.before = so_far.filter(|_| known.newest.life == start.life);
                    known.newest = start;
                }
                None if remembers && has_capacity => {
                    state.others.insert(node.directory_id, Other::new(start));
                }
                Some(_) | None => return Ok(()),
            }
        }

        self.persist().await;
        Ok(())
    }

    /// Whether this start of another node is later than all that are known of its disk.
    pub(crate) fn is_newer(&self, node: NodeId, start: Option<Start>) -> bool {
        let state = self.state.lock();
        let Some(start) = start.filter(|_| node.directory_id != self.own_disk && state.stage != Stage::Silent) else {
            return false;
        };
        let known = state.others.get(&node.directory_id).map(|known| known.newest);
        known.is_none_or(|known| known != start && !start.is_outdated_by(&known))
    }

    /// Whether no newer start is known of the disk at the other end of a connection.
    pub(crate) fn is_current(&self, node: NodeId, start: Option<Start>) -> bool {
        let state = self.state.lock();
        let known = state.others.get(&node.directory_id);
        !start.zip(known).is_some_and(|(start, known)| start.is_outdated_by(&known.newest))
    }

    /// Records that a follower has acknowledged `last` to the leader of `term`, which has committed up to `committed`.
    pub(crate) fn acknowledged(
        &self,
        (node, start): (NodeId, Option<Start>),
        term: u64,
        last: Option<LogId>,
        committed: Option<LogId>,
    ) {
        let mut state = self.state.lock();
        if let (Some(last), Some(known)) = (last, state.others.get_mut(&node.directory_id))
            && start == Some(known.newest)
        {
            let new = Acknowledged::new(term, last, committed);
            known.acknowledged = Some(known.acknowledged.map_or(new, |before| before.and(new)));
        }
    }

    /// Refuses a disk from now on if `has_lost` finds that its log lacks entries that an earlier start acknowledged.
    /// The disk is then an older copy that was made after the last start. Returns whether the disk is refused.
    pub(crate) fn refuse_if_entries_lost(
        self: &Arc<Self>,
        (node, start): (NodeId, Option<Start>),
        has_lost: impl Fn(&Acknowledged) -> bool,
    ) -> bool {
        {
            let mut state = self.state.lock();
            let Some(known) = state.others.get_mut(&node.directory_id) else { return false };
            if start != Some(known.newest) || !known.before.as_ref().is_some_and(has_lost) {
                return false;
            }
            // As if the disk that it was copied from had been started once more.
            known.refused = Some(known.newest.id);
            known.newest = Start { number: known.newest.number.saturating_add(1), id: random_id(), ..known.newest };
            tracing::error!("Node {} is refused: {}", node.id, OlderCopy { newest: known.newest });
        }
        // Raft must not wait for this write.
        drop(self.start_writing());
        true
    }

    /// Handles a refusal by a node that knows the start `newest` of this disk. Returns whether the refusal still holds.
    pub(crate) async fn refused(self: &Arc<Self>, newest: Start) -> bool {
        {
            let mut state = self.state.lock();
            if !state.own.is_outdated_by(&newest) {
                return false;
            }
            if state.is_new {
                if let Some(Err(error)) = state.catching_up.as_ref().map(|catching_up| catching_up.begin()) {
                    tracing::warn!(
                        "Cannot write the marker file which says that this node must catch up with the metadata \
                         quorum. The other controllers refuse this node until the file is written: {error}"
                    );
                    return true;
                }
                // The disk was emptied correctly, and formatted with the same directory id.
                state.own = Start { life: newest.life.saturating_add(1), number: 1, id: random_id() };
                state.stage = Stage::Begun;
                return false;
            }
            state.is_refused = true;
        }
        self.persist().await;
        true
    }

    /// Stops this node, because another disk has replaced this one in the quorum. Nothing is stored: the next start
    /// checks again.
    pub(crate) fn give_up(&self) {
        self.is_refused.send_replace(true);
    }

    /// Whether the others remember this disk from before it was emptied.
    pub(crate) fn was_reformatted(&self) -> bool {
        self.state.lock().own.life > 0
    }

    /// Whether this disk is known to be an older copy.
    pub(crate) fn is_refused(&self) -> bool {
        *self.is_refused.borrow()
    }

    /// Waits until this disk is known to be an older copy. Cancel-safe.
    pub(crate) async fn until_refused(&self) {
        // The sender lives as long as this borrow.
        let _ = self.is_refused.subscribe().wait_for(|is_refused| *is_refused).await;
    }

    /// Writes the file. The write continues if the future is dropped.
    async fn persist(self: &Arc<Self>) {
        // An error says that the disk thread died; the log notices that, too.
        let _ = self.start_writing().await;
    }

    fn start_writing(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (done, written) = oneshot::channel();
        let this = Arc::clone(self);
        let job = move || {
            this.write();
            // The caller may have stopped waiting.
            let _ = done.send(());
        };
        self.threads.run(self.log_dir, Box::new(job));
        written
    }

    fn write(&self) {
        let _alone = self.writing.lock();
        let (text, own, is_refused) = {
            let state = self.state.lock();
            (state.to_string(), state.own, state.is_refused)
        };
        match self.disk.replace(&self.file, text.as_bytes()) {
            Ok(()) => {
                let mut state = self.state.lock();
                if state.own == own && state.stage == Stage::Begun {
                    state.stage = Stage::Persisted;
                }
            }
            Err(error) => tracing::warn!(
                "{} cannot be written: {error}. The controller needs this file to detect a node that starts from an \
                 outdated copy of its disk. Check the free space and the file's owner",
                self.file.display()
            ),
        }
        // The controller stops even if the refusal could not be stored: the others refuse its next start too.
        if is_refused {
            self.is_refused.send_replace(true);
        }
    }
}

/// Rewrites the file in `dir` for the founder of a new quorum. Its starts must count as later than all earlier ones,
/// because a node that has waited with an empty log remembers those.
pub(crate) fn renew(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let file = dir.join(FILE);
    let earlier = disk.read(&file).ok().and_then(|bytes| State::parse(&String::from_utf8_lossy(&bytes)).ok());
    let life = earlier.map_or(0, |state| state.own.life).saturating_add(1);
    let state = State { own: Start { life, ..Start::default() }, ..State::default() };
    disk.replace(&file, state.to_string().as_bytes())
}

fn random_id() -> Uuid {
    // Not from the seed of the process: two copies must differ whatever they are given.
    Uuid::from_bytes(rand::random())
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "own {} {}", self.own.life, self.own.number)?;
        if self.is_refused {
            writeln!(f, "older-copy")?;
        }
        self.others.iter().try_for_each(|(disk, Other { newest: Start { life, number, id }, .. })| {
            writeln!(f, "other {disk} {life} {number} {id}")
        })
    }
}

impl State {
    /// Parses the output of `Display`. The error is the invalid line.
    fn parse(text: &str) -> Result<Self, String> {
        let mut state = Self::default();
        for line in text.lines() {
            state.parse_line(line).ok_or(line)?;
        }
        Ok(state)
    }

    fn parse_line(&mut self, line: &str) -> Option<()> {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["own", life, number] => {
                self.own = Start { life: life.parse().ok()?, number: number.parse().ok()?, id: Uuid::nil() };
            }
            ["older-copy"] => self.is_refused = true,
            ["other", disk, life, number, id] => {
                let id = id.parse().ok()?;
                let newest = Start { life: life.parse().ok()?, number: number.parse().ok()?, id };
                self.others.insert(disk.parse().ok()?, Other::new(newest));
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_storage::{
        disk::{Fault, SimDisk},
        env::{InlineThreads, ManualClock},
    };

    use super::*;

    fn node(id: i32) -> NodeId {
        NodeId { id, directory_id: Uuid::from_u128(100 + id as u128) }
    }

    fn empty_disk() -> SimDisk {
        let disk = SimDisk::new(0);
        disk.create_dir_all(&Path::new("/data").join(METADATA_DIRECTORY)).unwrap();
        disk
    }

    fn open(id: i32, disk: &SimDisk) -> Result<Arc<Starts>, MetadataLogError> {
        let config = ControllerConfig::new(id, node(id).directory_id, None, "/data");
        let env = Env { clock: Arc::new(ManualClock::new(0)), disk_threads: Arc::new(InlineThreads), seed: 0 };
        Starts::open(&config, Arc::new(disk.clone()), &env)
    }

    fn start(id: i32, disk: &SimDisk) -> Arc<Starts> {
        let starts = open(id, disk).unwrap();
        starts.begin(false);
        starts
    }

    /// `caller` connects to `other`, which may refuse it and say so.
    async fn connect(caller: &Arc<Starts>, id: i32, other: &Arc<Starts>) -> bool {
        let heard = other.heard(node(id), caller.report().await).await;
        if let Err(older) = &heard {
            let still_holds = caller.refused(older.newest).await;
            assert_eq!(still_holds, caller.is_refused(), "an emptied disk is not refused again");
        }
        heard.is_ok()
    }

    #[tokio::test]
    async fn a_restored_backup_is_refused_for_ever() {
        let (first, second) = (empty_disk(), empty_disk());
        let other = start(1, &first);
        assert!(connect(&start(2, &second), 2, &other).await);
        let backup = second.fork();
        assert!(connect(&start(2, &second), 2, &other).await);

        // Started in vain while the others are away, it must not pass the number that they know.
        for _ in 0..5 {
            start(2, &backup);
        }
        let other = start(1, &first);
        let restored = start(2, &backup);
        assert!(!connect(&restored, 2, &other).await, "remembered over a restart");
        restored.until_refused().await;
        assert!(open(2, &backup).unwrap().is_refused(), "it knows by itself from now on");
        assert!(connect(&start(2, &second), 2, &other).await, "the true disk");
    }

    #[tokio::test]
    async fn of_two_copies_that_run_at_once_the_second_is_refused() {
        let (other, disk) = (start(1, &empty_disk()), empty_disk());
        assert!(connect(&start(2, &disk), 2, &other).await);
        let (one, two) = (start(2, &disk), start(2, &disk.fork()));
        assert!(connect(&one, 2, &other).await);
        assert!(!connect(&two, 2, &other).await);
        assert!(connect(&one, 2, &other).await);
        assert!(!one.is_refused() && two.is_refused());
    }

    #[tokio::test]
    async fn an_emptied_disk_with_the_same_id_begins_another_life() {
        let (other, disk) = (start(1, &empty_disk()), empty_disk());
        assert!(connect(&start(2, &disk), 2, &other).await);
        assert!(connect(&start(2, &disk), 2, &other).await);
        let emptied = empty_disk();
        let starts = open(2, &emptied).unwrap();
        starts.begin(true);
        assert!(!connect(&starts, 2, &other).await, "it hears what is known");
        assert!(connect(&starts, 2, &other).await);
        assert!(connect(&start(2, &emptied), 2, &other).await);
        assert!(!connect(&start(2, &disk), 2, &other).await, "the disk from before");
    }

    #[tokio::test]
    async fn a_cluster_that_was_restored_from_one_backup_starts() {
        let disks = [empty_disk(), empty_disk()];
        let meet = async |disks: &[SimDisk; 2]| {
            let (one, two) = (start(1, &disks[0]), start(2, &disks[1]));
            connect(&one, 1, &two).await && connect(&two, 2, &one).await
        };
        assert!(meet(&disks).await);
        let backup = disks.each_ref().map(SimDisk::fork);
        assert!(meet(&disks).await && meet(&disks).await);
        assert!(meet(&backup).await && meet(&backup).await);
    }

    #[tokio::test]
    async fn a_copy_that_was_made_after_the_last_start_is_known_by_its_log() {
        let (other, disk) = (start(1, &empty_disk()), empty_disk());
        let running = start(2, &disk);
        assert!(connect(&running, 2, &other).await);
        let copy = disk.fork();
        let entry = |index| LogId { term: 1, index };
        let end = (node(2), running.report().await);
        other.acknowledged(end, 1, Some(entry(9)), None);

        let restored = start(2, &copy);
        assert!(connect(&restored, 2, &other).await, "its number is right");
        let end = (node(2), restored.report().await);
        assert!(!other.refuse_if_entries_lost(end, |it| it.had(1, entry(10))), "it never had this one");
        assert!(other.refuse_if_entries_lost(end, |it| it.had(1, entry(9))));
        assert!(!other.is_current(end.0, end.1), "its connections end");
        assert!(!connect(&restored, 2, &other).await);
        assert!(restored.is_refused());
    }

    /// A vote that arrived after the acknowledgement of the new leader's first entry banned a healthy node.
    #[tokio::test]
    async fn a_late_answer_of_a_running_process_proves_no_loss() {
        let (leader, disk) = (start(1, &empty_disk()), empty_disk());
        let entry = |term, index| Some(LogId { term, index });
        for term in [1, 2] {
            let voter = start(2, &disk);
            assert!(connect(&voter, 2, &leader).await);
            let end = (node(2), voter.report().await);
            let (voted_with, appended) = (entry(term - 1, term * 9 - 9), entry(term, term * 9));
            leader.acknowledged(end, term, appended, appended);
            assert!(!leader.refuse_if_entries_lost(end, |it| it.went_beyond(voted_with)));
        }
    }

    #[tokio::test]
    async fn a_node_of_an_older_release_and_one_with_a_full_disk_tell_no_start_and_are_not_judged() {
        let (other, disk) = (start(1, &empty_disk()), empty_disk());
        assert!(connect(&start(2, &disk), 2, &other).await);
        assert_eq!(other.heard(node(2), None).await, Ok(()));
        disk.fail_after(0, Fault::Full);
        let full = start(2, &disk);
        assert_eq!(full.report().await, None);
        disk.clear_faults();
        assert!(full.report().await.is_some(), "when there is room again");
        assert_eq!(open(3, &disk).unwrap().report().await, None, "an observer");
    }

    #[tokio::test]
    async fn an_unreadable_file_is_refused() {
        let disk = empty_disk();
        disk.replace(&Path::new("/data").join(METADATA_DIRECTORY).join(FILE), b"own 0 x\n").unwrap();
        assert!(open(1, &disk).unwrap_err().to_string().contains("\"own 0 x\""));
    }
}
