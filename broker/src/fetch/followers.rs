//! The fetch sessions of followers, one for each, and the tagged fields of their requests. Source: KIP-227.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_protocol::Offset;
use parking_lot::Mutex;

use super::session::{INITIAL_EPOCH, next_epoch};
use crate::replica::followers::FollowerSession;

/// The tag of a partition in a follower's request that has readers there; Kafka has no such field.
pub const HAS_READERS: i32 = 0x4D4C;

/// The tag of a request whose sender lets consumers read from its replicas; older releases do not.
pub const SERVES_CONSUMERS: i32 = 0x4D4D;

/// The tag with the incarnation id of the follower, which only nodes know.
pub const PROOF: i32 = 0x4D4E;

/// The tag of a partition with the offset below which the follower has compacted it.
pub const CLEANED: i32 = 0x4D4F;

/// The offset in a tagged field; 0 without one.
pub fn tagged_offset(fields: &BTreeMap<i32, Bytes>, tag: i32) -> Offset {
    fields.get(&tag).and_then(|bytes| bytes.first_chunk()).map_or(0, |bytes| Offset::from_be_bytes(*bytes))
}

/// The sessions of all followers, one for each.
#[derive(Debug, Default)]
pub struct FollowerSessions {
    state: Mutex<(i32, BTreeMap<i32, Arc<FollowerSession>>)>,
}

impl FollowerSessions {
    /// The session that a request of this follower belongs to; a new one takes the place of the one before.
    ///
    /// # Errors
    /// `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch`: the follower begins anew.
    pub fn begin(&self, follower: i32, id: i32, epoch: i32) -> Result<Arc<FollowerSession>, ResponseError> {
        let (newest_id, sessions) = &mut *self.state.lock();
        if epoch == INITIAL_EPOCH {
            *newest_id = newest_id.checked_add(1).unwrap_or(1);
            let session = FollowerSession::new(*newest_id);
            if let Some(before) = sessions.insert(follower, Arc::clone(&session)) {
                before.end();
            }
            return Ok(session);
        }
        let session = sessions.get(&follower).filter(|session| session.id == id);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        if epoch != next_epoch(session.epoch()) {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        session.go_on(epoch);
        Ok(Arc::clone(session))
    }

    /// Whether consumers may read from every follower: not while an older release takes part.
    pub fn all_serve_consumers(&self) -> bool {
        self.state.lock().1.values().all(|session| session.serves_consumers.load(Ordering::Relaxed))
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

    #[test]
    fn a_session_goes_on_in_order_and_only_the_newest_counts() {
        let sessions = FollowerSessions::default();
        let first = sessions.begin(2, 0, INITIAL_EPOCH).unwrap();
        assert_eq!(sessions.begin(2, first.id, 1).unwrap().id, first.id);
        assert!(first.is_newest(1));
        assert_eq!(sessions.begin(2, first.id, 1).unwrap_err(), ResponseError::InvalidFetchSessionEpoch);
        assert_eq!(sessions.begin(3, first.id, 2).unwrap_err(), ResponseError::FetchSessionIdNotFound);
        let second = sessions.begin(2, 0, INITIAL_EPOCH).unwrap();
        assert!(!first.is_newest(1), "whoever waits there stops waiting");
        assert_eq!(sessions.begin(2, first.id, 2).unwrap_err(), ResponseError::FetchSessionIdNotFound);
        assert!(sessions.begin(2, second.id, 1).is_ok());
        sessions.end();
        assert!(!second.is_newest(1));
    }
}
