//! The partitions of this broker: they follow the metadata, delta by delta.
//!
//! [`Replicas::apply`] is called with every change in order by one task; when it returns, this broker acts on the
//! change, and [`Replicas::applied`] lets an answer wait for that. The image handlers see is the one that replicas
//! act on, never a newer one. Only a partition whose disk is stuck falls behind (`catching_up`, `creation`).

mod catching_up;
mod creation;
pub mod followed;
pub mod host;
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

pub use repair::integrity::stored::{INTEGRITY, NOTES, listed_replicas};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use imbl::HashMap;
use milena_metadata::image::{ConfigResourceType, MetadataDelta, MetadataImage, PartitionRegistration, TopicImage};
use milena_partition_core::Settings;
use milena_protocol::{Timestamp, TopicPartition};
use milena_storage::{LogConfig, ScheduledDeletion, StorageError};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use uuid::Uuid;

use creation::{Creations, LogToOpen};
use host::Host;
use log_dirs::Directories;
use log_dirs::deletions::Deletions;
use log_dirs::moves::Moves;
use log_dirs::removed_names::RemovedNames;
use parallel::{in_parallel, on_separate_threads};
use partition::{AccessError, Partition, mirror_phase};
use repair::reassigned_logs::UnprovenLogs;

/// Maximum threads that create logs in one log dir. As many others apply metadata changes to its existing logs.
const THREADS_MAX: usize = 16;

/// The configuration a topic's logs act on, as the metadata and this broker's own settings make it.
pub trait TopicSettings: Send + Sync + std::fmt::Debug {
    /// The log configuration of a topic.
    fn log_config(&self, image: &MetadataImage, topic: &str) -> Arc<LogConfig>;
    /// `min.insync.replicas` of a topic.
    fn min_in_sync(&self, image: &MetadataImage, topic: &str) -> i32;
    /// `producer.id.expiration.ms`
    fn producer_id_expiration_ms(&self, image: &MetadataImage) -> i64;
    /// `replica.lag.time.max.ms`
    fn replica_lag_time_max_ms(&self) -> i64;
}

fn lead_or_follow(partition: &Partition, registration: &PartitionRegistration, image: &MetadataImage) {
    if let Err(error) = partition.follow_metadata(registration, image) {
        let name = &partition.topic_partition;
        tracing::error!(target: "state.change.logger", "Cannot apply a metadata change to {name}: {error}. Check its disk");
    }
}

/// Closes logs; false if one could not be.
fn close_all(partitions: &[&Arc<Partition>], now: Timestamp) -> bool {
    let clean = AtomicBool::new(true);
    in_parallel(partitions, |partition| {
        partition.retire();
        if let Err(error) = partition.with_log_blocking(|log| log.close(now)) {
            clean.store(false, Ordering::Release);
            tracing::error!(target: "kafka.log.LogManager", "cannot close {}: {error}", partition.topic_partition);
        }
    });
    clean.into_inner()
}

/// How a log comes to be: opened where it lies, or created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opening {
    Existing,
    New,
}

/// A partition that a start opens or creates.
type StartupLog = (Arc<TopicImage>, i32, Opening);

/// The part of a change that needs the disks.
#[derive(Debug, Default)]
struct DiskWork {
    /// Partitions that must catch up with what they were offered.
    behind: Vec<Arc<Partition>>,
    moved_away: Vec<Arc<Partition>>,
    new: BTreeMap<(Uuid, i32), LogToOpen>,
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
    /// What a disk that is full or hangs could not take: to be opened in the log dir where it lies, or to be created.
    pending_logs: Mutex<BTreeMap<(Uuid, i32), Option<usize>>>,
    /// The last disk error of each log that could not be opened or created.
    open_errors: Mutex<BTreeMap<(Uuid, i32), String>>,
    /// A healed log was added to those.
    log_repaired: Notify,
    creations: Creations,
    /// For each log dir, the threads that changes of the metadata may use. Slow appends have others, and do not queue behind these.
    threads: Arc<[Semaphore]>,
    /// The logs that have left this broker, until another one shows their records.
    pub(crate) unproven: UnprovenLogs,
    /// For each log dir, the partitions that are gone and that its checkpoints may still list.
    removed: Vec<RemovedNames>,
    /// Partitions that are given up and still have their directory. No new one of that name is created meanwhile.
    leaving: Mutex<BTreeSet<TopicPartition>>,
}

impl Replicas {
    /// Opens the logs of every partition that the metadata gives this broker, in parallel over the log dirs.
    pub fn open(
        host: Arc<Host>,
        settings: Arc<dyn TopicSettings>,
        directories: Arc<Directories>,
        now: Timestamp,
    ) -> Self {
        let replicas = Self {
            applied: watch::Sender::new(host.image().offset),
            removed: directories.iter().map(|_| RemovedNames::default()).collect(),
            creations: Creations::new(directories.len()),
            threads: directories.iter().map(|_| Semaphore::new(THREADS_MAX)).collect(),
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

    /// What the partitions have in common.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The metadata that replicas act on.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.host.image()
    }

    /// Changes with the metadata that replicas act on.
    pub fn changes(&self) -> watch::Receiver<i64> {
        self.applied.subscribe()
    }

    /// Waits until replicas act on the metadata up to `offset`. Cancel-safe.
    pub async fn applied(&self, offset: i64) {
        // The sender lives as long as we do, so waiting cannot fail.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= offset).await;
    }

    /// Waits until clients see everything that the logs of led partitions hold, as far as it depends on this broker alone. After
    /// a crash, records with `flush.messages=1` are synced before. A consumer that asked earlier for an offset by time would be
    /// told that there is none.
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
            // A partition that goes offline or is given up answers for itself.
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

    /// The log dirs.
    pub fn directories(&self) -> &Directories {
        &self.directories
    }

    /// Files of a log dir whose time has come: on a full disk it has come for all. `now` is the steady clock.
    pub fn due_deletions(&self, log_dir: usize, now: Duration) -> Vec<ScheduledDeletion> {
        self.deletions.take_due(log_dir, now, self.directories.get(log_dir).health.is_full())
    }

    /// Whether files of any log dir wait to be removed.
    pub fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Remembers files to be removed later.
    pub fn schedule_deletion(&self, log_dir: usize, deletion: ScheduledDeletion) {
        self.deletions.add(log_dir, deletion);
    }

    /// Acts on one change, then publishes it. The disk's part of it runs on other threads.
    pub async fn apply(self: &Arc<Self>, delta: &MetadataDelta, image: Arc<MetadataImage>, now: Timestamp) {
        self.host.announce(&image);
        // Partitions give up their leadership before the image names the next leader.
        let _handover = (!delta.topics.changed.is_empty()).then(|| self.host.handovers.begin());
        self.delete(&image, &delta.topics.deleted, now).await;
        let accepted = self.accepted_now(delta, &image);
        if !accepted.is_empty() {
            Box::pin(self.give_up_holes(&accepted)).await;
        }

        let DiskWork { behind, moved_away, new } = crate::env::blocking(|| {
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

        // Until now requests found a partition that nobody leads any more, and not a hole that looks like a failed disk.
        self.topics.rcu(|topics| {
            let rest = delta.topics.deleted.values().fold((**topics).clone(), |rest, topic| rest.without(&topic.id));
            moved_away.iter().fold(rest, |rest, partition| {
                let mut left = rest.get(&partition.topic_id).map(|topic| (**topic).clone()).unwrap_or_default();
                left.remove(&partition.topic_partition.partition);
                rest.update(partition.topic_id, Arc::new(left))
            })
        });
        self.applied.send_replace(offset);

        // Where new partitions lie is looked up in the image: only now is it the one that has them.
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

    /// Applies changed configuration to the topics it concerns: one, or all if the broker's own changed.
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

    /// Offers the metadata to these partitions of a topic, and adds to `work` what needs a disk.
    fn follow(&self, image: &Arc<MetadataImage>, topic: &Arc<TopicImage>, indexes: Vec<i32>, work: &mut DiskWork) {
        let (known, mut config) = (self.of_topic(topic.id).unwrap_or_default(), None);
        for index in indexes {
            let Some(registration) = topic.partitions.get(&index) else { continue };
            if !registration.replicas.contains(&self.host.id) {
                self.host.forget_findings((topic.id, index));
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

            // An empty log could lose records if it took the place of one that is missing or could not be opened.
            if !self.hosted_before(topic.id, index) || self.may_replace_log(image, topic, index, registration) {
                let config = Arc::clone(config.get_or_insert_with(|| self.settings.log_config(image, &topic.name)));
                let wanted = LogToOpen {
                    image: Arc::clone(image),
                    topic: Arc::clone(topic),
                    index,
                    config,
                    existing_log_dir: None,
                };
                work.new.insert((topic.id, index), wanted);
            }
        }
    }

    /// A replica that is in sync with a leader is not stale.
    fn trust_if_in_sync(&self, partition: &Partition, registration: &PartitionRegistration) {
        if registration.has_leader() && registration.isr.contains(&self.host.id) {
            self.host.set_stale(partition.place(), None);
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

    /// Whether this broker had a replica by the metadata before the change that is being acted on.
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

    /// Flushes and closes every log, writes the checkpoints and the clean shutdown marks.
    pub fn close(&self, broker_epoch: i64, now: Timestamp) {
        self.creations.stop();
        let partitions = self.all();
        self.store_integrity();
        self.directories.stop_committers();
        let close = |log_dir: usize| {
            let own: Vec<_> = partitions.iter().filter(|partition| partition.log_dir() == log_dir).collect();
            let clean = close_all(&own, now);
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

    /// Whether the metadata has this broker among the in-sync replicas of a hosted partition.
    pub fn is_in_sync(&self, partition: &Partition, broker: i32) -> bool {
        self.registration(partition).is_some_and(|registration| registration.isr.contains(&broker))
    }

    /// The registration of a hosted partition in the metadata that replicas act on.
    pub fn registration(&self, partition: &Partition) -> Option<Arc<PartitionRegistration>> {
        let image = self.image();
        image.topics.partition_by_id(partition.topic_id, partition.topic_partition.partition).cloned()
    }
}
