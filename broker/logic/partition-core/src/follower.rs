//! The follower of a partition: its Fetch requests, and how a response changes its log.
//!
//! A follower never truncates to its high watermark (KIP-101). Each fetch has the newest epoch of the follower's log.
//! If the logs diverge, the leader responds with the end of the largest epoch that both may know (KIP-279, 595). The
//! follower truncates and fetches again until the logs agree. Source: `AbstractFetcherThread.truncateOnFetchResponse`,
//! `fetchOffsetAndTruncate`.
//!
//! A leader forgets the epochs of deleted records. At its log start offset it therefore accepts every older epoch,
//! although the follower's earlier records may differ from those that the leader had. So the follower empties its log
//! at that offset, unless it has found a record in common with this leader's log. Kafka keeps such records and their
//! producer state: after the next election it would treat a new batch as the duplicate of a record that was never
//! committed.
//!
//! A replica that a reassignment adds may have a log from an earlier assignment, and a stale log may be older than the replica has
//! reported. The other replicas did not keep their tombstones and markers for such a log, so it is not continued across a gap: the
//! follower empties it and copies everything.
//!
//! Compaction leaves gaps in the offsets, and a consumer cannot tell them from lost records. A follower therefore appends after a gap
//! only if the leader says that its own log has that gap.

use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::leader_epochs::EpochEndOffset;
use milena_storage::{LogPosition, Replicated};

/// A follower's Fetch request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower's broker id.
    pub replica_id: i32,
    /// The follower's broker epoch. The leader rejects an earlier incarnation (KIP-903).
    pub broker_epoch: i64,
    /// The leader epoch that the follower knows. It must equal the leader's.
    pub leader_epoch: LeaderEpoch,
    /// The first offset to fetch. The follower has all records below it.
    pub fetch_offset: Offset,
    /// The newest epoch of its log, -1 if it has none.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start_offset: Offset,
    /// The follower has compacted its log below this offset.
    pub cleaned: Offset,
}

/// The leader's response to a [`FollowerFetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// The batches from the fetch offset on. The first one may begin before it.
    Records {
        /// The batches; `None` without one.
        batches: Option<FetchedBatches>,
        high_watermark: Offset,
        log_start_offset: Offset,
        /// The leader's log has no batch from the fetch offset up to this one.
        gap_end: Offset,
        /// Every replica has compacted its log below this offset.
        cleaned_everywhere: Offset,
    },
    /// The logs diverge at the end of this epoch, or before it.
    Diverging(EpochEndOffset),
    /// OFFSET_OUT_OF_RANGE, with the leader's offsets from a subsequent ListOffsets request.
    OutOfRange { log_start_offset: Offset, log_end_offset: Offset },
}

/// A summary of fetched batches, from which the follower decides whether to append them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedBatches {
    /// Offset of the first record.
    pub first_offset: Offset,
    /// The largest leader epoch.
    pub newest_epoch: LeaderEpoch,
    /// Compaction has removed records among them.
    pub has_gap: bool,
}

impl FetchedBatches {
    /// `None` without a whole batch.
    pub fn of(batches: &Replicated<'_>) -> Option<Self> {
        let first_offset = batches.first_offset()?;
        let newest_epoch = batches.newest_epoch()?;
        Some(Self { first_offset, newest_epoch, has_gap: batches.has_gap() })
    }
}

/// The change that a Fetch response makes to the follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Leave the log unchanged, and fetch again.
    None,
    /// Append the batches.
    Append,
    /// Move the start of the empty log to this offset, then append the batches. The leader's log starts inside the
    /// first batch.
    StartAtAndAppend(Offset),
    /// Truncate the log to this end.
    TruncateTo(Offset),
    /// Remove all records; the log starts and ends here.
    StartAt(Offset),
}

/// The state of a replica whose partition has another leader, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Follower {
    pub(crate) leader: i32,
    /// The high watermark in the leader's last response. It applies only up to the end of this log.
    pub(crate) leader_high_watermark: Offset,
    pub(crate) leader_log_start_offset: Offset,
    /// Whether this log and the leader's are known to have a record in common. They are then equal up to the end of
    /// this log.
    has_common_record: bool,
    /// Whether the log has been empty in this leader epoch, so that it has only this leader's batches.
    began_empty: bool,
    pub(crate) membership: Membership,
    /// Whether a fetch has passed the follower's throttle, and has no response yet.
    pub(crate) has_admitted_fetch: bool,
}

/// A follower's relation to the ISR of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    /// In sync or eligible: an election counts on its log.
    Electable,
    /// A reassignment is adding it, and it has not been in sync in this leader epoch.
    Added,
    Behind,
}

impl Follower {
    pub(crate) fn new(leader: i32) -> Follower {
        Follower {
            leader,
            leader_high_watermark: -1,
            leader_log_start_offset: -1,
            has_common_record: false,
            began_empty: false,
            membership: Membership::Behind,
            has_admitted_fetch: false,
        }
    }

    /// Decides how a response changes `log`. The leader has read the response for the end of `log` in `leader_epoch`.
    /// `is_stale` says that the log may be older than the replica has reported.
    pub(crate) fn on_response(
        &mut self,
        leader_epoch: LeaderEpoch,
        log: &LogPosition,
        (outcome, is_stale): (&FetchOutcome, bool),
        epoch_end: impl FnOnce(LeaderEpoch) -> Option<EpochEndOffset>,
    ) -> FollowerAction {
        let log_end_offset = log.log_end_offset;
        let is_empty = log.log_start_offset == log_end_offset;
        self.began_empty |= is_empty;
        self.has_admitted_fetch = false;
        let is_unconfirmed =
            self.membership == Membership::Added || (is_stale && self.membership == Membership::Behind);
        let may_have_earlier_log = is_unconfirmed && !self.began_empty;

        match *outcome {
            // The leader lost its leadership, truncated and appended while it sent the response. These are the wrong
            // records (KAFKA-18723).
            FetchOutcome::Records { batches: Some(batches), gap_end, .. }
                if batches.newest_epoch > leader_epoch || batches.first_offset > log_end_offset.max(gap_end) =>
            {
                FollowerAction::None
            }
            FetchOutcome::Records { log_start_offset, .. }
                if log_start_offset >= log_end_offset && !is_empty && !self.has_common_record =>
            {
                FollowerAction::StartAt(log_start_offset)
            }
            FetchOutcome::Records { batches: Some(batches), log_start_offset, .. }
                if may_have_earlier_log && (batches.has_gap || batches.first_offset != log_end_offset) =>
            {
                FollowerAction::StartAt(log_start_offset)
            }
            FetchOutcome::Records { batches, high_watermark, log_start_offset, .. } => {
                self.has_common_record |= log_start_offset < log_end_offset || batches.is_some();
                self.leader_high_watermark = high_watermark;
                self.leader_log_start_offset = log_start_offset;
                match batches.map(|batches| batches.first_offset) {
                    Some(first_offset) if first_offset >= log_end_offset => FollowerAction::Append,
                    Some(first_offset) if is_empty => FollowerAction::StartAtAndAppend(first_offset),
                    // There is no batch, or it overlaps the log although the logs agree. The follower did not request
                    // that batch.
                    _ => FollowerAction::None,
                }
            }
            FetchOutcome::Diverging(leaders) => {
                FollowerAction::TruncateTo(truncation_offset(leaders, epoch_end(leaders.leader_epoch), log_end_offset))
            }
            FetchOutcome::OutOfRange { log_start_offset, log_end_offset: leaders_end } => {
                if leaders_end < log_end_offset {
                    FollowerAction::TruncateTo(leaders_end)
                } else if log_start_offset > log_end_offset {
                    FollowerAction::StartAt(log_start_offset)
                } else {
                    FollowerAction::None
                }
            }
        }
    }
}

/// The offset to truncate to. `leaders` is the leader's epoch and its end. `own` is the same for the largest epoch of
/// this log that is not above the leader's. If the epochs differ, the next fetch continues the search.
fn truncation_offset(leaders: EpochEndOffset, own: Option<EpochEndOffset>, log_end_offset: Offset) -> Offset {
    match own {
        Some(own) if own.leader_epoch == leaders.leader_epoch => {
            own.end_offset.min(leaders.end_offset).min(log_end_offset)
        }
        Some(own) => own.end_offset.min(log_end_offset),
        None => leaders.end_offset.min(log_end_offset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(leader_epoch: LeaderEpoch, end_offset: Offset) -> EpochEndOffset {
        EpochEndOffset { leader_epoch, end_offset }
    }

    const LOG: LogPosition =
        LogPosition { log_start_offset: 0, log_end_offset: 30, last_epoch: 4, flushed: 0, cleaned: 0 };

    fn action_for(outcome: FetchOutcome, own: Option<EpochEndOffset>) -> FollowerAction {
        Follower::new(1).on_response(5, &LOG, (&outcome, false), |_| own)
    }

    fn batches(first_offset: Offset) -> FetchedBatches {
        FetchedBatches { first_offset, newest_epoch: 4, has_gap: false }
    }

    /// The response of a leader whose log has nothing before these batches.
    fn records(batches: Option<FetchedBatches>, log_start_offset: Offset) -> FetchOutcome {
        let gap_end = batches.map_or(0, |batches| batches.first_offset);
        FetchOutcome::Records { batches, high_watermark: 50, log_start_offset, gap_end, cleaned_everywhere: 0 }
    }

    #[test]
    fn truncates_to_the_earlier_end_of_a_common_epoch() {
        assert_eq!(action_for(FetchOutcome::Diverging(end(4, 25)), Some(end(4, 30))), FollowerAction::TruncateTo(25));
        assert_eq!(action_for(FetchOutcome::Diverging(end(3, 25)), Some(end(3, 20))), FollowerAction::TruncateTo(20));
    }

    /// The leader's epoch 3 is unknown here. All after epoch 2 differs, however long the leader's epoch 3 is (KIP-279).
    #[test]
    fn truncates_to_the_end_of_its_own_older_epoch_and_asks_again() {
        assert_eq!(action_for(FetchOutcome::Diverging(end(3, 28)), Some(end(2, 10))), FollowerAction::TruncateTo(10));
        assert_eq!(action_for(FetchOutcome::Diverging(end(3, 8)), Some(end(2, 10))), FollowerAction::TruncateTo(10));
    }

    /// As in Kafka, the leader's end of that epoch decides then.
    #[test]
    fn truncates_to_the_leaders_end_if_it_has_no_epoch_that_old() {
        assert_eq!(action_for(FetchOutcome::Diverging(end(3, 28)), None), FollowerAction::TruncateTo(28));
        assert_eq!(action_for(FetchOutcome::Diverging(end(3, 40)), None), FollowerAction::TruncateTo(30));
    }

    #[test]
    fn records_of_an_epoch_above_its_own_are_refused() {
        let of_epoch = |newest_epoch| records(Some(FetchedBatches { newest_epoch, ..batches(30) }), 0);
        assert_eq!(action_for(of_epoch(6), None), FollowerAction::None);
        assert_eq!(action_for(of_epoch(5), None), FollowerAction::Append);
        assert_eq!(action_for(records(None, 0), None), FollowerAction::None);
    }

    #[test]
    fn appends_after_a_gap_only_if_the_leader_has_nothing_there() {
        let action = |first_offset, gap_end| {
            let batches = Some(batches(first_offset));
            let outcome = FetchOutcome::Records {
                batches,
                high_watermark: 50,
                log_start_offset: 0,
                gap_end,
                cleaned_everywhere: 0,
            };
            action_for(outcome, None)
        };
        assert_eq!([action(30, 0), action(40, 40)], [FollowerAction::Append; 2]);
        assert_eq!([action(31, 0), action(40, 39)], [FollowerAction::None; 2]);
    }

    #[test]
    fn an_empty_log_begins_with_the_batch_in_which_the_leaders_log_starts() {
        let (outcome, empty) = (records(Some(batches(28)), 30), LogPosition { log_start_offset: 30, ..LOG });
        let action = Follower::new(1).on_response(5, &empty, (&outcome, false), |_| None);
        assert_eq!(action, FollowerAction::StartAtAndAppend(28));
        assert_eq!(
            action_for(records(Some(batches(28)), 0), None),
            FollowerAction::None,
            "a log with records keeps them"
        );
    }

    /// The leader had deleted its records up to 30, and knew no more that epoch 4 had ended at 29 there. The follower kept
    /// its own record at 29, and later, as the leader, answered a new batch of the same producer as a duplicate of it.
    #[test]
    fn keeps_no_record_below_the_leaders_log_start_that_may_be_another() {
        assert_eq!(action_for(records(None, 30), None), FollowerAction::StartAt(30));
        assert_eq!(action_for(records(None, 29), None), FollowerAction::None);
        let mut follower = Follower::new(1);
        for log_start_offset in [29, 30] {
            let action = follower.on_response(5, &LOG, (&records(None, log_start_offset), false), |_| None);
            assert_eq!(action, FollowerAction::None, "the logs had a record in common, deleted by now");
        }
    }

    #[test]
    fn an_empty_log_at_the_leaders_start_has_no_record_in_common_with_it() {
        let (mut follower, empty) = (Follower::new(1), LogPosition { log_start_offset: 30, ..LOG });
        assert_eq!(follower.on_response(5, &empty, (&records(None, 30), false), |_| None), FollowerAction::None);
        assert!(!follower.has_common_record);
    }

    #[test]
    fn a_log_of_an_earlier_assignment_is_not_continued_across_a_gap() {
        let mut follower = Follower { membership: Membership::Added, ..Follower::new(1) };
        let mut action = |log: &LogPosition, first_offset, has_gap| {
            let batches = FetchedBatches { has_gap, ..batches(first_offset) };
            follower.on_response(5, log, (&records(Some(batches), 2), false), |_| None)
        };
        assert_eq!(action(&LOG, 30, false), FollowerAction::Append);
        assert_eq!(action(&LOG, 30, true), FollowerAction::StartAt(2));
        assert_eq!(action(&LOG, 31, false), FollowerAction::StartAt(2));

        let emptied = LogPosition { log_start_offset: 2, log_end_offset: 2, ..LOG };
        assert_eq!(action(&emptied, 5, true), FollowerAction::Append);
        assert_eq!(action(&LOG, 31, true), FollowerAction::Append);
    }

    #[test]
    fn out_of_range_moves_it_into_the_leaders_log() {
        let bounds = |log_start_offset, log_end_offset| FetchOutcome::OutOfRange { log_start_offset, log_end_offset };
        assert_eq!(action_for(bounds(0, 20), None), FollowerAction::TruncateTo(20));
        assert_eq!(action_for(bounds(40, 50), None), FollowerAction::StartAt(40));
        assert_eq!(action_for(bounds(10, 50), None), FollowerAction::None);
        assert_eq!(action_for(bounds(30, 30), None), FollowerAction::None);
    }
}
