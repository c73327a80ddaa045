//! Keeps Kafka's controller from electing a replica of a joined broker that is known to lack records.
//!
//! That controller reads no reports about logs, and would elect such a replica if it was the last leader, or is still eligible. But
//! it never elects a replica in the log dir `LOST`. So the replica stays there until other replicas are in sync, or until the
//! operator accepts the loss.

use std::sync::Arc;

use milena_integrity::Integrity;
use milena_metadata::{LOST_DIRECTORY, MetadataDelta, MetadataImage, PartitionRegistration, TopicImage};
use milena_protocol::TopicPartition;

use super::Replicas;
use super::missing::Others;
use crate::store_access::Place;

/// The dynamic broker config with which the operator accepts the losses. Its value is the broker's epoch, so a restart ends the consent.
pub(crate) const ACCEPT_LOSSES: &str = "adoption.accept.losses";

/// Whether the replica of `broker` must not be elected. Pure.
fn must_not_lead(integrity: &Integrity, partition: &PartitionRegistration, broker: i32) -> bool {
    // After a restart, only the log dir in the metadata shows that an earlier start has found a loss.
    let was_withheld = integrity.stale.is_some() && partition.directory(broker) == Some(LOST_DIRECTORY);
    (integrity.loss().is_some() || was_withheld) && Others::of(partition, broker) == Others::Undecided
}

impl Replicas {
    /// Whether the operator lets this broker's replicas lead with the logs that they have.
    pub(super) fn accepts_losses(&self, image: &MetadataImage) -> bool {
        let consent = image.configs.broker(self.host.id).get(ACCEPT_LOSSES);
        image.is_joined && consent.is_some_and(|epoch| epoch.trim().parse() == Ok(self.host.broker_epoch))
    }

    /// Whether this broker keeps its replica in the log dir `LOST`. It cannot serve a topic that Kafka tiers, either.
    pub(super) fn withholds(&self, image: &MetadataImage, topic: &TopicImage, index: i32) -> bool {
        let is_short = |partition: &Arc<PartitionRegistration>| {
            self.host.integrity.of((topic.id, index), |it| must_not_lead(it, partition, self.host.id))
        };
        image.is_joined
            && (image.is_tiered(&topic.name)
                || (topic.partitions.get(&index).is_some_and(is_short) && !self.accepts_losses(image)))
    }

    /// The replicas with a loss, if this change has brought the operator's consent.
    pub(super) fn accepted_now<'a>(
        &self,
        delta: &MetadataDelta,
        image: &'a MetadataImage,
    ) -> Vec<(&'a Arc<TopicImage>, Vec<i32>)> {
        if delta.configs.is_empty() || !self.accepts_losses(image) || self.accepts_losses(&self.image()) {
            return Vec::new();
        }
        let found = self.stale_replicas().into_iter();
        found.filter_map(|(topic_id, index)| Some((image.topics.by_id(topic_id)?, vec![index]))).collect()
    }

    /// The partitions without a leader whose replica on this broker lacks records.
    pub(crate) fn withheld_without_leader(&self) -> Vec<TopicPartition> {
        let image = self.image();
        let waiting = self.stale_replicas().into_iter().filter_map(|(topic_id, index)| {
            let topic = image.topics.by_id(topic_id)?;
            let partition = topic.partitions.get(&index).filter(|it| !it.has_leader())?;
            let is_offline = image.brokers.is_replica_offline(partition, self.host.id);
            is_offline.then(|| TopicPartition::new(Arc::clone(&topic.name), index))
        });
        waiting.collect()
    }

    fn stale_replicas(&self) -> Vec<Place> {
        let findings = self.host.integrity.all().into_iter();
        findings.filter(|(_, it)| it.integrity.stale.is_some()).map(|(place, _)| place).collect()
    }
}
