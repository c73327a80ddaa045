//! One partition in a backup: what to fetch next, and whether the source still has the same history.
//!
//! For each point, the caller calls [`Partition::begin_point`]. In each round, it then reads the log start and the end,
//! and fetches. When [`Partition::is_settled`] holds, [`Partition::finish_point`] records the range.
//!
//! A chain is never repaired. After any doubt, a new chain begins at the source's log start.

mod comparison;
mod invariants;
#[cfg(test)]
mod tests;

use std::ops::Range;

use milena_mirror::copy::batches::{Batch, first_gap, walk};
use milena_mirror::gap::Evidence;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::chunk::Extent;
pub use comparison::doubt_indirect_proofs;
use comparison::{Fingerprint, Step};

/// A partition that fails for this long is left out of the point.
pub const FAILURE_TIMEOUT_MS: i64 = 30_000;
/// A partition that needs more chains for one point is left out of it.
const NEW_CHAINS_MAX: u32 = 10;
/// After this many empty responses that prove no gap, a partition waits for the next round.
const EMPTY_RESPONSES: u32 = 3;
/// This many throttled responses in a row show that a batch is larger than the quota allows.
const THROTTLED_RESPONSES: u32 = 5;
/// A compacted topic is saved again after this time, because its chain also has the records that compaction removed.
const COMPACTED_CHAIN_MS: i64 = 7 * 86_400_000;
/// A late chain is saved again after this time.
const LATE_CHAIN_MS: i64 = 3_600_000;
/// Chain ids have 53 bits, so that every JSON parser reads them exactly.
const CHAIN_ID_MASK: u64 = (1 << 53) - 1;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Partition {
    /// What a restore writes. `None` if the partition has never been saved completely.
    pub saved: Option<Saved>,
    /// Why `saved` is that of an earlier point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<String>,
    /// Where the backup continues.
    chain: Option<Chain>,
    #[serde(skip)]
    attempt: Attempt,
    /// How far the chain has been compared with the source's leader of this epoch, without an error since.
    #[serde(skip)]
    comparison: Option<(LeaderEpoch, Step)>,
}

/// The offsets of a partition in a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub chain: u64,
    /// The log start offset. It may be inside a batch.
    pub start: Offset,
    /// The offset after the last batch. It is below `end` if compaction has removed the last records.
    pub batches_end: Offset,
    /// The high watermark.
    pub end: Offset,
    /// Reading took longer than `delete.retention.ms`, so a tombstone or a marker may be missing.
    pub is_late: bool,
}

/// The batches of one unbroken history.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Chain {
    id: u64,
    began_ms: Timestamp,
    /// The source's log start offset.
    start: Offset,
    /// The offset after the last batch.
    batches_end: Offset,
    /// The source has no records from `batches_end` up to this offset.
    end: Offset,
    last: Option<Fingerprint>,
    /// The first saved batch of the last batch's leader epoch. Epoch 0 needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_of_epoch: Option<Fingerprint>,
    /// When the chain last had all records of the source. `None` means at the start of the manifest's point.
    complete_ms: Option<Timestamp>,
    /// The smallest `delete.retention.ms` since then.
    tombstones_ms: i64,
    has_transactions: bool,
    is_late: bool,
    /// A whole copy was requested, and has not begun yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unwanted: bool,
}

/// The state of the point that is being made.
#[derive(Debug, Clone, Default)]
struct Attempt {
    /// The high watermark, and a time before it was read. `None` after a failure or a doubt.
    target: Option<(Offset, Timestamp)>,
    /// Whether an offset gap was fetched after the target was read. The key's newer record may be above the target.
    has_new_gap: bool,
    doubt: Option<&'static str>,
    new_chains: u32,
    empty_responses: u32,
    throttled_responses: u32,
    failing_since: Option<Timestamp>,
    /// Whether a request has failed in this round.
    has_failed: bool,
    lacks_topic_id: bool,
    /// Whether a comparison has found the last saved batch compacted or removed.
    has_indirect_proof: bool,
    /// Whether the source's log has become shorter, or has another batch in place of the last saved one.
    has_other_history: bool,
}

/// The topic configs that say which records compaction may remove.
#[derive(Debug, Clone, Copy)]
pub struct Cleanup {
    /// Never true for a topic with tiered storage.
    pub compacts: bool,
    /// `delete.retention.ms`
    pub tombstones_ms: i64,
}

/// The end of a chain that a user should know about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainEnd {
    /// The source has deleted these offsets before they were saved.
    Lost(Range<Offset>),
    /// The partition is saved again, for this reason.
    Replaced(&'static str),
}

/// The fields of a Fetch request for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    pub offset: Offset,
    pub last_fetched_epoch: LeaderEpoch,
}

impl Partition {
    /// `previous_ms` is the start of the previous point.
    pub fn begin_point(&mut self, previous_ms: Timestamp) {
        self.attempt = Attempt::default();
        self.stale = None;
        if let Some(chain) = &mut self.chain {
            chain.complete_ms.get_or_insert(previous_ms);
        }
    }

    /// Forgets the end and the failure of the last round.
    pub fn begin_round(&mut self) {
        self.attempt.target = None;
        self.attempt.has_failed = false;
    }

    /// Whether the partition takes no further part in this round.
    pub fn waits(&self) -> bool {
        self.attempt.has_failed || self.stale.is_some()
    }

    /// Takes the source's log start offset, and begins a new chain if necessary.
    pub fn on_log_start(&mut self, start: Offset, cleanup: Cleanup, now: Timestamp, random: u64) -> Option<ChainEnd> {
        let doubt = self.attempt.doubt.take();
        let outcome = match &mut self.chain {
            None => None,
            Some(chain) if start > chain.end => Some(ChainEnd::Lost(chain.end..start)),
            Some(chain) if !chain.is_ordered() => Some(ChainEnd::Replaced("its manifest has impossible offsets")),
            Some(chain) if start > chain.start && start >= chain.batches_end => None,
            Some(chain) if start < chain.start => Some(ChainEnd::Replaced("its log start offset has decreased")),
            Some(chain) if chain.is_unwanted => Some(ChainEnd::Replaced("--copy-again has asked for it")),
            Some(_) if doubt.is_some() => doubt.map(ChainEnd::Replaced),
            Some(chain) => {
                let before = chain.clone();
                chain.start = start;
                chain.tombstones_ms = chain.tombstones_ms.min(cleanup.tombstones_ms);
                let check = chain.check_growth(&before, None);
                self.passes(check);
                return None;
            }
        };

        self.attempt.target = None;
        self.attempt.new_chains += 1;
        let chain = Chain::new(random & CHAIN_ID_MASK, start, cleanup, now);
        let check = chain.check_succession(self.chain.as_ref().map(|previous| previous.end), outcome.as_ref());
        self.chain = Some(chain);
        self.passes(check);
        if doubt.is_some() && self.attempt.new_chains > NEW_CHAINS_MAX {
            self.give_up("the source changes or deletes its records faster than they are saved");
        }
        outcome
    }

    /// Takes the source's high watermark, which was read after `read_ms`.
    pub fn on_end(&mut self, end: Offset, read_ms: Timestamp) {
        let Some(chain) = &self.chain else { return };
        let is_inherited = self.attempt.new_chains == 0;
        let age_ms = read_ms.saturating_sub(chain.began_ms);

        if end < chain.end {
            self.attempt.has_other_history = true;
            self.doubt("its log has become shorter");
        } else if is_inherited && chain.is_late && age_ms > LATE_CHAIN_MS {
            self.doubt("its last copy may lack tombstones");
        } else if self.attempt.doubt.is_none() {
            self.attempt.target = Some((end, read_ms));
            self.attempt.has_new_gap = false;
            if chain.last.is_none() && end == chain.end {
                self.attempt.failing_since = None;
            }
            self.note_progress();
        }
    }

    /// Ends the chains of a compacted topic once a week, if it has grown. Call it after [`Self::on_end`].
    ///
    /// They end together, because the partitions share chunks. One old chain would keep the others' old records.
    pub fn renew(partitions: &mut [Self], cleanup: Cleanup) {
        if cleanup.compacts && partitions.iter().any(Self::is_old_and_has_grown) {
            for partition in partitions.iter_mut().filter(|partition| partition.attempt.new_chains == 0) {
                partition.doubt("its topic is compacted, and the copy is a week old");
            }
        }
    }

    /// Makes the next [`Self::on_log_start`] begin a new chain, even in a later process.
    pub(crate) fn copy_again(&mut self) {
        if let Some(chain) = &mut self.chain {
            chain.is_unwanted = true;
        }
    }

    /// What to fetch from the leader of this epoch. `None` if the partition is complete, or waits for new offsets.
    pub fn next_fetch(&self, leader_epoch: LeaderEpoch) -> Option<Fetch> {
        let chain = self.chain.as_ref().filter(|_| self.stale.is_none())?;
        let (target, _) = self.attempt.target?;
        let last_fetched_epoch = chain.last.map_or(-1, |last| last.leader_epoch.max(-1));
        if let Some(offset) = self.offset_to_compare(leader_epoch) {
            return Some(Fetch { offset, last_fetched_epoch });
        }
        (chain.end < target).then_some(Fetch { offset: chain.batches_end, last_fetched_epoch })
    }

    /// Takes the records of the response to [`Self::next_fetch`]. Returns the batches to save, if there are any.
    ///
    /// # Errors
    /// A batch is corrupt. Nothing has changed.
    pub fn on_records<'a>(
        &mut self,
        index: i32,
        leader_epoch: LeaderEpoch,
        records: &'a [u8],
        now: Timestamp,
    ) -> Result<Option<(Extent, &'a [u8])>, String> {
        let was_compared = self.step(leader_epoch) == Step::Done;
        let is_inherited = self.attempt.new_chains == 0;
        let all = walk(records)?;
        all.iter().try_for_each(Batch::check_crc)?;
        if all.is_empty() || !self.compare(leader_epoch, &all) {
            return Ok(None);
        }

        let Some(chain) = &mut self.chain else { return Ok(None) };
        let (known, new) = all.split_at(all.partition_point(|batch| batch.end() <= chain.batches_end));
        if was_compared && new.is_empty() {
            return Ok(None);
        }
        let overlaps = new.first().map(Batch::first_offset).transpose()?.is_some_and(|it| it < chain.batches_end);
        if overlaps && chain.last.is_some() {
            self.doubt("a batch of the source overlaps the saved ones");
            return Ok(None);
        }

        let before = chain.clone();
        if first_gap(new, chain.end)?.is_some() {
            if chain.is_late_at(now) && is_inherited {
                self.doubt("compaction may have removed tombstones that were not saved");
                return Ok(None);
            }
            chain.on_gap(now);
            self.attempt.has_new_gap = true;
        }

        let position = known.iter().map(Batch::size).sum();
        let extent = chain.append(index, new, self.attempt.target.map_or(now, |(_, read_ms)| read_ms));
        let check = chain.check_growth(&before, extent);
        self.confirm(leader_epoch);
        if !self.passes(check) {
            return Ok(None);
        }
        self.note_progress();
        Ok(extent.map(|extent| (extent, &records[position..position + extent.size])))
    }

    /// The response to [`Self::next_fetch`] had no error, no records for any partition, and this high watermark.
    /// Returns the reason if the partition begins to wait.
    pub fn on_empty_response(
        &mut self,
        leader_epoch: LeaderEpoch,
        high_watermark: Offset,
        evidence: Evidence,
        cleanup: Cleanup,
        now: Timestamp,
    ) -> Option<String> {
        let offset = self.next_fetch(leader_epoch)?.offset;
        let (target, _) = self.attempt.target?;
        let evidence = if high_watermark < target { Evidence::Inconclusive } else { evidence };
        if evidence.proves_gap(cleanup.compacts) {
            self.attempt.empty_responses = 0;
            self.on_gap_at_end(leader_epoch, target, now);
            return None;
        }

        self.attempt.empty_responses += 1;
        if self.attempt.empty_responses < EMPTY_RESPONSES {
            return None;
        }
        self.attempt.empty_responses = 0;
        let reason = evidence.explain(&(offset..target));
        let is_first = self.attempt.failing_since.is_none();
        self.on_failure(&reason, now);
        is_first.then_some(reason)
    }

    /// The response was throttled and empty, and this partition was the first in the request.
    pub fn on_throttled(&mut self, now: Timestamp) {
        self.attempt.throttled_responses += 1;
        if self.attempt.throttled_responses >= THROTTLED_RESPONSES {
            self.on_failure("the backup's consumer_byte_rate is too low for the next batch", now);
        }
    }

    /// The source reports a diverging epoch, or an offset out of range.
    pub fn on_divergence(&mut self) {
        self.doubt("the source's log does not continue the saved one");
    }

    /// A request has failed, and may succeed later. The partition waits for the next round.
    pub fn on_failure(&mut self, reason: &str, now: Timestamp) {
        self.attempt.has_failed = true;
        self.attempt.target = None;
        self.comparison = None;
        if now.abs_diff(*self.attempt.failing_since.get_or_insert(now)) >= FAILURE_TIMEOUT_MS.unsigned_abs() {
            self.give_up(reason);
        }
    }

    /// Leaves the partition out of this point. The point repeats its last saved range.
    pub fn give_up(&mut self, reason: &str) {
        self.attempt.target = None;
        self.comparison = None;
        self.stale.get_or_insert_with(|| reason.to_owned());
    }

    /// Gives a stale partition another chance, while other partitions still have a backlog.
    pub fn retry(&mut self) {
        if self.stale.take().is_some() {
            self.attempt.failing_since = None;
        }
    }

    /// Compares the last batch again. Without topic ids, nothing else shows that a topic was created again.
    pub fn compare_again(&mut self) {
        self.attempt.lacks_topic_id = true;
        self.comparison = None;
    }

    /// Whether the chain has all records below the end that was read last.
    pub fn is_caught_up(&self, leader_epoch: LeaderEpoch) -> bool {
        self.stale.is_none() && self.attempt.target.is_some() && self.next_fetch(leader_epoch).is_none()
    }

    /// Whether the end that was read last may be the end of a point.
    pub fn is_settled(&self, leader_epoch: LeaderEpoch) -> bool {
        self.is_caught_up(leader_epoch) && !self.attempt.has_new_gap
    }

    /// Records the range of a settled partition. A stale one keeps its last range.
    pub fn finish_point(&mut self, cleanup: Cleanup) {
        let (Some(chain), Some((end, _)), None) = (&mut self.chain, self.attempt.target, &self.stale) else { return };
        chain.complete_ms = None;
        chain.tombstones_ms = cleanup.tombstones_ms;
        let batches_end = chain.batches_end.min(end);
        let saved = Saved { chain: chain.id, start: chain.start, batches_end, end, is_late: chain.is_late };
        if self.passes(self.check_saved(&saved)) {
            self.saved = Some(saved);
        }
    }

    pub fn has_transactions(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.has_transactions)
    }

    /// The number of offsets between the chain's end and the end that was read last.
    pub fn lag(&self) -> i64 {
        let ends = self.chain.as_ref().zip(self.attempt.target);
        ends.map_or(0, |(chain, (target, _))| target.saturating_sub(chain.end).max(0))
    }

    /// The chains and offsets that a restore reads, and those that a later point will name.
    pub(crate) fn needed_offsets(&self) -> impl Iterator<Item = (u64, Range<Offset>)> {
        let saved = self.saved.map(|saved| (saved.chain, saved.start..saved.batches_end));
        saved.into_iter().chain(self.chain.as_ref().map(|chain| (chain.id, chain.start..chain.batches_end)))
    }

    fn is_old_and_has_grown(&self) -> bool {
        let (Some(chain), Some((end, read_ms))) = (&self.chain, self.attempt.target) else { return false };
        self.attempt.new_chains == 0 && read_ms.saturating_sub(chain.began_ms) > COMPACTED_CHAIN_MS && end > chain.end
    }

    /// The source has proven that it has no records from the fetch offset up to `target`.
    fn on_gap_at_end(&mut self, leader_epoch: LeaderEpoch, target: Offset, now: Timestamp) {
        if !self.compare(leader_epoch, &[]) {
            return;
        }
        let Some(chain) = &mut self.chain else { return };
        if chain.is_late_at(now) && self.attempt.new_chains == 0 {
            self.doubt("compaction may have removed tombstones that were not saved");
        } else {
            let before = chain.clone();
            chain.on_gap(now);
            chain.end = target;
            let check = chain.check_growth(&before, None);
            self.passes(check);
            self.attempt.has_new_gap = true;
            self.note_progress();
        }
    }

    /// Makes the next [`Self::on_log_start`] begin a new chain.
    fn doubt(&mut self, reason: &'static str) {
        self.attempt.doubt = Some(reason);
        self.attempt.target = None;
        self.comparison = None;
    }

    /// A chain that has reached its target was complete when the target was read.
    fn note_progress(&mut self) {
        if let (Some(chain), Some((target, read_ms))) = (&mut self.chain, self.attempt.target)
            && chain.end >= target
        {
            chain.complete_ms = Some(read_ms);
        }
    }
}

impl Chain {
    fn new(id: u64, start: Offset, cleanup: Cleanup, now: Timestamp) -> Self {
        Self {
            id,
            began_ms: now,
            start,
            batches_end: start,
            end: start,
            last: None,
            first_of_epoch: None,
            complete_ms: Some(now),
            tombstones_ms: cleanup.tombstones_ms,
            has_transactions: false,
            is_late: false,
            is_unwanted: false,
        }
    }

    /// Whether the source may have removed a tombstone or a marker that concerns a saved record. A clock that has gone
    /// back counts as late.
    fn is_late_at(&self, now: Timestamp) -> bool {
        let is_recent = |complete_ms| (0..self.tombstones_ms).contains(&now.saturating_sub(complete_ms));
        self.last.is_some() && !self.complete_ms.is_some_and(is_recent)
    }

    fn on_gap(&mut self, now: Timestamp) {
        self.is_late |= self.is_late_at(now);
    }

    /// `read_ms` is a time before these batches were fetched.
    fn append(&mut self, partition: i32, batches: &[Batch<'_>], read_ms: Timestamp) -> Option<Extent> {
        let last = batches.last()?;
        let extent = Extent {
            partition,
            chain: self.id,
            start: self.batches_end,
            end: last.end(),
            size: batches.iter().map(Batch::size).sum(),
            oldest_ms: batches.iter().map(Batch::max_timestamp).filter(|timestamp| *timestamp >= 0).min(),
        };

        if self.last.is_none() {
            self.complete_ms = Some(read_ms);
        }
        self.remember(batches);
        self.batches_end = extent.end;
        self.end = self.end.max(extent.end);
        self.has_transactions |= batches.iter().any(|batch| batch.header().attributes.is_transactional());
        Some(extent)
    }
}
