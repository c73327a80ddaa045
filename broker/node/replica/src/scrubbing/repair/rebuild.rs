//! Rebuilds a compacted or diverged log: the replica copies the whole log of one source into a new directory, and then swaps the
//! directories.
//!
//! The source verifies each batch, and pauses its cleaner. The copy fails if the source's log is truncated or repaired,
//! or if retention deletes records that are not copied yet. The next attempt starts from the beginning.

use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::scrub::ScrubError;
use milena_storage::{OpenLog, Rebuild};
use uuid::Uuid;

use super::{RepairError, Target};
use crate::env::{self, FewTasks};
use crate::events::{self, Divergence, Event};
use crate::scrubbing::api::{CheckResponse, Operation, Status};
use crate::scrubbing::compare::Party;
use crate::scrubbing::scrubber::{Scrubber, TARGET};
use crate::scrubbing::serve::PIECE_BYTES;

/// How often the copy catches up with new records before the replica pauses for the last of them.
const ROUNDS_MAX: usize = 10;

/// A copy in progress.
struct Copying<'a> {
    scrubber: &'a Arc<Scrubber>,
    target: &'a Target,
    source: i32,
    hold: u64,
    /// `None` while a thread works on it.
    copy: Option<Rebuild>,
    next_offset: Offset,
    keys_end: Offset,
}

impl Drop for Copying<'_> {
    fn drop(&mut self) {
        env::blocking(FewTasks::OfNode, || self.copy = None);
    }
}

impl Scrubber {
    /// Returns a message about the repair.
    pub(super) async fn rebuild(
        self: &Arc<Self>,
        target: &Target,
        source: i32,
        reason: &str,
    ) -> Result<String, RepairError> {
        let divergence = self.divergence(target);
        self.check_directory(target).await?;
        let hold = rand::random();
        let mut copying = Copying { scrubber: self, target, source, hold, copy: None, next_offset: 0, keys_end: 0 };
        self.check_space(target, copying.status().await?.size_in_bytes).await?;
        let blames_disk =
            self.host().integrity.of(target.partition_id, |it| !it.corrupt.is_empty() || !it.lost_head.is_empty());

        events::emit(Event::RebuildStarted(target.name.clone()));
        tracing::info!(target: TARGET, "Rebuilding {} from the log of broker {source}, because {reason}", target.name);
        let note = format!("this log was replaced by a copy of the log of broker {source}, because {reason}");
        let (old, status) = self.holding(target.partition_id, &[source], hold, Box::pin(copying.run(&note))).await?;
        events::emit(Event::Rebuilt(target.name.clone(), divergence));

        let message = format!(
            "Broker {} has rebuilt {} from the log of broker {source}. Its old log is quarantined as {}.",
            self.node.id,
            target.name,
            old.display()
        );
        Ok(self.report(target, status.log_start_offset..status.log_end_offset, &message, reason, blames_disk))
    }

    /// Returns `None` unless a divergence from the leader is the log's only defect.
    fn divergence(&self, target: &Target) -> Option<Divergence> {
        let findings = &self.host().integrity;
        if !findings
            .of(target.partition_id, |it| !it.may_replicate() && it.corrupt.is_empty() && it.lost_head.is_empty())
        {
            return None;
        }

        let image = self.node.image();
        let registration = image.topics.partition_by_id(target.partition_id.topic_id, target.partition_id.partition);
        Some(Divergence {
            last_epoch: target.reader.epoch_for_offset(target.reader.log_end_offset() - 1),
            partial_election_epoch: registration.map(|it| it.partial_election_epoch),
        })
    }

    pub(super) fn to_rebuild(&self, target: &Target) -> Result<(OpenLog, Uuid), RepairError> {
        let open = self.node.replicas.to_rebuild(target.partition_id, target.log_dir);
        Ok((open.ok_or_else(|| RepairError::cheap("its log dir is offline"))?, Uuid::from_u128(rand::random())))
    }

    /// Replaces the log by a synced copy: see
    /// [`Partition::replace_log`](crate::replica::partition::Partition::replace_log). Returns the path of the old log.
    pub(super) async fn swap_log(
        &self,
        target: &Target,
        copy: Rebuild,
        leader_epoch: Option<LeaderEpoch>,
        high_watermark: Offset,
        note: &str,
    ) -> Result<PathBuf, RepairError> {
        let replicas = &self.node.replicas;
        let registration = self.registration(target.partition_id)?;
        let Some(partition) = &target.partition else {
            if leader_epoch.is_some_and(|epoch| epoch != registration.leader_epoch) {
                return Err(RepairError::costly("the leader changed during the repair"));
            }
            let replace = || replicas.replace_refused((&target.name, target.log_dir), copy, high_watermark, note);
            return env::blocking(FewTasks::OfNode, replace).map_err(RepairError::costly);
        };

        let replaced =
            partition.replace_log(copy, (leader_epoch, high_watermark), note, || replicas.write_bounds(partition));
        let old = replaced.await.map_err(|error| {
            RepairError::costly(format!("the log copied from the other broker cannot replace the local log: {error}"))
        })?;
        // After a crash, the old high watermark could cover records that are not committed.
        env::blocking(FewTasks::OfNode, || {
            replicas.directories().write_checkpoints(partition.log_dir(), &replicas.all())
        });
        Ok(old)
    }

    /// Clears the findings that belonged to the old log.
    pub(super) async fn after_log_swap(&self, target: &Target, keeps_divergence: bool) {
        self.host().change_findings(target.partition_id, |findings| {
            let integrity = &mut findings.integrity;
            if !keeps_divergence || integrity.may_replicate() {
                integrity.difference = None;
            }
            integrity.corrupt.clear();
            findings.suspects.clear();
        });
        if target.partition.is_none() {
            self.reopen(target);
        }
        self.store_integrity().await;
    }
}

impl Copying<'_> {
    /// Returns the path of the old log, and the source's last status.
    async fn run(&mut self, note: &str) -> Result<(PathBuf, Status), RepairError> {
        let scrubber = self.scrubber;
        let target = self.target;

        let first = self.status().await?;
        let CheckResponse::Start(start, producers) = self.call(Operation::Start(self.hold)).await? else {
            return Err(RepairError::cheap(format!("broker {} did not return its log start offset", self.source)));
        };
        let (open, unique) = scrubber.to_rebuild(target)?;
        self.copy = Some(scrubber.step(move |_| Rebuild::begin(open, unique, start, &producers).map_err(unfit)).await?);
        self.next_offset = start;

        // Only the records that existed at the start are throttled, so the copy catches up with any producer that
        // replication keeps up with.
        self.copy_up_to(first.log_end_offset, true).await?;
        for _ in 0..ROUNDS_MAX {
            let (_, copied_bytes) = self.catch_up().await?;
            if copied_bytes <= PIECE_BYTES {
                break;
            }
        }

        // The replica acknowledges nothing more, so the end of the leader's log is beyond all that it has acknowledged.
        let _paused = target.partition.as_ref().map(|partition| partition.pause_fetches());
        let registration = scrubber.registration(target.partition_id)?;
        let (last, _) = self.catch_up().await?;
        let has_all = if registration.has_leader() {
            last.leads_in == Some(registration.leader_epoch)
        } else {
            self.contains_offline_log().await?
        };
        let copy = match self.copy.take() {
            Some(copy) if has_all => copy,
            _ => {
                let reason = format!("broker {} may be missing records that this replica has", self.source);
                return Err(RepairError::costly(reason));
            }
        };

        let old = scrubber.swap_log(target, copy, Some(registration.leader_epoch), last.high_watermark, note).await?;
        scrubber.after_log_swap(target, false).await;
        Ok((old, last))
    }

    /// Copies up to the current end of the source, and syncs. Returns the source's status and the bytes copied.
    async fn catch_up(&mut self) -> Result<(Status, usize), RepairError> {
        let status = self.status().await?;
        let bytes = self.copy_up_to(status.log_end_offset, false).await?;
        // Renewing the hold confirms that the status belongs to the same log, even if no piece was copied.
        self.call(Operation::Renew(self.hold)).await?;

        let keys_end = self.keys_end;
        let now = self.scrubber.node.now();
        self.change(move |copy| copy.sync(status.log_start_offset, keys_end, now).map_err(unfit)).await?;
        Ok((status, bytes))
    }

    async fn copy_up_to(&mut self, end: Offset, is_throttled: bool) -> Result<usize, RepairError> {
        let scrubber = self.scrubber;
        let mut copied = 0;
        while self.next_offset < end {
            let wanted = if is_throttled { scrubber.piece_bytes() } else { PIECE_BYTES };
            let piece = match self.call(Operation::Copy(self.hold, self.next_offset..end, wanted)).await? {
                CheckResponse::Piece(piece) if piece.end_offset > self.next_offset => piece,
                _ => return Err(RepairError::costly(format!("broker {} returned no batches", self.source))),
            };

            let bytes = piece.batches.len();
            let now = scrubber.node.now();
            scrubber
                .check_space(self.target, bytes as u64)
                .await
                .map_err(|failure| RepairError::costly(failure.reason))?;
            self.next_offset = piece.end_offset;
            self.keys_end = piece.keys_end;
            self.change(move |copy| copy.append(&piece.batches, now).map_err(unfit)).await?;

            copied += bytes;
            if is_throttled {
                scrubber.throttle(self.target.partition_id, bytes).await?;
            }
        }
        Ok(copied)
    }

    /// Without a leader, the copy must have the last record of a log that does not change any more.
    async fn contains_offline_log(&self) -> Result<bool, RepairError> {
        let Some(copy) = self.copy.as_ref().map(Rebuild::reader) else { return Ok(false) };
        let old = &self.target.reader;
        let end = match &self.target.partition {
            Some(partition) if partition.is_offline() => old.log_end_offset(),
            Some(_) => return Ok(false),
            None => self.scrubber.end_of_refused(self.target).await?,
        };
        let epoch = old.epoch_for_offset(end - 1);
        Ok(copy.log_end_offset() >= end && epoch.is_some() && copy.epoch_for_offset(end - 1) == epoch)
    }

    async fn change(
        &mut self,
        change: impl FnOnce(&mut Rebuild) -> Result<(), ScrubError> + Send + 'static,
    ) -> Result<(), RepairError> {
        let mut copy = self.copy.take();
        self.copy = self.scrubber.step(move |_| copy.as_mut().map_or(Ok(()), change).map(|()| copy)).await?;
        Ok(())
    }

    async fn status(&self) -> Result<Status, RepairError> {
        let status = self.scrubber.status_of(&Party::Replica(self.source), self.target.partition_id).await;
        let status = status.map_err(RepairError::cheap)?;
        if status.may_give_log {
            Ok(status)
        } else {
            Err(RepairError::cheap(format!("the replica on broker {} may be corrupt or missing records", self.source)))
        }
    }

    async fn call(&self, operation: Operation) -> Result<CheckResponse, RepairError> {
        self.scrubber.call(self.source, self.target.partition_id, operation).await.map_err(RepairError::costly)
    }
}

pub(super) fn unfit(error: impl ToString) -> ScrubError {
    ScrubError::Unfit(error.to_string())
}
