//! Whether a follower's compacted log has *diverged*: it cannot become equal to its leader's log by a truncation and by fetching.
//!
//! A truncation removes the newest value of a key, and the cleaner may have removed the older values. A declared loss
//! may remove a tombstone that the follower has not copied yet. In both cases the log is rebuilt. A log that is a
//! prefix of its leader's log only needs to fetch.
//!
//! A log has diverged in these cases:
//!
//! * The leader demands a truncation of committed records.
//! * The leader demands any truncation, and was elected uncleanly or without waiting for this replica. The controller
//!   remembers such an election until the replica is in sync.
//! * While the replica was out of sync, missing or corrupt records were declared lost, and the partition continued
//!   without them. An operator can declare records lost, and so does an automatic repair if no replica has the records.
//! * The replica continued without such records, and a replica that was out of sync, and so may still have them, is
//!   elected.
//!
//! With each new leader, a diverged follower tries to fetch again.
//!
//! The replica stays out of sync until the rebuild is done. If the leader's own log is corrupt or lacks records, a
//! replica keeps fetching instead of waiting for a rebuild. It rejoins the ISR, and can repair the leader's log. Only a
//! replica that would have to truncate committed records still waits. An ordinary failover causes no rebuild, unless
//! the new leader's log lacks leader epochs.

use std::ops::Range;

use milena_metadata::PartitionRegistration;
use milena_protocol::{LeaderEpoch, Offset};

/// A replica's own log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalLog {
    /// The broker id.
    pub id: i32,
    /// Whether the log is compacted, or was at some time.
    pub is_compacted: bool,
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// The records below this offset are known to be committed.
    pub committed_end: Offset,
    /// The newest leader epoch of the log.
    pub last_epoch: LeaderEpoch,
}

/// The effect of new metadata on a log's divergence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// The log has diverged, whatever the leader's log contains.
    Diverged,
    /// The leader epoch has changed, or the leader has become complete or incomplete. An earlier divergence ends, and
    /// the next fetch decides again.
    Undecided,
    /// Nothing has changed.
    Unchanged,
}

/// A replica's state for detecting divergence. It is lost at a restart, which costs at most one more rebuild.
#[derive(Debug, Default)]
pub struct DivergenceCheck {
    /// The leader epoch at the previous check, and whether that leader was marked as missing records.
    leader: Option<(LeaderEpoch, bool)>,
    /// The partition's [`last_loss`] when the log was last copied from its start.
    known_loss: Option<(Range<Offset>, LeaderEpoch)>,
}

impl DivergenceCheck {
    /// Call it with each change of the partition's metadata.
    pub fn on_metadata(&mut self, log: &LocalLog, partition: &PartitionRegistration) -> Judgement {
        if log.offsets.end == 0 {
            self.on_copied(partition);
        }
        let leader = (partition.leader_epoch, has_incomplete_leader(partition));
        let is_new_leader = self.leader.replace(leader) != Some(leader);

        if let Some(loss) = last_loss(partition)
            && self.known_loss.as_ref() != Some(&loss)
            && log.has_missed(loss.1, partition)
        {
            return Judgement::Diverged;
        }
        if is_new_leader { Judgement::Undecided } else { Judgement::Unchanged }
    }

    /// The log was replaced by a copy of another replica's log.
    pub fn on_copied(&mut self, partition: &PartitionRegistration) {
        self.known_loss = last_loss(partition);
    }
}

impl LocalLog {
    /// Whether the log has diverged, if its leader demands a truncation to `offset`. No ordinary failover causes that.
    pub fn diverges_at(&self, offset: Offset, partition: &PartitionRegistration) -> bool {
        if !self.is_compacted || self.offsets.is_empty() {
            return false;
        }
        if offset < self.committed_end {
            return true;
        }

        // After a crash, the log may have committed records above its checkpointed high watermark.
        offset < self.offsets.end && self.has_missed(partition.partial_election_epoch, partition)
    }

    /// Whether this log is compacted, was passed over by the election or loss of `leader_epoch`, and can be rebuilt
    /// from the leader.
    fn has_missed(&self, leader_epoch: LeaderEpoch, partition: &PartitionRegistration) -> bool {
        // An incomplete leader cannot be the source of a rebuild, and may need this replica's records for its own repair.
        if has_incomplete_leader(partition) {
            return false;
        }
        self.is_compacted && self.last_epoch < leader_epoch && partition.integrity.passed_over.contains(&self.id)
    }
}

/// The lost offsets, and the leader epoch in which a log must have records in order to agree with that loss.
fn last_loss(partition: &PartitionRegistration) -> Option<(Range<Offset>, LeaderEpoch)> {
    let integrity = &partition.integrity;
    if integrity.lost.is_empty() {
        return None;
    }
    Some((integrity.lost.clone(), integrity.loss_epoch.unwrap_or(partition.partial_election_epoch)))
}

fn has_incomplete_leader(partition: &PartitionRegistration) -> bool {
    partition.integrity.incomplete.contains(&partition.leader)
}

#[cfg(test)]
mod tests {
    use milena_metadata::integrity::PartitionIntegrity;

    use super::*;

    const LOG: LocalLog = LocalLog { id: 2, is_compacted: true, offsets: 0..20, committed_end: 10, last_epoch: 3 };

    /// Broker 1 leads since an unclean election in epoch 5, which has passed over broker 2.
    fn after_election() -> PartitionRegistration {
        PartitionRegistration {
            replicas: vec![1, 2],
            directories: Vec::new(),
            isr: vec![1],
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partial_election_epoch: 5,
            integrity: PartitionIntegrity { passed_over: vec![2], ..PartitionIntegrity::default() },
            leader: 1,
            leader_recovery_state: 0,
            leader_epoch: 5,
            partition_epoch: 9,
        }
    }

    fn after_loss(loss_epoch: Option<LeaderEpoch>) -> PartitionRegistration {
        let mut partition = after_election();
        partition.integrity.lost = 30..40;
        partition.integrity.loss_epoch = loss_epoch;
        partition
    }

    /// Every replica that an election had passed over was rebuilt. On a disk that was more than half full, writes never resumed.
    #[test]
    fn a_log_that_an_election_has_passed_over_diverges_only_if_it_must_truncate_records() {
        let partition = after_election();
        assert_eq!(DivergenceCheck::default().on_metadata(&LOG, &partition), Judgement::Undecided);
        assert_eq!([9, 19, 20].map(|offset| LOG.diverges_at(offset, &partition)), [true, true, false]);

        let plain = LocalLog { is_compacted: false, ..LOG };
        let empty = LocalLog { offsets: 20..20, ..LOG };
        assert!(!plain.diverges_at(9, &partition) && !empty.diverges_at(9, &partition));
    }

    #[test]
    fn other_logs_diverge_only_below_their_committed_end() {
        let mut compared = after_election();
        compared.integrity.passed_over.clear();
        let mut incomplete = after_election();
        incomplete.integrity.incomplete.push(1);
        let later = LocalLog { last_epoch: 5, ..LOG };

        for (log, partition) in [(LOG, compared), (LOG, incomplete), (later, after_election())] {
            assert_eq!([9, 10].map(|offset| log.diverges_at(offset, &partition)), [true, false], "{partition:?}");
        }
    }

    #[test]
    fn a_log_diverges_if_records_were_declared_lost_after_its_last_record() {
        let judge = |log: &LocalLog, loss_epoch| DivergenceCheck::default().on_metadata(log, &after_loss(loss_epoch));
        assert_eq!(judge(&LOG, Some(4)), Judgement::Diverged);
        assert_eq!(judge(&LOG, None), Judgement::Diverged);
        assert_eq!(judge(&LOG, Some(3)), Judgement::Undecided);
        assert_eq!(judge(&LocalLog { is_compacted: false, ..LOG }, Some(4)), Judgement::Undecided);
    }

    #[test]
    fn one_loss_causes_one_copy() {
        let mut partition = after_loss(Some(4));
        let mut rebuilt = DivergenceCheck::default();
        rebuilt.on_copied(&partition);
        let mut began_empty = DivergenceCheck::default();
        began_empty.on_metadata(&LocalLog { offsets: 0..0, ..LOG }, &partition);

        assert_eq!(rebuilt.on_metadata(&LOG, &partition), Judgement::Undecided);
        assert_eq!(began_empty.on_metadata(&LOG, &partition), Judgement::Unchanged);
        partition.integrity.loss_epoch = Some(5);
        assert_eq!(began_empty.on_metadata(&LOG, &partition), Judgement::Diverged);

        let mut partition = after_loss(Some(4));
        partition.integrity.lost.end += 1;
        assert_eq!(rebuilt.on_metadata(&LOG, &partition), Judgement::Diverged);
    }

    #[test]
    fn a_divergence_ends_once_with_each_leader_and_when_the_leader_becomes_incomplete() {
        let mut partition = after_election();
        let mut check = DivergenceCheck::default();
        let changes: [fn(&mut PartitionRegistration); 3] =
            [|_| {}, |it| it.leader_epoch += 1, |it| it.integrity.incomplete.push(1)];
        for change in changes {
            change(&mut partition);
            assert_eq!(check.on_metadata(&LOG, &partition), Judgement::Undecided);
            assert_eq!(check.on_metadata(&LOG, &partition), Judgement::Unchanged);
        }
    }
}
