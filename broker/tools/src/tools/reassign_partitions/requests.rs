//! What the tool asks the controller about the brokers of partitions.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
    alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
};
use milena_client::{Client, Node, To, TopicPartition, by_topic, check, error::code, topic_name};

use super::plan::Assignment;
use crate::shell::End;

/// A reassignment under way.
#[derive(Debug)]
pub(super) struct Reassignment {
    /// Old and new ones.
    pub(super) replicas: Vec<i32>,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<i32>,
}

pub(super) type Ongoing = BTreeMap<TopicPartition, Reassignment>;

pub(super) async fn nodes(client: &mut Client) -> Result<BTreeMap<i32, Node>, End> {
    client.operation("listNodes", async |client| Ok(client.cluster().await?.nodes.clone())).await.map_err(End::of_class)
}

pub(super) async fn ongoing(client: &mut Client) -> Result<Ongoing, End> {
    let listed = client.operation("listPartitionReassignments", async |client| {
        let answer =
            client.ask(To::Controller, |_| ListPartitionReassignmentsRequest::default().with_topics(None)).await?;
        check(answer.error_code, answer.error_message.as_ref()).map(|()| answer.topics)
    });
    let mut ongoing = Ongoing::new();
    for topic in listed.await.map_err(End::of_class)? {
        for row in topic.partitions {
            let [replicas, adding, removing] = [row.replicas, row.adding_replicas, row.removing_replicas].map(ids);
            ongoing.insert(
                TopicPartition::new(&topic.name, row.partition_index),
                Reassignment { replicas, adding, removing },
            );
        }
    }
    Ok(ongoing)
}

/// The replicas of those of these topics that exist.
pub(super) async fn assignment(client: &mut Client, topics: &BTreeSet<&str>) -> Result<Assignment, End> {
    let names: Vec<&str> = topics.iter().copied().collect();
    let described = client.operation("describeTopics", async |client| {
        let mut assignment = Assignment::new();
        let topics = client.metadata(Some(&names)).await?.topics.into_iter();
        for topic in topics.filter(|topic| topic.error_code != code::UNKNOWN_TOPIC_OR_PARTITION) {
            check(topic.error_code, None)?;
            let name = topic.name.unwrap_or_default();
            for row in topic.partitions {
                assignment.insert(TopicPartition::new(&name, row.partition_index), ids(row.replica_nodes));
            }
        }
        Ok(assignment)
    });
    described.await.map_err(End::of_class)
}

/// A request that gives partitions new replicas, or cancels their reassignment with `None`.
pub(super) fn changes<'a>(
    targets: impl Iterator<Item = (&'a TopicPartition, Option<&'a Vec<i32>>)>,
) -> AlterPartitionReassignmentsRequest {
    let topics = by_topic(targets).into_iter().map(|(name, rows)| {
        let rows = rows.into_iter().map(|(index, brokers)| {
            let brokers = brokers.map(|brokers| brokers.iter().copied().map(BrokerId).collect());
            ReassignablePartition::default().with_partition_index(index).with_replicas(brokers)
        });
        ReassignableTopic::default().with_name(topic_name(name)).with_partitions(rows.collect())
    });
    AlterPartitionReassignmentsRequest::default().with_topics(topics.collect())
}

/// Sends such a request, and returns a line for each partition that was refused.
pub(super) async fn alter(
    client: &mut Client,
    request: AlterPartitionReassignmentsRequest,
) -> Result<Vec<String>, End> {
    let altered = client.operation("alterPartitionReassignments", async |client| {
        let answer = client.ask(To::Controller, |_| request.clone()).await?;
        check(answer.error_code, answer.error_message.as_ref()).map(|()| answer.responses)
    });
    let topics = altered.await.map_err(End::of_class)?;
    let errors = topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|row| {
            let error = check(row.error_code, row.error_message.as_ref()).err()?;
            Some(format!("{}-{}: {error}", *topic.name, row.partition_index))
        })
    });
    Ok(errors.collect())
}

fn ids(brokers: Vec<BrokerId>) -> Vec<i32> {
    brokers.into_iter().map(|broker| broker.0).collect()
}
