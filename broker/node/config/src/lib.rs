//! A node's configuration: the properties file, the environment, the command line, and the dynamic configs.
//!
//! [`load()`] reads the layers (shipped values or a file, then `KAFKA_*`, then `--override`) into a typed
//! [`ServerConfig`], and checks them with Kafka's rules and messages. [`BrokerSettings`] holds the values that requests
//! read. [`LiveConfig`] applies the dynamic configs of the metadata image on top of them. [`describe_broker`] and
//! [`validate_broker_alter`] implement DescribeConfigs and AlterConfigs for a broker.
//!
//! A key that Kafka knows is honoured, named in one warning, or refused. The broker never starts unprotected if the
//! configuration asks for security.
//!
//! Absent: reading the wall clock, log directories, and sockets except the requests of `kubernetes` at a start.

mod authorizer;
pub mod broker_keys;
mod describe;
mod dynamic;
pub mod environment;
mod error;
mod file;
mod initial_controllers;
pub mod internal_topics;
pub mod jvm;
mod key_classes;
mod key_names;
mod kubernetes;
mod legacy;
mod listeners;
mod literal;
mod load;
mod log_config;
mod origins;
pub mod providers;
pub mod readvertised;
mod remote;
mod roles;
mod rules;
pub mod sasl;
mod sasl_keys;
mod server_config;
mod session;
mod settings;
mod shipped;
pub mod stored_listeners;
mod tls;
mod tolerated;
mod values;
mod zookeeper;

pub use describe::{ConfigEntry, ConfigSynonym, describe_broker, describe_default_broker, is_sensitive_key};
pub use dynamic::{
    AlterOperation, Alteration, BrokerScope, InvalidAlteration, LiveConfig, validate_broker_alter,
    validate_broker_replace,
};
pub use error::ConfigError;
pub use file::read_client_properties;
pub use initial_controllers::{INITIAL_CONTROLLERS, InitialController, parse_initial_controllers};
pub use key_classes::STRIMZIS_REPORTER;
pub use key_classes::{documentation, is_known as is_known_key};
pub use key_names::of_option;
pub use listeners::{Advertised, Bind, Endpoint, Listener, SecurityProtocol, of_listener};
pub use load::{Loaded, Sources, load, load_without_tls};
pub use load::{explain, given};
pub use log_config::log_config;
pub use milena_jvm::properties;
pub use remote::RemoteConfig;
pub use sasl_keys::has_effect_only_in_file;
pub use server_config::{ProcessRoles, QuorumConfig, ServerConfig, Voter};
pub use settings::{BrokerSettings, ListenerLimits};
pub use tls::is_about_tls;
pub use tls::{TlsListener, TlsListeners};
pub use zookeeper::{ClusterSizeHint, ZooKeeperConfig};
