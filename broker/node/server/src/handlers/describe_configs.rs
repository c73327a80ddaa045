//! DescribeConfigs (key 32): the effective configs, the source of each value, and the values that it overrides.
//!
//! Versions 0-4: v1 sources and synonyms (KIP-226), v3 type and documentation (KIP-569), v4 flexible. A broker
//! describes only its own configs. The broker resource "" is the cluster-wide default, and lists only the keys that are
//! set. Source: `ConfigHelper.describeConfigs`.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage};
use milena_metadata::topic_config::{ConfigSource, EffectiveConfig};
use milena_metadata::{client_metrics_config, group_config, topic_config};

use super::context::Context;
use super::support::config_resources::{BROKER, BROKER_LOGGER, GROUP, OnConfigs, TOPIC};
use super::support::errors::INVALID_REQUEST;
use super::support::permission::{OnCluster, OnGroup, OnTopic};
use super::support::wire::text;
use milena_config::{ConfigEntry, ConfigSynonym, describe_broker, describe_default_broker};
use milena_metadata::decide::validate_topic_name;

const CLIENT_METRICS: i8 = 16;
/// First version with the type of each key.
const TYPES: i16 = 3;

type ResourceError = (ResponseError, String);

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeConfigsRequest,
    topic: OnTopic,
    group: OnGroup,
    cluster: OnCluster,
) -> DescribeConfigsResponse {
    let permissions = OnConfigs { topic, group, cluster };
    let image = context.node.image();
    // Kafka returns a resource as often as it is named. A result is thousands of times as large as its name, so a
    // request of a few megabytes would exhaust the memory. Kafka's own clients never name a resource twice.
    let mut seen = BTreeSet::new();
    let once = request.resources.into_iter().filter(|resource| {
        // A broker id may be written with any number of leading zeros.
        let id = if resource.resource_type == TOPIC { None } else { resource.resource_name.parse::<i32>().ok() };
        let name = if id.is_some() { StrBytes::new() } else { resource.resource_name.clone() };
        seen.insert((resource.resource_type, id, name))
    });
    let results = once.map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let allowed = permissions.check(context, resource.resource_type, &resource.resource_name);
        match allowed.and_then(|()| describe(context, &image, &resource)) {
            Ok(entries) => {
                let wanted = wanted_keys(&resource);
                let documentation = |name: &str| {
                    let is_requested = request.include_documentation && context.version >= TYPES;
                    is_requested.then(|| documentation(resource.resource_type, name)).flatten()
                };
                let configs = entries
                    .into_iter()
                    .filter(|entry| wanted.as_ref().is_none_or(|wanted| wanted.contains(entry.name.as_str())))
                    .map(|entry| {
                        let documentation = documentation(&entry.name);
                        config_result(context.version, entry, request.include_synonyms, documentation)
                    })
                    .collect();
                result.with_error_message(Some(text(""))).with_configs(configs)
            }
            Err((error, message)) => result.with_error_code(error.code()).with_error_message(Some(text(&message))),
        }
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

/// The documentation of a key. `None` if Kafka does not define the key.
fn documentation(resource_type: i8, name: &str) -> Option<String> {
    match resource_type {
        TOPIC => topic_config::definition(name).map(|definition| definition.documentation.to_owned()),
        BROKER => milena_config::documentation(name),
        CLIENT_METRICS => client_metrics_config::definition(name).map(|definition| definition.documentation.to_owned()),
        GROUP => group_config::documentation(name),
        _ => None,
    }
}

/// The requested keys. `None` means all keys, and an empty list in the request also does.
fn wanted_keys(resource: &DescribeConfigsResource) -> Option<BTreeSet<&str>> {
    let keys = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty())?;
    Some(keys.iter().map(StrBytes::as_str).collect())
}

fn describe(
    context: &Context<'_>,
    image: &MetadataImage,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, ResourceError> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        TOPIC => describe_topic(context, image, name),
        BROKER if name.is_empty() => Ok(describe_default_broker(image)),
        BROKER => {
            own_id(context, name, true)?;
            Ok(describe_broker(image, context.node.id, &context.node.config.static_config))
        }
        BROKER_LOGGER => {
            own_id(context, name, false)?;
            Ok(crate::logging::describe_loggers())
        }
        CLIENT_METRICS => describe_subscription(image, name),
        GROUP => describe_group(context, image, name),
        _ => Err((ResponseError::InvalidRequest, INVALID_REQUEST.to_owned())),
    }
}

fn describe_topic(context: &Context<'_>, image: &MetadataImage, name: &str) -> Result<Vec<ConfigEntry>, ResourceError> {
    if let Err(error) = validate_topic_name(name) {
        return Err((ResponseError::InvalidTopicException, error.to_string()));
    }
    if image.topics.by_name(name).is_none() {
        return Err((ResponseError::UnknownTopicOrPartition, String::new()));
    }
    let layers = context.node.layers(image);
    let own = image.configs.topic(name);
    let mut described = entries(topic_config::describe(own, &layers));

    // A topic may have keys that Kafka 4 removed. Older tools delete only a key that is listed.
    let source = ConfigSource::DynamicTopicConfig;
    for (name, value) in own.iter().filter(|(name, _)| topic_config::definition(name).is_none()) {
        let (name, value) = (name.to_string(), Some(value.to_string()));
        let synonyms = vec![ConfigSynonym { name: name.clone(), value: value.clone(), source }];
        described.push(ConfigEntry { name, value, source, read_only: false, sensitive: false, kind: None, synonyms });
    }
    Ok(described)
}

fn describe_group(context: &Context<'_>, image: &MetadataImage, name: &str) -> Result<Vec<ConfigEntry>, ResourceError> {
    if name.is_empty() {
        return Err((ResponseError::InvalidRequest, "Group name must not be empty".to_owned()));
    }
    let group = ConfigResource { resource_type: ConfigResourceType::Group, name: name.into() };
    Ok(entries(group_config::describe(image.configs.get(&group), &context.node.layers(image))))
}

fn describe_subscription(image: &MetadataImage, name: &str) -> Result<Vec<ConfigEntry>, ResourceError> {
    if name.is_empty() {
        return Err((ResponseError::InvalidRequest, "Client metrics subscription name must not be empty".to_owned()));
    }
    let subscription = ConfigResource { resource_type: ConfigResourceType::ClientMetrics, name: name.into() };
    Ok(entries(client_metrics_config::describe(image.configs.get(&subscription))))
}

fn entries(configs: Vec<EffectiveConfig>) -> Vec<ConfigEntry> {
    let entries = configs.into_iter().map(|config| ConfigEntry {
        name: config.definition.name.to_owned(),
        value: Some(config.value),
        source: config.source,
        read_only: false,
        sensitive: false,
        kind: Some(config.definition.kind),
        synonyms: config
            .synonyms
            .into_iter()
            .map(|(name, value, source)| ConfigSynonym { name, value: Some(value), source })
            .collect(),
    });
    entries.collect()
}

/// The resource must be this broker.
fn own_id(context: &Context<'_>, name: &str, or_empty: bool) -> Result<(), ResourceError> {
    let expected = context.node.id;
    let id: i32 = name
        .parse()
        .map_err(|_| (ResponseError::InvalidRequest, format!("Broker id must be an integer, but it is: {name}")))?;
    if id == expected {
        return Ok(());
    }
    let or_empty = if or_empty { " or empty string," } else { "" };
    let message = format!("Unexpected broker id, expected {expected}{or_empty} but received {name}");
    Err((ResponseError::InvalidRequest, message))
}

fn config_result(
    version: i16,
    entry: ConfigEntry,
    include_synonyms: bool,
    documentation: Option<String>,
) -> DescribeConfigsResourceResult {
    let synonyms = entry.synonyms.into_iter().filter(|_| include_synonyms).map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(&synonym.name))
            .with_value(synonym.value.as_deref().map(text))
            .with_source(synonym.source.id())
    });
    let mut result = DescribeConfigsResourceResult::default()
        .with_name(text(&entry.name))
        .with_value(entry.value.as_deref().map(text))
        .with_read_only(entry.read_only)
        .with_config_source(entry.source.id())
        .with_is_sensitive(entry.sensitive)
        .with_synonyms(synonyms.collect())
        // For loggers, Kafka sends an empty documentation instead of null.
        .with_documentation(match entry.source {
            ConfigSource::DynamicBrokerLoggerConfig => Some(StrBytes::default()),
            _ => documentation.map(StrBytes::from_string),
        });
    if version >= TYPES {
        result.config_type = entry.kind.map_or(0, milena_metadata::ConfigType::id);
    }
    result
}
