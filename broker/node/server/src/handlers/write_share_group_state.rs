//! WriteShareGroupState (key 85): the leader of a partition stores which records a share group has finished or
//! released.
//!
//! Versions 0-1 (KIP-932): v1 counts the finished records (KIP-1226). Source: `KafkaApis.handleWriteShareGroupStateRequest`.

use kafka_protocol::messages::write_share_group_state_request::{PartitionData, WriteStateData};
use kafka_protocol::messages::write_share_group_state_response::{PartitionResult, WriteStateResult};
use kafka_protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};
use milena_coordinator::share_state::{StateRequest, StateWrite};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{PartitionReply, call_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: WriteShareGroupStateRequest,
    cluster_action: OnCluster,
) -> WriteShareGroupStateResponse {
    let to_requests = |topic: WriteStateData| {
        (topic.topic_id, topic.partitions.into_iter().map(|entry| (entry.partition, write(entry))).collect())
    };
    let topics = request.topics.into_iter().map(to_requests).collect();
    let replies = call_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = replies.into_iter().map(|(topic_id, partitions)| {
        WriteStateResult::default().with_topic_id(topic_id).with_partitions(partitions.iter().map(result).collect())
    });
    WriteShareGroupStateResponse::default().with_results(results.collect())
}

fn write(entry: PartitionData) -> StateRequest {
    let PartitionData { state_epoch, leader_epoch, start_offset, delivery_complete_count, .. } = entry;
    let state_batches = entry.state_batches.into_iter().map(Into::into).collect();
    StateRequest::Write(StateWrite { state_epoch, leader_epoch, start_offset, delivery_complete_count, state_batches })
}

fn result(entry: &PartitionReply) -> PartitionResult {
    PartitionResult::default()
        .with_partition(entry.partition)
        .with_error_code(entry.error_code)
        .with_error_message(entry.message())
}
