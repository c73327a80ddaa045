//! The znodes of a meeting, below the chroot.
//!
//! | znode | lifetime | content |
//! |---|---|---|
//! | `/milena/roster` | persistent | the [`Roster`] as JSON |
//! | `/milena/running/<node id>` | ephemeral | `directory.id` of the node that runs under this id |
//! | `/milena/generated/<node id>` | ephemeral | nothing: a new node without a `broker.id` has taken this one |
//!
//! A node changes the roster only while it holds its ephemeral znode. So a second node with the same id never passes for a replaced disk.

use std::{ops::RangeFrom, time::Duration};

use milena_net::PeerStream;
use tokio::time::{Instant, sleep};

use crate::{
    ensemble::{Address, Ensemble},
    error::Error,
    kafka,
    roster::{Member, Newcomer, Others, Roster},
    session::Session,
    wire::Lifetime,
};

const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long a missing roster is awaited. ZooKeeper may have lost it, and running members restore it within about a second.
const RESTORE_TIME: Duration = Duration::from_secs(2);
/// A node without an id waits this long for a member of the cluster. It is longer than a ZooKeeper session.
const RETURN_TIME: Duration = Duration::from_secs(12);
/// Where Kafka begins to generate ids, above those that people choose.
pub const GENERATED_IDS: RangeFrom<i32> = 1001..;
const SAY_AGAIN: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A session at the place where the nodes of one cluster meet. After [`Error::Broken`] every call may be repeated on a new one.
#[derive(Debug)]
pub struct MeetingPoint {
    session: Session,
    ensemble: Ensemble,
    roster_path: String,
    running_path: String,
}

/// The `host:port` of the brokers under a connect string: those of a living Apache Kafka, or else Milena's, the running ones first.
/// Writes nothing. The list is never empty.
pub async fn brokers(connect_string: &str, timeout: Duration) -> Result<Vec<String>, Error> {
    let mut point = MeetingPoint::open(&connect_string.parse()?, Instant::now() + timeout).await?;
    let of_kafka = kafka::living_brokers(&mut point.session, &point.ensemble.chroot).await?;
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
    /// Waits for the ensemble until `deadline`, unless all its servers are loopback addresses that refuse. Writes nothing.
    pub async fn open(ensemble: &Ensemble, deadline: Instant) -> Result<Self, Error> {
        Ok(Self {
            session: Session::open(ensemble, deadline).await?,
            ensemble: ensemble.clone(),
            roster_path: format!("{}/milena/roster", ensemble.chroot),
            running_path: format!("{}/milena/running", ensemble.chroot),
        })
    }

    /// The server that answered.
    pub fn server(&self) -> &Address {
        &self.session.server
    }

    /// Creates the chroot and Milena's znode, unless an Apache Kafka runs there. The registration of a killed Kafka stays until its
    /// session expires, so it is given `patience` to go.
    pub async fn prepare(&mut self, patience: Duration) -> Result<(), Error> {
        let (deadline, mut has_said) = (Instant::now() + patience, false);
        loop {
            let brokers = kafka::living_brokers(&mut self.session, &self.ensemble.chroot).await?;
            if brokers.is_empty() {
                return self.session.create(&self.running_path, &[], Lifetime::Persistent).await.map(drop);
            }
            let ids = brokers.into_iter().map(|broker| broker.id).collect::<Vec<_>>().join(", ");
            if Instant::now() >= deadline {
                return Err(Error::KafkaRuns { ensemble: self.ensemble.to_string(), ids });
            }
            if !std::mem::replace(&mut has_said, true) {
                tracing::info!("Waiting up to {patience:?} for brokers of an Apache Kafka to leave ZooKeeper: {ids}");
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Reserves the first free id of 1, 1001, 1002 and so on until this session ends. The ids in the roster count as free
    /// only if no member runs, so that new nodes can found a new cluster.
    pub async fn generate_id(&mut self) -> Result<i32, Error> {
        let is_gone = self.is_cluster_gone().await?;
        let mut ids = std::iter::once(1).chain(GENERATED_IDS);
        loop {
            let id = ids.next().expect("the range has no end");
            let path = format!("{}/milena/generated/{id}", self.ensemble.chroot);
            if self.session.create(&path, &[], Lifetime::Ephemeral).await? && !self.running().await?.contains(&id) {
                let is_listed = self.members().await?.iter().any(|member| member.node_id == id);
                if is_gone && is_listed {
                    tracing::warn!(
                        "No node of the cluster that ZooKeeper names is running: this one replaces node {id}"
                    );
                }
                if is_gone || !is_listed {
                    return Ok(id);
                }
            }
        }
    }

    /// Whether the roster has members and none of them has a session after [`RETURN_TIME`].
    async fn is_cluster_gone(&mut self) -> Result<bool, Error> {
        let began = Instant::now();
        loop {
            let (mut members, running) = (self.members().await?, self.running().await?);
            let has_roster = !members.is_empty();
            members.retain(|member| running.contains(&member.node_id));
            if began.elapsed() >= if has_roster { RETURN_TIME } else { RESTORE_TIME } {
                return Ok(has_roster && members.is_empty());
            }
            if let Some(Member { controller, .. }) = members.first()
                && PeerStream::connect(&controller.host, controller.port, CONNECT_TIMEOUT).await.is_ok()
            {
                return Ok(false);
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn members(&mut self) -> Result<Vec<Member>, Error> {
        Ok(self.read().await?.0.map(|roster| roster.members).unwrap_or_default())
    }

    /// Enters a new node into the roster, as the founder or beside a member that runs. Waits for such a member without a limit.
    pub async fn enter(&mut self, newcomer: &Newcomer) -> Result<Roster, Error> {
        let (me, mut said) = (&newcomer.member, None::<Instant>);
        let may_found_at = Instant::now() + RESTORE_TIME;
        loop {
            self.claim_id(me).await?;
            let (found, version) = self.read().await?;
            if found.is_none() && Instant::now() < may_found_at {
                sleep(LOOK_AGAIN).await;
                continue;
            }
            let silent = self.silent_members(found.as_ref(), me).await?;
            let others = if silent.is_some() { Others::Silent } else { Others::Reached };
            let roster = newcomer.decide(found.as_ref(), others, self.ensemble.voters_max())?;
            // A read may be outdated. Only a write proves that the node is listed, even one that changes nothing.
            if (roster.lists(me) || found.as_ref() != Some(&roster)) && !self.write(&roster, version).await? {
                continue;
            }
            if roster.lists(me) {
                return Ok(roster);
            }
            if said.is_none_or(|said| said.elapsed() >= SAY_AGAIN) {
                tracing::info!(
                    "Waiting for a node of the cluster {} that ZooKeeper names; not reached: {}. If that cluster is gone for good, \
                     start these nodes with empty log dirs while this one waits, or delete the znode {}",
                    roster.cluster_id,
                    silent.unwrap_or_default().join(", "),
                    self.roster_path
                );
                said = Some(Instant::now());
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Publishes the addresses of a member that has `copy`, and returns the present roster. Also keeps the session alive.
    pub async fn refresh(&mut self, copy: &Roster, me: &Member) -> Result<Roster, Error> {
        loop {
            let (found, version) = self.read().await?;
            let roster = copy.refreshed(found.as_ref(), me)?;
            self.claim_id(me).await?;
            if found.as_ref() == Some(&roster) || self.write(&roster, version).await? {
                return Ok(roster);
            }
        }
    }

    /// The ids of the nodes that have a session.
    pub async fn running(&mut self) -> Result<Vec<i32>, Error> {
        Ok(self.session.children(&self.running_path).await?.iter().filter_map(|id| id.parse().ok()).collect())
    }

    /// Ends the session, which frees the node's id at once.
    pub async fn close(self) {
        self.session.close().await;
    }

    /// Takes the ephemeral znode of this node's id. If another disk has it, its process may have been killed a moment ago.
    async fn claim_id(&mut self, me: &Member) -> Result<(), Error> {
        let path = format!("{}/{}", self.running_path, me.node_id);
        let deadline = Instant::now() + 2 * self.session.timeout;
        loop {
            match self.session.get(&path).await? {
                None => _ = self.session.create(&path, me.directory_id.as_bytes(), Lifetime::Ephemeral).await?,
                Some(claim) if claim.owner == Some(self.session.id) => return Ok(()),
                // An earlier session of this node.
                Some(claim) if claim.data == me.directory_id => self.session.delete(&path).await?,
                Some(_) if Instant::now() < deadline => sleep(LOOK_AGAIN).await,
                Some(_) => return Err(Error::IdTaken(me.node_id)),
            }
        }
    }

    /// Why each of the other members is not reached; `None` if one is.
    async fn silent_members(&mut self, roster: Option<&Roster>, me: &Member) -> Result<Option<Vec<String>>, Error> {
        let mut silent = Vec::new();
        let Some(roster) = roster else { return Ok(Some(silent)) };
        for Member { node_id, controller, .. } in roster.others(me.node_id) {
            match PeerStream::connect(&controller.host, controller.port, CONNECT_TIMEOUT).await {
                Ok(_) => return Ok(None),
                Err(error) => silent.push(format!("{node_id}@{controller} ({error})")),
            }
            // Many silent hosts would outlast the session.
            self.claim_id(me).await?;
        }
        Ok(Some(silent))
    }

    /// The roster and the version of its znode, if there is one.
    async fn read(&mut self) -> Result<(Option<Roster>, Option<i32>), Error> {
        let Some(znode) = self.session.get(&self.roster_path).await? else { return Ok((None, None)) };
        let roster = serde_json::from_slice(&znode.data).map_err(|_| Error::Unreadable(self.roster_path.clone()))?;
        Ok((Some(roster), Some(znode.version)))
    }

    async fn write(&mut self, roster: &Roster, version: Option<i32>) -> Result<bool, Error> {
        let json = serde_json::to_vec(roster).expect("a roster has only texts, numbers and lists");
        self.session.compare_and_set(&self.roster_path, version, &json).await
    }
}
