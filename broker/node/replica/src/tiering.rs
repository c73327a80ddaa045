//! The background tasks of tiered storage: uploads, total retention and the removal of objects.
//!
//! Each tiered partition that this broker leads has a task, which ends with the leader epoch. A task holds the append
//! lock only to move the local log start. It may be aborted at any step, because a change takes effect only when it is
//! committed in the metadata. A broker without a store runs none of this.
//!
//! # Uploads
//!
//! 1. The leader picks a closed segment that ends at or below the last stable offset. Replicas roll segments at
//!    different offsets, so a new leader may begin uploading mid-segment.
//! 2. The leader verifies each batch, and uploads the segment in chunks, its index and a new manifest. Rejected writes
//!    are retried for eight seconds.
//! 3. The leader asks the controller to commit the new manifest, and retries until it gets a response. The controller
//!    accepts only the current leader epoch and broker epoch, and only the next manifest version.
//! 4. Before local retention deletes a segment, the broker uploads its lost objects again. It can recreate a lost index
//!    only if its local batches are identical to the uploaded ones. Followers start their local logs where the leader
//!    does.
//!
//! # Replicas
//!
//! A follower that fetches offsets no longer on its leader's disk gets `OFFSET_OUT_OF_RANGE`, never
//! `OFFSET_MOVED_TO_TIERED_STORAGE`. If the cluster metadata shows that those records are tiered, the follower resets
//! its log (log messages say "restart"). It empties the log, and resumes fetching where a remote segment ends. It loads
//! the producer state from that segment's index.
//!
//! No election changes tiered records. After an unclean election or a power cut, the leader may lack the last uploaded
//! record, or have a different leader epoch at that offset. Before it serves clients, that leader empties its local log
//! and continues after the tiered records, waiting for the object store if necessary.
//!
//! A follower or leader that has emptied its log as described above knows only each producer's last batch, and no
//! leader epochs of earlier offsets. It has no open transactions, because segments are uploaded only after their
//! transactions end. If the index with the producer state is lost, the replica tries later segments. If no index is
//! left, it waits.
//!
//! A replica loses the producer state of tiered batches if it crashes without disk space for its producer snapshot, or
//! if a power cut removes its whole local log. If that replica leads and a producer retries such a batch, the batch is
//! written twice.
//!
//! # Counts, times and missing objects
//!
//! A failed read proves nothing. These rules use a count, a time or the response "not found":
//!
//! | rule | if it is wrong |
//! |---|---|
//! | After five failed reads of a manifest, the leader rebuilds it, and local retention stops. | The rebuilt manifest has the same segments, or the rebuild fails and the leader waits. |
//! | After five failed reads of an index, or if an object is missing or has the wrong size, a replica uploads it again. | The replica writes a chunk only with the checksum in its index, and an index only for chunks that equal the stored ones. |
//! | After five failed reads of an index whose first chunk exists, a replica that resets its log takes the producer state of a later segment. | Its log starts later. Without a later segment, it waits for the object or for the operator. |
//! | The leader fills a gap with an empty batch if the marker exists, the listing has no newer object, and no replica has the offsets. | This relies on consistent listings, as all of tiering does. |
//! | With `unclean.leader.election.enable=true`, the leader waits only `replica.lag.time.max.ms` for an out-of-sync replica that may have a gap's offsets. | The config is the consent, as for an unclean election. The time only delays the loss. It never ends a wait for an in-sync replica or for the store. |
//! | A repair does without the tier if the marker exists, and the chunk or its index is not found. | The plan of a recovery then names the offsets, and the operator decides. The repair keeps trying. |
//! | Objects are deleted `file.delete.delay.ms` after a commit has dropped them. | A slow reader gets an error, and retries. |
//! | The metadata forgets a deleted topic after two empty listings. | An object stays in the store. |

mod buffers;
mod deleted;
mod gap;
mod garbage;
mod led;
mod manifests;
mod newer;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::decide::TierChange;
use milena_metadata::record::{Tier, TierRecord};
use milena_metrics::activity::{StoreState, TieredPartition, Tiering};
use milena_protocol::TopicIdPartition;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::node::ReplicaNode;
use crate::replica::partition::Partition;
use crate::scrubbing::{LocalCopy, Scrubber};
use crate::store_access::Remote;
pub(crate) use led::commit_start;
pub use led::raise_start;
use led::{Backoff, LedPartition, TieringContext};

/// The shortest and the longest time between two checks of the partitions.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How often the store is probed while it fails, and while it works.
const PROBE_FAILING: Duration = Duration::from_secs(10);
const PROBE_WORKING: Duration = Duration::from_mins(1);

/// Runs until `stop` turns true. Owned by `Broker`. `is_replaced` is true if this startup has replaced the broker's
/// metadata.
pub async fn run(scrubber: Arc<Scrubber>, remote: Arc<Remote>, is_replaced: bool, mut stop: watch::Receiver<bool>) {
    let context = Arc::new(TieringContext::new(scrubber, remote));
    let work = async {
        if is_replaced && !context.node.image().tiers.is_empty() {
            let nothing = TierRecord { topic_id: Uuid::nil(), partition_id: 0, tier: Tier::NONE };
            led::submit(&context.node, led::request(&context.node, TierChange::Pause, -1, nothing)).await;
        }
        tokio::join!(biased; supervise(&context), watch_store(&context), deleted::remove(&context));
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = Box::pin(work) => {}
    }
}

/// What a task does for a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Lead(i32),
    /// This replica is elected, but must first restart its log from the tier.
    Restart,
    /// A follower's local retention waits until the objects in the store are verified.
    VerifyObjects,
}

/// Keeps a task for each partition that needs one.
async fn supervise(context: &Arc<TieringContext>) {
    let (node, mut tasks) = (&context.node, JoinSet::new());
    let mut running: BTreeMap<(TopicIdPartition, Task), AbortHandle> = BTreeMap::new();
    let mut changes = node.replicas.changes();
    loop {
        let image = context.image();
        let is_tiered = |it: &Arc<Partition>| it.config().remote_storage_enable || it.tier_in(&image) != Tier::NONE;
        let wanted = node.replicas.all().into_iter().filter(is_tiered).filter_map(|partition| {
            let (state, led) = (&partition.tier_state, partition.leader_epoch().map(Task::Lead));
            let task = led
                .or(state.awaits_tier().then_some(Task::Restart))
                .or(state.wants_objects().then_some(Task::VerifyObjects))?;
            Some(((partition.id(), task), partition))
        });
        let wanted: BTreeMap<_, _> = wanted.collect();

        running
            .extract_if(.., |key, task| !wanted.contains_key(key) || task.is_finished())
            .for_each(|(_, task)| task.abort());
        while tasks.try_join_next().is_some() {}
        for (key, partition) in wanted {
            running.entry(key).or_insert_with(|| match key.1 {
                Task::Lead(leader_epoch) => {
                    tasks.spawn(lead(LedPartition { context: Arc::clone(context), partition, leader_epoch }))
                }
                Task::Restart => tasks.spawn(restart(Arc::clone(context), partition)),
                Task::VerifyObjects => tasks.spawn(verify_objects_for_retention(Arc::clone(context), partition)),
            });
        }
        // A cache outside of the log dirs may share the disk of any.
        let directories = || node.replicas.directories().iter();
        let home = directories().find(|directory| directory.holds(context.remote.cache_dir()));
        if home.map_or_else(|| directories().any(|it| it.health.is_full()), |home| home.health.is_full()) {
            context.remote.free_disk_space();
        }

        sleep(CHECK_INTERVAL_MIN).await;
        _ = timeout(CHECK_INTERVAL_MAX, changes.changed()).await;
    }
}

/// Retention does not wait for uploads, so it also works while the store hangs.
async fn lead(led: LedPartition) {
    // After a restore, an earlier leadership may have had another tier.
    led.partition.tier_state.set_verified_end(0);
    let verify = verify_objects_for_retention(Arc::clone(&led.context), Arc::clone(&led.partition));
    tokio::join!(biased; Box::pin(manifests::keep(&led)), Box::pin(led.keep_retention()), Box::pin(verify));
}

/// Verifies that the store has the objects of the segments that local retention is about to remove. Runs for ever.
async fn verify_objects_for_retention(context: Arc<TieringContext>, partition: Arc<Partition>) {
    let mut backoff = Backoff::new(&context);
    loop {
        let wanted_end = partition.tier_state.wanted_end().await;
        let verified = {
            let _turn = context.enter_as_remover().await;
            let copy = LocalCopy::of(&partition);
            Box::pin(copy.ensure_in_store(&context.node, &partition.tier_in(&context.image()), wanted_end)).await
        };
        if let Err(error) = verified {
            backoff.after_failure(&partition, "delete its uploaded local segments", &error).await;
            continue;
        }
        backoff.on_success();
        partition.tier_state.set_verified_end(wanted_end);
        let (node, partition) = (Arc::clone(&context.node), Arc::clone(&partition));
        let scanner = partition.progress().scanners.permit().await;
        // Only a panic makes it fail.
        _ = crate::env::spawn_blocking(scanner, move || crate::maintenance::retain(&node, &partition)).await;
    }
}

async fn restart(context: Arc<TieringContext>, partition: Arc<Partition>) {
    let (node, mut backoff) = (&context.node, Backoff::new(&context));
    let mut rebuilds = newer::Rebuilds::default();
    while partition.tier_state.awaits_tier() {
        let TopicIdPartition { topic_id, partition: index } = partition.id();
        let leader_epoch = context.image().topics.partition_by_id(topic_id, index).map_or(-1, |it| it.leader_epoch);
        let led = LedPartition { context: Arc::clone(&context), partition: Arc::clone(&partition), leader_epoch };
        let restart = async {
            manifests::find_newest(&led, &mut rebuilds).await?;
            partition.restart_to_lead(node.now(), || node.replicas.write_bounds(&partition)).await
        };
        let Err(error) = Box::pin(restart).await else { return };
        backoff.after_failure(&partition, "restart its log from remote storage", &error).await;
    }
}

/// Probes the store, so that a wrong configuration shows before the first upload.
async fn watch_store(context: &TieringContext) {
    let (remote, mut probe_at) = (&context.remote, Instant::now());
    loop {
        if remote.health().state != StoreState::Ok || Instant::now() >= probe_at {
            probe_at = Instant::now() + PROBE_WORKING;
            let image = context.image();
            if let Err(error) =
                if image.tiers.has_manifests() { remote.check_marker(&image).await } else { remote.probe().await }
            {
                remote.warn(format_args!(
                    "Remote storage is not working (run \"milena doctor\" to find the cause): {error}"
                ));
            }
        }
        remote.forget_idle();
        context.buffers.free_spare();
        sleep(PROBE_FAILING).await;
    }
}

/// The store and the tiered partitions that this broker leads; `None` without a store.
pub fn describe(node: &ReplicaNode) -> Option<Tiering> {
    let (config, health) = (node.remote.as_ref()?, node.replicas.host().remote.get()?.health());
    let describe = |partition: &Arc<Partition>| {
        let (tier, reader) = (partition.leader_epoch().and(partition.tier())?, partition.reader());
        let is_copied = !partition.config().remote_log_copy_disable;
        let (lag_segments, lag_bytes) = if is_copied { reader.closed_from(tier.end()) } else { (0, 0) };
        Some(TieredPartition {
            topic: partition.topic_partition.topic.to_string(),
            partition: partition.topic_partition.partition,
            log_start_offset: tier.start,
            local_start_offset: reader.log_start_offset(),
            tiered_end_offset: tier.end(),
            local_bytes: reader.size_in_bytes(),
            remote_bytes: tier.manifest.map_or(0, |manifest| manifest.bytes()),
            remote_segments: tier.manifest.map_or(0, |manifest| manifest.segments),
            lag_bytes,
            lag_segments,
        })
    };
    let mut partitions: Vec<_> = node.replicas.all().iter().filter_map(describe).collect();
    partitions.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    Some(Tiering {
        store: config.describe(),
        state: health.state,
        error: health.error,
        since_ms: health.since,
        is_removal_paused: node.image().is_removal_paused(),
        partitions,
    })
}
