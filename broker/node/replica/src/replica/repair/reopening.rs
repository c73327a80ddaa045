//! Gives repairs access to logs that are offline or could not be opened, and brings repaired logs back online.
//!
//! A *refused* log is one that was too corrupt to be opened.

use std::path::PathBuf;
use std::sync::Arc;

use milena_metadata::MetadataImage;
use milena_protocol::{Offset, TopicIdPartition, TopicPartition};
use milena_storage::{LogConfig, LogReader, OpenLog, Rebuild, StorageError};
use uuid::Uuid;

use crate::replica::Replicas;
use crate::replica::partition::{Partition, mirror_phase};

/// No log of this name is created until this is dropped.
pub(crate) struct Reserved<'a>(&'a Replicas, pub(crate) TopicPartition);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.leaving.lock().remove(&self.1);
    }
}

impl Replicas {
    /// A hosted partition, including one that is offline while its log dir works.
    pub(crate) fn hosted(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
    ) -> Option<Arc<Partition>> {
        let partition = self.of_topic(topic_id)?.get(&index).cloned();
        partition.filter(|it| !it.is_retired() && (!it.is_offline() || it.has_failed_alone()))
    }

    /// Whether `cleanup.policy` of a topic has `compact`.
    pub(crate) fn is_compacted(&self, image: &MetadataImage, topic_id: Uuid) -> bool {
        image
            .topics
            .by_id(topic_id)
            .is_some_and(|topic| self.settings.log_config(image, &topic.name).cleanup_policy.compact)
    }

    /// Opens a refused log for reading. Also returns its recovery point.
    pub(crate) fn read_refused(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
        log_dir: usize,
    ) -> Result<(LogReader, Offset), String> {
        let image = self.image();
        let topic = image.topics.by_id(topic_id).ok_or("its topic was deleted")?;
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
        let is_compacted = self.is_compacted(&image, topic_id);
        let stop_offset = mirror_phase(&image, topic_id, index).stop_offset();
        let reader = self.directories.read_refused(log_dir, &name, is_compacted, stop_offset)?;
        Ok((reader, self.directories.recovery_point(log_dir, &name)))
    }

    /// Reserves the directory of a refused log, so that a new topic of the same name cannot use it. `None` if the
    /// directory is in use, or if this broker no longer has that replica.
    pub(crate) fn reserve(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
    ) -> Option<(Reserved<'_>, Arc<LogConfig>)> {
        let name = Arc::clone(&self.image().topics.by_id(topic_id)?.name);
        let name = TopicPartition { topic: name, partition: index };
        let is_free = self.leaving.lock().insert(name.clone());
        if !is_free {
            return None;
        }
        let reserved = Reserved(self, name);

        let image = self.host.newest_image();
        let config = self.settings.log_config(&image, &reserved.1.topic);
        let is_assigned = image.topics.partition_by_id(topic_id, index)?.replicas.contains(&self.host.id);
        is_assigned.then_some((reserved, config))
    }

    /// How to open a copy of a replica's log in this log dir.
    pub(crate) fn to_rebuild(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
        log_dir: usize,
    ) -> Option<OpenLog> {
        let image = self.image();
        let topic = image.topics.by_id(topic_id)?;
        let config = self.settings.log_config(&image, &topic.name);
        self.directories.to_open(log_dir, self.to_load(&image, topic, index, &config, self.host.now()))
    }

    /// Replaces a refused log by a copy. Returns the path of the old log. Blocks for the disk.
    pub(crate) fn replace_refused(
        &self,
        (name, log_dir): (&TopicPartition, usize),
        copy: Rebuild,
        high_watermark: Offset,
        reason: &str,
    ) -> Result<PathBuf, StorageError> {
        self.directories.prepare_rebuild(log_dir, name, &copy.reader(), high_watermark);
        if !self.directories.write_checkpoints(log_dir, &self.all()) {
            return Err(StorageError::Offline);
        }
        Ok(copy.replace_closed(reason)?)
    }

    /// Whether fewer replicas of a partition are in sync than its `min.insync.replicas`.
    pub(crate) fn is_below_min_in_sync(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
    ) -> bool {
        let image = self.image();
        let found = image.topics.by_id(topic_id).and_then(|topic| Some((topic, topic.partitions.get(&index)?)));
        found.is_some_and(|(topic, it)| (it.isr.len() as i32) < self.settings.min_in_sync(&image, &topic.name))
    }

    /// Schedules a refused log to be opened again, in order with the changes of the metadata.
    pub(crate) fn reopen(&self, partition_id: TopicIdPartition, log_dir: usize) {
        self.pending_logs.lock().insert(partition_id, Some(log_dir));
        self.log_repaired.notify_one();
    }

    /// See [`Partition::revive`].
    pub(crate) async fn revive(&self, partition: &Partition) -> bool {
        partition.revive(|image| self.replication(image, &partition.topic_partition.topic, &partition.config())).await
    }
}
