//! The leader's versions of a tier, one after the other: it uploads a segment or drops expired ones, and commits a manifest.

use std::sync::Arc;

use milena_metadata::decide::TierChange;
use milena_metadata::record::{Tier, TierRecord};
use milena_tier::{Kind, MANIFESTS, Object, ObjectId, Successor, check_successor, needs_restart};
use tokio::time::sleep;

use super::garbage::Garbage;
use super::led::{Led, Pauses, submit};
use super::upload::upload;
use crate::remote::TierError;
use crate::replica::partition::{PartitionError, Refusal};

/// Maximum manifests of one listing.
const MANIFESTS_MAX: usize = 100_000;

struct Manifests<'a> {
    led: &'a Led,
    /// The `first_version` of the tier for which the store was found not to be ahead of the metadata.
    surveyed: Option<i64>,
    garbage: Garbage<'a>,
}

/// Runs for ever.
pub(super) async fn keep(led: &Led) {
    let (mut manifests, mut pauses) =
        (Manifests { led, surveyed: None, garbage: Garbage::new(led) }, Pauses::new(&led.duties));
    loop {
        match manifests.step().await {
            Ok(has_committed) => {
                pauses.on_success();
                if !has_committed {
                    sleep(led.duties.interval()).await;
                }
            }
            Err(error) => {
                manifests.surveyed = None;
                pauses.after_failure(&led.partition, "copy to remote storage", &error).await;
            }
        }
    }
}

/// For an elected broker that awaits the tier: commits the newest manifest, if the metadata is older than the store.
pub(super) async fn find_newest(led: &Led) -> Result<(), PartitionError> {
    let (tier, mut manifests) = (led.tier(), Manifests { led, surveyed: None, garbage: Garbage::new(led) });
    if needs_restart(&tier, tier.end()) {
        manifests.survey(&tier, false).await?;
    }
    Ok(())
}

impl Manifests<'_> {
    /// Returns whether it has committed something.
    async fn step(&mut self) -> Result<bool, PartitionError> {
        let (led, partition) = (self.led, &self.led.partition);
        // In this order, a local start behind the tier is no race with retention.
        let (local_start, tier) = (partition.reader().log_start_offset(), led.tier());
        let is_tiered = led.duties.image().is_tiered(&partition.topic_partition.topic);
        let has_gap = is_tiered && local_start > tier.end();

        if self.surveyed != Some(tier.first_version) || has_gap {
            if tier.is_on() && self.survey(&tier, has_gap).await? {
                return Ok(true);
            }
            self.surveyed = Some(tier.first_version).filter(|_| !has_gap);
            self.garbage.look_for_orphans();
        }
        if has_gap {
            if tier.manifest.is_some() {
                tracing::warn!(
                    target: "kafka.log.remote.RemoteLogManager",
                    "{} starts at offset {local_start} from now on: this log begins there, and remote storage ends at {}",
                    partition.topic_partition, tier.end()
                );
            }
            return led.raise_start(local_start, partition.epoch_at(local_start)).await.map(|()| true);
        }

        // A full store refuses the commit, and takes it after the removal.
        let has_committed = if tier.is_on() { self.advance(&tier).await } else { Ok(false) };
        self.garbage.collect().await;
        has_committed
    }

    /// Commits the next version if there is a reason for one.
    async fn advance(&mut self, tier: &Tier) -> Result<bool, PartitionError> {
        let (led, partition, base) = (self.led, &self.led.partition, tier.end());
        let (cuts, stable) = (partition.reader().cuts(), partition.last_stable_offset());
        let may_copy = !partition.config().remote_log_copy_disable && partition.reader().closed_from(base).0 > 0;
        let closed = if may_copy { led.read(move |reader| reader.closed_segment(base, stable)).await? } else { None };
        let has_expired = tier.manifest.is_some_and(|it| it.segments > 0 && it.oldest.end <= tier.start);
        if closed.is_none() && !has_expired && !self.garbage.awaits_version(tier.version + 1) {
            return Ok(false);
        }

        let _copier =
            led.duties.copiers.enter(|| led.duties.node.settings().remote_log_manager_copier_thread_pool_size).await;
        let (catalog, id) = (led.catalog(tier).await?, self.id(tier.version + 1));
        self.garbage.add(catalog.objects_below(tier.start).collect());
        led.duties.check_store().await?;

        let mut written = Vec::new();
        let added = match closed {
            Some(closed) => {
                let uploaded = upload(led, id, base, (closed, cuts), &mut written).await;
                Some(uploaded.inspect_err(|_| self.garbage.add_unread(written))?)
            }
            None => None,
        };
        let next = catalog.next(id, tier.start, added);
        check_successor(tier, &next.catalog, stable).map_err(|broken| partition.on_broken_invariant(&broken))?;
        self.commit(TierChange::Manifest, tier, id, next).await?;
        Ok(true)
    }

    /// Looks for manifests that the metadata has lost in a restore, and continues the newest. Returns whether it did.
    ///
    /// A failed attempt leaves a manifest of the next version, too. That one counts only if the metadata's tier is incomplete.
    async fn survey(&mut self, tier: &Tier, has_gap: bool) -> Result<bool, PartitionError> {
        let (duties, place, version) = (&self.led.duties, self.led.partition.place(), tier.version);
        let (remote, partition) = (&duties.remote, &self.led.partition);
        // After a failover, the listings of all new leaders must not crowd out the readers.
        let _lister = duties.enter_as_remover().await;
        let parse = move |name: &str| {
            let object = Object::parse(&format!("{MANIFESTS}{name}"))?;
            (object.kind == Kind::Manifest && object.id.version > version).then_some(object.id)
        };
        let names = remote
            .list(remote.prefix(place) + MANIFESTS, Box::new(move |name| parse(name).is_some()), MANIFESTS_MAX)
            .await;
        let mut newer: Vec<ObjectId> = names.map_err(TierError::from)?.iter().filter_map(|name| parse(name)).collect();
        newer.sort_unstable();
        if newer.is_empty() && !has_gap {
            return Ok(false);
        }

        let own = self.led.catalog(tier).await;
        let is_incomplete = has_gap || own.as_ref().is_err_and(TierError::is_lost);
        let Some(newest) = newer.last().filter(|newest| newest.version > version + 1 || is_incomplete) else {
            return Ok(own.map(|_| false)?);
        };
        let (id, mut found) = (self.id(newest.version + 1), None);
        while found.is_none()
            && let Some(candidate) = newer.pop()
        {
            found = match remote.load_catalog(place, candidate).await {
                Err(error) if error.is_lost() => None,
                loaded => Some(Arc::new(loaded?)),
            };
        }

        let continued = found.as_ref().map(|found| {
            let start = if tier.manifest.is_some() { found.start.max(tier.start) } else { found.start };
            found.next(id, start, None)
        });
        let next = match (continued, found) {
            (Some(next), _) if partition.awaits_tier() || !partition.conflicts_with(&wanted(tier, id, &next))? => next,
            // The log lacks the newer records, and may have others at their offsets. The metadata's own manifest may be gone.
            (_, Some(found)) if tier.manifest.is_some() => {
                let earlier = found.back_to(tier);
                earlier.next(id, earlier.start, None)
            }
            _ => own?.next(id, tier.start, None),
        };
        tracing::warn!(
            target: "kafka.log.remote.RemoteLogManager",
            "The remote store knows more of {} than the metadata. Its tier goes on with the offsets {} to {}, and no object is \
             removed while remote.log.orphan.removal.paused is set",
            self.led.partition.topic_partition, next.catalog.start, next.catalog.end
        );
        self.commit(TierChange::Found, tier, id, next).await?;
        Ok(true)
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
        let (duties, place) = (&self.led.duties, self.led.partition.place());
        let wanted = TierRecord { topic_id: place.0, partition_id: place.1, tier: wanted(tier, id, &next) };
        for (object, bytes) in next.writes {
            duties.remote.put(place, object, bytes).await.map_err(TierError::from)?;
        }
        // The store may have been exchanged during the writes.
        duties.check_store().await?;

        submit(&duties.node, change, self.led.leader_epoch, tier.version, wanted).await;
        if ObjectId::of_manifest(&self.led.tier()) != Some(id) {
            return Err(Refusal::NotLeader.into());
        }
        duties.remote.keep_catalog(place, id, next.catalog);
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
