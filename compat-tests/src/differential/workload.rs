//! Chooses the next request of a round. It depends only on the seed and on Kafka's earlier answers.

use std::{collections::BTreeMap, fmt::Debug};

use kafka_protocol::protocol::Request;
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{
    comparable::Comparable,
    fetch::Session,
    log::{FIRST_TIME, Log},
    names::{Names, OWN_PRODUCER_IDS, TOPICS, UNKNOWN},
    produce::Writer,
};
use crate::Outcome;

pub(super) const GROUPS: usize = 2;
/// These are the first of `Workload::writers`; the others are idempotent.
pub(super) const TRANSACTIONAL_PRODUCERS: usize = 4;
const IDEMPOTENT_PRODUCERS: i64 = 2;

/// Where requests go.
pub(super) trait Brokers {
    /// Sends every broker the request that `make` builds with its names. Returns Kafka's normalised response, or an
    /// empty one if it closed the connection.
    fn ask<R: Request<Response: Comparable> + Debug>(
        &mut self,
        version: i16,
        make: impl Fn(&Names) -> R,
    ) -> Outcome<R::Response>;

    /// Waits until the transaction of this producer is no longer being ended.
    fn until_markers_are_written(&mut self, producer: usize) -> Outcome;

    /// Whether this producer's transaction is in the state Ongoing.
    fn is_ongoing(&mut self, producer: usize) -> Outcome<bool>;
}

/// A partition, which need not exist.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// An index of `TOPICS`, or `UNKNOWN`.
    pub(super) topic: usize,
    pub(super) partition: i32,
}

/// The clients of one round.
pub(super) struct Workload<B> {
    pub(super) brokers: B,
    pub(super) random: SmallRng,
    pub(super) logs: BTreeMap<Place, Log>,
    pub(super) writers: Vec<Writer>,
    pub(super) sessions: [Option<Session>; 3],
    /// The time of the records that are written now.
    pub(super) time: i64,
}

impl<B: Brokers> Workload<B> {
    pub(super) fn new(seed: u64, brokers: B) -> Self {
        let transactional = (0..TRANSACTIONAL_PRODUCERS).map(|_| Writer::new(-1, -1));
        let idempotent = (0..IDEMPOTENT_PRODUCERS).map(|index| Writer::new(OWN_PRODUCER_IDS + index, 0));
        Self {
            brokers,
            random: SmallRng::seed_from_u64(seed),
            logs: BTreeMap::new(),
            writers: transactional.chain(idempotent).collect(),
            sessions: Default::default(),
            time: FIRST_TIME,
        }
    }

    /// Sends one request, or the few that belong together.
    pub(super) fn step(&mut self) -> Outcome {
        self.time += self.random.random_range(0..20);
        match self.random.random_range(0..100) {
            0..12 => self.produce_plainly(),
            12..22 => self.produce_idempotently(),
            22..42 => self.step_of_a_transaction(),
            42..60 => self.fetch_without_a_session(),
            60..80 => self.fetch_in_a_session(),
            80..90 => self.list_offsets(),
            90..92 => self.delete_records(),
            92..95 => self.commit_offsets(),
            _ => self.fetch_offsets(),
        }
    }

    /// Whether something happens that does so once in `times`.
    pub(super) fn once_in(&mut self, times: u32) -> bool {
        self.random.random_ratio(1, times)
    }

    /// Between one and `most` partitions in any order. A few do not exist, and one may be there twice.
    pub(super) fn some_places(&mut self, most: usize) -> Vec<Place> {
        let mut places = Vec::new();
        for _ in 0..self.random.random_range(1..=most) {
            // The wide topic comes more often, but each of its partitions less often than the others.
            let topic = self.random.random_range(0..TOPICS.len() + 2).saturating_sub(2);
            let partitions = TOPICS[topic].partitions;
            let place = match self.random.random_range(0..100) {
                0 => Place { topic: UNKNOWN, partition: 0 },
                1 => Place { topic, partition: one_of(&mut self.random, &[-1, partitions]) },
                _ => Place { topic, partition: self.random.random_range(0..partitions) },
            };
            // Milena answers a name twice at most, on purpose.
            let mentions = places.iter().filter(|known| **known == place).count();
            if mentions == 0 || (mentions == 1 && self.once_in(20)) {
                places.push(place);
            }
        }
        places
    }

    /// As `some_places`, with the partitions of a topic next to each other.
    pub(super) fn some_sorted_places(&mut self, most: usize) -> Vec<Place> {
        let mut places = self.some_places(most);
        places.sort_by_key(|place| place.topic);
        places
    }

    /// A leader epoch as a client may know it. All partitions stay in epoch 0.
    pub(super) fn some_leader_epoch(&mut self) -> i32 {
        if self.once_in(60) { one_of(&mut self.random, &[-2, 1]) } else { self.random.random_range(-1..=0) }
    }
}

pub(super) fn one_of<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// Builds a request's topics: `topic` gets the index and the rows of each run of places with the same topic.
pub(super) fn by_topic<R: Clone, T>(rows: &[(Place, R)], topic: impl Fn(usize, Vec<R>) -> T) -> Vec<T> {
    let runs = rows.chunk_by(|(one, _), (next, _)| one.topic == next.topic);
    runs.map(|run| topic(run[0].0.topic, run.iter().map(|(_, row)| row.clone()).collect())).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::BytesMut;

    use super::*;

    /// Keeps the key, version and checksum of each request, and answers with empty responses.
    struct Recorder(Names, Vec<(i16, i16, u32)>);

    impl Brokers for Recorder {
        fn ask<R: Request<Response: Comparable> + Debug>(
            &mut self,
            version: i16,
            make: impl Fn(&Names) -> R,
        ) -> Outcome<R::Response> {
            let mut body = BytesMut::new();
            make(&self.0).encode(&mut body, version).map_err(|error| format!("{error:#}"))?;
            self.1.push((R::KEY, version, crc32c::crc32c(&body)));
            Ok(R::Response::default())
        }

        fn until_markers_are_written(&mut self, _: usize) -> Outcome {
            Ok(())
        }

        fn is_ongoing(&mut self, _: usize) -> Outcome<bool> {
            Ok(true)
        }
    }

    fn requests(seed: u64) -> Vec<(i16, i16, u32)> {
        let mut workload = Workload::new(seed, Recorder(Names::new("test"), Vec::new()));
        (0..1000).for_each(|_| workload.step().unwrap());
        workload.brokers.1
    }

    #[test]
    fn a_seed_gives_the_same_requests_twice() {
        let first = requests(1);
        assert_eq!(first, requests(1));
        assert_ne!(first, requests(2));
        assert_eq!(first.iter().map(|(key, ..)| key).collect::<BTreeSet<_>>().len(), 11, "every API is among them");
    }
}
