//! The fetch sessions of followers, one for each of their fetchers. Source: KIP-227.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::fetch_request::{Lane, Replica};
use parking_lot::Mutex;

use super::session::{INITIAL_EPOCH, next_epoch};
use crate::replica::waiting_followers::FollowerSession;

type Sessions = BTreeMap<(i32, Lane), Arc<FollowerSession>>;

/// The sessions of all followers.
#[derive(Debug, Default)]
pub struct FollowerSessions {
    state: Mutex<(i32, Sessions)>,
}

impl FollowerSessions {
    /// The session that a request of this follower belongs to. A new one takes the place of the one before in its lane, and
    /// of all from a time when the follower had another number of lanes.
    ///
    /// # Errors
    /// `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch`: the follower begins anew.
    pub fn begin(&self, follower: &Replica, id: i32, epoch: i32) -> Result<Arc<FollowerSession>, ResponseError> {
        let ((newest_id, sessions), key) = (&mut *self.state.lock(), (follower.id, follower.lane));
        if epoch == INITIAL_EPOCH {
            let is_replaced = |it: &(i32, Lane)| *it == key || (it.0 == key.0 && it.1.count != key.1.count);
            sessions.extract_if(.., |it, _| is_replaced(it)).for_each(|(_, before)| before.end());
            *newest_id = newest_id.checked_add(1).unwrap_or(1);
            let session = FollowerSession::new(*newest_id, follower);
            sessions.insert(key, Arc::clone(&session));
            return Ok(session);
        }
        let session = sessions.get(&key).filter(|session| session.id == id);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        if epoch != next_epoch(session.epoch()) {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        session.go_on(epoch);
        Ok(Arc::clone(session))
    }

    /// Whether consumers may read from every follower: not while an older release takes part.
    pub fn all_serve_consumers(&self) -> bool {
        self.state.lock().1.values().all(|session| session.serves_consumers)
    }

    /// No follower waits any longer: this broker stops.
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
        let open = |id, index, count| sessions.begin(&follower(id, Lane { index, count }), 0, INITIAL_EPOCH).unwrap();
        let opened = [open(2, 0, 2), open(2, 1, 2), open(3, 1, 2)];
        let living = || opened.each_ref().map(|session| session.is_newest(INITIAL_EPOCH));
        assert_eq!(living(), [true, true, true]);
        open(2, 0, 2);
        assert_eq!(living(), [false, true, true]);
        open(2, 0, 1);
        assert_eq!(living(), [false, false, true]);
    }

    #[test]
    fn a_session_goes_on_in_order_and_only_the_newest_counts() {
        let sessions = FollowerSessions::default();
        let first = sessions.begin(&follower(2, Lane::ONLY), 0, INITIAL_EPOCH).unwrap();
        assert_eq!(sessions.begin(&follower(2, Lane::ONLY), first.id, 1).unwrap().id, first.id);
        assert!(first.is_newest(1));
        assert_eq!(
            sessions.begin(&follower(2, Lane::ONLY), first.id, 1).unwrap_err(),
            ResponseError::InvalidFetchSessionEpoch
        );
        assert_eq!(
            sessions.begin(&follower(3, Lane::ONLY), first.id, 2).unwrap_err(),
            ResponseError::FetchSessionIdNotFound
        );
        let second = sessions.begin(&follower(2, Lane::ONLY), 0, INITIAL_EPOCH).unwrap();
        assert!(!first.is_newest(1), "whoever waits there stops waiting");
        assert_eq!(
            sessions.begin(&follower(2, Lane::ONLY), first.id, 2).unwrap_err(),
            ResponseError::FetchSessionIdNotFound
        );
        assert!(sessions.begin(&follower(2, Lane::ONLY), second.id, 1).is_ok());
        sessions.end();
        assert!(!second.is_newest(1));
    }
}
