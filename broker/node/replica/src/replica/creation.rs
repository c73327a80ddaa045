//! Creates the logs of new replicas while the broker runs, and reopens logs that lacked disk space or were repaired.
//!
//! Each log has its own task. A metadata change waits for these tasks as long as they make progress (`catching_up`). A
//! task only opens the files. The task that applies the metadata then registers the log, using the metadata of that
//! later moment. Until then the replica is offline: it neither leads nor fetches, and no other log gets its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_metadata::image::{MetadataImage, TopicImage};
use milena_protocol::{Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::{LogConfig, StorageError};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::catching_up::join_unless_stuck;
use super::kept::undeleting::Origin;
use super::partition::Partition;
use super::{Opening, Replicas, THREADS_MAX, case_folded};
use crate::env::spawn_blocking;

/// A log that the broker is to create or open.
#[derive(Debug, Clone)]
pub(super) struct LogToOpen {
    /// The metadata image that assigns the replica to this broker.
    pub(super) image: Arc<MetadataImage>,
    pub(super) topic: Arc<TopicImage>,
    pub(super) index: i32,
    pub(super) config: Arc<LogConfig>,
    /// The log dir of an existing log.
    pub(super) existing_log_dir: Option<usize>,
}

impl LogToOpen {
    fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic.id, self.index)
    }

    fn name(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic.name), self.index)
    }

    fn case_folded_name(&self) -> TopicPartition {
        case_folded(&self.topic.name, self.index)
    }
}

/// The logs whose tasks have started, and that are not registered yet.
#[derive(Debug)]
pub(super) struct Creations {
    /// Thread permits for each log dir. A failover uses other threads, so it does not queue behind slow creations.
    threads: Vec<Arc<Semaphore>>,
    /// The topic id and [`LogToOpen::existing_log_dir`] of each log, by its case-folded name. Only the task that applies
    /// the metadata changes this.
    in_progress: Mutex<BTreeMap<TopicPartition, (Uuid, Option<usize>)>>,
    /// The logs whose tasks have ended, each with its partition if the task succeeded.
    ended: Mutex<Vec<(LogToOpen, Option<Arc<Partition>>)>>,
}

impl Creations {
    pub(super) fn new(log_dirs: usize) -> Self {
        let threads = (0..log_dirs).map(|_| Arc::new(Semaphore::new(THREADS_MAX))).collect();
        Self { threads, in_progress: Mutex::default(), ended: Mutex::default() }
    }

    /// Cancels the creations that still wait for a thread.
    pub(super) fn stop(&self) {
        self.threads.iter().for_each(|threads| threads.close());
    }

    /// Whether a new log with this name is being created.
    pub(super) fn is_creating(&self, topic: &str, index: i32) -> bool {
        self.in_progress.lock().get(&case_folded(topic, index)).is_some_and(|(_, log_dir)| log_dir.is_none())
    }

    /// Whether a log of this topic is being created or opened.
    pub(super) fn has_topic(&self, topic_id: Uuid) -> bool {
        self.in_progress.lock().values().any(|(id, _)| *id == topic_id)
    }

    /// Whether an existing log in this log dir is being opened.
    pub(super) fn is_reopening_in(&self, log_dir: usize) -> bool {
        self.in_progress.lock().values().any(|(_, existing_log_dir)| *existing_log_dir == Some(log_dir))
    }

    fn is_in_progress(&self, wanted: &LogToOpen) -> bool {
        self.in_progress.lock().contains_key(&wanted.case_folded_name())
    }
}

impl Replicas {
    /// Waits until [`Replicas::retry_when_space_is_free`] has work: a log lacked disk space, was repaired, or is slow
    /// to open. Cancel-safe.
    pub async fn has_waiting_logs(&self) {
        while self.pending_logs.lock().is_empty() && self.creations.in_progress.lock().is_empty() {
            self.log_repaired.notified().await;
        }
    }

    /// Registers the logs that were slow to open, and retries the pending logs. Never call it while [`Replicas::apply`]
    /// runs.
    pub async fn retry_when_space_is_free(self: &Arc<Self>, now: Timestamp) {
        let image = self.image();
        self.register_ended(&image, now).await;

        let mut new = Vec::new();
        for wanted in self.waiting_logs(&image) {
            match wanted.existing_log_dir {
                None => new.push(wanted),
                Some(log_dir) if self.creations.is_reopening_in(log_dir) => {}
                Some(_) => self.open_all(&image, vec![wanted], now).await,
            }
        }
        self.open_all(&image, new, now).await;
        self.host.following.wake();
        self.host.caught_up.send_replace(());
    }

    /// Returns the pending logs that have no task. Forgets the logs that this broker no longer needs.
    fn waiting_logs(&self, image: &Arc<MetadataImage>) -> Vec<LogToOpen> {
        let mut wanted = Vec::new();
        self.pending_logs.lock().retain(|&TopicIdPartition { topic_id, partition: index }, &mut existing_log_dir| {
            let Some(topic) = image.topics.by_id(topic_id) else { return false };
            let is_ours = topic.partitions.get(&index).is_some_and(|it| it.replicas.contains(&self.host.id));
            if is_ours {
                let config = self.settings.log_config(image, &topic.name);
                wanted.push(LogToOpen {
                    image: Arc::clone(image),
                    topic: Arc::clone(topic),
                    index,
                    config,
                    existing_log_dir,
                });
            }
            is_ours
        });
        wanted.retain(|it| !self.creations.is_in_progress(it));
        wanted
    }

    /// Creates or opens logs in parallel, and registers all logs that are not stuck.
    pub(super) async fn open_all(
        self: &Arc<Self>,
        image: &Arc<MetadataImage>,
        mut wanted: Vec<LogToOpen>,
        now: Timestamp,
    ) {
        while !wanted.is_empty() {
            let leaving: BTreeSet<_> =
                self.leaving.lock().iter().map(|it| case_folded(&it.topic, it.partition)).collect();
            let must_wait = |it: &mut LogToOpen| {
                self.creations.is_in_progress(it)
                    || (it.existing_log_dir.is_none() && leaving.contains(&it.case_folded_name()))
            };
            for waiting in wanted.extract_if(.., must_wait) {
                self.pending_logs.lock().insert(waiting.key(), waiting.existing_log_dir);
            }

            // Two threads could claim the same directory for names that differ only in case, so these logs are created
            // one after the other.
            let (mut tasks, mut case_conflicts) = (JoinSet::new(), Vec::new());
            for wanted in wanted {
                if self.creations.is_in_progress(&wanted) {
                    case_conflicts.push(wanted);
                } else {
                    let log = (wanted.topic.id, wanted.existing_log_dir);
                    self.creations.in_progress.lock().insert(wanted.case_folded_name(), log);
                    tasks.spawn(Arc::clone(self).open_one(wanted, now));
                }
            }
            join_unless_stuck(&mut tasks).await;
            tasks.detach_all();
            self.register_ended(image, now).await;
            wanted = case_conflicts;
        }
    }

    async fn open_one(self: Arc<Self>, wanted: LogToOpen, now: Timestamp) {
        let partition = if let Some(log_dir) = wanted.existing_log_dir {
            let (this, LogToOpen { image, topic, index, config, .. }) = (Arc::clone(&self), wanted.clone());
            let open = move || this.open_or_wait(&image, &topic, index, (log_dir, Opening::Existing), &config, now);
            match Arc::clone(&self.creations.threads[log_dir]).acquire_owned().await {
                Ok(thread) => spawn_blocking(thread, open).await.ok().flatten(),
                Err(_stopped) => None,
            }
        } else {
            self.create(&wanted, now).await
        };
        self.creations.ended.lock().push((wanted, partition));
    }

    /// Creates a log in the first log dir where that succeeds. Returns `None` if it succeeds in none.
    async fn create(self: &Arc<Self>, wanted: &LogToOpen, now: Timestamp) -> Option<Arc<Partition>> {
        // A hung log dir is retried later, like a full one.
        let progress = |log_dir: usize| &self.directories.get(log_dir).health.progress;
        let mut tried: Vec<usize> = (0..self.directories.len()).filter(|log_dir| progress(*log_dir).hangs()).collect();
        let (name, mut is_full) = (wanted.name(), !tried.is_empty());
        match self.origin(&wanted.image, &wanted.topic, wanted.index) {
            Origin::Empty => {}
            Origin::Kept(log_dir) => tried.extend((0..self.directories.len()).filter(|other| *other != log_dir)),
            Origin::Missing => return None,
        }
        while let Some(log_dir) = self.directories.choose(&name, &tried) {
            let created = tokio::select! {
                biased;
                () = progress(log_dir).hanging() => None,
                thread = Arc::clone(&self.creations.threads[log_dir]).acquire_owned() => {
                    // Acquiring a permit fails when the broker stops.
                    let thread = thread.ok()?;
                    let (this, wanted) = (Arc::clone(self), wanted.clone());
                    spawn_blocking(thread, move || this.create_in(log_dir, &wanted, now)).await.ok().flatten()
                }
            };
            match created {
                Some(Ok(partition)) => {
                    let path = self.directories.path(log_dir).join(name.to_string());
                    tracing::info!(target: "kafka.log.LogManager", "Created log for partition {name} in {}", path.display());
                    return Some(partition);
                }
                Some(Err(error)) => is_full |= self.on_failure(&wanted.topic, wanted.index, &error),
                None => is_full = true,
            }
            self.directories.decrement_partitions(log_dir);
            tried.push(log_dir);
        }

        if tried.is_empty() {
            tracing::error!(
                target: "kafka.log.LogManager",
                "Cannot create a replica of {name}: no log dir is available. See the earlier errors about log dirs"
            );
        }
        if is_full {
            self.pending_logs.lock().insert(wanted.key(), None);
        }
        None
    }

    /// Blocks on disk I/O. Returns `None` if the checkpoints may list an earlier log with this name, and cannot be
    /// written.
    fn create_in(
        &self,
        log_dir: usize,
        wanted: &LogToOpen,
        now: Timestamp,
    ) -> Option<Result<Arc<Partition>, StorageError>> {
        let LogToOpen { image, topic, index, config, .. } = wanted;
        // The recovery of a kept log may take long on a disk that does not hang.
        let progress = &self.directories.get(log_dir).health.progress;
        let _write = (!self.is_source(image, topic.id, *index)).then(|| progress.begin_write());
        let write_checkpoints = || self.directories.write_checkpoints(log_dir, &self.all());
        let is_free = self.removed[log_dir].release(&wanted.name(), write_checkpoints);
        is_free.then(|| self.open_partition(image, topic, *index, (log_dir, Opening::New), config, now))
    }

    /// Registers the logs whose tasks have ended and applies `image` to them. Drops a log if this broker no longer has
    /// its replica.
    async fn register_ended(self: &Arc<Self>, image: &Arc<MetadataImage>, now: Timestamp) {
        let ended = std::mem::take(&mut *self.creations.ended.lock());
        let (mut opened, mut behind, mut unwanted) = (Vec::new(), Vec::new(), Vec::new());
        for (wanted, partition) in ended {
            // The name of an unwanted log stays busy until its removal, so that its topic does not count as gone.
            if partition.is_some() && wanted.existing_log_dir.is_none() && image.deleted.get(wanted.topic.id).is_some()
            {
                self.leaving.lock().insert(wanted.name());
            }
            self.creations.in_progress.lock().remove(&wanted.case_folded_name());
            let registration = image.topics.partition_by_id(wanted.topic.id, wanted.index);
            let Some(registration) = registration.filter(|it| it.replicas.contains(&self.host.id)) else {
                self.host.forget_findings(wanted.key());
                if wanted.existing_log_dir.is_none() {
                    unwanted.extend(partition);
                } else {
                    // The log may have the last copy of some records. It stays, and the next startup quarantines it.
                    self.directories.forget_unopened(&wanted.name());
                    self.note_removed(&wanted.name());
                }
                continue;
            };
            let Some(partition) = partition else {
                self.host.unreported.add([wanted.topic.id]);
                continue;
            };

            self.pending_logs.lock().remove(&wanted.key());
            if wanted.existing_log_dir.is_none() {
                if registration.is_newcomer(self.host.id) {
                    partition.repair_state.note_added(registration.leader_epoch);
                }
                self.trust_if_in_sync(&partition, registration);
            } else {
                // Until now, checkpoints have kept the entries that the log had before it was opened.
                self.directories.forget_unopened(&wanted.name());
            }
            let is_behind = wanted.image.offset != image.offset && self.offer_current_config(&partition, image);
            if partition.offer_metadata(registration, image) || is_behind {
                behind.push(Arc::clone(&partition));
            }
            opened.push(partition);
        }
        self.register(opened);
        tokio::join!(self.remove(image, unwanted, now), self.catch_up(behind));
    }

    /// A log that was slow to open may have missed a config change. Returns whether it must catch up.
    fn offer_current_config(&self, partition: &Partition, image: &MetadataImage) -> bool {
        let topic = &partition.topic_partition.topic;
        let config = self.settings.log_config(image, topic);
        let replication = self.replication(image, topic, &config);
        partition.offer_config(config, replication, self.settings.producer_id_expiration_ms(image))
    }
}
