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
    ("queued.max.request.bytes", "[a quarter of the memory](decisions/0008-memory-of-requests.md)"),
    ("socket.receive.buffer.bytes", "[chosen by the system](decisions/0009-receive-buffers.md)"),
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

    let (mut with_effect, mut without_effect) = (String::new(), String::new());
    for key in broker_keys() {
        let name = key.definition.name;
        let default = default(key, &with_file, &without_file);
        let text = documentation(name).expect("every key of the table is documented");
        match text.split_once(" without effect, since ") {
            Some((_, reason)) => without_effect += &row(name, &default, dynamic(key), reason.trim_end_matches('.')),
            None => with_effect += &row(name, &default, dynamic(key), &text),
        }
    }

    TEMPLATE
        .replace("{with effect}\n", &with_effect)
        .replace("{without effect}\n", &without_effect)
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
        row(key.name, &shown(key.default), &inherited.join(", "), key.documentation)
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
        row(name, &shown(Some(&config.value)), &inherited, &text)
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

/// A row of a table. `text` is plain text, so the characters that Markdown would interpret are escaped.
fn row(name: &str, default: &str, third: &str, text: &str) -> String {
    let text =
        ['<', '*', '_', '|', '$'].iter().fold(text.to_owned(), |text, char| text.replace(*char, &format!("\\{char}")));
    format!("| `{name}` | {default} | {third} | {text} |\n")
}
