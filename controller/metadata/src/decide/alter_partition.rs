//! AlterPartition (key 56): a leader changes its in-sync replicas, reports that it has recovered, or requests a leader
//! epoch above those in its log.
//!
//! Versions 2-3. v3 adds the broker epoch of every in-sync replica (KIP-903): a replica that has restarted since may lack
//! records and is refused. The checks and their order are those of `ReplicationControlManager.alterPartition`.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData};
use kafka_protocol::messages::alter_partition_response::{
    PartitionData as PartitionResponse, TopicData as TopicResponse,
};
use kafka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse, BrokerId};
use uuid::Uuid;

use crate::image::{MetadataImage, PartitionRegistration};
use crate::partition_change::Event;
use crate::record::{LEADER_RECOVERED, LEADER_RECOVERING, NO_LEADER_CHANGE, Record};

use super::broker_heartbeat::current_registration;
use super::leadership::{self, is_directory_online};
use super::{Context, Decision, Response};

/// The tag of a partition with the newest leader epoch of the leader's log; Kafka has no such field.
pub const LOG_EPOCH: i32 = 0x4D4D;
/// The highest log epoch that is accepted. It leaves enough leader epochs for further elections.
const LOG_EPOCH_MAX: i32 = i32::MAX - (1 << 20);

pub(super) fn decide(context: &Context<'_>, version: i16, request: &AlterPartitionRequest) -> Decision {
    let decision = |records, response| Decision { records, response: Response::AlterPartition(response) };
    let leader = request.broker_id.0;
    if current_registration(context.image, leader, request.broker_epoch).is_none() {
        let code = ResponseError::StaleBrokerEpoch.code();
        return decision(Vec::new(), AlterPartitionResponse::default().with_error_code(code));
    }

    let mut records = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let partitions = topic.partitions.iter().map(|wanted| {
            let isr = if version < 3 { without_epochs(&wanted.new_isr) } else { wanted.new_isr_with_epochs.clone() };
            let result = PartitionResponse::default().with_partition_index(wanted.partition_index);
            match alter(context, leader, topic.topic_id, wanted, &isr, &mut records) {
                Ok(partition) => result
                    .with_leader_id(BrokerId(partition.leader))
                    .with_leader_epoch(partition.leader_epoch)
                    .with_isr(partition.isr.iter().map(|replica| BrokerId(*replica)).collect())
                    .with_leader_recovery_state(partition.leader_recovery_state)
                    .with_partition_epoch(partition.partition_epoch),
                Err(error) => result.with_error_code(error.code()),
            }
        });
        let partitions = partitions.collect();
        topics.push(TopicResponse::default().with_topic_id(topic.topic_id).with_partitions(partitions));
    }
    decision(records, AlterPartitionResponse::default().with_topics(topics))
}

/// Version 2 has no broker epochs; -1 skips their check.
fn without_epochs(isr: &[BrokerId]) -> Vec<BrokerState> {
    isr.iter().map(|replica| BrokerState::default().with_broker_id(*replica).with_broker_epoch(-1)).collect()
}

/// Adds the record of the change, if there is one. Returns the partition's state after the change.
fn alter(
    context: &Context<'_>,
    leader: i32,
    topic_id: Uuid,
    wanted: &PartitionData,
    isr: &[BrokerState],
    records: &mut Vec<Record>,
) -> Result<PartitionRegistration, ResponseError> {
    let image = context.image;
    let topic = image.topics.by_id(topic_id).ok_or(ResponseError::UnknownTopicId)?;
    let partition = topic.partitions.get(&wanted.partition_index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    check(image, leader, partition, wanted, isr)?;

    let log_epoch = wanted.unknown_tagged_fields.get(&LOG_EPOCH).and_then(|bytes| bytes.first_chunk());
    if let Some(log_epoch) = log_epoch.map(|bytes| i32::from_be_bytes(*bytes)) {
        if !(partition.leader_epoch..=LOG_EPOCH_MAX).contains(&log_epoch) {
            return Err(ResponseError::InvalidRequest);
        }
        // A change record raises an epoch only by one.
        let leader_epoch = log_epoch + 1;
        let partition_epoch = partition.partition_epoch + 1;
        let raised = PartitionRegistration { leader_epoch, partition_epoch, ..PartitionRegistration::clone(partition) };
        records.push(Record::Partition(raised.to_record(topic_id, wanted.partition_index)));
        return Ok(raised);
    }

    let isr: Vec<i32> = isr.iter().map(|replica| replica.broker_id.0).collect();
    let event = Event::IsrRequested { isr: &isr, leader_recovery_state: wanted.leader_recovery_state };
    let Some(record) = leadership::change(context, topic, wanted.partition_index, partition, event) else {
        return Ok(PartitionRegistration::clone(partition));
    };

    let changed = partition.merge(&record);
    let deposes_the_leader = record.leader != NO_LEADER_CHANGE && record.leader != leader;
    records.push(Record::PartitionChange(record));
    // The record is written despite the error: the error tells the former leader to wait for the new metadata.
    if deposes_the_leader { Err(ResponseError::NewLeaderElected) } else { Ok(changed) }
}

fn check(
    image: &MetadataImage,
    leader: i32,
    partition: &PartitionRegistration,
    wanted: &PartitionData,
    isr: &[BrokerState],
) -> Result<(), ResponseError> {
    // The leader has newer metadata than this node, so another controller must be active.
    if wanted.leader_epoch > partition.leader_epoch || wanted.partition_epoch > partition.partition_epoch {
        return Err(ResponseError::NotController);
    }
    if wanted.leader_epoch < partition.leader_epoch {
        return Err(ResponseError::FencedLeaderEpoch);
    }
    if leader != partition.leader {
        return Err(ResponseError::InvalidRequest);
    }
    if wanted.partition_epoch < partition.partition_epoch {
        return Err(ResponseError::InvalidUpdateVersion);
    }

    let members: BTreeSet<i32> = isr.iter().map(|replica| replica.broker_id.0).collect();
    let is_valid_isr = members.len() == isr.len()
        && members.contains(&partition.leader)
        && members.iter().all(|member| partition.replicas.contains(member));
    let is_state_possible = match wanted.leader_recovery_state {
        LEADER_RECOVERED => true,
        // No replica joins before the leader has recovered, and a recovered leader stays so.
        LEADER_RECOVERING => isr.len() == 1 && partition.leader_recovery_state == LEADER_RECOVERING,
        _ => false,
    };
    if !is_valid_isr || !is_state_possible {
        return Err(ResponseError::InvalidRequest);
    }

    // The leader may still propose a replica whose last fetch arrived after its log dir was reported lost.
    let is_lost = |id: i32| !partition.isr.contains(&id) && !is_directory_online(image, partition, id);
    if isr.iter().all(|replica| may_be_in_sync(image, replica) && !is_lost(replica.broker_id.0)) {
        Ok(())
    } else {
        Err(ResponseError::IneligibleReplica)
    }
}

/// Whether the broker is unfenced, not stopping, and the same incarnation that the leader saw.
fn may_be_in_sync(image: &MetadataImage, replica: &BrokerState) -> bool {
    let broker = image.brokers.get(replica.broker_id.0);
    broker.is_some_and(|broker| broker.is_active() && [-1, broker.epoch].contains(&replica.broker_epoch))
}
