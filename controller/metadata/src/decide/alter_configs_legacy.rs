//! AlterConfigs (key 33): replaces the whole configuration of resources. Each resource succeeds or fails independently.
//!
//! Versions 0-2. The API is deprecated, but older admin clients still use it. A key that the request omits is deleted,
//! unless Milena has set it itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use crate::image::{ConfigResource, MIN_INSYNC_REPLICAS};
use crate::record::Record;

use super::config_change::{check, check_resource_shape, decide_each, records};
use super::response::ApiError;
use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &AlterConfigsRequest) -> Decision {
    let (records, errors) = decide_each(
        context,
        request.validate_only,
        &request.resources,
        |resource| (resource.resource_type, &resource.resource_name),
        |resource, is_duplicate| alter(context, resource, is_duplicate),
    );
    let responses = request.resources.iter().zip(errors).map(|(resource, error)| {
        AlterConfigsResourceResponse::default()
            .with_error_code(error.as_ref().map_or(0, |error| error.code))
            .with_error_message(error.as_ref().and_then(ApiError::message))
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
    });
    let response = AlterConfigsResponse::default().with_responses(responses.collect());
    Decision { records, response: Response::AlterConfigs(response) }
}

fn alter(context: &Context<'_>, wanted: &AlterConfigsResource, is_duplicate: bool) -> Result<Vec<Record>, ApiError> {
    let keys: Vec<_> = wanted.configs.iter().map(|config| (config.name.as_str(), config.value.is_none())).collect();
    let resource = check_resource_shape(wanted.resource_type, &wanted.resource_name, is_duplicate, &keys)
        .map_err(ApiError::invalid_request)?;
    let stored = context.image.configs.get(&resource);
    let removed = stored.keys().filter(|key| !context.image.outlasts_alter_configs(&resource, key));
    let mut changes: BTreeMap<Arc<str>, Option<Arc<str>>> = removed.map(|key| (Arc::clone(key), None)).collect();
    for config in &wanted.configs {
        changes.insert(Arc::from(config.name.as_str()), config.value.as_deref().map(Arc::from));
    }
    // Old tools send back every default that they have read. That is no choice of an operator.
    if context.image.is_min_isr_from_file && resource == ConfigResource::default_broker() {
        changes.retain(|key, value| &**key != MIN_INSYNC_REPLICAS || value.as_ref() != stored.get(key));
    }
    check(context, &resource, &changes)?;
    Ok(records(context, &resource, changes))
}
