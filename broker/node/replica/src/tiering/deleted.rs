//! Removes the objects of deleted topics. The active broker with the lowest id does that for the whole cluster. If it cannot,
//! the next one begins some hours later.
//!
//! The metadata lists such a topic until its prefix was found empty twice. A prefix is never removed only because its
//! topic id is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_metadata::decide::TierChange;
use milena_metadata::record::{Tier, TierRecord};
use milena_object_store::{Failure, StoreError};
use milena_storage::Reason;
use milena_tier::Object;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::led::{TieringContext, milliseconds, request, submit};

/// The time between the two listings. An upload that was in progress at the deletion has ended by then.
const SECOND_LISTING_DELAY: Duration = Duration::from_hours(1);
/// How long a broker delays the removal for each active broker with a lower id.
const PRECEDENCE: Duration = Duration::from_hours(3);
/// Maximum names of one listing.
const NAMES_MAX: usize = 10_000;

/// When to list a topic's prefix next, and whether it was empty the last time.
type NextListing = (Instant, bool);

/// Runs for ever.
pub(super) async fn remove(context: &TieringContext) {
    let (node, mut listings) = (&context.node, BTreeMap::<Uuid, NextListing>::new());
    loop {
        let image = node.image();
        let ahead = image.brokers.iter().filter(|broker| broker.is_active() && broker.id < node.id).count();
        let first = (Instant::now() + milliseconds(node.settings().log.file_delete_delay_ms), false);
        listings = image.tiers.deleted().map(|id| (id, listings.get(&id).copied().unwrap_or(first))).collect();

        for (topic_id, listing) in &mut listings {
            if listing.0 + PRECEDENCE * ahead as u32 > Instant::now() {
                continue;
            }
            match remove_objects(context, *topic_id).await {
                Ok(Some(true)) if listing.1 => {
                    let wanted = TierRecord { topic_id: *topic_id, partition_id: 0, tier: Tier::NONE };
                    submit(node, request(node, TierChange::Forget, -1, wanted)).await;
                }
                Ok(Some(true)) => *listing = (Instant::now() + SECOND_LISTING_DELAY, true),
                Ok(Some(false)) => listing.1 = false,
                Ok(None) => {}
                Err(error) => {
                    context.remote.warn(format_args!("cannot remove the objects of a deleted topic: {error}"));
                }
            }
        }
        sleep(context.interval()).await;
    }
}

/// Removes a topic's objects. Returns whether there were none; `None` while the removal is paused.
async fn remove_objects(context: &TieringContext, topic_id: Uuid) -> Result<Option<bool>, StoreError> {
    let (remote, mut was_empty) = (&context.remote, true);
    let (prefix, image) = (remote.topic_prefix(topic_id), context.image());
    // Without an id and a manifest, the cluster may never have uploaded anything.
    let is_marked = image.store_id().is_some() || image.tiers.has_manifests();
    if is_marked && !remote.has_marker(image.store_id()).await? {
        return Err(Failure::NoBucket
            .because("the object store is not mounted, or is not the store to which the deleted topic was uploaded"));
    }
    while !context.image().is_removal_paused() {
        let is_ours = |name: &str, _| name.split_once('/').and_then(|(_, name)| Object::parse(name)).is_some();
        let names = remote.list(prefix.clone(), Box::new(is_ours), NAMES_MAX).await?;
        was_empty &= names.is_empty();
        remote
            .delete(&names.iter().map(|name| format!("{prefix}{name}")).collect::<Vec<_>>(), Reason::TopicDeleted, drop)
            .await?;
        if names.len() < NAMES_MAX {
            return Ok(Some(was_empty));
        }
    }
    Ok(None)
}
