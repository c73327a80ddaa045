//! The brokers and partitions of a cluster: the facts that most checks need.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{BrokerId, DescribeClusterResponse};
use milena_client::{Client, Error, Node, ResponseError, TopicPartition, brokers, reassignments::Ongoing};
use uuid::Uuid;

/// The state of the cluster according to Metadata and a few other requests.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The brokers that are not fenced.
    pub(super) nodes: BTreeMap<i32, Node>,
    /// The unfenced brokers that do not respond to this client.
    pub(super) silent: BTreeSet<i32>,
    /// The brokers that run, but lack this client's listener.
    pub(super) unlisted: BTreeSet<i32>,
    /// The fenced brokers, with their racks.
    pub(super) fenced: BTreeMap<i32, Option<String>>,
    pub(super) topics: BTreeMap<String, Topic>,
    /// Whether a reassignment is running. `None` if that is unknown.
    pub(super) is_reassigning: Option<bool>,
    /// The topics that a mirror or a restore still writes. Their records, transactions and group offsets are the source's.
    pub(super) mirrored: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) id: Uuid,
    pub(super) is_internal: bool,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: TopicPartition,
    pub(super) leader: Option<i32>,
    /// Whether the partition has a leader, which may lack this client's listener.
    pub(super) is_online: bool,
    /// The replicas, except those that a reassignment is adding.
    pub(super) replicas: Vec<i32>,
    pub(super) in_sync_replicas: Vec<i32>,
}

impl Layout {
    pub(super) async fn gather(client: &mut Client) -> Result<Self, Error> {
        // This request refreshes the client's cached list of nodes.
        client.topics(Some(&[]), false).await?;
        let nodes = client.cluster().await?.nodes.clone();

        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        let metadata = client.metadata(None).await?;
        let (unlisted, mut topics) = (brokers::without_listener(&metadata), BTreeMap::new());
        for mut topic in metadata.topics {
            let name = topic.name.unwrap_or_default().to_string();
            topic.partitions.sort_by_key(|entry| entry.partition_index);
            let partitions = topic.partitions.iter().map(|entry| Partition {
                name: TopicPartition::new(&name, entry.partition_index),
                leader: Some(entry.leader_id.0).filter(|id| *id >= 0),
                is_online: entry.leader_id.0 >= 0 || entry.error_code == ResponseError::ListenerNotFound.code(),
                replicas: ids(&entry.replica_nodes),
                in_sync_replicas: ids(&entry.isr_nodes),
            });
            let topic = Topic { id: topic.topic_id, is_internal: topic.is_internal, partitions: partitions.collect() };
            topics.insert(name, topic);
        }
        Ok(Self { nodes, unlisted, topics, ..Self::default() })
    }

    pub(super) fn note_fenced(&mut self, response: &DescribeClusterResponse) {
        let fenced = response.brokers.iter().filter(|broker| broker.is_fenced);
        self.fenced = fenced.map(|it| (it.broker_id.0, it.rack.as_ref().map(ToString::to_string))).collect();
    }

    pub(super) fn note_reassignments(&mut self, ongoing: &Ongoing) {
        self.is_reassigning = Some(!ongoing.is_empty());
        for partition in self.topics.values_mut().flat_map(|topic| &mut topic.partitions) {
            if let Some(reassignment) = ongoing.get(&partition.name) {
                partition.replicas.retain(|id| !reassignment.adding.contains(id));
            }
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.topics.values().flat_map(|topic| &topic.partitions)
    }

    /// Returns the partitions whose leader responds to this client.
    pub(super) fn served(&self) -> impl Iterator<Item = &TopicPartition> {
        let is_responding = |id: i32| self.nodes.contains_key(&id) && !self.silent.contains(&id);
        self.partitions().filter(move |it| it.leader.is_some_and(is_responding)).map(|partition| &partition.name)
    }

    /// Like [`Self::served`], without the mirrored topics.
    pub(super) fn served_and_own(&self) -> impl Iterator<Item = &TopicPartition> {
        self.served().filter(|partition| !self.mirrored.contains(&partition.topic))
    }

    /// Returns an offset of each partition of a topic that this client can reach.
    pub(super) async fn offsets(&self, client: &mut Client, topic: &str, time: i64) -> Result<Vec<i64>, Error> {
        let times = self.served().filter(|it| it.topic == topic).map(|it| (it.clone(), time)).collect();
        client.offsets(&times).await?.into_values().collect()
    }

    /// Returns the rack of each registered broker, including fenced brokers.
    pub(super) fn racks(&self) -> BTreeMap<i32, Option<&str>> {
        let fenced = self.fenced.iter().map(|(id, rack)| (*id, rack.as_deref()));
        self.nodes.values().map(|node| (node.id, node.rack.as_deref())).chain(fenced).collect()
    }

    /// Returns the number of registered brokers.
    pub(super) fn broker_count(&self) -> usize {
        self.racks().len() + self.unlisted.len()
    }

    /// Fails if an unfenced broker does not respond, or lacks this client's listener.
    pub(super) fn require_all_brokers(&self) -> Result<(), Error> {
        let silent = |id| Err(Error::local("DisconnectException", format!("broker {id} does not respond")));
        self.silent.first().or(self.unlisted.first()).map_or(Ok(()), silent)
    }
}

impl Topic {
    /// Returns the lowest replica count among the partitions.
    pub(super) fn replication_factor(&self) -> usize {
        self.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or_default()
    }
}

#[cfg(test)]
impl Layout {
    /// Builds a layout with one broker for each rack entry, with ids from 1, and a topic `t` with one partition. The
    /// first in-sync replica is the leader.
    pub(super) fn of(racks: &[&str], replicas: &[i32], in_sync_replicas: &[i32]) -> Self {
        let node = |(id, rack): (i32, &&str)| {
            let address = milena_client::Address { host: String::new(), port: 0 };
            (id, Node { id, address, rack: (!rack.is_empty()).then(|| (*rack).to_owned()) })
        };
        let partition = Partition {
            name: TopicPartition::new("t", 0),
            leader: in_sync_replicas.first().copied(),
            is_online: !in_sync_replicas.is_empty(),
            replicas: replicas.to_vec(),
            in_sync_replicas: in_sync_replicas.to_vec(),
        };
        let topics = BTreeMap::from([("t".to_owned(), Topic { partitions: vec![partition], ..Topic::default() })]);
        Self { nodes: (1..).zip(racks).map(node).collect(), topics, ..Self::default() }
    }
}
