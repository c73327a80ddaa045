//! The state that all partitions of this broker share.

mod mandate;
pub(super) mod workers;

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
use super::leader::inheriting::Inheriting;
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
    pub directories: Arc<[Directory]>,
    /// The partitions that this broker follows, by leader.
    pub following: Following,
    /// The leadership changes in progress.
    pub handovers: Handovers,
    /// Whether this broker may lead the partitions that its metadata assigns to it.
    pub mandate: Mandate,
    /// Whether the controlled shutdown has begun.
    pub is_leaving: AtomicBool,
    /// Whether any partition has had a `flush.ms` setting.
    pub flushes_by_time: AtomicBool,
    /// Whether an elected partition may wait for its truncation to a mirror's stop offset.
    pub has_pending_truncations: AtomicBool,
    /// The ISR changes that are to be sent to the controller.
    pub in_sync_changes: InSyncChanges,
    /// The partitions that have begun a leader epoch with open transactions.
    pub inheriting: Inheriting,
    /// Notified when a broker's registration changes. Acknowledgements may be waiting for a follower on that broker.
    pub brokers_changed: Notify,
    /// The topics that may need a report to the controller.
    pub unreported: Unreported,
    /// Notified when a log dir starts to hang, or responds again.
    pub hanging_changed: Notify,
    /// Changes when a partition applies the metadata later than the others.
    pub caught_up: watch::Sender<()>,
    /// The known defects of the replicas, and their repairs.
    pub(crate) integrity: IntegrityTable,
    /// The logs whose segments are being rewritten.
    pub(crate) rewriting: Rewriting,
    /// The logs that the cleaner must not compact now.
    pub(crate) holds: Holds,
    /// Records and bytes by topic.
    pub traffic: Traffic,
    /// The store of tiered storage, if there is one.
    pub remote: OnceLock<Arc<Remote>>,
    /// `image`, or the newer image that is being applied to the partitions.
    newest_image: ArcSwap<MetadataImage>,
    /// Whether `newest_image` has any tier. Without one, a read does not look for it.
    has_tiers: AtomicBool,
    /// The threads of the runtime.
    pub workers: Workers,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    clock: Arc<dyn Clock>,
    image: ArcSwap<MetadataImage>,
}

impl Host {
    /// `image` must contain this broker's registration with the epoch `broker_epoch`.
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
            inheriting: Inheriting::default(),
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

    /// The metadata that has been applied to the partitions.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// The offset of [`Host::image`] in the metadata log.
    pub fn metadata_offset(&self) -> i64 {
        self.image.load().offset
    }

    /// The monotonic clock.
    pub(crate) fn monotonic(&self) -> std::time::Duration {
        self.clock.monotonic()
    }

    /// The wall clock.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Publishes an image that has been applied to the partitions.
    pub fn set_image(&self, image: Arc<MetadataImage>) {
        self.image.store(image);
    }

    /// Publishes an image before it is applied to the partitions. A new leader must know what the previous leader has
    /// tiered.
    pub(super) fn announce(&self, image: &Arc<MetadataImage>) {
        self.newest_image.store(Arc::clone(image));
        self.has_tiers.store(!image.tiers.is_empty(), Ordering::Release);
    }

    /// The metadata for tiered storage. No partition has applied a newer image.
    pub fn newest_image(&self) -> Arc<MetadataImage> {
        self.newest_image.load_full()
    }

    pub(super) fn has_tiers(&self) -> bool {
        self.has_tiers.load(Ordering::Acquire)
    }

    /// The context for an event of a partition's core. `image` is newer than [`Host::image`] while a change is being
    /// applied.
    pub fn context<'a>(&self, image: &'a MetadataImage) -> Context<'a> {
        let now = self.clock.monotonic().as_millis() as i64;
        Context { now, broker_epoch: self.broker_epoch, brokers: &image.brokers }
    }

    /// Calls `event` with the current context, for events other than metadata changes.
    pub(super) fn with_context<T>(&self, event: impl FnOnce(&Context<'_>) -> T) -> T {
        event(&self.context(&self.image.load()))
    }
}
