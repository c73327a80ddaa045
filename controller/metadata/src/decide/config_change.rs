//! Shared by AlterConfigs and IncrementalAlterConfigs: the checks of a resource, and the records of its change.
//!
//! Order of checks, as in `ConfigAdminManager.preprocess`: duplicate resource, duplicate key, null values, resource
//! type. Then, as in `ConfigurationControlManager.validateAlterConfig`: the restrictions of eligible leader replicas,
//! the values, existence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;

use crate::client_metrics_config::{InvalidSubscription, Subscription};
use crate::image::{
    ConfigMap, ConfigResource, ConfigResourceType, MIN_INSYNC_REPLICAS, MetadataImage, REMOTE_STORAGE_ENABLE, is_true,
};
use crate::record::{ClearElrRecord, ConfigRecord, Record};
use crate::{group_config, topic_config};

use super::Context;
use super::response::ApiError;
use crate::topic_name::{is_internal, validate_topic_name};

/// `Short.MAX_VALUE`: the maximum length of a string in the record.
const MAX_VALUE_LENGTH: usize = 32_767;

impl MetadataImage {
    /// Whether `cordoned.log.dirs` has an effect (KIP-1066): from `metadata.version` 4.3-IV0 on.
    pub fn cordons_log_dirs(&self) -> bool {
        self.features.metadata_version() >= 30
    }
}

/// Decides each resource independently. Returns the records of those that succeed, and the error of each resource in
/// the request's order.
pub(super) fn decide_each<'a, R>(
    context: &Context<'_>,
    validate_only: bool,
    resources: &'a [R],
    key: impl Fn(&'a R) -> (i8, &'a str),
    alter: impl Fn(&'a R, bool) -> Result<Vec<Record>, ApiError>,
) -> (Vec<Record>, Vec<Option<ApiError>>) {
    let duplicates = repeated_resources(resources.iter().map(&key));
    let mut decided = Vec::new();
    let mut errors = Vec::with_capacity(resources.len());
    for resource in resources {
        match alter(resource, duplicates.contains(&key(resource))) {
            Ok(records) => {
                decided.extend(records);
                errors.push(None);
            }
            Err(error) => errors.push(Some(error)),
        }
    }
    clear_elr(context.image, &mut decided);
    if validate_only {
        decided.clear();
    }
    (decided, errors)
}

/// The resources that appear more than once.
pub fn repeated_resources<'a>(resources: impl Iterator<Item = (i8, &'a str)>) -> BTreeSet<(i8, &'a str)> {
    let mut seen = BTreeSet::new();
    resources.filter(|resource| !seen.insert(*resource)).collect()
}

/// The checks that need no metadata. Each of `keys` is a name, and whether its value is a null that is not allowed.
///
/// # Errors
/// The message of INVALID_REQUEST.
pub fn check_resource_shape(
    resource_type: i8,
    resource_name: &str,
    is_duplicate: bool,
    keys: &[(&str, bool)],
) -> Result<ConfigResource, String> {
    if is_duplicate {
        return Err("Each resource must appear at most once.".to_owned());
    }
    let mut seen = BTreeSet::new();
    if !keys.iter().all(|(name, _)| seen.insert(*name)) {
        return Err("Error due to duplicate config keys".to_owned());
    }
    let nulls: Vec<_> = keys.iter().filter(|(_, is_null)| *is_null).map(|(name, _)| *name).collect();
    if !nulls.is_empty() {
        return Err(format!("Null value not supported for : {}", nulls.join(", ")));
    }
    match ConfigResourceType::from_id(resource_type) {
        Some(resource_type) => Ok(ConfigResource { resource_type, name: resource_name.into() }),
        None => Err(format!("Unknown resource type {resource_type}")),
    }
}

/// Checks that the resource may have its configuration changed like this, and exists.
pub(super) fn check(
    context: &Context<'_>,
    resource: &ConfigResource,
    changes: &BTreeMap<Arc<str>, Option<Arc<str>>>,
) -> Result<(), ApiError> {
    let stored = context.image.configs.get(resource);
    let mut all: ConfigMap = stored.clone();
    for (key, value) in changes {
        if context.image.features.elr_enabled() {
            check_min_isr(resource, key, value.as_deref())?;
        }
        let cordons = resource.resource_type == ConfigResourceType::Broker && &**key == "cordoned.log.dirs";
        if cordons && !context.image.cordons_log_dirs() {
            let message =
                format!("The {key} configuration value cannot be set because it requires metadata.version >= 4.3-IV0");
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        }
        match value {
            Some(value) if value.len() > MAX_VALUE_LENGTH => {
                let message = format!(
                    "The configuration value cannot be added because it exceeds the maximum value size of \
                     {MAX_VALUE_LENGTH} bytes."
                );
                return Err(ApiError::new(ResponseError::InvalidConfig, message));
            }
            Some(value) => {
                all.insert(Arc::clone(key), Arc::clone(value));
            }
            None => {
                all.remove(key);
            }
        }
    }
    let invalid = |message: &str| Err(ApiError::new(ResponseError::InvalidRequest, message));
    match resource.resource_type {
        ConfigResourceType::Topic => check_topic(context, &resource.name, &without_outdated(all, stored)),
        ConfigResourceType::Broker => check_broker(context, &resource.name),
        ConfigResourceType::Group if resource.name.is_empty() => invalid("Default group resources are not allowed."),
        ConfigResourceType::ClientMetrics if resource.name.is_empty() => invalid("Subscription name can't be empty"),
        ConfigResourceType::Group => group_config::validate(&all, stored, &context.layers())
            .map_err(|error| ApiError::new(ResponseError::InvalidConfig, error.to_string())),
        ConfigResourceType::ClientMetrics => match Subscription::parse(&all) {
            Ok(_) => Ok(()),
            Err(InvalidSubscription::Value(error)) => Err(ApiError::new(ResponseError::InvalidConfig, error.0)),
            Err(error) => invalid(&error.to_string()),
        },
        ConfigResourceType::BrokerLogger => invalid("Unexpected resource type BROKER_LOGGER"),
    }
}

/// Leaves out the stored entries that are unchanged and would be refused today. An adopted topic may have
/// vendor-specific keys, or values below the limits of Kafka 4.
fn without_outdated(all: ConfigMap, stored: &ConfigMap) -> ConfigMap {
    let is_outdated = |(key, value): &(Arc<str>, Arc<str>)| {
        stored.get(key) == Some(value)
            && topic_config::validate(&ConfigMap::unit(Arc::clone(key), Arc::clone(value))).is_err()
    };
    all.into_iter().filter(|entry| !is_outdated(entry)).collect()
}

fn check_topic(context: &Context<'_>, name: &str, all: &ConfigMap) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::new(ResponseError::InvalidRequest, "Default topic resources are not allowed."));
    }
    validate_topic_name(name)
        .map_err(|error| ApiError::new(ResponseError::InvalidTopicException, error.to_string()))?;
    check_topic_configs(context, name, all)?;
    if context.image.topics.by_name(name).is_none() {
        let message = format!("The topic '{name}' does not exist.");
        return Err(ApiError::new(ResponseError::UnknownTopicOrPartition, message));
    }
    Ok(())
}

/// Checks all keys that a new or an existing topic would have.
pub(super) fn check_topic_configs(context: &Context<'_>, name: &str, all: &ConfigMap) -> Result<(), ApiError> {
    let image = context.image;
    topic_config::validate(all)
        .and_then(|()| topic_config::validate_tiering(image.configs.topic(name), all, &context.layers()))
        .and_then(|()| topic_config::validate_schema_validation(image, name, is_internal(name), all))
        .map_err(|error| ApiError::new(ResponseError::InvalidConfig, error.to_string()))?;
    if is_internal(name) && all.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| is_true(value)) {
        return Err(ApiError::new(ResponseError::InvalidConfig, "Internal topics cannot use remote log storage."));
    }
    Ok(())
}

fn check_broker(context: &Context<'_>, name: &str) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ResponseError::InvalidRequest, message));
    if name.is_empty() {
        return Ok(());
    }
    let is_controller =
        |id| context.controllers.contains(&id) || context.controller_versions.iter().any(|other| other.node_id == id);
    match name.parse::<i32>() {
        Err(_) => invalid(format!("Node id must be an integer, but it is: {name}")),
        Ok(id) if context.image.brokers.get(id).is_none() && !is_controller(id) => {
            Err(ApiError::new(ResponseError::BrokerIdNotRegistered, format!("No node with id {id} found.")))
        }
        Ok(_) => Ok(()),
    }
}

/// With eligible leader replicas, only topics and the cluster default may set `min.insync.replicas` (KIP-966).
fn check_min_isr(resource: &ConfigResource, key: &str, value: Option<&str>) -> Result<(), ApiError> {
    if resource.resource_type != ConfigResourceType::Broker || key != MIN_INSYNC_REPLICAS {
        return Ok(());
    }
    let refuse = |message: &str| Err(ApiError::new(ResponseError::InvalidConfig, message));
    if !resource.name.is_empty() {
        refuse("Broker-level min.insync.replicas cannot be altered while ELR is enabled.")
    } else if value.is_none() {
        refuse("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
    } else {
        Ok(())
    }
}

/// The records of a checked change. A broker's key is written even if its value is unchanged: that makes brokers reload
/// the file that the key names, such as a keystore.
pub(super) fn records(
    context: &Context<'_>,
    resource: &ConfigResource,
    changes: BTreeMap<Arc<str>, Option<Arc<str>>>,
) -> Vec<Record> {
    let present = context.image.configs.get(resource);
    changes
        .into_iter()
        .filter(|(key, value)| {
            resource.resource_type == ConfigResourceType::Broker || present.get(key) != value.as_ref()
        })
        .map(|(name, value)| {
            Record::Config(ConfigRecord {
                resource_type: resource.resource_type.id(),
                resource_name: Arc::clone(&resource.name),
                name,
                value,
            })
        })
        .collect()
}

/// Clears the ELR where `min.insync.replicas` changes, because eligibility was decided under the old value.
pub(super) fn clear_elr(image: &MetadataImage, records: &mut Vec<Record>) {
    if !image.features.elr_enabled() {
        return;
    }
    let mut topics = BTreeSet::new();
    for record in records.iter() {
        if let Record::Config(config) = record
            && &*config.name == MIN_INSYNC_REPLICAS
        {
            match ConfigResourceType::from_id(config.resource_type) {
                Some(ConfigResourceType::Topic) => topics.insert(Arc::clone(&config.resource_name)),
                Some(ConfigResourceType::Broker) => topics.insert(Arc::from("")),
                _ => false,
            };
        }
    }
    let all = topics.contains("");
    let cleared = topics.into_iter().filter(|topic| !all || topic.is_empty());
    records.extend(cleared.map(|topic_name| Record::ClearElr(ClearElrRecord { topic_name })));
}
