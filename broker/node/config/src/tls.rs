//! The TLS of each listener that uses it, and the rules for changing it while the broker runs.
//!
//! Source: Kafka's `ChannelBuilders` and `SslFactory`. No store is read before the start: `storage format` needs none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_jvm::JvmOptions;
use milena_tls::{Configs, Error, PrincipalRules, Role, Settings, Tls};

use super::{ConfigError, Listener, SecurityProtocol, ServerConfig, broker_keys::base_name, of_listener};

type Keys = BTreeMap<String, String>;

const RULES: &str = "ssl.principal.mapping.rules";

/// The TLS settings by listener name. Clones share their stores.
#[derive(Debug, Clone, Default)]
pub struct TlsListeners(BTreeMap<String, TlsListener>);

/// The TLS of one listener, also for connections to the listener of this name on other nodes.
#[derive(Debug, Clone)]
pub struct TlsListener {
    /// Its stores and settings.
    pub tls: Arc<Tls>,
    /// `ssl.principal.mapping.rules`
    pub rules: Arc<PrincipalRules>,
    /// SSL or SASL_SSL.
    pub protocol: SecurityProtocol,
    role: Role,
    jvm: JvmOptions,
}

impl TlsListeners {
    /// Reads the keys of all listeners that this node serves or connects to.
    ///
    /// # Errors
    /// Keys are malformed, or a listener that is served has no keystore.
    pub fn read(config: &ServerConfig) -> Result<Self, ConfigError> {
        let served = config.listeners.iter().chain(&config.controller_listeners);
        let served: BTreeMap<_, _> = served.map(|listener| (listener.name.as_str(), listener.protocol)).collect();
        let read = |name: &str, protocol| -> Result<TlsListener, Error> {
            let is_between_nodes = name == config.inter_broker_listener_name
                || config.listener_of_controllers().is_some_and(|(it, _)| it == name);
            let role = if is_between_nodes { Role::Node } else { Role::Listener };
            let settings = Settings::read_under(&keys_of(&config.static_config, name, protocol), &config.jvm, role)?;
            if served.contains_key(name) && !settings.has_keystore() {
                return Err("the listener has no certificate: set ssl.keystore.location or ssl.keystore.key".into());
            }
            let keys = of_listener(&config.static_config, name);
            let rules = PrincipalRules::parse(keys.get(RULES).map_or("DEFAULT", |rules| rules))?;
            Ok(TlsListener {
                tls: Arc::new(Tls::new(settings)),
                rules: Arc::new(rules),
                protocol,
                role,
                jvm: config.jvm.clone(),
            })
        };
        let all = served.clone().into_iter().chain(config.listener_of_controllers());
        let secured = all.filter(|(_, protocol)| protocol.uses_tls()).map(|(name, protocol)| {
            Ok((name.to_owned(), read(name, protocol).map_err(|error| refused(name, &error))?))
        });
        secured.collect::<Result<_, _>>().map(Self)
    }

    /// `None` for a listener without TLS.
    pub fn get(&self, listener: &str) -> Option<&TlsListener> {
        self.0.get(listener)
    }

    /// Whether no listener uses TLS.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Warnings about keys that look as if they secured a listener, and do not.
    pub(super) fn warnings(&self, set: &Keys) -> Vec<String> {
        let prefix = |name: &str| format!("listener.name.{}.", name.to_lowercase());
        let serves_tls = !self.0.is_empty() || https_ports(set).next().is_some();
        let is_used = |key: &str| {
            (serves_tls && key.starts_with("ssl.")) || self.0.keys().any(|name| key.starts_with(&prefix(name)))
        };
        let keys = set.keys().map(String::as_str).filter(|key| is_about_tls(key) && !is_used(key));
        let unused = keys.collect::<Vec<_>>().join(", ");
        let mut warnings = Vec::new();
        if !unused.is_empty() {
            let which = if self.0.is_empty() { "" } else { " with this name in lower case" };
            warnings
                .push(format!("these keys are accepted without effect, since no listener{which} uses TLS: {unused}"));
        }
        let requests_certificates = set.get("ssl.client.auth").is_some_and(|value| value.trim() != "none");
        for (name, listener) in &self.0 {
            let own = format!("{}ssl.client.auth", prefix(name));
            if requests_certificates && listener.protocol.uses_sasl() && !set.contains_key(&own) {
                warnings.push(format!("ssl.client.auth does not apply to a listener with SASL; set {own} instead"));
            }
            // Startup checks a listener that requires certificates, when it knows the dynamic configs.
            let settings = listener.tls.settings();
            if settings.checks_clients_by_system() && !settings.requires_client_certificate() {
                warnings.push(format!(
                    "the listener {name} accepts client certificates from all public certificate authorities: set \
                     ssl.truststore.location"
                ));
            }
            if of_listener(set, name).get(RULES).is_some_and(|rules| rules.contains("[[:")) {
                warnings.push(format!(
                    "{RULES} of the listener {name} seems to use a POSIX class such as [[:alnum:]], which Java's \
                     regular expressions do not have. The rule may match the wrong names: write \\p{{Alnum}} instead"
                ));
            }
        }
        warnings
    }

    /// Reads all stores.
    ///
    /// # Errors
    /// The first one that cannot be used.
    pub fn load(&self) -> Result<(), ConfigError> {
        self.0.iter().try_for_each(|(name, it)| it.tls.configs().map(drop).map_err(|error| refused(name, &error)))
    }

    /// Checks that brokers with the same stores accept each other on this listener.
    ///
    /// # Errors
    /// Why they would not.
    pub fn check_trusts_itself(&self, listener: &str) -> Result<(), ConfigError> {
        let Some(TlsListener { tls, .. }) = self.get(listener) else { return Ok(()) };
        let checked = tls.configs().and_then(|configs| configs.check_trusts(&configs));
        checked.map_err(|error| {
            refused(listener, &format!("brokers would not be able to connect to each other: {error}").into())
        })
    }

    /// Applies the keys that were in effect before this startup. If their keystores are unusable, it falls back to the
    /// keystores in the configuration file, because dynamic configs can be corrected only after the node has reached
    /// the quorum.
    pub(super) fn begin_with(&self, sets: &[Result<Keys, String>; 2]) -> Result<(), String> {
        for (name, listener) in &self.0 {
            // Each result has the settings, and the error if other nodes would refuse their certificate.
            let [kept, of_file] = sets.each_ref().map(|set| -> Result<_, Error> {
                let settings = listener.settings(name, set.as_ref().map_err(Clone::clone)?)?;
                let configs = Configs::load(&settings)?;
                Ok((settings, configs.check_trusts(&configs).err().filter(|_| listener.role == Role::Node)))
            });
            let settings = match (kept, of_file) {
                (Ok((_, Some(error))), Ok((settings, None))) | (Err(error), Ok((settings, _))) => {
                    tracing::warn!(
                        "The listener {name} starts with the keystore from the configuration file instead of the \
                         dynamic config: {error}"
                    );
                    settings
                }
                (Ok((settings, Some(error))), _) => {
                    tracing::warn!(
                        "Other nodes may reject the listener {name}: {error}. The listener starts with the dynamic \
                         configs in security.properties, a file next to the metadata log. To use the keystore and \
                         truststore from the configuration file instead, move security.properties away"
                    );
                    settings
                }
                (Ok((settings, None)), _) => settings,
                (Err(error), Err(_)) => return Err(refused(name, &error).to_string()),
            };
            listener.tls.reconfigure(settings);
        }
        Ok(())
    }

    /// Checks that each listener can use these keys.
    pub(super) fn check_usable(&self, set: &Keys) -> Result<(), ConfigError> {
        self.0.iter().try_for_each(|(name, listener)| {
            let configs = listener.settings(name, set).and_then(|settings| Configs::load(&settings));
            configs.map(drop).map_err(|error| refused(name, &error))
        })
    }

    /// Applies the effective keys to each listener.
    pub(super) fn reconfigure(&self, set: &Keys) {
        for (name, listener) in &self.0 {
            match listener.settings(name, set) {
                Ok(settings) => listener.tls.reconfigure(settings),
                Err(error) => {
                    tracing::error!(
                        "The changed TLS configs were not applied to the listener {name}: {error}. Correct or delete \
                         that dynamic config"
                    );
                }
            }
        }
    }

    /// Checks the keys that would be in effect after a change. Brokers change one after the other, so on the
    /// inter-broker listener the old and the new stores must accept each other. An old certificate that has expired
    /// does not block its renewal.
    pub(super) fn validate(&self, set: &Keys, inter_broker_listener: &str) -> Result<(), Error> {
        for (name, listener @ TlsListener { tls, .. }) in &self.0 {
            let (before, after) = (tls.settings(), listener.settings(name, set)?);
            if before == after {
                continue;
            }
            let (old, new) = (tls.configs()?, Configs::load(&after)?);
            old.check_names_are_kept(&new)?;
            if name == inter_broker_listener && old.check_trusts(&old).is_ok() {
                old.check_trusts(&new)?;
                new.check_trusts(&old)?;
                new.check_trusts(&new)?;
            }
        }
        Ok(())
    }
}

impl ServerConfig {
    /// Returns a message for each of these listeners, and each HTTPS port, that requires client certificates and has no
    /// truststore. The dynamic configs that have been applied count, and so does the JVM's option.
    pub fn missing_truststores(&self, is_wanted: impl Fn(&Listener) -> bool) -> Vec<String> {
        if self.settings.ssl_system_truststore_enable {
            return Vec::new();
        }
        let is_open =
            |settings: &Settings| settings.requires_client_certificate() && settings.checks_clients_by_system();
        let served = self.listeners.iter().chain(&self.controller_listeners).filter(|listener| is_wanted(listener));
        let mut open: BTreeSet<String> = served
            .filter(|listener| self.tls.get(&listener.name).is_some_and(|it| is_open(&it.tls.settings())))
            .map(|listener| format!("The listener {}", listener.name))
            .collect();
        if Settings::read_under(&self.static_config, &self.jvm, Role::Listener).is_ok_and(|it| is_open(&it)) {
            open.extend(https_ports(&self.static_config).map(|key| format!("The port in {key}")));
        }
        let message = |name| {
            format!(
                "{name} has ssl.client.auth=required and no truststore, so it accepts client certificates from all \
                 public certificate authorities. Set ssl.truststore.location, or allow this with \
                 \"ssl.system.truststore.enable=true\""
            )
        };
        open.into_iter().map(message).collect()
    }
}

impl TlsListener {
    fn settings(&self, name: &str, set: &Keys) -> Result<Settings, Error> {
        Settings::read_under(&keys_of(set, name, self.protocol), &self.jvm, self.role)
    }
}

/// Whether it is an `ssl.*` key, with or without a listener prefix.
pub fn is_about_tls(key: &str) -> bool {
    base_name(key).starts_with("ssl.")
}

/// The `ssl.*` key that `listener.name.<listener>.ssl.*` sets for one listener.
pub(super) fn of_single_listener(key: &str) -> Option<&str> {
    Some(base_name(key)).filter(|base| *base != key && base.starts_with("ssl."))
}

/// The keys of the HTTP ports that use TLS.
fn https_ports(set: &Keys) -> impl Iterator<Item = &'static str> {
    let is_https = |key: &&str| set.get(*key).is_some_and(|it| it.trim().to_lowercase().starts_with("https:"));
    ["metrics.listener", "console.listener", "schema.registry.listener"].into_iter().filter(is_https)
}

fn keys_of(set: &Keys, listener: &str, protocol: SecurityProtocol) -> Keys {
    let mut set = set.clone();
    if protocol.uses_sasl() {
        // Only the listener's own key asks for a certificate in addition to SASL (KIP-684).
        set.remove("ssl.client.auth");
    }
    of_listener(&set, listener)
}

fn refused(listener: &str, error: &Error) -> ConfigError {
    ConfigError::Invalid(format!("The listener {listener} cannot use TLS: {error}"))
}
