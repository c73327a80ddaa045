//! CreatePartitions (key 37): adds partitions to topics. Each topic succeeds or fails independently.
//!
//! Versions 0-3. Order of checks, as in `ControllerApis.createPartitions` and `ReplicationControlManager`: duplicate
//! topics, timeout, the total number of new partitions; then for each topic its existence, its mirror, the count, the
//! length of the directory names, the number of assignments, the assignments.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand::Rng;

use crate::placement;
use crate::record::Record;

use super::change_mirror::check_not_mirrored;
use super::new_partitions::{assigned_partition, check_assignment, check_directory_names, placed_partitions};
use super::response::ApiError;
use super::{Allowance, Context, Decision, MAX_RECORDS_PER_USER_OP, Response};

pub(super) fn decide(context: &Context<'_>, request: &CreatePartitionsRequest, allowance: &mut Allowance) -> Decision {
    let mut seen = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for topic in &request.topics {
        if !seen.insert(topic.name.as_str()) {
            duplicates.insert(topic.name.as_str());
        }
    }
    let mut results: Vec<_> = duplicates
        .iter()
        .map(|name| {
            let name = TopicName(StrBytes::from_string((*name).to_owned()));
            topic_result(&name, Some(&ApiError::new(ResponseError::InvalidRequest, "Duplicate topic name.")))
        })
        .collect();
    let topics: Vec<_> = request.topics.iter().filter(|topic| !duplicates.contains(topic.name.as_str())).collect();
    let mut records = Vec::new();
    match create_all(context, &topics, allowance) {
        Ok((made, topic_results)) => {
            records = made;
            results.extend(topic_results);
        }
        Err(error) => results.extend(topics.iter().map(|topic| topic_result(&topic.name, Some(&error)))),
    }
    if request.validate_only {
        records.clear();
    }
    let response =
        CreatePartitionsResponse::default().with_results(results).with_throttle_time_ms(allowance.throttle_time_ms);
    Decision { records, response: Response::CreatePartitions(response) }
}

fn create_all(
    context: &Context<'_>,
    topics: &[&CreatePartitionsTopic],
    allowance: &mut Allowance,
) -> Result<(Vec<Record>, Vec<CreatePartitionsTopicResult>), ApiError> {
    check_total_partitions(context, topics)?;
    let mut rng = placement::rng(context.seed);
    let mut records = Vec::new();
    let mut results = Vec::new();
    for topic in topics {
        match create_one(context, topic, &mut rng, allowance) {
            Ok(made) => {
                records.extend(made);
                results.push(topic_result(&topic.name, None));
            }
            Err(error) => results.push(topic_result(&topic.name, Some(&error))),
        }
    }
    Ok((records, results))
}

fn check_total_partitions(context: &Context<'_>, topics: &[&CreatePartitionsTopic]) -> Result<(), ApiError> {
    let additional = topics.iter().filter_map(|wanted| {
        let present = context.image.topics.by_name(wanted.name.as_str())?.partition_count();
        usize::try_from(wanted.count.saturating_sub(present)).ok()
    });
    if additional.fold(0, usize::saturating_add) > MAX_RECORDS_PER_USER_OP {
        let message = "Excessively large number of additional partitions per request.";
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

fn create_one(
    context: &Context<'_>,
    wanted: &CreatePartitionsTopic,
    rng: &mut impl Rng,
    allowance: &mut Allowance,
) -> Result<Vec<Record>, ApiError> {
    let Some(topic) = context.image.topics.by_name(wanted.name.as_str()) else {
        return Err(ApiError::without_message(ResponseError::UnknownTopicOrPartition));
    };
    check_not_mirrored(context.image, topic, "add partitions here, or add them at the source")?;
    if context.image.mirrors.is_restoring(topic.id) {
        let message =
            format!("Topic '{}' is being restored. Add partitions when the restore has finished.", topic.name);
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    let (present, count) = (topic.partition_count(), wanted.count);
    let refuse = |error, message: String| Err(ApiError::new(error, message));
    if count == present {
        return refuse(ResponseError::InvalidPartitions, format!("Topic already has {present} partition(s)."));
    }
    if count < present {
        let name = wanted.name.as_str();
        let message =
            format!("The topic {name} currently has {present} partition(s); {count} would not be an increase.");
        return refuse(ResponseError::InvalidPartitions, message);
    }
    check_directory_names(&topic.name, count)?;
    let additional = count - present;
    if let Some(assignments) = &wanted.assignments
        && assignments.len() != additional as usize
    {
        let message = format!(
            "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
            assignments.len()
        );
        return refuse(ResponseError::InvalidReplicaAssignment, message);
    }
    allowance.spend(additional as usize)?;
    let replication_factor = topic.replication_factor();
    let partitions = match &wanted.assignments {
        None => placed_partitions(context.image, topic.id, present, additional, replication_factor, rng),
        Some(assignments) => (present..)
            .zip(assignments)
            .map(|(partition_id, assignment)| {
                let expected = Some(replication_factor as usize);
                let replicas = check_assignment(context.image, &assignment.broker_ids, &[], expected)?;
                assigned_partition(context.image, topic.id, partition_id, replicas)
            })
            .collect::<Result<Vec<_>, _>>(),
    };
    Ok(partitions?.into_iter().map(Record::Partition).collect())
}

fn topic_result(name: &TopicName, error: Option<&ApiError>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::default()
        .with_name(name.clone())
        .with_error_code(error.map_or(0, |error| error.code))
        .with_error_message(error.and_then(ApiError::message))
}
