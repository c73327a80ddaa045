//! One partition on this broker: its log under the append lock, its core, and the requests that wait for it.
//!
//! The core (`broker/logic/partition-core`) knows the leader and the high watermark. Every change of the log is
//! reported to it under the append lock. Reads and waiting requests use only its published state. Appends take the
//! append lock, and reads never do. That lock is async, so a stalled disk suspends tasks and not threads. The core has
//! a short blocking lock that is never held during disk I/O.

mod appending;
mod failing;
mod following;
mod gap;
mod inherited;
mod invariants;
mod leading;
mod log_dir;
mod metadata;
mod mirroring;
mod nearest;
mod outcome;
mod pace;
mod publication;
mod reading;
mod rebuilding;
mod repair_state;
mod syncing;
mod tier_state;
mod tiered;

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_partition_core::{Context, Effects, PartitionCore, Published, Settings, Standing};
use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition, TopicPartition};
use milena_storage::{Log, LogConfig, LogReader, Reason, StorageError};
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, Notify};
use uuid::Uuid;

use super::host::Host;
use super::leader::waiting_followers::WaitingFollowers;
use super::log_dirs::OpenedLog;
use super::log_dirs::committer::Need;
use super::waiters::FetchWaiters;
use crate::env::{self, FewTasks};
use crate::metrics::traffic::{Counted, Meters};
use crate::wake_chain;

pub use appending::Preconditions;
pub use following::{ExpectedTruncation, LeaderResponse, ResponseEffect};
use metadata::Pending;
pub use milena_partition_core::{AccessError, Acks};
use mirroring::Mirrored;
pub(super) use mirroring::{in_phase, mirror_phase};
pub use outcome::{AckWait, AppendFailure, Appended, PartitionError};
use pace::Pace;
pub use pace::Validator;
use publication::{Awaited, Publisher};
pub use reading::{Check, FetchSpec, Fetched, Found, Isolation, LocalRange};
use repair_state::RepairState;
pub use tier_state::TierState;

/// How many times a low-priority thread tries to take the append lock before it queues for it, and the pause between
/// the tries.
const BACKGROUND_TRIES: u32 = 100;
const BACKGROUND_PAUSE: Duration = Duration::from_micros(100);

/// A partition on this broker.
#[derive(Debug)]
pub struct Partition {
    pub topic_partition: TopicPartition,
    pub topic_id: Uuid,
    this: Weak<Self>,
    host: Arc<Host>,
    /// The traffic meters of the topic.
    meters: Arc<Meters>,
    /// Which log dir holds the log; a move changes this under the append lock.
    log_dir: AtomicUsize,
    log: tokio::sync::Mutex<Log>,
    reader: Arc<LogReader>,
    core: Mutex<PartitionCore>,
    published: Publisher,
    /// The configuration of `log`, readable without the append lock.
    config: ArcSwap<LogConfig>,
    /// The offset of the last metadata that was applied to the core. It changes under the core's lock.
    metadata_offset: AtomicI64,
    /// The last stable offset of which waiting fetches were last notified. It changes under the core's lock.
    notified_stable_offset: AtomicI64,
    /// The log start offset of which waiting fetches were last notified. It changes under the append lock.
    notified_start_offset: AtomicI64,
    /// Locked after the core.
    pending: Mutex<Pending>,
    mirrored: Mutex<Mirrored>,
    inherited: Mutex<milena_partition_core::InheritedTransactions>,
    checks: Pace,
    writes: Pace,
    searches: Pace,
    /// Until when consumers are expected to read from this follower.
    has_readers_until_ms: AtomicI64,
    /// A copy of [`Log::is_marked_synced`] for readers without the append lock.
    is_marked_synced: AtomicBool,
    /// See [`ExpectedTruncation`].
    expected_truncation: AtomicI64,
    pub(super) repair_state: RepairState,
    /// Whether the tier prevents this broker from leading.
    pub tier_state: TierState,
    /// Set when the log is removed. No checkpoint may list it after that.
    pub is_removed: AtomicBool,
    /// Fetches of consumers that wait for this partition.
    pub fetch_waiters: FetchWaiters,
    /// Followers that wait for this partition.
    pub followers: WaitingFollowers,
    /// Notified when a follower reports its position, and when the followers or the leadership may have changed.
    follower_changed: Notify,
}

impl Partition {
    /// Creates a partition for an open log in this log dir. It has no leader yet.
    pub fn new(host: &Arc<Host>, topic_id: Uuid, log_dir: usize, opened: OpenedLog, settings: Settings) -> Arc<Self> {
        let OpenedLog { mut log, high_watermark, .. } = opened;
        let core = PartitionCore::new(host.id, settings, log.position(), high_watermark);
        // Until the log knows the high watermark, readers wait for transactions that have ended.
        log.on_high_watermark(core.published().high_watermark);
        syncing::note_config(host, log.config());

        let partition = Arc::new_cyclic(|this| Self {
            topic_partition: log.topic_partition().clone(),
            topic_id,
            this: Weak::clone(this),
            host: Arc::clone(host),
            meters: host.traffic.of_topic(topic_id),
            log_dir: AtomicUsize::new(log_dir),
            notified_stable_offset: AtomicI64::new(log.reader().last_stable_offset(core.published().high_watermark)),
            notified_start_offset: AtomicI64::new(log.position().log_start_offset),
            config: ArcSwap::new(Arc::clone(log.config())),
            reader: log.reader(),
            log: tokio::sync::Mutex::new(log),
            published: Publisher::new(core.published()),
            core: Mutex::new(core),
            metadata_offset: AtomicI64::new(-1),
            pending: Mutex::default(),
            mirrored: Mutex::default(),
            inherited: Mutex::default(),
            checks: Pace::default(),
            writes: Pace::default(),
            searches: Pace::default(),
            has_readers_until_ms: AtomicI64::new(0),
            is_marked_synced: AtomicBool::new(false),
            expected_truncation: AtomicI64::new(Offset::MAX),
            repair_state: RepairState::new(),
            tier_state: TierState::new(),
            is_removed: AtomicBool::new(false),
            fetch_waiters: FetchWaiters::default(),
            followers: WaitingFollowers::default(),
            follower_changed: Notify::new(),
        });
        if partition.reader.lost_from().is_some() {
            partition.note_lost_head();
        }
        partition
    }

    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.topic_partition.partition)
    }

    /// A weak reference to this partition.
    pub fn weak(&self) -> Weak<Self> {
        Weak::clone(&self.this)
    }

    /// Counts traffic for its topic and for the broker.
    pub fn count(&self, counted: Counted, amount: u64) {
        if amount > 0 {
            self.meters.of(counted).add(amount);
            self.host.traffic.total.of(counted).add(amount);
        }
    }

    /// Reads the log without the append lock.
    pub fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// As [`Partition::reader`], for use on another thread.
    pub(crate) fn shared_reader(&self) -> Arc<LogReader> {
        Arc::clone(&self.reader)
    }

    pub fn config(&self) -> Arc<LogConfig> {
        self.config.load_full()
    }

    /// The current state of the partition. It counts as failed as soon as its log dir is offline.
    pub fn published(&self) -> Published {
        let published = self.published.get();
        if self.directory().health.is_offline() {
            Published { standing: Standing::Failed, ..published }
        } else {
            published
        }
    }

    /// Exclusive end of the records that consumers can read.
    pub fn high_watermark(&self) -> Offset {
        self.published.get().high_watermark
    }

    /// Exclusive end of the records that `read_committed` consumers can read.
    pub fn last_stable_offset(&self) -> Offset {
        self.reader.last_stable_offset(self.high_watermark())
    }

    /// All records below this offset are on stable storage.
    pub fn recovery_point(&self) -> Offset {
        self.published.get().flushed
    }

    /// Whether the log dir or the log has failed, for example because the log is corrupt.
    pub fn is_offline(&self) -> bool {
        self.published().standing == Standing::Failed
    }

    /// Whether the partition is closed on this broker: it was deleted or reassigned, or the broker shuts down.
    pub fn is_retired(&self) -> bool {
        self.published.get().is_given_up()
    }

    /// The epoch of this broker's leadership.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.check_leader(-1).ok()
    }

    /// Where the leader epochs of the local log begin, oldest first.
    pub fn epoch_starts(&self) -> Vec<milena_storage::leader_epochs::EpochStart> {
        self.reader.epoch_starts()
    }

    /// Checks the leader epoch and then the leadership, as `Partition.checkCurrentLeaderEpoch` does. A negative epoch
    /// is not checked.
    pub fn check_leader(&self, client_epoch: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        Ok(self.published().check_leader(client_epoch)?)
    }

    /// The append lock. Cancel-safe.
    async fn lock(&self) -> MutexGuard<'_, Log> {
        // A task that has used up its budget would take a free lock and then yield with it.
        match self.log.try_lock() {
            Ok(log) => log,
            Err(_) => self.log.lock().await,
        }
    }

    /// Takes the append lock. The wait ends if the leadership ends, because a write to a hung disk may hold the lock.
    /// Cancel-safe.
    async fn lock_while_leading(&self) -> Result<MutexGuard<'_, Log>, AccessError> {
        let refusal = self.published.publication().wait(|now| match now.check_leader(-1) {
            Ok(_) => ControlFlow::Continue(Awaited::Leadership),
            Err(refusal) => ControlFlow::Break(refusal),
        });
        tokio::select! {
            biased;
            log = self.lock() => Ok(log),
            refusal = refusal => Err(refusal),
        }
    }

    /// Returns a wait until all in-sync replicas have the records below `end`, or `None` if they have them already.
    pub fn until_committed(&self, leader_epoch: LeaderEpoch, end: Offset) -> Option<AckWait> {
        self.until(milena_partition_core::AckWait::until_committed(leader_epoch, end))
    }

    /// Returns a wait until clients can read all records that the log had when this broker became the leader. `None` if
    /// they can already, or if this broker does not lead.
    pub fn until_visible(&self) -> Option<AckWait> {
        let published = self.published();
        let leader_epoch = published.check_leader(-1).ok()?;
        self.until_committed(leader_epoch, published.epoch_start_offset)
    }

    /// `None` if nothing is left to wait for.
    fn until(&self, wait: milena_partition_core::AckWait) -> Option<AckWait> {
        if wait.outcome(&self.published.get()) == Some(Ok(())) {
            return None;
        }
        let publication = Arc::clone(self.published.publication());
        Some(AckWait { publication, wait, handovers: self.host.handovers.clone() })
    }

    /// Runs `change` under the append lock, without blocking the threads that serve connections.
    pub async fn with_log<T>(&self, change: impl FnOnce(&mut Log) -> T) -> T {
        let mut log = self.lock().await;
        let thread = self.progress().writers.permit().await;
        env::blocking(thread, || self.modify_log(&mut log, change))
    }

    fn modify_log<T>(&self, log: &mut Log, change: impl FnOnce(&mut Log) -> T) -> T {
        let _write = self.progress().begin_write();
        let result = change(log);
        self.on_log_changed(log);
        result
    }

    /// Takes the append lock on a thread outside the runtime. On a simulated node the lock is free, because no task
    /// yields while it holds the lock.
    fn lock_blocking(&self) -> MutexGuard<'_, Log> {
        self.log.try_lock().unwrap_or_else(|_| self.log.blocking_lock())
    }

    /// As [`Partition::with_log`], for a thread outside the runtime.
    pub fn with_log_blocking<T>(&self, change: impl FnOnce(&mut Log) -> T) -> T {
        self.modify_log(&mut self.lock_blocking(), change)
    }

    /// As [`Partition::with_log_blocking`], for a low-priority thread. At first it does not queue for the lock: the
    /// lock would be handed to a thread that may get no CPU time for a while, and every append would wait.
    pub fn with_log_in_background<T>(&self, change: impl FnOnce(&mut Log) -> T) -> T {
        for _ in 0..BACKGROUND_TRIES {
            if let Ok(mut log) = self.log.try_lock() {
                return self.modify_log(&mut log, change);
            }
            std::thread::sleep(BACKGROUND_PAUSE);
        }
        self.with_log_blocking(change)
    }

    /// Deletes the records below `up_to`, as DeleteRecords does; -1 stands for the high watermark. Returns the new log
    /// start offset.
    pub async fn delete_records(&self, up_to: Offset, reason: Reason) -> Result<Offset, PartitionError> {
        let leader_epoch = self.check_leader(-1)?;
        let delete = |log: &mut Log| {
            // In a later leadership these offsets may name other records.
            if self.leader_epoch() != Some(leader_epoch) {
                return Err(AccessError::NotLeader.into());
            }
            log.delete_records(up_to, self.high_watermark(), reason).map_err(|error| match error {
                StorageError::OffsetOutOfRange(_) => AccessError::OffsetOutOfRange.into(),
                other => PartitionError::Storage(other),
            })
        };
        let start = self.with_log(delete).await?;
        self.notify_log_start();
        Ok(start)
    }

    /// Wakes the followers after the log start has moved.
    pub fn notify_log_start(&self) {
        self.followers.wake_all(self);
    }

    /// Ends all work on the partition, at shutdown or after a reassignment. The log may now be closed.
    pub fn retire(&self) {
        self.end(PartitionCore::on_stopped);
    }

    /// Marks the topic as deleted; its log may be closed. Requests then report the deletion, so clients seek no other leader.
    pub fn delete(&self) {
        self.end(PartitionCore::on_deleted);
    }

    /// Applies `event`, and returns the previous [`Standing`]. It takes no append lock: a write to a hung disk may hold that lock.
    fn end(&self, event: fn(&mut PartitionCore)) -> Standing {
        let mut core = self.core.lock();
        let before = self.published.get().standing;
        event(&mut core);
        self.publish(&core);
        // Keep the core's lock. Otherwise this call could stop the fetches of a replica that a repair has just brought
        // online.
        self.host.following.set_leader(self, None);
        before
    }

    /// Reports the log's new position to the core. If the log went offline without being closed, its disk has failed.
    fn on_log_changed(&self, log: &mut Log) {
        if let Some(broken) = log.broken_invariant() {
            return drop(self.on_broken_invariant(broken));
        }
        if log.is_offline() && !self.is_retired() {
            return self.fail_log_dir(&format_args!("a write to {} failed", self.topic_partition));
        }

        // A truncation or a quarantine removes the synced marker, and an idle partition would never write it again.
        if self.is_marked_synced.load(Ordering::Relaxed) && !log.is_marked_synced() {
            self.request_synced_mark(log);
        }
        self.is_marked_synced.store(log.is_marked_synced(), Ordering::Relaxed);
        if self.repair_state.has_lost_head.load(Ordering::Relaxed) && !self.is_retired() {
            self.note_lost_head();
        }

        let position = log.position();
        self.decide(log, |core, context| core.on_log(position, context));
        self.followers.on_log_end(self, position.log_end_offset);
        if self.notified_start_offset.load(Ordering::Relaxed) != position.log_start_offset {
            self.notified_start_offset.store(position.log_start_offset, Ordering::Relaxed);
            self.fetch_waiters.wake_all();
        }
    }

    /// Whether a read may have seen a change of which the waiting fetches have not been notified yet.
    pub(crate) fn may_report_later(&self) -> bool {
        drop(self.core.lock());
        self.log.try_lock().is_err() || self.is_offline()
    }

    /// Passes an event to the core, and carries out its effects. It runs under the append lock, so that the log
    /// receives high watermarks in order, and before they are published.
    fn decide(&self, log: &mut Log, event: impl FnOnce(&mut PartitionCore, &Context<'_>) -> Effects) {
        let decided = self.host.with_context(|context| {
            let mut core = self.core.lock();
            let before = core.high_watermark();
            let effects = event(&mut core, context);
            core.check_event(before).inspect_err(|_| core.on_broken(self.high_watermark()))?;
            if let Some(high_watermark) = effects.high_watermark {
                log.on_high_watermark(high_watermark);
            }
            wake_chain::gather(|| self.publish(&core));
            Ok(effects)
        });
        let effects = match decided {
            Ok(effects) => effects,
            Err(broken) => return drop(self.on_broken_invariant(&broken)),
        };

        if effects.sync {
            self.request_commit(Need::Awaited);
        }
        if let Some(change) = effects.alter_partition {
            self.host.in_sync_changes.add(self.weak(), change);
        }
        if let Some(log_start_offset) = effects.log_start_offset {
            let _write = self.progress().begin_write();
            if let Err(error) = env::blocking(FewTasks::OfReplication, || self.follow_log_start(log, log_start_offset))
            {
                let name = &self.topic_partition;
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "Cannot delete the oldest records of {name}: {error}. Check the disk and the owner of the files"
                );
            }
            // Without progress, the core would repeat the request at once.
            if log.log_start_offset() >= log_start_offset || log.is_offline() {
                self.on_log_changed(log);
            }
        }
    }

    /// Publishes the core's state. The caller holds the core's lock, so states are published in order.
    fn publish(&self, core: &PartitionCore) {
        let now = core.published();
        let before = self.published.publish(now);
        debug_assert_eq!(invariants::check_standing(before.standing, now.standing), Ok(()));

        let is_same_term = (before.standing, before.leader_epoch) == (now.standing, now.leader_epoch);
        if !is_same_term {
            self.follower_changed.notify_waiters();
            self.followers.wake_all(self);
        }
        if now.followed_leader().is_some() && now.flushed != before.flushed {
            // The follower may have delayed its next fetch until this sync.
            self.host.following.mark_due(self);
        }
        if now.cleaned_everywhere != before.cleaned_everywhere {
            self.followers.on_offsets_moved(self);
        }

        let stable = self.reader.last_stable_offset(now.high_watermark);
        let stable_before = self.notified_stable_offset.swap(stable, Ordering::Relaxed);
        if is_same_term && now.high_watermark == before.high_watermark {
            // The log may receive a high watermark after it is published, and a truncation rebuilds the transaction
            // state.
            if stable != stable_before {
                self.fetch_waiters.wake_all();
            }
            return;
        }

        self.directory().mark_high_watermarks_dirty();
        if !is_same_term || now.high_watermark < before.high_watermark {
            self.fetch_waiters.wake_all();
        } else {
            self.followers.on_offsets_moved(self);
            // A marker releases the records of its transaction to `read_committed`.
            let from = if stable > stable_before { stable_before } else { before.high_watermark };
            self.fetch_waiters.arrived(|| self.bytes_at_most(from, now.high_watermark));
        }
    }
}
