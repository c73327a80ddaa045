//! Composes a batch of dead letters (KIP-1191).
//!
//! A letter has six headers that name its record, and the time of its writing. A copy adds the record's key and value, but not
//! its headers. Source: `ShareGroupDLQStateManager`, `ShareGroupDLQRecordFetcher`.

use std::collections::BTreeMap;

use milena_protocol::compression::decompress_into;
use milena_protocol::legacy::MessageView;
use milena_protocol::records::{BatchBuilder, Header, records};
use milena_protocol::{BatchHeader, BatchView, Offset, Timestamp};

use crate::{Cause, DeadRecord};

/// Maximum size of a batch with several letters.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum decompressed size of a batch of the log.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 28;

/// A key and a value.
type Content<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// The values that all letters of one group and one partition have in common.
#[derive(Clone, Copy, Debug)]
pub struct Letters<'a> {
    /// The group's id.
    pub group: &'a str,
    /// The topic of the records.
    pub topic: &'a str,
    /// The partition of the records.
    pub partition: i32,
    /// The timestamp of the letters.
    pub now: Timestamp,
    /// `errors.deadletterqueue.copy.record.enable`
    pub has_copies: bool,
    /// The largest batch that the dead-letter topic takes.
    pub bytes_max: usize,
}

/// The letters for a prefix of the dead records.
#[derive(Debug, Default)]
pub struct Composed {
    /// The letters. There are none if all these records are control records.
    pub batch: BatchBuilder,
    /// The number of records that may be archived once the batch is written.
    pub settled: usize,
    /// The first record whose copy is too large for the topic. Its letter has only headers.
    pub too_large: Option<Offset>,
}

impl Letters<'_> {
    /// Composes letters without copies.
    pub fn without_log(&self, dead: &[DeadRecord]) -> Composed {
        let mut composed = Composed::default();
        for record in dead {
            if !self.add(&mut composed, record, (None, None)) {
                break;
            }
        }
        composed
    }

    /// Composes the letters of the records up to the last whole batch in `log`, which was read from the first record's offset.
    ///
    /// A control record gets no letter. A record that compaction has removed, or that cannot be decoded, gets one without a copy.
    pub fn with_log(&self, dead: &[DeadRecord], mut log: &[u8]) -> Composed {
        let (mut composed, mut scratch) = (Composed::default(), Vec::new());
        // Stop after a batch that is large when decompressed. That limits the work of one call.
        while scratch.len() <= BATCH_BYTES_MAX
            && let Ok(header) = BatchHeader::parse(log).or_else(|_| MessageView::peek_batch_header(log))
            && let Some((batch, rest)) = log.split_at_checked(header.size_in_bytes())
        {
            log = rest;
            let left = &dead[composed.settled..];
            let covered = &left[..left.partition_point(|record| record.offset <= header.last_offset())];
            let copies = if self.has_copies && !covered.is_empty() {
                contents(batch, covered, &mut scratch).unwrap_or_default()
            } else {
                BTreeMap::new()
            };
            for record in covered {
                if header.attributes.is_control() && record.offset >= header.base_offset {
                    composed.settled += 1;
                } else if !self.add(&mut composed, record, copies.get(&record.offset).copied().unwrap_or_default()) {
                    return composed;
                }
            }
        }
        composed
    }

    /// Adds a letter, unless the batch is full. The first letter is added even if the topic cannot take its headers.
    fn add(&self, composed: &mut Composed, record: &DeadRecord, copy: Content<'_>) -> bool {
        let (partition, offset) = (self.partition.to_string(), record.offset.to_string());
        let delivery_count = record.delivery_count.to_string();
        let message = match record.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", self.topic),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", self.group),
            ("__dlq.errors.delivery.count", delivery_count.as_str()),
            ("__dlq.errors.message", message),
        ]
        .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        let bytes_alone =
            |(key, value): Content<'_>| BatchBuilder::new().append(self.now, key, value, headers).uncompressed_bytes();

        let copy_bytes = copy.0.map_or(0, <[u8]>::len) + copy.1.map_or(0, <[u8]>::len);
        let fits = copy_bytes <= self.bytes_max && bytes_alone(copy) <= self.bytes_max;
        let (key, value) = if fits { copy } else { (None, None) };
        // Half of the limit, because the topic's `compression.type` can make a batch larger.
        let batch_bytes_max = (self.bytes_max / 2).min(BATCH_BYTES_MAX);
        if composed.batch.count() > 0
            && composed.batch.uncompressed_bytes() + bytes_alone((key, value)) > batch_bytes_max
        {
            return false;
        }

        composed.batch.append(self.now, key, value, headers);
        composed.settled += 1;
        if !fits && copy_bytes > 0 {
            composed.too_large.get_or_insert(record.offset);
        }
        true
    }
}

/// The keys and values of the wanted records in a batch, or in a message of an old format.
fn contents<'a>(
    bytes: &'a [u8],
    wanted: &[DeadRecord],
    scratch: &'a mut Vec<u8>,
) -> Option<BTreeMap<Offset, Content<'a>>> {
    let is_wanted = |offset: Offset| wanted.binary_search_by_key(&offset, |record| record.offset).is_ok();
    let Ok(batch) = BatchView::parse(bytes) else {
        let messages = MessageView::parse(bytes).ok()?.records(DECOMPRESSED_BYTES_MAX, scratch).ok()?;
        let found = messages.flatten().filter(|it| is_wanted(it.offset));
        return found.map(|it| Some((it.offset, (it.message.key().ok()?, it.message.value().ok()?)))).collect();
    };

    let header = batch.header();
    decompress_into(header.attributes.codec().ok()?, batch.record_bytes(), DECOMPRESSED_BYTES_MAX, scratch).ok()?;
    let all = records(scratch, header.records_count).flatten();
    let all = all.map(|it| (header.base_offset.wrapping_add(it.offset_delta.into()), (it.key, it.value)));
    Some(all.filter(|(offset, _)| is_wanted(*offset)).collect())
}

#[cfg(test)]
mod tests {
    use milena_protocol::legacy::{Magic, MessageSetBuilder};
    use milena_protocol::{Codec, Level};

    use super::*;

    const LETTERS: Letters<'static> =
        Letters { group: "workers", topic: "jobs", partition: 3, now: 77, has_copies: true, bytes_max: 10_000 };

    fn dead(offsets: impl IntoIterator<Item = Offset>) -> Vec<DeadRecord> {
        offsets.into_iter().map(|offset| DeadRecord { offset, delivery_count: 2, cause: Cause::Rejected }).collect()
    }

    fn batch(mut builder: BatchBuilder, values: &[&str]) -> Vec<u8> {
        for value in values {
            builder.append(5, Some(b"key"), Some(value.as_bytes()), [Header { key: b"own", value: None }]);
        }
        builder.build().unwrap().to_vec()
    }

    fn at(offset: Offset) -> BatchBuilder {
        BatchBuilder::new().base_offset(offset)
    }

    fn text(bytes: Option<&[u8]>) -> String {
        String::from_utf8_lossy(bytes.unwrap_or(b"null")).into_owned()
    }

    /// Each letter as its offset header and its value.
    fn letters(composed: &Composed) -> Vec<String> {
        let bytes = composed.batch.build().unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        let all = records(batch.record_bytes(), batch.header().records_count).flatten();
        all.map(|mut it| format!("{}={}", text(it.headers.nth(2).unwrap().value), text(it.value))).collect()
    }

    #[test]
    fn a_letter_has_kafkas_headers_and_the_time_of_its_writing() {
        let bytes = LETTERS.with_log(&dead([9]), &batch(at(9), &["job"])).batch.build().unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        let letter = records(batch.record_bytes(), 1).next().unwrap().unwrap();
        assert_eq!((batch.header().max_timestamp, text(letter.key)), (77, "key".to_owned()));

        let headers = letter.headers.map(|it| format!("{}={}", text(Some(it.key)), text(it.value)));
        let expected = [
            "__dlq.errors.topic=jobs",
            "__dlq.errors.partition=3",
            "__dlq.errors.offset=9",
            "__dlq.errors.group=workers",
            "__dlq.errors.delivery.count=2",
            "__dlq.errors.message=Offset rejected by client.",
        ];
        assert_eq!(headers.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn copies_come_from_every_format_and_a_control_record_gets_no_letter() {
        let mut old = MessageSetBuilder::new(Magic::V1);
        old.append(0, 0, None, Some(b"old"));
        let log = [
            old.build().unwrap(),
            batch(at(1).compression(Codec::Gzip, Level::DEFAULT), &["accepted", "zipped"]),
            batch(at(4).control(true), &["marker"]),
            batch(at(5), &["plain"]),
            batch(at(6), &["cut off"]),
        ]
        .concat();
        let (dead, log) = (dead([0, 2, 3, 4, 5, 6]), &log[..log.len() - 1]);

        let composed = LETTERS.with_log(&dead, log);
        assert_eq!((composed.settled, letters(&composed).join(" ").as_str()), (5, "0=old 2=zipped 3=null 5=plain"));
        let bare = Letters { has_copies: false, ..LETTERS }.with_log(&dead, log);
        assert_eq!(letters(&bare), ["0=null", "2=null", "3=null", "5=null"]);
    }

    #[test]
    fn a_batch_fits_the_topic_and_leaves_out_a_copy_that_does_not() {
        let [huge, large] = [9_900, 9_000].map(|bytes| "x".repeat(bytes));
        let (dead, log) = (dead(0..3), batch(at(0), &[&huge, &large, "small"]));
        let first = LETTERS.with_log(&dead, &log);
        assert_eq!((letters(&first), first.too_large), (vec!["0=null".to_owned()], Some(0)));
        let second = LETTERS.with_log(&dead[1..], &log);
        assert_eq!((letters(&second), second.too_large), (vec![format!("1={large}")], None));

        // The topic then refuses the batch, and the record goes on waiting.
        assert_eq!(Letters { bytes_max: 10, ..LETTERS }.without_log(&dead).batch.count(), 1);
    }
}
