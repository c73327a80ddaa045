//! WriteShareGroupState (key 85): the leader of a partition stores what a share group has finished and released.
//!
//! Versions 0-1 (KIP-932): v1 counts the finished records (KIP-1226). Source: `KafkaApis.handleWriteShareGroupStateRequest`.

use milena_coordinator::share_state::StateRequest;
use milena_protocol::messages::share_state::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse, WriteTopic, WrittenPartition, WrittenTopic,
};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{Row, ask_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: WriteShareGroupStateRequest,
    cluster_action: OnCluster,
) -> WriteShareGroupStateResponse {
    let asked = |topic: WriteTopic| {
        (topic.topic_id, topic.partitions.into_iter().map(|row| (row.partition, StateRequest::Write(row))).collect())
    };
    let topics = request.topics.into_iter().map(asked).collect();
    let answers = ask_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = answers
        .into_iter()
        .map(|(topic_id, rows)| WrittenTopic { topic_id, partitions: rows.into_iter().map(result).collect() });
    WriteShareGroupStateResponse { results: results.collect() }
}

fn result(Row { partition, error_code, error_message, .. }: Row) -> WrittenPartition {
    WrittenPartition { partition, error_code, error_message }
}
