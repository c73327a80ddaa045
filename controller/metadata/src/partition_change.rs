//! Changes of a partition's leader and in-sync replicas.
//!
//! [`partition_change`] turns the state of a partition and an [`Event`] into a record, or into none if nothing changes.
//! Source: `PartitionChangeBuilder` of Kafka 4.3.
//!
//! With eligible leader replicas (KIP-966) the ISR may become empty. A replica that leaves it below `min.insync.replicas`
//! stays eligible to lead unless it crashes. It leads only while the ISR is empty: it may lack records that the leader has
//! acknowledged since. If no replica is eligible either, the [`Fallback`] names the leader, and Kafka's records mark
//! that election as unclean even if it loses nothing.
//! For that election, [`PartitionRegistration::last_known_elr`] remembers more replicas than in Kafka.

mod event;

use milena_protocol::{BrokenInvariant, TopicIdPartition, invariant, kafka_uuid};
use uuid::Uuid;

use crate::UNASSIGNED_DIRECTORY;
use crate::image::PartitionRegistration;
use crate::reassignment::{Reassignment, without};
use crate::record::{LEADER_RECOVERING, NO_LEADER, PartitionChangeRecord};
use event::Target;

pub use event::Event;

/// The kind of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica if it may lead, else as `Online`.
    Preferred,
    /// The present leader if it may stay, else any in-sync or eligible replica.
    Online,
    /// As `Online`, else any available replica, even if records are lost.
    Unclean,
}

/// The leaders to choose if no in-sync or eligible replica can lead.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fallback {
    /// Leads in any election, if the ISR and the ELR are empty.
    pub best: Option<i32>,
    /// Leads in any election, even if an absent replica is still in sync or eligible.
    pub witnessed: Option<i32>,
    /// The absent replicas that may have a better log than `best` and `witnessed`.
    pub passed_over: Vec<i32>,
    /// Whether each replica that had all committed records has lost its log, so that even `best` may lack some.
    pub has_lost_full_logs: bool,
    /// The replicas that the reports do not suspect of lacking committed records. If they had all of them, the election
    /// of `best` or `witnessed` keeps them in the last known ELR.
    pub unsuspected: Vec<i32>,
    /// Leads in an unclean election. If it is `None`, the first acceptable replica leads, a complete one if possible.
    pub unclean: Option<i32>,
}

/// What an election reads besides the partition and the [`Event`].
pub struct Conditions<'a> {
    /// Whether a broker may lead this partition after the event: alive, not stopping, with its directory online.
    pub is_acceptable_leader: &'a dyn Fn(i32) -> bool,
    /// The topic's `min.insync.replicas`.
    pub min_isr: usize,
    /// Whether eligible leader replicas are kept.
    pub elr_enabled: bool,
    /// The topic's `unclean.leader.election.enable`.
    pub unclean_election_enabled: bool,
    /// The fallback leaders, chosen by the replicas' log reports.
    pub fallback: Fallback,
}

impl std::fmt::Debug for Conditions<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Conditions").field("fallback", &self.fallback).finish_non_exhaustive()
    }
}

/// Returns the record of the change that `event` causes, or `None` if nothing changes.
///
/// A change that breaks an invariant is logged as an ERROR, and is not made.
pub fn partition_change(
    id: TopicIdPartition,
    partition: &PartitionRegistration,
    event: Event<'_>,
    conditions: &Conditions<'_>,
) -> Option<PartitionChangeRecord> {
    let target = Target::after(event, partition, conditions);
    PartitionChange { partition, conditions, target }.build(id)
}

/// A change of one partition, while it is decided.
struct PartitionChange<'a> {
    /// The partition's state before the change.
    partition: &'a PartitionRegistration,
    conditions: &'a Conditions<'a>,
    target: Target,
}

/// The outcome of an election.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Elected {
    /// The present leader stays.
    Same,
    /// An in-sync or eligible replica, which has all committed records.
    Clean(i32),
    /// Another replica, which may lack some.
    Unclean(i32),
    Nobody,
}

impl PartitionChange<'_> {
    fn build(mut self, id: TopicIdPartition) -> Option<PartitionChangeRecord> {
        let partition = self.partition;
        let unchanged = PartitionChangeRecord::new(id.topic_id, id.partition);
        let mut record = unchanged.clone();

        self.complete_reassignment();
        let elected = self.elect();
        let (isr, elr) = self.isr_and_elr_after(elected);

        self.record_leader(&mut record, elected);
        self.repeat_loss_for(record.leader);

        let is_isr_allowed = !isr.is_empty() || self.empties_isr();
        if matches!(elected, Elected::Unclean(_)) || (is_isr_allowed && isr != partition.isr) {
            record.isr = Some(isr);
        }
        if elr != partition.elr {
            record.eligible_leader_replicas = Some(elr);
        }
        if self.target.integrity != partition.integrity {
            record.integrity = Some(self.target.integrity.clone());
        }
        self.target.assignment.set_changes(partition, &mut record);
        if self.target.leader_recovery_state != partition.leader_recovery_state {
            record.leader_recovery_state = self.target.leader_recovery_state;
        }

        // An earlier release may have left an outdated list. Correcting it alone would make a failed election look successful.
        if record != unchanged || self.target.replica_with_loss.is_some() {
            let last_known_elr = self.last_known_elr(&partition.merge(&record), elected);
            if last_known_elr != partition.last_known_elr {
                record.last_known_elr = Some(last_known_elr);
            }
        }
        if record == unchanged {
            return None;
        }

        if let Err(broken) = self.check(&partition.merge(&record)) {
            let index = id.partition;
            let topic_id = kafka_uuid::encode(id.topic_id);
            tracing::error!("Partition {index} of the topic with id {topic_id} is left unchanged: {broken}");
            return None;
        }
        Some(record)
    }

    /// Ends a reassignment whose new replicas are in sync.
    fn complete_reassignment(&mut self) {
        let Some((replicas, isr)) = self.target.assignment.completed(&self.target.isr) else { return };

        // A reassignment does not remove the last complete replica. The others are repaired from it first.
        let has_complete = |isr: &[i32]| isr.iter().any(|replica| self.is_complete(*replica));
        if has_complete(&self.target.isr) && !has_complete(&isr) {
            return;
        }

        self.target.assignment = Reassignment { replicas, adding: Vec::new(), removing: Vec::new() };
        self.target.isr = isr;
    }

    fn is_acceptable_leader(&self, replica: i32) -> bool {
        (self.conditions.is_acceptable_leader)(replica)
    }

    /// Whether the metadata knows of no defect in this replica's log.
    fn is_complete(&self, replica: i32) -> bool {
        !self.target.integrity.incomplete.contains(&replica)
    }

    /// Whether the record must name the same leader again, which raises the leader epoch. That fences the fetches of a
    /// removed replica, and of a replica that does not know of a new loss yet.
    fn needs_new_epoch(&self) -> bool {
        let partition = self.partition;
        let has_loss = self.target.integrity.lost != partition.integrity.lost;
        let removes_replica =
            partition.replicas.iter().any(|replica| !self.target.assignment.replicas.contains(replica));
        has_loss || removes_replica
    }

    /// The ISR and the ELR that result from an election.
    fn isr_and_elr_after(&self, elected: Elected) -> (Vec<i32>, Vec<i32>) {
        let mut isr = self.target.isr.clone();
        let mut elr = self.target_elr();
        match elected {
            Elected::Unclean(leader) => return (vec![leader], Vec::new()),
            Elected::Clean(leader) if elr.contains(&leader) => {
                isr = vec![leader];
                // With `min.insync.replicas=1` the leader commits without the others.
                elr.retain(|replica| *replica != leader && self.keeps_eligible(&isr));
            }
            // The ISR has kept all members that were fenced together.
            Elected::Clean(_) if !self.conditions.elr_enabled && !self.partition.has_leader() => {
                isr.retain(|replica| self.is_acceptable_leader(*replica));
            }
            Elected::Same | Elected::Clean(_) | Elected::Nobody => {}
        }
        (isr, elr)
    }

    /// Writes the outcome of the election into `record`. A record that names a leader raises the leader epoch.
    fn record_leader(&mut self, record: &mut PartitionChangeRecord, elected: Elected) {
        let partition = self.partition;
        match elected {
            Elected::Unclean(leader) => self.record_unclean_leader(record, leader),
            Elected::Clean(leader) => record.leader = leader,
            Elected::Nobody if partition.has_leader() => record.leader = NO_LEADER,
            Elected::Same if self.needs_new_epoch() => record.leader = partition.leader,
            Elected::Same | Elected::Nobody => {}
        }
    }

    fn record_unclean_leader(&mut self, record: &mut PartitionChangeRecord, leader: i32) {
        record.leader = leader;
        if self.partition.leader_recovery_state != LEADER_RECOVERING {
            record.leader_recovery_state = LEADER_RECOVERING;
        }

        let passed_over = self.passed_over_by(leader);
        record.is_partial_election = !passed_over.is_empty();
        self.target.integrity.pass_over(&passed_over);
        if !self.is_lossless(leader) {
            self.target.integrity.lossy_election_epoch = Some(self.partition.leader_epoch + 1);
        }

        // Only a replica without a log can be elected while its directory is not online.
        if !self.is_acceptable_leader(leader) {
            record.directories = Some(self.directories_without(leader));
        }
    }

    /// A new leader that was passed over may still have records that the others have declared lost. Their logs have holes then, which
    /// the leader epochs do not show. So the loss counts as new for them.
    fn repeat_loss_for(&mut self, leader: i32) {
        let partition = self.partition;
        if !self.target.integrity.lost.is_empty() && partition.integrity.passed_over.contains(&leader) {
            self.target.integrity.loss_epoch = Some(partition.leader_epoch + 1);
            self.target.integrity.pass_over(&without(&partition.replicas, &[leader]));
        }
    }

    /// The replicas that may have committed records which `leader` lacks after its unclean election.
    fn passed_over_by(&self, leader: i32) -> Vec<i32> {
        let Fallback { best, witnessed, passed_over, .. } = &self.conditions.fallback;
        let is_best_reported = *best == Some(leader) || *witnessed == Some(leader);
        let replicas = if is_best_reported { passed_over } else { &self.partition.replicas };
        without(replicas, &[leader])
    }

    /// Whether the reports show that `leader` has all committed records, although it is neither in sync nor eligible.
    fn is_lossless(&self, leader: i32) -> bool {
        let Fallback { best, witnessed, has_lost_full_logs, .. } = self.conditions.fallback;
        witnessed == Some(leader) || (best == Some(leader) && !has_lost_full_logs)
    }

    /// Checks the state `after` this change. The state before the change may come from Kafka, so nothing is assumed
    /// about it.
    fn check(&self, after: &PartitionRegistration) -> Result<(), BrokenInvariant> {
        let before = self.partition;
        let wanted_isr = &self.target.isr;
        let PartitionRegistration { leader, replicas, isr, elr, .. } = after;
        for id in elr {
            invariant!(!isr.contains(id), "replica {id} is both in the ISR and in the ELR (eligible leader replicas)");
            invariant!(
                replicas.contains(id),
                "broker {id} is in the ELR (eligible leader replicas), but is not a replica"
            );
            invariant!(
                self.target.unclean_shutdown_replica != Some(*id),
                "replica {id} is in the ELR (eligible leader replicas), but may have lost records"
            );
        }
        if !after.has_leader() || *leader == before.leader {
            return Ok(());
        }

        invariant!(replicas.contains(leader), "the new leader {leader} is not a replica");
        invariant!(isr.contains(leader), "the new leader {leader} is not in the ISR {isr:?}");
        invariant!(
            elr.is_empty() || self.keeps_eligible(isr),
            "the ISR {isr:?} is large enough to commit records, but the ELR {elr:?} is not empty"
        );
        let is_unclean =
            self.target.election == Election::Unclean || self.conditions.fallback.witnessed == Some(*leader);
        invariant!(
            wanted_isr.is_empty() || wanted_isr.contains(leader) || is_unclean,
            "a clean election chose broker {leader} instead of one of the in-sync replicas {wanted_isr:?}"
        );
        let has_all_committed = wanted_isr.contains(leader) || before.is_electable(*leader);
        invariant!(
            has_all_committed || (isr.len() == 1 && elr.is_empty()),
            "the unclean election of {leader} must leave only the leader in the ISR and an empty ELR, but leaves the \
             ISR {isr:?} and the ELR {elr:?}"
        );
        Ok(())
    }

    /// Whether replicas that leave an ISR of this size stay eligible. They do if the ELR is enabled, and the ISR is too
    /// small for the high watermark to advance.
    fn keeps_eligible(&self, isr: &[i32]) -> bool {
        self.conditions.elr_enabled && isr.len() < self.conditions.min_isr.min(self.target.assignment.replicas.len())
    }

    /// Returns the ELR after the change. It is empty while enough replicas are in sync. Otherwise it has each replica that
    /// was eligible or in sync before, is not in sync now, and did not stop uncleanly.
    fn target_elr(&self) -> Vec<i32> {
        if !self.keeps_eligible(&self.target.isr) {
            return Vec::new();
        }
        let mut elr = self.partition.elr.clone();
        elr.extend(&self.partition.isr);
        elr.retain(|replica| {
            self.target.assignment.replicas.contains(replica)
                && !self.target.isr.contains(replica)
                && self.target.unclean_shutdown_replica != Some(*replica)
        });
        elr.sort_unstable();
        elr.dedup();
        elr
    }

    fn elect(&self) -> Elected {
        match self.choose() {
            Elected::Clean(leader) | Elected::Unclean(leader) if leader == self.partition.leader => Elected::Same,
            other => other,
        }
    }

    /// Chooses the leader, which may be the present one.
    fn choose(&self) -> Elected {
        let elr = self.target_elr();
        let electable = if self.target.isr.is_empty() { &elr } else { &self.target.isr };
        if let Some(leader) = self.choose_among(electable) {
            return Elected::Clean(leader);
        }

        // No in-sync or eligible replica can lead, so any other leader may lack records.
        if self.empties_isr()
            && elr.is_empty()
            && let Some(leader) = self.if_assigned(self.conditions.fallback.best)
        {
            return Elected::Unclean(leader);
        }
        if let Some(leader) = self.if_assigned(self.conditions.fallback.witnessed) {
            return Elected::Unclean(leader);
        }
        if self.target.election != Election::Unclean {
            return Elected::Nobody;
        }

        if let Some(leader) = self.if_assigned(self.conditions.fallback.unclean) {
            return Elected::Unclean(leader);
        }

        // The first acceptable replica leads, a complete one if possible.
        let acceptable = self.target.assignment.replicas.iter().copied().filter(|id| self.is_acceptable_leader(*id));
        match acceptable.min_by_key(|id| !self.is_complete(*id)) {
            Some(leader) => Elected::Unclean(leader),
            None => Elected::Nobody,
        }
    }

    /// Returns a choice of the [`Fallback`] if it is still a replica. The choice was made before this change, which may
    /// complete a reassignment.
    fn if_assigned(&self, choice: Option<i32>) -> Option<i32> {
        choice.filter(|id| self.target.assignment.replicas.contains(id))
    }

    /// The replica of `electable` that leads. A complete replica comes first. If there is none, the present leader stays.
    fn choose_among(&self, electable: &[i32]) -> Option<i32> {
        let may_lead = |replica: &i32| electable.contains(replica) && self.is_acceptable_leader(*replica);
        if self.target.election == Election::Preferred
            && let Some(preferred) = self.target.assignment.replicas.first()
            && may_lead(preferred)
            && self.is_complete(*preferred)
        {
            return Some(*preferred);
        }

        // `min_by_key` returns the first of equal replicas.
        let in_order = [self.partition.leader].into_iter().chain(self.target.assignment.replicas.iter().copied());
        in_order.filter(may_lead).min_by_key(|replica| !self.is_complete(*replica))
    }

    /// Whether the ISR is empty after the change. Without eligible leader replicas, the last replicas stay in the ISR
    /// unless they may have lost records.
    fn empties_isr(&self) -> bool {
        self.target.isr.is_empty()
            && (self.conditions.elr_enabled
                || self.target.unclean_shutdown_replica.is_some()
                || self.partition.isr.is_empty())
    }

    /// The directories after a replica without a log is elected. It chooses a log dir when it creates its log.
    fn directories_without(&self, leader: i32) -> Vec<Uuid> {
        let assignments = self.partition.replicas.iter().zip(&self.partition.directories);
        assignments
            .map(|(replica, directory)| if *replica == leader { UNASSIGNED_DIRECTORY } else { *directory })
            .collect()
    }

    /// The value of [`PartitionRegistration::last_known_elr`] for the state `after` this change.
    fn last_known_elr(&self, after: &PartitionRegistration, elected: Elected) -> Vec<i32> {
        let Some(last_leader) = self.last_leader(after) else { return Vec::new() };

        let mut last_known_elr = vec![last_leader];
        let others = after.replicas.iter().copied().filter(|id| *id != last_leader);
        last_known_elr.extend(others.filter(|id| self.must_remember(*id, after, elected)));

        // A list with only the last leader is not needed while that replica leads, or is the only member of the ISR.
        let is_leader_known = after.has_leader() || (!self.conditions.elr_enabled && after.isr == [last_leader]);
        if last_known_elr.len() == 1 && is_leader_known {
            return Vec::new();
        }
        last_known_elr
    }

    /// Whether a replica other than the last leader belongs in the last known ELR `after` this change.
    fn must_remember(&self, replica: i32, after: &PartitionRegistration, elected: Elected) -> bool {
        // The replica is already in the ISR or the ELR.
        if after.is_electable(replica) {
            return false;
        }
        // The replica copies the leader's log again.
        if after.has_leader() && self.target.replica_with_loss == Some(replica) {
            return false;
        }
        // A list that does not begin with the present leader is outdated. An earlier release may have left it.
        let before = self.partition;
        let is_list_outdated = before.has_leader() && before.last_known_elr.first() != Some(&before.leader);
        if !before.counts_on(replica) || (is_list_outdated && !before.is_electable(replica)) {
            return false;
        }
        if after.adding_replicas.contains(&replica) {
            return true;
        }

        // The replicas that had all committed records still have them, as long as nothing is committed.
        let commits_nothing = self.keeps_eligible(&after.isr) || !after.has_leader();
        match elected {
            Elected::Unclean(leader) => {
                commits_nothing && self.is_lossless(leader) && self.conditions.fallback.unsuspected.contains(&replica)
            }
            Elected::Same | Elected::Clean(_) | Elected::Nobody => commits_nothing,
        }
    }

    /// The replica that leads `after` this change, or else the one that has led last.
    fn last_leader(&self, after: &PartitionRegistration) -> Option<i32> {
        let before = self.partition;
        if after.has_leader() {
            return Some(after.leader);
        }
        if before.has_leader() {
            return Some(before.leader);
        }

        let known = before.last_known_leader();
        if self.conditions.elr_enabled {
            return known;
        }
        // Without eligible leader replicas, the ISR keeps its last member for as long as it can.
        known.or(before.isr.first().copied())
    }
}
