//! Takes the committed records out of the batches of a read. This module does no IO.
//!
//! An adopted topic may have compressed batches, transactions, and messages of magic 0 and 1.

use bytes::Bytes;
use milena_protocol::legacy::MessageView;
use milena_protocol::record_batch::{BatchError, BatchView, batches};
use milena_protocol::records::records;
use milena_protocol::{Codec, Offset, compression};

use super::api::{Position, Span};

/// Maximum size of the decompressed records of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// A callback for the key and the value of a record.
type Apply<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// The batches of one read.
#[derive(Debug)]
pub struct Batches {
    pub(super) span: Span,
    pub(super) bytes: Bytes,
}

/// The problems that [`Batches::replay`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replayed {
    /// The number of offsets without a record. Compaction may have removed a tombstone there.
    pub missing: i64,
    /// The number of batches that cannot be read to their end.
    pub unreadable: usize,
}

enum Entry<'a> {
    Batch(BatchView<'a>),
    Message(MessageView<'a>),
}

impl Batches {
    /// Where the next read begins.
    pub fn end(&self) -> Position {
        self.span.end
    }

    /// The first offset that the log has.
    pub fn log_start(&self) -> Offset {
        self.span.log_start
    }

    /// Whether no committed record follows.
    pub fn is_at_end(&self) -> bool {
        self.span.is_at_end
    }

    /// Gives every record to `apply`, except markers and those of aborted transactions. A missing key is empty.
    pub fn replay(&self, apply: &mut Apply<'_>) -> Replayed {
        let (start, end) = (self.span.start, self.span.end.offset);
        let (mut seen, mut unreadable, mut buffer) = (0, 0, Vec::new());
        for (entry, _) in entries(&self.bytes).take_while(|(_, next)| *next <= end) {
            let count = match entry {
                Entry::Batch(batch) => self.replay_batch(&batch, &mut buffer, apply),
                Entry::Message(message) => replay_message(&message, start, &mut buffer, apply),
            };
            seen += count.unwrap_or(0);
            unreadable += usize::from(count.is_none());
        }
        Replayed { missing: (end.saturating_sub(start) - seen).max(0), unreadable }
    }

    /// Returns the number of records, including those that were not applied.
    fn replay_batch(&self, batch: &BatchView<'_>, buffer: &mut Vec<u8>, apply: &mut Apply<'_>) -> Option<i64> {
        let header = batch.header();
        let is_aborted = header.attributes.is_transactional()
            && self.span.aborted.iter().any(|&(producer_id, first, last)| {
                producer_id == header.producer_id && (first..=last).contains(&header.base_offset)
            });
        if is_aborted || header.attributes.is_control() {
            return Some(i64::from(header.records_count));
        }

        let codec = header.attributes.codec().ok().filter(|_| batch.crc_is_valid())?;
        let bytes = if codec == Codec::None {
            batch.record_bytes()
        } else {
            compression::decompress_into(codec, batch.record_bytes(), DECOMPRESSED_BYTES_MAX, buffer).ok()?;
            buffer.as_slice()
        };
        let mut count = 0;
        for record in records(bytes, header.records_count) {
            let record = record.ok()?;
            if header.base_offset.saturating_add(i64::from(record.offset_delta)) >= self.span.start {
                apply(record.key.unwrap_or_default(), record.value);
                count += 1;
            }
        }
        Some(count)
    }
}

/// The offset after the last whole batch that ends at or below `bound`.
pub(super) fn end_of(bytes: &[u8], bound: Offset) -> Option<Offset> {
    entries(bytes).map(|(_, next)| next).take_while(|next| *next <= bound).last()
}

fn replay_message(
    message: &MessageView<'_>,
    start: Offset,
    buffer: &mut Vec<u8>,
    apply: &mut Apply<'_>,
) -> Option<i64> {
    message.check_crc().ok()?;
    let mut count = 0;
    for record in message.records(DECOMPRESSED_BYTES_MAX, buffer).ok()? {
        let record = record.ok()?;
        if record.offset >= start {
            apply(record.message.key().ok()?.unwrap_or_default(), record.message.value().ok()?);
            count += 1;
        }
    }
    Some(count)
}

/// The whole batches and messages at the start of `bytes`, each with the offset after it.
fn entries(bytes: &[u8]) -> impl Iterator<Item = (Entry<'_>, Offset)> {
    let mut walk = batches(bytes);
    std::iter::from_fn(move || {
        let rest = walk.rest();
        match walk.next()? {
            Ok(batch) => {
                let next = batch.header().next_offset();
                Some((Entry::Batch(batch), next))
            }
            Err(BatchError::OldMagic { .. }) => {
                let message = MessageView::parse(rest).ok()?;
                let next = message.offset().saturating_add(1);
                Some((Entry::Message(message), next))
            }
            Err(_) => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::Level;
    use milena_protocol::records::BatchBuilder;

    use super::*;

    fn batch(builder: BatchBuilder, base_offset: Offset, keys: &str) -> Vec<u8> {
        let mut builder = builder.base_offset(base_offset);
        for key in keys.as_bytes().chunks(1) {
            builder.append(0, Some(key), None, []);
        }
        builder.build().unwrap().to_vec()
    }

    /// Replays the offsets below `end`. Producer 7 has aborted a transaction at the offsets 2 and 3.
    fn replay(log: &[Vec<u8>], end: Offset) -> (String, i64, usize) {
        let end = Position { topic_id: 1, offset: end, record_epoch: 0, leader_epoch: 0 };
        let span = Span { start: 0, end, log_start: 0, is_at_end: true, aborted: vec![(7, 2, 3)] };
        let (batches, mut keys) = (Batches { span, bytes: log.concat().into() }, Vec::new());
        let Replayed { missing, unreadable } = batches.replay(&mut |key, _| keys.extend_from_slice(key));
        (String::from_utf8(keys).unwrap(), missing, unreadable)
    }

    #[test]
    fn applies_only_committed_records() {
        let transactional = || BatchBuilder::new().producer(7, 0, 0).transactional(true);
        let log = [
            batch(BatchBuilder::new().compression(Codec::Gzip, Level::DEFAULT), 0, "ab"),
            batch(transactional(), 2, "c"),
            batch(transactional().control(true), 3, "d"),
            batch(transactional(), 4, "e"),
            batch(transactional().control(true), 5, "f"),
            batch(BatchBuilder::new(), 6, "g"),
        ];
        assert_eq!(replay(&log, 6), ("abe".to_owned(), 0, 0));

        let bytes = log.concat();
        assert_eq!([7, 6, 1].map(|bound| end_of(&bytes, bound)), [Some(7), Some(6), None]);
        assert_eq!(end_of(&bytes[..bytes.len() - 1], 7), Some(6));
    }

    #[test]
    fn reports_gaps_and_unreadable_batches() {
        let mut log = [batch(BatchBuilder::new(), 0, "a"), batch(BatchBuilder::new(), 2, "c")];
        assert_eq!(replay(&log, 3), ("ac".to_owned(), 1, 0));
        *log[0].last_mut().unwrap() ^= 1;
        assert_eq!(replay(&log, 3), ("c".to_owned(), 2, 1));
    }
}
