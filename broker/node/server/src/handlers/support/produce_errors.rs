//! Returns the error of a rejected batch for the following batches too, where Kafka returns
//! OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! A producer has up to five batches in flight. If the first finds no topic, no leader or too few replicas, and the
//! second arrives just after that has changed, the second is out of order. librdkafka then bumps its epoch, and so
//! duplicates every batch whose outcome it does not know, in all partitions. With the first batch's error it only
//! retries.
//!
//! If the log does not know the producer, Kafka even accepts the second batch, because a new producer may begin with
//! any sequence number. librdkafka then reports the first batch as delivered too, although it is lost.
//!
//! This covers one connection to one leader. `milena_partition_core` has the rule for a change of the leader (`sequence_gaps`).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use kafka_protocol::ResponseError::{
    KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber, UnknownTopicId,
    UnknownTopicOrPartition,
};
use milena_partition_core::is_after;
use milena_protocol::{ProducerId, TopicIdPartition};
use uuid::Uuid;

/// How long the error of a rejected batch affects later batches.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);
/// Above this number of remembered partitions, errors of unknown partitions are not stored. A client can invent any
/// number of those.
const PARTITIONS_MAX: usize = 4096;

/// Identifies a topic as a request names it, whether it exists or not: by its id, or by a hash of its name.
///
/// A collision would only make a producer send a batch again.
pub(crate) fn topic_key(name: &str, id: Uuid) -> Uuid {
    if !id.is_nil() {
        return id;
    }
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    Uuid::from_u64_pair(0, hasher.finish())
}

/// The producer id and base sequence of a batch; `None` if its producer is not idempotent.
pub(crate) type Sequence = Option<(ProducerId, i32)>;

/// Remembers the last retriable Produce error of each partition on one connection.
#[derive(Debug, Default)]
pub(crate) struct RecentProduceErrors {
    last: BTreeMap<TopicIdPartition, (i16, Duration)>,
    /// The producer and the base sequence of the refused batch, until it or an earlier one is sent again.
    awaited: BTreeMap<TopicIdPartition, (ProducerId, i32)>,
    next_sweep: Duration,
    /// The time that [`RecentProduceErrors::hold`] has taken off the clock.
    held: Duration,
}

impl RecentProduceErrors {
    /// Whether a refused batch has not been sent again.
    pub(crate) fn awaits_batch(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Keeps all errors longer by the time of an append, because the batches behind it have waited too.
    pub(crate) fn hold(&mut self, time: Duration) {
        self.held += time;
    }

    /// Returns an error code if an earlier batch of this producer was refused and has not been sent again.
    pub(crate) fn overtaking(
        &mut self,
        partition: TopicIdPartition,
        sequence: Sequence,
        now: impl FnOnce() -> Duration,
    ) -> Option<i16> {
        let (producer, number) = sequence?;
        let (_, refused) = *self.awaited.get(&partition).filter(|(awaited, _)| *awaited == producer)?;
        // A new epoch of the producer begins at 0.
        let is_later = number != 0 && is_after(number, refused);
        let code = self
            .last
            .get(&partition)
            .filter(|(_, until)| is_later && now() < *until + self.held)
            .map(|(code, _)| *code);
        if code.is_none() {
            self.awaited.remove(&partition);
        }
        code
    }

    /// Remembers a Produce error, and returns the code to send. `now` is the monotonic clock.
    pub(crate) fn code(&mut self, partition: TopicIdPartition, sequence: Sequence, code: i16, now: Duration) -> i16 {
        let now = now.saturating_sub(self.held);
        if now >= self.next_sweep {
            self.last.retain(|_, (_, until)| now < *until);
            self.awaited.retain(|partition, _| self.last.contains_key(partition));
            self.next_sweep = now + REMEMBERED_FOR;
        }

        let is_unavailable =
            [NotLeaderOrFollower, NotEnoughReplicas, KafkaStorageError].iter().any(|error| error.code() == code);
        let is_unknown = [UnknownTopicOrPartition, UnknownTopicId].iter().any(|error| error.code() == code);
        if is_unavailable || (is_unknown && sequence.is_some() && self.last.len() < PARTITIONS_MAX) {
            self.last.insert(partition, (code, now + REMEMBERED_FOR));
            if let Some(sequence) = sequence {
                self.awaited.insert(partition, sequence);
            }
        }

        match self.last.get(&partition) {
            Some((earlier, until)) if code == OutOfOrderSequenceNumber.code() && now < *until => *earlier,
            _ => code,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_batch_overtakes_a_first_one_until_that_is_sent_again_or_given_up() {
        let partition = TopicIdPartition::new(Uuid::nil(), 0);
        let codes = [NotLeaderOrFollower, UnknownTopicOrPartition, UnknownTopicId].map(|error| error.code());
        for (code, number, ms) in codes.into_iter().flat_map(|code| [(code, 0, 0), (code, 1, 1000)]) {
            let mut refusals = RecentProduceErrors::default();
            refusals.code(partition, Some((7, 0)), code, Duration::ZERO);
            let mut check = |sequence, ms| refusals.overtaking(partition, Some(sequence), || Duration::from_millis(ms));
            assert_eq!([check((8, 1), 0), check((7, 1), 0)], [None, Some(code)]);
            assert_eq!([check((7, number), ms), check((7, 1), ms)], [None, None]);
        }
    }

    #[test]
    fn a_slow_append_to_another_partition_lets_no_batch_overtake() {
        let (partition, unknown) = (TopicIdPartition::new(Uuid::nil(), 0), UnknownTopicOrPartition.code());
        let mut refusals = RecentProduceErrors::default();
        refusals.code(partition, Some((7, 0)), unknown, Duration::ZERO);
        refusals.hold(Duration::from_secs(3));
        refusals.code(TopicIdPartition::new(Uuid::nil(), 1), None, NotEnoughReplicas.code(), Duration::from_secs(3));
        let mut check = |ms| refusals.overtaking(partition, Some((7, 1)), || Duration::from_millis(ms));
        assert_eq!([check(3_999), check(4_000)], [Some(unknown), None]);
    }

    /// A producer continues its sequence in a topic that is created again.
    #[test]
    fn a_refused_batch_holds_back_later_ones_whatever_its_sequence() {
        let (partition, unknown) = (TopicIdPartition::new(Uuid::nil(), 0), UnknownTopicOrPartition.code());
        for (number, expected) in [(51, Some(unknown)), (50, None), (49, None), (0, None)] {
            let mut refusals = RecentProduceErrors::default();
            refusals.code(partition, Some((7, 50)), unknown, Duration::ZERO);
            assert_eq!(refusals.overtaking(partition, Some((7, number)), || Duration::ZERO), expected, "{number}");
        }
    }

    #[test]
    fn invented_partitions_take_bounded_memory() {
        let mut refusals = RecentProduceErrors::default();
        for index in 0..2 * PARTITIONS_MAX as i32 {
            refusals.code(
                TopicIdPartition::new(Uuid::nil(), index),
                Some((7, 0)),
                UnknownTopicOrPartition.code(),
                Duration::ZERO,
            );
        }
        assert_eq!([refusals.last.len(), refusals.awaited.len()], [PARTITIONS_MAX; 2]);
    }

    #[test]
    fn only_a_gap_that_this_broker_has_just_made_is_hidden() {
        let (gap, too_few) = (OutOfOrderSequenceNumber.code(), NotEnoughReplicas.code());
        let mut refusals = RecentProduceErrors::default();
        let mut code = |index, code, ms| {
            refusals.code(TopicIdPartition::new(Uuid::nil(), index), None, code, Duration::from_millis(ms))
        };
        assert_eq!([code(0, gap, 0), code(0, too_few, 500)], [gap, too_few]);
        assert_eq!([code(0, gap, 1499), code(1, gap, 1499), code(0, -1, 1499)], [too_few, gap, -1]);
        assert_eq!(code(0, gap, 1500), gap);
    }
}
