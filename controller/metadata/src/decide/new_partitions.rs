//! Builds the records of new partitions, with automatic placement or with the request's assignment.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use rand::Rng;
use uuid::Uuid;

use crate::image::MetadataImage;
use crate::placement;
use crate::record::{LEADER_RECOVERED, PartitionRecord};

use super::response::ApiError;

/// The longest file name on most file systems.
const DIRECTORY_NAME_LENGTH_MAX: usize = 255;

/// Checks that brokers can create the directory `topic-partition` for each partition of a topic.
pub(super) fn check_directory_names(topic: &str, partition_count: i32) -> Result<(), ApiError> {
    let last = partition_count - 1;
    let length = format!("{topic}-{last}").len();
    if length <= DIRECTORY_NAME_LENGTH_MAX {
        return Ok(());
    }
    let message = format!(
        "The log directory name for partition {last} would be {length} characters, which is longer than the max \
         allowed length {DIRECTORY_NAME_LENGTH_MAX}."
    );
    Err(ApiError::new(ResponseError::InvalidPartitions, message))
}

/// Validates the replicas that a request assigns to one partition (`validateManualPartitionAssignment`).
///
/// Unlike in Kafka, a cordoned broker may keep one of the `present` replicas, if the list also has a broker that is not cordoned.
/// So cordoned brokers can be emptied one by one.
pub(super) fn check_assignment(
    image: &MetadataImage,
    broker_ids: &[BrokerId],
    present: &[i32],
    replication_factor: Option<usize>,
) -> Result<Vec<i32>, ApiError> {
    let refuse = |message: String| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
    if broker_ids.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let replicas: Vec<i32> = broker_ids.iter().map(|id| id.0).collect();
    let mut sorted = replicas.clone();
    sorted.sort_unstable();
    let has_uncordoned = replicas.iter().filter_map(|id| image.brokers.get(*id)).any(|broker| !broker.is_cordoned());
    let mut previous = None;
    for id in sorted {
        let Some(broker) = image.brokers.get(id) else {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        };
        if broker.is_cordoned() && !(has_uncordoned && present.contains(&id)) {
            return refuse(format!(
                "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
            ));
        }
        if previous == Some(id) {
            return refuse(format!("The manual partition assignment includes the broker {id} more than once."));
        }
        previous = Some(id);
    }
    match replication_factor {
        Some(expected) if expected != replicas.len() => refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(replicas),
    }
}

/// A new partition with replicas that a request gave.
pub(super) fn assigned_partition(
    image: &MetadataImage,
    topic_id: Uuid,
    partition_id: i32,
    replicas: Vec<i32>,
) -> Result<PartitionRecord, ApiError> {
    new_partition(image, topic_id, partition_id, replicas).ok_or_else(|| {
        ApiError::new(
            ResponseError::InvalidReplicaAssignment,
            format!(
                "All brokers specified in the manual partition assignment for partition {partition_id} are fenced or \
                 in controlled shutdown."
            ),
        )
    })
}

/// Places `count` new partitions automatically. Their ids begin at `first`.
pub(super) fn placed_partitions(
    image: &MetadataImage,
    topic_id: Uuid,
    first: i32,
    count: i32,
    replication_factor: i16,
    rng: &mut impl Rng,
) -> Result<Vec<PartitionRecord>, ApiError> {
    let refuse = |text: String| {
        let message = format!("Unable to replicate the partition {replication_factor} time(s): {text}");
        ApiError::new(ResponseError::InvalidReplicationFactor, message)
    };
    let placed =
        placement::place(&image.brokers, count, replication_factor, rng).map_err(|error| refuse(error.to_string()))?;
    let partition = |(partition_id, replicas)| {
        new_partition(image, topic_id, partition_id, replicas)
            .ok_or_else(|| refuse("All brokers are currently fenced or in controlled shutdown.".to_owned()))
    };
    (first..).zip(placed).map(partition).collect()
}

/// Returns `None` if no replica is active, because a new partition needs a leader.
fn new_partition(
    image: &MetadataImage,
    topic_id: Uuid,
    partition_id: i32,
    replicas: Vec<i32>,
) -> Option<PartitionRecord> {
    let isr: Vec<i32> = replicas.iter().copied().filter(|id| image.brokers.is_active(*id)).collect();
    let leader = *isr.first()?;
    let directories = replicas.iter().map(|id| placement::default_directory(&image.brokers, *id)).collect();
    Some(PartitionRecord {
        partition_id,
        topic_id,
        replicas,
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader,
        leader_recovery_state: LEADER_RECOVERED,
        leader_epoch: 0,
        partition_epoch: 0,
        directories,
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: crate::integrity::PartitionIntegrity::default(),
    })
}
