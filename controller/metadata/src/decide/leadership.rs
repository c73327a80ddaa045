//! Updates leaders and ISRs after a broker's state has changed
//! (`ReplicationControlManager.generateLeaderAndIsrUpdates`).

use std::slice;

use milena_protocol::TopicIdPartition;

use crate::image::{MetadataImage, PartitionRegistration, TopicImage};
use crate::partition_change::{Conditions, Event, Fallback, partition_change};
use crate::record::{PartitionChangeRecord, Record};
use crate::topic_config;

use super::Context;
use super::best_log::Candidates;

/// What happened to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerEvent<'a> {
    /// These brokers leave their ISRs together: they are fenced, or stop.
    Leave(&'a [i32]),
    /// This broker is unfenced, and may lead partitions that have no leader.
    Returns(i32),
    /// This broker had an unclean shutdown, and may have lost the records that it had not synced.
    StoppedUncleanly(i32),
}

impl<'a> BrokerEvent<'a> {
    /// The event of each partition that this one concerns.
    fn of_partition(self) -> Event<'a> {
        match self {
            BrokerEvent::Leave(ids) => Event::BrokersLeft(ids),
            BrokerEvent::Returns(_) => Event::ReplicaReturned,
            BrokerEvent::StoppedUncleanly(id) => Event::UncleanShutdown(id),
        }
    }

    fn brokers(&self) -> &[i32] {
        match self {
            BrokerEvent::Leave(ids) => ids,
            BrokerEvent::Returns(id) | BrokerEvent::StoppedUncleanly(id) => slice::from_ref(id),
        }
    }

    /// Whether the event can change this partition.
    fn concerns(self, partition: &PartitionRegistration) -> bool {
        match self {
            BrokerEvent::Leave(ids) => partition.isr.iter().any(|id| ids.contains(id)),
            BrokerEvent::Returns(_) => !partition.has_leader(),
            BrokerEvent::StoppedUncleanly(id) => partition.isr.contains(&id) || partition.elr.contains(&id),
        }
    }
}

/// The changes of partitions that follow from the event.
pub(super) fn partition_changes(context: &Context<'_>, event: BrokerEvent<'_>) -> Vec<Record> {
    partition_changes_where(context, event, |_| true)
}

/// As [`partition_changes`], only for the partitions that satisfy `also`.
pub(super) fn partition_changes_where(
    context: &Context<'_>,
    event: BrokerEvent<'_>,
    also: impl Fn(&PartitionRegistration) -> bool,
) -> Vec<Record> {
    let image = context.image;
    let returns = matches!(event, BrokerEvent::Returns(_));
    let is_active =
        |replica: i32| if event.brokers().contains(&replica) { returns } else { image.brokers.is_active(replica) };

    let mut records = Vec::new();
    for topic in image.topics.iter() {
        // As in Kafka, the return of any broker triggers unclean elections.
        let concerns_all_partitions = returns && unclean_leader_election_enabled(context, topic);
        let mut concerned: Vec<(i32, &PartitionRegistration)> = match event.brokers() {
            [id] if !concerns_all_partitions => topic.partitions_on(*id).collect(),
            _ => topic.partitions.iter().map(|(index, partition)| (*index, &**partition)).collect(),
        };
        concerned.retain(|(_, partition)| event.concerns(partition) && also(partition));
        if concerned.is_empty() {
            continue;
        }

        let min_isr = min_isr(context, topic);
        let unclean_election_enabled = unclean_leader_election_enabled(context, topic);
        for (index, partition) in concerned {
            let id = TopicIdPartition::new(topic.id, index);
            let conditions = Conditions {
                is_acceptable_leader: &|replica| is_active(replica) && is_directory_online(image, partition, replica),
                min_isr,
                elr_enabled: image.features.elr_enabled(),
                unclean_election_enabled,
                fallback: Candidates::of(context, id, partition, &is_active).fallback(),
            };
            records.extend(
                partition_change(id, partition, event.of_partition(), &conditions).map(Record::PartitionChange),
            );
        }
    }
    records
}

/// The change after an event that changes no broker's state. The replicas' log reports give the fallback leaders.
pub(super) fn change(
    context: &Context<'_>,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionRegistration,
    event: Event<'_>,
) -> Option<PartitionChangeRecord> {
    let fallback = candidates(context, topic, index, partition).fallback();
    change_with_fallback(context, topic, index, partition, event, fallback)
}

/// As [`change`], with the caller's fallback leaders.
pub(super) fn change_with_fallback(
    context: &Context<'_>,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionRegistration,
    event: Event<'_>,
    fallback: Fallback,
) -> Option<PartitionChangeRecord> {
    let conditions = Conditions {
        is_acceptable_leader: &|replica| may_lead(context.image, partition, replica),
        min_isr: min_isr(context, topic),
        elr_enabled: context.image.features.elr_enabled(),
        unclean_election_enabled: unclean_leader_election_enabled(context, topic),
        fallback,
    };
    partition_change(TopicIdPartition::new(topic.id, index), partition, event, &conditions)
}

/// The candidates of a partition while no broker's state changes.
pub(super) fn candidates<'a>(
    context: &Context<'a>,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionRegistration,
) -> Candidates<'a> {
    let is_active = |id| context.image.brokers.is_active(id);
    Candidates::of(context, TopicIdPartition::new(topic.id, index), partition, &is_active)
}

/// Whether the broker is unfenced and not stopping, and the replica's directory is online.
pub(super) fn may_lead(image: &MetadataImage, partition: &PartitionRegistration, replica: i32) -> bool {
    image.brokers.is_active(replica) && is_directory_online(image, partition, replica)
}

/// Whether the directory of a replica is online. A directory that the broker has not assigned yet counts as online.
pub(super) fn is_directory_online(image: &MetadataImage, partition: &PartitionRegistration, replica: i32) -> bool {
    let broker = image.brokers.get(replica);
    partition.directory(replica).zip(broker).is_some_and(|(directory, broker)| broker.has_online_directory(directory))
}

/// The topic's effective `min.insync.replicas`.
fn min_isr(context: &Context<'_>, topic: &TopicImage) -> usize {
    let own = context.image.configs.topic(&topic.name);
    let value = topic_config::effective("min.insync.replicas", own, &context.layers());
    value.and_then(|value| value.as_i64()).and_then(|value| usize::try_from(value).ok()).unwrap_or(1)
}

/// The topic's effective `unclean.leader.election.enable`.
pub(super) fn unclean_leader_election_enabled(context: &Context<'_>, topic: &TopicImage) -> bool {
    let own = context.image.configs.topic(&topic.name);
    let value = topic_config::effective("unclean.leader.election.enable", own, &context.layers());
    value.and_then(|value| value.as_bool()).unwrap_or(false)
}
