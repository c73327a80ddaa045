//! Topic metadata for producers and consumers: ids, partitions and leaders.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Client, Error, ResponseError, To, check, cluster_of};

/// The metadata or the error of each topic, by name.
pub type Topics = BTreeMap<String, Result<Topic, Error>>;

/// A topic that exists.
#[derive(Debug)]
pub struct Topic {
    pub id: Uuid,
    /// Whether Kafka itself writes the topic.
    pub is_internal: bool,
    /// By the index of the partition.
    pub leaders: Vec<Option<Leader>>,
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy)]
pub struct Leader {
    /// The broker's id.
    pub node: i32,
    /// The leader epoch.
    pub epoch: i32,
}

impl Client {
    /// Describes these topics, or all topics, and updates the list of nodes from the same response.
    pub async fn topics(&mut self, names: Option<&[&str]>, may_create: bool) -> Result<Topics, Error> {
        let response = self.fetch_metadata(To::Any, names, may_create).await?;
        let cluster = cluster_of(&response);
        // A long-running tool must outlive the brokers that it was started with.
        for node in cluster.nodes.values() {
            if !self.bootstrap.contains(&node.address) {
                self.bootstrap.push(node.address.clone());
            }
        }
        self.cluster = Some(cluster);
        let topics = response.topics.into_iter().map(|mut entry| {
            let name = entry.name.map(|name| name.to_string()).unwrap_or_default();
            entry.partitions.sort_by_key(|partition| partition.partition_index);
            let leaders = entry.partitions.iter().map(|it| Leader { node: it.leader_id.0, epoch: it.leader_epoch });
            let leaders = leaders.map(|leader| (leader.node >= 0).then_some(leader)).collect();
            let topic = Topic { id: entry.topic_id, is_internal: entry.is_internal, leaders };
            let topic = check(entry.error_code, None).map(|()| topic).map_err(|error| error.about_topic(&name));
            (name, topic)
        });
        Ok(topics.collect())
    }
}

impl Error {
    /// Adds the topic's name to the message, for the errors where Kafka's producer and consumer do so.
    pub(crate) fn about_topic(self, topic: &str) -> Self {
        let message = match self.code {
            Some(ResponseError::InvalidTopicException) => format!("Invalid topics: [{topic}]"),
            Some(ResponseError::TopicAuthorizationFailed) => format!("Not authorized to access topics: [{topic}]"),
            _ => return self,
        };
        Self { message, ..self }
    }
}
