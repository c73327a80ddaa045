//! AddRaftVoter (key 80): makes an observing controller a voter of a dynamic quorum.
//!
//! Versions 0-1 (KIP-853): v1 says whether the response must wait until the change is committed. Milena always waits.
//! Source: `KafkaRaftClient.handleAddVoterRequest`.

use kafka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse, add_raft_voter_request::Listener};
use milena_controller::{Endpoint, Endpoints, NodeId, VoterChange, VoterRequest};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::timeout;
use super::support::voters;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AddRaftVoterRequest,
    alter: OnCluster,
) -> AddRaftVoterResponse {
    let endpoint = |listener: Listener| Endpoint {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
    };
    let request_timeout = timeout(request.timeout_ms).unwrap_or_default();
    let request = VoterRequest {
        cluster_id: request.cluster_id.map(|id| id.to_string()),
        voter: NodeId { id: request.voter_id, directory_id: request.voter_directory_id },
        change: VoterChange::Add(Endpoints(request.listeners.into_iter().map(endpoint).collect())),
    };
    let (error_code, error_message) = voters::change(context, request, request_timeout, alter).await;
    AddRaftVoterResponse::default().with_error_code(error_code).with_error_message(error_message)
}
