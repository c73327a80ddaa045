//! Configuration that changes while the broker runs.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::{ArcSwap, Guard};
use milena_metadata::{ConfigType, MetadataImage, image::ConfigMap, topic_config::Layers};
use tokio::sync::watch;

use super::{
    BrokerSettings, ConfigError, ServerConfig,
    broker_keys::{UpdateMode, base_name, broker_key, replication_rate},
    describe::synonym_names,
    legacy, listeners, log_config,
    providers::Providers,
    readvertised, rules, sasl,
    settings::is_listener_limit,
    shipped::Unset,
    tls::{self, TlsListeners},
    values::{Values, parse, split_list},
};

/// The effective settings. The broker's own dynamic configs override the cluster's dynamic defaults, which override the
/// static configuration. Reading them is one atomic load.
#[derive(Debug)]
pub struct LiveConfig {
    node_id: i32,
    static_config: Arc<BTreeMap<String, String>>,
    settings: ArcSwap<BrokerSettings>,
    tls: TlsListeners,
    providers: Providers,
    changes: watch::Sender<()>,
}

impl LiveConfig {
    /// Starts with the static settings.
    pub fn new(config: &ServerConfig) -> Self {
        Self {
            node_id: config.node_id,
            static_config: Arc::clone(&config.static_config),
            settings: ArcSwap::new(Arc::clone(&config.settings)),
            tls: config.tls.clone(),
            providers: config.providers.clone(),
            changes: watch::Sender::new(()),
        }
    }

    /// Returns the current settings. Do not keep the guard across an await.
    pub fn settings(&self) -> Guard<Arc<BrokerSettings>> {
        self.settings.load()
    }

    /// This broker's configs in `image`, above its static ones.
    pub fn layers<'a>(&'a self, image: &'a MetadataImage) -> Layers<'a> {
        Layers {
            dynamic_broker: image.configs.broker(self.node_id),
            dynamic_default: image.configs.default_broker(),
            static_config: &self.static_config,
        }
    }

    /// Returns a receiver that is notified when the settings may have changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Applies the dynamic configs in `image`. Call it when a delta has changed a broker's configs. A value that cannot
    /// be parsed is ignored, and the other values take effect.
    pub fn on_image(&self, image: &MetadataImage) {
        let (default, own) = (image.configs.default_broker(), image.configs.broker(self.node_id));
        for (key, value) in default.iter().chain(own) {
            if let Err(error) = read_alone(key, value) {
                tracing::error!("The dynamic broker config {key} is ignored: {error}. Set it again, or delete it");
            }
        }
        let set = overlay(&self.static_config, &readable(default), &readable(own));
        match self.providers.resolve_dynamic(&set, &self.static_config) {
            Ok(resolved) => self.tls.reconfigure(&resolved),
            Err(error) => tracing::error!(
                "The changed TLS configs were not applied to any listener: {error}. The previous keystores and \
                 truststores stay in use. Restore the secret, and set the config again"
            ),
        }
        match read(&set) {
            Ok(settings) => {
                self.settings.store(Arc::new(settings));
                self.changes.send_replace(());
            }
            Err(error) => tracing::error!(
                "The changed broker configs were not applied: {error}. Correct or delete that dynamic config"
            ),
        }
    }

    /// Returns a warning if the file asks for a higher `min.insync.replicas` than the one in effect. The cluster's
    /// stored value overrides the file, and follows only the file of the active controller.
    pub fn lowered_min_isr(&self, file: &ServerConfig, image: &MetadataImage) -> Option<String> {
        let (wanted, effective) = (file.settings.min_insync_replicas, self.settings().min_insync_replicas);
        let has_own_value = image.configs.broker(self.node_id).contains_key("min.insync.replicas");
        let entity = if has_own_value { format!("--entity-name {}", self.node_id) } else { "--entity-default".into() };
        let other_way = if image.is_min_isr_from_file && !has_own_value {
            "set it in the files of all controllers and restart them, or "
        } else {
            ""
        };
        (effective < wanted).then(|| {
            format!(
                "min.insync.replicas={wanted} in the configuration file is ignored, because the cluster has stored \
                 the value {effective}. To change that, {other_way}run kafka-configs.sh --bootstrap-server HOST:PORT --alter \
                 --entity-type brokers {entity} --add-config min.insync.replicas={wanted}"
            )
        })
    }
}

impl ServerConfig {
    /// Applies the node's saved dynamic configs for TLS and SASL. It runs at startup, before the node has metadata.
    ///
    /// Only the keystore can fall back to the file's value. For any other key, the file's value may let in more clients.
    pub fn begin_with(&mut self, own: &BTreeMap<String, String>) -> Result<(), String> {
        let set = |is_wanted: fn(&str) -> bool| {
            let wanted = own.iter().filter(|(key, _)| is_wanted(key));
            let own: ConfigMap = wanted.map(|(key, value)| (Arc::from(&**key), Arc::from(&**value))).collect();
            overlay(&self.static_config, &ConfigMap::default(), &readable(&own))
        };
        let (all, without_keystores) =
            (set(|_| true), set(|key| !key.contains("ssl.keystore.") && !key.ends_with("ssl.key.password")));
        sasl::validate(self, &all).map_err(|error| error.to_string())?;
        self.dynamic_sasl = sasl::at_next_start(&all);

        let resolved =
            |set| self.providers.resolve_dynamic(set, &self.static_config).map_err(|error| error.to_string());
        self.tls.begin_with(&[resolved(&all), resolved(&without_keystores)])
    }

    /// Checks that [`ServerConfig::begin_with`] could use all of these dynamic configs.
    pub fn check_dynamic_tls(&self, own: &ConfigMap) -> Result<(), String> {
        let set = overlay(&self.static_config, &ConfigMap::default(), &readable(own));
        let resolved = self.providers.resolve_dynamic(&set, &self.static_config).map_err(|error| error.to_string())?;
        self.tls.check_usable(&resolved).map_err(|error| error.to_string())
    }
}

fn read(set: &BTreeMap<String, String>) -> Result<BrokerSettings, ConfigError> {
    BrokerSettings::from_values(&Values::parse(set)?, set)
}

fn read_alone(key: &str, value: &str) -> Result<BrokerSettings, ConfigError> {
    read(&BTreeMap::from([(key.to_owned(), value.to_owned())]))
}

/// The stored configs that take effect: those whose values can be parsed.
fn readable(configs: &ConfigMap) -> ConfigMap {
    let configs = configs.iter().filter(|(key, value)| read_alone(key, value).is_ok());
    configs.map(|(key, value)| (Arc::clone(key), Arc::clone(value))).collect()
}

/// Applies the dynamic configs on top of the static ones. Read-only keys are skipped. A dynamic key also removes its
/// synonyms from the lower layers.
fn overlay(static_config: &BTreeMap<String, String>, default: &ConfigMap, own: &ConfigMap) -> BTreeMap<String, String> {
    let mut set = static_config.clone();
    let is_dynamic = |key: &str| broker_key(key).is_some_and(|key| key.update_mode != UpdateMode::ReadOnly);
    for layer in [default, own] {
        for (key, value) in layer {
            if is_listener_limit(key) || tls::of_single_listener(key).is_some_and(is_dynamic) {
                set.insert(key.to_string(), value.to_string());
            } else if is_dynamic(key) {
                for synonym in synonym_names(key) {
                    set.remove(synonym);
                }
                set.insert(key.to_string(), value.to_string());
            }
        }
        set.extend(legacy::timestamp_limits(|key| layer.get(key).map(|value| &**value)));
    }
    set
}

/// The operation that IncrementalAlterConfigs applies to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlterOperation {
    /// Sets the key to the value.
    Set,
    /// Removes the key.
    Delete,
    /// Adds items to a list.
    Append,
    /// Removes items from a list.
    Subtract,
}

/// One key of an IncrementalAlterConfigs request. The caller has already refused a `Set` without a value.
#[derive(Debug, Clone, Copy)]
pub struct Alteration<'a> {
    pub name: &'a str,
    pub operation: AlterOperation,
    /// The value, or the items.
    pub value: Option<&'a str>,
}

/// The scope of the altered configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerScope {
    /// This broker's configs: the resource name is its id.
    ThisBroker,
    /// The default of all brokers: the resource name is empty.
    ClusterDefault,
    /// In a request to the controller listener: the configs of the node with this id, or the default of all brokers.
    AtController(Option<i32>),
}

impl BrokerScope {
    /// The node whose configs are altered; `None` for the default of all brokers.
    fn node_id(self, config: &ServerConfig) -> Option<i32> {
        match self {
            Self::ThisBroker => Some(config.node_id),
            Self::ClusterDefault => None,
            Self::AtController(node_id) => node_id,
        }
    }

    fn stored<'a>(self, config: &ServerConfig, image: &'a MetadataImage) -> &'a ConfigMap {
        self.node_id(config).map_or(image.configs.default_broker(), |node_id| image.configs.broker(node_id))
    }
}

/// Why an alteration of a broker's configs is refused; the texts are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAlteration {
    /// `INVALID_REQUEST` (42).
    #[error("{0}")]
    InvalidRequest(String),
    /// `INVALID_CONFIG` (40).
    #[error("{0}")]
    InvalidConfig(String),
}

/// Validates alterations before they are sent to the controller, as `ConfigAdminManager.preprocess` and
/// `DynamicBrokerConfig.validate` do.
///
/// On the controllers' listener the checks that need the running broker are left out. Kafka's controllers check no
/// value at all, and its brokers ignore a bad one. Milena refuses it.
///
/// # Errors
/// The first check that fails; nothing of the resource is altered then.
pub fn validate_broker_alter(
    config: &ServerConfig,
    image: &MetadataImage,
    scope: BrokerScope,
    alterations: &[Alteration<'_>],
) -> Result<(), InvalidAlteration> {
    let mut resulting = scope.stored(config, image).clone();
    for alteration in alterations {
        let name = alteration.name;
        let value = alteration.value.unwrap_or_default();
        match alteration.operation {
            AlterOperation::Set => {
                resulting.insert(name.into(), value.into());
            }
            AlterOperation::Delete => {
                resulting.remove(name);
            }
            AlterOperation::Append | AlterOperation::Subtract => {
                let base = base_name(name);
                let Some(key) = broker_key(base) else {
                    return Err(InvalidAlteration::InvalidConfig(format!("Unknown config name: {name}")));
                };
                if key.definition.kind != ConfigType::List {
                    let verb = if alteration.operation == AlterOperation::Append { "append" } else { "subtract" };
                    return Err(InvalidAlteration::InvalidConfig(format!(
                        "Config value {verb} is not allowed for config key: {name}"
                    )));
                }
                let before = resulting.get(name).map(|value| &**value).or(key.definition.default).unwrap_or_default();
                let mut items = split_list(before);
                let operands = split_list(value);
                if alteration.operation == AlterOperation::Append {
                    items.extend(operands);
                } else {
                    items.retain(|item| !operands.contains(item));
                }
                resulting.insert(name.into(), split_list(&items.join(",")).join(",").into());
            }
        }
    }
    validate(config, image, scope, &resulting, alterations.iter().map(|alteration| alteration.name))
}

/// Validates the configs of AlterConfigs, which replace all configs of their scope.
///
/// # Errors
/// As [`validate_broker_alter`].
pub fn validate_broker_replace(
    config: &ServerConfig,
    image: &MetadataImage,
    scope: BrokerScope,
    entries: &[(&str, &str)],
) -> Result<(), InvalidAlteration> {
    let resulting = entries.iter().map(|(name, value)| (Arc::from(*name), Arc::from(*value))).collect();
    validate(config, image, scope, &resulting, entries.iter().map(|(name, _)| *name))
}

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The keys that can be altered only with a listener prefix (`DYNAMIC_SECURITY_CONFIGS`).
const PER_LISTENER_ONLY: [&str; 10] = [
    "ssl.keystore.type",
    "ssl.key.password",
    "ssl.keystore.key",
    "ssl.truststore.type",
    "ssl.keystore.location",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
    "ssl.keystore.password",
    "ssl.keystore.certificate.chain",
];

/// The only keys that may have a listener prefix in the cluster-wide default config (`CLUSTER_LEVEL_LISTENER_CONFIGS`).
const CLUSTER_LEVEL_LISTENER: [&str; 4] =
    ["max.connections", "num.network.threads", "max.connection.creation.rate", "ssl.max.net.write.buffer.bytes"];

/// Thread counts, which may at most double or halve in one step.
const THREAD_COUNTS: [&str; 9] = [
    "num.io.threads",
    "num.network.threads",
    "num.replica.fetchers",
    "num.recovery.threads.per.data.dir",
    "background.threads",
    "remote.log.reader.threads",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
];

/// `order` has the keys in the order of the request, so that an error message lists them as they were sent.
fn validate<'a>(
    config: &ServerConfig,
    image: &MetadataImage,
    scope: BrokerScope,
    resulting: &ConfigMap,
    order: impl Iterator<Item = &'a str>,
) -> Result<(), InvalidAlteration> {
    let names: Vec<&str> = order.filter(|name| resulting.contains_key(*name)).collect();
    // Only the keys of the request are checked one by one. A stored entry that has no effect, such as one that Kafka 3
    // accepted, must not refuse a change of other keys, or its own removal.
    let sent = resulting.iter().filter(|(name, _)| names.contains(&&***name));
    let sent = sent.map(|(name, value)| (Arc::clone(name), Arc::clone(value)));
    let resulting: &ConfigMap = &readable(resulting).into_iter().chain(sent).collect();
    let is_at_controller = matches!(scope, BrokerScope::AtController(_));
    if is_at_controller {
        check_cordons_nothing(scope.stored(config, image), resulting)?;
    }

    let listed = |what: &str, matches: &dyn Fn(&str) -> bool| {
        let found: Vec<&str> = names.iter().copied().filter(|name| matches(name)).collect();
        if found.is_empty() {
            return Ok(());
        }
        Err(InvalidAlteration::InvalidRequest(format!("{what}: [{}]", found.join(", "))))
    };
    let mode = |name: &str| broker_key(name).map(|key| key.update_mode);
    let readvertises = scope == BrokerScope::ThisBroker
        && resulting.get(readvertised::KEY).is_some_and(|value| readvertised::is_taken(config, value));
    listed("Cannot update these configs dynamically", &|name| {
        let is_read_only = mode(name) == Some(UpdateMode::ReadOnly)
            || crate::sasl_keys::OF_GROUPS.iter().any(|key| name.ends_with(key));
        is_read_only && !(readvertises && name == readvertised::KEY)
    })?;
    listed("These security configs can be dynamically updated only per-listener using the listener prefix", &|name| {
        PER_LISTENER_ONLY.contains(&name)
    })?;
    for (name, value) in resulting.iter().filter(|(name, _)| names.contains(&&***name)) {
        check_type(base_name(name), value)?;
    }
    let node_id = scope.node_id(config);
    if node_id.is_none() {
        listed("Cannot update these configs at default cluster level, broker id must be specified", &|name| {
            let base = base_name(name);
            mode(name) == Some(UpdateMode::PerBroker) || base != name && !CLUSTER_LEVEL_LISTENER.contains(&base)
        })?;
    }

    let stored_default = readable(image.configs.default_broker());
    let stored_own = readable(image.configs.broker(node_id.unwrap_or(config.node_id)));
    let (default, own) = if node_id.is_some() { (&stored_default, resulting) } else { (resulting, &stored_own) };
    let before = overlay(&config.static_config, &stored_default, &stored_own);
    let mut after = overlay(&config.static_config, default, own);
    // A cordoned log dir may have been removed from `log.dirs` since.
    if !names.contains(&CORDONED_LOG_DIRS) {
        after.remove(CORDONED_LOG_DIRS);
    }
    if !is_at_controller {
        return check_whole(config, &before, &after);
    }

    listed(
        "Listeners cannot be changed while a broker is running; set these configs in its configuration file and \
         restart it",
        &|name| ["listeners", "listener.security.protocol.map"].contains(&name),
    )?;
    // This node's configuration is used in place of the broker's, but the broker has other log dirs.
    after.remove(CORDONED_LOG_DIRS);
    let (old, new) = check_rules(&before, &after)?;
    check_listener_limits(&before, &after)?;
    check_local_retention(&old, &new)
}

/// A controller does not know the paths of a broker's log dirs, so it allows only the removal of entries from the list.
fn check_cordons_nothing(stored: &ConfigMap, resulting: &ConfigMap) -> Result<(), InvalidAlteration> {
    let [before, after] =
        [stored, resulting].map(|configs| split_list(configs.get(CORDONED_LOG_DIRS).map_or("", |value| &**value)));
    if after.iter().all(|log_dir| before.contains(log_dir)) {
        return Ok(());
    }
    // Kafka's message has two spaces.
    Err(InvalidAlteration::InvalidConfig(format!(
        "When updating {CORDONED_LOG_DIRS} via controllers,  the new value must be a subset of the current \
         configuration value."
    )))
}

fn invalid_request(error: &ConfigError) -> InvalidAlteration {
    InvalidAlteration::InvalidRequest(match error {
        ConfigError::Requirement(text) => format!("requirement failed: {text}"),
        other => other.to_string(),
    })
}

fn check_type(name: &str, value: &str) -> Result<(), InvalidAlteration> {
    let definition = replication_rate(name).or_else(|| broker_key(name).map(|key| key.definition));
    let Some(definition) = definition else { return Ok(()) };
    parse(&definition, value).map_err(|error| invalid_request(&error))?;
    // Kafka loads the class; Milena has only the default class and the classes for SASL.
    let exists = Some(value.trim()) == definition.default
        || name.starts_with("sasl.") && milena_sasl::BUILT_IN_CLASSES.contains(&value.trim());
    if definition.kind == ConfigType::Class && !exists {
        let reason = format!("Class {value} could not be found.");
        return Err(invalid_request(&ConfigError::invalid_value(name, value, &reason)));
    }
    if name == "metric.reporters" && !value.trim().is_empty() && Some(value.trim()) != definition.default {
        return Err(reconfiguration(
            "Validation of dynamic config update of Set(metric.reporters) failed with class class \
             kafka.server.DynamicMetricsReporters",
        ));
    }
    Ok(())
}

/// Checks that a broker could start with the resulting configuration. Returns the values before and after the change.
fn check_rules(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(Values, Values), InvalidAlteration> {
    let parsed = || -> Result<(Values, Values), ConfigError> {
        let values = Values::parse(after)?;
        rules::check(&values, after)?;
        BrokerSettings::from_values(&values, after)?;
        Ok((Values::parse(before)?, values))
    };
    let (old, new) = parsed().map_err(|error| invalid_request(&error))?;
    // A configuration file may have such violations, with a warning. A change must not add one.
    let known = rules::tolerated_violations(&old);
    if let Some(reason) = rules::tolerated_violations(&new).into_iter().find(|reason| !known.contains(reason)) {
        return Err(InvalidAlteration::InvalidRequest(reason));
    }
    Ok((old, new))
}

/// Checks the rules, and that this running broker can make the change.
fn check_whole(
    config: &ServerConfig,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), InvalidAlteration> {
    let (old, new) = check_rules(before, after)?;
    for name in THREAD_COUNTS {
        let (old, new) = (old.long(name), new.long(name));
        let failed = format!("Dynamic thread count update validation failed for {name}={new}");
        if new != old && new < old / 2 {
            return Err(reconfiguration(&format!("{failed}, value should be at least half the current value {old}")));
        }
        if new != old && new > old * 2 {
            return Err(reconfiguration(&format!(
                "{failed}, value should not be greater than double the current value {old}"
            )));
        }
    }
    check_listener_limits(before, after)?;
    if sasl::at_next_start(before) != sasl::at_next_start(after) {
        sasl::validate(config, after).map_err(|error| InvalidAlteration::InvalidRequest(error.0))?;
    }
    let resolved = config.providers.resolve_dynamic(after, &config.static_config);
    let stores =
        config.tls.validate(&resolved.map_err(|error| invalid_request(&error))?, &config.inter_broker_listener_name);
    stores.map_err(|error| {
        reconfiguration(&format!("Validation of dynamic config update of SSLFactory failed: {error}"))
    })?;
    check_local_retention(&old, &new)?;
    let (old_cleaners, new_cleaners) = (old.long("log.cleaner.threads"), new.long("log.cleaner.threads"));
    if new_cleaners < old_cleaners / 2 {
        return Err(reconfiguration(&format!(
            "Log cleaner threads cannot be reduced to less than half the current value {old_cleaners}"
        )));
    }
    if new_cleaners > old_cleaners * 2 {
        return Err(reconfiguration(&format!(
            "Log cleaner threads cannot be increased to more than double the current value {old_cleaners}"
        )));
    }
    check_listeners(config, &new, before, after)
}

/// `DynamicLogConfig.validateReconfiguration`: local retention must not exceed total retention, and the lag of uploads must
/// not exceed local retention. A file may break these rules, so only a change of the logs' settings is checked.
fn check_local_retention(old: &Values, new: &Values) -> Result<(), InvalidAlteration> {
    const SAME_AS_TOTAL: i64 = -2;
    let log = log_config::of_broker(new);
    if log == log_config::of_broker(old) {
        return Ok(());
    }
    let refuse = |key: &str, value: i64, reason: &str| {
        Err(reconfiguration(&ConfigError::invalid_value(key, &value.to_string(), reason).to_string()))
    };

    for (local_key, local, key, whole) in [
        ("log.local.retention.ms", log.local_retention_ms, "log.retention.ms", log.retention_ms),
        ("log.local.retention.bytes", log.local_retention_bytes, "log.retention.bytes", log.retention_bytes),
    ] {
        let reason = match local {
            _ if whole < 0 || local == SAME_AS_TOTAL => continue,
            -1 => format!("Value must not be -1 as {key} value is set as {whole}."),
            _ if local > whole => format!("Value must not be more than {key} property value: {whole}"),
            _ => continue,
        };
        return refuse(local_key, local, &reason);
    }

    let (local_ms, local_bytes) = log.local_retention();
    for (key, lag, local_key, local) in [
        ("log.remote.copy.lag.ms", log.remote_copy_lag_ms, "log.local.retention.ms", local_ms),
        ("log.remote.copy.lag.bytes", log.remote_copy_lag_bytes, "log.local.retention.bytes", local_bytes),
    ] {
        if (0..lag).contains(&local) {
            return refuse(key, lag, &format!("Value must not exceed {local_key} (effective value: {local})"));
        }
    }
    Ok(())
}

/// `ListenerConnectionQuota.validateReconfiguration`: only the configuration file may set a listener's limit to zero,
/// whether through the listener's own key or the broker's.
fn check_listener_limits(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), InvalidAlteration> {
    let limits = ["max.connections", "max.connection.creation.rate"];
    let changed = |(name, value): &(&String, &String)| {
        limits.contains(&base_name(name)) && before.get(*name) != Some(value) && value.trim().parse() == Ok(0)
    };
    match after.iter().find(changed) {
        Some((name, value)) => Err(reconfiguration(&format!("Invalid {} {}", base_name(name), value.trim()))),
        None => Ok(()),
    }
}

/// Accepts a dynamic change of the listeners only if it describes the listeners that are already bound.
fn check_listeners(
    config: &ServerConfig,
    values: &Values,
    before: &BTreeMap<String, String>,
    set: &BTreeMap<String, String>,
) -> Result<(), InvalidAlteration> {
    let is_harmless = |key: &str| set.get(key) == before.get(key) || set.get(key) == config.static_config.get(key);
    if is_harmless("listeners") && is_harmless("listener.security.protocol.map") {
        return Ok(());
    }
    let network = listeners::network(values, set, config.process_roles, Unset::AsKafka)
        .map_err(|error| invalid_request(&error))?;
    if network.listeners == config.listeners {
        Ok(())
    } else {
        Err(InvalidAlteration::InvalidRequest(
            "Listeners cannot be changed while this broker is running: set them in its configuration file and restart \
             it"
            .to_owned(),
        ))
    }
}

/// Kafka's error for a reconfiguration that a component of the broker refuses.
fn reconfiguration(text: &str) -> InvalidAlteration {
    InvalidAlteration::InvalidRequest(format!(
        "Invalid value org.apache.kafka.common.config.ConfigException: {text} for configuration Invalid dynamic \
         configuration"
    ))
}
