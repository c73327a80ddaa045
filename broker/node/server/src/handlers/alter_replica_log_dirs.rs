//! AlterReplicaLogDirs (key 34): moves partitions to other log dirs of this broker (KIP-113).
//!
//! Versions 0-2 (v2 flexible). The answer comes when the moves have begun; DescribeLogDirs tells how far they are. A path must be the absolute one, letter by
//! letter. Source: `ReplicaManager.alterReplicaLogDirs`.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use milena_protocol::TopicPartition;
use milena_replica::replica::moves::AlterLogDirError;
use milena_replica::replica::partition::Refusal;

use super::context::Context;
use super::support::errors::code_of_refusal;
use super::support::permission::OnCluster;
use super::support::wire::topic_name;

pub(super) fn handle(
    context: &Context<'_>,
    request: AlterReplicaLogDirsRequest,
    alter: OnCluster,
) -> AlterReplicaLogDirsResponse {
    let allowed = alter.check(context);
    // Of a partition that is named twice, the last log dir counts.
    let mut wanted: BTreeMap<&str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            wanted.entry(&topic.name).or_default().extend(topic.partitions.iter().map(|index| (*index, &*dir.path)));
        }
    }
    let results = milena_replica::env::blocking(|| {
        let of_topic = |(topic, partitions): (&str, BTreeMap<i32, &str>)| {
            let rows = partitions.into_iter().map(|(index, path)| {
                let row = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
                if let Err(error) = allowed {
                    return row.with_error_code(error.code());
                }
                match context.node.replicas.alter_log_dir(&TopicPartition::new(topic, index), path) {
                    Ok(()) => row,
                    Err(error) => row.with_error_code(code(&error).code()),
                }
            });
            let result = AlterReplicaLogDirTopicResult::default().with_topic_name(topic_name(topic));
            result.with_partitions(rows.collect())
        };
        wanted.into_iter().map(of_topic).collect()
    });
    AlterReplicaLogDirsResponse::default().with_results(results)
}

fn code(error: &AlterLogDirError) -> ResponseError {
    match error {
        AlterLogDirError::LogDirNotFound => ResponseError::LogDirNotFound,
        AlterLogDirError::NameTooLong => ResponseError::InvalidTopicException,
        AlterLogDirError::Cordoned => ResponseError::InvalidReplicaAssignment,
        AlterLogDirError::Offline => ResponseError::KafkaStorageError,
        AlterLogDirError::Partition(Refusal::NotLeader) => ResponseError::ReplicaNotAvailable,
        AlterLogDirError::Partition(refusal) => code_of_refusal(*refusal),
    }
}
