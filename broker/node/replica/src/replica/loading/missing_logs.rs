//! Decides whether an empty log may replace a log that the metadata assigns to this broker, but that is in no log dir.
//! Pure.
//!
//! Kafka always creates an empty log. But a leader with an empty log makes its followers truncate their logs. So Milena
//! creates one only if the replica cannot lead, or if no other replica exists. Until then the missing log itself is the
//! record of the loss, and no crash erases it.
//!
//! A log that exists can still lack records: it may end below its recovery point, or its disk may have been absent
//! while the broker ran. The broker reports these cases to the controller as a loss, too.

use milena_metadata::PartitionRegistration;
use milena_metadata::log_report::Loss;

/// What is known of a partition without a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Evidence {
    /// The log dir that the metadata assigns.
    pub(in crate::replica) assigned: Assigned,
    /// A log dir is offline: the log may be there.
    pub(in crate::replica) any_offline: bool,
    /// A checkpoint lists the partition, so it had a log.
    pub(in crate::replica) is_checkpointed: bool,
    /// The partition's other replicas.
    pub(in crate::replica) others: Others,
    /// The partition has a directory with another name: `-stray`, or left by a move to a log dir where the log is not
    /// found.
    pub(super) is_renamed: bool,
    /// A reassignment is adding this replica, and no election counts on it yet. A renamed log is from an earlier assignment.
    pub(in crate::replica) is_new: bool,
}

/// The log dir that the metadata names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Assigned {
    /// No log dir is assigned: this broker had not chosen one yet, or the log has failed.
    Nowhere,
    /// An online log dir.
    Online(usize),
    /// A log dir that is not online: it has failed, or another disk has replaced it.
    Elsewhere,
}

/// The other replicas of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Others {
    /// This is the only replica.
    None,
    /// Some replicas are in sync, and this replica is neither in sync nor eligible. It must copy their records before
    /// it can lead.
    InSync,
    /// Other replicas may have records, and this replica could be elected before it has copied them.
    Undecided,
}

impl Others {
    pub(in crate::replica) fn of(registration: &PartitionRegistration, broker: i32) -> Self {
        let PartitionRegistration { replicas, isr, .. } = registration;
        if replicas.len() == 1 {
            Others::None
        } else if isr.is_empty() || registration.is_electable(broker) {
            Others::Undecided
        } else {
            Others::InSync
        }
    }
}

/// What to do about a missing log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Verdict {
    /// The only replica never had a log: the crash came between its creation in the metadata and its creation on the disk.
    New,
    /// The log of the only replica is gone. An empty log replaces it, as in Kafka, and the operator is told.
    Lost,
    /// An empty log is created and copies the records of the other replicas.
    Copied(Loss),
    /// The replica reports its loss. It gets a log when the partition has a leader.
    Waits(Loss),
    /// The records are in a renamed directory, so the replica cannot report a loss. It gets a log when another replica
    /// leads.
    Renamed,
    /// The log may be in an offline log dir.
    Offline,
}

impl Evidence {
    pub(in crate::replica) fn verdict(self) -> Verdict {
        let is_renamed = self.is_renamed && !self.is_new;
        let loss = if self.assigned == Assigned::Elsewhere || is_renamed { Loss::LogDir } else { Loss::Log };
        let may_be_offline = self.any_offline && !matches!(self.assigned, Assigned::Online(_));
        match self.others {
            _ if may_be_offline => Verdict::Offline,
            Others::InSync => Verdict::Copied(loss),
            _ if is_renamed => Verdict::Renamed,
            Others::Undecided => Verdict::Waits(loss),
            Others::None if loss == Loss::LogDir => Verdict::Waits(loss),
            Others::None if self.is_checkpointed => Verdict::Lost,
            Others::None => Verdict::New,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: Evidence = Evidence {
        assigned: Assigned::Nowhere,
        any_offline: false,
        is_checkpointed: false,
        others: Others::None,
        is_renamed: false,
        is_new: false,
    };

    #[track_caller]
    fn check(evidence: Evidence, expected: Verdict) {
        assert_eq!(evidence.verdict(), expected, "{evidence:?}");
    }

    #[test]
    fn the_only_replica_gets_an_empty_log_unless_its_log_dir_is_gone() {
        check(ALONE, Verdict::New);
        check(Evidence { assigned: Assigned::Online(1), ..ALONE }, Verdict::New);
        check(Evidence { assigned: Assigned::Online(1), any_offline: true, ..ALONE }, Verdict::New);
        check(Evidence { is_checkpointed: true, ..ALONE }, Verdict::Lost);
        check(Evidence { assigned: Assigned::Online(1), is_checkpointed: true, ..ALONE }, Verdict::Lost);
        check(Evidence { assigned: Assigned::Elsewhere, ..ALONE }, Verdict::Waits(Loss::LogDir));
    }

    /// A disk that was formatted again with its old id has no checkpoint, so its partitions counted as new.
    #[test]
    fn one_of_several_replicas_gets_an_empty_log_only_while_others_are_in_sync() {
        for (assigned, loss) in
            [(Assigned::Nowhere, Loss::Log), (Assigned::Online(0), Loss::Log), (Assigned::Elsewhere, Loss::LogDir)]
        {
            for is_checkpointed in [false, true] {
                let missing = Evidence { assigned, is_checkpointed, ..ALONE };
                check(Evidence { others: Others::InSync, ..missing }, Verdict::Copied(loss));
                check(Evidence { others: Others::Undecided, ..missing }, Verdict::Waits(loss));
            }
        }
    }

    #[test]
    fn no_empty_log_stands_in_for_one_in_an_offline_log_dir() {
        for others in [Others::None, Others::InSync, Others::Undecided] {
            for assigned in [Assigned::Nowhere, Assigned::Elsewhere] {
                check(Evidence { assigned, others, any_offline: true, ..ALONE }, Verdict::Offline);
            }
        }
    }

    #[test]
    fn a_renamed_log_blocks_only_a_replica_that_cannot_be_copied() {
        for assigned in [Assigned::Nowhere, Assigned::Online(0), Assigned::Elsewhere] {
            let renamed = Evidence { assigned, is_renamed: true, ..ALONE };
            check(renamed, Verdict::Renamed);
            check(Evidence { others: Others::Undecided, ..renamed }, Verdict::Renamed);
            check(Evidence { others: Others::InSync, ..renamed }, Verdict::Copied(Loss::LogDir));
        }
    }

    /// A partition moved back to a broker that had its old log as `-stray`. After an outage, the election waited for ever for the
    /// report of that replica.
    #[test]
    fn a_new_replica_reports_a_loss_in_spite_of_the_log_of_an_earlier_assignment() {
        let added = Evidence { others: Others::Undecided, is_renamed: true, is_new: true, ..ALONE };
        check(added, Verdict::Waits(Loss::Log));
    }
}
