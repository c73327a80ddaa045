//! AlterConfigs (key 33): replaces all configs of a resource. It is deprecated, but older clients still send it.
//!
//! Versions 0-2 (v2 flexible). This broker validates changes of its own configs, then the controller decides
//! (`milena_metadata::decide::alter_configs_legacy`). Source: `ConfigAdminManager.preprocess`, `process`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use milena_config::validate_broker_replace;

use super::context::{Context, EndpointType};
use super::support::config_resources::{
    BROKER, OnConfigs, ShapeChecks, TOPIC, altered_broker, in_order, validate_with_files,
};
use super::support::permission::{OnCluster, OnGroup, OnTopic};
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;
use crate::registry_topic::{POLICY, PROTECTED, REFUSED, is_compact};

type Key = (i8, String);

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterConfigsRequest,
    topic: OnTopic,
    group: OnGroup,
    cluster: OnCluster,
) -> AlterConfigsResponse {
    let permissions = OnConfigs { topic, group, cluster };
    let order: Vec<Key> = request.resources.iter().map(key).collect();
    let mut results: Vec<(Key, AlterConfigsResourceResponse)> = Vec::with_capacity(order.len());
    let (shapes, mut forwarded) = (ShapeChecks::of(&order), request.clone());
    forwarded.resources.retain(|resource| match validate(context, resource, permissions, &shapes) {
        Ok(()) => true,
        Err((error, message)) => {
            // Kafka's brokers deny a change of their configs without a message.
            let is_silent = context.connection.endpoint_type == EndpointType::Broker
                && resource.resource_type == BROKER
                && error == ResponseError::ClusterAuthorizationFailed;
            results.push((key(resource), resource_response(resource, error, (!is_silent).then_some(message.as_str()))));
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
                let message = error.to_string();
                let refused = |resource| (key(resource), resource_response(resource, error, Some(message.as_str())));
                results.extend(resources.iter().map(refused));
            }
        }
    }
    AlterConfigsResponse::default().with_responses(in_order(&order, results))
}

fn key(resource: &AlterConfigsResource) -> Key {
    (resource.resource_type, resource.resource_name.to_string())
}

fn resource_response(
    resource: &AlterConfigsResource,
    error: ResponseError,
    message: Option<&str>,
) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_error_code(error.code())
        .with_error_message(message.map(text))
}

fn validate(
    context: &Context<'_>,
    resource: &AlterConfigsResource,
    permissions: OnConfigs,
    shapes: &ShapeChecks<'_>,
) -> Result<(), (ResponseError, String)> {
    permissions.check(context, resource.resource_type, &resource.resource_name)?;
    let keys: Vec<_> = resource.configs.iter().map(|config| (config.name.as_str(), config.value.is_none())).collect();
    shapes.check(resource.resource_type, &resource.resource_name, &keys)?;

    if resource.resource_type == TOPIC && context.node.protects_topic(&resource.resource_name) {
        // A key that the request leaves out is removed.
        let policy = resource.configs.iter().find(|config| config.name.as_str() == POLICY);
        if !is_compact(policy.and_then(|config| config.value.as_deref())) {
            return Err((REFUSED, PROTECTED.to_owned()));
        }
    }
    if resource.resource_type != BROKER {
        return Ok(());
    }
    let scope = altered_broker(context, &resource.resource_name)?;
    let entries: Vec<_> =
        resource.configs.iter().map(|it| (it.name.as_str(), it.value.as_deref().unwrap_or_default())).collect();
    let image = context.node.image();
    validate_with_files(context, || validate_broker_replace(&context.node.config, &image, scope, &entries))
}
