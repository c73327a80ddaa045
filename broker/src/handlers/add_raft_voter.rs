//! AddRaftVoter (key 80): an observing controller votes in a dynamic quorum from now on.
//!
//! Versions 0-1 (KIP-853): v1 says whether the answer must wait until the change is committed. It always does here.
//! Source: `KafkaRaftClient.handleAddVoterRequest`.

use bytes::BytesMut;
use kafka_protocol::messages::AddRaftVoterResponse;
use kafka_protocol::messages::add_raft_voter_request::Listener;
use milena_controller::{Endpoint, Endpoints, NodeId, VoterChange, VoterRequest};
use milena_protocol::messages::add_raft_voter::{decode_request, encode_response};

use super::context::Context;
use super::outcome::HasOutcome as _;
use super::permission::OnCluster;
use super::timeouts::timeout;
use super::{Reply, encode_with, undecodable, voters};

pub(super) async fn handle(context: &Context<'_>, body: BytesMut, alter: OnCluster) -> Reply {
    let request = match decode_request(&mut body.freeze(), context.version) {
        Ok(decoded) => decoded.request,
        Err(error) => return undecodable(context, &error),
    };
    let endpoint = |listener: Listener| Endpoint {
        name: listener.name.to_string(),
        host: listener.host.to_string(),
        port: listener.port,
    };
    let patience = timeout(request.timeout_ms).unwrap_or_default();
    let request = VoterRequest {
        cluster_id: request.cluster_id.map(|id| id.to_string()),
        voter: NodeId { id: request.voter_id, directory_id: request.voter_directory_id },
        change: VoterChange::Add(Endpoints(request.listeners.into_iter().map(endpoint).collect())),
    };
    let (error_code, message) = voters::change(context, request, patience, alter).await;
    let response = AddRaftVoterResponse::default().with_error_code(error_code).with_error_message(message);
    encode_with(context.head(), 0, response.outcome(), |frame| encode_response(frame, &response))
}
