//! Syncs and removes the kept logs, and finds the deleted topics whose files are gone. `maintenance::kept` calls it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use milena_metadata::deleted::{DeletedState, DeletedTopic};
use milena_protocol::Timestamp;
use milena_storage::kept::{self, KeptLog};
use milena_storage::log_dir::PartitionDirKind;
use uuid::Uuid;

use super::{TARGET, listed};
use crate::replica::Replicas;

/// Maximum logs that one step syncs or removes by age, so that the checks of the disk's space go on.
const LOGS_PER_STEP_MAX: usize = 100;

impl Replicas {
    /// Whether the metadata lists a deleted topic, or a log is kept.
    pub(crate) fn has_deleted_topics(&self) -> bool {
        !self.kept.logs.is_empty() || !self.image().deleted.is_empty()
    }

    /// One step for a log dir. `now` is the time that deletions by age go by. Returns whether work is left. Blocks on disk
    /// I/O.
    pub(crate) fn maintain_kept(&self, log_dir: usize, now: Timestamp) -> bool {
        if self.directories.get(log_dir).health.is_offline() {
            self.kept.logs.give_up(log_dir);
            return false;
        }

        // The image is read second, so it is not older than any of these logs.
        let topics = self.kept.logs.in_log_dir(log_dir);
        let image = self.host.newest_image();
        let retention_ms = self.settings.delete_topic_retention_ms(&image);
        let mut unwanted = Vec::new();
        for (topic_id, partitions) in topics {
            let keys = partitions.into_iter().map(|partition| (topic_id, partition));
            let Some(topic) = listed(&image, topic_id) else {
                self.quarantine_unlisted(log_dir, topic_id);
                continue;
            };
            self.kept.logs.set_needed(topic_id, topic.undelete.is_some());
            let may_expire = topic.undelete.is_none() && !image.is_retention_paused();
            let is_expired = may_expire && topic.deleted_ms.saturating_add(retention_ms) <= now;
            if is_expired || topic.state != DeletedState::Kept {
                unwanted.extend(keys);
            }
        }
        unwanted.iter().take(LOGS_PER_STEP_MAX).for_each(|key| self.kept.logs.remove(*key));
        self.purge(log_dir);
        if unwanted.len() > LOGS_PER_STEP_MAX {
            return true;
        }

        let has_space = self.kept.logs.keep_space_free(self.directories.path(log_dir));
        self.kept.lacks_space[log_dir].store(!has_space, Ordering::Relaxed);
        (0..LOGS_PER_STEP_MAX).all(|_| self.sync_next_kept(log_dir))
    }

    /// Syncs one kept log. Returns false if none needs that.
    pub(in crate::replica) fn sync_next_kept(&self, log_dir: usize) -> bool {
        let is_online = !self.directories.get(log_dir).health.is_offline();
        is_online
            && self.kept.logs.sync_next(log_dir).unwrap_or_else(|error| {
                tracing::warn!(
                    target: TARGET,
                    "The kept log of a deleted topic may lack its newest records: {error}. Check the disk"
                );
                if error.is_device_failure() {
                    self.directories.fail(log_dir, &error);
                }
                true
            })
    }

    /// The metadata may have been replaced by an older one, so these logs may be the last copies.
    fn quarantine_unlisted(&self, log_dir: usize, topic_id: Uuid) {
        let directories = self.directories.partitions(log_dir).into_iter();
        for directory in directories.filter(|it| it.kind == PartitionDirKind::Deleted && it.unique == Some(topic_id)) {
            let name = &directory.topic_partition;
            // After a failure the directory stays as it is, and the next startup tries again.
            let rename = |_: &KeptLog| {
                self.quarantine_kept(log_dir, &directory.path, name);
                Ok::<(), ()>(())
            };
            self.kept.logs.hand_over((topic_id, name.partition), rename);
        }
    }

    /// Removes the quarantined directories of the topics that are newly purged.
    fn purge(&self, log_dir: usize) {
        let image = self.image();
        let purged = image.deleted.iter().filter(|it| it.state == DeletedState::Purged && !self.is_leaving(it));
        let purged: BTreeSet<Uuid> = purged.map(|topic| topic.id).collect();
        let mut done = self.kept.purged[log_dir].lock().clone();
        done.retain(|topic_id, _| purged.contains(topic_id));
        let new: BTreeSet<Uuid> = purged.into_iter().filter(|topic_id| !done.contains_key(topic_id)).collect();

        let mut is_removed = true;
        let paths = if new.is_empty() { Vec::new() } else { self.other_directories(log_dir, &new) };
        for path in paths {
            if let Err(error) = kept::purge(&**self.kept.logs.disk(), &path) {
                is_removed = false;
                tracing::error!(
                    target: TARGET,
                    "Cannot purge a deleted topic: {error}. Check the disk and the owner of the files, and restart the \
                     broker"
                );
            }
            self.directories.get(log_dir).note_quarantined();
        }
        done.extend(new.into_iter().map(|topic_id| (topic_id, is_removed)));
        *self.kept.purged[log_dir].lock() = done;
    }

    /// The deleted topics that list this broker as a holder, although it has none of their files. Each has `true` if it
    /// is purged.
    pub(crate) fn released_topics(&self) -> Vec<(Uuid, bool)> {
        // An offline log dir may have any topic's files.
        if self.directories.any_offline() {
            return Vec::new();
        }

        let is_purged = |topic: &DeletedTopic| topic.state == DeletedState::Purged;
        let is_gone = |topic: &DeletedTopic| {
            !self.is_leaving(topic)
                && !self.kept.logs.has_files_of(topic.id)
                && (!is_purged(topic) || self.kept.purged.iter().all(|done| done.lock().get(&topic.id) == Some(&true)))
        };
        let image = self.image();
        let held = image.deleted.iter().filter(|topic| topic.holders.contains(&self.host.id));
        // The registry is the cheaper test. `is_gone` reads it again, because a log is registered before its name is free.
        let released = held.filter(|topic| !self.kept.logs.has_files_of(topic.id) && is_gone(topic));
        released.map(|topic| (topic.id, is_purged(topic))).collect()
    }
}
