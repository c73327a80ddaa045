//! Removes the partitions that the metadata no longer assigns to this broker, and their logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metadata::mirror::MirroredPartition;
use milena_protocol::{Offset, Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::{Log, Reason};
use uuid::Uuid;

use super::Replicas;
use super::loading::strays;
use super::partition::Partition;
use super::repair::reassigned_logs;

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
            for index in topic.partitions.keys() {
                self.host.forget_findings(TopicIdPartition::new(topic.id, *index));
                let name = TopicPartition::new(Arc::clone(&topic.name), *index);
                if self.directories.forget_unopened(&name) {
                    self.note_removed(&name);
                }
            }
            partitions.extend(self.of_topic(topic.id).unwrap_or_default().values().map(Arc::clone));
        }
        self.remove(image, partitions, now).await;
    }

    /// Removes partitions and their logs.
    ///
    /// A log that may be newer than `image` is kept as `-stray`. So is the log of a mirrored topic that was deleted:
    /// only a recovery deletes such a topic, and its source may lack any of the records. The log of a reassigned
    /// partition is kept until another broker proves that it has the records.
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
        for partition in &partitions {
            partition.is_removed.store(true, Ordering::Release);
            self.note_removed(&partition.topic_partition);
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
                    } else {
                        this.delete_log(&partition, log, reason);
                    }
                };
                partition.with_log(remove_log).await;
                this.leaving.lock().remove(&partition.topic_partition);
            }
        };
        self.unless_stuck(partitions, remove).await;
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
