//! `kafka-topics.sh --describe`.

use kafka_protocol::messages::BrokerId;
use milena_client::{
    Client, Error, TopicPartition, check,
    configs::{Detail, describe_topics},
    reassignments::ongoing_among,
    topics,
};
use milena_protocol::kafka_uuid;
use serde_json::{Value, json};
use uuid::Uuid;

use super::existing;
use crate::{
    options::Options,
    shell::{End, Shell},
    topic_filter::is_internal,
};

/// The config source of a default value.
const DEFAULT_CONFIG: i8 = 5;
const PARTITIONS_PER_RESPONSE: i32 = 2_000;
/// Maximum topics in one DescribeConfigs request. A response can hold a few thousand.
const TOPICS_AT_ONCE: usize = 500;

#[derive(Debug, Default)]
struct Topic {
    name: String,
    id: Uuid,
    partitions: Vec<Partition>,
    /// The name, the value, and whether the config is set explicitly.
    configs: Vec<(String, String, bool)>,
}

#[derive(Debug, Clone, Default)]
struct Partition {
    index: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    /// `None` if the broker is too old to report them.
    eligible_leaders: Option<Vec<i32>>,
    last_known_eligible_leaders: Option<Vec<i32>>,
    /// Replicas that a reassignment adds and removes.
    changing: Option<(Vec<i32>, Vec<i32>)>,
}

/// The filters that select the lines to print.
#[derive(Debug, Clone, Copy, Default)]
struct Report {
    under_replicated: bool,
    unavailable: bool,
    under_min_isr: bool,
    at_min_isr: bool,
    overridden: bool,
}

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let mut topics = if let Some(id) = options.value("topic-id")? {
        by_id(client, id, options).await?
    } else {
        let names = existing(client, options).await?;
        let limit = options.parsed("partition-size-limit-per-response")?.unwrap_or(PARTITIONS_PER_RESPONSE);
        client.operation("describeTopics", async |client| by_name(client, &names, limit).await).await?
    };
    if topics.is_empty() {
        if options.has("json") {
            shell.say("[]");
        }
        return Ok(());
    }
    client.operation("describeConfigs", async |client| add_configs(client, &mut topics).await).await?;
    client.operation("listPartitionReassignments", async |client| add_changes(client, &mut topics).await).await?;
    let living = client.operation("describeCluster", async |client| {
        Ok(client.cluster().await?.nodes.keys().copied().collect::<Vec<i32>>())
    });
    let living = living.await?;
    let report = Report {
        under_replicated: options.has("under-replicated-partitions"),
        unavailable: options.has("unavailable-partitions"),
        under_min_isr: options.has("under-min-isr-partitions"),
        at_min_isr: options.has("at-min-isr-partitions"),
        overridden: options.has("topics-with-overrides"),
    };
    if options.has("json") {
        let topics: Value = topics.iter().filter_map(|topic| as_json(topic, report, &living)).collect();
        shell.say(format_args!("{topics:#}"));
    } else {
        topics.iter().flat_map(|topic| lines(topic, report, &living)).for_each(|line| shell.say(line));
    }
    Ok(())
}

/// The topic of this id.
async fn by_id(client: &mut Client, id: &str, options: &Options) -> Result<Vec<Topic>, End> {
    let wanted = kafka_uuid::decode(id).ok_or_else(|| End::failed(format!("{id} is not the id of a topic")))?;
    let all = client.operation("listTopics", async |client| client.metadata(None).await).await?;
    let found = all.topics.into_iter().find(|topic| topic.topic_id == wanted).and_then(|topic| topic.name);
    match found.filter(|name| !(options.has("exclude-internal") && is_internal(name))) {
        Some(name) => {
            let names = [name.to_string()];
            let found = client.operation("describeTopics", async |client| by_name(client, &names, 2_000).await);
            Ok(found.await?)
        }
        None if options.has("if-exists") => Ok(Vec::new()),
        None => Err(End::failed(format!("TopicId '{id}' does not exist as expected"))),
    }
}

/// Describes topics with their partitions. Brokers before Kafka 3.8 support only Metadata.
async fn by_name(client: &mut Client, names: &[String], limit: i32) -> Result<Vec<Topic>, Error> {
    let pages = match topics::describe(client, names, limit).await {
        Err(error) if error.code.is_none() && error.is_unsupported_version() => {
            return by_metadata(client, names).await;
        }
        pages => pages?,
    };

    let mut topics: Vec<Topic> = Vec::new();
    for described in pages {
        let name = described.name.map(|name| name.to_string()).unwrap_or_default();
        let partitions = described.partitions.into_iter().map(|partition| Partition {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: ids(&partition.replica_nodes),
            in_sync: ids(&partition.isr_nodes),
            eligible_leaders: Some(ids(partition.eligible_leader_replicas.as_deref().unwrap_or_default())),
            last_known_eligible_leaders: Some(ids(partition.last_known_elr.as_deref().unwrap_or_default())),
            changing: None,
        });
        match topics.last_mut().filter(|topic| topic.name == name) {
            Some(topic) => topic.partitions.extend(partitions),
            None => {
                topics.push(Topic {
                    name,
                    id: described.topic_id,
                    partitions: partitions.collect(),
                    configs: Vec::new(),
                });
            }
        }
    }
    Ok(sorted(topics))
}

async fn by_metadata(client: &mut Client, names: &[String]) -> Result<Vec<Topic>, Error> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut topics = Vec::new();
    for described in client.metadata(Some(&names)).await?.topics {
        check(described.error_code, None).map_err(Error::at_once)?;
        let partitions = described.partitions.into_iter().map(|partition| Partition {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: ids(&partition.replica_nodes),
            in_sync: ids(&partition.isr_nodes),
            ..Partition::default()
        });
        let name = described.name.map(|name| name.to_string()).unwrap_or_default();
        topics.push(Topic { name, id: described.topic_id, partitions: partitions.collect(), configs: Vec::new() });
    }
    Ok(sorted(topics))
}

fn sorted(mut topics: Vec<Topic>) -> Vec<Topic> {
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    for topic in &mut topics {
        topic.partitions.sort_by_key(|partition| partition.index);
    }
    topics
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

async fn add_configs(client: &mut Client, topics: &mut [Topic]) -> Result<(), Error> {
    let mut results = Vec::new();
    for some in topics.chunks(TOPICS_AT_ONCE) {
        results.extend(describe_topics(client, some.iter().map(|topic| &topic.name), Detail::All).await?);
    }
    for result in results {
        check(result.error_code, result.error_message.as_ref()).map_err(Error::at_once)?;
        let configs = result.configs.into_iter().map(|config| {
            let value = config.value.map_or_else(|| "null".to_owned(), |value| value.to_string());
            (config.name.to_string(), value, config.config_source != DEFAULT_CONFIG)
        });
        if let Some(topic) = topics.iter_mut().find(|topic| *topic.name == *result.resource_name) {
            topic.configs = configs.collect();
            topic.configs.sort();
        }
    }
    Ok(())
}

async fn add_changes(client: &mut Client, topics: &mut [Topic]) -> Result<(), Error> {
    let all =
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.name, it.index)));
    let all: Vec<_> = all.collect();
    let mut ongoing = match ongoing_among(client, Some(&all), 30_000).await {
        // A user who may not list reassignments still sees the topics.
        Err(error) if !error.is_retriable => return Ok(()),
        ongoing => ongoing?,
    };
    for topic in topics {
        for partition in &mut topic.partitions {
            let change = ongoing.remove(&TopicPartition::new(&topic.name, partition.index));
            partition.changing = change.map(|change| (change.adding, change.removing));
        }
    }
    Ok(())
}

impl Topic {
    /// The configs that are set explicitly, and their values.
    fn overrides(&self) -> impl Iterator<Item = (&str, &str)> {
        self.configs.iter().filter(|(.., is_set)| *is_set).map(|(name, value, _)| (name.as_str(), value.as_str()))
    }

    fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, Partition::replication_factor)
    }

    /// The partitions that a report shows.
    fn reported(&self, report: Report, living: &[i32]) -> Vec<&Partition> {
        let min_in_sync = self.configs.iter().find(|(name, ..)| name == "min.insync.replicas");
        let min_in_sync = min_in_sync.and_then(|(_, value, _)| value.parse().ok()).unwrap_or(1);
        self.partitions.iter().filter(|partition| report.wants(partition, min_in_sync, living)).collect()
    }
}

impl Partition {
    /// The replicas without those that a reassignment adds.
    fn replication_factor(&self) -> usize {
        let Some((adding, removing)) = &self.changing else { return self.replicas.len() };
        let runs = self.replicas.iter().any(|id| adding.contains(id) || removing.contains(id));
        if runs { self.replicas.len().saturating_sub(adding.len()) } else { self.replicas.len() }
    }
}

impl Report {
    fn is_about_partitions(self) -> bool {
        self.under_replicated || self.unavailable || self.under_min_isr || self.at_min_isr
    }

    fn wants(self, partition: &Partition, min_in_sync: usize, living: &[i32]) -> bool {
        let in_sync = partition.in_sync.len();
        // A leader demands no more in-sync replicas than the partition has replicas.
        let min_in_sync = min_in_sync.min(partition.replicas.len());
        !self.is_about_partitions()
            || self.under_replicated && partition.replication_factor() > in_sync
            || self.unavailable && partition.leader.is_none_or(|leader| !living.contains(&leader))
            || self.under_min_isr && (partition.leader.is_none() || in_sync < min_in_sync)
            || self.at_min_isr && in_sync == min_in_sync
    }
}

fn lines(topic: &Topic, report: Report, living: &[i32]) -> Vec<String> {
    let mut lines = Vec::new();
    let set: Vec<String> = topic.overrides().map(|(name, value)| format!("{name}={value}")).collect();
    if !(report.is_about_partitions() || report.overridden && set.is_empty()) {
        let id = if topic.id.is_nil() { String::new() } else { format!("\tTopicId: {}", kafka_uuid::encode(topic.id)) };
        let replicas = topic.replication_factor();
        let (name, partitions, configs) = (&topic.name, topic.partitions.len(), set.join(","));
        lines.push(format!(
            "Topic: {name}{id}\tPartitionCount: {partitions}\tReplicationFactor: {replicas}\tConfigs: {configs}"
        ));
    }
    if report.overridden {
        return lines;
    }
    lines.extend(topic.reported(report, living).into_iter().map(|partition| partition_line(&topic.name, partition)));
    lines
}

/// Returns `None` for a topic that the report does not show.
fn as_json(topic: &Topic, report: Report, living: &[i32]) -> Option<Value> {
    let partitions = topic.reported(report, living);
    if report.is_about_partitions() && partitions.is_empty() || report.overridden && topic.overrides().next().is_none()
    {
        return None;
    }

    let partitions = partitions.into_iter().map(|partition| {
        let (adding, removing) = partition.changing.clone().unwrap_or_default();
        json!({
            "partition": partition.index,
            "leader": partition.leader,
            "replicas": partition.replicas,
            "isr": partition.in_sync,
            "adding_replicas": adding,
            "removing_replicas": removing,
            "elr": partition.eligible_leaders,
            "last_known_elr": partition.last_known_eligible_leaders,
        })
    });
    Some(json!({
        "name": topic.name,
        "internal": is_internal(&topic.name),
        "id": (!topic.id.is_nil()).then(|| kafka_uuid::encode(topic.id)),
        "partition_count": topic.partitions.len(),
        "replication_factor": topic.replication_factor(),
        "configs": topic.overrides().collect::<Value>(),
        "partitions": partitions.collect::<Value>(),
    }))
}

fn partition_line(topic: &str, partition: &Partition) -> String {
    let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let known = |ids: &Option<Vec<i32>>| ids.as_deref().map_or_else(|| "N/A".to_owned(), list);
    let leader = partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
    let changing = partition.changing.as_ref().map(|(adding, removing)| {
        format!("\tAdding Replicas: {}\tRemoving Replicas: {}", list(adding), list(removing))
    });
    format!(
        "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}",
        partition.index,
        list(&partition.replicas),
        list(&partition.in_sync),
        changing.unwrap_or_default(),
        known(&partition.eligible_leaders),
        known(&partition.last_known_eligible_leaders),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> Topic {
        let partition = |index, leader, in_sync: &[i32]| Partition {
            index,
            leader,
            replicas: vec![1, 2],
            in_sync: in_sync.to_vec(),
            eligible_leaders: Some(Vec::new()),
            last_known_eligible_leaders: None,
            changing: None,
        };
        let config = |name: &str, value: &str, is_set| (name.to_owned(), value.to_owned(), is_set);
        Topic {
            name: "t".to_owned(),
            id: Uuid::nil(),
            partitions: vec![partition(0, Some(1), &[1, 2]), partition(1, Some(2), &[2]), partition(2, None, &[])],
            configs: vec![config("min.insync.replicas", "1", false), config("retention.ms", "5", true)],
        }
    }

    #[test]
    fn a_topic_is_a_line_and_a_line_for_each_partition() {
        let lines = lines(&topic(), Report::default(), &[1, 2]);
        assert_eq!(lines[0], "Topic: t\tPartitionCount: 3\tReplicationFactor: 2\tConfigs: retention.ms=5");
        assert_eq!(lines[3], "\tTopic: t\tPartition: 2\tLeader: none\tReplicas: 1,2\tIsr: \tElr: \tLastKnownElr: N/A");
    }

    #[test]
    fn a_report_shows_the_partitions_that_it_is_about() {
        let shown = |report, living: &[i32]| {
            let lines = lines(&topic(), report, living);
            let partition = |line: &String| line.split("Partition: ").nth(1).unwrap()[..1].to_owned();
            lines.iter().map(partition).collect::<String>()
        };
        let none = Report::default();
        assert_eq!(shown(Report { under_replicated: true, ..none }, &[1, 2]), "12");
        assert_eq!(shown(Report { unavailable: true, ..none }, &[2]), "02");
        assert_eq!(shown(Report { under_min_isr: true, ..none }, &[1, 2]), "2");
        assert_eq!(shown(Report { at_min_isr: true, ..none }, &[1, 2]), "1");
        assert_eq!(lines(&topic(), Report { overridden: true, ..none }, &[]).len(), 1);
    }

    #[test]
    fn the_minimum_isr_is_at_most_the_number_of_replicas() {
        let topic = Topic { configs: vec![("min.insync.replicas".to_owned(), "3".to_owned(), true)], ..topic() };
        let shown = |report| topic.reported(report, &[1, 2]).iter().map(|it| it.index).collect::<Vec<_>>();
        assert_eq!(shown(Report { under_min_isr: true, ..Report::default() }), [1, 2]);
        assert_eq!(shown(Report { at_min_isr: true, ..Report::default() }), [0]);
    }

    #[test]
    fn replicas_on_their_way_do_not_count() {
        let changing = Some((vec![3], vec![1]));
        let partition = Partition { replicas: vec![1, 2, 3], in_sync: vec![1, 2], changing, ..Partition::default() };
        assert_eq!(partition.replication_factor(), 2);
        assert!(partition_line("t", &partition).contains("\tAdding Replicas: 3\tRemoving Replicas: 1\t"));
    }
}
