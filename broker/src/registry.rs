//! The schema registry of this node: Confluent's REST API on a port and a thread of its own.
//!
//! A request passes `gate`, which applies `policy` and `logins`. `store` then responds from its copy of the topic, with
//! the ACLs of `rights`. `milena_registry` decides, and `milena_server::registry` reads and appends. `validation` uses the
//! same copy to check the schema ids of produced records.

mod audit;
mod gate;
mod load;
mod logins;
mod memory;
mod policy;
mod rights;
mod state;
mod store;
mod validation;

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use milena_config::{Listener, ServerConfig, of_listener};
use milena_http::{Address, Bound, Limits, Server};
use milena_metadata::decide::{is_internal, validate_topic_name};
use milena_metrics::activity::SchemaRegistry;
use milena_registry::Level;
use milena_server::node::Node;
use milena_system::memory_of_this_process;
use milena_tls::Tls;
use tokio::runtime::Handle;

use crate::port_keys::{self, choice, invalid, is_secured, value};
use gate::Gate;
use logins::Logins;
use memory::{Budget, RegistryMemory};
use policy::{Anonymous, Entry};
use store::Store;
use validation::Validator;
pub(crate) use validation::validate_without_port;

/// The key that turns the registry on.
pub(crate) const LISTENER: &str = "schema.registry.listener";
/// The listener of `--schema-registry`.
pub(crate) const DEFAULT_LISTENER: &str = "http://127.0.0.1:8081";
const LISTENER_NAME: &str = "schema.registry.listener.name";
const COMPATIBILITY: &str = "schema.registry.compatibility.level";
const LOGGER: &str = "milena.schemas";

/// The SASL mechanisms whose credentials fit into an HTTP header.
const MECHANISMS: [&str; 4] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", "OAUTHBEARER"];
/// Maximum size of a request. It fits the largest schema with its escapes.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Maximum size of the headers of a request. They fit the largest OAuth token.
const HEADER_BYTES_MAX: usize = 144 << 10;
const CONNECTIONS_MAX: usize = 256;

/// The validated configuration of the registry.
pub(crate) struct RegistryPort {
    address: Address,
    tls: Option<Arc<Tls>>,
    entry: Entry,
    compatibility: Level,
}

impl RegistryPort {
    /// Reads the registry's configuration. Returns `None` if the node has no registry.
    pub(crate) fn read(config: &ServerConfig) -> Result<Option<Self>, String> {
        let topic = config.schema_topic();
        if validate_topic_name(topic).is_err() || is_internal(topic) {
            return Err(invalid("schema.registry.topic", topic, "expected the name of a topic that is not internal"));
        }
        let Some(text) = value(config, LISTENER) else { return Ok(None) };
        if !config.process_roles.broker {
            tracing::warn!(target: LOGGER, "{LISTENER} is ignored, because this node does not have the broker role");
            return Ok(None);
        }

        let address: Address = text.parse().map_err(|reason: String| invalid(LISTENER, text, &reason))?;
        let level = value(config, COMPATIBILITY).unwrap_or("backward");
        let compatibility: Level = level.parse().map_err(|reason: String| invalid(COMPATIBILITY, level, &reason))?;
        let choices = [("none", Anonymous::None), ("read", Anonymous::Read), ("write", Anonymous::Write)];
        let anonymous = choice(config, "schema.registry.anonymous.access", &choices)?.unwrap_or(Anonymous::None);
        let users = is_secured(config).then(|| listener_of_users(config)).transpose()?;
        Ok(Some(Self {
            entry: Entry::of(&address, users, anonymous)?,
            tls: port_keys::tls(config, &address, LISTENER)?,
            address,
            compatibility,
        }))
    }

    /// Opens the port, and begins to read the topic. Call it on the broker's runtime.
    pub(crate) fn open(self, node: &Arc<Node>) -> Result<Server, String> {
        let address = self.address.to_string();
        self.start(node).map_err(|error| format!("the schema registry cannot listen on {address}: {error}"))
    }

    fn start(self, node: &Arc<Node>) -> io::Result<Server> {
        let Self { mut address, tls, entry, compatibility } = self;
        let bound = Bound::new(&address.host, address.port, tls)?;
        if policy::is_loopback(&address.host) && !bound.address().ip().is_loopback() {
            return Err(io::Error::other(
                "the host of schema.registry.listener does not resolve to a loopback address",
            ));
        }
        address.port = bound.address().port();
        *node.schema_registry.lock() = Some(SchemaRegistry::default());

        let (node, runtime) = (Arc::clone(node), Handle::current());
        let budget = Budget::of(memory_of_this_process());
        let reads_groups = node.config.reads_groups();
        let limits = Limits {
            connections: CONNECTIONS_MAX,
            header_bytes: if reads_groups { HEADER_BYTES_MAX } else { Limits::default().header_bytes },
            body_bytes: BODY_BYTES_MAX,
            all_bodies_bytes: budget.bodies,
            ..Limits::default()
        };
        let server = bound.serve("schemas", limits, move || {
            let store = Rc::new(Store::new(Arc::clone(&node), runtime, compatibility, budget));
            tokio::task::spawn_local(Rc::clone(&store).follow());
            if let Some(questions) = node.schema_checks.take_questions() {
                tokio::task::spawn_local(Validator::new(&node, &store).run(questions));
            }
            let gate = Rc::new(Gate {
                logins: Logins::new(Arc::clone(&node)),
                node,
                entry,
                store,
                memory: RegistryMemory::new(budget),
            });
            move |request| Rc::clone(&gate).respond(request)
        })?;
        tracing::info!(target: "milena", "Schema registry: {address}");
        Ok(server)
    }
}

/// Names the Kafka listener whose users may log in. By default, the listener between brokers is the last choice.
fn listener_of_users(config: &ServerConfig) -> Result<String, String> {
    let is_usable = |listener: &&Listener| {
        let keys = of_listener(&config.static_config, &listener.name);
        let mut enabled = keys.get("sasl.enabled.mechanisms").map_or("", String::as_str).split(',');
        listener.protocol.uses_sasl() && enabled.any(|name| MECHANISMS.contains(&name.trim()))
    };
    let wanted = value(config, LISTENER_NAME);
    let named = config.listeners.iter().filter(|it| wanted.is_none_or(|name| it.name.eq_ignore_ascii_case(name)));
    let chosen = named.filter(is_usable).min_by_key(|it| it.name == config.inter_broker_listener_name);
    chosen.map(|listener| listener.name.clone()).ok_or_else(|| {
        format!(
            "the cluster uses authentication or an authorizer, so the schema registry needs a login: {LISTENER_NAME} \
             must be a listener with SCRAM, PLAIN or OAUTHBEARER"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &str) -> Result<Entry, String> {
        let base = "schema.registry.listener=http://127.0.0.1:0 listeners=PLAINTEXT://:9092";
        let properties = base.split(' ').chain(lines.split(' ')).filter_map(|line| line.split_once('='));
        RegistryPort::read(&ServerConfig::from_properties(properties).unwrap()).map(|port| port.unwrap().entry)
    }

    #[test]
    fn a_secured_node_never_gets_an_open_registry() {
        let sasl = "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094 sasl.enabled.mechanisms=SCRAM-SHA-256";
        assert_eq!(read(sasl), Ok(Entry::Login { listener: "SASL_PLAINTEXT".to_owned() }));
        for lines in [
            format!("{sasl} schema.registry.listener.name=plaintext").as_str(),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "listeners=PLAINTEXT://:9092,SSL://:9094 ssl.keystore.type=PEM ssl.keystore.location=a \
             listener.name.ssl.ssl.client.auth=requested",
        ] {
            assert!(read(lines).is_err_and(|reason| reason.contains("needs a login")), "{lines}");
        }
    }

    #[test]
    fn a_wrong_value_names_its_key() {
        assert!(read("schema.registry.compatibility.level=full_transitive").is_ok());
        for (key, value) in [
            ("listener", "8081"),
            ("listener", "https://127.0.0.1:0"),
            ("topic", "__consumer_offsets"),
            ("topic", "a/b"),
            ("compatibility.level", "some"),
            ("anonymous.access", "yes"),
        ] {
            let reason = read(&format!("schema.registry.{key}={value}")).unwrap_err();
            assert!(reason.contains(&format!("configuration schema.registry.{key}:")), "{reason}");
        }
    }
}
