//! ShareGroupHeartbeat (key 76): a member of a share group joins, heartbeats or leaves (KIP-932).
//!
//! Version 1. Source: `KafkaApis.handleShareGroupHeartbeat`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::{OnGroup, OnTopic};
use crate::coordinators::Deferred;

/// The length of a UUID with hyphens.
const MEMBER_ID_CHARACTERS_MAX: usize = 36;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ShareGroupHeartbeatRequest,
    read: OnGroup,
    describe: OnTopic,
) -> Deferred<ShareGroupHeartbeatResponse> {
    let refused = |error: ResponseError| ShareGroupHeartbeatResponse::default().with_error_code(error.code());
    if let Err(error) = check(context, &request, read, describe) {
        return Deferred::Now(refused(error));
    }

    let group = request.group_id.clone();
    let group_request = GroupRequest::ShareGroupHeartbeat { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::ShareGroupHeartbeat(response) => Some(response),
        _ => None,
    };
    call_group_coordinator(context, &group, group_request, extract, refused).await
}

fn check(
    context: &Context<'_>,
    request: &ShareGroupHeartbeatRequest,
    read: OnGroup,
    describe: OnTopic,
) -> Result<(), ResponseError> {
    context.node.check_share_groups()?;
    read.check(context, &request.group_id)?;
    if !(1..=MEMBER_ID_CHARACTERS_MAX).contains(&request.member_id.encode_utf16().count()) {
        return Err(ResponseError::InvalidRequest);
    }
    request.subscribed_topic_names.iter().flatten().try_for_each(|topic| describe.check(context, topic))
}
