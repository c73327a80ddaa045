//! The leader's changes of the voters: an administrator adds and removes them, and voters update their endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_metadata::image::KRAFT_VERSION;
use openraft::{BasicNode, ChangeMembers, RaftMetrics, async_runtime::watch::WatchReceiver};
use tokio::time::timeout;

use crate::{
    endpoints::Endpoints,
    membership::{
        member_note::MemberNote,
        voters::{DYNAMIC, Quorum, VoterChange, VoterRefusal, VoterRefusalKind, VoterRequest},
    },
    node::NodeId,
    peers::{message::Response, responds_at},
    raft::{
        RaftNode, TypeConfig,
        quorum::{learn_addresses, notes},
    },
};

/// How long another change may take before this one is refused.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new voter may take to receive the log. Kafka refuses it at once; here, it may have started a moment ago.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

impl RaftNode {
    /// Changes one voter. Responds when the change is committed.
    pub(crate) async fn change_voter(&self, request: &VoterRequest) -> Response {
        let Ok(_guard) = timeout(LOCK_TIMEOUT, self.membership_lock.lock()).await else {
            return Response::VoterChanged(Err(VoterRefusal::busy()));
        };
        // Raft changes no members before a new leader has committed an entry.
        let Ok(Ok(term)) = timeout(self.peers.timers.election, self.leadership()).await else {
            return Response::NotLeader { leader: self.watch().leader() };
        };
        let (members, is_changing) = self.members();
        if is_changing {
            return Response::VoterChanged(Err(VoterRefusal::busy()));
        }

        // A request names a member by its key, which may differ from its id in Raft. A voter and an observer may have the same key.
        let notes = notes(self.raft.server_metrics().borrow_watched().membership_config.membership());
        let key = |member: &NodeId| notes.get(member).map_or(*member, |note| note.key(*member));
        let voters = members.voters.iter().map(key).collect();
        let cluster_id = self.peers.cluster_id().unwrap_or_default();
        let quorum = Quorum {
            cluster_id: &cluster_id,
            is_static: self.peers.is_static(),
            listener: self.peers.endpoints.0.first().map(|endpoint| &*endpoint.name),
            voters: &voters,
        };
        let voter = match request.check(&quorum) {
            Ok(voter) => voter,
            Err(refusal) => return Response::VoterChanged(Err(refusal)),
        };

        // Among members with one key, a removal means the one that does not run.
        let (living, removes) = (self.living_others(), request.change == VoterChange::Remove);
        let among = if matches!(request.change, VoterChange::Add(_)) { &members.observers } else { &members.voters };
        let is_meant = |member: &NodeId| (living.contains(member) || *member == self.member) != removes;
        let member = among.iter().copied().filter(|member| key(member) == voter).max_by_key(is_meant).unwrap_or(voter);
        // In a quorum that was static, the log has the directory id of every voter or of none.
        let has_directories = notes.values().any(|note| note.directory_id.is_some());
        let at = |endpoints: &Endpoints| {
            let directory_id = has_directories.then_some(request.voter.directory_id);
            let note = MemberNote { endpoints: endpoints.clone(), directory_id, is_unregistered: false };
            ChangeMembers::SetNodes(BTreeMap::from([(member, BasicNode::new(note))]))
        };

        let change = match &request.change {
            VoterChange::Add(endpoints) => {
                if let Err(refusal) = self.may_vote((member, voter), endpoints, quorum.listener).await {
                    return Response::VoterChanged(Err(refusal));
                }
                ChangeMembers::Batch(vec![at(endpoints), ChangeMembers::AddVoterIds(BTreeSet::from([member]))])
            }
            VoterChange::Remove if member == self.member => {
                // The leader hands over first and lets its successor remove it, so that the quorum keeps a leader.
                self.hand_over().await;
                return Response::NotLeader { leader: self.watch().leader().filter(|leader| *leader != self.member) };
            }
            VoterChange::Remove => ChangeMembers::RemoveVoters(BTreeSet::from([member])),
            VoterChange::Update { endpoints, kraft_versions } if quorum.is_static => {
                self.introductions.lock().hear(term, request.voter, endpoints, *kraft_versions);
                return Response::VoterChanged(Ok(()));
            }
            VoterChange::Update { endpoints, .. } => at(endpoints),
        };

        let others = members.voters.iter().copied().filter(|other| *other != member);
        if let Err(reason) = self.check_voters(&members.voters, &others.chain((!removes).then_some(member)).collect()) {
            return Response::VoterChanged(Err(VoterRefusal::new(VoterRefusalKind::InvalidRequest, reason)));
        }

        // A removed voter continues as an observer, unless its disk takes part as another member.
        let has_successor = notes.keys().any(|other| *other != member && key(other) == voter);
        match self.raft.change_membership(change, !has_successor).await {
            Ok(_) => {
                let ids: Vec<i32> = self.members().0.voters.iter().map(|voter| voter.id).collect();
                tracing::info!("The voters of the metadata quorum are now {ids:?}");
                Response::VoterChanged(Ok(()))
            }
            Err(error) => {
                tracing::warn!("A change of the voters of the metadata quorum was not completed: {error}");
                Response::NotLeader { leader: self.watch().leader() }
            }
        }
    }

    /// Converts a static quorum to a dynamic one, whose voters are in the metadata log
    /// (`LeaderState.maybeAppendUpgradedKRaftVersion`).
    ///
    /// # Errors
    /// The reason for a failure, with Kafka's message where it has one.
    pub(crate) async fn make_dynamic(&self, validate_only: bool) -> Result<(), String> {
        let busy = || format!("Unable to upgrade version for {KRAFT_VERSION} to {DYNAMIC} due to changing voters");
        let _guard = self.membership_lock.try_lock().map_err(|_| busy())?;
        let (members, is_changing) = self.members();
        let term = self.watch().led_term().filter(|_| !is_changing).ok_or_else(busy)?;
        let notes = self.introductions.lock().of_all(term, &members.voters);
        let notes = notes.ok_or_else(|| {
            format!("Invalid upgrade of {KRAFT_VERSION} to {DYNAMIC} because not all of the voters support it")
        })?;
        if validate_only {
            return Ok(());
        }
        let nodes = notes.into_iter().map(|(member, note)| (member, BasicNode::new(note))).collect();
        let changed = self.raft.change_membership(ChangeMembers::SetNodes(nodes), true).await;
        changed.map_err(|error| error.to_string())?;
        learn_addresses(&self.peers, self.raft.server_metrics().borrow_watched().membership_config.membership());
        tracing::info!(
            "The metadata quorum is now dynamic: the metadata log lists its voters, and {KRAFT_VERSION} is {DYNAMIC}"
        );
        Ok(())
    }

    /// Checks that an observer has the log and responds at its endpoint. Otherwise the quorum could stall without its
    /// vote.
    async fn may_vote(
        &self,
        (member, observer): (NodeId, NodeId),
        endpoints: &Endpoints,
        listener: Option<&str>,
    ) -> Result<(), VoterRefusal> {
        let has_log = |metrics: &RaftMetrics<TypeConfig>| {
            let replicated = metrics.replication.as_ref().and_then(|nodes| nodes.get(&member).copied().flatten());
            replicated.is_some() && replicated >= metrics.last_applied
        };
        let caught_up = self.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(has_log, "the new voter has the log").await;
        caught_up.map_err(|_| VoterRefusal::lagging(observer))?;
        // Connect only after that check, so that a request without a known observer cannot make this node connect anywhere.
        match endpoints.0.iter().find(|endpoint| listener == Some(&endpoint.name)) {
            Some(endpoint) if responds_at(&self.peers, observer, endpoint).await => Ok(()),
            _ => Err(VoterRefusal::not_ready(observer)),
        }
    }
}
