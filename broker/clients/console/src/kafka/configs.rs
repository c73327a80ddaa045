//! Configs of topics, brokers and groups.

use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use milena_client::{Client, Error, To, check, text};

use crate::pool::Pool;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// The config source of a default value.
pub(crate) const DEFAULT_SOURCE: i8 = 5;

pub(crate) type Config = DescribeConfigsResourceResult;

/// A config resource.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    Topic(&'a str),
    Broker(i32),
}

impl Owner<'_> {
    /// The node to query, and the type and name of the resource.
    fn resource(self) -> (To, i8, String) {
        match self {
            Self::Topic(name) => (To::Any, TOPIC, name.to_owned()),
            Self::Broker(id) => (To::Node(id), BROKER, id.to_string()),
        }
    }
}

/// Returns all configs with their documentation. Configs that are set come first.
pub(crate) async fn describe(pool: &Pool, owner: Owner<'_>) -> Result<Vec<Config>, Error> {
    describe_resource(pool, owner.resource()).await
}

/// Returns the name of a share group's dead-letter topic, if it has one. The topic may not exist.
pub(crate) async fn dead_letter_topic(pool: &Pool, group: &str) -> Result<Option<String>, Error> {
    let configs = describe_resource(pool, (To::Any, GROUP, group.to_owned())).await?;
    let config = configs.iter().find(|config| *config.name == *"errors.deadletterqueue.topic.name");
    let name = config.and_then(|config| config.value.as_deref()).map(str::trim);
    Ok(name.filter(|name| !name.is_empty()).map(str::to_owned))
}

async fn describe_resource(pool: &Pool, (to, kind, name): (To, i8, String)) -> Result<Vec<Config>, Error> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(&name))
        .with_configuration_keys(None);
    let request = |version| {
        DescribeConfigsRequest::default()
            .with_resources(vec![resource.clone()])
            .with_include_documentation(version >= 3)
    };
    let response = pool.read(async |client| client.call(to, request).await).await?;

    let mut configs = Vec::new();
    for result in response.results {
        check(result.error_code, result.error_message.as_ref())?;
        configs.extend(result.configs);
    }
    configs.sort_by_key(|config| (config.config_source, config.name.clone()));
    Ok(configs)
}

/// Sets a config, or removes it.
pub(crate) async fn alter(client: &mut Client, owner: Owner<'_>, key: &str, value: Option<&str>) -> Result<(), Error> {
    let (to, kind, name) = owner.resource();
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(&name))
        .with_configs(vec![config]);
    let response =
        client.call(to, |_| IncrementalAlterConfigsRequest::default().with_resources(vec![resource])).await?;
    response.responses.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}
