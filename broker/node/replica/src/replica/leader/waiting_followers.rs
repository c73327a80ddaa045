//! Followers that wait for records of partitions which this broker leads.
//!
//! Each fetcher of a follower has one session. The fetcher sends a partition's position, waits for a partition
//! response, and then sends the next position. A response with only a new high watermark does not end the wait. An
//! append marks the partition as ready in the waiting sessions, so a fetch visits only the partitions that have
//! changed.
//!
//! In a stream, the leader itself renews the wait after each partition response, at the end of the records sent. The
//! follower only reports its progress.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_partition_core::FollowerFetch;
use milena_protocol::fetch_request::Replica;
use milena_protocol::{Offset, TopicIdPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::deferred_fetches::DeferredFetches;
use super::named_positions::NamedPositions;
use crate::replica::partition::Partition;
use crate::wake_chain;

/// The epoch of a session that has ended. No request within a session has this epoch.
const ENDED: i32 = -1;

/// How long a throttled replica waits before the replication quota is checked again.
const THROTTLED_PAUSE: Duration = Duration::from_millis(100);

/// The leader ends a stream after this many partition responses without a progress report from the follower.
const UNREPORTED_MAX: u32 = 40;

/// What a follower waits for.
#[derive(Debug, Clone)]
pub struct Waiting {
    /// The partition that this broker leads.
    pub partition: Arc<Partition>,
    /// Where the next partition response begins: at the follower's log end, or after the records that were sent ahead.
    pub fetch: FollowerFetch,
    /// `partition_max_bytes`
    pub max_bytes: i32,
    /// Whether consumers read from the follower. If so, a new high watermark must be sent to it at once.
    pub has_readers: bool,
    /// The id of the stream in which the leader sends ahead, if the follower has opened one.
    pub stream: Option<i32>,
}

#[derive(Debug)]
struct OpenStream {
    id: i32,
    /// The number of partition responses since the follower's last report.
    unreported: u32,
}

#[derive(Debug, Default)]
struct State {
    epoch: i32,
    /// The references are weak, because the follower may be absent for a long time.
    waiting: BTreeMap<TopicIdPartition, (Weak<Partition>, FollowerFetch, i32)>,
    /// The partitions that have something to send, in the order in which they became ready.
    ready: VecDeque<TopicIdPartition>,
    /// The partitions where only the high watermark has changed. It is sent with the next response.
    committed: BTreeSet<TopicIdPartition>,
    /// The waiting partitions whose consumers read from the follower. Their high watermark is sent at once.
    has_readers: BTreeSet<TopicIdPartition>,
    /// The partitions that the replication quota delays, and since when.
    throttled: Option<(Instant, Vec<TopicIdPartition>)>,
    /// An entry stays while the records for its partition are being read.
    streams: BTreeMap<TopicIdPartition, OpenStream>,
    /// Whether the follower's Fetch waits with the deadline for idle followers. If so, a new high watermark must wake
    /// it.
    is_idle: bool,
}

/// The session of one follower.
#[derive(Debug)]
pub struct FollowerSession {
    /// The session id in requests and responses.
    pub id: i32,
    /// Whether the follower understands partition responses that do not end its wait. Kafka does not.
    pub keeps_waiting: bool,
    /// Set if the follower is a Kafka broker.
    pub positions: Option<Mutex<NamedPositions>>,
    /// Locked before `state`.
    pub(super) deferred: Mutex<DeferredFetches>,
    state: Mutex<State>,
    changed: Notify,
}

impl State {
    /// Ends the wait for a partition. The follower sends the partition again after the response.
    fn take(&mut self, key: &TopicIdPartition) -> Option<Waiting> {
        let waiting = self.get(key);
        self.has_readers.remove(key);
        if self.waiting.remove(key).is_some() && waiting.is_none() {
            self.streams.remove(key);
        }
        waiting
    }

    fn get(&self, key: &TopicIdPartition) -> Option<Waiting> {
        let (partition, fetch, max_bytes) = self.waiting.get(key)?;
        let has_readers = self.has_readers.contains(key);
        let stream = self.streams.get(key).map(|stream| stream.id);
        Some(Waiting { partition: partition.upgrade()?, fetch: *fetch, max_bytes: *max_bytes, has_readers, stream })
    }

    /// Returns whether this stream was open.
    fn close(&mut self, key: TopicIdPartition, id: Option<i32>) -> bool {
        self.streams.get(&key).is_some_and(|stream| Some(stream.id) == id) && self.streams.remove(&key).is_some()
    }
}

impl FollowerSession {
    pub(crate) fn new(id: i32, follower: &Replica, is_kafka: bool) -> Arc<Self> {
        Arc::new(Self {
            id,
            keeps_waiting: follower.keeps_waiting,
            positions: is_kafka.then(Mutex::default),
            deferred: Mutex::default(),
            state: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// The epoch of the newest request.
    pub(crate) fn epoch(&self) -> i32 {
        self.state.lock().epoch
    }

    /// Starts the request with this epoch, and ends the wait of the previous request.
    pub(crate) fn begin_request(&self, epoch: i32) {
        self.state.lock().epoch = epoch;
        self.changed.notify_one();
    }

    pub(crate) fn end(&self) {
        *self.state.lock() = State { epoch: ENDED, ..State::default() };
        self.changed.notify_one();
    }

    pub(in crate::replica) fn has_ended(&self) -> bool {
        self.epoch() == ENDED
    }

    /// Wakes the request that waits.
    pub(in crate::replica) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Whether the request with this epoch is the newest.
    pub fn is_newest(&self, epoch: i32) -> bool {
        self.epoch() == epoch
    }

    /// Starts the follower's wait for a partition. `high_watermark` is the high watermark that the follower knows.
    pub fn wait(self: &Arc<Self>, waiting: Waiting, high_watermark: Offset) {
        let partition = Arc::clone(&waiting.partition);
        let follower = waiting.fetch.replica_id;
        self.register_wait(waiting, high_watermark, 0);

        // A metadata change may have made the leader forget the fetch before this wait began. Respond now, so that the follower
        // fetches again. Otherwise it stays out of the ISR of an idle partition.
        if !partition.remembers_fetch_of(follower) {
            self.ready(partition.id());
        }
    }

    /// Call it before a partition response of a stream is sent. Starts a wait at `next` and returns true, or ends the
    /// stream and returns false.
    pub fn send_ahead(self: &Arc<Self>, sent: Waiting, next: Option<FollowerFetch>, high_watermark: Offset) -> bool {
        let key = sent.partition.id();
        let mut state = self.state.lock();
        let open = state.streams.get(&key).filter(|open| Some(open.id) == sent.stream);
        let unreported = open.map(|open| open.unreported + 1).filter(|count| *count <= UNREPORTED_MAX);
        let (Some(fetch), Some(unreported)) = (next, unreported) else {
            state.close(key, sent.stream);
            return false;
        };
        drop(state);
        self.register_wait(Waiting { fetch, ..sent }, high_watermark, unreported);
        true
    }

    /// Handles the follower's progress report in a stream. If the leader rejects the report, the next partition
    /// response is the stream's last. The follower then sends an ordinary fetch, and learns the reason.
    pub fn on_report(&self, key: TopicIdPartition, id: i32, is_accepted: bool) {
        let mut state = self.state.lock();
        if is_accepted {
            if let Some(open) = state.streams.get_mut(&key).filter(|open| open.id == id) {
                open.unreported = 0;
            }
            // Producers may wait for the follower from now on, so the throttle must be checked again.
            if let Some((_, throttled)) = &mut state.throttled
                && let Some(index) = throttled.iter().position(|it| *it == key)
            {
                throttled.remove(index);
                drop(state);
                self.ready(key);
            }
        } else if state.close(key, Some(id)) {
            drop(state);
            self.ready(key);
        }
    }

    fn register_wait(self: &Arc<Self>, waiting: Waiting, high_watermark: Offset, unreported: u32) {
        let Waiting { partition, fetch, max_bytes, has_readers, stream } = waiting;
        let key = partition.id();
        {
            let mut state = self.state.lock();
            match stream {
                Some(id) => state.streams.insert(key, OpenStream { id, unreported }),
                None => state.streams.remove(&key),
            };
            state.waiting.insert(key, (partition.weak(), fetch, max_bytes));
            if has_readers {
                state.has_readers.insert(key);
            } else {
                state.has_readers.remove(&key);
            }
        }

        partition.followers.add(self, fetch.fetch_offset);
        // Changes before this registration have not woken the session, so check for them now.
        let reader = partition.reader();
        if reader.log_end_offset() > fetch.fetch_offset || reader.deleted_end() > fetch.log_start_offset {
            self.ready(key);
        } else if partition.high_watermark() > high_watermark {
            self.on_high_watermark(key);
        }
    }

    fn on_high_watermark(&self, key: TopicIdPartition) {
        let mut state = self.state.lock();
        if state.has_readers.contains(&key) {
            drop(state);
            self.ready(key);
        } else {
            state.committed.insert(key);
            if std::mem::take(&mut state.is_idle) {
                self.changed.notify_one();
            }
        }
    }

    /// Returns whether the request may wait until its idle deadline. It may not if a high watermark or a throttled
    /// partition is pending.
    pub fn begin_idle_wait(&self) -> bool {
        let mut state = self.state.lock();
        state.is_idle = state.committed.is_empty() && state.throttled.is_none();
        state.is_idle
    }

    fn ready(&self, key: TopicIdPartition) {
        self.state.lock().ready.push_back(key);
        self.changed.notify_one();
    }

    /// Takes the next partition that has something to send.
    pub fn next_ready(&self) -> Option<Waiting> {
        let mut state = self.state.lock();
        loop {
            let key = state.ready.pop_front()?;
            if let Some(waiting) = state.take(&key) {
                return Some(waiting);
            }
        }
    }

    /// Marks the throttled partitions as ready if they have waited long enough.
    pub fn release_throttled(&self, now: Instant) {
        let mut state = self.state.lock();
        if let Some((_, keys)) = state.throttled.take_if(|(since, _)| now >= *since + THROTTLED_PAUSE) {
            state.ready.extend(keys);
        }
    }

    /// Puts back a ready partition that must wait for the replication quota.
    pub fn put_back(&self, waiting: Waiting, now: Instant) {
        let Waiting { partition, fetch, max_bytes, has_readers, .. } = waiting;
        let key = partition.id();
        let mut state = self.state.lock();
        // The follower may have sent a new position meanwhile.
        if let Entry::Vacant(entry) = state.waiting.entry(key) {
            entry.insert((partition.weak(), fetch, max_bytes));
            if has_readers {
                state.has_readers.insert(key);
            }
        }
        state.throttled.get_or_insert_with(|| (now, Vec::new())).1.push(key);
    }

    /// Takes the partitions that have only a new high watermark to send. The follower still waits for them.
    pub fn committed(&self) -> Vec<Waiting> {
        let mut state = self.state.lock();
        state.is_idle = false;
        let keys = std::mem::take(&mut state.committed);
        keys.iter().filter_map(|key| state.get(key)).collect()
    }

    /// Ends the wait for a partition, whatever its position is.
    pub fn take(&self, key: &TopicIdPartition) -> Option<Waiting> {
        self.state.lock().take(key)
    }

    /// Ends the wait for a partition, and its stream.
    pub(in crate::replica) fn forget(&self, key: &TopicIdPartition) {
        let mut state = self.state.lock();
        state.take(key);
        state.streams.remove(key);
    }

    /// Ends the wait of a fetch that gets its response. A newer fetch of the partition keeps waiting.
    pub fn end_wait(&self, sent: &Waiting) {
        let key = sent.partition.id();
        let mut state = self.state.lock();
        if state.waiting.get(&key).is_some_and(|(_, fetch, _)| *fetch == sent.fetch) {
            state.take(&key);
            state.streams.remove(&key);
        }
    }

    /// Waits until something is ready or a newer request has come. Cancel-safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// The followers that wait for one partition.
#[derive(Debug, Default)]
pub struct WaitingFollowers {
    /// Each session, with the offset from which it fetches.
    waiting: Mutex<Vec<(Weak<FollowerSession>, Offset)>>,
}

impl WaitingFollowers {
    fn add(&self, session: &Arc<FollowerSession>, from: Offset) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|(other, _)| other.strong_count() > 0 && !std::ptr::eq(other.as_ptr(), Arc::as_ptr(session)));
        waiting.push((Arc::downgrade(session), from));
    }

    /// Marks the partition as ready for the followers that are behind the new log end.
    pub fn on_log_end(&self, partition: &Partition, log_end_offset: Offset) {
        wake_chain::gather(|| self.wake(partition, |from| from < log_end_offset));
    }

    /// Marks the partition as ready for all followers: its leader or its log start has changed, or it was closed.
    pub fn wake_all(&self, partition: &Partition) {
        self.wake(partition, |_| true);
    }

    fn wake(&self, partition: &Partition, has_news: impl Fn(Offset) -> bool) {
        self.waiting.lock().retain(|(session, from)| {
            let wakes = has_news(*from);
            if wakes && let Some(session) = session.upgrade() {
                session.ready(partition.id());
            }
            !wakes
        });
    }

    /// Call it when the high watermark changes, or the offset below which all replicas have compacted.
    pub fn on_offsets_moved(&self, partition: &Partition) {
        for session in self.waiting.lock().iter().filter_map(|(session, _)| session.upgrade()) {
            session.on_high_watermark(partition.id());
        }
    }
}
