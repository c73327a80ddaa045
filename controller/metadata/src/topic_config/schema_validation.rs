//! Confluent's topic keys that make a leader check schema ids. Kafka lacks them, so they are shown only if they are set.

use crate::config_def::{ConfigDef, ConfigType, InvalidConfig, Validator, Value};
use crate::image::{ConfigMap, MetadataImage, is_true};
use crate::mirror::MirrorState;

const TOPIC_NAME: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const TOPIC_RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
const STRATEGIES: Validator = Validator::OneOf(&[TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME]);

const CONTEXT: &str = "confluent.schema.validation.context.name";
const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const DEFAULT_CONTEXT: &str = "default";
/// The configs that turn validation on: for the keys of records, and then for their values.
pub const SWITCHES: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];
const STRATEGY_KEYS: [&str; 2] = ["confluent.key.subject.name.strategy", "confluent.value.subject.name.strategy"];

/// The keys, sorted by name.
pub const SCHEMA_VALIDATION_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(SWITCHES[0], ConfigType::Boolean, Some("false"))
        .doc("Whether a record is rejected unless its key has the id of a schema that is registered for the topic."),
    ConfigDef::new(STRATEGY_KEYS[0], ConfigType::String, Some(TOPIC_NAME)).valid(STRATEGIES).doc(
        "How the subject of a key's schema is named: TopicNameStrategy, RecordNameStrategy or \
            TopicRecordNameStrategy, each with its package.",
    ),
    ConfigDef::new(CONTEXT, ConfigType::String, Some(DEFAULT_CONTEXT))
        .valid(Validator::Custom(context_name))
        .doc("The schema context in which the ids of keys and values must be registered."),
    ConfigDef::new(SWITCHES[1], ConfigType::Boolean, Some("false"))
        .doc("Whether a record is rejected unless its value has the id of a schema that is registered for the topic."),
    ConfigDef::new(STRATEGY_KEYS[1], ConfigType::String, Some(TOPIC_NAME)).valid(STRATEGIES).doc(
        "How the subject of a value's schema is named: TopicNameStrategy, RecordNameStrategy or \
            TopicRecordNameStrategy, each with its package.",
    ),
];

/// The subject under which a schema must be registered. Both texts begin with the subject's context, if it has one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequiredSubject {
    /// Exactly this subject.
    Named(String),
    /// This text, followed by the name of the schema's record.
    RecordNameAfter(String),
}

/// Whether this is one of [`SCHEMA_VALIDATION_CONFIGS`].
pub fn is_of_schema_validation(key: &str) -> bool {
    SCHEMA_VALIDATION_CONFIGS.iter().any(|definition| definition.name == key)
}

/// Whether a topic with these configs checks its keys or its values.
pub fn has_schema_validation(topic: &ConfigMap) -> bool {
    SWITCHES.iter().any(|key| is_on(topic, key))
}

/// The subjects of a topic's keys and of its values. `None` for those that are not checked. A joined broker checks none.
pub fn required_subjects(image: &MetadataImage, topic: &str) -> [Option<RequiredSubject>; 2] {
    let configs = image.configs.topic(topic);
    let text = |key: &str| configs.get(key).map(|value| value.trim());
    let context = text(CONTEXT).map(|name| name.strip_prefix('.').unwrap_or(name));
    let context = context.filter(|name| ![DEFAULT_CONTEXT, ""].contains(name));
    let context = context.map(|name| format!(":.{name}:")).unwrap_or_default();
    [(0, "key"), (1, "value")].map(|(index, suffix)| {
        let is_checked = is_on(configs, SWITCHES[index]) && !image.is_joined();
        is_checked.then(|| match text(STRATEGY_KEYS[index]) {
            Some(RECORD_NAME) => RequiredSubject::RecordNameAfter(context.clone()),
            Some(TOPIC_RECORD_NAME) => RequiredSubject::RecordNameAfter(format!("{context}{topic}-")),
            _ => RequiredSubject::Named(format!("{context}{topic}-{suffix}")),
        })
    })
}

/// The switches whose checks depend on this config.
pub fn switches_of(key: &str) -> impl Iterator<Item = &'static str> {
    let pairs = SWITCHES.into_iter().zip(STRATEGY_KEYS);
    pairs.filter(move |(switch, strategy)| [*switch, *strategy, CONTEXT].contains(&key)).map(|(switch, _)| switch)
}

/// What the cluster lacks to validate schemas. The text continues a sentence about the validation.
pub fn validation_obstacle(image: &MetadataImage) -> Option<&'static str> {
    let has_registry = image.schema_topics().next().is_some();
    (!has_registry).then_some("needs a schema registry. Set schema.registry.listener on a broker first.")
}

/// Checks the keys that a change gives a topic. Unchanged keys pass, so that a missing registry blocks no other change.
///
/// A mirrored topic has no producers, so it may have the keys in any cluster. Its cutover checks the cluster instead.
pub(crate) fn validate_schema_validation(
    image: &MetadataImage,
    topic: &str,
    is_internal: bool,
    all: &ConfigMap,
) -> Result<(), InvalidConfig> {
    let before = image.configs.topic(topic);
    let refuses_letters = |topic: &ConfigMap| has_schema_validation(topic) && is_on(topic, DEAD_LETTERS);
    if refuses_letters(all) && !refuses_letters(before) {
        return Err(InvalidConfig(format!(
            "A topic with {DEAD_LETTERS}=true cannot validate schemas, because a rejected dead letter would block its \
             share group."
        )));
    }
    let obstacle = validation_obstacle(image).filter(|_| !awaits_cutover(image, topic));
    for key in SWITCHES.into_iter().filter(|key| is_on(all, key) && all.get(*key) != before.get(*key)) {
        let reason = match obstacle {
            Some(obstacle) => obstacle,
            None if is_internal || image.schema_topics().any(|name| name == topic) => {
                "cannot be enabled for an internal topic, or for the topic of the schema registry."
            }
            None => continue,
        };
        return Err(InvalidConfig(format!("{key} {reason}")));
    }
    Ok(())
}

/// Whether a mirror has the topic, and its cutover can still be refused.
pub fn awaits_cutover(image: &MetadataImage, topic: &str) -> bool {
    let mirrored = image.topics.by_name(topic).and_then(|topic| image.mirrors.topic(topic.id));
    mirrored.is_some_and(|it| {
        it.mirror.is_some() && !matches!(it.state, MirrorState::Ending | MirrorState::Forced | MirrorState::Stopped)
    })
}

fn is_on(topic: &ConfigMap, key: &str) -> bool {
    topic.get(key).is_some_and(|value| is_true(value))
}

fn context_name(_key: &str, value: &Value) -> Result<(), String> {
    let name = value.as_str().unwrap_or_default();
    if name.is_empty() || name.len() > 249 || name.contains(|char: char| char == ':' || char.is_control()) {
        return Err("Value must be the name of a schema context, without colons".to_owned());
    }
    Ok(())
}
