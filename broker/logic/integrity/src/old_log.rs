//! Decides whether a broker may delete the log of a replica that a reassignment has removed.

use std::ops::Range;

use milena_metadata::PartitionRegistration;
use milena_metadata::integrity::{common, cover};
use milena_protocol::{LeaderEpoch, Offset};

use crate::peer::Peer;

/// The log of a replica that is no longer assigned to this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldLog {
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// Its records below this offset may have been acknowledged.
    pub committed_end: Offset,
    /// The replica that was added in its place; -1 if none was.
    pub successor: i32,
}

/// The next step for an old log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// Compare the log with the replica on the broker with this id. Delete the log if that replica has the same
    /// committed records.
    Compare(i32),
    /// Quarantine the log, because the partition has lost these offsets.
    HasLost(Range<Offset>),
    /// The replicas that are needed for the decision do not respond now.
    Wait,
}

/// Whether the log of a removed replica must be checked before it is deleted.
///
/// `added_in` is the leader epoch in which the log was created, if the replica was being added then and has never been
/// in sync. Such a log is a copy of the leaders' logs, so it has no unique records unless a leader has lost records
/// since.
pub fn needs_check(added_in: Option<LeaderEpoch>, partition: &PartitionRegistration) -> bool {
    !(partition.has_complete_leader() && added_in.is_some_and(|epoch| partition.partial_election_epoch <= epoch))
}

impl OldLog {
    /// `peers` are the in-sync replicas. After the comparison, the caller must also call [`OldLog::has_lost_records`].
    pub fn next_step(&self, partition: &PartitionRegistration, peers: &[Peer]) -> Check {
        let logs =
            || peers.iter().filter(|peer| peer.is_in_sync).filter_map(|peer| Some((peer.id, peer.log.as_ref()?)));

        let has_passed_over = partition.partial_election_epoch >= 0;
        let leader = logs().find(|(id, _)| *id == partition.leader && has_passed_over);
        if let Some((_, log)) = leader.filter(|(_, log)| log.offsets.end < self.committed_end) {
            return Check::HasLost(log.offsets.end..self.committed_end);
        }
        let whole = logs().filter(|(_, log)| log.deleted_end >= log.offsets.start).map(|(id, _)| id);
        whole.min_by_key(|id| (*id != self.successor, *id == partition.leader)).map_or(Check::Wait, Check::Compare)
    }

    /// The offsets of this log that are within the partition's lost range. The metadata of the `peers` may be newer.
    pub fn lost_offsets(&self, partition: &PartitionRegistration, peers: &[Peer]) -> Range<Offset> {
        let known = peers.iter().filter_map(|peer| peer.log.as_ref());
        let lost = known.fold(partition.integrity.lost.clone(), |lost, log| cover(&lost, &log.lost));
        common(&lost, &self.offsets)
    }

    /// Whether the log may have the last copy of a record in `lost`. A comparison has found that another replica has
    /// the same records at the offsets `equal`.
    ///
    /// The lost range covers all losses, so it also contains batches that have survived. Only the comparison can
    /// distinguish these from lost batches. The comparison begins at the higher log start offset, and assumes that all
    /// earlier records have expired.
    pub fn has_lost_records(
        lost: &Range<Offset>,
        equal: &Range<Offset>,
        has_batch: impl Fn(&Range<Offset>) -> bool,
    ) -> bool {
        let before = lost.start..lost.end.min(equal.start);
        let after = lost.start.max(equal.end)..lost.end;
        [before, after].iter().any(|offsets| !offsets.is_empty() && has_batch(offsets))
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::integrity::PartitionIntegrity;

    use super::*;
    use crate::peer::tests::{all, sound};

    const OLD: OldLog = OldLog { offsets: 10..50, committed_end: 50, successor: 3 };

    fn partition(
        leader: i32,
        partial_election_epoch: LeaderEpoch,
        integrity: PartitionIntegrity,
    ) -> PartitionRegistration {
        PartitionRegistration {
            replicas: vec![2, 3],
            directories: Vec::new(),
            isr: vec![2, 3],
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partial_election_epoch,
            integrity,
            leader,
            leader_recovery_state: 0,
            leader_epoch: 9,
            partition_epoch: 9,
        }
    }

    #[test]
    fn only_a_cancelled_copy_of_a_partition_without_a_loss_needs_no_check() {
        for (leader, incomplete) in [(2, vec![]), (2, vec![3]), (2, vec![2]), (-1, vec![])] {
            let is_complete = leader == 2 && incomplete != [2];
            for (added_in, election) in [None, Some(5)].into_iter().flat_map(|it| [-1, 5, 6].map(|epoch| (it, epoch))) {
                let integrity = PartitionIntegrity { incomplete: incomplete.clone(), ..PartitionIntegrity::default() };
                let is_spared = is_complete && added_in.is_some() && election != 6;
                assert_eq!(needs_check(added_in, &partition(leader, election, integrity)), !is_spared);
            }
        }
    }

    #[test]
    fn a_log_waits_for_a_whole_replica() {
        for peers in all(2).into_iter().flat_map(|second| all(3).into_iter().map(move |third| [second.clone(), third]))
        {
            let with_loss = |lost| partition(2, -1, PartitionIntegrity { lost, ..PartitionIntegrity::default() });
            assert_eq!(OLD.lost_offsets(&with_loss(0..15), &peers), 10..15);

            let is_whole =
                |it: &&Peer| it.is_in_sync && it.log.as_ref().is_some_and(|log| log.deleted_end == log.offsets.start);
            let expected = peers.iter().rfind(is_whole).map_or(Check::Wait, |peer| Check::Compare(peer.id));
            assert_eq!(OLD.next_step(&with_loss(0..10), &peers), expected, "{peers:?}");
        }
    }

    #[test]
    fn a_loss_counts_before_the_metadata_of_this_broker_has_it() {
        let mut peer = sound(2, false);
        peer.log.as_mut().unwrap().lost = 5..20;
        assert_eq!(OLD.lost_offsets(&partition(2, -1, PartitionIntegrity::default()), &[peer]), 10..20);
    }

    #[test]
    fn a_batch_in_the_lost_range_is_a_last_copy_unless_a_replica_has_shown_it() {
        let ranges = || (0..6).flat_map(|start| (0..6).map(move |end| start..end));
        for (lost, equal) in ranges().flat_map(|lost| ranges().map(move |equal| (lost.clone(), equal))) {
            for batch in 0..6 {
                let has_lost = OldLog::has_lost_records(&lost, &equal, |offsets| offsets.contains(&batch));
                assert_eq!(has_lost, lost.contains(&batch) && !equal.contains(&batch), "{lost:?} {equal:?} {batch}");
            }
        }
    }

    #[test]
    fn a_log_that_is_longer_than_that_of_an_unclean_leader_is_quarantined() {
        let longer = OldLog { offsets: 10..70, committed_end: 60, successor: -1 };
        let unclean = partition(2, 4, PartitionIntegrity::default());
        assert_eq!(longer.next_step(&unclean, &[sound(2, false)]), Check::HasLost(50..60));
    }
}
