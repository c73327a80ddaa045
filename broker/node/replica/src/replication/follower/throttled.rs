//! Partitions that a follower's throttle keeps out of its fetches. Pure.
//!
//! They are admitted a few at a time, as many as fit into one response, and the rate is checked again after that
//! response.
//! Source: `RemoteLeaderEndPoint.shouldFollowerThrottle`.

use std::collections::BTreeSet;

use milena_protocol::TopicIdPartition;

/// The partitions that wait for their turn.
#[derive(Debug, Default)]
pub(super) struct Throttled {
    waiting: BTreeSet<TopicIdPartition>,
    /// The partition that was admitted last. The next turn starts after it.
    last: TopicIdPartition,
    /// The partitions whose turn has come.
    admitted: BTreeSet<TopicIdPartition>,
    /// The number of responses that must arrive before the next turn.
    responses_left: usize,
}

impl Throttled {
    /// Whether a throttled partition may be requested now. If not, it is added to the waiting partitions.
    pub(super) fn admits(&mut self, key: TopicIdPartition) -> bool {
        let is_admitted = self.admitted.remove(&key);
        if !is_admitted {
            self.waiting.insert(key);
        }
        is_admitted
    }

    /// Removes a partition that is no longer throttled or followed.
    pub(super) fn remove(&mut self, key: &TopicIdPartition) {
        self.waiting.remove(key);
        self.admitted.remove(key);
    }

    /// Whether the next turn waits only for the rate.
    pub(super) fn is_ready(&self) -> bool {
        !self.waiting.is_empty() && self.responses_left == 0
    }

    /// Admits up to `count` partitions, and returns them.
    pub(super) fn next_turn(&mut self, count: usize) -> Vec<TopicIdPartition> {
        let (earlier, later) = (self.waiting.range(..=self.last), self.waiting.range(self.last..));
        let turn: Vec<TopicIdPartition> =
            later.filter(|key| **key != self.last).chain(earlier).take(count).copied().collect();
        for key in &turn {
            self.waiting.remove(key);
            self.admitted.insert(*key);
            self.last = *key;
        }
        turn
    }

    /// Takes all waiting partitions. Call it when the limits have changed.
    pub(super) fn take_all(&mut self) -> BTreeSet<TopicIdPartition> {
        std::mem::take(&mut self.waiting)
    }

    /// Records that the admitted partitions are in the last of `in_flight` requests.
    pub(super) fn on_request(&mut self, in_flight: usize) {
        self.responses_left = in_flight;
    }

    pub(super) fn on_response(&mut self) {
        self.responses_left = self.responses_left.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sixty partitions were named at once, and the leader sent a megabyte of each, whatever the rate was.
    #[test]
    fn partitions_take_turns_and_each_turn_waits_for_its_answer() {
        let key = |index| TopicIdPartition::new(uuid::Uuid::from_u128(1), index);
        let mut throttled = Throttled::default();
        assert!((0..3).all(|index| !throttled.admits(key(index))));
        for expected in [[0, 1], [2, 0], [1, 2]] {
            assert!(throttled.is_ready());
            assert_eq!(throttled.next_turn(2), expected.map(key));
            assert!(expected.iter().all(|index| throttled.admits(key(*index))));
            throttled.on_request(2);
            throttled.on_response();
            assert!(!throttled.is_ready(), "that was the answer to an earlier request");
            throttled.on_response();
            assert!(expected.iter().all(|index| !throttled.admits(key(*index))));
        }
    }
}
