//! The replicas and leaders of partitions, and how they change (KIP-455, KIP-460).
//!
//! All functions but [`elect_leaders`] and [`ongoing_among`] retry their request as [`Client::operation`] does.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    elect_leaders_request::TopicPartitions,
    list_partition_reassignments_request::ListPartitionReassignmentsTopics,
    metadata_response::MetadataResponsePartition,
};

use crate::client::{Client, Error, ResponseError, To, TopicPartition, by_topic, check, indexes_by_topic, topic_name};

/// The replicas of partitions, the preferred leader first.
pub type Assignment = BTreeMap<TopicPartition, Vec<i32>>;

/// The reassignments in progress.
pub type Ongoing = BTreeMap<TopicPartition, Reassignment>;

/// The result of an election for each partition.
pub type Elections = BTreeMap<TopicPartition, Result<(), Error>>;

/// A reassignment in progress.
#[derive(Debug)]
pub struct Reassignment {
    /// The old and the new replicas.
    pub replicas: Vec<i32>,
    /// The replicas that are being added.
    pub adding: Vec<i32>,
    /// The replicas that are removed when the new ones are in sync.
    pub removing: Vec<i32>,
}

/// Lists the reassignments in progress.
pub async fn ongoing(client: &mut Client) -> Result<Ongoing, Error> {
    client.operation("listPartitionReassignments", async |client| ongoing_among(client, None, 60_000).await).await
}

/// Lists the reassignments of these partitions, or of all.
pub async fn ongoing_among(
    client: &mut Client,
    partitions: Option<&[TopicPartition]>,
    timeout_ms: i32,
) -> Result<Ongoing, Error> {
    let topic =
        |(name, indexes)| ListPartitionReassignmentsTopics::default().with_name(name).with_partition_indexes(indexes);
    let topics = partitions.map(|partitions| indexes_by_topic(partitions).map(topic).collect());
    let request = ListPartitionReassignmentsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms);
    let response = client.call(To::Controller, |_| request).await?;
    check(response.error_code, response.error_message.as_ref())?;

    let mut ongoing = Ongoing::new();
    for topic in response.topics {
        for entry in topic.partitions {
            let [replicas, adding, removing] =
                [entry.replicas, entry.adding_replicas, entry.removing_replicas].map(ids);
            ongoing.insert(
                TopicPartition::new(&topic.name, entry.partition_index),
                Reassignment { replicas, adding, removing },
            );
        }
    }
    Ok(ongoing)
}

/// The replicas of these topics. Topics that do not exist are skipped.
pub async fn assignment(client: &mut Client, topics: &BTreeSet<&str>) -> Result<Assignment, Error> {
    describe(client, topics, |entry| entry.replica_nodes).await
}

/// The in-sync replicas of these topics. Topics that do not exist are skipped.
pub async fn in_sync_replicas(client: &mut Client, topics: &BTreeSet<&str>) -> Result<Assignment, Error> {
    describe(client, topics, |entry| entry.isr_nodes).await
}

async fn describe(
    client: &mut Client,
    topics: &BTreeSet<&str>,
    brokers: fn(MetadataResponsePartition) -> Vec<BrokerId>,
) -> Result<Assignment, Error> {
    let names: Vec<&str> = topics.iter().copied().collect();
    let described = client.operation("describeTopics", async |client| {
        let mut assignment = Assignment::new();
        let topics = client.metadata(Some(&names)).await?.topics.into_iter();
        for topic in topics.filter(|topic| topic.error_code != ResponseError::UnknownTopicOrPartition.code()) {
            check(topic.error_code, None)?;
            let name = topic.name.unwrap_or_default();
            for entry in topic.partitions {
                assignment.insert(TopicPartition::new(&name, entry.partition_index), ids(brokers(entry)));
            }
        }
        Ok(assignment)
    });
    described.await
}

/// A request that gives partitions new replicas, or cancels their reassignment with `None`.
pub fn changes<'a>(
    targets: impl Iterator<Item = (&'a TopicPartition, Option<&'a Vec<i32>>)>,
) -> AlterPartitionReassignmentsRequest {
    let topics = by_topic(targets).into_iter().map(|(name, entries)| {
        let entries = entries.into_iter().map(|(index, brokers)| {
            let brokers = brokers.map(|brokers| brokers.iter().copied().map(BrokerId).collect());
            ReassignablePartition::default().with_partition_index(index).with_replicas(brokers)
        });
        ReassignableTopic::default().with_name(topic_name(name)).with_partitions(entries.collect())
    });
    AlterPartitionReassignmentsRequest::default().with_topics(topics.collect())
}

/// Sends the request, and returns the partitions that were rejected.
pub async fn alter(
    client: &mut Client,
    request: AlterPartitionReassignmentsRequest,
) -> Result<Vec<(TopicPartition, Error)>, Error> {
    let altered = client.operation("alterPartitionReassignments", async |client| {
        let response = client.call(To::Controller, |_| request.clone()).await?;
        check(response.error_code, response.error_message.as_ref()).map(|()| response.responses)
    });
    let topics = altered.await?;
    let errors = topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|entry| {
            let error = check(entry.error_code, entry.error_message.as_ref()).err()?;
            Some((TopicPartition::new(&topic.name, entry.partition_index), error))
        })
    });
    Ok(errors.collect())
}

/// Elects preferred (`kind` 0) or unclean (1) leaders for these partitions, or for all that need it.
pub async fn elect_leaders(
    client: &mut Client,
    kind: i8,
    partitions: Option<&[TopicPartition]>,
) -> Result<Elections, Error> {
    let topic = |(name, indexes)| TopicPartitions::default().with_topic(name).with_partitions(indexes);
    let topics = partitions.map(|partitions| indexes_by_topic(partitions).map(topic).collect());
    let request =
        ElectLeadersRequest::default().with_election_type(kind).with_topic_partitions(topics).with_timeout_ms(30_000);
    let response = client.call(To::Controller, |_| request).await?;
    check(response.error_code, None)?;
    let entries = response.replica_election_results.iter().flat_map(|topic| {
        topic.partition_result.iter().map(|entry| {
            let partition = TopicPartition::new(&topic.topic, entry.partition_id);
            (partition, check(entry.error_code, entry.error_message.as_ref()))
        })
    });
    Ok(entries.collect())
}

fn ids(brokers: Vec<BrokerId>) -> Vec<i32> {
    brokers.into_iter().map(|broker| broker.0).collect()
}
