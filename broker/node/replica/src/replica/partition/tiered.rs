//! A partition whose older records are in remote storage.
//!
//! ```text
//!  tier.start              local start          tier.end()          log end
//!      [ only in the store )[ in both places     )[ only on the disks )
//! ```
//!
//! The metadata describes the tier. The log is only the local part, and replication knows only that part: followers
//! follow their leader's local start. No replica drops a record at or above `tier.end()`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use milena_metadata::image::MetadataImage;
use milena_metadata::record::Tier;
use milena_partition_core::FollowerAction;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::{Log, LogReader, MirrorPhase, Reason, StorageError, TimestampOffset};

use super::reading::{Check, FetchSpec, Fetched, Found, Isolation, LocalRange};
use super::{AccessError, Partition, PartitionError, Published, invariants};
use crate::store_access::{Remote, TierError, Wake, accepted_loss};

impl Partition {
    /// Its tier, if it is tiered.
    pub fn tier(&self) -> Option<Tier> {
        self.host.has_tiers().then(|| self.tier_in(&self.host.newest_image())).filter(Tier::is_on)
    }

    pub(crate) fn tier_in(&self, image: &MetadataImage) -> Tier {
        image.tiers.get(self.topic_id, self.topic_partition.partition)
    }

    /// The first offset of the whole log, as clients see it. Missing records count until they are declared lost.
    pub fn log_start_offset(&self) -> Offset {
        self.tier().map_or_else(|| self.reader.deleted_end(), |tier| tier.start)
    }

    /// The leader epoch of the record at `offset`; -1 if this broker does not know it.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let of_tier = |tier: Tier| {
            let is_one_epoch = tier.manifest.is_some_and(|it| it.end_epoch == tier.start_epoch && offset < it.end);
            (offset == tier.start || is_one_epoch).then_some(tier.start_epoch)
        };
        self.reader.epoch_for_offset(offset).or_else(|| self.tier().and_then(of_tier)).unwrap_or(-1)
    }

    /// Makes the leader upload its closed segments now, and returns their number. Segments that must wait for the end of a
    /// transaction, or for `remote.copy.lag.*`, do not count.
    pub fn request_uploads(&self) -> u64 {
        let Some(tier) = self.tier() else { return 0 };
        let config = self.config();
        let is_delayed = config.remote_copy_lag_ms != 0 && config.remote_copy_lag_bytes != 0;
        if config.remote_log_copy_disable || is_delayed {
            return 0;
        }

        let (closed, _) = self.reader.closed_from(tier.end());
        let (unstable, _) = self.reader.closed_from(self.last_stable_offset());
        if closed > unstable {
            self.tier_state.upload_wanted.notify_one();
        }
        closed.saturating_sub(unstable)
    }

    pub(crate) fn remote(&self) -> Result<&Arc<Remote>, TierError> {
        self.host
            .remote
            .get()
            .ok_or_else(|| TierError::Local("this broker has no remote storage configured".to_owned()))
    }

    /// Wakes its consumers and its fetcher after a download.
    fn wake(&self) -> Wake {
        let this = self.weak();
        Box::new(move || {
            if let Some(this) = this.upgrade() {
                this.fetch_waiters.wake_all();
                this.host.following.mark_due(&this);
            }
        })
    }

    /// Uses the tier to complete the result of a local read. The tier is looked up after that read, so it includes the
    /// records that local retention has removed meanwhile.
    pub(super) fn with_tier(
        &self,
        local: Result<Fetched, PartitionError>,
        published: &Published,
        spec: FetchSpec,
    ) -> Result<Fetched, PartitionError> {
        let offset = spec.fetch_offset;
        let local_start = self.reader.log_start_offset();
        let Some(tier) = self.tier() else { return local };
        match local {
            _ if offset < tier.start => return Err(AccessError::OffsetOutOfRange.into()),
            Err(PartitionError::Refused(AccessError::OffsetOutOfRange)) if offset < local_start => {}
            local => return local.map(|fetched| Fetched { log_start_offset: tier.start, ..fetched }),
        }
        if offset >= tier.end() {
            // This broker's metadata is behind that of its leader, or behind the store.
            return Err(AccessError::OffsetNotAvailable.into());
        }

        let aborted = (spec.isolation == Isolation::ReadCommitted).then(Vec::new);
        let mut fetched = Fetched { log_start_offset: tier.start, aborted, ..self.nothing_fetched(published) };
        let max_bytes = spec.max_bytes.max(0) as usize;
        if max_bytes == 0 && !spec.min_one_batch {
            return Ok(fetched);
        }
        // All records in the tier are committed and in no open transaction, so no bound applies.
        match self
            .remote()?
            .plan((self.id(), &tier, local_start), offset, max_bytes, spec.min_one_batch, || self.wake())
        {
            Ok(Some(planned)) => {
                let (check, cuts) = (Check::Tier(planned.chunk), self.reader.cuts());
                fetched.found =
                    Found::Local(Box::new(LocalRange { range: planned.range, check, just_written: false, cuts }));
                fetched.aborted = fetched.aborted.and(Some(planned.aborted));
            }
            Ok(None) => {}
            Err(TierError::NotYet) => fetched.found = Found::Downloading,
            Err(error) => return Err(error.into()),
        }
        Ok(fetched)
    }

    /// The first record of the whole log with `timestamp` or a later one, if it lies below `bound`.
    ///
    /// # Errors
    /// Store and disk errors; `OffsetNotAvailable` if records were removed from the disk during the search, or the
    /// record may be lost.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
        bound: Offset,
    ) -> Result<Option<TimestampOffset>, PartitionError> {
        let local_start = self.reader.log_start_offset();
        if let Some(found) = self.search_tier(timestamp, local_start).await? {
            return Ok(Some(found).filter(|found| found.offset < bound));
        }
        let found = self.search_by_time(|reader| reader.offset_for_timestamp(timestamp, bound)).await?;
        // An earlier record with this time may be among the lost ones.
        let may_be_lost = self.reader.lost_from().is_some() && found.is_some_and(|it| it.offset <= local_start);
        if may_be_lost || (self.reader.log_start_offset() > local_start && self.tier().is_some()) {
            return Err(AccessError::OffsetNotAvailable.into());
        }
        Ok(found)
    }

    /// The first record with the largest timestamp of the whole log.
    ///
    /// # Errors
    /// Store and disk errors.
    pub async fn max_timestamp_offset(&self) -> Result<Option<TimestampOffset>, PartitionError> {
        let local = self.search_by_time(LogReader::max_timestamp_offset).await?;
        let local_start = self.reader.log_start_offset();
        let to_beat = local.map_or(0, |local| local.timestamp);
        let may_have_it =
            |tier: &Tier| tier.start < local_start && tier.manifest.is_some_and(|it| it.max_timestamp >= to_beat);
        let Some(tier) = self.tier().filter(may_have_it) else { return Ok(local) };

        match Box::pin(self.remote()?.max_timestamp(self.id(), &tier)).await? {
            timestamp if timestamp >= to_beat => Ok(self.search_tier(timestamp, local_start).await?.or(local)),
            _ => Ok(local),
        }
    }

    async fn search_tier(
        &self,
        timestamp: Timestamp,
        local_start: Offset,
    ) -> Result<Option<TimestampOffset>, PartitionError> {
        match self.tier() {
            Some(tier) if tier.end() < local_start => Err(AccessError::OffsetNotAvailable.into()),
            Some(tier) => Ok(Box::pin(self.remote()?.search((self.id(), &tier, local_start), timestamp)).await?),
            None => Ok(None),
        }
    }

    /// Raises the local start past segments that are tiered and have expired, once their objects are verified. Call it
    /// under the append lock.
    ///
    /// Followers normally take their start from the leader. But a follower on a full disk whose log ends below the
    /// tier's end may never get that far, so it applies retention itself.
    pub(crate) fn apply_local_retention(&self, log: &mut Log, now: Timestamp) -> Result<(), StorageError> {
        let (Some(tier), Ok(remote)) = (self.tier(), self.remote()) else { return Ok(()) };
        let is_full = self.directory().health.is_full();
        let is_behind = log.log_end_offset() < tier.end() && is_full;
        if !(self.leader_epoch().is_some() || is_behind) || remote.lacks(self.id(), &tier) {
            return Ok(());
        }

        let segments = log.segments();
        let start = log.log_start_offset();
        let high_watermark = if is_behind { log.log_end_offset() } else { self.high_watermark() };
        // The next leader of a mirror compares the last batch with the source's, so that stays on the disk.
        let keeps_last = !is_behind && log.config().mirror == MirrorPhase::Copying;
        let high_watermark = if keeps_last { high_watermark.min(log.log_end_offset() - 1) } else { high_watermark };

        let mut tiered_end = tier.end();
        if !is_behind {
            let (_, wanted_end) = log.locally_expired(now, high_watermark, tiered_end)?;
            let verified_end = self.tier_state.request_verification(wanted_end.filter(|end| *end > start));
            tiered_end = tiered_end.min(verified_end.max(start));
        }

        log.apply_local_retention(now, high_watermark, tiered_end)?;
        self.enforce(invariants::check_local_start(start, log.log_start_offset(), tier.end()))?;
        if log.segments() > segments {
            self.request_write_back(log);
        }
        Ok(())
    }

    /// Whether the segments below the local start must stay until their objects are verified. A follower takes its
    /// start from its leader, which may never have had these records, and so has not checked their objects.
    pub(crate) fn awaits_objects(&self) -> bool {
        let (first, start) = (self.reader.first_base_offset(), self.reader.log_start_offset());
        let has_last_copies = first < start
            && self.tier().is_some_and(|tier| tier.start < start)
            && self.reader.end_after_bytes(first, 0) <= start;
        has_last_copies
            && !self.tier_state.is_verified(start)
            && self.remote().is_ok()
            && !self.directory().health.is_full()
            && self.tier_state.request_verification(Some(start)) < start
    }

    /// If `action` would empty a follower's log and restart it after tiered records, returns the offset and the
    /// producer snapshot to restart with.
    ///
    /// # Errors
    /// `OffsetNotAvailable` until the metadata and the download have arrived; store errors.
    pub(super) fn restart_instead_of(&self, action: FollowerAction) -> Result<Option<(Offset, Bytes)>, PartitionError> {
        let offset = match action {
            FollowerAction::StartAt(offset) => offset,
            FollowerAction::TruncateTo(offset) if offset < self.reader.log_start_offset() => offset,
            _ => return Ok(None),
        };
        let tier = match self.tier() {
            Some(tier) if !milena_tier::needs_restart(&tier, offset) => return Ok(None),
            Some(tier) if offset <= tier.end() => tier,
            None if offset == 0 || !self.config.load().remote_storage_enable => return Ok(None),
            // This broker's metadata is behind that of its leader.
            _ => return Err(AccessError::OffsetNotAvailable.into()),
        };

        let remote = self.remote()?;
        let is_empty = self.reader.log_start_offset() == self.reader.log_end_offset();
        let offset = if is_empty && remote.begins_at_the_end() { tier.end() } else { offset };
        let accepted = accepted_loss(&self.host.newest_image());
        match remote.cached_producers(self.id(), &tier, offset, accepted, || self.wake()) {
            Err(TierError::NotYet) => Err(AccessError::OffsetNotAvailable.into()),
            outcome => Ok(Some(outcome?)),
        }
    }

    /// Empties the log. It begins at `offset`, with the producers of a snapshot.
    pub(super) fn restart(
        &self,
        log: &mut Log,
        (offset, producers): (Offset, Bytes),
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        tracing::info!(
            target: "kafka.log.remote.RemoteLogManager",
            "The local log of {} restarts at offset {offset} as an empty log: the earlier records are in remote \
             storage",
            self.topic_partition
        );
        let from = offset.min(log.log_start_offset());
        let restarted = self.cut(log, from, write_checkpoints, |log| {
            log.restart_with_producers(offset, &producers, now, Reason::Tiered)
        });
        if let Err(StorageError::Disk(error)) = &restarted
            && error.is_full()
        {
            self.note_full(error);
        }
        restarted
    }

    /// Whether the log ends below the tier, or has other records there.
    pub(crate) fn conflicts_with(&self, tier: &Tier) -> Result<bool, PartitionError> {
        if tier.is_on() { self.seek(|reader| milena_tier::conflicts(tier, reader)) } else { Ok(false) }
    }

    /// Replaces a log that conflicts with the tier by an empty one at its end, and leads. Cancel-safe.
    ///
    /// # Errors
    /// Store and disk errors; `NotLeader` if the metadata has changed meanwhile.
    pub async fn restart_to_lead(
        &self,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        let tier = self.tier_in(&self.host.image());
        let has_records = milena_tier::needs_restart(&tier, tier.end());
        let accepted = accepted_loss(&self.host.newest_image());
        let producers = if has_records {
            Some(self.remote()?.producers(self.id(), &tier, tier.end(), accepted).await?.1)
        } else {
            None
        };

        self.with_log(|log| {
            let image = self.host.image();
            let is_current =
                image.offset >= self.metadata_offset.load(Ordering::Relaxed) && self.tier_in(&image) == tier;
            let registration = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
            let registration =
                registration.filter(|it| it.leader == self.host.id && is_current && self.tier_state.awaits_tier());
            let registration = registration.ok_or(AccessError::NotLeader)?;
            if self.conflicts_with(&tier)? {
                match producers {
                    Some(producers) => self.restart(log, (tier.end(), producers), now, write_checkpoints)?,
                    None => self.start_at(log, tier.end(), now, write_checkpoints)?,
                }
                self.on_log_changed(log);
            }
            Ok(self.lead_or_follow(log, registration, &image)?)
        })
        .await
    }
}
