//! The last offset of each key in the dirty part of a log, in bounded memory.
//!
//! A key is identified by 96 bits of its keyed hash. A collision is too improbable for any real log, and cannot be
//! constructed without the secret. The map holds as many keys as Kafka's, whose entries take 24 bytes. Entries here
//! take 16, so the table is never crowded and a lookup ends after one or two probes. The table begins small and grows.
//! Source: `SkimpyOffsetMap` (MD5).
//!
//! Nearly every lookup in a large table is a cache miss. [`KeyMap::prefetch`] loads many slots in advance, which takes
//! hardly longer than one miss.

use milena_protocol::types::Offset;
use siphasher::sip128::SipHasher13;

/// Bytes that Kafka counts for a key.
const KAFKA_ENTRY_BYTES: usize = 24;
/// Bytes to budget for a slot. A slot takes 16 bytes, but the old and the new table coexist during growth, which adds a
/// quarter.
const ENTRY_BYTES: usize = 20;
const SLOTS_MIN: usize = 1 << 12;
/// The factor by which the table grows.
const GROWTH: usize = 4;
/// An offset is stored as its distance from the first offset, plus one. 0 marks a free slot.
const DISTANCE_MAX: i64 = u32::MAX as i64 - 1;

/// The hash that identifies a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyHash {
    high: u64,
    low: u64,
}

/// The memory limits of the key map.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyMapLimits {
    /// One thread's share of `log.cleaner.dedupe.buffer.size`.
    pub bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`.
    pub load_factor: f64,
}

impl KeyMapLimits {
    /// How many keys fit.
    pub fn keys_max(&self) -> usize {
        let slots = self.bytes.min(i32::MAX as usize) / KAFKA_ENTRY_BYTES;
        ((slots as f64 * self.load_factor) as usize).clamp(1, slots.max(1))
    }
}

/// A hash table from key hashes to offsets, with linear probing.
#[derive(Debug)]
pub(super) struct KeyMap {
    secret: [u64; 2],
    /// Two words each: 64 bits of the hash; 32 more and the distance.
    entries: Vec<[u64; 2]>,
    slots_max: usize,
    keys: usize,
    keys_max: usize,
    first_offset: Offset,
    latest_offset: Offset,
}

impl KeyMap {
    /// An empty map for records of `first_offset..end_offset`; it takes no more memory than they can need.
    pub(super) fn new(limits: KeyMapLimits, secret: [u64; 2], first_offset: Offset, end_offset: Offset) -> KeyMap {
        let keys_max = limits.keys_max();
        let offsets = usize::try_from(end_offset.saturating_sub(first_offset)).unwrap_or(0);
        let needed = offsets.saturating_mul(2).max(16);
        let slots_max = (limits.bytes / ENTRY_BYTES).max(keys_max + 1).min(needed);
        let entries = vec![[0; 2]; slots_max.min(SLOTS_MIN)];
        KeyMap { secret, entries, slots_max, keys: 0, keys_max, first_offset, latest_offset: -1 }
    }

    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        let hash = SipHasher13::new_with_keys(self.secret[0], self.secret[1]).hash(key);
        KeyHash { high: hash.h1, low: hash.h2 }
    }

    /// Whether the map cannot take a record at `offset`.
    pub(super) fn is_full_for(&self, offset: Offset) -> bool {
        self.keys >= self.keys_max || offset - self.first_offset > DISTANCE_MAX
    }

    /// Sets the last offset of a key. The map must not be full.
    pub(super) fn put(&mut self, hash: KeyHash, offset: Offset) {
        let distance = (offset - self.first_offset + 1) as u64 & 0xffff_ffff;
        let slot = self.slot_of(hash);
        let entry = &mut self.entries[slot];
        let is_new = entry[1] == 0;
        *entry = [hash.high, (hash.low & 0xffff_ffff_0000_0000) | distance];
        self.latest_offset = offset;
        if is_new {
            self.keys += 1;
            if self.keys * 2 > self.entries.len() && self.entries.len() < self.slots_max {
                self.grow();
            }
        }
    }

    #[cold]
    fn grow(&mut self) {
        let slots = (self.entries.len() * GROWTH).min(self.slots_max);
        let smaller = std::mem::replace(&mut self.entries, vec![[0; 2]; slots]);
        for [high, low] in smaller.into_iter().filter(|[_, low]| *low != 0) {
            let slot = self.slot_of(KeyHash { high, low });
            self.entries[slot] = [high, low];
        }
    }

    /// Loads the slots of these keys into the CPU cache.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = KeyHash>) {
        let seen = hashes.fold(0, |seen, hash| seen ^ self.entries[self.first_slot_of(hash)][1]);
        std::hint::black_box(seen);
    }

    /// The last offset of a key, if the map has it.
    pub(super) fn get(&self, hash: KeyHash) -> Option<Offset> {
        let [_, word] = *self.entries.get(self.slot_of(hash))?;
        (word != 0).then(|| self.first_offset + (word & 0xffff_ffff) as i64 - 1)
    }

    /// Where the search for a key begins.
    fn first_slot_of(&self, hash: KeyHash) -> usize {
        ((u128::from(hash.high) * self.entries.len() as u128) >> 64) as usize
    }

    /// The slot of a key, or the free slot that it would get. There is always a free slot.
    fn slot_of(&self, hash: KeyHash) -> usize {
        let slots = self.entries.len();
        let mut slot = self.first_slot_of(hash);
        loop {
            let [high, word] = self.entries[slot];
            if word == 0 || (high == hash.high && (word ^ hash.low) >> 32 == 0) {
                return slot;
            }
            slot = if slot + 1 == slots { 0 } else { slot + 1 };
        }
    }

    /// The last offset that the map covers, or -1. Later records must not be filtered by the map.
    pub(super) fn latest_offset(&self) -> Offset {
        self.latest_offset
    }

    /// The records up to `offset` were seen, whether they have keys or not.
    pub(super) fn seen_up_to(&mut self, offset: Offset) {
        self.latest_offset = offset;
    }

    /// How full the map is, as Kafka counts it: 0 to 1.
    pub(super) fn utilization(&self, limits: KeyMapLimits) -> f64 {
        self.keys as f64 / (limits.bytes / KAFKA_ENTRY_BYTES).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn as_many_keys_as_in_kafka_fit() {
        let limits = KeyMapLimits { bytes: 128 * 1024 * 1024, load_factor: 0.9 };
        assert_eq!(limits.keys_max(), 5_033_164);
        assert_eq!(KeyMapLimits { bytes: 240, load_factor: 0.9 }.keys_max(), 9);
    }

    #[test]
    fn a_map_is_full_at_its_keys_or_where_distances_end() {
        let mut map = KeyMap::new(KeyMapLimits { bytes: 240, load_factor: 0.9 }, [1, 2], 100, 1_000);
        for offset in 100..109 {
            assert!(!map.is_full_for(offset));
            map.put(map.hash(&offset.to_be_bytes()), offset);
        }
        assert!(map.is_full_for(109));
        let map = KeyMap::new(KeyMapLimits { bytes: 240, load_factor: 0.9 }, [1, 2], 100, i64::MAX);
        assert!(!map.is_full_for(100 + DISTANCE_MAX) && map.is_full_for(101 + DISTANCE_MAX));
    }

    #[test]
    fn a_table_that_grows_forgets_nothing() {
        let mut map = KeyMap::new(KeyMapLimits { bytes: 24 * 40_000, load_factor: 0.9 }, [5, 6], 0, 1 << 30);
        let key = |offset: i64| (offset % 30_000).to_be_bytes();
        (0..60_000).for_each(|offset| map.put(map.hash(&key(offset)), offset));
        assert_eq!(map.keys, 30_000);
        assert!((30_000..60_000).all(|offset| map.get(map.hash(&key(offset))) == Some(offset)));
        assert_eq!(map.get(map.hash(b"another")), None);
    }

    proptest! {
        #[test]
        fn knows_the_last_offset_of_every_key(keys in proptest::collection::vec(0u16..200, 0..400), first in 0i64..1 << 40) {
            let limits = KeyMapLimits { bytes: 24 * 250, load_factor: 0.9 };
            let mut map = KeyMap::new(limits, [3, 4], first, first + keys.len() as i64);
            let mut model = BTreeMap::new();
            for (offset, key) in (first..).zip(&keys) {
                prop_assert!(!map.is_full_for(offset));
                map.put(map.hash(&key.to_be_bytes()), offset);
                model.insert(*key, offset);
            }
            for key in 0..200u16 {
                prop_assert_eq!(map.get(map.hash(&key.to_be_bytes())), model.get(&key).copied());
            }
        }
    }
}
