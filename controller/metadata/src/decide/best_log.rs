//! Chooses a leader by the replicas' logs when no replica is known to have all committed records.
//!
//! Kafka elects the last known leader then, whatever is left of its log. Here the partition waits until every replica has
//! reported its log or its loss, and the best log leads. It does not wait for an absent replica that a reassignment is adding and
//! that was never in sync. If the last in-sync and eligible replicas have all lost their logs, any other copy may be the best one,
//! so the partition waits for that replica too, and for missing log dirs.
//!
//! After one session timeout, *witnesses* can end the wait for absent replicas. A witness had all committed records,
//! and its log has no known defect. A replica is *absent* if its broker is dead or cannot read the log. An earlier
//! report of an absent replica still counts as evidence about the other logs.
//!
//! [`rank_logs`] orders the logs. If they conflict, only an unclean election chooses.
//!
//! # Witnesses
//!
//! The *last complete replicas* are those that were in the ISR or ELR when the partition lost its leader. A replica
//! that left the ELR only because it crashed also counts. If ELR is disabled or `min.insync.replicas` is 1, the last
//! complete replicas are the last leader and any replicas that left the ISR at the same moment.
//!
//! An election stops waiting for absent replicas if it has these witnesses:
//!
//! | witnesses | why that is enough |
//! |---|---|
//! | one that has synced before each acknowledgement | No crash can have removed a committed record from it. |
//! | two, if all last complete replicas have reported | After a power cut on one machine, the other witness still has all committed records. |
//!
//! When it stops waiting, the controller elects the most up-to-date running replica. That replica must have all records
//! of the most up-to-date witness.
//!
//! The controller waits one broker session timeout for absent replicas. It also waits while a broker runs but is still
//! fenced, because that broker may be recovering its logs, and for one session timeout afterwards. A replica may become
//! absent after it has reported, for example in a second power cut. It cannot lead then, but its report still
//! disqualifies a witness that lacks committed records. If it has reported a longer log than all running replicas have,
//! only a synced witness is enough. If a broker reports that its metadata was replaced, as after a controller restore,
//! the recorded ISR may be outdated. The controller then trusts no witness, and keeps waiting for the absent replicas.
//!
//! If log recovery after a crash truncates more than an unfinished last batch, the cause may be corruption. The replica
//! may then lack committed records, so the election does not rely on it.
//!
//! # Limits
//!
//! * Without `flush.messages=1`, a power cut can remove committed records from a replica that the controller considers
//!   complete. The election then does not wait for a missing disk, or for an offline replica that a reassignment is
//!   adding. If the only other copy is there, the records are lost. If two formerly in-sync replicas both lost the
//!   records, the controller does not wait for an out-of-sync replica that may still have them.
//! * If all last complete replicas have lost records, only high watermarks, leader epochs and log end offsets decide
//!   the election. A stored high watermark lags, so committed records can then be lost. For example, replica A's log
//!   ends with records of epoch 1, which were committed only in epoch 3. Replica B lacks them, but has uncommitted
//!   records of epoch 2. B wins the election if A's high watermark does not show the commit.

use milena_protocol::TopicIdPartition;

use crate::image::{MetadataImage, PartitionRegistration};
use crate::log_report::{LogReport, Loss, Trust};
use crate::partition_change::Fallback;
use crate::ranking::{Rank, RankedLog, ReplicaTail, rank_logs};

use super::Context;
use super::leadership::is_directory_online;

/// The replicas of a partition without a leader, the preferred one first.
pub(super) struct Candidates<'a> {
    replicas: Vec<Candidate<'a>>,
    last_leader: Option<i32>,
    /// No broker is still recovering its logs, and the absent replicas have had one session timeout to return.
    is_settled: bool,
}

struct Candidate<'a> {
    id: i32,
    report: Option<&'a LogReport>,
    /// Set if it has reported.
    ranked: Option<RankedLog>,
    /// Its broker is neither fenced nor stopping.
    is_active: bool,
    /// Its broker runs, and may soon be active.
    is_starting: bool,
    is_directory_online: bool,
    /// It was in sync or eligible when the last record was committed.
    had_all_committed: bool,
    /// As `had_all_committed`, or a reassignment is adding it and it has been in sync at some time.
    may_have_all_committed: bool,
    /// A reassignment is adding it, and it has never been in sync.
    is_newcomer: bool,
    /// It is not recorded as incomplete. That decides only between equal logs, since a shorter log would lose records
    /// permanently.
    is_complete: bool,
}

impl Candidate<'_> {
    fn may_lead(&self) -> bool {
        self.is_active && self.is_directory_online
    }

    /// Whether it has reported, and can lead now or once its broker is unfenced.
    fn is_present(&self) -> bool {
        self.report.is_some() && self.is_directory_online && (self.is_active || self.is_starting)
    }

    /// Whether its log has the last record of the other replica's log. If that record is deleted, only the epochs can tell.
    fn contains(&self, other: &Self) -> bool {
        let Some((own, other)) = self.report.zip(other.report) else { return false };
        own.tail.contains(&other.tail) && own.tail.last_epoch() >= other.tail.last_epoch()
    }

    fn rank(&self) -> Option<Rank> {
        self.ranked.map(|ranked| ranked.rank)
    }

    /// Whether it had all committed records, and neither its broker nor another log shows a defect.
    fn is_witness(&self) -> bool {
        self.report.is_some_and(|report| report.trust >= Trust::Intact)
            && self.ranked.is_some_and(|ranked| ranked.is_trusted && ranked.rank.has_known_committed())
    }

    fn is_synced(&self) -> bool {
        self.report.is_some_and(|report| report.trust == Trust::Synced)
    }

    fn loss(&self) -> Option<Loss> {
        self.report?.loss
    }

    fn has_kept_its_log(&self) -> bool {
        self.report.is_some_and(|report| matches!(report.loss, None | Some(Loss::Metadata)))
    }

    /// Whether it is a newcomer that has not reported and cannot lead. A running newcomer is awaited: it reports within
    /// a second, and may have records that the others have lost in a power cut.
    fn is_absent_newcomer(&self) -> bool {
        self.is_newcomer && self.report.is_none() && !self.may_lead()
    }

    /// Whether it may have a better log than the elected one: it has not reported, or it reported a better log and is
    /// absent now.
    fn is_passed_over(&self, witnessed: Option<&Self>) -> bool {
        if self.report.is_none() {
            return true;
        }
        !self.is_present() && witnessed.is_some_and(|leader| self.rank() > leader.rank())
    }

    fn has_lost_all(&self) -> bool {
        self.report.is_some_and(|report| report.loss.is_some() && report.tail.end_offset() == 0)
    }

    /// A replica without a log has no directory either. It creates an empty log when it is elected.
    fn may_lead_without_log(&self) -> bool {
        self.is_active && self.has_lost_all()
    }
}

impl<'a> Candidates<'a> {
    /// `is_active` tells whether a broker may lead after this decision. A partition with a leader has no candidates.
    pub(super) fn of(
        context: &Context<'a>,
        TopicIdPartition { topic_id, partition: index }: TopicIdPartition,
        partition: &PartitionRegistration,
        is_active: &dyn Fn(i32) -> bool,
    ) -> Self {
        let image = context.image;
        if partition.has_leader() {
            return Self { replicas: Vec::new(), last_leader: None, is_settled: false };
        }

        // A broker that still has Kafka's registration may never return. So an election waits for its report only if it
        // is in the ISR, the ELR or the last known ELR.
        let is_awaited = |id: &i32| partition.counts_on(*id) || !is_left_by_kafka(image, *id);
        let mut replicas = Vec::new();
        for id in partition.replicas.iter().copied().filter(is_awaited) {
            replicas.push(Candidate {
                id,
                report: context.log_reports.get(image, topic_id, index, id),
                ranked: None,
                is_active: is_active(id),
                is_starting: context.log_reports.is_starting(id),
                is_directory_online: is_directory_online(image, partition, id),
                had_all_committed: partition.had_all_committed(id),
                may_have_all_committed: partition.counts_on(id),
                is_newcomer: partition.is_newcomer(id),
                is_complete: !partition.integrity.incomplete.contains(&id),
            });
        }
        rank_reported(&mut replicas, partition);

        // Milena cannot know whether a log still has the records that it acknowledged under Kafka.
        let is_replica_settled = |replica: &Candidate<'_>| {
            context.log_reports.is_settled(image, topic_id, index, replica.id) && !is_left_by_kafka(image, replica.id)
        };
        let is_settled = replicas.iter().all(is_replica_settled);

        Self { replicas, last_leader: partition.last_known_leader(), is_settled }
    }

    /// The choices for an election.
    pub(super) fn fallback(&self) -> Fallback {
        let witnessed = self.witnessed();
        let passed_over = self.replicas.iter().filter(|replica| replica.is_passed_over(witnessed));
        let unsuspected = self.replicas.iter().filter(|replica| self.is_unsuspected(replica));
        Fallback {
            best: self.best(),
            witnessed: witnessed.map(|replica| replica.id),
            passed_over: passed_over.map(|replica| replica.id).collect(),
            // The only replica is elected without a report.
            has_lost_full_logs: !self.has_full_log() && self.highest_rank().is_some(),
            unsuspected: unsuspected.map(|replica| replica.id).collect(),
            unclean: self.best_available(),
        }
    }

    /// A running replica that has lost its log. Only an operator's request elects it while another replica may have records.
    pub(super) fn without_log(&self) -> Option<i32> {
        self.replicas.iter().find(|replica| replica.may_lead_without_log()).map(|replica| replica.id)
    }

    /// Returns the replica to elect even if unclean elections are off, or `None` if the partition must wait.
    fn best(&self) -> Option<i32> {
        if let [only] = &*self.replicas
            && only.may_lead()
        {
            return Some(only.id);
        }

        // A leader that lacks committed records would truncate them from the logs on disks that are merely unmounted.
        let has_full_log = self.has_full_log();
        if !has_full_log && self.replicas.iter().any(|replica| replica.loss() == Some(Loss::LogDir)) {
            return None;
        }

        for replica in &self.replicas {
            let is_awaited = !(has_full_log && replica.is_absent_newcomer());
            if is_awaited && replica.report.is_none() {
                return None;
            }
        }
        if self.replicas.iter().all(Candidate::has_lost_all) {
            return self.without_log();
        }

        let highest = self.highest_rank().filter(|rank| rank.is_lossless())?;
        let equal = self.replicas.iter().filter(|replica| replica.may_lead() && replica.rank() == Some(highest));
        let first = equal.min_by_key(|replica| !replica.is_complete);

        // Among equal logs the last leader wins, as in Kafka. It reports while it is still fenced, so the election waits while it
        // starts. Otherwise the first broker to be unfenced would lead all partitions.
        if let Some(leader) = self.last_leader()
            && leader.is_present()
            && leader.rank() == Some(highest)
            && (leader.is_complete || first.is_none_or(|first| !first.is_complete))
        {
            return leader.is_active.then_some(leader.id);
        }
        first.map(|replica| replica.id)
    }

    /// Returns the replica to elect although others are absent, if there are enough witnesses.
    ///
    /// A power cut loses only the end of a log. So a witness that lacks a committed record ranks below each witness
    /// that has all of them.
    fn witnessed(&self) -> Option<&Candidate<'a>> {
        if !self.is_settled || !self.highest_rank()?.is_lossless() {
            return None;
        }

        // A witness that has died since its report counts only if a present replica has its records.
        let present = || self.replicas.iter().filter(|replica| replica.is_present());
        let mut witnesses: Vec<&Candidate<'a>> = self.replicas.iter().filter(|it| it.is_witness()).collect();
        witnesses.retain(|witness| present().any(|replica| replica.contains(witness)));

        // `max_by_key` returns the last of equal replicas, so the reversed order prefers the first.
        let best_witness = witnesses.iter().max_by_key(|witness| witness.rank())?;
        let containing = present().filter(|replica| replica.contains(best_witness));
        let leader = containing.rev().max_by_key(|it| (it.rank(), it.is_witness(), it.may_lead(), it.is_complete))?;
        if !leader.may_lead() {
            return None;
        }

        if witnesses.iter().any(|witness| witness.is_synced()) {
            return Some(leader);
        }

        // Two witnesses survive one power cut. After more power cuts, a replica that is passed over may have the only copies.
        let misses_complete_log =
            self.replicas.iter().any(|it| it.may_have_all_committed && it.is_passed_over(Some(leader)));
        (witnesses.len() >= 2 && !misses_complete_log).then_some(leader)
    }

    fn highest_rank(&self) -> Option<Rank> {
        self.replicas.iter().filter_map(Candidate::rank).max()
    }

    /// Whether a replica that had all committed records has reported, and has not lost its log.
    fn has_full_log(&self) -> bool {
        self.replicas.iter().any(|replica| replica.had_all_committed && replica.has_kept_its_log())
    }

    /// Whether no report suggests that this replica has lost committed records. A log that is behind another one may
    /// have lost them in a power cut, unless it is synced.
    fn is_unsuspected(&self, replica: &Candidate<'_>) -> bool {
        replica.report.is_none()
            || (replica.is_witness() && (replica.is_synced() || replica.rank() == self.highest_rank()))
    }

    fn has_lost_metadata(&self) -> bool {
        self.replicas.iter().any(|replica| replica.loss() == Some(Loss::Metadata))
    }

    /// The best choice among the replicas that can lead now.
    fn best_available(&self) -> Option<i32> {
        let available = self.replicas.iter().filter(|replica| replica.may_lead());

        // `max_by_key` returns the last of equal replicas, so the reversed order prefers the first.
        let best = available.rev().max_by_key(|replica| {
            let is_silent_last_leader = replica.report.is_none() && Some(replica.id) == self.last_leader;
            (!replica.has_lost_all(), is_silent_last_leader, replica.rank(), replica.is_complete)
        });
        best.map(|replica| replica.id)
    }

    /// The last known leader, unless it has lost records, or the metadata that names it may be older than the logs.
    fn last_leader(&self) -> Option<&Candidate<'a>> {
        if self.has_lost_metadata() {
            return None;
        }
        self.replicas.iter().find(|replica| Some(replica.id) == self.last_leader && replica.loss().is_none())
    }
}

/// Whether Apache Kafka made the registration of this broker before the cluster was adopted.
fn is_left_by_kafka(image: &MetadataImage, id: i32) -> bool {
    image.brokers.get(id).is_some_and(|broker| image.is_left_by_kafka(broker))
}

/// Ranks the logs of the replicas that have reported.
fn rank_reported(replicas: &mut [Candidate<'_>], partition: &PartitionRegistration) {
    let mut tails = Vec::new();
    for replica in &*replicas {
        let Some(report) = replica.report else { continue };
        tails.push(ReplicaTail {
            tail: report.tail.clone(),
            loss: report.loss,
            had_all_committed: replica.had_all_committed,
            // The leader epoch rose by one when the partition lost its leader.
            led_in: (partition.last_known_leader() == Some(replica.id)).then(|| partition.leader_epoch - 1),
            given_up_in: partition.given_up_in(replica.id),
        });
    }

    let reported = replicas.iter_mut().filter(|replica| replica.report.is_some());
    for (replica, ranked) in reported.zip(rank_logs(&tails)) {
        replica.ranked = Some(ranked);
    }
}
