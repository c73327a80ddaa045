//! UnregisterBroker (key 64): decided by the controller (`milena_metadata::decide::unregister_broker`). Version 0.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use milena_metadata::decide::{Operation, Response};

use super::context::Context;
use super::permission::OnCluster;
use super::timeouts::ADMIN_TIMEOUT;
use super::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    request: UnregisterBrokerRequest,
    alter: OnCluster,
) -> UnregisterBrokerResponse {
    if let Err((code, message)) = alter.require(context) {
        return UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message);
    }
    let operation = Operation::UnregisterBroker { version: context.version, request };
    match context.node.submit(operation, ADMIN_TIMEOUT).await {
        Ok(Response::UnregisterBroker(response)) => response,
        Ok(_) => unreachable!("the controller answers with the operation's own response"),
        Err(error) => UnregisterBrokerResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(&error.to_string()))),
    }
}
