//! The nodes of a stopped cluster agree on the metadata for a migration (a *move*) between Apache Kafka and Milena.
//!
//! | step | each node | begins when |
//! |---|---|---|
//! | check | fetches the winner's [`Choice`], and checks its own disks against it | all awaited nodes are there |
//! | mark | guards its directories, and stores the choice | all have checked it |
//! | finish | hands its directories to the other program | all have marked it, or one has finished |
//!
//! A node that crashes begins again, and its mark still counts. `decide` has the rules, and `exchange` the connections.
//! Absent: the files, which are the job of a [`Party`].

mod decide;
mod exchange;
mod kafka;
mod note;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};

use milena_metadata::{
    MetadataImage,
    record::{ClusterRecord, decode_all},
    recovery::EPOCH_LEAP,
};
use milena_net::listener::ListenerError;
use milena_storage::{disk::Disk, env::Env};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    changes::Published,
    config::ControllerConfig,
    log::{
        frame::{Frame, LogId, Vote},
        segments::Segments,
        snapshot,
    },
    membership::{Member, Membership, member_note::MemberNote},
    node::NodeId,
    past::starts::Starts,
    peers::{Peers, answering},
    raft::state_machine::snapshot_of,
};
use decide::{PeerState, Situation, Step};
use exchange::{Exchange, State};
use note::Note;
pub use note::{Choice, Direction, Facts, MetadataCopy};

const DECISION_INTERVAL: Duration = Duration::from_millis(20);
const FIRST_LOG_DELAY: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node that has finished waits for others that do not know of it.
const LINGER: Duration = Duration::from_secs(10);
/// The index of an adopted cluster's first snapshot. A log that ends at 0 counts as new.
const FIRST_INDEX: u64 = 1;

/// The reason for a failed migration, as the operator sees it.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The file operations of one node in a migration. Each step may be repeated.
pub trait Party {
    /// Makes the choice from this node's copy. `facts` are those of all nodes.
    fn propose(&mut self, facts: &BTreeMap<i32, Facts>) -> Result<Choice, Error>;
    /// Checks that this node can move with the choice. Changes nothing.
    fn check(&mut self, choice: &Choice) -> Result<(), Error>;
    /// As `check`, after the cluster has migrated without this node. In an adoption, `image` is that of the active
    /// controller.
    fn check_late(&mut self, image: Option<&MetadataImage>) -> Result<(), Error>;
    /// Guards the directories and stores the choice, durably.
    fn mark(&mut self, choice: &Choice) -> Result<(), Error>;
    /// Hands the directories over: with the marked choice, or without one if the cluster has moved without this node.
    fn finish(&mut self, choice: Option<&Choice>) -> Result<(), Error>;
    /// Tells the operator which nodes are missing.
    fn report_wait(&self, nodes: &str);
}

/// One node in a migration. Its methods block.
pub struct Mover {
    /// The node's identity, listeners and addresses.
    pub config: ControllerConfig,
    /// The direction of the migration.
    pub direction: Direction,
    /// This node's metadata, if it is intact. Its users and ACLs decide which peers may connect.
    pub own: Option<(MetadataCopy, MetadataImage)>,
    /// Facts about this node's disks, for the node that makes the choice.
    pub facts: Facts,
    /// The choice that an earlier attempt has stored.
    pub marked: Option<Choice>,
    /// The nodes that are not awaited.
    pub gone: BTreeSet<i32>,
}

impl Mover {
    /// Takes part until this node has finished. Waits for other nodes without a limit.
    pub fn agree(self, party: &mut impl Party, env: &Env) -> Result<(), Error> {
        block_on(async { Negotiation::open(self, false, env)?.agree(party).await })
    }

    /// Tells the others for a short time that this node has finished. One of them may have crashed, and wait for that.
    pub fn tell(self, env: &Env) -> Result<(), Error> {
        block_on(async {
            Negotiation::open(self, true, env)?.linger().await;
            Ok(())
        })
    }
}

/// Runs `negotiation` on a runtime of its own. Every port is closed afterwards.
fn block_on(negotiation: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(Box::pin(negotiation));
    // A drop would wait for lookups of host names.
    runtime.shutdown_background();
    result
}

struct Negotiation {
    exchange: Arc<Exchange>,
    marked: Option<Arc<Choice>>,
    kafka_epoch_min: i32,
    /// The controllers that are being polled.
    polled: BTreeSet<i32>,
    /// Why a single node could not open its listener.
    closed: Option<ListenerError>,
}

impl Negotiation {
    fn open(mover: Mover, is_done: bool, env: &Env) -> Result<Self, Error> {
        let Mover { mut config, direction, own, facts, marked, gone } = mover;
        config.incarnation_id = None;
        // The connections of Kafka's clients are closed.
        config.listeners.iter_mut().for_each(|listener| listener.access.clients = None);
        let (copy, image) = own.unzip();
        let published = Published::new(Arc::new(image.unwrap_or_else(MetadataImage::empty)));
        let peers = Peers::new(&config, Arc::new(published), Starts::silent(&config, env));
        let kafka_epoch_min = match &copy {
            // No leader has followed the adoption, so Kafka may have gone on with its own log.
            Some(copy) if copy.end <= FIRST_INDEX as i64 => copy.epoch,
            Some(copy) => copy.epoch.saturating_add(EPOCH_LEAP / 2),
            None => 0,
        };

        let marked = marked.map(Arc::new);
        let digest = marked.as_ref().map(|choice| choice.digest);
        let own = Note { direction, node: peers.me, copy, facts, checked: None, marked: digest, is_done };
        let state = State { own, choice: None, heard: [].into(), told: [].into(), addresses: [].into() };
        let exchange = Arc::new(Exchange { peers: Arc::clone(&peers), gone, state: Mutex::new(state) });

        let (listeners, closed) = answering::listen(&config)?;
        tokio::spawn(answering::serve(listeners, Arc::clone(&env.clock), peers, Arc::clone(&exchange)));
        let negotiation = Self { exchange, marked, kafka_epoch_min, polled: BTreeSet::new(), closed };
        if config.voters.is_empty() && negotiation.closed.is_none() {
            for (key, (host, port)) in (i32::MIN..).zip(config.bootstrap_servers) {
                negotiation.call(key, host, port);
            }
        }
        Ok(negotiation)
    }

    fn call(&self, key: i32, host: String, port: u16) {
        if !self.exchange.state.lock().heard.contains_key(&key) {
            self.exchange.record(key, PeerState::Connecting);
        }
        tokio::spawn(Arc::clone(&self.exchange).call(key, host, port));
    }

    /// Starts polling the controllers that the configuration or any copy names.
    fn poll_new_controllers(&mut self) {
        let peers = &self.exchange.peers;
        {
            let state = self.exchange.state.lock();
            let notes =
                state.heard.values().filter_map(|it| if let PeerState::Note(note) = it { Some(&**note) } else { None });
            let copies = notes.chain([&state.own]).filter_map(|note| note.copy.as_ref());
            let mut copies: Vec<_> = copies.chain(self.marked.as_ref().map(|choice| &choice.copy)).collect();
            copies.sort_by_key(|copy| (copy.epoch, copy.end));
            peers.learn_addresses(copies.iter().flat_map(|copy| &copy.voters).map(|(voter, at)| (voter.id, at)));
            // Controllers that were found at a bootstrap address are polled already.
            self.polled.extend(state.addresses.keys());
        }
        for address in peers.others().filter_map(|id| peers.address(id)) {
            if self.polled.insert(address.node_id) {
                self.call(address.node_id, address.host, address.port);
            }
        }
    }

    async fn agree(mut self, party: &mut impl Party) -> Result<(), Error> {
        let exchange = Arc::clone(&self.exchange);
        let mut log_at = Instant::now() + FIRST_LOG_DELAY;
        loop {
            self.poll_new_controllers();
            let step = {
                let (State { own, heard, .. }, gone) = (&*exchange.state.lock(), &exchange.gone);
                Situation { own, heard, gone, kafka_epoch_min: self.kafka_epoch_min }.step()
            };
            match step {
                Step::Wait(nodes) => {
                    if let Some(error) = self.closed.take() {
                        return Err(format!("the controller {error}").into());
                    }
                    if Instant::now() >= log_at {
                        party.report_wait(&describe(&nodes));
                        log_at = Instant::now() + LOG_INTERVAL;
                    }
                    sleep(DECISION_INTERVAL).await;
                }
                Step::Propose => {
                    let choice = party.propose(&self.facts())?;
                    self.check(party, exchange.peers.me.id, choice)?;
                }
                Step::Check(winner) => {
                    if let Some(choice) = exchange.fetch(winner).await.and_then(Choice::decode) {
                        self.check(party, winner, choice)?;
                    }
                    sleep(DECISION_INTERVAL).await;
                }
                Step::Mark => {
                    let choice = exchange.state.lock().choice.clone().expect("only a checked choice is marked");
                    party.mark(&choice)?;
                    exchange.state.lock().own.marked = Some(choice.digest);
                    self.marked = Some(choice);
                }
                Step::Finish => {
                    party.finish(self.marked.as_deref())?;
                    exchange.state.lock().own.is_done = true;
                    self.linger().await;
                    return Ok(());
                }
                Step::Follow(None) => return party.check_late(None).and_then(|()| party.finish(None)),
                Step::Follow(Some(leader)) => {
                    if let Some(records) = exchange.fetch(leader).await.and_then(|bytes| decode_all(&bytes).ok()) {
                        party.check_late(Some(&MetadataImage::from_records(&records, 0, 0)))?;
                        return party.finish(None);
                    }
                    sleep(DECISION_INTERVAL).await;
                }
                Step::Refuse(reason) => return Err(reason.into()),
            }
        }
    }

    fn facts(&self) -> BTreeMap<i32, Facts> {
        let state = self.exchange.state.lock();
        let notes =
            state.heard.values().filter_map(|it| if let PeerState::Note(note) = it { Some(&**note) } else { None });
        let present = notes.chain([&state.own]).filter(|note| !self.exchange.gone.contains(&note.node.id));
        present.map(|note| (note.node.id, note.facts.clone())).collect()
    }

    fn check(&self, party: &mut impl Party, source: i32, choice: Choice) -> Result<(), Error> {
        party.check(&choice)?;
        let mut state = self.exchange.state.lock();
        state.own.checked = Some((source, choice.digest));
        state.choice = Some(Arc::new(choice));
        Ok(())
    }

    /// Stays until the nodes that may wait for this one have finished, too.
    async fn linger(mut self) {
        self.poll_new_controllers();
        let Exchange { peers, gone, state } = &*self.exchange;
        let mut audience: BTreeSet<i32> = peers.others().collect();
        if let Some(copy) = self.marked.as_ref().map(|choice| &choice.copy) {
            audience = copy.voter_ids();
            if audience.contains(&peers.me.id) {
                audience.extend(&copy.brokers);
            }
        }
        audience.retain(|id| *id != peers.me.id && !gone.contains(id));

        let deadline = Instant::now() + LINGER;
        let is_told = |state: &State, id: &i32| {
            state.told.contains(id) || matches!(state.heard.get(id), Some(PeerState::Empty | PeerState::Kafka { .. }))
        };
        while Instant::now() < deadline && !audience.iter().all(|id| is_told(&state.lock(), id)) {
            sleep(DECISION_INTERVAL).await;
        }
    }
}

fn describe(nodes: &BTreeMap<i32, String>) -> String {
    let name = |id: i32| if id < 0 { "a controller".to_owned() } else { format!("node {id}") };
    nodes.iter().map(|(id, reason)| format!("{} ({reason})", name(*id))).collect::<Vec<_>>().join(", ")
}

/// Writes the first metadata log of an adopted cluster into the empty `dir`, if this node is a voter.
///
/// Every voter writes the same snapshot. Its founder is the digest of the choice, so two choices never form one quorum.
pub fn found(config: &ControllerConfig, disk: Arc<dyn Disk>, dir: &Path, choice: &Choice) -> Result<(), Error> {
    let me = NodeId { id: config.node_id, directory_id: config.directory_id };
    if !(config.is_controller && choice.copy.has_voter(me)) {
        return Ok(());
    }
    let cluster_id = config.cluster_id.as_deref().ok_or("meta.properties has no cluster.id")?.into();
    let cluster = Some(ClusterRecord { cluster_id, founder: Uuid::from_u128(choice.digest) });
    let image = MetadataImage { cluster, ..choice.image.clone() };

    // With the directory in its note, a dynamic quorum overrides `controller.quorum.voters`.
    let overrides = choice.copy.is_dynamic && !config.voters.is_empty();
    let nodes = choice.copy.voters.iter().map(|(voter, endpoints)| {
        let directory_id = overrides.then_some(voter.directory_id);
        let note = MemberNote { endpoints: endpoints.clone(), directory_id, is_unregistered: false };
        (*voter, Member { note: note.to_string() })
    });
    let membership = Membership { voters: vec![choice.copy.voters.keys().copied().collect()], nodes: nodes.collect() };
    let last = LogId { term: choice.copy.epoch.max(0) as u64 + 1, index: FIRST_INDEX };
    let node = *choice.copy.voters.keys().find(|voter| voter.id == me.id).ok_or("this node is not a voter")?;

    let (mut segments, _) = Segments::open(Arc::clone(&disk), dir, config.segment_bytes)?;
    snapshot::write(&*disk, dir, &snapshot_of(&image, last, membership.encode()?, Some(last)))?;
    segments.write(&[Frame::Vote(Vote { term: last.term, node, committed: false }), Frame::Purge(last)])?;
    Ok(segments.sync()?)
}
