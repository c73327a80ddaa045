//! A leader's pass over a partition: it compares the in-sync replicas, requests repairs, and checks the tier.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_metrics::verification::{Request, Verdict, Verification};
use milena_protocol::{Offset, TopicIdPartition};
use uuid::Uuid;

use super::api::{CheckResponse, Job, Operation, Record, Status, Urgency};
use super::compare::{Comparison, Difference, Outcome, Party, describe};
use super::objects;
use super::scrubber::{Scrubber, TARGET};
use crate::env::{self, FewTasks};
use crate::events::{self, Event};
use crate::replica::partition::{Partition, PartitionError};

/// A scheduled scrub notes its progress after about this many seconds of reading.
const WINDOW_SECONDS: u64 = 600;
/// Maximum bytes that are compared at once. After a difference, they are read again to locate it.
const WINDOW_BYTES: u64 = 8 << 30;
/// Maximum rounds of repair before a window is reported as corrupt or different. Repairing one defect may reveal the
/// next.
const REPAIR_ROUNDS_MAX: usize = 4;
const FINDINGS_MAX: usize = 20;
/// How far a follower's clock may be ahead without an alarm.
const CLOCK_SLACK_MS: i64 = 3_600_000;

/// One pass.
struct Pass<'a> {
    scrubber: &'a Arc<Scrubber>,
    partition: &'a Arc<Partition>,
    /// The in-sync replicas. The others are compared with the first one.
    brokers: Vec<i32>,
    urgency: Urgency,
    /// Whether the operator has chosen the first of `brokers`.
    is_first_preferred: bool,
    /// See [`Pass::differing_in`].
    differing: BTreeSet<i32>,
    /// The corruption that the last comparison found on each broker, until that broker reports a repair.
    corrupt: BTreeMap<i32, String>,
    /// Why the preferred replica has declared nothing lost. It is reported only if the replicas are not found equal in
    /// the end.
    give_up_error: Option<String>,
    verification: Verification,
}

impl Scrubber {
    /// Handles a client's VerifyPartition. Returns `None` while the verification is still running. Cancel-safe.
    ///
    /// # Errors
    /// Kafka's code, and a message.
    pub async fn verify_for_client(
        self: &Arc<Self>,
        request: &Request,
    ) -> Result<Option<Verification>, (ResponseError, String)> {
        self.require_enabled().map_err(|message| (ResponseError::UnsupportedVersion, message))?;
        let topic_id = self.node.image().topics.by_name(&request.topic).map(|topic| topic.id);
        let partition = topic_id.and_then(|topic_id| self.node.replicas.get(topic_id, request.partition).ok());
        let this = Arc::clone(self);
        let prefer = request.prefer;
        let is_leaderless = |topic_id: &Uuid| {
            self.node.image().topics.partition_by_id(*topic_id, request.partition).is_some_and(|it| !it.has_leader())
        };

        let work = if let Some(partition) = partition.filter(|partition| partition.leader_epoch().is_some()) {
            async move { this.verify(&partition, Urgency::Now, prefer).await }.boxed()
        } else if prefer == Some(self.node.id)
            && let Some(topic_id) = topic_id.filter(is_leaderless)
        {
            this.give_up_without_leader(TopicIdPartition::new(topic_id, request.partition)).boxed()
        } else {
            let ended = self.verifications.wait_if_begun(request.id).await;
            return ended.ok_or_else(|| {
                (
                    ResponseError::NotLeaderOrFollower,
                    format!("broker {} is not the leader of this partition", self.node.id),
                )
            });
        };
        self.verifications
            .wait(request.id, work)
            .await
            .map_err(|busy| (ResponseError::RequestTimedOut, busy.to_string()))
    }

    /// The operator prefers this replica of a partition without a leader, so it gives up the records that it lacks.
    async fn give_up_without_leader(self: Arc<Self>, partition_id: TopicIdPartition) -> Verification {
        let (repairs, finding) = match self.spawn_repair(partition_id, Job::GiveUp).await {
            Ok(repairs) => (repairs, "The partition has no leader".to_owned()),
            Err(failure) => (
                Vec::new(),
                format!(
                    "The partition has no leader. Broker {} did not declare any records lost: {}",
                    self.node.id, failure.reason
                ),
            ),
        };
        Verification {
            verdict: Verdict::NotSeen,
            findings: vec![finding],
            has_new_leader: !repairs.is_empty(),
            repairs,
        }
    }

    /// Verifies a partition that this broker leads, and stores the outcome on the in-sync replicas. Cancel-safe.
    pub(super) async fn verify(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        urgency: Urgency,
        prefer: Option<i32>,
    ) -> Verification {
        let leader_epoch = partition.leader_epoch();
        let mut pass = Pass::new(self, partition, urgency, prefer);
        if let Some(broker) = prefer {
            pass.prefer(broker).await;
        }

        pass.repair_lost_heads().await;
        if let Err(reason) = pass.compare_logs().await {
            pass.add_finding(Verdict::NotSeen, format!("The comparison of the replicas did not finish: {reason}"));
        }
        pass.check_starts().await;
        pass.check_tier().await;
        if pass.verification.verdict != Verdict::Equal
            && let Some(give_up_error) = pass.give_up_error.take()
        {
            pass.add_finding(Verdict::NotSeen, give_up_error);
        }

        if partition.leader_epoch() != leader_epoch && pass.verification.verdict != Verdict::Equal {
            // An unclean election changes committed records.
            let findings = vec!["The leader has changed".to_owned()];
            return Verification { verdict: Verdict::NotSeen, findings, has_new_leader: true, ..pass.verification };
        }
        pass.mark_replicas().await;
        self.conclude(partition, &pass.verification, urgency, &pass.brokers).await;
        pass.verification
    }

    /// Fills the gaps of a leader at these offsets. It succeeds if no other replica has more records there.
    pub(crate) async fn fill_gaps(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        offsets: Range<Offset>,
    ) -> Result<(), String> {
        let is_alone = self.node.replicas.registration(partition).is_some_and(|it| it.replicas.len() == 1);
        if !self.is_enabled() || is_alone || partition.reader().is_compacted() {
            return Ok(());
        }
        let mut pass = Pass::new(self, partition, Urgency::Now, None);
        let failure = pass.compare_window(&offsets).await.err();
        let reason = pass.verification.findings.into_iter().chain(failure).next();
        reason.map_or(Ok(()), |reason| {
            Err(format!("the local log has a gap between the offsets {} and {}. {reason}", offsets.start, offsets.end))
        })
    }

    async fn conclude(
        self: &Arc<Self>,
        partition: &Partition,
        verification: &Verification,
        urgency: Urgency,
        brokers: &[i32],
    ) {
        let (name, finding) = (&partition.topic_partition, verification.findings.join(". "));
        match verification.verdict {
            Verdict::Different => {
                events::emit(Event::ReplicasDiffer(name.clone()));
                tracing::error!(
                    target: TARGET,
                    "The replicas of {name} differ, and nothing was changed on any of them. {finding}. Choose the correct \
                     replica with: milena verify --topic {} --partition {} --prefer BROKER",
                    name.topic, name.partition
                );
            }
            Verdict::Corrupt => {
                events::emit(Event::Unrepairable(name.clone()));
                tracing::error!(
                    target: TARGET,
                    "{name} has corrupt or missing data that cannot be repaired (see docs/recovery.md). {finding}"
                );
            }
            Verdict::NotSeen => {
                tracing::info!(target: TARGET, "{name} could not be verified. The broker will retry. {finding}");
            }
            Verdict::Equal => tracing::debug!(target: TARGET, "{name} is verified"),
        }
        let (now, interval_ms) = (self.node.now(), self.node.settings().log_scrub_interval_ms);
        self.note(partition, brokers, |record| {
            record.conclude(verification.verdict, finding, urgency, now, interval_ms);
        })
        .await;
    }

    /// Changes a partition's scrub record on this broker and on the other `brokers`. A replica that misses the change
    /// repeats a scrub when it becomes the leader.
    async fn note(self: &Arc<Self>, partition: &Partition, brokers: &[i32], change: impl FnOnce(&mut Record)) {
        let record = {
            let mut records = self.records.lock();
            let record = records.entry(partition.id()).or_default();
            change(record);
            record.clone()
        };
        let others = brokers.iter().filter(|broker| **broker != self.node.id);
        join_all(others.map(|broker| self.call_remote(*broker, partition.id(), Operation::Note(record.clone())))).await;
    }
}

impl<'a> Pass<'a> {
    fn new(scrubber: &'a Arc<Scrubber>, partition: &'a Arc<Partition>, urgency: Urgency, prefer: Option<i32>) -> Self {
        let registration = scrubber.node.replicas.registration(partition);
        let (replicas, mut brokers) = registration.map(|it| (it.replicas.clone(), it.isr.clone())).unwrap_or_default();
        let first = prefer.filter(|broker| brokers.contains(broker));
        brokers.sort_by_key(|broker| (*broker != first.unwrap_or(scrubber.node.id), *broker));
        let verification = Verification { verdict: Verdict::Equal, ..Verification::default() };
        let mut pass = Self {
            scrubber,
            partition,
            brokers,
            urgency,
            is_first_preferred: first.is_some(),
            differing: BTreeSet::new(),
            corrupt: BTreeMap::new(),
            give_up_error: None,
            verification,
        };

        for broker in replicas.iter().filter(|broker| !pass.brokers.contains(broker)).collect::<Vec<_>>() {
            pass.add_finding(Verdict::NotSeen, format!("The replica on broker {broker} is not in sync"));
        }
        if let Some(broker) = prefer
            && first.is_none()
        {
            pass.add_finding(
                Verdict::NotSeen,
                format!(
                    "Broker {broker} has no in-sync replica of this partition, so it cannot be preferred with --prefer"
                ),
            );
        }
        pass
    }

    fn add_finding(&mut self, verdict: Verdict, finding: String) {
        let Verification { verdict: worst, findings, .. } = &mut self.verification;
        if verdict > *worst || findings.len() < FINDINGS_MAX {
            findings.push(finding);
        }
        *worst = verdict.max(*worst);
    }

    async fn compare_logs(&mut self) -> Result<(), String> {
        let scrubber = self.scrubber;
        let reader = self.partition.reader();
        let is_scheduled = self.urgency == Urgency::Scheduled;
        let resume_at = scrubber.records.lock().get(&self.partition.id()).map_or(0, |record| record.resume_at);
        let mut start = reader.log_start_offset().max(if is_scheduled { resume_at } else { 0 });
        let end = self.partition.high_watermark();

        while start < end {
            let rate = scrubber.node.settings().log_scrub_max_bytes_per_second.unsigned_abs();
            let bytes = if is_scheduled { rate.saturating_mul(WINDOW_SECONDS).min(WINDOW_BYTES) } else { WINDOW_BYTES };
            // The live keys of a window depend on all later records.
            let is_whole = self.partition.config().cleanup_policy.compact && self.brokers.len() > 1;
            let window = start..if is_whole { end } else { reader.end_after_bytes(start, bytes).clamp(start + 1, end) };
            self.compare_window(&window).await?;

            start = window.end;
            if is_scheduled && start < end && self.verification.verdict == Verdict::Equal {
                scrubber.note(self.partition, &self.brokers, |record| record.resume_at = start).await;
            }
        }
        Ok(())
    }

    async fn compare_window(&mut self, window: &Range<Offset>) -> Result<(), String> {
        let parties: Vec<Party> = self.brokers.iter().copied().map(Party::Replica).collect();
        let partition_id = self.partition.id();
        let is_compacted = self.partition.config().cleanup_policy.compact;
        let comparison = Comparison {
            partition_id,
            parties: &parties,
            offsets: window.clone(),
            is_compacted,
            urgency: self.urgency,
        };

        for repair_rounds in 0.. {
            let mut differing = Vec::new();
            let outcome = self.scrubber.compare(&comparison).await?;
            self.note_corruption(&outcome);

            let (verdict, mut findings, jobs) = match outcome {
                Outcome::Equal => break,
                Outcome::Corrupt(_) => {
                    let corrupt = self.corrupt.iter();
                    let (findings, jobs) =
                        corrupt.map(|(id, reason)| (format!("Broker {id}: {reason}"), (*id, Job::Repair))).unzip();
                    (Verdict::Corrupt, findings, jobs)
                }
                Outcome::Different(difference) => {
                    differing = self.differing_in(&difference);
                    if self.is_first_preferred {
                        // If the leader is among them, it resigns before its records change.
                        self.mark(&differing, true).await;
                    }
                    (Verdict::Different, self.describe(&difference), self.repair_jobs(difference))
                }
            };

            if repair_rounds == REPAIR_ROUNDS_MAX || !self.run_repairs(jobs, &mut findings).await {
                self.differing.extend(differing);
                for finding in findings {
                    self.add_finding(verdict, finding);
                }
                break;
            }
        }
        self.corrupt.clear();
        Ok(())
    }

    /// A replica may repair itself before this pass asks it to. The pass reports that corruption, too.
    fn note_corruption(&mut self, outcome: &Outcome) {
        let corruptions = if let Outcome::Corrupt(corruptions) = outcome { &corruptions[..] } else { &[] };
        let found = self.brokers.iter().zip(corruptions).filter_map(|(id, it)| Some((*id, it.first()?.reason.clone())));
        let before = std::mem::replace(&mut self.corrupt, found.collect());
        for (id, reason) in before.into_iter().filter(|(id, _)| !self.corrupt.contains_key(id)) {
            let repair = format!("The replica on broker {id} is intact again. The corruption was: {reason}");
            self.verification.repairs.push(repair);
        }
    }

    /// Returns the replicas that count as different. A gap shows which replica is wrong. Otherwise the first replica is
    /// the reference, but it also counts as different unless another replica agrees with it or the operator has
    /// preferred it.
    fn differing_in(&self, Difference { ranges, gaps, .. }: &Difference) -> Vec<i32> {
        let has_gaps = !self.is_first_preferred && gaps.iter().any(|gaps| !gaps.is_empty());
        let differs = |index: &usize| if has_gaps { !gaps[*index].is_empty() } else { !ranges[*index].is_empty() };
        let is_first_alone = !has_gaps && !self.is_first_preferred && (1..self.brokers.len()).all(|it| differs(&it));
        (0..self.brokers.len()).filter(|it| is_first_alone || differs(it)).map(|index| self.brokers[index]).collect()
    }

    /// Tells the replicas whether they differ, which they store. A leader that is itself marked as different is no
    /// reference for the others.
    async fn mark_replicas(&self) {
        let Verification { verdict, .. } = self.verification;
        let is_reference = self.scrubber.host().integrity.of(self.partition.id(), |it| it.difference.is_none());
        if verdict == Verdict::Equal {
            join_all(self.brokers.chunks(1).map(|broker| self.mark(broker, false))).await;
        } else if is_reference && !self.is_first_preferred {
            // The leader is marked last, so that it does not resign in favor of another differing replica.
            let differing = self.brokers.iter().rev().copied().filter(|broker| self.differing.contains(broker));
            self.mark(&differing.collect::<Vec<_>>(), true).await;
        }
    }

    async fn mark(&self, brokers: &[i32], differs: bool) {
        for broker in brokers {
            _ = self.scrubber.call(*broker, self.partition.id(), Operation::Differs(differs)).await;
        }
    }

    /// Treats the replica that the operator has preferred as correct. It declares the records lost that no complete
    /// replica has.
    async fn prefer(&mut self, broker: i32) {
        if self.is_first_preferred {
            self.mark(&[broker], false).await;
        }
        match self.scrubber.run_job(broker, self.partition.id(), Job::GiveUp).await {
            Ok(CheckResponse::Done(repairs)) => self.verification.repairs.extend(repairs),
            Err(reason) => self.give_up_error = Some(format!("No records were declared lost on {reason}")),
            Ok(_) => {}
        }
    }

    fn describe(&self, Difference { ranges, is_of_keys, .. }: &Difference) -> Vec<String> {
        let (first, what) = (self.brokers[0], if *is_of_keys { "live keys" } else { "batches" });
        let hint =
            if *is_of_keys { "; one replica may be missing a later record or tombstone for these keys" } else { "" };
        let differing = self.brokers.iter().zip(ranges).filter(|(_, ranges)| !ranges.is_empty());
        differing
            .map(|(id, ranges)| {
                format!("Brokers {first} and {id} have different {what} at the offsets {}{hint}", describe(ranges))
            })
            .collect()
    }

    /// Returns the repair job for each replica. A gap proves that its replica is wrong. Any other difference needs the
    /// operator's choice.
    fn repair_jobs(&self, Difference { ranges, gaps, .. }: Difference) -> Vec<(i32, Job)> {
        let brokers = self.brokers.iter().copied();
        if !self.is_first_preferred {
            return brokers
                .zip(gaps)
                .filter(|(_, gaps)| !gaps.is_empty())
                .map(|(id, gaps)| (id, Job::Fill(gaps)))
                .collect();
        }
        let differing = brokers.zip(ranges).filter(|(_, ranges)| !ranges.is_empty());
        differing.map(|(id, ranges)| (id, Job::Replace(self.brokers[0], ranges))).collect()
    }

    /// Runs the jobs one after the other. Returns whether a replica may have changed, so that the comparison should be
    /// repeated.
    async fn run_repairs(&mut self, jobs: Vec<(i32, Job)>, findings: &mut Vec<String>) -> bool {
        let mut has_changed = false;
        for (broker, job) in jobs {
            // The replica itself, or another comparison, may have made this repair already.
            let needs_no_repair = matches!(job, Job::Repair | Job::Fill(_));
            match self.scrubber.run_job(broker, self.partition.id(), job).await {
                Ok(CheckResponse::Done(repairs)) => {
                    has_changed |= needs_no_repair || !repairs.is_empty();
                    if !repairs.is_empty() {
                        self.corrupt.remove(&broker);
                    }
                    self.verification.repairs.extend(repairs.into_iter().take(FINDINGS_MAX));
                }
                Ok(_) => {}
                Err(reason) => findings.push(format!("The repair is not possible on {reason}")),
            }
        }
        has_changed
    }

    /// Requests the status of all replicas at once, and leaves out those that do not respond. The comparison reports
    /// these.
    async fn statuses(&self) -> Vec<(i32, Status)> {
        let status = async |broker: i32| {
            Some((broker, self.scrubber.status_of(&Party::Replica(broker), self.partition.id()).await.ok()?))
        };
        join_all(self.brokers.iter().map(|broker| status(*broker))).await.into_iter().flatten().collect()
    }

    /// The comparison begins at the highest log start, so it would miss the loss of the oldest segments.
    async fn repair_lost_heads(&mut self) {
        for (broker, status) in self.statuses().await {
            if status.lost_from.is_some() {
                let mut findings = Vec::new();
                self.run_repairs(vec![(broker, Job::Repair)], &mut findings).await;
                for finding in findings {
                    self.add_finding(
                        Verdict::Corrupt,
                        format!("Broker {broker} has lost its oldest segments of this partition. {finding}"),
                    );
                }
            }
        }
    }

    /// A follower may lack its oldest records without knowing it, and all replicas would delete them once it leads. The
    /// leader can rule out only retention by time as the cause, so logs with another retention are skipped.
    async fn check_starts(&mut self) {
        let (config, leader) = (self.partition.config(), self.scrubber.node.id);
        // The share coordinator deletes its records all the time.
        let is_pruned = &*self.partition.topic_partition.topic == SHARE_GROUPS_TOPIC;
        if is_pruned
            || config.remote_storage_enable
            || config.retention_bytes >= 0
            || self.partition.reader().is_compacted()
        {
            return;
        }
        let expired = self.scrubber.node.now().saturating_sub(config.retention_ms).saturating_add(CLOCK_SLACK_MS);
        let unexpired = if config.retention_ms < 0 { 0 } else { expired.max(0) };
        for (broker, status) in self.statuses().await.into_iter().filter(|(broker, _)| *broker != leader) {
            let (start, reader) = (status.log_start_offset, self.partition.reader());
            let kept =
                || env::blocking(FewTasks::OfNode, || reader.offset_for_timestamp(unexpired, start)).ok().flatten();
            if status.lost_from.is_none() && start > reader.log_start_offset() && kept().is_some() {
                let lost = describe(std::slice::from_ref(&(reader.log_start_offset()..start)));
                // DeleteRecords under an earlier leader may have reached only this follower.
                let advice = "Unless these records were deleted on purpose, stop that broker before it becomes the \
                    leader, move the partition's directory out of the log dir, and start the broker again";
                let finding =
                    format!("Broker {broker} is missing the offsets {lost}, which have not expired. {advice}");
                let name = &self.partition.topic_partition;
                tracing::warn!(target: TARGET, "A replica of {name} may have lost records. {finding}");
                self.add_finding(Verdict::NotSeen, finding);
            }
        }
    }

    async fn check_tier(&mut self) {
        // A later version of the tier turns this version's manifest into garbage.
        let (node, tier) = (&self.scrubber.node, self.partition.tier());
        let losses = match Box::pin(objects::scrub(node, self.partition)).await {
            Ok(scrubbed) => {
                self.verification.repairs.extend(scrubbed.repairs);
                scrubbed.losses
            }
            Err(PartitionError::Tier(error)) if error.is_lost() && self.partition.tier() == tier => {
                vec![format!("The manifest (list of segments) in remote storage is missing or corrupt: {error}")]
            }
            Err(error) => {
                return self.add_finding(Verdict::NotSeen, format!("Remote storage was not checked: {error}"));
            }
        };

        // Another broker may lead by now, and have removed these objects. The caller notices a new leader.
        if !losses.is_empty() && !node.confirms_metadata().await {
            let reason = "this broker's metadata may be outdated";
            return self.add_finding(Verdict::NotSeen, format!("Remote storage was not checked: {reason}"));
        }
        for loss in losses {
            self.add_finding(Verdict::Corrupt, loss);
        }
    }
}
