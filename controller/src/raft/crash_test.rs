//! The log store and the state machine under Raft, with a power cut at every operation of the disk.
//!
//! A node follows a cluster that a seed makes up: leaders change and lose uncommitted entries, voters come and go, the node falls behind and receives
//! snapshots over a shorter or a conflicting log. It calls the store in the order in which openraft's engine does. After each cut openraft recovers the
//! store, which must hold what was reported as durable, nothing that was withdrawn, and the metadata that the committed entries make.
//! `log/crash_test.rs` does the same to the frames below.

use std::{collections::VecDeque, io, path::Path, sync::Arc};

use futures_util::{FutureExt, stream};
use milena_metadata::{
    MetadataImage, Record,
    record::{TopicRecord, encode_all},
};
use milena_storage::{
    disk::{Crash, Disk, Fault, SimDisk},
    env::{DiskJob, DiskThreads, InlineThreads},
};
use openraft::{
    Membership, RaftLogReader, RaftSnapshotBuilder, StorageHelper,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
    type_config::{
        TypeConfigExt,
        alias::{OneshotReceiverOf, SnapshotOf},
    },
};
use proptest::prelude::*;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use tokio::task::{JoinHandle, yield_now};
use uuid::Uuid;

use crate::{
    changes::Published,
    log::{
        frame::{Entry, LogId, Payload, Vote},
        queue::LogQueue,
        segments::Segments,
        snapshot::Snapshot,
    },
    node::NodeId,
    raft::{
        TypeConfig,
        log_store::{
            RaftLog, encode_membership, from_raft_entry, from_raft_id, from_raft_vote, to_raft_entry, to_raft_id,
            to_raft_vote,
        },
        state_machine::{SnapshotStore, StateMachine},
    },
};

const DATA: &str = "/data";
const DIR: &str = "/data/milena-metadata";
/// Small, so that purges remove segments.
const SEGMENT_BYTES: u64 = 500;
const STEPS: usize = 40;

fn member(id: i32) -> NodeId {
    NodeId { id, directory_id: Uuid::nil() }
}

/// What the others agree on.
struct Cluster {
    random: SmallRng,
    vote: Vote,
    /// The log of the present leader, from the first entry.
    log: Vec<Entry>,
    /// The metadata after each committed entry.
    images: Vec<Arc<MetadataImage>>,
    published: Arc<Published>,
    state_machine: StateMachine,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let disk = Arc::new(SimDisk::new(0));
        disk.create_dir_all(Path::new(DIR)).unwrap();
        let store = SnapshotStore::open(disk, DIR.into(), Arc::new(InlineThreads), 0).unwrap();
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let mut cluster = Self {
            random: SmallRng::seed_from_u64(seed),
            vote: Vote { term: 0, node: member(1), committed: true },
            log: Vec::new(),
            images: Vec::new(),
            state_machine: StateMachine::new(Arc::clone(&published), store),
            published,
        };
        cluster.change_members();
        cluster
    }

    fn write(&mut self, payload: Payload) {
        self.log.push(Entry { id: LogId { term: self.vote.term, index: self.log.len() as u64 }, payload });
    }

    /// One voter joins or leaves, by way of a joint configuration or at once.
    fn change_members(&mut self) {
        let configs =
            (0..self.random.random_range(1..=2)).map(|_| (1..=self.random.random_range(2..=5)).map(member).collect());
        let membership = Membership::new_with_defaults(configs.collect(), [member(9)]);
        self.write(Payload::Membership(encode_membership(&membership).unwrap()));
    }

    fn create_topic(&mut self) {
        let topic_id = Uuid::from_u128(self.random.random());
        let topic = TopicRecord { name: topic_id.to_string().into(), topic_id };
        self.write(Payload::Records(encode_all(&[Record::Topic(topic)]).into()));
    }

    /// The next leader may lack entries that were not committed.
    fn elect(&mut self) {
        let kept = self.random.random_range(self.images.len()..=self.log.len());
        self.log.truncate(kept);
        self.vote = Vote { term: self.vote.term + 1, node: member(self.random.random_range(1..=3)), committed: true };
        self.write(Payload::Blank);
    }

    async fn commit(&mut self, up_to: usize) {
        for entry in &self.log[self.images.len()..up_to] {
            let entry = to_raft_entry(entry.clone()).unwrap();
            self.state_machine.apply(stream::iter([Ok((entry, None))])).await.unwrap();
            self.images.push(self.published.image());
        }
    }

    /// Another leader writes more and commits it, which the node hears of later.
    async fn outrun(&mut self) {
        self.elect();
        let topics_max = if self.random.random() { 0 } else { 5 };
        for _ in 0..self.random.random_range(0..=topics_max) {
            self.create_topic();
        }
        self.commit(self.log.len()).await;
    }

    async fn snapshot(&mut self) -> SnapshotOf<TypeConfig, Arc<Snapshot>> {
        self.state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap()
    }
}

/// The log as openraft reads it.
#[derive(Debug, Clone, Default, PartialEq)]
struct Stored {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: VecDeque<Entry>,
}

impl Stored {
    async fn read(log: &mut RaftLog) -> io::Result<Self> {
        let purged = log.get_log_state().await?.last_purged_log_id.map(from_raft_id);
        let entries = log.try_get_log_entries(..).await?.into_iter().map(from_raft_entry).collect::<io::Result<_>>()?;
        Ok(Self { vote: log.read_vote().await?.map(|vote| from_raft_vote(&vote)), purged, entries })
    }

    /// The index after the last entry.
    fn end(&self) -> u64 {
        self.entries.back().map(|entry| entry.id).or(self.purged).map_or(0, |last| last.index + 1)
    }

    fn first(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// The index up to which, exclusive, this log is that of the leader.
    fn agrees_up_to(&self, leader: &[Entry]) -> u64 {
        let rest = leader.get(self.first() as usize..).unwrap_or_default();
        self.first() + self.entries.iter().zip(rest).take_while(|(ours, theirs)| ours == theirs).count() as u64
    }
}

/// What the node's disk may hold: one of these logs, the last of which the node sees.
struct Expected {
    possible: VecDeque<Stored>,
    /// Number of the first of them, as writes count.
    oldest: usize,
    flushing: Vec<(usize, OneshotReceiverOf<TypeConfig, io::Result<()>>)>,
    /// Entries that the node knows to be committed.
    committed: u64,
    /// The newest snapshot that was reported as written ends here, exclusive.
    snapshot: u64,
}

impl Expected {
    fn new() -> Self {
        Self { possible: [Stored::default()].into(), oldest: 0, flushing: Vec::new(), committed: 0, snapshot: 0 }
    }

    fn now(&self) -> &Stored {
        self.possible.back().expect("there is always one")
    }

    /// Notes a write; returns its number.
    fn write(&mut self, change: impl FnOnce(&mut Stored)) -> usize {
        let mut next = self.now().clone();
        change(&mut next);
        self.possible.push_back(next);
        self.oldest + self.possible.len() - 1
    }

    fn durable(&mut self, write: usize) {
        while self.oldest < write {
            self.possible.pop_front();
            self.oldest += 1;
        }
    }

    /// Looks which appends were reported as durable.
    fn hear(&mut self) {
        for (write, mut receiver) in std::mem::take(&mut self.flushing) {
            match (&mut receiver).now_or_never() {
                Some(Ok(Ok(()))) => self.durable(write),
                Some(_) => {}
                None => self.flushing.push((write, receiver)),
            }
        }
    }
}

/// Runs disk jobs later, when the node waits for something: writes wait for their sync together, and snapshots are written meanwhile.
#[derive(Debug)]
struct Later;

impl DiskThreads for Later {
    fn run(&self, _log_dir: usize, job: DiskJob) {
        tokio::spawn(async move { job() });
    }
}

/// The node between two crashes.
struct Node<'a> {
    cluster: &'a mut Cluster,
    expected: &'a mut Expected,
    log: RaftLog,
    state_machine: StateMachine,
    snapshots: SnapshotStore,
    published: Arc<Published>,
    building: Option<JoinHandle<io::Result<Option<LogId>>>>,
}

impl<'a> Node<'a> {
    /// Opens the store as openraft does and compares it with what must be there.
    async fn start(disk: &SimDisk, cluster: &'a mut Cluster, expected: &'a mut Expected) -> io::Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let (segments, view) =
            Segments::open(Arc::clone(&disk), Path::new(DIR), SEGMENT_BYTES).map_err(io::Error::other)?;
        let mut log = RaftLog::new(view, LogQueue::new(segments, Arc::new(Later), 0));
        let store = SnapshotStore::open(disk, DIR.into(), Arc::new(Later), 0).map_err(io::Error::other)?;
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let mut state_machine = StateMachine::new(Arc::clone(&published), store.clone());

        let found = Stored::read(&mut log).await?;
        assert!(expected.possible.contains(&found), "found {found:#?}\ninstead of one of {:#?}", expected.possible);
        let snapshot = state_machine.get_current_snapshot().await?.and_then(|snapshot| snapshot.meta.last_log_id);
        let snapshot_end = snapshot.map_or(0, |last| last.index + 1);
        assert!(snapshot_end >= expected.snapshot, "the snapshot up to {} is gone", expected.snapshot);
        assert!(snapshot_end >= found.first(), "purged up to {:?}, with a snapshot up to {snapshot:?}", found.purged);
        *expected = Expected { possible: [found].into(), snapshot: snapshot_end, ..Expected::new() };

        let mut helper = StorageHelper::new(&mut log, &mut state_machine).with_id(member(1));
        let state = helper.get_initial_state().await;
        // It may have purged what a snapshot covers, also if the disk failed after that.
        let recovered = Stored::read(&mut log).await?;
        if recovered != *expected.now() {
            expected.write(|stored| *stored = recovered);
        }
        let state = state.map_err(io::Error::other)?;
        let applied = state_machine.applied_state().await?.0.map(from_raft_id);
        expected.committed = applied.map_or(0, |last| last.index + 1);
        let image = match applied {
            Some(last) => {
                assert_eq!(cluster.log[last.index as usize].id, last);
                Arc::clone(&cluster.images[last.index as usize])
            }
            None => Arc::new(MetadataImage::empty()),
        };
        assert_eq!(published.image(), image, "the metadata at {applied:?}");
        let in_log = expected.now().entries.iter().rev().chain(cluster.log[..expected.committed as usize].iter().rev());
        let members_at =
            in_log.filter(|entry| matches!(entry.payload, Payload::Membership(_))).map(|entry| entry.id).next();
        assert_eq!(state.membership_state.effective().log_id().map(from_raft_id), members_at);
        Ok(Self { cluster, expected, log, state_machine, snapshots: store, published, building: None })
    }

    async fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        let is_new = self.expected.now().vote.is_none_or(|old| Vote { committed: true, ..old } != vote);
        let write = self.expected.write(|stored| stored.vote = Some(vote));
        self.log.save_vote(&to_raft_vote(vote)).await?;
        if is_new {
            self.expected.durable(write);
        }
        Ok(())
    }

    /// The leader speaks to this node.
    async fn follow(&mut self) -> io::Result<()> {
        let leader = self.cluster.vote;
        if self.expected.now().vote == Some(leader) { Ok(()) } else { self.save_vote(leader).await }
    }

    async fn truncate(&mut self, kept: u64) -> io::Result<()> {
        let stored = self.expected.now();
        let last = kept.checked_sub(1).map(|last| {
            let in_log = stored.entries.iter().find(|entry| entry.id.index == last);
            in_log.map(|entry| entry.id).or(stored.purged).expect("it is in the log or the last purged one")
        });
        let write = self.expected.write(|stored| stored.entries.retain(|entry| entry.id.index < kept));
        self.log.truncate_after(last.map(to_raft_id)).await?;
        self.expected.durable(write);
        Ok(())
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        self.expected.write(|stored| {
            stored.entries.retain(|entry| entry.id.index > up_to.index);
            stored.purged = Some(up_to);
        });
        self.log.purge(to_raft_id(up_to)).await
    }

    /// Takes over some of the leader's entries in the place of its own.
    async fn replicate(&mut self) -> io::Result<()> {
        self.follow().await?;
        let from = self.expected.now().agrees_up_to(&self.cluster.log);
        if from < self.expected.now().end() {
            self.truncate(from).await?;
        }
        let count = self.cluster.random.random_range(1..=4);
        let entries: Vec<Entry> = self.cluster.log.iter().skip(from as usize).take(count).cloned().collect();
        if entries.is_empty() {
            return Ok(());
        }
        // Of several entries a crash may take the last ones.
        let write =
            entries.iter().map(|entry| self.expected.write(|stored| stored.entries.push_back(entry.clone()))).last();
        let (sender, receiver) = TypeConfig::oneshot();
        self.expected.flushing.extend(write.map(|write| (write, receiver)));
        let entries = entries.into_iter().map(to_raft_entry).collect::<io::Result<Vec<_>>>()?;
        self.log.append(entries, IOFlushed::signal(sender)).await
    }

    /// Hears how far the leader's log is committed, and applies what it has of that.
    async fn apply(&mut self) -> io::Result<()> {
        self.follow().await?;
        let up_to = self.expected.now().agrees_up_to(&self.cluster.log).min(self.cluster.images.len() as u64);
        if up_to <= self.expected.committed {
            return Ok(());
        }
        self.log.save_committed(Some(to_raft_id(self.cluster.log[up_to as usize - 1].id))).await?;
        let entries = self.log.try_get_log_entries(self.expected.committed..up_to).await?;
        self.state_machine.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
        assert_eq!(self.published.image(), self.cluster.images[up_to as usize - 1]);
        self.expected.committed = up_to;
        Ok(())
    }

    async fn install(&mut self) -> io::Result<()> {
        let committed = self.expected.committed;
        if self.cluster.images.len() as u64 <= committed {
            return Ok(());
        }
        self.follow().await?;
        let snapshot = self.cluster.snapshot().await;
        self.snapshots.receive(&snapshot.snapshot).await;
        let last = snapshot.snapshot.last;
        let conflicts =
            self.expected.now().entries.iter().any(|entry| entry.id.index == last.index && entry.id != last);
        if conflicts {
            self.truncate(committed).await?;
        }
        self.state_machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await?;
        self.expected.snapshot = last.index + 1;
        self.expected.committed = last.index + 1;
        self.purge(last).await
    }

    /// Begins a snapshot, or hears of its end.
    async fn build(&mut self) -> io::Result<()> {
        match self.building.take() {
            Some(building) if building.is_finished() => {
                let last = building.await.map_err(io::Error::other)??;
                self.expected.snapshot = self.expected.snapshot.max(last.map_or(0, |last| last.index + 1));
            }
            Some(building) => self.building = Some(building),
            None if self.expected.committed > 0 => {
                let mut builder = self.state_machine.get_snapshot_builder().await;
                let delay = self.cluster.random.random_range(0..20);
                let build = async move {
                    for _ in 0..delay {
                        yield_now().await;
                    }
                    Ok(builder.build_snapshot().await?.meta.last_log_id.map(from_raft_id))
                };
                self.building = Some(tokio::spawn(build));
            }
            None => {}
        }
        Ok(())
    }

    async fn step(&mut self) -> io::Result<()> {
        match self.cluster.random.random_range(0..16) {
            0 => self.cluster.elect(),
            1 => {
                self.cluster.elect();
                self.save_vote(Vote { committed: false, ..self.cluster.vote }).await?;
            }
            2 => self.cluster.change_members(),
            3..=5 => self.cluster.create_topic(),
            6 => {
                let committed = self.cluster.images.len();
                let up_to = self.cluster.random.random_range(committed..=self.cluster.log.len());
                self.cluster.commit(up_to).await;
            }
            7..=9 => self.replicate().await?,
            10 | 11 => self.apply().await?,
            12 | 13 => self.build().await?,
            14 => {
                let stored = self.expected.now();
                let covered = stored.entries.iter().take_while(|entry| entry.id.index < self.expected.snapshot);
                let covered: Vec<LogId> = covered.map(|entry| entry.id).collect();
                if !covered.is_empty() {
                    let up_to = covered[self.cluster.random.random_range(0..covered.len())];
                    self.purge(up_to).await?;
                }
            }
            _ => {
                self.cluster.outrun().await;
                self.install().await?;
            }
        }
        if self.cluster.random.random() {
            yield_now().await;
        }
        self.expected.hear();
        Ok(())
    }
}

/// One life of the node, until the disk fails or the steps are done.
async fn live(disk: &SimDisk, cluster: &mut Cluster, expected: &mut Expected) -> io::Result<()> {
    let mut node = Node::start(disk, cluster, expected).await?;
    for _ in 0..STEPS {
        node.step().await?;
    }
    Ok(())
}

/// Lets the power fail at an operation of the first life and at an early one of the second; the third ends well. Returns the operations of the first.
fn crash(seed: u64, dies_at: u64) -> u64 {
    let disk = SimDisk::new(seed);
    disk.create_dir_all(Path::new(DATA)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let (mut cluster, mut expected) = (Cluster::new(seed), Expected::new());
    let mut operations = None;
    for dies_after in [dies_at, dies_at % 13, u64::MAX / 2] {
        let begin = disk.operations();
        disk.fail_after(dies_after, Fault::Stop);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let lived = runtime.block_on(live(&disk, &mut cluster, &mut expected));
        let done = disk.operations() - begin;
        assert!(lived.is_ok() || done > dies_after, "{lived:?} before the crash at operation {dies_at}");
        expected.hear();
        // Jobs that did not run go with the process.
        drop(runtime);
        operations.get_or_insert(done);
        disk.crash(Crash::Power(seed ^ dies_after));
    }
    operations.unwrap_or_default()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    fn the_store_survives_a_power_cut_at_every_operation_of_the_disk(seed: u64) {
        for dies_at in 0..crash(seed, u64::MAX / 2) {
            crash(seed, dies_at);
        }
    }
}
