//! Describes share groups (KIP-932), and reads, sets and deletes their offsets.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
    alter_share_group_offsets_request::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    share_group_describe_response,
};

use crate::{
    client::{
        Client, Coordinated, Error, ResponseError, To, TopicPartition, by_topic, check, check_text, text, topic_name,
    },
    groups::{Committed, Epochs, Group, Member},
};

/// The progress of a share group in one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SharePosition {
    /// The first offset that is not finished. `None` before the first fetch.
    pub start: Option<Committed>,
    /// The number of unfinished offsets. Kafka reports it since 4.2.
    pub lag: Option<i64>,
}

/// Describes a share group. Several members may have the same partition.
pub async fn describe(client: &mut Client, id: &str) -> Result<Group, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
    let response = client.call(To::Node(coordinator), |_| request).await?;
    let entry = response.groups.into_iter().next().ok_or_else(|| Error::new(ResponseError::GroupIdNotFound, None))?;
    check(entry.error_code, entry.error_message.as_ref())?;

    let member = |member: &share_group_describe_response::Member| {
        let topics = member.assignment.topic_partitions.iter();
        let partitions: Vec<_> = topics
            .flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.topic_name, *it)))
            .collect();
        Member {
            id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            target: Some((member.member_epoch, partitions.clone())),
            partitions,
            ..Member::default()
        }
    };
    Ok(Group {
        id: id.to_owned(),
        coordinator,
        state: entry.group_state.to_string(),
        assignor: entry.assignor_name.to_string(),
        epochs: Some(Epochs { group: entry.group_epoch, target_assignment: entry.assignment_epoch }),
        members: entry.members.iter().map(member).collect(),
    })
}

/// The positions of a group. A partition for which the broker reports an error is left out, as in Kafka's client.
pub async fn positions(client: &mut Client, id: &str) -> Result<BTreeMap<TopicPartition, SharePosition>, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let request = DescribeShareGroupOffsetsRequest::default()
        .with_groups(vec![RequestedGroup::default().with_group_id(text(id).into()).with_topics(None)]);
    let response = client.call(To::Node(coordinator), |_| request).await?;

    let mut positions = BTreeMap::new();
    for group in response.groups {
        check_text(group.error_code, group.error_message.as_deref())?;
        for topic in group.topics {
            for entry in topic.partitions.iter().filter(|entry| entry.error_code == 0) {
                let leader_epoch = Some(entry.leader_epoch).filter(|epoch| *epoch >= 0);
                let start = (entry.start_offset >= 0).then_some(Committed { offset: entry.start_offset, leader_epoch });
                let position = SharePosition { start, lag: start.and(Some(entry.lag)).filter(|lag| *lag >= 0) };
                positions.insert(TopicPartition::new(&topic.topic_name, entry.partition_index), position);
            }
        }
    }
    Ok(positions)
}

/// Sets start offsets of a group without members, and creates the group if it is missing.
pub async fn set_start_offsets(
    client: &mut Client,
    id: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), Error> {
    let topic = |(name, partitions): (&str, Vec<(i32, &i64)>)| {
        let entry = |(index, offset): (i32, &i64)| {
            AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index).with_start_offset(*offset)
        };
        let partitions = partitions.into_iter().map(entry).collect();
        AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(partitions)
    };
    let topics = by_topic(offsets).into_iter().map(topic).collect();
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(id).into()).with_topics(topics);

    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let response = client.call(To::Node(coordinator), |_| request).await?;
    check(response.error_code, response.error_message.as_ref()).map_err(|error| not_altered(error, offsets.keys()))?;

    let mut refused = BTreeMap::new();
    for topic in &response.responses {
        for entry in &topic.partitions {
            if let Err(error) = check(entry.error_code, entry.error_message.as_ref()) {
                refused.insert(TopicPartition::new(&topic.topic_name, entry.partition_index), error);
            }
        }
    }
    refused.values().next().map_or(Ok(()), |error| Err(not_altered(error.clone().at_once(), refused.keys())))
}

/// Adds to the broker's message which partitions keep their offsets, as Kafka's client does.
fn not_altered<'a>(error: Error, partitions: impl Iterator<Item = &'a TopicPartition>) -> Error {
    let list = partitions.map(ToString::to_string).collect::<Vec<_>>().join(", ");
    Error { message: format!("{error} Failed altering group offsets for the following partitions: [{list}]"), ..error }
}

/// Deletes the state of these topics in a group without members. Returns the outcome of each topic.
pub async fn delete_offsets(
    client: &mut Client,
    id: &str,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<(), Error>>, Error> {
    let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(text(id).into())
        .with_topics(topics.iter().map(topic).collect());

    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let response = client.call(To::Node(coordinator), |_| request).await?;
    check(response.error_code, response.error_message.as_ref())?;
    let entries = response.responses.iter();
    Ok(entries
        .map(|entry| (entry.topic_name.to_string(), check(entry.error_code, entry.error_message.as_ref())))
        .collect())
}
