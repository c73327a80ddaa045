//! Configures the built-in console, and chooses the listener through which it connects to this cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use milena_client::{Address, Settings, registry};
use milena_config::{Listener, ServerConfig, of_listener, sasl};
use milena_console::{Action, Cluster, Connect, Console, DEFAULT_LISTENER, Keys, Oidc, Protection, Schemas};
use milena_metadata::acl::WILDCARD;
use milena_metadata::authorizer::is_about;
use milena_net::rest;
use milena_protocol::principal::Principal;
use milena_sasl::Server;
use milena_sasl::oauth::openid::Bearer;
use milena_server::audit::{Actor, Field, Outcome};
use milena_server::node::Node;
use milena_tls::Tls;

use crate::port_keys::{self, Defaults, flag, invalid, is_secured, value};

const LISTENER: &str = "console.listener";
const LISTENER_NAME: &str = "console.listener.name";

/// The keys that the console inherits from the broker's listener. It never gets the node's certificate or password.
const TRUST: [&str; 3] = ["ssl.truststore.", "ssl.endpoint.identification.algorithm", "ssl.enabled.protocols"];

/// The validated configuration of the console.
pub(super) struct ConsolePort {
    keys: Keys,
    tls: Option<Arc<Tls>>,
    protection: Protection,
    listener_name: String,
    settings: Settings,
    /// The registry in `console.schema.registry.url`.
    schemas: Option<Schemas>,
    is_default: bool,
}

impl ConsolePort {
    /// Reads the console's configuration. Returns `None` if the node has no console.
    pub(super) fn read(config: &ServerConfig, defaults: Defaults) -> Result<Option<Self>, String> {
        let is_default = defaults == Defaults::Loopback;
        let Some(address) = value(config, LISTENER).or(is_default.then_some(DEFAULT_LISTENER)) else { return Ok(None) };
        let text = |key| value(config, key).unwrap_or_default().to_owned();
        let (needs_login, mut unprefixed) = (is_secured(config), unprefixed_keys(config));
        let listener = choose_listener(config, needs_login)?;
        let mut own = of_listener(&config.static_config, &listener.name);
        let prefixed = |reason| format!("console.{reason}");
        // The start of the listener reports a wrong setting.
        let signs_in = unprefixed.contains_key("oidc.issuer");
        let server = signs_in.then(|| sasl::server(config, &listener.name).ok()).flatten();
        inherit_truststore(&mut unprefixed, server.as_ref());
        let mut oidc = Oidc::read(&unprefixed, &own, &config.jvm).map_err(prefixed)?;
        if let Some(claims) = server.as_ref().and_then(Server::user_claims) {
            oidc = oidc.map(|oidc| oidc.with_user_claims(claims.clone()));
        }
        let keys = Keys {
            listener: address.to_owned(),
            url: text("console.url"),
            anonymous_access: text("console.anonymous.access"),
            read_only: flag(config, "console.read.only")?.unwrap_or(false),
            oidc,
            connect: Connect::read(&unprefixed, &config.jvm).map_err(prefixed)?,
        };

        let protection = if needs_login {
            let enabled = own.get("sasl.enabled.mechanisms").filter(|_| listener.protocol.uses_sasl());
            Protection::Login {
                mechanisms: enabled.iter().flat_map(|it| it.split(',')).map(|it| it.trim().to_owned()).collect(),
            }
        } else {
            Protection::Open
        };
        milena_console::check(&keys, &protection)?;

        own.retain(|key, _| TRUST.iter().any(|start| key.starts_with(start)));
        own.extend(listener.protocol.uses_tls().then(|| ("security.protocol".to_owned(), "SSL".to_owned())));
        let settings = Settings::read(&own)
            .map_err(|error| format!("the console cannot use {}: {}", listener.name, error.message))?;
        let tls = port_keys::tls(
            config,
            &address.parse().map_err(|reason: String| invalid(LISTENER, address, &reason))?,
            LISTENER,
        )?;
        let schemas = Schemas::read(unprefixed, &config.jvm)
            .map_err(|reason| format!("the console cannot use its schema registry: {reason}"))?;
        Ok(Some(Self { keys, tls, protection, listener_name: listener.name.clone(), settings, schemas, is_default }))
    }

    /// Opens the port. The console connects to the address that this broker has registered.
    /// `registry_port` is the port that this node's schema registry has bound.
    pub(super) fn open(mut self, node: &Arc<Node>, registry_port: Option<u16>) -> Result<Console, String> {
        let mut opened = self.start(node, registry_port);
        if self.is_default && opened.is_err() {
            "http://127.0.0.1:0".clone_into(&mut self.keys.listener);
            opened = self.start(node, registry_port);
        }
        opened.map_err(|error| format!("the console cannot listen on {}: {error}", self.keys.listener))
    }

    fn start(&self, node: &Arc<Node>, registry_port: Option<u16>) -> io::Result<Console> {
        let image = node.image();
        let own = image.brokers.get(node.id).and_then(|broker| broker.end_point(&self.listener_name));
        let own = own.ok_or_else(|| io::Error::other(format!("{} is not advertised", self.listener_name)))?;

        let schemas = self.schemas.clone().or_else(|| {
            let keys = own_registry_keys(&node.config, &own.host, registry_port?, &self.protection)?;
            let warn = |reason: &String| {
                tracing::warn!(target: "milena", "The console cannot use the schema registry of this node: {reason}");
            };
            Schemas::read(keys, &node.config.jvm).inspect_err(warn).ok()?
        });

        // The node's own registry writes the lines of the requests that it gets.
        let (audited, has_own_registry) = (Arc::clone(node), self.schemas.is_none());
        let audit = move |action: &Action| {
            if !(has_own_registry && action.is_sent && action.resource_type == "subject") {
                audit(&audited, action);
            }
        };
        let (node, listener) = (Arc::clone(node), self.listener_name.clone());
        let has_host_acl = move |user: &str, token: Option<&Bearer>| has_host_acl(&node, &listener, user, token);
        let cluster = Cluster {
            bootstrap: vec![Address { host: own.host.to_string(), port: own.port }],
            settings: self.settings.clone(),
            protection: self.protection.clone(),
            has_host_acl: Box::new(has_host_acl),
            audit: Box::new(audit),
            schemas,
        };
        milena_console::start(&self.keys, self.tls.clone(), cluster)
    }
}

/// Whether an ACL with a host applies to a user, or to a group in its token.
fn has_host_acl(node: &Node, listener: &str, user: &str, token: Option<&Bearer>) -> bool {
    let (principal, image) = (Principal::user(user), node.image());
    let mut with_host = image.acls.iter().filter(|acl| &*acl.host != WILDCARD).peekable();
    if with_host.peek().is_none() || node.config.authorizer.as_ref().is_some_and(|it| it.is_super_user(&principal)) {
        return false;
    }
    let groups = node.sasl.server(listener).zip(token).map(|(server, token)| server.groups_in(&token.expose()));
    let groups = groups.unwrap_or_default();
    with_host.any(|acl| is_about(&image, acl, &principal, &groups))
}

fn audit(node: &Node, action: &Action) {
    let outcome = match action.status {
        Some(303) => Outcome::SUCCESS,
        None | Some(500..) => Outcome::UNKNOWN,
        Some(status) => Outcome::of_refusal(status),
    };
    let principal = action.user.as_deref().map_or_else(Principal::anonymous, Principal::user);
    let actor = Actor::new(principal.as_str(), Some(action.address), "milena-console");
    let fields = action.values.iter().map(|(key, old, new)| Field::changed(key, old.as_deref(), new.as_deref()));
    node.audit_log.begin(actor, action.name).write((action.resource_type, &action.resource), outcome, fields);
}

/// The keys of the console without their prefix. Among them are those of a registry's client.
fn unprefixed_keys(config: &ServerConfig) -> BTreeMap<String, String> {
    let keys = config.static_config.iter();
    keys.filter_map(|(key, value)| Some((key.strip_prefix("console.")?.to_owned(), value.clone()))).collect()
}

/// Gives the console the listener's truststore for the identity provider, unless the console has its own or uses another host.
fn inherit_truststore(keys: &mut BTreeMap<String, String>, server: Option<&Server>) {
    let Some(issuer) = keys.get("oidc.issuer").and_then(|issuer| rest::host(issuer.trim())) else { return };
    let endpoint = server
        .and_then(Server::jwks)
        .map(|jwks| &jwks.endpoint)
        .filter(|it| rest::host(&it.url).as_ref() == Some(&issuer));
    if !keys.keys().any(|key| key.starts_with("oidc.ssl.truststore.")) {
        let options = endpoint.into_iter().flat_map(milena_sasl::oauth::Endpoint::ssl_options);
        let trust = options.filter(|(key, _)| key.starts_with("ssl.truststore."));
        keys.extend(trust.map(|(key, value)| (format!("oidc.{key}"), value)));
    }
}

/// The client keys for this node's own registry, if the node has one. That client logs in only as the console's user.
fn own_registry_keys(
    config: &ServerConfig,
    advertised_host: &str,
    port: u16,
    protection: &Protection,
) -> Option<BTreeMap<String, String>> {
    let mut address: milena_http::Address = value(config, "schema.registry.listener")?.parse().ok()?;
    address.port = port;
    let ip = address.host.parse::<IpAddr>().ok();
    let takes_passwords = address.secure || address.host == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
    if address.host.is_empty() || ip.is_some_and(|ip| ip.is_unspecified()) {
        // The certificate names the advertised host.
        let loopback = if matches!(ip, Some(IpAddr::V6(_))) { "::1" } else { "127.0.0.1" };
        (if address.secure { advertised_host } else { loopback }).clone_into(&mut address.host);
    }

    let mut keys = unprefixed_keys(config);
    keys.retain(|key, _| key.starts_with("schema.registry.ssl."));
    if keys.is_empty() {
        let trust = config.static_config.iter().filter(|(key, _)| TRUST.iter().any(|start| key.starts_with(start)));
        keys.extend(trust.map(|(key, value)| (format!("schema.registry.{key}"), value.clone())));
    }
    keys.insert(registry::URL.to_owned(), address.to_string());
    let allows_changes = value(config, "console.schema.registry.allow.changes").unwrap_or("true");
    keys.insert("schema.registry.allow.changes".to_owned(), allows_changes.to_owned());
    if takes_passwords && matches!(protection, Protection::Login { .. }) {
        keys.insert("basic.auth.credentials.source".to_owned(), "SASL_INHERIT".to_owned());
    }
    Some(keys)
}

/// Returns the listener in `console.listener.name`. Otherwise prefers a SASL listener if a login is needed, one with
/// OAUTHBEARER for an identity provider, and then the inter-broker listener, which this host can reach.
fn choose_listener(config: &ServerConfig, needs_login: bool) -> Result<&Listener, String> {
    if let Some(name) = value(config, LISTENER_NAME) {
        let named = config.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name));
        return named.ok_or_else(|| invalid(LISTENER_NAME, name, "this broker has no such listener"));
    }
    let lacks_tokens = |listener: &Listener| {
        let enabled = of_listener(&config.static_config, &listener.name).remove("sasl.enabled.mechanisms");
        value(config, "console.oidc.issuer").is_some() && !enabled.unwrap_or_default().contains("OAUTHBEARER")
    };
    let rank = |it: &&Listener| {
        (needs_login && !it.protocol.uses_sasl(), lacks_tokens(it), it.name != config.inter_broker_listener_name)
    };
    config.listeners.iter().min_by_key(rank).ok_or_else(|| format!("{LISTENER} needs a node with the broker role"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &str) -> Result<ConsolePort, String> {
        let base = "console.listener=http://127.0.0.1:0 listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094";
        let properties = base.split(' ').chain(lines.split(' ')).filter_map(|line| line.split_once('='));
        ConsolePort::read(&ServerConfig::from_properties(properties).unwrap(), Defaults::Closed).map(Option::unwrap)
    }

    #[test]
    fn the_own_registry_gets_only_the_password_of_a_user_and_only_in_private() {
        for (listener, url, has_password) in [
            ("https://:8081", "https://node.test:8081", true),
            ("http://127.0.0.1:0", "http://127.0.0.1:8081", true),
            ("http://0.0.0.0:8081", "http://127.0.0.1:8081", false),
        ] {
            let properties = [("schema.registry.listener", listener), ("console.basic.auth.user.info", "a:b")];
            let config = ServerConfig::from_properties(properties).unwrap();
            let keys =
                own_registry_keys(&config, "node.test", 8081, &Protection::Login { mechanisms: Vec::new() }).unwrap();
            assert_eq!(keys[registry::URL], url);
            assert_eq!(keys.contains_key("basic.auth.credentials.source"), has_password, "{listener}");
            assert!(!keys.contains_key("basic.auth.user.info"));
        }
    }

    #[test]
    fn the_console_trusts_its_provider_as_the_listener_does() {
        let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                    ssl.truststore.location=ca ssl.keystore.location=node;";
        let config = ServerConfig::from_properties([
            ("listeners", "SASL_PLAINTEXT://:9092"),
            ("inter.broker.listener.name", "SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", jaas),
            ("sasl.oauthbearer.jwks.endpoint.url", "https://login.test/keys"),
            ("sasl.oauthbearer.expected.issuer", "a"),
            ("sasl.oauthbearer.expected.audience", "b"),
        ])
        .unwrap();
        let stores = |lines: &str| {
            let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
            let mut keys = pairs.map(|(key, value)| (format!("oidc.{key}"), value.to_owned())).collect();
            inherit_truststore(&mut keys, sasl::server(&config, &config.listeners[0].name).ok().as_ref());
            keys.into_values().skip(1).collect::<Vec<_>>()
        };
        assert_eq!(stores("issuer=https://login.test/realm"), ["ca"]);
        assert_eq!(stores("issuer=https://login.test ssl.truststore.location=own"), ["own"]);
        assert!(stores("issuer=https://other.test").is_empty());
    }

    #[test]
    fn a_secured_node_never_gets_a_console_through_an_open_listener() {
        let port = read("sasl.enabled.mechanisms=SCRAM-SHA-256").unwrap();
        assert_eq!(port.listener_name, "SASL_PLAINTEXT");
        assert!(matches!(port.protection, Protection::Login { mechanisms } if mechanisms == ["SCRAM-SHA-256"]));

        for lines in [
            "sasl.enabled.mechanisms=SCRAM-SHA-256 console.listener.name=plaintext",
            "sasl.enabled.mechanisms=OAUTHBEARER",
            "listeners=PLAINTEXT://:9092 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "listeners=PLAINTEXT://:9092,SSL://:9094 ssl.keystore.type=PEM ssl.keystore.location=a \
             listener.name.ssl.ssl.client.auth=requested",
        ] {
            assert!(read(lines).is_err_and(|reason| reason.contains("--command-config")), "{lines}");
        }
        assert!(matches!(read("listeners=PLAINTEXT://:9092").unwrap().protection, Protection::Open));
    }
}
