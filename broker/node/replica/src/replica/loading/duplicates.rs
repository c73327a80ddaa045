//! Handles directories that are not where the metadata expects them at startup: a partition in several log dirs, the
//! copy of a move without its log, and the logs of a disk that has returned. The log dir in the metadata decides, and
//! nothing that may be a last copy is removed.

use std::collections::BTreeSet;

use milena_integrity::Stale;
use milena_metadata::image::{MetadataImage, PartitionRegistration};
use milena_protocol::TopicIdPartition;
use milena_protocol::kafka_uuid;
use milena_storage::log_dir::PartitionDir;
use milena_storage::{Reason, ScheduledDeletion};

use super::discovery::Found;
use crate::replica::Replicas;

impl Replicas {
    /// Chooses a partition's log: its only directory, or the one in the assigned log dir. The other directories are
    /// quarantined.
    pub(super) fn choose_log(
        &self,
        image: &MetadataImage,
        key: TopicIdPartition,
        copies: Vec<(usize, PartitionDir)>,
        found: &mut Found,
    ) {
        let assigned = self.assigned_log_dir(image, key);
        let count = copies.len();
        for (log_dir, copy) in copies {
            if count == 1 || assigned == Some(log_dir) {
                found.logs.insert(key, log_dir);
            } else {
                let stray = self.quarantine_copy(
                    log_dir,
                    copy,
                    "exists in several log dirs, and one copy is in a log dir that the metadata does not assign to \
                     the partition",
                );
                found.strays.extend(stray.map(|stray| (key, stray)));
            }
        }
    }

    /// Decides what to do with the copy of a move that a shutdown has interrupted.
    pub(super) fn resolve_interrupted_move(
        &self,
        image: &MetadataImage,
        key: TopicIdPartition,
        (log_dir, copy): (usize, PartitionDir),
        found: &mut Found,
    ) {
        // Kafka assigns the new log dir in the metadata when the copy has caught up, and renames the copy afterwards.
        // Milena's copies are marked as unfinished until then.
        let is_unfinished = self.directories.is_unfinished(log_dir, &copy);
        let is_whole = !is_unfinished && self.assigned_log_dir(image, key) == Some(log_dir);
        let is_move = !self.directories.is_rebuild(log_dir, &copy);
        match found.logs.get(&key) {
            Some(home) if is_move && *home != log_dir && !found.moving.contains_key(&key) => {
                found.moving.insert(key, (log_dir, copy));
            }
            Some(_) if is_unfinished => {
                self.schedule_deletion(log_dir, ScheduledDeletion::at_once(vec![copy.path], Reason::SpareCopy));
            }
            Some(_) => {
                _ = self.quarantine_copy(
                    log_dir,
                    copy,
                    "has both a log and a leftover copy from an earlier move between log dirs",
                );
            }
            None if is_whole => {
                if self.directories.promote(log_dir, &copy) {
                    tracing::warn!(
                        target: "kafka.log.LogManager",
                        "{} was left by an interrupted move between log dirs or an interrupted rebuild from another \
                         replica. It is the only copy of its partition on this broker, so the broker uses it as the \
                         partition's log",
                        copy.path.display()
                    );
                    found.logs.insert(key, log_dir);
                }
            }
            // The log may be in a log dir that is offline.
            None if self.directories.any_offline() => {}
            None => {
                let stray = self.quarantine_copy(
                    log_dir,
                    copy,
                    "has no log, only an unfinished copy from a move between log dirs",
                );
                // Other replicas have more than this copy, and their election must not wait for it.
                let is_alone = registration(image, key).is_some_and(|it| it.replicas.len() == 1);
                if is_alone && let Some(stray) = stray {
                    found.strays.insert(key, stray);
                }
            }
        }
    }

    /// Marks the logs of a disk as stale if it was absent while the broker ran: the metadata assigns them to the log
    /// dir that replaced it. They lack the records that the broker acknowledged meanwhile, so no election may compare
    /// other logs with them.
    ///
    /// The assignment is corrected at once, so the logs stay marked until their replicas are in sync. `known` has the
    /// log dirs that an earlier run found to have returned.
    pub(super) fn mark_returned_logs_stale(&self, image: &MetadataImage, found: &Found, known: &BTreeSet<usize>) {
        let shared =
            || found.logs.iter().filter(|(key, _)| registration(image, **key).is_some_and(|it| it.replicas.len() > 1));
        let is_of_another_disk = |key: TopicIdPartition| {
            let assigned = registration(image, key).and_then(|it| it.directory(self.host.id));
            assigned.is_some_and(kafka_uuid::is_usable) && self.assigned_log_dir(image, key).is_none()
        };
        let returned: BTreeSet<usize> =
            shared().filter(|(key, _)| is_of_another_disk(**key)).map(|(_, it)| *it).collect();
        for &log_dir in &returned {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "{} contains logs that the metadata assigns to another disk. The broker probably ran without this log \
                 dir for a while, so these logs may be outdated, and another replica may have to lead. \
                 Start all brokers that have replicas of these partitions",
                self.directories.path(log_dir).display()
            );
        }

        for (key, _) in shared().filter(|(_, log_dir)| returned.contains(log_dir) || known.contains(log_dir)) {
            self.host.set_stale(*key, Some(Stale::ReturnedDisk));
        }
    }

    fn quarantine_copy(&self, log_dir: usize, copy: PartitionDir, finding: &str) -> Option<PartitionDir> {
        let path = self.directories.rename_to_stray(log_dir, &copy.path, &copy.topic_partition)?;
        tracing::warn!(
            target: "kafka.log.LogManager",
            "{} {finding}. The copy is quarantined: its directory was renamed to {}",
            copy.topic_partition, path.display()
        );
        Some(PartitionDir { path, ..copy })
    }

    /// The online log dir to which the metadata assigns this broker's replica.
    fn assigned_log_dir(&self, image: &MetadataImage, key: TopicIdPartition) -> Option<usize> {
        self.directories.online_with_id(registration(image, key)?.directory(self.host.id)?)
    }
}

fn registration(
    image: &MetadataImage,
    TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
) -> Option<&PartitionRegistration> {
    image.topics.partition_by_id(topic_id, index).map(|it| &**it)
}
