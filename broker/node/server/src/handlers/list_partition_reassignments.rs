//! ListPartitionReassignments (key 46): read from the controller's image
//! (`milena_metadata::decide::list_partition_reassignments`).
//!
//! Version 0. The request's timeout is ignored: Kafka's controller reads without a deadline, so clients that leave the
//! field at 0 get their response.

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ListPartitionReassignmentsRequest,
    describe: OnCluster,
) -> ListPartitionReassignmentsResponse {
    if let Err((code, message)) = describe.require(context) {
        let entry = |index| OngoingPartitionReassignment::default().with_partition_index(index);
        let topics = request.topics.into_iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.into_iter().map(entry);
            OngoingTopicReassignment::default().with_name(topic.name).with_partitions(partitions.collect())
        });
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_topics(topics.collect());
    }
    context.submit((context.version, request), ADMIN_TIMEOUT).await.unwrap_or_else(|error| {
        ListPartitionReassignmentsResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(&error.to_string())))
    })
}
