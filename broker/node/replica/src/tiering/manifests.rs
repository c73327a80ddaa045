//! The leader creates the versions of a tier one at a time: it uploads a segment or drops expired ones, and commits a
//! manifest.

use std::time::Duration;

use milena_metadata::decide::{ChangeTier, TierChange};
use milena_metadata::record::{Tier, TierRecord};
use milena_object_store::Failure;
use milena_protocol::Offset;
use milena_storage::Reason;
use milena_tier::{Catalog, Object, ObjectId, Successor, check_successor, is_upload_due, needs_restart};
use tokio::time::{Instant, timeout};

use super::gap::{self, Verdict};
use super::garbage::Garbage;
use super::led::{Backoff, LedPartition, request, submit};
use super::newer::{self, Newer, Rebuilds};
use super::upload::{upload, upload_gap};
use crate::replica::partition::{AccessError, PartitionError};
use crate::store_access::TierError;

/// The shortest pause between two checks of a gap.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this many steps without a commit, a leader with local copies of its tier checks that the store still has the
/// manifest.
const STEPS_BETWEEN_CHECKS: u32 = 10;

struct Manifests<'a> {
    led: &'a LedPartition,
    /// The `first_version` of the tier for which the store was found not to be ahead of the metadata.
    searched_version: Option<i64>,
    garbage: Garbage<'a>,
    began: Instant,
    idle_steps: u32,
}

/// Runs for ever.
pub(super) async fn keep(led: &LedPartition) {
    let (mut manifests, mut backoff, mut rebuilds) =
        (Manifests::new(led), Backoff::new(&led.context), Rebuilds::default());
    loop {
        match Box::pin(manifests.step(&mut rebuilds)).await {
            Ok(has_committed) => {
                backoff.on_success();
                if !has_committed {
                    _ = timeout(manifests.pause(), led.partition.tier_state.upload_wanted.notified()).await;
                }
            }
            Err(error) => {
                manifests.searched_version = None;
                backoff.after_failure(&led.partition, "copy segments to remote storage", &error).await;
            }
        }
    }
}

/// For an elected broker that awaits the tier: commits the newest manifest, if the metadata's is older or lost.
pub(super) async fn find_newest(led: &LedPartition, rebuilds: &mut Rebuilds) -> Result<(), PartitionError> {
    let mut manifests = Manifests::new(led);
    // One listing may not show all newer manifests.
    loop {
        let tier = led.tier();
        if !needs_restart(&tier, tier.end()) || !manifests.recover(&tier, false, rebuilds).await? {
            return Ok(());
        }
    }
}

impl<'a> Manifests<'a> {
    fn new(led: &'a LedPartition) -> Self {
        Self { led, searched_version: None, garbage: Garbage::new(led), began: Instant::now(), idle_steps: 0 }
    }

    /// A new leader with a gap waits for the first fetches of its followers.
    fn pause(&self) -> Duration {
        let interval = self.led.context.interval();
        if self.searched_version.is_none() { interval.min(self.began.elapsed().max(POLL_INTERVAL)) } else { interval }
    }

    /// Runs one step. Returns whether a change was committed.
    async fn step(&mut self, rebuilds: &mut Rebuilds) -> Result<bool, PartitionError> {
        let (led, partition) = (self.led, &self.led.partition);
        // In this order, a local start past the tier's end cannot come from a race with retention.
        let (local_start, tier) = (partition.reader().log_start_offset(), led.tier());
        let is_tiered = led.context.image().is_tiered(&partition.topic_partition.topic);
        let has_gap = is_tiered && local_start > tier.end();

        if self.searched_version != Some(tier.first_version)
            || has_gap
            || led.context.remote.has_lost(partition.id(), &tier)
        {
            let recovered = if tier.is_on() { self.recover(&tier, has_gap, rebuilds).await } else { Ok(false) };
            // A follower that has the missing records need not wait for the store.
            if recovered.is_err() && has_gap && gap::has_successor(led, &(tier.end()..local_start)) {
                partition.give_way(led.leader_epoch);
            }
            if recovered? {
                return Ok(true);
            }
            if led.context.remote.has_lost(partition.id(), &tier) {
                let name = &partition.topic_partition;
                led.context.remote.note_loss(format!(
                    "the manifest (list of segments) of {name} is lost and cannot be rebuilt from the remote segments"
                ));
            }
            self.garbage.on_tier(tier.first_version);
            self.searched_version = Some(tier.first_version).filter(|_| !has_gap);
        }
        if has_gap {
            return self.close_gap(&tier, local_start).await;
        }

        // A full store rejects the commit, so garbage is removed even after a failure.
        let has_committed = if tier.is_on() { self.advance(&tier).await } else { Ok(false) };
        self.garbage.collect().await;
        has_committed
    }

    /// Acts on a log that starts after the tier. Returns whether it has committed something.
    async fn close_gap(&mut self, tier: &Tier, local_start: Offset) -> Result<bool, PartitionError> {
        let (led, partition) = (self.led, &self.led.partition);
        // A tier begins where the leader's log does.
        let verdict = if tier.is_on() {
            gap::judge(led, &(tier.end()..local_start), self.began.elapsed())
        } else {
            Verdict::Skip
        };
        match verdict {
            Verdict::GiveWay => {
                partition.give_way(led.leader_epoch);
                Ok(false)
            }
            Verdict::WaitFor(_) => Ok(false),
            Verdict::Skip if tier.start == tier.end() => {
                if tier.is_on() {
                    // The store may have been unmounted during the search.
                    led.context.check_store().await?;
                }
                led.raise_start(local_start, partition.epoch_at(local_start), Reason::Replication).await.map(|()| true)
            }
            Verdict::Skip => {
                let (catalog, id, mut written) = (led.catalog(tier).await?, self.id(tier.version + 1), Vec::new());
                led.context.check_store().await?;
                let added = upload_gap(led, id, (tier, local_start), &mut written).await;
                let added = added.inspect_err(|error| self.on_failed_upload(written, error))?;
                self.commit(TierChange::Manifest, tier, id, catalog.next(id, tier.start, Some(added))).await?;
                tracing::error!(
                    target: "kafka.log.remote.RemoteLogManager",
                    "The offsets {} to {} of {} are lost: neither remote storage nor an in-sync replica has a readable \
                     copy. Consumers skip them",
                    tier.end(), added.0.extent.end - 1, partition.topic_partition
                );
                Ok(true)
            }
        }
    }

    /// Commits the next version if there is a reason for one.
    async fn advance(&mut self, tier: &Tier) -> Result<bool, PartitionError> {
        let (led, partition, base) = (self.led, &self.led.partition, tier.end());
        let (cuts, stable) = (partition.reader().cuts(), partition.last_stable_offset());
        let may_copy = !partition.config().remote_log_copy_disable && partition.reader().closed_from(base).0 > 0;
        let closed = if may_copy { led.read(move |reader| reader.closed_segment(base, stable)).await? } else { None };
        let now = led.context.node.now();
        let closed = closed.filter(|it| is_upload_due(&partition.config(), it.timestamp, it.newer_bytes, now));
        let has_expired = tier.manifest.is_some_and(|it| it.segments > 0 && it.oldest.end <= tier.start);
        if closed.is_none() && !has_expired && !self.garbage.awaits_version(tier.version + 1) {
            self.idle_steps = (self.idle_steps + 1) % STEPS_BETWEEN_CHECKS;
            if self.idle_steps == 0 && partition.reader().log_start_offset() < base {
                led.verify_manifest(tier).await?;
            }
            return Ok(false);
        }

        let _copier =
            led.context.copiers.enter(|| led.context.node.settings().remote_log_manager_copier_thread_pool_size).await;
        if closed.is_some() {
            led.verify_manifest(tier).await?;
        }
        let (catalog, id) = (led.catalog(tier).await?, self.id(tier.version + 1));
        self.garbage.add(catalog.objects_below(tier.start).collect());
        led.context.check_store().await?;

        let mut written = Vec::new();
        let added = match closed {
            Some(closed) => {
                let uploaded = upload(led, id, base, (closed, cuts), &mut written).await;
                Some(uploaded.inspect_err(|error| self.on_failed_upload(written, error))?)
            }
            None => None,
        };
        let next = catalog.next(id, tier.start, added);
        check_successor(tier, &next.catalog, stable).map_err(|broken| partition.on_broken_invariant(&broken))?;
        self.commit(TierChange::Manifest, tier, id, next).await?;
        Ok(true)
    }

    /// Schedules the removal of the written objects. Only a request without a response can leave an unknown object.
    /// After another error of the store there is no listing, which would add load to a store that may be overloaded.
    fn on_failed_upload(&mut self, written: Vec<Object>, error: &PartitionError) {
        self.garbage.add_unread(written);
        if !matches!(error, PartitionError::Tier(TierError::Store(error)) if error.kind != Failure::NoResponse) {
            self.garbage.look_for_orphans();
        }
    }

    /// Replaces the metadata's manifest if it is outdated or lost. Returns whether a new manifest was committed.
    async fn recover(&mut self, tier: &Tier, has_gap: bool, rebuilds: &mut Rebuilds) -> Result<bool, PartitionError> {
        Ok(self.recover_newer_manifest(tier, has_gap, rebuilds).await? || self.rebuild_if_lost(tier, rebuilds).await?)
    }

    /// Rebuilds a lost manifest or page from the objects of the segments. Returns whether a new manifest was committed.
    async fn rebuild_if_lost(&mut self, tier: &Tier, rebuilds: &mut Rebuilds) -> Result<bool, PartitionError> {
        let (context, partition_id) = (&self.led.context, self.led.partition.id());
        let Some(lost) = ObjectId::of_manifest(tier) else { return Ok(false) };
        if !context.remote.has_lost(partition_id, tier) || rebuilds.has_failed_lately(lost, tier) {
            return Ok(false);
        }
        context.check_store().await?;
        match context.remote.load_catalog(partition_id, lost).await {
            Err(error) if error.is_lost() => {}
            catalog => {
                context.remote.keep_catalog(partition_id, lost, catalog?);
                return Ok(false);
            }
        }

        let Some(catalog) = context.remote.rebuild_catalog(partition_id, tier).await? else {
            rebuilds.note_failure(lost, tier);
            return Ok(false);
        };
        tracing::warn!(
            target: "kafka.log.remote.RemoteLogManager",
            "The manifest (list of segments) of {} in remote storage was lost, and is being rebuilt from its {} \
             segments. The cluster sets remote.log.orphan.removal.paused, and deletes no remote objects until you \
             remove that config: see docs/tiering.md",
            self.led.partition.topic_partition, catalog.segments.len()
        );
        let id = self.id(tier.version + 1);
        self.commit(TierChange::Found, tier, id, catalog.next(id, tier.start, None)).await?;
        Ok(true)
    }

    /// Continues from the newest upload, if the metadata has lost uploads in a restore. Returns whether a new manifest
    /// was committed.
    async fn recover_newer_manifest(
        &mut self,
        tier: &Tier,
        has_gap: bool,
        rebuilds: &mut Rebuilds,
    ) -> Result<bool, PartitionError> {
        let search = Box::pin(newer::search(self.led, tier, has_gap, rebuilds));
        let Some(Newer { version, found, own }) = search.await? else { return Ok(false) };

        let (partition, id) = (&self.led.partition, self.id(version + 1));
        let continued = found.as_ref().map(|found| found.next(id, found.start_after(tier), None));
        let next = match (continued, found) {
            (Some(next), _)
                if partition.tier_state.awaits_tier() || !partition.conflicts_with(&wanted(tier, id, &next))? =>
            {
                next
            }
            // The log lacks the newer records, and may have others at their offsets. The metadata's own manifest may be gone.
            (_, Some(found)) => {
                let earlier = found.back_to(tier, self.end_of_agreement(tier, &found));
                earlier.next(id, earlier.start, None)
            }
            _ => match own {
                Some(own) => own.next(id, tier.start, None),
                // The manifest may still be rebuilt from the segments.
                None => return Ok(false),
            },
        };
        tracing::warn!(
            target: "kafka.log.remote.RemoteLogManager",
            "The list of segments of {} in remote storage is newer than the cluster metadata, for example because the \
             metadata was restored from a backup. The remote log now has start offset {} and end offset {}. The \
             cluster sets remote.log.orphan.removal.paused, and deletes no remote objects until you remove that \
             config: see docs/tiering.md",
            self.led.partition.topic_partition, next.catalog.start, next.catalog.end
        );
        self.commit(TierChange::Found, tier, id, next).await?;
        Ok(true)
    }

    /// The offset up to which `found` is kept for a log that ends below it. It covers all records that the log has
    /// deleted locally because they were tiered.
    fn end_of_agreement(&self, tier: &Tier, found: &Catalog) -> Offset {
        let reader = self.led.partition.reader();
        let local_start = reader.log_start_offset();
        // Replicas close segments at different offsets, so the log may start inside a tiered one.
        let is_older = |offset| reader.epoch_for_offset(offset).is_some_and(|epoch| epoch < self.led.leader_epoch);
        let end = found.from(local_start - 1).first().map(|segment| segment.extent.end);
        let end = end.filter(|end| *end <= reader.log_end_offset() && is_older(end - 1) && local_start > tier.end());
        end.unwrap_or(local_start).max(tier.end())
    }

    fn id(&self, version: i64) -> ObjectId {
        ObjectId { version, leader_epoch: self.led.leader_epoch, nonce: rand::random() }
    }

    async fn commit(
        &mut self,
        change: TierChange,
        tier: &Tier,
        id: ObjectId,
        next: Successor,
    ) -> Result<(), PartitionError> {
        let (context, topic_id_partition) = (&self.led.context, self.led.partition.id());
        let wanted = TierRecord {
            topic_id: topic_id_partition.topic_id,
            partition_id: topic_id_partition.partition,
            tier: wanted(tier, id, &next),
        };
        let commit = async {
            for (object, bytes) in next.writes {
                context.remote.put(topic_id_partition, object, bytes).await.map_err(TierError::from)?;
            }
            // The store may have been exchanged during the writes.
            let store_id = Some(context.check_store().await?);
            let request = request(&context.node, change, self.led.leader_epoch, wanted);
            submit(&context.node, ChangeTier { based_on: tier.version, store_id, ..request }).await;
            if ObjectId::of_manifest(&self.led.tier()) == Some(id) {
                Ok(())
            } else {
                Err(AccessError::NotLeader.into())
            }
        };
        commit.await.inspect_err(|_: &PartitionError| self.garbage.look_for_orphans())?;

        context.remote.keep_catalog(topic_id_partition, id, next.catalog);
        self.garbage.add(next.dropped);
        Ok(())
    }
}

/// The tier after the commit of `next`.
fn wanted(tier: &Tier, id: ObjectId, next: &Successor) -> Tier {
    let catalog = &next.catalog;
    let first = catalog.segments.first().filter(|first| first.base == catalog.start);
    let start_epoch =
        if catalog.start == tier.start { tier.start_epoch } else { first.map_or(-1, |first| first.first_epoch) };
    Tier { version: id.version, start: catalog.start, start_epoch, manifest: catalog.summary(), ..*tier }
}
