//! The order in which the registries of several brokers append to their topic.
//!
//! An append fails if another append came first. Without a queue, the registry on the leader would win nearly every
//! race. The queue only provides fairness: the conditional append keeps the schemas correct.

use std::collections::VecDeque;
use std::time::Duration;

/// Maximum brokers that wait.
const WAITING_MAX: usize = 1000;
/// Maximum time that a broker stays in the queue without a new request.
const TURN_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The queue of brokers that want to append, oldest first. Each entry has the time at which it expires.
#[derive(Debug, Default)]
pub(crate) struct Turns(VecDeque<(i32, Duration)>);

impl Turns {
    /// Adds a broker to the queue, or renews its entry for `timeout`. Returns whether the broker is first in the queue.
    pub(crate) fn request_turn(&mut self, broker: i32, now: Duration, timeout: Duration) -> bool {
        self.0.retain(|(id, until)| *id == broker || now < *until);
        let entry = (broker, now + timeout.min(TURN_TIMEOUT_MAX));
        match self.0.iter().position(|(id, _)| *id == broker) {
            Some(index) => self.0[index] = entry,
            None if self.0.len() < WAITING_MAX => self.0.push_back(entry),
            None => {}
        }
        self.0.front() == Some(&entry)
    }

    /// Ends the turn of a broker.
    pub(crate) fn end(&mut self, broker: i32) {
        self.0.retain(|(id, _)| *id != broker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(turns: &mut Turns, broker: i32, now_ms: u64) -> bool {
        turns.request_turn(broker, Duration::from_millis(now_ms), Duration::from_millis(100))
    }

    #[test]
    fn a_broker_that_has_appended_waits_for_the_others() {
        let mut turns = Turns::default();
        assert_eq!([1, 2, 3].map(|broker| request(&mut turns, broker, 0)), [true, false, false]);
        turns.end(1);
        assert_eq!([1, 3, 2].map(|broker| request(&mut turns, broker, 1)), [false, false, true]);
        turns.end(2);
        assert_eq!([1, 3].map(|broker| request(&mut turns, broker, 2)), [false, true]);
    }

    #[test]
    fn a_silent_broker_loses_its_place() {
        let mut turns = Turns::default();
        assert!(request(&mut turns, 1, 0) && request(&mut turns, 1, 50));
        assert_eq!([149, 150].map(|now_ms| request(&mut turns, 2, now_ms)), [false, true]);

        turns.end(2);
        assert!(turns.request_turn(1, Duration::ZERO, Duration::MAX));
        assert!(turns.request_turn(2, TURN_TIMEOUT_MAX, Duration::ZERO));
    }
}
