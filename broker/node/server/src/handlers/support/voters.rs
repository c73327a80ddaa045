//! Changes the voters of the metadata quorum, for AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use milena_controller::{ChangeVoterError, VoterRefusalKind, VoterRequest};
use milena_replica::node::code_of;
use tokio::time::Instant;

use super::errors::denial_message;
use super::permission::{OnCluster, confirm};
use super::wire::text;
use crate::handlers::context::Context;

/// Sends a change of a voter to the quorum's leader. Returns the error code, which is 0 on success, and a message.
pub(crate) async fn change(
    context: &Context<'_>,
    request: VoterRequest,
    timeout: Duration,
    permission: OnCluster,
) -> (i16, Option<StrBytes>) {
    if let Err(error) = permission.check(context) {
        return (error.code(), Some(text(denial_message(error))));
    }
    if let Err(error) = confirm(context, timeout).await {
        return (error.code(), None);
    }
    let refusal = match context.node.controller.change_voter(request, context.sender(), Instant::now() + timeout).await
    {
        Ok(()) => return (0, None),
        Err(ChangeVoterError::NoResponse(error)) => return (code_of(&error).code(), None),
        Err(ChangeVoterError::Refused(refusal)) => refusal,
    };
    let error = match refusal.kind {
        VoterRefusalKind::InconsistentClusterId => ResponseError::InconsistentClusterId,
        VoterRefusalKind::InvalidRequest => ResponseError::InvalidRequest,
        VoterRefusalKind::UnsupportedVersion => ResponseError::UnsupportedVersion,
        VoterRefusalKind::DuplicateVoter => ResponseError::DuplicateVoter,
        VoterRefusalKind::VoterNotFound => ResponseError::VoterNotFound,
        VoterRefusalKind::TimedOut => ResponseError::RequestTimedOut,
    };
    (error.code(), Some(text(&refusal.message)))
}
