//! PushTelemetry (key 72): a client sends its metrics.
//!
//! Version 0 (KIP-714). Kafka passes them to a Java plug-in. This broker writes them to a logger, if that has the level
//! DEBUG. `telemetry.max.bytes` limits them both before and after decompression.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};
use milena_protocol::compression::{CompressionError, decompress};
use milena_protocol::kafka_uuid;

use super::context::Context;

const LOGGER: &str = "kafka.client.metrics.logger";

pub(super) fn handle(context: &Context<'_>, request: PushTelemetryRequest) -> PushTelemetryResponse {
    PushTelemetryResponse::default().with_error_code(receive(context, &request).err().map_or(0, |error| error.code()))
}

fn receive(context: &Context<'_>, request: &PushTelemetryRequest) -> Result<(), ResponseError> {
    let (node, instance_id) = (context.node, request.client_instance_id);
    let bytes_max = node.config.settings.telemetry_max_bytes as usize;
    let client = context.metrics_client(instance_id);
    let codec = node.client_metrics.load().push(client, request, bytes_max, node.clock.monotonic())?;
    if !request.metrics.is_empty() {
        let metrics = decompress(codec, &request.metrics, bytes_max).map_err(|error| match error {
            CompressionError::TooLarge { .. } => ResponseError::TelemetryTooLarge,
            // After this error, a client sends no metrics until it restarts.
            _ => ResponseError::InvalidRecord,
        })?;
        tracing::debug!(
            target: LOGGER,
            "Metrics of client instance {}, client id {:?}, principal {:?}: {}",
            kafka_uuid::encode(instance_id),
            context.client_id,
            context.connection.principal.as_str(),
            BASE64_STANDARD.encode(metrics)
        );
    }
    Ok(())
}
