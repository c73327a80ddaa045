//! Hashes the keys of upcoming records and prefetches their slots in the key map, so that the cache misses overlap.
//!
//! [`Lookahead::hash`] returns the correct hash whether or not the key was prefetched.

use milena_protocol::compression::Codec;
use milena_protocol::record_batch::{BatchHeader, batches};
use milena_protocol::records::{Records, records};
use milena_protocol::types::Offset;

use super::key_map::{KeyHash, KeyMap};

/// Number of slots that are prefetched at once: 16 KiB of cache lines.
const RECORDS_AHEAD: usize = 256;

/// The precomputed key hashes of upcoming records.
#[derive(Debug, Default)]
pub(super) struct Lookahead {
    /// By offset, ascending.
    hashes: Vec<(Offset, KeyHash)>,
    next: usize,
}

impl Lookahead {
    /// Call it before a batch is read. Prefetches the keys of the uncompressed batches in `bytes`.
    pub(super) fn before_batch(&mut self, keys: &KeyMap, bytes: &[u8]) {
        if self.next < self.hashes.len() {
            return;
        }
        let plain =
            |header: &BatchHeader| !header.attributes.is_control() && header.attributes.codec() == Ok(Codec::None);
        let following = batches(bytes).map_while(Result::ok).filter(|batch| plain(batch.header()));
        self.prefetch(
            keys,
            following
                .flat_map(|batch| keyed(batch.header(), records(batch.record_bytes(), batch.header().records_count))),
        );
    }

    /// Call it before a record is read. `rest` begins with that record.
    #[inline]
    pub(super) fn before_record(&mut self, keys: &KeyMap, header: &BatchHeader, rest: &Records<'_>) {
        if self.next >= self.hashes.len() {
            self.prefetch(keys, keyed(header, rest.clone()));
        }
    }

    fn prefetch<'a>(&mut self, keys: &KeyMap, following: impl Iterator<Item = (Offset, &'a [u8])>) {
        self.hashes.clear();
        self.next = 0;
        self.hashes.extend(following.take(RECORDS_AHEAD).map(|(offset, key)| (offset, keys.hash(key))));
        keys.prefetch(self.hashes.iter().map(|(_, hash)| *hash));
    }

    /// The hash of the key at `offset`. Call it with ascending offsets.
    #[inline]
    pub(super) fn hash(&mut self, keys: &KeyMap, offset: Offset, key: &[u8]) -> KeyHash {
        while let Some((known, hash)) = self.hashes.get(self.next)
            && *known <= offset
        {
            self.next += 1;
            if *known == offset {
                return *hash;
            }
        }
        keys.hash(key)
    }

    /// Discards the precomputed hashes. Call it before another segment is read.
    pub(super) fn forget(&mut self) {
        self.hashes.clear();
        self.next = 0;
    }
}

fn keyed<'a>(header: &BatchHeader, records: Records<'a>) -> impl Iterator<Item = (Offset, &'a [u8])> + use<'a> {
    let base_offset = header.base_offset;
    let keyed = |record: milena_protocol::records::RecordView<'a>| Some((i64::from(record.offset_delta), record.key?));
    records.map_while(Result::ok).filter_map(keyed).map(move |(delta, key)| (base_offset + delta, key))
}
