//! AlterPartitionReassignments (key 45): moves replicas to other brokers, or cancels a move (KIP-455).
//!
//! Versions 0-1: v1 can forbid a change of the replication factor. The checks and their order are those of
//! `ReplicationControlManager.alterPartitionReassignments`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use crate::partition_change::{Event, Fallback};
use crate::placement::default_directory;
use crate::reassignment::Reassignment;
use crate::record::Record;

use super::leadership::{change_with_fallback, unclean_leader_election_enabled};
use super::new_partitions::check_assignment;
use super::response::ApiError;
use super::{Context, Decision, Response};
use crate::topic_name::abbreviated;

pub(super) fn decide(context: &Context<'_>, request: &AlterPartitionReassignmentsRequest) -> Decision {
    let may_change_factor = request.allow_replication_factor_change;
    let mut records = Vec::new();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|wanted| {
            let error = reassign(context, topic.name.as_str(), wanted, may_change_factor, &mut records).err();
            ReassignablePartitionResponse::default()
                .with_partition_index(wanted.partition_index)
                .with_error_code(error.as_ref().map_or(0, |error| error.code))
                .with_error_message(error.as_ref().and_then(ApiError::message))
        });
        ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
    });
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_change_factor)
        .with_error_message(None)
        .with_responses(topics.collect());
    Decision { records, response: Response::AlterPartitionReassignments(response) }
}

fn reassign(
    context: &Context<'_>,
    name: &str,
    wanted: &ReassignablePartition,
    may_change_factor: bool,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let unknown = |message| ApiError::new(ResponseError::UnknownTopicOrPartition, message);
    let image = context.image;
    let index = wanted.partition_index;
    let topic = image.topics.by_name(name);
    let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {}.", abbreviated(name))))?;
    let partition = topic.partitions.get(&index);
    let partition = partition.ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;

    // A reassignment elects no leader by the replicas' logs.
    let change = |event: Event<'_>| change_with_fallback(context, topic, index, partition, event, Fallback::default());
    let record = if let Some(replicas) = &wanted.replicas {
        let replicas = check_assignment(image, replicas, &partition.replicas, None)?;
        if !may_change_factor {
            check_factor(Reassignment::of(partition).final_count(), &replicas)?;
        }
        change(Event::ReassignmentRequested(&replicas))
    } else {
        if !partition.is_reassigning() {
            return Err(ApiError::new(
                ResponseError::NoReassignmentInProgress,
                "No partition reassignment is in progress.",
            ));
        }
        if Reassignment::is_cancellation_unclean(partition) && !unclean_leader_election_enabled(context, topic) {
            let message = format!(
                "Unable to revert partition assignment for {name}:{index} because it would require an unclean leader election."
            );
            return Err(ApiError::new(ResponseError::InvalidReplicaAssignment, message));
        }
        change(Event::ReassignmentCancelled)
    };

    if let Some(mut record) = record {
        // A new replica gets its broker's only log dir. A broker with several assigns one later.
        let directory = |id: &i32| partition.directory(*id).unwrap_or_else(|| default_directory(&image.brokers, *id));
        record.directories = record.replicas.as_ref().map(|replicas| replicas.iter().map(directory).collect());
        records.push(Record::PartitionChange(record));
    }
    Ok(())
}

fn check_factor(before: usize, wanted: &[i32]) -> Result<(), ApiError> {
    if before == wanted.len() {
        return Ok(());
    }
    let message = format!("The replication factor is changed from {before} to {}", wanted.len());
    Err(ApiError::new(ResponseError::InvalidReplicationFactor, message))
}
