//! What all partitions of this broker have in common.

mod mandate;
mod workers;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use milena_metadata::image::MetadataImage;
use milena_partition_core::Context;
use milena_protocol::Timestamp;
use milena_storage::env::Clock;
use tokio::sync::{Notify, watch};

use super::followed::Following;
use super::leader::handover::Handovers;
use super::leader::in_sync_changes::InSyncChanges;
use super::log_dirs::Directory;
use super::pending_reports::Unreported;
use super::repair::integrity::IntegrityTable;
use super::repair::rewrite_locks::{Holds, Rewriting};
use crate::metrics::traffic::Traffic;
use crate::store_access::Remote;

pub use mandate::Mandate;
pub use workers::Workers;

/// This broker, as its partitions know it.
#[derive(Debug)]
pub struct Host {
    /// `node.id`
    pub id: i32,
    /// The log dirs.
    pub directories: Arc<[Directory]>,
    /// What it follows, by leader.
    pub following: Following,
    /// Changes of leadership that are under way.
    pub handovers: Handovers,
    /// Whether it may lead what its metadata says.
    pub mandate: Mandate,
    /// Whether its controlled shutdown has begun.
    pub is_leaving: AtomicBool,
    /// Whether one of its partitions has had a `flush.ms`.
    pub flushes_by_time: AtomicBool,
    /// Whether an elected partition may wait for its truncation to a mirror's stop offset.
    pub has_pending_truncations: AtomicBool,
    /// What its partitions ask the controller for.
    pub in_sync_changes: InSyncChanges,
    /// A broker came or went, and with it perhaps a follower for which acknowledgements wait.
    pub brokers_changed: Notify,
    /// What the controller may have to hear about.
    pub unreported: Unreported,
    /// A log dir has begun to hang, or answers again.
    pub hanging_changed: Notify,
    /// A partition has acted on the metadata later than the others.
    pub caught_up: watch::Sender<()>,
    /// What is known against its replicas, and what was repaired.
    pub(crate) integrity: IntegrityTable,
    /// The logs whose segments are being written again.
    pub(crate) rewriting: Rewriting,
    /// The logs that the cleaner must leave alone.
    pub(crate) holds: Holds,
    /// Records and bytes by topic.
    pub traffic: Traffic,
    /// The store of tiered storage, if there is one.
    pub remote: OnceLock<Arc<Remote>>,
    /// `image`, or the one that the partitions are acting on.
    newest_image: ArcSwap<MetadataImage>,
    /// Whether `newest_image` has any tier. Without one, a read does not look for it.
    has_tiers: AtomicBool,
    /// The threads of the runtime.
    pub workers: Workers,
    /// The epoch of its registration.
    pub broker_epoch: i64,
    clock: Arc<dyn Clock>,
    image: ArcSwap<MetadataImage>,
}

impl Host {
    /// The broker with the registration `broker_epoch`; `image` holds it.
    pub fn new(
        id: i32,
        broker_epoch: i64,
        directories: Arc<[Directory]>,
        clock: Arc<dyn Clock>,
        image: Arc<MetadataImage>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            directories,
            following: Following::default(),
            handovers: Handovers::default(),
            mandate: Mandate::new(Arc::clone(&clock)),
            is_leaving: AtomicBool::new(false),
            flushes_by_time: AtomicBool::new(false),
            has_pending_truncations: AtomicBool::new(false),
            in_sync_changes: InSyncChanges::default(),
            brokers_changed: Notify::new(),
            unreported: Unreported::default(),
            hanging_changed: Notify::new(),
            caught_up: watch::Sender::new(()),
            integrity: IntegrityTable::default(),
            rewriting: Rewriting::default(),
            holds: Holds::default(),
            traffic: Traffic::default(),
            remote: OnceLock::new(),
            newest_image: ArcSwap::new(Arc::clone(&image)),
            has_tiers: AtomicBool::new(!image.tiers.is_empty()),
            workers: Workers::new(),
            broker_epoch,
            clock,
            image: ArcSwap::new(image),
        })
    }

    /// Whether a log dir hangs.
    pub fn any_hangs(&self) -> bool {
        self.directories.iter().any(|directory| directory.health.progress.hangs())
    }

    /// The metadata that partitions act on.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Changes with [`Host::image`].
    pub fn metadata_offset(&self) -> i64 {
        self.image.load().offset
    }

    /// The steady clock.
    pub(crate) fn monotonic(&self) -> std::time::Duration {
        self.clock.monotonic()
    }

    /// The wall clock.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Partitions act on this metadata from now on.
    pub fn set_image(&self, image: Arc<MetadataImage>) {
        self.image.store(image);
    }

    /// Partitions are about to act on this metadata. A new leader must know what the last one has tiered.
    pub(super) fn announce(&self, image: &Arc<MetadataImage>) {
        self.newest_image.store(Arc::clone(image));
        self.has_tiers.store(!image.tiers.is_empty(), Ordering::Release);
    }

    /// The metadata for tiered storage. No partition has acted on a newer one.
    pub fn newest_image(&self) -> Arc<MetadataImage> {
        self.newest_image.load_full()
    }

    pub(super) fn has_tiers(&self) -> bool {
        self.has_tiers.load(Ordering::Acquire)
    }

    /// What an event of a partition happens in. `image` is newer than [`Host::image`] while a change is being acted on.
    pub fn context<'a>(&self, image: &'a MetadataImage) -> Context<'a> {
        let now = self.clock.monotonic().as_millis() as i64;
        Context { now, broker_epoch: self.broker_epoch, brokers: &image.brokers }
    }

    /// Lends the context of an event that no change of the metadata causes.
    pub(super) fn with_context<T>(&self, event: impl FnOnce(&Context<'_>) -> T) -> T {
        event(&self.context(&self.image.load()))
    }
}
