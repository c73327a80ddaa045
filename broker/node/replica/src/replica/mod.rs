//! The partitions of this broker: they follow the metadata, delta by delta.
//!
//! One task calls [`Replicas::apply`] with every change, in order. When the call returns, this broker has applied the
//! change. A response can wait for that with [`Replicas::applied`]. Handlers see the image that the replicas have
//! applied, never a newer one. Only a partition whose disk is stuck falls behind (`catching_up`, `creation`).

mod catching_up;
mod creation;
pub mod followed;
pub mod host;
mod kept;
pub mod leader;
mod loading;
pub mod log_dirs;
mod parallel;
pub mod partition;
pub mod pending_reports;
pub(crate) mod placement;
mod removal;
pub(crate) mod repair;
pub mod waiters;

pub use repair::integrity::stored::{INTEGRITY, NOTES, listed_replicas, note_removed, repaired_replicas};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use imbl::HashMap;
use milena_metadata::image::{ConfigResourceType, MetadataDelta, MetadataImage, PartitionRegistration, TopicImage};
use milena_partition_core::Settings;
use milena_protocol::{Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::kept::KeptLogs;
use milena_storage::{LogConfig, ScheduledDeletion, StorageError};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use crate::env::{self, FewTasks, Threads};
use creation::{Creations, LogToOpen};
use host::Host;
use kept::Kept;
use log_dirs::Directories;
use log_dirs::deletions::Deletions;
use log_dirs::moves::Moves;
use log_dirs::removed_names::RemovedNames;
use parallel::{in_parallel, on_separate_threads};
use partition::{AccessError, Partition, mirror_phase};
use repair::reassigned_logs::UnprovenLogs;

/// Maximum threads that create logs in one log dir. The same number of other threads apply metadata changes to its
/// existing logs.
const THREADS_MAX: usize = 16;

/// The effective configuration of a topic's logs, from the metadata and this broker's own settings.
pub trait TopicSettings: Send + Sync + std::fmt::Debug {
    /// The log configuration of a topic.
    fn log_config(&self, image: &MetadataImage, topic: &str) -> Arc<LogConfig>;
    /// `min.insync.replicas` of a topic.
    fn min_in_sync(&self, image: &MetadataImage, topic: &str) -> i32;
    /// `producer.id.expiration.ms`
    fn producer_id_expiration_ms(&self, image: &MetadataImage) -> i64;
    /// `replica.lag.time.max.ms`
    fn replica_lag_time_max_ms(&self) -> i64;
    /// `delete.topic.retention.ms`
    fn delete_topic_retention_ms(&self, image: &MetadataImage) -> i64;
}

fn lead_or_follow(partition: &Partition, registration: &PartitionRegistration, image: &MetadataImage) {
    if let Err(error) = partition.follow_metadata(registration, image) {
        let name = &partition.topic_partition;
        tracing::error!(target: "state.change.logger", "Cannot apply a metadata change to {name}: {error}. Check its disk");
    }
}

/// Closes the logs. Returns false if one could not be closed.
fn close_all(partitions: &[&Arc<Partition>], now: Timestamp) -> bool {
    let clean = AtomicBool::new(true);
    in_parallel(partitions, |partition| {
        partition.retire();
        if let Err(error) = partition.with_log_blocking(|log| log.close(now)) {
            clean.store(false, Ordering::Release);
            tracing::error!(
                target: "kafka.log.LogManager",
                "cannot close {}: {error}. Check the disk",
                partition.topic_partition
            );
        }
    });
    clean.into_inner()
}

/// Whether an existing log is opened or a new log is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opening {
    Existing,
    New,
}

/// A log that is opened or created at startup: its topic, its partition index, and which of the two applies.
type StartupLog = (Arc<TopicImage>, i32, Opening);

/// The part of a change that needs the disks.
#[derive(Debug, Default)]
struct DiskWork {
    /// The partitions that must still apply their pending metadata.
    behind: Vec<Arc<Partition>>,
    moved_away: Vec<Arc<Partition>>,
    new: BTreeMap<TopicIdPartition, LogToOpen>,
}

/// The name of a partition's directory, as a file system that ignores case compares it.
fn case_folded(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic.to_ascii_lowercase(), partition)
}

/// The hosted partitions of a topic, by index.
pub type TopicPartitions = Arc<BTreeMap<i32, Arc<Partition>>>;

/// All partitions this broker hosts.
#[derive(Debug)]
pub struct Replicas {
    host: Arc<Host>,
    settings: Arc<dyn TopicSettings>,
    directories: Arc<Directories>,
    topics: ArcSwap<HashMap<Uuid, TopicPartitions>>,
    applied: watch::Sender<i64>,
    deletions: Deletions,
    moves: Moves,
    /// The logs to open or create later, because their disk was full or hung, or after a repair. An existing log has
    /// its log dir.
    pending_logs: Mutex<BTreeMap<TopicIdPartition, Option<usize>>>,
    /// The last disk error of each log that could not be opened or created.
    open_errors: Mutex<BTreeMap<TopicIdPartition, String>>,
    /// Notified when a repaired log is added to `pending_logs`.
    log_repaired: Notify,
    creations: Creations,
    /// For each log dir, the threads that metadata changes may use. Slow appends use other threads, and do not queue
    /// behind these.
    threads: Arc<[Threads]>,
    /// The logs that were reassigned to other brokers. Each is kept until another broker has proved that it has the
    /// records.
    pub(crate) unproven: UnprovenLogs,
    /// For each log dir, the partitions that are gone and that its checkpoints may still list.
    removed: Vec<RemovedNames>,
    /// The removed partitions whose directory still exists. No new partition with such a name is created meanwhile.
    leaving: Mutex<BTreeSet<TopicPartition>>,
    /// The logs of deleted topics.
    kept: Kept,
}

impl Replicas {
    /// Opens the logs of all partitions that the metadata assigns to this broker. The log dirs are loaded in parallel.
    pub fn open(
        host: Arc<Host>,
        settings: Arc<dyn TopicSettings>,
        directories: Arc<Directories>,
        kept: Arc<KeptLogs>,
        now: Timestamp,
    ) -> Self {
        // From here on, the metadata decides which logs are kept.
        kept.clear();
        let replicas = Self {
            applied: watch::Sender::new(host.image().offset),
            removed: directories.iter().map(|_| RemovedNames::default()).collect(),
            kept: Kept::new(kept, directories.len()),
            creations: Creations::new(directories.len()),
            threads: directories.iter().map(|_| Threads::new(THREADS_MAX)).collect(),
            host,
            settings,
            directories,
            topics: ArcSwap::default(),
            deletions: Deletions::default(),
            moves: Moves::default(),
            pending_logs: Mutex::default(),
            open_errors: Mutex::default(),
            log_repaired: Notify::new(),
            unproven: UnprovenLogs::default(),
            leaving: Mutex::default(),
        };
        replicas.load(now);
        replicas
    }

    /// The state that the partitions share.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The metadata that the replicas have applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.host.image()
    }

    /// Subscribes to the offset of the applied metadata.
    pub fn changes(&self) -> watch::Receiver<i64> {
        self.applied.subscribe()
    }

    /// Waits until the replicas have applied the metadata up to `offset`. Cancel-safe.
    pub async fn applied(&self, offset: i64) {
        // The sender lives as long as we do, so waiting cannot fail.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= offset).await;
    }

    /// Waits until clients can see all records of the partitions whose only in-sync replica is this broker. After a
    /// crash, records with `flush.messages=1` must be synced first. Before that, a search by timestamp would find no
    /// offset.
    pub async fn visible(&self) {
        let is_alone = |partition: &Arc<Partition>| {
            self.registration(partition).is_some_and(|registration| registration.isr == [self.host.id])
        };
        let partitions = self.all();
        let is_complete = |partition: &Arc<Partition>| partition.published().has_enough_in_sync;
        for wait in partitions
            .iter()
            .filter(|it| is_alone(it) && is_complete(it))
            .filter_map(|partition| partition.until_visible())
        {
            // If a partition goes offline or is removed, requests get that error from the partition itself.
            let _ = wait.done().await;
        }
    }

    /// A hosted partition. `Deleted` if there is none, `NotLeader` if this broker has no replica of it, `Offline` if its
    /// log could not be opened.
    pub fn get(&self, topic_id: Uuid, partition: i32) -> Result<Arc<Partition>, AccessError> {
        let topics = self.topics.load();
        match topics.get(&topic_id).and_then(|partitions| partitions.get(&partition)) {
            Some(partition) if partition.is_offline() => Err(AccessError::Offline),
            Some(partition) => Ok(Arc::clone(partition)),
            None => {
                let image = self.image();
                Err(match image.topics.partition_by_id(topic_id, partition) {
                    Some(registration) if registration.replicas.contains(&self.host.id) => AccessError::Offline,
                    Some(_) => AccessError::NotLeader,
                    None => AccessError::Deleted,
                })
            }
        }
    }

    /// The hosted partitions of a topic, also those that are offline.
    pub fn of_topic(&self, topic_id: Uuid) -> Option<TopicPartitions> {
        self.topics.load().get(&topic_id).cloned()
    }

    /// Every hosted partition, without those that are being deleted. A shutdown removes none: a late checkpoint must list them.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        let topics = self.topics.load();
        let hosted = topics.values().flat_map(|partitions| partitions.values());
        hosted.filter(|partition| !partition.is_removed.load(Ordering::Acquire)).map(Arc::clone).collect()
    }

    pub fn directories(&self) -> &Directories {
        &self.directories
    }

    /// Takes the deletions of a log dir that are due. On a full disk, all are due. `now` is the monotonic clock.
    pub fn due_deletions(&self, log_dir: usize, now: Duration) -> Vec<ScheduledDeletion> {
        self.deletions.take_due(log_dir, now, self.directories.get(log_dir).health.is_full())
    }

    /// Whether files of any log dir wait to be removed.
    pub fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Schedules files for a later deletion.
    pub fn schedule_deletion(&self, log_dir: usize, deletion: ScheduledDeletion) {
        self.deletions.add(log_dir, deletion);
    }

    /// Applies one metadata change, and then publishes the image. Disk I/O runs on other threads.
    pub async fn apply(self: &Arc<Self>, delta: &MetadataDelta, image: Arc<MetadataImage>, now: Timestamp) {
        self.host.announce(&image);
        // Partitions give up their leadership before the image names the next leader.
        let _handover = (!delta.topics.changed.is_empty()).then(|| self.host.handovers.begin());
        self.delete(&image, &delta.topics.deleted, now).await;
        let accepted = self.accepted_now(delta, &image);
        if !accepted.is_empty() {
            Box::pin(self.give_up_holes(&accepted)).await;
        }

        let DiskWork { behind, moved_away, new } = env::blocking(FewTasks::OfNode, || {
            let created =
                delta.topics.created.values().map(|topic| (topic, topic.partitions.keys().copied().collect()));
            let changed = delta.topics.changed.values().map(|it| (&it.after, it.partitions.iter().copied().collect()));
            let mut work = DiskWork::default();
            for (topic, indexes) in created.chain(changed).chain(accepted) {
                self.follow(&image, topic, indexes, &mut work);
            }
            self.follow_mirrors(delta, &image, &mut work.behind);
            work
        });
        tokio::join!(
            self.remove(&image, moved_away.clone(), now),
            self.catch_up(behind),
            self.open_all(&image, new.into_values().collect(), now)
        );
        self.reconfigure(delta, &image).await;

        // In a joined broker, configs decide which replicas it withholds.
        let concerns_all = !delta.brokers.is_empty() || (image.is_joined() && !delta.configs.is_empty());
        let offset = image.offset;
        self.host.set_image(image);
        self.host.following.wake();
        if !delta.brokers.is_empty() {
            self.host.brokers_changed.notify_one();
        }

        // Removed partitions stay in the map until now. Requests find a partition without a leader, not a missing log,
        // which would look like a failed disk.
        self.topics.rcu(|topics| {
            let rest = delta.topics.deleted.values().fold((**topics).clone(), |rest, topic| rest.without(&topic.id));
            moved_away.iter().fold(rest, |rest, partition| {
                let mut left = rest.get(&partition.topic_id).map(|topic| (**topic).clone()).unwrap_or_default();
                left.remove(&partition.topic_partition.partition);
                rest.update(partition.topic_id, Arc::new(left))
            })
        });
        self.applied.send_replace(offset);

        // The reports look up new partitions in the image, so they must come after the image is published.
        if concerns_all {
            self.host.unreported.add_all();
        } else {
            self.host.unreported.add(delta.topics.created.keys().chain(delta.topics.changed.keys()).copied());
        }
    }

    /// Offers the metadata to the partitions whose mirror has begun or stopped, and adds those to `behind` that must catch up.
    fn follow_mirrors(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>, behind: &mut Vec<Arc<Partition>>) {
        for &topic_id in &delta.mirrored_topics {
            let (before, Some(partitions)) = (self.image(), self.of_topic(topic_id)) else { continue };
            for (&index, partition) in partitions.iter() {
                if mirror_phase(&before, topic_id, index) != mirror_phase(image, topic_id, index)
                    && let Some(registration) = image.topics.partition_by_id(topic_id, index)
                    && registration.replicas.contains(&self.host.id)
                    && partition.offer_metadata(registration, image)
                {
                    behind.push(Arc::clone(partition));
                }
            }
        }
    }

    /// Applies config changes to the affected topics. A change of a broker config affects all topics.
    async fn reconfigure(&self, delta: &MetadataDelta, image: &MetadataImage) {
        if delta.configs.is_empty() {
            return;
        }
        let changed = |kind| delta.configs.iter().filter(move |resource| resource.resource_type == kind);
        let concerned: Vec<&Arc<TopicImage>> = if changed(ConfigResourceType::Broker).next().is_some() {
            image.topics.iter().collect()
        } else {
            changed(ConfigResourceType::Topic).filter_map(|resource| image.topics.by_name(&resource.name)).collect()
        };

        let producer_id_expiration_ms = self.settings.producer_id_expiration_ms(image);
        let (topics, mut behind) = (self.topics.load_full(), Vec::new());
        for topic in concerned {
            let Some(partitions) = topics.get(&topic.id) else { continue };
            let config = self.settings.log_config(image, &topic.name);
            let replication = self.replication(image, &topic.name, &config);
            for partition in partitions.values() {
                if partition.offer_config(Arc::clone(&config), replication, producer_id_expiration_ms) {
                    behind.push(Arc::clone(partition));
                }
            }
        }
        self.catch_up(behind).await;
    }

    /// Offers the metadata to these partitions of a topic. Adds the steps that need a disk to `work`.
    fn follow(&self, image: &Arc<MetadataImage>, topic: &Arc<TopicImage>, indexes: Vec<i32>, work: &mut DiskWork) {
        let (known, mut config) = (self.of_topic(topic.id).unwrap_or_default(), None);
        for index in indexes {
            let Some(registration) = topic.partitions.get(&index) else { continue };
            if !registration.replicas.contains(&self.host.id) {
                self.host.forget_findings(TopicIdPartition::new(topic.id, index));
                work.moved_away.extend(known.get(&index).cloned());
                continue;
            }

            if let Some(partition) = known.get(&index) {
                self.trust_if_in_sync(partition, registration);
                if partition.offer_metadata(registration, image) {
                    work.behind.push(Arc::clone(partition));
                }
                continue;
            }

            // Records could be lost if an empty log replaced a log that is missing or could not be opened.
            if !self.hosted_before(topic.id, index) || self.may_replace_log(image, topic, index, registration) {
                let config = Arc::clone(config.get_or_insert_with(|| self.settings.log_config(image, &topic.name)));
                let wanted = LogToOpen {
                    image: Arc::clone(image),
                    topic: Arc::clone(topic),
                    index,
                    config,
                    existing_log_dir: None,
                };
                work.new.insert(TopicIdPartition::new(topic.id, index), wanted);
            }
        }
    }

    /// A replica that is in sync with a leader is not stale.
    fn trust_if_in_sync(&self, partition: &Partition, registration: &PartitionRegistration) {
        if registration.has_leader() && registration.isr.contains(&self.host.id) {
            self.host.set_stale(partition.id(), None);
        }
    }

    /// Makes partitions visible to requests. It copies the list of each topic once.
    fn register(&self, opened: Vec<Arc<Partition>>) {
        let mut topics: BTreeMap<Uuid, TopicPartitions> = BTreeMap::new();
        for partition in opened {
            let topic_id = partition.topic_id;
            let known = topics.entry(topic_id).or_insert_with(|| self.of_topic(topic_id).unwrap_or_default());
            let other = Arc::make_mut(known).insert(partition.topic_partition.partition, partition);
            debug_assert!(other.is_none(), "a replica has one log");
        }
        for (topic_id, partitions) in topics {
            self.topics.rcu(|topics| topics.update(topic_id, Arc::clone(&partitions)));
            self.host.integrity.is_unsaved.notify_one();
            self.host.unreported.add([topic_id]);
        }
    }

    /// Whether this broker had a replica before the metadata change that is being applied.
    fn hosted_before(&self, topic_id: Uuid, index: i32) -> bool {
        let image = self.image();
        let before = image.topics.partition_by_id(topic_id, index);
        before.is_some_and(|registration| registration.replicas.contains(&self.host.id))
    }

    fn replication(&self, image: &MetadataImage, topic: &str, config: &LogConfig) -> Settings {
        Settings {
            min_in_sync_replicas: self.settings.min_in_sync(image, topic),
            flush_messages: config.flush_messages,
            replica_lag_time_max_ms: self.settings.replica_lag_time_max_ms(),
        }
    }

    /// Flushes and closes every log, and writes the checkpoints and the clean shutdown markers.
    pub fn close(&self, broker_epoch: i64, now: Timestamp) {
        self.creations.stop();
        let partitions = self.all();
        self.store_integrity();
        self.directories.stop_committers();
        let close = |log_dir: usize| {
            let own: Vec<_> = partitions.iter().filter(|partition| partition.log_dir() == log_dir).collect();
            let clean = close_all(&own, now);
            while self.sync_next_kept(log_dir) {}
            // New checkpoints could omit a log that is being opened. With the old ones, the next startup recovers as after a crash.
            if self.creations.is_reopening_in(log_dir) {
                return;
            }
            self.directories.write_checkpoints(log_dir, &partitions);
            if clean && !self.directories.get(log_dir).health.is_offline() {
                self.directories.close(log_dir, broker_epoch);
            }
        };
        let all = 0..self.directories.len();
        on_separate_threads(all.map(|log_dir| -> Box<dyn FnOnce() + Send> {
            Box::new({
                let close = &close;
                move || close(log_dir)
            })
        }));
    }

    /// Writes the recovery points, log starts and first dirty offsets of the log dir that holds a partition.
    pub fn write_bounds(&self, partition: &Partition) -> Result<(), StorageError> {
        let is_written = self.directories.write_bounds(partition.log_dir(), &self.all());
        if is_written { Ok(()) } else { Err(StorageError::Offline) }
    }

    /// As [`Replicas::write_bounds`], for a truncation. It writes nothing if the checkpoints fit the truncated log.
    pub fn lower_bounds(&self, partition: &Partition) -> Result<(), StorageError> {
        if self.directories.has_bounds_of(partition) { Ok(()) } else { self.write_bounds(partition) }
    }

    /// Whether the metadata has `broker` in the ISR of a hosted partition.
    pub fn is_in_sync(&self, partition: &Partition, broker: i32) -> bool {
        self.registration(partition).is_some_and(|registration| registration.isr.contains(&broker))
    }

    /// The registration of a hosted partition in the applied metadata.
    pub fn registration(&self, partition: &Partition) -> Option<Arc<PartitionRegistration>> {
        let image = self.image();
        image.topics.partition_by_id(partition.topic_id, partition.topic_partition.partition).cloned()
    }
}
