//! ReadShareGroupStateSummary (key 87): a group coordinator reads the start offsets of share-partitions.
//!
//! Versions 0-1 (KIP-932): v1 counts the finished records (KIP-1226). Source: `KafkaApis.handleReadShareGroupStateSummaryRequest`.

use milena_coordinator::share_state::{StateRequest, StateSummary};
use milena_protocol::messages::share_state::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, SummarizedPartition, SummarizedTopic,
    SummaryTopic,
};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{Row, ask_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: ReadShareGroupStateSummaryRequest,
    cluster_action: OnCluster,
) -> ReadShareGroupStateSummaryResponse {
    let asked = |topic: SummaryTopic| {
        (topic.topic_id, topic.partitions.iter().map(|row| (row.partition, StateRequest::Summary)).collect())
    };
    let topics = request.topics.into_iter().map(asked).collect();
    let answers = ask_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = answers
        .into_iter()
        .map(|(topic_id, rows)| SummarizedTopic { topic_id, partitions: rows.into_iter().map(result).collect() });
    ReadShareGroupStateSummaryResponse { results: results.collect() }
}

fn result(Row { partition, error_code, error_message, reply }: Row) -> SummarizedPartition {
    let StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count } = reply.summary;
    SummarizedPartition {
        partition,
        error_code,
        error_message,
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
    }
}
