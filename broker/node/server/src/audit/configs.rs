//! The audit lines of requests that change configs and log levels, and which of their values may be shown.

use std::collections::BTreeSet;

use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use milena_metadata::config_def::Validator;
use milena_metadata::image::{ConfigMap, ConfigResource, ConfigResourceType, MetadataImage};
use milena_metadata::{client_metrics_config, group_config, topic_config};

use super::{Audit, Audited, CLUSTER, Codes, Field, Outcome, Resource};

/// The type of resource for the log levels of a node.
pub(super) const LOGGERS: &str = "broker-logger";
/// Stands for a value that may be a secret.
pub(super) const HIDDEN: &str = "[hidden]";
const LEVELS: [&str; 8] = ["ALL", "TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"];

/// A config with its old and its new value. The value of a sensitive or unknown key is hidden.
pub(super) fn field(kind: ConfigResourceType, key: &str, old: Option<&str>, new: Option<&str>) -> Field {
    let is_harmless = match kind {
        ConfigResourceType::Topic => {
            topic_config::definition(key).is_some() || topic_config::removed_definition(key).is_some()
        }
        ConfigResourceType::Broker => !milena_config::is_sensitive_key(key),
        ConfigResourceType::BrokerLogger => false,
        ConfigResourceType::ClientMetrics => client_metrics_config::definition(key).is_some(),
        ConfigResourceType::Group => group_config::definitions().any(|(definition, _)| definition.name == key),
    };
    let has_login = |url: &str| url.contains("://") && url.contains('@');
    let [old, new] =
        [old, new].map(|value| value.map(|value| if is_harmless && !has_login(value) { value } else { HIDDEN }));

    // After a lost backslash in a properties file, a line of a private key becomes a name.
    let is_in_key = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    let looks_like_a_key = key.contains('.') && key.bytes().all(is_in_key);
    Field::changed(if is_harmless || looks_like_a_key { key } else { HIDDEN }, old, new)
}

/// The value of a request, as far as a line may have it. No check has accepted a refused value, so it may be a secret
/// under the wrong key, or several configs with the wrong separator. Only a number, a boolean or a known word is shown
/// then, and for a logger only the name of a level.
pub(super) fn requested<'a>(
    kind: ConfigResourceType,
    outcome: Outcome,
    key: &str,
    value: Option<&'a str>,
) -> Option<&'a str> {
    let value = value?;
    let is_among =
        |words: &[&str]| value.split(',').all(|part| words.iter().any(|word| word.eq_ignore_ascii_case(part.trim())));
    let is_shown = if kind == ConfigResourceType::BrokerLogger {
        is_among(&LEVELS)
    } else {
        outcome == Outcome::SUCCESS
            || value.trim().parse::<f64>().is_ok()
            || is_among(&["true", "false"])
            || is_among(words_of(kind, key))
    };
    Some(if is_shown { value } else { HIDDEN })
}

/// The words from which the value of a topic's or a group's key is chosen.
fn words_of(kind: ConfigResourceType, key: &str) -> &'static [&'static str] {
    let validator = match kind {
        ConfigResourceType::Topic => topic_config::definition(key).map(|it| it.validator),
        ConfigResourceType::Group => {
            group_config::definitions().find(|(it, _)| it.name == key).map(|(it, _)| it.validator)
        }
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger | ConfigResourceType::ClientMetrics => None,
    };
    match validator {
        Some(
            Validator::OneOf(words) | Validator::OneOfIgnoringCase(words) | Validator::List { allowed: words, .. },
        ) => words,
        _ => &[],
    }
}

fn resource(kind: ConfigResourceType, name: &str) -> Resource<'_> {
    match kind {
        ConfigResourceType::Topic => (super::topics::TOPIC, name),
        ConfigResourceType::Broker if name.is_empty() => CLUSTER,
        ConfigResourceType::Broker => ("broker", name),
        ConfigResourceType::BrokerLogger => (LOGGERS, name),
        ConfigResourceType::ClientMetrics => ("client-metrics", name),
        ConfigResourceType::Group => (super::groups::GROUP, name),
    }
}

fn stored<'a>(image: &'a MetadataImage, resource_type: ConfigResourceType, name: &str) -> &'a ConfigMap {
    image.configs.get(&ConfigResource { resource_type, name: name.into() })
}

impl Audited for IncrementalAlterConfigsRequest {
    type Response = IncrementalAlterConfigsResponse;

    fn is_audited(&self) -> bool {
        !self.validate_only
    }

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let results = responses.iter().flat_map(|it| &it.responses);
        let codes = Codes::of(results.map(|it| ((it.resource_type, &it.resource_name), it.error_code)));
        let after = audit.after();
        for wanted in &self.resources {
            let Some(kind) = ConfigResourceType::from_id(wanted.resource_type) else { continue };
            let name = &wanted.resource_name;
            let outcome = audit.outcome(codes.get(&(wanted.resource_type, name)));
            let [old, now] = [&audit.before, &after].map(|image| stored(image, kind, name));

            let fields = wanted.configs.iter().map(|config| {
                let key = config.name.as_str();
                let value = requested(kind, outcome, key, config.value.as_deref()).unwrap_or_default();
                let new = match config.config_operation {
                    0 => Some(value.to_owned()),
                    1 => None,
                    _ if outcome == Outcome::SUCCESS => now.get(key).map(ToString::to_string),
                    2 => Some(format!("append {value}")),
                    _ => Some(format!("subtract {value}")),
                };
                let new = new.as_deref();
                match kind {
                    ConfigResourceType::BrokerLogger if outcome == Outcome::SUCCESS || audit.levels.has_logger(key) => {
                        Field::changed(key, audit.levels.name_of(key), new)
                    }
                    _ => field(kind, key, old.get(key).map(|old| &**old), new),
                }
            });
            audit.write(resource(kind, name), outcome, fields);
        }
    }
}

impl Audited for AlterConfigsRequest {
    type Response = AlterConfigsResponse;

    fn is_audited(&self) -> bool {
        !self.validate_only
    }

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let results = responses.iter().flat_map(|it| &it.responses);
        let codes = Codes::of(results.map(|it| ((it.resource_type, &it.resource_name), it.error_code)));
        for wanted in &self.resources {
            let Some(kind) = ConfigResourceType::from_id(wanted.resource_type) else { continue };
            let name = &wanted.resource_name;
            let old = stored(&audit.before, kind, name);
            let outcome = audit.outcome(codes.get(&(wanted.resource_type, name)));
            let set = wanted.configs.iter().map(|it| {
                let new = requested(kind, outcome, &it.name, it.value.as_deref());
                field(kind, &it.name, old.get(&*it.name).map(|old| &**old), new)
            });

            // The request removes the keys that it does not name, except those that Milena has set.
            let named: BTreeSet<&str> = wanted.configs.iter().map(|it| it.name.as_str()).collect();
            let changed = ConfigResource { resource_type: kind, name: name.as_str().into() };
            let stays = |key: &str| named.contains(key) || audit.before.outlasts_alter_configs(&changed, key);
            let removed = old.iter().filter(|(key, _)| !stays(key));
            let fields = set.chain(removed.map(|(key, old)| field(kind, key, Some(old), None)));
            audit.write(resource(kind, name), outcome, fields);
        }
    }
}

#[cfg(test)]
mod tests {
    use ConfigResourceType::{Broker, BrokerLogger, Group, Topic};

    use super::*;

    #[test]
    fn only_the_values_of_known_and_harmless_keys_are_shown() {
        for (kind, key, value, is_shown) in [
            (Topic, "retention.ms", "1", true),
            (Group, "share.auto.offset.reset", "earliest", true),
            (Broker, "listener.name.a.ssl.keystore.location", "/a", true),
            (Broker, "listener.name.a.ssl.keystore.password", "pencil", false),
            (Broker, "listener.name.a.plain.sasl.jaas.config", "pencil", false),
            (Broker, "ssl.keystore.pasword", "pencil", false),
            (Broker, "sasl.oauthbearer.jwks.endpoint.url", "https://ann:pencil@login.test", false),
            (Topic, "ssl.key.password", "pencil", false),
            (Group, "ssl.key.password", "pencil", false),
            (BrokerLogger, "ssl.key.password", "pencil", false),
        ] {
            let shown = if is_shown { value } else { HIDDEN };
            assert_eq!(field(kind, key, Some(value), Some(value)), Field::changed(key, shown, shown));
        }
        assert_eq!(field(Broker, "MIIEvQ+A", None, Some("")), Field::added(HIDDEN, HIDDEN));
    }

    #[test]
    fn a_refused_value_is_shown_only_if_it_is_no_free_text() {
        for (kind, key, value, is_shown) in [
            (Topic, "retention.ms", "-2", true),
            (Topic, "retention.ms", "1 ssl.key.password=pencil", false),
            (Topic, "preallocate", "TRUE", true),
            (Topic, "cleanup.policy", "compact, delete", true),
            (Topic, "cleanup.policy", "compact,pencil", false),
            (Topic, "compression.type", "zstd", true),
            (Broker, "listener.name.a.ssl.keystore.location", "/a;ssl.key.password=pencil", false),
            (BrokerLogger, "milena.audit", "OFF", true),
            (BrokerLogger, "root", "pencil", false),
            (BrokerLogger, "root", "1234", false),
        ] {
            let shown = if is_shown { value } else { HIDDEN };
            assert_eq!(requested(kind, Outcome::FAILED, key, Some(value)), Some(shown), "{key}");
        }
        assert_eq!(requested(Broker, Outcome::SUCCESS, "ssl.keystore.location", Some("/a")), Some("/a"));
    }
}
