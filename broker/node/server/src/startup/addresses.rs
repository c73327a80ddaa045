//! Names the addresses that a node's listeners bind, and warns where they differ from Kafka's or from the ACLs.

use std::net::SocketAddr;

use milena_config::{Bind, Listener, ServerConfig};
use milena_metadata::MetadataImage;
use milena_metadata::acl::{Acl, of_one_ip_family};
use milena_net::hosts::{Meaning, Purpose, meaning};

/// The addresses that one port binds.
#[derive(Debug)]
pub struct Binding {
    /// Such as "The listener PLAINTEXT".
    subject: String,
    meaning: Meaning,
    /// Whether the host is `localhost`. Its second address is not reachable from other machines either.
    is_localhost: bool,
}

impl Binding {
    /// The bindings of all listeners. One whose host cannot be resolved is left out: startup reports it.
    pub fn of_listeners(config: &ServerConfig) -> Vec<Self> {
        let binding = |listener: &Listener| {
            let subject = format!("The listener {}", listener.name);
            let binding = Self::new(subject, &hosts(&listener.bind), listener.port, purpose(config, listener))?;
            // Only a node without a configuration has this host.
            Some(if listener.bind == Bind::Loopback { binding.without_comparison() } else { binding })
        };
        config.listeners.iter().chain(&config.controller_listeners).filter_map(binding).collect()
    }

    /// The binding of the JMX exporter's port, unless its host cannot be resolved.
    pub fn of_jmx_exporter(host: &str, port: u16) -> Option<Self> {
        Self::new("The JMX exporter".to_owned(), &[host], port, Purpose::JmxExporter).map(Self::without_comparison)
    }

    fn new(subject: String, hosts: &[&str], port: u16, purpose: Purpose) -> Option<Self> {
        Some(Self { subject, meaning: meaning(hosts, port, purpose).ok()?, is_localhost: hosts == ["localhost"] })
    }

    fn without_comparison(mut self) -> Self {
        self.meaning.of_kafka.clone_from(&self.meaning.addresses);
        self
    }

    /// Removes an address of this port that another program has bound. Kafka would not start in that case.
    pub(super) fn with_only(mut self, bound: &[SocketAddr]) -> Self {
        let is_bound = |address: &SocketAddr| bound.contains(address);
        let Meaning { addresses, of_kafka } = &mut self.meaning;
        if addresses.iter().any(is_bound) && !addresses.iter().all(is_bound) {
            addresses.retain(is_bound);
            of_kafka.clear();
        }
        self
    }

    /// A sentence that names each address, and those of Kafka if they differ.
    pub fn describe(&self) -> String {
        let Self { subject, meaning: Meaning { addresses, of_kafka }, .. } = self;
        let port = match addresses.first().map_or(0, SocketAddr::port) {
            0 => "a free port".to_owned(),
            port => format!("port {port}"),
        };
        let sentence = format!("{subject} binds {port} on {}", list(addresses));
        if !self.differs_from_kafka() {
            sentence
        } else if of_kafka.is_empty() {
            format!("{sentence}. Apache Kafka cannot bind this host here, and would not start")
        } else {
            format!("{sentence}. Apache Kafka would bind only {}", list(of_kafka))
        }
    }

    /// Whether Kafka would bind fewer addresses.
    pub fn differs_from_kafka(&self) -> bool {
        self.meaning.addresses != self.meaning.of_kafka
    }

    /// Whether startup warns of the difference. The sample configuration uses `localhost`, and must start without a warning.
    pub fn is_warning(&self) -> bool {
        self.differs_from_kafka() && !self.is_localhost
    }

    /// Logs the description.
    pub fn log(&self) {
        if self.is_warning() {
            tracing::warn!(target: "kafka.network.SocketServer", "{}", self.describe());
        } else {
            tracing::info!(target: "kafka.network.SocketServer", "{}", self.describe());
        }
    }

    fn has_both_families(&self) -> bool {
        let addresses = &self.meaning.addresses;
        addresses.iter().any(SocketAddr::is_ipv4) && addresses.iter().any(SocketAddr::is_ipv6)
    }
}

/// Warns of ACLs that do not apply to a client that connects over the other IP family, and of dormant ones.
pub(super) fn warn_of_acls(config: &ServerConfig, image: &MetadataImage) {
    if config.authorizer.is_none() {
        return;
    }
    super::security::warn_of_dormant_acls(image);

    let acls = of_one_ip_family(image.acls.iter());
    let Some(Acl { permission, operation, resource_type, resource_name, principal, host, .. }) = acls.first() else {
        return;
    };
    if let Some(binding) = Binding::of_listeners(config).iter().find(|binding| binding.has_both_families()) {
        tracing::warn!(
            target: "kafka.network.SocketServer",
            "{} serves IPv4 and IPv6, but the hosts of some ACLs cover only one IP family ({} in all), such as \
             {permission} {operation} on {resource_type} {resource_name} for {principal} from {host}. They do not \
             apply to a client that connects over the other family. Add ACLs for that family, or bind the listener \
             to one address",
            binding.subject,
            acls.len(),
        );
    }
}

/// The names and addresses that a listener binds.
pub(super) fn hosts(bind: &Bind) -> Vec<&str> {
    match bind {
        Bind::Wildcard => vec![""],
        Bind::Loopback => vec!["127.0.0.1", "::1"],
        Bind::Host(host) => vec![host],
    }
}

/// The configuration allows two listeners on one port only if one has an IPv4 address and the other an IPv6 address.
pub(super) fn purpose(config: &ServerConfig, listener: &Listener) -> Purpose {
    let on_port = config.listeners.iter().chain(&config.controller_listeners).filter(|it| it.port == listener.port);
    if listener.port != 0 && on_port.count() > 1 { Purpose::SharedPort } else { Purpose::Listener }
}

fn list(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(" and ")
}
