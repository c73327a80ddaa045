//! The leader's changes of the membership: it admits nodes, and keeps the voters up to date.

use std::{collections::BTreeSet, time::Duration};

use openraft::{BasicNode, ChangeMembers, RaftMetrics, async_runtime::watch::WatchReceiver};

use crate::{
    membership::{Members, voters::check_next_voters},
    node::NodeId,
    peers::message::{Response, Role},
    raft::{
        RaftNode, TypeConfig,
        fixed_voters::{Step, next_step},
    },
};

/// How long a newcomer may take to receive the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(1);
/// How often the leader checks the voters.
const VOTER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// With this many observers, a new one waits for [`GATHER_DELAY`], so that nodes that start together join in one entry.
const MANY_OBSERVERS: usize = 20;
const GATHER_DELAY: Duration = Duration::from_millis(500);

impl RaftNode {
    /// Admits a node to the quorum, in place of the member with its `node.id`. A static voter with a new disk gets the
    /// response when it has become a voter. Any other node begins as an observer.
    pub(crate) async fn admit(&self, newcomer: NodeId, role: Role) -> Response {
        let mut guard = self.membership_lock.lock().await;
        let watch = self.watch();
        if watch.led_term().is_none() {
            // The stored vote still names a leader whose disk was emptied, and that node would take it for a duplicate.
            return Response::NotLeader { leader: watch.leader().filter(|_| self.leader_heard.is_recent()) };
        }
        let (members, is_changing) = self.members();
        // This includes a voter that has lost the controller role: it votes until it is removed.
        if members.voters.contains(&newcomer) && !is_changing {
            return self.forget_observers(newcomer).await.map_or_else(Response::Refused, |()| Response::Joined);
        }

        // A voter whose disk was replaced and whose configuration still names the voters: an administrator decides about its vote.
        let is_known = !self.peers.is_static() && self.peers.address(newcomer.id).is_some();
        let is_named = self.peers.is_voter(newcomer.id);
        // Its role changes, and it was restarted before this node got the new list of voters.
        let is_early =
            (role == Role::Voter) != is_named && members.observers.iter().any(|known| known.id == newcomer.id);
        let role = if is_known || is_early { Role::Observer } else { role };
        match (role, is_named && !is_early) {
            (Role::Voter, true) | (Role::Observer, false) => {}
            (Role::Voter, false) => {
                return Response::Refused(format!(
                    "controller.quorum.voters of the active controller does not list node {}",
                    newcomer.id
                ));
            }
            (Role::Observer, true) => {
                return Response::Refused(format!(
                    "controller.quorum.voters of the active controller lists node {}, which is not a controller (see \
                     its process.roles)",
                    newcomer.id
                ));
            }
        }
        let is_another = |living: &NodeId| living.id == newcomer.id && *living != newcomer;
        if newcomer.id == self.member.id || self.living_others().iter().any(is_another) {
            return Response::Refused(format!("another node with node.id {} is running", newcomer.id));
        }

        let admission = if role == Role::Voter && members.voters.iter().any(|voter| voter.id == newcomer.id) {
            tracing::info!("Adding node {} to the metadata quorum", newcomer.id);
            self.replace_voter(newcomer).await
        } else if members.observers.contains(&newcomer) {
            // As in Kafka, a controller that starts is registered again.
            self.note_unregistered(newcomer.id, false).await
        } else {
            tracing::info!("Node {} joins the metadata quorum as an observer", newcomer.id);
            self.admitted.lock().insert(newcomer.id, newcomer);
            // The lock is fair, so all newcomers that wait for it join this change.
            drop(guard);
            if members.observers.len() >= MANY_OBSERVERS {
                tokio::time::sleep(GATHER_DELAY).await;
            }
            guard = self.membership_lock.lock().await;
            self.add_observers(newcomer).await
        };
        let _guard = guard;
        match admission {
            Ok(()) => self.forget_observers(newcomer).await.map_or_else(Response::Refused, |()| Response::Joined),
            Err(reason) => Response::Refused(reason),
        }
    }

    /// Adds all admitted observers with one entry, unless another caller has. Each such entry lists all members, and goes to all.
    async fn add_observers(&self, newcomer: NodeId) -> Result<(), String> {
        let admitted = std::mem::take(&mut *self.admitted.lock());
        if !admitted.is_empty() {
            let nodes = admitted.into_values().map(|node| (node, BasicNode::default())).collect();
            self.raft
                .change_membership(ChangeMembers::AddNodes(nodes), true)
                .await
                .map_err(|error| error.to_string())?;
        }
        let is_member = self.raft.with_raft_state(move |state| {
            state.membership_state.committed().membership().get_node(&newcomer).is_some()
        });
        if is_member.await.unwrap_or(false) {
            Ok(())
        } else {
            Err("the change of the quorum members was not completed".to_owned())
        }
    }

    /// Completes a change of the voters that an earlier leader began, and adapts a static quorum to
    /// `controller.quorum.voters`. Runs until it is dropped.
    pub(crate) async fn maintain_voters(&self) {
        loop {
            self.wait_until_leading_others().await;
            // The entries of earlier leaders are committed once this node has applied an entry of its own term.
            if self.leadership().await.is_ok() {
                self.reconcile_voters().await;
            }
            tokio::time::sleep(VOTER_CHECK_INTERVAL).await;
        }
    }

    async fn reconcile_voters(&self) {
        // A change of this leader holds the lock until it is complete.
        let _guard = self.membership_lock.lock().await;
        let (Members { voters, .. }, is_changing) = self.members();
        let (peers, me) = (&self.peers, self.member);
        let profile = |id| if id == me.id { Some(peers.profile.clone()) } else { peers.profiles.of(id) };
        let step = if is_changing {
            // A change of several voters takes two entries. Between them the quorum needs both majorities, and refuses other changes.
            Some(Step::Change(voters))
        } else {
            let step = next_step(me, &voters, &self.caught_up(), profile).filter(|_| peers.is_static());
            if let Some(Step::Change(next)) = &step
                && self.check_voters(&voters, next).is_err()
            {
                return;
            }
            step
        };

        match step {
            // A removed voter continues as an observer.
            Some(Step::Change(voters)) => match self.raft.change_membership(voters.clone(), true).await {
                Ok(_) => {
                    let ids: Vec<i32> = voters.iter().map(|voter| voter.id).collect();
                    tracing::info!("The voters of the metadata quorum are now {ids:?}");
                }
                Err(error) => tracing::debug!("A change of the voters was not completed: {error}"),
            },
            Some(Step::HandOver(ids)) => _ = self.hand_over_to(|id| ids.contains(&id)).await,
            None => {}
        }
    }

    /// Removes the observers that have the `node.id` of `newcomer` and another disk.
    async fn forget_observers(&self, newcomer: NodeId) -> Result<(), String> {
        let observers = self.members().0.observers.into_iter();
        let replaced: BTreeSet<NodeId> = observers.filter(|node| node.id == newcomer.id && *node != newcomer).collect();
        if replaced.is_empty() {
            return Ok(());
        }
        let removed = self.raft.change_membership(ChangeMembers::RemoveNodes(replaced), false).await;
        removed.map(drop).map_err(|error| error.to_string())
    }

    /// The newcomer votes once it has the log: before that, the quorum could stall without its vote.
    async fn replace_voter(&self, newcomer: NodeId) -> Result<(), String> {
        // The address is taken from each node's own configuration.
        let added = self.raft.add_learner(newcomer, BasicNode::default(), false).await;
        let added = added.map_err(|error| error.to_string())?.log_id.index;
        let has_log = |metrics: &RaftMetrics<TypeConfig>| {
            let replicated = metrics.replication.as_ref().and_then(|nodes| nodes.get(&newcomer).copied().flatten());
            replicated.is_some_and(|last| last.index >= added)
        };
        let copied = self.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(has_log, "the newcomer has the log").await;
        copied.map_err(|error| error.to_string())?;

        // The first entry may have waited long for a majority. The old disk may have completed that majority, and then
        // keeps its vote.
        let living = self.living_others();
        if let Some(old) = living.iter().find(|node| node.id == newcomer.id && **node != newcomer) {
            self.forget_observers(*old).await?;
            return Err(format!("another node with node.id {} is running", newcomer.id));
        }
        if !living.contains(&newcomer) {
            return Err(format!("node {} is not responding", newcomer.id));
        }

        let before = self.members().0.voters;
        let others = before.iter().copied().filter(|voter| voter.id != newcomer.id);
        let voters: BTreeSet<NodeId> = others.chain([newcomer]).collect();
        self.check_voters(&before, &voters)?;
        self.raft.change_membership(voters, false).await.map(drop).map_err(|error| error.to_string())
    }

    /// Logs an ERROR if a change of the voters breaks an invariant. The caller must then not propose it.
    pub(super) fn check_voters(&self, before: &BTreeSet<NodeId>, after: &BTreeSet<NodeId>) -> Result<(), String> {
        let Err(broken) = check_next_voters(self.member, before, after) else { return Ok(()) };
        tracing::error!("A change of the quorum's voters was rejected: {broken}");
        Err(broken.to_string())
    }

    /// Whether this node is a voter. In a joint configuration, the old voters count too.
    pub(crate) fn has_vote(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().voter_ids().any(|voter| voter == self.member)
    }

    /// Whether the last change of the voters is complete and committed, as far as this node knows.
    pub(crate) fn has_settled_voters(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().get_joint_config();
        voters.len() <= 1 && voters == metrics.committed_membership_config.membership().get_joint_config()
    }

    /// The members, and whether the voters are in a joint configuration.
    pub(crate) fn members(&self) -> (Members, bool) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        let voters = configs.last().cloned().unwrap_or_default();
        (Members { voters, observers: membership.non_write_voter_ids().collect() }, configs.len() > 1)
    }
}
