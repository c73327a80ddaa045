//! Removes the objects of a partition that its tier does not need.
//!
//! An object is garbage if the committed manifest does not reference it, and its version is not above the committed
//! version: no commit can add it any more. This rule needs no clock, and garbage stays garbage, so even a former leader
//! removes nothing that is needed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena_storage::Reason;
use milena_tier::Object;
use tokio::time::Instant;

use super::led::{LedPartition, milliseconds};
use crate::store_access::TierError;

/// A request that timed out may write an object at any later time.
const LISTING_INTERVAL: Duration = Duration::from_hours(24);
/// Maximum orphans of one listing.
const ORPHANS_MAX: usize = 50_000;

pub(super) struct Garbage<'a> {
    led: &'a LedPartition,
    /// The objects to remove, each with the time by which its readers should have finished.
    waiting: BTreeMap<Object, Instant>,
    list_at: Instant,
    /// After a failure, nothing is tried before this time.
    retry_at: Instant,
    /// A failed attempt has left objects of this version. They become garbage when it is committed.
    leftover_version: Option<i64>,
    /// The `first_version` of the tier that the last listing was for.
    first_version: Option<i64>,
}

impl<'a> Garbage<'a> {
    pub(super) fn new(led: &'a LedPartition) -> Self {
        Self {
            led,
            waiting: BTreeMap::new(),
            list_at: Instant::now(),
            retry_at: Instant::now(),
            leftover_version: None,
            first_version: None,
        }
    }

    /// Adds the objects of an upload that failed before its manifest. Nothing can commit them, and they have no reader.
    pub(super) fn add_unread(&mut self, objects: Vec<Object>) {
        self.waiting.extend(objects.into_iter().map(|object| (object, Instant::now())));
    }

    /// Adds objects that a commit has dropped, or that lie below the committed log start.
    pub(super) fn add(&mut self, objects: Vec<Object>) {
        let due = Instant::now() + self.delay();
        for object in objects {
            self.waiting.entry(object).or_insert(due);
        }
    }

    /// Lets the next [`Garbage::collect`] list the store.
    pub(super) fn look_for_orphans(&mut self) {
        self.list_at = Instant::now();
    }

    /// Schedules a search for orphans if the tier was replaced. The new tier does not reference the objects of the
    /// earlier one.
    pub(super) fn on_tier(&mut self, first_version: i64) {
        if self.first_version.replace(first_version) != Some(first_version) {
            self.look_for_orphans();
        }
    }

    /// Whether objects can only be removed after a commit of `version`.
    pub(super) fn awaits_version(&self, version: i64) -> bool {
        self.leftover_version == Some(version)
    }

    /// Removes the objects that are due. A failure is only logged, so that it does not delay uploads.
    pub(super) async fn collect(&mut self) {
        let (context, now) = (&self.led.context, Instant::now());
        if context.image().is_removal_paused() {
            // A listing finds them again.
            self.waiting.clear();
            self.list_at = now;
        } else if now >= self.retry_at
            && let Err(error) = self.list_and_remove(now).await
        {
            self.retry_at = Instant::now() + context.interval();
            if error.is_lost() {
                context.remote.note_loss(format!(
                    "the manifest (list of segments) of {} is missing or corrupt: {error}",
                    self.led.partition.topic_partition
                ));
            }
            context
                .remote
                .warn(format_args!("cannot remove old objects of {}: {error}", self.led.partition.topic_partition));
        }
    }

    fn delay(&self) -> Duration {
        milliseconds(self.led.partition.config().file_delete_delay_ms)
    }

    async fn list_and_remove(&mut self, now: Instant) -> Result<(), TierError> {
        let (context, partition_id, version) = (&self.led.context, self.led.partition.id(), self.led.tier().version);
        let is_listing_due = now >= self.list_at || self.leftover_version.is_some_and(|leftover| leftover <= version);
        if !is_listing_due && self.waiting.values().all(|due| *due > now) {
            return Ok(());
        }
        let _remover = context.enter_as_remover().await;
        // Expired objects are removed even if the listing fails.
        let listed = if is_listing_due { self.list().await } else { Ok(()) };

        let (remote, now) = (&context.remote, Instant::now());
        let due = self.waiting.iter().filter(|(_, due)| **due <= now).take(ORPHANS_MAX);
        let (objects, names): (Vec<Object>, Vec<String>) =
            due.map(|(object, _)| (*object, remote.name(partition_id, *object))).unzip();
        if !context.image().is_removal_paused() {
            let forget = |removed: Range<usize>| objects[removed].iter().for_each(|it| _ = self.waiting.remove(it));
            remote.delete(&names, Reason::Decided, forget).await?;
        }
        listed
    }

    /// Without a readable manifest nothing counts as an orphan. Names that no broker writes are left alone.
    async fn list(&mut self) -> Result<(), TierError> {
        let (context, tier) = (&self.led.context, self.led.tier());
        let catalog = self.led.catalog(&tier).await?;
        let is_unreached = move |name: &str, _| {
            Object::parse(name).is_some_and(|it| it.id.version <= tier.version + 1 && !catalog.reaches(&it))
        };
        let names = context
            .remote
            .list(context.remote.prefix(self.led.partition.id()), Box::new(is_unreached), ORPHANS_MAX)
            .await?;

        let objects = names.iter().filter_map(|name| Object::parse(name));
        let (orphans, leftovers): (Vec<_>, Vec<_>) = objects.partition(|object| object.id.version <= tier.version);
        self.leftover_version = leftovers.first().map(|object| object.id.version);
        self.add(orphans);
        let pause = if names.len() < ORPHANS_MAX { LISTING_INTERVAL } else { self.delay() + context.interval() };
        self.list_at = Instant::now() + pause;
        Ok(())
    }
}
