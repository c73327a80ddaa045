//! The tier as a source for corrupt batches. It needs no leader and no other replica.
//!
//! Only the store's response that an object does not exist shows that the tier lacks records. After any other failure,
//! the repair and the plan of a recovery wait.

use std::ops::Range;

use milena_integrity::Integrity;
use milena_metadata::record::Tier;
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::LogReader;
use milena_storage::scrub::{Piece, Wanted};

use super::{RepairError, Target};
use crate::scrubbing::objects::remote_of;
use crate::scrubbing::scrubber::Scrubber;
use crate::store_access::TierError;

impl Scrubber {
    /// Whether a repair may still restore some of the `corrupt` offsets of this broker's replica from the tier. A
    /// recovery must not give them up meanwhile.
    pub(in crate::scrubbing) fn may_restore_from_tier(
        &self,
        partition_id: TopicIdPartition,
        reader: &LogReader,
        corrupt: &[Range<Offset>],
    ) -> bool {
        let tier = self.tier_of(partition_id);
        let integrity = self.host().integrity.get(partition_id).integrity;
        let is_tiered = |offsets: &Range<Offset>| offsets.start.max(tier.start) < offsets.end.min(tier.end());
        let may_copy = self.is_enabled() && !reader.is_compacted() && integrity.may_replicate();
        may_copy && !self.has_found_no_copy(partition_id) && corrupt.iter().any(is_tiered)
    }

    /// Whether no source could repair the replica's corrupt segments in the last attempt.
    pub(super) fn has_found_no_copy(&self, partition_id: TopicIdPartition) -> bool {
        let corrupt = self.host().integrity.of(partition_id, corrupt_segments);
        self.repairs.unrestorable.lock().get(&partition_id) == Some(&corrupt)
    }

    /// Records the outcome of an attempt to repair the corrupt segments of `integrity`.
    pub(super) fn note_attempt(&self, target: &Target, integrity: &Integrity, failures: &[RepairError]) {
        let mut unrestorable = self.repairs.unrestorable.lock();
        if !failures.is_empty() && failures.iter().all(|it| it.is_costly && !it.awaits_store) {
            unrestorable.insert(target.partition_id, corrupt_segments(integrity));
        } else {
            unrestorable.remove(&target.partition_id);
        }
    }

    pub(super) fn tier_of(&self, partition_id: TopicIdPartition) -> Tier {
        self.host().newest_image().tiers.get(partition_id.topic_id, partition_id.partition)
    }

    /// Fails unless the cluster's store responds.
    pub(super) async fn check_store(&self) -> Result<(), RepairError> {
        let remote = remote_of(&self.node).map_err(awaits_store)?;
        remote.check_marker(&self.host().newest_image()).await.map_err(|error| awaits_store(error.into()))
    }

    /// Returns the first wanted batches; `None` if the tier lacks them, or has those of another history.
    pub(super) async fn piece_from_tier(&self, target: &Target, wanted: &Wanted) -> Result<Option<Piece>, RepairError> {
        let (tier, start) = (self.tier_of(target.partition_id), wanted.offsets.start);
        if !(tier.start..tier.end()).contains(&start) {
            return Ok(None);
        }

        let remote = remote_of(&self.node).map_err(awaits_store)?;
        let chunk = Box::pin(remote.batches_at(target.partition_id, &tier, start)).await;
        let Some(chunk) = chunk.map_err(|error| RepairError { is_costly: true, ..awaits_store(error) })? else {
            // An empty mount point lacks every object.
            return self.check_store().await.map(|()| None);
        };
        Ok(Some(milena_tier::piece_of(&chunk, wanted, |offset| target.reader.epoch_for_offset(offset))))
    }
}

fn corrupt_segments(integrity: &Integrity) -> Vec<Offset> {
    integrity.corrupt.keys().copied().collect()
}

fn awaits_store(error: TierError) -> RepairError {
    let reason = format!(
        "its corrupt records are in remote storage, which cannot be read now (see \"A corrupt local segment\" in \
         docs/tiering.md): {error}"
    );
    RepairError { awaits_store: true, ..RepairError::cheap(reason) }
}
