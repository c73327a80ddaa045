//! InitializeShareGroupState (key 83): a group coordinator initializes the state of share-partitions.
//!
//! Version 0 (KIP-932). Source: `KafkaApis.handleInitializeShareGroupStateRequest`.

use kafka_protocol::messages::initialize_share_group_state_request::PartitionData;
use kafka_protocol::messages::initialize_share_group_state_response::{InitializeStateResult, PartitionResult};
use kafka_protocol::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};
use milena_coordinator::share_state::StateRequest;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::share_coordinator::{PartitionReply, Topics, call_share_coordinator};

pub(super) async fn handle(
    context: &Context<'_>,
    request: InitializeShareGroupStateRequest,
    cluster_action: OnCluster,
) -> InitializeShareGroupStateResponse {
    let allowed = cluster_action.check(context);
    let to_requests = |PartitionData { partition, state_epoch, start_offset, .. }| {
        (partition, StateRequest::Initialize { state_epoch, start_offset })
    };
    // Only in this API does Kafka skip a topic without partitions.
    let topics = request.topics.into_iter().filter(|topic| allowed.is_err() || !topic.partitions.is_empty());
    let topics: Topics =
        topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().map(to_requests).collect())).collect();
    let replies = call_share_coordinator(context, allowed, &request.group_id, topics).await;

    let results = replies.into_iter().map(|(topic_id, partitions)| {
        InitializeStateResult::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions.iter().map(result).collect())
    });
    InitializeShareGroupStateResponse::default().with_results(results.collect())
}

fn result(entry: &PartitionReply) -> PartitionResult {
    let result = PartitionResult::default().with_partition(entry.partition);
    result.with_error_code(entry.error_code).with_error_message(entry.message())
}
