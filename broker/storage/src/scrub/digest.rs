//! Computes the digest of a range of a log, so that replicas can compare the range without sending it.
//!
//! The range is divided into buckets of offsets. A bucket's sum adds keyed hashes, so it does not depend on where
//! segments roll, and the buckets that differ show where to look. Each comparison uses a new key, so a client cannot
//! construct two logs with the same digest.

use std::collections::BTreeSet;
use std::hash::Hasher as _;
use std::ops::Range;

use milena_protocol::types::Offset;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::error::ScrubError;
use super::key_table::KeyTable;
use super::live_keys::LiveKeys;
use super::walk::{Corruption, Walk};
use crate::compaction::Pace;
use crate::scan::ScannedBatch;
use crate::view::LogReader;

const BUCKETS_MAX: u64 = 256;
/// Maximum number of corrupt segments, and of segments with gaps, in one digest.
const FINDINGS_MAX: usize = 100;
/// The most keys that one digest lists.
const LISTED_KEYS_MAX: usize = 250_000;

/// What a digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// The offsets, the leader epoch and the checksum of each batch. A batch belongs to the bucket of its last offset.
    Batches,
    /// The last committed record of each key, unless it is a tombstone.
    LiveKeys {
        /// Records from this offset on do not count. Later records must not have been used to compact the log.
        end: Offset,
        /// Records without a key count from this offset on. The cleaner removes those before it.
        keyless_from: Offset,
        /// Whether a key may also repeat in the part that counts as compacted. That takes more memory, or a temporary file.
        is_thorough: bool,
    },
    /// Computes no sums, but lists the keys of the committed records.
    Keys,
}

/// The digest request that every replica gets in one comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The offsets that the digest covers.
    pub offsets: Range<Offset>,
    pub method: Method,
    /// The key of the hashes.
    pub secret: [u64; 2],
}

/// One replica's response to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// One for each bucket. They mean nothing if there is corruption.
    pub sums: Vec<u64>,
    /// The corrupt segments, the oldest first.
    #[serde(rename = "damage")]
    pub corruptions: Vec<Corruption>,
    /// An offset without a batch for each segment that has one, the newest first.
    pub gaps: Vec<Offset>,
    /// Whether a batch lacks records for some of its offsets, as after compaction.
    pub is_thinned: bool,
    /// For [`Method::Keys`]: the hash of each key.
    pub keys: BTreeSet<u64>,
    /// The offset at which the listing continues, if `keys` is incomplete.
    #[serde(default)]
    pub more_keys_from: Option<Offset>,
}

impl Question {
    /// The ranges in which two digests differ, ascending.
    pub fn differences(&self, one: &Digest, other: &Digest) -> Vec<Range<Offset>> {
        let mut ranges: Vec<Range<Offset>> = Vec::new();
        for bucket in (0..self.buckets()).filter(|bucket| one.sums.get(*bucket) != other.sums.get(*bucket)) {
            let start = self.offsets.start.saturating_add_unsigned(bucket as u64 * self.width());
            let end = start.saturating_add_unsigned(self.width()).min(self.offsets.end);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }

    fn len(&self) -> u64 {
        if self.offsets.is_empty() { 0 } else { self.offsets.end.abs_diff(self.offsets.start) }
    }

    fn width(&self) -> u64 {
        self.len().div_ceil(BUCKETS_MAX).max(1)
    }

    fn buckets(&self) -> usize {
        self.len().div_ceil(self.width()) as usize
    }

    fn add(&self, sums: &mut [u64], offset: Offset, hash: u64) {
        if self.offsets.contains(&offset) {
            let sum = &mut sums[(offset.abs_diff(self.offsets.start) / self.width()) as usize];
            *sum = sum.wrapping_add(hash);
        }
    }

    fn hash(&self, ScannedBatch { header, .. }: &ScannedBatch<'_>) -> u64 {
        let mut hasher = SipHasher13::new_with_keys(self.secret[0], self.secret[1]);
        for field in [header.base_offset, header.last_offset(), header.leader_epoch.into(), header.crc.into()] {
            hasher.write(&field.to_be_bytes());
        }
        hasher.finish()
    }
}

impl LogReader {
    /// Reads a range from the device, verifies it and computes its digest. It holds at most `keys_max` keys in memory.
    ///
    /// # Errors
    /// [`ScrubError`]. It is `Changed` if the log lacks a part of the range, or was compacted beyond it.
    pub fn digest(&self, question: &Question, keys_max: usize, pace: &mut Pace<'_>) -> Result<Digest, ScrubError> {
        self.digest_with(question, KeyTable::new(self, keys_max, question.secret[0]), pace)
    }

    /// As [`Self::digest`], with a table that may have [replaced](KeyTable::replace) keys.
    ///
    /// # Errors
    /// As [`Self::digest`].
    pub fn digest_with(&self, question: &Question, table: KeyTable, pace: &mut Pace<'_>) -> Result<Digest, ScrubError> {
        let (mut walk, offsets) = (Walk::new(self), &question.offsets);
        let end = if let Method::LiveKeys { end, .. } = question.method { end } else { offsets.end };
        let first_base = walk.view.segments.first().map_or(0, |first| first.base_offset());
        if offsets.start < first_base || end.max(offsets.end) > walk.view.log_end_offset {
            return Err(ScrubError::Changed);
        }

        let (mut sums, mut keys, mut more_keys_from) = (vec![0; question.buckets()], BTreeSet::new(), None);
        let live_keys = |unique_end, keyless_from| LiveKeys {
            offsets: offsets.start..end,
            unique_end,
            keyless_from,
            secret: question.secret,
        };
        let mut add = |offset, hash| question.add(&mut sums, offset, hash);
        match question.method {
            Method::Batches => walk.run(offsets, pace, &mut |scanned| {
                add(scanned.header.last_offset(), question.hash(scanned));
                Ok(())
            })?,
            _ if walk.view.keys_end > end => return Err(ScrubError::Changed),
            Method::LiveKeys { keyless_from, is_thorough, .. } => {
                let unique_end = walk.view.first_dirty_offset.filter(|_| !is_thorough).unwrap_or(0);
                live_keys(unique_end, keyless_from).find(&mut walk, table, pace, &mut add)?;
            }
            Method::Keys => {
                (keys, more_keys_from) = live_keys(0, Offset::MAX).list(&mut walk, LISTED_KEYS_MAX, pace)?;
            }
        }

        let (gaps, is_thinned) = (walk.gaps.values().rev().take(FINDINGS_MAX).copied().collect(), walk.is_thinned);
        let mut corruptions = walk.finish()?;
        corruptions.truncate(FINDINGS_MAX);
        Ok(Digest { sums, corruptions, gaps, is_thinned, keys, more_keys_from })
    }
}
