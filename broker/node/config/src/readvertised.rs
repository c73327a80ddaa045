//! `advertised.listeners` as a dynamic config of one broker.
//!
//! Kafka 4 refuses this dynamic config, but Kafka with ZooKeeper accepted it, and Testcontainers sets it once it knows
//! the published port. Milena accepts it if the configuration names ZooKeeper. It changes only the addresses for
//! clients. Brokers keep using the addresses that they have registered.

use milena_metadata::MetadataImage;

use super::{Endpoint, ServerConfig, listeners::parse_listener, values::split_list};

pub(super) const KEY: &str = "advertised.listeners";

/// Whether this broker accepts the value. It must name only listeners that the broker has, each with a host and a port.
pub(super) fn is_taken(config: &ServerConfig, value: &str) -> bool {
    let is_usable = |(name, endpoint): (String, Endpoint)| {
        config.listeners.iter().any(|listener| listener.name == name) && !endpoint.host.is_empty() && endpoint.port != 0
    };
    is_dynamic(config) && split_list(value).iter().all(|text| parse_listener(text).is_some_and(is_usable))
}

/// The listeners that a broker advertises by a dynamic config.
pub fn all<'a>(config: &ServerConfig, image: &'a MetadataImage, broker_id: i32) -> Option<&'a str> {
    image.configs.broker(broker_id).get(KEY).filter(|_| is_dynamic(config)).map(|value| &**value)
}

/// The address of one listener among [`all`].
pub fn endpoint(all: &str, listener: &str) -> Option<Endpoint> {
    all.split(',').filter_map(parse_listener).find(|(name, _)| name == listener).map(|(_, endpoint)| endpoint)
}

fn is_dynamic(config: &ServerConfig) -> bool {
    config.static_config.contains_key("zookeeper.connect")
}
