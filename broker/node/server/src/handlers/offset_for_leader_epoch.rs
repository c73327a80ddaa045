//! OffsetForLeaderEpoch (key 23): where an epoch ends in this leader's log (KIP-101, KIP-320).
//!
//! Versions 0-4: v1 the epoch in the response, v2 the client's leader epoch, v3 replica id, v4 flexible. An epoch that
//! is unknown, -1 or newer than the latest gets -1/-1 without an error. Source:
//! `ReplicaManager.lastOffsetForLeaderEpoch`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use milena_metadata::image::MetadataImage;

use super::context::Context;
use super::support::errors::code_of;
use super::support::partitions::partition_by_name;
use super::support::permission::{OnCluster, OnTopic};

pub(super) fn handle(
    context: &Context<'_>,
    request: OffsetForLeaderEpochRequest,
    cluster_action: OnCluster,
    describe: OnTopic,
) -> OffsetForLeaderEpochResponse {
    let is_broker = cluster_action.allows(context);
    let image = context.node.image();
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = if is_broker { Ok(()) } else { describe.check(context, &topic.topic) };
        let found = |requested| {
            allowed?;
            // A former leader sends this request (`successors`). It must learn of a later epoch even from a broker that
            // has lost its replica.
            if request.replica_id.0 >= 0 && is_outdated(&image, &topic.topic, requested) {
                return Err(ResponseError::FencedLeaderEpoch);
            }
            find(context, &image, &topic.topic, requested)
        };
        let partitions =
            topic.partitions.iter().map(|requested| partition_result(requested.partition, found(requested))).collect();
        OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn is_outdated(image: &MetadataImage, topic: &str, requested: &OffsetForLeaderPartition) -> bool {
    let partition = image.topics.partition(topic, requested.partition);
    partition.is_some_and(|partition| (0..partition.leader_epoch).contains(&requested.current_leader_epoch))
}

fn partition_result(index: i32, found: Result<Option<(i32, i64)>, ResponseError>) -> EpochEndOffset {
    let result = EpochEndOffset::default().with_partition(index).with_leader_epoch(-1).with_end_offset(-1);
    match found {
        Ok(Some((epoch, end))) => result.with_leader_epoch(epoch).with_end_offset(end),
        Ok(None) => result,
        Err(error) => result.with_error_code(error.code()),
    }
}

fn find(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<Option<(i32, i64)>, ResponseError> {
    let partition = partition_by_name(context, image, topic, requested.partition)?;
    partition.check_leader(requested.current_leader_epoch).map_err(|error| code_of(&error))?;
    if requested.leader_epoch < 0 {
        return Ok(None);
    }
    Ok(partition.reader().end_offset_for_epoch(requested.leader_epoch).map(|end| (end.leader_epoch, end.end_offset)))
}
