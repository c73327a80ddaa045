//! A tiered partition in one leader epoch: how its changes are committed, and its total retention.

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::decide::{ChangeTier, Operation, TierChange};
use milena_metadata::image::MetadataImage;
use milena_metadata::record::{Tier, TierRecord};
use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition};
use milena_storage::{LogReader, ReadError, Reason};
use milena_tier::{Catalog, ObjectId, retained_start};
use tokio::time::sleep;
use uuid::Uuid;

use super::buffers::Buffers;
use crate::node::ReplicaNode;
use crate::replica::partition::{AccessError, Partition, PartitionError};
use crate::scrubbing::Scrubber;
use crate::store_access::{Gate, GatePermit, Remote, TierError};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_PAUSE: Duration = Duration::from_millis(200);
/// Delays are capped at this, so that no `Instant` overflows.
const DELAY_MAX: Duration = Duration::from_hours(24 * 365 * 10);

/// The state that the tasks of all partitions share.
pub(super) struct TieringContext {
    pub(super) node: Arc<ReplicaNode>,
    pub(super) remote: Arc<Remote>,
    pub(super) scrubber: Arc<Scrubber>,
    pub(super) copiers: Gate,
    removers: Gate,
    pub(super) buffers: Buffers,
}

impl TieringContext {
    pub(super) fn new(scrubber: Arc<Scrubber>, remote: Arc<Remote>) -> Self {
        Self {
            node: Arc::clone(&scrubber.node),
            remote,
            scrubber,
            copiers: Gate::default(),
            removers: Gate::default(),
            buffers: Buffers::new(),
        }
    }

    /// The newest metadata. It has every change of the tiers by earlier leaders.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.node.replicas.host().newest_image()
    }

    /// The store's id. Nothing may be committed into an empty directory or another bucket: the earlier objects are not there.
    pub(super) async fn check_store(&self) -> Result<Uuid, TierError> {
        Ok(self.remote.identify(&self.image()).await?)
    }

    /// Waits for a permit to list or remove objects. Cancel-safe.
    pub(super) async fn enter_as_remover(&self) -> GatePermit<'_> {
        self.removers.enter(|| self.node.settings().remote_log_manager_expiration_thread_pool_size).await
    }

    /// `remote.log.manager.task.interval.ms`
    pub(super) fn interval(&self) -> Duration {
        milliseconds(self.node.settings().remote_log_manager_task_interval_ms)
    }
}

pub(super) fn milliseconds(count: i64) -> Duration {
    Duration::from_millis(count.max(0) as u64).min(DELAY_MAX)
}

/// Exponential backoff between the failed steps of a task.
pub(super) struct Backoff<'a> {
    context: &'a TieringContext,
    failures: u32,
}

impl<'a> Backoff<'a> {
    pub(super) fn new(context: &'a TieringContext) -> Self {
        Self { context, failures: 0 }
    }

    pub(super) fn on_success(&mut self) {
        self.failures = 0;
    }

    /// Logs the failure and sleeps. `Refused` is not logged: it means that the leadership or the log start has changed
    /// during the step.
    pub(super) async fn after_failure(&mut self, partition: &Partition, step: &str, error: &PartitionError) {
        if !matches!(error, PartitionError::Refused(_)) {
            self.context
                .remote
                .warn(format_args!("{} cannot {step} and will retry: {error}", partition.topic_partition));
        }
        if matches!(error, PartitionError::Tier(error) if error.is_lost()) {
            self.context.remote.note_loss(format!("{} cannot {step}: {error}", partition.topic_partition));
        }
        let settings = Arc::clone(&self.context.node.settings());
        let pause_max = milliseconds(settings.remote_log_manager_task_retry_backoff_max_ms);
        let first = milliseconds(settings.remote_log_manager_task_retry_backoff_ms).min(pause_max);
        let pause = milena_utils::Backoff::new(first, pause_max).pause_at(self.failures);
        self.failures = self.failures.saturating_add(1);
        sleep(pause).await;
    }
}

/// Builds the request for a change that involves no manifest.
pub(super) fn request(
    node: &ReplicaNode,
    change: TierChange,
    leader_epoch: LeaderEpoch,
    wanted: TierRecord,
) -> ChangeTier {
    let (broker_id, broker_epoch) = (node.id, node.broker_epoch);
    ChangeTier { broker_id, broker_epoch, leader_epoch, change, based_on: 0, wanted, store_id: None }
}

/// Repeats a change until the controller has decided it. The image then shows the outcome. Cancel-safe.
pub(super) async fn submit(node: &ReplicaNode, request: ChangeTier) {
    while Box::pin(node.submit(Operation::ChangeTier(request), COMMIT_TIMEOUT)).await.is_err() {
        sleep(COMMIT_PAUSE).await;
    }
}

/// Commits `start` as the start of the whole log, with the epoch of its record, and then moves the local start. Cancel-safe.
///
/// # Errors
/// `NotLeader` if the controller refuses; those of the disk.
pub async fn raise_start(
    node: &ReplicaNode,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    (start, start_epoch): (Offset, LeaderEpoch),
    reason: Reason,
) -> Result<(), PartitionError> {
    commit_start(node, partition, leader_epoch, (start, start_epoch)).await?;
    if start > partition.reader().log_start_offset() {
        partition.delete_records(start, reason).await?;
    }
    Ok(())
}

/// The first half of [`raise_start`]: the log on the disk does not change.
pub(crate) async fn commit_start(
    node: &ReplicaNode,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    (start, start_epoch): (Offset, LeaderEpoch),
) -> Result<(), PartitionError> {
    let is_committed = || partition.tier().is_some_and(|tier| tier.start >= start);
    if !is_committed() {
        let TopicIdPartition { topic_id, partition: partition_id } = partition.id();
        let wanted = TierRecord { topic_id, partition_id, tier: Tier { start, start_epoch, ..Tier::NONE } };
        submit(node, request(node, TierChange::Start, leader_epoch, wanted)).await;
        partition.fetch_waiters.wake_all();
    }
    if is_committed() { Ok(()) } else { Err(AccessError::NotLeader.into()) }
}

/// A partition that this broker leads.
pub(super) struct LedPartition {
    pub(super) context: Arc<TieringContext>,
    pub(super) partition: Arc<Partition>,
    pub(super) leader_epoch: LeaderEpoch,
}

impl LedPartition {
    /// The partition's tier, even if tiering is turned off.
    pub(super) fn tier(&self) -> Tier {
        self.partition.tier_in(&self.context.image())
    }

    /// Reads from the log on a thread that may wait for the disk.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LogReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, PartitionError> {
        self.partition.read_on_thread(read).await
    }

    /// The committed catalog. A lost one counts as empty once all its records are deleted, so that uploads can continue.
    pub(super) async fn catalog(&self, tier: &Tier) -> Result<Arc<Catalog>, TierError> {
        let Some(id) = ObjectId::of_manifest(tier) else { return Ok(Arc::default()) };
        match self.context.remote.catalog(self.partition.id(), id).await {
            Err(error) if error.is_lost() && tier.end() == tier.start => Ok(Arc::default()),
            outcome => outcome,
        }
    }

    /// Notices a store that has gone back to an older state, while the disks may still have its records.
    pub(super) async fn verify_manifest(&self, tier: &Tier) -> Result<(), TierError> {
        let Some(id) = ObjectId::of_manifest(tier).filter(|_| tier.start < tier.end()) else { return Ok(()) };
        self.context.check_store().await?;
        self.context.remote.verify_manifest(self.partition.id(), id).await
    }

    pub(super) async fn raise_start(
        &self,
        start: Offset,
        start_epoch: LeaderEpoch,
        reason: Reason,
    ) -> Result<(), PartitionError> {
        raise_start(&self.context.node, &self.partition, self.leader_epoch, (start, start_epoch), reason).await
    }

    /// Applies `retention.*` to the whole log, for ever.
    pub(super) async fn keep_retention(&self) {
        let mut backoff = Backoff::new(&self.context);
        loop {
            match self.retain().await {
                Ok(()) => {
                    backoff.on_success();
                    sleep(self.context.interval()).await;
                }
                Err(error) => backoff.after_failure(&self.partition, "apply retention", &error).await,
            }
        }
    }

    async fn retain(&self) -> Result<(), PartitionError> {
        let (partition, local_start) = (&self.partition, self.partition.reader().log_start_offset());
        // If the log starts after the tier, the store may have segments that the metadata lacks.
        let Some(tier) = partition.tier().filter(|tier| local_start <= tier.end()) else { return Ok(()) };
        let (config, high_watermark) = (partition.config(), partition.high_watermark());
        let now = self.context.node.clock.bounds().earliest;
        let local = self.read(move |reader| reader.segments_from(tier.end())).await?;

        // The manifest's summary shows whether anything has expired, without a request to the store.
        let summary = tier.manifest.into_iter().flat_map(|manifest| [manifest.oldest, manifest.others]);
        let mut start = retained_start(tier.start, summary, &local, &config, high_watermark, now);
        let mut epoch = None;
        let is_trimmed = tier.manifest.is_some_and(|manifest| manifest.oldest.end > tier.start);
        if start < tier.end()
            && (start > tier.start || !is_trimmed)
            && let Ok(catalog) = self.catalog(&tier).await
        {
            let extents = catalog.segments.iter().map(|segment| segment.extent);
            start = retained_start(tier.start, extents, &local, &config, high_watermark, now);
            epoch = catalog.from(start).first().map(|segment| segment.first_epoch);
        }

        // The configuration may have changed during the wait for the store.
        if !Arc::ptr_eq(&config, &partition.config()) {
            return Ok(());
        }
        if start > tier.start {
            tracing::info!(
                target: "kafka.log.remote.RemoteLogManager",
                "{} now starts at offset {start} due to log retention", partition.topic_partition
            );
        }
        // This also applies a log start that an earlier leader has committed.
        self.raise_start(start, epoch.unwrap_or_else(|| partition.epoch_at(start)), Reason::Retention).await
    }
}
