//! The znodes through which the nodes of a cluster find each other, below the chroot.
//!
//! | znode | lifetime | content |
//! |---|---|---|
//! | `/milena/roster` | persistent | the [`Roster`] as JSON |
//! | `/milena/running/<node id>` | ephemeral | `directory.id` of the node that runs under this id |
//! | `/milena/generated/<node id>` | ephemeral | nothing: a new node without a `broker.id` has taken this one |
//! | `/milena/new/<session id>` | ephemeral | nothing: a new node has found no roster |
//!
//! A node changes the roster only while it holds its ephemeral znode. So a second node with the same id is never
//! mistaken for a replaced disk.

use std::{ops::RangeFrom, path::Path, time::Duration};

use milena_net::PeerStream;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    ensemble::{Address, Ensemble},
    error::Error,
    kafka,
    local::is_disk_gone,
    roster::{Member, Newcomer, Others, Roster},
    session::CONNECT_TIMEOUT,
    store::{Deadlines, Store},
    wire::Lifetime,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum wait for a missing roster. ZooKeeper may have lost it, and running members try to restore it once a second.
const RESTORE_TIME: Duration = Duration::from_secs(2);
/// Minimum wait of a node without an id for a member of the cluster. It is longer than a ZooKeeper session.
const RETURN_TIME: Duration = Duration::from_secs(12);
/// Where Kafka begins to generate ids, above those that people choose.
pub const GENERATED_IDS: RangeFrom<i32> = 1001..;
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How often a request keeps the session alive while connections to members are pending.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// A session with the ensemble through which the nodes of one cluster find each other. After [`Error::Broken`], every
/// call may be repeated on a new session.
#[derive(Debug)]
pub struct MeetingPoint {
    store: Store,
    ensemble: Ensemble,
    roster_path: String,
    running_path: String,
}

/// The `host:port` of the brokers under a connect string: those of a living Apache Kafka, or else Milena's, the running ones first.
/// Writes nothing. The list is never empty.
pub async fn brokers(connect_string: &str, timeout: Duration) -> Result<Vec<String>, Error> {
    let deadlines = Deadlines { silent: Instant::now() + timeout, refusing: Instant::now() };
    let mut point = MeetingPoint::open(&connect_string.parse()?, deadlines).await?;
    let of_kafka = kafka::living_brokers(&mut point.store, &point.ensemble.chroot).await?;
    let mut addresses: Vec<String> = of_kafka.into_iter().flat_map(|broker| broker.addresses).collect();
    if addresses.is_empty()
        && let (Some(Roster { mut members, .. }), _) = point.read().await?
    {
        let running = point.running().await?;
        members.sort_by_key(|member| !running.contains(&member.node_id));
        addresses.extend(members.iter().flat_map(|member| &member.listeners).map(Address::to_string));
    }
    point.close().await;
    if addresses.is_empty() { Err(Error::NoBrokers(connect_string.to_owned())) } else { Ok(addresses) }
}

impl MeetingPoint {
    /// Waits for the ensemble, or for a local roster that replaces it. Writes nothing.
    pub async fn open(ensemble: &Ensemble, deadlines: Deadlines) -> Result<Self, Error> {
        Ok(Self {
            store: Store::open(ensemble, deadlines).await?,
            ensemble: ensemble.clone(),
            roster_path: format!("{}/milena/roster", ensemble.chroot),
            running_path: format!("{}/milena/running", ensemble.chroot),
        })
    }

    /// The server that responded.
    pub fn server(&self) -> Address {
        self.store.server()
    }

    /// The znode or the file that holds the roster, for a message.
    pub fn location(&self) -> String {
        self.store.describe(&self.roster_path)
    }

    /// Creates the chroot and Milena's znode, unless an Apache Kafka runs there. The registration of a killed Kafka
    /// stays until its session expires, so this waits up to `wait_max` for it to disappear.
    pub async fn prepare(&mut self, wait_max: Duration) -> Result<(), Error> {
        let (deadline, mut has_logged) = (Instant::now() + wait_max, false);
        loop {
            let brokers = kafka::living_brokers(&mut self.store, &self.ensemble.chroot).await?;
            if brokers.is_empty() {
                return self.store.create(&self.running_path, &[], Lifetime::Persistent).await.map(drop);
            }
            let ids = brokers.into_iter().map(|broker| broker.id).collect::<Vec<_>>().join(", ");
            if Instant::now() >= deadline {
                return Err(Error::KafkaRuns { ensemble: self.ensemble.to_string(), ids });
            }
            if !std::mem::replace(&mut has_logged, true) {
                tracing::info!("Waiting up to {wait_max:?} for these Apache Kafka brokers to leave ZooKeeper: {ids}");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for running members to restore a roster that ZooKeeper has lost. Call it before a new node enters.
    ///
    /// `brokers` is the cluster size that this node's configuration implies. While fewer new nodes wait, the missing
    /// nodes may be members that are about to start, so this waits up to `wait_max` for them. The first node of a local
    /// roster does not wait.
    pub async fn await_roster(&mut self, brokers: usize, wait_max: Duration) -> Result<(), Error> {
        if self.store.is_local() || self.read().await?.0.is_some() {
            return Ok(());
        }

        let new_path = format!("{}/milena/new", self.ensemble.chroot);
        self.store.create(&format!("{new_path}/{:x}", self.store.session_id()), &[], Lifetime::Ephemeral).await?;
        if brokers > 1 {
            tracing::info!(
                "No cluster is registered in ZooKeeper. This node waits up to {wait_max:?} in case the nodes of an \
                 existing cluster are still starting. It stops waiting early if {brokers} new nodes register to form a \
                 new cluster"
            );
        }

        let began = Instant::now();
        while self.read().await?.0.is_none() {
            let are_all_new = self.store.children(&new_path).await?.len() >= brokers;
            let wait = if are_all_new { RESTORE_TIME } else { RESTORE_TIME.max(wait_max) };
            if began.elapsed() >= wait + self.store.network_delay() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Reserves the first free id of 1, 1001, 1002 and so on until this session ends. The ids in the roster count as free
    /// only if no member runs, so that new nodes can found a new cluster.
    pub async fn generate_id(&mut self) -> Result<i32, Error> {
        let is_gone = self.is_cluster_gone().await?;
        let mut ids = std::iter::once(1).chain(GENERATED_IDS);
        loop {
            let id = ids.next().expect("the range has no end");
            let path = format!("{}/milena/generated/{id}", self.ensemble.chroot);
            if self.store.create(&path, &[], Lifetime::Ephemeral).await? && !self.running().await?.contains(&id) {
                let is_listed = self.members().await?.iter().any(|member| member.node_id == id);
                if is_gone && is_listed {
                    tracing::warn!(
                        "A cluster is registered in ZooKeeper, but none of its nodes is running. This new node \
                         replaces node {id}, and takes its id"
                    );
                }
                if is_gone || !is_listed {
                    return Ok(id);
                }
            }
        }
    }

    /// Whether the roster has members, none of them accepts connections, and none has a session after [`RETURN_TIME`].
    /// A local roster need not wait: it looks at their log dirs.
    async fn is_cluster_gone(&mut self) -> Result<bool, Error> {
        let began = Instant::now();
        loop {
            let members = self.members().await?;
            if members.is_empty() || self.silent(&members).await?.is_none() {
                return Ok(false);
            }
            if self.store.is_local() {
                return Ok(self.are_deleted(&members));
            }
            if began.elapsed() >= RETURN_TIME + self.store.network_delay() {
                for member in &members {
                    // A new node that was a moment earlier has a session under the same id, with another disk.
                    let claim = self.store.get(&format!("{}/{}", self.running_path, member.node_id)).await?;
                    if claim.is_some_and(|claim| claim.data == member.directory_id) {
                        return Ok(false);
                    }
                }
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether these members of a local roster have all lost their log dirs.
    fn are_deleted(&self, members: &[Member]) -> bool {
        let is_deleted = |member: &Member| {
            member.log_dir.as_ref().is_some_and(|log_dir| is_disk_gone(Path::new(log_dir), &member.directory_id))
        };
        self.store.is_local() && members.iter().all(is_deleted)
    }

    async fn members(&mut self) -> Result<Vec<Member>, Error> {
        Ok(self.read().await?.0.map(|roster| roster.members).unwrap_or_default())
    }

    /// Adds a new node to the roster, as the founder or once a member is running. Waits for such a member without a
    /// timeout.
    pub async fn enter(&mut self, newcomer: &Newcomer) -> Result<Roster, Error> {
        let (me, mut logged_at) = (&newcomer.member, None::<Instant>);
        loop {
            self.claim_id(me).await?;
            let (found, version) = self.read().await?;
            let listed: Vec<Member> = found.iter().flat_map(|roster| roster.others(me.node_id)).cloned().collect();
            let silent = self.silent(&listed).await?;
            let others = if silent.is_some() { Others::Silent } else { Others::Reached };
            let is_stale = others == Others::Silent && self.are_deleted(&listed);
            let roster = newcomer.decide(found.as_ref().filter(|_| !is_stale), others, self.ensemble.voters_max())?;

            // A read may be outdated. Only a write proves that the node is listed, even one that changes nothing.
            if (roster.lists(me) || found.as_ref() != Some(&roster)) && !self.write(&roster, version).await? {
                continue;
            }
            if roster.lists(me) {
                return Ok(roster);
            }
            if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL) {
                tracing::info!(
                    "Waiting for a node of the cluster {}. That cluster is registered under zookeeper.connect, but its \
                     nodes are unreachable: {}. Start one of these nodes, so that this node can join. If they have all \
                     lost their disks, start them with new disks while this node waits. To create a new cluster \
                     instead, use another chroot, or delete {}",
                    roster.cluster_id,
                    silent.unwrap_or_default().join(", "),
                    self.location()
                );
                logged_at = Some(Instant::now());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Publishes the addresses of a member whose copy of the roster is `copy`, and returns the present roster. Also
    /// keeps the session alive.
    pub async fn refresh(&mut self, copy: &Roster, me: &Member) -> Result<Roster, Error> {
        // New nodes prefer a ZooKeeper that has started meanwhile, so the roster must move there.
        if self.store.is_local() {
            for Address { host, port } in &self.ensemble.servers {
                if PeerStream::connect(host, *port, CONNECT_TIMEOUT).await.is_ok() {
                    return Err(std::io::Error::other(
                        "a ZooKeeper server has replaced the local roster (the file that \
                        was used while no ZooKeeper was running)",
                    )
                    .into());
                }
            }
        }

        loop {
            let (found, version) = self.read().await?;
            let roster = match (copy.refreshed(found.as_ref(), me), &found) {
                (Some(roster), _) => roster,
                (None, Some(other)) if !self.are_deleted(&other.members) => {
                    let (ours, theirs) = (copy.cluster_id.clone(), other.cluster_id.clone());
                    return Err(Error::OtherCluster { ours, theirs, roster: self.location() });
                }
                (None, _) => copy.with(me),
            };

            self.claim_id(me).await?;
            if found.as_ref() == Some(&roster) || self.write(&roster, version).await? {
                return Ok(roster);
            }
        }
    }

    /// The ids of the nodes that have a session.
    pub async fn running(&mut self) -> Result<Vec<i32>, Error> {
        Ok(self.store.children(&self.running_path).await?.iter().filter_map(|id| id.parse().ok()).collect())
    }

    /// Ends the session, which frees the node's id at once.
    pub async fn close(self) {
        self.store.close().await;
    }

    /// Takes the ephemeral znode of this node's id. If a node with another disk holds it, this waits: that process may
    /// have been killed a moment ago.
    async fn claim_id(&mut self, me: &Member) -> Result<(), Error> {
        let path = format!("{}/{}", self.running_path, me.node_id);
        let deadline = Instant::now() + 2 * self.store.session_timeout();
        loop {
            match self.store.get(&path).await? {
                None => _ = self.store.create(&path, me.directory_id.as_bytes(), Lifetime::Ephemeral).await?,
                Some(claim) if claim.owner == Some(self.store.session_id()) => return Ok(()),
                // An earlier session of this node.
                Some(claim) if claim.data == me.directory_id => self.store.delete(&path).await?,
                Some(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Some(_) => return Err(Error::IdTaken(me.node_id)),
            }
        }
    }

    /// Returns the connection error of each of these members; `None` if any member is reachable.
    async fn silent(&mut self, members: &[Member]) -> Result<Option<Vec<String>>, Error> {
        let mut probes = JoinSet::new();
        for Member { node_id, controller, .. } in members.iter().cloned() {
            probes.spawn(async move {
                let connected = PeerStream::connect(&controller.host, controller.port, CONNECT_TIMEOUT).await;
                connected.err().map(|error| format!("{node_id}@{controller} ({error})"))
            });
        }

        let mut silent = Vec::new();
        loop {
            match timeout(KEEP_ALIVE, probes.join_next()).await {
                Ok(Some(probe)) => match probe.map_err(std::io::Error::other)? {
                    Some(reason) => silent.push(reason),
                    None => return Ok(None),
                },
                Ok(None) => return Ok(Some(silent)),
                Err(_) => _ = self.running().await?,
            }
        }
    }

    /// The roster and the version of its znode, if there is one.
    async fn read(&mut self) -> Result<(Option<Roster>, Option<i32>), Error> {
        let Some(znode) = self.store.get(&self.roster_path).await? else { return Ok((None, None)) };
        let roster = serde_json::from_slice(&znode.data).map_err(|_| Error::Unreadable(self.location()))?;
        Ok((Some(roster), Some(znode.version)))
    }

    async fn write(&mut self, roster: &Roster, version: Option<i32>) -> Result<bool, Error> {
        let json = serde_json::to_vec(roster).expect("a roster has only texts, numbers and lists");
        self.store.compare_and_set(&self.roster_path, version, &json).await
    }
}
