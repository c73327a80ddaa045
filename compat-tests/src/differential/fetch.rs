//! Fetch requests, with and without sessions, whose limits end at and near the edges of batches.

use std::ops::RangeInclusive;

use kafka_protocol::messages::{
    FetchRequest, FetchResponse,
    fetch_request::{FetchPartition, ForgottenTopic},
};
use rand::Rng;

use super::{
    names::{Names, index_of_topic},
    workload::{Brokers, Place, Workload, by_topic, one_of},
};
use crate::{
    Outcome,
    raw::{
        requests::{fetch, fetch_topic, from_offset},
        topic_name,
    },
};

const BY_NAME: RangeInclusive<i16> = 7..=12;
const BY_ID: RangeInclusive<i16> = 13..=18;
const LAST_FETCHED_EPOCH: i16 = 12;

/// Distances from the edge of a batch: into the batch before it, and to the ends of the next one's size, magic and header.
const NEAR: [i32; 12] = [-20, -1, -1, 0, 0, 0, 1, 11, 12, 17, 60, 61];

type Rows = Vec<(Place, FetchPartition)>;

/// A consumer's fetch session.
pub(super) struct Session {
    /// The common session id.
    id: i32,
    /// The epoch of the next request.
    epoch: i32,
    version: i16,
    /// The partitions, roughly in the broker's order.
    rows: Rows,
}

/// The varying fields of a Fetch request.
struct Asked {
    version: i16,
    session_id: i32,
    session_epoch: i32,
    rows: Rows,
    forgotten: Vec<(Place, i32)>,
    max_bytes: i32,
}

impl<B: Brokers> Workload<B> {
    pub(super) fn fetch_without_a_session(&mut self) -> Outcome {
        let version = self.random.random_range(4..=18);
        let asked = self.full_fetch(version, 0, -1);
        self.fetch(&asked).map(drop)
    }

    pub(super) fn fetch_in_a_session(&mut self) -> Outcome {
        let index = self.random.random_range(0..self.sessions.len());
        self.sessions[index] = match self.sessions[index].take() {
            Some(session) if !self.once_in(15) => self.continue_session(session)?,
            old => self.replace_session(old.map_or(0, |session| session.id))?,
        };
        Ok(())
    }

    /// Closes the old session, and mostly opens a new one.
    fn replace_session(&mut self, old_id: i32) -> Outcome<Option<Session>> {
        let version = self.random.random_range(*BY_NAME.start()..=*BY_ID.end());
        let epoch = if self.once_in(10) { -1 } else { 0 };
        let asked = self.full_fetch(version, old_id, epoch);
        let id = self.fetch(&asked)?.session_id;
        Ok((id != 0).then_some(Session { id, epoch: 1, version, rows: asked.rows }))
    }

    fn continue_session(&mut self, mut session: Session) -> Outcome<Option<Session>> {
        // A client keeps its version. One that changes between names and ids is refused.
        let other_kind = if BY_ID.contains(&session.version) { BY_NAME } else { BY_ID };
        let version = if self.once_in(60) { self.random.random_range(other_kind) } else { session.version };
        let session_epoch = session.epoch + i32::from(self.once_in(60));

        // Some partitions move on, some are added, and some are forgotten.
        let mut places: Vec<_> = session.rows.iter().map(|(place, _)| *place).collect();
        let mut forgotten: Vec<_> = places.iter().map(|place| (*place, place.partition)).collect();
        places.retain(|_| self.once_in(4));
        places.extend(if self.once_in(4) { self.some_places(3) } else { Vec::new() });
        forgotten.retain(|_| self.once_in(15));
        let rows = self.some_rows(version, places);
        for (place, row) in &rows {
            match session.rows.iter_mut().find(|(known, _)| known == place) {
                Some((_, known)) => known.clone_from(row),
                None => session.rows.push((*place, row.clone())),
            }
        }
        session.rows.retain(|(place, _)| !forgotten.contains(&(*place, place.partition)));

        let max_bytes = self.some_max_bytes(&session.rows);
        let response =
            self.fetch(&Asked { version, session_id: session.id, session_epoch, rows, forgotten, max_bytes })?;
        session.epoch += i32::from(response.error_code == 0);
        Ok((response.error_code != 0 || response.session_id != 0).then_some(session))
    }

    fn full_fetch(&mut self, version: i16, session_id: i32, session_epoch: i32) -> Asked {
        let most = one_of(&mut self.random, &[3, 6, 6, 30]);
        let places = if self.once_in(3) { self.some_places(most) } else { self.some_sorted_places(most) };
        let rows = self.some_rows(version, places);
        Asked { version, session_id, session_epoch, max_bytes: self.some_max_bytes(&rows), rows, forgotten: Vec::new() }
    }

    fn some_rows(&mut self, version: i16, places: Vec<Place>) -> Rows {
        let row = |place: Place| {
            let log = self.logs.entry(place).or_default();
            let offset = log.some_offset(&mut self.random);
            let max_bytes = match self.random.random_range(0..400) {
                0 => -1,
                1..20 => 0,
                20..100 => one_of(&mut self.random, &[1 << 20, i32::MAX]),
                _ => (log.bytes_from(offset, self.random.random_range(1..4)) + one_of(&mut self.random, &NEAR)).max(1),
            };
            let mut row = from_offset(place.partition, offset).with_partition_max_bytes(max_bytes);
            row.current_leader_epoch = self.some_leader_epoch();
            if version >= LAST_FETCHED_EPOCH {
                row.last_fetched_epoch = self.some_leader_epoch();
            }
            (place, row)
        };
        places.into_iter().map(row).collect()
    }

    /// A limit for the whole answer, which mostly ends near the end of some partition's first batches.
    fn some_max_bytes(&mut self, rows: &Rows) -> i32 {
        if rows.is_empty() || self.once_in(3) {
            return one_of(&mut self.random, &[0, 1, 1 << 20, 50 << 20, i32::MAX]);
        }
        let mut bytes_from = |(place, row): &(Place, FetchPartition), count| {
            self.logs.entry(*place).or_default().bytes_from(row.fetch_offset, count)
        };
        let last = self.random.random_range(0..rows.len());
        let before: i32 =
            rows[..last].iter().map(|row| bytes_from(row, usize::MAX).min(row.1.partition_max_bytes)).sum();
        before + bytes_from(&rows[last], self.random.random_range(1..3)) + one_of(&mut self.random, &NEAR)
    }

    fn fetch(&mut self, asked: &Asked) -> Outcome<FetchResponse> {
        let (isolation_level, min_bytes) =
            (self.random.random_range(0..=1), one_of(&mut self.random, &[0, 1, 1 << 20]));
        let response = self.brokers.ask(asked.version, |names| {
            asked.request(names).with_isolation_level(isolation_level).with_min_bytes(min_bytes)
        })?;

        for answered in &response.responses {
            let Some(topic) = index_of_topic(&answered.topic, answered.topic_id) else { continue };
            for row in &answered.partitions {
                let place = Place { topic, partition: row.partition_index };
                self.logs.entry(place).or_default().extend_to(row.high_watermark);
            }
        }
        Ok(response)
    }
}

impl Asked {
    fn request(&self, names: &Names) -> FetchRequest {
        let forgotten = by_topic(&self.forgotten, |topic, partitions| {
            let (topic, row) = (names.topic(topic), ForgottenTopic::default().with_partitions(partitions));
            if BY_ID.contains(&self.version) {
                row.with_topic_id(topic.id)
            } else {
                row.with_topic(topic_name(topic.name))
            }
        });
        fetch(self.version, names.topic(0), Vec::new())
            .with_topics(by_topic(&self.rows, |topic, rows| fetch_topic(self.version, names.topic(topic), rows)))
            .with_forgotten_topics_data(forgotten)
            .with_max_bytes(self.max_bytes)
            .with_session_id(names.sessions.own(self.session_id.into()) as i32)
            .with_session_epoch(self.session_epoch)
    }
}
