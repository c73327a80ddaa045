//! ReadShareGroupState (key 84): the leader of a partition reads the state of a share group, and fences earlier leaders.
//!
//! Version 0 (KIP-932). Source: `KafkaApis.handleReadShareGroupStateRequest`.

use kafka_protocol::messages::read_share_group_state_request::{PartitionData, ReadStateData};
use kafka_protocol::messages::read_share_group_state_response::{PartitionResult, ReadStateResult, StateBatch};
use kafka_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};
use milena_coordinator::share_state::{EpochStarts, StateRequest};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{PartitionReply, call_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ReadShareGroupStateRequest,
    cluster_action: OnCluster,
) -> ReadShareGroupStateResponse {
    let to_request = |entry: &PartitionData| {
        let log = EpochStarts::from_tagged_fields(&entry.unknown_tagged_fields);
        (entry.partition, StateRequest::Read { leader_epoch: entry.leader_epoch, log })
    };
    let to_requests = |topic: ReadStateData| (topic.topic_id, topic.partitions.iter().map(to_request).collect());
    let topics = request.topics.into_iter().map(to_requests).collect();
    let replies = call_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = replies.into_iter().map(|(topic_id, partitions)| {
        ReadStateResult::default().with_topic_id(topic_id).with_partitions(partitions.iter().map(result).collect())
    });
    ReadShareGroupStateResponse::default().with_results(results.collect())
}

fn result(entry: &PartitionReply) -> PartitionResult {
    let batches = entry.reply.batches.iter().map(|batch| {
        StateBatch::default()
            .with_first_offset(batch.first_offset)
            .with_last_offset(batch.last_offset)
            .with_delivery_state(batch.delivery_state)
            .with_delivery_count(batch.delivery_count)
    });
    PartitionResult::default()
        .with_partition(entry.partition)
        .with_error_code(entry.error_code)
        .with_error_message(entry.message())
        .with_state_epoch(entry.reply.summary.state_epoch)
        .with_start_offset(entry.reply.summary.start_offset)
        .with_state_batches(batches.collect())
}
