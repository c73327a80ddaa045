//! Fetch sessions (KIP-227): a consumer names its partitions once and afterwards only what changes.
//!
//! Pure: time is an argument, randomness a seeded field. Source: `FetchManager`, `FetchSession`, `FetchContext`.
//! A session is found by id and epoch, belongs to no connection, and is locked by nobody for longer than one call.
//! Partitions that returned data move to the tail, so that a small `max.bytes` reaches all of them in turn.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use uuid::Uuid;

/// The id of no session.
pub const NO_SESSION: i32 = 0;
/// Epoch of a request that starts a session.
pub const INITIAL_EPOCH: i32 = 0;
/// Epoch of a request that wants none, or ends the one it names.
pub const FINAL_EPOCH: i32 = -1;
/// Partitions of one session and of all of them. Each costs some 200 bytes for as long as its session lives, whether it exists
/// or not, and all of a session's are looked up for each request of a few bytes. Beyond that clients fetch without a session.
const PARTITIONS_MAX: usize = 1 << 16;
const PARTITIONS_OF_ALL_MAX: usize = 1 << 18;
/// No topic's name is longer.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// A slot may be taken from a session that was idle for this long.
const EVICTION_MS: Timestamp = 120_000;

/// A topic as the client named it: by name below v13, by id from then on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicKey {
    /// The topic's name, shared by its partitions: a client may name thousands of them behind one name of 32 KiB.
    Name(Arc<str>),
    /// The topic's id.
    Id(Uuid),
}

impl Hash for TopicKey {
    /// Of a name that no topic can have only the beginning counts, so that a partition costs no more than its own bytes.
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            TopicKey::Name(name) => {
                let start = name.as_bytes();
                start.get(..TOPIC_NAME_BYTES_MAX).unwrap_or(start).hash(state);
            }
            TopicKey::Id(id) => id.hash(state),
        }
    }
}

/// What one partition of a fetch asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The topic.
    pub topic: TopicKey,
    /// The partition's index.
    pub partition: i32,
    /// The client's view of the leader epoch, -1 to skip the check.
    pub current_leader_epoch: LeaderEpoch,
    /// First offset wanted.
    pub fetch_offset: Offset,
    /// Epoch of the last record the client has, -1 unknown.
    pub last_fetched_epoch: LeaderEpoch,
    /// `partition_max_bytes`
    pub max_bytes: i32,
    /// What the session has last told the client.
    pub told: Told,
}

/// The offsets in a row of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Told {
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start_offset: Offset,
}

impl Told {
    /// Before the first row and after an error: the next good row is news in any case.
    pub const NOTHING: Self = Self { high_watermark: -1, log_start_offset: -1 };
}

/// What a response row says that a session remembers.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// Its offsets; [`Told::NOTHING`] with an error.
    pub told: Told,
    /// Whether records go with it.
    pub has_records: bool,
    /// Whether an error, a diverging epoch or a preferred replica goes with it: always worth a row.
    pub has_news: bool,
}

/// How a request relates to its session; handed back to [`FetchSessions::finish`] with the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Every row is answered and nothing is remembered.
    Sessionless,
    /// Every row is answered and a session is made if there is room.
    New {
        /// Partitions are named by id.
        by_id: bool,
        /// Followers may evict consumers, never the other way round.
        privileged: bool,
    },
    /// Only what changed is answered.
    Incremental {
        /// The session.
        session_id: i32,
    },
}

impl Kind {
    /// Whether a row goes into the answer.
    pub fn answers(self, wanted: &Wanted, sent: Sent) -> bool {
        !matches!(self, Self::Incremental { .. }) || sent.has_records || sent.has_news || sent.told != wanted.told
    }
}

/// The numbers of a fetch request's session fields, and who asks.
#[derive(Debug, Clone, Copy)]
pub struct SessionRequest {
    /// `session_id`
    pub session_id: i32,
    /// `session_epoch`
    pub session_epoch: i32,
    /// Whether the version names topics by id.
    pub by_id: bool,
    /// Whether a follower asks.
    pub privileged: bool,
}

type Key = (TopicKey, i32);

#[derive(Debug)]
struct Session {
    epoch: i32,
    by_id: bool,
    privileged: bool,
    created_ms: Timestamp,
    last_used_ms: Timestamp,
    /// Place in the answer's order of each partition.
    places: HashMap<Key, u64>,
    partitions: BTreeMap<u64, Wanted>,
    next_place: u64,
}

impl Session {
    fn insert(&mut self, wanted: Wanted) {
        let key = (wanted.topic.clone(), wanted.partition);
        if let Some(cached) = self.places.get(&key).and_then(|place| self.partitions.get_mut(place)) {
            *cached = Wanted { told: cached.told, ..wanted };
            return;
        }
        self.places.insert(key, self.next_place);
        self.partitions.insert(self.next_place, wanted);
        self.next_place += 1;
    }

    fn remove(&mut self, key: &Key) {
        if let Some(place) = self.places.remove(key) {
            self.partitions.remove(&place);
        }
    }

    /// Remembers what a row says. With records, the partition moves to the tail.
    fn note(&mut self, wanted: &Wanted, sent: Sent) {
        let Some(place) = self.places.get_mut(&(wanted.topic.clone(), wanted.partition)) else { return };
        let Some(cached) = self.partitions.remove(place) else { return };
        if sent.has_records {
            *place = self.next_place;
            self.next_place += 1;
        }
        self.partitions.insert(*place, Wanted { told: sent.told, ..cached });
    }
}

/// The cache of sessions, bounded by `max.incremental.fetch.session.cache.slots`.
#[derive(Debug)]
pub struct FetchSessions {
    slots: usize,
    sessions: BTreeMap<i32, Session>,
    random: SmallRng,
}

impl FetchSessions {
    /// An empty cache.
    pub fn new(slots: usize, seed: u64) -> Self {
        Self { slots, sessions: BTreeMap::new(), random: SmallRng::seed_from_u64(seed) }
    }

    /// Turns a request into the full list of partitions to read.
    ///
    /// Errors: `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch`, `FetchSessionTopicIdError`; the session stays.
    pub fn begin(
        &mut self,
        request: SessionRequest,
        wanted: Vec<Wanted>,
        forgotten: &[(TopicKey, i32)],
        now: Timestamp,
    ) -> Result<(Kind, Vec<Wanted>), ResponseError> {
        let SessionRequest { session_id, session_epoch, by_id, privileged } = request;
        if session_epoch == INITIAL_EPOCH || session_epoch == FINAL_EPOCH {
            if session_id != NO_SESSION {
                self.sessions.remove(&session_id);
            }
            let kind = if session_epoch == FINAL_EPOCH { Kind::Sessionless } else { Kind::New { by_id, privileged } };
            return Ok((kind, last_of_each(wanted)));
        }
        let session = self.sessions.get_mut(&session_id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != session_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        let before = session.partitions.len();
        for partition in &wanted {
            session.insert(partition.clone());
        }
        for key in forgotten {
            session.remove(key);
        }
        let after = session.partitions.len();
        session.epoch = next_epoch(session.epoch);
        session.last_used_ms = now;
        let list = session.partitions.values().cloned().collect();

        if after > PARTITIONS_MAX || (after > before && self.partitions() > PARTITIONS_OF_ALL_MAX) {
            // The client begins anew, with all that it wants in one request.
            self.sessions.remove(&session_id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        if after == 0 {
            self.sessions.remove(&session_id);
            return Ok((Kind::Sessionless, last_of_each(wanted)));
        }
        Ok((Kind::Incremental { session_id }, list))
    }

    /// Records the rows of an answer ([`Kind::answers`]), and returns its session id.
    pub fn finish(&mut self, kind: Kind, rows: &[(&Wanted, Sent)], now: Timestamp) -> i32 {
        match kind {
            Kind::Sessionless => NO_SESSION,
            Kind::New { by_id, privileged } => self.create(by_id, privileged, rows, now),
            Kind::Incremental { session_id } => {
                // If it was evicted or closed meanwhile, the answer is still true. Only the next one needs a new session.
                if let Some(session) = self.sessions.get_mut(&session_id) {
                    for (wanted, sent) in rows {
                        session.note(wanted, *sent);
                    }
                }
                session_id
            }
        }
    }

    fn create(&mut self, by_id: bool, privileged: bool, rows: &[(&Wanted, Sent)], now: Timestamp) -> i32 {
        if !self.make_room(privileged, rows.len(), now) {
            return NO_SESSION;
        }
        let id = loop {
            let id = self.random.random_range(1..=i32::MAX);
            if !self.sessions.contains_key(&id) {
                break id;
            }
        };
        let mut session = Session {
            epoch: next_epoch(INITIAL_EPOCH),
            by_id,
            privileged,
            created_ms: now,
            last_used_ms: now,
            places: HashMap::new(),
            partitions: BTreeMap::new(),
            next_place: 0,
        };
        for (wanted, sent) in rows {
            session.insert(Wanted { told: sent.told, ..(*wanted).clone() });
        }
        self.sessions.insert(id, session);
        id
    }

    /// Kafka's eviction: an idle session goes first; else a larger one takes the place of a smaller one that had its
    /// time; followers are never displaced by consumers.
    fn make_room(&mut self, privileged: bool, size: usize, now: Timestamp) -> bool {
        let most = PARTITIONS_OF_ALL_MAX;
        while self.sessions.len() >= self.slots || self.partitions().saturating_add(size) > most {
            if size > PARTITIONS_MAX || !self.evict(privileged, size, now) {
                return false;
            }
        }
        size <= PARTITIONS_MAX
    }

    /// Partitions of all sessions.
    fn partitions(&self) -> usize {
        self.sessions.values().map(|session| session.partitions.len()).sum()
    }

    fn evict(&mut self, privileged: bool, size: usize, now: Timestamp) -> bool {
        let idle = self
            .sessions
            .iter()
            .filter(|(_, session)| now - session.last_used_ms > EVICTION_MS)
            .min_by_key(|(_, session)| session.last_used_ms)
            .map(|(id, _)| *id);
        let victim = idle.or_else(|| {
            self.sessions
                .iter()
                .filter(|(_, session)| now - session.created_ms > EVICTION_MS || (privileged && !session.privileged))
                .map(|(id, session)| ((session.privileged, session.partitions.len()), *id))
                .min()
                .filter(|(rank, _)| *rank < (privileged, size))
                .map(|(_, id)| id)
        });
        victim.is_some_and(|id| self.sessions.remove(&id).is_some())
    }

    /// How many sessions there are.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }
}

/// The epoch of the next request in a session.
pub fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// A partition named twice counts once, with its last mention, in the place of its first.
pub fn last_of_each(wanted: Vec<Wanted>) -> Vec<Wanted> {
    if !may_repeat(&wanted) {
        return wanted;
    }

    let mut places: HashMap<Key, usize> = HashMap::with_capacity(wanted.len());
    let mut list: Vec<Wanted> = Vec::with_capacity(wanted.len());
    for partition in wanted {
        let key = (partition.topic.clone(), partition.partition);
        if let Some(&place) = places.get(&key) {
            list[place] = partition;
        } else {
            places.insert(key, list.len());
            list.push(partition);
        }
    }
    list
}

/// False if no partition is named twice. It hashes each topic once, and no partition.
fn may_repeat(wanted: &[Wanted]) -> bool {
    let mut marks = Vec::with_capacity(wanted.len());
    for of_topic in wanted.chunk_by(|one, next| one.topic == next.topic) {
        let topic = BuildHasherDefault::<DefaultHasher>::default().hash_one(&of_topic[0].topic);
        marks.extend(of_topic.iter().map(|wanted| topic.wrapping_add(wanted.partition as u64)));
    }
    marks.sort_unstable();
    marks.windows(2).any(|pair| pair[0] == pair[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(partition: i32) -> Wanted {
        Wanted {
            topic: TopicKey::Name("t".into()),
            partition,
            current_leader_epoch: -1,
            fetch_offset: 0,
            last_fetched_epoch: -1,
            max_bytes: 1 << 20,
            told: Told::NOTHING,
        }
    }

    fn sent(high_watermark: Offset, has_records: bool) -> Sent {
        Sent { told: Told { high_watermark, log_start_offset: 0 }, has_records, has_news: false }
    }

    /// The session's id, and for each row whether it is answered.
    fn finish(sessions: &mut FetchSessions, kind: Kind, rows: &[(Wanted, Sent)], now: Timestamp) -> (i32, Vec<bool>) {
        let rows = rows.iter().map(|(wanted, sent)| (wanted, *sent));
        let answered: Vec<_> = rows.clone().filter(|(wanted, sent)| kind.answers(wanted, *sent)).collect();
        (sessions.finish(kind, &answered, now), rows.map(|(wanted, sent)| kind.answers(wanted, sent)).collect())
    }

    fn request(session_id: i32, session_epoch: i32) -> SessionRequest {
        SessionRequest { session_id, session_epoch, by_id: false, privileged: false }
    }

    fn open(sessions: &mut FetchSessions, partitions: &[i32], now: Timestamp) -> i32 {
        let list = partitions.iter().copied().map(wanted).collect();
        let (kind, list) = sessions.begin(request(0, 0), list, &[], now).unwrap();
        let rows: Vec<_> = list.into_iter().map(|wanted| (wanted, sent(0, false))).collect();
        finish(sessions, kind, &rows, now).0
    }

    #[test]
    fn an_incremental_fetch_answers_only_what_changed() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, &[0, 1, 2], 0);
        let (kind, list) = sessions.begin(request(id, 1), vec![], &[], 1).unwrap();
        let rows: Vec<_> = list
            .into_iter()
            .map(|wanted| {
                let hw = i64::from(wanted.partition == 1);
                (wanted, sent(hw, false))
            })
            .collect();
        assert_eq!(finish(&mut sessions, kind, &rows, 1), (id, vec![false, true, false]));
    }

    #[test]
    fn an_error_is_sent_each_time_and_so_is_the_first_good_row_after_it() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, &[0], 0);
        for (epoch, error_code, answered) in [(1, 3, true), (2, 3, true), (3, 0, true), (4, 0, false)] {
            let (kind, list) = sessions.begin(request(id, epoch), vec![], &[], 1).unwrap();
            let failed = Sent { told: Told::NOTHING, has_records: false, has_news: true };
            let rows = [(list[0].clone(), if error_code == 0 { sent(0, false) } else { failed })];
            assert_eq!(finish(&mut sessions, kind, &rows, 1).1, vec![answered], "epoch {epoch}");
        }
    }

    #[test]
    fn partitions_with_data_move_to_the_tail() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, &[0, 1, 2], 0);
        let (kind, list) = sessions.begin(request(id, 1), vec![], &[], 1).unwrap();
        let rows: Vec<_> = list
            .into_iter()
            .map(|wanted| {
                let first = wanted.partition == 0;
                (wanted, sent(0, first))
            })
            .collect();
        finish(&mut sessions, kind, &rows, 1);
        let (_, list) = sessions.begin(request(id, 2), vec![], &[], 2).unwrap();
        assert_eq!(list.iter().map(|wanted| wanted.partition).collect::<Vec<_>>(), [1, 2, 0]);
    }

    #[test]
    fn what_sessions_remember_is_bounded() {
        let mut sessions = FetchSessions::new(1000, 1);
        let many: Vec<i32> = (0..PARTITIONS_MAX as i32).collect();
        assert_eq!(open(&mut sessions, &(0..=PARTITIONS_MAX as i32).collect::<Vec<_>>(), 0), NO_SESSION);
        for _ in 0..3 {
            assert_ne!(open(&mut sessions, &many, 0), NO_SESSION);
        }
        // One that grows request by request.
        let id = open(&mut sessions, &many[1..], 0);
        sessions.begin(request(id, 1), vec![wanted(0)], &[], 1).unwrap();
        assert_eq!(sessions.partitions(), PARTITIONS_OF_ALL_MAX);
        assert_eq!(open(&mut sessions, &[0], 1), NO_SESSION);
        let refused = sessions.begin(request(id, 2), vec![wanted(-1)], &[], 1);
        assert_eq!(refused.unwrap_err(), ResponseError::FetchSessionIdNotFound);
        let next = open(&mut sessions, &[0], 1);
        assert_ne!(next, NO_SESSION);
        // Those that nobody uses make room.
        assert_ne!(open(&mut sessions, &many, EVICTION_MS + 2), NO_SESSION);
        assert!(sessions.partitions() <= PARTITIONS_OF_ALL_MAX);
    }

    #[test]
    fn refuses_what_kafka_refuses_and_keeps_the_session() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, &[0], 0);
        let other = if id == 7 { 8 } else { 7 };
        let by_id = SessionRequest { by_id: true, ..request(id, 1) };
        for (asked, error) in [
            (request(other, 1), ResponseError::FetchSessionIdNotFound),
            (request(0, 3), ResponseError::FetchSessionIdNotFound),
            (request(id, 2), ResponseError::InvalidFetchSessionEpoch),
            (by_id, ResponseError::FetchSessionTopicIdError),
        ] {
            assert_eq!(sessions.begin(asked, vec![], &[], 1).unwrap_err(), error);
        }
        assert!(sessions.begin(request(id, 1), vec![], &[], 1).is_ok());
    }

    #[test]
    fn forgetting_the_last_partition_ends_the_session() {
        let mut sessions = FetchSessions::new(10, 1);
        let id = open(&mut sessions, &[0], 0);
        let (kind, list) = sessions.begin(request(id, 1), vec![], &[(TopicKey::Name("t".into()), 0)], 1).unwrap();
        assert_eq!((kind, list), (Kind::Sessionless, vec![]));
        assert!(sessions.is_empty());
    }

    #[test]
    fn a_full_cache_gives_a_slot_only_for_an_idle_one() {
        let mut sessions = FetchSessions::new(1, 1);
        let first = open(&mut sessions, &[0], 0);
        assert_eq!(open(&mut sessions, &[0], EVICTION_MS), NO_SESSION);
        let second = open(&mut sessions, &[0], EVICTION_MS + 1);
        assert!(second != NO_SESSION && second != first && sessions.len() == 1);
    }

    #[test]
    fn a_partition_that_is_named_twice_counts_once_with_its_last_offset() {
        let (other, later) =
            (Wanted { topic: TopicKey::Name("u".into()), ..wanted(0) }, Wanted { fetch_offset: 9, ..wanted(0) });
        let distinct = vec![wanted(1), wanted(0), other.clone()];
        assert!(!may_repeat(&distinct));
        assert_eq!(last_of_each([distinct, vec![later.clone()]].concat()), [wanted(1), later, other]);
    }

    #[test]
    fn the_epoch_wraps_to_one() {
        assert_eq!(next_epoch(i32::MAX), 1);
    }
}
