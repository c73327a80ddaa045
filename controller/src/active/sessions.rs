//! Which brokers the active controller has heard of, and when it takes one for dead.
//!
//! A new leader gives everybody a fresh session: it cannot know what the one before it heard. The broker in its own process has one, too.

use std::{collections::BTreeMap, time::Duration};

use milena_metadata::MetadataImage;
use tokio::time::Instant;

/// Sessions of all brokers, for one term of leadership.
#[derive(Debug)]
pub(crate) struct Sessions {
    timeout: Duration,
    /// Whether sessions have been lengthened since the last look that came in time.
    has_excused: bool,
    /// By broker: the epoch it was heard under, and until when that counts.
    until: BTreeMap<i32, (i64, Instant)>,
}

impl Sessions {
    pub(crate) fn begin(image: &MetadataImage, timeout: Duration, now: Instant) -> Self {
        let mut sessions = Self { timeout, has_excused: false, until: BTreeMap::new() };
        image.brokers.alive().for_each(|broker| sessions.heard(broker.id, broker.epoch, now));
        sessions
    }

    /// The broker was heard of.
    pub(crate) fn heard(&mut self, broker_id: i32, broker_epoch: i64, now: Instant) {
        self.until.insert(broker_id, (broker_epoch, now + self.timeout));
    }

    /// The node of this broker led the quorum, and has been silent since `heard`. It keeps half a session to find the
    /// new leader.
    pub(crate) fn silent_since(&mut self, broker_id: i32, heard: Instant, now: Instant) {
        if let Some((_, until)) = self.until.get_mut(&broker_id) {
            *until = (heard + self.timeout).max(now + self.timeout / 2);
        }
    }

    /// The epoch under which a broker has a session.
    pub(crate) fn epoch_of(&self, broker_id: i32) -> Option<i64> {
        self.until.get(&broker_id).map(|(epoch, _)| *epoch)
    }

    /// The process that registered under this epoch has ended, and with it the session.
    pub(crate) fn died(&mut self, broker_id: i32, broker_epoch: i64, now: Instant) {
        if let Some((epoch, until)) = self.until.get_mut(&broker_id)
            && *epoch == broker_epoch
        {
            *until = now;
        }
    }

    /// When the next session ends.
    pub(crate) fn next_end(&self) -> Option<Instant> {
        self.until.values().map(|(_, until)| *until).min()
    }

    /// The brokers whose sessions are over, with their epochs. Those that are not `active` any more are forgotten; the others are named again
    /// after a while, because a fencing can fail.
    pub(crate) fn ended(&mut self, now: Instant, active: impl Fn(i32, i64) -> bool) -> Vec<(i32, i64)> {
        self.until.retain(|id, (epoch, until)| *until > now || active(*id, *epoch));

        // A late look shows that this node stood still or was cut off. Heartbeats may be on their way, so it waits once.
        let grace = self.timeout / 3;
        let is_late = self.next_end().is_some_and(|end| now > end + grace);
        if is_late && !self.has_excused {
            self.until.values_mut().for_each(|(_, until)| *until = (*until).max(now + grace));
        }
        self.has_excused = is_late && !self.has_excused;

        let ended = self.until.iter_mut().filter(|(_, (_, until))| *until <= now);
        ended
            .map(|(id, (epoch, until))| {
                *until = now + self.timeout;
                (*id, *epoch)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[test]
    fn a_session_ends_a_timeout_after_the_last_heartbeat() {
        let start = Instant::now();
        let mut sessions = Sessions::begin(&MetadataImage::empty(), TIMEOUT, start);
        assert_eq!(sessions.next_end(), None);
        sessions.heard(2, 6, start);
        sessions.heard(3, 7, start);
        sessions.heard(2, 6, start + TIMEOUT / 2);
        assert_eq!(sessions.next_end(), Some(start + TIMEOUT));
        assert_eq!(sessions.ended(start + TIMEOUT, |_, _| true), [(3, 7)]);
        assert_eq!(sessions.ended(start + TIMEOUT, |_, _| true), []);
        assert_eq!(
            sessions.ended(start + TIMEOUT * 2, |id, _| id == 3),
            [(3, 7)],
            "its fencing failed; 2 is fenced already"
        );
        assert_eq!(sessions.ended(start + TIMEOUT * 4, |_, _| false), []);
        assert_eq!(sessions.next_end(), None);
    }

    #[test]
    fn a_controller_that_stood_still_waits_once_for_heartbeats() {
        let start = Instant::now();
        let mut sessions = Sessions::begin(&MetadataImage::empty(), TIMEOUT, start);
        sessions.heard(2, 6, start);
        sessions.heard(3, 7, start);
        assert_eq!(sessions.ended(start + TIMEOUT * 5, |_, _| true), []);
        sessions.heard(2, 6, start + TIMEOUT * 9);
        assert_eq!(sessions.ended(start + TIMEOUT * 9, |_, _| true), [(3, 7)], "also if it is late again");
    }

    #[test]
    fn the_silence_of_the_last_leader_counts_for_its_broker() {
        let (start, mut sessions) = (Instant::now(), Sessions::begin(&MetadataImage::empty(), TIMEOUT, Instant::now()));
        for (elected, end) in [(TIMEOUT / 3, TIMEOUT), (TIMEOUT * 2, TIMEOUT * 5 / 2)] {
            sessions.heard(2, 6, start + elected);
            sessions.silent_since(2, start, start + elected);
            assert_eq!(sessions.next_end(), Some(start + end));
        }
    }

    #[test]
    fn the_session_of_a_dead_process_ends_at_once_and_that_of_its_successor_does_not() {
        let start = Instant::now();
        let mut sessions = Sessions::begin(&MetadataImage::empty(), TIMEOUT, start);
        sessions.heard(2, 6, start);
        sessions.heard(3, 7, start);
        assert_eq!(sessions.epoch_of(2), Some(6));
        sessions.died(2, 6, start);
        assert_eq!(sessions.ended(start, |_, _| true), [(2, 6)]);
        sessions.heard(3, 8, start);
        sessions.died(3, 7, start);
        assert_eq!(sessions.ended(start, |_, _| true), []);
    }
}
