//! `zookeeper.connect`: the servers of an ensemble and a chroot. Source: ZooKeeper's `ConnectStringParser`.

use std::{fmt, net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// ZooKeeper's usual `clientPort`.
pub const DEFAULT_PORT: u16 = 2181;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
            _ => (text, DEFAULT_PORT),
        };
        let host = host.trim_matches(['[', ']']);
        Some(Self { host: if host.is_empty() { "localhost" } else { host }.to_owned(), port })
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost") || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// A connect string such as `zk1:2181,zk2:2181/kafka`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ensemble {
    /// At least one.
    pub(crate) servers: Vec<Address>,
    /// Empty, or a path without a slash at its end.
    pub(crate) chroot: String,
}

impl Ensemble {
    /// Whether all servers are loopback addresses.
    pub fn is_loopback(&self) -> bool {
        self.servers.iter().all(Address::is_loopback)
    }

    /// How many nodes get a vote. A cluster beside five ZooKeepers is meant to survive two failures.
    pub(crate) fn voters_max(&self) -> usize {
        if self.servers.len() >= 5 { 5 } else { 3 }
    }
}

impl FromStr for Ensemble {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (servers, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
        let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
        match servers.map(Address::parse).collect::<Option<Vec<_>>>() {
            Some(servers) if !servers.is_empty() && !chroot.contains("//") => {
                Ok(Self { servers, chroot: chroot.trim_end().trim_end_matches('/').to_owned() })
            }
            _ => Err(Error::ConnectString(text.to_owned())),
        }
    }
}

impl fmt::Display for Ensemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<String> = self.servers.iter().map(Address::to_string).collect();
        write!(f, "{}{}", servers.join(","), self.chroot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_connect_strings() {
        for (text, meant) in [
            ("zk", "zk:2181"),
            (":2182/", "localhost:2182"),
            ("a:1, b ,/x/y/ ", "a:1,b:2181/x/y"),
            ("[::1],[::2]:7/kafka", "[::1]:2181,[::2]:7/kafka"),
        ] {
            assert_eq!(text.parse::<Ensemble>().unwrap().to_string(), meant);
        }
        for text in ["", "/kafka", "zk:port", "zk:70000", "zk://a:1", "zk/a//b"] {
            assert!(text.parse::<Ensemble>().is_err(), "{text}");
        }
    }

    #[test]
    fn one_remote_server_makes_the_ensemble_remote() {
        let texts = ["localhost", "127.0.0.2:1,[::1]/kafka", "zk", "localhost,192.0.2.1"];
        assert_eq!(texts.map(|text| text.parse::<Ensemble>().unwrap().is_loopback()), [true, true, false, false]);
    }

    #[test]
    fn five_servers_ask_for_five_voters() {
        let voters = ["a", "a,b,c,d", "a,b,c,d,e"].map(|text| text.parse::<Ensemble>().unwrap().voters_max());
        assert_eq!(voters, [3, 3, 5]);
    }
}
