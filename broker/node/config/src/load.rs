//! The layers of a configuration, lowest first: shipped values or a file, `KAFKA_*`, `--override`.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use milena_jvm::JvmOptions;

use super::{
    BrokerSettings, ConfigError, ProcessRoles, QuorumConfig, RemoteConfig, ServerConfig, TlsListeners, environment,
    file, jvm, key_classes, key_names, legacy, listeners, literal,
    origins::{Origins, public_value},
    providers, rules, session,
    shipped::{self, Unset},
    tolerated,
    values::Values,
    zookeeper::ZooKeeperConfig,
};

/// Where a configuration comes from.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The properties file that the command line names.
    pub file: Option<PathBuf>,
    /// The process's environment.
    pub environment: Vec<(String, String)>,
    /// `--override key=value`, in their order.
    pub overrides: Vec<(String, String)>,
}

impl Sources {
    /// Whether the sources set no key.
    pub fn is_empty(&self) -> bool {
        self.file.is_none() && self.overrides.is_empty() && environment::keys(&self.environment).next().is_none()
    }

    /// Whether there is no file, no override, and no variable for a broker key. An application's
    /// `KAFKA_BOOTSTRAP_SERVERS` is not such a variable.
    pub fn configure_nothing(&self) -> bool {
        let is_of_broker = |key: &str| key_classes::is_known(key) || key_names::meant(key).is_some();
        let mut variables = environment::keys(&self.environment);
        self.file.is_none() && self.overrides.is_empty() && !variables.any(|(_, key, _)| is_of_broker(&key))
    }
}

/// A loaded configuration, with the messages for the operator.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The configuration.
    pub config: ServerConfig,
    /// One line each, to be logged at WARN.
    pub warnings: Vec<String>,
    /// Information about the configuration that every startup logs at INFO, one line each.
    pub notes: Vec<String>,
}

/// The merged sources, not validated yet.
struct Layers {
    set: BTreeMap<String, String>,
    origins: Origins,
    unset: Unset,
    shipped: BTreeMap<String, String>,
    warnings: Vec<String>,
}

fn layers(sources: &Sources) -> Result<Layers, ConfigError> {
    let mut file = sources.file.as_deref().map(file::read).transpose()?;
    let mut origins = file.as_ref().map(Origins::of_file).unwrap_or_default();
    let mut over = BTreeMap::new();
    for (name, key, value) in environment::keys(&sources.environment) {
        origins.add_variable(&key, name);
        over.insert(key, value.to_owned());
    }
    for (key, value) in &sources.overrides {
        let key = key_names::meant(key).unwrap_or_else(|| key.clone());
        origins.add_override(&key);
        over.insert(key, value.clone());
    }
    let (unset, shipped) = match file {
        Some(_) => (Unset::AsKafka, BTreeMap::new()),
        None => (Unset::LoopbackListeners, shipped::values()),
    };
    let warnings = file.as_mut().map(|file| std::mem::take(&mut file.warnings)).unwrap_or_default();
    let mut set = file.map_or_else(|| shipped.clone(), |file| file.values);
    if unset == Unset::LoopbackListeners && over.contains_key("log.dir") {
        // The shipped `log.dirs` must not win over it.
        set.remove("log.dirs");
    }
    set.extend(over);
    Ok(Layers { set, origins, unset, shipped, warnings })
}

/// The keys and values that the sources give, unchecked.
pub fn given(sources: &Sources) -> Result<BTreeMap<String, String>, ConfigError> {
    Ok(layers(sources)?.set)
}

/// `key=value` and its origin for each key of `config`, or of the sources if they were refused. Secrets are hidden.
pub fn explain(sources: &Sources, config: Option<&ServerConfig>) -> Vec<(String, String)> {
    let Ok(Layers { set, origins, shipped, .. }) = layers(sources) else { return Vec::new() };
    let explained = config.map_or(&set, |config| &config.static_config).iter().map(|(key, value)| {
        let location = origins.location(key);
        let ours = if shipped.contains_key(key) { "the default without a file" } else { "implied" };
        (format!("{key}={}", public_value(key, value)), location.strip_prefix(" in ").unwrap_or(ours).to_owned())
    });
    explained.collect()
}

/// Merges the sources, and validates the result.
///
/// # Errors
/// The file is unreadable or ambiguous, or Kafka or this broker refuses a value. Only the first error is returned.
pub fn load(sources: &Sources) -> Result<Loaded, ConfigError> {
    load_and(sources, read_tls)
}

/// As [`load`], for a command that opens no connection. It may run before the keystores exist.
pub fn load_without_tls(sources: &Sources) -> Result<Loaded, ConfigError> {
    load_and(sources, Ok)
}

fn load_and(sources: &Sources, finish: fn(Loaded) -> Result<Loaded, ConfigError>) -> Result<Loaded, ConfigError> {
    let Layers { mut set, origins, unset, shipped, mut warnings } = layers(sources)?;
    if let Some(file) = sources.file.as_ref().filter(|_| set.is_empty()) {
        return Err(ConfigError::EmptyFile(file.clone()));
    }
    let providers = providers::resolve(&mut set).map_err(|error| origins.locate(error, &set))?;
    let name = sources.file.as_ref().map(|file| file.display().to_string());
    warnings.extend(tolerated::tolerate(&mut set, &origins, name.as_deref())?);
    warnings.extend(literal::warnings(&set, &origins));
    let variables = origins.variables(&set);
    let jvm = JvmOptions::of_node(&sources.environment).map_err(|error| ConfigError::Invalid(error.to_string()))?;
    warnings.extend(jvm::check(&jvm)?);
    let checked =
        check_set(set.clone(), unset, &shipped, jvm).and_then(finish).map_err(|error| origins.locate(error, &set))?;
    warnings.extend(checked.warnings);
    let mut config = checked.config;
    config.providers = providers;
    config.refused_if_new = literal::own_paths(&set, config.remote.is_some());
    config.cluster_id = environment::cluster_id(&sources.environment);
    if let Some(remote) = &mut config.remote {
        remote.take_environment(&sources.environment);
    }
    let notes = variables.into_iter().chain([directories(&config)]).collect();
    Ok(Loaded { config, warnings, notes })
}

/// A log line with the absolute paths of the data directories.
fn directories(config: &ServerConfig) -> String {
    let log_dirs: Vec<String> = config.log_dirs.iter().map(|dir| literal::absolute(dir)).collect();
    let metadata = literal::absolute(&config.metadata_log_dir);
    let elsewhere = if log_dirs.contains(&metadata) { String::new() } else { format!("; metadata in {metadata}") };
    format!("Log directories: {}{elsewhere}", log_dirs.join(", "))
}

/// Checks a complete set of keys.
pub(super) fn check(set: BTreeMap<String, String>, unset: Unset) -> Result<Loaded, ConfigError> {
    check_set(set, unset, &BTreeMap::new(), JvmOptions::default()).and_then(read_tls)
}

/// Like [`check`], without TLS. A key that still has its value from `shipped` causes no warning.
fn check_set(
    mut set: BTreeMap<String, String>,
    unset: Unset,
    shipped: &BTreeMap<String, String>,
    jvm: JvmOptions,
) -> Result<Loaded, ConfigError> {
    let mut warnings = legacy::translate(&mut set, unset)?;
    let zookeeper = ZooKeeperConfig::read(&set, &mut warnings);
    set.entry("process.roles".to_owned()).or_insert_with(|| "broker,controller".to_owned());
    let is_node_id_set = set.contains_key("node.id");
    if !is_node_id_set {
        set.insert("node.id".to_owned(), "1".to_owned());
    }
    // Add the synonym only after parsing, so that an error names the key that was set.
    set.remove("broker.id");
    let values = Values::parse(&set)?;
    set.insert("broker.id".to_owned(), set["node.id"].clone());
    rules::check(&values, &set)?;
    let roles = roles(&values);
    let network = listeners::network(&values, &set, roles, unset)?;
    warnings.extend(key_classes::check(&set, shipped, &values)?);
    let log_dirs: Vec<PathBuf> =
        values.optional_list("log.dirs").unwrap_or_else(|| values.list("log.dir")).iter().map(PathBuf::from).collect();
    let metadata_log_dir =
        values.optional_text("metadata.log.dir").map(PathBuf::from).or_else(|| log_dirs.first().cloned()).ok_or_else(
            || ConfigError::Invalid("At least one log directory must be defined via log.dirs or log.dir.".to_owned()),
        )?;
    let time = |key: &str| {
        let default = session::default_ms(key, &set).filter(|_| !set.contains_key(key));
        Duration::from_millis(default.unwrap_or_else(|| values.long(key)).max(1) as u64)
    };
    let config = ServerConfig {
        node_id: values.int("node.id"),
        is_node_id_set,
        process_roles: roles,
        cluster_id: None,
        remote: if roles.broker { RemoteConfig::read(&set, &values, &jvm)? } else { None },
        jvm,
        listeners: network.listeners,
        controller_listeners: network.controller_listeners,
        controller_protocol: network.controller_protocol,
        tls: TlsListeners::default(),
        inter_broker_listener_name: network.inter_broker_listener_name,
        rack: values.optional_text("broker.rack").map(str::to_owned),
        authorizer: super::authorizer::read(&set, &mut warnings)?,
        log_dirs,
        metadata_log_dir,
        quorum: QuorumConfig {
            voters: values
                .list("controller.quorum.voters")
                .iter()
                .map(|entry| listeners::parse_voter(entry))
                .collect::<Result<_, _>>()?,
            bootstrap_servers: values
                .list("controller.quorum.bootstrap.servers")
                .iter()
                .map(|entry| listeners::parse_bootstrap_server(entry))
                .collect::<Result<_, _>>()?,
            zookeeper,
            joins_by_itself: values.boolean("controller.quorum.auto.join.enable"),
            heartbeat_interval: time(session::HEARTBEAT_INTERVAL),
            session_timeout: time(session::SESSION_TIMEOUT),
            is_session_timeout_set: set.contains_key(session::SESSION_TIMEOUT),
            election_timeout: time("controller.quorum.election.timeout.ms"),
            fetch_timeout: time("controller.quorum.fetch.timeout.ms"),
            registration_timeout: time("initial.broker.registration.timeout.ms"),
            snapshot_bytes: values.long("metadata.log.max.record.bytes.between.snapshots") as u64,
            snapshot_interval: Duration::from_millis(values.long("metadata.log.max.snapshot.interval.ms") as u64),
        },
        settings: Arc::new(BrokerSettings::from_values(&values, &set)?),
        static_config: Arc::new(shown(set, unset)),
        fitted_keys: Default::default(),
        providers: providers::Providers::default(),
        dynamic_sasl: BTreeMap::new(),
        refused_if_new: Vec::new(),
    };
    Ok(Loaded { config, warnings, notes: Vec::new() })
}

fn read_tls(mut loaded: Loaded) -> Result<Loaded, ConfigError> {
    loaded.config.tls = TlsListeners::read(&loaded.config)?;
    loaded.warnings.extend(loaded.config.tls.warnings(&loaded.config.static_config));
    Ok(loaded)
}

fn roles(values: &Values) -> ProcessRoles {
    let roles = values.list("process.roles");
    let has = |name: &str| roles.iter().any(|role| role == name);
    ProcessRoles { broker: has("broker"), controller: has("controller") }
}

/// The static configs for DescribeConfigs: all keys that were set, and the loopback listeners of a startup without a
/// file.
fn shown(mut set: BTreeMap<String, String>, unset: Unset) -> BTreeMap<String, String> {
    if unset == Unset::LoopbackListeners && !set.contains_key("listeners") {
        set.insert("listeners".to_owned(), "PLAINTEXT://localhost:9092".to_owned());
        set.entry("advertised.listeners".to_owned()).or_insert_with(|| "PLAINTEXT://localhost:9092".to_owned());
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An application's variable closed the console, and delayed each new group by three seconds.
    #[test]
    fn only_the_variable_of_a_brokers_key_is_a_configuration() {
        let with = |name: &str| Sources { environment: vec![(name.to_owned(), "1".to_owned())], ..Sources::default() };
        for name in ["KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS", "KAFKA_GROUP_ID", "PATH"] {
            assert!(with(name).configure_nothing(), "{name}");
            assert_eq!(given(&with(name)).unwrap()["group.initial.rebalance.delay.ms"], "0", "{name}");
        }
        for name in "KAFKA_NUM_PARTITIONS KAFKA_CFG_NODE_ID KAFKA_PORT KAFKA_SUPER_USERS KAFKA_CONSOLE_READ_ONLY \
                     KAFKA_ZOOKEEPER_CONNECT KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG"
            .split(' ')
        {
            assert!(!with(name).configure_nothing(), "{name}");
        }
    }
}
