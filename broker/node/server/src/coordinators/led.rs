//! Runs the shard of one partition that this broker leads: decides, appends, applies, and releases responses once their
//! records are committed.
//!
//! The shard's lock is taken before the partition's append lock. Nothing is awaited between appending records and
//! applying them, so a cancelled request leaves the shard consistent with the log.

mod append;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use kafka_protocol::ResponseError;
use milena_controller::Change;
use milena_coordinator::{Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket, ValueVersions};
use milena_protocol::control_record::EndTransactionMarker;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_replica::replica::partition::{
    AccessError, AckWait, Acks, AppendFailure, Appended, Partition, Preconditions,
};
use milena_storage::{AppendOrigin, Reason};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngCore as _, SeedableRng as _};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::deferred::Deferred;
use super::loader::{LoadError, load};
use super::memory::ShardUsage;
use super::runtime::ShardContext;
use append::{committed, encode, is_too_large, to_response_error};

/// Delay before a shard retries a failed load, or a write that the disk or the replicas refused.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// A timer that fires this late shows that the process was paused. The requests that arrived meanwhile are then handled
/// before the timeouts.
const STALLED_MS: Millis = 1_000;
/// Maximum time that a request waits for the load. A new partition loads much faster than its first client would retry.
const LOAD_WAIT_MAX: Duration = Duration::from_millis(50);

type ReplySender<S> = oneshot::Sender<Result<<S as Shard>::Reply, ResponseError>>;

/// A shard during one leader epoch of its partition.
pub(super) struct LedShard<S: Shard> {
    pub(super) leader_epoch: LeaderEpoch,
    partition: Arc<Partition>,
    context: Arc<ShardContext<S>>,
    status: tokio::sync::Mutex<Status<S>>,
    /// When the shard's task wakes by itself.
    wakes_at: AtomicI64,
    /// Wakes it earlier.
    wake: Notify,
    /// Metadata changes that the shard has not handled yet.
    changes: Mutex<Vec<Change>>,
    /// The leadership is over.
    has_ended: AtomicBool,
    /// Whether the load has ended, successfully or not.
    is_loaded: watch::Sender<bool>,
}

/// The result of a decision that no client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InternalOutcome {
    Done,
    /// The log rejects the records permanently.
    Refused,
}

enum Status<S: Shard> {
    Loading,
    Active(Box<Active<S>>),
    /// The load has failed, or this broker no longer leads the partition.
    Ended,
}

struct Active<S: Shard> {
    shard: S,
    parked: HashMap<u64, ReplySender<S>>,
    tickets: u64,
    /// The source of member ids, so that clients cannot guess the next one.
    seeds: StdRng,
    /// The end offset of the records that the shard's state reflects.
    end: Offset,
    /// The log end offset at the load. An earlier leader may have acknowledged any record below it.
    loaded_end: Offset,
    memory: ShardUsage,
    /// The first needed offset and `end`, as they were at the last [`LedShard::prune`].
    next_cut: (Offset, Offset),
}

impl<S: Shard> LedShard<S> {
    pub(super) fn new(
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        context: Arc<ShardContext<S>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leader_epoch,
            partition,
            context,
            status: tokio::sync::Mutex::new(Status::Loading),
            wakes_at: AtomicI64::new(Millis::MAX),
            wake: Notify::new(),
            changes: Mutex::default(),
            has_ended: AtomicBool::new(false),
            is_loaded: watch::Sender::new(false),
        })
    }

    /// Whether the partition belongs to this topic id. The topic may have been recreated under the same name.
    pub(super) fn is_of_topic(&self, topic_id: Uuid) -> bool {
        self.partition.topic_id == topic_id
    }

    /// Ends the shard. Parked requests get NOT_COORDINATOR.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Reads the shard's state; `None` unless it is loaded. The state may be ahead of what is replicated.
    pub(super) async fn read_state<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        match &*self.status.lock().await {
            Status::Active(active) if !self.has_ended() => Some(read(&active.shard)),
            _ => None,
        }
    }

    /// Deletes the records that the shard did not need at the previous call, if their replacements are committed. The
    /// delay lets the replacements reach the disks: a power cut must not lose a snapshot whose predecessor is deleted.
    pub(super) async fn prune(&self, first_needed_offset: fn(&S) -> Offset) {
        let (cut, end) = match &mut *self.status.lock().await {
            Status::Active(active) => {
                std::mem::replace(&mut active.next_cut, (first_needed_offset(&active.shard), active.end))
            }
            Status::Loading | Status::Ended => return,
        };

        if cut > self.partition.reader().log_start_offset()
            && self.partition.until_committed(self.leader_epoch, end).is_none()
            && let Err(error) = self.partition.delete_records(cut, Reason::Compaction).await
        {
            let name = &self.partition.topic_partition;
            tracing::debug!(target: "kafka.coordinator", "{name} keeps its records below {cut} for now: {error}");
        }
    }

    /// Queues a metadata change for the shard's task.
    pub(super) fn on_change(&self, change: Change) {
        let mut changes = self.changes.lock();
        // An ended shard never reads this queue, and each change holds a metadata image.
        if !self.has_ended() {
            changes.push(change);
            self.wake.notify_one();
        }
    }

    /// Loads the shard, and then handles its timers and metadata changes. The task has no owner: it ends with the
    /// leadership.
    pub(super) async fn run(self: Arc<Self>) {
        if let Some(active) = self.activate().await {
            *self.status.lock().await = Status::Active(Box::new(active));
            self.is_loaded.send_replace(true);
            self.serve().await;
        }

        // Dropping the parked requests fails them with NOT_COORDINATOR.
        *self.status.lock().await = Status::Ended;
        self.has_ended.store(true, Ordering::Release);
        self.changes.lock().clear();
        self.is_loaded.send_replace(true);
    }

    /// Loads the shard, and executes its [`Shard::loaded`] decision. `None` if the load fails, or the leadership ends.
    async fn activate(self: &Arc<Self>) -> Option<Active<S>> {
        let mut active = self.load_with_retries().await?;
        while !self.has_ended() {
            let outcome = self.context.with_moment(|at| active.shard.loaded(at));
            match self.execute(&mut active, outcome, AppendOrigin::Coordinator).await {
                Ok(_) => return Some(active),
                Err(error) => self.back_off(error).await,
            }
        }
        None
    }

    /// Loads the shard, and retries after a retriable error. `None` after any other error, or if the leadership ends.
    async fn load_with_retries(self: &Arc<Self>) -> Option<Active<S>> {
        let name = &self.partition.topic_partition;
        let mut has_warned = false;
        while !self.has_ended() {
            let this = Arc::clone(self);
            let scanner = self.partition.progress().scanners.permit().await;
            match milena_replica::env::spawn_blocking(scanner, move || this.load()).await.ok()? {
                Ok(active) => return Some(active),
                // A partition that this broker no longer leads may be truncated or deleted during the load.
                Err(_) if !self.partition.is_offline() && self.partition.leader_epoch() != Some(self.leader_epoch) => {
                    break;
                }
                Err(error) if error.is_retriable() => {
                    if !has_warned {
                        has_warned = true;
                        tracing::warn!(
                            target: "kafka.coordinator",
                            "Cannot load the coordinator state from {name} yet; retrying: {error}"
                        );
                    }
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Err(error) => {
                    tracing::error!(
                        target: "kafka.coordinator",
                        "Cannot load the coordinator state from {name}, so its groups or transactions have no \
                         coordinator: {error}. See docs/recovery.md"
                    );
                    break;
                }
            }
        }
        None
    }

    async fn serve(&self) {
        while !self.has_ended() {
            self.sleep().await;
            let changes = std::mem::take(&mut *self.changes.lock());
            for change in changes {
                self.execute_internal(|shard, at| shard.on_image(at, &change.delta)).await;
            }
            while self.is_due().await && !self.has_ended() {
                if self.execute_internal(S::expire).await == InternalOutcome::Refused {
                    self.execute_internal(S::postpone).await;
                }
            }
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Logs a failed write, such as on a full disk or with too few replicas, and waits before the retry.
    async fn back_off(&self, error: ResponseError) {
        let name = &self.partition.topic_partition;
        tracing::warn!(
            target: "kafka.coordinator",
            "The coordinator cannot write pending records to {name}; retrying: {error}"
        );
        tokio::time::sleep(RETRY_BACKOFF).await;
    }

    fn load(&self) -> Result<Active<S>, LoadError> {
        let end = self.partition.reader().log_end_offset();
        let mut shard = S::new(self.leader_epoch);
        load(&self.partition, &mut shard, end)?;

        let seeds = StdRng::seed_from_u64(self.context.seed(&self.partition.topic_partition, self.leader_epoch));
        let mut memory = ShardUsage::new(&self.context.memory);
        memory.set_bytes(shard.weight());
        Ok(Active { shard, parked: HashMap::new(), tickets: 0, seeds, end, loaded_end: end, memory, next_cut: (0, 0) })
    }

    /// Sleeps until the shard's deadline, or until it is woken. After a late timer, waiting requests are handled first.
    async fn sleep(&self) {
        let deadline = {
            let status = self.status.lock().await;
            let deadline = match &*status {
                Status::Active(active) => active.shard.deadline().unwrap_or(Millis::MAX),
                Status::Loading | Status::Ended => Millis::MAX,
            };
            // Store it under the lock, so that a later request with an earlier deadline sees it.
            self.wakes_at.store(deadline, Ordering::Release);
            deadline
        };
        let wait = Duration::from_millis(deadline.saturating_sub(self.context.now()).max(0).unsigned_abs());
        tokio::select! {
            () = self.wake.notified() => {}
            () = tokio::time::sleep(wait), if deadline < Millis::MAX => {
                if self.context.now() - deadline > STALLED_MS {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }

    async fn is_due(&self) -> bool {
        let now = self.context.now();
        match &*self.status.lock().await {
            Status::Active(active) => active.shard.deadline().is_some_and(|deadline| deadline <= now),
            Status::Loading | Status::Ended => false,
        }
    }

    /// Executes a decision that no client requested. Retries until its records are written, or rejected permanently.
    async fn execute_internal(&self, decide: impl Fn(&S, Moment<'_, S::Settings>) -> Outcome<S>) -> InternalOutcome {
        while !self.has_ended() {
            let result = {
                let mut status = self.status.lock().await;
                let Status::Active(active) = &mut *status else { return InternalOutcome::Done };
                let outcome = self.context.with_moment(|at| decide(&active.shard, at));
                // No request has the ticket 0.
                let ticket = Ticket { id: 0, seed: active.seeds.next_u64() };
                self.execute_with_fallback(active, ticket, outcome, AppendOrigin::Coordinator).await
            };
            match result {
                Ok(_) => return InternalOutcome::Done,
                // Endless retries would block the timers of all other groups or transactions.
                Err(ResponseError::UnknownServerError) => return InternalOutcome::Refused,
                Err(error) => self.back_off(error).await,
            }
        }
        InternalOutcome::Done
    }

    /// Decides and executes one request. `origin` selects the checks of the append, such as the verification of a
    /// transaction.
    pub(super) async fn call(
        &self,
        request: S::Request,
        origin: AppendOrigin,
    ) -> Deferred<Result<S::Reply, ResponseError>> {
        if !*self.is_loaded.borrow() {
            let _ = tokio::time::timeout(LOAD_WAIT_MAX, self.is_loaded.subscribe().wait_for(|loaded| *loaded)).await;
        }

        let mut status = self.status.lock().await;
        let active = match &mut *status {
            _ if self.has_ended() => return Deferred::Now(Err(ResponseError::NotCoordinator)),
            Status::Active(active) => active,
            Status::Loading => return Deferred::Now(Err(ResponseError::CoordinatorLoadInProgress)),
            Status::Ended => return Deferred::Now(Err(ResponseError::NotCoordinator)),
        };

        active.tickets += 1;
        active.shard.on_high_watermark(self.partition.high_watermark());
        let ticket = Ticket { id: active.tickets, seed: active.seeds.next_u64() };
        let outcome = self.context.with_moment(|at| active.shard.decide(at, ticket, request));
        let end_before = active.end;
        let (reply, wait) = match self.execute_with_fallback(active, ticket, outcome, origin).await {
            Ok(executed) => executed,
            Err(error) => return Deferred::Now(Err(error)),
        };
        // A replaced coordinator cannot replicate a record, so a write proves the leadership.
        let needs_proof = active.end == end_before && reply.as_ref().is_some_and(S::needs_leadership_proof);

        // Park only now: a caller that is cancelled while the log is busy must leave no entry behind.
        let parked = reply.is_none().then(|| {
            let (sender, receiver) = oneshot::channel();
            active.parked.insert(ticket.id, sender);
            receiver
        });
        if active.shard.deadline().is_some_and(|deadline| deadline < self.wakes_at.load(Ordering::Acquire)) {
            self.wake.notify_one();
        }
        drop(status);

        if needs_proof && !self.is_still_leader().await {
            return Deferred::Now(Err(ResponseError::NotCoordinator));
        }
        match (reply, parked, wait) {
            (Some(reply), _, None) => Deferred::Now(Ok(reply)),
            (Some(reply), _, Some(wait)) => {
                // The timeout starts now, because the caller may await other responses first.
                let deadline = Instant::now() + self.context.commit_timeout();
                Deferred::Later(Box::pin(async move { committed(wait, deadline).await.map(|()| reply) }))
            }
            (None, Some(parked), _) => {
                Deferred::Later(Box::pin(async move { parked.await.unwrap_or(Err(ResponseError::NotCoordinator)) }))
            }
            (None, None, _) => {
                unreachable!("a coordinator request that has no reply yet must be registered as waiting")
            }
        }
    }

    /// Whether no other broker has led the partition since this shard was loaded.
    async fn is_still_leader(&self) -> bool {
        let doubtful = self.context.successors.doubtful(|| BTreeSet::from([self.partition.id()])).boxed().await;
        // A broker that was paused gets its lease back together with the news of its successor.
        doubtful.is_empty() && self.partition.leader_epoch() == Some(self.leader_epoch)
    }

    /// Writes a marker into the shard's own partition.
    pub(super) async fn end_transaction(
        &self,
        producer: ProducerIdAndEpoch,
        marker: EndTransactionMarker,
        origin: AppendOrigin,
    ) -> Result<Option<AckWait>, AppendFailure> {
        let mut status = self.status.lock().await;
        let Status::Active(active) = &mut *status else { return Err(AccessError::NotLeader.into()) };

        let now = self.context.wall();
        let batch = marker.batch(producer.producer_id, producer.producer_epoch, now);
        let appended = self.append_batch(batch, origin, now).await?;
        if !appended.info.duplicate {
            active.end = appended.info.last_offset + 1;
            active.shard.complete_transaction(producer, marker.result);
            active.memory.set_bytes(active.shard.weight());
        }
        Ok(appended.wait)
    }

    /// Executes an outcome, or its fallback if the log rejects its records as too large. Returns the reply for the
    /// caller, and the commit to wait for.
    async fn execute_with_fallback(
        &self,
        active: &mut Active<S>,
        ticket: Ticket,
        mut outcome: Outcome<S>,
        origin: AppendOrigin,
    ) -> Result<(Option<S::Reply>, Option<AckWait>), ResponseError> {
        loop {
            let reply = outcome.reply.take();
            let if_refused = outcome.if_refused.take();
            match (self.execute(active, outcome, origin).await, if_refused) {
                (Ok(wait), _) => return Ok((reply, wait)),
                (Err(ResponseError::UnknownServerError), Some(request)) => {
                    outcome = self.context.with_moment(|at| active.shard.decide(at, ticket, request));
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Appends and applies an outcome, and releases its parked replies and effects after the commit. Returns that
    /// commit's wait, if it is pending. After an error, only a divisible outcome may have been applied in part.
    async fn execute(
        &self,
        active: &mut Active<S>,
        mut outcome: Outcome<S>,
        origin: AppendOrigin,
    ) -> Result<Option<AckWait>, ResponseError> {
        if let Err(broken) = active.shard.check(&outcome) {
            return Err(to_response_error(&self.partition.on_broken_invariant(&broken).into()));
        }

        if !outcome.records.is_empty() {
            self.append(active, &mut outcome, origin).await?;
        }

        let Outcome { is_immediate, soft, replies, effects, .. } = outcome;
        for change in soft {
            active.shard.apply_soft(change);
        }
        active.memory.set_bytes(active.shard.weight());

        let end = if is_immediate { active.loaded_end } else { active.end };
        let wait = self.partition.until_committed(self.leader_epoch, end);
        if replies.is_empty() && effects.is_empty() {
            return Ok(wait);
        }

        let completed: Vec<_> = replies
            .into_iter()
            .filter_map(|(ticket, reply)| Some((active.parked.remove(&ticket.id)?, reply)))
            .collect();
        match &wait {
            None => self.release(completed, effects),
            Some(wait) => self.release_when_committed(wait.clone(), completed, effects),
        }
        Ok(wait)
    }

    fn release(&self, completed: Vec<(ReplySender<S>, S::Reply)>, effects: Vec<S::Effect>) {
        for (sender, reply) in completed {
            // The caller may have been cancelled.
            let _ = sender.send(Ok(reply));
        }
        for effect in effects {
            self.context.send_effect(effect);
        }
    }

    fn release_when_committed(
        &self,
        wait: AckWait,
        completed: Vec<(ReplySender<S>, S::Reply)>,
        effects: Vec<S::Effect>,
    ) {
        let context = Arc::clone(&self.context);
        let commit_timeout = self.context.commit_timeout();
        tokio::spawn(async move {
            let mut wait = std::pin::pin!(wait.done());
            let in_time = tokio::time::timeout(commit_timeout, &mut wait).await;
            for (sender, reply) in completed {
                let _ = sender.send(match &in_time {
                    Ok(Ok(())) => Ok(reply),
                    Ok(Err(_)) => Err(ResponseError::NotCoordinator),
                    Err(_) => Err(ResponseError::CoordinatorNotAvailable),
                });
            }

            if effects.is_empty() {
                return;
            }
            let is_committed = match in_time {
                Ok(committed) => committed.is_ok(),
                Err(_) => wait.await.is_ok(),
            };
            if !is_committed {
                // A new leader derives the effects from the log by itself.
                return;
            }
            for effect in effects {
                context.send_effect(effect);
            }
        });
    }

    /// Appends with `acks=all`, if this broker still leads in the epoch in which it loaded the shard.
    async fn append_batch(
        &self,
        batch: BytesMut,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<Appended, AppendFailure> {
        let prepared = self.partition.prepare_urgently(batch, origin, now);
        let expected = Preconditions { leader_epoch: Some(self.leader_epoch), ..Preconditions::default() };
        self.partition.append_if(expected, prepared, Acks::All, now).await
    }

    /// Takes the records out of `outcome`, appends them, and applies them if its soft changes do not supersede them.
    async fn append(
        &self,
        active: &mut Active<S>,
        outcome: &mut Outcome<S>,
        origin: AppendOrigin,
    ) -> Result<(), ResponseError> {
        let versions = ValueVersions::of(&self.context.replicas.image().features);
        let producer = outcome.producer;
        let is_divisible = outcome.is_divisible;
        let needs_apply = outcome.needs_apply(&active.shard);

        // A stack of the batches to write. A divisible batch that is too large is replaced by its halves.
        let mut parts = vec![std::mem::take(&mut outcome.records)];
        while let Some(mut records) = parts.pop() {
            let now = self.context.wall();
            let batch = encode(&records, versions, producer, now, self.context.codec())?;
            match self.append_batch(batch, origin, now).await {
                Ok(appended) => {
                    let first_offset = appended.info.first_offset;
                    active.end = appended.info.last_offset + 1;
                    if needs_apply {
                        for (offset, record) in (first_offset..).zip(records) {
                            active.shard.apply(RecordContext { offset, producer }, record);
                        }
                    }
                }
                Err(error) if is_divisible && records.len() > 1 && is_too_large(&error) => {
                    let second = records.split_off(records.len() / 2);
                    parts.extend([second, records]);
                }
                Err(error) => {
                    let own_error = outcome.if_too_large.filter(|_| is_too_large(&error));
                    return Err(own_error.unwrap_or_else(|| to_response_error(&error)));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
