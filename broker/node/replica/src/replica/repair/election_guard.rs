//! Keeps Kafka's controller from electing a replica of a joined broker that is known to lack records.
//!
//! That controller reads no reports about logs, and would elect such a replica if it was the last leader, or is still
//! eligible. But it never elects a replica in the log dir `LOST`. So a replica that lacks its newest records stays
//! there until other replicas are in sync. A replica with a hole, which no fetch fills, stays there and fetches nothing
//! for as long as it has the hole. The operator may accept both losses.

use std::sync::Arc;

use milena_integrity::{Integrity, Removed, Stale};
use milena_metadata::{LOST_DIRECTORY, MetadataDelta, MetadataImage, PartitionRegistration, TopicImage};
use milena_protocol::{Offset, TopicIdPartition, TopicPartition};
use milena_storage::Log;

use crate::replica::Replicas;
use crate::replica::loading::missing_logs::Others;
use crate::replica::partition::Partition;

/// The dynamic broker config with which the operator accepts the losses. Its value is the broker's epoch, so a restart ends the consent.
const ACCEPT_LOSSES: &str = "adoption.accept.losses";

/// A replica that the metadata shows as offline, because it lacks records.
pub(crate) struct Withheld {
    pub(crate) name: TopicPartition,
    pub(crate) has_leader: bool,
    /// Why fetching cannot complete the log. `None` if it lacks only its newest records.
    pub(crate) defect: Option<String>,
    /// Whether a read or the startup has found corrupt bytes that keep the log closed.
    pub(crate) is_unreadable: bool,
    /// Whether its former log is quarantined, or is about to be, because it has diverged from the leader's.
    pub(crate) is_copied_again: bool,
}

/// The command with which the operator accepts a broker's losses, until that broker restarts.
pub(crate) fn consent_command(broker: i32, broker_epoch: i64) -> String {
    format!(
        "kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-name {broker} \
         --add-config {ACCEPT_LOSSES}={broker_epoch}"
    )
}

/// Whether the replica of `broker` must not be elected. Pure.
fn must_not_lead(integrity: &Integrity, partition: &PartitionRegistration, broker: i32, is_accepted: bool) -> bool {
    // After a restart, only the log dir in the metadata shows that an earlier start has found a loss.
    let was_withheld = integrity.stale.is_some() && partition.directory(broker) == Some(LOST_DIRECTORY);
    let is_short = (integrity.loss().is_some() || was_withheld) && !is_accepted;
    // An automatic unclean election would take a partial copy, and the other replicas would truncate their logs to it.
    let is_partial = integrity.stale == Some(Stale::CopiedAgain) && (partition.has_leader() || !is_accepted);
    match Others::of(partition, broker) {
        Others::None => false,
        Others::InSync => integrity.lacks_records() || is_partial,
        Others::Undecided => integrity.lacks_records() || is_partial || is_short,
    }
}

impl Replicas {
    /// Whether the operator lets this broker's replicas lead with the logs that they have.
    pub(super) fn accepts_losses(&self, image: &MetadataImage) -> bool {
        let consent = image.configs.broker(self.host.id).get(ACCEPT_LOSSES);
        image.is_joined() && consent.is_some_and(|epoch| epoch.trim().parse() == Ok(self.host.broker_epoch))
    }

    /// Whether this broker keeps its replica in the log dir `LOST`. It also does so for a topic that Kafka tiers, which
    /// it cannot serve.
    pub(in crate::replica) fn withholds(&self, image: &MetadataImage, topic: &TopicImage, index: i32) -> bool {
        let lacks_records = |partition: &Arc<PartitionRegistration>| {
            let is_accepted = self.accepts_losses(image);
            self.host.integrity.of(TopicIdPartition::new(topic.id, index), |it| {
                must_not_lead(it, partition, self.host.id, is_accepted)
            })
        };
        image.is_joined() && (image.is_tiered(&topic.name) || topic.partitions.get(&index).is_some_and(lacks_records))
    }

    /// The replicas whose loss is accepted by this metadata change: all of them if it adds the operator's consent, and
    /// later those whose partition it leaves without a leader.
    pub(in crate::replica) fn accepted_now<'a>(
        &self,
        delta: &MetadataDelta,
        image: &'a MetadataImage,
    ) -> Vec<(&'a Arc<TopicImage>, Vec<i32>)> {
        if !self.accepts_losses(image) {
            return Vec::new();
        }

        let is_new = !self.accepts_losses(&self.image());
        let has_lost_leader = |topic_id, index| {
            delta.topics.changed.get(&topic_id).is_some_and(|it| it.partitions.contains(&index))
                && image.topics.partition_by_id(topic_id, index).is_some_and(|it| !it.has_leader())
        };
        let found = self.doubted_replicas().into_iter();
        let accepted = found.filter(|id| is_new || has_lost_leader(id.topic_id, id.partition));
        accepted.filter_map(|id| Some((image.topics.by_id(id.topic_id)?, vec![id.partition]))).collect()
    }

    /// Gives up the holes of those `accepted` replicas whose partitions have no leader. Corrupt bytes need `milena repair` first.
    pub(in crate::replica) async fn give_up_holes(&self, accepted: &[(&Arc<TopicImage>, Vec<i32>)]) {
        let mut partitions = Vec::new();
        for (topic, indexes) in accepted {
            let leaderless =
                indexes.iter().filter(|index| topic.partitions.get(*index).is_some_and(|it| !it.has_leader()));
            partitions.extend(leaderless.filter_map(|index| self.get(topic.id, *index).ok()));
        }
        partitions.retain(|partition| !partition.is_offline());

        let give_up = |partition: Arc<Partition>| {
            let host = Arc::clone(&self.host);
            async move {
                let give_up = |log: &mut Log| log.give_up_below(Offset::MAX).and_then(|()| log.give_up_vanished());
                // After a failure of the disk, the replica stays withheld.
                if partition.with_log(give_up).await.is_ok() {
                    host.change_findings(partition.id(), |it| {
                        it.integrity.corrupt.clear();
                        it.integrity.removed = Removed::default();
                    });
                }
            }
        };
        self.unless_stuck(partitions, give_up).await;
    }

    /// The replicas that have a known defect, and that the metadata shows as offline.
    pub(crate) fn withheld(&self) -> Vec<Withheld> {
        let image = self.image();
        let describe = |partition_id: TopicIdPartition| {
            let TopicIdPartition { topic_id, partition: index } = partition_id;
            let topic = image.topics.by_id(topic_id)?;
            let partition = topic.partitions.get(&index)?;
            let is_online = image.brokers.get(self.host.id)?.has_online_directory(partition.directory(self.host.id)?);
            let findings = self.host.integrity.get(partition_id);
            (!is_online).then(|| Withheld {
                name: TopicPartition::new(Arc::clone(&topic.name), index),
                has_leader: partition.has_leader(),
                defect: findings.integrity.reason().map(str::to_owned),
                is_unreadable: findings.is_offline || findings.refused_in.is_some(),
                is_copied_again: findings.integrity.stale == Some(Stale::CopiedAgain),
            })
        };
        self.doubted_replicas().into_iter().filter_map(describe).collect()
    }

    fn doubted_replicas(&self) -> Vec<TopicIdPartition> {
        let findings = self.host.integrity.all().into_iter();
        findings
            .filter(|(_, it)| it.integrity.stale.is_some() || it.integrity.lacks_records())
            .map(|(partition_id, _)| partition_id)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::record::PartitionRecord;
    use uuid::Uuid;

    use super::*;

    /// Whether broker 1 withholds its replica without the operator's consent, and with it.
    fn withheld(integrity: &Integrity, replicas: &[i32], isr: &[i32], directory: Uuid) -> [bool; 2] {
        let partition = PartitionRegistration::from(&PartitionRecord {
            partition_id: 0,
            topic_id: Uuid::max(),
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            leader: -1,
            leader_recovery_state: 0,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![directory; replicas.len()],
            eligible_leader_replicas: None,
            last_known_elr: None,
            partial_election_epoch: -1,
            integrity: milena_metadata::integrity::PartitionIntegrity::default(),
        });
        [false, true].map(|is_accepted| must_not_lead(integrity, &partition, 1, is_accepted))
    }

    #[test]
    fn a_short_log_is_withheld_until_others_are_in_sync_also_after_a_restart() {
        let [short, restarted] =
            [Stale::LostLog, Stale::Unconfirmed].map(|it| Integrity { stale: Some(it), ..Integrity::default() });
        for isr in [&[][..], &[1]] {
            assert_eq!(withheld(&short, &[1, 2], isr, Uuid::max()), [true, false]);
            assert_eq!(withheld(&restarted, &[1, 2], isr, LOST_DIRECTORY), [true, false]);
            assert_eq!(withheld(&restarted, &[1, 2], isr, Uuid::max()), [false; 2], "a torn write is no known loss");
        }
        assert_eq!(withheld(&short, &[1, 2], &[2], LOST_DIRECTORY), [false; 2]);
        assert_eq!(withheld(&short, &[1], &[1], LOST_DIRECTORY), [false; 2]);
    }

    /// The controller elected such a replica uncleanly when its leader stopped, and the leader's log was truncated to the copy.
    #[test]
    fn a_log_that_is_copied_again_is_withheld_although_others_are_in_sync() {
        let partial = Integrity { stale: Some(Stale::CopiedAgain), ..Integrity::default() };
        let mut restarted = Integrity::default();
        restarted.restore(partial.clone());
        for integrity in [partial, restarted] {
            assert_eq!(withheld(&integrity, &[1, 2], &[2], Uuid::max()), [true, false]);
        }
    }

    /// As a leader, it would make its followers delete the records that it lacks.
    #[test]
    fn a_log_with_a_hole_is_withheld_even_in_sync() {
        let headless = Integrity { lost_head: 0..10, ..Integrity::default() };
        let mut repaired = Integrity::default();
        repaired.removed.add(&[5..6, 8..9]);
        for integrity in [headless, repaired] {
            assert_eq!(withheld(&integrity, &[1, 2], &[1, 2], Uuid::max()), [true; 2]);
            assert_eq!(withheld(&integrity, &[1, 2], &[2], Uuid::max()), [true; 2]);
            assert_eq!(withheld(&integrity, &[1], &[1], Uuid::max()), [false; 2]);
        }
    }
}
