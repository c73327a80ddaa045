//! Checks the configs of brokers and topics: minimum in-sync replicas, throttles, and replication factors.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use milena_client::{
    Client, Error, GroupKind, To, check,
    configs::{Detail, ResourceType, describe_each, describe_topics},
    groups,
    throttles::{FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS},
};

use super::{
    SHORT,
    application::{self, Application},
    dead_letters, growth,
    layout::{Layout, Topic},
    partitions::replicate,
    query_brokers, within,
};
use crate::{
    kinds,
    report::{Kind, Observations, Report, list, tool, word},
};

/// The config source of a dynamic value that is set for all brokers.
const DYNAMIC_DEFAULT: i8 = 3;

const MIN_ISR: &str = "min.insync.replicas";
const DEFAULT_FACTOR: &str = "default.replication.factor";
const TIERED: &str = "remote.storage.enable";
const SHARE_STATE: &str = "__share_group_state";
/// The internal topics that brokers create on demand, with the config key of their replication factor.
const ON_DEMAND: [(&str, &str, &Kind); 3] = [
    ("__consumer_offsets", "offsets.topic.replication.factor", &kinds::GROUPS_IMPOSSIBLE),
    ("__transaction_state", "transaction.state.log.replication.factor", &kinds::TRANSACTIONS_IMPOSSIBLE),
    (SHARE_STATE, "share.coordinator.state.topic.replication.factor", &kinds::SHARE_GROUPS_IMPOSSIBLE),
];

/// The configs of one broker or topic, by key.
type Configs = BTreeMap<String, Value>;

#[derive(Debug)]
struct Value {
    /// The value. `None` if the broker hides it.
    text: Option<String>,
    source: i8,
}

/// The configs that the client could read.
#[derive(Debug, Default)]
pub(super) struct Known {
    brokers: Vec<(i32, Configs)>,
    topics: BTreeMap<String, Configs>,
}

impl Known {
    /// Returns the value that all brokers have.
    pub(super) fn of_brokers(&self, key: &str) -> Option<&str> {
        let mut values = self.brokers.iter().map(|(_, configs)| value(configs, key));
        let first = values.next()??;
        values.all(|other| other == Some(first)).then_some(first)
    }

    pub(super) fn of_topic(&self, topic: &str, key: &str) -> Option<&str> {
        value(self.topics.get(topic)?, key)
    }

    pub(super) fn tiered(&self) -> BTreeSet<String> {
        self.topics.keys().filter(|topic| self.is_tiered(topic)).cloned().collect()
    }

    pub(super) fn is_tiered(&self, topic: &str) -> bool {
        self.of_topic(topic, TIERED) == Some("true")
    }
}

pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    application: &Application,
    report: &mut Report,
) -> Known {
    let own = [LEADER_RATE, FOLLOWER_RATE, DEFAULT_FACTOR, ON_DEMAND[0].1, ON_DEMAND[1].1, ON_DEMAND[2].1];
    let keys = [&own[..], application::BROKER_KEYS, dead_letters::BROKER_KEYS].concat();
    let (brokers, mut gaps) = query_brokers(client, layout, async |client, id| {
        let entries =
            describe_each(client, To::Node(id), ResourceType::Broker, [id.to_string()], Detail::Keys(&keys)).await?;
        entries.first().map_or(Ok(Configs::new()), configs)
    })
    .await;

    let mut seen = Observations::default();
    for (id, configs) in &brokers {
        judge_broker(&mut seen, layout, *id, configs);
    }

    let mut known = Known { brokers, topics: BTreeMap::new() };
    let keys =
        [&[MIN_ISR, LEADER_REPLICAS, FOLLOWER_REPLICAS, TIERED], application::TOPIC_KEYS, growth::TOPIC_KEYS].concat();
    let entries = within(SHORT, describe_topics(client, layout.topics.keys(), Detail::Keys(&keys))).await;
    for entry in entries.inspect_err(|error| gaps.push(format!("topics: {error}"))).unwrap_or_default() {
        match (configs(&entry), layout.topics.get(&*entry.resource_name)) {
            (Ok(configs), Some(topic)) => {
                judge_topic(&mut seen, layout, &entry.resource_name, topic, &configs);
                known.topics.insert(entry.resource_name.to_string(), configs);
            }
            (Ok(_), None) => {}
            (Err(error), _) => gaps.push(format!("topic {}: {error}", entry.resource_name)),
        }
    }
    application.judge(&mut seen, layout, &known);

    // Most single-node configurations leave the replication factor of this topic at 3, which does no harm without share
    // groups.
    let mut findings = seen.findings();
    if let Some(index) = findings.iter().position(|finding| finding.id == kinds::SHARE_GROUPS_IMPOSSIBLE.id) {
        let is_used = within(SHORT, has_share_groups(client, layout)).await;
        if !is_used.inspect_err(|error| gaps.push(format!("share groups: {error}"))).unwrap_or(false) {
            findings.remove(index);
        }
    }
    report.add("configs", findings, gaps);
    known
}

async fn has_share_groups(client: &mut Client, layout: &Layout) -> Result<bool, Error> {
    layout.require_all_brokers()?;
    Ok(groups::list(client, &[], &[]).await?.iter().any(|group| GroupKind::of(group) == GroupKind::Share))
}

/// Returns the value of one config for each resource, or the reason why it is unknown. The value of an unknown key is empty.
pub(super) async fn values(
    client: &mut Client,
    resource_type: ResourceType,
    names: &BTreeSet<String>,
    key: &str,
) -> BTreeMap<String, Result<String, Error>> {
    if names.is_empty() {
        return BTreeMap::new();
    }
    let read = |entry: &DescribeConfigsResult| configs(entry).map(|it| value(&it, key).unwrap_or("").trim().to_owned());
    match within(SHORT, describe_each(client, To::Any, resource_type, names, Detail::Keys(&[key]))).await {
        Ok(entries) => entries.iter().map(|entry| (entry.resource_name.to_string(), read(entry))).collect(),
        Err(error) => names.iter().map(|name| (name.clone(), Err(error.clone()))).collect(),
    }
}

fn configs(entry: &DescribeConfigsResult) -> Result<Configs, Error> {
    check(entry.error_code, None)?;
    let values = entry.configs.iter().map(|config| {
        let value = Value { text: config.value.as_ref().map(ToString::to_string), source: config.config_source };
        (config.name.to_string(), value)
    });
    Ok(values.collect())
}

fn value<'a>(configs: &'a Configs, key: &str) -> Option<&'a str> {
    configs.get(key)?.text.as_deref()
}

fn number(configs: &Configs, key: &str) -> Option<usize> {
    value(configs, key)?.parse().ok()
}

fn judge_broker(seen: &mut Observations, layout: &Layout, id: i32, configs: &Configs) {
    let brokers = layout.broker_count();
    for (topic, key, kind) in ON_DEMAND.into_iter().filter(|(topic, ..)| !layout.topics.contains_key(*topic)) {
        if let Some(factor) = number(configs, key).filter(|factor| *factor > brokers) {
            seen.add(kind, format!("broker {id} has {key}={factor}; brokers available for {topic}: {brokers}"), []);
        }
    }

    if let Some(factor) = number(configs, DEFAULT_FACTOR).filter(|factor| *factor > brokers) {
        seen.add(
            &kinds::TOPICS_IMPOSSIBLE,
            format!("broker {id} has {DEFAULT_FACTOR}={factor}; brokers available: {brokers}"),
            [],
        );
    }

    for key in [LEADER_RATE, FOLLOWER_RATE].into_iter().filter(|_| layout.is_reassigning == Some(false)) {
        // Higher source ids mean the properties file or the default, so they are not dynamic throttles.
        let Some(rate) = configs.get(key).filter(|rate| rate.source <= DYNAMIC_DEFAULT) else { continue };
        let entity =
            if rate.source == DYNAMIC_DEFAULT { "--entity-default".to_owned() } else { format!("--entity-name {id}") };
        let value = rate.text.as_ref().map(|rate| format!("={rate}")).unwrap_or_default();
        let command = tool("configs", format_args!("--alter --entity-type brokers {entity} --delete-config {key}"));
        seen.add(&kinds::THROTTLE_FORGOTTEN, format!("broker {id} has {key}{value}"), [command]);
    }
}

fn judge_topic(seen: &mut Observations, layout: &Layout, name: &str, topic: &Topic, configs: &Configs) {
    let is_set = |key: &&str| configs.get(*key).and_then(|it| it.text.as_ref()).is_some_and(|it| !it.is_empty());
    let throttled: Vec<&str> = [LEADER_REPLICAS, FOLLOWER_REPLICAS].into_iter().filter(is_set).collect();
    if !throttled.is_empty() && layout.is_reassigning == Some(false) {
        let command = alter(name, &format!("--delete-config {}", throttled.join(",")));
        seen.add(&kinds::THROTTLE_FORGOTTEN, format!("topic {name} has {}", list(&throttled)), [command]);
    }

    if let Some(min_isr) = number(configs, MIN_ISR) {
        judge_min_isr(seen, name, topic, min_isr);
    }
}

fn judge_min_isr(seen: &mut Observations, name: &str, topic: &Topic, min_isr: usize) {
    for partition in topic.partitions.iter().filter(|partition| partition.is_online) {
        // Brokers never demand more replicas than a partition has.
        if partition.in_sync_replicas.len() < min_isr.min(partition.replicas.len()) {
            let in_sync = list(&partition.in_sync_replicas);
            let evidence = format!("{} has ISR [{in_sync}] and {MIN_ISR}={min_isr}", partition.name);
            let command = tool("topics", "--describe --under-min-isr-partitions");
            seen.add(&kinds::PARTITIONS_UNDER_MIN_ISR, evidence, [command]);
        }
    }

    let factor = topic.replication_factor();
    let evidence = format!("topic {name} has {factor} replicas and {MIN_ISR}={min_isr}");
    let set = |value: usize| alter(name, &format!("--add-config {MIN_ISR}={value}"));
    match (factor, min_isr) {
        (3.., 1) => seen.add(&kinds::MIN_ISR_ONE, evidence, [set(2)]),
        (2, 2..) => seen.add(&kinds::MIN_ISR_ALL, evidence, [replicate(name, 3), set(2)]),
        (3.., _) if min_isr >= factor => seen.add(&kinds::MIN_ISR_ALL, evidence, [set(factor - 1)]),
        _ => {}
    }
}

pub(super) fn alter(topic: &str, change: &str) -> String {
    tool("configs", format_args!("--alter --topic {} {change}", word(topic)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::ids;

    #[track_caller]
    fn check(layout: &Layout, key: &str, value: &str, expected: &[&str]) {
        let configs = Configs::from([(key.to_owned(), Value { text: Some(value.to_owned()), source: 1 })]);
        let mut seen = Observations::default();
        judge_topic(&mut seen, layout, "t", &layout.topics["t"], &configs);
        judge_broker(&mut seen, layout, 1, &configs);
        assert_eq!(ids(&seen.findings()), expected);
    }

    #[test]
    fn the_minimum_is_judged_by_the_number_of_replicas() {
        let with = |replicas: &[i32]| Layout::of(&["", "", ""], replicas, replicas);
        check(&with(&[1]), MIN_ISR, "2", &[]);
        check(&with(&[1, 2]), MIN_ISR, "1", &[]);
        check(&with(&[1, 2]), MIN_ISR, "3", &["min-isr-all"]);
        check(&with(&[1, 2, 3]), MIN_ISR, "1", &["min-isr-one"]);
        check(&with(&[1, 2, 3]), MIN_ISR, "2", &[]);
        check(&with(&[1, 2, 3]), MIN_ISR, "3", &["min-isr-all"]);
    }

    #[test]
    fn a_throttle_is_forgotten_only_if_no_reassignment_runs() {
        for (key, value) in [(LEADER_REPLICAS, "0:1"), (FOLLOWER_RATE, "100")] {
            let layout = |is_reassigning| Layout { is_reassigning, ..Layout::of(&[""], &[1], &[1]) };
            check(&layout(Some(false)), key, value, &["throttle-forgotten"]);
            check(&layout(Some(true)), key, value, &[]);
            check(&layout(None), key, value, &[]);
        }
    }
}
