//! The fetch sessions of followers, one for each of their fetchers. Source: KIP-227.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::fetch_request::{Lane, Replica};
use parking_lot::Mutex;

use crate::fetch::session::{INITIAL_EPOCH, next_epoch};
use crate::replica::leader::waiting_followers::FollowerSession;

/// Maximum sessions of one Kafka follower. A fetcher may leave one behind with each error.
const KAFKA_SESSIONS_MAX: usize = 256;

type Sessions = BTreeMap<(i32, Fetcher), Arc<FollowerSession>>;

/// One of a follower's fetchers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fetcher {
    Milena(Lane),
    /// Kafka's fetchers differ only in the ids of their sessions.
    Kafka {
        broker_epoch: i64,
        session_id: i32,
    },
}

impl Fetcher {
    /// Whether a new session of this fetcher replaces the session of `other`, a fetcher of the same broker.
    fn replaces(self, other: Self) -> bool {
        match (self, other) {
            (Self::Milena(lane), Self::Milena(before)) => lane == before || lane.count != before.count,
            (Self::Kafka { broker_epoch, .. }, Self::Kafka { broker_epoch: before, .. }) => {
                self == other || broker_epoch > before
            }
            _ => true,
        }
    }
}

/// The sessions of all followers.
#[derive(Debug, Default)]
pub struct FollowerSessions {
    state: Mutex<(i32, Sessions)>,
}

impl FollowerSessions {
    /// Finds or creates the session of a follower's request. A new session replaces the previous one in its lane, and
    /// all sessions from a time when the follower had another number of lanes. A Kafka follower sends the id of the
    /// session that it closes.
    ///
    /// # Errors
    /// `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch`: the follower must open a new session.
    pub fn begin(
        &self,
        (follower, is_kafka): (&Replica, bool),
        id: i32,
        epoch: i32,
    ) -> Result<Arc<FollowerSession>, ResponseError> {
        let (newest_id, sessions) = &mut *self.state.lock();
        let fetcher = |session_id| {
            if is_kafka {
                Fetcher::Kafka { broker_epoch: follower.epoch, session_id }
            } else {
                Fetcher::Milena(follower.lane)
            }
        };
        if epoch == INITIAL_EPOCH {
            let mut left = sessions.keys().filter(|(broker, _)| *broker == follower.id).count();
            let is_replaced = |(broker, other): &(i32, Fetcher), _: &mut _| {
                let ends = *broker == follower.id && (fetcher(id).replaces(*other) || left >= KAFKA_SESSIONS_MAX);
                left -= usize::from(ends);
                ends
            };
            sessions.extract_if(.., is_replaced).for_each(|(_, before)| before.end());

            *newest_id = newest_id.checked_add(1).unwrap_or(1);
            let session = FollowerSession::new(*newest_id, follower, is_kafka);
            sessions.insert((follower.id, fetcher(session.id)), Arc::clone(&session));
            return Ok(session);
        }

        let session = sessions.get(&(follower.id, fetcher(id))).filter(|session| session.id == id);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        if epoch != next_epoch(session.epoch()) {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        session.begin_request(epoch);
        Ok(Arc::clone(session))
    }

    /// Ends all sessions and their waits at shutdown.
    pub fn end(&self) {
        for session in std::mem::take(&mut self.state.lock().1).values() {
            session.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(id: i32, lane: Lane) -> Replica {
        Replica { id, lane, ..Replica::NONE }
    }

    #[test]
    fn lanes_stand_side_by_side_until_their_number_changes() {
        let sessions = FollowerSessions::default();
        let open =
            |id, index, count| sessions.begin((&follower(id, Lane { index, count }), false), 0, INITIAL_EPOCH).unwrap();
        let opened = [open(2, 0, 2), open(2, 1, 2), open(3, 1, 2)];
        let living = || opened.each_ref().map(|session| session.is_newest(INITIAL_EPOCH));
        assert_eq!(living(), [true, true, true]);
        open(2, 0, 2);
        assert_eq!(living(), [false, true, true]);
        open(2, 0, 1);
        assert_eq!(living(), [false, false, true]);
    }

    /// With one session for each broker, two fetchers of a Kafka would end each other's sessions for ever.
    #[test]
    fn a_kafka_keeps_the_sessions_that_it_does_not_give_up_within_a_limit() {
        let sessions = FollowerSessions::default();
        let kafka = |epoch| Replica { id: 2, epoch, ..Replica::NONE };
        let open = |epoch, given_up| sessions.begin((&kafka(epoch), true), given_up, INITIAL_EPOCH).unwrap();
        let opened = [open(5, 0), open(5, 0), open(5, 0)];
        let living = || opened.each_ref().map(|session| session.is_newest(INITIAL_EPOCH));

        open(5, opened[1].id);
        assert_eq!(living(), [true, false, true]);
        (3..=KAFKA_SESSIONS_MAX).for_each(|_| drop(open(5, 0)));
        assert_eq!(living(), [false, false, true]);
        open(6, 0);
        assert_eq!(living(), [false; 3], "the broker has restarted");
    }

    #[test]
    fn a_session_goes_on_in_order_and_only_the_newest_counts() {
        let sessions = FollowerSessions::default();
        let first = sessions.begin((&follower(2, Lane::ONLY), false), 0, INITIAL_EPOCH).unwrap();
        assert_eq!(sessions.begin((&follower(2, Lane::ONLY), false), first.id, 1).unwrap().id, first.id);
        assert!(first.is_newest(1));
        assert_eq!(
            sessions.begin((&follower(2, Lane::ONLY), false), first.id, 1).unwrap_err(),
            ResponseError::InvalidFetchSessionEpoch
        );
        assert_eq!(
            sessions.begin((&follower(3, Lane::ONLY), false), first.id, 2).unwrap_err(),
            ResponseError::FetchSessionIdNotFound
        );
        let second = sessions.begin((&follower(2, Lane::ONLY), false), 0, INITIAL_EPOCH).unwrap();
        assert!(!first.is_newest(1), "whoever waits there stops waiting");
        assert_eq!(
            sessions.begin((&follower(2, Lane::ONLY), false), first.id, 2).unwrap_err(),
            ResponseError::FetchSessionIdNotFound
        );
        assert!(sessions.begin((&follower(2, Lane::ONLY), false), second.id, 1).is_ok());
        sessions.end();
        assert!(!second.is_newest(1));
    }
}
