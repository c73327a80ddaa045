//! Automatic creation of topics that clients request.
//!
//! Source: `AutoTopicCreationManager`. An ordinary topic gets `num.partitions` and `default.replication.factor`, and an
//! internal topic gets the values of its coordinator's keys. These keys come from the static configuration of the
//! requesting broker. If that lacks one of the first two keys, the controller's value applies. Absent: the check
//! whether automatic creation is enabled, which the handler makes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::response::number_in;
use super::{Allowance, Context, Decision, Response, create_topics};
use crate::topic_name::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};

/// Any version whose response has topic ids.
const CREATE_TOPICS_VERSION: i16 = 7;

/// The prefixes of the keys that configure the creation of topics.
const KEYS: [&str; 5] = [
    "num.partitions",
    "default.replication.factor",
    "offsets.topic.",
    "transaction.state.log.",
    "share.coordinator.state.topic.",
];

/// Topics to create automatically for a Metadata or FindCoordinator request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutoCreateTopics {
    /// The topic names. An internal topic gets its partitions, replicas and configuration from the broker's keys.
    pub names: Vec<Arc<str>>,
    /// The relevant keys of the broker's static configuration. Without them, the deciding node's
    /// keys apply.
    pub settings: Option<BTreeMap<String, String>>,
}

impl AutoCreateTopics {
    /// Creates the request of a broker with this static configuration.
    pub fn new(names: Vec<Arc<str>>, static_config: &BTreeMap<String, String>) -> Self {
        let concerns = |key: &str| KEYS.iter().any(|known| key.starts_with(known));
        let settings = static_config.iter().filter(|(key, _)| concerns(key));
        Self { names, settings: Some(settings.map(|(key, value)| (key.clone(), value.clone())).collect()) }
    }

    /// Describes one of the topics for a CreateTopics request to Kafka's controller.
    pub fn creatable(&self, name: &str) -> CreatableTopic {
        topic_with_defaults(self.settings.as_ref().unwrap_or(&BTreeMap::new()), name)
    }
}

/// The result for one topic of an [`AutoCreateTopics`]. The results have the order of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutoCreatedTopic {
    pub name: Arc<str>,
    /// The id of the new or existing topic; zero after an error.
    pub topic_id: Uuid,
    /// 0 if the topic exists now, otherwise the error code of CreateTopics.
    pub error_code: i16,
    /// The text of the error.
    pub error_message: Option<String>,
}

/// The default partitions, replicas and configuration of an automatically created topic.
fn topic_with_defaults(settings: &BTreeMap<String, String>, name: &str) -> CreatableTopic {
    let number = |key: &str, default: i32| number_in(settings, key, default);
    let replicas = |key: &str| number_in(settings, key, 3);
    let segment_bytes = |key: &str| ("segment.bytes", number(key, 104_857_600).to_string());
    let fixed = |key: &'static str, value: &str| (key, value.to_owned());
    let (partitions, replication_factor, configs) = match name {
        OFFSETS_TOPIC => (
            number("offsets.topic.num.partitions", 50),
            replicas("offsets.topic.replication.factor"),
            vec![
                fixed("cleanup.policy", "compact"),
                fixed("compression.type", "producer"),
                segment_bytes("offsets.topic.segment.bytes"),
            ],
        ),
        TRANSACTIONS_TOPIC => (
            number("transaction.state.log.num.partitions", 50),
            replicas("transaction.state.log.replication.factor"),
            vec![
                fixed("cleanup.policy", "compact"),
                fixed("compression.type", "uncompressed"),
                ("min.insync.replicas", number("transaction.state.log.min.isr", 2).to_string()),
                segment_bytes("transaction.state.log.segment.bytes"),
                fixed("unclean.leader.election.enable", "false"),
            ],
        ),
        SHARE_GROUPS_TOPIC => (
            number("share.coordinator.state.topic.num.partitions", 50),
            replicas("share.coordinator.state.topic.replication.factor"),
            vec![
                fixed("cleanup.policy", "delete"),
                fixed("compression.type", "producer"),
                ("min.insync.replicas", number("share.coordinator.state.topic.min.isr", 2).to_string()),
                fixed("retention.ms", "-1"),
                segment_bytes("share.coordinator.state.topic.segment.bytes"),
            ],
        ),
        _ => (number("num.partitions", -1), number_in(settings, "default.replication.factor", -1), Vec::new()),
    };
    let config = |(key, value): (&'static str, String)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_string(value)))
    };
    CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor)
        .with_configs(configs.into_iter().map(config).collect())
}

pub(super) fn decide(context: &Context<'_>, request: &AutoCreateTopics, allowance: &mut Allowance) -> Decision {
    let of_broker = request.settings.as_ref().unwrap_or(context.static_config);
    let missing: BTreeSet<&str> =
        request.names.iter().map(|name| &**name).filter(|name| context.image.topics.by_name(name).is_none()).collect();
    let create = CreateTopicsRequest::default()
        .with_topics(missing.into_iter().map(|name| topic_with_defaults(of_broker, name)).collect());
    let Decision { records, response } = create_topics::decide(context, CREATE_TOPICS_VERSION, &create, allowance);
    let results = match response {
        Response::CreateTopics(response) => response.topics,
        _ => Vec::new(),
    };
    let results: BTreeMap<&str, _> = results.iter().map(|result| (result.name.as_str(), result)).collect();
    let outcome = |name: &Arc<str>| {
        let result = results.get(&**name);
        AutoCreatedTopic {
            name: Arc::clone(name),
            topic_id: match result {
                Some(result) => result.topic_id,
                None => context.image.topics.by_name(name).map_or(Uuid::nil(), |topic| topic.id),
            },
            error_code: result.map_or(0, |result| result.error_code),
            error_message: result.and_then(|result| result.error_message.as_ref()).map(ToString::to_string),
        }
    };
    let outcomes = request.names.iter().map(outcome).collect();
    Decision { records, response: Response::AutoCreateTopics(outcomes) }
}
