//! Composes a batch of dead letters (KIP-1191).
//!
//! A letter has six headers that name its record, and the time of its writing. A copy adds the record's key, value and
//! other headers. Source: `ShareGroupDLQRecordHelper`, `ShareGroupDLQRecordFetcher`.
//!
//! A letter that is too large for its topic omits the record's headers, or else the whole copy. Offset gaps, transaction
//! markers, and aborted records under `read_committed` get no letter.

use std::collections::BTreeMap;

use milena_protocol::compression::decompress_into;
use milena_protocol::legacy::MessageView;
use milena_protocol::records::{BatchBuilder, Header, Headers, records};
use milena_protocol::{BatchHeader, BatchView, Offset, Timestamp};

use crate::{Cause, DeadRecord};

/// Maximum size of a batch with several letters.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum decompressed size of a batch of the log.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 28;

/// The parts of a record that a letter copies.
#[derive(Clone, Debug, Default)]
struct Content<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: Headers<'a>,
}

impl Content<'_> {
    fn bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + self.headers.bytes().len()
    }
}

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
    /// The largest uncompressed batch that the dead-letter topic takes.
    pub bytes_max: usize,
}

/// The letters for a prefix of the dead records.
#[derive(Debug, Default)]
pub struct Composed {
    /// The letters. There are none if all these records are control records.
    pub batch: BatchBuilder,
    /// The number of records that may be archived once the batch is written.
    pub settled: usize,
    /// The first record whose copy is too large for the topic. Its letter lacks the record's headers, or the whole copy.
    pub too_large: Option<Offset>,
}

impl Letters<'_> {
    /// Composes letters without copies.
    pub fn without_log(&self, dead: &[DeadRecord]) -> Composed {
        let mut composed = Composed::default();
        for record in dead {
            if !self.add(&mut composed, record, &Content::default()) {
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
                } else if !self.add(&mut composed, record, copies.get(&record.offset).unwrap_or(&Content::default())) {
                    return composed;
                }
            }
        }
        composed
    }

    /// Adds a letter, unless the batch is full. The first letter is added even if the topic cannot take it without a copy.
    fn add(&self, composed: &mut Composed, record: &DeadRecord, copy: &Content<'_>) -> bool {
        let (partition, offset) = (self.partition.to_string(), record.offset.to_string());
        let delivery_count = record.delivery_count.to_string();
        let message = match record.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let own_headers = [
            ("__dlq.errors.topic", self.topic),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", self.group),
            ("__dlq.errors.delivery.count", delivery_count.as_str()),
            ("__dlq.errors.message", message),
        ]
        .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        let append = |batch: &mut BatchBuilder, content: &Content<'_>| {
            // The record may be a dead letter itself, or its producer may have forged these headers.
            let copied = content.headers.clone().filter(|header| own_headers.iter().all(|own| own.key != header.key));
            batch.append(self.now, content.key, content.value, copied.chain(own_headers)).uncompressed_bytes()
        };
        let bytes_alone = |content: &Content<'_>| append(&mut BatchBuilder::new(), content);

        // The topic would refuse a letter that is too large, and the partition would wait for it.
        let fits = |content: &Content<'_>| content.bytes() <= self.bytes_max && bytes_alone(content) <= self.bytes_max;
        let without_headers = Content { headers: Headers::default(), ..*copy };
        let content = [copy.clone(), without_headers].into_iter().find(fits).unwrap_or_default();
        // Half of the limit, because the topic's `compression.type` can make a batch larger.
        let batch_bytes_max = (self.bytes_max / 2).min(BATCH_BYTES_MAX);
        if composed.batch.count() > 0 && composed.batch.uncompressed_bytes() + bytes_alone(&content) > batch_bytes_max {
            return false;
        }

        append(&mut composed.batch, &content);
        composed.settled += 1;
        if content.bytes() < copy.bytes() {
            composed.too_large.get_or_insert(record.offset);
        }
        true
    }
}

/// The contents of the wanted records in a batch, or in a message of an old format.
fn contents<'a>(
    bytes: &'a [u8],
    wanted: &[DeadRecord],
    scratch: &'a mut Vec<u8>,
) -> Option<BTreeMap<Offset, Content<'a>>> {
    let is_wanted = |offset: Offset| wanted.binary_search_by_key(&offset, |record| record.offset).is_ok();
    let Ok(batch) = BatchView::parse(bytes) else {
        let messages = MessageView::parse(bytes).ok()?.records(DECOMPRESSED_BYTES_MAX, scratch).ok()?;
        let found = messages.flatten().filter(|it| is_wanted(it.offset));
        let contents = found.map(|it| {
            let (key, value) = (it.message.key().ok()?, it.message.value().ok()?);
            Some((it.offset, Content { key, value, headers: Headers::default() }))
        });
        return contents.collect();
    };

    let header = batch.header();
    decompress_into(header.attributes.codec().ok()?, batch.record_bytes(), DECOMPRESSED_BYTES_MAX, scratch).ok()?;
    let all = records(scratch, header.records_count).flatten();
    let all = all.map(|it| {
        let content = Content { key: it.key, value: it.value, headers: it.headers };
        (header.base_offset.wrapping_add(it.offset_delta.into()), content)
    });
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
        let is_offset = |header: &Header<'_>| header.key == b"__dlq.errors.offset";
        all.map(|mut it| format!("{}={}", text(it.headers.find(is_offset).unwrap().value), text(it.value))).collect()
    }

    /// The letter for a record with these headers.
    fn compose_one(letters: &Letters<'_>, value: &str, headers: &[(&str, &str)]) -> Composed {
        let headers = headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
        letters.with_log(&dead([0]), &at(0).append(5, None, Some(value.as_bytes()), headers).build().unwrap())
    }

    fn headers_of_first(composed: &Composed) -> Vec<String> {
        let bytes = composed.batch.build().unwrap();
        let letter = records(BatchView::parse(&bytes).unwrap().record_bytes(), 1).next().unwrap().unwrap();
        letter.headers.map(|it| format!("{}={}", text(Some(it.key)), text(it.value))).collect()
    }

    #[test]
    fn a_letter_has_kafkas_headers_and_the_time_of_its_writing() {
        let composed = LETTERS.with_log(&dead([9]), &batch(at(9), &["job"]));
        let bytes = composed.batch.build().unwrap();
        let batch = BatchView::parse(&bytes).unwrap();
        let letter = records(batch.record_bytes(), 1).next().unwrap().unwrap();
        assert_eq!((batch.header().max_timestamp, text(letter.key)), (77, "key".to_owned()));

        let expected = [
            "own=null",
            "__dlq.errors.topic=jobs",
            "__dlq.errors.partition=3",
            "__dlq.errors.offset=9",
            "__dlq.errors.group=workers",
            "__dlq.errors.delivery.count=2",
            "__dlq.errors.message=Offset rejected by client.",
        ];
        assert_eq!(headers_of_first(&composed), expected);
    }

    #[test]
    fn a_copy_has_the_records_headers_except_those_that_the_broker_sets() {
        let own = headers_of_first(&compose_one(&LETTERS, "job", &[]));
        let headers = [("b", "1"), ("__dlq.errors.group", "forged"), ("__dlq.errors.stage", "2"), ("b", "3")];
        let all = headers_of_first(&compose_one(&LETTERS, "job", &headers));
        assert_eq!(all[..3], ["b=1", "__dlq.errors.stage=2", "b=3"]);
        assert_eq!(all[3..], own);
        assert_eq!(headers_of_first(&compose_one(&Letters { has_copies: false, ..LETTERS }, "job", &headers)), own);
    }

    #[test]
    fn a_letter_that_is_too_large_omits_the_records_headers_and_then_its_value() {
        for (value_bytes, header_bytes, has_value, header_count) in
            [(4_000, 5_000, true, 7), (5_000, 4_900, true, 6), (1, 20_000, true, 6), (9_900, 1, false, 6)]
        {
            let composed = compose_one(&LETTERS, &"v".repeat(value_bytes), &[("large", &"h".repeat(header_bytes))]);
            assert!(composed.settled == 1 && composed.batch.uncompressed_bytes() <= LETTERS.bytes_max);
            assert_eq!(
                (letters(&composed) != ["0=null"], headers_of_first(&composed).len()),
                (has_value, header_count)
            );
            assert_eq!(composed.too_large, (header_count == 6).then_some(0));
        }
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
