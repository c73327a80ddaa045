//! Produce requests: batches around the limits of their topics, right and wrong sequence numbers, damaged batches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::ProduceResponse;
use rand::Rng;

use super::{
    log::{FIRST_TIME, Stored},
    names::{AGING, COMPACTED, LARGE, LIMITED, Names, index_of_topic},
    workload::{Brokers, Place, TRANSACTIONAL_PRODUCERS, Workload, by_topic, one_of},
};
use crate::{
    Outcome,
    raw::{Batch, message_set::Codec, requests::produce, text},
};

const HEADER_BYTES: usize = 61;
const GZIP: i16 = 1;
const TRANSACTIONAL: i16 = 0x10;

/// An idempotent or transactional producer.
pub(super) struct Writer {
    /// The common producer id; -1 before it has one.
    pub(super) id: i64,
    pub(super) epoch: i16,
    /// The base sequence and record count of the batches that were appended in this epoch.
    appended: BTreeMap<Place, Vec<(i32, i32)>>,
    /// Those among them whose transaction may have ended.
    ended: BTreeMap<Place, Vec<(i32, i32)>>,
    /// The places that have refused a batch of this epoch.
    refused: BTreeSet<Place>,
}

impl Writer {
    pub(super) fn new(id: i64, epoch: i16) -> Self {
        Self { id, epoch, appended: BTreeMap::new(), ended: BTreeMap::new(), refused: BTreeSet::new() }
    }

    pub(super) fn end_transaction(&mut self) {
        self.ended.clone_from(&self.appended);
    }

    /// Takes over an id and an epoch. Sequence numbers begin anew if either has changed.
    pub(super) fn continue_as(&mut self, id: i64, epoch: i16) {
        if (id, epoch) != (self.id, self.epoch) {
            *self = Self::new(id, epoch);
        }
    }
}

impl<B: Brokers> Workload<B> {
    pub(super) fn produce_plainly(&mut self) -> Outcome {
        let (version, places) = (self.random.random_range(3..=13), self.some_sorted_places(5));
        self.produce(version, None, &places)
    }

    pub(super) fn produce_idempotently(&mut self) -> Outcome {
        let index = self.random.random_range(TRANSACTIONAL_PRODUCERS..self.writers.len());
        if self.once_in(40) {
            let writer = &mut self.writers[index];
            writer.continue_as(writer.id, writer.epoch + 1);
        }
        let (version, mut places) = (self.random.random_range(3..=13), self.some_sorted_places(4));
        // Kafka rolls a segment before it checks a sequence, and Milena only for a batch that it appends. So batches that
        // may be refused for their sequence stay away from rolls by time here, and from rolls by size in `some_batch`.
        places.retain(|place| place.topic != AGING);
        self.produce(version, Some(index), &places)
    }

    /// Sends a batch to each place, as the writer with this index or without a producer id.
    pub(super) fn produce(&mut self, version: i16, writer: Option<usize>, places: &[Place]) -> Outcome {
        let epoch = writer.map_or(-1, |index| self.some_epoch(index));
        let batches: Vec<_> = places.iter().map(|&place| (place, self.some_batch(place, writer, epoch))).collect();
        let acks = if self.once_in(100) { 2 } else { one_of(&mut self.random, &[-1, 1]) };
        let transactional = writer.filter(|index| *index < TRANSACTIONAL_PRODUCERS);

        let response = self.brokers.ask(version, |names| {
            let rows: Vec<_> =
                batches.iter().map(|(place, batch)| (*place, (place.partition, encode(batch, names)))).collect();
            let topics = by_topic(&rows, |topic, rows| produce(version, acks, names.topic(topic), &rows).topic_data);
            produce(version, acks, names.topic(0), &[])
                .with_topic_data(topics.concat())
                .with_transactional_id(transactional.map(|index| text(&names.transactional_id(index)).into()))
        })?;

        // Of a partition that is named twice, the last batch counts.
        for (place, batch) in batches.iter().rev() {
            let log = self.logs.entry(*place).or_default();
            let Some(offset) = base_offset(&response, *place).filter(|offset| *offset >= log.end()) else {
                if let Some(index) = writer {
                    self.writers[index].refused.insert(*place);
                }
                continue;
            };
            let bytes = if place.topic == LIMITED { batch.encode() } else { compress(batch) }.len() as i32;
            log.append(offset, Stored { end: offset + i64::from(batch.count), bytes, time: Some(batch.max_timestamp) });
            if let Some(writer) = writer.map(|index| &mut self.writers[index]) {
                writer.continue_as(writer.id, epoch.max(writer.epoch));
                writer.appended.entry(*place).or_default().push((batch.base_sequence, batch.count));
            }
        }
        Ok(())
    }

    /// The writer's epoch, and sometimes the one before or after it.
    pub(super) fn some_epoch(&mut self, writer: usize) -> i16 {
        let error = if self.once_in(30) { one_of(&mut self.random, &[-1, -1, 1]) } else { 0 };
        (self.writers[writer].epoch + error).max(0)
    }

    fn some_batch(&mut self, place: Place, writer: Option<usize>, epoch: i16) -> Batch {
        let (sequence, count) = self.some_sequence(place, writer);
        let bytes_max = if writer.is_some() { 5000 } else { usize::MAX };
        let first = "x".repeat(self.some_value_bytes(place).min(bytes_max));
        let mut values = vec!["value"; count as usize];
        values[0] = &first;
        let time = (self.time - one_of(&mut self.random, &[0, 0, 0, 7, 900])).max(FIRST_TIME);
        let mut batch = Batch::new(time, &values);

        // Times need not grow within a batch.
        batch.records[1..].iter_mut().for_each(|record| record.timestamp_delta = self.random.random_range(0..5));
        batch.max_timestamp = time + batch.records.iter().map(|record| record.timestamp_delta).max().unwrap_or(0);
        if place.topic == COMPACTED && !self.once_in(10) {
            batch = batch.keyed("key");
        }
        if first.len() < 5000 && self.once_in(10) {
            batch.attributes |= GZIP;
        }
        if let Some(index) = writer {
            batch = batch.by_producer(self.writers[index].id, epoch, sequence);
            if index < TRANSACTIONAL_PRODUCERS {
                batch.attributes |= TRANSACTIONAL;
                // Avoids the deviation of `transactions/after-a-negative-sequence`.
                batch.base_sequence = sequence.max(0);
            }
        }

        match self.random.random_range(0..200) {
            0 => batch.crc_error = 1,
            1 => batch.count += 1,
            2 => batch.last_offset_delta += 1,
            3 => batch.base_offset = 5,
            4 => batch.max_timestamp += 3,
            5 => batch.leader_epoch = 3,
            6 => batch.garbage = vec![0],
            7 => batch.records[0].value = None,
            8..20 => batch.records[0].headers = vec![("header".to_owned(), None)],
            _ => {}
        }
        batch
    }

    /// A base sequence and a record count: mostly the next batch, sometimes an earlier one again or one out of order.
    fn some_sequence(&mut self, place: Place, writer: Option<usize>) -> (i32, i32) {
        let count = one_of(&mut self.random, &[1, 1, 1, 2, 3, 8]);
        let appended = writer.and_then(|index| self.writers[index].appended.get(&place)).map_or(&[][..], Vec::as_slice);
        let next = appended.last().map_or(0, |(sequence, count)| sequence.wrapping_add(*count) & i32::MAX);
        // Only Kafka lets a producer's first batch overtake a refused one.
        if appended.is_empty() && writer.is_some_and(|index| self.writers[index].refused.contains(&place)) {
            return (next, count);
        }
        let chosen = match self.random.random_range(0..40) {
            // A broker remembers five batches.
            0..3 => appended.iter().rev().nth(self.random.random_range(0..7)).copied().unwrap_or((next, count)),
            3 => (one_of(&mut self.random, &[0, -1, next.saturating_add(1), next - 1, i32::MAX - 1]), count),
            _ => (next, count),
        };

        // Avoids the deviation of decision 17: only Kafka takes a batch for a duplicate of one whose transaction has ended.
        let ended = writer.and_then(|index| self.writers[index].ended.get(&place));
        if ended.is_some_and(|ended| ended.contains(&(chosen.0.max(0), chosen.1))) { (next, count) } else { chosen }
    }

    /// The size of a batch's first value. A batch of one record is 70 bytes larger, or 72 if it has a megabyte.
    fn some_value_bytes(&mut self, place: Place) -> usize {
        match (place.topic, self.random.random_range(0..100)) {
            (LIMITED, 0..30) => self.random.random_range(1928..=1932),
            // The topic's segments hold 12 bytes less than its largest batch.
            (LARGE, 0..2) => 1_048_576 - 72 + one_of(&mut self.random, &[0, 1, 12, 13]),
            (LARGE, 2..14) => self.random.random_range(20_000..250_000),
            (_, 90..) => self.random.random_range(500..5000),
            _ => self.random.random_range(0..120),
        }
    }
}

/// The bytes of a batch for the broker with these names.
fn encode(batch: &Batch, names: &Names) -> Bytes {
    compress(&batch.clone().with(|batch| batch.producer_id = names.producers.own(batch.producer_id)))
}

/// The bytes of a batch, compressed if its attributes say so.
fn compress(batch: &Batch) -> Bytes {
    let plain = batch.encode();
    if batch.attributes & GZIP == 0 {
        plain
    } else {
        batch.encode_around(&Codec::Gzip.compress(&plain[HEADER_BYTES..]))
    }
}

/// Where the batch for this place stands, if it was accepted.
fn base_offset(response: &ProduceResponse, place: Place) -> Option<i64> {
    let topic =
        response.responses.iter().find(|topic| index_of_topic(&topic.name, topic.topic_id) == Some(place.topic))?;
    let row = topic.partition_responses.iter().find(|row| row.index == place.partition)?;
    (row.error_code == 0).then_some(row.base_offset)
}
