//! Compares the configuration of a broker that is about to join with that of a running Kafka broker.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;
use milena_config::{ServerConfig, describe_broker};
use milena_controller::adoption::Error;
use milena_metadata::image::BrokerRegistration;
use milena_metadata::{ConfigResourceType, MetadataImage};
use milena_net::kafka::Connection;
use milena_protocol::errors;

use crate::startup::security;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The `config_source` of a default value.
const DEFAULT: i8 = 5;
/// The keys that differ from broker to broker, and are not compared.
const PER_NODE_KEYS: &str = "node.id broker.id broker.rack process.roles listeners advertised.listeners log.dir log.dirs \
                           metadata.log.dir cordoned.log.dirs";

/// Returns a line for each key whose value differs from Kafka's, or one line that explains why the values cannot be
/// compared.
pub(super) async fn from_kafka(config: &ServerConfig, image: &MetadataImage) -> Vec<String> {
    let of_kafka = || image.brokers.alive().filter(|broker| image.runs_kafka(broker.id));
    let Some(broker) = of_kafka().find(|broker| broker.id == config.node_id).or_else(|| of_kafka().next()) else {
        return vec!["The configuration was not compared with Kafka's, because no Kafka broker is running".to_owned()];
    };
    let theirs = match describe(config, broker).await {
        Ok(theirs) => theirs,
        Err(error) => {
            return vec![format!(
                "The configuration was not compared with that of Kafka's broker {}: {error}",
                broker.id
            )];
        }
    };

    let ours = describe_broker(image, config.node_id, &config.static_config);
    let ours: BTreeMap<_, _> =
        ours.iter().filter(|it| !it.sensitive).map(|it| (&*it.name, it.value.as_deref())).collect();
    let (mut lines, mut hidden) = (Vec::new(), Vec::new());
    for entry in theirs.iter().filter(|entry| !PER_NODE_KEYS.split(' ').any(|key| key == &*entry.name)) {
        let (key, there) = (&*entry.name, entry.value.as_deref().unwrap_or_default());
        match ours.get(key).map(|value| value.unwrap_or_default()) {
            _ if entry.is_sensitive => hidden.extend((entry.config_source != DEFAULT).then_some(key)),
            Some(here) if here != there => {
                let is_default = entry.config_source == DEFAULT && !config.static_config.contains_key(key);
                let what = if is_default { "The default of " } else { "" };
                lines.push(format!("{what}{key} is {here:?} here, but {there:?} on Kafka's broker {}", broker.id));
            }
            _ => {}
        }
    }
    lines.sort_unstable();
    if !hidden.is_empty() {
        hidden.sort_unstable();
        lines.push(format!("Kafka hides the values of these keys, so compare them yourself: {}", hidden.join(", ")));
    }
    lines
}

async fn describe(
    config: &ServerConfig,
    broker: &BrokerRegistration,
) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
    let listener = &config.inter_broker_listener_name;
    let at = broker.end_point(listener).ok_or_else(|| format!("it has no listener {listener}"))?;
    let connector = security::to_brokers(config)?;
    let stream = tokio::time::timeout(TIMEOUT, connector.open(&at.host, at.port)).await??;
    let mut connection = Connection::start(stream, &config.node_id.to_string(), TIMEOUT).await?;

    let resource = DescribeConfigsResource::default()
        .with_resource_type(ConfigResourceType::Broker.id())
        .with_resource_name(StrBytes::from_string(broker.id.to_string()))
        .with_configuration_keys(None);
    let mut response =
        connection.call(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4, TIMEOUT).await?;
    let result = response.results.pop().ok_or("its response is empty")?;
    if result.error_code == 0 { Ok(result.configs) } else { Err(errors::name(result.error_code).into()) }
}
