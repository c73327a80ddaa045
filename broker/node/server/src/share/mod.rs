//! The delivery of records to share groups (KIP-932), at the leader of a partition.
//!
//! ```text
//!  ShareFetch -> session -> for each partition: window -> read the log -> acquire -> file ranges
//!  acknowledgements, expired locks -> window -> one write at a time to the share coordinator -> response
//!  rejected and exhausted records -> stored -> dead-letter topic -> archived
//! ```
//!
//! A window holds the in-flight records of one group in one partition. `milena-share` makes the decisions; this module
//! reads, waits and stores. A window exists while its group has a session on this broker, or has dead letters to write.
//! Source: `SharePartitionManager`.

mod batches;
mod dead_letter_topic;
mod fetch;
mod partition;
mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kafka_protocol::ResponseError;
use milena_config::LiveConfig;
use milena_coordinator::share_state::SharePartitionKey;
use milena_metrics::Meter;
use milena_metrics::activity::BlockedLetters;
use milena_protocol::{LeaderEpoch, TopicIdPartition};
use milena_replica::brokers::Brokers;
use milena_replica::node::ReplicaNode;
use milena_replica::replica::Replicas;
use milena_replica::replica::partition::{Partition, PartitionError};
use milena_replica::replica::waiters::FetchWaiter;
use milena_share::{Member, Millis, Sessions, ShareConfig};
use milena_storage::env::Clock;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::coordinators::ShareStates;
use dead_letter_topic::DeadLetterTopics;
pub use fetch::{Delivered, Failure, Fetch};
pub use partition::{SharePartition, Stored};

/// The share sessions and windows of this broker.
pub struct Shares {
    /// Counters of acknowledged records and dead letters, for the metrics.
    pub counts: Counts,
    replicas: Arc<Replicas>,
    live: Arc<LiveConfig>,
    states: Arc<ShareStates>,
    clock: Arc<dyn Clock>,
    dead_letter_topics: DeadLetterTopics,
    /// Taken before the lock of a window.
    tables: Mutex<Tables>,
    last_connection: AtomicU64,
    session_ended: Notify,
    has_stopped: watch::Sender<bool>,
}

#[derive(Default)]
struct Tables {
    sessions: Sessions,
    partitions: BTreeMap<SharePartitionKey, Arc<SharePartition>>,
}

/// Numbers of records and requests.
#[derive(Debug, Default)]
pub struct Counts {
    pub accepted: Meter,
    pub released: Meter,
    pub rejected: Meter,
    pub renewed: Meter,
    /// Records whose acquisition locks have expired.
    pub lock_timeouts: Meter,
    /// Records that were written to dead-letter topics.
    pub dead_letters: Meter,
    /// Attempts to write a batch of dead letters.
    pub dead_letter_requests: Meter,
    /// Failed attempts to write a batch of dead letters.
    pub failed_dead_letter_requests: Meter,
}

/// A snapshot of the sessions and windows, for the metrics.
#[derive(Debug)]
pub struct Summary {
    /// The number of sessions.
    pub sessions: usize,
    /// The number of partitions in all sessions.
    pub session_partitions: usize,
    /// The loaded windows.
    pub windows: Vec<WindowSummary>,
}

/// The size of one window.
#[derive(Debug)]
pub struct WindowSummary {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partition: i32,
    /// The width of the window in offsets.
    pub in_flight: usize,
    /// The number of offset ranges that the window tracks.
    pub ranges: usize,
}

/// Belongs to a connection. When it is dropped, the sessions that the connection has opened end.
pub struct SessionOwner {
    shares: Arc<Shares>,
    /// Names the connection in [`Sessions`].
    id: u64,
}

impl Drop for SessionOwner {
    fn drop(&mut self) {
        let mut tables = self.shares.tables.lock();
        for member in tables.sessions.of_connection(self.id) {
            self.shares.end_in(&mut tables, &member);
        }
    }
}

impl std::fmt::Debug for SessionOwner {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SessionOwner").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Shares {
    pub fn new(
        node: &Arc<ReplicaNode>,
        states: &Arc<ShareStates>,
        brokers: &Arc<Brokers>,
        has_authorizer: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            counts: Counts::default(),
            replicas: Arc::clone(&node.replicas),
            live: Arc::clone(&node.live),
            states: Arc::clone(states),
            clock: Arc::clone(&node.clock),
            dead_letter_topics: DeadLetterTopics::new(node, brokers, has_authorizer),
            tables: Mutex::default(),
            last_connection: AtomicU64::new(0),
            session_ended: Notify::new(),
            has_stopped: watch::Sender::new(false),
        })
    }

    /// Ends the tasks of all windows when `stop` turns true. Owned by `Broker`.
    pub async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        // An error means that the broker is gone already.
        let _ = stop.wait_for(|stop| *stop).await;
        self.has_stopped.send_replace(true);
    }

    /// The group's current effective configuration.
    pub fn config(&self, group: &Arc<str>) -> ShareConfig {
        ShareConfig::of(group, &self.replicas.image(), &self.live.settings().share)
    }

    /// The sessions. Use [`Shares::open_session`] and [`Shares::end_session`] to open and end one.
    pub fn sessions(&self) -> MappedMutexGuard<'_, Sessions> {
        MutexGuard::map(self.tables.lock(), |tables| &mut tables.sessions)
    }

    /// The partitions that a member fetches from this broker.
    pub fn partitions_of_session(&self, group: &str, member: &str) -> Vec<TopicIdPartition> {
        self.sessions().partitions(&Member { group: group.into(), id: member.into() })
    }

    /// The owner for the sessions of a connection.
    pub fn session_owner(self: &Arc<Self>) -> SessionOwner {
        SessionOwner { shares: Arc::clone(self), id: self.last_connection.fetch_add(1, Ordering::Relaxed) }
    }

    /// Opens or replaces a member's session. If all sessions are taken, it waits for one to end.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED at the deadline.
    pub async fn open_session(
        &self,
        member: &Member,
        owner: &SessionOwner,
        deadline: Option<Instant>,
    ) -> Result<(), ResponseError> {
        let sessions_max = self.live.settings().share.max_share_sessions as usize;
        loop {
            let Err(error) = self.sessions().open(member, owner.id, sessions_max) else { return Ok(()) };
            timeout_at(deadline.ok_or(error)?, self.session_ended.notified()).await.map_err(|_| error)?;
        }
    }

    /// Continues a member's session with a ShareFetch.
    ///
    /// # Errors
    /// As [`Sessions::proceed_on`].
    pub fn continue_session(&self, member: &Member, owner: &SessionOwner, epoch: i32) -> Result<(), ResponseError> {
        self.sessions().proceed_on(member, owner.id, epoch)
    }

    /// Ends a member's session and releases its records.
    pub fn end_session(&self, member: &Member) {
        self.end_in(&mut self.tables.lock(), member);
    }

    /// The window of a group and a partition, if this broker has one and still leads the partition.
    pub fn window(
        &self,
        group: &Arc<str>,
        TopicIdPartition { topic_id, partition }: TopicIdPartition,
    ) -> Option<Arc<SharePartition>> {
        let key = SharePartitionKey { group: Arc::clone(group), topic_id, partition };
        let leader_epoch = self.led(&key).ok()?.1;
        self.tables.lock().partitions.get(&key).filter(|window| window.continues_in(leader_epoch)).cloned()
    }

    /// Compares the windows of a session's new partitions with the stored state. The group may have been reset or deleted.
    pub fn doubt_windows(&self, group: &Arc<str>, partitions: &[TopicIdPartition]) {
        partitions.iter().filter_map(|partition| self.window(group, *partition)).for_each(|window| window.doubt());
    }

    /// The sessions and windows as they are now.
    pub fn summary(&self) -> Summary {
        let (image, tables) = (self.replicas.image(), self.tables.lock());
        let (sessions, session_partitions) = tables.sessions.counts();
        let windows = tables.partitions.iter().filter_map(|(key, window)| {
            let (in_flight, ranges) = window.with_window(|window| (window.width() as usize, window.run_count()))?;
            let topic = Arc::clone(&image.topics.by_id(key.topic_id)?.name);
            Some(WindowSummary { group: Arc::clone(&key.group), topic, partition: key.partition, in_flight, ranges })
        });
        Summary { sessions, session_partitions, windows: windows.collect() }
    }

    /// The windows whose dead letters cannot be written.
    pub fn blocked_letters(&self) -> Vec<BlockedLetters> {
        self.tables.lock().partitions.values().filter_map(|window| window.blocked()).collect()
    }

    fn end_in(&self, tables: &mut Tables, member: &Member) {
        tables.sessions.end(member);
        self.session_ended.notify_one();
        let (config, is_last) = (self.config(&member.group), !tables.sessions.has_group(&member.group));
        let first = SharePartitionKey { group: Arc::clone(&member.group), topic_id: Uuid::nil(), partition: i32::MIN };
        for (_, window) in tables.partitions.range(first..).take_while(|(key, _)| key.group == member.group) {
            window.release(&member.id, &config);
            // An administrator may now reset or delete the offsets, so the next session must read them again.
            if is_last {
                window.abandon();
            }
        }
    }

    /// Returns the window for this leader epoch, and starts to load it if it is missing. The window wakes `waiter` when
    /// it is loaded, and at its end. `None` if the group's last session has ended meanwhile, because nothing would remove
    /// a new window.
    fn open(
        self: &Arc<Self>,
        key: &SharePartitionKey,
        leader_epoch: LeaderEpoch,
        waiter: &Arc<FetchWaiter>,
    ) -> Option<Arc<SharePartition>> {
        let mut tables = self.tables.lock();
        if !tables.sessions.has_group(&key.group) {
            return None;
        }
        let known = tables.partitions.get(key).filter(|window| window.continues_in(leader_epoch)).cloned();
        let window = known.unwrap_or_else(|| {
            let window = SharePartition::begin(self, key.clone(), leader_epoch);
            tables.partitions.insert(key.clone(), Arc::clone(&window));
            window
        });
        window.waiters.add(waiter);
        Some(window)
    }

    /// Removes a window, unless another one has replaced it.
    fn forget(&self, key: &SharePartitionKey, window: &Arc<SharePartition>) {
        let mut tables = self.tables.lock();
        if tables.partitions.get(key).is_some_and(|known| Arc::ptr_eq(known, window)) {
            tables.partitions.remove(key);
        }
    }

    /// The partition and its leader epoch, if this broker leads it.
    fn led(&self, key: &SharePartitionKey) -> Result<(Arc<Partition>, LeaderEpoch), PartitionError> {
        let partition = self.replicas.get(key.topic_id, key.partition)?;
        let leader_epoch = partition.check_leader(-1)?;
        Ok((partition, leader_epoch))
    }

    fn now(&self) -> Millis {
        self.clock.monotonic().as_millis() as Millis
    }
}
