//! Chooses a leader by the replicas' logs when no replica is known to have all committed records.
//!
//! Kafka elects the last known leader then, whatever is left of its log. Here the partition waits until every replica has
//! reported its log or its loss, and the best log leads. It does not wait for an absent replica that a reassignment is adding and
//! that was never in sync. If the last in-sync and eligible replicas have all lost their logs, any other copy may be the best one,
//! so the partition waits for that replica too, and for missing log dirs.
//!
//! After one session timeout, *witnesses* can end the wait for absent replicas. A witness had all committed records,
//! and its log has no known defect. A replica is *absent* if its broker is dead or cannot read the log. An earlier
//! report of an absent replica still counts as evidence about the other logs. `docs/replication.md` has the rules and
//! their limits.

use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition};

use crate::image::{MetadataImage, PartitionRegistration};
use crate::log_report::{LogReport, Loss, Trust};
use crate::partition_change::Fallback;

use super::Context;
use super::leadership::is_directory_online;

/// Orders logs, the best last. The fields are compared in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the log contains the last leader's log. It is true for all logs if that log is unknown.
    contains_committed: bool,
    last_epoch: Option<LeaderEpoch>,
    end_offset: Offset,
    has_no_loss: bool,
}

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

    /// Whether its log has the last record of the other replica's log.
    fn contains(&self, other: &Self) -> bool {
        self.report.zip(other.report).is_some_and(|(own, other)| own.tail.contains(&other.tail))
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
            // A replica that is being added stays in the last known ELR even if it left the ISR long ago.
            let had_all_committed = partition.last_known_leader() == Some(id)
                || (partition.counts_on(id) && !partition.adding_replicas.contains(&id));
            replicas.push(Candidate {
                id,
                report: context.log_reports.get(image, topic_id, index, id),
                is_active: is_active(id),
                is_starting: context.log_reports.is_starting(id),
                is_directory_online: is_directory_online(image, partition, id),
                had_all_committed,
                may_have_all_committed: partition.counts_on(id),
                is_newcomer: partition.is_newcomer(id),
                is_complete: !partition.integrity.incomplete.contains(&id),
            });
        }

        // The leader epoch rose by one when the partition lost its leader.
        let last_leader =
            partition.last_known_leader().filter(|id| !has_older_copy(&replicas, *id, partition.leader_epoch - 1));

        // Milena cannot know whether a log still has the records that it acknowledged under Kafka.
        let is_replica_settled = |replica: &Candidate<'_>| {
            context.log_reports.is_settled(image, topic_id, index, replica.id) && !is_left_by_kafka(image, replica.id)
        };
        let is_settled = replicas.iter().all(is_replica_settled);

        Self { replicas, last_leader, is_settled }
    }

    /// The choices for an election.
    pub(super) fn fallback(&self) -> Fallback {
        let witnessed = self.witnessed();
        let passed_over = self.replicas.iter().filter(|replica| self.is_passed_over(replica, witnessed));
        Fallback {
            best: self.best(),
            witnessed: witnessed.map(|replica| replica.id),
            passed_over: passed_over.map(|replica| replica.id).collect(),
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
        let has_full_log = self.replicas.iter().any(|replica| replica.had_all_committed && replica.has_kept_its_log());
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

        let highest = self.replicas.iter().filter_map(|replica| self.rank(replica)).max()?;
        let equal = self.replicas.iter().filter(|replica| replica.may_lead() && self.rank(replica) == Some(highest));
        let first = equal.min_by_key(|replica| !replica.is_complete);

        // Among equal logs the last leader wins, as in Kafka. It reports while it is still fenced, so the election waits while it
        // starts. Otherwise the first broker to be unfenced would lead all partitions.
        if let Some(leader) = self.last_leader()
            && leader.is_present()
            && self.rank(leader) == Some(highest)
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
        if !self.is_settled || self.has_lost_metadata() {
            return None;
        }

        // A witness that has died since its report counts only if a present replica has its records.
        let present = || self.replicas.iter().filter(|replica| replica.is_present());
        let mut witnesses: Vec<&Candidate<'a>> = self.replicas.iter().filter(|it| self.is_witness(it)).collect();
        witnesses.retain(|witness| present().any(|replica| replica.contains(witness)));

        // `max_by_key` returns the last of equal replicas, so the reversed order prefers the first.
        let best_witness = witnesses.iter().max_by_key(|witness| self.rank(witness))?;
        let containing = present().filter(|replica| replica.contains(best_witness));
        let leader =
            containing.rev().max_by_key(|it| (self.rank(it), self.is_witness(it), it.may_lead(), it.is_complete))?;
        if !leader.may_lead() {
            return None;
        }

        if witnesses.iter().filter_map(|witness| witness.report).any(|report| report.trust == Trust::Synced) {
            return Some(leader);
        }

        // Two witnesses survive one power cut. After more power cuts, a replica that is passed over may have the only copies.
        let misses_complete_log =
            self.replicas.iter().any(|it| it.may_have_all_committed && self.is_passed_over(it, Some(leader)));
        (witnesses.len() >= 2 && !misses_complete_log).then_some(leader)
    }

    /// Whether a replica may have a better log than the elected one: it has not reported, or it reported a better log
    /// and is absent now.
    fn is_passed_over(&self, replica: &Candidate<'_>, witnessed: Option<&Candidate<'_>>) -> bool {
        if replica.report.is_none() {
            return true;
        }
        !replica.is_present() && witnessed.is_some_and(|leader| self.rank(replica) > self.rank(leader))
    }

    fn is_witness(&self, replica: &Candidate<'_>) -> bool {
        let Some(own) = replica.report else { return false };
        let mut reports = self.replicas.iter().filter_map(|other| other.report);
        let is_stale =
            reports.any(|it| it.tail.has_committed_beyond(&own.tail) || it.tail.disproves(&own.tail, own.leader_epoch));
        replica.had_all_committed && own.loss.is_none() && own.trust >= Trust::Intact && !is_stale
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
            (!replica.has_lost_all(), is_silent_last_leader, self.rank(replica), replica.is_complete)
        });
        best.map(|replica| replica.id)
    }

    /// Ranks a replica's reported log. The last leader had all committed records. So a log that diverges from the last
    /// leader's log has no committed record beyond that point, even if it has records of a later epoch: a leader also
    /// commits the records of earlier epochs.
    fn rank(&self, replica: &Candidate<'_>) -> Option<Rank> {
        let LogReport { tail, loss, .. } = replica.report?;
        let of_last_leader = self.last_leader().and_then(|leader| leader.report);
        let contains_committed = of_last_leader.is_none_or(|report| tail.contains(&report.tail));
        Some(Rank {
            contains_committed,
            last_epoch: tail.last_epoch(),
            end_offset: tail.end_offset(),
            has_no_loss: loss.is_none(),
        })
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

/// Whether the reports show that `leader` has returned with an older copy of the log with which it led in `leader_epoch`.
fn has_older_copy(replicas: &[Candidate<'_>], leader: i32, leader_epoch: LeaderEpoch) -> bool {
    let Some(of_leader) = replicas.iter().find(|replica| replica.id == leader).and_then(|replica| replica.report)
    else {
        return false;
    };
    let mut reports = replicas.iter().filter_map(|replica| replica.report);
    reports.any(|report| report.tail.disproves(&of_leader.tail, leader_epoch))
}
