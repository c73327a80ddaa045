//! Finds the logs of this broker's partitions at startup, by matching the directories in the log dirs with the
//! metadata.
//!
//! Only logs that the metadata lists as deleted are removed here, because the metadata may be older than the disk. A log
//! that the metadata does not assign to this broker is renamed to `-stray`, as `LogManager.loadLog` does. If a partition
//! has several directories, `duplicates` chooses one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use milena_integrity::Stale;
use milena_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use milena_metadata::log_report::Loss;
use milena_metadata::{LOST_DIRECTORY, UNASSIGNED_DIRECTORY};
use milena_protocol::{TopicIdPartition, TopicPartition};
use milena_storage::log_dir::{PartitionDir, PartitionDirKind};
use milena_storage::{Reason, ScheduledDeletion};

use super::missing_logs::{Assigned, Evidence, Others, Verdict};
use super::strays::knows_broker;
use crate::events::{self, Event};
use crate::replica::kept::undeleting::Origin;
use crate::replica::{Opening, Replicas, StartupLog};

/// The directories of the partitions that the metadata knows.
#[derive(Debug, Default)]
pub(in crate::replica) struct Found {
    /// The log dir of each log.
    pub(in crate::replica) logs: BTreeMap<TopicIdPartition, usize>,
    /// Directories that were renamed to `-stray`.
    pub(in crate::replica) strays: BTreeMap<TopicIdPartition, PartitionDir>,
    /// Copies in the log dirs that partitions were moving to.
    pub(super) moving: BTreeMap<TopicIdPartition, (usize, PartitionDir)>,
    /// The old directories of partitions that moved to another log dir, where their log is not found.
    left_over: BTreeMap<TopicIdPartition, PartitionDir>,
}

/// Directories that can be judged only after all log dirs have been listed, each with its log dir.
#[derive(Default)]
struct Candidates {
    current: BTreeMap<TopicIdPartition, Vec<(usize, PartitionDir)>>,
    without_topic_id: Vec<(usize, PartitionDir)>,
    /// `-future` directories.
    futures: Vec<(TopicIdPartition, usize, PartitionDir)>,
    /// `-delete` directories of partitions that this broker still has.
    left_over: Vec<(TopicIdPartition, usize, PartitionDir)>,
}

fn warn_of_unknown_directory(directory: &PartitionDir) {
    tracing::warn!(
        target: "kafka.log.LogManager",
        "{} does not belong to any topic of this cluster and is ignored. Move it away if you do not need it",
        directory.path.display()
    );
}

impl Replicas {
    /// Matches the directories in the log dirs with the metadata, by name and topic id.
    pub(super) fn find_logs(&self, image: &MetadataImage) -> Found {
        let mut found = Found::default();
        let mut candidates = Candidates::default();
        for log_dir in 0..self.directories.len() {
            for directory in self.directories.partitions(log_dir) {
                if let Some(directory) = self.classify_deleted(image, log_dir, directory) {
                    self.classify(image, log_dir, directory, &mut candidates, &mut found);
                }
            }
        }

        for (key, copies) in candidates.current {
            self.choose_log(image, key, copies, &mut found);
        }
        for (log_dir, directory) in candidates.without_topic_id {
            self.match_by_name(image, log_dir, &directory, &mut found);
        }
        for (key, log_dir, copy) in candidates.futures {
            self.resolve_interrupted_move(image, key, (log_dir, copy), &mut found);
        }

        // Keep the old directory of a moved log if an election counts on this replica and the new directory is not
        // found.
        for (key, log_dir, directory) in candidates.left_over {
            let registration = image.topics.partition_by_id(key.topic_id, key.partition);
            let is_needed = registration.is_some_and(|registration| registration.counts_on(self.host.id));
            if is_needed && !found.logs.contains_key(&key) {
                found.left_over.insert(key, directory);
                continue;
            }
            let deletion = ScheduledDeletion::at_once(vec![directory.path.clone()], Reason::Decided);
            self.delete_unless_unproven(log_dir, directory, deletion);
        }
        found
    }

    /// Quarantines a directory, schedules its deletion, or adds it to `candidates` or `found`.
    fn classify(
        &self,
        image: &MetadataImage,
        log_dir: usize,
        directory: PartitionDir,
        candidates: &mut Candidates,
        found: &mut Found,
    ) {
        let index = directory.topic_partition.partition;
        let known = directory.topic_id.filter(|id| image.topics.partition_by_id(*id, index).is_some());
        let is_ours = known
            .and_then(|id| image.topics.partition_by_id(id, index))
            .is_some_and(|registration| registration.replicas.contains(&self.host.id));

        match (directory.kind, directory.topic_id, known) {
            (PartitionDirKind::Current, Some(_), _) if !is_ours => {
                // A node that is only a controller has not waited for current metadata.
                if knows_broker(image, self.host.id, self.host.broker_epoch) {
                    self.directories.quarantine(log_dir, &directory.topic_partition, None);
                } else {
                    warn_of_unknown_directory(&directory);
                }
            }
            (PartitionDirKind::Deleted, _, Some(_)) if !is_ours => {
                let deletion = ScheduledDeletion::at_once(vec![directory.path.clone()], Reason::Decided);
                self.delete_unless_unproven(log_dir, directory, deletion);
            }
            (PartitionDirKind::Current, _, Some(topic_id)) => {
                candidates
                    .current
                    .entry(TopicIdPartition::new(topic_id, index))
                    .or_default()
                    .push((log_dir, directory));
            }
            (PartitionDirKind::Current, _, None) => candidates.without_topic_id.push((log_dir, directory)),
            // A log that a rebuild or a reassignment has quarantined must not come back.
            (PartitionDirKind::Stray, _, Some(topic_id)) if !self.directories.was_replaced(log_dir, &directory) => {
                found.strays.insert(TopicIdPartition::new(topic_id, index), directory);
            }
            (PartitionDirKind::Deleted, _, Some(topic_id)) if !self.directories.is_unfinished(log_dir, &directory) => {
                candidates.left_over.push((TopicIdPartition::new(topic_id, index), log_dir, directory));
            }
            (PartitionDirKind::Deleted, ..) => {
                self.schedule_deletion(log_dir, ScheduledDeletion::at_once(vec![directory.path], Reason::Decided));
            }
            (PartitionDirKind::Future, _, Some(topic_id)) if is_ours => {
                candidates.futures.push((TopicIdPartition::new(topic_id, index), log_dir, directory));
            }
            (PartitionDirKind::Future, _, None) if self.directories.is_unfinished(log_dir, &directory) => {
                self.schedule_deletion(log_dir, ScheduledDeletion::at_once(vec![directory.path], Reason::SpareCopy));
            }
            (PartitionDirKind::Stray | PartitionDirKind::Future | PartitionDirKind::ClusterMetadata, ..) => {}
        }
    }

    /// Accepts a log without a readable `partition.metadata` if the metadata agrees with its name and its log dir, and the partition
    /// has no other log.
    fn match_by_name(&self, image: &MetadataImage, log_dir: usize, directory: &PartitionDir, found: &mut Found) {
        let TopicPartition { topic, partition } = &directory.topic_partition;
        let ours = image.topics.by_name(topic).and_then(|topic| Some((topic, topic.partitions.get(partition)?)));
        let assigned = ours.and_then(|(_, registration)| registration.directory(self.host.id));
        let belongs_here = assigned.is_some_and(|assigned| {
            [UNASSIGNED_DIRECTORY, LOST_DIRECTORY, self.directories.get(log_dir).id].contains(&assigned)
        });

        match ours.map(|(topic, _)| TopicIdPartition::new(topic.id, *partition)) {
            Some(key) if belongs_here && !found.logs.contains_key(&key) => {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "{} has no readable partition.metadata file. Based on the directory name, the broker assumes topic \
                     id {}. Check that the topic has the expected records",
                    directory.path.display(), milena_protocol::kafka_uuid::encode(key.topic_id)
                );
                found.logs.insert(key, log_dir);
            }
            _ => warn_of_unknown_directory(directory),
        }
    }

    /// The log dirs whose checkpoints list partitions without a log: the last run ended after a removal and before the
    /// next checkpoint.
    pub(in crate::replica) fn with_outdated_checkpoints(&self, work: &BTreeMap<usize, Vec<StartupLog>>) -> Vec<usize> {
        let lists_missing = |log_dir: &usize| {
            let there = work.get(log_dir).into_iter().flatten().filter(|(.., opening)| *opening == Opening::Existing);
            let names: BTreeSet<(&str, i32)> = there.map(|(topic, index, _)| (&*topic.name, *index)).collect();
            self.directories.lists_missing(*log_dir, |name| names.contains(&(&*name.topic, name.partition)))
        };
        (0..self.directories.len()).filter(lists_missing).collect()
    }

    /// Groups this broker's partitions by the log dir in which they are to be opened or created. Logs the missing ones.
    pub(super) fn assign_log_dirs(&self, image: &MetadataImage, found: &Found) -> BTreeMap<usize, Vec<StartupLog>> {
        let mut logs: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        let mut renamed = BTreeSet::new();
        for topic in image.topics.iter() {
            for (index, registration) in &topic.partitions {
                if !registration.replicas.contains(&self.host.id) {
                    continue;
                }
                let key = TopicIdPartition::new(topic.id, *index);
                let stray = found.strays.get(&key);
                let (log_dir, opening) = match found.logs.get(&key) {
                    Some(log_dir) => {
                        if let Some(stray) = stray {
                            tracing::warn!(
                                target: "kafka.log.LogManager",
                                "{} is a second log of {}-{index}. The broker ignores this -stray directory and uses \
                                 the other log. Check which of the two logs has your records. Keep that log under the \
                                 partition's name, and move the other out of the log dir",
                                stray.path.display(), topic.name
                            );
                        }
                        self.directories.increment_partitions(*log_dir);
                        (Some(*log_dir), Opening::Existing)
                    }
                    None => match self.origin(image, topic, *index) {
                        Origin::Empty => {
                            (self.log_dir_for_missing_log(topic, *index, registration, found), Opening::New)
                        }
                        Origin::Kept(log_dir) => {
                            self.directories.increment_partitions(log_dir);
                            (Some(log_dir), Opening::New)
                        }
                        Origin::Missing => (None, Opening::New),
                    },
                };
                if let Some(log_dir) = log_dir {
                    logs.entry(log_dir).or_default().push((Arc::clone(topic), *index, opening));
                } else if let Some(parent) = stray.and_then(|stray| stray.path.parent()) {
                    renamed.insert(parent);
                }
            }
        }

        for log_dir in renamed {
            events::emit(Event::RenamedLogsFound(log_dir.into()));
            tracing::error!(
                target: "kafka.log.LogManager",
                "Partitions in {} were renamed to -stray, for example by an Apache Kafka broker that was started on \
                 this log dir. To restore them, stop every process that uses the log dir and run: {}",
                log_dir.display(), restore_strays_command(log_dir)
            );
        }
        logs
    }

    /// Chooses the log dir in which to create a log that was not found. Returns `None` if the log must not be created
    /// yet.
    fn log_dir_for_missing_log(
        &self,
        topic: &TopicImage,
        index: i32,
        registration: &PartitionRegistration,
        found: &Found,
    ) -> Option<usize> {
        let directories = &self.directories;
        let stray = found.strays.get(&TopicIdPartition::new(topic.id, index));
        let left_over = found.left_over.get(&TopicIdPartition::new(topic.id, index));
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };

        let assigned = match registration.directory(self.host.id) {
            _ if left_over.is_some() => Assigned::Elsewhere,
            None | Some(UNASSIGNED_DIRECTORY | LOST_DIRECTORY) => Assigned::Nowhere,
            Some(id) => directories.online_with_id(id).map_or(Assigned::Elsewhere, Assigned::Online),
        };
        let evidence = Evidence {
            assigned,
            any_offline: directories.any_offline(),
            is_checkpointed: directories.is_checkpointed(&name),
            others: Others::of(registration, self.host.id),
            is_renamed: stray.or(left_over).is_some(),
            is_new: registration.is_newcomer(self.host.id),
        };
        let verdict = evidence.verdict();

        match (verdict, stray, left_over) {
            (Verdict::New | Verdict::Copied(_), ..) => {}
            (Verdict::Lost, ..) => tracing::error!(
                target: "kafka.log.LogManager",
                "The log of {name} is missing: the partition exists in the metadata, but not in any log dir. The \
                 broker creates an empty log. The records are lost unless you restore them from a backup"
            ),
            (Verdict::Waits(_), ..) if evidence.others == Others::Undecided => tracing::warn!(
                target: "kafka.log.LogManager",
                "{name} has no log on this broker. The partition will be replicated to this broker when another \
                 replica becomes the leader. Start the other replicas"
            ),
            (_, Some(stray), _) => tracing::error!(
                target: "kafka.log.LogManager",
                "{name} stays offline: its log is quarantined as {}. To restore its records, stop the broker, rename \
                 that directory to {name}, and start the broker",
                stray.path.display()
            ),
            (_, _, Some(old)) => {
                events::emit(Event::RenamedLogsFound(old.path.clone()));
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "{name} stays offline: it was moved to another log dir, but cannot be found there. Restore that \
                     log dir and restart the broker. The records from before the move are in {} (if the other log dir \
                     is gone for good, stop the broker and rename this directory to {name})",
                    old.path.display()
                );
            }
            _ => tracing::error!(
                target: "kafka.log.LogManager",
                "{name} stays offline: its log is not in any online log dir. Restore the missing log dir and restart \
                 the broker"
            ),
        }

        match verdict {
            Verdict::Copied(loss) | Verdict::Waits(loss) => {
                let stale = if loss == Loss::LogDir { Stale::LostLogDir } else { Stale::LostLog };
                self.host.set_stale(TopicIdPartition::new(topic.id, index), Some(stale));
            }
            Verdict::Renamed => self.host.set_stale(TopicIdPartition::new(topic.id, index), Some(Stale::Renamed)),
            Verdict::New | Verdict::Lost | Verdict::Offline => {}
        }

        match (verdict, assigned) {
            (Verdict::Waits(_) | Verdict::Renamed | Verdict::Offline, _) => None,
            (_, Assigned::Online(log_dir)) => {
                directories.increment_partitions(log_dir);
                Some(log_dir)
            }
            _ => directories.choose(&name, &[]),
        }
    }
}

/// A POSIX shell command that restores the name of every `-stray` directory, unless that name is in use.
fn restore_strays_command(log_dir: &Path) -> String {
    let quoted = log_dir.to_string_lossy().replace('\'', r"'\''");
    format!(r#"cd '{quoted}' && for dir in *-stray; do [ -e "${{dir%.*}}" ] || mv "$dir" "${{dir%.*}}"; done"#)
}
