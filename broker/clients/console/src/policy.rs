//! Validates the configuration and the `Host` and `Origin` headers. This module does no IO.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use milena_http::Address;

use crate::{connect::Connect, oidc::Oidc};

/// SASL mechanisms with a password, in the order in which a login tries them.
const MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

/// The values of the `console.*` keys. An empty string means that the key is not set.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// `console.listener`
    pub listener: String,
    /// `console.url`
    pub url: String,
    /// `console.anonymous.access`
    pub anonymous_access: String,
    /// `console.read.only`
    pub read_only: bool,
    /// `console.oidc.*`
    pub oidc: Option<Oidc>,
    /// `console.connect.*`
    pub connect: Option<Connect>,
}

/// Whether a cluster authenticates its users.
#[derive(Debug, Clone)]
pub enum Protection {
    /// The cluster has no SASL, no client certificates and no authorizer.
    Open,
    /// Users must log in.
    Login {
        /// The SASL mechanisms of the listener that the console connects to.
        mechanisms: Vec<String>,
    },
}

/// How a user gains access to the console.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Entry {
    Open,
    /// The user enters a password for one of these SASL mechanisms, or signs in at the identity provider.
    Login(Vec<&'static str>),
    /// The user opens the printed link, which contains this secret.
    Token(String),
}

impl Entry {
    pub(crate) fn of(protection: &Protection, has_oidc: bool) -> Result<Self, String> {
        let mechanisms = if let Protection::Login { mechanisms } = protection { &mechanisms[..] } else { &[] };
        let is_enabled = |known: &&str| mechanisms.iter().any(|name| name.trim().eq_ignore_ascii_case(known));
        let usable: Vec<&str> = MECHANISMS.into_iter().filter(is_enabled).collect();
        match protection {
            _ if has_oidc && !is_enabled(&"OAUTHBEARER") => {
                Err("console.oidc.issuer needs a SASL listener with OAUTHBEARER in sasl.enabled.mechanisms; if the \
                    broker has several listeners, select that one with console.listener.name"
                    .to_owned())
            }
            Protection::Open => Ok(Self::Open),
            Protection::Login { .. } if usable.is_empty() && !has_oidc => {
                Err("the cluster uses authentication or an authorizer, so the console needs a login. Set \
                    console.listener.name to a listener with SCRAM or PLAIN (or with OAUTHBEARER, if \
                    console.oidc.issuer is set). Without such a listener, run `milena console --command-config FILE`"
                    .to_owned())
            }
            Protection::Login { .. } => Ok(Self::Login(usable)),
        }
    }
}

/// The parts of `console.url`.
struct Url {
    /// The origin as browsers send it: in lower case and without a default port.
    origin: String,
    host: String,
    /// The path with a leading slash and without a trailing slash, or an empty string.
    prefix: String,
}

impl Url {
    fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let scheme = scheme.to_ascii_lowercase();
        let default_port = [("http", ":80"), ("https", ":443")].into_iter().find(|(name, _)| *name == scheme)?.1;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let authority = authority.strip_suffix(default_port).unwrap_or(authority).to_ascii_lowercase();

        let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte));
        let (host, prefix) = (host_of(&authority)?.to_owned(), path.trim_end_matches('/').to_owned());
        (is_plain && !path.contains("//")).then(|| Self { origin: format!("{scheme}://{authority}"), host, prefix })
    }
}

/// A configuration that has passed the safety checks.
pub(crate) struct Policy {
    pub(crate) listener: Address,
    pub(crate) entry: Entry,
    pub(crate) may_change: bool,
    pub(crate) oidc: Option<Oidc>,
    pub(crate) connect: Option<Connect>,
    url: Option<Url>,
}

impl Policy {
    pub(crate) fn new(keys: &Keys, entry: Entry) -> Result<Self, String> {
        let invalid =
            |key: &str, value: &str, why: &str| format!("Invalid value {value} for configuration {key}: {why}");
        let listener: Address =
            keys.listener.parse().map_err(|why: String| invalid("console.listener", &keys.listener, &why))?;
        let url = Some(keys.url.trim()).filter(|text| !text.is_empty()).map(|text| {
            Url::parse(text).ok_or_else(|| invalid("console.url", text, "expected https://HOST[:PORT][/PATH]"))
        });
        let url = url.transpose()?;
        let anonymous_may_change = match keys.anonymous_access.trim().to_ascii_lowercase().as_str() {
            "" | "none" => None,
            "read" => Some(false),
            "write" => Some(true),
            other => {
                return Err(invalid("console.anonymous.access", other, "String must be one of: none, read, write"));
            }
        };

        let is_local = is_loopback(&listener.host) && url.is_none();
        let is_encrypted = url.as_ref().map_or(listener.secure, |url| url.origin.starts_with("https:"));
        let refusal = match &entry {
            Entry::Open if !is_local && anonymous_may_change.is_none() => {
                "the cluster has no login, so anyone who can reach the console could use it: set \
                 console.anonymous.access to read or write, or use a loopback address without console.url"
            }
            Entry::Login(_) | Entry::Token(_) if anonymous_may_change.is_some() => {
                "console.anonymous.access is only for a cluster without SASL, without client certificates and without \
                 an authorizer"
            }
            Entry::Login(_) if !is_local && !is_encrypted => {
                "logins would cross the network unencrypted: use https in console.listener, set console.url to an \
                 https proxy, or use a loopback address without console.url"
            }
            Entry::Open | Entry::Token(_) if keys.oidc.is_some() => "oidc.issuer needs --login",
            Entry::Login(_) if keys.oidc.is_some() && !is_local && url.is_none() => {
                "console.oidc.issuer needs console.url, because the provider sends the browser back to that address"
            }
            Entry::Token(_) if !is_local => {
                "a console with credentials of its own (from --command-config) may listen only on a loopback address"
            }
            _ => {
                let may_change = !keys.read_only && anonymous_may_change != Some(false);
                return Ok(Self {
                    listener,
                    entry,
                    may_change,
                    oidc: keys.oidc.clone(),
                    connect: keys.connect.clone(),
                    url,
                });
            }
        };
        Err(refusal.to_owned())
    }

    /// Returns the URL that the user opens.
    pub(crate) fn link(&self) -> String {
        let mut listener = self.listener.clone();
        if listener.host.parse().map_or(listener.host.is_empty(), |address: IpAddr| address.is_unspecified()) {
            "localhost".clone_into(&mut listener.host);
        }
        match (&self.url, &self.entry) {
            (Some(url), _) => format!("{}{}/", url.origin, url.prefix),
            (None, Entry::Token(token)) => format!("{listener}/?token={token}"),
            (None, _) => format!("{listener}/"),
        }
    }

    /// Whether a browser that sends this `Host` header uses the address of [`Self::link`]. A proxy may change that header.
    pub(crate) fn is_at_link(&self, host: &str) -> bool {
        self.url.is_some() || host_of(host).is_some_and(|host| host.eq_ignore_ascii_case(&self.listener.host))
    }

    pub(crate) fn prefix(&self) -> &str {
        self.url.as_ref().map_or("", |url| &url.prefix)
    }

    /// Whether browsers reach the console by HTTPS.
    pub(crate) fn is_https(&self) -> bool {
        self.url.as_ref().map_or(self.listener.secure, |url| url.origin.starts_with("https:"))
    }

    /// Returns whether a `Host` header names this console. Refusing other names prevents DNS rebinding.
    pub(crate) fn allows_host(&self, header: &str) -> bool {
        let header = header.to_ascii_lowercase();
        host_of(&header).is_some_and(|host| {
            host == "localhost"
                || host.parse::<IpAddr>().is_ok()
                || host.eq_ignore_ascii_case(&self.listener.host)
                || self.url.as_ref().is_some_and(|url| url.host == host)
        })
    }

    /// Returns whether an `Origin` header names this console. `host` must have passed [`Self::allows_host`].
    pub(crate) fn allows_origin(&self, origin: &str, host: &str) -> bool {
        match &self.url {
            Some(url) => origin == url.origin,
            None => {
                origin.eq_ignore_ascii_case(&format!("http{}://{host}", if self.listener.secure { "s" } else { "" }))
            }
        }
    }
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Returns the host of `HOST[:PORT]`, without brackets.
fn host_of(authority: &str) -> Option<&str> {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    if let Some(address) = host.strip_prefix('[') {
        return address.strip_suffix(']').filter(|address| address.parse::<Ipv6Addr>().is_ok());
    }
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    (is_name || host.parse::<Ipv4Addr>().is_ok()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(entry: &Entry, listener: &str, url: &str, anonymous: &str) -> Result<Policy, String> {
        let [listener, url, anonymous_access] = [listener, url, anonymous].map(str::to_owned);
        Policy::new(&Keys { listener, url, anonymous_access, ..Keys::default() }, entry.clone())
    }

    #[test]
    fn refuses_unsafe_configurations() {
        let (open, password, token) = (Entry::Open, Entry::Login(vec!["PLAIN"]), Entry::Token("t".to_owned()));
        for (entry, listener, url, anonymous, expected) in [
            (&open, "http://127.0.0.1:1", "", "", Ok(true)),
            (&open, "http://[::1]:1", "", "read", Ok(false)),
            (&open, "http://:1", "", "", Err("console.anonymous.access")),
            (&open, "https://kafka1:1", "", "none", Err("console.anonymous.access")),
            (&open, "http://localhost:1", "https://proxy.test", "", Err("console.anonymous.access")),
            (&open, "http://:1", "", "read", Ok(false)),
            (&open, "http://:1", "", "write", Ok(true)),
            (&open, "http://:1", "", "yes", Err("must be one of")),
            (&open, ":1", "", "read", Err("console.listener")),
            (&open, "http://:1", "https://proxy.test/a;b", "read", Err("console.url")),
            (&password, "http://localhost:1", "", "", Ok(true)),
            (&password, "http://localhost:1", "", "write", Err("only for a cluster without")),
            (&password, "http://:1", "", "", Err("unencrypted")),
            (&password, "http://localhost:1", "http://proxy.test", "", Err("unencrypted")),
            (&password, "https://:1", "http://proxy.test", "", Err("unencrypted")),
            (&password, "https://:1", "", "", Ok(true)),
            (&password, "http://:1", "https://proxy.test", "", Ok(true)),
            (&token, "http://127.0.0.1:1", "", "", Ok(true)),
            (&token, "https://:1", "", "", Err("loopback")),
            (&token, "http://127.0.0.1:1", "https://proxy.test", "", Err("loopback")),
        ] {
            match (policy(entry, listener, url, anonymous), expected) {
                (Ok(policy), Ok(may_change)) => assert_eq!(policy.may_change, may_change, "{listener} {anonymous}"),
                (Err(reason), Err(part)) => assert!(reason.contains(part), "{reason}"),
                (outcome, _) => panic!("{listener} {url} {anonymous}: {:?}", outcome.err()),
            }
        }
    }

    #[test]
    fn a_protected_cluster_needs_a_password_or_an_identity_provider() {
        let login =
            |names: &[&str]| Protection::Login { mechanisms: names.iter().map(|name| (*name).to_owned()).collect() };
        let entry = |names: &[&str]| Entry::of(&login(names), false);
        assert!(Entry::of(&login(&["OAUTHBEARER"]), true) == Ok(Entry::Login(Vec::new())));
        assert!(Entry::of(&login(&["PLAIN"]), true).is_err() && Entry::of(&Protection::Open, true).is_err());
        assert!(entry(&[]).is_err() && entry(&["OAUTHBEARER"]).is_err());
        assert!(entry(&["PLAIN", "GSSAPI", "SCRAM-SHA-256"]) == Ok(Entry::Login(vec!["SCRAM-SHA-256", "PLAIN"])));
    }

    #[test]
    fn knows_its_own_hosts_and_origins() {
        let direct = policy(&Entry::Open, "http://kafka1:80", "", "read").unwrap();
        let proxied = policy(&Entry::Open, "http://:80", "HTTPS://Proxy.test:443/kafka/", "read").unwrap();
        assert_eq!(proxied.link(), "https://proxy.test/kafka/");

        for host in ["localhost", "LOCALHOST:81", "192.0.2.1:80", "[::1]", "[::1]:80", "kafka1:80"] {
            assert!(direct.allows_host(host), "{host}");
        }
        for host in ["", ":80", "proxy.test", "localhost.other.test", "127.0.0.1.other.test", "[localhost]", "a@kafka1"]
        {
            assert!(!direct.allows_host(host), "{host}");
        }
        assert!(proxied.allows_host("proxy.test") && !proxied.allows_host(""));

        assert!(direct.allows_origin("http://localhost:81", "localhost:81"));
        for origin in ["", "null", "http://localhost", "http://localhost:82", "https://localhost:81"] {
            assert!(!direct.allows_origin(origin, "localhost:81"), "{origin}");
        }
        assert!(proxied.allows_origin("https://proxy.test", "192.0.2.1"));
        assert!(!proxied.allows_origin("http://proxy.test", "proxy.test"));
    }
}
