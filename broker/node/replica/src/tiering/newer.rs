//! Searches the store for uploads that the metadata has lost in a restore.
//!
//! A failed read proves nothing. If the leader's log may lack records that a newer object has, the leader reads that
//! object, rebuilds the catalog from the segments, or waits. Only the operator lets it continue without the object.
//!
//! Restored metadata may point to an old manifest, say version 5. So a new leader lists the stored manifests. Version 7
//! or higher shows that the metadata is outdated. Version 6 alone proves nothing, because a failed upload can leave it
//! behind. The leader trusts version 6 only if version 5 is lost, or if there is an offset gap between the remote and
//! local logs. If the metadata is outdated, the leader commits the newest readable manifest that continues version 5.
//! It ignores manifests from an earlier restore that the operator has undone, even if version 5 is lost. The cluster
//! also sets `remote.log.orphan.removal.paused`, which stops all deletions from the object store.
//!
//! The newer manifest may list segments that the restored metadata does not know. The leader's log may end before these
//! segments do, or hold different records, for example if it was restored too. The leader then trusts its local log,
//! and drops those of the segments that reach past the log's start. The leader keeps the remote segment in which its
//! log starts, if the log already reached that segment's end before the election.
//!
//! If a manifest cannot be read in whole or in part, the leader rebuilds it from each segment's index and first batch.
//! The rebuild also pauses object deletion. It fails if the log was ever compacted (which leaves offset gaps), has more
//! than 50,000 segments, has an unreadable segment that it may need, or has two different segments that end at the same
//! offset (possible after a restore).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::record::Tier;
use milena_protocol::Offset;
use milena_protocol::record_batch::BATCH_HEADER_BYTES;
use milena_tier::{Catalog, Kind, MANIFESTS, Object, ObjectId, SEGMENTS};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::led::LedPartition;
use crate::store_access::{TierError, accepted_loss, consent_command};

/// Maximum manifests of one listing.
const MANIFESTS_MAX: usize = 100_000;
/// A rebuild reads every index, so one that has failed is not repeated sooner.
const REBUILD_INTERVAL: Duration = Duration::from_mins(10);

/// The result of a search in a store that is ahead of the metadata.
pub(super) struct Newer {
    /// The highest version that was found in the store.
    pub(super) version: i64,
    /// The newest catalog that continues the metadata's tier.
    pub(super) found: Option<Catalog>,
    /// The catalog of the metadata's tier; `None` if it cannot be read.
    pub(super) own: Option<Arc<Catalog>>,
}

/// When rebuilds have failed, by the upload that they were to reach and the log start offset.
#[derive(Default)]
pub(super) struct Rebuilds(BTreeMap<(ObjectId, Offset), Instant>);

impl Rebuilds {
    pub(super) fn has_failed_lately(&self, id: ObjectId, tier: &Tier) -> bool {
        self.0.get(&(id, tier.start)).is_some_and(|time| time.elapsed() < REBUILD_INTERVAL)
    }

    pub(super) fn note_failure(&mut self, id: ObjectId, tier: &Tier) {
        self.0.retain(|_, time| time.elapsed() < REBUILD_INTERVAL);
        self.0.insert((id, tier.start), Instant::now());
    }
}

/// Returns `None` if the store is not ahead of the metadata. Fails while the leader must wait for an unreadable object.
///
/// A failed attempt leaves a manifest of the next version, too. That one counts only if the metadata's tier is incomplete.
pub(super) async fn search(
    led: &LedPartition,
    tier: &Tier,
    has_gap: bool,
    rebuilds: &mut Rebuilds,
) -> Result<Option<Newer>, TierError> {
    let (remote, partition_id) = (&led.context.remote, led.partition.id());
    let awaits_tier = led.partition.tier_state.awaits_tier();
    let needed_end = needed_end(tier, led.partition.reader().log_start_offset(), has_gap, awaits_tier);
    if needed_end.is_some() {
        // The listing of an empty mount point proves nothing.
        led.context.check_store().await?;
    }

    // After a failover, the listings of all new leaders must not crowd out the readers.
    let _lister = led.context.enter_as_remover().await;
    let mut manifests = list_manifests(led, tier.version).await?;
    if manifests.is_empty() && !has_gap && !awaits_tier {
        return Ok(None);
    }
    let own = match led.catalog(tier).await {
        Err(error) if error.is_lost() => None,
        own => Some(own?),
    };
    let mut version = manifests.last().map_or(tier.version, |newest| newest.version);
    if version <= tier.version + 1 && !has_gap && own.is_some() {
        return Ok(None);
    }

    let continues = |found: &Catalog| found.covers(tier) && own.as_ref().is_none_or(|own| found.continues(own));
    let mut found = None;
    let mut unreadable = None;
    let mut read_version = tier.version;
    while found.is_none()
        && let Some(candidate) = manifests.pop()
    {
        match remote.load_catalog(partition_id, candidate).await {
            Err(error) if error.is_lost() => unreadable = unreadable.or(Some(candidate.object(Kind::Manifest))),
            loaded => {
                found = Some(loaded?).filter(continues);
                read_version = read_version.max(candidate.version);
            }
        }
    }

    let is_short = |found: Option<&Catalog>| needed_end.is_some_and(|end| found.is_none_or(|found| found.end < end));
    if is_short(found.as_ref()) {
        let segment = newest_segment(led, read_version, awaits_tier).await?;
        if let Some(object) = unreadable.or(segment) {
            let is_accepted = accepted_loss(&led.context.image()) == Some(object.id.nonce);
            let mut has_newest = false;
            if let Some(segment) = segment.filter(|it| is_accepted || !rebuilds.has_failed_lately(it.id, tier)) {
                match remote.rebuild_newer_catalog(partition_id, tier, read_version).await? {
                    Some(rebuilt) if continues(&rebuilt) => {
                        has_newest = rebuilt.reaches(&segment);
                        found = Some(rebuilt);
                    }
                    _ => rebuilds.note_failure(segment.id, tier),
                }
            }
            if !has_newest && is_short(found.as_ref()) && !is_accepted {
                return Err(wait_for(led, object));
            }
            version = segment.map_or(version, |it| it.id.version.max(version));
        }
    }
    Ok((version > tier.version).then_some(Newer { version, found, own }))
}

/// The offset below which the store may have records that neither the metadata's tier nor the leader's log has. `None`
/// if the two have all records together.
fn needed_end(tier: &Tier, local_start: Offset, has_gap: bool, awaits_tier: bool) -> Option<Offset> {
    if awaits_tier {
        return Some(Offset::MAX);
    }
    // Before its first upload, a tier starts where the leader's log does.
    let may_lack_oldest = tier.manifest.is_none() && tier.start > 0;
    (has_gap || may_lack_oldest).then_some(local_start)
}

/// The manifests above `version`, the oldest first.
async fn list_manifests(led: &LedPartition, version: i64) -> Result<Vec<ObjectId>, TierError> {
    let remote = &led.context.remote;
    let parse = move |name: &str| {
        let object = Object::parse(&format!("{MANIFESTS}{name}"))?;
        (object.kind == Kind::Manifest && object.id.version > version).then_some(object.id)
    };
    let prefix = remote.prefix(led.partition.id()) + MANIFESTS;
    let names = remote.list(prefix, Box::new(move |name, _| parse(name).is_some()), MANIFESTS_MAX).await?;

    let mut manifests: Vec<ObjectId> = names.iter().filter_map(|name| parse(name)).collect();
    manifests.sort_unstable();
    Ok(manifests)
}

/// The newest object of a segment above `version`.
async fn newest_segment(led: &LedPartition, version: i64, awaits_tier: bool) -> Result<Option<Object>, TierError> {
    let remote = &led.context.remote;
    let newest = Arc::new(Mutex::new(None::<Object>));
    let listed = Arc::clone(&newest);
    let note = move |name: &str, size: u64| {
        let object = Object::parse(&format!("{SEGMENTS}{name}"));
        let mut listed = listed.lock();
        *listed = object.filter(|it| it.id.version > version && counts(it.kind, size, awaits_tier)).max(*listed);
        false
    };
    remote.list(remote.prefix(led.partition.id()) + SEGMENTS, Box::new(note), 1).await?;

    let object = *newest.lock();
    Ok(object)
}

/// Whether the leader must not continue without a newer object of this kind and size.
fn counts(kind: Kind, size: u64, awaits_tier: bool) -> bool {
    // An upload writes its index last. The chunks of an unfinished one may have the last copy of a gap's records, but
    // were never part of the tier that an elected broker continues. An attempt to skip a gap leaves one empty batch.
    kind == Kind::Index || (!awaits_tier && size != BATCH_HEADER_BYTES as u64)
}

/// Reports the wait to the doctor, and returns the error for the log.
fn wait_for(led: &LedPartition, object: Object) -> TierError {
    let (partition, remote) = (&led.partition, &led.context.remote);
    // The doctor cuts a line after 500 characters.
    let message = format!(
        "{} waits for the object {object}, whose upload is unreadable or incomplete, and may have records that this \
         broker lacks. Restore the objects. To give up these records, run: {}",
        partition.topic_partition,
        consent_command(object.id)
    );
    let error = TierError::Local(format!("{message} (the object's prefix is {})", remote.prefix(partition.id())));
    remote.note_loss(message);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_may_lack_records_needs_newer_objects() {
        let from = |start| Tier { start, ..Tier::NONE };
        assert_eq!(needed_end(&from(0), 0, false, false), None);
        assert_eq!(needed_end(&from(0), 40, true, false), Some(40));
        assert_eq!(needed_end(&from(40), 40, false, false), Some(40));
        assert_eq!(needed_end(&from(40), 0, false, true), Some(Offset::MAX));
    }

    #[test]
    fn an_unfinished_upload_counts_only_for_a_gap_and_only_with_records() {
        for (kind, size, for_gap, for_restart) in [
            (Kind::Index, 0, true, true),
            (Kind::Chunk(0), 100, true, false),
            (Kind::Chunk(0), 0, true, false),
            (Kind::Chunk(0), BATCH_HEADER_BYTES as u64, false, false),
        ] {
            assert_eq!(
                [counts(kind, size, false), counts(kind, size, true)],
                [for_gap, for_restart],
                "{kind:?} {size}"
            );
        }
    }
}
