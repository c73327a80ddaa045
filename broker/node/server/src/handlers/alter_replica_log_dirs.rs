//! AlterReplicaLogDirs (key 34): moves partitions to other log dirs of this broker (KIP-113).
//!
//! Versions 0-2 (v2 flexible). The response is sent when the moves have begun; DescribeLogDirs reports their progress.
//! A path must equal the log dir's absolute path exactly. Source: `ReplicaManager.alterReplicaLogDirs`.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use milena_protocol::TopicPartition;
use milena_replica::replica::log_dirs::moves::AlterLogDirError;
use milena_replica::replica::partition::AccessError;

use super::context::Context;
use super::support::errors::code_of_refusal;
use super::support::permission::OnCluster;
use super::support::wire::topic_name;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterReplicaLogDirsRequest,
    alter: OnCluster,
) -> AlterReplicaLogDirsResponse {
    let allowed = alter.check(context);
    // If a partition is named twice, its last log dir counts.
    let mut wanted: BTreeMap<&str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            wanted.entry(&topic.name).or_default().extend(topic.partitions.iter().map(|index| (*index, &*dir.path)));
        }
    }

    let mut results = Vec::with_capacity(wanted.len());
    for (topic, partitions) in wanted {
        let mut partition_results = Vec::with_capacity(partitions.len());
        for (index, path) in partitions {
            let name = TopicPartition::new(topic, index);
            let altered = match allowed {
                Ok(()) => context.node.replicas.alter_log_dir(&name, path).await.map_err(|error| code(&error)),
                denied => denied,
            };
            let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
            partition_results.push(result.with_error_code(altered.err().map_or(0, |error| error.code())));
        }
        results.push(
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(topic_name(topic))
                .with_partitions(partition_results),
        );
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

fn code(error: &AlterLogDirError) -> ResponseError {
    match error {
        AlterLogDirError::LogDirNotFound => ResponseError::LogDirNotFound,
        AlterLogDirError::NameTooLong => ResponseError::InvalidTopicException,
        AlterLogDirError::Cordoned => ResponseError::InvalidReplicaAssignment,
        AlterLogDirError::Offline => ResponseError::KafkaStorageError,
        AlterLogDirError::Partition(AccessError::NotLeader) => ResponseError::ReplicaNotAvailable,
        AlterLogDirError::Partition(refusal) => code_of_refusal(*refusal),
    }
}
