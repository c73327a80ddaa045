//! The leader's side of a partition: it serves its followers, and requests ISR changes from the controller.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use milena_partition_core::{
    AlterPartition, AlterPartitionOutcome, Effects, FollowerFetch, PartitionCore, ReadPosition,
};
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::Log;
use tokio::sync::MutexGuard;
use tokio::task::JoinSet;

use super::reading::Fetched;
use super::{AccessError, Partition, PartitionError};

/// How long a check of the followers waits for the append lock. Other partitions must be checked too.
const APPEND_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

impl Partition {
    /// Handles a follower's position, and the high watermark that it knows. Returns whether the two logs agree at that
    /// position.
    pub async fn on_follower_fetch(
        &self,
        fetch: &FollowerFetch,
        high_watermark: Offset,
    ) -> Result<ReadPosition, PartitionError> {
        self.accept_fetch(&mut *self.lock_for_follower().await?, fetch, high_watermark)
    }

    /// As [`Partition::on_follower_fetch`], but returns `None` if the append lock is busy.
    pub(in crate::replica) fn try_follower_fetch(
        &self,
        fetch: &FollowerFetch,
        high_watermark: Offset,
    ) -> Option<Result<ReadPosition, PartitionError>> {
        Some(self.accept_fetch(&mut *self.log.try_lock().ok()?, fetch, high_watermark))
    }

    /// Takes the append lock. The wait ends if the leadership ends or the log dir hangs. Cancel-safe.
    pub(in crate::replica) async fn lock_for_follower(&self) -> Result<MutexGuard<'_, Log>, AccessError> {
        tokio::select! {
            biased;
            log = self.lock_while_leading() => log,
            () = self.progress().hanging() => Err(AccessError::Offline),
        }
    }

    pub(in crate::replica) fn accept_fetch(
        &self,
        log: &mut Log,
        fetch: &FollowerFetch,
        high_watermark: Offset,
    ) -> Result<ReadPosition, PartitionError> {
        if self.is_offline() {
            return Err(AccessError::Offline.into());
        }

        if self.must_stay_out(fetch) || self.must_wait_for_head(fetch) {
            return Err(AccessError::OffsetNotAvailable.into());
        }
        if self.must_copy_again(fetch)
            && let Some(position) = self.host.with_context(|context| self.core.lock().send_back(fetch, context))
        {
            return Ok(position);
        }
        if let Some(position) = self.diverges_at_stop(log, fetch) {
            return Ok(position);
        }

        let committed = high_watermark.max(fetch.cleaned);
        let epoch_start = self.published.get().epoch_start_offset;
        let epoch_end =
            self.seek(|reader| reader.certain_end_of_epoch(fetch.last_fetched_epoch, committed, epoch_start))?;

        let mut position = Err(AccessError::NotLeader);
        self.decide(log, |core, context| match core.on_follower_fetch(fetch, epoch_end, context) {
            Ok((found, effects)) => {
                position = Ok(found);
                effects
            }
            Err(refusal) => {
                position = Err(refusal);
                Effects::default()
            }
        });
        self.follower_changed.notify_waiters();
        Ok(position?)
    }

    /// Whether this broker leads, and still knows the position of this follower.
    pub(in crate::replica) fn remembers_fetch_of(&self, follower: i32) -> bool {
        self.core.lock().remembers_fetch_of(follower)
    }

    /// Whether this broker leads, and its high watermark does not wait for this follower.
    pub fn may_throttle(&self, follower: i32) -> bool {
        self.host.with_context(|context| self.core.lock().may_throttle(follower, context))
    }

    /// This broker, and all replicas that the controller may have in the ISR. Empty unless this broker leads.
    pub fn maximal_in_sync(&self) -> Vec<i32> {
        self.core.lock().maximal_in_sync()
    }

    /// The log's newest leader epoch, if that epoch prevents this broker from leading.
    pub fn epoch_ahead(&self) -> Option<LeaderEpoch> {
        self.core.lock().epoch_ahead()
    }

    /// Waits until no replica on a live broker has records below `offset`. Returns the lowest log start offset among
    /// them. Cancel-safe.
    pub async fn low_watermark_from(&self, offset: Offset) -> Result<Offset, PartitionError> {
        loop {
            let mut changed = pin!(self.follower_changed.notified());
            // Register before the check, so that no later fetch is missed.
            changed.as_mut().enable();
            let low_watermark = self.host.with_context(|context| self.core.lock().low_watermark(context))?;
            if low_watermark >= offset {
                return Ok(low_watermark);
            }
            changed.await;
        }
    }

    /// Plans a read up to the log end, including uncommitted records, for a follower whose position was accepted.
    pub fn read_for_follower(
        &self,
        fetch: &FollowerFetch,
        max_bytes: usize,
        min_one_batch: bool,
        now: Timestamp,
    ) -> Result<Fetched, PartitionError> {
        let published = self.published();
        published.check_leader(fetch.leader_epoch)?;
        let nothing = || self.nothing_fetched(&published);
        if max_bytes == 0 && !min_one_batch {
            return Ok(nothing());
        }

        let cuts = self.reader.cuts();
        let plan = self.seek(|reader| reader.read(fetch.fetch_offset, max_bytes, Offset::MAX, min_one_batch))?;
        let gap_end = if plan.first_batch_offset > fetch.fetch_offset { plan.first_batch_offset } else { 0 };
        Ok(Fetched { gap_end, found: Self::found(plan, cuts, max_bytes, now), ..nothing() })
    }

    /// Proposes to remove lagging followers from the ISR, or to add followers that have caught up. Call it
    /// periodically, and when a broker changes. If the append lock is busy, a task in `late` does this, because the
    /// follower of an idle partition sends no further fetch that could trigger it.
    pub async fn check_followers(self: &Arc<Self>, late: &mut JoinSet<()>) {
        self.follower_changed.notify_waiters();
        if self.progress().hangs() {
            return;
        }

        if tokio::time::timeout(APPEND_LOCK_TIMEOUT, self.update_in_sync_replicas()).await.is_err() {
            let partition = Arc::clone(self);
            late.spawn(async move { partition.update_in_sync_replicas().await });
        }
    }

    /// As [`Partition::check_followers`], but waits for the append lock without a timeout, so that no ISR change is
    /// skipped. Cancel-safe.
    pub async fn update_in_sync_replicas(&self) {
        let mut log = self.lock().await;
        self.decide(&mut log, PartitionCore::on_tick);
    }

    /// Reports the outcome of a change of the in-sync replicas, which may be unknown.
    pub async fn on_alter_partition(&self, change: &AlterPartition, outcome: &AlterPartitionOutcome) {
        let mut log = self.lock().await;
        self.decide(&mut log, |core, context| core.on_alter_partition(change, outcome, context));
    }
}
