//! `host:port` lists of `bootstrap.servers`.

use std::fmt;

/// Where a server listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// Name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(formatter, "[{}]:{}", self.host, self.port)
        } else {
            write!(formatter, "{}:{}", self.host, self.port)
        }
    }
}

/// Reads a list of `host:port` with commas between. A protocol before an address (`PLAINTEXT://`) is left out.
///
/// # Errors
/// An address lacks its port, or there is no address.
pub fn addresses(list: &str) -> Result<Vec<Address>, String> {
    let mut addresses = Vec::new();
    for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let address = entry.rsplit_once("://").map_or(entry, |(_, address)| address);
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let Some((host, port)) = parts.filter(|(host, _)| !host.is_empty()) else {
            return Err(format!("Invalid url in bootstrap.servers: {entry}"));
        };
        addresses.push(Address { host: host.trim_matches(['[', ']']).to_owned(), port });
    }
    if addresses.is_empty() {
        return Err("No resolvable bootstrap urls given in bootstrap.servers".to_owned());
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_guides_write() {
        let list = |text| addresses(text).map(|found| found.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(list("a:9092, b:9093,").unwrap(), ["a:9092", "b:9093"]);
        assert_eq!(list("PLAINTEXT://[::1]:9092").unwrap(), ["[::1]:9092"]);
        for wrong in ["a", "a:b", ":9092", ""] {
            assert!(list(wrong).is_err(), "{wrong}");
        }
    }
}
