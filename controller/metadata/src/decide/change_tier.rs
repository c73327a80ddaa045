//! A broker changes what the metadata says about remote storage.
//!
//! The response is empty: the broker reads the outcome from its image. A repeated change does nothing, and a refused
//! change can never be accepted later.

use uuid::Uuid;

use crate::image::{MetadataImage, name_store, pause_removal};
use crate::record::{Record, Tier, TierRecord};

use super::broker_heartbeat::current_registration;
use super::{Context, Decision, Response};

/// A broker's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeTier {
    pub broker_id: i32,
    /// The epoch of its registration.
    pub broker_epoch: i64,
    /// The epoch in which it leads the partition.
    pub leader_epoch: i32,
    /// What changes.
    pub change: TierChange,
    /// The version that a new manifest continues.
    pub based_on: i64,
    /// The partition, and the values that `change` names.
    pub wanted: TierRecord,
    /// The store that has the new manifest; `None` for a change without a manifest.
    pub store_id: Option<Uuid>,
}

/// The kinds of change. Only the leader may request the first three.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierChange {
    /// Raises the log start, and begins the tier if there is none. It needs no store.
    Start,
    /// Commits the next manifest.
    Manifest,
    /// Commits a manifest with its log start after the store was found to be ahead of the metadata. Pauses the removal of objects.
    Found,
    /// Pauses the removal of objects, because the broker's metadata was replaced.
    Pause,
    /// The store has no more objects of this deleted topic.
    Forget,
}

impl TierChange {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 5] = [Self::Start, Self::Manifest, Self::Found, Self::Pause, Self::Forget];
}

pub(super) fn decide(context: &Context<'_>, request: &ChangeTier) -> Decision {
    Decision { records: records(context.image, request).unwrap_or_default(), response: Response::ChangeTier }
}

/// `None` if the change is refused, or changes nothing.
fn records(image: &MetadataImage, request: &ChangeTier) -> Option<Vec<Record>> {
    current_registration(image, request.broker_id, request.broker_epoch)?;

    let TierRecord { topic_id, partition_id, tier: wanted } = request.wanted;
    let present = image.tiers.get(topic_id, partition_id);
    let continues = present.is_on() && present.version == request.based_on && wanted.version > present.version;

    let tier = match request.change {
        TierChange::Pause => return Some(vec![pause_removal()]),
        TierChange::Forget => {
            let is_known = image.tiers.deleted().any(|deleted| deleted == topic_id);
            return is_known.then(|| vec![Record::DeletedTier { topic_id, has_objects: false }]);
        }
        TierChange::Start if wanted.start > present.start => {
            Tier { start: wanted.start, start_epoch: wanted.start_epoch, ..present }
        }
        TierChange::Manifest if continues => Tier { version: wanted.version, manifest: wanted.manifest, ..present },
        TierChange::Found if continues && wanted.is_on() => Tier { first_version: wanted.version, ..wanted },
        TierChange::Start | TierChange::Manifest | TierChange::Found => return None,
    };

    let topic = image.topics.by_id(topic_id).filter(|topic| image.is_tiered(&topic.name))?;
    let partition = topic.partitions.get(&partition_id)?;
    let leads = partition.leader == request.broker_id && partition.leader_epoch == request.leader_epoch;
    // Brokers whose stores differ must not both commit: each store would have the only copy of some records.
    let new_store = request.store_id.filter(|id| image.store_id() != Some(*id));
    let is_other_store = new_store.is_some() && image.store_id().is_some() && image.tiers.has_manifests();

    let pause = (request.change == TierChange::Found).then(pause_removal);
    let records = [pause, new_store.map(name_store), Some(Record::Tier(TierRecord { tier, ..request.wanted }))];
    (leads && !is_other_store).then(|| records.into_iter().flatten().collect())
}
