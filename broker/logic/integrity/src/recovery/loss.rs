//! Computes the offsets that are lost if a partition continues with one replica's log.
//!
//! The committed records are a prefix of one history. So the higher the first lost offset of a recovery option, the
//! more likely it loses no committed record.

use std::cmp::Reverse;
use std::fmt;
use std::ops::Range;

use milena_protocol::Offset;
use serde::{Deserialize, Serialize};

use super::replicas::{PartitionState, ReplicaLog};

/// Maximum ranges of offsets in a message.
const RANGES_MAX: usize = 10;

/// The offsets that a recovery option gives up. Their records are quarantined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Offsets below a known high watermark.
    pub committed: Vec<Range<Offset>>,
    /// Offsets above every known high watermark. They may be committed too, because a stored high watermark lags.
    pub unconfirmed: Vec<Range<Offset>>,
    /// Whether there may be more committed records than the readable replicas have.
    pub is_unknown: bool,
}

impl Loss {
    /// Whether no committed record is lost.
    pub fn is_nothing(&self) -> bool {
        self.offsets().next().is_none() && !self.is_unknown
    }

    /// All offsets that are known to be given up.
    pub fn offsets(&self) -> impl Iterator<Item = &Range<Offset>> {
        self.committed.iter().chain(&self.unconfirmed)
    }

    /// Whether an operator who has accepted this loss has accepted `other`, too.
    pub fn covers(&self, other: &Loss) -> bool {
        let own = merged(self.offsets().cloned().collect());
        let is_covered = |it: &Range<Offset>| own.iter().any(|own| own.start <= it.start && it.end <= own.end);
        other.offsets().all(is_covered) && (self.is_unknown || !other.is_unknown)
    }
}

/// The text completes a sentence that begins with "The plan".
impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if !self.committed.is_empty() {
            parts.push(format!("gives up the committed offsets {}", list_offsets(&self.committed)));
        }
        if !self.unconfirmed.is_empty() {
            let offsets = list_offsets(&self.unconfirmed);
            parts.push(format!("gives up the offsets {offsets}, which are not known to be committed"));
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
    /// How many offsets are lost that are known to be committed.
    pub(super) committed: Offset,
    /// The first offset of the history that is lost; `Offset::MAX` if none is.
    pub(super) first_lost: Reverse<Offset>,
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
}

impl<'a> History<'a> {
    /// Returns `None` if no log was read.
    pub(super) fn of(state: &'a PartitionState) -> Option<Self> {
        let logs = || state.logs().map(|(_, log)| log);
        let of_leader = state.leader.and_then(|id| state.log_of(id));
        let longest = of_leader.or_else(|| Self::best_log(state))?;
        let committed_end = logs().map(|log| log.high_watermark.min(log.shared_end(longest))).max()?;

        // The end of an offline log may be among its corrupt batches.
        let is_witness = |log: &&ReplicaLog| log.is_synced && log.is_online && log.shared_end(longest) >= committed_end;
        let witness = state.trusted_logs().map(|(_, log)| log).filter(is_witness).max_by_key(|log| log.offsets.end);
        Some(Self { state, longest, committed_end, witness })
    }

    /// Ranks the logs as the controller does, but includes the offline ones.
    fn best_log(state: &PartitionState) -> Option<&ReplicaLog> {
        let of_last_leader = Self::log_of_last_leader(state);
        let contains_it = |log: &ReplicaLog| of_last_leader.is_none_or(|it| log.shared_end(it) == it.offsets.end);
        state.logs().map(|(_, log)| log).rev().max_by_key(|log| (contains_it(log), log.last_epoch(), log.offsets.end))
    }

    /// The last leader had all committed records, unless another log shows that its disk is an older copy.
    fn log_of_last_leader(state: &PartitionState) -> Option<&ReplicaLog> {
        let (_, of_leader) = state.trusted_logs().find(|(replica, _)| Some(replica.id) == state.last_leader)?;
        let disproves = |log: &ReplicaLog| {
            let shared_end = log.shared_end(of_leader);
            let has_diverged = shared_end < log.offsets.end.min(of_leader.offsets.end);
            has_diverged && (log.high_watermark > shared_end || log.last_epoch() >= Some(state.leader_epoch - 1))
        };
        if state.logs().any(|(_, log)| disproves(log)) { None } else { Some(of_leader) }
    }

    /// Returns the loss if the partition continues with the log `kept`, without its offsets `given_up`.
    pub(super) fn loss(&self, kept: &ReplicaLog, given_up: &[Range<Offset>]) -> (Loss, Cost) {
        let tail = |log: &ReplicaLog| kept.shared_end(log).max(log.offsets.start)..log.offsets.end;
        let mut of_history = given_up.to_vec();
        let mut all = given_up.to_vec();
        let has_all_committed = self.witness.is_some_and(|it| tail(it).is_empty());
        if !has_all_committed {
            of_history.push(kept.shared_end(self.longest)..self.longest.offsets.end);
            all.extend(self.state.logs().map(|(_, log)| tail(log)));
        }

        let of_history = merged(of_history);
        let committed = merged(of_history.iter().map(|it| it.start..it.end.min(self.committed_end)).collect());
        let cost = Cost {
            committed: committed.iter().map(|it| it.end - it.start).sum(),
            first_lost: Reverse(of_history.first().map_or(Offset::MAX, |it| it.start)),
        };

        let unconfirmed = merged(all).into_iter().flat_map(|it| without(it, &committed)).collect();
        (Loss { committed, unconfirmed, is_unknown: self.may_lack_records() }, cost)
    }

    /// Whether committed records may be missing from all logs that were read.
    fn may_lack_records(&self) -> bool {
        if self.witness.is_some() || self.state.leader.is_some() {
            return false;
        }
        self.state.trusted_logs().next().is_none() || !self.state.absent().is_empty()
    }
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
