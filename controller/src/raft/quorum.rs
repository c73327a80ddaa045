//! Describes the quorum as its leader sees it.

use std::{collections::BTreeMap, time::Duration};

use milena_protocol::types::Timestamp;
use openraft::{BasicNode, Instant, Membership, RaftMetrics};

use crate::{
    changes::Published,
    endpoints::{Endpoint, Endpoints},
    log::frame::LogId,
    membership::{
        member_note::MemberNote,
        quorum::{QuorumReplica, QuorumStatus},
    },
    node::NodeId,
    peers::Peers,
    raft::{TypeConfig, log_store::from_raft_id},
};

/// An observer is not listed after this time without a response (`LeaderState.OBSERVER_SESSION_TIMEOUT_MS`). It stays a
/// member: if it returns, it receives the log and is listed again.
const OBSERVER_SESSION: Duration = Duration::from_mins(5);

/// The note of each member.
pub(crate) fn notes(membership: &Membership<NodeId, BasicNode>) -> BTreeMap<NodeId, MemberNote> {
    membership.nodes().map(|(node, info)| (*node, MemberNote::parse(&info.addr))).collect()
}

/// Records the observers, and the endpoints of the members of a dynamic quorum. The log has no addresses for a static
/// quorum.
pub(crate) fn learn_addresses(peers: &Peers, membership: &Membership<NodeId, BasicNode>) {
    peers.observers.set(membership.non_write_voter_ids());
    let notes = notes(membership);
    peers.learn_addresses(notes.iter().map(|(node, note)| (node.id, &note.endpoints)));
    if notes.values().any(|note| note.directory_id.is_some()) {
        peers.use_voters_from_log();
    }
}

/// State of the quorum; `now` stands for the leader's own timestamps.
pub(crate) fn quorum_status(
    metrics: &RaftMetrics<TypeConfig>,
    member: NodeId,
    peers: &Peers,
    published: &Published,
    now: Timestamp,
) -> QuorumStatus {
    let recent = published.recent();
    let leads = metrics.current_leader == Some(member);
    let last_index = metrics.last_log_index;
    let membership = metrics.membership_config.membership();
    let notes = notes(membership);

    let replica = |node: NodeId, is_voter: bool| {
        let note = notes.get(&node).cloned().unwrap_or_default();
        let mut replica = QuorumReplica {
            node: note.key(node),
            endpoints: Endpoints::default(),
            log_end_offset: -1,
            last_fetch_timestamp: -1,
            last_caught_up_timestamp: -1,
        };
        if is_voter {
            replica.endpoints = note.endpoints;
            if replica.endpoints.0.is_empty() {
                replica.endpoints = configured(peers, node.id);
            }
        } else if !note.is_unregistered {
            let profile = if node == member { Some(peers.profile.clone()) } else { peers.profiles.of(node.id) };
            replica.endpoints = profile.map(|profile| profile.endpoints).unwrap_or_default();
        }

        if node == member {
            let seen = if leads { now } else { -1 };
            replica.log_end_offset = recent.end_offset(last_index);
            (replica.last_fetch_timestamp, replica.last_caught_up_timestamp) = (seen, seen);
            return replica;
        }

        let matched = metrics.replication.as_ref().and_then(|nodes| nodes.get(&node).copied().flatten());
        let heard = metrics.heartbeat.as_ref().and_then(|nodes| nodes.get(&node)?.as_ref());
        if let Some(heard) = heard {
            replica.last_fetch_timestamp = now - heard.elapsed().as_millis() as i64;
        }
        if let Some(matched) = matched.map(from_raft_id).map(|id: LogId| id.index) {
            replica.log_end_offset = recent.end_offset(Some(matched));
            // The replica was caught up until the leader wrote the next entry.
            let missed = recent.applied_at(matched + 1).map(|at| now - at.elapsed().as_millis() as i64);
            let heard_at = replica.last_fetch_timestamp;
            replica.last_caught_up_timestamp = missed.map_or(heard_at, |missed| missed.min(heard_at));
        }
        replica
    };

    // As in Kafka, a new leader lists an observer only after it has responded.
    let is_gone = |node: &NodeId| {
        let heard = metrics.heartbeat.as_ref().and_then(|nodes| nodes.get(node)?.as_ref());
        leads && heard.is_none_or(|heard| heard.elapsed() >= OBSERVER_SESSION)
    };
    QuorumStatus {
        leader: metrics.current_leader,
        leader_epoch: metrics.current_term as i32,
        high_watermark: published.image().offset + 1,
        voters: membership.voter_ids().map(|node| replica(node, true)).collect(),
        observers: membership
            .non_write_voter_ids()
            .filter(|node| !is_gone(node))
            .map(|node| replica(node, false))
            .collect(),
    }
}

/// A voter's endpoint according to `controller.quorum.voters`. The listener has the same name on all nodes.
fn configured(peers: &Peers, node_id: i32) -> Endpoints {
    let name = peers.endpoints.0.first().map(|endpoint| endpoint.name.clone());
    let (Some(name), Some(address)) = (name, peers.address(node_id)) else { return Endpoints::default() };
    Endpoints(vec![Endpoint { name, host: address.host, port: address.port }])
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use milena_metadata::MetadataImage;
    use openraft::type_config::{TypeConfigExt, alias::StoredMembershipOf};
    use tokio::time::advance;
    use uuid::Uuid;

    use super::*;
    use crate::config::ControllerConfig;

    /// Brokers that were taken down for good were described for ever.
    #[tokio::test(start_paused = true)]
    async fn a_leader_describes_the_observers_of_the_last_five_minutes() {
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let config = ControllerConfig::new(1, Uuid::nil(), None, "/data");
        let peers = Peers::on_empty_disk(&config, Arc::clone(&published));
        let [leader, silent, living, unheard] = [1, 7, 8, 9].map(NodeId::from);
        let membership = Membership::new_with_defaults(vec![BTreeSet::from([leader])], [silent, living, unheard]);
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(leader);
        metrics.membership_config = Arc::new(StoredMembershipOf::<TypeConfig>::new(None, membership));
        let observers = |metrics: &RaftMetrics<TypeConfig>| {
            let status = quorum_status(metrics, leader, &peers, &published, 0);
            status.observers.into_iter().map(|observer| observer.node).collect::<Vec<_>>()
        };
        assert_eq!(observers(&metrics), [silent, living, unheard], "who does not lead cannot know");

        metrics.current_leader = Some(leader);
        let first = TypeConfig::now();
        advance(OBSERVER_SESSION).await;
        let mut heartbeat = BTreeMap::from([(silent, Some(first.into())), (living, Some(TypeConfig::now().into()))]);
        heartbeat.insert(unheard, None);
        metrics.heartbeat = Some(heartbeat);
        assert_eq!(observers(&metrics), [living]);
        // It comes back.
        metrics.heartbeat = Some(BTreeMap::from([(silent, Some(TypeConfig::now().into()))]));
        assert_eq!(observers(&metrics), [silent]);
    }
}
