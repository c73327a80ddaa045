//! The quorum leader's background tasks: it sends heartbeats, and transfers the leadership when it stops or is unfit to
//! lead.

use std::{collections::BTreeSet, time::Duration};

use openraft::{Instant as _, async_runtime::watch::WatchReceiver};
use tokio::time::{Instant, sleep, timeout};

use crate::{node::NodeId, peers::deaths::are_dead, raft::RaftNode, timers::HEARTBEAT_INTERVAL};

/// Minimum time between two resignations of a leader that no other node contacts.
const RESIGN_INTERVAL: Duration = Duration::from_mins(1);

impl RaftNode {
    /// Waits until this node leads other members. Cancel-safe.
    pub(crate) async fn wait_until_leading_others(&self) {
        let mut watch = self.watch();
        while watch.led_term().is_none() || !self.has_company() {
            if !watch.changed().await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sends heartbeats while this node leads. Runs until it is dropped.
    pub(crate) async fn send_heartbeats(&self) {
        loop {
            self.wait_until_leading_others().await;
            // An error says that Raft has stopped.
            let _ = self.raft.trigger().heartbeat().await;
            sleep(self.heartbeat_interval()).await;
        }
    }

    /// Heartbeats are more frequent while a controller does not respond, so that it finds the leader soon after its
    /// return. A broker does not need that: its heartbeat waits for the connection that the broker opens.
    fn heartbeat_interval(&self) -> Duration {
        let ((members, _), living) = (self.members(), self.living_others());
        let controllers = members.observers.iter().filter(|node| self.peers.address(node.id).is_some());
        let may_relax =
            members.voters.iter().chain(controllers).all(|node| *node == self.member || living.contains(node));
        if may_relax { self.peers.timers.relaxed_interval() } else { HEARTBEAT_INTERVAL }
    }

    /// Lets another voter lead while this node's disk hangs, or if this node has lost the controller role: brokers cannot
    /// connect to it. Runs until it is dropped.
    pub(crate) async fn resign_when_unfit(&self) {
        let mut write = (None, Instant::now());
        loop {
            self.wait_until_leading_others().await;
            let pending = self.log.pending_write();
            if pending != write.0 {
                write = (pending, Instant::now());
            }

            if pending.is_some() && write.1.elapsed() >= self.peers.timers.lease * 2 {
                tracing::warn!(
                    "The disk of the metadata log has not responded for {:.0?}. Check the disk",
                    write.1.elapsed()
                );
                self.hand_over().await;
                write.1 = Instant::now();
            } else if !self.peers.profile.is_controller {
                self.hand_over().await;
            }
            sleep(HEARTBEAT_INTERVAL * 5).await;
        }
    }

    /// Lets another voter lead if brokers should send heartbeats and nothing has reached this node's port for half a
    /// `session`. Raft does not notice that: the leader opens its connections. Runs until it is dropped.
    pub(crate) async fn resign_when_unreachable(&self, session: Duration) {
        loop {
            self.wait_until_leading_others().await;
            let (term, began) = (self.watch().led_term(), Instant::now());
            let silent_since = || began.max(*self.peers.last_called.lock());
            while silent_since().elapsed() <= session / 2 && self.watch().led_term() == term {
                sleep(HEARTBEAT_INTERVAL * 5).await;
            }

            if self.may_have_callers(session / 8).await && self.watch().led_term() == term && self.hand_over().await {
                tracing::warn!(
                    "No other node has contacted this controller for {:.0?}, so its port may be unreachable. This \
                     controller transfers the quorum leadership to another controller. Check the network",
                    session / 2
                );
                // The brokers' machines may be down, which looks the same. The leadership must not circulate then.
                sleep(RESIGN_INTERVAL).await;
            }
        }
    }

    /// Whether an unfenced broker on another node may still run. False only if there is none, or if all are found dead
    /// within `probe_timeout`.
    async fn may_have_callers(&self, probe_timeout: Duration) -> bool {
        let image = self.published.image();
        let brokers: Vec<_> = image.brokers.alive().filter(|broker| broker.id != self.member.id).cloned().collect();
        let any_responds = self.living_others().iter().any(|node| image.brokers.is_unfenced(node.id));
        !brokers.is_empty()
            && (any_responds || timeout(probe_timeout, are_dead(&self.peers, &brokers)).await != Ok(true))
    }

    /// The other members that respond to this node as their leader.
    pub(crate) fn living_others(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.heartbeat.iter().flatten().filter(|(node, _)| **node != self.member);
        let heard = heard.filter(|(_, at)| at.as_ref().is_some_and(|at| at.elapsed() < self.peers.timers.lease));
        heard.map(|(node, _)| *node).filter(|node| !self.peers.raft_connections.is_failing(*node)).collect()
    }

    /// This leader, and the live members that have all entries that it has applied.
    pub(crate) fn caught_up(&self) -> BTreeSet<NodeId> {
        let living = self.living_others();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let logs = metrics.replication.iter().flatten().filter(|(_, last)| **last >= metrics.last_applied);
        logs.map(|(node, _)| *node).filter(|node| living.contains(node)).chain([self.member]).collect()
    }

    /// Transfers the leadership to another controller, so that the others need not wait for an election. Returns
    /// whether a transfer was requested.
    pub(crate) async fn hand_over(&self) -> bool {
        self.hand_over_to(|id| !self.peers.addresses_of(id).is_empty()).await
    }

    /// The same, to the voter with the longest log among those that are `eligible`.
    pub(crate) async fn hand_over_to(&self, eligible: impl Fn(i32) -> bool) -> bool {
        let mut watch = self.watch();
        if watch.led_term().is_none() {
            return false;
        }
        let (living, voters) = (self.living_others(), self.members().0.voters);
        let next = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let logs = metrics.replication.iter().flatten().map(|(node, last)| (last.map(|last| last.index), *node));
            logs.filter(|(_, node)| living.contains(node) && voters.contains(node) && eligible(node.id)).max()
        };
        let Some((_, next)) = next else { return false };

        let leaving = async {
            if self.raft.trigger().transfer_leader(next).await.is_err() {
                return;
            }
            // The successor may be stopping too.
            while watch.leader() == Some(self.member) && !self.peers.raft_connections.is_failing(next) {
                if timeout(HEARTBEAT_INTERVAL, watch.changed()).await == Ok(false) {
                    return;
                }
            }
        };
        // If the transfer fails, the others elect a leader as after a crash.
        if timeout(self.peers.timers.election, leaving).await.is_err() {
            tracing::warn!(
                "Node {} did not take over the leadership of the metadata quorum in time. The voters will elect a \
                 leader instead",
                next.id
            );
        }
        true
    }
}
