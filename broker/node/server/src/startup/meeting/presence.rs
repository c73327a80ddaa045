//! Keeps a node's entry in the roster current. While ZooKeeper responds, the node publishes its address there, and
//! gives its controller the addresses of the other nodes.
//!
//! The node does not depend on that: the metadata log has the addresses of the voters, too.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use milena_config::{ServerConfig, ZooKeeperConfig};
use milena_controller::{Controller, ControllerConfig, QuorumBeginning, VoterAddress};
use milena_zookeeper::{Deadlines, Error, MeetingPoint, Member, Roster};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::note::{Note, NoteFile};
use super::{LOG, open};
use crate::startup::StartError;

/// How often to read the roster, and to reconnect to an unavailable ensemble.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the first startup waits for this node to become a voter. The controller keeps trying afterwards.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
const VOTE_POLL: Duration = Duration::from_millis(20);

/// This node as a member of the roster.
pub(in crate::startup) struct Presence {
    me: Member,
    file: NoteFile,
    note: Mutex<Note>,
    /// `None` once `zookeeper.connect` is removed from the file.
    zookeeper: Option<ZooKeeperConfig>,
    /// The session in which the node entered the roster, until [`Self::keep`] takes it.
    entered_at: Mutex<Option<MeetingPoint>>,
}

impl Presence {
    pub(super) fn new(
        me: Member,
        file: NoteFile,
        note: Note,
        zookeeper: Option<ZooKeeperConfig>,
        entered_at: Option<MeetingPoint>,
    ) -> Self {
        Self { me, file, note: Mutex::new(note), zookeeper, entered_at: Mutex::new(entered_at) }
    }

    /// Tells the controller how the quorum begins. The founder is a quorum of one, and the others join it (KIP-853).
    pub(in crate::startup) fn describe(&self, controller: &mut ControllerConfig) {
        let roster = self.roster();
        controller.is_listener_optional = false;
        controller.joins_by_itself |= roster.voters.contains(&self.me.node_id);
        if roster.founder != self.me.directory_id || self.note.lock().has_had_log {
            controller.beginning = QuorumBeginning::Joining;
            let others = roster.others(self.me.node_id).map(|member| member.controller.clone());
            controller.bootstrap_servers.extend(others.map(|address| (address.host, address.port)));
        }
        controller.cluster_id.get_or_insert(roster.cluster_id);
    }

    /// Ends the meeting of a node whose broker is registered. It waits until the node is a voter, so that a cluster of
    /// three started nodes survives the loss of one.
    pub(in crate::startup) async fn conclude(
        &self,
        config: &ServerConfig,
        controller: &Controller,
        directory_id: uuid::Uuid,
    ) -> Result<(), StartError> {
        let security = Some(super::address::port_security(config));
        if self.note.lock().security != security {
            self.change_note(|note| note.security = security)?;
        }
        if self.note.lock().has_had_log {
            return Ok(());
        }
        self.change_note(|note| note.has_had_log = true)?;
        let (roster, deadline) = (self.roster(), Instant::now() + VOTE_TIMEOUT);
        let votes = || controller.quorum().voters.iter().any(|voter| voter.node.directory_id == directory_id);
        while roster.voters.contains(&self.me.node_id)
            && !(votes() && controller.has_settled_voters())
            && Instant::now() < deadline
        {
            sleep(VOTE_POLL).await;
        }
        tracing::info!(
            target: LOG,
            "The cluster {} is formed and stores its own metadata. You can shut down ZooKeeper once all nodes have \
             started; only a new node or a node with a new address needs it",
            roster.cluster_id
        );
        Ok(())
    }

    /// Keeps a session with the ensemble until the node stops.
    pub(in crate::startup) async fn keep(self: Arc<Self>, controller: Controller, mut stopped: watch::Receiver<bool>) {
        let Some(zookeeper) = &self.zookeeper else { return };
        let mut point = self.entered_at.lock().take();
        let keeping = async {
            let mut last_logged = String::new();
            loop {
                let Err(error) = self.follow(zookeeper, &mut point, &controller).await;
                controller.announce(Vec::new());
                if let Some(point) = point.take() {
                    point.close().await;
                }
                if matches!(error, Error::Unreachable(_) | Error::Broken(_)) {
                    tracing::debug!(target: LOG, "{error}");
                } else if last_logged != error.to_string() {
                    last_logged = error.to_string();
                    tracing::error!(
                        target: LOG,
                        "This node continues without ZooKeeper. It still serves clients, but new nodes and tools \
                         cannot find it through ZooKeeper. Cause: {last_logged} (see docs/zookeeper.md)"
                    );
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = keeping => {}
            _ = stopped.wait_for(|stop| *stop) => {}
        }
        if let Some(point) = point {
            // Otherwise the session expires.
            let _ = timeout(CLOSE_TIMEOUT, point.close()).await;
        }
    }

    /// Follows the roster for the length of one session.
    async fn follow(
        &self,
        zookeeper: &ZooKeeperConfig,
        point: &mut Option<MeetingPoint>,
        controller: &Controller,
    ) -> Result<Infallible, Error> {
        let point = match point {
            Some(point) => point,
            None => {
                point.insert(open(zookeeper, Deadlines { silent: Instant::now(), refusing: Instant::now() }).await?)
            }
        };
        point.prepare(Duration::ZERO).await?;
        loop {
            let copy = self.roster();
            // The local copy restores a roster that ZooKeeper has lost. The copy may lack the newest voters.
            let mut restored = copy.clone();
            let voters = controller.quorum().voters;
            restored.voters.extend(voters.iter().map(|voter| voter.node.id).filter(|id| !copy.voters.contains(id)));
            let roster = point.refresh(&restored, &self.me).await?;
            // A node without a session may have changed its address, and reported that only to the quorum.
            let running = point.running().await?;
            let others = roster.others(self.me.node_id).filter(|member| running.contains(&member.node_id));
            controller.announce(others.map(voter_address).collect());
            if roster != copy
                && let Err(error) = self.change_note(|note| note.roster = Some(roster))
            {
                tracing::error!(
                    target: LOG,
                    "Cannot store the local copy of the roster (the list of nodes): {error}. If this node restarts \
                     without ZooKeeper, it may not find nodes whose address has changed. Check the free space and the \
                     owner of the metadata log dir"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn roster(&self) -> Roster {
        self.note.lock().roster.clone().expect("the node was entered")
    }

    fn change_note(&self, change: impl FnOnce(&mut Note)) -> Result<(), StartError> {
        let mut note = self.note.lock();
        change(&mut note);
        self.file.write(&note)
    }
}

fn voter_address(member: &Member) -> VoterAddress {
    VoterAddress { node_id: member.node_id, host: member.controller.host.clone(), port: member.controller.port }
}
