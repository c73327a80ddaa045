//! Finds the live records of a compacted log in bounded memory: the last committed record of each key, unless it is a tombstone.
//!
//! The log is read once. Usually only the keys of the part that is not compacted go into the [`KeyTable`].

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::ops::Range;

use milena_protocol::types::{Offset, ProducerId};
use siphasher::sip128::{Hasher128 as _, SipHasher13};

use super::error::ScrubError;
use super::key_table::KeyTable;
use super::walk::Walk;
use crate::compaction::{Pace, each_record};

pub(super) struct LiveKeys {
    pub(super) offsets: Range<Offset>,
    /// No key repeats below this offset.
    pub(super) unique_end: Offset,
    pub(super) keyless_from: Offset,
    pub(super) secret: [u64; 2],
}

/// A committed record.
struct Record {
    offset: Offset,
    key: Option<u64>,
    /// Covers the offset, the key and the value. It is 0 for a tombstone.
    hash: u64,
}

/// The first offset of each aborted transaction, by its producer and its marker.
type Aborted = BTreeMap<(ProducerId, Offset), Offset>;

impl LiveKeys {
    /// Calls `add` with the offset and the hash of each live record, in any order.
    pub(super) fn find(
        &self,
        walk: &mut Walk<'_>,
        mut table: KeyTable,
        pace: &mut Pace<'_>,
        add: &mut dyn FnMut(Offset, u64),
    ) -> Result<(), ScrubError> {
        let (Range { start, end }, aborted) = (self.offsets.clone(), self.begin(walk, pace)?);
        let unique_end = self.unique_end.min(end).max(start);
        for (offsets, is_unique) in [(unique_end..end, false), (start..unique_end, true)] {
            self.each(walk, &offsets, &aborted, pace, &mut |Record { offset, key, hash }| {
                match key.map(|key| (key, table.contains(key).filter(|_| is_unique))) {
                    Some((key, None)) => table.insert((key, offset, hash))?,
                    None | Some((_, Some(false))) if hash != 0 => add(offset, hash),
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(table.finish(add)?)
    }

    /// The hashes of the first `max` keys of the committed records, also of tombstones. Also returns the offset of the next key.
    pub(super) fn list(
        &self,
        walk: &mut Walk<'_>,
        max: usize,
        pace: &mut Pace<'_>,
    ) -> Result<(BTreeSet<u64>, Option<Offset>), ScrubError> {
        let (aborted, mut keys, mut next) = (self.begin(walk, pace)?, BTreeSet::new(), None);
        walk.skips_earlier_batches = true;
        let listed = self.each(walk, &self.offsets, &aborted, pace, &mut |record| {
            if keys.len() == max {
                next = Some(record.offset);
                return Err(ScrubError::Stopped);
            }
            keys.extend(record.key);
            Ok(())
        });
        if next.is_some() { Ok((keys, next)) } else { listed.map(|()| (keys, None)) }
    }

    /// Opens the files, and returns the aborted transactions.
    fn begin(&self, walk: &mut Walk<'_>, pace: &mut Pace<'_>) -> Result<Aborted, ScrubError> {
        let Range { start, end } = self.offsets;
        walk.pin(&self.offsets)?;
        // The walk reports a `.txnindex` that cannot be read.
        let aborted = walk.view.aborted_transactions(start, end).or_else(|error| {
            walk.run(&self.offsets, pace, &mut |_| Ok(()))?;
            if walk.has_found_corruption() { Ok(Vec::new()) } else { Err(ScrubError::from(error)) }
        })?;
        Ok(aborted.iter().map(|it| ((it.producer_id, it.last_offset), it.first_offset)).collect())
    }

    fn each(
        &self,
        walk: &mut Walk<'_>,
        offsets: &Range<Offset>,
        aborted: &Aborted,
        pace: &mut Pace<'_>,
        visit: &mut dyn FnMut(Record) -> Result<(), ScrubError>,
    ) -> Result<(), ScrubError> {
        let failure = RefCell::new(None);
        let mut pace = |bytes| failure.borrow().is_none() && pace(bytes);
        let walked = walk.run(offsets, &mut pace, &mut |scanned| {
            let (header, producer_id) = (&scanned.header, scanned.header.producer_id);
            let mut later_aborts = aborted.range((producer_id, header.base_offset)..=(producer_id, Offset::MAX));
            let is_aborted = header.attributes.is_transactional()
                && later_aborts.next().is_some_and(|(_, first_offset)| *first_offset <= header.last_offset());
            if header.attributes.is_control() || is_aborted {
                return Ok(());
            }
            each_record(scanned, |offset, key, value| {
                let counts = offsets.contains(&offset) && (key.is_some() || offset >= self.keyless_from);
                if counts && failure.borrow().is_none() {
                    failure.replace(visit(self.record(offset, key, value)).err());
                }
            })
        });
        failure.take().map_or(walked, Err)
    }

    fn record(&self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) -> Record {
        let mut hasher = SipHasher13::new_with_keys(self.secret[0], self.secret[1]);
        let key = key.map(|key| hasher.hash(key).as_u64());
        let hash = value.map_or(0, |value| {
            hasher.write(&offset.to_be_bytes());
            hasher.write(&key.unwrap_or_default().1.to_be_bytes());
            hasher.write(value);
            hasher.finish128().h1
        });
        Record { offset, key: key.map(|key| key.0), hash }
    }
}
