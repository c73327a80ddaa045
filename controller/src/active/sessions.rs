//! The broker sessions of the active controller, and their expiry.
//!
//! A new leader gives every unfenced broker a fresh session, because it does not know which heartbeats its predecessor
//! received. The broker in its own process has a session too.

use std::{collections::BTreeMap, time::Duration};

use milena_metadata::MetadataImage;
use tokio::time::Instant;

/// Sessions of all brokers, for one term of leadership.
#[derive(Debug)]
pub(crate) struct Sessions {
    timeout: Duration,
    /// Whether the last check was late and extended the sessions.
    has_extended: bool,
    /// The broker epoch and the expiry time of each broker's session.
    until: BTreeMap<i32, (i64, Instant)>,
}

impl Sessions {
    pub(crate) fn begin(image: &MetadataImage, timeout: Duration, now: Instant) -> Self {
        let mut sessions = Self { timeout, has_extended: false, until: BTreeMap::new() };
        image.brokers.alive().for_each(|broker| sessions.on_heartbeat(broker.id, broker.epoch, now));
        sessions
    }

    /// Renews the broker's session.
    pub(crate) fn on_heartbeat(&mut self, broker_id: i32, broker_epoch: i64, now: Instant) {
        self.until.insert(broker_id, (broker_epoch, now + self.timeout));
    }

    /// Shortens the session of the previous quorum leader's broker, which has been silent since `last_contact`. It
    /// keeps at least half a session to find the new leader.
    pub(crate) fn silent_since(&mut self, broker_id: i32, last_contact: Instant, now: Instant) {
        if let Some((_, until)) = self.until.get_mut(&broker_id) {
            *until = (last_contact + self.timeout).max(now + self.timeout / 2);
        }
    }

    /// The epoch under which a broker has a session.
    pub(crate) fn epoch_of(&self, broker_id: i32) -> Option<i64> {
        self.until.get(&broker_id).map(|(epoch, _)| *epoch)
    }

    /// Ends the session, because the process that registered with this epoch has stopped.
    pub(crate) fn expire_now(&mut self, broker_id: i32, broker_epoch: i64, now: Instant) {
        if let Some((epoch, until)) = self.until.get_mut(&broker_id)
            && *epoch == broker_epoch
        {
            *until = now;
        }
    }

    /// When the next session ends.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.until.values().map(|(_, until)| *until).min()
    }

    /// Returns the ids and epochs of the brokers whose sessions have expired. Brokers that are no longer `active` are
    /// removed. The others are returned again after another timeout, because fencing can fail.
    pub(crate) fn expired(&mut self, now: Instant, active: impl Fn(i32, i64) -> bool) -> Vec<(i32, i64)> {
        self.until.retain(|id, (epoch, until)| *until > now || active(*id, *epoch));

        // A late check shows that this node was stalled or disconnected. Heartbeats may be in flight, so the sessions
        // are extended once.
        let grace = self.timeout / 3;
        let is_late = self.next_expiry().is_some_and(|end| now > end + grace);
        if is_late && !self.has_extended {
            self.until.values_mut().for_each(|(_, until)| *until = (*until).max(now + grace));
        }
        self.has_extended = is_late && !self.has_extended;

        let mut expired = Vec::new();
        for (id, (epoch, until)) in &mut self.until {
            if *until <= now {
                *until = now + self.timeout;
                expired.push((*id, *epoch));
            }
        }
        expired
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
        assert_eq!(sessions.next_expiry(), None);
        sessions.on_heartbeat(2, 6, start);
        sessions.on_heartbeat(3, 7, start);
        sessions.on_heartbeat(2, 6, start + TIMEOUT / 2);
        assert_eq!(sessions.next_expiry(), Some(start + TIMEOUT));
        assert_eq!(sessions.expired(start + TIMEOUT, |_, _| true), [(3, 7)]);
        assert_eq!(sessions.expired(start + TIMEOUT, |_, _| true), []);
        assert_eq!(
            sessions.expired(start + TIMEOUT * 2, |id, _| id == 3),
            [(3, 7)],
            "its fencing failed; 2 is fenced already"
        );
        assert_eq!(sessions.expired(start + TIMEOUT * 4, |_, _| false), []);
        assert_eq!(sessions.next_expiry(), None);
    }

    #[test]
    fn a_controller_that_stood_still_waits_once_for_heartbeats() {
        let start = Instant::now();
        let mut sessions = Sessions::begin(&MetadataImage::empty(), TIMEOUT, start);
        sessions.on_heartbeat(2, 6, start);
        sessions.on_heartbeat(3, 7, start);
        assert_eq!(sessions.expired(start + TIMEOUT * 5, |_, _| true), []);
        sessions.on_heartbeat(2, 6, start + TIMEOUT * 9);
        assert_eq!(sessions.expired(start + TIMEOUT * 9, |_, _| true), [(3, 7)], "also if it is late again");
    }

    #[test]
    fn the_silence_of_the_last_leader_counts_for_its_broker() {
        let (start, mut sessions) = (Instant::now(), Sessions::begin(&MetadataImage::empty(), TIMEOUT, Instant::now()));
        for (elected, end) in [(TIMEOUT / 3, TIMEOUT), (TIMEOUT * 2, TIMEOUT * 5 / 2)] {
            sessions.on_heartbeat(2, 6, start + elected);
            sessions.silent_since(2, start, start + elected);
            assert_eq!(sessions.next_expiry(), Some(start + end));
        }
    }

    #[test]
    fn the_session_of_a_dead_process_ends_at_once_and_that_of_its_successor_does_not() {
        let start = Instant::now();
        let mut sessions = Sessions::begin(&MetadataImage::empty(), TIMEOUT, start);
        sessions.on_heartbeat(2, 6, start);
        sessions.on_heartbeat(3, 7, start);
        assert_eq!(sessions.epoch_of(2), Some(6));
        sessions.expire_now(2, 6, start);
        assert_eq!(sessions.expired(start, |_, _| true), [(2, 6)]);
        sessions.on_heartbeat(3, 8, start);
        sessions.expire_now(3, 7, start);
        assert_eq!(sessions.expired(start, |_, _| true), []);
    }
}
