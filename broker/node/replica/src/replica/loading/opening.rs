//! Opens or creates the log of one partition, and all logs at startup. `creation` decides which logs a running broker
//! opens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::HashMap;
use milena_integrity::{Integrity, Removed, Stale};
use milena_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use milena_protocol::{Offset, Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::log_dir::LoadLog;
use milena_storage::{Log, LogConfig, StorageError};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::replica::parallel::{in_parallel, on_separate_threads};
use crate::replica::partition::{Partition, in_phase, mirror_phase};
use crate::replica::{Opening, Replicas, StartupLog, case_folded, lead_or_follow};

impl Replicas {
    /// Opens all logs at startup.
    pub(in crate::replica) fn load(&self, now: Timestamp) {
        let image = self.image();
        self.directories.begin();

        let returned = self.restore_integrity();
        let found = self.find_logs(&image);
        self.mark_returned_logs_stale(&image, &found, &returned);
        let work = self.assign_log_dirs(&image, &found);
        let outdated = self.with_outdated_checkpoints(&work);

        let opened = self.open_in_parallel(&image, work, now);
        in_parallel(&opened, |partition| {
            let registration = image.topics.partition_by_id(partition.topic_id, partition.topic_partition.partition);
            if let Some(registration) = registration {
                lead_or_follow(partition, registration, &image);
            }
        });
        self.host.following.wake();

        let mut topics: HashMap<Uuid, BTreeMap<i32, Arc<Partition>>> = HashMap::new();
        for partition in opened {
            topics.entry(partition.topic_id).or_default().insert(partition.topic_partition.partition, partition);
        }
        self.topics.store(Arc::new(topics.into_iter().map(|(id, partitions)| (id, Arc::new(partitions))).collect()));

        self.store_integrity();
        for log_dir in outdated {
            self.removed[log_dir].purge(|| self.directories.write_checkpoints(log_dir, &self.all()));
        }
        self.directories.list_copied_logs(&self.all());
        self.directories.lower_high_watermarks(&self.all());
        self.resume_moves(found.moving);
    }

    /// Opens or creates the logs of each log dir on that log dir's recovery threads. Returns the partitions that are open.
    fn open_in_parallel(
        &self,
        image: &MetadataImage,
        mut work: BTreeMap<usize, Vec<StartupLog>>,
        now: Timestamp,
    ) -> Vec<Arc<Partition>> {
        let configs: BTreeMap<Uuid, Arc<LogConfig>> =
            image.topics.iter().map(|topic| (topic.id, self.settings.log_config(image, &topic.name))).collect();

        let opened = Mutex::new(Vec::new());
        let open = |log_dir: usize, part: &[StartupLog]| {
            for (topic, index, opening) in part {
                let config = configs.get(&topic.id).map_or_else(Arc::default, Arc::clone);
                let found = self.open_or_wait(image, topic, *index, (log_dir, *opening), &config, now);
                opened.lock().extend(found);
            }
        };

        let case_conflicts: Vec<_> =
            work.iter_mut().map(|(log_dir, all)| (*log_dir, take_case_conflicts(all))).collect();
        let parts = work.iter().flat_map(|(log_dir, partitions)| {
            let threads = self.directories.recovery_threads().min(partitions.len()).max(1);
            partitions.chunks(partitions.len().div_ceil(threads)).map(move |part| (*log_dir, part))
        });
        on_separate_threads(parts.map(|(log_dir, part)| -> Box<dyn FnOnce() + Send> {
            Box::new({
                let open = &open;
                move || open(log_dir, part)
            })
        }));

        for (log_dir, partitions) in case_conflicts {
            open(log_dir, &partitions);
        }
        opened.into_inner()
    }

    /// Opens or creates a log in this log dir; `None` if that cannot be done now.
    pub(in crate::replica) fn open_or_wait(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: i32,
        (log_dir, opening): (usize, Opening),
        config: &Arc<LogConfig>,
        now: Timestamp,
    ) -> Option<Arc<Partition>> {
        match self.open_partition(image, topic, index, (log_dir, opening), config, now) {
            Ok(partition) => Some(partition),
            Err(error) => {
                if self.on_failure(topic, index, &error) {
                    let existing_log_dir = (opening == Opening::Existing).then_some(log_dir);
                    self.pending_logs.lock().insert(TopicIdPartition::new(topic.id, index), existing_log_dir);
                } else if let (StorageError::Corrupt(corruption), Opening::Existing) = (&error, opening) {
                    self.pending_logs.lock().remove(&TopicIdPartition::new(topic.id, index));
                    self.host.on_corrupt_open(TopicIdPartition::new(topic.id, index), log_dir, corruption);
                }
                None
            }
        }
    }

    /// Logs why a log could not be opened or created. Returns whether the cause is a full disk.
    pub(in crate::replica) fn on_failure(&self, topic: &TopicImage, index: i32, error: &StorageError) -> bool {
        let name = &topic.name;
        if let StorageError::Disk(error) = error {
            self.open_errors.lock().insert(TopicIdPartition::new(topic.id, index), error.to_string());
        }
        match error {
            StorageError::Disk(error) if error.is_full() => {
                // The log is retried every second, so report only the first failure.
                if !self.pending_logs.lock().contains_key(&TopicIdPartition::new(topic.id, index)) {
                    tracing::error!(
                        target: "kafka.log.LogManager",
                        "{name}-{index} is offline until disk space is freed: {error}. The broker retries every second"
                    );
                }
                true
            }
            error => {
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "{name}-{index} stays offline: {error}. Fix the cause, and restart the broker (see \
                     docs/recovery.md)"
                );
                false
            }
        }
    }

    /// The replicas that are offline because a disk error has kept their logs from opening, each with that error.
    pub fn unopened(&self) -> Vec<(TopicPartition, String)> {
        let image = self.image();
        let mut unopened = Vec::new();
        self.open_errors.lock().retain(|&TopicIdPartition { topic_id, partition: index }, error| {
            let is_open = self.of_topic(topic_id).is_some_and(|partitions| partitions.contains_key(&index));
            let Some(topic) = image.topics.by_id(topic_id) else { return false };
            let is_missing =
                !is_open && topic.partitions.get(&index).is_some_and(|it| it.replicas.contains(&self.host.id));
            if is_missing {
                unopened.push((TopicPartition::new(Arc::clone(&topic.name), index), error.clone()));
            }
            is_missing
        });
        unopened
    }

    pub(in crate::replica) fn to_load(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: i32,
        config: &Arc<LogConfig>,
        now: Timestamp,
    ) -> LoadLog {
        LoadLog {
            topic_partition: TopicPartition { topic: Arc::clone(&topic.name), partition: index },
            topic_id: Some(topic.id),
            config: in_phase(config, mirror_phase(image, topic.id, index)),
            now,
            producer_id_expiration_ms: self.settings.producer_id_expiration_ms(image),
        }
    }

    pub(in crate::replica) fn open_partition(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: i32,
        (log_dir, opening): (usize, Opening),
        config: &Arc<LogConfig>,
        now: Timestamp,
    ) -> Result<Arc<Partition>, StorageError> {
        let partition_id = TopicIdPartition::new(topic.id, index);
        let topic_partition = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
        let load = self.to_load(image, topic, index, config, now);

        let source = self.open_source(image, topic, (log_dir, opening), &load)?;
        let opening = if source.is_some() { Opening::Existing } else { opening };
        let mut opened = match (source, opening) {
            (Some(opened), _) => opened,
            (None, Opening::Existing) => {
                let stored = self.directories.recovery_point(log_dir, &topic_partition);
                let opened = self.directories.open_log(log_dir, load, image)?;
                let end = opened.log.log_end_offset();
                if end < stored {
                    tracing::error!(
                        target: "kafka.log.LogManager",
                        "The log of {topic_partition} ends at offset {end}, but it had been flushed to disk up to \
                         offset {stored}. The missing records are lost unless another replica or a backup has them"
                    );
                }

                // Kafka's controller does not compare logs. It would elect this replica, and the others would truncate
                // their logs.
                let is_shorter = end < stored || (image.is_joined() && opened.has_lost_batches);
                if is_shorter && !self.host.integrity.of(partition_id, Integrity::has_outdated_high_watermark) {
                    self.host.set_stale(partition_id, Some(Stale::LostLog));
                }
                opened
            }
            (None, Opening::New) => self.directories.create_log(log_dir, load, image)?,
        };

        if opening == Opening::New {
            // The other findings belong to an earlier log of this replica.
            let stale = self.host.integrity.of(partition_id, |it| it.stale);
            self.host.forget_findings(partition_id);
            self.host.set_stale(partition_id, stale);
        } else if let Some(registration) = topic.partitions.get(&index) {
            self.record_findings(partition_id, &mut opened.log, registration, image)?;
        }

        let replication = self.replication(image, &topic.name, config);
        Ok(Partition::new(&self.host, topic.id, log_dir, opened, replication))
    }

    /// Records the defects that recovery has found in a log, and schedules a new check of its known corruption.
    fn record_findings(
        &self,
        partition_id: TopicIdPartition,
        log: &mut Log,
        registration: &PartitionRegistration,
        image: &MetadataImage,
    ) -> Result<(), StorageError> {
        let reader = log.reader();
        let known = self.host.integrity.get(partition_id);
        if log.was_corrupt() && known.integrity.stale.is_none() && self.must_catch_up(registration) {
            self.host.set_stale(partition_id, Some(Stale::Unconfirmed));
        }
        if reader.is_compacted() {
            known.integrity.corrupt.keys().try_for_each(|base_offset| log.note_vanished(*base_offset))?;
        }

        // A joined broker keeps the evidence, and withholds the replica until the operator has replaced it.
        let can_be_repaired = !image.is_joined() || registration.replicas.len() > 1;
        if !can_be_repaired && let Some(first) = reader.lost_from() {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "The oldest segments of {} are missing, so this replica has lost the offsets {first} to {}. There is \
                 no other replica (see docs/recovery.md)",
                log.topic_partition(), reader.log_start_offset() - 1
            );
            log.give_up_below(Offset::MAX)?;
        }
        if let Some(before) = reader.before_vanished().first()
            && registration.replicas.len() == 1
        {
            tracing::error!(
                target: "kafka.log.LogManager",
                "A segment of {} is missing after the segment at offset {before}. It cannot be repaired from another \
                 replica, so its records are lost. Keys may have older values again. To restore a backup, see \
                 docs/recovery.md",
                log.topic_partition()
            );
            log.give_up_vanished()?;
        }

        let missing = |base| (base, format!("the segment that follows the segment at offset {base} is missing"));
        let shortened = |base| (base, format!("the segment at offset {base} is shorter than its index indicates"));
        let mut found: Vec<_> = reader.before_vanished().into_iter().map(missing).collect();
        let shortened_segments = reader.shortened_segments();
        if can_be_repaired {
            found.extend(shortened_segments.into_iter().map(shortened));
        }
        if known.has_work() || !found.is_empty() {
            self.host.change_findings(partition_id, |findings| {
                findings.is_offline = false;
                findings.refused_in = None;
                if !can_be_repaired {
                    // No check would remove the entries, and they stop compaction. A read finds what is still corrupt.
                    findings.integrity.corrupt.clear();
                    findings.integrity.removed = Removed::default();
                }
                findings.suspects.extend(findings.integrity.corrupt.keys());
                for (base_offset, reason) in found {
                    findings.add_corrupt(base_offset, reason);
                }
            });
        }
        Ok(())
    }
}

/// Removes and returns the new logs whose names differ from another log's only in case. Two threads could claim the
/// same directory.
fn take_case_conflicts(logs: &mut Vec<StartupLog>) -> Vec<StartupLog> {
    let name = |(topic, index, _): &StartupLog| case_folded(&topic.name, *index);
    let mut taken = BTreeSet::new();
    taken.extend(logs.iter().filter(|(.., opening)| *opening == Opening::Existing).map(name));
    logs.extract_if(.., |log| log.2 == Opening::New && !taken.insert(name(log))).collect()
}
