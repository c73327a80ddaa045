//! Reads the configs of the source's topics, and sets those that differ here. `milena_mirror::configs` says which are copied.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::ConfigResourceType;
use milena_mirror::api::Comparison;
use milena_mirror::configs::{SourceConfig, copied, described};
use milena_mirror::topics::{Listed, LocalTopic};
use milena_protocol::errors;

use super::admin::{CONTROLLER_TIMEOUT, RoundReport, no_controller};
use super::topics::{Topics, list};
use super::{Link, validation};

/// A topic of the source, and configs for its copy.
type Configured<'a> = (&'a str, Listed, BTreeMap<String, String>);

/// Returns the topics whose configs can be copied. Reports an error for each other topic, unless the source has just
/// deleted it.
pub(super) async fn read<'a>(
    link: &Link,
    topics: &Topics<'a>,
    found: &mut RoundReport,
) -> Result<Vec<Configured<'a>>, String> {
    let request = description_of(topics.iter().map(|(name, _)| *name), None);
    let response = link.source.call(None, move |_| request).await.map_err(|error| error.to_string())?;
    Ok(configured(link, topics, &response, found))
}

/// Sets the configs that differ.
pub(super) async fn update(link: &Link, topics: &Topics<'_>, found: &mut RoundReport) -> Result<(), String> {
    let mut changes = read(link, topics, found).await?;
    let image = link.node.image();
    let mut names = Vec::new();
    for (name, _, configs) in &mut changes {
        let present = image.configs.topic(name);
        configs.retain(|key, value| present.get(key.as_str()).is_none_or(|present| **present != **value));
        if !configs.is_empty() {
            names.push(*name);
        }
    }
    if names.is_empty() {
        return Ok(());
    }

    // DescribeConfigs names no topic id, and the source may have created a topic again since it listed them.
    let (source, image) = (list(link, Some(names.as_slice())).await?, link.node.image());
    let mut request = IncrementalAlterConfigsRequest::default();
    for (name, _, configs) in &changes {
        if source.get(*name).is_some_and(|listed| LocalTopic::of(&image, &link.name, name).follows(*listed)) {
            request.resources.push(alteration(name, configs));
        } else if !configs.is_empty() {
            found.configs.remove(*name);
        }
    }
    let pending = super::audit(link, "MirrorConfigs").of(request.clone());
    let response = link.node.submit((1, request), CONTROLLER_TIMEOUT).await;
    pending.end_with(&response);
    let response = response.map_err(no_controller)?;
    for result in response.responses.iter().filter(|result| result.error_code != 0) {
        let reason = result.error_message.as_deref().unwrap_or_else(|| errors::name(result.error_code));
        let message = format!("the topic's configs from the source cannot be set in this cluster: {reason}");
        found.error(Some(result.resource_name.as_str()), message.as_str());
        found.configs.insert(result.resource_name.to_string(), Comparison::Different(message));
    }
    Ok(())
}

/// Builds a DescribeConfigs request for these keys of the topics, or for all keys.
pub(super) fn description_of<'a>(
    topics: impl Iterator<Item = &'a str>,
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let keys: Option<Vec<_>> = keys.map(|keys| keys.iter().copied().map(text).collect());
    let resources = topics.map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(ConfigResourceType::Topic.id())
            .with_resource_name(text(name))
            .with_configuration_keys(keys.clone())
    });
    DescribeConfigsRequest::default().with_resources(resources.collect())
}

fn configured<'a>(
    link: &Link,
    topics: &Topics<'a>,
    response: &DescribeConfigsResponse,
    found: &mut RoundReport,
) -> Vec<Configured<'a>> {
    let results: BTreeMap<&str, _> =
        response.results.iter().map(|result| (result.resource_name.as_str(), result)).collect();
    let mut configured = Vec::new();
    for &(name, listed) in topics {
        let result = results.get(name).copied();
        if result.is_some_and(|result| result.error_code == ResponseError::UnknownTopicOrPartition.code()) {
            continue;
        }
        let configs = in_force(result).and_then(|source| {
            let of_validation = validation::configs(link, name, &source, found);
            Ok(copied(&source, &link.settings)?.into_iter().chain(of_validation).collect())
        });
        let comparison =
            configs.as_ref().map_or_else(|reason| Comparison::NotSeen(reason.clone()), |_| Comparison::Equal);
        found.configs.insert(name.to_owned(), comparison);
        match configs {
            Ok(configs) => configured.push((name, listed, configs)),
            Err(reason) => found.error(Some(name), reason),
        }
    }
    configured
}

/// The configs in a topic's result, or why there are none.
pub(super) fn in_force(result: Option<&DescribeConfigsResult>) -> Result<BTreeMap<&str, SourceConfig<'_>>, String> {
    let result = result.ok_or("the source's DescribeConfigs response does not include this topic")?;
    match ResponseError::try_from_code(result.error_code) {
        None => Ok(described(&result.configs)),
        Some(ResponseError::TopicAuthorizationFailed) => {
            Err("the mirror's user needs the DescribeConfigs permission on this topic at the source".to_owned())
        }
        Some(error) => Err(format!("the source returned {} for DescribeConfigs", errors::name(error.code()))),
    }
}

fn alteration(topic: &str, configs: &BTreeMap<String, String>) -> AlterConfigsResource {
    let configs = configs
        .iter()
        .map(|(key, value)| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value))));
    AlterConfigsResource::default()
        .with_resource_type(ConfigResourceType::Topic.id())
        .with_resource_name(text(topic))
        .with_configs(configs.collect())
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
