//! StreamsGroupTopologyDescriptionUpdate (key 93): a member of a streams group sends a description of its topology (KIP-1331).
//!
//! Version 0. Kafka stores descriptions through a Java plug-in. This broker responds as Kafka does without one, and its
//! heartbeat responses never request a description. Source: `KafkaApis.handleStreamsGroupTopologyDescriptionUpdate`.

use kafka_protocol::ResponseError;
use milena_protocol::messages::streams_group::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::context::Context;
use super::support::permission::OnGroup;

const NO_PLUGIN: &str = "The broker has no streams group topology description plugin configured.";

pub(super) fn handle(
    context: &Context<'_>,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
    read: OnGroup,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    let allowed = context.node.check_streams_groups().and_then(|()| read.check(context, &request.group_id));
    StreamsGroupTopologyDescriptionUpdateResponse {
        throttle_time_ms: 0,
        error_code: allowed.err().unwrap_or(ResponseError::UnsupportedVersion).code(),
        error_message: allowed.is_ok().then(|| NO_PLUGIN.into()),
    }
}
