//! Computes the offsets that are lost if a partition continues with one replica's log.
//!
//! The committed records are a prefix of one history. So the higher the first lost offset of a recovery option, the
//! more likely it loses no committed record.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::fmt;
use std::ops::Range;

use milena_metadata::ranking::{RankedLog, ReplicaTail, rank_logs};
use milena_protocol::Offset;
use serde::{Deserialize, Serialize};

use super::replicas::{PartitionState, Replica, ReplicaLog};
use crate::state::Integrity;

/// Maximum ranges of offsets in a message.
const RANGES_MAX: usize = 10;

/// The offsets that a recovery option gives up. Their records are quarantined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Offsets below a known high watermark. Deleted offsets count if the end offset falls below them.
    pub committed: Vec<Range<Offset>>,
    /// Offsets above every known high watermark. They may be committed too, because a stored high watermark lags.
    pub unconfirmed: Vec<Range<Offset>>,
    /// Whether there may be more committed records than the readable replicas have.
    pub is_unknown: bool,
    /// Offsets that another replica has deleted, and that become readable again.
    #[serde(default)]
    pub undeleted: Vec<Range<Offset>>,
    /// Whether each log lacks committed records of another one, so that no election chooses by itself.
    #[serde(default)]
    pub has_conflict: bool,
}

impl Loss {
    /// Whether no committed record is lost, and no deleted record returns.
    pub fn is_nothing(&self) -> bool {
        self.offsets().next().is_none() && !self.is_unknown && self.undeleted.is_empty() && !self.has_conflict
    }

    /// All offsets that are known to be given up.
    pub fn offsets(&self) -> impl Iterator<Item = &Range<Offset>> {
        self.committed.iter().chain(&self.unconfirmed)
    }

    /// Whether an operator who has accepted this loss has accepted `other`, too.
    pub fn covers(&self, other: &Loss) -> bool {
        let own = merged(self.offsets().cloned().collect());
        other.offsets().all(|it| is_within(it, &own))
            && other.undeleted.iter().all(|it| is_within(it, &self.undeleted))
            && (self.is_unknown || !other.is_unknown)
            && (self.has_conflict || !other.has_conflict)
    }
}

/// The text completes a sentence that begins with "The plan".
impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if self.has_conflict {
            parts.push("chooses between logs that each have committed records which the other lacks".to_owned());
        }
        if !self.committed.is_empty() {
            parts.push(format!("gives up the committed offsets {}", list_offsets(&self.committed)));
        }
        if !self.unconfirmed.is_empty() {
            let offsets = list_offsets(&self.unconfirmed);
            parts.push(format!("gives up the offsets {offsets}, which are not known to be committed"));
        }
        if !self.undeleted.is_empty() {
            parts.push(format!("makes the deleted offsets {} readable again", list_offsets(&self.undeleted)));
        }
        if self.is_unknown {
            parts.push("may lose an unknown number of records that no running replica has".to_owned());
        }
        if parts.is_empty() {
            parts.push("loses no committed record".to_owned());
        }
        formatter.write_str(&parts.join("; it also "))
    }
}

/// Formats ranges for a message, such as `3 to 7, 9`. The last offset is inclusive.
pub fn list_offsets(ranges: &[Range<Offset>]) -> String {
    let one = |it: &Range<Offset>| {
        if it.end - it.start > 1 { format!("{} to {}", it.start, it.end - 1) } else { it.start.to_string() }
    };
    let mut texts: Vec<String> = ranges.iter().take(RANGES_MAX).map(one).collect();
    if let Some(last) = ranges.iter().skip(RANGES_MAX).next_back() {
        texts.push(format!("and more up to {}", last.end - 1));
    }
    texts.join(", ")
}

/// Orders losses, the smallest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    /// How many offsets of the history are lost that are known to be committed.
    pub(super) committed: Offset,
    /// The first offset of the history that is lost; `Offset::MAX` if none is.
    pub(super) first_lost: Reverse<Offset>,
    /// How many deleted offsets become readable again.
    undeleted: Offset,
}

/// The history that the committed records belong to.
pub(super) struct History<'a> {
    state: &'a PartitionState,
    /// The log that reaches furthest in this history. It may be corrupt.
    longest: &'a ReplicaLog,
    /// The records below this offset are known to be committed.
    committed_end: Offset,
    /// A log that provably has all committed records.
    witness: Option<&'a ReplicaLog>,
    /// The logs that no unclean election and no declared loss has given up.
    current: Vec<&'a ReplicaLog>,
    /// Whether each log lacks committed records of another one.
    has_conflict: bool,
}

impl<'a> History<'a> {
    /// Returns `None` if no log was read.
    pub(super) fn of(state: &'a PartitionState) -> Option<Self> {
        // The ranking is the controller's, but here it includes the offline logs.
        let logs = || state.logs().map(|(_, log)| log);
        let tails: Vec<ReplicaTail> = state.logs().map(|(replica, log)| replica_tail(state, replica, log)).collect();
        let ranked: Vec<(&ReplicaLog, RankedLog)> = logs().zip(rank_logs(&tails)).collect();

        // `max_by_key` returns the last of equal logs, so the reversed order prefers the first.
        let (best_log, best) = ranked.iter().copied().rev().max_by_key(|(_, it)| it.rank)?;
        let longest = state.leader.and_then(|id| state.log_of(id)).unwrap_or(best_log);
        let committed_end = logs().map(|log| log.high_watermark.min(log.shared_end(longest))).max()?;

        // The end of an offline log may be among its corrupt batches.
        let is_witness = |log: &&ReplicaLog| {
            log.is_synced && log.is_online && log.stale.is_none() && log.shared_end(longest) >= committed_end
        };
        let trusted = ranked.iter().filter(|(_, it)| it.is_trusted).map(|(log, _)| *log);
        let witness = trusted.filter(is_witness).max_by_key(|log| log.offsets.end);

        let current = ranked.iter().filter(|(_, it)| !it.is_given_up).map(|(log, _)| *log).collect();
        let has_conflict = state.leader.is_none() && !best.rank.is_lossless();
        Some(Self { state, longest, committed_end, witness, current, has_conflict })
    }

    /// Returns the loss if the partition continues with the log `kept`, without its offsets `given_up`.
    pub(super) fn loss(&self, kept: &ReplicaLog, given_up: &[Range<Offset>]) -> (Loss, Cost) {
        // A leader whose log ends below the tiered records continues after them.
        let kept_end = |log: &ReplicaLog| kept.shared_end(log).max(self.state.tiered.end);
        let mut of_history = given_up.to_vec();
        let mut all = Vec::new();
        let has_all_committed = self.witness.is_some_and(|it| kept_end(it) >= it.offsets.end);
        if !has_all_committed {
            of_history.push(kept_end(self.longest)..self.longest.offsets.end);
            all.extend(self.state.logs().map(|(_, log)| kept_end(log).max(log.offsets.start)..log.offsets.end));
        }
        let of_history = merged(of_history);
        all.extend_from_slice(&of_history);

        let mut committed = merged(of_history.iter().map(|it| it.start..it.end.min(self.committed_end)).collect());
        let undeleted = self.undeleted(kept);

        // The records of a conflicting log are named, but cost nothing: the partition has continued without them.
        let cost = Cost {
            committed: count(&committed),
            first_lost: Reverse(of_history.first().map_or(Offset::MAX, |it| it.start)),
            undeleted: count(&undeleted),
        };
        if self.has_conflict {
            committed.extend(self.current.iter().map(|log| kept_end(log)..log.high_watermark.min(log.offsets.end)));
            committed = merged(committed);
        }
        let unconfirmed = merged(all).into_iter().flat_map(|it| without(it, &committed)).collect();
        let is_unknown = self.may_lack_records();
        (Loss { committed, unconfirmed, is_unknown, undeleted, has_conflict: self.has_conflict }, cost)
    }

    /// The offsets of `kept` that another replica has deleted. A leader's records are readable already.
    fn undeleted(&self, kept: &ReplicaLog) -> Vec<Range<Offset>> {
        if self.state.leader.is_some() {
            return Vec::new();
        }

        // A log start does not show a deletion if a replica has lost the segments just below it.
        let deleted_end = |start: Offset| {
            let lost =
                self.state.logs().map(|(_, log)| &log.lost_head).filter(|lost| lost.contains(&start.saturating_sub(1)));
            lost.map(|lost| lost.start).fold(start, Offset::min)
        };
        let end = self.current.iter().map(|log| deleted_end(log.offsets.start)).fold(0, Offset::max);
        let undeleted = kept.offsets.start..end.min(kept.offsets.end);
        if undeleted.is_empty() { Vec::new() } else { vec![undeleted] }
    }

    /// Whether committed records may be missing from all logs that were read.
    fn may_lack_records(&self) -> bool {
        if self.witness.is_some() || self.state.leader.is_some() {
            return false;
        }
        self.state.trusted_logs().next().is_none() || !self.state.absent().is_empty()
    }
}

/// Describes a replica for the ranking.
fn replica_tail(state: &PartitionState, replica: &Replica, log: &ReplicaLog) -> ReplicaTail {
    ReplicaTail {
        tail: log.tail(),
        loss: Integrity { stale: log.stale, ..Integrity::default() }.loss(),
        had_all_committed: replica.had_all_committed,
        // The leader epoch rose by one when the partition lost its leader.
        led_in: (state.last_leader == Some(replica.id)).then(|| state.leader_epoch - 1),
        given_up_in: replica.given_up_in,
    }
}

fn count(ranges: &[Range<Offset>]) -> Offset {
    ranges.iter().map(|it| it.end - it.start).sum()
}

fn is_within(range: &Range<Offset>, ranges: &[Range<Offset>]) -> bool {
    ranges.iter().any(|it| it.start <= range.start && range.end <= it.end)
}

/// Sorts the ranges, and joins those that touch.
fn merged(mut ranges: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
    ranges.retain(|it| !it.is_empty());
    ranges.sort_by_key(|it| it.start);

    let mut merged: Vec<Range<Offset>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }
    merged
}

/// The parts of `range` outside of `holes`, which are in order.
fn without(range: Range<Offset>, holes: &[Range<Offset>]) -> Vec<Range<Offset>> {
    let mut parts = Vec::new();
    let mut start = range.start;
    for hole in holes {
        parts.push(start..hole.start.min(range.end));
        start = start.max(hole.end);
    }
    parts.push(start..range.end);
    merged(parts)
}
