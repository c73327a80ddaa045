//! Finds the batches in a planned range of a segment. It reads only their headers, so that the records can go by `sendfile`.

use std::ops::Range;

use milena_protocol::record_batch::{BATCH_HEADER_BYTES, BatchError};
use milena_protocol::{BatchHeader, FileRange, Offset};
use milena_replica::readers::Unresponsive;
use milena_replica::replica::partition::Partition;
use milena_share::Batch;
use milena_storage::{AbortedTransaction, disk};

/// After a batch below this size, one read fetches a block with many headers.
const SMALL_BATCH_BYTES: usize = 2 * 1024;
/// The size of such a read.
const BLOCK_BYTES: usize = 32 * 1024;

/// The whole batches at the beginning of a range.
#[derive(Debug, Default)]
pub(super) struct Batches {
    pub(super) batches: Vec<Batch>,
    /// For each batch, where it ends in the range.
    ends: Vec<usize>,
}

impl Batches {
    /// Finds the batches with the `wanted` offsets. A gap before the first one does not count against these.
    /// The search ends at bytes that cannot be read or are no batch: the check of the range reports them.
    pub(super) async fn find(
        partition: &Partition,
        range: &FileRange,
        wanted: Range<Offset>,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<Self, Unresponsive> {
        let mut found = Self::default();
        if disk::without_waiting(|| found.read(range, &wanted, &aborted)).is_some() {
            return Ok(found);
        }
        let range = range.clone();
        let from_device = partition.progress().read(move || {
            found.read(&range, &wanted, &aborted);
            found
        });
        Box::pin(from_device).await
    }

    /// The bytes of all batches.
    pub(super) fn bytes(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The bytes of the batches that contain these offsets, and at least one batch.
    pub(super) fn bytes_of(&self, first_offset: Offset, last_offset: Offset) -> Range<usize> {
        let first = self.batches.partition_point(|batch| batch.offsets.start <= first_offset).max(1) - 1;
        let last = self.batches.partition_point(|batch| batch.offsets.start <= last_offset).max(1) - 1;
        first.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[last]
    }

    /// Continues after the batches that were already found. `None` if a read fails.
    fn read(&mut self, range: &FileRange, wanted: &Range<Offset>, aborted: &[AbortedTransaction]) -> Option<()> {
        let (mut block, mut block_start, mut size) = (Vec::new(), 0, usize::MAX);
        loop {
            let (position, next_offset) = (self.bytes(), self.batches.last().map(|batch| batch.offsets.end));
            let gap = self.batches.first().map_or(0, |first| (first.offsets.start - wanted.start).max(0));
            if position == range.len || next_offset.is_some_and(|offset| offset - gap >= wanted.end) {
                return Some(());
            }
            let left = range.len - position;
            if position + BATCH_HEADER_BYTES.min(left) > block_start + block.len() {
                block = vec![0; left.min(if size < SMALL_BATCH_BYTES { BLOCK_BYTES } else { BATCH_HEADER_BYTES })];
                block_start = position;
                range.source.read_exact_at(&mut block, range.position + position as u64).ok()?;
            }

            match batch_at(&block[position - block_start..], next_offset.unwrap_or(wanted.start), aborted) {
                Some((batch, bytes)) if bytes <= left && next_offset.is_none_or(|next| batch.offsets.start >= next) => {
                    size = bytes;
                    self.batches.push(batch);
                    self.ends.push(position + size);
                }
                _ => return Some(()),
            }
        }
    }
}

/// The batch that begins with these bytes, and its size. A message of an old format names only its last offset.
fn batch_at(bytes: &[u8], next_offset: Offset, aborted: &[AbortedTransaction]) -> Option<(Batch, usize)> {
    let (batch, size) = match BatchHeader::parse(bytes) {
        Ok(header) => {
            let contains_it = |transaction: &AbortedTransaction| {
                transaction.producer_id == header.producer_id
                    && (transaction.first_offset..transaction.last_offset).contains(&header.base_offset)
            };
            let is_aborted = header.attributes.is_transactional() && aborted.iter().any(contains_it);
            (Batch { offsets: header.base_offset..header.next_offset(), is_aborted }, header.size_in_bytes())
        }
        Err(BatchError::OldMagic { size_in_bytes, .. }) => {
            let last_offset = Offset::from_be_bytes(*bytes.first_chunk()?);
            (Batch { offsets: next_offset..last_offset.checked_add(1)?, is_aborted: false }, size_in_bytes)
        }
        Err(_) => return None,
    };
    (batch.offsets.start >= 0 && !batch.offsets.is_empty()).then_some((batch, size))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_protocol::FileSource;
    use milena_protocol::legacy::{Magic, MessageSetBuilder};
    use milena_protocol::record_batch::set_base_offset;
    use milena_protocol::records::BatchBuilder;

    use super::*;

    #[derive(Debug)]
    struct InMemory(Vec<u8>);

    impl FileSource for InMemory {
        fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
            None
        }

        fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> std::io::Result<()> {
            std::io::Read::read_exact(&mut &self.0[position as usize..], buffer)
        }
    }

    fn batch(offset: Offset, value_bytes: usize) -> Vec<u8> {
        let mut batch = BatchBuilder::new().append(0, None, Some(&vec![7; value_bytes]), []).build().unwrap();
        set_base_offset(&mut batch, offset);
        batch.to_vec()
    }

    fn find(bytes: &[u8], wanted: Range<Offset>) -> Batches {
        let range = FileRange { source: Arc::new(InMemory(bytes.to_vec())), position: 0, len: bytes.len() };
        let mut found = Batches::default();
        found.read(&range, &wanted, &[]);
        found
    }

    fn starts(found: &Batches) -> Vec<Offset> {
        found.batches.iter().map(|batch| batch.offsets.start).collect()
    }

    #[test]
    fn finds_the_whole_batches_with_the_wanted_offsets() {
        let batches: Vec<_> =
            (100..1100).map(|offset| batch(offset, if offset % 400 == 0 { 40_000 } else { 9 })).collect();
        let (log, size) = (batches.concat(), batches[0].len());
        assert_eq!(starts(&find(&log, 100..103)), [100, 101, 102]);
        assert_eq!(starts(&find(&log, 50..52)), [100, 101]);
        assert_eq!(find(&log, 100..Offset::MAX).bytes(), log.len());
        assert_eq!(find(&log, 100..110).bytes_of(102, 104), 2 * size..5 * size);
        for cut in 2 * size..3 * size {
            assert_eq!(starts(&find(&log[..cut], 100..200)), [100, 101], "{cut} bytes");
        }
    }

    #[test]
    fn an_old_message_covers_the_offsets_since_the_one_before() {
        let mut messages = MessageSetBuilder::new(Magic::V1);
        messages.append(3, 0, None, None);
        messages.append(7, 0, None, None);
        let found = find(&[&messages.build().unwrap()[..], &batch(8, 1), &batch(2, 1)].concat(), 2..20);
        assert_eq!(starts(&found), [2, 4, 8]);
    }
}
