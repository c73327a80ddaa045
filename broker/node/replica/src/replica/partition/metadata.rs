//! Applies new metadata and configuration to a partition. Both need the append lock, which a write to a hung disk may
//! hold, so they stay pending until the lock is free. If the new metadata ends this broker's leadership, the partition
//! resigns at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_metadata::image::{MetadataImage, PartitionRegistration};
use milena_partition_core::{PartitionCore, Settings, Standing};
use milena_storage::{Log, LogConfig, StorageError};

use super::Partition;

/// The newest changes that the partition has not applied yet.
#[derive(Debug, Default)]
pub(super) struct Pending {
    metadata: Option<(Arc<PartitionRegistration>, Arc<MetadataImage>)>,
    /// With `producer.id.expiration.ms`.
    config: Option<(Arc<LogConfig>, Settings, i64)>,
    /// Whether a call of [`Partition::catch_up`] is to come.
    is_awaited: bool,
}

impl Partition {
    /// Applies new metadata if that needs neither a wait nor a write. Returns whether the caller must run
    /// [`Partition::catch_up`].
    pub(in crate::replica) fn offer_metadata(
        &self,
        registration: &Arc<PartitionRegistration>,
        image: &Arc<MetadataImage>,
    ) -> bool {
        self.pending.lock().metadata = Some((Arc::clone(registration), Arc::clone(image)));
        let must_catch_up = self.try_to_catch_up();
        if self.pending.lock().metadata.is_some() {
            self.follow_mandate();
        }
        must_catch_up
    }

    /// As [`Partition::offer_metadata`], for a new configuration of the topic or the broker.
    pub(in crate::replica) fn offer_config(
        &self,
        config: Arc<LogConfig>,
        settings: Settings,
        producer_id_expiration_ms: i64,
    ) -> bool {
        self.pending.lock().config = Some((config, settings, producer_id_expiration_ms));
        self.try_to_catch_up()
    }

    fn try_to_catch_up(&self) -> bool {
        let known_epoch = self.published.get().leader_epoch;
        let mut pending = self.pending.lock();
        if pending.is_awaited {
            return false;
        }

        // A new leader writes its epoch.
        let writes =
            pending.metadata.as_ref().is_some_and(|(it, _)| it.leader == self.host.id && it.leader_epoch > known_epoch);
        // Turning `flush.messages=1` off removes the synced marker file.
        let removes = self.is_marked_synced() && pending.config.as_ref().is_some_and(|(it, ..)| it.flush_messages > 1);
        let log = if writes || removes { None } else { self.log.try_lock().ok() };
        pending.is_awaited = log.is_none();
        drop(pending);

        let Some(mut log) = log else { return true };
        self.act_on_pending(&mut log);
        false
    }

    /// The offset of the newest metadata that the partition has applied.
    fn metadata_offset(&self) -> i64 {
        self.metadata_offset.load(Ordering::Relaxed)
    }

    /// Applies the pending changes. It waits for the append lock without a timeout.
    pub(in crate::replica) async fn catch_up(&self) {
        self.with_log(|log| self.act_on_pending(log)).await;
    }

    fn act_on_pending(&self, log: &mut Log) {
        let Pending { metadata, config, .. } = std::mem::take(&mut *self.pending.lock());
        if let Some((config, settings, producer_id_expiration_ms)) = config {
            let config = super::in_phase(&config, log.config().mirror);
            super::syncing::note_config(&self.host, &config);
            self.config.store(Arc::clone(&config));
            log.set_config(config);
            log.set_producer_id_expiration_ms(producer_id_expiration_ms);
            // A log that could not remove its synced marker must fail before it acknowledges records without a sync.
            self.on_log_changed(log);
            self.decide(log, |core, context| core.on_settings(settings, context));
            self.request_synced_mark(log);
        }
        if let Some((registration, image)) = metadata
            && let Err(error) = self.lead_or_follow(log, &registration, &image)
        {
            let name = &self.topic_partition;
            tracing::error!(target: "state.change.logger", "Cannot apply a metadata change to {name}: {error}. Check its disk");
        }
    }

    /// Becomes the leader or a follower, as the metadata says. An offline partition stays offline. Blocks, so use it
    /// only for a log that was just opened.
    pub fn follow_metadata(
        &self,
        registration: &PartitionRegistration,
        image: &MetadataImage,
    ) -> Result<(), StorageError> {
        self.with_log_blocking(|log| self.lead_or_follow(log, registration, image))
    }

    pub(super) fn lead_or_follow(
        &self,
        log: &mut Log,
        registration: &PartitionRegistration,
        image: &MetadataImage,
    ) -> Result<(), StorageError> {
        self.check_divergence(log, registration);
        if self.is_offline() {
            return Ok(());
        }
        self.follow_mirror(log, image);

        // Tiered records and a mirror's stop offset are final. Until the log agrees with both, the partition has no leader here.
        let is_elected = registration.leader == self.host.id;
        let awaits_tier = is_elected && self.conflicts_with(&self.tier_in(image)).unwrap_or(true);
        let awaits_truncation = is_elected && self.passed_stop_offset(log, image).is_some();
        let leaderless =
            (awaits_tier || awaits_truncation).then(|| PartitionRegistration { leader: -1, ..registration.clone() });
        let registration = leaderless.as_ref().unwrap_or(registration);

        let awaited_tier = self.tier_state.set_awaits_tier(awaits_tier);
        let awaited_truncation = self.set_awaits_truncation(awaits_truncation);
        if (awaited_tier || awaited_truncation) && leaderless.is_none() {
            self.core.lock().expect_metadata_again();
        }

        let before = self.published();
        let effects = {
            let mut core = self.core.lock();
            let effects = core.on_metadata(registration, &self.host.context(image));
            self.metadata_offset.store(image.offset, Ordering::Relaxed);
            self.resign_if_outdated(&mut core);
            effects
        };

        if let Some(leader_epoch) = effects.start_leader_epoch {
            self.inherit_transactions(log, leader_epoch, registration);
        }
        let begun = effects.start_leader_epoch.map_or(Ok(()), |leader_epoch| log.start_leader_epoch(leader_epoch));
        if let Some(high_watermark) = effects.high_watermark {
            log.on_high_watermark(high_watermark);
        }
        if let Some(change) = effects.alter_partition {
            self.host.in_sync_changes.add(self.weak(), change);
        }
        self.on_log_changed(log);
        self.request_synced_mark(log);

        let now = self.published();
        let leader = now.followed_leader();
        if now.standing == Standing::Led && registration.isr.len() < registration.replicas.len() {
            // Followers outside the ISR must fetch again, because the core may just have forgotten their positions.
            self.followers.wake_all(self);
        }
        if (now.standing, now.leader_epoch) != (before.standing, before.leader_epoch) || leader.is_none() {
            self.host.following.set_leader(self, leader);
        } else {
            // The leader may need a new fetch before it counts this replica again. Also, a replica that has rejoined
            // the ISR is no longer throttled.
            self.host.following.mark_due(self);
        }
        begun
    }

    /// Stops leading if the applied metadata is known to be outdated. It does not need the append lock.
    pub fn follow_mandate(&self) {
        let mut core = self.core.lock();
        self.resign_if_outdated(&mut core);
        self.publish(&core);
    }

    fn resign_if_outdated(&self, core: &mut PartitionCore) {
        // Another broker may have led in an epoch that was skipped.
        let next_epoch = core.published().leader_epoch + 1;
        let is_deposed = |it: &PartitionRegistration| it.leader != self.host.id || it.leader_epoch > next_epoch;
        let is_deposed = self.pending.lock().metadata.as_ref().is_some_and(|(it, _)| is_deposed(it));
        core.set_resigned(is_deposed || self.host.mandate.is_fenced_since(self.metadata_offset()));
    }
}
