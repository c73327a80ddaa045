//! An ACL host that is one address, or a network in CIDR form such as `10.0.0.0/8` or `2001:db8::/32`.
//!
//! The syntax and the error texts are those of Kafka's `CidrUtils`, which uses Commons Net and Java's `InetAddress`. Leading zeros
//! are decimal, and the host bits and the zone have no effect. A network never contains a peer of the other address family.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The zero of each script whose digits Java's `Integer.parseInt` reads.
const ZEROS: [u32; 37] = [
    0x30, 0x660, 0x6f0, 0x7c0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xde6, 0xe50, 0xed0,
    0xf20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50, 0xa620,
    0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10,
];
/// Java's limit for the IPv4 address at the end of an IPv6 address.
const EMBEDDED_BYTES_MAX: usize = 15;

/// The addresses that begin with the same bits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Network {
    address: IpAddr,
    prefix_bits: u32,
}

/// The zones that an IPv6 address may have after its `%`. Kafka accepts a name only on a machine that has this interface.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Zones {
    /// Only numbers, which Kafka accepts on every machine.
    Numeric,
    /// Any zone, which Kafka accepts on some machine.
    Any,
}

impl Network {
    /// Reads a host that contains a slash. The error is Kafka's reason.
    pub(crate) fn parse(text: &str, zones: Zones) -> Result<Self, String> {
        if text.contains(':') { Self::parse_v6(text, zones) } else { Self::parse_v4(text) }
    }

    /// Whether the peer is in this network. An IPv4-mapped peer counts as an IPv4 peer.
    pub(crate) fn contains(self, peer: IpAddr) -> bool {
        let shared_bits = match (self.address, peer.to_canonical()) {
            (IpAddr::V4(address), IpAddr::V4(peer)) => (address.to_bits() ^ peer.to_bits()).leading_zeros(),
            (IpAddr::V6(address), IpAddr::V6(peer)) => (address.to_bits() ^ peer.to_bits()).leading_zeros(),
            _ => return false,
        };
        shared_bits >= self.prefix_bits
    }

    fn parse_v4(text: &str) -> Result<Self, String> {
        let number = |digits: &str, len_max: usize| decimal(digits).filter(|_| digits.len() <= len_max);
        let at_most = |value: u32, max: u32| {
            if value <= max { Ok(value) } else { Err(format!("Value [{value}] not in range [0,{max}]")) }
        };
        let (address, prefix) = text.split_once('/').ok_or_else(|| unparsable(text))?;
        let octets: Option<Vec<u32>> = address.split('.').map(|octet| number(octet, 3)).collect();
        let (Some(octets), Some(prefix_bits)) = (octets.filter(|octets| octets.len() == 4), number(prefix, 2)) else {
            return Err(unparsable(text));
        };

        let mut bits = 0_u32;
        for octet in octets {
            bits = (bits << 8) | at_most(octet, 255)?;
        }
        Ok(Self { address: Ipv4Addr::from_bits(bits).into(), prefix_bits: at_most(prefix_bits, 32)? })
    }

    fn parse_v6(text: &str, zones: Zones) -> Result<Self, String> {
        let (address, prefix) = text.split_once('/').ok_or_else(|| unparsable(text))?;
        let prefix_bits = match java_int(prefix) {
            Some(bits @ 0..=128) => bits as u32,
            Some(_) => return Err(format!("{} - prefix length must be between 0 and 128", unparsable(text))),
            None => return Err(format!("{} - invalid prefix length", unparsable(text))),
        };

        let literal = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
        let (literal, zone) = literal.split_once('%').map_or((literal, None), |(literal, zone)| (literal, Some(zone)));
        let is_zone_valid = zone.is_none_or(|zone| match zones {
            Zones::Numeric => decimal(zone).is_some_and(|number| i32::try_from(number).is_ok()),
            Zones::Any => !zone.is_empty(),
        });
        match java_ipv6(literal).filter(|_| is_zone_valid) {
            Some(parsed) if parsed.to_ipv4_mapped().is_none() => Ok(Self { address: parsed.into(), prefix_bits }),
            Some(_) if zone.is_none() => Err(format!("{} - not an IPv6 address", unparsable(address))),
            _ => Err(unparsable(address)),
        }
    }
}

/// Reads one address in any spelling. Brackets, leading zeros and the zone have no effect.
pub(crate) fn address(text: &str) -> Option<IpAddr> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_canonical());
    }
    let literal = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let parsed = if literal.contains(':') {
        java_ipv6(literal.split_once('%').map_or(literal, |(literal, _)| literal))
    } else {
        java_ipv6(&format!("::ffff:{literal}")).filter(|_| literal.contains('.'))
    };
    Some(parsed?.to_canonical())
}

fn unparsable(text: &str) -> String {
    format!("Could not parse [{text}]")
}

/// A number of ASCII digits, without a sign.
fn decimal(digits: &str) -> Option<u32> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// As Java's `Integer.parseInt`.
fn java_int(text: &str) -> Option<i32> {
    let to_ascii = |character: char| {
        let digit = ZEROS.iter().find_map(|zero| char::from_digit(u32::from(character).checked_sub(*zero)?, 10));
        digit.unwrap_or(character)
    };
    text.chars().map(to_ascii).collect::<String>().parse().ok()
}

/// Parses an IPv6 address as Java does. Java allows any number of leading zeros in a group, and Rust's parser does not.
fn java_ipv6(literal: &str) -> Option<Ipv6Addr> {
    if literal.split(':').any(|group| group.contains('.') && group.len() > EMBEDDED_BYTES_MAX) {
        return None;
    }

    let mut short = String::new();
    for part in literal.split_inclusive([':', '.']) {
        let trimmed = part.trim_start_matches('0');
        if trimmed.len() < part.len() && !trimmed.starts_with(|first: char| first.is_ascii_hexdigit()) {
            short.push('0');
        }
        short.push_str(trimmed);
    }
    short.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn hosts_are_refused_and_matched_as_by_kafka() {
        let (peers, cases) = include_str!("../tests/golden/networks.txt").split_once('\n').unwrap();
        for case in cases.lines() {
            let (host, expected) = case.split_once('\t').unwrap();
            let verdict = match Network::parse(host, Zones::Numeric) {
                Ok(network) => {
                    let matched = peers.split(' ').filter(|peer| network.contains(peer.parse().unwrap()));
                    format!("matches [{}]", matched.collect::<Vec<_>>().join(" "))
                }
                Err(reason) => reason,
            };
            assert_eq!(verdict, expected, "{host}");
        }
    }

    proptest! {
        #[test]
        fn any_host_is_read_or_refused(host in r"[0-9f:.%\[\]é]{0,24}/[-+0-9٣]{0,4}", peer: IpAddr) {
            let _ = Network::parse(&host, Zones::Any).map(|network| network.contains(peer));
        }
    }
}
