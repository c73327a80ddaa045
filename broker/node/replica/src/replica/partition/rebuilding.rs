//! How a partition finds that its log needs a repair, and how a rebuilt log takes the place of its own.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use milena_integrity::{Difference, Integrity};
use milena_metadata::PartitionRegistration;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::{Log, Rebuild, StorageError};

use super::{Partition, PartitionError, Refusal};

/// The partition does not fetch until this is dropped.
pub(crate) struct Paused<'a>(&'a Partition);

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.repair_state.is_paused.store(false, Ordering::SeqCst);
        self.0.host.following.ask(self.0);
    }
}

impl Partition {
    /// Keeps the integrity table at the log's own evidence of lost oldest segments. A log cannot lose them while it is open.
    pub(super) fn note_lost_head(&self) {
        let lost_head = self.reader.lost_from().map_or(0..0, |from| from..self.reader.log_start_offset());
        self.repair_state.has_lost_head.store(!lost_head.is_empty(), Ordering::Relaxed);
        self.host.change_findings(self.place(), |it| it.integrity.lost_head = lost_head);
    }

    /// Acts on an election. The log of the leader is the truth, and a compacted log that was passed over has diverged.
    ///
    /// An incomplete leader cannot be the source of a rebuild, and may need this replica's records. So the replica fetches from it,
    /// and diverges only if it would have to truncate committed records.
    pub(super) fn note_election(&self, log: &Log, registration: &PartitionRegistration) {
        let (state, election, epoch) =
            (&self.repair_state, registration.partial_election_epoch, registration.leader_epoch);
        let leads = registration.leader == self.host.id;
        let follows_incomplete = !leads && registration.integrity.incomplete.contains(&registration.leader);
        let is_new =
            state.known_election.swap(if follows_incomplete { -1 } else { election }, Ordering::Relaxed) != election;
        // Once in each leader epoch, because the truncation would be refused again.
        let tries_to_fetch = follows_incomplete && state.incomplete_in.swap(epoch, Ordering::Relaxed) != epoch;
        // A log with later records was rebuilt before this startup.
        let is_from_before = log.log_end_offset() > 0 && log.position().last_epoch < election;

        if (leads || tries_to_fetch) && !self.may_replicate() {
            self.host.change_findings(self.place(), |it| it.integrity.difference = None);
            self.host.following.ask(self);
        } else if is_new
            && !follows_incomplete
            && is_from_before
            && registration.integrity.passed_over.contains(&self.host.id)
        {
            self.diverge_if_compacted(log);
        }
    }

    /// Returns whether the log must be rebuilt, and not truncated: its cleaner may have removed older values that the leader needs.
    pub(super) fn diverge_if_compacted(&self, log: &Log) -> bool {
        // No cleaner works on a tiered log.
        let is_compacted = self.reader.is_compacted() && !log.config().remote_storage_enable;
        if is_compacted {
            self.host.change_findings(self.place(), |it| it.integrity.difference = Some(Difference::Diverged));
        }
        is_compacted
    }

    pub(super) fn may_replicate(&self) -> bool {
        self.host.integrity.of(self.place(), Integrity::may_replicate)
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

    /// Lets a synced copy take the place of the log. It has all that the replica has acknowledged up to `leader_epoch`, and its source
    /// has this high watermark. Returns the path of the old log, where `reason` is noted.
    ///
    /// # Errors
    /// `NotLeader` if the leader epoch or the log dir has changed; those of the disk.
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
                return Err(Refusal::NotLeader.into());
            }

            self.repair_state.start_of_copy.store(copy.reader().deleted_end(), Ordering::SeqCst);
            log.prepare_rebuild(&copy);
            self.on_log_changed(log);
            let replaced = write_checkpoints().and_then(|()| log.replace_by(copy, reason));
            self.repair_state.start_of_copy.store(Offset::MAX, Ordering::SeqCst);
            let old = replaced?;

            // A diverged log may have committed other records at these offsets.
            let own = self.high_watermark();
            let mut core = self.core.lock();
            core.on_rebuilt(log.position(), if self.may_replicate() { own } else { own.min(high_watermark) });
            log.on_high_watermark(core.published().high_watermark);
            self.publish(&core);
            drop(core);
            self.request_synced_mark(log);
            Ok(old)
        };
        self.with_log(replace).await
    }
}
