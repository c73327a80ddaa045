//! Copies a range: a log that was never compacted builds new segments from its own valid batches and those of other
//! replicas or the tier.

use std::ops::Range;
use std::sync::Arc;

use milena_integrity::{Integrity, Obstacle, Source};
use milena_metadata::decide::is_internal;
use milena_protocol::Offset;
use milena_storage::Replacement;
use milena_storage::compaction::Pace;
use milena_storage::scrub::{Aim, Corruption, Piece, RepairSummary, SegmentRepair, Wanted};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{PAUSE, RepairError, Target, WAIT_MAX};
use crate::env::{self, FewTasks};
use crate::events::{self, Event};
use crate::replica::log_dirs::committer::Need;
use crate::replica::repair::rewrite_locks::RewriteGuard;
use crate::scrubbing::api::{CheckResponse, Operation};
use crate::scrubbing::compare::Party;
use crate::scrubbing::scrubber::Scrubber;

/// Each step runs on its own thread, and locks the repair.
type Shared = Arc<Mutex<SegmentRepair>>;

/// How the building of new segments has ended.
enum BuildOutcome {
    SwappedIn,
    /// No source has records for a gap, so the log is unchanged.
    NothingToCopy,
}

impl Scrubber {
    /// Repairs the corrupt segments, and copies the lost oldest ones from `head_from` on. If one segment fails, the
    /// others are still repaired.
    pub(super) async fn copy_ranges(
        self: &Arc<Self>,
        target: &Target,
        integrity: &Integrity,
        head_from: Option<Offset>,
        sources: &[Source],
    ) -> Result<Vec<String>, RepairError> {
        let _copying = self.lock_for_copy(target, sources).await?;
        // An outage of the store must not cost a read of the segment for each attempt.
        if sources == [Source::Tier] {
            self.check_store().await?;
        }

        let mut outcomes = Vec::new();
        if target.partition.is_none() {
            outcomes.push(self.repair_refused(target, sources).await);
        } else {
            let corrupt =
                integrity.corrupt.iter().map(|(base_offset, reason)| (Aim::Corruption(*base_offset), reason.clone()));
            let head = head_from.map(|from| (Aim::Head(from), "its oldest segments were missing".to_owned()));
            for (aim, reason) in corrupt.chain(head) {
                outcomes.push(self.repair_segment(target, aim, reason, sources).await);
            }
        }

        let mut repairs = Vec::new();
        let mut failures = Vec::new();
        for outcome in outcomes {
            match outcome {
                Ok(repair) => repairs.extend(repair),
                Err(error) => failures.push(error),
            }
        }
        self.note_attempt(target, integrity, &failures);
        failures.into_iter().min_by_key(|it| !it.awaits_store).map_or(Ok(repairs), Err)
    }

    /// Fills the gaps in the segments that hold these offsets.
    pub(super) async fn fill(
        self: &Arc<Self>,
        target: &Target,
        offsets: Vec<Offset>,
    ) -> Result<Vec<String>, RepairError> {
        let (_, sources) = self
            .decide(target, |situation| {
                let sources: Vec<Source> = situation.sources_of_range().into_iter().map(Source::Broker).collect();
                if sources.is_empty() { Err(Obstacle::NoSource) } else { Ok(sources) }
            })
            .await?;
        self.repair_segments(target, offsets.into_iter().map(Aim::Gaps), "the log had a gap", &sources).await
    }

    /// Replaces the differing records with those of the broker that the operator has preferred.
    pub(super) async fn take_preferred(
        self: &Arc<Self>,
        target: &Target,
        broker: i32,
        ranges: Vec<Range<Offset>>,
    ) -> Result<Vec<String>, RepairError> {
        let reason = format!("the operator chose broker {broker} with --prefer as the correct replica");
        let preferred =
            self.status_of(&Party::Replica(broker), target.partition_id).await.map_err(RepairError::cheap)?;
        if !target.reader.is_compacted() && !preferred.is_compacted {
            let aims = ranges.into_iter().rev().map(Aim::Replace);
            return self.repair_segments(target, aims, &reason, &[Source::Broker(broker)]).await;
        }

        // Each replica that differs from the preferred one is incomplete by now. So a complete leader has the preferred records.
        let (_, source) = self
            .decide(target, |it| {
                let is_leader_replaced = it.leader != Some(broker) && preferred.may_give_log;
                it.source_of_rebuild()
                    .map_err(|obstacle| if is_leader_replaced { Obstacle::StillLeads } else { obstacle })
            })
            .await?;
        Ok(vec![self.rebuild(target, source, &reason).await?])
    }

    pub(super) async fn repair_segments(
        self: &Arc<Self>,
        target: &Target,
        aims: impl Iterator<Item = Aim>,
        reason: &str,
        sources: &[Source],
    ) -> Result<Vec<String>, RepairError> {
        let _copying = self.lock_for_copy(target, sources).await?;
        let mut repairs = Vec::new();
        for aim in aims {
            repairs.extend(self.repair_segment(target, aim, reason.to_owned(), sources).await?);
        }

        // A coordinator has loaded the log without these records. The next leader loads it again.
        if !repairs.is_empty()
            && is_internal(&target.name.topic)
            && let Some(partition) = &target.partition
            && let Some(leader_epoch) = partition.leader_epoch()
        {
            partition.give_way(leader_epoch);
        }
        Ok(repairs)
    }

    /// Repairs one segment of a log that could not be opened. If another segment is corrupt too, the next attempt to
    /// open the log finds it.
    async fn repair_refused(
        self: &Arc<Self>,
        target: &Target,
        sources: &[Source],
    ) -> Result<Option<String>, RepairError> {
        let recovery_point = self.node.replicas.directories().recovery_point(target.log_dir, &target.name);
        let suspect = self.host().integrity.get(target.partition_id).suspects.first().copied().unwrap_or(0);

        // Recovery blames a hole on the segment after it.
        let found = self.check_segments(&target.reader, suspect - 1, suspect).await.map_err(RepairError::costly)?;
        let Some(Corruption { base_offset, reason }) = found.into_iter().find(|it| it.base_offset < recovery_point)
        else {
            return Err(RepairError::costly(
                "a check of its segments found no corruption that another replica could repair",
            ));
        };
        let repair = self.repair_segment(target, Aim::Refused(base_offset, recovery_point), reason, sources).await?;
        self.reopen(target);
        Ok(repair)
    }

    /// Schedules a repaired log to be opened again. Opening checks the log, and finds any other corruption again.
    pub(super) fn reopen(&self, target: &Target) {
        self.host().change_findings(target.partition_id, |findings| {
            findings.refused_in = None;
            findings.suspects.clear();
            findings.integrity.corrupt.clear();
        });
        self.node.replicas.reopen(target.partition_id, target.log_dir);
    }

    /// Marks this replica as copying, and waits until none of its sources is copying. So two replicas never change
    /// their logs at the same time.
    async fn lock_for_copy(
        self: &Arc<Self>,
        target: &Target,
        sources: &[Source],
    ) -> Result<RewriteGuard<'_>, RepairError> {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let turn = self.take_turn(&self.repairs.copying, target.partition_id, WAIT_MAX).await?;
            let mut is_alone = true;
            for broker in brokers_of(sources) {
                is_alone &=
                    !self.status_of(&Party::Replica(broker), target.partition_id).await.is_ok_and(|it| it.is_copying);
            }
            if is_alone {
                return Ok(turn);
            }

            drop(turn);
            self.check_running()?;
            sleep(PAUSE.mul_f64(rand::random())).await;
        }
        Err(RepairError::cheap("another replica is being repaired"))
    }

    /// Returns a message about the repair. `None` if no source has records for a gap, or if a source is needed and
    /// there is none.
    pub(super) async fn repair_segment(
        self: &Arc<Self>,
        target: &Target,
        aim: Aim,
        reason: String,
        sources: &[Source],
    ) -> Result<Option<String>, RepairError> {
        let _turn = self.take_turn(&self.host().rewriting, target.partition_id, WAIT_MAX).await?;
        let now = self.node.now();
        if let Some(partition) = &target.partition {
            self.check_directory(target).await?;
            partition.with_log(|log| log.close_for_repair(&aim.offsets(), now)).await.map_err(RepairError::costly)?;
            partition.request_commit(Need::Sync);
        }
        if !sources.is_empty() {
            self.check_space(target, self.bytes_of(target, &aim, sources).await).await?;
        }

        let planned = aim.clone();
        let reader = Arc::clone(&target.reader);
        let config = Arc::clone(&target.config);
        let repair = self.step(move |pace| SegmentRepair::plan(&reader, planned, config, now, pace)).await?;
        if sources.is_empty() && repair.needs_source() {
            return Ok(None);
        }

        let repair = Arc::new(Mutex::new(repair));
        let outcome = self.build(target, &repair, &aim, sources).await;
        if !matches!(outcome, Ok(BuildOutcome::SwappedIn)) {
            env::blocking(FewTasks::OfNode, || repair.lock().abandon());
        }
        match outcome {
            Ok(BuildOutcome::SwappedIn) => {}
            Ok(BuildOutcome::NothingToCopy) => return Ok(None),
            // A later attempt with a source may repair a segment that cannot be rewritten from local data.
            Err(_) if sources.is_empty() && self.registration(target.partition_id)?.replicas.len() > 1 => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        }

        let RepairSummary { offsets, copied_bytes, quarantined_bytes } = repair.lock().summary().clone();
        self.host()
            .change_findings(target.partition_id, |it| it.integrity.corrupt.retain(|base, _| !offsets.contains(base)));

        let replaced = match quarantined_bytes {
            0 => String::new(),
            _ => {
                format!(
                    " The {quarantined_bytes} replaced bytes are quarantined: run \"milena storage aside\" to list them."
                )
            }
        };
        let origin = match sources {
            [Source::Tier] => "remote storage",
            [.., Source::Tier] => "other replicas or remote storage",
            _ => "other replicas",
        };
        let message = format!(
            "Broker {} repaired the offsets {} to {} of {} with {copied_bytes} bytes from {origin}.{replaced}",
            self.node.id,
            offsets.start,
            offsets.end - 1,
            target.name
        );
        let blames_disk = matches!(aim, Aim::Corruption(_) | Aim::Refused(..) | Aim::Head(_) | Aim::Refill(_));
        events::emit(Event::RangeRepaired(target.name.clone()));
        Ok(Some(self.report(target, offsets, &message, &reason, blames_disk)))
    }

    /// A write to a missing directory would count as a failure of the whole disk.
    pub(super) async fn check_directory(&self, target: &Target) -> Result<(), RepairError> {
        let Some(partition) = &target.partition else { return Ok(()) };
        let dir = partition.with_log(|log| log.dir()).await;
        let directories = self.node.replicas.directories();
        if env::blocking(FewTasks::OfNode, || directories.names_in(partition.log_dir(), &dir)).is_empty() {
            return Err(RepairError::cheap(
                "the partition's directory is missing; restart the broker to replicate the partition again",
            ));
        }
        Ok(())
    }

    /// Estimates the bytes that a repair writes.
    async fn bytes_of(self: &Arc<Self>, target: &Target, aim: &Aim, sources: &[Source]) -> u64 {
        if !matches!(aim, Aim::Head(_)) {
            return target.reader.bytes_of_segments(&aim.offsets());
        }
        let mut largest = 0;
        for broker in brokers_of(sources) {
            let status = self.status_of(&Party::Replica(broker), target.partition_id).await;
            largest = largest.max(status.map_or(0, |it| it.size_in_bytes));
        }
        largest.saturating_sub(target.reader.size_in_bytes())
    }

    /// Builds the new segments, and swaps them in.
    async fn build(
        &self,
        target: &Target,
        repair: &Shared,
        aim: &Aim,
        sources: &[Source],
    ) -> Result<BuildOutcome, RepairError> {
        self.check_space(target, target.reader.bytes_of_segments(&aim.offsets())).await?;

        let mut piece: Option<Piece> = None;
        loop {
            let shared = Arc::clone(repair);
            let fetched = piece.take();
            let advance = move |pace: &mut Pace<'_>| {
                let mut repair = shared.lock();
                if let Some(piece) = fetched {
                    repair.fill(&piece)?;
                }
                repair.advance(pace)
            };
            let Some(wanted) = self.step(advance).await? else { break };

            piece = self.fetch(target, &wanted, sources).await?;
            if piece.is_none() && !repair.lock().pass_over() {
                let tier = if sources.contains(&Source::Tier) { ", and remote storage has none either" } else { "" };
                return Err(RepairError::costly(format!(
                    "no other replica has a valid copy of offset {}{tier}",
                    wanted.offsets.start
                )));
            }
        }
        if matches!(aim, Aim::Gaps(_)) && repair.lock().summary().copied_bytes == 0 {
            return Ok(BuildOutcome::NothingToCopy);
        }

        let shared = Arc::clone(repair);
        let reader = Arc::clone(&target.reader);
        let name = target.name.clone();
        self.step(move |_| shared.lock().finish(&reader, &name)).await?;
        self.swap_in(target, repair).await?;
        Ok(BuildOutcome::SwappedIn)
    }

    /// Returns the first piece with some of the wanted offsets. `None` means that every source has responded, and none
    /// has any of them.
    async fn fetch(&self, target: &Target, wanted: &Wanted, sources: &[Source]) -> Result<Option<Piece>, RepairError> {
        let mut failure = None;
        for source in sources {
            let piece = match *source {
                Source::Broker(broker) => self.piece_from_broker(broker, target, wanted).await,
                Source::Tier => self.piece_from_tier(target, wanted).await,
            };
            match piece {
                Ok(Some(piece)) if piece.end_offset > wanted.offsets.start => {
                    self.throttle(target.partition_id, piece.batches.len()).await?;
                    self.check_space(target, piece.batches.len() as u64).await?;
                    return Ok(Some(piece));
                }
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    pub(super) async fn piece_from_broker(
        &self,
        broker: i32,
        target: &Target,
        wanted: &Wanted,
    ) -> Result<Option<Piece>, RepairError> {
        match self.call_remote(broker, target.partition_id, Operation::Piece(wanted.clone())).await {
            Ok(CheckResponse::Piece(piece)) => Ok(Some(piece)),
            Ok(_) => Ok(None),
            Err(reason) => Err(RepairError::costly(format!("broker {broker} returned no batches: {reason}"))),
        }
    }

    async fn swap_in(&self, target: &Target, repair: &Shared) -> Result<(), RepairError> {
        let Some(partition) = &target.partition else {
            return env::blocking(FewTasks::OfNode, || repair.lock().leave_for_start()).map_err(RepairError::costly);
        };
        let replacement = partition.with_log(|log| partition.replace_repaired(log, &mut repair.lock())).await;
        partition.request_commit(Need::Sync);
        match replacement.map_err(RepairError::costly)? {
            Replacement::Done(deletion) => self.node.replicas.schedule_deletion(partition.log_dir(), deletion),
            Replacement::Outdated => return Err(RepairError::costly("the log changed during the repair")),
        }
        Ok(())
    }
}

fn brokers_of(sources: &[Source]) -> Vec<i32> {
    let broker = |source: &Source| match source {
        Source::Broker(broker) => Some(*broker),
        Source::Tier => None,
    };
    sources.iter().filter_map(broker).collect()
}
