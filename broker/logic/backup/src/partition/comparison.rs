//! Whether the source still has the history of a chain, after a restart, an error or a leader change.
//!
//! The backup fetches the chain's last batch again. If compaction has removed it, all of this must hold:
//!
//! 1. The topic has an id. Otherwise it may have been created again.
//! 2. The leader says that the batch's leader epoch ends after the batch. An unclean election would have ended it earlier.
//! 3. The source still has the chain's first batch of that epoch. A cluster that is set back to a copy of its disks uses
//!    its later epochs a second time. Epoch 0 needs no such batch, because every start of a leader begins a higher one.
//!
//! Milena's cleaner keeps the header of each epoch's first batch, and Kafka's does not. Without a proof, the chain ends.
//!
//! A compacted batch is known only by its offsets, its epoch and its timestamp. In a cluster that was set back, Kafka
//! Streams writes such a batch again. So these proofs do not count if another partition shows a different history.

use milena_mirror::copy::batches::Batch;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Chain, Partition};

const CHANGED: &str = "its last saved batch has changed in the source";
const UNPROVEN: &str = "the source has removed its last saved batch, and cannot prove that it has the same history";
const SET_BACK: &str = "its last saved batch is compacted, and the source has lost records of another partition";

/// What a comparison needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    LastBatch,
    EpochEnd,
    FirstOfEpoch,
    Done,
}

/// The fields by which a saved batch is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    base_offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    crc: u32,
    /// The offset after the batch. If a manifest lacks it, only the unchanged batch is recognised.
    #[serde(default)]
    end: Offset,
    #[serde(default)]
    max_timestamp: Timestamp,
}

/// Ends the chains whose last batch was compacted, if the source has another history in any partition. Call it after
/// each fetch.
pub fn doubt_indirect_proofs<'a>(partitions: impl Iterator<Item = &'a mut Partition>) {
    let partitions: Vec<_> = partitions.collect();
    if partitions.iter().any(|partition| partition.attempt.has_other_history) {
        for partition in partitions {
            let attempt = &partition.attempt;
            if attempt.has_indirect_proof && attempt.new_chains == 0 && attempt.doubt.is_none() {
                partition.doubt(SET_BACK);
            }
        }
    }
}

impl Partition {
    /// The epoch whose end offset [`Self::on_epoch_end`] needs before the next fetch, if any.
    pub fn epoch_to_look_up(&self, leader_epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        let fetch = self.next_fetch(leader_epoch)?;
        (self.step(leader_epoch) == Step::EpochEnd).then_some(fetch.last_fetched_epoch)
    }

    /// Takes the epoch and the end offset with which the leader has answered [`Self::epoch_to_look_up`]. `None` stands
    /// for a source whose epochs prove nothing.
    pub fn on_epoch_end(&mut self, leader_epoch: LeaderEpoch, found: Option<(LeaderEpoch, Offset)>) {
        let (Some(wanted), Some(chain)) = (self.epoch_to_look_up(leader_epoch), &self.chain) else { return };
        match found {
            Some((epoch, end)) if epoch != wanted || end < chain.batches_end => self.on_divergence(),
            Some((0, _)) => self.confirm(leader_epoch),
            Some(_) if chain.first_of_epoch().is_some() => self.comparison = Some((leader_epoch, Step::FirstOfEpoch)),
            _ => self.doubt(UNPROVEN),
        }
    }

    pub(super) fn step(&self, leader_epoch: LeaderEpoch) -> Step {
        match self.comparison {
            _ if self.chain.as_ref().is_none_or(|chain| chain.last.is_none()) => Step::Done,
            Some((epoch, step)) if epoch == leader_epoch => step,
            _ => Step::LastBatch,
        }
    }

    /// The last offset of the batch to compare next.
    pub(super) fn offset_to_compare(&self, leader_epoch: LeaderEpoch) -> Option<Offset> {
        let chain = self.chain.as_ref()?;
        match (self.step(leader_epoch), chain.first_of_epoch()) {
            (Step::Done, _) => None,
            (Step::FirstOfEpoch, Some(first)) => Some(first.end - 1),
            _ => Some(chain.batches_end - 1),
        }
    }

    /// Takes the fetched batches, or none if the source has proven a gap. Returns whether they continue the chain.
    pub(super) fn compare(&mut self, leader_epoch: LeaderEpoch, batches: &[Batch<'_>]) -> bool {
        let (Some(offset), Some(chain)) = (self.offset_to_compare(leader_epoch), &self.chain) else { return true };
        let found = batches.iter().find(|batch| batch.end() > offset);
        let has_topic_id = !self.attempt.lacks_topic_id;
        let is_there = |saved: Option<Fingerprint>| {
            saved.zip(found).is_some_and(|(saved, batch)| saved.is(batch) || has_topic_id && saved.became(batch))
        };
        let is_gap = found.is_none_or(|batch| batch.header().base_offset > offset);
        self.attempt.has_indirect_proof |= chain.last.zip(found).is_none_or(|(last, batch)| !last.is(batch));

        if self.step(leader_epoch) == Step::FirstOfEpoch {
            if is_there(chain.first_of_epoch()) {
                self.confirm(leader_epoch);
            } else {
                self.doubt(UNPROVEN);
            }
        } else if is_there(chain.last) {
            return true;
        } else if !is_gap {
            self.attempt.has_other_history = true;
            self.doubt(CHANGED);
        } else if has_topic_id && chain.last.is_some_and(|last| last.leader_epoch >= 0) {
            self.comparison = Some((leader_epoch, Step::EpochEnd));
        } else {
            self.doubt(UNPROVEN);
        }
        false
    }

    /// The leader of this epoch has the chain's history.
    pub(super) fn confirm(&mut self, leader_epoch: LeaderEpoch) {
        self.comparison = Some((leader_epoch, Step::Done));
        self.attempt.empty_responses = 0;
        self.attempt.throttled_responses = 0;
        self.attempt.failing_since = None;
    }
}

impl Chain {
    /// Notes the batches that a later comparison needs. These batches are the chain's newest.
    pub(super) fn remember(&mut self, batches: &[Batch<'_>]) {
        let Some(last) = batches.last().map(Fingerprint::of) else { return };
        self.last = Some(last);
        if self.first_of_epoch().is_none() {
            let mut all = batches.iter().map(Fingerprint::of);
            self.first_of_epoch = all.find(|it| it.leader_epoch == last.leader_epoch && it.leader_epoch > 0);
        }
    }

    /// The first saved batch of the last batch's epoch, unless the source has deleted its offsets.
    fn first_of_epoch(&self) -> Option<Fingerprint> {
        let epoch = self.last?.leader_epoch;
        self.first_of_epoch.filter(|first| first.leader_epoch == epoch && first.end > self.start)
    }
}

impl Fingerprint {
    fn of(batch: &Batch<'_>) -> Self {
        let header = batch.header();
        Self {
            base_offset: header.base_offset,
            leader_epoch: header.leader_epoch,
            crc: header.crc,
            end: batch.end(),
            max_timestamp: header.max_timestamp,
        }
    }

    fn is(&self, batch: &Batch<'_>) -> bool {
        let other = Self::of(batch);
        (self.base_offset, self.leader_epoch, self.crc) == (other.base_offset, other.leader_epoch, other.crc)
    }

    /// Whether compaction has made `batch` from this one. It keeps the offsets and the epoch, and raises no timestamp.
    fn became(&self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        let is_compacted = header.records_count <= header.last_offset_delta || header.attributes.has_delete_horizon();
        is_compacted
            && self.leader_epoch >= 0
            && (self.base_offset, self.end, self.leader_epoch) == (header.base_offset, batch.end(), header.leader_epoch)
            && header.max_timestamp <= self.max_timestamp
    }
}
