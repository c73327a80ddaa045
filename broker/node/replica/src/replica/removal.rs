//! Removes the partitions that the metadata no longer assigns to this broker, and their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_integrity::Integrity;
use milena_metadata::deleted::DeletedState;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metadata::mirror::MirroredPartition;
use milena_protocol::{Offset, Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::{Log, Reason};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::Replicas;
use super::catching_up::join_unless_stuck;
use super::loading::strays;
use super::partition::Partition;
use super::repair::reassigned_logs;
use crate::env;

impl Replicas {
    /// Removes the partitions of deleted topics, and renames their directories in parallel.
    pub(super) async fn delete(
        self: &Arc<Self>,
        image: &MetadataImage,
        topics: &BTreeMap<Uuid, Arc<TopicImage>>,
        now: Timestamp,
    ) {
        let mut partitions = Vec::new();
        for topic in topics.values() {
            partitions.extend(self.of_topic(topic.id).unwrap_or_default().values().map(Arc::clone));
        }
        // A kept log needs its findings and its checkpoint entries.
        Box::pin(self.keep_unopened(image, topics)).await;
        self.remove(image, partitions, now).await;

        for topic in topics.values() {
            for index in topic.partitions.keys() {
                self.host.forget_findings(TopicIdPartition::new(topic.id, *index));
                let name = TopicPartition::new(Arc::clone(&topic.name), *index);
                if self.directories.forget_unopened(&name) {
                    self.note_removed(&name);
                }
            }
        }
    }

    /// Keeps the logs of deleted topics that could not be opened.
    async fn keep_unopened(self: &Arc<Self>, image: &MetadataImage, topics: &BTreeMap<Uuid, Arc<TopicImage>>) {
        if !strays::is_same_history(&self.image(), image, self.host.id, self.host.broker_epoch) {
            return;
        }

        let mut tasks = JoinSet::new();
        for topic in topics.values().filter(|topic| !self.creations.has_topic(topic.id)) {
            let Some(deleted) = image.deleted.get(topic.id).filter(|it| it.state == DeletedState::Kept) else {
                continue;
            };
            for index in topic.partitions.keys() {
                let name = TopicPartition::new(Arc::clone(&topic.name), *index);
                let Some(log_dir) = self.directories.with_unopened(&name) else { continue };
                // A repair may be replacing the log.
                if !self.leaving.lock().insert(name.clone()) {
                    continue;
                }
                let deleted = Arc::clone(deleted);
                tasks.spawn(Arc::clone(self).in_log_dir(log_dir, move |this| {
                    this.keep_closed(log_dir, &name, &deleted, false);
                    this.directories.sync(log_dir);
                    this.leaving.lock().remove(&name);
                }));
            }
        }
        join_unless_stuck(&mut tasks).await;
        tasks.detach_all();
    }

    /// Runs `work` on one of the threads that a log dir has for metadata changes.
    async fn in_log_dir(self: Arc<Self>, log_dir: usize, work: impl FnOnce(&Self) + Send + 'static) {
        let thread = self.threads[log_dir].permit().await;
        // Only a panic makes it fail.
        _ = env::spawn_blocking(thread, move || work(&self)).await;
    }

    /// Removes partitions and their logs.
    ///
    /// A log that may be newer than `image` is kept as `-stray`. So is the log of a mirrored topic that was deleted:
    /// only a recovery deletes such a topic, and its source may lack any of the records. The log of a reassigned
    /// partition is kept until another broker proves that it has the records. The log of any other deleted topic is
    /// kept for an undelete if the metadata says so. This call does not wait for its sync.
    pub(super) async fn remove(
        self: &Arc<Self>,
        image: &MetadataImage,
        partitions: Vec<Arc<Partition>>,
        now: Timestamp,
    ) {
        let reason_for = |partition: &Partition| match image.topics.by_id(partition.topic_id) {
            Some(_) => Reason::Moved,
            None => Reason::TopicDeleted,
        };
        let mut kept = Vec::new();
        for partition in &partitions {
            // The checkpoints list a kept log until its note has their offsets.
            if self.kept_since(image, partition.topic_id).is_some() {
                kept.push(Arc::clone(partition));
            } else {
                self.unlist(partition);
            }
            self.leaving.lock().insert(partition.topic_partition.clone());
            if reason_for(partition) == Reason::TopicDeleted { partition.delete() } else { partition.retire() }
        }

        let before = self.image();
        let is_same_history = strays::is_same_history(&before, image, self.host.id, self.host.broker_epoch);
        let remove = |partition: Arc<Partition>| {
            let reason = reason_for(&partition);
            let known = image.topics.partition_by_id(partition.topic_id, partition.topic_partition.partition);
            let is_ahead = known.is_some_and(|known| partition.reader().latest_epoch() > Some(known.leader_epoch));
            let is_kept = is_ahead || !is_same_history;
            let this = Arc::clone(self);
            let topic_id = partition.topic_id;
            let index = partition.topic_partition.partition;
            let deleted_ms = self.kept_since(image, topic_id);
            let is_sound = self.host.integrity.of(partition.id(), Integrity::may_give_log);

            // A broker that was stalled during the recovery knows only the next copy with this name.
            let successor = image.topics.by_name(&partition.topic_partition.topic);
            let is_recovered = reason == Reason::TopicDeleted
                && (is_mirrored(&before, topic_id, index)
                    || successor.is_some_and(|topic| is_mirrored(image, topic.id, index)));
            let MirroredPartition { own_from, shared_crc, .. } = before.mirrors.partition(topic_id, index);

            let former = before.topics.partition_by_id(topic_id, index);
            // The high watermark of a log that an election has passed over does not show how much of it was acknowledged.
            let is_passed_over = former.is_some_and(|it| it.integrity.passed_over.contains(&self.host.id));
            let committed_end =
                if is_passed_over { partition.reader().log_end_offset() } else { partition.high_watermark() };
            let is_newcomer = former.is_some_and(|it| it.is_newcomer(self.host.id));
            let added_in = if is_newcomer { partition.repair_state.added_in() } else { None };
            // A joined broker cannot compare logs.
            let has_records = !image.is_joined() && partition.reader().log_start_offset() < committed_end;
            let successor = known
                .filter(|after| has_records && milena_integrity::needs_check(added_in, after))
                .map(|after| former.map_or(-1, |former| reassigned_logs::successor(former, after, self.host.id)));

            async move {
                let remove_log = |log: &mut Log| {
                    if is_kept || (is_recovered && log.log_start_offset() < log.log_end_offset()) {
                        // This log may have lost records that the source has copied, and may have others in their place.
                        let is_shared = |offset: &Offset| {
                            shared_crc.is_some() && partition.reader().crc_before(*offset) == shared_crc
                        };
                        this.keep_log(&partition, log, own_from.filter(is_shared), now);
                    } else if let Some(successor) = successor {
                        if !this.await_proof(&partition, log, (successor, committed_end), reason) {
                            this.keep_log(&partition, log, None, now);
                        }
                    } else if !deleted_ms.is_some_and(|since| this.keep_open(&partition, log, since, is_sound)) {
                        this.delete_log(&partition, log, reason);
                    }
                };
                partition.with_log(remove_log).await;
                this.leaving.lock().remove(&partition.topic_partition);
            }
        };
        self.unless_stuck(partitions, remove).await;

        // One sync covers all renames in a log dir.
        let mut syncs = JoinSet::new();
        let log_dirs: BTreeSet<usize> = kept.iter().map(|partition| partition.log_dir()).collect();
        for log_dir in log_dirs.into_iter().filter(|it| !self.directories.get(*it).health.progress.hangs()) {
            syncs.spawn(Arc::clone(self).in_log_dir(log_dir, move |this| this.directories.sync(log_dir)));
        }
        for partition in &kept {
            self.unlist(partition);
        }
        join_unless_stuck(&mut syncs).await;
        syncs.detach_all();
    }

    /// Takes a partition out of all later checkpoints.
    fn unlist(&self, partition: &Partition) {
        partition.is_removed.store(true, Ordering::Release);
        self.note_removed(&partition.topic_partition);
    }

    /// Records a removed name for all log dirs, because two log dirs list it after a move. Call it when no new
    /// checkpoint can list the partition.
    pub(super) fn note_removed(&self, name: &TopicPartition) {
        self.removed.iter().for_each(|removed| removed.add(name));
    }

    fn keep_log(&self, partition: &Partition, log: &mut Log, own_from: Option<Offset>, now: Timestamp) {
        if let Err(error) = log.close(now) {
            tracing::error!(
                target: "kafka.log.LogManager",
                "cannot close {}: {error}. Check the disk",
                partition.topic_partition
            );
        }
        self.directories.quarantine(partition.log_dir(), &partition.topic_partition, own_from);
        self.directories.decrement_partitions(partition.log_dir());
    }

    fn delete_log(&self, partition: &Partition, log: &mut Log, reason: Reason) {
        match log.delete(Uuid::from_u128(rand::random()), reason) {
            Ok(deletion) => {
                self.directories.decrement_partitions(partition.log_dir());
                self.schedule_deletion(partition.log_dir(), deletion);
            }
            Err(error) => tracing::error!(
                target: "kafka.log.LogManager",
                "cannot delete the directory of {}: {error}. Check the owner of the files, and restart the broker",
                partition.topic_partition
            ),
        }
    }
}

/// Whether a mirror copies the partition. The log of an unfinished restore has no records that its backup lacks.
fn is_mirrored(image: &MetadataImage, topic_id: Uuid, index: i32) -> bool {
    image.mirrors.refuses_writes(topic_id, index).is_some() && !image.mirrors.is_restoring(topic_id)
}
