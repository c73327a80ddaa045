//! UpdateRaftVoter (key 82): a voter reports its current endpoints, and the versions of `kraft.version` that it
//! supports.
//!
//! Version 0 (KIP-853), on controller listeners only. Only the quorum's leader accepts the request; other nodes return
//! the current leader. The order of checks is that of `KafkaRaftClient.handleUpdateVoterRequest`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::update_raft_voter_request::Listener;
use kafka_protocol::messages::update_raft_voter_response::CurrentLeader;
use kafka_protocol::messages::{BrokerId, UpdateRaftVoterRequest, UpdateRaftVoterResponse};
use milena_controller::{Endpoint, Endpoints, NodeId, QuorumStatus, VoterChange, VoterRequest};

use super::context::Context;
use super::support::endpoints::controllers;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::voters;

pub(super) async fn handle(
    context: &Context<'_>,
    request: UpdateRaftVoterRequest,
    cluster_action: OnCluster,
) -> UpdateRaftVoterResponse {
    if let Err(error) = cluster_action.check(context) {
        return UpdateRaftVoterResponse::default().with_error_code(error.code());
    }
    let quorum = context.node.controller.quorum();
    let is_of_other_cluster = request.cluster_id.as_ref().is_some_and(|id| **id != *context.node.cluster_id);
    let error_code = if is_of_other_cluster {
        ResponseError::InconsistentClusterId.code()
    } else if let Some(error) = not_for_this_node(&quorum, context.node.id, request.current_leader_epoch) {
        error.code()
    } else {
        voters::change(context, voter_request(request), ADMIN_TIMEOUT, cluster_action).await.0
    };
    let mut leader = CurrentLeader::default()
        .with_leader_id(BrokerId(quorum.leader.map_or(-1, |leader| leader.id)))
        .with_leader_epoch(quorum.leader_epoch);
    if let Some(known) = controllers(context).into_iter().find(|known| known.id == leader.leader_id) {
        leader = leader.with_host(known.host).with_port(known.port);
    }
    UpdateRaftVoterResponse::default().with_error_code(error_code).with_current_leader(leader)
}

/// The error to return if the request's epoch is not the current one, or this node is not the leader.
fn not_for_this_node(quorum: &QuorumStatus, node_id: i32, epoch: i32) -> Option<ResponseError> {
    if epoch < quorum.leader_epoch {
        Some(ResponseError::FencedLeaderEpoch)
    } else if epoch > quorum.leader_epoch {
        Some(ResponseError::UnknownLeaderEpoch)
    } else if quorum.leader.is_none_or(|leader| leader.id != node_id) {
        Some(ResponseError::NotLeaderOrFollower)
    } else {
        None
    }
}

fn voter_request(request: UpdateRaftVoterRequest) -> VoterRequest {
    let endpoint = |listener: Listener| Endpoint {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
    };
    let versions = request.k_raft_version_feature;
    VoterRequest {
        cluster_id: None,
        voter: NodeId { id: request.voter_id, directory_id: request.voter_directory_id },
        change: VoterChange::Update {
            endpoints: Endpoints(request.listeners.into_iter().map(endpoint).collect()),
            kraft_versions: (versions.min_supported_version, versions.max_supported_version),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leader_of_the_present_epoch_takes_an_update() {
        let quorum = |leader: Option<i32>| QuorumStatus {
            leader: leader.map(|id| NodeId { id, ..NodeId::default() }),
            leader_epoch: 5,
            high_watermark: 9,
            voters: Vec::new(),
            observers: Vec::new(),
        };
        for (leader, epoch, expected) in [
            (Some(1), 5, None),
            (Some(1), 4, Some(ResponseError::FencedLeaderEpoch)),
            (Some(1), 6, Some(ResponseError::UnknownLeaderEpoch)),
            (Some(2), 5, Some(ResponseError::NotLeaderOrFollower)),
            (None, 5, Some(ResponseError::NotLeaderOrFollower)),
        ] {
            assert_eq!(not_for_this_node(&quorum(leader), 1, epoch), expected, "{leader:?} {epoch}");
        }
    }
}
