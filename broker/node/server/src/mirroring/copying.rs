//! Copies the records of the mirrored partitions that this broker leads. [`milena_mirror::copy`] decides.
//!
//! One task scans all these partitions: periodically, after a change of the metadata, and when a partition requests it.
//! This task never waits for the source, the controller or a disk. It owns the tasks that do, so they end with it.

mod cleanup;
mod fetcher;
mod leaders;
mod led;
mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::image::{MetadataImage, PartitionRegistration};
use milena_metadata::mirror::{MirrorState, MirroredTopic};
use milena_mirror::api::Progress;
use milena_mirror::copy::{CleanupConfig, CopyMetadata, MetadataNeed, Notice, Now, Quarantine};
use milena_protocol::TopicIdPartition;
use milena_replica::replica::partition::Partition;
use milena_utils::text::and_more;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::{LOGGER, Link};
use crate::node::Node;
use fetcher::Fetchers;
use led::LedPartition;

/// The minimum interval between two scans. Changes that arrive meanwhile share the next scan and one report request.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(40);
/// The maximum interval between two scans.
const SCAN_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How often to request the Metadata of all topics. A former leader may continue to serve fetches.
const METADATA_INTERVAL: Duration = Duration::from_secs(10);

type ById = BTreeMap<TopicIdPartition, Arc<LedPartition>>;

/// The mirror's partitions that this broker leads.
#[derive(Default)]
pub(crate) struct Status {
    led: Mutex<Arc<ById>>,
    /// Triggers the next scan.
    scan_needed: Notify,
}

impl Status {
    /// `None` unless this broker leads the partition.
    pub(crate) fn progress(&self, node: &Node, topic_id: Uuid, index: i32) -> Option<Progress> {
        let led = self.led.lock().get(&TopicIdPartition::new(topic_id, index)).cloned()?;
        led.partition.leader_epoch()?;
        let local = led.local();
        Some(led.copy.lock().progress(local, now(node)))
    }

    fn all(&self) -> Arc<ById> {
        Arc::clone(&self.led.lock())
    }
}

/// The tasks that the scans have started.
struct Tasks {
    fetchers: Fetchers,
    log_operations: JoinSet<()>,
    // Each of these has at most one task.
    reporting: JoinSet<()>,
    metadata_of_any: JoinSet<()>,
    metadata_of_all: JoinSet<()>,
    writer_check: JoinSet<()>,
    cleanup_configs: JoinSet<()>,
    /// When the last request for the Metadata of all topics began.
    listed_at: Instant,
}

/// Runs until it is aborted.
pub(crate) async fn run(link: Arc<Link>) {
    let mut changes = link.node.replicas.changes();
    let mut tasks = Tasks {
        fetchers: Fetchers::new(&link),
        log_operations: JoinSet::new(),
        reporting: JoinSet::new(),
        metadata_of_any: JoinSet::new(),
        metadata_of_all: JoinSet::new(),
        writer_check: JoinSet::new(),
        cleanup_configs: JoinSet::new(),
        listed_at: Instant::now(),
    };
    let mut followed = None;
    loop {
        let (began, image) = (Instant::now(), link.node.image());
        // A partition with a slow disk applies the metadata later, so this is repeated until all have applied it.
        if followed != Some(image.offset) {
            followed = follow(&link, &image).then_some(image.offset);
        }
        drop(image);
        let pause = tasks.scan(&link).or(followed.is_none().then_some(SCAN_INTERVAL_MAX));

        sleep_until(began + SCAN_INTERVAL_MIN).await;
        tokio::select! {
            biased;
            Ok(()) = changes.changed() => {}
            () = link.copying.scan_needed.notified() => {}
            () = sleep_until(began + pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

impl Tasks {
    /// Starts the tasks that the partitions need. Returns the time until the next scan, or `None` if there is no
    /// partition.
    fn scan(&mut self, link: &Arc<Link>) -> Option<Duration> {
        let (by_id, now) = (link.copying.all(), now(&link.node));
        let all: Vec<_> = by_id.values().collect();
        self.fetchers.assign(&all);

        while self.log_operations.try_join_next().is_some() {}
        for led in &all {
            led.start_log_operation(link, &mut self.log_operations, now);
        }
        if is_free(&mut self.reporting) {
            reports::start(link, &all, &mut self.reporting, now);
        }
        self.request_leaders(link, &all, now);
        if is_free(&mut self.writer_check) && all.iter().any(|led| led.copy.lock().needs_writer_check(now)) {
            self.writer_check.spawn(Box::pin(leaders::check_writers(Arc::clone(link))));
        }
        if is_free(&mut self.cleanup_configs) {
            cleanup::start(link, &all, &mut self.cleanup_configs, now);
        }
        warn(link, &all, now);
        warn_of_losses(link, &all);

        let is_ending = all.iter().any(|led| led.copy.lock().is_ending());
        (!all.is_empty()).then_some(if is_ending { SCAN_INTERVAL_MIN } else { SCAN_INTERVAL_MAX })
    }

    fn request_leaders(&mut self, link: &Arc<Link>, all: &[&Arc<LedPartition>], now: Now) {
        let is_due = self.listed_at.elapsed() >= METADATA_INTERVAL;
        let (mut of_any, mut of_all) = (Vec::new(), Vec::new());
        for led in all {
            match led.copy.lock().metadata_need(now) {
                Some(MetadataNeed::AllBrokers) => of_all.push(Arc::clone(led)),
                Some(need) if is_due || need == MetadataNeed::AnyBroker => of_any.push(Arc::clone(led)),
                _ => {}
            }
        }
        if is_free(&mut self.metadata_of_any) && !of_any.is_empty() {
            self.metadata_of_any.spawn(Box::pin(leaders::query_any_broker(Arc::clone(link), of_any)));
            if is_due {
                self.listed_at = Instant::now();
            }
        }
        if is_free(&mut self.metadata_of_all) && !of_all.is_empty() {
            self.metadata_of_all.spawn(Box::pin(leaders::query_all_brokers(Arc::clone(link), of_all)));
        }
    }
}

fn now(node: &Node) -> Now {
    Now { steady_ms: node.clock.monotonic().as_millis() as i64, wall_ms: node.now() }
}

/// Whether a set that holds at most one task has no running task.
fn is_free(task: &mut JoinSet<()>) -> bool {
    _ = task.try_join_next();
    task.is_empty()
}

/// Updates the partitions and their metadata from `image`. Returns false if a local partition has not applied that
/// image yet.
fn follow(link: &Link, image: &MetadataImage) -> bool {
    let (before, mut after, mut is_settled) = (link.copying.all(), BTreeMap::new(), true);
    for (topic_id, mirrored) in image.mirrors.topics_of(&link.name) {
        let hosted = link.node.replicas.of_topic(topic_id).unwrap_or_default();
        let Some(topic) = image.topics.by_id(topic_id) else { continue };
        for (index, registration) in topic.partitions.iter().filter(|(_, it)| it.leader == link.node.id) {
            let Some(partition) = hosted.get(index) else {
                is_settled = false;
                continue;
            };
            let Some(metadata) = metadata(image, mirrored, partition, registration) else { continue };
            let known = before
                .get(&TopicIdPartition::new(topic_id, *index))
                .filter(|led| Arc::ptr_eq(&led.partition, partition));
            // Every call to the log passes the leader epoch of this metadata, so a partition in another epoch rejects
            // it.
            is_settled &= partition.leader_epoch() == Some(metadata.leader_epoch);
            let led = match known {
                Some(led) => Arc::clone(led),
                None if partition.leader_epoch().is_some() => {
                    Arc::new(LedPartition::new(Arc::clone(partition), metadata))
                }
                None => continue,
            };
            led.copy.lock().on_metadata(metadata);
            after.insert(TopicIdPartition::new(topic_id, *index), led);
        }
    }
    *link.copying.led.lock() = Arc::new(after);
    is_settled
}

/// `None` for a partition that was added after the stop.
fn metadata(
    image: &MetadataImage,
    topic: &MirroredTopic,
    partition: &Partition,
    registration: &PartitionRegistration,
) -> Option<CopyMetadata> {
    let (stored, config) =
        (image.mirrors.partition(partition.topic_id, partition.topic_partition.partition), partition.config());
    if topic.state == MirrorState::Stopped && stored.stop_offset.is_none() {
        return None;
    }

    let lost = &registration.integrity.lost;
    let quarantine = if image.is_tiered(&partition.topic_partition.topic) {
        Quarantine::Unavailable
    } else {
        Quarantine::Recorded { start: lost.start, end: lost.end }
    };
    Some(CopyMetadata {
        leader_epoch: registration.leader_epoch,
        quarantine,
        state: topic.state,
        source_topic_id: topic.source_topic_id,
        stored,
        cleanup: CleanupConfig {
            is_compacted: config.cleanup_policy.compact,
            delete_retention_ms: config.delete_retention_ms,
        },
    })
}

/// Logs one line for all partitions with the same warning.
fn warn(link: &Link, all: &[&Arc<LedPartition>], now: Now) {
    let mut notices = BTreeMap::new();
    for led in all {
        let local = led.local();
        if let Some(notice) = led.copy.lock().notice(local, now) {
            notices.entry(notice).or_insert((&led.partition.topic_partition, 0_usize)).1 += 1;
        }
    }
    for (notice, (first, count)) in notices {
        let mirror = &link.name;
        let which = and_more(first, count - 1);
        match notice {
            Notice::FallsBehind => tracing::warn!(
                target: LOGGER,
                "Mirror {mirror} lags by more than half of delete.retention.ms in {which}. If the lag exceeds \
                 delete.retention.ms, the source may remove tombstones before they are copied. The mirror then stops \
                 copying the topic at the next gap in the source's offsets. Let the mirror catch up; until then, \
                 raising that setting at the source does not help"
            ),
            Notice::LateRecords => tracing::warn!(
                target: LOGGER,
                "Mirror {mirror} has stopped, but the source has newer records in {which}. These records are not \
                 copied. Check for producers that still write to the source"
            ),
        }
    }
}

fn warn_of_losses(link: &Link, all: &[&Arc<LedPartition>]) {
    for led in all {
        let local = led.local();
        let Some(lost) = led.copy.lock().new_loss(local) else { continue };
        tracing::warn!(
            target: LOGGER,
            "The source of mirror {} has lost the offsets {} to {} of {}. This cluster may have the last copy of these \
             records, in its log or in quarantine. Run \"milena storage aside\" on its brokers to list quarantined \
             records",
            link.name,
            lost.start,
            lost.end - 1,
            led.partition.topic_partition
        );
    }
}
