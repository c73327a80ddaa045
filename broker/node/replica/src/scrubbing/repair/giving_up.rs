//! Declares records lost, so that consumers can continue. The loss is recorded first, and every copy that appears later
//! is quarantined.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::integrity::{IntegrityReport, cover};
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::{Log, Rebuild};

use super::rebuild::unfit;
use super::{RepairError, Target};
use crate::scrubbing::compare::describe;
use crate::scrubbing::scrubber::{Scrubber, TARGET};

const TIMEOUT: Duration = Duration::from_secs(10);

impl Scrubber {
    /// Declares the missing records lost, because the operator has preferred this incomplete replica. Returns a message
    /// for each loss.
    pub(super) async fn give_up_for_operator(self: &Arc<Self>, target: &Target) -> Result<Vec<String>, RepairError> {
        let is_salvaged = |it: &milena_integrity::Integrity| target.reader.is_compacted() && !it.corrupt.is_empty();
        let mut repairs = match self.examine_suspects(target).await {
            // Corruption in one segment may keep the indexes of another from being written.
            Err(_) if self.host().integrity.of(target.partition_id, is_salvaged) => Vec::new(),
            examined => examined?,
        };
        if self.host().integrity.of(target.partition_id, |it| it.lost_head.is_empty() && !is_salvaged(it)) {
            return Ok(repairs);
        }

        let state = self.partition_state(target.partition_id).await.map_err(RepairError::cheap)?;
        let better = state.better_than_giving_up(self.node.id);
        let (facts, ()) = self.decide(target, |situation| situation.may_give_up(better)).await?;

        let lost = facts.integrity.lost_head.clone();
        if !lost.is_empty() && facts.registration.leader == self.node.id {
            self.give_up_head(target, lost.clone(), "the operator declared them lost").await?;
            repairs.push(format!("Broker {} declared the offsets {} lost", self.node.id, describe(&[lost])));
        }
        if is_salvaged(&facts.integrity) {
            let serving = target.partition.as_ref().filter(|partition| !partition.is_offline());
            let salvaged = self.salvage(target, &facts.integrity).await;
            // A failed attempt must not leave a replica offline that was online before.
            if salvaged.is_err()
                && let Some(partition) = serving
                && partition.is_offline()
                && self.node.replicas.revive(partition).await
            {
                self.host().change_findings(target.partition_id, |it| it.is_offline = false);
            }
            repairs.push(salvaged?);
        }
        Ok(repairs)
    }

    /// Declares the leader's missing oldest records lost.
    pub(super) async fn give_up_head(
        &self,
        target: &Target,
        lost: Range<Offset>,
        reason: &str,
    ) -> Result<(), RepairError> {
        self.record_loss(target, &lost).await?;
        Self::forget_below(target, lost.end).await?;
        Self::log_loss(target, &[lost], reason);
        Ok(())
    }

    /// Declares the segments of a compacted log lost that have vanished on all replicas.
    pub(super) async fn give_up_vanished(
        self: &Arc<Self>,
        target: &Target,
        lost: &[Range<Offset>],
    ) -> Result<Vec<String>, RepairError> {
        let partition = target.partition.as_ref().ok_or_else(|| RepairError::cheap("its log is not open"))?;
        self.record_loss(target, &lost.iter().fold(0..0, |all, offsets| cover(&all, offsets))).await?;
        partition.with_log(Log::give_up_vanished).await.map_err(RepairError::costly)?;
        Self::log_loss(target, lost, "no assigned replica has them");

        // The log may be corrupt elsewhere, too.
        self.host().change_findings(target.partition_id, |it| it.suspects.extend(it.integrity.corrupt.keys()));
        self.examine_suspects(target).await
    }

    /// The records below `end` count as deleted from now on.
    pub(super) async fn forget_below(target: &Target, end: Offset) -> Result<(), RepairError> {
        let partition = target.partition.as_ref().ok_or_else(|| RepairError::cheap("its log is not open"))?;
        partition.with_log(|log| log.give_up_below(end)).await.map_err(RepairError::costly)?;
        partition.notify_log_start();
        partition.fetch_waiters.wake_all();
        Ok(())
    }

    /// Replaces a corrupt compacted log by a copy of its own valid batches.
    async fn salvage(&self, target: &Target, integrity: &milena_integrity::Integrity) -> Result<String, RepairError> {
        self.check_directory(target).await?;
        self.check_space(target, target.reader.size_in_bytes()).await?;

        let reason = integrity.reason().unwrap_or_default();
        let end = match &target.partition {
            Some(partition) => {
                // The log must not change any more, and a coordinator must load it again.
                self.host().change_findings(target.partition_id, |it| it.is_offline |= !partition.is_offline());
                partition.fail();
                partition.with_log(|log| log.log_end_offset()).await
            }
            None => self.end_of_refused(target).await?,
        };

        let reader = Arc::clone(&target.reader);
        let (mut open, unique) = self.to_rebuild(target)?;
        // An open log has been recovered, so it lacks no `.txnindex` entry because of a crash.
        let checkpointed = self.node.replicas.directories().recovery_point(target.log_dir, &target.name);
        open.recovery_point = if target.partition.is_some() { end } else { checkpointed };
        let now = self.node.now();
        let salvage = self.step(move |pace| {
            let (mut copy, lost) = Rebuild::salvage(open, unique, &reader, end, pace)?;
            copy.sync(0, reader.keys_end(), now).map_err(unfit)?;
            Ok((copy, lost))
        });
        let (copy, mut lost) = salvage.await?;
        lost.retain(|offsets| !offsets.is_empty());
        if lost.is_empty() {
            // Only an index has shown that a segment lacks its end.
            lost.extend(integrity.corrupt.keys().map(|base_offset| target.reader.segment_around(*base_offset)));
        }

        let all = lost.iter().fold(0..0, |all, offsets| cover(&all, offsets));
        self.record_loss(target, &all).await?;
        let note = format!("the operator declared its offsets {} lost, because {reason}", describe(&lost));
        let old = self.swap_log(target, copy, None, Offset::MAX, &note).await?;
        self.after_log_swap(target, true).await;

        Self::log_loss(target, &lost, "the operator declared them lost");
        let id = self.node.id;
        let name = &target.name;
        let old = old.display();
        let message = format!(
            "Broker {id} declared the offsets {} of {name} lost. Its old log is quarantined as {old}.",
            describe(&lost)
        );
        Ok(self.report(target, all, &message, reason, true))
    }

    /// Records the loss in the metadata, so that every follower of this broker knows it.
    pub(super) async fn record_loss(&self, target: &Target, lost: &Range<Offset>) -> Result<(), RepairError> {
        let TopicIdPartition { topic_id, partition: partition_id } = target.partition_id;
        let report = IntegrityReport { topic_id, partition_id, is_complete: false, lost: lost.clone() };
        let request = IntegrityReport::request(self.node.id, self.node.broker_epoch, &[report]);
        // The metadata shows whether the request has succeeded.
        _ = self.node.submit((0, request), TIMEOUT).await;

        let image = self.node.image();
        let is_recorded =
            image.topics.partition_by_id(topic_id, partition_id).is_some_and(|it| it.integrity.has_recorded(lost));
        if is_recorded { Ok(()) } else { Err(RepairError::cheap("the lost offsets cannot be recorded")) }
    }

    fn log_loss(target: &Target, lost: &[Range<Offset>], reason: &str) {
        tracing::error!(
            target: TARGET,
            "The offsets {} of {} are lost: {reason}. Look for a copy with \"milena storage aside\", or in a backup",
            describe(lost), target.name
        );
    }
}
