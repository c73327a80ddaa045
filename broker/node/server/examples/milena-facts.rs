//! Prints what Milena serves, for `cargo xtask kafka-diff`: subject, attribute and value, between tabs.
//!
//! Every fact comes from a table or a decoder that a node uses. `compat-tests/kafka-diff/KafkaFacts.java` prints Kafka's facts
//! in the same words.

#![expect(clippy::print_stdout, reason = "it is a command")]

use std::fmt::Display;

use milena_config::broker_keys::{UpdateMode, broker_keys};
use milena_coordinator::group::record::GroupRecord;
use milena_coordinator::share_state::record::ShareStateRecord;
use milena_coordinator::transaction::record::TransactionRecord;
use milena_coordinator::{CoordinatorRecord, RecordError};
use milena_metadata::config_def::{ConfigDef, Validator};
use milena_metadata::image::{ConfigMap, SUPPORTED_FEATURES};
use milena_metadata::topic_config::{INTERNAL_SEGMENT_BYTES, TOPIC_CONFIGS};
use milena_metadata::{Record, client_metrics_config, group_config, topic_config};
use milena_protocol::errors;
use milena_server::handlers::context::EndpointType;
use milena_server::handlers::served_on;

/// Types and versions of records are tried up to this number. It is the highest varint of one byte.
const LAST_TRIED: u8 = 127;

/// The words with which the documentation of a key says that it does less than in Kafka.
const LIMITS: [&str; 3] = ["without effect", "no effect", "refuses to start"];

fn main() {
    apis();
    metadata_records();
    coordinator_records::<GroupRecord>("group");
    coordinator_records::<ShareStateRecord>("share");
    coordinator_records::<TransactionRecord>("transaction");
    features();
    error_codes();
    keys_of_brokers();
    keys_of_topics();
    keys_of_groups();
    for config in client_metrics_config::describe(&ConfigMap::default()) {
        key("client metrics", config.definition, false);
    }
}

fn apis() {
    for (endpoint_type, listeners) in [(EndpointType::Broker, "brokers"), (EndpointType::Controller, "controllers")] {
        for api in served_on(endpoint_type) {
            let subject = format!("api {} on {listeners}", api.name);
            fact(&subject, "key", api.key);
            fact(&subject, "first version", api.min);
            fact(&subject, "last version", api.max);
        }
    }
}

/// The decoder names its highest version when it refuses a higher one.
fn metadata_records() {
    for record_type in 0..=LAST_TRIED {
        let decoded = Record::decode(&[1, record_type, LAST_TRIED]);
        if let Err(milena_metadata::RecordError::UnsupportedVersion { highest, .. }) = decoded {
            fact(&format!("metadata record {record_type}"), "last version", highest);
        }
    }
}

/// Tries a key of zeros and a value without fields. The decoder checks the type and the version before it reads fields.
fn coordinator_records<R: CoordinatorRecord>(coordinator: &str) {
    for record_type in 0..=LAST_TRIED {
        let mut key = [0; 64];
        key[1] = record_type;
        let read = |version: u8| R::read(&key, Some([0, version].as_slice()));
        if matches!(read(0), Ok(None)) {
            continue;
        }
        let refused = (1..=LAST_TRIED).find(|version| matches!(read(*version), Err(RecordError::UnknownVersion(_))));
        let last = refused.map_or_else(|| "any".to_owned(), |version| (version - 1).to_string());
        fact(&format!("{coordinator} record {record_type}"), "last version", last);
    }
}

fn features() {
    for (name, first, last) in SUPPORTED_FEATURES {
        let subject = format!("feature {name}");
        fact(&subject, "first level", first);
        fact(&subject, "last level", last);
    }
}

fn error_codes() {
    for error in errors::all() {
        let subject = format!("error {}", error.name);
        fact(&subject, "code", error.code);
        fact(&subject, "retriable", error.is_retriable);
        fact(&subject, "class", error.class);
        fact(&subject, "message", error.message);
    }
}

fn keys_of_brokers() {
    for broker_key in broker_keys() {
        let subject = key("broker", &broker_key.definition, broker_key.internal);
        let update_mode = match broker_key.update_mode {
            UpdateMode::ReadOnly => "read-only",
            UpdateMode::PerBroker => "per-broker",
            UpdateMode::ClusterWide => "cluster-wide",
        };
        fact(&subject, "update mode", update_mode);
        if let Some(limit) = limit_of_broker_key(broker_key.definition.name) {
            fact(&subject, "limit", limit);
        }
    }
}

fn keys_of_topics() {
    for definition in TOPIC_CONFIGS.iter().chain(topic_config::definition(INTERNAL_SEGMENT_BYTES)) {
        let subject = key("topic", definition, definition.name == INTERNAL_SEGMENT_BYTES);
        if let Some(limit) = limit_in(definition.documentation) {
            fact(&subject, "limit", limit);
        }
    }
}

/// The documentation of a group's key gives no reason. That of the broker's key for all groups does.
fn keys_of_groups() {
    for (definition, is_internal) in group_config::definitions() {
        let subject = key("group", definition, is_internal);
        if group_config::documentation(definition.name).is_some_and(|text| limit_in(&text).is_some()) {
            match limit_of_broker_key(&format!("group.{}", definition.name)) {
                Some(limit) => fact(&subject, "limit", limit),
                None => fact(&subject, "effect", "none"),
            }
        }
    }
}

/// Prints the definition of a key, and returns its subject.
fn key(resource: &str, definition: &ConfigDef, is_internal: bool) -> String {
    let subject = format!("{resource} key {}", definition.name);
    fact(&subject, "type", definition.kind.name());
    fact(&subject, "internal", is_internal);
    fact(&subject, "validator", validator(definition.validator));
    if let Some(default) = definition.default {
        fact(&subject, "default", format!("\"{default}\""));
    }
    subject
}

fn validator(validator: Validator) -> String {
    match validator {
        Validator::None => "none".to_owned(),
        Validator::AtLeast(min) => format!("at least {min}"),
        Validator::AtLeastDouble(min) => format!("at least {min}"),
        Validator::Between(min, max) => format!("{min} to {max}"),
        Validator::BetweenDouble(min, max) => format!("{min} to {max}"),
        Validator::OneOf(allowed) => format!("one of {}", sorted(allowed)),
        Validator::OneOfIgnoringCase(allowed) => format!("in any case one of {}", sorted(allowed)),
        Validator::NonEmpty => "not empty".to_owned(),
        Validator::List { allowed, empty_allowed: true } => format!("list of {}", sorted(allowed)),
        Validator::List { allowed, empty_allowed: false } => format!("non-empty list of {}", sorted(allowed)),
        Validator::Custom(_) => "custom".to_owned(),
    }
}

fn sorted(values: &[&str]) -> String {
    let mut values = values.to_vec();
    values.sort_unstable();
    format!("[{}]", values.join(", "))
}

fn limit_of_broker_key(name: &str) -> Option<String> {
    limit_in(&milena_config::documentation(name)?)
}

/// The sentence that says why a key does less than in Kafka.
fn limit_in(documentation: &str) -> Option<String> {
    let sentence = documentation.split(". ").find(|sentence| LIMITS.iter().any(|words| sentence.contains(words)))?;
    Some(format!("{}.", sentence.trim_end_matches('.')))
}

fn fact(subject: &str, attribute: &str, value: impl Display) {
    println!("{subject}\t{attribute}\t{value}");
}
