//! UnregisterController (key 94): reports that a controller is gone permanently. Version 0.
//!
//! There is no record, because controllers do not register: the quorum knows its members. The active controller marks an observer
//! there before this decision. A voter must first be removed from the voters.
//! Order of checks, as in `QuorumController` and `ClusterControlManager`: the active controller, the level, the voters,
//! the id.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

use super::response::text;
use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &UnregisterControllerRequest) -> Decision {
    let id = request.controller_id;
    let response = if id == context.node_id || !context.image.features.unregisters_controllers() {
        refuse_unregistration(id, Some(context.node_id))
    } else if context.voters.contains(&id) {
        let message = format!("Cannot unregister controller {id} because it is part of the voter set.");
        response_with(ResponseError::InvalidRequest.code(), &message)
    } else if context.controllers.contains(&id) {
        response_with(0, "")
    } else {
        response_with(
            ResponseError::ControllerIdNotRegistered.code(),
            &format!("Controller ID {id} is not currently registered."),
        )
    };
    Decision { records: Vec::new(), response: Response::UnregisterController(response) }
}

/// The error response for the active controller's own id, and for any other id below `metadata.version` 33.
pub fn refuse_unregistration(id: i32, active_controller: Option<i32>) -> UnregisterControllerResponse {
    if active_controller == Some(id) {
        return response_with(
            ResponseError::InvalidRequest.code(),
            "Controller cannot unregister itself while it is active.",
        );
    }
    let message = "The current MetadataVersion is too old to support controller unregistration.";
    response_with(ResponseError::UnsupportedVersion.code(), message)
}

fn response_with(error_code: i16, message: &str) -> UnregisterControllerResponse {
    UnregisterControllerResponse::default().with_error_code(error_code).with_error_message(Some(text(message)))
}
