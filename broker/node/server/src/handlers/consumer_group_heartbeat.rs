//! ConsumerGroupHeartbeat (key 68): a member of a KIP-848 group joins, heartbeats, reports its partitions or leaves.
//!
//! Versions 0-1: v1 regular expressions, member ids made by clients. Source: `GroupCoordinatorService.consumerGroupHeartbeat`.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use tokio::time::sleep;

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::{OnGroup, OnTopic};
use crate::coordinators::Deferred;

/// Delays the response to a changed subscription. librdkafka stops sending heartbeats if a revocation reaches it during
/// a burst of `subscribe` and `unsubscribe`. Kafka takes milliseconds to respond, which is longer than such a burst.
const RESUBSCRIPTION_PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn handle(
    context: &Context<'_>,
    request: ConsumerGroupHeartbeatRequest,
    read: OnGroup,
    describe: OnTopic,
) -> Deferred<ConsumerGroupHeartbeatResponse> {
    if !context.node.is_consumer_protocol_enabled() {
        let error = ResponseError::UnsupportedVersion;
        return Deferred::Now(ConsumerGroupHeartbeatResponse::default().with_error_code(error.code()));
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    let allowed = read.check(context, &request.group_id);
    if let Err(error) = allowed.and_then(|()| topics.try_for_each(|topic| describe.check(context, topic))) {
        return Deferred::Now(ConsumerGroupHeartbeatResponse::default().with_error_code(error.code()));
    }
    let group = request.group_id.clone();
    context.connection.state.connected.set_group(&group);
    let resubscribes = request.member_epoch > 0 && request.subscribed_topic_names.is_some();
    let group_request = GroupRequest::ConsumerGroupHeartbeat { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::ConsumerGroupHeartbeat(response) => Some(response),
        _ => None,
    };
    let refused = |error: ResponseError| ConsumerGroupHeartbeatResponse::default().with_error_code(error.code());
    let response = call_group_coordinator(context, &group, group_request, extract, refused).await;
    if !resubscribes {
        return response;
    }
    Deferred::Later(Box::pin(async move { tokio::join!(response.wait(), sleep(RESUBSCRIPTION_PAUSE)).0 }))
}
