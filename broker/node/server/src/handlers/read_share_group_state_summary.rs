//! ReadShareGroupStateSummary (key 87): a group coordinator reads the start offsets of share-partitions.
//!
//! Versions 0-1 (KIP-932): v1 counts the finished records (KIP-1226). Source: `KafkaApis.handleReadShareGroupStateSummaryRequest`.

use kafka_protocol::messages::read_share_group_state_summary_request::ReadStateSummaryData;
use kafka_protocol::messages::read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult};
use kafka_protocol::messages::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};
use milena_coordinator::share_state::StateRequest;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{PartitionReply, call_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ReadShareGroupStateSummaryRequest,
    cluster_action: OnCluster,
) -> ReadShareGroupStateSummaryResponse {
    let to_requests = |topic: ReadStateSummaryData| {
        (topic.topic_id, topic.partitions.iter().map(|entry| (entry.partition, StateRequest::Summary)).collect())
    };
    let topics = request.topics.into_iter().map(to_requests).collect();
    let replies = call_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = replies.into_iter().map(|(topic_id, partitions)| {
        ReadStateSummaryResult::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.iter().map(result).collect())
    });
    ReadShareGroupStateSummaryResponse::default().with_results(results.collect())
}

fn result(entry: &PartitionReply) -> PartitionResult {
    let summary = entry.reply.summary;
    PartitionResult::default()
        .with_partition(entry.partition)
        .with_error_code(entry.error_code)
        .with_error_message(entry.message())
        .with_state_epoch(summary.state_epoch)
        .with_leader_epoch(summary.leader_epoch)
        .with_start_offset(summary.start_offset)
        .with_delivery_complete_count(summary.delivery_complete_count)
}
