//! UnregisterBroker (key 64): decided by the controller (`milena_metadata::decide::unregister_broker`). Version 0.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    request: UnregisterBrokerRequest,
    alter: OnCluster,
) -> UnregisterBrokerResponse {
    if let Err((code, message)) = alter.require(context) {
        return UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message);
    }
    context.submit((context.version, request), ADMIN_TIMEOUT).await.unwrap_or_else(|error| {
        UnregisterBrokerResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(&error.to_string())))
    })
}
