//! Reassignments of replicas to other brokers (KIP-455).
//!
//! While a reassignment runs, a partition has its old and its new replicas. It ends with the change that brings the last
//! added replica into sync; from then on the removed ones are gone. Source: `PartitionReassignmentReplicas`,
//! `PartitionReassignmentRevert`.

use crate::image::PartitionRegistration;
use crate::record::PartitionChangeRecord;

/// The replicas of a partition, with those that a reassignment adds and removes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// All replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The replicas that are being added.
    pub adding: Vec<i32>,
    /// The replicas that are removed when the reassignment completes.
    pub removing: Vec<i32>,
}

pub(crate) fn without(all: &[i32], some: &[i32]) -> Vec<i32> {
    all.iter().copied().filter(|replica| !some.contains(replica)).collect()
}

impl Reassignment {
    /// Returns the current state. Without a reassignment, `adding` and `removing` are empty.
    pub fn of(partition: &PartitionRegistration) -> Reassignment {
        Reassignment {
            replicas: partition.replicas.clone(),
            adding: partition.adding_replicas.clone(),
            removing: partition.removing_replicas.clone(),
        }
    }

    /// Starts a reassignment to `wanted`. Replicas that a running one has added still count as added, so that a cancellation removes them.
    ///
    /// An added replica that is out of sync and no longer wanted must never become a full replica: its broker would
    /// trust a log from an earlier assignment. So it is removed at once. In a partition without a leader it may have
    /// the best log, and then it is listed in both `adding` and `removing`.
    pub fn to(partition: &PartitionRegistration, wanted: &[i32]) -> Reassignment {
        let before = without(&partition.replicas, &partition.adding_replicas);
        let (mut adding, mut removing) = (without(wanted, &before), without(&partition.replicas, wanted));
        let abandoned = without(&partition.adding_replicas, &[wanted, &partition.isr].concat());
        if partition.has_leader() && abandoned.iter().all(|id| !partition.elr.contains(id)) {
            removing = without(&removing, &abandoned);
        } else {
            adding.extend(abandoned);
        }
        adding.sort_unstable();
        removing.sort_unstable();
        let replicas = [wanted, removing.as_slice()].concat();
        Reassignment { replicas, adding, removing }
    }

    /// Whether no original replica is in sync, so that a cancellation may lose records.
    pub fn is_cancellation_unclean(partition: &PartitionRegistration) -> bool {
        partition.isr.iter().all(|replica| partition.adding_replicas.contains(replica))
    }

    /// Returns the original replicas and their ISR. After an unclean cancellation, the first replica counts as in sync.
    pub fn cancelled(partition: &PartitionRegistration) -> (Reassignment, Vec<i32>) {
        let replicas = without(&partition.replicas, &partition.adding_replicas);
        let mut isr = without(&partition.isr, &partition.adding_replicas);
        if isr.is_empty() {
            isr.extend(replicas.first());
        }
        (Reassignment { replicas, adding: Vec::new(), removing: Vec::new() }, isr)
    }

    /// Returns the number of replicas after the reassignment.
    pub fn final_count(&self) -> usize {
        without(&self.replicas, &self.removing).len()
    }

    /// Returns the replicas and the ISR after completion, or `None` if no reassignment runs or it cannot complete yet.
    pub(crate) fn completed(&self, isr: &[i32]) -> Option<(Vec<i32>, Vec<i32>)> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let (replicas, isr) = (without(&self.replicas, &self.removing), without(isr, &self.removing));
        let all_in_sync = |some: &[i32]| some.iter().all(|replica| isr.contains(replica));
        // If the replication factor falls, all remaining replicas must be in sync. Otherwise the ISR could shrink too far.
        let adding = without(&self.adding, &self.removing);
        let is_complete = !isr.is_empty()
            && !replicas.is_empty()
            && all_in_sync(&adding)
            && (adding.len() >= self.removing.len() || all_in_sync(&replicas));
        is_complete.then_some((replicas, isr))
    }

    /// Writes the lists that have changed into the record.
    pub(crate) fn set_changes(&self, partition: &PartitionRegistration, record: &mut PartitionChangeRecord) {
        let changed = |now: &Vec<i32>, before: &Vec<i32>| (now != before).then(|| now.clone());
        record.replicas = changed(&self.replicas, &partition.replicas);
        record.adding_replicas = changed(&self.adding, &partition.adding_replicas);
        record.removing_replicas = changed(&self.removing, &partition.removing_replicas);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reassignment(replicas: &[i32], adding: &[i32], removing: &[i32]) -> Reassignment {
        Reassignment { replicas: replicas.to_vec(), adding: adding.to_vec(), removing: removing.to_vec() }
    }

    #[test]
    fn ends_when_all_that_were_added_are_in_sync() {
        let moving = reassignment(&[3, 4, 1, 2], &[3, 4], &[1, 2]);
        assert_eq!(moving.completed(&[1, 2, 3]), None);
        assert_eq!(moving.completed(&[1, 2, 3, 4]), Some((vec![3, 4], vec![3, 4])));
        assert_eq!(reassignment(&[1, 2], &[], &[]).completed(&[1, 2]), None, "nothing moves");
    }

    /// From 0 to 4 to 2 to 5, with 0, 1 and 5 in sync: at the end only 5 would be.
    #[test]
    fn with_fewer_replicas_all_that_stay_must_be_in_sync() {
        let shrinking = reassignment(&[2, 3, 4, 5, 0, 1], &[5], &[0, 1]);
        assert_eq!(shrinking.completed(&[0, 1, 5]), None);
        assert_eq!(shrinking.completed(&[0, 1, 2, 3, 4, 5]), Some((vec![2, 3, 4, 5], vec![2, 3, 4, 5])));
    }
}
