//! Configs of topics, brokers and groups.

use milena_client::{
    Client, Error,
    configs::{self, Config, Detail, Resource, ResourceType},
};

use crate::pool::Pool;

/// The config source of a default value.
pub(crate) const DEFAULT_SOURCE: i8 = 5;

/// A config resource.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    Topic(&'a str),
    Broker(i32),
}

impl Owner<'_> {
    fn resource(self) -> Resource {
        match self {
            Self::Topic(name) => Resource::topic(name),
            Self::Broker(id) => Resource::broker(id),
        }
    }
}

/// Returns all configs with their documentation. Configs that are set come first.
pub(crate) async fn describe(pool: &Pool, owner: Owner<'_>) -> Result<Vec<Config>, Error> {
    describe_resource(pool, owner.resource()).await
}

/// Returns the name of a share group's dead-letter topic, if it has one. The topic may not exist.
pub(crate) async fn dead_letter_topic(pool: &Pool, group: &str) -> Result<Option<String>, Error> {
    let configs = describe_resource(pool, Resource { kind: ResourceType::Group, name: group.to_owned() }).await?;
    let config = configs.iter().find(|config| *config.name == *"errors.deadletterqueue.topic.name");
    let name = config.and_then(|config| config.value.as_deref()).map(str::trim);
    Ok(name.filter(|name| !name.is_empty()).map(str::to_owned))
}

async fn describe_resource(pool: &Pool, resource: Resource) -> Result<Vec<Config>, Error> {
    let mut configs =
        pool.read(async |client| configs::describe(client, &resource, Detail::WithDocumentation).await).await??;
    configs.sort_by_key(|config| (config.config_source, config.name.clone()));
    Ok(configs)
}

/// Sets a config, or removes it.
pub(crate) async fn alter(client: &mut Client, owner: Owner<'_>, key: &str, value: Option<&str>) -> Result<(), Error> {
    configs::try_to_alter(client, &owner.resource(), &[(key, value)]).await?
}
