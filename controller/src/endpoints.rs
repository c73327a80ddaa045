//! Where a controller listens, as the metadata log keeps it: `CONTROLLER://kafka1:9093`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// One listener of a controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The host that others reach it by.
    pub host: String,
    pub port: u16,
}

/// The listeners of a controller. Another node uses the one with the first name in its `controller.listener.names`, or
/// else the first one. Empty if `controller.quorum.voters` has the address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints(pub Vec<Endpoint>);

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, host, port } = self;
        if host.contains(':') { write!(f, "{name}://[{host}]:{port}") } else { write!(f, "{name}://{host}:{port}") }
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, endpoint) in self.0.iter().enumerate() {
            write!(f, "{}{endpoint}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl FromStr for Endpoints {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let endpoint = |entry: &str| {
            let (name, address) = entry.split_once("://")?;
            let (host, port) = address.rsplit_once(':')?;
            let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
            Some(Endpoint { name: name.to_owned(), host: host.to_owned(), port: port.parse().ok()? })
        };
        let entries = text.split(',').filter(|entry| !entry.is_empty());
        let endpoints =
            entries.map(|entry| endpoint(entry).ok_or_else(|| format!("\"{entry}\" is not a valid endpoint")));
        endpoints.collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_read_back_as_they_are_written() {
        for text in ["", "CONTROLLER://kafka1:9093", "A://[::1]:1,B://b:2"] {
            assert_eq!(text.parse::<Endpoints>().unwrap().to_string(), text);
        }
        assert_eq!("A://[::1]:1".parse::<Endpoints>().unwrap().0[0].host, "::1");
        for text in ["kafka1:9093", "A://kafka1", "A://kafka1:x"] {
            assert!(text.parse::<Endpoints>().is_err(), "{text}");
        }
    }
}
