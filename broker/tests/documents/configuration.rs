//! Generates `docs/configuration-reference.md` from the tables of keys, and from what a broker describes.

use std::collections::BTreeMap;
use std::fs;

use milena::config::broker_keys::{BrokerKey, UpdateMode, broker_keys};
use milena::config::{Sources, describe_broker, documentation, load};
use milena_metadata::image::ConfigMap;
use milena_metadata::topic_config::{Layers, SCHEMA_VALIDATION_CONFIGS, TOPIC_CONFIGS, synonyms};
use milena_metadata::{MetadataImage, group_config};

/// The page, with a placeholder for the rows of each table.
const TEMPLATE: &str = include_str!("configuration_reference.md");

/// Defaults that DescribeConfigs reports as Kafka does, while the broker applies another value.
const OTHER_DEFAULTS: [(&str, &str); 2] = [
    ("queued.max.request.bytes", "[a quarter of the memory](internals/decisions/0008-memory-of-requests.md)"),
    ("socket.receive.buffer.bytes", "[chosen by the system](internals/decisions/0009-receive-buffers.md)"),
];

/// Keys that Kafka changes at run time, and of which this broker accepts no other value.
const NEED_A_RESTART: [&str; 2] = ["listeners", "listener.security.protocol.map"];

type Values = BTreeMap<String, Option<String>>;

pub(crate) fn page() -> String {
    // An empty file is refused, so this one repeats a default.
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, "num.partitions=1\n").expect("the file is writable");
    let with_file = described(&Sources { file: Some(file.path().to_owned()), ..Sources::default() });
    let without_file = described(&Sources::default());

    let mut with_effect = String::new();
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for key in broker_keys() {
        let name = key.definition.name;
        let text = documentation(name).expect("every key of the table is documented");
        if let Some((_, reason)) = text.split_once(" without effect, since ") {
            by_reason.entry(escaped(reason.trim_end_matches('.'))).or_default().push(format!("`{name}`"));
        } else {
            with_effect += &row(name, &default(key, &with_file, &without_file), dynamic(key), &meaning(name, &text));
        }
    }
    let without_effect: Vec<String> =
        by_reason.iter().map(|(reason, keys)| format!("| {reason} | {} |", keys.join(", "))).collect();

    TEMPLATE
        .replace("{with effect}\n", &with_effect)
        .replace("{without effect}", &without_effect.join("\n"))
        .replace("{topics}\n", &topic_rows())
        .replace("{groups}\n", &group_rows())
}

/// The values that DescribeConfigs reports for a broker that starts from `sources`.
fn described(sources: &Sources) -> Values {
    let config = load(sources).expect("the defaults are accepted").config;
    let entries = describe_broker(&MetadataImage::empty(), config.node_id, &config.static_config);
    entries.into_iter().map(|entry| (entry.name, entry.value)).collect()
}

fn default(key: &BrokerKey, with_file: &Values, without_file: &Values) -> String {
    let name = key.definition.name;
    if let Some((_, text)) = OTHER_DEFAULTS.iter().find(|(other, _)| *other == name) {
        return (*text).to_owned();
    }

    // Internal keys are not described.
    let value = |values: &Values| shown(values.get(name).map_or(key.definition.default, Option::as_deref));
    match (value(with_file), value(without_file)) {
        (with_file, without_file) if with_file == without_file => with_file,
        (with_file, without_file) => format!("{with_file}; without a file {without_file}"),
    }
}

/// The meaning of a broker key, in Markdown. A key that is only the default of a topic key is explained at that key.
fn meaning(name: &str, text: &str) -> String {
    let is_only_a_default = text.rsplit(". ").next().is_some_and(|last| last.starts_with("A topic can override it"));
    let of_topic = TOPIC_CONFIGS.iter().find(|key| synonyms(key.name).iter().any(|synonym| synonym.name == name));
    match of_topic {
        Some(key) if is_only_a_default => format!("Default of the [topic key](#topic-keys) `{}`.", key.name),
        _ => escaped(text),
    }
}

fn dynamic(key: &BrokerKey) -> &'static str {
    match key.update_mode {
        _ if NEED_A_RESTART.contains(&key.definition.name) => "no",
        UpdateMode::ReadOnly => "no",
        UpdateMode::PerBroker => "per broker",
        UpdateMode::ClusterWide => "yes",
    }
}

fn topic_rows() -> String {
    let rows = TOPIC_CONFIGS.iter().chain(SCHEMA_VALIDATION_CONFIGS).map(|key| {
        let inherited: Vec<String> = synonyms(key.name).iter().map(|synonym| format!("`{}`", synonym.name)).collect();
        row(key.name, &shown(key.default), &inherited.join(", "), &escaped(key.documentation))
    });
    rows.collect()
}

fn group_rows() -> String {
    let none = ConfigMap::default();
    let layers = Layers { dynamic_broker: &none, dynamic_default: &none, static_config: &BTreeMap::new() };
    let rows = group_config::describe(&none, &layers).into_iter().map(|config| {
        let name = config.definition.name;
        let inherited = config.synonyms.iter().find(|(synonym, ..)| synonym != name);
        let inherited = inherited.map(|(synonym, ..)| format!("`{synonym}`")).unwrap_or_default();
        let text = group_config::documentation(name).expect("every key of groups is documented");
        row(name, &shown(Some(&config.value)), &inherited, &escaped(&text))
    });
    rows.collect()
}

fn shown(value: Option<&str>) -> String {
    match value {
        None => "none".to_owned(),
        Some("") => "empty".to_owned(),
        Some(value) => format!("`{value}`"),
    }
}

/// Escapes the characters of plain text that Markdown would interpret.
fn escaped(text: &str) -> String {
    ['<', '*', '_', '|', '$'].iter().fold(text.to_owned(), |text, char| text.replace(*char, &format!("\\{char}")))
}

fn row(name: &str, default: &str, third: &str, meaning: &str) -> String {
    format!("| `{name}` | {default} | {third} | {meaning} |\n")
}
