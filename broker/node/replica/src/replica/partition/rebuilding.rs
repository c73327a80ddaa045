//! Detects that a partition's log needs a repair, and replaces the log with a rebuilt one.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use milena_integrity::{Difference, Integrity, Judgement, LocalLog, Stale};
use milena_metadata::{LOST_DIRECTORY, PartitionRegistration};
use milena_partition_core::FetchOutcome;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::scrub::SegmentRepair;
use milena_storage::{Log, Reason, Rebuild, Replacement, StorageError};

use super::{AccessError, Partition, PartitionError, invariants};

/// The partition does not fetch until this is dropped.
pub(crate) struct Paused<'a>(&'a Partition);

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.repair_state.is_paused.store(false, Ordering::SeqCst);
        self.0.host.following.mark_due(self.0);
    }
}

impl Partition {
    /// Updates the integrity table with the oldest segments that the log knows to be lost. A log cannot lose them while
    /// it is open.
    pub(super) fn note_lost_head(&self) {
        let lost_head = self.reader.lost_from().map_or(0..0, |from| from..self.reader.log_start_offset());
        self.repair_state.has_lost_head.store(!lost_head.is_empty(), Ordering::Relaxed);
        self.host.change_findings(self.id(), |it| it.integrity.lost_head = lost_head);
    }

    /// Begins or ends a divergence, as new metadata requires.
    pub(super) fn check_divergence(&self, log: &Log, registration: &PartitionRegistration) {
        let local = self.local_log(log);
        let judgement = self.repair_state.divergence.lock().on_metadata(&local, registration);
        match judgement {
            Judgement::Diverged => self.diverge(),
            Judgement::Undecided if !self.may_replicate() => {
                self.host.change_findings(self.id(), |it| it.integrity.difference = None);
                self.host.following.mark_due(self);
            }
            Judgement::Undecided | Judgement::Unchanged => {}
        }
    }

    /// Whether the leader's response, which demands a truncation to `offset`, shows that the log has diverged.
    pub(super) fn diverges_at(&self, log: &Log, mut offset: Offset, response: FetchOutcome) -> bool {
        // A Kafka broker may lack a compacted epoch without any loss.
        let image = self.host.newest_image();
        if let FetchOutcome::Diverging(epoch) = response
            && image.is_joined()
        {
            offset = offset.max(epoch.end_offset);
        }

        let registration = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
        registration.is_some_and(|it| self.local_log(log).diverges_at(offset, it))
    }

    /// Stops fetching until the log is rebuilt, or the partition has another leader.
    pub(super) fn diverge(&self) {
        self.host.change_findings(self.id(), |it| it.integrity.difference = Some(Difference::Diverged));
    }

    /// Whether a log that has diverged at `offset`, and cannot be rebuilt, must be fetched again. Otherwise it is truncated.
    ///
    /// # Errors
    /// `OffsetNotAvailable` until the controller knows that it must not elect this replica.
    pub(super) fn must_copy_whole_log(&self, offset: Offset) -> Result<bool, AccessError> {
        // A replica that the controller counts on keeps the records that it has in common with the leader, as Kafka's does.
        let Some(registration) = self.registration() else { return Ok(false) };
        if registration.counts_on(self.host.id) || self.reader.keys_end() <= offset {
            return Ok(false);
        }

        self.host.set_stale(self.id(), Some(Stale::CopiedAgain));
        if registration.directory(self.host.id) == Some(LOST_DIRECTORY) {
            Ok(true)
        } else {
            Err(AccessError::OffsetNotAvailable)
        }
    }

    /// Quarantines all records of a log that has diverged at `offset`. Ordinary fetches then copy the leader's log.
    pub(super) fn quarantine_log(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let start = log.log_start_offset().min(offset);
        self.cut(log, start, write_checkpoints, |log| {
            log.truncate_and_quarantine(start, now, Reason::Replication).map(drop)
        })?;
        self.directory().note_quarantined();
        tracing::warn!(
            target: "kafka.log.LogManager",
            "The leader of {} does not have this follower's records from offset {offset} on, and compaction may have \
             removed the older values of their keys. So the follower copies the whole partition again. Its old log is \
             quarantined in {}: run \"milena storage aside\" to list it",
            self.topic_partition, self.directory().path.display()
        );
        Ok(())
    }

    fn local_log(&self, log: &Log) -> LocalLog {
        let position = log.position();
        LocalLog {
            id: self.host.id,
            // No cleaner works on a tiered log.
            is_compacted: self.reader.is_compacted() && !log.config().remote_storage_enable,
            offsets: position.log_start_offset..position.log_end_offset,
            // After a crash, the checkpoint of the high watermark may be older than that of the cleaner.
            committed_end: self.high_watermark().max(position.cleaned),
            last_epoch: position.last_epoch,
        }
    }

    pub(super) fn may_replicate(&self) -> bool {
        self.host.integrity.of(self.id(), Integrity::may_replicate)
    }

    pub(crate) fn pause_fetches(&self) -> Paused<'_> {
        self.repair_state.is_paused.store(true, Ordering::SeqCst);
        Paused(self)
    }

    /// Its entry in `log-start-offset-checkpoint`.
    pub(crate) fn start_to_checkpoint(&self) -> Option<Offset> {
        let start = self.reader.deleted_end().min(self.repair_state.start_of_copy.load(Ordering::SeqCst));
        Some(start).filter(|offset| *offset > 0)
    }

    /// Replaces segments with those of a finished repair. Call it under the append lock.
    pub(crate) fn replace_repaired(
        &self,
        log: &mut Log,
        repair: &mut SegmentRepair,
    ) -> Result<Replacement, StorageError> {
        let before = self.reader.deleted_end()..log.log_end_offset();
        let replacement = log.repair(repair)?;
        self.enforce(invariants::check_repaired(&before, &(self.reader.deleted_end()..log.log_end_offset())))?;
        Ok(replacement)
    }

    /// Replaces the log with a synced copy. The copy has all records that the replica has acknowledged up to
    /// `leader_epoch`, and `high_watermark` is that of its source. Returns the path of the old log, where `reason` is
    /// stored.
    ///
    /// # Errors
    /// `NotLeader` if the leader epoch or the log dir has changed; disk errors.
    pub(crate) async fn replace_log(
        &self,
        copy: Rebuild,
        (leader_epoch, high_watermark): (Option<LeaderEpoch>, Offset),
        reason: &str,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<PathBuf, PartitionError> {
        let replace = |log: &mut Log| {
            let image = self.host.newest_image();
            let known = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
            let is_current = known.is_some_and(|it| leader_epoch.is_none_or(|epoch| epoch == it.leader_epoch));
            if !is_current
                || self.leader_epoch().is_some()
                || self.is_retired()
                || copy.dir().parent() != log.dir().parent()
            {
                return Err(AccessError::NotLeader.into());
            }

            // A log with another history may have committed other records at these offsets.
            let own = self.high_watermark();
            let has_same_history = self.may_replicate()
                && self.reader.epoch_for_offset(own - 1) == copy.reader().epoch_for_offset(own - 1);
            let high_watermark = if has_same_history { own } else { own.min(high_watermark) };

            self.repair_state.start_of_copy.store(copy.reader().deleted_end(), Ordering::SeqCst);
            log.prepare_rebuild(&copy);
            self.on_log_changed(log);
            let replaced = write_checkpoints().and_then(|()| log.replace_by(copy, reason));
            self.repair_state.start_of_copy.store(Offset::MAX, Ordering::SeqCst);
            let old = replaced?;

            // Without a leader epoch, the copy has only this log's own batches.
            if let Some(registration) = known
                && leader_epoch.is_some()
            {
                self.repair_state.divergence.lock().on_copied(registration);
            }
            let mut core = self.core.lock();
            core.on_rebuilt(log.position(), high_watermark);
            log.on_high_watermark(core.published().high_watermark);
            self.publish(&core);
            drop(core);
            self.request_synced_mark(log);
            Ok(old)
        };
        self.with_log(replace).await
    }
}
