//! UnregisterController (key 94): decided by the controller (`milena_metadata::decide::unregister_controller`). Version 0.

use kafka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use milena_metadata::decide::refuse_unregistration;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    request: UnregisterControllerRequest,
    alter: OnCluster,
) -> UnregisterControllerResponse {
    if let Err((error_code, error_message)) = alter.require(context) {
        return UnregisterControllerResponse::default().with_error_code(error_code).with_error_message(error_message);
    }
    if !context.node.image().features.unregisters_controllers() {
        // The active controller may run a release that cannot read this request.
        let active_controller = context.node.controller.quorum().leader.map(|leader| leader.id);
        return refuse_unregistration(request.controller_id, active_controller);
    }

    context.submit((context.version, request), ADMIN_TIMEOUT).await.unwrap_or_else(|error| {
        let error_message = Some(text(&error.to_string()));
        UnregisterControllerResponse::default().with_error_code(error.code()).with_error_message(error_message)
    })
}
