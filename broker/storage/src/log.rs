//! One partition's log: appends, rolls, truncations, retention. Lives in the partition's append lock; readers use the [`LogReader`] it publishes.
//!
//! ```text
//!  log_start_offset        recovery_point                log_end_offset
//!        |                       |                              |
//!  [ segment 0 ][ segment 1 ][ segment 2 ...          active   )
//!                                '- may be lost by a power cut -'
//! ```
//!
//! This file opens, rolls and closes a log. `append` makes it longer; `cut`, `expiry`, `quarantine` and `compact` make it
//! shorter; `move_to` moves it to another log dir, and `rebuild` replaces it. A full disk changes nothing, a broken one takes the log offline.
//! `syncing` makes it durable, outside the append lock.
//! Source: `UnifiedLog`, `LocalLog`. Absent: high watermark (the broker's; passed in), timers.

mod append;
mod compact;
mod cut;
mod epochs;
mod expiry;
mod future_log;
mod history;
mod invariants;
mod lost;
mod mirror;
mod move_to;
mod quarantine;
mod rebuild;
mod repair;
mod synced_mark;
mod syncing;
mod tiered;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use milena_protocol::{BrokenInvariant, invariant};
use uuid::Uuid;

use crate::checkpoint::PARTITION_METADATA;
use crate::descriptors::BoundedDisk;
use crate::disk::Open;
use crate::error::{DiskError, StorageError};
use crate::last_markers::LastMarkers;
use crate::leader_epochs::LeaderEpochs;
use crate::log_config::LogConfig;
use crate::open_log::{OpenLog, RecoveryReport};
use crate::producer_state::ProducerState;
use crate::recovery;
use crate::removal::Reason;
use crate::segment::{LogLocation, SNAPSHOT, Segment};
use crate::snapshot;
use crate::sync::{Synced, UnsyncedFiles};
use crate::view::{LogReader, View};

pub use append::{AppendInfo, Prepared, Replicated};
pub use compact::Replacement;
pub use cut::ScheduledDeletion;
pub use expiry::{Expiry, ExpiryStep, SyncedExpiry};
pub(crate) use future_log::UNFINISHED_MOVE;
pub use future_log::{FutureLog, FutureReplica, Movable, MoveError};
pub use mirror::MIRRORED_OFFSET_MAX;
pub use move_to::Moved;
pub use rebuild::Rebuild;

/// A producer that wrote to this log (DescribeProducers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// Last sequence, -1 if none is known.
    pub last_sequence: i32,
    /// Timestamp of its last batch.
    pub last_timestamp: Timestamp,
    /// Coordinator epoch of its last marker, -1 if none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub current_transaction_first_offset: Option<Offset>,
}

/// The offsets and the last leader epoch of a log. Each of them may also decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// First offset.
    pub log_start_offset: Offset,
    /// End of the log, exclusive.
    pub log_end_offset: Offset,
    /// The newest leader epoch of the log, or -1. The epoch may have no record yet; the next leader then makes this
    /// replica remove it.
    pub last_epoch: LeaderEpoch,
    /// Everything below is on stable storage: the log's recovery point.
    pub flushed: Offset,
    /// Everything below has been compacted.
    pub cleaned: Offset,
}

/// One partition's log.
#[expect(clippy::struct_field_names, reason = "log start and log end are Kafka's names")]
#[derive(Debug)]
pub struct Log {
    topic_partition: TopicPartition,
    topic_id: Option<Uuid>,
    config: Arc<LogConfig>,
    producer_id_expiration_ms: i64,
    last_markers: LastMarkers,
    location: Arc<LogLocation>,
    /// Oldest first, never empty; the last one is active.
    segments: Arc<[Arc<Segment>]>,
    reader: Arc<LogReader>,
    log_start_offset: Offset,
    /// See [`LogReader::lost_from`].
    lost_from: Option<Offset>,
    log_end_offset: Offset,
    recovery_point: Offset,
    /// The last high watermark that the log was given.
    high_watermark: Offset,
    /// The last stable offset at that high watermark. Only a truncation may reopen a transaction below it.
    stable_offset: Offset,
    /// Everything below has been compacted; `None` if the log never was.
    first_dirty_offset: Option<Offset>,
    /// The end of the last segment that was closed without a sync.
    closed_unsynced: Offset,
    /// The records below may have been acknowledged without a sync, even if `flush.messages` is 1 now.
    syncs_each_from: Offset,
    is_marked_synced: bool,
    was_corrupt: bool,
    last_flush_time: Timestamp,
    unsynced: UnsyncedFiles,
    /// Counts the truncations. A sync that began before one does not cover the records written after it.
    truncations: u64,
    producers: ProducerState,
    /// Offsets of the `.snapshot` files.
    snapshots: BTreeSet<Offset>,
    /// Whether the last five batches of every producer are known, not only what a snapshot keeps.
    is_history_complete: bool,
    leader_epochs: Arc<LeaderEpochs>,
    /// `leader-epoch-checkpoint` could not be written because the disk was full.
    leader_epochs_unwritten: bool,
    /// Whether a power cut could still lose `partition.metadata`.
    is_topic_id_unsynced: bool,
    /// Whether a power cut could still lose the directory entry of the oldest segment.
    is_oldest_name_unsynced: bool,
    is_offline: bool,
    /// Why the log is offline, if its disk is not the reason.
    broken_invariant: Option<BrokenInvariant>,
}

impl Log {
    /// Opens the log in a directory, or creates it. It recovers from a crash, and the report says what that changed.
    ///
    /// # Errors
    /// [`StorageError`]: `Corrupt` if durable bytes are corrupt, `InconsistentTopicId` if the directory belongs to
    /// another topic.
    pub fn open(open: OpenLog) -> Result<(Log, RecoveryReport), StorageError> {
        let bounded = BoundedDisk { disk: Arc::clone(&open.disk), descriptors: Arc::clone(&open.descriptors) };
        let location = Arc::new(LogLocation::new(bounded, &open.dir));
        let loaded = recovery::load(&open, &location)?;
        let segments: Arc<[Arc<Segment>]> = loaded.segments.into();
        let leader_epochs = Arc::new(loaded.leader_epochs);

        // A crash may have come between a truncation and the cleaner's checkpoint. Later records are not compacted.
        let first_dirty_offset = match open.first_dirty_offset {
            Some(dirty) if dirty <= loaded.log_end_offset => Some(dirty),
            Some(_) => Some(loaded.log_start_offset),
            None if loaded.report.has_unlisted_holes => Some(loaded.log_start_offset),
            None => None,
        };

        // The cleaner reads only closed segments, and only decided transactions.
        let active_base = segments.last().map_or(0, |active| active.base_offset());
        let cleanable_end = loaded.producers.first_unstable_offset().unwrap_or(active_base).min(active_base);
        let view = View {
            keys_end: first_dirty_offset.map_or(0, |dirty| dirty.max(cleanable_end)),
            active_bytes: segments.last().map_or(0, |active| active.size()),
            size_in_bytes: segments.iter().map(|segment| segment.size()).sum(),
            segments: Arc::clone(&segments),
            log_start_offset: loaded.log_start_offset,
            lost_from: loaded.lost_from,
            log_end_offset: loaded.log_end_offset,
            first_unstable_offset: None,
            first_dirty_offset,
            is_end_known: true,
            may_have_holes: open.may_have_holes() || loaded.report.has_unlisted_holes,
            vanished: (!loaded.vanished.is_empty()).then(|| loaded.vanished.into()),
            leader_epochs: Arc::clone(&leader_epochs),
            stop_offset: None,
        };

        let recovery_point =
            if open.clean_shutdown { loaded.log_end_offset } else { open.recovery_point.min(loaded.log_end_offset) };
        let mut log = Log {
            topic_partition: open.topic_partition,
            topic_id: open.topic_id,
            config: open.config,
            producer_id_expiration_ms: open.producer_id_expiration_ms,
            last_markers: LastMarkers::default(),
            location,
            closed_unsynced: segments.last().map_or(0, |active| active.base_offset()),
            segments,
            reader: Arc::new(LogReader::new(view)),
            log_start_offset: loaded.log_start_offset,
            lost_from: loaded.lost_from,
            log_end_offset: loaded.log_end_offset,
            recovery_point,
            high_watermark: 0,
            stable_offset: 0,
            first_dirty_offset,
            syncs_each_from: loaded.log_end_offset,
            is_marked_synced: loaded.is_marked_synced,
            was_corrupt: loaded.report.was_corrupt,
            last_flush_time: open.now,
            unsynced: UnsyncedFiles::default(),
            truncations: 0,
            is_history_complete: loaded.producers.is_empty(),
            producers: loaded.producers,
            snapshots: loaded.snapshots,
            leader_epochs,
            leader_epochs_unwritten: false,
            // An earlier process may have written the file of an empty log, and crashed before the sync.
            is_topic_id_unsynced: open.topic_id.is_some()
                && (loaded.has_written_topic_id || loaded.log_end_offset == loaded.log_start_offset),
            is_oldest_name_unsynced: false,
            is_offline: false,
            broken_invariant: None,
        };

        for segment in &loaded.unsynced {
            log.unsynced.add_segment(segment);
        }
        if log.config.flush_messages > 1 {
            log.remove_synced_mark()?;
        }
        if loaded.names_changed {
            log.note_small_files_unsynced();
        }
        if loaded.leader_epochs_changed {
            log.write_leader_epochs_unless_full()?;
        }
        log.is_oldest_name_unsynced = log.unsynced.has_names();
        if loaded.report.has_unlisted_holes {
            // From now on every hole is attributed to compaction, so a power cut must not be able to add one.
            let synced = log.sync_handle().sync()?;
            log.on_synced(&synced, open.now);
        }

        log.publish();
        log.check_online()?;
        Ok((log, loaded.report))
    }

    fn active(&self) -> &Arc<Segment> {
        self.segments.last().expect("a log has at least one segment")
    }

    /// Publishes the current state to readers. If it breaks an invariant, readers keep the last valid state and the log
    /// goes offline.
    fn publish(&mut self) {
        // Every change of the log end passes through here, so no later check or snapshot sees the producers of a
        // mirror's source.
        self.producers.advance_to(self.log_end_offset);
        let active_bytes = self.active().size();
        let first_unstable = self.producers.first_unstable_offset().map(|offset| offset.max(self.log_start_offset));
        if self.broken_invariant.is_none() {
            self.broken_invariant = self.check_order(first_unstable).err();
        }
        if self.broken_invariant.is_some() {
            self.is_offline = true;
            return;
        }

        self.reader.publish(|view| {
            if Arc::ptr_eq(&view.segments, &self.segments) {
                view.size_in_bytes = view.size_in_bytes + active_bytes - view.active_bytes;
            } else {
                view.segments = Arc::clone(&self.segments);
                view.size_in_bytes = self.segments.iter().map(|segment| segment.size()).sum();
            }
            view.active_bytes = active_bytes;
            view.log_start_offset = self.log_start_offset;
            view.lost_from = self.lost_from;
            view.log_end_offset = self.log_end_offset;
            view.first_unstable_offset = first_unstable;
            view.first_dirty_offset = self.first_dirty_offset;
            view.stop_offset = self.config.mirror.stop_offset();
            view.may_have_holes |= self.config.cleanup_policy.compact;
            if !Arc::ptr_eq(&view.leader_epochs, &self.leader_epochs) {
                view.leader_epochs = Arc::clone(&self.leader_epochs);
            }
        });
    }

    /// The order of offsets that readers rely on.
    fn check_order(&self, first_unstable: Option<Offset>) -> Result<(), BrokenInvariant> {
        let start = self.log_start_offset;
        let stable = self.stable_offset;
        let end = self.log_end_offset;
        invariant!(start <= end, "the log start offset {start} is above the log end offset {end}");
        invariant!(self.active().base_offset() <= end, "the active segment begins above the log end offset {end}");
        invariant!(self.recovery_point <= end, "the recovery point is above the log end offset {end}");
        if let Some(lost) = self.lost_from {
            invariant!(
                lost < start,
                "the records of the missing oldest segments begin at offset {lost}, but must begin below the log \
                 start offset {start}"
            );
        }
        if let Some(open) = first_unstable {
            invariant!(open >= stable, "a transaction is open at offset {open}, below the last stable offset {stable}");
            invariant!(open <= end, "a transaction is open at offset {open}, above the log end offset {end}");
        }
        Ok(())
    }

    /// The broken invariant that has taken the log offline. The disk is healthy in that case.
    pub fn broken_invariant(&self) -> Option<&BrokenInvariant> {
        self.broken_invariant.as_ref()
    }

    /// Close the active segment and begin another at the log end. Nothing happens if it is empty.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn roll(&mut self, now: Timestamp) -> Result<(), StorageError> {
        self.check_online()?;
        self.roll_active(now).map_err(|error| self.go_offline_unless_full(error).into())
    }

    fn roll_active(&mut self, now: Timestamp) -> Result<(), DiskError> {
        if self.active().size() == 0 && self.active().base_offset() == self.log_end_offset {
            return Ok(());
        }

        // If a power cut lost the oldest segment and kept a later one, the log would seem to start there. An
        // uncompacted log that loses a later segment has a hole, and recovery truncates it there.
        if self.is_oldest_name_unsynced || self.reader.is_compacted() {
            self.sync_names()?;
        }

        // If a power cut lost the end of this segment and kept the next one, the hole would be attributed to
        // compaction.
        if self.reader.is_compacted() && self.recovery_point < self.log_end_offset {
            let closing = Arc::clone(self.active());
            closing.sync(false).map_err(|error| self.on_sync_error(error))?;
        } else {
            self.closed_unsynced = self.log_end_offset;
        }

        self.active().seal()?;
        self.write_snapshot()?;
        self.begin_segment(self.log_end_offset, now)
    }

    /// Makes the names of all segments durable.
    fn sync_names(&mut self) -> Result<(), DiskError> {
        if self.unsynced.has_names() {
            self.sync_dir().map_err(|error| self.on_sync_error(error))?;
        }
        self.is_oldest_name_unsynced = false;
        Ok(())
    }

    /// Takes the log offline, unless the sync only lacked a file descriptor.
    fn on_sync_error(&mut self, error: DiskError) -> DiskError {
        if error.is_out_of_descriptors() { error } else { self.go_offline(error) }
    }

    /// Begins the next segment; the log ends at its base offset from now on.
    fn begin_segment(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), DiskError> {
        // If this fails, the log is offline and `publish` shows readers nothing new.
        _ = self.enforce(self.check_roll(base_offset));

        let next = Arc::new(Segment::create(&self.location, base_offset, now)?);
        let closed = Arc::clone(self.active());
        self.unsynced.add_segment(&closed);
        self.segments = self.segments.iter().map(Arc::clone).chain([next]).collect();
        self.log_end_offset = base_offset;
        self.publish();
        Ok(())
    }

    /// Removes a snapshot at once: no reader uses it, and a later log of the same name may write another.
    fn remove_snapshot(&mut self, offset: Offset) -> Result<(), DiskError> {
        let path = self.location.path(offset, SNAPSHOT);
        self.snapshots.remove(&offset);
        self.unsynced.forget_path(&path);
        ScheduledDeletion::at_once(vec![path], Reason::NoRecords).execute(self.location.disk())
    }

    /// Writes a snapshot of the producer state at the log end, unless one exists.
    fn write_snapshot(&mut self) -> Result<(), DiskError> {
        if self.snapshots.contains(&self.log_end_offset) {
            return Ok(());
        }
        let path = self.location.path(self.log_end_offset, SNAPSHOT);
        let write = || {
            let file = self.location.disk().open(&path, Open::Create)?;
            file.truncate(0)?;
            file.write_all_at(&snapshot::encode(&self.producers), 0)
        };
        write().map_err(DiskError::new("write", &path))?;
        self.snapshots.insert(self.log_end_offset);
        self.unsynced.add_path(path);
        Ok(())
    }

    fn note_small_files_unsynced(&mut self) {
        let dir = self.location.dir();
        if self.topic_id.is_some() {
            self.unsynced.add_path(dir.join(PARTITION_METADATA));
        }
        for &offset in &self.snapshots {
            self.unsynced.add_path(self.location.path(offset, SNAPSHOT));
        }
        self.unsynced.add_name();
    }

    fn check_online(&self) -> Result<(), StorageError> {
        match &self.broken_invariant {
            Some(broken) => Err(broken.clone().into()),
            None if self.is_offline => Err(StorageError::Offline),
            None => Ok(()),
        }
    }

    fn go_offline(&mut self, error: DiskError) -> DiskError {
        self.is_offline = true;
        error
    }

    fn go_offline_unless_full(&mut self, error: DiskError) -> DiskError {
        if error.is_full() { error } else { self.go_offline(error) }
    }

    /// The reader of this log, which all fetches share.
    pub fn reader(&self) -> Arc<LogReader> {
        Arc::clone(&self.reader)
    }

    /// The partition directory.
    pub fn dir(&self) -> PathBuf {
        self.location.dir().to_path_buf()
    }

    pub fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    /// First offset.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// End of the log, exclusive.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    pub fn position(&self) -> LogPosition {
        LogPosition {
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            last_epoch: self.leader_epochs.latest().unwrap_or(-1),
            flushed: self.recovery_point(),
            cleaned: self.first_dirty_offset.unwrap_or(0),
        }
    }

    /// Everything below is on stable storage; for `recovery-point-offset-checkpoint`.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Records appended since the last sync: what `flush.messages` counts.
    pub fn unflushed_records(&self) -> i64 {
        self.log_end_offset - self.recovery_point
    }

    /// The time of the last sync, or of the opening if there was none. `flush.ms` counts from it.
    pub fn last_flush_time(&self) -> Timestamp {
        self.last_flush_time
    }

    /// Whether a failed disk, a broken invariant, a clean shutdown or a deletion ended appends for good.
    pub fn is_offline(&self) -> bool {
        self.is_offline
    }

    /// Number of segments.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    pub fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Sets the configuration. It applies from the next append, retention or cleaning on.
    pub fn set_config(&mut self, config: Arc<LogConfig>) {
        if config.mirror != self.config.mirror {
            self.producers.set_stop_offset(config.mirror.stop_offset(), self.log_end_offset);
        }
        if config.flush_messages > 1 {
            // A failure takes the log offline.
            _ = self.remove_synced_mark();
        } else if self.config.flush_messages > 1 {
            self.syncs_each_from = self.log_end_offset;
        }
        self.config = config;
        self.publish();
    }

    /// The high watermark moved: transactions decided below it are stable.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark;
        let before = self.producers.first_unstable_offset();
        self.producers.on_high_watermark(high_watermark);
        let first_unstable = self.producers.first_unstable_offset();
        self.stable_offset = first_unstable.unwrap_or(self.log_end_offset).min(high_watermark);
        if first_unstable != before {
            self.publish();
        }
    }

    /// Forget producers that wrote nothing for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now, self.producer_id_expiration_ms);
        self.last_markers.expire(now, &self.producers);
    }

    /// Sets `producer.id.expiration.ms`.
    pub fn set_producer_id_expiration_ms(&mut self, producer_id_expiration_ms: i64) {
        self.producer_id_expiration_ms = producer_id_expiration_ms;
    }

    /// Producers of this log, ordered by id.
    pub fn active_producers(&self) -> Vec<ActiveProducer> {
        let describe =
            |(&producer_id, entry): (&ProducerId, &crate::producer_state::ProducerStateEntry)| ActiveProducer {
                producer_id,
                producer_epoch: entry.producer_epoch,
                last_sequence: entry.last_sequence(),
                last_timestamp: entry.last_timestamp,
                coordinator_epoch: entry.coordinator_epoch,
                current_transaction_first_offset: entry.current_txn_first_offset,
            };
        self.producers.producers().iter().map(describe).collect()
    }

    /// The epoch of a producer and the sequence of its last record, which is -1 if that epoch has none. `None` if it is unknown.
    pub fn last_sequence(&self, producer_id: ProducerId) -> Option<(ProducerEpoch, i32)> {
        self.producers.producer(producer_id).map(|entry| (entry.producer_epoch, entry.last_sequence()))
    }

    /// Whether this producer has an open transaction here, at this epoch.
    pub fn has_ongoing_transaction(&self, producer_id: ProducerId, producer_epoch: ProducerEpoch) -> bool {
        let entry = self.producers.producer(producer_id);
        entry.is_some_and(|entry| entry.current_txn_first_offset.is_some() && entry.producer_epoch == producer_epoch)
    }

    /// Closes the log for a clean shutdown: writes the indexes and a snapshot, and syncs all unsynced files. The log is
    /// offline afterwards. A log that is already offline is left unchanged.
    ///
    /// # Errors
    /// A disk operation fails. The shutdown of this log dir is then not clean.
    pub fn close(&mut self, now: Timestamp) -> Result<(), StorageError> {
        self.check_online()?;
        let active = Arc::clone(self.active());
        let synced = self.write_and_sync_for_close(&active);
        self.is_offline = true;
        self.on_synced(&synced?, now);
        Ok(())
    }

    fn write_and_sync_for_close(&mut self, active: &Arc<Segment>) -> Result<Synced, DiskError> {
        let has_written_indexes = active.close_indexes()?;
        if has_written_indexes {
            self.unsynced.add_segment(active);
        }

        // An earlier snapshot at the stop offset has the source's producers, and Kafka would load them.
        if self.config.mirror.stop_offset() == Some(self.log_end_offset) {
            self.snapshots.remove(&self.log_end_offset);
        }
        let newest_snapshot = self.snapshots.last().copied().unwrap_or(0);
        if self.log_end_offset > newest_snapshot {
            self.write_snapshot()?;
        }

        if self.leader_epochs_unwritten {
            self.write_leader_epochs()?;
        }
        self.sync_handle().sync()
    }
}
