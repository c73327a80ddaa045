//! What the controller does not know yet about this broker's replicas: their log dirs, failed log dirs, and leaders that have
//! recovered from an unclean election.

use std::sync::Arc;

use milena_metadata::LOST_DIRECTORY;
use milena_metadata::image::PartitionRegistration;
use milena_metadata::record::LEADER_RECOVERING;
use tokio::sync::Notify;
use uuid::Uuid;

use super::Replicas;

impl Replicas {
    /// Notified whenever replicas have come to lie somewhere, or have failed.
    pub(crate) fn placed(&self) -> &Notify {
        &self.host.placed
    }

    /// The partitions of failed log dirs go offline: whoever waits for them is told. Answers the ids of these log dirs.
    pub(crate) fn fail_what_lies_offline(&self) -> Vec<Uuid> {
        let directories = &self.directories;
        if !directories.any_offline() {
            return Vec::new();
        }
        for partition in self.all().iter().filter(|partition| partition.is_offline()) {
            partition.fail();
        }
        let offline = directories.iter().filter(|directory| directory.health.is_offline() && !directory.id.is_nil());
        offline.map(|directory| directory.id).collect()
    }

    /// Log dir, topic and index of the partitions that the metadata has in another log dir, or in none. Those whose log has failed or
    /// could not be opened, while the log dir serves, are in [`LOST_DIRECTORY`]: the controller gives their leadership to others.
    /// So are those of a log dir that hangs, unless no other replica is in sync.
    pub(crate) fn misplaced(&self) -> Vec<(Uuid, Uuid, i32)> {
        let (image, hosted) = (self.image(), self.topics.load());
        let Some(broker) = image.brokers.get(self.host.id) else { return Vec::new() };
        let mut misplaced = Vec::new();
        for topic in image.topics.iter() {
            let hosted = hosted.get(&topic.id);
            for (index, registration) in &topic.partitions {
                let Some(assigned) = registration.directory(self.host.id) else { continue };
                let actual = match hosted.and_then(|partitions| partitions.get(index)) {
                    Some(partition) if partition.is_retired() => continue,
                    Some(partition) if partition.progress().hangs() => {
                        if registration.isr.len() < 2 || !registration.isr.contains(&self.host.id) {
                            continue;
                        }
                        LOST_DIRECTORY
                    }
                    Some(partition) if !partition.has_failed_alone() => self.directories.get(partition.log_dir()).id,
                    _ if broker.has_online_directory(assigned) => LOST_DIRECTORY,
                    // It must leave the ELR before it gets an empty log. A controller of an older release reads no report of a loss.
                    None if registration.has_leader()
                        && registration.elr.contains(&self.host.id)
                        && self.losses.contains(topic.id, *index) =>
                    {
                        LOST_DIRECTORY
                    }
                    // The controller knows, and after a restart the id tells where to look for the log.
                    _ => continue,
                };
                if assigned != actual {
                    misplaced.push((actual, topic.id, *index));
                }
            }
        }
        misplaced
    }

    /// Topic id, index and registration of the partitions that this broker leads although the metadata calls them recovering.
    pub(crate) fn recovered(&self) -> Vec<(Uuid, i32, Arc<PartitionRegistration>)> {
        let image = self.image();
        let recovered = self.all().into_iter().filter_map(|partition| {
            let index = partition.topic_partition.partition;
            let registration = image.topics.partition_by_id(partition.topic_id, index)?;
            let is_recovering = registration.leader_recovery_state == LEADER_RECOVERING;
            let leads = is_recovering && partition.check_leader(registration.leader_epoch).is_ok();
            leads.then(|| (partition.topic_id, index, Arc::clone(registration)))
        });
        recovered.collect()
    }
}
