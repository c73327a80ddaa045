//! Builds this broker's reports for the controller: the logs of its replicas for an election, and whether they are
//! complete.

use std::sync::Arc;

use milena_integrity::{Integrity, Stale};
use milena_metadata::integrity::IntegrityReport;
use milena_metadata::log_report::{LogReport, LogTail, Loss, Trust};
use milena_metadata::{MetadataImage, PartitionRegistration, TopicImage, UNASSIGNED_DIRECTORY};
use milena_partition_core::log_tail;
use milena_protocol::{TopicIdPartition, TopicPartition};
use uuid::Uuid;

use crate::replica::loading::missing_logs::Others;
use crate::replica::pending_reports::Scope;
use crate::replica::{Partition, Replicas};

impl Replicas {
    /// Marks every log that has other replicas as stale, after the metadata was replaced. The last leader in that
    /// metadata may have missed later records, so the election must not use its log as the reference. Returns whether
    /// the marks were stored for the next startup.
    pub fn doubt_all_logs(&self) -> bool {
        for partition in self.all() {
            // A returned disk keeps its mark: an election does not trust that log either, and a truncation must still
            // quarantine its records.
            let has_returned = self.host.integrity.of(partition.id(), Integrity::has_outdated_high_watermark);
            if !has_returned && self.registration(&partition).is_some_and(|it| it.replicas.len() > 1) {
                self.host.set_stale(partition.id(), Some(Stale::OlderMetadata));
            }
        }
        self.store_integrity()
    }

    /// Whether a replica whose log is missing gets an empty one now: it can copy from other replicas, or the controller
    /// has elected it in spite of its loss.
    pub(in crate::replica) fn may_replace_log(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: i32,
        partition: &PartitionRegistration,
    ) -> bool {
        let id = self.host.id;
        // `retry_when_space_is_free` creates the logs that wait for disk space.
        if !self.host.integrity.of(TopicIdPartition::new(topic.id, index), Integrity::has_no_log)
            || self.pending_logs.lock().contains_key(&TopicIdPartition::new(topic.id, index))
        {
            return false;
        }

        // Kafka's controller does not know of the loss, so an election by it does not mean that the loss is accepted.
        let is_elected = if image.is_joined() {
            self.accepts_losses(image) && !partition.has_leader()
        } else {
            partition.leader == id && partition.directory(id) == Some(UNASSIGNED_DIRECTORY)
        };
        if is_elected {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "{}-{index} starts with an empty log: no running replica has its records. Its earlier records are lost \
                 unless an offline replica or a backup has them (see docs/recovery.md)", topic.name
            );
        }
        is_elected || Others::of(partition, id) == Others::InSync
    }

    /// The partitions without a leader whose replica on this broker was in a log dir that is missing.
    pub fn partitions_that_miss_a_log_dir(&self) -> Vec<TopicPartition> {
        let (image, findings) = (self.image(), self.host.integrity.all());
        let missing = findings.into_iter().filter(|(_, it)| it.integrity.loss() == Some(Loss::LogDir));
        let waiting = missing.filter_map(|(TopicIdPartition { topic_id, partition: index }, _)| {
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
        let (id, loss) =
            (self.host.id, self.host.integrity.of(TopicIdPartition::new(topic_id, index), Integrity::loss));
        let is_wanted = if registration.has_leader() {
            registration.counts_on(id) && !registration.isr.contains(&id) && loss.is_some()
        } else {
            registration.replicas.contains(&id)
        };
        if !is_wanted {
            return None;
        }

        let leader_epoch = registration.leader_epoch;
        let (tail, trust) = match self.topics.load().get(&topic_id).and_then(|partitions| partitions.get(&index)) {
            // The only replica is elected without a report.
            Some(_) if registration.replicas.len() == 1 => return None,
            // A log that cannot be read may still have the most records.
            Some(partition) if partition.is_offline() || partition.is_retired() => return None,
            Some(partition) if partition.published().leader_epoch != leader_epoch => return None,
            Some(partition) => (
                log_tail(partition.reader()).with_high_watermark(partition.high_watermark()),
                self.trust(partition, registration),
            ),
            None if loss.is_some() => (LogTail::default(), Trust::Doubtful),
            None => return None,
        };
        Some(LogReport { topic_id, partition_id: index, leader_epoch, loss, tail, trust })
    }

    fn trust(&self, partition: &Partition, registration: &PartitionRegistration) -> Trust {
        let trust = self.host.integrity.of(partition.id(), |it| it.trust(partition.is_marked_synced()));
        if registration.is_newcomer(self.host.id) { Trust::Doubtful } else { trust }
    }

    /// The reports about replicas whose integrity the metadata does not show yet. Kafka's controller takes none.
    pub(crate) fn integrity_reports(&self, scope: &Scope) -> Vec<IntegrityReport> {
        let (image, id, mut reports) = (self.image(), self.host.id, Vec::new());
        if image.is_joined() {
            return reports;
        }

        for topic in scope.topics(&image) {
            for (index, registration) in topic.partitions.iter().filter(|(_, it)| it.replicas.contains(&id)) {
                let topic_id_partition = TopicIdPartition::new(topic.id, *index);
                let known = &registration.integrity;
                let (is_complete, lost) =
                    self.host.integrity.of(topic_id_partition, |it| (it.is_complete(), it.given_up.clone()));
                if known.incomplete.contains(&id) == is_complete || !known.has_recorded(&lost) {
                    reports.push(IntegrityReport { topic_id: topic.id, partition_id: *index, is_complete, lost });
                } else if !lost.is_empty() {
                    self.host.change_findings(topic_id_partition, |it| it.integrity.given_up = 0..0);
                }
            }
        }
        reports
    }
}
