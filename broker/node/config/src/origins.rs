//! Records where each value of a configuration was set, so that messages can name the line or the variable.

use std::collections::BTreeMap;

use milena_jvm::properties::{Literal, check_literal};
use milena_metadata::config_def::ConfigType;

use super::{
    ConfigError,
    broker_keys::{base_name, broker_key},
    file::ConfigFile,
};

/// Where a key was set.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Origin {
    Line { number: usize, file: String },
    Variable(String),
    Override,
}

/// The keys that were set, with their origins. Shipped values have no origin.
#[derive(Debug, Default)]
pub(super) struct Origins(BTreeMap<String, Origin>);

impl Origins {
    pub(super) fn of_file(file: &ConfigFile) -> Self {
        let name = file.path.display().to_string();
        let lines = file.lines.iter();
        Self(lines.map(|(key, number)| (key.clone(), Origin::Line { number: *number, file: name.clone() })).collect())
    }

    pub(super) fn add_variable(&mut self, key: &str, name: &str) {
        self.0.insert(key.to_owned(), Origin::Variable(name.to_owned()));
    }

    pub(super) fn add_override(&mut self, key: &str) {
        self.0.insert(key.to_owned(), Origin::Override);
    }

    /// The location of a key, as printed after the key: ` in line 3 of server.properties`.
    pub(super) fn location(&self, key: &str) -> String {
        match self.0.get(key) {
            Some(Origin::Line { number, file }) => format!(" in line {number} of {file}"),
            Some(Origin::Variable(name)) => format!(" in the variable {name}"),
            Some(Origin::Override) => " in an --override".to_owned(),
            None => String::new(),
        }
    }

    /// Adds the locations of the keys that the error names. An override needs no location, because the user has just
    /// typed it.
    pub(super) fn locate(&self, error: ConfigError, set: &BTreeMap<String, String>) -> ConfigError {
        let message = error.to_string();
        let is_part = |char: char| char.is_ascii_alphanumeric() || ".-_".contains(char);
        let named: Vec<&str> = message
            .split(|char| !is_part(char))
            .map(|word| word.trim_end_matches('.'))
            .map(|word| if word == "node.id" && !self.0.contains_key(word) { "broker.id" } else { word })
            .filter(|word| self.0.get(*word).is_some_and(|origin| *origin != Origin::Override))
            .collect();
        let mut locations: Vec<String> = Vec::new();
        for key in named {
            let location = format!("{key} is set{}", self.location(key));
            if !locations.contains(&location) {
                let hint = set.get(key).and_then(|value| remedy_for_literal(value)).map(|remedy| format!("; {remedy}"));
                locations.push(location + &hint.unwrap_or_default());
            }
        }
        if locations.is_empty() {
            error
        } else {
            ConfigError::Located { error: Box::new(error), locations: locations.join(", ") }
        }
    }

    /// The keys that `KAFKA_*` variables set, with their values unless those are secret.
    pub(super) fn variables(&self, set: &BTreeMap<String, String>) -> Option<String> {
        let shown: Vec<String> = self
            .0
            .iter()
            .filter(|(_, origin)| matches!(origin, Origin::Variable(_)))
            .filter_map(|(key, _)| Some(format!("{key}={}", public_value(key, set.get(key)?))))
            .collect();
        (!shown.is_empty()).then(|| format!("Set by KAFKA_* variables: {}", shown.join(", ")))
    }
}

/// Keys that Kafka's table lacks and that hold no secret.
const PUBLIC: [&str; 16] = [
    milena_sasl::oauth::GROUPS_CLAIM,
    milena_metadata::authorizer::OMITTED_IF_EMPTY,
    "adoption.from.zookeeper",
    "adoption.gone.nodes",
    "adoption.join",
    "mirror.aws.node.credentials.enable",
    "advertised.host.name",
    "advertised.port",
    "allow.everyone.if.no.acl.found",
    "host.name",
    "port",
    "super.users",
    "zookeeper.connect",
    "zookeeper.connection.timeout.ms",
    "zookeeper.session.timeout.ms",
    "zookeeper.ssl.client.enable",
];

/// Returns the value, or a placeholder for a password or an unknown key, which may hold a secret.
pub(super) fn public_value<'a>(key: &str, value: &'a str) -> &'a str {
    if is_public(key) { value } else { "[hidden]" }
}

/// Whether the value of a key may be shown.
pub(super) fn is_public(key: &str) -> bool {
    match broker_key(base_name(key)) {
        Some(key) => key.definition.kind != ConfigType::Password,
        None if super::key_classes::OF_REGISTRY.contains(&key) => true,
        None => PUBLIC.contains(&key) || super::key_classes::OF_MONITORING.contains(&key),
    }
}

/// Returns the remedy if the value has a comment or quotes, which Kafka takes literally.
pub(super) fn remedy_for_literal(value: &str) -> Option<&'static str> {
    match check_literal(value) {
        Err(Literal::Comment) => Some("move the comment to its own line"),
        Err(Literal::Quotes) => Some("remove the quotes"),
        Err(Literal::Tilde) | Ok(()) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origins() -> Origins {
        let lines = [("num.partitions".to_owned(), 3), ("log.dirs".to_owned(), 4)].into();
        let file = ConfigFile { path: "a.properties".into(), lines, ..ConfigFile::default() };
        let mut origins = Origins::of_file(&file);
        origins.add_variable("node.id", "KAFKA_NODE_ID");
        origins.add_variable("ssl.keystore.password", "KAFKA_SSL_KEYSTORE_PASSWORD");
        origins.add_variable("listener.name.a.plain.sasl.jaas.config", "KAFKA_X");
        origins.add_variable("my.token", "KAFKA_MY_TOKEN");
        origins.add_override("broker.rack");
        origins
    }

    #[track_caller]
    fn check(message: &str, value: &str, expected: &str) {
        let set = [("num.partitions".to_owned(), value.to_owned())].into();
        assert_eq!(origins().locate(ConfigError::Invalid(message.to_owned()), &set).to_string(), expected);
    }

    #[test]
    fn an_error_names_the_places_of_its_keys() {
        check(
            "Invalid value x for configuration num.partitions: bad",
            "x",
            "Invalid value x for configuration num.partitions: bad (num.partitions is set in line 3 of a.properties)",
        );
        check("`node.id` differs.", "", "`node.id` differs. (node.id is set in the variable KAFKA_NODE_ID)");
        check("broker.rack and num.partitions.x are wrong", "", "broker.rack and num.partitions.x are wrong");
        check(
            "num.partitions.",
            "3 # three",
            "num.partitions. (num.partitions is set in line 3 of a.properties; move the comment to its own line)",
        );
    }

    #[test]
    fn variables_are_listed_without_secrets() {
        let keys =
            ["node.id", "ssl.keystore.password", "listener.name.a.plain.sasl.jaas.config", "my.token", "broker.rack"];
        let set = keys.map(|key| (key.to_owned(), "7".to_owned())).into();
        assert_eq!(
            origins().variables(&set).unwrap(),
            "Set by KAFKA_* variables: listener.name.a.plain.sasl.jaas.config=[hidden], my.token=[hidden], node.id=7, \
             ssl.keystore.password=[hidden]"
        );
    }
}
