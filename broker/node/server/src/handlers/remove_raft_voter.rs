//! RemoveRaftVoter (key 81): turns a voter of a dynamic quorum into an observer.
//!
//! Version 0 (KIP-853). Source: `KafkaRaftClient.handleRemoveVoterRequest`.

use kafka_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use milena_controller::{NodeId, VoterChange, VoterRequest};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::voters;

pub(super) async fn handle(
    context: &Context<'_>,
    request: RemoveRaftVoterRequest,
    alter: OnCluster,
) -> RemoveRaftVoterResponse {
    let request = VoterRequest {
        cluster_id: request.cluster_id.map(|id| id.to_string()),
        voter: NodeId { id: request.voter_id, directory_id: request.voter_directory_id },
        change: VoterChange::Remove,
    };
    let (error_code, message) = voters::change(context, request, ADMIN_TIMEOUT, alter).await;
    RemoveRaftVoterResponse::default().with_error_code(error_code).with_error_message(message)
}
