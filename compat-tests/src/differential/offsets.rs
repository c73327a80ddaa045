//! Requests about offsets: ListOffsets, DeleteRecords, and a group's commits.

use kafka_protocol::messages::{
    DeleteRecordsRequest, ListOffsetsRequest,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use rand::Rng;
use uuid::Uuid;

use super::{
    names::{AGING, WIDE, index_of_topic},
    workload::{Brokers, GROUPS, Place, Workload, by_topic, one_of},
};
use crate::{
    Outcome,
    raw::{
        groups::{Identity, commit, committed, offsets_of},
        text, topic_name,
    },
};

const MAX_TIMESTAMP: i64 = -3;
/// The default of `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;

impl<B: Brokers> Workload<B> {
    pub(super) fn list_offsets(&mut self) -> Outcome {
        let version = self.random.random_range(1..=10);
        let isolation_level = if version >= 2 { self.random.random_range(0..=1) } else { 0 };
        let mut rows = Vec::new();
        for place in self.some_sorted_places(6) {
            let log = self.logs.entry(place).or_default();
            let timestamp = match self.random.random_range(0..10) {
                0..4 => log.some_time(&mut self.random),
                // Which marker is the newest depends on the clock.
                4..6 if log.has_records() => MAX_TIMESTAMP,
                _ => one_of(&mut self.random, &[-1, -1, -2, -2, -4, -5, -7, 0, i64::MAX]),
            };
            // Avoids the deviation of `list_offsets/behind-deleted-records`, which needs several segments.
            let is_free = timestamp < 0 || place.topic == WIDE;
            let timestamp = if is_free { timestamp } else { timestamp.max(log.time_after_deleted()) };
            let row = ListOffsetsPartition::default().with_partition_index(place.partition).with_timestamp(timestamp);
            rows.push((place, row.with_current_leader_epoch(self.some_leader_epoch())));
        }

        let asked = self.brokers.ask(version, |names| {
            let topics = by_topic(&rows, |topic, rows| {
                ListOffsetsTopic::default().with_name(topic_name(names.topic(topic).name)).with_partitions(rows)
            });
            let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_timeout_ms(300_000);
            request.with_isolation_level(isolation_level).with_topics(topics)
        });
        asked.map(drop)
    }

    pub(super) fn delete_records(&mut self) -> Outcome {
        let mut rows = Vec::new();
        for place in self.some_sorted_places(3) {
            let log = self.logs.entry(place).or_default();
            let offset = log.some_offset(&mut self.random);
            // Avoids the deviation of `delete_records/inside-an-open-transaction`. The aging topic has no transactions.
            let offset = if place.topic == AGING { offset } else { log.edge_from(offset) };
            let offset = if self.once_in(10) { one_of(&mut self.random, &[-1, -2, 0]) } else { offset };
            rows.push((
                place,
                DeleteRecordsPartition::default().with_partition_index(place.partition).with_offset(offset),
            ));
        }

        let response = self.brokers.ask(self.random.random_range(0..=2), |names| {
            let topics = by_topic(&rows, |topic, rows| {
                DeleteRecordsTopic::default().with_name(topic_name(names.topic(topic).name)).with_partitions(rows)
            });
            DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(300_000)
        })?;

        for answered in &response.topics {
            let Some(topic) = index_of_topic(&answered.name, Uuid::nil()) else { continue };
            for row in answered.partitions.iter().filter(|row| row.error_code == 0) {
                let log = self.logs.entry(Place { topic, partition: row.partition_index }).or_default();
                log.extend_to(row.low_watermark);
                log.start = row.low_watermark;
            }
        }
        Ok(())
    }

    /// Commits as a consumer that is no member of its group.
    pub(super) fn commit_offsets(&mut self) -> Outcome {
        let (version, group) = (self.random.random_range(2..=9), self.random.random_range(0..GROUPS));
        let generation = if self.once_in(20) { 1 } else { -1 };
        let mut rows = Vec::new();
        for place in self.some_sorted_places(4) {
            let (offset, leader_epoch, metadata) = self.some_commit(place);
            let row = committed(place.partition, offset).with_committed_leader_epoch(leader_epoch);
            rows.push((place, row.with_committed_metadata(metadata.as_deref().map(text))));
        }

        let asked = self.brokers.ask(version, |names| {
            let who = Identity { group: names.group(group), member_id: String::new(), instance: None, generation };
            let topics = by_topic(&rows, |topic, rows| commit(version, &who, names.topic(topic), rows).topics);
            commit(version, &who, names.topic(0), Vec::new()).with_topics(topics.concat())
        });
        asked.map(drop)
    }

    /// An offset, a leader epoch and metadata to commit.
    pub(super) fn some_commit(&mut self, place: Place) -> (i64, i32, Option<String>) {
        let offset = self.logs.entry(place).or_default().some_offset(&mut self.random);
        let sizes = [None, Some(0), Some(3), Some(3), Some(9), Some(METADATA_BYTES_MAX), Some(METADATA_BYTES_MAX + 1)];
        let metadata = one_of(&mut self.random, &sizes).map(|bytes| "m".repeat(bytes));
        (offset, self.some_leader_epoch(), metadata)
    }

    /// Asks for some partitions of one topic, or for all offsets of a group.
    pub(super) fn fetch_offsets(&mut self) -> Outcome {
        let (version, group) = (self.random.random_range(1..=9), self.random.random_range(0..GROUPS));
        let (asks_for_all, require_stable) = (version >= 2 && self.once_in(2), version >= 7 && !self.once_in(3));
        let places = self.some_places(12);
        let topic = places[0].topic;
        let partitions: Vec<_> =
            places.iter().filter(|place| place.topic == topic).map(|place| place.partition).collect();

        let asked = self.brokers.ask(version, |names| {
            let asked = (!asks_for_all).then(|| (names.topic(topic), &partitions[..]));
            offsets_of(version, &names.group(group), asked).with_require_stable(require_stable)
        });
        asked.map(drop)
    }
}
