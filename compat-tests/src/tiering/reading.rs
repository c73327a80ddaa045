//! Three ways to read a tiered topic: batch by batch with plain requests, with librdkafka, and with Java.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use bytes::{Buf as _, Bytes};
use rdkafka::{
    Message as _, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer as _},
    error::KafkaError,
};
use uuid::Uuid;

use crate::{
    Outcome,
    cluster::Tools,
    crash_groups::client,
    java,
    raw::{
        Connection, records,
        requests::{Topic, fetch, from_offset},
        route,
    },
    testbed::nodes::PATIENCE,
};

pub(super) const ISOLATION_LEVELS: [&str; 2] = ["read_uncommitted", "read_committed"];
const OFFSET_OUT_OF_RANGE: i16 = 1;
const HEADER_BYTES: usize = 61;

/// The result of one Fetch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The next offset.
    Read(i64),
    End,
    /// The leader has sent no record, though it has some.
    Empty,
    /// An error code, after which a consumer keeps its position.
    Refused(i16),
    /// No leader has answered.
    Unanswered,
}

/// The checksum of every batch that was read, by partition and base offset.
#[derive(Default)]
pub(super) struct Batches(BTreeMap<(i32, i64), u32>);

impl Batches {
    /// Fetches once. Fails on a gap, on a damaged batch, and on a batch that differs from an earlier read.
    pub(super) fn read(&mut self, bootstrap: &str, name: &str, partition: i32, offset: i64) -> Outcome<Step> {
        let request = fetch(12, Topic { name, id: Uuid::nil() }, vec![from_offset(partition, offset)]);
        let answer = to_leader(bootstrap, name, partition).and_then(|mut leader| leader.call(12, &request));
        let Some(answer) = answer.ok().and_then(crate::raw::Answer::response) else { return Ok(Step::Unanswered) };
        let row = answer.responses.first().and_then(|topic| topic.partitions.first()).ok_or("Fetch has no row")?;

        let place = format!("{name}-{partition} at {offset}");
        let bytes = row.records.clone().unwrap_or_default();
        match row.error_code {
            OFFSET_OUT_OF_RANGE => Err(format!("{place} is out of range").into()),
            0 if bytes.is_empty() => Ok(if offset >= row.high_watermark { Step::End } else { Step::Empty }),
            0 => {
                self.note(partition, offset, bytes).map(Step::Read).map_err(|error| format!("{place}: {error}").into())
            }
            code => Ok(Step::Refused(code)),
        }
    }

    /// Reads until the leader gives no more records. Returns the last step.
    pub(super) fn read_on(&mut self, bootstrap: &str, topic: &str, partition: i32, offset: &mut i64) -> Outcome<Step> {
        loop {
            match self.read(bootstrap, topic, partition, *offset)? {
                Step::Read(next) => *offset = next,
                step => return Ok(step),
            }
        }
    }

    /// Reads up to the high watermark, and repeats what is not served.
    pub(super) fn read_all(&mut self, bootstrap: &str, topic: &str, partition: i32, mut offset: i64) -> Outcome {
        let give_up = Instant::now() + PATIENCE;
        loop {
            match self.read_on(bootstrap, topic, partition, &mut offset)? {
                Step::End => return Ok(()),
                step if Instant::now() > give_up => {
                    return Err(format!("{topic}-{partition} is not served at {offset}: {step:?}").into());
                }
                _ => std::thread::sleep(super::PAUSE),
            }
        }
    }

    /// Returns the offset after the last whole batch.
    fn note(&mut self, partition: i32, asked: i64, mut bytes: Bytes) -> Result<i64, String> {
        if let Some(base) = records::bad_checksum(&bytes) {
            return Err(format!("the batch at {base} is damaged"));
        }

        let mut next = None;
        while bytes.len() >= HEADER_BYTES && bytes.len() >= 12 + bytes.slice(8..).get_u32() as usize {
            let batch = bytes.split_to(12 + bytes.slice(8..).get_u32() as usize);
            let (base, checksum) = (batch.slice(..).get_i64(), crc32c::crc32c(&batch));
            let end = base + i64::from(batch.slice(23..).get_i32()) + 1;
            if !next.map_or((base..end).contains(&asked), |next| next == base) {
                return Err(format!("the batch {base}..{end} follows {}", next.unwrap_or(asked)));
            }
            if *self.0.entry((partition, base)).or_insert(checksum) != checksum {
                return Err(format!("the batch at {base} has changed"));
            }
            next = Some(end);
        }
        next.ok_or_else(|| "the answer has no whole batch".to_owned())
    }
}

pub(super) fn to_leader(bootstrap: &str, topic: &str, partition: i32) -> Outcome<Connection> {
    route::to_leaders(bootstrap, topic)?.into_iter().nth(partition as usize).ok_or_else(|| "no such partition".into())
}

/// A record as a consumer got it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Consumed {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) key: String,
    /// The CRC-32C of the value.
    pub(super) checksum: u32,
}

/// Reads all partitions from offset 0 to their ends. Returns one partition after the other, each in the order of arrival.
pub(super) fn with_librdkafka(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
    isolation: &str,
) -> Outcome<Vec<Consumed>> {
    let consumer: BaseConsumer = client(bootstrap)
        .set("group.id", "never-joined")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "error")
        .set("check.crcs", "true")
        .set("isolation.level", isolation)
        .create()?;
    let mut assignment = TopicPartitionList::new();
    (0..partitions).try_for_each(|partition| assignment.add_partition_offset(topic, partition, Offset::Offset(0)))?;
    consumer.assign(&assignment)?;

    let (mut consumed, mut ended) = (Vec::new(), BTreeSet::new());
    while ended.len() < partitions as usize {
        match consumer.poll(PATIENCE).ok_or("librdkafka gets no more records")? {
            Ok(message) => consumed.push(Consumed {
                partition: message.partition(),
                offset: message.offset(),
                key: String::from_utf8_lossy(message.key().unwrap_or_default()).into_owned(),
                checksum: crc32c::crc32c(message.payload().unwrap_or_default()),
            }),
            Err(KafkaError::PartitionEOF(partition)) => _ = ended.insert(partition),
            Err(error) => return Err(format!("librdkafka with {isolation}: {error}").into()),
        }
    }
    consumed.sort_by_key(|record| record.partition);
    Ok(consumed)
}

/// The same with Kafka's own client, for each of the [`ISOLATION_LEVELS`].
pub(super) fn with_java(tools: &Tools, bootstrap: &str, topic: &str) -> Outcome<[Vec<Consumed>; 2]> {
    let (mut reader, _classes) = java::start_beside(tools, "TierReader", &[bootstrap.to_owned(), topic.to_owned()])?;
    let lines = reader.until("the Java consumer ends", |reader| {
        Ok(Some(reader.lines()).filter(|lines| lines.last().is_some_and(|line| line == "done")))
    })?;

    Ok(ISOLATION_LEVELS.map(|isolation| {
        let parse = |line: &String| {
            let mut words = line.strip_prefix(isolation)?.split_whitespace();
            let (partition, offset) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some(Consumed { partition, offset, key: words.next()?.to_owned(), checksum: words.next()?.parse().ok()? })
        };
        let mut consumed: Vec<_> = lines.iter().filter_map(parse).collect();
        consumed.sort_by_key(|record| record.partition);
        consumed
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::Batch;

    #[test]
    fn a_gap_damage_and_another_history_are_noticed() {
        let batch = |base, value| Batch::new(0, &[value, value]).with(|batch| batch.base_offset = base);
        let mut batches = Batches::default();
        let mut note = |asked, all: &[Batch]| batches.note(0, asked, all.iter().flat_map(Batch::encode).collect());

        assert_eq!(note(1, &[batch(0, "a"), batch(2, "b")]), Ok(4));
        assert!(note(1, &[batch(2, "b")]).is_err());
        assert!(note(0, &[batch(0, "a"), batch(3, "c")]).is_err());
        assert!(note(2, &[batch(2, "other")]).is_err());
        assert!(note(4, &[batch(4, "d").with(|batch| batch.crc_error = 1)]).is_err());
    }
}
