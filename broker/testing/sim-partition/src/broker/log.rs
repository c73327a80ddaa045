//! Changes of the log, and what the core wants done after each.

use std::collections::BTreeMap;

use milena_partition_core::{Context, Effects, PartitionCore};
use milena_protocol::{Offset, Timestamp};
use milena_storage::log_dir::OffsetCheckpoint;
use milena_storage::{Log, Reason};

use super::{Process, topic_partition};
use crate::contents::Contents;
use crate::messages::Message;
use crate::planted::Planted;
use crate::world::{Event, World};

const SYNC_MS_MAX: i64 = 15;

impl Process {
    /// Calls the core and does what it wants.
    pub(super) fn run<T>(
        &mut self,
        world: &mut World,
        event: impl FnOnce(&mut PartitionCore, &Log, &Context<'_>) -> (T, Effects),
    ) -> T {
        let context = Context { now: world.now, broker_epoch: self.broker_epoch, brokers: &self.image.brokers };
        let (result, effects) = event(&mut self.core, &self.log, &context);
        self.apply(effects, world);
        result
    }

    fn apply(&mut self, effects: Effects, world: &mut World) {
        if let Some(leader_epoch) = effects.start_leader_epoch {
            self.log.start_leader_epoch(leader_epoch).expect("the disk is sound");
            self.on_log_changed(world);
        }
        if let Some(high_watermark) = effects.high_watermark {
            self.log.on_high_watermark(high_watermark);
        }
        if let Some(log_start_offset) = effects.log_start_offset {
            self.log.increment_log_start_offset(log_start_offset, Reason::Replication).expect("the disk is sound");
            self.on_log_changed(world);
        }
        if effects.sync {
            self.begin_sync(world);
        }
        if let Some(change) = effects.alter_partition {
            self.change = Some((change.clone(), world.now));
            self.ask_controller(Message::AlterPartition { broker_epoch: self.broker_epoch, change }, world);
        }
        self.answer_what_is_settled(world);
    }

    /// Reports the log to the core.
    pub(super) fn on_log_changed(&mut self, world: &mut World) {
        let mut position = self.log.position();
        position.flushed = position.flushed.max(self.overstated_flushed);
        if world.has(Planted::FlushedEndOnlyGrows) {
            position.flushed = position.flushed.max(self.core.log().flushed);
        }
        if self.forgets_epoch {
            position.last_epoch = -1;
        }
        self.run(world, |core, _, context| ((), core.on_log(position, context)));
    }

    /// A sync works outside of the append lock and takes its time.
    pub(super) fn begin_sync(&mut self, world: &mut World) {
        if self.sync.is_none() {
            self.sync = Some(self.log.sync_handle());
            world.soon(SYNC_MS_MAX, Event::SyncEnds { broker: self.id, incarnation: self.incarnation });
        }
    }

    pub(super) fn on_sync_end(&mut self, world: &mut World) {
        let Some(handle) = self.sync.take() else { return };
        let synced = handle.sync().expect("the disk is sound");
        self.log.on_synced(&synced, world.now);
        if world.has(Planted::CountOvertakenSync) {
            self.overstated_flushed = synced.up_to();
        }
        self.on_log_changed(world);
    }

    /// Cuts the log. The recovery point's checkpoint is written first: it must never promise more than the disk has.
    pub(super) fn truncate(&mut self, offset: Offset, contents: &mut Contents, world: &mut World) {
        self.prepare_truncation(offset, world);
        self.log.truncate_to(offset, world.now, Reason::Replication).expect("the disk is sound");
        contents.truncate(self.log.log_end_offset());
        self.after_truncation(world);
    }

    /// Empties the log and lets it start at `offset`.
    pub(super) fn start_at(&mut self, offset: Offset, contents: &mut Contents, world: &mut World) {
        self.prepare_truncation(offset.min(self.log.log_start_offset()), world);
        self.log.truncate_fully_and_start_at(offset, world.now, Reason::Replication).expect("the disk is sound");
        contents.start_at(offset);
        self.after_truncation(world);
    }

    pub(super) fn prepare_truncation(&mut self, offset: Offset, world: &World) {
        let has_moved = self.log.prepare_truncation(offset).expect("the disk is sound");
        if has_moved && !world.has(Planted::FlushedEndOnlyGrows) {
            self.write_checkpoint(OffsetCheckpoint::RecoveryPoint, self.log.recovery_point());
        }
    }

    pub(super) fn after_truncation(&mut self, world: &mut World) {
        self.overstated_flushed = 0;
        self.on_log_changed(world);
    }

    pub(super) fn write_checkpoints(&self) {
        let published = self.core.published();
        self.write_checkpoint(OffsetCheckpoint::RecoveryPoint, published.flushed);
        self.write_checkpoint(OffsetCheckpoint::LogStartOffset, self.log.log_start_offset());
        self.write_checkpoint(OffsetCheckpoint::HighWatermark, published.high_watermark);
        self.write_cleaner_checkpoint();
    }

    pub(super) fn write_cleaner_checkpoint(&self) {
        self.write_checkpoint(OffsetCheckpoint::Cleaner, self.log.reader().first_dirty_offset());
    }

    fn write_checkpoint(&self, which: OffsetCheckpoint, offset: impl Into<Option<Offset>>) {
        let entries = BTreeMap::from_iter(offset.into().filter(|_| self.is_replica).map(|it| (topic_partition(), it)));
        self.dir.write_checkpoint(which, &entries).expect("the disk is sound");
    }

    /// A clean stop, but for the marker.
    pub(super) fn close(&mut self, now: Timestamp) {
        self.core.on_stopped();
        if self.is_replica {
            self.log.close(now).expect("the disk is sound");
        }
        self.write_checkpoint(OffsetCheckpoint::RecoveryPoint, self.log.recovery_point());
        self.write_checkpoint(OffsetCheckpoint::LogStartOffset, self.log.log_start_offset());
        self.write_checkpoint(OffsetCheckpoint::HighWatermark, self.core.published().high_watermark);
    }
}
