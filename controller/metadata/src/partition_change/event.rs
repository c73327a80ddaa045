//! The events that change a partition, and what each of them asks of the election.

use crate::image::PartitionRegistration;
use crate::integrity::{IntegrityReport, PartitionIntegrity, cover};
use crate::reassignment::{Reassignment, without};

use super::{Conditions, Election};

/// The reason for a change of one partition.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// These brokers leave the ISR together: they are fenced, or stop.
    BrokersLeft(&'a [i32]),
    /// This broker has had an unclean shutdown, and may have lost the records that it had not synced.
    UncleanShutdown(i32),
    /// A replica may be able to lead again: a broker is unfenced, or has assigned an online directory.
    ReplicaReturned,
    /// This replica is assigned to a directory that is offline.
    DirectoryOffline(i32),
    /// A replica has reported its log.
    LogReported,
    /// This replica has reported its log, and has lost records.
    LossReported(i32),
    /// This replica has reported the defects of its log.
    IntegrityReported(i32, &'a IntegrityReport),
    /// The leader requests an ISR, or reports that it has recovered from an unclean election.
    IsrRequested { isr: &'a [i32], leader_recovery_state: i8 },
    /// An operator or the controller's timer requests an election.
    ElectionRequested(Election),
    /// A reassignment to these replicas begins.
    ReassignmentRequested(&'a [i32]),
    /// The running reassignment is cancelled. The caller has checked that the topic allows an unclean cancellation.
    ReassignmentCancelled,
}

/// The state that an event asks for, and the election that follows it.
pub(super) struct Target {
    pub(super) election: Election,
    /// The replicas, and which of them a reassignment adds and removes.
    pub(super) assignment: Reassignment,
    pub(super) isr: Vec<i32>,
    pub(super) leader_recovery_state: i8,
    /// The known defects of the replicas.
    pub(super) integrity: PartitionIntegrity,
    /// A replica that may have lost records: it is neither eligible nor the last member of the ISR any longer.
    pub(super) unclean_shutdown_replica: Option<i32>,
    /// A replica that has reported a loss. If the partition has a leader, this replica copies the log again, and is
    /// left out of the last known ELR.
    pub(super) replica_with_loss: Option<i32>,
}

impl Target {
    pub(super) fn after(event: Event<'_>, partition: &PartitionRegistration, conditions: &Conditions<'_>) -> Self {
        let mut target = Self {
            election: election_after(event, partition, conditions),
            assignment: Reassignment::of(partition),
            isr: partition.isr.clone(),
            leader_recovery_state: partition.leader_recovery_state,
            integrity: partition.integrity.clone(),
            unclean_shutdown_replica: None,
            replica_with_loss: None,
        };

        match event {
            Event::BrokersLeft(ids) => target.isr.retain(|id| !ids.contains(id)),
            Event::UncleanShutdown(replica) => {
                target.isr.retain(|id| *id != replica);
                // Without eligible leader replicas, the only replica stays in the ISR.
                if conditions.elr_enabled || partition.replicas.len() > 1 {
                    target.unclean_shutdown_replica = Some(replica);
                }
            }
            Event::DirectoryOffline(replica) => {
                target.isr.retain(|id| *id != replica);
                // Its log may lack records that another replica has, even after the directory is online again.
                if partition.isr.iter().chain(&partition.elr).any(|id| *id != replica) {
                    target.unclean_shutdown_replica = Some(replica);
                }
            }
            Event::LossReported(replica) if partition.replicas.len() > 1 => {
                target.isr.retain(|id| *id != replica);
                target.unclean_shutdown_replica = Some(replica);
                target.replica_with_loss = Some(replica);
            }
            Event::IntegrityReported(replica, report) => target.record_defects(partition, replica, report),
            Event::IsrRequested { isr, leader_recovery_state } => {
                target.isr = isr.to_vec();
                target.leader_recovery_state = leader_recovery_state;
            }
            Event::ReassignmentRequested(replicas) => target.assignment = Reassignment::to(partition, replicas),
            Event::ReassignmentCancelled => (target.assignment, target.isr) = Reassignment::cancelled(partition),
            Event::ReplicaReturned | Event::LogReported | Event::LossReported(_) | Event::ElectionRequested(_) => {}
        }
        target
    }

    fn record_defects(&mut self, partition: &PartitionRegistration, replica: i32, report: &IntegrityReport) {
        let integrity = &mut self.integrity;
        if !integrity.has_recorded(&report.lost) {
            integrity.lost = cover(&integrity.lost, &report.lost);
            integrity.loss_epoch = Some(partition.leader_epoch + 1);
            integrity.pass_over(&without(&partition.replicas, &[&partition.isr[..], &[replica]].concat()));
        }

        integrity.incomplete.retain(|id| *id != replica);
        if !report.is_complete {
            integrity.incomplete.push(replica);
        }
        integrity.incomplete.sort_unstable();
    }
}

/// The kind of election that follows an event. A report never causes an unclean one, because a better log may be reported next.
fn election_after(event: Event<'_>, partition: &PartitionRegistration, conditions: &Conditions<'_>) -> Election {
    let is_unclean = match event {
        Event::ElectionRequested(election) => return election,
        Event::BrokersLeft(_)
        | Event::UncleanShutdown(_)
        | Event::ReplicaReturned
        | Event::DirectoryOffline(_)
        | Event::IsrRequested { .. } => conditions.unclean_election_enabled,
        Event::LogReported
        | Event::LossReported(_)
        | Event::IntegrityReported(..)
        | Event::ReassignmentRequested(_) => false,
        Event::ReassignmentCancelled => Reassignment::is_cancellation_unclean(partition),
    };
    if is_unclean { Election::Unclean } else { Election::Online }
}
