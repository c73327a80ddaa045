//! DescribeShareGroupOffsets (key 90): the start offsets of share groups (KIP-932).
//!
//! Versions 0-1: v1 lag (KIP-1226). The share coordinator knows the start offset and how many later records are finished; the
//! partition's leader knows the end offset. Only a request for all topics needs the group's coordinator.
//! Source: `KafkaApis.handleDescribeShareGroupOffsetsRequest`, `GroupCoordinatorService.describeShareGroupOffsets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
        DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
    },
    describe_share_group_offsets_response::{
        DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
        DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
        DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
    },
};
use milena_coordinator::group::request::{ShareStateRequest, ShareStateStep};
use milena_coordinator::share_state::{SharePartitionKey, StateSummary};
use milena_metadata::image::MetadataImage;
use milena_protocol::{Offset, TopicIdPartition};

use super::context::Context;
use super::support::coordinator_calls::map_concurrently;
use super::support::errors::default_message;
use super::support::permission::{OnGroup, OnTopic};
use super::support::repeated_names::TwiceAtMost;
use super::support::wire::{self, text};
use crate::node::Node;

/// A start offset, a count or a lag that is not known.
const UNKNOWN: i64 = -1;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: DescribeShareGroupOffsetsRequest,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> DescribeShareGroupOffsetsResponse {
    let mut named = TwiceAtMost::new();
    request.groups.retain(|group| named.accepts(group.group_id.clone()));

    let mut groups = Vec::with_capacity(request.groups.len());
    for RequestedGroup { group_id, topics, .. } in request.groups {
        let name: Arc<str> = group_id.as_str().into();
        let allowed = context.node.check_share_groups().and_then(|()| describe_group.check(context, &group_id));
        let topics = match (allowed, topics) {
            (Err(error), _) => Err((error, None)),
            (Ok(()), Some(topics))
                if topics.iter().any(|topic| is_malformed(context, &group_id, topic, describe_topic)) =>
            {
                Err((ResponseError::UnknownServerError, default_message(ResponseError::UnknownServerError)))
            }
            (Ok(()), Some(topics)) => Ok(topics),
            (Ok(()), None) => all_topics(context, &name, describe_topic).await.map_err(|it| (it, default_message(it))),
        };
        let group = DescribedGroup::default().with_group_id(group_id);
        groups.push(match topics {
            Ok(topics) => group.with_topics(describe(context, &name, topics, describe_topic).await),
            Err((error, error_message)) => {
                group.with_error_code(error.code()).with_error_message(error_message.as_deref().map(text))
            }
        });
    }
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

/// Whether Kafka's share coordinator client would reject this topic. Then the whole group fails.
fn is_malformed(context: &Context<'_>, group: &str, topic: &RequestedTopic, describe: OnTopic) -> bool {
    (group.is_empty() || topic.partitions.is_empty() || topic.partitions.iter().any(|index| *index < 0))
        && context.node.image().topics.by_name(&topic.topic_name).is_some()
        && describe.allows(context, &topic.topic_name)
}

/// The initialized partitions of a group that the client may see.
async fn all_topics(
    context: &Context<'_>,
    group: &Arc<str>,
    describe: OnTopic,
) -> Result<Vec<RequestedTopic>, ResponseError> {
    let listed = context.node.coordinators.share_groups.call(group, ShareStateRequest::List).await;
    let ShareStateStep::Partitions(partitions) = listed.map_err(|failure| failure.error)? else {
        return Ok(Vec::new());
    };

    let image = context.node.image();
    let topics = partitions.chunk_by(|one, other| one.topic_id == other.topic_id).filter_map(|partitions| {
        let topic = image.topics.by_id(partitions[0].topic_id).filter(|topic| describe.allows(context, &topic.name))?;
        Some(
            RequestedTopic::default()
                .with_topic_name(wire::topic_name(&topic.name))
                .with_partitions(partitions.iter().map(|it| it.partition).collect()),
        )
    });
    Ok(topics.collect())
}

/// Known topics come first, then unknown ones, then denied ones.
async fn describe(
    context: &Context<'_>,
    group: &Arc<str>,
    topics: Vec<RequestedTopic>,
    describe: OnTopic,
) -> Vec<DescribedTopic> {
    let image = context.node.image();
    let mut described = Vec::with_capacity(topics.len());
    for RequestedTopic { topic_name, partitions, .. } in topics {
        let denial = describe.check(context, &topic_name).err();
        let topic_id = image.topics.by_name(&topic_name).filter(|_| denial.is_none()).map(|topic| topic.id);
        let blank = denial.map(failed).unwrap_or_default().with_start_offset(UNKNOWN);
        let partitions =
            partitions.into_iter().map(|partition_index| blank.clone().with_partition_index(partition_index));
        let topic = DescribedTopic::default()
            .with_topic_name(topic_name)
            .with_topic_id(topic_id.unwrap_or_default())
            .with_partitions(partitions.collect());
        described.push(((denial.is_some(), topic_id.is_none()), topic));
    }
    described.sort_by_key(|(order, _)| *order);
    let mut topics: Vec<_> = described.into_iter().map(|(_, topic)| topic).collect();

    let summaries = summaries(context.node, &image, group, &topics).await;
    let with_lag = summaries
        .iter()
        .filter(|(_, it)| it.start_offset != UNKNOWN && i64::from(it.delivery_complete_count) != UNKNOWN);
    let with_lag: Vec<_> = with_lag.map(|(partition, _)| *partition).collect();
    let end_offsets = end_offsets(context.node, &image, with_lag).await;

    for topic in &mut topics {
        for entry in &mut topic.partitions {
            let partition = TopicIdPartition::new(topic.topic_id, entry.partition_index);
            let Some(summary) = summaries.get(&partition) else { continue };
            (entry.start_offset, entry.leader_epoch) = (summary.start_offset, summary.leader_epoch);
            match end_offsets.get(&partition) {
                Some(Ok(end)) => {
                    entry.lag =
                        end.saturating_sub(summary.start_offset).saturating_sub(summary.delivery_complete_count.into());
                }
                Some(Err(error)) => *entry = failed(*error).with_partition_index(partition.partition),
                None => {}
            }
        }
    }
    topics
}

fn failed(error: ResponseError) -> DescribedPartition {
    let error_message = default_message(error);
    DescribedPartition::default().with_error_code(error.code()).with_error_message(error_message.as_deref().map(text))
}

/// As in Kafka, a partition whose summary cannot be read looks like one without state.
async fn summaries(
    node: &Node,
    image: &MetadataImage,
    group: &Arc<str>,
    topics: &[DescribedTopic],
) -> BTreeMap<TopicIdPartition, StateSummary> {
    let named = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|entry| TopicIdPartition::new(topic.topic_id, entry.partition_index))
    });
    let mut partitions: Vec<_> = named
        .filter(|TopicIdPartition { topic_id: id, partition: index }| {
            image.topics.partition_by_id(*id, *index).is_some()
        })
        .collect();
    partitions.sort_unstable();
    partitions.dedup();

    let summary = |id @ TopicIdPartition { topic_id, partition }| async move {
        let key = SharePartitionKey { group: Arc::clone(group), topic_id, partition };
        Some((id, node.coordinators.share_states.summary(&key).await.ok()?))
    };
    map_concurrently(partitions, summary).await.into_iter().flatten().collect()
}

/// Requests the high watermarks from each leader once.
async fn end_offsets(
    node: &Node,
    image: &MetadataImage,
    partitions: Vec<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, Result<Offset, ResponseError>> {
    let mut by_leader: BTreeMap<Option<i32>, Vec<TopicIdPartition>> = BTreeMap::new();
    for TopicIdPartition { topic_id, partition: index } in partitions {
        let partition = image.topics.partition_by_id(topic_id, index).filter(|partition| partition.has_leader());
        by_leader
            .entry(partition.map(|partition| partition.leader))
            .or_default()
            .push(TopicIdPartition::new(topic_id, index));
    }

    let query_leader = |(leader, partitions): (Option<i32>, Vec<TopicIdPartition>)| async move {
        let offsets = match leader {
            None => Err(ResponseError::LeaderNotAvailable),
            Some(leader) if leader == node.id => {
                Ok(partitions.iter().map(|it| node.led_high_watermark(it.topic_id, it.partition)).collect())
            }
            Some(leader) => {
                node.brokers.high_watermarks(leader, &partitions).await.or(Err(ResponseError::NetworkException))
            }
        };
        let offset =
            |at: usize| offsets.as_ref().map_err(|error| *error)?[at].ok_or(ResponseError::NotLeaderOrFollower);
        partitions.into_iter().enumerate().map(|(at, partition)| (partition, offset(at))).collect::<Vec<_>>()
    };
    join_all(by_leader.into_iter().map(query_leader)).await.into_iter().flatten().collect()
}
