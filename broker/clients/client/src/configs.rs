//! Describes and changes the configs of topics, brokers, groups and other resources.

use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    describe_configs_request::DescribeConfigsResource,
    describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult},
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
pub use milena_metadata::ConfigResourceType as ResourceType;

use crate::client::{Client, Error, Outcome, To, check, text};

/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// The first version of DescribeConfigs with documentation.
const DOCUMENTATION_VERSION: i16 = 3;

/// One key with its value and its source.
pub type Config = DescribeConfigsResourceResult;

/// Something that has configs.
#[derive(Debug, Clone)]
pub struct Resource {
    pub kind: ResourceType,
    pub name: String,
}

impl Resource {
    pub fn topic(name: &str) -> Self {
        Self { kind: ResourceType::Topic, name: name.to_owned() }
    }

    /// The broker must be running.
    pub fn broker(id: i32) -> Self {
        Self { kind: ResourceType::Broker, name: id.to_string() }
    }

    /// A request about a broker goes to that broker, unless the client is connected to controllers.
    fn node(&self, client: &Client) -> To {
        match (client.any_active(), self.kind, self.name.parse()) {
            (To::Any, ResourceType::Broker | ResourceType::BrokerLogger, Ok(id)) => To::Node(id),
            (to, ..) => to,
        }
    }
}

/// What a description contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail<'a> {
    Keys(&'a [&'a str]),
    All,
    WithSynonyms,
    WithDocumentation,
}

/// The configs of one resource, or the reason why the broker refuses them.
pub async fn describe(
    client: &mut Client,
    resource: &Resource,
    detail: Detail<'_>,
) -> Result<Outcome<Vec<Config>>, Error> {
    let result = describe_each(client, resource.node(client), resource.kind, [&resource.name], detail).await?.pop();
    Ok(result.map_or(Ok(Vec::new()), |it| check(it.error_code, it.error_message.as_ref()).map(|()| it.configs)))
}

/// Describes topics in one request. Each result has its own error code.
pub async fn describe_topics(
    client: &mut Client,
    names: impl IntoIterator<Item = impl AsRef<str>>,
    detail: Detail<'_>,
) -> Result<Vec<DescribeConfigsResult>, Error> {
    describe_each(client, To::Any, ResourceType::Topic, names, detail).await
}

/// Like [`describe_topics`], for any node and any kind of resource.
pub async fn describe_each(
    client: &mut Client,
    to: To,
    kind: ResourceType,
    names: impl IntoIterator<Item = impl AsRef<str>>,
    detail: Detail<'_>,
) -> Result<Vec<DescribeConfigsResult>, Error> {
    let keys: Option<Vec<_>> = match detail {
        Detail::Keys(keys) => Some(keys.iter().copied().map(text).collect()),
        _ => None,
    };
    let resources = names.into_iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(kind.id())
            .with_resource_name(text(name.as_ref()))
            .with_configuration_keys(keys.clone())
    });
    let request = |version| {
        DescribeConfigsRequest::default()
            .with_resources(resources.collect())
            .with_include_synonyms(detail == Detail::WithSynonyms)
            .with_include_documentation(detail == Detail::WithDocumentation && version >= DOCUMENTATION_VERSION)
    };
    Ok(client.call(to, request).await?.results)
}

/// The names of all resources of a kind.
pub async fn list(client: &mut Client, kind: ResourceType) -> Result<Vec<String>, Error> {
    let request = |version| {
        // Version 0 knows only client metrics.
        let kinds = if version == 0 { Vec::new() } else { vec![kind.id()] };
        ListConfigResourcesRequest::default().with_resource_types(kinds)
    };
    let response = client.call(To::Any, request).await?;
    check(response.error_code, None)?;
    Ok(response.config_resources.iter().map(|resource| resource.resource_name.to_string()).collect())
}

/// Sets keys, and deletes those without a value. Retries as [`Error::unless_moved`] describes.
pub async fn alter(client: &mut Client, resource: &Resource, changes: &[(&str, Option<&str>)]) -> Result<(), Error> {
    let attempt = async |client: &mut Client| {
        try_to_alter(client, resource, changes).await.flatten().map_err(Error::unless_moved)
    };
    client.operation("incrementalAlterConfigs", attempt).await
}

/// One attempt of [`alter`].
pub async fn try_to_alter(
    client: &mut Client,
    resource: &Resource,
    changes: &[(&str, Option<&str>)],
) -> Result<Outcome, Error> {
    let configs = changes.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.map(text))
    });
    let altered = AlterConfigsResource::default()
        .with_resource_type(resource.kind.id())
        .with_resource_name(text(&resource.name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![altered]);
    let results = client.call(resource.node(client), |_| request).await?.responses;
    Ok(results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref())))
}
