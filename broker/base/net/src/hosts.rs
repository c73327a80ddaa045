//! Resolves a host to the addresses to use. `decide` chooses them for every port and every outgoing connection.
//!
//! A host in Kafka's configuration is interpreted as in Java. Source: `InetAddress.getAllByName` and
//! `ServerSocketChannel.bind`. Where Java uses fewer addresses than the host has, Milena keeps the others, because
//! clients may use them. `compat addresses` compares the result with Kafka.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::OnceLock;

use milena_jvm::JvmOptions;
use socket2::{Domain, Socket, Type};

use crate::socket::simulated;

/// As in a JVM, the options apply to the whole process.
static PREFERENCE: OnceLock<Preference> = OnceLock::new();

/// Applies a node's JVM options, which need not come from the environment. Call it before any host is resolved.
pub fn apply_options(jvm: &JvmOptions) {
    PREFERENCE.get_or_init(|| Preference::of(jvm));
}

/// A tool takes the options from its environment. A node reports unreadable options when it loads its configuration.
fn preference() -> Preference {
    *PREFERENCE.get_or_init(|| Preference::of(&JvmOptions::of_node(&JvmOptions::variables()).unwrap_or_default()))
}

/// What the addresses of a host are used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// One of `listeners`. A wildcard means both IP families, and a name means all its local addresses.
    Listener,
    /// A listener whose port another listener has in the other IP family. A wildcard means only its own family.
    SharedPort,
    /// The JMX exporter's port. A wildcard means both families, and a name means its lowest local address.
    JmxExporter,
    /// The console, the schema registry or the metrics. As the JMX exporter, but `0.0.0.0` means only IPv4.
    OwnPort,
    /// An outgoing connection, which tries the addresses in order.
    Connection,
    /// A peer in a limit or a quota. It may connect from any of its addresses.
    Peer,
}

/// The addresses of a host for one purpose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meaning {
    /// The addresses that Milena uses, the preferred one first.
    pub addresses: Vec<SocketAddr>,
    /// The addresses that a listener of Kafka would bind. Empty if Kafka would fail to start.
    pub of_kafka: Vec<SocketAddr>,
}

/// The JVM options about IP families.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Preference {
    /// `java.net.preferIPv4Stack=true`
    OnlyIpv4,
    Ipv4First,
    /// `java.net.preferIPv6Addresses=true`
    Ipv6First,
    /// `java.net.preferIPv6Addresses=system`
    OrderOfResolver,
}

impl Preference {
    fn of(jvm: &JvmOptions) -> Self {
        const IPV6_ADDRESSES: &str = "java.net.preferIPv6Addresses";
        if jvm.is_true("java.net.preferIPv4Stack") {
            Self::OnlyIpv4
        } else if jvm.is_true(IPV6_ADDRESSES) {
            Self::Ipv6First
        } else if jvm.get(IPV6_ADDRESSES).is_some_and(|value| value.eq_ignore_ascii_case("system")) {
            Self::OrderOfResolver
        } else {
            Self::Ipv4First
        }
    }
}

/// Resolves the hosts of one port. An empty host is a wildcard. This blocks, and opens no port.
///
/// # Errors
/// A host cannot be resolved.
pub fn meaning(hosts: &[&str], port: u16, purpose: Purpose) -> io::Result<Meaning> {
    let mut found = Vec::new();
    for host in hosts {
        match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host) {
            "" => found.extend(wildcards(port)),
            host => found.extend((host, port).to_socket_addrs()?),
        }
    }
    Ok(decide(found, purpose, preference(), is_local))
}

/// The addresses from which a peer with this name or address may connect. This blocks.
///
/// # Errors
/// The host cannot be resolved.
pub fn addresses_of(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(meaning(&[host], 0, Purpose::Peer)?.addresses.iter().map(SocketAddr::ip).collect())
}

/// The addresses that a connection tries, of those that a resolver has found.
pub(crate) fn to_try(found: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    decide(found.collect(), Purpose::Connection, preference(), is_local).addresses
}

/// Chooses among the addresses that the resolver has found for a host.
fn decide(
    found: Vec<SocketAddr>,
    purpose: Purpose,
    preference: Preference,
    is_local: impl Fn(SocketAddr) -> bool,
) -> Meaning {
    let mut all = Vec::new();
    for mut address in found {
        // Java reads ::ffff:a.b.c.d as a.b.c.d.
        address.set_ip(address.ip().to_canonical());
        if !all.contains(&address) {
            all.push(address);
        }
    }
    match preference {
        Preference::OnlyIpv4 | Preference::Ipv4First => all.sort_by_key(SocketAddr::is_ipv6),
        Preference::Ipv6First => all.sort_by_key(SocketAddr::is_ipv4),
        Preference::OrderOfResolver => {}
    }
    let Some(&first) = all.first() else { return Meaning { addresses: Vec::new(), of_kafka: Vec::new() } };

    let is_wildcard = all.iter().all(|address| address.ip().is_unspecified());
    let both_families = || {
        let [ipv4, ipv6] = wildcards(first.port());
        if first.is_ipv4() { vec![ipv4, ipv6] } else { vec![ipv6, ipv4] }
    };
    let is_only_ipv4 = preference == Preference::OnlyIpv4;
    // Java cannot use a host without an IPv4 address under this option. Milena uses it as it is written.
    let is_beyond_java = is_only_ipv4 && first.is_ipv6();
    let excludes_ipv6 = is_only_ipv4 && first.is_ipv4();
    // If no address is local, all are kept, so that binding reports the reason.
    let local = |addresses: Vec<SocketAddr>| {
        let local: Vec<_> = addresses.iter().copied().filter(|address| is_local(*address)).collect();
        if local.is_empty() { addresses } else { local }
    };

    let addresses = match purpose {
        Purpose::Connection if excludes_ipv6 => all.into_iter().filter(SocketAddr::is_ipv4).collect(),
        Purpose::Connection | Purpose::Peer => all,
        Purpose::Listener | Purpose::JmxExporter if is_wildcard && excludes_ipv6 => vec![first],
        Purpose::Listener | Purpose::JmxExporter if is_wildcard => local(both_families()),
        Purpose::Listener | Purpose::SharedPort => local(all),
        Purpose::OwnPort if is_wildcard && all.iter().any(SocketAddr::is_ipv6) => local(both_families()),
        Purpose::OwnPort | Purpose::JmxExporter => Vec::from_iter(local(all).into_iter().min()),
    };
    let of_kafka = if is_beyond_java || !addresses.contains(&first) || (is_wildcard && purpose == Purpose::SharedPort) {
        Vec::new()
    } else if is_wildcard {
        addresses.clone()
    } else {
        vec![first]
    };
    Meaning { addresses, of_kafka }
}

fn wildcards(port: u16) -> [SocketAddr; 2] {
    [(Ipv4Addr::UNSPECIFIED, port).into(), (Ipv6Addr::UNSPECIFIED, port).into()]
}

/// Whether this machine has the address. The probe does not listen.
fn is_local(mut address: SocketAddr) -> bool {
    address.set_port(0);
    let probe = || Socket::new(Domain::for_address(address), Type::STREAM, None)?.bind(&address.into());
    simulated().is_some() || probe().is_ok()
}

#[cfg(test)]
mod tests {
    use super::Preference::{Ipv4First, Ipv6First, OnlyIpv4, OrderOfResolver};
    use super::Purpose::{Connection, JmxExporter, Listener, OwnPort, Peer, SharedPort};
    use super::*;

    /// What the resolver finds for an empty host.
    const EMPTY: &str = "0.0.0.0 ::";

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split_whitespace().map(|ip| SocketAddr::new(ip.parse().unwrap(), 9092)).collect()
    }

    /// All addresses are local, except those in 100.0.0.0/8.
    fn decided(found: &str, purpose: Purpose, preference: Preference) -> Meaning {
        decide(addresses(found), purpose, preference, |address| !address.to_string().starts_with("100."))
    }

    #[test]
    fn a_listener_binds_what_kafka_binds_and_the_other_local_addresses_of_a_name() {
        for (found, preference, bound, of_kafka) in [
            (EMPTY, Ipv4First, "0.0.0.0 ::", "0.0.0.0 ::"),
            (EMPTY, OnlyIpv4, "0.0.0.0", "0.0.0.0"),
            ("0.0.0.0", Ipv4First, "0.0.0.0 ::", "0.0.0.0 ::"),
            ("0.0.0.0", Ipv6First, "0.0.0.0 ::", "0.0.0.0 ::"),
            ("0.0.0.0", OnlyIpv4, "0.0.0.0", "0.0.0.0"),
            ("::", Ipv4First, ":: 0.0.0.0", ":: 0.0.0.0"),
            ("::", OnlyIpv4, ":: 0.0.0.0", ""),
            ("::ffff:0.0.0.0", OnlyIpv4, "0.0.0.0", "0.0.0.0"),
            ("::ffff:127.0.0.1", Ipv4First, "127.0.0.1", "127.0.0.1"),
            ("::1", Ipv4First, "::1", "::1"),
            ("::1", OnlyIpv4, "::1", ""),
            ("::1 127.0.0.1 ::ffff:127.0.0.1", Ipv4First, "127.0.0.1 ::1", "127.0.0.1"),
            ("::1 127.0.0.1", OnlyIpv4, "127.0.0.1 ::1", "127.0.0.1"),
            ("127.0.0.1 ::1", Ipv6First, "::1 127.0.0.1", "::1"),
            ("10.0.0.3 10.0.0.2", Ipv4First, "10.0.0.3 10.0.0.2", "10.0.0.3"),
            ("192.0.2.1 100.64.0.9", Ipv4First, "192.0.2.1", "192.0.2.1"),
            ("100.64.0.9 192.0.2.1", Ipv4First, "192.0.2.1", ""),
            ("100.64.0.9", Ipv4First, "100.64.0.9", "100.64.0.9"),
        ] {
            let expected = Meaning { addresses: addresses(bound), of_kafka: addresses(of_kafka) };
            assert_eq!(decided(found, Listener, preference), expected, "{found} with {preference:?}");
        }
    }

    #[test]
    fn a_wildcard_keeps_its_family_on_a_shared_port_or_a_machine_without_ipv6() {
        for found in ["0.0.0.0", "::"] {
            let expected = Meaning { addresses: addresses(found), of_kafka: Vec::new() };
            assert_eq!(decided(found, SharedPort, Ipv4First), expected);
        }
        for found in [EMPTY, "0.0.0.0"] {
            let meaning = decide(addresses(found), Listener, Ipv4First, |address| address.is_ipv4());
            assert_eq!(meaning, Meaning { addresses: addresses("0.0.0.0"), of_kafka: addresses("0.0.0.0") });
        }
    }

    #[test]
    fn other_ports_and_connections_have_their_own_rules() {
        const NAME: &str = "fd00::1 10.0.0.3 10.0.0.2";
        for (found, purpose, preference, expected) in [
            ("0.0.0.0", JmxExporter, Ipv4First, "0.0.0.0 ::"),
            ("0.0.0.0", JmxExporter, OnlyIpv4, "0.0.0.0"),
            (NAME, JmxExporter, Ipv4First, "10.0.0.2"),
            ("0.0.0.0", OwnPort, Ipv6First, "0.0.0.0"),
            (EMPTY, OwnPort, Ipv4First, "0.0.0.0 ::"),
            ("::", OwnPort, Ipv4First, ":: 0.0.0.0"),
            (NAME, OwnPort, Ipv6First, "10.0.0.2"),
            ("100.64.0.9 192.0.2.1", OwnPort, Ipv4First, "192.0.2.1"),
            (NAME, Connection, Ipv4First, "10.0.0.3 10.0.0.2 fd00::1"),
            (NAME, Connection, OnlyIpv4, "10.0.0.3 10.0.0.2"),
            (NAME, Connection, OrderOfResolver, NAME),
            ("100.64.0.9 fd00::1", Connection, Ipv6First, "fd00::1 100.64.0.9"),
            ("fd00::1", Connection, OnlyIpv4, "fd00::1"),
            (NAME, Peer, OnlyIpv4, "10.0.0.3 10.0.0.2 fd00::1"),
        ] {
            let decided = decided(found, purpose, preference).addresses;
            assert_eq!(decided, addresses(expected), "{found} for {purpose:?} with {preference:?}");
        }
    }

    #[test]
    fn reads_the_options_as_java_does() {
        for (options, expected) in [
            ("-Djava.net.preferIPv4Stack", Ipv4First),
            ("-Djava.net.preferIPv6Addresses=true -Djava.net.preferIPv4Stack=TRUE", OnlyIpv4),
            ("-Djava.net.preferIPv6Addresses=true", Ipv6First),
            ("-Djava.net.preferIPv6Addresses=system", OrderOfResolver),
        ] {
            let jvm = JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options.to_owned())]).unwrap();
            assert_eq!(Preference::of(&jvm), expected, "{options}");
        }
    }
}
