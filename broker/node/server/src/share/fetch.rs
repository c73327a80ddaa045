//! Reads and acquires records for one ShareFetch. If there are none, it waits without polling.
//!
//! Appends and changes of a window wake the fetch whose turn it is ([`super::queue`]). It plans and checks its reads as Fetch does (`fetch::read`).
//! Source: `DelayedShareFetch`, `ShareFetchUtils`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_coordinator::share_state::SharePartitionKey;
use milena_net::MemoryAccount;
use milena_protocol::messages::share_fetch::AcquiredRecords;
use milena_protocol::{Chunk, FileRange, Offset, TopicIdPartition};
use milena_replica::fetch::Copies;
use milena_replica::fetch::read::{Read, Source, Wait, checked};
use milena_replica::fetch::slots::{Position, TopicKey, Wanted};
use milena_replica::metrics::traffic::Counted;
use milena_replica::replica::partition::{AccessError, FetchSpec, Isolation, Partition, PartitionError};
use milena_replica::replica::waiters::FetchWaiter;
use milena_share::{AcquireRequest, ShareConfig};
use milena_storage::ReadError;
use milena_storage::error::CorruptFile;
use tokio::time::{Instant, timeout_at};

use super::Shares;
use super::batches::Batches;
use super::partition::{SharePartition, Stored};
use super::queue::Queued;
use crate::coordinators::StateError;

/// How long a fetch waits while a window is compared with the stored state, even if its `max_wait_ms` is lower. Each fetch of a
/// slow consumer starts such a comparison, so it would otherwise never get a record.
const COMPARISON_WAIT: Duration = Duration::from_secs(3);

/// One ShareFetch of a member.
pub struct Fetch<'a> {
    /// The sessions and windows.
    pub shares: &'a Arc<Shares>,
    /// The group's id.
    pub group: &'a Arc<str>,
    /// The group's effective configuration.
    pub config: &'a ShareConfig,
    /// The member, and its limits of records.
    pub request: AcquireRequest,
    /// The fetch waits for this many bytes.
    pub min_bytes: i32,
    /// The limit of all partitions together. The first batch may exceed it.
    pub max_bytes: i32,
    /// How long the fetch may wait.
    pub wait: Wait,
    /// The connection's share of the memory for responses.
    pub account: Option<&'a MemoryAccount>,
}

/// The records that one partition delivers to the member.
#[derive(Debug, Default)]
pub struct Delivered {
    /// Whole batches.
    pub records: Option<Chunk>,
    /// The offsets in these batches that the member has acquired.
    pub acquired: Vec<AcquiredRecords>,
}

/// Why a partition delivers nothing.
#[derive(Debug)]
pub enum Failure {
    /// This broker does not lead the partition, or its storage failed.
    Partition(PartitionError),
    /// The partition's state could not be read from or written to the share coordinator.
    State(StateError),
}

impl Failure {
    /// Whether an immediate retry would fail too, on any broker. The fetch then waits until its deadline.
    fn is_persistent(&self) -> bool {
        !matches!(self, Self::Partition(PartitionError::Refused(_)))
    }
}

/// One partition of a fetch.
struct PartitionFetch {
    /// Whether this fetch waits for the comparison of the window with the stored state.
    is_comparing: bool,
    key: SharePartitionKey,
    /// The partition's window at the last attempt.
    window: Option<Arc<SharePartition>>,
    queued: Option<Queued>,
    /// `None` while the window loads or is full.
    outcome: Option<Result<Delivered, Failure>>,
    stored: Stored,
}

/// A partition whose window allows acquiring records at the offset `from`.
struct Acquirable<'r> {
    entry: &'r mut PartitionFetch,
    partition: Arc<Partition>,
    window: Arc<SharePartition>,
    from: Offset,
}

impl Fetch<'_> {
    /// Returns a result for each of `partitions`, or `None` where no record could be acquired.
    pub async fn records(&self, partitions: &[TopicIdPartition]) -> Vec<Option<Result<Delivered, Failure>>> {
        let entry = |&TopicIdPartition { topic_id, partition }| {
            let key = SharePartitionKey { group: Arc::clone(self.group), topic_id, partition };
            PartitionFetch {
                key,
                window: None,
                queued: None,
                outcome: None,
                stored: Stored::default(),
                is_comparing: false,
            }
        };
        let mut entries: Vec<PartitionFetch> = partitions.iter().map(entry).collect();
        let (waiter, comparisons_end) = (FetchWaiter::new(), Instant::now() + COMPARISON_WAIT);
        loop {
            let (count, now) = (waiter.count(), Instant::now());
            let deadline = self.wait.deadline.filter(|deadline| now < *deadline);
            let longer = deadline.or((now < comparisons_end).then_some(comparisons_end));
            let missing_bytes = self.attempt(&mut entries, &waiter, deadline.is_none(), longer.is_some()).await;
            let deadline = if entries.iter().any(|entry| entry.is_comparing && entry.outcome.is_none()) {
                longer
            } else {
                deadline
            };
            let (Some(missing_bytes), Some(deadline)) = (missing_bytes, deadline) else { break };
            // A partition that has failed is not tried again.
            for entry in entries.iter_mut().filter(|entry| matches!(entry.outcome, Some(Err(_)))) {
                entry.queued = None;
            }
            waiter.expect(count, missing_bytes);
            // After a wakeup or a timeout, the next attempt decides whether to respond.
            let _ = timeout_at(deadline, waiter.woken()).await;
            tokio::task::consume_budget().await;
        }

        for entry in &mut entries {
            entry.queued = None;
        }

        let mut outcomes = Vec::with_capacity(entries.len());
        for PartitionFetch { window, outcome, stored, .. } in entries {
            let Err(error) = stored.confirmed().await else {
                outcomes.push(outcome);
                continue;
            };
            if let (Some(window), Some(Ok(delivered))) = (window, outcome) {
                self.take_back_from(&window, &delivered);
            }
            outcomes.push(Some(Err(Failure::State(error))));
        }
        outcomes
    }

    /// Makes acquired records available again, because they are not sent.
    pub fn take_back(&self, partition: TopicIdPartition, delivered: &Delivered) {
        if let Some(window) = self.shares.window(self.group, partition) {
            self.take_back_from(&window, delivered);
        }
    }

    fn take_back_from(&self, window: &SharePartition, delivered: &Delivered) {
        window.with_window(|window| window.take_back(&self.request.member, &delivered.acquired));
        window.watchers.wake_all();
    }

    /// Tries all partitions once. Returns how many bytes to wait for, or `None` if the fetch should respond now.
    async fn attempt(
        &self,
        entries: &mut [PartitionFetch],
        waiter: &Arc<FetchWaiter>,
        is_last: bool,
        awaits_comparisons: bool,
    ) -> Option<i64> {
        let (mut open, mut has_news, mut is_any_led) = (Vec::new(), false, false);
        let mut is_any_comparing = false;
        for entry in entries.iter_mut() {
            if let Some(Err(failure)) = &entry.outcome {
                is_any_led |= failure.is_persistent();
                continue;
            }
            match self.register_waiter(entry, waiter) {
                Ok(found) => {
                    (is_any_led, entry.outcome) = (true, None);
                    is_any_comparing |= entry.is_comparing;
                    open.extend(found.map(|(partition, window, from)| Acquirable { entry, partition, window, from }));
                }
                Err(failure) => {
                    // Respond at once only if the leader changed during the wait. After other errors a client would
                    // retry in a busy loop.
                    has_news |= entry.window.is_some() && !failure.is_persistent();
                    is_any_led |= failure.is_persistent();
                    entry.outcome = Some(Err(failure));
                }
            }
        }
        if open.is_empty() {
            return (is_any_led && !has_news).then_some(i64::from(self.min_bytes.max(1)));
        }
        // Wait for all comparisons. Otherwise a slow consumer would get only the partitions with the fastest share coordinator.
        if is_any_comparing && awaits_comparisons && !has_news {
            return Some(1);
        }
        if self.min_bytes > 1
            && !is_last
            && !has_news
            && let missing_bytes @ 1.. = Box::pin(self.missing_bytes(&open)).await
        {
            return Some(missing_bytes);
        }

        let (mut request, mut has_moved) = (self.request.clone(), false);
        let (mut bytes_left, each_bytes) = (self.max_bytes, self.max_bytes / open.len() as i32);
        let mut copies = Copies::within(self.account);
        for Acquirable { entry, partition, window, from } in open {
            let spec = self.spec(each_bytes.min(bytes_left), bytes_left == self.max_bytes);
            let outcome =
                self.deliver(&partition, &window, &request, spec, &mut copies).await.map_err(Failure::Partition);
            match &outcome {
                Ok((Delivered { records: Some(records), acquired }, _)) => {
                    request.max_records -=
                        acquired.iter().map(|range| range.last_offset - range.first_offset + 1).sum::<i64>();
                    bytes_left = bytes_left.saturating_sub(records.len() as i32).max(0);
                    if acquired.iter().any(|range| range.delivery_count > self.config.halved_from()) {
                        request.max_records = 0;
                    }
                    (has_news, request.is_first) = (true, false);
                }
                Ok(_) => has_moved |= window.wanted(&request, self.config).is_some_and(|wanted| wanted.start != from),
                Err(failure) => has_news |= !failure.is_persistent(),
            }
            entry.outcome = Some(outcome.map(|(delivered, stored)| {
                entry.stored = stored;
                delivered
            }));
        }
        // A window has moved if its records were aborted, or another member was faster. More records may follow.
        (!has_news && (has_moved || self.min_bytes > 0)).then_some(i64::from(!has_moved))
    }

    /// Registers the waiter. Returns the partition, its window and the offset to read from, if records may be acquired.
    #[expect(clippy::type_complexity, reason = "the parts of an `Open`")]
    fn register_waiter(
        &self,
        entry: &mut PartitionFetch,
        waiter: &Arc<FetchWaiter>,
    ) -> Result<Option<(Arc<Partition>, Arc<SharePartition>, Offset)>, Failure> {
        if let Some(error) = entry.window.as_ref().and_then(|window| window.failure()) {
            return Err(Failure::State(error));
        }
        let (partition, leader_epoch) = self.shares.led(&entry.key).map_err(Failure::Partition)?;
        // A window must not choose its start offset before a restore has finished.
        partition.check_readable().map_err(|_| Failure::State(ResponseError::OffsetNotAvailable.into()))?;
        let window = self
            .shares
            .open(&entry.key, leader_epoch, waiter)
            .ok_or(Failure::Partition(AccessError::NotLeader.into()))?;
        if self.must_watch(entry, &window, waiter) {
            window.watchers.add(waiter);
            partition.fetch_waiters.add(waiter);
            // Checked again: a change from here on wakes the waiter.
            if partition.check_leader(-1).map_err(Failure::Partition)? != leader_epoch {
                waiter.wake();
            }
        }

        let was_unused = window.touch(self.shares.now());
        if entry.window.replace(Arc::clone(&window)).is_none() {
            partition.on_reader_waits(self.wait.max_ms);
            if was_unused {
                window.doubt();
                entry.is_comparing = true;
            }
        }
        entry.is_comparing &= window.is_doubted();

        window.on_log_start(self.shares, partition.log_start_offset(), self.config);
        Ok(window.wanted(&self.request, self.config).map(|wanted| (partition, window, wanted.start)))
    }

    /// Whether the fetch must watch for records itself. It is queued if it would take any record, because then no
    /// other fetch can acquire a record that it cannot.
    fn must_watch(&self, entry: &mut PartitionFetch, window: &SharePartition, waiter: &Arc<FetchWaiter>) -> bool {
        if self.min_bytes != 1 || self.max_bytes < 1 || self.request.max_records < 1 {
            return true;
        }
        entry.queued.take_if(|queued| !queued.is_in(&window.queue));
        entry.queued.get_or_insert_with(|| window.queue.join(waiter)).is_first()
    }

    async fn missing_bytes(&self, open: &[Acquirable<'_>]) -> i64 {
        let wanted = |one: &Acquirable<'_>| Wanted {
            topic: TopicKey::Id(one.entry.key.topic_id),
            partition: one.entry.key.partition,
            position: Position {
                current_leader_epoch: -1,
                fetch_offset: one.from,
                last_fetched_epoch: -1,
                max_bytes: self.max_bytes,
            },
        };
        let wanted: Vec<Wanted> = open.iter().map(wanted).collect();
        let read = Read {
            find: &|_| open.iter().map(|one| Ok(Arc::clone(&one.partition))).collect(),
            isolation: self.isolation(),
            source: Source::Leader,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            each_bytes_max: None,
            wait: self.wait,
            host: self.shares.replicas.host(),
        };
        read.missing_bytes(&wanted.iter().collect::<Vec<_>>()).await
    }

    /// Reads the offsets that the window can deliver, and acquires records among them.
    async fn deliver(
        &self,
        partition: &Partition,
        window: &SharePartition,
        request: &AcquireRequest,
        spec: FetchSpec,
        copies: &mut Copies,
    ) -> Result<(Delivered, Stored), PartitionError> {
        let Some(wanted) = window.wanted(request, self.config) else { return Ok(Default::default()) };
        let mut fetched = match partition.fetch(FetchSpec { fetch_offset: wanted.start, ..spec }).await {
            Err(PartitionError::Refused(AccessError::OffsetOutOfRange)) => {
                // A lower offset means that the log start offset has just moved, which wakes the fetch.
                if wanted.start >= partition.log_start_offset() {
                    let remedy = "Stop the group's consumers and run milena share-groups --reset-offsets";
                    window.warn(
                        self.shares,
                        format_args!(
                            "the group is waiting for offset {}, which is beyond the log end offset. {remedy}",
                            wanted.start
                        ),
                    );
                }
                return Ok(Default::default());
            }
            fetched => fetched?,
        };
        let Some(mut local) = fetched.found.take_local() else { return Ok(Default::default()) };

        let found = Batches::find(partition, &local.range, wanted.clone(), fetched.aborted.unwrap_or_default()).await?;
        if found.batches.is_empty() {
            let (path, position, cuts) = (local.check.path(), local.range.position, local.cuts);
            checked(partition, local, copies).await?;
            let corruption = CorruptFile { path, position, reason: "the header of a batch cannot be read".to_owned() };
            return Err(partition.on_read_error(ReadError::Undecodable(corruption), cuts));
        }
        local.range.len = found.bytes();
        let chunk = checked(partition, local, copies).await?;

        let (acquired, stored) = window.acquire(request, wanted.start, &found.batches, self.shares.now(), self.config);
        let bytes = acquired
            .first()
            .zip(acquired.last())
            .map(|(first, last)| found.bytes_of(first.first_offset, last.last_offset));
        partition.count(Counted::BytesOut, bytes.as_ref().map_or(0, Range::len) as u64);
        Ok((Delivered { records: bytes.map(|bytes| slice(chunk, bytes)), acquired }, stored))
    }

    fn spec(&self, max_bytes: i32, min_one_batch: bool) -> FetchSpec {
        let (isolation, now) = (self.isolation(), self.shares.clock.now());
        FetchSpec {
            current_leader_epoch: -1,
            fetch_offset: 0,
            last_fetched_epoch: -1,
            max_bytes,
            isolation,
            min_one_batch,
            now,
        }
    }

    fn isolation(&self) -> Isolation {
        if self.config.is_read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    }
}

fn slice(chunk: Chunk, bytes: Range<usize>) -> Chunk {
    match chunk {
        Chunk::Bytes(all) => Chunk::Bytes(all.slice(bytes)),
        Chunk::File(all) => {
            Chunk::File(FileRange { position: all.position + bytes.start as u64, len: bytes.len(), ..all })
        }
    }
}
