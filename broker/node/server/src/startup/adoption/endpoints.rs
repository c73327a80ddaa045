//! The addresses that a broker registers when it replaces a Kafka broker.

use std::net::IpAddr;

use milena_adoption::{Blocker, Findings};
use milena_config::{Advertised, Endpoint, ServerConfig};
use milena_metadata::MetadataImage;
use milena_system::host_names::name_of;

use crate::startup::registration::host_name;

/// Lets each listener without an advertised host advertise the machine's canonical name, as Kafka's does.
pub(in crate::startup) fn advertise_as_kafka(config: &mut ServerConfig) {
    let mut canonical = None;
    for listener in config.listeners.iter_mut().filter(|it| it.advertised == Advertised::AsReached) {
        let host = canonical.get_or_insert_with(|| canonical_name(&host_name(), addresses_of, name_of)).clone();
        let advertised = config.static_config.get("advertised.listeners").map_or("", String::as_str);
        let stated = entries(advertised).find(|(name, ..)| name.eq_ignore_ascii_case(&listener.name));
        let port = stated.and_then(|(.., port)| port.parse().ok()).unwrap_or(listener.port);
        listener.advertised = Advertised::Endpoint(Endpoint { host, port });
    }
}

fn addresses_of(host: &str) -> Vec<IpAddr> {
    milena_net::hosts::addresses_of(host).unwrap_or_default()
}

/// As Java's `getCanonicalHostName`: the name of the host's first address if that name leads back to it, or else the address.
fn canonical_name(
    host: &str,
    addresses_of: impl Fn(&str) -> Vec<IpAddr>,
    name_of: impl Fn(IpAddr) -> Option<String>,
) -> String {
    let Some(&address) = addresses_of(host).first() else { return host.to_owned() };
    name_of(address).filter(|name| addresses_of(name).contains(&address)).unwrap_or_else(|| address.to_string())
}

/// Compares the addresses that this broker would register with those that a Kafka has registered under its id.
///
/// If that Kafka broker has stopped, an address from the configuration file causes only a warning, because a restarted
/// Kafka would register it too.
pub(super) fn compare(config: &ServerConfig, image: &MetadataImage, is_kafka_running: bool) -> Findings {
    let mut findings = Findings::default();
    let Some(broker) = image.brokers.get(config.node_id) else { return findings };
    for listener in &config.listeners {
        let (Advertised::Endpoint(ours), Some(theirs)) = (&listener.advertised, broker.end_point(&listener.name))
        else {
            continue;
        };
        if ours.host.eq_ignore_ascii_case(&theirs.host) && [0, theirs.port].contains(&ours.port) {
            continue;
        }

        let difference = Blocker::new(
            format!(
                "Kafka has registered the listener {} at {}:{}, but Milena would register {}:{}",
                listener.name, theirs.host, theirs.port, ours.host, ours.port
            ),
            "Set advertised.listeners to the address that clients and the other brokers must use",
        );
        if is_kafka_running || !names_host(config, &ours.host) {
            findings.refusals.push(difference);
        } else {
            findings.warnings.push(difference.to_string());
        }
    }
    findings
}

fn names_host(config: &ServerConfig, host: &str) -> bool {
    let values = ["advertised.listeners", "listeners"].into_iter().filter_map(|key| config.static_config.get(key));
    values.flat_map(|value| entries(value)).any(|(_, stated, _)| stated == host)
}

/// The name, host and port of each listener, as the file states them.
fn entries(listeners: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    listeners.split(',').filter_map(|listener| {
        let (name, address) = listener.trim().split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        Some((name, host.trim_matches(['[', ']']), port))
    })
}

/// Warnings for a migration after which the other brokers would know this one by another name.
pub(super) fn renamed_by_adoption(config: &ServerConfig, image: &MetadataImage) -> Vec<String> {
    let Some(broker) = image.brokers.get(config.node_id).filter(|_| image.brokers.iter().count() > 1) else {
        return Vec::new();
    };
    let ours = host_name();
    let unadvertised = config.listeners.iter().filter(|it| it.advertised == Advertised::AsReached);
    let renamed = unadvertised.filter_map(|it| broker.end_point(&it.name).map(|theirs| (&it.name, &theirs.host)));
    renamed
        .filter(|(_, theirs)| !theirs.eq_ignore_ascii_case(&ours))
        .map(|(name, theirs)| {
            format!(
                "The listener {name} is registered with the host {theirs}, but Milena will register {ours}. To keep \
                 the name, set advertised.listeners"
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_name_must_lead_back_to_the_machines_address() {
        let own = IpAddr::from([10, 0, 0, 2]);
        let addresses_of = |host: &str| Vec::from_iter(host.starts_with("kafka2").then_some(own));
        let canonical = |host, name: Option<&str>| canonical_name(host, addresses_of, |_| name.map(str::to_owned));

        assert_eq!(canonical("kafka2", Some("kafka2.corp.example")), "kafka2.corp.example");
        assert_eq!(canonical("kafka2", Some("other.example")), "10.0.0.2");
        assert_eq!(canonical("kafka2", None), "10.0.0.2");
        assert_eq!(canonical("unknown", None), "unknown");
    }
}
