//! What the controller does not know yet about this broker's replicas: their log dirs, failed log dirs, leaders that have
//! recovered from an unclean election, and logs with a later leader epoch than their partition's.

use std::sync::Arc;

use milena_integrity::Integrity;
use milena_metadata::LOST_DIRECTORY;
use milena_metadata::image::PartitionRegistration;
use milena_metadata::record::LEADER_RECOVERING;
use milena_protocol::{LeaderEpoch, TopicIdPartition};
use uuid::Uuid;

use super::Replicas;
use super::pending_reports::Scope;

/// A partition that this broker is to lead, and that needs a report to the controller first.
#[derive(Debug)]
pub(crate) struct NewLeader {
    pub(crate) topic_id: Uuid,
    pub(crate) index: i32,
    pub(crate) registration: Arc<PartitionRegistration>,
    /// The newest leader epoch of its log, if that is later than the partition's.
    pub(crate) epoch_ahead: Option<LeaderEpoch>,
}

impl Replicas {
    /// Takes the partitions of failed log dirs offline, which ends their waiting requests. Returns the ids of these log
    /// dirs.
    pub(crate) fn fail_offline_partitions(&self) -> Vec<Uuid> {
        let directories = &self.directories;
        if !directories.any_offline() {
            return Vec::new();
        }
        self.all().iter().for_each(|partition| partition.fail_with_log_dir());
        let offline = directories.iter().filter(|directory| directory.health.is_offline() && !directory.id.is_nil());
        offline.map(|directory| directory.id).collect()
    }

    /// Returns the log dir, topic id and index of each partition whose log dir differs from the one in the metadata.
    ///
    /// A log that has failed or could not be opened in an online log dir is reported in [`LOST_DIRECTORY`], so that the
    /// controller moves its leadership. The same applies to the logs of a hung log dir and to leaders that give way, if
    /// another replica is in sync.
    pub(crate) fn misplaced(&self, scope: &Scope) -> Vec<(Uuid, Uuid, i32)> {
        let (image, hosted) = (self.image(), self.topics.load());
        let Some(broker) = image.brokers.get(self.host.id) else { return Vec::new() };
        let mut misplaced = Vec::new();
        for topic in scope.topics(&image) {
            let hosted = hosted.get(&topic.id);
            for (index, registration) in &topic.partitions {
                let Some(assigned) = registration.directory(self.host.id) else { continue };
                let has_other_in_sync = registration.isr.len() >= 2 && registration.isr.contains(&self.host.id);
                let actual = match hosted.and_then(|partitions| partitions.get(index)) {
                    Some(partition) if partition.is_retired() => continue,
                    Some(_) if self.withholds(&image, topic, *index) => LOST_DIRECTORY,
                    // Kafka's controller raises no leader epoch on request.
                    Some(partition) if image.is_joined() && partition.epoch_ahead().is_some() => LOST_DIRECTORY,
                    Some(partition)
                        if partition.progress().hangs()
                            || partition.tier_state.gives_way(registration.leader_epoch) =>
                    {
                        if !has_other_in_sync {
                            continue;
                        }
                        LOST_DIRECTORY
                    }
                    Some(partition) if !partition.has_failed_alone() => self.directories.get(partition.log_dir()).id,
                    // A creation that is only slow has not failed.
                    None if self.creations.is_creating(&topic.name, *index)
                        && !(has_other_in_sync && self.host.any_hangs()) =>
                    {
                        continue;
                    }
                    _ if broker.has_online_directory(assigned) => LOST_DIRECTORY,
                    // The replica must leave the ELR before it gets an empty log. Kafka's controller reads no loss
                    // reports, and a renamed log causes none.
                    None if registration.has_leader()
                        && registration.elr.contains(&self.host.id)
                        && self.host.integrity.of(TopicIdPartition::new(topic.id, *index), Integrity::has_no_log) =>
                    {
                        LOST_DIRECTORY
                    }
                    // The controller knows that the log dir is offline. After a restart, the assigned id tells where to
                    // look for the log.
                    _ => continue,
                };
                if assigned != actual {
                    misplaced.push((actual, topic.id, *index));
                }
            }
        }
        misplaced
    }

    /// The partitions that this broker leads although the metadata calls them recovering, and those whose epoch must be raised.
    pub(crate) fn new_leaders(&self, scope: &Scope) -> Vec<NewLeader> {
        let (image, hosted) = (self.image(), self.topics.load());
        let topics = scope.topics(&image).into_iter().filter_map(|topic| hosted.get(&topic.id));
        let new_leaders = topics.flat_map(|partitions| partitions.values()).filter_map(|partition| {
            let (topic_id, index) = (partition.topic_id, partition.topic_partition.partition);
            let registration = image.topics.partition_by_id(topic_id, index).filter(|it| it.leader == self.host.id)?;
            let is_recovering = registration.leader_recovery_state == LEADER_RECOVERING;
            let has_recovered = is_recovering && partition.check_leader(registration.leader_epoch).is_ok();
            let epoch_ahead = partition.epoch_ahead();
            let registration = (has_recovered || epoch_ahead.is_some()).then(|| Arc::clone(registration))?;
            Some(NewLeader { topic_id, index, registration, epoch_ahead })
        });
        new_leaders.collect()
    }
}
