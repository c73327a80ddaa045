//! AssignReplicasToDirs (key 73): a broker reports which of its log directories hold its replicas (KIP-858).
//!
//! Source: `ReplicationControlManager.handleAssignReplicasToDirs`. A broker with one directory need not send this
//! request: its replicas are placed there. An unchanged assignment writes no record. A replica in a directory that is
//! not online leaves the ISR, and another replica leads. A broker also reports a single failed replica this way: it
//! assigns the replica to [`crate::LOST_DIRECTORY`].
//!
//! A request may carry [`LogReport`]s or [`IntegrityReport`]s instead of directories.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use kafka_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use uuid::Uuid;

use crate::image::{BrokerRegistration, PartitionRegistration};
use crate::integrity::IntegrityReport;
use crate::log_report::LogReport;
use crate::partition_change::Event;
use crate::record::{PartitionChangeRecord, Record};

use super::broker_heartbeat::current_registration;
use super::leadership;
use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &AssignReplicasToDirsRequest) -> Decision {
    let decision = |records, response| Decision { records, response: Response::AssignReplicasToDirs(response) };
    let Some(broker) = current_registration(context.image, request.broker_id.0, request.broker_epoch) else {
        let code = ResponseError::StaleBrokerEpoch.code();
        return decision(Vec::new(), AssignReplicasToDirsResponse::default().with_error_code(code));
    };
    if let Some(reports) = LogReport::all_in(request) {
        let changes = reports.filter_map(|report| on_report(context, broker, &report));
        return decision(changes.map(Record::PartitionChange).collect(), AssignReplicasToDirsResponse::default());
    }
    if let Some(reports) = IntegrityReport::all_in(request) {
        // Each change is decided on the same image, so a partition must not get two.
        let reports: BTreeMap<_, _> = reports.map(|it| ((it.topic_id, it.partition_id), it)).collect();
        let changes = reports.values().filter_map(|report| on_integrity(context, broker.id, report));
        return decision(changes.map(Record::PartitionChange).collect(), AssignReplicasToDirsResponse::default());
    }

    let mut records = Vec::new();
    let mut directories = Vec::with_capacity(request.directories.len());
    for directory in &request.directories {
        let mut topics = Vec::with_capacity(directory.topics.len());
        for topic in &directory.topics {
            let partitions = topic.partitions.iter().map(|partition| {
                let index = partition.partition_index;
                let code = match assign(context, broker, directory.id, topic.topic_id, index) {
                    Ok(change) => {
                        records.extend(change.map(Record::PartitionChange));
                        0
                    }
                    Err(error) => error.code(),
                };
                PartitionData::default().with_partition_index(index).with_error_code(code)
            });
            let partitions = partitions.collect();
            topics.push(TopicData::default().with_topic_id(topic.topic_id).with_partitions(partitions));
        }
        directories.push(DirectoryData::default().with_id(directory.id).with_topics(topics));
    }
    decision(records, AssignReplicasToDirsResponse::default().with_directories(directories))
}

fn assign(
    context: &Context<'_>,
    broker: &BrokerRegistration,
    directory: Uuid,
    topic_id: Uuid,
    index: i32,
) -> Result<Option<PartitionChangeRecord>, ResponseError> {
    let topic = context.image.topics.by_id(topic_id).ok_or(ResponseError::UnknownTopicId)?;
    let partition = topic.partitions.get(&index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let position = partition.replicas.iter().position(|replica| *replica == broker.id);
    let position = position.ok_or(ResponseError::NotLeaderOrFollower)?;

    let mut assigned = PartitionRegistration::clone(partition);
    match assigned.directories.get_mut(position) {
        Some(known) if *known != directory => *known = directory,
        _ => return Ok(None),
    }

    let is_online = broker.has_online_directory(directory);
    let elected = if is_online && partition.has_leader() {
        None
    } else {
        let event = if is_online { Event::ReplicaReturned } else { Event::DirectoryOffline(broker.id) };
        leadership::change(context, topic, index, &assigned, event)
    };

    let mut record = elected.unwrap_or_else(|| PartitionChangeRecord::new(topic_id, index));
    record.directories.get_or_insert(assigned.directories);
    Ok(Some(record))
}

/// Handles a log report. A replica that has lost records is no longer in sync or eligible. The last report of a
/// partition elects its leader.
fn on_report(context: &Context<'_>, broker: &BrokerRegistration, report: &LogReport) -> Option<PartitionChangeRecord> {
    let topic = context.image.topics.by_id(report.topic_id)?;
    let partition = topic.partitions.get(&report.partition_id)?;
    // A replica that is in sync with a leader has caught up since its report.
    let is_concerned =
        !partition.has_leader() || (partition.counts_on(broker.id) && !partition.isr.contains(&broker.id));
    if !is_concerned || !report.is_current(context.image, broker.id, broker.epoch) {
        return None;
    }

    let event = if report.loss.is_some() { Event::LossReported(broker.id) } else { Event::LogReported };
    leadership::change(context, topic, report.partition_id, partition, event)
}

/// Records the defects that a broker reports for its replica. A complete replica replaces an incomplete leader.
fn on_integrity(context: &Context<'_>, broker: i32, report: &IntegrityReport) -> Option<PartitionChangeRecord> {
    let topic = context.image.topics.by_id(report.topic_id)?;
    let partition = topic.partitions.get(&report.partition_id).filter(|it| it.replicas.contains(&broker))?;
    leadership::change(context, topic, report.partition_id, partition, Event::IntegrityReported(broker, report))
}
