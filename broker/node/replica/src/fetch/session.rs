//! Fetch sessions (KIP-227): a consumer names its partitions once and afterwards only what changes.
//!
//! Pure: time is an argument, and the random generator is seeded. Source: `FetchManager`, `FetchSession`,
//! `FetchContext`.
//! A session is found by id and epoch, and belongs to no connection. A fetch borrows its [`Slots`] until its response
//! is built. A consumer without sessions, such as librdkafka, gets a [`HiddenSession`] on its connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Timestamp;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::slots::Slots;

/// The id of no session.
pub const NO_SESSION: i32 = 0;
/// Epoch of a request that starts a session.
pub const INITIAL_EPOCH: i32 = 0;
/// Epoch of a request that wants no session, or ends the one it names.
pub const FINAL_EPOCH: i32 = -1;
/// Maximum partitions in one session, and in all sessions. Each partition costs memory while its session lives, whether
/// the partition exists or not. Beyond the limits, clients fetch without a session. Hidden sessions have separate
/// limits of the same size.
const PARTITIONS_MAX: usize = 1 << 16;
const PARTITIONS_OF_ALL_MAX: usize = 1 << 18;
/// A session may be evicted after it was idle for this long.
const EVICTION_MS: Timestamp = 120_000;

/// How a request relates to its session; handed back to [`FetchSessions::finish`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A full response, and the client gets no session.
    Sessionless,
    /// A full response, and a session is created if the cache has capacity.
    New {
        /// Partitions are named by id.
        by_id: bool,
        /// Followers may evict consumers, never the other way round.
        privileged: bool,
    },
    /// The response has only the partitions that have changed.
    Incremental { session_id: i32 },
}

/// The session fields of a fetch request, and the kind of its sender.
#[derive(Debug, Clone, Copy)]
pub struct SessionRequest {
    pub session_id: i32,
    pub session_epoch: i32,
    /// Whether the version names topics by id.
    pub by_id: bool,
    /// Whether the sender is a follower.
    pub privileged: bool,
}

#[derive(Debug)]
struct Session {
    epoch: i32,
    by_id: bool,
    privileged: bool,
    created_ms: Timestamp,
    last_used_ms: Timestamp,
    /// The memory that the session's partitions take, in units of 256 bytes.
    weight: usize,
    /// `None` while a fetch has borrowed the slots.
    slots: Option<Box<Slots>>,
}

/// The cache of sessions, bounded by `max.incremental.fetch.session.cache.slots`.
#[derive(Debug)]
pub struct FetchSessions {
    sessions_max: usize,
    sessions: BTreeMap<i32, Session>,
    random: SmallRng,
}

impl FetchSessions {
    /// An empty cache.
    pub fn new(sessions_max: usize, seed: u64) -> Self {
        Self { sessions_max, sessions: BTreeMap::new(), random: SmallRng::seed_from_u64(seed) }
    }

    /// Returns the slots of an incremental fetch. A full fetch gets none, and ends the session that it names.
    ///
    /// # Errors
    /// `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch`, `FetchSessionTopicIdError`.
    pub fn begin(
        &mut self,
        request: SessionRequest,
        now: Timestamp,
    ) -> Result<(Kind, Option<Box<Slots>>), ResponseError> {
        let SessionRequest { session_id, session_epoch, by_id, privileged } = request;
        if session_epoch == INITIAL_EPOCH || session_epoch == FINAL_EPOCH {
            self.end(session_id);
            let kind = if session_epoch == FINAL_EPOCH { Kind::Sessionless } else { Kind::New { by_id, privileged } };
            return Ok((kind, None));
        }

        let session = self.sessions.get_mut(&session_id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != session_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ResponseError::FetchSessionTopicIdError);
        }

        let Some(slots) = session.slots.take() else {
            // The client has abandoned its previous fetch. It must start a new session, as after an eviction.
            self.end(session_id);
            return Err(ResponseError::FetchSessionIdNotFound);
        };
        session.epoch = next_epoch(session.epoch);
        session.last_used_ms = now;
        Ok((Kind::Incremental { session_id }, Some(slots)))
    }

    /// Ends a session, if it exists.
    pub fn end(&mut self, session_id: i32) {
        self.sessions.remove(&session_id);
    }

    /// Stores the slots of a completed fetch, and returns the session id for the response.
    pub fn finish(&mut self, kind: Kind, slots: Box<Slots>, now: Timestamp) -> i32 {
        match kind {
            Kind::Sessionless => NO_SESSION,
            Kind::New { by_id, privileged } => self.create(by_id, privileged, slots, now),
            Kind::Incremental { session_id } => {
                // If the session has ended or ends now, this response is still correct. Only the next fetch needs a new
                // session.
                self.return_slots(session_id, slots);
                session_id
            }
        }
    }

    /// Gives a session its slots back. Ends the session if it has grown beyond a limit.
    fn return_slots(&mut self, session_id: i32, mut slots: Box<Slots>) {
        slots.shrink(PARTITIONS_MAX);
        let Some(session) = self.sessions.get_mut(&session_id) else { return };

        let weight = slots.weight();
        let has_grown = weight > session.weight;
        session.weight = weight;
        session.slots = Some(slots);

        if has_grown && (weight > PARTITIONS_MAX || self.weight() > PARTITIONS_OF_ALL_MAX) {
            self.end(session_id);
        }
    }

    fn create(&mut self, by_id: bool, privileged: bool, slots: Box<Slots>, now: Timestamp) -> i32 {
        let weight = slots.weight();
        if weight > PARTITIONS_MAX || !self.evict_until_fits(privileged, weight, now) {
            return NO_SESSION;
        }

        let id = loop {
            let id = self.random.random_range(1..=i32::MAX);
            if !self.sessions.contains_key(&id) {
                break id;
            }
        };
        let session = Session {
            epoch: next_epoch(INITIAL_EPOCH),
            by_id,
            privileged,
            created_ms: now,
            last_used_ms: now,
            weight,
            slots: Some(slots),
        };
        self.sessions.insert(id, session);
        id
    }

    /// Evicts sessions until a new one fits, and returns whether it does. Kafka's rules apply: an idle session goes
    /// first. Otherwise a larger session replaces a smaller one that is older than [`EVICTION_MS`]. A consumer never
    /// replaces an active follower.
    fn evict_until_fits(&mut self, privileged: bool, weight: usize, now: Timestamp) -> bool {
        while self.sessions.len() >= self.sessions_max || self.weight() + weight > PARTITIONS_OF_ALL_MAX {
            let victim = self.longest_idle(now).or_else(|| self.lower_ranked(privileged, weight, now));
            let Some(id) = victim else { return false };
            self.sessions.remove(&id);
        }
        true
    }

    /// The total weight of all sessions.
    fn weight(&self) -> usize {
        self.sessions.values().map(|session| session.weight).sum()
    }

    /// The least recently used session, if it has been idle for longer than [`EVICTION_MS`].
    fn longest_idle(&self, now: Timestamp) -> Option<i32> {
        let idle = self.sessions.iter().filter(|(_, session)| now - session.last_used_ms > EVICTION_MS);
        idle.min_by_key(|(_, session)| session.last_used_ms).map(|(id, _)| *id)
    }

    /// The evictable session with the lowest rank, if it ranks below a new session. Followers rank above consumers, and then larger
    /// sessions above smaller ones.
    fn lower_ranked(&self, privileged: bool, weight: usize, now: Timestamp) -> Option<i32> {
        let evictable = self
            .sessions
            .iter()
            .filter(|(_, session)| now - session.created_ms > EVICTION_MS || (privileged && !session.privileged));
        let (rank, id) = evictable.map(|(id, session)| ((session.privileged, session.weight), *id)).min()?;
        (rank < (privileged, weight)).then_some(id)
    }
}

/// The epoch of the next request in a session.
pub fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// The memory that all hidden sessions share.
#[derive(Debug)]
pub struct HiddenSessionMemory(Arc<Semaphore>);

impl Default for HiddenSessionMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PARTITIONS_OF_ALL_MAX)))
    }
}

/// The slots of the last fetch without a session on one connection. The client does not know of them.
#[derive(Debug, Default)]
pub struct HiddenSession {
    slots: Option<Box<Slots>>,
    memory: Option<OwnedSemaphorePermit>,
}

impl HiddenSession {
    /// The slots for the next fetch.
    pub fn take(&mut self) -> Box<Slots> {
        self.slots.take().unwrap_or_default()
    }

    /// Stores the slots of a completed fetch, if the shared memory limit allows it.
    pub fn keep(&mut self, mut slots: Box<Slots>, shared_memory: &HiddenSessionMemory) {
        slots.shrink(PARTITIONS_MAX);
        let weight = slots.weight();
        if self.memory.as_ref().map(OwnedSemaphorePermit::num_permits) != Some(weight) {
            self.memory = None;
            if weight <= PARTITIONS_MAX {
                self.memory = Arc::clone(&shared_memory.0).try_acquire_many_owned(weight as u32).ok();
            }
        }
        self.slots = self.memory.is_some().then_some(slots);
    }
}

#[cfg(test)]
mod tests {
    use super::super::slots::tests::name;
    use super::*;

    const MANY: i32 = PARTITIONS_MAX as i32;

    fn request(session_id: i32, session_epoch: i32) -> SessionRequest {
        SessionRequest { session_id, session_epoch, by_id: false, privileged: false }
    }

    /// Runs a fetch that names these partitions, and returns the session id of its response.
    fn fetch(
        sessions: &mut FetchSessions,
        request: SessionRequest,
        partitions: std::ops::Range<i32>,
        now: Timestamp,
    ) -> Result<i32, ResponseError> {
        let (kind, slots) = sessions.begin(request, now)?;
        let mut slots = slots.unwrap_or_default();
        name(&mut slots, partitions);
        Ok(sessions.finish(kind, slots, now))
    }

    fn open(sessions: &mut FetchSessions, partitions: i32, now: Timestamp) -> i32 {
        fetch(sessions, request(NO_SESSION, INITIAL_EPOCH), 0..partitions, now).unwrap()
    }

    #[test]
    fn what_sessions_remember_is_bounded() {
        let mut sessions = FetchSessions::new(1000, 1);
        assert_eq!(open(&mut sessions, MANY + 1, 0), NO_SESSION);
        for _ in 0..3 {
            assert_ne!(open(&mut sessions, MANY, 0), NO_SESSION);
        }
        // One that grows request by request.
        let id = open(&mut sessions, MANY - 1, 0);
        assert_eq!(fetch(&mut sessions, request(id, 1), MANY - 1..MANY, 1), Ok(id));
        assert_eq!(sessions.weight(), PARTITIONS_OF_ALL_MAX);
        assert_eq!(open(&mut sessions, 1, 1), NO_SESSION);
        assert_eq!(fetch(&mut sessions, request(id, 2), MANY..MANY + 1, 1), Ok(id));
        assert_eq!(fetch(&mut sessions, request(id, 3), 0..0, 1), Err(ResponseError::FetchSessionIdNotFound));
        assert_ne!(open(&mut sessions, 1, 1), NO_SESSION);
        // Idle sessions are evicted.
        assert_ne!(open(&mut sessions, MANY, EVICTION_MS + 2), NO_SESSION);
        assert!(sessions.weight() <= PARTITIONS_OF_ALL_MAX);
    }

    #[test]
    fn refuses_what_kafka_refuses_and_keeps_the_session() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, 1, 0);
        let other = if id == 7 { 8 } else { 7 };
        let by_id = SessionRequest { by_id: true, ..request(id, 1) };
        for (requested, error) in [
            (request(other, 1), ResponseError::FetchSessionIdNotFound),
            (request(0, 3), ResponseError::FetchSessionIdNotFound),
            (request(id, 2), ResponseError::InvalidFetchSessionEpoch),
            (by_id, ResponseError::FetchSessionTopicIdError),
        ] {
            assert_eq!(fetch(&mut sessions, requested, 0..0, 1), Err(error));
        }
        assert_eq!(fetch(&mut sessions, request(id, 1), 0..0, 1), Ok(id));
    }

    #[test]
    fn a_fetch_that_overtakes_another_ends_the_session() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, 1, 0);
        let (kind, slots) = sessions.begin(request(id, 1), 1).unwrap();
        assert_eq!(fetch(&mut sessions, request(id, 2), 0..0, 1), Err(ResponseError::FetchSessionIdNotFound));
        assert_eq!(sessions.finish(kind, slots.unwrap(), 1), id);
        assert!(sessions.sessions.is_empty());
    }

    #[test]
    fn a_full_cache_gives_a_slot_only_for_an_idle_one() {
        let mut sessions = FetchSessions::new(1, 1);
        let first = open(&mut sessions, 1, 0);
        assert_eq!(open(&mut sessions, 1, EVICTION_MS), NO_SESSION);
        let second = open(&mut sessions, 1, EVICTION_MS + 1);
        assert!(second != NO_SESSION && second != first && sessions.sessions.len() == 1);
    }

    #[test]
    fn hidden_sessions_share_their_room_and_free_it_with_their_connection() {
        let shared_memory = HiddenSessionMemory(Arc::new(Semaphore::new(10)));
        let kept = |session: &mut HiddenSession, partitions| {
            let mut slots = session.take();
            slots.begin_full();
            name(&mut slots, 0..partitions);
            session.keep(slots, &shared_memory);
            session.slots.is_some()
        };
        let (mut one, mut other) = (HiddenSession::default(), HiddenSession::default());
        assert!(kept(&mut one, 4) && kept(&mut one, 8) && !kept(&mut other, 3));
        drop(one);
        assert!(kept(&mut other, 3));
    }

    #[test]
    fn the_epoch_wraps_to_one() {
        assert_eq!(next_epoch(i32::MAX), 1);
    }
}
