//! Replicas that the start found without their records, and the reports of logs that the controller needs for an election.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_metadata::log_report::{LogReport, LogTail, Loss, Trust};
use milena_metadata::{PartitionRegistration, TopicImage, UNASSIGNED_DIRECTORY};
use milena_partition_core::log_tail;
use milena_protocol::TopicPartition;
use parking_lot::Mutex;
use uuid::Uuid;

use super::missing::Others;
use super::unreported::Scope;
use super::{Partition, Replicas};

/// The replicas whose logs were missing or too short or are in doubt, until they are in sync again. By topic id and index.
///
/// A replica has `None` if its records may still lie under another name: it reports nothing.
#[derive(Debug, Default)]
pub(super) struct Losses {
    replicas: Mutex<BTreeMap<(Uuid, i32), Option<Loss>>>,
    /// The log dirs that have a note of them.
    noted_in: Mutex<Vec<usize>>,
}

impl Losses {
    pub(super) fn add(&self, topic_id: Uuid, index: i32, loss: Option<Loss>) {
        self.replicas.lock().insert((topic_id, index), loss);
    }

    fn remove(&self, topic_id: Uuid, index: i32) {
        self.replicas.lock().remove(&(topic_id, index));
    }

    pub(super) fn contains(&self, topic_id: Uuid, index: i32) -> bool {
        self.replicas.lock().contains_key(&(topic_id, index))
    }

    /// These log dirs have a note until no loss is left.
    pub(super) fn await_none(&self, log_dirs: Vec<usize>) {
        *self.noted_in.lock() = log_dirs;
    }

    /// The log dirs whose note can go now.
    pub(super) fn take_cleared(&self) -> Vec<usize> {
        if self.replicas.lock().is_empty() { std::mem::take(&mut *self.noted_in.lock()) } else { Vec::new() }
    }

    fn get(&self, topic_id: Uuid, index: i32) -> Option<Loss> {
        self.replicas.lock().get(&(topic_id, index)).copied().flatten()
    }
}

impl Replicas {
    /// Reports a loss for every shared log, after the metadata was replaced. The last leader that it names may have missed later
    /// records, so the election must not measure the other logs by that one's. Returns whether the next start will know these logs, too.
    pub fn doubt_all_logs(&self) -> bool {
        for partition in self.all() {
            if self.registration(&partition).is_some_and(|registration| registration.replicas.len() > 1) {
                self.losses.add(partition.topic_id, partition.topic_partition.partition, Some(Loss::Metadata));
            }
        }
        self.doubt_older_logs(&self.all())
    }

    /// A replica is in sync, or has left this broker.
    pub(super) fn end_loss(&self, topic_id: Uuid, index: i32) {
        self.losses.remove(topic_id, index);
        self.older_logs.remove((topic_id, index));
    }

    /// Whether a replica whose log is missing gets an empty one now: it copies from others, or the controller has elected it
    /// in spite of its loss.
    pub(super) fn may_replace_log(&self, topic: &TopicImage, index: i32, partition: &PartitionRegistration) -> bool {
        let id = self.host.id;
        // `retry_for_room` creates those that wait for room.
        if !self.losses.contains(topic.id, index) || self.waiting_for_room.lock().contains_key(&(topic.id, index)) {
            return false;
        }

        let is_elected = partition.leader == id && partition.directory(id) == Some(UNASSIGNED_DIRECTORY);
        if is_elected {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "{}-{index} begins with an empty log: no running replica has its records", topic.name
            );
        }
        is_elected || Others::of(partition, id) == Others::InSync
    }

    /// The partitions without a leader whose replica on this broker was in a log dir that is missing.
    pub fn partitions_that_miss_a_log_dir(&self) -> Vec<TopicPartition> {
        let (image, losses) = (self.image(), self.losses.replicas.lock().clone());
        let missing = losses.into_iter().filter(|(_, loss)| *loss == Some(Loss::LogDir));
        let waiting = missing.filter_map(|((topic_id, index), _)| {
            let topic = image.topics.by_id(topic_id)?;
            let has_leader = topic.partitions.get(&index)?.has_leader();
            (!has_leader).then(|| TopicPartition { topic: Arc::clone(&topic.name), partition: index })
        });
        waiting.collect()
    }

    /// The reports about partitions without a leader, and about replicas that have lost records while an election still counts on them.
    pub(crate) fn log_reports(&self, scope: &Scope) -> Vec<LogReport> {
        let image = self.image();
        let mut reports = Vec::new();
        for topic in scope.topics(&image) {
            let partitions = topic.partitions.iter();
            reports.extend(partitions.filter_map(|(index, partition)| self.log_report(topic.id, *index, partition)));
        }
        reports
    }

    fn log_report(&self, topic_id: Uuid, index: i32, registration: &PartitionRegistration) -> Option<LogReport> {
        let id = self.host.id;
        let is_wanted = if registration.has_leader() {
            registration.counts_on(id) && !registration.isr.contains(&id) && self.losses.get(topic_id, index).is_some()
        } else {
            registration.replicas.contains(&id)
        };
        if !is_wanted {
            return None;
        }

        let (loss, leader_epoch) = (self.losses.get(topic_id, index), registration.leader_epoch);
        let (tail, trust) = match self.topics.load().get(&topic_id).and_then(|partitions| partitions.get(&index)) {
            // The only replica is elected without a report.
            Some(_) if registration.replicas.len() == 1 => return None,
            // A log that cannot be read may still have the most records.
            Some(partition) if partition.is_offline() || partition.is_retired() => return None,
            Some(partition) if partition.published().leader_epoch != leader_epoch => return None,
            Some(partition) => {
                (log_tail(partition.reader()).with_high_watermark(partition.high_watermark()), self.trust(partition))
            }
            None if loss.is_some() => (LogTail::default(), Trust::Doubtful),
            None => return None,
        };
        Some(LogReport { topic_id, partition_id: index, leader_epoch, loss, tail, trust })
    }

    fn trust(&self, partition: &Partition) -> Trust {
        let key = (partition.topic_id, partition.topic_partition.partition);
        let is_stale = self.is_doubted(key, partition.log_dir()) || self.older_logs.contains(key);
        if is_stale || self.host.damage.get(key).is_some() || partition.reader().lost_from().is_some() {
            Trust::Doubtful
        } else if partition.is_marked_synced() {
            Trust::Synced
        } else {
            Trust::Intact
        }
    }
}
