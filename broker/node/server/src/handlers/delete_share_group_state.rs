//! DeleteShareGroupState (key 86): a group coordinator deletes the state of share-partitions.
//!
//! Version 0 (KIP-932). Source: `KafkaApis.handleDeleteShareGroupStateRequest`.

use kafka_protocol::messages::delete_share_group_state_request::DeleteStateData;
use kafka_protocol::messages::delete_share_group_state_response::{DeleteStateResult, PartitionResult};
use kafka_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};
use milena_coordinator::share_state::StateRequest;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{PartitionReply, call_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteShareGroupStateRequest,
    cluster_action: OnCluster,
) -> DeleteShareGroupStateResponse {
    let to_requests = |topic: DeleteStateData| {
        (topic.topic_id, topic.partitions.iter().map(|entry| (entry.partition, StateRequest::Delete)).collect())
    };
    let topics = request.topics.into_iter().map(to_requests).collect();
    let replies = call_share_coordinator(context, cluster_action.check(context), &request.group_id, topics).await;

    let results = replies.into_iter().map(|(topic_id, partitions)| {
        DeleteStateResult::default().with_topic_id(topic_id).with_partitions(partitions.iter().map(result).collect())
    });
    DeleteShareGroupStateResponse::default().with_results(results.collect())
}

fn result(entry: &PartitionReply) -> PartitionResult {
    let result = PartitionResult::default().with_partition(entry.partition);
    result.with_error_code(entry.error_code).with_error_message(entry.message())
}
