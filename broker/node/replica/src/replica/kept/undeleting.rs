//! Opens a kept log as the first leader's log of an undeleted topic.
//!
//! A crash before the rename leaves a kept log, and a crash after it an ordinary log that no checkpoint lists. So until the
//! partition takes writes, every opening recovers the whole log, with the offsets from the metadata. The leader writes its
//! checkpoints before the partition opens.

use milena_metadata::deleted::Source;
use milena_metadata::{MetadataImage, TopicImage};
use milena_protocol::TopicIdPartition;
use milena_storage::StorageError;
use milena_storage::log_dir::LoadLog;
use uuid::Uuid;

use super::TARGET;
use crate::replica::log_dirs::OpenedLog;
use crate::replica::{Opening, Replicas};

/// Where the log of a replica comes from, if it has none yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Origin {
    /// It is no source of an undelete.
    Empty,
    /// The kept log in this log dir.
    Kept(usize),
    /// The kept log is gone, and no empty log may take its place.
    Missing,
}

impl Replicas {
    /// The deleted topic's id and the source, if an undelete takes this partition from this broker and has not opened it.
    fn source<'a>(&self, image: &'a MetadataImage, topic_id: Uuid, index: i32) -> Option<(Uuid, &'a Source)> {
        let source = image.undelete_source(topic_id, index).filter(|source| source.broker_id == self.host.id)?;
        image.mirrors.refuses_writes(topic_id, index)?;
        Some((image.undeleting(topic_id)?.id, source))
    }

    pub(in crate::replica) fn is_source(&self, image: &MetadataImage, topic_id: Uuid, index: i32) -> bool {
        self.source(image, topic_id, index).is_some()
    }

    fn log_dir_of_source(&self, deleted_id: Uuid, partition_id: TopicIdPartition) -> Option<usize> {
        let renamed = self.kept.renamed.lock().get(&partition_id).copied();
        renamed.or_else(|| self.kept.logs.log_dir_of(deleted_id, partition_id.partition))
    }

    /// Logs an error for [`Origin::Missing`].
    pub(in crate::replica) fn origin(&self, image: &MetadataImage, topic: &TopicImage, index: i32) -> Origin {
        let Some((deleted_id, _)) = self.source(image, topic.id, index) else { return Origin::Empty };
        if let Some(log_dir) = self.log_dir_of_source(deleted_id, TopicIdPartition::new(topic.id, index)) {
            return Origin::Kept(log_dir);
        }
        if self.has_other_leader(topic, index) {
            return Origin::Empty;
        }
        tracing::error!(
            target: TARGET,
            "{}-{index} stays offline: the kept log for its undelete is not on this broker. If a log dir is missing, \
             restore it and restart the broker. Otherwise delete the unfinished topic, and repeat the undelete with the \
             same --topic-id",
            topic.name
        );
        Origin::Missing
    }

    /// Another broker leads only after it has copied the source.
    fn has_other_leader(&self, topic: &TopicImage, index: i32) -> bool {
        topic.partitions.get(&index).is_some_and(|it| it.has_leader() && it.leader != self.host.id)
    }

    /// Opens the source of an undelete, and renames the kept log first if necessary. Returns `None` for any other log.
    pub(in crate::replica) fn open_source(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        (log_dir, opening): (usize, Opening),
        load: &LoadLog,
    ) -> Result<Option<OpenedLog>, StorageError> {
        let (name, index) = (&load.topic_partition, load.topic_partition.partition);
        let Some((deleted_id, source)) = self.source(image, topic.id, index) else { return Ok(None) };
        let partition_id = TopicIdPartition::new(topic.id, index);

        if opening == Opening::New && !self.kept.renamed.lock().contains_key(&partition_id) {
            let is_here = self.kept.logs.log_dir_of(deleted_id, index) == Some(log_dir);
            if !is_here && self.has_other_leader(topic, index) {
                return Ok(None);
            }
            let (disk, to) = self.directories.make_way(log_dir, name, image)?;
            self.kept.logs.undelete(&*disk, (deleted_id, index), topic.id, &to)?;
            self.kept.renamed.lock().insert(partition_id, log_dir);
        }

        let opened = self.directories.open_undeleted(log_dir, load.clone(), source)?;
        self.kept.renamed.lock().remove(&partition_id);
        Ok(Some(opened))
    }
}
