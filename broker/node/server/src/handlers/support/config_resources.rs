//! The resources of requests that describe or change configurations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kafka_protocol::ResponseError;
use milena_config::{BrokerScope, InvalidAlteration};
use milena_metadata::decide::{check_resource_shape, repeated_resources};

use super::errors::denial_message;
use super::permission::{OnCluster, OnGroup, OnTopic};
use crate::handlers::context::{Context, EndpointType};

/// `ConfigResource.Type.TOPIC`
pub(crate) const TOPIC: i8 = 2;
/// `ConfigResource.Type.BROKER`
pub(crate) const BROKER: i8 = 4;
/// `ConfigResource.Type.BROKER_LOGGER`
pub(crate) const BROKER_LOGGER: i8 = 8;
/// `ConfigResource.Type.GROUP`
pub(crate) const GROUP: i8 = 32;

/// The permissions to describe, or to alter, each type of resource.
#[derive(Clone, Copy)]
pub(crate) struct OnConfigs {
    pub(crate) topic: OnTopic,
    pub(crate) group: OnGroup,
    /// For brokers, loggers and client metrics.
    pub(crate) cluster: OnCluster,
}

impl OnConfigs {
    /// Checks the permission for a resource.
    pub(crate) fn check(
        self,
        context: &Context<'_>,
        resource_type: i8,
        name: &str,
    ) -> Result<(), (ResponseError, String)> {
        let allowed = match resource_type {
            TOPIC => self.topic.check(context, name),
            GROUP => self.group.check(context, name),
            _ => self.cluster.check(context),
        };
        allowed.map_err(|error| (error, denial_message(error).to_owned()))
    }
}

/// The checks for repeated resources, repeated keys and null values. Kafka's controller leaves them to the broker.
pub(crate) struct ShapeChecks<'a>(BTreeSet<(i8, &'a str)>);

impl<'a> ShapeChecks<'a> {
    pub(crate) fn of(resources: &'a [(i8, String)]) -> Self {
        Self(repeated_resources(resources.iter().map(|(resource_type, name)| (*resource_type, name.as_str()))))
    }

    /// `keys` are (name, whether its value is a null that is not allowed).
    pub(crate) fn check(
        &self,
        resource_type: i8,
        name: &str,
        keys: &[(&str, bool)],
    ) -> Result<(), (ResponseError, String)> {
        let checked = check_resource_shape(resource_type, name, self.0.contains(&(resource_type, name)), keys);
        checked.map(drop).map_err(|message| (ResponseError::InvalidRequest, message))
    }
}

/// The broker configuration that a resource name stands for: an empty name is the cluster's default.
///
/// # Errors
/// `InvalidRequest` if the name is no node id. A broker's listener takes only the id of this broker.
pub(crate) fn altered_broker(context: &Context<'_>, name: &str) -> Result<BrokerScope, (ResponseError, String)> {
    if context.connection.endpoint_type == EndpointType::Broker {
        return this_node(context, name);
    }
    let refusal = match name.parse() {
        _ if name.is_empty() => return Ok(BrokerScope::AtController(None)),
        Ok(id @ 0..) => return Ok(BrokerScope::AtController(Some(id))),
        Ok(_) => "Invalid negative broker ID.",
        Err(_) => "Unable to parse broker name as a base 10 number.",
    };
    Err((ResponseError::InvalidRequest, refusal.to_owned()))
}

/// Checks that a resource name is empty or the id of this node.
pub(crate) fn this_node(context: &Context<'_>, name: &str) -> Result<BrokerScope, (ResponseError, String)> {
    if name.is_empty() {
        return Ok(BrokerScope::ClusterDefault);
    }
    let expected = context.node.id;
    let id: i32 = name
        .parse()
        .map_err(|_| (ResponseError::InvalidRequest, format!("Node id must be an integer, but it is: {name}")))?;
    if id == expected {
        return Ok(BrokerScope::ThisBroker);
    }
    Err((ResponseError::InvalidRequest, format!("Unexpected broker id, expected {expected}, but received {id}")))
}

/// Validates broker configs off the runtime's threads, because the volume of a keystore or another file may hang.
pub(crate) fn validate_with_files(
    context: &Context<'_>,
    validate: impl FnOnce() -> Result<(), InvalidAlteration>,
) -> Result<(), (ResponseError, String)> {
    let Ok(thread) = context.node.config_validations.try_acquire() else {
        let message = "Too many changes of broker configs are being validated. Check the volumes of the keystores.";
        return Err((ResponseError::RequestTimedOut, message.to_owned()));
    };
    milena_replica::env::blocking(thread, validate).map_err(error_of_alteration)
}

/// The error code and the message for a config that is refused.
pub(crate) fn error_of_alteration(error: InvalidAlteration) -> (ResponseError, String) {
    match error {
        InvalidAlteration::InvalidRequest(message) => (ResponseError::InvalidRequest, message),
        InvalidAlteration::InvalidConfig(message) => (ResponseError::InvalidConfig, message),
    }
}

/// Sorts the results into the order of the request's resources. A resource may be named more than once.
pub(crate) fn in_order<K: Ord, R>(order: &[K], results: Vec<(K, R)>) -> Vec<R> {
    let mut by_key: BTreeMap<K, VecDeque<R>> = BTreeMap::new();
    for (key, result) in results {
        by_key.entry(key).or_default().push_back(result);
    }
    order.iter().filter_map(|key| by_key.get_mut(key)?.pop_front()).collect()
}
