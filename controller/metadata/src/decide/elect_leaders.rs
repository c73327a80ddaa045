//! ElectLeaders (key 43): elects the preferred replica, or any available one.
//!
//! Versions 0-2: v1 adds the type of election (KIP-460). A null list means all partitions. The response then omits the
//! partitions that need no election, but still lists their topics.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::TopicIdPartition;

use crate::image::PartitionRegistration;
use crate::partition_change::{Election, Event};
use crate::planned_election::{PlannedElection, add_starting_brokers};
use crate::record::Record;

use super::leadership::{self, unclean_leader_election_enabled};
use super::response::ApiError;
use super::{Context, Decision, Response};
use crate::topic_name::abbreviated;

pub(super) fn decide(context: &Context<'_>, version: i16, request: &ElectLeadersRequest) -> Decision {
    let mut records = Vec::new();
    let (error_code, results) = match requested_election(version, request) {
        Ok(election) => (0, elect_all(context, request, election, &mut records)),
        // Version 0 has no top-level error code.
        Err(error) if version == 0 => (0, refuse_all(request, &error)),
        Err(error) => (error.code, refuse_all(request, &error)),
    };

    let mut response =
        ElectLeadersResponse::default().with_error_code(error_code).with_replica_election_results(results);
    let starting = context.image.brokers.iter().map(|broker| broker.id).filter(|id| is_starting(context, *id));
    add_starting_brokers(request, &mut response, starting);
    Decision { records, response: Response::ElectLeaders(response) }
}

/// Whether a broker is registered and fenced, although its process has run within the last session timeout.
fn is_starting(context: &Context<'_>, id: i32) -> bool {
    context.log_reports.is_starting(id) && context.image.brokers.get(id).is_some_and(|broker| broker.fenced)
}

/// Returns the type of election, or the error for the whole request.
fn requested_election(version: i16, request: &ElectLeadersRequest) -> Result<Election, ApiError> {
    let election = match request.election_type {
        _ if version == 0 => Election::Preferred,
        0 => Election::Preferred,
        1 => Election::Unclean,
        unknown => {
            return Err(ApiError::new(ResponseError::InvalidRequest, format!("Unknown election type {unknown}")));
        }
    };
    if request.timeout_ms <= 0 {
        return Err(ApiError::without_message(ResponseError::RequestTimedOut));
    }
    Ok(election)
}

/// The periodic election for partitions without a leader whose topics have `unclean.leader.election.enable`.
pub(super) fn elect_unclean(context: &Context<'_>) -> Decision {
    let mut records = Vec::new();
    for topic in context.image.topics.iter().filter(|topic| unclean_leader_election_enabled(context, topic)) {
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| !partition.has_leader()) {
            let elected =
                leadership::change(context, topic, *index, partition, Event::ElectionRequested(Election::Unclean));
            records.extend(elected.map(Record::PartitionChange));
        }
    }
    Decision { records, response: Response::ElectUncleanLeaders }
}

fn refuse_all(request: &ElectLeadersRequest, error: &ApiError) -> Vec<ReplicaElectionResult> {
    let topics = request.topic_partitions.as_deref().unwrap_or_default();
    topics
        .iter()
        .map(|topic| {
            let partition_results =
                topic.partitions.iter().map(|partition_id| partition_result(*partition_id, Some(error))).collect();
            ReplicaElectionResult::default().with_topic(topic.topic.clone()).with_partition_result(partition_results)
        })
        .collect()
}

/// The elections of one request, which may name a partition twice.
struct Elections<'a> {
    records: &'a mut Vec<Record>,
    partitions: BTreeSet<TopicIdPartition>,
    plan: Option<PlannedElection>,
}

fn elect_all(
    context: &Context<'_>,
    request: &ElectLeadersRequest,
    election: Election,
    records: &mut Vec<Record>,
) -> Vec<ReplicaElectionResult> {
    let mut results = Vec::new();
    let mut elections = Elections { records, partitions: BTreeSet::new(), plan: PlannedElection::of(request) };
    let result = |topic: TopicName, partition_results| {
        ReplicaElectionResult::default().with_topic(topic).with_partition_result(partition_results)
    };

    match &request.topic_partitions {
        Some(topics) => {
            for topic in topics {
                let mut partition_results = Vec::new();
                for partition_id in &topic.partitions {
                    let error = elect(context, topic.topic.as_str(), *partition_id, election, &mut elections).err();
                    partition_results.push(partition_result(*partition_id, error.as_ref()));
                }
                results.push(result(topic.topic.clone(), partition_results));
            }
        }
        None => {
            for topic in context.image.topics.iter() {
                let mut partition_results = Vec::new();
                for partition_id in topic.partitions.keys() {
                    match elect(context, &topic.name, *partition_id, election, &mut elections) {
                        Err(error) if error.code == ResponseError::ElectionNotNeeded.code() => {}
                        outcome => partition_results.push(partition_result(*partition_id, outcome.err().as_ref())),
                    }
                }
                results.push(result(TopicName(StrBytes::from_string(topic.name.to_string())), partition_results));
            }
        }
    }
    results
}

fn elect(
    context: &Context<'_>,
    name: &str,
    partition_id: i32,
    election: Election,
    elections: &mut Elections<'_>,
) -> Result<(), ApiError> {
    let unknown = |message| ApiError::new(ResponseError::UnknownTopicOrPartition, message);
    let topics = &context.image.topics;
    let topic = topics.by_name(name).ok_or_else(|| unknown(format!("No such topic as {}", abbreviated(name))))?;
    let partition = topic
        .partitions
        .get(&partition_id)
        .ok_or_else(|| unknown(format!("No such partition as {name}-{partition_id}")))?;

    let not_needed = match election {
        Election::Preferred => partition.has_preferred_leader(),
        Election::Online | Election::Unclean => partition.has_leader(),
    };
    if not_needed || elections.partitions.contains(&TopicIdPartition::new(topic.id, partition_id)) {
        let message = "Leader election not needed for topic partition.";
        return Err(ApiError::new(ResponseError::ElectionNotNeeded, message));
    }

    let plan = elections.plan.as_ref();
    if let Some(plan) = plan {
        check_plan(context, partition, plan)?;
    }
    let planned_leader = plan.map(|plan| plan.leader);

    // Only this request of an operator may elect a replica without a log while another may have records.
    let candidates = leadership::candidates(context, topic, partition_id, partition);
    let mut fallback = candidates.fallback();
    fallback.unclean = fallback.unclean.or_else(|| candidates.without_log());
    if let Some(leader) = planned_leader
        && (leadership::may_lead(context.image, partition, leader) || candidates.without_log() == Some(leader))
    {
        fallback.unclean = Some(leader);
    }

    let event = Event::ElectionRequested(election);
    match leadership::change_with_fallback(context, topic, partition_id, partition, event, fallback) {
        Some(record) if planned_leader.is_some_and(|leader| leader != record.leader) => {
            Err(ApiError::new(ResponseError::EligibleLeadersNotAvailable, "The planned leader is not available."))
        }
        Some(record) => {
            elections.partitions.insert(TopicIdPartition::new(topic.id, partition_id));
            elections.records.push(Record::PartitionChange(record));
            Ok(())
        }
        None if election == Election::Preferred => {
            Err(ApiError::new(ResponseError::PreferredLeaderNotAvailable, "The preferred leader was not available."))
        }
        None => Err(ApiError::new(
            ResponseError::EligibleLeadersNotAvailable,
            "Eligible topic partition leaders are not available.",
        )),
    }
}

/// Refuses a plan that is outdated, or that passes over a log which its broker is about to report.
fn check_plan(
    context: &Context<'_>,
    partition: &PartitionRegistration,
    plan: &PlannedElection,
) -> Result<(), ApiError> {
    if plan.leader_epoch != partition.leader_epoch {
        let message = "The partition has had another leader since the plan was made.";
        return Err(ApiError::new(ResponseError::FencedLeaderEpoch, message));
    }

    let is_awaited = |id: &i32| is_starting(context, *id) && !plan.without.contains(id);
    if let Some(id) = partition.replicas.iter().copied().find(is_awaited) {
        let message = format!("Broker {id} is starting, and may have more records. Run the command again.");
        return Err(ApiError::new(ResponseError::EligibleLeadersNotAvailable, message));
    }
    Ok(())
}

fn partition_result(partition_id: i32, error: Option<&ApiError>) -> PartitionResult {
    PartitionResult::default()
        .with_partition_id(partition_id)
        .with_error_code(error.map_or(0, |error| error.code))
        .with_error_message(error.and_then(ApiError::message))
}
