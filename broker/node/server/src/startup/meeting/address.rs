//! The controller listener of a node whose configuration has none, and the address that the node publishes for it.
//!
//! The listener is a copy of the inter-broker listener on another port. It has the same interfaces, protocol and name,
//! and therefore the same certificates and users.

use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use milena_config::sasl::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use milena_config::{Advertised, Bind, Endpoint, Listener, SecurityProtocol, ServerConfig};
use milena_net::hosts::addresses_of;
use milena_net::listener::{Listener as Socket, ListenerError, SocketOptions};
use milena_net::route::source_address;
use milena_zookeeper::Address;

use super::LOG;
use super::note::{Note, PortSecurity};
use crate::startup::registration::host_name;
use crate::startup::{StartError, hosts};

/// Above the ports that Linux gives to outgoing connections, so that the port is still free at the next start.
const PORTS: RangeInclusive<u16> = 61_000..=65_535;
const BIND_ATTEMPTS: usize = 100;
const KRAFT_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The local address that this machine uses to reach `host`. IPv4 is preferred, because a listener may not serve IPv6.
pub(super) fn own_ip_towards(host: &str) -> io::Result<IpAddr> {
    let sources = addresses_of(host)?.into_iter().filter_map(|ip| source_address(ip).ok());
    sources.min_by_key(IpAddr::is_ipv6).ok_or_else(|| io::Error::other(format!("there is no route to {host}")))
}

/// Completes the first controller listener in `config`, or adds one. Returns its address, and sockets that reserve a free port until the
/// controller binds it.
pub(super) fn configure_controller_listener(
    config: &mut ServerConfig,
    note: &mut Note,
) -> Result<(Address, Vec<Socket>), StartError> {
    // A recreated container has another address in the network of its old one.
    note.own_ip = source_address(note.own_ip).unwrap_or(note.own_ip);
    let name = broker_host(config);
    if config.controller_listeners.is_empty() {
        add_controller_listener(config);
    }
    let listener = &mut config.controller_listeners[0];
    let mut reserved = Vec::new();
    if listener.port == 0 {
        reserved = reserve_port(&listener.bind, note.port)?;
        listener.port = reserved.first().map_or(0, |socket| socket.address().port());
        if let Some(old) = note.port.replace(listener.port).filter(|old| *old != listener.port) {
            tracing::warn!(
                target: LOG,
                "The controller's port {old} is in use, so the controller listens on port {}. The other nodes need \
                 ZooKeeper to find the new port",
                listener.port
            );
        }
    }
    let (host, port) = match listener.advertised.clone() {
        Advertised::Endpoint(Endpoint { host, port }) => (host, if port == 0 { listener.port } else { port }),
        Advertised::AsReached => {
            let resolve = |name: &str| addresses_of(name).unwrap_or_default();
            (published_host(listener, name, note.own_ip, resolve), listener.port)
        }
    };
    listener.advertised = Advertised::Endpoint(Endpoint { host: host.clone(), port });
    Ok((Address { host, port }, reserved))
}

/// The lines to add to this node's configuration file to form a cluster without ZooKeeper.
pub(super) fn lines_to_add(config: &ServerConfig) -> String {
    let (listener, host) = (inter_broker_listener(config), broker_host(config));
    // Brokers on one host differ in their ports, and so must their controllers.
    let port = listener.port.checked_add(10_000).unwrap_or(9093);
    let listeners = config.static_config.get("listeners").map_or("PLAINTEXT://:9092", |listeners| listeners.trim());
    let bound = Address { host: hosts(&listener.bind)[0].to_owned(), port };
    let lines = format!(
        r#""controller.quorum.voters={}@{},<id@host:port of each other node>" and "listeners={listeners},CONTROLLER://{bound}""#,
        config.node_id,
        Address { host, port }
    );
    let is_plain = config.listeners.iter().all(|listener| listener.protocol == SecurityProtocol::Plaintext);
    if is_plain && !config.static_config.contains_key("listener.security.protocol.map") {
        return lines;
    }
    let protocols: Vec<String> = config.listeners.iter().map(|it| format!("{}:{}", it.name, it.protocol)).collect();
    format!(r#"{lines} and "listener.security.protocol.map={},CONTROLLER:{}""#, protocols.join(","), listener.protocol)
}

/// The security of the controller listener, which `config` must have.
pub(super) fn port_security(config: &ServerConfig) -> PortSecurity {
    let protocol = config.controller_listeners[0].protocol;
    let mechanism = config.static_config.get(CONTROLLER_MECHANISM).filter(|_| protocol.uses_sasl()).cloned();
    PortSecurity { protocol: protocol.to_string(), mechanism }
}

/// Returns a warning if a new inter-broker protocol would also change the protocol of the controller listener. The
/// warning lists the lines that keep the old protocol.
pub(super) fn changed_security(config: &ServerConfig, note: &Note) -> Option<String> {
    let has_others = note.roster.as_ref()?.others(config.node_id).next().is_some();
    let (port, old) =
        note.port.zip(note.security.as_ref()).filter(|_| has_others && config.controller_listeners.is_empty())?;
    let mut with_controller_listener = config.clone();
    add_controller_listener(&mut with_controller_listener);
    let new = port_security(&with_controller_listener);
    if new == *old {
        return None;
    }

    let listeners = config.static_config.get("listeners").map_or("PLAINTEXT://:9092", |listeners| listeners.trim());
    let bound = Address { host: hosts(&inter_broker_listener(config).bind)[0].to_owned(), port };
    let protocols: Vec<String> = config.listeners.iter().map(|it| format!("{}:{}", it.name, it.protocol)).collect();
    let mut lines = vec![
        format!("listeners={listeners},CONTROLLER://{bound}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("listener.security.protocol.map={},CONTROLLER:{}", protocols.join(","), old.protocol),
    ];
    lines.extend(old.mechanism.iter().map(|mechanism| format!("{CONTROLLER_MECHANISM}={mechanism}")));
    let [old, new] =
        [old, &new].map(|it| it.mechanism.iter().fold(it.protocol.clone(), |name, by| format!("{name} with {by}")));
    Some(format!(
        "The security protocol of the controller's port changes from {old} to {new}, to match the inter-broker \
         listener. This node cannot reach nodes that still use the old protocol, so all nodes must be stopped and \
         changed together. For a rolling restart, keep the old protocol: set \"{}\". See docs/zookeeper.md",
        lines.join("\" and \"")
    ))
}

/// The name of a controller listener for Kafka, which does not allow the name of a broker listener for it.
pub(in crate::startup) fn name_for_kafka<'a>(config: &ServerConfig, name: &'a str) -> &'a str {
    if config.listeners.iter().any(|listener| listener.name == name) { "CONTROLLER" } else { name }
}

/// The lines that Kafka in KRaft mode needs in this node's configuration file. The controller keeps its address.
pub(in crate::startup) fn lines_for_kafka<'a>(
    config: &ServerConfig,
    voters: impl Iterator<Item = &'a milena_controller::Endpoint>,
) -> Vec<String> {
    let Some(controller) = config.controller_listeners.first() else { return Vec::new() };
    let name = name_for_kafka(config, &controller.name);
    let of_clients = config.listeners.iter().map(|listener| (&*listener.name, listener));
    let all: Vec<(&str, &Listener)> = of_clients.chain([(name, controller)]).collect();
    let list = |entry: &dyn Fn(&str, &Listener) -> String| {
        all.iter().map(|(name, listener)| entry(name, listener)).collect::<Vec<_>>().join(",")
    };
    let advertised = |listener: &Listener| match &listener.advertised {
        Advertised::Endpoint(Endpoint { host, port }) => Address { host: host.clone(), port: *port },
        Advertised::AsReached => Address { host: host_name(), port: listener.port },
    };
    let bound = |listener: &Listener| Address { host: hosts(&listener.bind)[0].to_owned(), port: listener.port };
    let mut servers: Vec<String> =
        voters.map(|it| Address { host: it.host.clone(), port: it.port }.to_string()).collect();
    if servers.is_empty() {
        servers.push("<as on the other nodes>".to_owned());
    }

    let mut lines = vec![
        format!("node.id={}", config.node_id),
        "process.roles=broker,controller".to_owned(),
        format!("listeners={}", list(&|name, listener| format!("{name}://{}", bound(listener)))),
        format!("advertised.listeners={}", list(&|name, listener| format!("{name}://{}", advertised(listener)))),
        format!("listener.security.protocol.map={}", list(&|name, listener| format!("{name}:{}", listener.protocol))),
        format!("controller.listener.names={name}"),
        format!("controller.quorum.bootstrap.servers={}", servers.join(",")),
    ];
    let mechanism = config.static_config.get(CONTROLLER_MECHANISM).filter(|_| controller.protocol.uses_sasl());
    lines.extend(mechanism.map(|mechanism| format!("{CONTROLLER_MECHANISM}={mechanism}")));
    // The controller listener has used the keys of the inter-broker listener. Their values may be secret, so they are
    // not shown.
    let prefix = format!("listener.name.{}.", controller.name.to_lowercase());
    let borrowed =
        config.static_config.keys().filter_map(|key| key.strip_prefix(&prefix)).filter(|_| name != controller.name);
    lines.extend(borrowed.map(|key| format!("listener.name.{}.{key}=<as {prefix}{key}>", name.to_lowercase())));
    lines.extend(config.authorizer.as_ref().map(|_| format!("authorizer.class.name={KRAFT_AUTHORIZER}")));
    lines
}

fn inter_broker_listener(config: &ServerConfig) -> &Listener {
    let found = config.listeners.iter().find(|listener| listener.name == config.inter_broker_listener_name);
    found.expect("a broker's configuration is refused without it")
}

/// The host by which other brokers know this one.
fn broker_host(config: &ServerConfig) -> String {
    match &inter_broker_listener(config).advertised {
        Advertised::Endpoint(endpoint) => endpoint.host.clone(),
        Advertised::AsReached => host_name(),
    }
}

fn add_controller_listener(config: &mut ServerConfig) {
    let model = inter_broker_listener(config).clone();
    let keys = Arc::make_mut(&mut config.static_config);
    if let Some(mechanism) =
        config.dynamic_sasl.get(INTER_BROKER_MECHANISM).or(keys.get(INTER_BROKER_MECHANISM)).cloned()
    {
        keys.entry(CONTROLLER_MECHANISM.to_owned()).or_insert(mechanism);
    }
    config.controller_listeners.push(Listener { port: 0, advertised: Advertised::AsReached, ..model });
}

/// Binds the port of the last start, or else a random one.
fn reserve_port(bind: &Bind, kept: Option<u16>) -> Result<Vec<Socket>, ListenerError> {
    let hosts = hosts(bind);
    let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 50 };
    let bind = |port: Option<u16>| Socket::bind(&hosts, port.unwrap_or_else(|| rand::random_range(PORTS)), options);
    (1..BIND_ATTEMPTS).fold(bind(kept), |bound, _| bound.or_else(|_| bind(None)))
}

/// Chooses the host to publish. The broker's `name` stays valid when its address changes. But the name may resolve to a
/// container's host, which publishes only the broker's port.
fn published_host(listener: &Listener, name: String, own_ip: IpAddr, resolve: impl Fn(&str) -> Vec<IpAddr>) -> String {
    match &listener.bind {
        // The certificate is issued for the name.
        _ if listener.protocol.uses_tls() => name,
        Bind::Loopback => "localhost".to_owned(),
        Bind::Host(host) if !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => host.clone(),
        // A ZooKeeper on this machine says nothing about the network.
        _ if own_ip.is_loopback() || resolve(&name).contains(&own_ip) => name,
        _ => own_ip.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_told_a_host_at_which_the_free_port_is_open() {
        for (bound, own_ip, name_means, told) in [
            ("", "10.0.0.2", "10.0.0.2", "kafka"),
            ("", "127.0.0.1", "10.0.0.2", "kafka"),
            ("", "10.0.0.2", "192.168.0.9", "10.0.0.2"),
            ("0.0.0.0", "10.0.0.2", "127.0.0.1", "10.0.0.2"),
            ("10.1.0.2", "10.0.0.2", "10.0.0.2", "10.1.0.2"),
        ] {
            let config = ServerConfig::from_properties([("listeners", format!("PLAINTEXT://{bound}:9092"))]).unwrap();
            let resolve = |_: &str| vec![name_means.parse().unwrap()];
            assert_eq!(
                published_host(&config.listeners[0], "kafka".to_owned(), own_ip.parse().unwrap(), resolve),
                told
            );
        }
    }
}
