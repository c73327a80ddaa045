//! ApiVersions (key 18): lists the supported APIs, from the table that also dispatches them, and the supported and
//! finalized features.
//!
//! Versions 0-5: v3 flexible with client software name (KIP-511) and features (KIP-584), v4 includes features whose
//! lowest level is 0 (KAFKA-17492), v5 checks the cluster and the node that the client expects (KIP-1242). The response
//! header is always v0, because the client does not know the broker's versions yet. An unknown version gets a v0
//! response with UNSUPPORTED_VERSION and this API's own range.

use bytes::{BufMut, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::Encodable;

use milena_metadata::image::{KRAFT_VERSION, SUPPORTED_FEATURES};
use milena_net::kafka::SOFTWARE_NAME;
use milena_protocol::messages::api_versions::{is_misrouted, is_valid};

use super::context::{Context, EndpointType};
use super::support::outcome::HasOutcome as _;
use super::support::served_on::served_on;
use super::support::wire::text;
use super::{APIS, Reply, finish};

pub(super) fn handle(context: &Context<'_>, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if !is_valid(&request, context.version) {
        return ApiVersionsResponse::default().with_error_code(ResponseError::InvalidRequest.code());
    }
    // As in Kafka, only a broker checks, and only after authentication. Clients repeat the request then.
    let is_checked = context.connection.endpoint_type == EndpointType::Broker && !context.is_before_login();
    if is_checked && is_misrouted(&request, &context.node.cluster_id, context.node.id) {
        return ApiVersionsResponse::default().with_error_code(ResponseError::RebootstrapRequired.code());
    }
    if request.cluster_id.is_some() && request.client_software_name.as_str() == SOFTWARE_NAME {
        *context.connection.state.peer_response_at.lock() = Some(context.node.clock.monotonic());
    }

    let image = context.node.image();
    let mut response = ApiVersionsResponse::default().with_api_keys(served(context));
    if context.version >= 3 {
        context
            .connection
            .state
            .connected
            .set_software(&request.client_software_name, &request.client_software_version);
        response.supported_features = SUPPORTED_FEATURES
            .iter()
            .filter(|(_, min, _)| context.version >= 4 || *min > 0)
            .map(|(name, min, max)| {
                SupportedFeatureKey::default().with_name(text(name)).with_min_version(*min).with_max_version(*max)
            })
            .collect();
        response.finalized_features =
            image.features.iter().filter(|(_, level)| *level > 0).map(|(name, level)| finalized(name, level)).collect();
        // The quorum stores `kraft.version`; the metadata does not (KIP-853).
        let kraft_version = context.node.controller.kraft_version();
        if kraft_version > 0 {
            response.finalized_features.push(finalized(KRAFT_VERSION, kraft_version));
        }
        response.finalized_features_epoch = image.offset;
    }
    response
}

/// The response to an unsupported version.
pub(super) fn unsupported_version(correlation_id: i32) -> Reply {
    let own = APIS.iter().filter(|api| api.key == ApiKey::ApiVersions as i16);
    let own =
        own.map(|api| ApiVersion::default().with_api_key(api.key).with_min_version(api.min).with_max_version(api.max));
    let response = ApiVersionsResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_api_keys(own.collect());
    let mut frame = BytesMut::new();
    frame.put_u32(0);
    frame.put_i32(correlation_id);
    response.encode(&mut frame, 0).expect("version 0 has no field that could be refused");
    Reply::Response(finish(frame), response.outcome())
}

fn finalized(name: &str, level: i16) -> FinalizedFeatureKey {
    FinalizedFeatureKey::default().with_name(text(name)).with_min_version_level(level).with_max_version_level(level)
}

/// The APIs of client metrics are listed only while a subscription exists. Without one, clients do not need them.
fn served(context: &Context<'_>) -> Vec<ApiVersion> {
    let telemetry = [ApiKey::GetTelemetrySubscriptions as i16, ApiKey::PushTelemetry as i16];
    served_on(context.connection.endpoint_type)
        .filter(|api| !telemetry.contains(&api.key) || context.node.client_metrics.load().has_subscriptions())
        .map(|api| (api, api.max.min(context.node.controller.highest_version(api.key))))
        .filter(|(api, max)| api.min <= *max)
        .map(|(api, max)| ApiVersion::default().with_api_key(api.key).with_min_version(api.min).with_max_version(max))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_version_is_answered_in_sixteen_bytes() {
        let Reply::Response(bytes, _) = unsupported_version(7) else { panic!("an answer") };
        assert_eq!(&bytes[..], [0, 0, 0, 16, 0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5]);
    }
}
