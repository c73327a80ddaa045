//! ElectLeaders (key 43): decided by the controller (`milena_metadata::decide::elect_leaders`).
//!
//! Versions 0-2: v1 election type (KIP-460), v2 flexible.

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::timeouts::timeout;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ElectLeadersRequest,
    alter: OnCluster,
) -> ElectLeadersResponse {
    if let Err((code, message)) = alter.require(context) {
        let row = PartitionResult::default().with_error_code(code).with_error_message(message);
        let topics = request.topic_partitions.into_iter().flatten().map(|topic| {
            let rows = topic.partitions.iter().map(|index| row.clone().with_partition_id(*index));
            ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(rows.collect())
        });
        return refused(context.version, code).with_replica_election_results(topics.collect());
    }
    let timeout = timeout(request.timeout_ms).unwrap_or_default();
    let decided = context.node.submit((context.version, request), timeout).await;
    decided.unwrap_or_else(|error| refused(context.version, error.code()))
}

/// Version 0 has no place for an error above the rows.
fn refused(version: i16, code: i16) -> ElectLeadersResponse {
    ElectLeadersResponse::default().with_error_code(if version >= 1 { code } else { 0 })
}
