//! Gives the batches behind a refused one the same error, where Kafka says OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! A producer has up to five batches under way. If the first finds no leader or too few replicas, and the second comes just after
//! that has changed, the second is out of order. librdkafka then raises its epoch, and so duplicates every batch whose outcome it
//! does not know, in all partitions. With the first batch's error it only tries again.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError::{
    KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber,
};
use uuid::Uuid;

/// A gap that lasts longer is told to the producer.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);

/// The last passing error of each partition on one connection, and until when it counts.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    last: BTreeMap<(Uuid, i32), (i16, Duration)>,
    next_sweep: Duration,
}

impl Refusals {
    /// The code with which to answer a refusal. `now` is the steady clock.
    pub(super) fn code(&mut self, partition: (Uuid, i32), code: i16, now: Duration) -> i16 {
        if now >= self.next_sweep {
            self.last.retain(|_, (_, until)| now < *until);
            self.next_sweep = now + REMEMBERED_FOR;
        }
        if [NotLeaderOrFollower, NotEnoughReplicas, KafkaStorageError].iter().any(|error| error.code() == code) {
            self.last.insert(partition, (code, now + REMEMBERED_FOR));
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
    fn only_a_gap_that_this_broker_has_just_made_is_hidden() {
        let (gap, too_few) = (OutOfOrderSequenceNumber.code(), NotEnoughReplicas.code());
        let mut refusals = Refusals::default();
        let mut code = |index, code, ms| refusals.code((Uuid::nil(), index), code, Duration::from_millis(ms));
        assert_eq!([code(0, gap, 0), code(0, too_few, 500)], [gap, too_few]);
        assert_eq!([code(0, gap, 1499), code(1, gap, 1499), code(0, -1, 1499)], [too_few, gap, -1]);
        assert_eq!(code(0, gap, 1500), gap);
    }
}
