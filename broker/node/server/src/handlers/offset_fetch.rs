//! OffsetFetch (key 9): returns the committed offsets of groups.
//!
//! Versions 0-10: v2 all topics of a group (null) and a top-level error, v5 leader epoch, v6 flexible, v7
//! require_stable (KIP-447), v8 many groups (KIP-709), v9 member epoch (KIP-848), v10 topic ids. The coordinator gets
//! every version in the form of v8 and later. Source: `KafkaApis.handleOffsetFetchRequest`,
//! `OffsetFetchResponse.Builder`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_metadata::image::MetadataImage;
use uuid::Uuid;

use super::context::Context;
use super::support::coordinator_calls::{call_group_coordinator, map_concurrently};
use super::support::librdkafka;
use super::support::permission::{OnGroup, OnTopic};
use super::support::repeated_names::TwiceAtMost;
use super::support::wire::topic_name;
use crate::coordinators::Deferred;

/// First version with an error for the whole group, and with null for all topics.
const GROUP_ERROR: i16 = 2;
/// First version with many groups.
const MANY_GROUPS: i16 = 8;
const TOPIC_IDS: i16 = 10;

pub(super) async fn handle(
    context: &Context<'_>,
    request: OffsetFetchRequest,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> Deferred<OffsetFetchResponse> {
    let require_stable = request.require_stable;
    let groups = twice_at_most(if context.version >= MANY_GROUPS { request.groups } else { vec![only_group(request)] });
    let offsets_partition = |group: &OffsetFetchRequestGroup| {
        context.node.coordinators.groups.topic_partition_of(&context.node.image(), &group.group_id)
    };
    let doubtful = context.node.successors.doubtful(|| groups.iter().filter_map(offsets_partition).collect()).await;

    let fetch = |group: OffsetFetchRequestGroup| {
        let may_be_stale =
            !doubtful.is_empty() && offsets_partition(&group).is_some_and(|partition| doubtful.contains(&partition));
        fetch(context, group, require_stable, may_be_stale, describe_group, describe_topic)
    };
    let mut groups = map_concurrently(groups, fetch).await;
    Deferred::Now(if context.version >= MANY_GROUPS {
        OffsetFetchResponse::default().with_groups(groups)
    } else {
        single(context.version, groups.remove(0))
    })
}

/// The group of a request of v0-7.
fn only_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default().with_name(topic.name).with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    OffsetFetchRequestGroup::default().with_group_id(request.group_id).with_member_epoch(-1).with_topics(topics)
}

/// Keeps each partition of a group, and each request for a whole group, at most twice. See [`TwiceAtMost`].
fn twice_at_most(mut groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let (mut whole, mut partitions) = (TwiceAtMost::new(), TwiceAtMost::new());
    groups.retain_mut(|OffsetFetchRequestGroup { group_id, topics, .. }| {
        let Some(topics) = topics else { return whole.accepts(group_id.clone()) };
        for OffsetFetchRequestTopics { name, topic_id, partition_indexes, .. } in topics {
            partition_indexes.retain(|index| partitions.accepts((group_id.clone(), name.clone(), *topic_id, *index)));
        }
        true
    });
    groups
}

async fn fetch(
    context: &Context<'_>,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
    may_be_stale: bool,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> OffsetFetchResponseGroup {
    let image = context.node.image();
    let by_id = context.version >= TOPIC_IDS;
    let (id, version) = (group.group_id.clone(), context.version);
    let refused = move |topics: Option<Vec<OffsetFetchRequestTopics>>, error: ResponseError| {
        let response = OffsetFetchResponseGroup::default().with_group_id(id);
        if version >= GROUP_ERROR {
            return response.with_error_code(error.code());
        }
        response.with_topics(topics.iter().flatten().map(|topic| refused_topic(topic, error)).collect())
    };
    if let Err(error) = describe_group.check(context, &group.group_id) {
        return refused(group.topics, error);
    }
    let admit = |topic: &mut OffsetFetchRequestTopics| {
        if by_id {
            topic.name = topic_name(&image.topics.by_id(topic.topic_id).ok_or(ResponseError::UnknownTopicId)?.name);
        }
        describe_topic.check(context, &topic.name)
    };
    let (wants_all_topics, mut refused_topics) = (group.topics.is_none(), Vec::new());
    if let Some(topics) = &mut group.topics {
        topics.retain_mut(|topic| {
            let Err(error) = admit(topic) else { return true };
            refused_topics.push(refused_topic(topic, error));
            false
        });
    }
    let extract = |reply| match reply {
        GroupReply::OffsetFetch(response) => Some(Ok(response)),
        _ => None,
    };
    let (group_id, topics) = (group.group_id.clone(), group.topics.clone());
    let group_request = GroupRequest::OffsetFetch { client: context.client(), require_stable, group };
    let result = if may_be_stale {
        Err(ResponseError::NotCoordinator)
    } else {
        call_group_coordinator(context, &group_id, group_request, extract, Err).await.wait().await
    };
    let mut response = result.unwrap_or_else(|error| refused(topics.clone(), error));
    if response.error_code != 0 {
        let software = context.connection.state.software();
        let Some(error) = librdkafka::offset_fetch_partition_error(software, version, response.error_code) else {
            return response;
        };
        response.topics = topics.iter().flatten().map(|topic| refused_topic(topic, error)).collect();
    }

    if wants_all_topics {
        response.topics.retain(|topic| describe_topic.allows(context, &topic.name));
    }
    response.topics.extend(refused_topics);
    for topic in &mut response.topics {
        identify(&image, by_id, topic);
    }
    // A deleted topic has no id, so its offsets cannot be returned in a version with topic ids.
    response.topics.retain(|topic| !by_id || !topic.topic_id.is_nil() || has_errors(topic));
    response
}

fn has_errors(topic: &OffsetFetchResponseTopics) -> bool {
    topic.partitions.iter().any(|partition| partition.error_code != 0)
}

/// Keeps only the topic's id or only its name, as the version requires.
fn identify(image: &MetadataImage, by_id: bool, topic: &mut OffsetFetchResponseTopics) {
    if !by_id {
        topic.topic_id = Uuid::nil();
        return;
    }
    if topic.topic_id.is_nil() {
        topic.topic_id = image.topics.by_name(&topic.name).map_or_else(Uuid::nil, |topic| topic.id);
    }
    topic.name = TopicName::default();
}

fn refused_topic(topic: &OffsetFetchRequestTopics, error: ResponseError) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(StrBytes::default()))
            .with_error_code(error.code())
    });
    OffsetFetchResponseTopics::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

/// The response of v0-7: one group, without its name.
fn single(version: i16, group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(partition.error_code)
        });
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
    });
    let response = OffsetFetchResponse::default().with_topics(topics.collect());
    if version >= GROUP_ERROR { response.with_error_code(group.error_code) } else { response }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition index of four bytes could return four kilobytes of metadata, as often as it fitted into a
    /// request.
    #[test]
    fn what_is_named_again_and_again_is_answered_twice() {
        let topic = |name: &'static str, indexes: &[i32]| {
            let name = TopicName(StrBytes::from_static_str(name));
            OffsetFetchRequestTopics::default().with_name(name).with_partition_indexes(indexes.to_vec())
        };
        let group = |id: &'static str, topics| {
            OffsetFetchRequestGroup::default().with_group_id(StrBytes::from_static_str(id).into()).with_topics(topics)
        };
        let named = vec![
            group("a", Some(vec![topic("t", &[0, 1, 0, 0]), topic("u", &[0]), topic("t", &[0, 1])])),
            group("b", Some(vec![topic("t", &[0])])),
            group("a", Some(vec![topic("t", &[1, 2])])),
            group("a", None),
            group("a", None),
            group("a", None),
        ];
        let result = vec![
            group("a", Some(vec![topic("t", &[0, 1, 0]), topic("u", &[0]), topic("t", &[1])])),
            group("b", Some(vec![topic("t", &[0])])),
            group("a", Some(vec![topic("t", &[2])])),
            group("a", None),
            group("a", None),
        ];
        assert_eq!(twice_at_most(named), result);
    }
}
