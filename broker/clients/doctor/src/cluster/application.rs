//! Compares the properties of an application with the configs of the brokers and of its topics.

use std::collections::BTreeMap;

use milena_client::{Client, Error, timestamp};

use super::{
    configs::{Known, alter},
    layout::Layout,
};
use crate::{
    kinds,
    report::{Finding, Observations},
};

const AUTO_CREATE: &str = "auto.create.topics.enable";
const SESSION_MIN: &str = "group.min.session.timeout.ms";
const SESSION_MAX: &str = "group.max.session.timeout.ms";
const TRANSACTION_MAX: &str = "transaction.max.timeout.ms";
pub(super) const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
/// The configs of a broker that the rules for an application read.
pub(super) const BROKER_KEYS: &[&str] = &[AUTO_CREATE, SESSION_MIN, SESSION_MAX, TRANSACTION_MAX, OFFSETS_RETENTION];

const BATCH_MAX: &str = "max.message.bytes";
pub(super) const POLICY: &str = "cleanup.policy";
pub(super) const RETENTION: &str = "retention.ms";
/// The configs of a topic that the rules for an application read.
pub(super) const TOPIC_KEYS: &[&str] = &[BATCH_MAX, POLICY, RETENTION];

/// The topics in which Schema Registry and Connect keep their state: the key, and the usual name.
const STATE_TOPICS: [(&str, &str); 4] = [
    ("kafkastore.topic", "_schemas"),
    ("config.storage.topic", "connect-configs"),
    ("offset.storage.topic", "connect-offsets"),
    ("status.storage.topic", "connect-status"),
];

/// The client application that the user wants to check.
#[derive(Debug, Default)]
pub(crate) struct Application {
    properties: BTreeMap<String, String>,
    pub(crate) topics: Vec<String>,
    pub(crate) groups: Vec<String>,
}

impl Application {
    pub(crate) fn new(properties: BTreeMap<String, String>, topics: &[String], groups: &[String]) -> Self {
        let mut application = Self { properties, topics: topics.to_vec(), groups: groups.to_vec() };
        if groups.is_empty() {
            application.groups = application.text("group.id").map(str::to_owned).into_iter().collect();
        }
        application
    }

    /// Whether the user has named a topic, a group or a transactional id.
    pub(crate) fn is_named(&self) -> bool {
        !self.topics.is_empty() || !self.groups.is_empty() || self.text("transactional.id").is_some()
    }

    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn judge(&self, seen: &mut Observations, layout: &Layout, configs: &Known) {
        self.judge_timeouts(seen, configs);

        for topic in &self.topics {
            if !layout.topics.contains_key(topic) && configs.of_brokers(AUTO_CREATE) == Some("false") {
                seen.add(&kinds::AUTO_CREATION_OFF, format!("the brokers have {AUTO_CREATE}=false"), []);
            }
            // The last key is librdkafka's.
            let keys = ["batch.size", "max.request.size", "message.max.bytes"].into_iter();
            let largest = keys.filter_map(|key| Some((number(self.text(key))?, key))).max();
            let limits = largest.zip(number(configs.of_topic(topic, BATCH_MAX)));
            if let Some(((size, key), limit)) = limits.filter(|((size, _), limit)| size > limit) {
                let evidence = format!("the client has {key}={size}, but topic {topic} has {BATCH_MAX}={limit}");
                seen.add(
                    &kinds::BATCHES_TOO_LARGE,
                    evidence,
                    [alter(topic, &format!("--add-config {BATCH_MAX}={size}"))],
                );
            }
        }

        for topic in STATE_TOPICS.map(|(key, usual)| self.text(key).unwrap_or(usual)) {
            let Some(policy) = configs.of_topic(topic, POLICY).filter(|policy| policy.contains("delete")) else {
                continue;
            };
            // Compaction removes records, so it is proposed only for a topic that the application's own file names.
            let is_certain = self.properties.values().any(|value| value.trim() == topic);
            let command = is_certain.then(|| alter(topic, &format!("--add-config {POLICY}=compact")));
            seen.add(&kinds::STATE_TOPIC_NOT_COMPACTED, format!("{topic} has {POLICY}={policy}"), command);
        }
    }

    fn judge_timeouts(&self, seen: &mut Observations, configs: &Known) {
        let is_classic = !self.text("group.protocol").is_some_and(|it| it.eq_ignore_ascii_case("consumer"));
        let has_transactions = self.text("transactional.id").is_some();
        for (applies, key, limit_key, kind) in [
            (is_classic, "session.timeout.ms", SESSION_MIN, &kinds::SESSION_TIMEOUT_REFUSED),
            (is_classic, "session.timeout.ms", SESSION_MAX, &kinds::SESSION_TIMEOUT_REFUSED),
            (has_transactions, "transaction.timeout.ms", TRANSACTION_MAX, &kinds::TRANSACTION_TIMEOUT_REFUSED),
        ] {
            let Some((own, limit)) = number(self.text(key)).zip(number(configs.of_brokers(limit_key))) else {
                continue;
            };
            if applies && if limit_key == SESSION_MIN { own < limit } else { own > limit } {
                seen.add(kind, format!("the client has {key}={own}, but the brokers have {limit_key}={limit}"), []);
            }
        }
    }

    /// Finds the compacted topics that have never accepted a record.
    pub(super) async fn examine_keys(
        &self,
        client: &mut Client,
        layout: &Layout,
        configs: &Known,
    ) -> Result<Vec<Finding>, Error> {
        let mut seen = Observations::default();
        for topic in self.topics.iter().filter(|topic| !layout.mirrored.contains(*topic)) {
            let Some(policy) = configs.of_topic(topic, POLICY).filter(|policy| policy.contains("compact")) else {
                continue;
            };
            if layout.offsets(client, topic, timestamp::LATEST).await?.iter().max() == Some(&0) {
                seen.add(
                    &kinds::KEYS_REQUIRED,
                    format!("{topic} has {POLICY}={policy}, and has never had a record"),
                    [],
                );
            }
        }
        Ok(seen.findings())
    }
}

pub(super) fn number(text: Option<&str>) -> Option<i64> {
    text?.parse().ok()
}
