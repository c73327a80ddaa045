//! Keeps a later batch of an idempotent producer from overtaking an earlier one.
//!
//! A producer has up to five batches in flight. If one is refused or lost, the next leaves a gap in the sequence. Kafka
//! returns OUT_OF_ORDER_SEQUENCE_NUMBER: librdkafka then bumps its epoch, and duplicates the batches whose outcome it does
//! not know. If the log does not know the producer, Kafka accepts the later batch: the earlier one is lost, and
//! librdkafka reports it as delivered.
//!
//! If an earlier batch may be missing, the leader *holds* the later one: it returns a retriable error. A producer resends
//! its oldest batch first. So a batch that comes again has no earlier one, and gets Kafka's response.
//!
//! Invariants: no batch overtakes an earlier one that its producer still retries; a producer's oldest batch is held at
//! most once by a leader. Absent: clocks, and anything that is stored.

#[cfg(test)]
mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use kafka_protocol::ResponseError;
use milena_protocol::types::{ProducerEpoch, ProducerId};
use milena_protocol::{LeaderEpoch, TopicIdPartition};
use milena_storage::TransactionalWriter;
use uuid::Uuid;

/// Maximum entries of each collection. A client can invent any number of producers and partitions.
const ENTRIES_MAX: usize = 8192;

/// The batch of an idempotent producer.
#[derive(Clone, Copy, Debug)]
pub struct SentBatch {
    /// The partition as the request names it, whether it exists or not.
    partition: TopicIdPartition,
    writer: TransactionalWriter,
}

/// A batch does not follow its producer's last batch in the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceGap {
    /// The sequence that would follow. `None` if the log does not know the producer.
    pub expected: Option<i32>,
    pub leader_epoch: LeaderEpoch,
    /// Whether another broker may have led the partition, and refused or lost an earlier batch.
    pub has_previous_leader: bool,
}

/// The topic that a batch has reached.
#[derive(Clone, Copy, Debug)]
pub struct ReachedTopic<'a> {
    pub id: Uuid,
    pub name: &'a str,
}

/// The highest sequence of each producer and partition that one connection has refused since the last retry.
#[derive(Debug, Default)]
pub struct ConnectionRefusals(Refusals);

/// What all connections of a broker share.
#[derive(Debug, Default)]
pub struct BrokerRefusals {
    /// The last refused batch of each producer and partition that followed no refused batch on its connection.
    first: Refusals,
    /// The hashed names of deleted topics. A producer continues its sequence in a topic that is created again.
    deleted: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Refusals {
    entries: BTreeMap<(TopicIdPartition, ProducerId), Refusal>,
    /// Whether an entry had to make room. Any earlier batch may then have been refused.
    has_forgotten: bool,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    writer: TransactionalWriter,
    /// The error for later batches. `None` if only Java's producer sends the refused records again.
    error: Option<ResponseError>,
    /// The topic id and leader epoch in which the batch was held.
    held_in: Option<(Uuid, LeaderEpoch)>,
}

/// Whether a batch leaves a gap after its producer's `last` epoch and sequence in the log.
pub(crate) fn leaves_gap(writer: TransactionalWriter, last: Option<(ProducerEpoch, i32)>) -> bool {
    match last {
        // The log refuses a fenced producer.
        Some((epoch, _)) if writer.producer_epoch < epoch => false,
        Some((epoch, sequence)) if writer.producer_epoch == epoch => is_after(writer.base_sequence, next(sequence)),
        Some(_) | None => writer.base_sequence > 0,
    }
}

/// See [`SequenceGap::expected`].
pub(crate) fn expected(writer: TransactionalWriter, last: Option<(ProducerEpoch, i32)>) -> Option<i32> {
    last.map(|(epoch, sequence)| if epoch == writer.producer_epoch { next(sequence) } else { 0 })
}

impl ConnectionRefusals {
    /// Decides on a batch that leaves a gap. Returns the error that holds it, or `None` if the log may judge it.
    pub fn hold(
        &mut self,
        broker: &mut BrokerRefusals,
        batch: SentBatch,
        topic: ReachedTopic<'_>,
        gap: SequenceGap,
    ) -> Option<ResponseError> {
        let (own, first) = (self.0.get(batch), broker.first.get(batch));
        let term = Some((topic.id, gap.leader_epoch));
        let is_retry = match own {
            // Another leader may have lost a retry since an earlier term.
            Some(own) => !own.precedes(batch) && (own.held_in == term || !gap.has_previous_leader),
            // Some producers open a new connection for each retry.
            None => first.is_some_and(|first| first.held_in == term && !first.precedes(batch)),
        };
        if is_retry {
            return None;
        }

        let missing = own.into_iter().chain(first).find(|refusal| refusal.precedes(batch) && refusal.is_in(gap));
        let is_recreated = broker.deleted.contains(&hash(topic.name)) || broker.deleted.len() >= ENTRIES_MAX;
        let may_be_missing = gap.has_previous_leader
            || (is_recreated && gap.expected.is_none())
            || self.0.has_forgotten
            || broker.first.has_forgotten;
        if missing.is_none() && !may_be_missing {
            return None;
        }

        let error = missing.and_then(|missing| missing.error).unwrap_or(ResponseError::NotEnoughReplicas);
        self.remember(broker, batch, Refusal { writer: batch.writer, error: Some(error), held_in: term });
        Some(error)
    }

    /// Notes an error that [`ConnectionRefusals::hold`] did not choose.
    pub fn on_refused(&mut self, broker: &mut BrokerRefusals, batch: SentBatch, error: ResponseError) {
        let error = match error {
            ResponseError::NotLeaderOrFollower
            | ResponseError::NotEnoughReplicas
            | ResponseError::KafkaStorageError
            | ResponseError::UnknownTopicOrPartition
            | ResponseError::UnknownTopicId => Some(error),
            // Java's producer repeats a corrupt batch, and splits a large one.
            ResponseError::CorruptMessage | ResponseError::MessageTooLarge => None,
            _ => return,
        };
        self.remember(broker, batch, Refusal { writer: batch.writer, error, held_in: None });
    }

    /// Notes that the log has the batch. If this returns `true`, call [`BrokerRefusals::on_appended`] too.
    pub fn on_appended(&mut self, batch: SentBatch) -> bool {
        self.0.entries.remove(&batch.key()).is_some()
    }

    fn remember(&mut self, broker: &mut BrokerRefusals, batch: SentBatch, refusal: Refusal) {
        let earlier = self.0.get(batch).filter(|earlier| earlier.precedes(batch));
        if earlier.is_none() {
            broker.first.insert(batch, refusal);
        }
        let error = refusal.error.or(earlier.and_then(|earlier| earlier.error));
        self.0.insert(batch, Refusal { error, ..refusal });
    }
}

impl BrokerRefusals {
    /// Frees the entry of a producer that has moved on.
    pub fn on_appended(&mut self, batch: SentBatch) {
        self.first.entries.remove(&batch.key());
    }

    /// Notes the name of a deleted topic. After too many, every topic counts as recreated.
    pub fn on_topic_deleted(&mut self, name: &str) {
        if self.deleted.len() < ENTRIES_MAX {
            self.deleted.insert(hash(name));
        }
    }
}

impl Refusals {
    fn get(&self, batch: SentBatch) -> Option<Refusal> {
        let refusal = self.entries.get(&batch.key())?;
        (refusal.writer.producer_epoch == batch.writer.producer_epoch).then_some(*refusal)
    }

    /// Makes room by removing the next lower entry. If the oldest had to go, a producer with more partitions than entries
    /// would lose each entry before its retry.
    fn insert(&mut self, batch: SentBatch, refusal: Refusal) {
        let key = batch.key();
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&key) {
            let lower = self.entries.range(..key).next_back().or_else(|| self.entries.last_key_value());
            if let Some((&lower, _)) = lower {
                self.entries.remove(&lower);
            }
            self.has_forgotten = true;
        }
        self.entries.insert(key, refusal);
    }
}

impl Refusal {
    fn precedes(&self, batch: SentBatch) -> bool {
        is_after(batch.writer.base_sequence, self.writer.base_sequence)
    }

    /// Whether the refused batch may still fill this gap.
    fn is_in(&self, gap: SequenceGap) -> bool {
        gap.expected.is_none_or(|expected| self.error.is_some() && !is_after(expected, self.writer.base_sequence))
    }
}

impl SentBatch {
    /// A request names its topic by `topic_id`, or by `name` if the id is nil.
    pub fn new(name: &str, topic_id: Uuid, partition: i32, writer: TransactionalWriter) -> Self {
        let topic = if topic_id.is_nil() { Uuid::from_u64_pair(0, hash(name)) } else { topic_id };
        Self { partition: TopicIdPartition::new(topic, partition), writer }
    }

    fn key(self) -> (TopicIdPartition, ProducerId) {
        (self.partition, self.writer.producer_id)
    }
}

/// Bounds the memory for a topic's name.
fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(name)
}

/// Sequences begin again at 0 after `i32::MAX`.
fn next(sequence: i32) -> i32 {
    sequence.wrapping_add(1) & i32::MAX
}

/// Whether `sequence` comes after `other`. The shorter way between them decides.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError::{InvalidRecord, MessageTooLarge, NotEnoughReplicas, UnknownTopicId};

    use super::*;

    const TOPIC: ReachedTopic<'_> = ReachedTopic { id: Uuid::from_u128(1), name: "t" };
    const UNKNOWN: SequenceGap = SequenceGap { expected: None, leader_epoch: 0, has_previous_leader: false };

    fn batch(partition: usize, producer_epoch: ProducerEpoch, base_sequence: i32) -> SentBatch {
        let writer = TransactionalWriter { producer_id: 7, producer_epoch, base_sequence };
        SentBatch { partition: TopicIdPartition::new(TOPIC.id, partition as i32), writer }
    }

    #[test]
    fn only_a_sequence_above_the_next_one_leaves_a_gap() {
        for (last, epoch, sequence, is_gap) in [
            (Some((3, 9)), 3, 10, false),
            (Some((3, 9)), 3, 11, true),
            (Some((3, 9)), 3, 9, false),
            (Some((3, 9)), 2, 11, false),
            (Some((3, 9)), 4, 0, false),
            (Some((3, 9)), 4, 1, true),
            (Some((3, -1)), 3, 0, false),
            (Some((3, -1)), 3, 1, true),
            (Some((3, i32::MAX)), 3, 0, false),
            (Some((3, i32::MAX)), 3, 1, true),
            (Some((3, i32::MAX - 1)), 3, 0, true),
            (Some((3, 1)), 3, i32::MAX, false),
            (None, 3, 0, false),
            (None, 3, 1, true),
        ] {
            assert_eq!(leaves_gap(batch(0, epoch, sequence).writer, last), is_gap, "{epoch}/{sequence} after {last:?}");
        }
    }

    #[test]
    fn a_gap_is_held_only_while_a_refused_batch_may_fill_it() {
        let after = |expected| SequenceGap { expected: Some(expected), ..UNKNOWN };
        for (refused_with, later, gap, held_with) in [
            (UnknownTopicId, batch(0, 0, 6), UNKNOWN, Some(UnknownTopicId)),
            (UnknownTopicId, batch(0, 0, 6), after(5), Some(UnknownTopicId)),
            (UnknownTopicId, batch(0, 0, 9), after(6), None),
            (UnknownTopicId, batch(0, 0, 5), UNKNOWN, None),
            (UnknownTopicId, batch(0, 1, 6), UNKNOWN, None),
            (UnknownTopicId, batch(1, 0, 6), UNKNOWN, None),
            (MessageTooLarge, batch(0, 0, 6), UNKNOWN, Some(NotEnoughReplicas)),
            (MessageTooLarge, batch(0, 0, 6), after(5), None),
            (InvalidRecord, batch(0, 0, 6), UNKNOWN, None),
        ] {
            for sender in [0, 1] {
                let mut broker = BrokerRefusals::default();
                let mut connections: [ConnectionRefusals; 2] = Default::default();
                connections[0].on_refused(&mut broker, batch(0, 0, 5), refused_with);
                let mut send = || connections[sender].hold(&mut broker, later, TOPIC, gap);
                assert_eq!([send(), send()], [held_with, None], "{later:?} after {refused_with:?}, {gap:?}");
            }
        }
    }

    #[test]
    fn a_retry_on_a_new_connection_counts_only_for_the_leader_that_held_the_batch() {
        let mut broker = BrokerRefusals::default();
        let mut is_held = |sequence, leader_epoch| {
            let gap = SequenceGap { leader_epoch, has_previous_leader: true, ..UNKNOWN };
            ConnectionRefusals::default().hold(&mut broker, batch(0, 0, sequence), TOPIC, gap).is_some()
        };
        assert_eq!(
            [is_held(5, 1), is_held(5, 1), is_held(5, 3), is_held(6, 3), is_held(5, 3)],
            [true, false, true, true, false]
        );
    }

    #[test]
    fn a_refusal_before_a_change_of_the_leader_makes_no_batch_a_retry() {
        let (mut broker, mut connection) = (BrokerRefusals::default(), ConnectionRefusals::default());
        for sequence in [5, 6] {
            connection.on_refused(&mut broker, batch(0, 0, sequence), NotEnoughReplicas);
        }
        let gap = SequenceGap { leader_epoch: 2, has_previous_leader: true, ..UNKNOWN };
        let is_held = [6, 5].map(|sequence| connection.hold(&mut broker, batch(0, 0, sequence), TOPIC, gap).is_some());
        assert_eq!(is_held, [true, false]);
    }

    #[test]
    fn a_producer_with_more_partitions_than_entries_keeps_its_order_and_gets_through() {
        let (mut broker, mut connection) = (BrokerRefusals::default(), ConnectionRefusals::default());
        let mut waiting: Vec<usize> = (0..3 * ENTRIES_MAX).collect();
        for &partition in &waiting {
            connection.on_refused(&mut broker, batch(partition, 0, 5), UnknownTopicId);
        }
        assert!(waiting.iter().all(|&it| connection.hold(&mut broker, batch(it, 0, 6), TOPIC, UNKNOWN).is_some()));
        assert_eq!([connection.0.entries.len(), broker.first.entries.len()], [ENTRIES_MAX; 2]);

        for _ in 0..6 {
            waiting.retain(|&partition| {
                let oldest = batch(partition, 0, 5);
                let is_held = connection.hold(&mut broker, oldest, TOPIC, UNKNOWN).is_some();
                if !is_held && connection.on_appended(oldest) {
                    broker.on_appended(oldest);
                }
                is_held
            });
        }
        assert_eq!(waiting.len(), 0);
    }
}
