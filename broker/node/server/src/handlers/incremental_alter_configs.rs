//! IncrementalAlterConfigs (key 44): sets, deletes, appends to and subtracts from single keys (KIP-339).
//!
//! Versions 0-1 (v1 flexible). This broker validates changes of its own configs, and applies changes of its loggers.
//! The controller decides the rest (`milena_metadata::decide::alter_configs`). One invalid key leaves its whole
//! resource unchanged. Source: `ConfigAdminManager.preprocess`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use milena_config::{AlterOperation, Alteration, validate_broker_alter};

use super::context::{Context, EndpointType};
use super::support::config_resources::{
    BROKER, BROKER_LOGGER, OnConfigs, ShapeChecks, TOPIC, altered_broker, error_of_alteration, in_order, this_node,
    validate_with_files,
};
use super::support::errors::INVALID_REQUEST;
use super::support::permission::{OnCluster, OnGroup, OnTopic};
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;
use crate::registry_topic::{POLICY, PROTECTED, REFUSED, is_compact};

type Key = (i8, String);
type ResourceError = (ResponseError, String);

/// `AlterConfigOp.OpType.DELETE`
const DELETE: i8 = 1;

pub(super) async fn handle(
    context: &Context<'_>,
    request: IncrementalAlterConfigsRequest,
    topic: OnTopic,
    group: OnGroup,
    cluster: OnCluster,
    cluster_action: OnCluster,
) -> IncrementalAlterConfigsResponse {
    let is_on_controller = context.connection.endpoint_type == EndpointType::Controller;
    let loggers = if is_on_controller { cluster_action } else { cluster };
    let order: Vec<Key> = request.resources.iter().map(key).collect();
    let shapes = ShapeChecks::of(&order);
    let check = |resource: &AlterConfigsResource| {
        let cluster = if resource.resource_type == BROKER_LOGGER { loggers } else { cluster };
        OnConfigs { topic, group, cluster }.check(context, resource.resource_type, &resource.resource_name)?;
        let keys =
            resource.configs.iter().map(|it| (it.name.as_str(), it.value.is_none() && it.config_operation != DELETE));
        shapes.check(resource.resource_type, &resource.resource_name, &keys.collect::<Vec<_>>())?;
        preprocess(context, resource, request.validate_only)
    };
    let mut results: Vec<(Key, AlterConfigsResourceResponse)> = Vec::with_capacity(order.len());
    let mut forwarded = request.clone();
    forwarded.resources.retain(|resource| match check(resource) {
        Ok(NextStep::Controller) => true,
        Ok(NextStep::Done) => {
            results.push((key(resource), resource_response(resource, 0, None)));
            false
        }
        Err((error, message)) => {
            // Kafka's brokers deny a change of their configs or loggers without a message.
            let is_silent = !is_on_controller
                && matches!(resource.resource_type, BROKER | BROKER_LOGGER)
                && error == ResponseError::ClusterAuthorizationFailed;
            results.push((key(resource), resource_response(resource, error.code(), (!is_silent).then_some(&message))));
            false
        }
    });
    if !forwarded.resources.is_empty() {
        let resources = forwarded.resources.clone();
        match context.submit((context.version, forwarded), ADMIN_TIMEOUT).await {
            Ok(response) => results.extend(
                response
                    .responses
                    .into_iter()
                    .map(|result| ((result.resource_type, result.resource_name.to_string()), result)),
            ),
            Err(error) => {
                results.extend(
                    resources.iter().map(|resource| (key(resource), resource_response(resource, error.code(), None))),
                );
            }
        }
        // The client's next CreateTopics must respect a new `cordoned.log.dirs`. A report that fails is repeated later.
        if !is_on_controller && resources.iter().any(|resource| resource.resource_type == BROKER) {
            context.node.report_cordoned(ADMIN_TIMEOUT).await;
        }
    }
    IncrementalAlterConfigsResponse::default().with_responses(in_order(&order, results))
}

fn key(resource: &AlterConfigsResource) -> Key {
    (resource.resource_type, resource.resource_name.to_string())
}

fn resource_response(
    resource: &AlterConfigsResource,
    error_code: i16,
    message: Option<&str>,
) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_error_code(error_code)
        .with_error_message(message.map(text))
}

/// Whether a resource is forwarded to the controller, or was handled here.
enum NextStep {
    Controller,
    Done,
}

fn preprocess(
    context: &Context<'_>,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<NextStep, ResourceError> {
    match resource.resource_type {
        BROKER => validate_broker(context, resource).map(|()| NextStep::Controller),
        BROKER_LOGGER => {
            this_node(context, &resource.resource_name)?;
            let alterations =
                alterations(resource).ok_or_else(|| (ResponseError::InvalidRequest, INVALID_REQUEST.to_owned()))?;
            crate::logging::alter_loggers(&alterations, validate_only).map_err(error_of_alteration)?;
            Ok(NextStep::Done)
        }
        TOPIC if context.node.protects_topic(&resource.resource_name) => {
            let mut changes = resource.configs.iter().filter(|config| config.name.as_str() == POLICY);
            let sets_compact =
                changes.all(|config| config.config_operation == 0 && is_compact(config.value.as_deref()));
            if sets_compact { Ok(NextStep::Controller) } else { Err((REFUSED, PROTECTED.to_owned())) }
        }
        _ => Ok(NextStep::Controller),
    }
}

fn validate_broker(context: &Context<'_>, resource: &AlterConfigsResource) -> Result<(), ResourceError> {
    let scope = altered_broker(context, &resource.resource_name)?;
    // The controller rejects unknown operations.
    let Some(alterations) = alterations(resource) else { return Ok(()) };
    let image = context.node.image();
    validate_with_files(context, || validate_broker_alter(&context.node.config, &image, scope, &alterations))
}

fn alterations(resource: &AlterConfigsResource) -> Option<Vec<Alteration<'_>>> {
    let mut alterations: Vec<Alteration<'_>> = Vec::with_capacity(resource.configs.len());
    for config in &resource.configs {
        let operation = match config.config_operation {
            0 => AlterOperation::Set,
            DELETE => AlterOperation::Delete,
            2 => AlterOperation::Append,
            3 => AlterOperation::Subtract,
            _ => return None,
        };
        let value = config.value.as_ref().map(StrBytes::as_str);
        alterations.push(Alteration { name: config.name.as_str(), operation, value });
    }
    Some(alterations)
}
