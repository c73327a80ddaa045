//! Brokers, topics and partitions, with their offsets, sizes and rates.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{BrokerId, MetadataResponse, describe_log_dirs_response::DescribeLogDirsResult};
use milena_client::{
    Address, Client, Error, Isolation, Node, OffsetQuery, ResponseError, TopicPartition,
    activity::{Activity, TieredPartition, TopicRates},
    brokers::log_dirs_with,
    by_topic, check,
};
use uuid::Uuid;

use super::rights::may_describe_cluster;
use crate::pool::{Pool, State};

/// An offset for each partition whose leader returned one.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;
/// The result of a request to each broker, by broker id.
pub(crate) type Each<T> = BTreeMap<i32, Result<T, Error>>;
/// The tiered partitions of a topic, by index.
pub(crate) type Tiers<'a> = BTreeMap<i32, &'a TieredPartition>;

/// The content of a Metadata response.
pub(crate) struct Layout {
    pub(crate) cluster_id: String,
    /// The brokers that are alive.
    pub(crate) brokers: BTreeMap<i32, Node>,
    pub(crate) topics: BTreeMap<String, Topic>,
    /// The error of a requested topic that is missing from `topics`.
    refusal: Option<Error>,
}

pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    /// The partitions, by index.
    pub(crate) partitions: BTreeMap<i32, Partition>,
}

pub(crate) struct Partition {
    pub(crate) leader: Option<i32>,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync_replicas: Vec<i32>,
    /// The in-sync replicas that do not respond to the console.
    pub(crate) silent: Vec<i32>,
}

impl Layout {
    /// Describes these topics, or all that the user may see.
    pub(crate) async fn read(pool: &Pool, topics: Option<&[&str]>) -> Result<Self, Error> {
        Ok(Self::of(pool.read(async |client| client.metadata(topics).await).await?, &pool.absent()))
    }

    /// Describes the topics of these partitions.
    pub(crate) async fn around(pool: &Pool, partitions: &BTreeSet<TopicPartition>) -> Result<Self, Error> {
        let names: Vec<&str> = by_topic(partitions.iter().map(|partition| (partition, ()))).into_keys().collect();
        Self::read(pool, Some(&names)).await
    }

    fn of(response: MetadataResponse, absent: &BTreeMap<i32, State>) -> Self {
        let brokers = response.brokers.iter().map(|broker| {
            let address = Address { host: broker.host.to_string(), port: broker.port.try_into().unwrap_or_default() };
            let (id, rack) = (broker.node_id.0, broker.rack.as_ref().map(ToString::to_string));
            (id, Node { id, address, rack })
        });
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        let topics = response.topics.iter().filter(|topic| topic.error_code == 0).filter_map(|topic| {
            let partitions = topic.partitions.iter().map(|entry| {
                let leader = Some(entry.leader_id.0).filter(|id| *id >= 0);
                let (replicas, in_sync_replicas) = (ids(&entry.replica_nodes), ids(&entry.isr_nodes));
                let silent = entry.isr_nodes.iter().map(|id| id.0).filter(|id| absent.get(id) == Some(&State::Silent));
                (entry.partition_index, Partition { leader, replicas, in_sync_replicas, silent: silent.collect() })
            });
            let (name, partitions) = (topic.name.as_ref()?.to_string(), partitions.collect());
            Some((name.clone(), Topic { name, id: topic.topic_id, is_internal: topic.is_internal, partitions }))
        });

        Self {
            cluster_id: response.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default(),
            brokers: brokers.collect(),
            topics: topics.collect(),
            refusal: response.topics.iter().find_map(|topic| check(topic.error_code, None).err()),
        }
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.topics.values().flat_map(|topic| topic.partitions.values())
    }

    /// Sends ListOffsets for `time` to the leaders. An offset of -1 means that no record is that new.
    pub(crate) async fn offsets(&self, pool: &Pool, partitions: &BTreeSet<TopicPartition>, time: i64) -> Offsets {
        let leader = |it: &TopicPartition| self.topics.get(&it.topic)?.partitions.get(&it.partition)?.leader;
        list_offsets(pool, partitions.iter().filter_map(|it| Some((leader(it)?, it.clone()))), time).await
    }

    /// Returns the log dirs of each broker, with the replicas of the given topics or of all topics.
    pub(crate) async fn log_dirs(&self, pool: &Pool, topics: Option<&[&Topic]>) -> Each<Vec<DescribeLogDirsResult>> {
        let partitions: Option<Vec<_>> =
            topics.map(|topics| topics.iter().flat_map(|it| it.all_partitions()).collect());
        let send_request = async |client: &mut Client, broker| {
            may_describe_cluster(pool)?;
            log_dirs_with(client, broker, partitions.as_deref()).await
        };
        pool.read_each(self.brokers.keys().copied(), send_request).await
    }

    /// Returns the size in bytes of the largest replica of each partition.
    pub(crate) async fn sizes(&self, pool: &Pool, topics: &[&Topic]) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut sizes: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        let dirs = self.log_dirs(pool, Some(topics)).await;
        for topic in dirs.values().flatten().flatten().flat_map(|dir| &dir.topics) {
            let partitions = sizes.entry(topic.name.to_string()).or_default();
            for replica in &topic.partitions {
                let size = partitions.entry(replica.partition_index).or_default();
                *size = replica.partition_size.max(*size);
            }
        }
        sizes
    }

    /// Returns the activity of each broker. The result is an error for a broker that is not Milena.
    pub(crate) async fn activities(&self, pool: &Pool) -> Each<Activity> {
        let absent = || Error::local("UnsupportedVersionException", "Only Milena reports rates and connections.");
        let send_request = async |client: &mut Client, broker| {
            may_describe_cluster(pool)?;
            client.activity(broker).await?.ok_or_else(absent)
        };
        pool.read_each(self.brokers.keys().copied(), send_request).await
    }

    /// Describes one topic. Fails if it does not exist.
    pub(crate) async fn of_topic(pool: &Pool, name: &str) -> Result<(Self, Topic), Error> {
        let mut layout = Self::read(pool, Some(&[name])).await?;
        match (layout.topics.remove(name), layout.refusal.take()) {
            (Some(topic), _) => Ok((layout, topic)),
            (None, Some(error)) if !error.is(ResponseError::UnknownTopicOrPartition) => Err(error),
            (None, _) => {
                Err(Error::new(ResponseError::UnknownTopicOrPartition, Some("There is no topic with this name.")))
            }
        }
    }
}

impl Topic {
    /// Like [`Layout::offsets`], but returns the offsets of all partitions of this topic by index.
    pub(crate) async fn offsets(&self, pool: &Pool, time: i64) -> BTreeMap<i32, i64> {
        let led = self.partitions.iter();
        let led = led.filter_map(|(index, it)| Some((it.leader?, TopicPartition::new(&self.name, *index))));
        list_offsets(pool, led, time).await.into_iter().map(|(it, offset)| (it.partition, offset)).collect()
    }

    pub(crate) fn all_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.keys().map(|index| TopicPartition::new(&self.name, *index))
    }

    /// Picks this topic's entry from the result of [`rates`]. Returns `None` if a leader does not respond.
    pub(crate) fn rates(&self, rates: Option<&BTreeMap<String, TopicRates>>) -> Option<TopicRates> {
        let is_complete = !self.partitions.values().any(Partition::is_unreachable);
        is_complete.then_some(rates?.get(&self.name).cloned().unwrap_or_default())
    }

    pub(crate) fn replication_factor(&self) -> usize {
        self.partitions.values().map(|partition| partition.replicas.len()).min().unwrap_or_default()
    }
}

impl Partition {
    pub(crate) fn is_under_replicated(&self) -> bool {
        self.in_sync_replicas.len() < self.replicas.len()
    }

    /// Whether the metadata names a leader that does not respond to the console.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.leader.is_some_and(|id| self.silent.contains(&id))
    }
}

/// Whether Milena brokers have joined an Apache Kafka cluster.
fn is_joined(activities: &Each<Activity>) -> bool {
    activities.values().flatten().any(|activity| activity.is_joined)
}

/// Whether Apache Kafka brokers run beside joined Milena brokers. Sums of activities then lack their share.
pub(crate) fn is_mixed(activities: &Each<Activity>) -> bool {
    is_joined(activities) && activities.values().any(|it| it.as_ref().is_err_and(Error::is_unsupported_version))
}

/// Returns the program that a broker runs. Returns `None` if the broker has not responded, or the cluster is not
/// joined.
pub(crate) fn program(activities: &Each<Activity>, id: i32) -> Option<&'static str> {
    match activities.get(&id).filter(|_| is_joined(activities))? {
        Ok(_) => Some("Milena"),
        Err(error) => error.is_unsupported_version().then_some("Apache Kafka"),
    }
}

/// Returns the rates of the topics with traffic, summed over the brokers. Returns `None` if no broker has responded, or
/// if the cluster is mixed.
pub(crate) fn rates(activities: &Each<Activity>) -> Option<BTreeMap<String, TopicRates>> {
    activities.values().flatten().next().filter(|_| !is_mixed(activities))?;

    let mut sums: BTreeMap<String, TopicRates> = BTreeMap::new();
    for rates in activities.values().flatten().flat_map(|activity| &activity.topics) {
        let sum = sums.entry(rates.topic.clone()).or_default();
        sum.messages_in += rates.messages_in;
        sum.bytes_in += rates.bytes_in;
        sum.bytes_out += rates.bytes_out;
    }
    Some(sums)
}

/// Returns the tiered partitions by topic and index, as their leaders report them.
pub(crate) fn tiers(activities: &Each<Activity>) -> BTreeMap<&str, Tiers<'_>> {
    let mut topics: BTreeMap<&str, Tiers<'_>> = BTreeMap::new();
    let brokers = activities.values().flatten().filter_map(|activity| activity.tiering.as_ref());
    for partition in brokers.flat_map(|tiering| &tiering.partitions) {
        topics.entry(&partition.topic).or_default().insert(partition.partition, partition);
    }
    topics
}

async fn list_offsets(pool: &Pool, partitions: impl Iterator<Item = (i32, TopicPartition)>, time: i64) -> Offsets {
    let mut led: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for (leader, partition) in partitions {
        led.entry(leader).or_default().push(partition);
    }

    let send_request = async |client: &mut Client, leader| {
        let queries: Vec<_> = led[&leader].iter().map(|partition| OffsetQuery::new(partition, time)).collect();
        client.offsets_on(leader, &queries, Isolation::Uncommitted, 5000).await
    };
    let responses = pool.read_each(led.keys().copied(), send_request).await;
    let results = responses.into_values().flatten().flatten();
    results.filter_map(|(partition, offset)| Some((partition, offset.ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_joined_cluster_shows_programs_and_a_mixed_one_has_no_topic_rates() {
        let milena = |is_joined| (1, Ok(Activity { is_joined, ..Activity::default() }));
        let failed = |id, class| (id, Err(Error::local(class, "")));

        let mixed = Each::from([milena(true), failed(2, "UnsupportedVersionException"), failed(3, "TimeoutException")]);
        assert_eq!([1, 2, 3].map(|id| program(&mixed, id)), [Some("Milena"), Some("Apache Kafka"), None]);
        assert!(rates(&mixed).is_none());
        assert!(rates(&Each::from([milena(true)])).is_some());
        assert_eq!(program(&Each::from([milena(false)]), 1), None);
    }
}
