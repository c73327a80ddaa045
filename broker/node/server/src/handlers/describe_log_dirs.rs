//! DescribeLogDirs (key 35): the log dir and the size of each replica on this broker.
//!
//! Versions 0-5: v2 flexible, v4 total and usable bytes (KIP-827), v5 cordoned dirs (KIP-1066). A null list of topics
//! means all, and an empty list none. Unknown partitions are omitted. A disk that hangs reports the sizes -1. The kept logs
//! of deleted topics count as usable bytes. Source: `ReplicaManager.describeLogDirs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
    describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic},
};
use milena_replica::replica::Replicas;
use milena_replica::replica::partition::Partition;

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::wire::{text, topic_name};

/// A replica, with its topic.
type ReplicaEntry = (Arc<str>, DescribeLogDirsPartition);

/// First version with the total and usable bytes of the disk.
const SPACE: i16 = 4;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeLogDirsRequest,
    describe: OnCluster,
) -> DescribeLogDirsResponse {
    if let Err(error) = describe.check(context) {
        return DescribeLogDirsResponse::default().with_error_code(error.code());
    }
    let replicas = &context.node.replicas;
    let queried_dirs = if context.version >= SPACE { replicas.directories().len() } else { 0 };
    let spaces = join_all((0..queried_dirs).map(|log_dir| replicas.directories().space(log_dir))).await;

    let wanted = wanted(&request);
    let is_wanted = |partition: &Partition| {
        let name = &partition.topic_partition;
        let of_topic = |wanted: &BTreeMap<&str, BTreeSet<i32>>| {
            wanted.get(&*name.topic).is_some_and(|partitions| partitions.contains(&name.partition))
        };
        wanted.as_ref().is_none_or(of_topic)
    };
    let by_log_dir = replicas_by_log_dir(replicas, is_wanted);
    let mut log_dirs = Vec::new();
    for (index, directory) in replicas.directories().iter().enumerate() {
        let mut result = DescribeLogDirsResult::default()
            .with_log_dir(text(&directory.path.to_string_lossy()))
            .with_is_cordoned(directory.is_cordoned());
        if directory.health.is_offline() {
            result.error_code = ResponseError::KafkaStorageError.code();
        } else {
            result.topics = topics(by_log_dir.get(&index).into_iter().flatten());
            if let Some(Some(space)) = spaces.get(index) {
                // An elastic file system reports 8 EiB.
                result.total_bytes = i64::try_from(space.total_bytes).unwrap_or(i64::MAX);
                result.usable_bytes = i64::try_from(space.usable_bytes).unwrap_or(i64::MAX);
            }
        }
        log_dirs.push(result);
    }
    DescribeLogDirsResponse::default().with_results(log_dirs)
}

/// The requested partitions. They are grouped by topic, so that each name is stored only once.
fn wanted(request: &DescribeLogDirsRequest) -> Option<BTreeMap<&str, BTreeSet<i32>>> {
    let mut wanted: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics.as_ref()? {
        wanted.entry(topic.topic.as_str()).or_default().extend(&topic.partitions);
    }
    Some(wanted)
}

/// Groups all replicas and future replicas by log dir. Each is visited once, so a replica that moves meanwhile is still
/// listed.
fn replicas_by_log_dir(
    replicas: &Replicas,
    is_wanted: impl Fn(&Partition) -> bool,
) -> BTreeMap<usize, Vec<ReplicaEntry>> {
    let mut by_log_dir: BTreeMap<usize, Vec<ReplicaEntry>> = BTreeMap::new();
    let mut add = |log_dir: usize, partition: &Partition, partition_size: i64, offset_lag: i64, is_future_key: bool| {
        let name = &partition.topic_partition;
        let entry = DescribeLogDirsPartition::default()
            .with_partition_index(name.partition)
            .with_partition_size(partition_size)
            .with_offset_lag(offset_lag)
            .with_is_future_key(is_future_key);
        by_log_dir.entry(log_dir).or_default().push((Arc::clone(&name.topic), entry));
    };
    let mut moves = replicas.moves().all();
    for partition in replicas.all().iter().filter(|partition| is_wanted(partition)) {
        let (log_dir, reader) = (partition.log_dir(), partition.reader());
        let size = reader.size_in_bytes() as i64;
        let lag = (partition.high_watermark() - reader.log_end_offset()).max(0);
        add(log_dir, partition, size, lag, false);
        moves.retain(|moving| !(Arc::ptr_eq(&moving.partition, partition) && moving.target == log_dir));
    }
    for moving in moves.iter().filter(|moving| is_wanted(&moving.partition) && !moving.partition.is_retired()) {
        let log_end_offset = moving.partition.reader().log_end_offset();
        let size = moving.replica.size_in_bytes() as i64;
        let lag = (log_end_offset - moving.replica.log_end_offset()).max(0);
        add(moving.target, &moving.partition, size, lag, true);
    }
    by_log_dir
}

fn topics<'a>(partitions: impl Iterator<Item = &'a ReplicaEntry>) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (topic, entry) in partitions {
        topics.entry(topic).or_default().push(entry.clone());
    }
    topics
        .into_iter()
        .map(|(name, partitions)| {
            DescribeLogDirsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        })
        .collect()
}
