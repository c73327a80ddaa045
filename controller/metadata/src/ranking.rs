//! Ranks the logs of a partition without a leader. The controller's election and the plan of
//! `milena recover-partitions` both use [`rank_logs`].
//!
//! The committed records are a prefix of one history. Two kinds of evidence show which logs have them:
//!
//! * A *trusted* log had all committed records when the partition lost its leader. A power cut may have removed its
//!   end. But if one trusted log has kept all committed records, so has each *reference*: a trusted log that no other
//!   trusted log continues.
//! * The records below a high watermark were committed. That counts until an unclean election or a declared loss gives
//!   them up. If the metadata has no record of that, it still counts.
//!
//! The leader epoch decides only where this evidence does not. A log with a later epoch may lack committed records,
//! because a leader also commits the records of earlier epochs.
//!
//! A log is not trusted if its replica has reported a loss, or its disk was restored from an older copy. The controller
//! detects a restore when another log diverges and has a later epoch. That log must diverge below its own high
//! watermark, or from the last leader although it has records of that leader's epoch. A log that is merely shorter does
//! not count as restored. After a controller restore, no log is trusted.

use milena_protocol::{LeaderEpoch, Offset};

use crate::log_report::{LogTail, Loss};

/// A replica's log, and what the metadata knows about that replica.
#[derive(Debug, Clone)]
pub struct ReplicaTail {
    /// The end of its log.
    pub tail: LogTail,
    /// Set if the replica has lost records and was not in sync since.
    pub loss: Option<Loss>,
    /// See [`PartitionRegistration::had_all_committed`](crate::PartitionRegistration::had_all_committed).
    pub had_all_committed: bool,
    /// The partition's last leader epoch with a leader, if this replica was that leader.
    pub led_in: Option<LeaderEpoch>,
    /// See [`PartitionRegistration::given_up_in`](crate::PartitionRegistration::given_up_in).
    pub given_up_in: Option<LeaderEpoch>,
}

/// The result of [`rank_logs`] for one log.
#[derive(Debug, Clone, Copy)]
pub struct RankedLog {
    /// Its place among the logs.
    pub rank: Rank,
    /// Whether it had all committed records, and no report contradicts that. It may have lost its end since.
    pub is_trusted: bool,
    /// Whether the partition has continued without this log, after an unclean election or a declared loss. Its high
    /// watermark then proves nothing.
    pub is_given_up: bool,
}

/// Orders logs, the best last. The fields are compared in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// The first offset that it lacks of the most similar reference; `Offset::MAX` if it lacks none.
    lacks_trusted_from: Offset,
    /// The first offset that it lacks below any high watermark; `Offset::MAX` if it lacks none.
    lacks_committed_from: Offset,
    last_epoch: Option<LeaderEpoch>,
    end_offset: Offset,
    has_no_loss: bool,
}

impl Rank {
    /// Whether the log has all records that a high watermark shows to be committed.
    pub fn has_known_committed(self) -> bool {
        self.lacks_committed_from == Offset::MAX
    }

    /// Whether the log also contains a reference, so that its election loses no committed record of a ranked log.
    ///
    /// If the highest rank is not lossless, the logs *conflict*: each has committed records that another one lacks.
    pub fn is_lossless(self) -> bool {
        self.has_known_committed() && self.lacks_trusted_from == Offset::MAX
    }
}

/// Ranks all known logs of one partition. The results have the order of `logs`.
pub fn rank_logs(logs: &[ReplicaTail]) -> Vec<RankedLog> {
    let all = Logs(logs);
    let trusted: Vec<&LogTail> = logs.iter().filter(|log| all.is_trusted(log)).map(|log| &log.tail).collect();
    let is_continued =
        |tail: &LogTail| trusted.iter().any(|it| it.end_offset() > tail.end_offset() && it.contains(tail));
    let references: Vec<&LogTail> = trusted.iter().copied().filter(|tail| !is_continued(tail)).collect();
    let evidence: Vec<&LogTail> = logs.iter().filter(|log| !all.is_given_up(log)).map(|log| &log.tail).collect();

    let mut ranked = Vec::new();
    for log in logs {
        let tail = &log.tail;
        let lacks_from = |other: &LogTail, end: Offset| tail.first_missing(other, end).unwrap_or(Offset::MAX);
        let of_references = references.iter().map(|other| lacks_from(other, other.end_offset()));
        let of_evidence = evidence.iter().map(|other| lacks_from(other, other.high_watermark()));
        let rank = Rank {
            lacks_trusted_from: of_references.max().unwrap_or(Offset::MAX),
            lacks_committed_from: of_evidence.min().unwrap_or(Offset::MAX),
            last_epoch: tail.last_epoch(),
            end_offset: tail.end_offset(),
            has_no_loss: log.loss.is_none(),
        };
        ranked.push(RankedLog { rank, is_trusted: all.is_trusted(log), is_given_up: all.is_given_up(log) });
    }
    ranked
}

/// All known logs of one partition.
struct Logs<'a>(&'a [ReplicaTail]);

impl Logs<'_> {
    fn is_trusted(&self, log: &ReplicaTail) -> bool {
        self.had_all_committed(log) && !self.0.iter().any(|other| self.shows_older_copy(other, log))
    }

    /// Replaced metadata may be older than the logs, so its ISR proves nothing.
    fn had_all_committed(&self, log: &ReplicaTail) -> bool {
        log.had_all_committed && log.loss.is_none() && self.0.iter().all(|other| other.loss != Some(Loss::Metadata))
    }

    /// Whether the log `later` shows that the disk of `log` was restored from an older copy.
    fn shows_older_copy(&self, later: &ReplicaTail, log: &ReplicaTail) -> bool {
        let shared_end = later.tail.shared_end(&log.tail);
        let has_diverged = shared_end < later.tail.end_offset().min(log.tail.end_offset());
        if !has_diverged || later.tail.last_epoch() <= log.tail.last_epoch() {
            return false;
        }

        // A follower with a record of the last leader's epoch has copied that leader's log.
        let has_copied_it = log.led_in.is_some() && later.tail.last_epoch() >= log.led_in;
        has_copied_it || (later.tail.high_watermark() > shared_end && !self.is_given_up(later))
    }

    /// Usually only a part of the log was given up. So its high watermark still counts while no other log shows how
    /// the partition has continued.
    fn is_given_up(&self, log: &ReplicaTail) -> bool {
        let Some(epoch) = log.given_up_in else { return false };
        let is_current = |it: &ReplicaTail| self.had_all_committed(it) || it.tail.last_epoch() >= Some(epoch);
        !is_current(log) && self.0.iter().any(is_current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica that was out of sync. Its epochs are listed oldest first.
    fn behind(epochs: &[(LeaderEpoch, Offset)], end_offset: Offset, high_watermark: Offset) -> ReplicaTail {
        let tail = LogTail::new(end_offset, epochs.iter().rev().copied()).with_high_watermark(high_watermark);
        ReplicaTail { tail, loss: None, had_all_committed: false, led_in: None, given_up_in: None }
    }

    fn in_sync(epochs: &[(LeaderEpoch, Offset)], end_offset: Offset, high_watermark: Offset) -> ReplicaTail {
        ReplicaTail { had_all_committed: true, ..behind(epochs, end_offset, high_watermark) }
    }

    /// The index of the best log, or `None` if the logs conflict.
    fn best(logs: &[ReplicaTail]) -> Option<usize> {
        let (index, log) = rank_logs(logs).into_iter().enumerate().max_by_key(|(_, log)| log.rank)?;
        log.rank.is_lossless().then_some(index)
    }

    #[test]
    fn a_later_epoch_wins_only_against_a_log_that_is_not_known_to_have_committed_records() {
        let later = behind(&[(0, 0), (1, 1)], 2, 1);
        assert_eq!(best(&[later.clone(), in_sync(&[(0, 0)], 11, 0)]), Some(1));
        assert_eq!(best(&[later.clone(), behind(&[(0, 0)], 11, 2)]), Some(1));
        assert_eq!(best(&[later, behind(&[(0, 0)], 11, 1)]), Some(0));
    }

    #[test]
    fn a_last_leader_that_has_lost_its_end_does_not_hide_the_records_of_its_follower() {
        let leader = ReplicaTail { led_in: Some(2), ..in_sync(&[(0, 0)], 1, 0) };
        assert_eq!(best(&[leader, behind(&[(0, 0), (1, 1)], 2, 0), in_sync(&[(0, 0)], 11, 0)]), Some(2));
    }

    #[test]
    fn a_log_whose_records_are_all_deleted_beats_a_shorter_one_even_without_an_epoch() {
        for epochs in [&[(0, 100)][..], &[]] {
            assert_eq!(best(&[behind(epochs, 100, 100), behind(&[(0, 0)], 50, 50)]), Some(0));
        }
    }

    #[test]
    fn a_high_watermark_counts_until_its_records_are_given_up() {
        let old = behind(&[(0, 0)], 20, 20);
        let given_up = ReplicaTail { given_up_in: Some(2), ..old.clone() };
        for high_watermark in [0, 12] {
            let current = in_sync(&[(0, 0), (2, 10)], 12, high_watermark);
            assert_eq!(best(&[old.clone(), current.clone()]), None);
            assert_eq!(best(&[given_up.clone(), current]), Some(1));
        }

        // No log shows what the election of the epoch 2 has kept.
        assert_eq!(best(&[given_up, behind(&[(0, 0), (1, 5)], 6, 5)]), Some(0));
    }

    /// The old log won, and the followers deleted the current records as being below its start.
    #[test]
    fn a_log_that_starts_after_the_end_of_the_current_one_does_not_replace_it() {
        assert_eq!(best(&[behind(&[(0, 80)], 100, 100), in_sync(&[(2, 0)], 10, 10)]), None);
        assert_eq!(best(&[behind(&[(2, 80)], 100, 100), in_sync(&[(2, 0)], 10, 10)]), Some(0));
    }

    #[test]
    fn committed_records_or_those_of_the_last_epoch_show_that_the_last_leader_has_an_older_copy() {
        let leader = |epoch| ReplicaTail { led_in: Some(epoch), ..in_sync(&[(0, 0)], 4, 2) };
        let follower = |high_watermark| behind(&[(0, 0), (2, 2)], 22, high_watermark);
        assert_eq!(best(&[leader(3), follower(3)]), Some(1));
        assert_eq!(best(&[leader(2), follower(2)]), Some(1));

        // The leader of the epoch 2 may have committed nothing, and the last one all of its own log.
        assert_eq!(best(&[leader(3), follower(2)]), Some(0));
    }
}
