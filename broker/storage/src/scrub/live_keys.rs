//! Finds the live records of a compacted log in bounded memory: the last committed record of each key, unless it is a tombstone.
//!
//! Only the keys of the part that is not compacted are held. If they do not fit, they are divided by their hashes, and each
//! class takes another pass.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hasher as _;
use std::ops::Range;

use milena_protocol::types::{Offset, ProducerId};
use siphasher::sip128::{Hasher128 as _, SipHasher13};

use super::error::ScrubError;
use super::walk::Walk;
use crate::compaction::{Pace, each_record};

pub(super) struct LiveKeys<'a> {
    pub(super) offsets: Range<Offset>,
    /// No key repeats below this offset.
    pub(super) unique_end: Offset,
    pub(super) keyless_from: Offset,
    pub(super) keys_max: usize,
    /// Later records in another log have these keys, so they do not count.
    pub(super) replaced: &'a BTreeSet<u64>,
    pub(super) secret: [u64; 2],
}

/// The keys whose hashes have `value` in the bits of `mask`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Class {
    mask: u64,
    value: u64,
}

impl Class {
    const ALL: Class = Class { mask: 0, value: 0 };

    fn has(self, key: (u64, u64)) -> bool {
        key.0 & self.mask == self.value
    }

    /// Keeps one half, and returns the other.
    fn split(&mut self) -> Class {
        let bit = self.mask.wrapping_add(1);
        self.mask |= bit;
        Class { value: self.value | bit, ..*self }
    }
}

/// A committed record.
struct Record {
    offset: Offset,
    key: Option<(u64, u64)>,
    /// Covers the offset, the key and the value. A tombstone has none.
    hash: Option<u64>,
}

/// The first offset of each aborted transaction, by its producer and its marker.
type Aborted = BTreeMap<(ProducerId, Offset), Offset>;

impl LiveKeys<'_> {
    /// Calls `add` with the offset and the hash of each live record, in any order.
    pub(super) fn find(
        &self,
        walk: &mut Walk<'_>,
        pace: &mut Pace<'_>,
        add: &mut dyn FnMut(Offset, u64),
    ) -> Result<(), ScrubError> {
        let (Range { start, end }, aborted) = (self.offsets.clone(), self.begin(walk, pace)?);
        let (unique_end, mut classes) = (self.unique_end.min(end).max(start), vec![Class::ALL]);
        while let Some(mut class) = classes.pop().filter(|_| !walk.has_found_damage()) {
            let is_first = class == Class::ALL;
            let mut newest = HashMap::new();
            self.each(walk, &(unique_end..end), &aborted, pace, &mut |record| match record.key {
                Some(key) if class.has(key) => {
                    newest.insert(key, (record.offset, record.hash));
                    if newest.len() > self.keys_max.max(1) {
                        classes.push(class.split());
                        newest.retain(|key, _| class.has(*key));
                    }
                }
                None if is_first => record.hash.into_iter().for_each(|hash| add(record.offset, hash)),
                _ => {}
            })?;
            self.each(walk, &(start..unique_end), &aborted, pace, &mut |record| {
                let is_live = record.key.map_or(is_first, |key| class.has(key) && !newest.contains_key(&key));
                record.hash.filter(|_| is_live).into_iter().for_each(|hash| add(record.offset, hash));
            })?;
            newest
                .into_values()
                .filter_map(|(offset, hash)| Some((offset, hash?)))
                .for_each(|(offset, hash)| add(offset, hash));
        }
        Ok(())
    }

    /// The hashes of the keys of all committed records, also of tombstones. It fails if there are more than `max`.
    pub(super) fn list(
        &self,
        walk: &mut Walk<'_>,
        max: usize,
        pace: &mut Pace<'_>,
    ) -> Result<BTreeSet<u64>, ScrubError> {
        let (aborted, mut keys) = (self.begin(walk, pace)?, BTreeSet::new());
        self.each(walk, &self.offsets, &aborted, pace, &mut |record| {
            if keys.len() <= max {
                keys.extend(record.key.map(|key| key.0));
            }
        })?;
        if keys.len() > max { Err(ScrubError::Unfit(format!("more than {max} keys have changed"))) } else { Ok(keys) }
    }

    /// Opens the files, and returns the aborted transactions.
    fn begin(&self, walk: &mut Walk<'_>, pace: &mut Pace<'_>) -> Result<Aborted, ScrubError> {
        let Range { start, end } = self.offsets;
        walk.pin(&self.offsets)?;
        // The walk reports a `.txnindex` that cannot be read.
        let aborted = walk.view.aborted_transactions(start, end).or_else(|error| {
            walk.run(&self.offsets, pace, &mut |_| Ok(()))?;
            if walk.has_found_damage() { Ok(Vec::new()) } else { Err(ScrubError::from(error)) }
        })?;
        Ok(aborted.iter().map(|it| ((it.producer_id, it.last_offset), it.first_offset)).collect())
    }

    fn each(
        &self,
        walk: &mut Walk<'_>,
        offsets: &Range<Offset>,
        aborted: &Aborted,
        pace: &mut Pace<'_>,
        visit: &mut dyn FnMut(Record),
    ) -> Result<(), ScrubError> {
        walk.run(offsets, pace, &mut |scanned| {
            let (header, producer_id) = (&scanned.header, scanned.header.producer_id);
            let mut later_aborts = aborted.range((producer_id, header.base_offset)..=(producer_id, Offset::MAX));
            let is_aborted = header.attributes.is_transactional()
                && later_aborts.next().is_some_and(|(_, first_offset)| *first_offset <= header.last_offset());
            if header.attributes.is_control() || is_aborted {
                return Ok(());
            }
            each_record(scanned, |offset, key, value| {
                if offsets.contains(&offset) && (key.is_some() || offset >= self.keyless_from) {
                    let record = self.record(offset, key, value);
                    if record.key.is_none_or(|key| !self.replaced.contains(&key.0)) {
                        visit(record);
                    }
                }
            })
        })
    }

    fn record(&self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) -> Record {
        let mut hasher = SipHasher13::new_with_keys(self.secret[0], self.secret[1]);
        let key = key.map(|key| hasher.hash(key).as_u64());
        let hash = value.map(|value| {
            hasher.write(&offset.to_be_bytes());
            hasher.write(&key.unwrap_or_default().1.to_be_bytes());
            hasher.write(value);
            hasher.finish128().h1
        });
        Record { offset, key, hash }
    }
}
