//! Repairs this broker's replicas. [`milena_integrity::Situation`] decides, and the submodules read, copy and report.
//!
//! ```text
//! range       a log that was never compacted copies the batches that it lacks
//! from_tier   remote storage as a source of these batches
//! rebuild     a compacted log is replaced by a copy of another replica's
//! refill      copies back the offsets that `milena repair` has removed
//! giving_up   declares records lost, if no replica has them or the operator decides so
//! ```
//!
//! An online replica keeps serving during its repair. A replica that is offline, or whose log could not be opened,
//! comes back online when it is repaired.

mod from_tier;
mod giving_up;
mod range;
mod rebuild;
mod refill;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use milena_integrity::{Integrity, LANES, Peer, Repair, Situation, check_space, lane};
use milena_metadata::PartitionRegistration;
use milena_metadata::decide::is_internal;
use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition, TopicPartition};
use milena_storage::compaction::Pace;
use milena_storage::scrub::{Aim, Corruption, Method, Question, ScrubError};
use milena_storage::{LogConfig, LogReader};
use tokio::sync::{Mutex, MutexGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::api::{Job, Urgency};
use super::reading::Rate;
use super::scrubber::{Scrubber, TARGET};
use super::serve::PIECE_BYTES;
use crate::env::{self, FewTasks};
use crate::replica::partition::Partition;
use crate::replica::repair::reopening::Reserved;
use crate::replica::repair::rewrite_locks::{RewriteGuard, Rewriting};

/// The pause between two attempts. It doubles up to `CHEAP_PAUSE_MAX`, or up to `PAUSE_MAX` if the attempts read segments.
const PAUSE: Duration = Duration::from_millis(500);
const CHEAP_PAUSE_MAX: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// How long an attempt waits for the controller, for the cleaner, or for another replica's repair.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state that the repairs of a broker share.
#[derive(Default)]
pub(super) struct Repairs {
    /// Each repair holds a read lock. The shutdown takes the write lock, to wait for them.
    pub(super) running: RwLock<()>,
    /// A replica has one repair at a time.
    replicas: Rewriting,
    /// The replicas that are copying a range. Their peers wait meanwhile.
    pub(super) copying: Rewriting,
    /// The corrupt segments of each replica that no source could repair in the last attempt, by their base offsets.
    unrestorable: parking_lot::Mutex<BTreeMap<TopicIdPartition, Vec<Offset>>>,
    lanes: [Mutex<()>; LANES],
    rate: Rate,
}

/// Why a replica was not repaired.
#[derive(Debug)]
pub(super) struct RepairError {
    pub(super) reason: String,
    /// Whether the attempt has read a segment.
    is_costly: bool,
    /// Whether remote storage may have the records, but could not be read.
    awaits_store: bool,
}

impl RepairError {
    fn cheap(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_costly: false, awaits_store: false }
    }

    fn costly(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_costly: true, awaits_store: false }
    }
}

/// The log to repair.
struct Target {
    partition_id: TopicIdPartition,
    name: TopicPartition,
    log_dir: usize,
    reader: Arc<LogReader>,
    config: Arc<LogConfig>,
    /// `None` if the log could not be opened.
    partition: Option<Arc<Partition>>,
}

/// The data that a [`Situation`] borrows.
struct Facts {
    registration: Arc<PartitionRegistration>,
    integrity: Integrity,
    peers: Vec<Peer>,
    is_compacted: bool,
    vanished: Vec<Range<Offset>>,
    offline_end: Option<(Offset, Option<LeaderEpoch>)>,
    tiered: Range<Offset>,
}

impl Facts {
    fn situation(&self, id: i32) -> Situation<'_> {
        let Self { registration, integrity, peers, is_compacted, vanished, offline_end, tiered } = self;
        let leader = registration.has_leader().then_some(registration.leader);
        Situation {
            id,
            integrity,
            is_compacted: *is_compacted,
            vanished,
            offline_end: *offline_end,
            leader,
            peers,
            tiered: tiered.clone(),
        }
    }
}

impl Scrubber {
    /// Repairs the defects that startups, reads and scrubs find, and retries failed repairs. Runs for ever.
    pub(super) async fn keep_repairing(self: &Arc<Self>) {
        // The last pause of each replica, and its end; `None` during an attempt. Corruption that comes back at once must not keep a
        // partition flapping.
        let mut pauses: BTreeMap<TopicIdPartition, (Duration, Option<Instant>)> = BTreeMap::new();
        let table = &self.host().integrity;
        let mut attempts = JoinSet::new();
        loop {
            while let Some(Ok((partition_id, is_costly))) = attempts.try_join_next() {
                let (pause, end) = pauses.entry(partition_id).or_default();
                let pause_max = if is_costly { PAUSE_MAX } else { CHEAP_PAUSE_MAX };
                *pause = (*pause * 2).clamp(PAUSE, pause_max);
                *end = Some(Instant::now() + pause.mul_f64(1.0 - rand::random::<f64>() / 2.0));
            }
            pauses.retain(|_, (pause, end)| end.is_none_or(|end| end.elapsed() < *pause * 4));

            let mut work = table.all();
            work.retain(|_, it| it.has_work() && self.is_enabled());
            self.repairs.unrestorable.lock().retain(|partition_id, _| work.contains_key(partition_id));
            for partition_id in work.keys().copied() {
                let (_, end) = pauses.entry(partition_id).or_insert((Duration::ZERO, Some(Instant::now())));
                if end.take_if(|end| *end <= Instant::now()).is_some() {
                    let this = Arc::clone(self);
                    attempts.spawn(async move {
                        let is_costly = match this.spawn_repair(partition_id, Job::Repair).await {
                            Ok(repairs) => !repairs.is_empty(),
                            Err(failure) => failure.is_costly,
                        };
                        (partition_id, is_costly)
                    });
                }
            }

            if work.is_empty() && attempts.is_empty() {
                table.has_work.notified().await;
            }
            // This delay lets the leader of a scrub request the repair first, so that it can report the repair.
            sleep(PAUSE / 2).await;
        }
    }

    /// Repairs in a separate task, so that the repair's files are swapped in or removed even if the caller is dropped.
    /// Returns a message for each repair.
    pub(super) fn spawn_repair(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        job: Job,
    ) -> BoxFuture<'static, Result<Vec<String>, RepairError>> {
        let this = Arc::clone(self);
        let task = tokio::spawn(async move {
            let _running = this.repairs.running.read().await;
            let _alone = this.take_turn(&this.repairs.replicas, partition_id, Duration::MAX).await?;
            let is_own = matches!(job, Job::Repair);
            let outcome = Box::pin(this.repair(partition_id, job)).await;
            if is_own && let Err(failure) = &outcome {
                this.note_failure(partition_id, failure);
            }
            outcome
        });
        Box::pin(async { task.await.map_err(RepairError::costly)? })
    }

    fn note_failure(&self, partition_id: TopicIdPartition, RepairError { reason, .. }: &RepairError) {
        let is_new = self.host().change_findings(partition_id, |it| {
            it.obstacle.replace(reason.clone()).as_ref() != Some(reason) && it.integrity.reason().is_some()
        });
        if !is_new || *self.stopping.borrow() {
            return;
        }

        if let Some(topic) = self.node.image().topics.by_id(partition_id.topic_id) {
            tracing::warn!(
                target: TARGET,
                "{}-{} cannot be repaired yet, because {reason}. The broker will retry",
                topic.name, partition_id.partition
            );
        }
    }

    async fn repair(self: &Arc<Self>, partition_id: TopicIdPartition, job: Job) -> Result<Vec<String>, RepairError> {
        let findings = self.host().integrity.get(partition_id);
        self.registration(partition_id).inspect_err(|_| self.host().forget_findings(partition_id))?;

        let (target, _reserved) = match findings.refused_in {
            Some(log_dir) => {
                let (target, reserved) = self.refused_target(partition_id, log_dir)?;
                (target, Some(reserved))
            }
            None => (self.hosted_target(partition_id)?, None),
        };

        // `Job::GiveUp` does not wait for the repairs of other partitions.
        let _lane =
            if matches!(job, Job::Fill(_) | Job::Replace(..)) { Some(self.lane(&target, false).await) } else { None };
        self.check_running()?;

        let repairs = match job {
            Job::Fill(offsets) => self.fill(&target, offsets).await,
            Job::Replace(broker, ranges) => self.take_preferred(&target, broker, ranges).await,
            Job::GiveUp => self.give_up_for_operator(&target).await,
            Job::Repair | Job::Digest(..) | Job::Describe => self.repair_own(&target).await,
        };
        self.revive(&target).await;
        repairs
    }

    /// Opens a refused log for its repair, and reserves its directory.
    fn refused_target(
        &self,
        partition_id: TopicIdPartition,
        log_dir: usize,
    ) -> Result<(Target, Reserved<'_>), RepairError> {
        let replicas = &self.node.replicas;
        let (reserved, config) = match replicas.reserve(partition_id) {
            Some(reservation) if replicas.hosted(partition_id).is_none() => reservation,
            _ => return Err(RepairError::cheap("its directory is in use")),
        };

        let (reader, _) = env::blocking(FewTasks::OfNode, || replicas.read_refused(partition_id, log_dir))
            .map_err(RepairError::costly)?;
        let name = reserved.1.clone();
        Ok((Target { partition_id, name, log_dir, reader: Arc::new(reader), config, partition: None }, reserved))
    }

    fn hosted_target(&self, partition_id: TopicIdPartition) -> Result<Target, RepairError> {
        let partition =
            self.node.replicas.hosted(partition_id).ok_or_else(|| RepairError::cheap("its replica is offline"))?;
        Ok(Target {
            partition_id,
            name: partition.topic_partition.clone(),
            log_dir: partition.log_dir(),
            reader: partition.shared_reader(),
            config: partition.config(),
            partition: Some(partition),
        })
    }

    /// Waits for the other repairs of similar size. The size of lost oldest segments is unknown, so they count as the
    /// largest.
    async fn lane(&self, Target { reader, config, name, .. }: &Target, has_lost_head: bool) -> MutexGuard<'_, ()> {
        let bytes = match (has_lost_head, reader.is_compacted()) {
            (true, _) => u64::MAX,
            (false, true) => reader.size_in_bytes(),
            (false, false) => reader.size_in_bytes().min(config.segment_bytes.max(0) as u64),
        };
        self.repairs.lanes[lane(bytes, is_internal(&name.topic))].lock().await
    }

    /// Repairs the known defects of the replica's own log.
    async fn repair_own(self: &Arc<Self>, target: &Target) -> Result<Vec<String>, RepairError> {
        let mut repairs = Vec::new();
        if !self.host().integrity.get(target.partition_id).suspects.is_empty() {
            let _lane = self.lane(target, false).await;
            repairs = self.examine_suspects(target).await?;
        }

        let mut lane = None;
        while self.host().integrity.of(target.partition_id, Integrity::needs_repair) {
            let lacks_copy = self.has_found_no_copy(target.partition_id);
            let next = |it: Situation<'_>| if lacks_copy { it.next_repair_without_copy() } else { it.next_repair() };
            let (facts, repair) = self.decide(target, next).await?;
            facts.situation(self.node.id).check(&repair).map_err(RepairError::cheap)?;
            match repair {
                Repair::Forget(end) => Self::forget_below(target, end).await?,
                Repair::GiveUp(lost) => self.give_up_head(target, lost, "no assigned replica has them").await?,
                Repair::GiveUpVanished => repairs.extend(self.give_up_vanished(target, &facts.vanished).await?),
                // The decision may be outdated after the wait.
                _ if lane.is_none() => {
                    lane = Some(self.lane(target, !facts.integrity.lost_head.is_empty()).await);
                    self.check_running()?;
                    continue;
                }
                Repair::CopyRange { sources, head_from } => {
                    repairs.extend(self.copy_ranges(target, &facts.integrity, head_from, &sources).await?);
                }
                Repair::Rebuild(source) => {
                    repairs.push(self.rebuild(target, source, facts.integrity.reason().unwrap_or_default()).await?);
                }
            }

            // A refused log must be opened again to find its remaining defects. For other logs, each step must make
            // progress.
            if target.partition.is_none() || self.host().integrity.of(target.partition_id, |it| *it == facts.integrity)
            {
                break;
            }
        }

        // The refill takes a lane by itself.
        drop(lane);
        repairs.extend(Box::pin(self.refill(target)).await?);
        Ok(repairs)
    }

    /// Reads the suspected segments. A segment that has all its batches needs no source: it is rewritten, with new
    /// indexes.
    async fn examine_suspects(self: &Arc<Self>, target: &Target) -> Result<Vec<String>, RepairError> {
        let Target { partition_id, reader, partition: Some(partition), .. } = target else { return Ok(Vec::new()) };

        let mut repairs = Vec::new();
        for suspect in self.host().integrity.get(*partition_id).suspects {
            let segment = reader.segment_around(suspect);
            let found = self.check_segments(reader, suspect, suspect).await.map_err(RepairError::cheap)?;
            self.on_scrub(partition, &segment, &found);

            let reason = self.host().integrity.of(*partition_id, |it| it.corrupt.get(&segment.start).cloned());
            if let Some(reason) = reason {
                repairs.extend(self.repair_segment(target, Aim::Corruption(segment.start), reason, &[]).await?);
            }
            self.host()
                .change_findings(*partition_id, |it| it.suspects.retain(|it| ![suspect, segment.start].contains(it)));
        }

        // Retention or a truncation may have removed segments.
        self.host().change_findings(*partition_id, |it| {
            it.integrity
                .corrupt
                .retain(|base_offset, _| reader.has_segment(*base_offset) || it.suspects.contains(base_offset));
        });
        Ok(repairs)
    }

    /// The corruption in the segments from the one that holds `first` to the one that holds `last`.
    async fn check_segments(
        &self,
        reader: &Arc<LogReader>,
        first: Offset,
        last: Offset,
    ) -> Result<Vec<Corruption>, ScrubError> {
        let offsets = first.max(reader.log_start_offset())..reader.end_after_bytes(last, 0);
        let question = Question { offsets, method: Method::Batches, secret: [0; 2] };
        Ok(self.reading.digest(Arc::clone(reader), question, Urgency::Now).await?.corruptions)
    }

    /// Gets the status of the other replicas, and calls `decide`. An incomplete leader first waits for the election of another one.
    async fn decide<T>(
        self: &Arc<Self>,
        target: &Target,
        decide: impl Fn(Situation<'_>) -> Result<T, milena_integrity::Obstacle>,
    ) -> Result<(Facts, T), RepairError> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let facts = self.gather_facts(target).await?;
            let awaits_election = Instant::now() < deadline;
            match decide(facts.situation(self.node.id)) {
                Ok(decided) => return Ok((facts, decided)),
                Err(milena_integrity::Obstacle::StillLeads) if awaits_election => sleep(POLL_INTERVAL).await,
                Err(obstacle) => return Err(RepairError::cheap(obstacle)),
            }
        }
    }

    async fn gather_facts(self: &Arc<Self>, target: &Target) -> Result<Facts, RepairError> {
        let registration = self.registration(target.partition_id)?;
        let others: Vec<i32> = registration.replicas.iter().copied().filter(|id| *id != self.node.id).collect();
        let peers = self.peers(target.partition_id, &registration, &others).await;

        let findings = self.host().integrity.get(target.partition_id);
        let is_compacted = target.reader.is_compacted();
        let offline_end = match &target.partition {
            Some(_) => findings.is_offline.then(|| target.reader.log_end_offset()),
            None if registration.has_leader() && !self.has_found_no_copy(target.partition_id) => None,
            None => Some(self.end_of_refused(target).await?),
        };
        let offline_end = offline_end.map(|end| (end, target.reader.epoch_for_offset(end - 1)));

        let vanished = target.reader.vanished();
        let tier = self.tier_of(target.partition_id);
        let tiered = tier.start..tier.end();
        Ok(Facts { registration, integrity: findings.integrity, peers, is_compacted, vanished, offline_end, tiered })
    }

    async fn end_of_refused(&self, target: &Target) -> Result<Offset, RepairError> {
        let reader = Arc::clone(&target.reader);
        let sound_end = self.step(move |pace| reader.sound_end(pace)).await?;
        Ok(sound_end.max(self.node.replicas.directories().recovery_point(target.log_dir, &target.name)))
    }

    /// Brings a replica back online that corruption has taken offline.
    async fn revive(&self, Target { partition_id, partition, .. }: &Target) {
        let Some(partition) = partition else { return };
        // Corruption that a read finds from now on takes the replica offline again.
        let is_repaired = self
            .host()
            .change_findings(*partition_id, |it| it.integrity.corrupt.is_empty() && std::mem::take(&mut it.is_offline));
        if !is_repaired {
            return;
        }

        if self.node.replicas.revive(partition).await {
            tracing::info!(target: TARGET, "{} is repaired and online again", partition.topic_partition);
        } else {
            self.host().change_findings(*partition_id, |it| it.is_offline = true);
        }
    }

    fn registration(
        &self,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
    ) -> Result<Arc<PartitionRegistration>, RepairError> {
        let image = self.host().newest_image();
        let registration =
            image.topics.partition_by_id(topic_id, index).filter(|it| it.replicas.contains(&self.node.id));
        registration.cloned().ok_or_else(|| RepairError::cheap("the replica is no longer assigned to this broker"))
    }

    fn check_running(&self) -> Result<(), RepairError> {
        if *self.stopping.borrow() { Err(RepairError::cheap("the broker is shutting down")) } else { Ok(()) }
    }

    async fn take_turn<'a>(
        &self,
        turns: &'a Rewriting,
        partition_id: TopicIdPartition,
        wait_max: Duration,
    ) -> Result<RewriteGuard<'a>, RepairError> {
        let began = Instant::now();
        loop {
            match turns.take(partition_id) {
                Some(turn) => return Ok(turn),
                None if began.elapsed() > wait_max => {
                    return Err(RepairError::cheap("the log cleaner is compacting the partition's log"));
                }
                None => self.check_running()?,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails unless the disk has space for `bytes` more.
    async fn check_space(&self, target: &Target, bytes: u64) -> Result<(), RepairError> {
        let Some(space) = self.node.replicas.directories().space(target.log_dir).await else { return Ok(()) };
        check_space(bytes, space.total_bytes, space.usable_bytes).map_err(RepairError::cheap)
    }

    /// The size of a piece: at most the bytes that the rate limit allows in one second.
    fn piece_bytes(&self) -> usize {
        PIECE_BYTES.min(self.node.settings().log_repair_max_bytes_per_second as usize)
    }

    /// Waits as long as `log.repair.max.bytes.per.second` requires for `bytes`. There is no wait while the partition is
    /// below `min.insync.replicas`, because producers then wait for the repair.
    async fn throttle(&self, partition_id: TopicIdPartition, mut bytes: usize) -> Result<(), RepairError> {
        // In short steps, so that a higher rate or a reassignment ends the wait.
        while bytes > 0 && !self.node.replicas.is_below_min_in_sync(partition_id) {
            let now = self.host().monotonic();
            let rate = self.node.settings().log_repair_max_bytes_per_second;
            let step_bytes = bytes.min(self.piece_bytes());
            let mut stopping = self.stopping.subscribe();
            let wait = self.repairs.rate.pay(step_bytes, rate, now).saturating_sub(now);
            _ = timeout(wait, stopping.wait_for(|is_stopping| *is_stopping)).await;

            self.check_running()?;
            self.registration(partition_id)?;
            bytes -= step_bytes;
        }
        self.check_running()
    }

    /// Runs a step on a thread of its own. It ends early when the broker stops.
    async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Pace<'_>) -> Result<T, ScrubError> + Send + 'static,
    ) -> Result<T, RepairError> {
        let stopping = self.stopping.subscribe();
        let outcome = self.reading.run(Urgency::Now, move |pace| step(&mut |bytes| pace(bytes) && !*stopping.borrow()));
        outcome.await.map_err(RepairError::costly)
    }

    /// Logs and counts a repair. `blames_disk` is false if the disk returned the bytes that were written to it.
    fn report(
        &self,
        target: &Target,
        offsets: Range<Offset>,
        message: &str,
        reason: &str,
        blames_disk: bool,
    ) -> String {
        let message = format!("{message} Reason for the repair: {reason}");
        tracing::warn!(target: TARGET, "{message}");

        let directory = self.node.replicas.directories().get(target.log_dir);
        directory.note_quarantined();
        self.host().integrity.note_repair(milena_metrics::verification::Repair {
            time_ms: self.node.now(),
            topic: target.name.topic.to_string(),
            partition: target.name.partition,
            offsets,
            log_dir: blames_disk.then(|| directory.path.display().to_string()),
            reason: reason.to_owned(),
        });
        message
    }
}
