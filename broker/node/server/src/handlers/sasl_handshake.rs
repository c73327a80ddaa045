//! SaslHandshake (key 17): refused outside of a SASL exchange, which `server::authentication` runs.
//!
//! Versions 0-1. Kafka returns ILLEGAL_SASL_STATE and keeps the connection open
//! (`KafkaApis.handleSaslHandshakeRequest`).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::context::Context;

pub(super) fn handle(_: &Context<'_>, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ResponseError::IllegalSaslState.code())
}
