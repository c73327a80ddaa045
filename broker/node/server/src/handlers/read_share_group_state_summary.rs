//! ReadShareGroupStateSummary (key 87): a group coordinator reads the start offsets of share-partitions.
//!
//! Versions 0-1 (KIP-932): v1 counts the finished records (KIP-1226). Source: `KafkaApis.handleReadShareGroupStateSummaryRequest`.

use kafka_protocol::messages::read_share_group_state_summary_request::ReadStateSummaryData;
use kafka_protocol::messages::read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult};
use kafka_protocol::messages::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};
use milena_coordinator::share_state::StateRequest;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{Row, ask_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ReadShareGroupStateSummaryRequest,
    cluster_action: OnCluster,
) -> ReadShareGroupStateSummaryResponse {
    let asked = |topic: ReadStateSummaryData| {
        (topic.topic_id, topic.partitions.iter().map(|row| (row.partition, StateRequest::Summary)).collect())
    };
    let topics = request.topics.into_iter().map(asked).collect();
    let answers = ask_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = answers.into_iter().map(|(topic_id, rows)| {
        ReadStateSummaryResult::default().with_topic_id(topic_id).with_partitions(rows.iter().map(result).collect())
    });
    ReadShareGroupStateSummaryResponse::default().with_results(results.collect())
}

fn result(row: &Row) -> PartitionResult {
    let summary = row.reply.summary;
    PartitionResult::default()
        .with_partition(row.partition)
        .with_error_code(row.error_code)
        .with_error_message(row.message())
        .with_state_epoch(summary.state_epoch)
        .with_leader_epoch(summary.leader_epoch)
        .with_start_offset(summary.start_offset)
        .with_delivery_complete_count(summary.delivery_complete_count)
}
