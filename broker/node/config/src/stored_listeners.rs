//! Compares the listeners of the file with the dynamic configs `listeners` and `listener.security.protocol.map`.
//!
//! Kafka applies these configs over its file, and this broker binds only the listeners of its file. An operator who has closed
//! a port with `kafka-configs.sh` must not find it open again.

use milena_metadata::MetadataImage;

use super::listeners::{is_wildcard, parse_listener};
use super::values::split_list;
use super::{Bind, Endpoint, Listener, SecurityProtocol, ServerConfig};

const LISTENERS: &str = "listeners";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// The advice that follows a refusal.
pub const REMEDY: &str = "Copy the dynamic value into the configuration file, and adapt advertised.listeners to it. To \
     change the listeners afterwards, first delete the dynamic config with kafka-configs.sh";

/// Describes a listener in the configuration file that Kafka would not open, or would open with another address or
/// protocol.
pub fn opened(config: &ServerConfig, image: &MetadataImage) -> Option<String> {
    let stored = image.configs.broker(config.node_id);
    for key in [LISTENERS, PROTOCOL_MAP] {
        let describes = if key == LISTENERS { is_address } else { is_protocol };
        let Some(value) = stored.get(key) else { continue };
        let is_missing = |listener: &&Listener| !split_list(value).iter().any(|entry| describes(listener, entry));
        if let Some(Listener { name, .. }) = config.listeners.iter().find(is_missing) {
            return Some(format!(
                "The dynamic config {key} is {value}, which differs from the listener {name} in the configuration file"
            ));
        }
    }
    None
}

/// Describes a listener that only the dynamic configs have. Milena does not open it, so its clients cannot connect.
pub fn closed(config: &ServerConfig, image: &MetadataImage) -> Option<String> {
    let stored = split_list(image.configs.broker(config.node_id).get(LISTENERS)?);
    let is_open = |name: &str| config.listeners.iter().chain(&config.controller_listeners).any(|it| it.name == name);
    let entry = stored.iter().find(|entry| parse_listener(entry).is_some_and(|(name, _)| !is_open(&name)))?;
    Some(format!(
        "The dynamic config {LISTENERS} contains {entry}, but Milena opens only the listeners in the configuration file"
    ))
}

/// Whether `name://host:port` names this listener, on the same interfaces or on more.
fn is_address(listener: &Listener, entry: &str) -> bool {
    parse_listener(entry).is_some_and(|(name, Endpoint { host, port })| {
        let is_host = match &listener.bind {
            Bind::Loopback => true,
            Bind::Wildcard => false,
            Bind::Host(bound) => bound.eq_ignore_ascii_case(&host),
        };
        name == listener.name && port == listener.port && (is_host || is_wildcard(&host))
    })
}

/// Whether `name:protocol` gives this listener its protocol.
fn is_protocol(listener: &Listener, entry: &str) -> bool {
    entry.rsplit_once(':').is_some_and(|(name, protocol)| {
        name.trim().eq_ignore_ascii_case(&listener.name)
            && SecurityProtocol::parse(protocol.trim()) == Some(listener.protocol)
    })
}

#[cfg(test)]
mod tests {
    use milena_metadata::{ConfigResourceType, Record, record::ConfigRecord};

    use super::*;

    /// Returns whether `server.properties` has a listener that this dynamic config lacks, and whether the reverse holds.
    fn verdict(key: &str, value: &str) -> (bool, bool) {
        let file = [(LISTENERS, "A://:9092"), (PROTOCOL_MAP, "A:PLAINTEXT"), ("inter.broker.listener.name", "A")];
        let config = ServerConfig::from_properties(file).unwrap();
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Broker.id(),
            resource_name: config.node_id.to_string().into(),
            name: key.into(),
            value: Some(value.into()),
        };
        let image = MetadataImage::from_records(&[Record::Config(record)], 1, 1);
        (opened(&config, &image).is_some(), closed(&config, &image).is_some())
    }

    #[test]
    fn a_listener_that_kafka_had_closed_is_refused() {
        assert_eq!(verdict(LISTENERS, "B://:9093"), (true, true));
        assert_eq!(verdict(LISTENERS, "A://:9093"), (true, false));
        assert_eq!(verdict(LISTENERS, "A://127.0.0.1:9092"), (true, false));
        assert_eq!(verdict(PROTOCOL_MAP, "A:SASL_SSL"), (true, false));
    }

    #[test]
    fn the_same_listener_in_other_words_is_accepted() {
        assert_eq!(verdict(LISTENERS, " a://0.0.0.0:9092 "), (false, false));
        assert_eq!(verdict(PROTOCOL_MAP, "B:SSL, a:plaintext"), (false, false));
        assert_eq!(verdict(LISTENERS, "A://:9092,B://:9093"), (false, true));
    }
}
