//! Decides a node's member id, and how the node enters the quorum.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use uuid::Uuid;

use crate::{
    config::QuorumBeginning,
    endpoints::Endpoints,
    joining::formation::{self, Beginning},
    log::QUARANTINE_DIRECTORY,
    membership::Members,
    node::NodeId,
    peers::{self, Peers, message::Role},
};

/// How this node takes part.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Participation {
    /// The node's log lists it as a voter.
    Known,
    /// The node writes the first entry, which names these voters.
    Founder(BTreeMap<NodeId, Endpoints>),
    /// A voter of a quorum that was formed without it; the leader sends it the log.
    Late,
    /// The quorum may not know it in this role.
    Newcomer(Role),
}

impl Participation {
    /// Whether this node, whose log is empty, must catch up before it votes, because it may have voted with an earlier
    /// log. `has_past` says that its disk had a log under the same id: the quorum may still mistake the newcomer for
    /// that voter.
    pub(crate) fn is_late(&self, has_past: bool) -> bool {
        match self {
            // An observer has asked no other node yet, so it cannot know.
            Self::Late | Self::Newcomer(Role::Observer) => true,
            Self::Newcomer(Role::Voter) => has_past,
            Self::Known | Self::Founder(_) => false,
        }
    }
}

/// Why a node cannot take part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParticipationError {
    #[error(
        "this node and node {other} are in separate clusters. Either the other cluster was formed without this node, \
         or \"milena storage recover\" has separated this node from that cluster. Stop node {other}. To build a \
         cluster from this node's data, start this node first, and then start the other nodes with new log dirs. \
         Keep the old log dirs of the other nodes if clients have written records there"
    )]
    ForeignCluster { other: i32 },
    #[error(
        "this new node would create a separate cluster, although a controller is already running at {address} \
         (listed in controller.quorum.bootstrap.servers). To join the existing cluster, configure new log dirs. Then \
         run \"milena storage format\" with --no-initial-controllers before you start this node"
    )]
    Unformatted { address: String },
    #[error(
        "this node's metadata log was quarantined (moved to the directory {QUARANTINE_DIRECTORY}). The node needs a \
         copy from another controller, but controller.quorum.voters lists no other controller. Add the other \
         controllers to that setting, or move the log back"
    )]
    Quarantined,
    #[error("{member} is not a member of the metadata quorum {members:?}")]
    NotAMember { member: NodeId, members: Vec<NodeId> },
}

const GROW_STATIC: &str = "controller.quorum.voters lists several controllers, but this node is a single-node cluster. \
    To grow the cluster, start the other nodes with new log dirs: they join this node and receive its metadata";
const GROW_DYNAMIC: &str = "controller.quorum.bootstrap.servers lists several controllers, but this node is a \
    single-node cluster. To grow the cluster, format new log dirs on the other nodes with --no-initial-controllers, \
    start them, and run kafka-metadata-quorum.sh add-controller on each";

/// A founder that `controller.quorum.voters` names has no directory in its id: the others cannot know it.
fn founder(id: i32) -> NodeId {
    NodeId { id, directory_id: Uuid::nil() }
}

/// Decides this node's member id and part from `members`, the newest membership in its log. A disk that joined later is no founder, even if
/// the log that it received names a founder with its `node.id`.
///
/// An observer always requests admission, because the leader may have removed it.
pub(crate) async fn decide_participation(
    peers: &Arc<Peers>,
    beginning: &QuorumBeginning,
    members: Option<Members>,
    has_joined: bool,
) -> Result<(NodeId, Participation), ParticipationError> {
    let me = peers.me;
    if peers.role == Role::Observer {
        // A founder that has lost the controller role keeps its vote until the quorum has removed it.
        let is_founder = !has_joined && members.is_some_and(|members| members.voters.contains(&founder(me.id)));
        return Ok((if is_founder { founder(me.id) } else { me }, Participation::Newcomer(Role::Observer)));
    }

    // The log names no members yet: the node founds a quorum or joins one.
    let Some(members) = members else {
        if !peers.is_static()
            && *beginning == QuorumBeginning::Alone
            && !peers.has_lost_log
            && peers.is_listening.load(Ordering::Acquire)
            && let Some(address) = peers::other_controller(peers).await
        {
            return Err(ParticipationError::Unformatted { address });
        }
        if peers.is_static() && peers.has_lost_log && peers.others().next().is_none() {
            return Err(ParticipationError::Quarantined);
        }
        return Ok(if peers.is_static() { begin_static(peers).await } else { begin_dynamic(peers, beginning).await });
    };

    if members.voters.contains(&me) {
        return Ok((me, Participation::Known));
    }
    if members.voters.contains(&founder(me.id)) && !has_joined {
        return Ok((founder(me.id), Participation::Known));
    }

    // The log does not name this node as a voter, so another controller must admit it.
    let is_alone = if peers.is_static() {
        peers.others().next().is_none()
    } else {
        *beginning == QuorumBeginning::Alone && !members.observers.iter().any(|observer| observer.id == me.id)
    };
    if is_alone {
        return Err(ParticipationError::NotAMember { member: me, members: members.voters.into_iter().collect() });
    }
    Ok((me, Participation::Newcomer(if peers.is_static() { Role::Voter } else { Role::Observer })))
}

/// Tells the other controllers that this node, which has a log, is back. A sole voter must not find another cluster there.
pub(crate) async fn introduce(peers: &Arc<Peers>, member: NodeId, members: &Members) -> Result<(), ParticipationError> {
    if peers.role == Role::Observer && !members.voters.contains(&member) {
        return Ok(());
    }
    formation::introduce(peers).await;
    if !members.voters.iter().eq([&member]) || !peers.are_several_named() {
        return Ok(());
    }

    if peers.is_static() {
        if let Some(other) = formation::find_foreign_node(peers).await {
            return Err(ParticipationError::ForeignCluster { other });
        }
        tracing::warn!("{GROW_STATIC}");
    } else if members.observers.is_empty() {
        tracing::warn!("{GROW_DYNAMIC}");
    }
    Ok(())
}

async fn begin_static(peers: &Arc<Peers>) -> (NodeId, Participation) {
    let me = peers.me;
    let others: Vec<NodeId> = peers.others().map(founder).collect();
    if others.is_empty() {
        return (me, Participation::Founder(BTreeMap::from([(me, Endpoints::default())])));
    }
    peers.is_new.store(!peers.has_lost_log, Ordering::Release);
    match formation::beginning(peers, &others).await {
        Beginning::Form => {
            let voters = others.into_iter().chain([founder(me.id)]);
            (founder(me.id), Participation::Founder(voters.map(|voter| (voter, Endpoints::default())).collect()))
        }
        Beginning::Join => (me, Participation::Newcomer(Role::Voter)),
    }
}

async fn begin_dynamic(peers: &Arc<Peers>, beginning: &QuorumBeginning) -> (NodeId, Participation) {
    let me = peers.me;
    let alone = || Participation::Founder(BTreeMap::from([(me, peers.endpoints.clone())]));
    let participation = match beginning {
        // The node's partitions belong to an existing cluster.
        QuorumBeginning::Alone if peers.has_lost_log => Participation::Newcomer(Role::Observer),
        QuorumBeginning::Alone => alone(),
        QuorumBeginning::With(voters) if voters.contains_key(&me) => {
            let others: Vec<NodeId> = voters.keys().copied().filter(|voter| *voter != me).collect();
            peers.is_new.store(!peers.has_lost_log, Ordering::Release);
            match formation::beginning(peers, &others).await {
                Beginning::Form => Participation::Founder(voters.clone()),
                Beginning::Join => Participation::Late,
            }
        }
        QuorumBeginning::With(_) | QuorumBeginning::Joining => Participation::Newcomer(Role::Observer),
    };
    (me, participation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_disk_that_kept_its_id_gives_no_vote_before_it_has_the_log() {
        assert!(Participation::Newcomer(Role::Voter).is_late(true));
        assert!(!Participation::Newcomer(Role::Voter).is_late(false), "the quorum does not know it");
        assert!(Participation::Late.is_late(false) && Participation::Newcomer(Role::Observer).is_late(false));
        assert!(!Participation::Known.is_late(true), "it has a log");
    }
}
