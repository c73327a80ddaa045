//! The state of a partition that is visible without the append lock: one small value, published after each change.
//!
//! A waiting request holds an [`AckWait`] and checks each published value. The wait ends at the latest with the
//! leadership.

use milena_protocol::{LeaderEpoch, Offset};

/// Why a partition rejects a request. Each variant maps to one of Kafka's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// NOT_LEADER_OR_FOLLOWER.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// UNKNOWN_TOPIC_OR_PARTITION.
    #[error("the partition's topic is deleted")]
    Deleted,
    /// KAFKA_STORAGE_ERROR.
    #[error("the partition is offline")]
    Offline,
    /// FENCED_LEADER_EPOCH: the caller knows an older leader epoch.
    #[error("the caller's leader epoch is fenced")]
    FencedLeaderEpoch,
    /// UNKNOWN_LEADER_EPOCH: the caller knows a newer leader epoch.
    #[error("the caller's leader epoch is not known to this broker yet")]
    UnknownLeaderEpoch,
    /// NOT_ENOUGH_REPLICAS.
    #[error("fewer in-sync replicas than min.insync.replicas")]
    NotEnoughReplicas,
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    #[error("the record is appended, but fewer replicas than min.insync.replicas are in sync")]
    NotEnoughReplicasAfterAppend,
    /// NOT_ENOUGH_REPLICAS, which producers retry: an earlier batch may still arrive.
    #[error("the batch is out of order: an earlier batch of the producer is expected first")]
    EarlierBatchExpected,
    /// NOT_ENOUGH_REPLICAS, which producers and coordinators retry.
    #[error("the marker of the producer's open transaction may be lost")]
    UndecidedTransaction,
    /// OFFSET_OUT_OF_RANGE.
    #[error("the offset is out of range")]
    OffsetOutOfRange,
    /// OFFSET_NOT_AVAILABLE.
    #[error("the high watermark has not reached the start of this leader epoch yet")]
    OffsetNotAvailable,
    /// INVALID_RECORD: a search by timestamp has met a record above `max.decompressed.message.bytes`.
    #[error("a record exceeds max.decompressed.message.bytes")]
    RecordTooLarge,
    /// POLICY_VIOLATION: only the mirror writes to the partition.
    #[error("the topic is mirrored from another cluster, and is read-only until its mirror is stopped")]
    Mirrored,
    /// NOT_ENOUGH_REPLICAS, which producers retry: the partition will accept their records soon.
    #[error("the topic's mirror is being stopped")]
    MirrorStopping,
    /// POLICY_VIOLATION, for a mirror: the state of the topic does not allow this step, or the copy has ended.
    #[error("the partition is not currently being mirrored from the source cluster")]
    NotCopying,
    /// OFFSET_NOT_AVAILABLE, which consumers retry: the log may still lack records.
    #[error("the topic is being restored from a backup")]
    Restoring,
}

/// This broker's role for the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// This broker leads.
    Led,
    /// Another broker leads. `leader` is -1 if there is no leader.
    Followed {
        /// Its id.
        leader: i32,
    },
    /// The log dir has failed, or the log is corrupt.
    Failed,
    /// This broker is shutting down.
    Stopped,
    /// The topic is deleted.
    Deleted,
}

/// The published copy of a partition's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    pub standing: Standing,
    /// The newest leader epoch that this broker knows. A follower has one too (KIP-320).
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch since which this broker has led without interruption. The end of a reassignment begins a new
    /// epoch, but may keep the leader.
    pub leads_since: LeaderEpoch,
    /// The log end at which this broker's leadership began.
    pub epoch_start_offset: Offset,
    /// First offset that is not known to be on every in-sync replica.
    pub high_watermark: Offset,
    /// The log is on stable storage below this offset.
    pub flushed: Offset,
    /// Every replica has compacted its log below this offset, so tombstones and markers there may be removed.
    pub cleaned_everywhere: Offset,
    /// Whether at least `min.insync.replicas` replicas are in sync.
    pub has_enough_in_sync: bool,
}

impl Published {
    /// Whether this broker has led without interruption since `leader_epoch`. If so, its log still has the records that
    /// it appended in that epoch.
    pub fn has_led_since(&self, leader_epoch: LeaderEpoch) -> bool {
        self.standing == Standing::Led && (self.leads_since..=self.leader_epoch).contains(&leader_epoch)
    }

    /// Whether the partition is stopped or deleted, so that its log may be closed.
    pub fn is_given_up(&self) -> bool {
        matches!(self.standing, Standing::Stopped | Standing::Deleted)
    }

    /// The broker that leads, if it is another one and known.
    pub fn followed_leader(&self) -> Option<i32> {
        match self.standing {
            Standing::Followed { leader } if leader >= 0 => Some(leader),
            _ => None,
        }
    }

    /// The id of the leader; `local` is this broker's id. `None` if there is no leader, or if this replica no longer
    /// knows it.
    pub fn leader(&self, local: i32) -> Option<i32> {
        if self.standing == Standing::Led { Some(local) } else { self.followed_leader() }
    }

    /// Compares a request's leader epoch with the current one; -1 skips the check. Kafka checks this before the
    /// leadership (`Partition.checkCurrentLeaderEpoch`).
    ///
    /// # Errors
    /// `Deleted`, `Offline`, `FencedLeaderEpoch`, `UnknownLeaderEpoch`.
    pub fn check_epoch(&self, current_leader_epoch: LeaderEpoch) -> Result<(), AccessError> {
        match self.standing {
            Standing::Deleted => Err(AccessError::Deleted),
            Standing::Failed => Err(AccessError::Offline),
            _ if current_leader_epoch < 0 => Ok(()),
            _ if current_leader_epoch < self.leader_epoch => Err(AccessError::FencedLeaderEpoch),
            _ if current_leader_epoch > self.leader_epoch => Err(AccessError::UnknownLeaderEpoch),
            Standing::Led | Standing::Followed { .. } | Standing::Stopped => Ok(()),
        }
    }

    /// The epoch in which this broker leads.
    ///
    /// # Errors
    /// As [`Published::check_epoch`], then `NotLeader`.
    pub fn check_leader(&self, current_leader_epoch: LeaderEpoch) -> Result<LeaderEpoch, AccessError> {
        self.check_epoch(current_leader_epoch)?;
        if self.standing == Standing::Led { Ok(self.leader_epoch) } else { Err(AccessError::NotLeader) }
    }

    /// Whether consumers may read here: followers serve them, too (KIP-392).
    ///
    /// # Errors
    /// As [`Published::check_leader`], but for followers.
    pub fn check_replica(&self, current_leader_epoch: LeaderEpoch) -> Result<(), AccessError> {
        self.check_epoch(current_leader_epoch)?;
        if self.standing == Standing::Stopped { Err(AccessError::NotLeader) } else { Ok(()) }
    }

    /// The high watermark, once it cannot be lower than that of an earlier leader.
    ///
    /// # Errors
    /// `OffsetNotAvailable` until it has reached the start of this leader epoch.
    pub fn latest_offset(&self) -> Result<Offset, AccessError> {
        if self.high_watermark < self.epoch_start_offset {
            return Err(AccessError::OffsetNotAvailable);
        }
        Ok(self.high_watermark)
    }
}

/// An appended record whose acknowledgement waits for replicas, for the disk, or for both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckWait {
    /// The leader epoch in which it was appended.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark it waits for (`acks=all`).
    pub high_watermark: Option<Offset>,
    /// The flushed end it waits for (`flush.messages`).
    pub flushed: Option<Offset>,
    /// Whether it fails when fewer replicas than `min.insync.replicas` are in sync at the end.
    pub needs_in_sync: bool,
}

impl AckWait {
    /// Waits until the log is committed below `end`. Coordinators do so before they respond.
    pub fn until_committed(leader_epoch: LeaderEpoch, end: Offset) -> AckWait {
        AckWait { leader_epoch, high_watermark: Some(end), flushed: None, needs_in_sync: false }
    }

    /// The outcome as of `now`; `None` while the wait continues. A change of the leader ends every wait with an error,
    /// whatever the high watermark is: another record may have replaced this one.
    pub fn outcome(&self, now: &Published) -> Option<Result<(), AccessError>> {
        match now.standing {
            Standing::Failed => return Some(Err(AccessError::Offline)),
            Standing::Deleted => return Some(Err(AccessError::Deleted)),
            Standing::Led if now.has_led_since(self.leader_epoch) => {}
            Standing::Led | Standing::Followed { .. } | Standing::Stopped => return Some(Err(AccessError::NotLeader)),
        }

        let is_reached = self.high_watermark.is_none_or(|offset| now.high_watermark >= offset)
            && self.flushed.is_none_or(|offset| now.flushed >= offset);
        if !is_reached {
            return None;
        }
        let lacks_replicas = self.needs_in_sync && !now.has_enough_in_sync;
        Some(if lacks_replicas { Err(AccessError::NotEnoughReplicasAfterAppend) } else { Ok(()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(leader_epoch: LeaderEpoch, high_watermark: Offset) -> Published {
        Published {
            standing: Standing::Led,
            leader_epoch,
            leads_since: leader_epoch,
            epoch_start_offset: 10,
            high_watermark,
            flushed: 0,
            cleaned_everywhere: 0,
            has_enough_in_sync: true,
        }
    }

    #[test]
    fn a_wait_ends_with_the_leadership_even_if_the_high_watermark_has_passed() {
        let wait = AckWait::until_committed(3, 20);
        assert_eq!(wait.outcome(&led(3, 19)), None);
        assert_eq!(wait.outcome(&led(3, 20)), Some(Ok(())));
        assert_eq!(wait.outcome(&led(4, 30)), Some(Err(AccessError::NotLeader)));
        assert_eq!(wait.outcome(&Published { leads_since: 2, ..led(4, 30) }), Some(Ok(())), "it has led all the time");
        assert_eq!(wait.outcome(&Published { leads_since: 4, ..led(5, 30) }), Some(Err(AccessError::NotLeader)));
        let followed = Published { standing: Standing::Followed { leader: 2 }, ..led(4, 30) };
        assert_eq!(wait.outcome(&followed), Some(Err(AccessError::NotLeader)));
        let failed = Published { standing: Standing::Failed, ..led(3, 30) };
        assert_eq!(wait.outcome(&failed), Some(Err(AccessError::Offline)));
    }

    #[test]
    fn a_committed_record_with_too_few_replicas_left_is_reported_as_such() {
        let now = Published { has_enough_in_sync: false, ..led(3, 20) };
        let refused = Some(Err(AccessError::NotEnoughReplicasAfterAppend));
        let appended = AckWait { needs_in_sync: true, ..AckWait::until_committed(3, 20) };
        assert_eq!(appended.outcome(&now), refused);
        assert_eq!(AckWait::until_committed(3, 20).outcome(&now), Some(Ok(())), "what is committed may be read");
    }

    #[test]
    fn epochs_are_compared_before_leadership() {
        let follower = Published { standing: Standing::Followed { leader: 2 }, ..led(5, 20) };
        assert_eq!(follower.check_leader(4), Err(AccessError::FencedLeaderEpoch));
        assert_eq!(follower.check_leader(6), Err(AccessError::UnknownLeaderEpoch));
        assert_eq!(follower.check_leader(5), Err(AccessError::NotLeader));
        assert_eq!(follower.check_leader(-1), Err(AccessError::NotLeader));
        assert_eq!(follower.check_replica(4), Err(AccessError::FencedLeaderEpoch));
        assert_eq!(follower.check_replica(5), Ok(()));
        assert_eq!(led(5, 20).check_leader(-1), Ok(5));
    }

    #[test]
    fn a_new_leader_does_not_show_an_older_end() {
        assert_eq!(led(5, 9).latest_offset(), Err(AccessError::OffsetNotAvailable));
        assert_eq!(led(5, 10).latest_offset(), Ok(10));
    }
}
