//! GetTelemetrySubscriptions (key 71): tells a client which metrics to push, and gives it an instance id if it has none.
//!
//! Version 0 (KIP-714).

use kafka_protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use milena_protocol::compression::Codec;
use milena_protocol::kafka_uuid;

use super::context::Context;
use super::support::wire::text;

/// In the order of preference.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

pub(super) fn handle(
    context: &Context<'_>,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let mut instance_id = request.client_instance_id;
    while instance_id.is_nil() {
        instance_id = kafka_uuid::from_random_bytes(rand::random()).unwrap_or_default();
    }
    let (node, response) = (context.node, GetTelemetrySubscriptionsResponse::default());
    match node.client_metrics.load().get(context.metrics_client(instance_id), node.clock.monotonic()) {
        Ok(requested) => response
            .with_client_instance_id(instance_id)
            .with_subscription_id(requested.subscription_id)
            .with_accepted_compression_types(CODECS.map(|codec| codec.id() as i8).into())
            .with_push_interval_ms(requested.interval.as_millis() as i32)
            .with_telemetry_max_bytes(node.config.settings.telemetry_max_bytes)
            .with_delta_temporality(true)
            .with_requested_metrics(requested.metrics.into_iter().map(text).collect()),
        Err(error) => response.with_error_code(error.code()),
    }
}
