//! UpdateFeatures (key 57): decided by the controller (`milena_metadata::decide::update_features`).
//!
//! Versions 0-2: v1 upgrade type and validate only (KIP-778), v2 one top-level error instead of a result for each
//! feature. The request's timeout has no effect, as in Kafka.

use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;

pub(super) async fn handle(
    context: &Context<'_>,
    request: UpdateFeaturesRequest,
    alter: OnCluster,
) -> UpdateFeaturesResponse {
    if let Err((code, message)) = alter.require(context) {
        return UpdateFeaturesResponse::default().with_error_code(code).with_error_message(message);
    }
    context.submit((context.version, request), ADMIN_TIMEOUT).await.unwrap_or_else(|error| {
        UpdateFeaturesResponse::default().with_error_code(error.code()).with_error_message(None)
    })
}
