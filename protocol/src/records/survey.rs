//! Checks the structure of a batch's records in one tight loop, and summarises them.

use super::read_record;
use crate::checksum;
use crate::record_batch::BatchView;

/// Bytes that the checksum reads before the walk follows. They fit into the first-level cache, and are one round of the
/// fastest loop of the crate `crc32c` if they begin at a multiple of eight.
const BLOCK_BYTES: usize = 24 << 10;

/// A summary of all records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The smallest timestamp delta; `i64::MAX` without records.
    pub timestamp_delta_min: i64,
    /// The largest timestamp delta; `i64::MIN` without records.
    pub timestamp_delta_max: i64,
    /// Whether the offset deltas are 0, 1, 2 …
    pub offsets_in_order: bool,
    /// Whether every record has a key.
    pub has_keys: bool,
}

/// Checks the structure of the records as [`Records`](super::Records) does. `None` if it is broken.
pub fn survey(bytes: &[u8], count: i32) -> Option<Survey> {
    Walk::new(bytes).until(0)?.finish(count)
}

/// The computed checksum of an uncompressed batch, and the survey of its records. The checksum also covers a broken batch.
///
/// The checksum reads a block first, which loads it into the processor's cache. The records of that block are checked next.
/// Alone, that check would wait for memory, because each record's position depends on the record before it.
pub fn checksum_and_survey(batch: &BatchView<'_>) -> (u32, Option<Survey>) {
    let (mut crc, mut unread) = (0, batch.checksummed_bytes());
    let mut walk = Some(Walk::new(batch.record_bytes()));
    while !unread.is_empty() {
        let size = unread.len().min(BLOCK_BYTES.saturating_add(unread.as_ptr().align_offset(8)));
        crc = checksum::append(crc, &unread[..size]);
        unread = &unread[size..];
        walk = walk.and_then(|walk| walk.until(unread.len()));
    }
    (crc, walk.and_then(|walk| walk.finish(batch.header().records_count)))
}

/// A survey of the first `count` records, and the bytes after them.
struct Walk<'a> {
    bytes: &'a [u8],
    count: i32,
    survey: Survey,
}

impl<'a> Walk<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        let survey = Survey {
            timestamp_delta_min: i64::MAX,
            timestamp_delta_max: i64::MIN,
            offsets_in_order: true,
            has_keys: true,
        };
        Self { bytes, count: 0, survey }
    }

    /// Reads records until at most `left` bytes remain. `None` at a broken one.
    #[inline(never)]
    fn until(self, left: usize) -> Option<Self> {
        let Self { mut bytes, mut count, mut survey } = self;
        while bytes.len() > left {
            let record = read_record(&mut bytes).ok()?;
            survey.timestamp_delta_min = survey.timestamp_delta_min.min(record.timestamp_delta);
            survey.timestamp_delta_max = survey.timestamp_delta_max.max(record.timestamp_delta);
            survey.offsets_in_order &= record.offset_delta == count;
            survey.has_keys &= record.key.is_some();
            count += 1;
        }
        Some(Self { bytes, count, survey })
    }

    fn finish(self, declared_count: i32) -> Option<Survey> {
        (self.count == declared_count.max(0)).then_some(self.survey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{BatchBuilder, records};

    #[test]
    fn blocks_change_neither_the_checksum_nor_the_survey() {
        let (mut builder, value) = (BatchBuilder::new(), vec![1_u8; 2 * BLOCK_BYTES]);
        for index in 0..600_usize {
            let size = if index == 300 { value.len() } else { index % 200 };
            builder.append(index as i64, None, Some(&value[..size]), []);
        }
        let sound = builder.build().unwrap();
        let expected =
            Survey { timestamp_delta_min: 0, timestamp_delta_max: 599, offsets_in_order: true, has_keys: false };
        assert_eq!(checksum_and_survey(&BatchView::parse(&sound).unwrap()).1, Some(expected));

        // Nothing, the count of records (down and up), the length of the first record, and the last byte.
        for (position, bits) in [(0, 0), (60, 8), (60, 1), (61, 2), (sound.len() - 1, 1)] {
            let mut bytes = sound.to_vec();
            bytes[position] ^= bits;
            let batch = BatchView::parse(&bytes).unwrap();
            let (record_bytes, count) = (batch.record_bytes(), batch.header().records_count);
            let wanted = records(record_bytes, count).all(|record| record.is_ok()).then_some(expected);
            assert_eq!(wanted.is_some(), bits == 0);
            assert_eq!(checksum_and_survey(&batch), (batch.computed_crc(), wanted), "byte {position}");
            assert_eq!(survey(record_bytes, count), wanted, "byte {position}");
        }
    }
}
