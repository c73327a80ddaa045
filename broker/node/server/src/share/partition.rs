//! The window of in-flight records of one group and one partition, and the task that loads it, stores its changes and
//! expires its locks.
//!
//! Only one write to the share coordinator is in flight at a time. Changes made meanwhile go into the next write. While
//! the coordinator is unreachable, members keep their locks, and the write is retried. If the coordinator rejects the
//! write, the window is discarded.
//!
//! A window that may have outlived its group's members is compared with the stored state before it delivers or writes again.

mod letters;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_coordinator::share_state::{EpochStart, EpochStarts, SharePartitionKey, StateWrite, StoredState};
use milena_metadata::group_config::OffsetReset;
use milena_metrics::activity::BlockedLetters;
use milena_protocol::messages::share_fetch::{AcknowledgementBatch, AcquiredRecords};
use milena_protocol::{LeaderEpoch, Offset};
use milena_replica::replica::partition::PartitionError;
use milena_replica::replica::waiters::FetchWaiters;
use milena_share::{AcknowledgeError, AcquireRequest, Batch, Change, Counted, Millis, Origin, ShareConfig, Window};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::Shares;
use super::queue::FetchQueue;
use crate::coordinators::StateError;

/// Pause before a failed write is repeated.
const RETRY: Duration = Duration::from_millis(100);
/// A request waits this long for the share coordinator. Clients give up after 30 s, and lose their locks then.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);
/// A window without locks checks this often whether the broker still leads its partition.
const IDLE_MS: Millis = 30_000;
/// After this time without a fetch, the group may have been empty, and an administrator may have reset it.
const UNUSED_MS: Millis = 2_000;
/// The error for a window that has ended. Members look up the leader again, and get a new window.
const GONE: StateError = StateError { error: ResponseError::NotLeaderOrFollower, message: None };

const LOGGER: &str = "kafka.server.share.SharePartition";

type Confirmation = oneshot::Sender<Result<(), StateError>>;

/// A window, and the requests that wait for it.
#[derive(Debug)]
pub struct SharePartition {
    /// All fetches that wait for this window. A load, a comparison and the end wake them.
    pub(super) waiters: FetchWaiters,
    /// The fetches that watch for records: the first of `queue`, and those that are not queued. A stored change wakes
    /// them.
    pub(super) watchers: FetchWaiters,
    pub(super) queue: Arc<FetchQueue>,
    key: SharePartitionKey,
    /// The newest epoch of this broker's uninterrupted leadership.
    leader_epoch: AtomicI32,
    state: Mutex<State>,
    /// Wakes the task.
    work: Notify,
    /// Wakes the part of the task that writes dead letters.
    letters: Notify,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Usage {
    #[default]
    Used,
    /// The group has had no session on this broker. The window stores what is left, writes its dead letters, and ends.
    Abandoned,
    /// The window is abandoned, and a new session waits for the next window. That window takes over the blocked dead letters.
    Superseded,
}

#[derive(Debug, Default)]
struct State {
    /// `None` before it is loaded, and after its end.
    window: Option<Window>,
    /// Why the window could not be loaded.
    failure: Option<StateError>,
    usage: Usage,
    /// Why the window's dead letters cannot be written.
    blocked: Option<BlockedLetters>,
    /// The `share.auto.offset.reset` that chose the start offset, until it is stored. A new leader could choose a higher offset.
    unstored_choice: Option<OffsetReset>,
    /// The window delivers nothing until the task has compared it with the stored state.
    is_doubted: bool,
    /// When a fetch last looked at the window.
    used_at: Millis,
    /// A window warns of skipped records once.
    has_warned: bool,
    /// The requests that wait for the next change.
    confirmations: Vec<Confirmation>,
    /// When the task's timer expires.
    wakes_at: Millis,
}

/// A wait for the share coordinator.
#[derive(Debug, Default)]
pub struct Stored(Option<(Instant, oneshot::Receiver<Result<(), StateError>>)>);

impl Stored {
    /// Waits until the change is stored. After an error it may still be stored later.
    pub async fn confirmed(self) -> Result<(), StateError> {
        let Some((deadline, confirmation)) = self.0 else { return Ok(()) };
        let confirmation =
            timeout_at(deadline, confirmation).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        confirmation.unwrap_or(Err(GONE))
    }
}

impl State {
    /// The window, if members may use it.
    fn usable(&mut self) -> Option<&mut Window> {
        self.window.as_mut().filter(|_| self.usage == Usage::Used)
    }

    fn has_dead_records(&self) -> bool {
        self.window.as_ref().is_some_and(|window| window.dead_count() > 0)
    }

    /// Whether the window ends once its changes are stored.
    fn may_end(&self) -> bool {
        match self.usage {
            Usage::Used => false,
            Usage::Abandoned => !self.has_dead_records(),
            Usage::Superseded => !self.has_dead_records() || self.blocked.is_some(),
        }
    }
}

impl SharePartition {
    /// Starts the task. It ends with the window, or when the broker stops.
    pub(super) fn begin(shares: &Arc<Shares>, key: SharePartitionKey, leader_epoch: LeaderEpoch) -> Arc<Self> {
        let (waiters, watchers, queue, state, work, letters) = Default::default();
        let this =
            Arc::new(Self { waiters, watchers, queue, key, leader_epoch: leader_epoch.into(), state, work, letters });
        let (shares, task) = (Arc::clone(shares), Arc::clone(&this));
        tokio::spawn(async move {
            let mut has_stopped = shares.has_stopped.subscribe();
            let failure = tokio::select! {
                biased;
                _ = has_stopped.wait_for(|has_stopped| *has_stopped) => Some(GONE),
                ended = task.run(&shares, leader_epoch) => ended.err(),
                () = task.write_letters(&shares) => None,
            };
            shares.forget(&task.key, &task);
            *task.state.lock() = State { failure, ..State::default() };
            task.waiters.wake_all();
        });
        this
    }

    /// Whether the window is still valid while this broker leads in this epoch. After a skipped epoch, another broker may have led.
    pub(super) fn continues_in(&self, leader_epoch: LeaderEpoch) -> bool {
        let next = |known: LeaderEpoch| (leader_epoch <= known.saturating_add(1)).then_some(known.max(leader_epoch));
        self.leader_epoch.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }

    /// Why the window could not be loaded.
    pub(super) fn failure(&self) -> Option<StateError> {
        self.state.lock().failure.clone()
    }

    /// Uses the window for something that need not be stored. `None` if it cannot be used now.
    pub(super) fn with_window<T>(&self, work: impl FnOnce(&mut Window) -> T) -> Option<T> {
        self.state.lock().usable().map(work)
    }

    /// As [`Window::wanted`].
    pub(super) fn wanted(&self, request: &AcquireRequest, config: &ShareConfig) -> Option<Range<Offset>> {
        let mut state = self.state.lock();
        if state.is_doubted { None } else { state.usable()?.wanted(request.max_records, config) }
    }

    /// Makes the task compare a loaded window with the stored state.
    pub(super) fn doubt(&self) {
        let mut state = self.state.lock();
        // The comparison also stops a former leader.
        state.is_doubted = state.window.is_some();
        self.work.notify_one();
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.state.lock().is_doubted
    }

    /// Records that a fetch uses the window. Returns whether it was unused for more than `UNUSED_MS`.
    pub(super) fn touch(&self, now: Millis) -> bool {
        let mut state = self.state.lock();
        if state.usage == Usage::Abandoned {
            state.usage = Usage::Superseded;
            self.work.notify_one();
        }
        now - std::mem::replace(&mut state.used_at, now) > UNUSED_MS
    }

    /// As [`Window::on_log_start`].
    pub(super) fn on_log_start(&self, shares: &Shares, log_start_offset: Offset, config: &ShareConfig) {
        let moved = self.with_window(|window| {
            let from = window.start_offset();
            window.on_log_start(log_start_offset, config);
            from
        });
        if let Some(from) = moved.filter(|from| *from < log_start_offset) {
            self.warn(
                shares,
                format_args!(
                    "offsets {from} to {} were deleted before the group had processed them",
                    log_start_offset - 1
                ),
            );
        }
    }

    /// Logs why the group skips records, once for each window.
    pub(super) fn warn(&self, shares: &Shares, reason: std::fmt::Arguments<'_>) {
        if !std::mem::replace(&mut self.state.lock().has_warned, true) {
            let (SharePartitionKey { group, topic_id, partition }, image) = (&self.key, shares.replicas.image());
            let topic = image.topics.by_id(*topic_id).map_or("", |topic| &topic.name);
            tracing::warn!(target: LOGGER, "The share group {group:?} skips records of {topic}-{partition}: {reason}");
        }
    }

    /// As [`Window::acquire`]. The records must not be sent before the wait has ended.
    pub(super) fn acquire(
        &self,
        request: &AcquireRequest,
        from: Offset,
        batches: &[Batch],
        now: Millis,
        config: &ShareConfig,
    ) -> (Vec<AcquiredRecords>, Stored) {
        let mut state = self.state.lock();
        let ranges =
            state.usable().map(|window| window.acquire(request, from, batches, now, config)).unwrap_or_default();
        self.note_lock(&mut state, now, config);
        // Kafka stores nothing yet. After a failover it begins at the end again, and these records are lost.
        let must_store = state.unstored_choice.is_some() && !ranges.is_empty();
        (ranges, if must_store { self.store(&mut state) } else { Stored::default() })
    }

    /// As [`Window::acknowledge`]. The response must not be sent before the wait has ended.
    ///
    /// # Errors
    /// As [`Window::acknowledge`].
    pub fn acknowledge(
        &self,
        shares: &Shares,
        member: &str,
        batches: &[AcknowledgementBatch],
        config: &ShareConfig,
    ) -> Result<Stored, AcknowledgeError> {
        let (mut state, now) = (self.state.lock(), shares.now());
        // No member holds a record of a window that is still loading.
        let mut empty = Window::new(Offset::MIN, &[]);
        let counted = state.usable().unwrap_or(&mut empty).acknowledge(member, batches, now, config)?;
        self.note_lock(&mut state, now, config);
        let stored = if counted.must_be_stored() { self.store(&mut state) } else { Stored::default() };

        let (Counted { accepted, released, rejected, renewed, .. }, counts) = (counted, &shares.counts);
        for (meter, count) in [
            (&counts.accepted, accepted),
            (&counts.released, released),
            (&counts.rejected, rejected),
            (&counts.renewed, renewed),
        ] {
            meter.add(count);
        }
        Ok(stored)
    }

    /// Releases the records of a member whose session has ended.
    pub(super) fn release(&self, member: &str, config: &ShareConfig) {
        if let Some(window) = &mut self.state.lock().window {
            window.release(member, config);
            if window.has_changed() {
                self.work.notify_one();
            }
        }
    }

    /// The group's last session on this broker has ended.
    pub(super) fn abandon(&self) {
        self.state.lock().usage = Usage::Abandoned;
        self.work.notify_one();
    }

    /// Makes the task store the window's state. The result waits for that write.
    fn store(&self, state: &mut State) -> Stored {
        let (sender, receiver) = oneshot::channel();
        state.window.iter_mut().for_each(Window::store_again);
        state.confirmations.push(sender);
        self.work.notify_one();
        Stored(Some((Instant::now() + COORDINATOR_TIMEOUT, receiver)))
    }

    /// Wakes the task if a lock that begins now would expire before the task's timer.
    fn note_lock(&self, state: &mut State, now: Millis, config: &ShareConfig) {
        let lock_ends = now + Millis::from(config.record_lock_duration_ms);
        if lock_ends < state.wakes_at {
            state.wakes_at = lock_ends;
            self.work.notify_one();
        }
    }

    /// Returns an error if the window could not be loaded.
    async fn run(&self, shares: &Shares, leader_epoch: LeaderEpoch) -> Result<(), StateError> {
        let mut confirmed = self.load(shares, leader_epoch).await?;
        let mut last_sent = confirmed.start_offset;
        while shares.led(&self.key).is_ok_and(|(_, leader_epoch)| self.continues_in(leader_epoch)) {
            if self.state.lock().is_doubted && !self.is_current(shares, leader_epoch, confirmed, last_sent).await {
                break;
            }

            let (now, config) = (shares.now(), shares.config(&self.key.group));
            let (change, confirmations, wakes_at) = {
                let state = &mut *self.state.lock();
                let Some(window) = &mut state.window else { break };
                shares.counts.lock_timeouts.add(window.expire(now, &config) as u64);
                let (change, deadline) = (window.next_change(), window.deadline());
                if change.is_none() && state.may_end() {
                    break;
                }
                let latest = now + IDLE_MS.min(config.record_lock_duration_ms.into());
                state.wakes_at = deadline.map_or(latest, |deadline| deadline.min(latest));
                (change, std::mem::take(&mut state.confirmations), state.wakes_at)
            };
            let Some(Change { start_offset, delivery_complete_count, batches }) = change else {
                let _ = timeout(Duration::from_millis(wakes_at.abs_diff(now)), self.work.notified()).await;
                continue;
            };

            last_sent = start_offset;
            let next = Origin { start_offset, has_batches: !batches.is_empty(), ..confirmed };
            let (state_epoch, state_batches) = (confirmed.state_epoch, batches);
            // The coordinator relies on an epoch that is at least that of every record in the change.
            let leader_epoch = self.leader_epoch.load(Ordering::Relaxed);
            let write = StateWrite { state_epoch, leader_epoch, start_offset, delivery_complete_count, state_batches };
            let written = shares.states.write(&self.key, write).await.map_err(for_members);
            let is_refused = self.on_written(&written);
            for confirmation in confirmations {
                // The request may have been dropped with its connection.
                let _ = confirmation.send(written.clone());
            }
            if is_refused {
                break;
            } else if written.is_err() {
                tokio::time::sleep(RETRY).await;
            } else {
                confirmed = next;
            }
        }
        Ok(())
    }

    /// Whether the stored state is still this window's. It waits for the share coordinator while this broker leads.
    async fn is_current(
        &self,
        shares: &Shares,
        leader_epoch: LeaderEpoch,
        confirmed: Origin,
        last_sent: Offset,
    ) -> bool {
        loop {
            let read = shares.states.read(&self.key, leader_epoch, EpochStarts::default()).await;
            // If nothing is stored, the window is the only state there is.
            if shares.states.is_stored && is_replaced(read.as_ref().map(origin), confirmed, last_sent) {
                self.warn_of_dropped_letters(shares);
                return false;
            }
            match read.map_err(for_members) {
                Ok(_) => break,
                Err(failure)
                    if failure.error == ResponseError::CoordinatorNotAvailable && shares.led(&self.key).is_ok() =>
                {
                    tokio::time::sleep(RETRY).await;
                }
                Err(_) => return false,
            }
        }
        let (reset, state) = (shares.config(&self.key.group).auto_offset_reset, &mut *self.state.lock());
        let is_current = state.unstored_choice.is_none_or(|choice| choice == reset);
        if is_current {
            (state.is_doubted, state.used_at) = (false, shares.now());
            self.waiters.wake_all();
        }
        is_current
    }

    /// Returns whether the coordinator has rejected the write permanently.
    fn on_written(&self, written: &Result<(), StateError>) -> bool {
        let state = &mut *self.state.lock();
        let Some(window) = &mut state.window else { return true };
        match written {
            Ok(()) => {
                window.on_stored();
                if window.dead_count() > 0 {
                    self.letters.notify_one();
                }
                state.unstored_choice = None;
                self.watchers.wake_all();
            }
            Err(failure) if failure.error == ResponseError::CoordinatorNotAvailable => window.store_again(),
            Err(failure) => {
                let SharePartitionKey { group, partition, .. } = &self.key;
                let (topic_id, reason) =
                    (milena_protocol::kafka_uuid::encode(self.key.topic_id), failure.message.as_deref());
                tracing::info!(
                    target: LOGGER,
                    "The share coordinator rejected the state of share group {group:?} for {topic_id}-{partition}; \
                     reloading the state: {}",
                    reason.unwrap_or("no reason was given")
                );
                state.window = None;
            }
        }
        state.window.is_none()
    }

    async fn load(&self, shares: &Shares, leader_epoch: LeaderEpoch) -> Result<Origin, StateError> {
        let epochs = shares.led(&self.key).map_err(|_| GONE)?.0.epoch_starts().into_iter();
        let log = epochs.map(|epoch| EpochStart { leader_epoch: epoch.leader_epoch, start_offset: epoch.start_offset });
        let mut stored =
            shares.states.read(&self.key, leader_epoch, EpochStarts(log.collect())).await.map_err(for_members)?;
        let origin = origin(&stored);
        let reset = (stored.start_offset < 0).then(|| shares.config(&self.key.group).auto_offset_reset);
        if let Some(reset) = reset {
            stored.start_offset = self.first_offset(shares, reset).await.map_err(|error| match error {
                PartitionError::Refused(milena_replica::replica::partition::AccessError::OffsetNotAvailable) => {
                    StateError { error: ResponseError::OffsetNotAvailable, message: None }
                }
                _ => GONE,
            })?;
        }

        let mut state = self.state.lock();
        state.window = Some(Window::new(stored.start_offset, &stored.batches));
        (state.unstored_choice, state.used_at) = (reset.filter(|reset| *reset != OffsetReset::Earliest), shares.now());
        self.waiters.wake_all();
        self.letters.notify_one();
        Ok(origin)
    }

    /// The start offset for a group that has none, according to `share.auto.offset.reset`.
    async fn first_offset(&self, shares: &Shares, reset: OffsetReset) -> Result<Offset, PartitionError> {
        let (partition, _) = shares.led(&self.key)?;
        let age_ms = match reset {
            OffsetReset::Earliest => return Ok(partition.log_start_offset()),
            OffsetReset::Latest => None,
            OffsetReset::ByDuration(age_ms) => Some(age_ms),
        };
        let end = partition.published().latest_offset()?;
        let Some(timestamp) = age_ms.map(|age_ms| (shares.clock.now() - age_ms).max(0)) else { return Ok(end) };
        let found = partition.offset_for_timestamp(timestamp, end).await?;
        Ok(found.map_or(end, |found| found.offset))
    }
}

fn origin(stored: &StoredState) -> Origin {
    Origin {
        state_epoch: stored.state_epoch,
        start_offset: stored.start_offset,
        has_batches: !stored.batches.is_empty(),
    }
}

/// Whether a read shows that the offsets were reset or deleted. The coordinator returns INVALID_REQUEST for a deleted
/// state.
fn is_replaced(read: Result<Origin, &StateError>, confirmed: Origin, last_sent: Offset) -> bool {
    match read {
        Ok(stored) => !stored.continues(confirmed, last_sent),
        Err(failure) => failure.error == ResponseError::InvalidRequest,
    }
}

/// Translates an error of the share coordinator for members. Source: `SharePartition.fetchPersisterError`.
fn for_members(StateError { error, message }: StateError) -> StateError {
    let error = match error {
        ResponseError::NotCoordinator
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::CoordinatorLoadInProgress
        | ResponseError::RequestTimedOut
        | ResponseError::NetworkException => ResponseError::CoordinatorNotAvailable,
        ResponseError::FencedLeaderEpoch | ResponseError::FencedStateEpoch => ResponseError::NotLeaderOrFollower,
        ResponseError::GroupIdNotFound | ResponseError::UnknownTopicOrPartition => error,
        _ => ResponseError::UnknownServerError,
    };
    StateError { error, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reset_or_a_deletion_replaces_the_state() {
        let confirmed = Origin { state_epoch: 2, start_offset: 10, has_batches: true };
        assert!(!is_replaced(Ok(confirmed), confirmed, 10));
        assert!(is_replaced(Ok(Origin { state_epoch: 3, ..confirmed }), confirmed, 10));

        let after = |error| is_replaced(Err(&StateError { error, message: None }), confirmed, 10);
        assert!(after(ResponseError::InvalidRequest));
        assert!(!after(ResponseError::FencedLeaderEpoch));
        assert!(!after(ResponseError::CoordinatorNotAvailable));
    }
}
