//! Decides who may use the registry's port, and refuses the requests of web pages. This module does no IO.

use std::net::{IpAddr, SocketAddr};

use milena_http::{Address, Request};
use milena_registry::Response;

/// The accepted content types of a body. An HTML form can send none of them.
const CONTENT_TYPES: [&str; 4] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];

/// The value of `schema.registry.anonymous.access`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Anonymous {
    None,
    Read,
    Write,
}

/// How a client gains access.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Open {
        may_write: bool,
        is_local: bool,
    },
    /// The client logs in as a user of this Kafka listener.
    Login {
        listener: String,
    },
}

impl Entry {
    /// Refuses an unsafe combination. `users` is the Kafka listener for logins; it is `None` only on a node without security.
    pub(super) fn of(address: &Address, users: Option<String>, anonymous: Anonymous) -> Result<Self, String> {
        let is_local = is_loopback(&address.host);
        let refusal = match users {
            None if is_local || anonymous != Anonymous::None => {
                return Ok(Self::Open { may_write: anonymous != Anonymous::Read, is_local });
            }
            None => {
                "the cluster has no authentication, so anyone who can reach the schema registry could use it: set \
                 schema.registry.anonymous.access to read or write, or use a loopback address"
            }
            Some(_) if anonymous != Anonymous::None => {
                "schema.registry.anonymous.access is only for a cluster without SASL, without client certificates and \
                 without an authorizer"
            }
            Some(_) if !is_local && !address.secure => {
                "passwords would cross the network unencrypted: use https in schema.registry.listener"
            }
            Some(listener) => return Ok(Self::Login { listener }),
        };
        Err(refusal.to_owned())
    }

    /// Checks the headers that do not concern the login.
    pub(super) fn check(&self, request: &Request) -> Result<(), Response> {
        if request.header("origin").is_some() {
            return Err(Response::error(403, 40301, "The registry does not accept requests from web pages."));
        }
        // Refusing other names prevents DNS rebinding.
        if matches!(self, Self::Open { is_local: true, .. }) && !request.header("host").is_some_and(is_local_name) {
            let message =
                "A registry on a loopback address accepts only localhost or an IP address in the Host header.";
            return Err(Response::error(403, 40301, message));
        }
        if let Some(header) = request.header("content-type").filter(|_| !request.body.is_empty()) {
            let given = header.split([';', ',']).next().unwrap_or_default().trim();
            if !CONTENT_TYPES.iter().any(|known| known.eq_ignore_ascii_case(given)) {
                return Err(Response::error(415, 415, "Send the header Content-Type: application/json."));
            }
        }
        Ok(())
    }
}

/// The content type of the response to a request.
pub(super) fn content_type(request: &Request) -> &'static str {
    let accepted = request.header("accept").unwrap_or_default();
    CONTENT_TYPES[..3].iter().copied().find(|known| accepted.contains(*known)).unwrap_or(CONTENT_TYPES[0])
}

/// Whether a request asks only for the schema of an id or a GUID. The response to such a request never changes.
pub(super) fn is_lookup_by_id(method: &str, path: &str) -> bool {
    let segments: Vec<&str> = path.trim_matches('/').splitn(5, '/').collect();
    method == "GET" && matches!(segments[..], ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"])
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether a `Host` header has a name that no DNS server controls.
fn is_local_name(header: &str) -> bool {
    header.parse::<SocketAddr>().is_ok()
        || header.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || header.split(':').next().is_some_and(|name| name.eq_ignore_ascii_case("localhost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_unsafe_configurations() {
        let open = |may_write, is_local| Ok(Entry::Open { may_write, is_local });
        let login = || Ok(Entry::Login { listener: "USERS".to_owned() });
        for (address, is_secured, anonymous, expected) in [
            ("http://127.0.0.1:1", false, Anonymous::None, open(true, true)),
            ("http://[::1]:1", false, Anonymous::Read, open(false, true)),
            ("http://:1", false, Anonymous::Write, open(true, false)),
            ("https://:1", false, Anonymous::None, Err("has no authentication")),
            ("http://localhost:1", true, Anonymous::None, login()),
            ("https://:1", true, Anonymous::None, login()),
            ("http://:1", true, Anonymous::None, Err("unencrypted")),
            ("http://localhost:1", true, Anonymous::Read, Err("only for a cluster without")),
        ] {
            let entry = Entry::of(&address.parse().unwrap(), is_secured.then(|| "USERS".to_owned()), anonymous);
            match expected {
                Ok(expected) => assert_eq!(entry, Ok(expected), "{address}"),
                Err(part) => assert!(entry.is_err_and(|reason| reason.contains(part)), "{address}"),
            }
        }
    }

    #[test]
    fn knows_the_local_names() {
        for host in ["localhost", "LOCALHOST:81", "192.0.2.1", "192.0.2.1:80", "[::1]", "[::1]:80"] {
            assert!(is_local_name(host), "{host}");
        }
        for host in ["", ":80", "other.test", "localhost.other.test:80", "127.0.0.1.other.test"] {
            assert!(!is_local_name(host), "{host}");
        }
    }

    #[test]
    fn only_the_schema_of_an_id_never_changes() {
        let paths =
            ["/schemas/ids/1", "/schemas/ids/1/schema", "/schemas/ids/1/subjects", "/schemas", "/subjects/ids/1"];
        assert_eq!(paths.map(|path| is_lookup_by_id("GET", path)), [true, true, false, false, false]);
        assert!(!is_lookup_by_id("DELETE", "/schemas/ids/1"));
    }
}
