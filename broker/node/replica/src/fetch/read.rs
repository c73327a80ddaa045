//! Reads records for a consumer: takes partitions, offsets, byte limits and a deadline, and returns verified chunks.
//!
//! A read returns at once if there is nothing to wait for, if enough bytes are available, or if a partition has an
//! error, a diverging epoch or a preferred read replica. Otherwise it waits, without polling, for bytes or its
//! deadline. It plans only the partitions that are due in its [`Slots`]; test builds check the others against a full
//! plan. This module knows no request, permission or error code.
//! Source: `ReplicaManager.fetchMessages`, `DelayedFetch`.

use std::sync::Arc;
use std::time::Duration;

use milena_net::MemoryAccount;
use milena_partition_core::ClientMetadata;
use milena_protocol::Timestamp;
use milena_protocol::file_range::{Chunk, FileRange};
use milena_protocol::record_batch::BatchHeader;
use milena_storage::batch_headers;
use tokio::time::{Instant, timeout_at};

use super::slots::{Offsets, Position, Sent, Slots, Wanted};
use super::warm::{self, Copies};
use crate::metrics::traffic::Counted;
use crate::replica::host::Host;
use crate::replica::partition::{
    AccessError, Check, FetchSpec, Fetched, Found, Isolation, LocalRange, Partition, PartitionError,
};

/// While the memory for responses is scarce, so many partitions get records. Their file ranges are too few to be counted.
const SCARCE_RANGES_MAX: usize = 100;
/// A response with more partitions waits while that memory is full, because it needs much even without records.
const UNDELAYED_PARTITIONS_MAX: usize = 2_000;

/// A partition that the reader may read.
pub type Readable = Result<Arc<Partition>, Failure>;

/// A consumer's read of many partitions.
pub struct Read<'a> {
    /// Looks up the partitions. It is called before each plan.
    pub find: &'a (dyn Fn(&[&Wanted]) -> Vec<Readable> + Sync),
    pub isolation: Isolation,
    /// Which replicas may serve the read.
    pub source: Source<'a>,
    /// The read waits for this many bytes.
    pub min_bytes: i32,
    /// The limit of all partitions together. The first batch may exceed it.
    pub max_bytes: i32,
    /// If set, each partition gets a result, at least one batch, and this additional limit. The caller then enforces
    /// `max_bytes` itself.
    pub each_bytes_max: Option<i32>,
    pub wait: Wait,
    /// This broker.
    pub host: &'a Host,
}

/// Which replicas serve a consumer.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// Only the leader.
    Leader,
    /// Followers, too. If the client is given, a leader may name a replica that is nearer to it.
    AnyReplica(Option<ClientMetadata<'a>>),
}

/// How long a read may wait.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// The maximum wait in the request.
    pub max_ms: i32,
    /// When the wait ends; `None` if the read must not wait.
    pub deadline: Option<Instant>,
}

/// The result for one partition.
#[derive(Debug)]
pub struct PartitionRead {
    /// The partition's index in the [`Slots`].
    pub slot: usize,
    /// The requested partition and position.
    pub wanted: Wanted,
    /// The partition, if this broker has it.
    pub partition: Option<Arc<Partition>>,
    /// The partition's offsets and planned records, or the error.
    pub outcome: Result<Fetched, Failure>,
    /// The records, checked and in the page cache.
    pub records: Option<Chunk>,
}

/// The part of a response's byte limit that earlier partitions have left.
struct ResponseBudget {
    now: Timestamp,
    bytes: i32,
    is_empty: bool,
}

/// Whether a plan is made before or after the wait. A partition that was known before the wait, and is unknown after
/// it, was deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    AfterWait,
}

/// Why a partition is not read.
#[derive(Debug)]
pub enum Failure {
    /// The reader may not read the topic.
    Denied,
    /// No topic has this id.
    UnknownTopicId,
    /// No topic has this name, or it has no such partition.
    UnknownPartition,
    /// The request has a replica id, but that broker is not a follower.
    NoFollower,
    /// The limit is negative. As in Kafka, that matters only if there is a batch to read.
    NegativeLimit,
    /// The partition rejects the read, or its storage failed.
    Partition(PartitionError),
    /// The records cannot be down-converted for an old consumer.
    Conversion(super::convert::ConvertError),
}

impl Failure {
    /// Whether the partition is being restored. That may take hours, and Java's consumer retries without a pause.
    pub fn is_restoring(&self) -> bool {
        matches!(self, Self::Partition(PartitionError::Refused(AccessError::Restoring)))
    }
}

impl Wait {
    /// At most `max_ms` from now on.
    pub fn from_now(max_ms: i32) -> Self {
        Self { max_ms, deadline: (max_ms > 0).then(|| Instant::now() + Duration::from_millis(max_ms as u64)) }
    }
}

impl PartitionRead {
    /// The bytes that are planned and not yet checked.
    pub fn planned_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |fetched| fetched.found.bytes())
    }

    /// Whether the reader may see the partition in the metadata, or could when the read began.
    pub fn is_known(&self) -> bool {
        !matches!(self.outcome, Err(Failure::Denied | Failure::UnknownTopicId | Failure::UnknownPartition))
    }

    /// Whether this result ends the wait. An error does, unless the partition is unknown or being restored.
    pub fn has_news(&self) -> bool {
        match &self.outcome {
            Ok(fetched) => fetched.found.is_news(),
            Err(failure) => self.is_known() && !failure.is_restoring(),
        }
    }

    /// Whether the records are being downloaded from remote storage.
    fn is_downloading(&self) -> bool {
        matches!(self.outcome, Ok(Fetched { found: Found::Downloading, .. }))
    }

    /// Summarizes the result for [`Slots::send`].
    pub fn sent(&self) -> Sent {
        let has_news = self.outcome.as_ref().map_or(true, |fetched| fetched.found.is_news());
        Sent { offsets: self.offsets(), has_records: self.records.is_some(), has_news }
    }

    fn offsets(&self) -> Option<Offsets> {
        let Fetched { high_watermark, last_stable_offset, log_start_offset, .. } = *self.outcome.as_ref().ok()?;
        Some(Offsets { high_watermark, last_stable: last_stable_offset, log_start: log_start_offset })
    }

    /// Whether the consumer is at the end. An offset above the high watermark does not count, because a truncation
    /// there wakes no fetch.
    fn is_at_end(&self, isolation: Isolation) -> bool {
        self.outcome.as_ref().is_ok_and(|fetched| {
            matches!(fetched.found, Found::Nothing)
                && (fetched.bound(isolation)..=fetched.high_watermark).contains(&self.wanted.position.fetch_offset)
        })
    }
}

impl ResponseBudget {
    fn charge(&mut self, read: &PartitionRead) {
        let bytes = read.planned_bytes();
        if read.is_known() {
            self.bytes = self.bytes.saturating_sub(bytes as i32).max(0);
        }
        self.is_empty &= bytes == 0;
    }
}

impl Read<'_> {
    /// Waits for records. Returns a result for each slot that is not quiet, in the order of reading.
    ///
    /// While the memory for responses is scarce, it returns fewer records, as if `max_bytes` were reached.
    pub async fn records(
        &self,
        slots: &mut Slots,
        cold: warm::ColdReads,
        account: Option<&MemoryAccount>,
    ) -> Vec<PartitionRead> {
        let mut reads = self.planned(slots).await;
        if reads.len() > UNDELAYED_PARTITIONS_MAX
            && let Some(account) = account.filter(|account| !account.has_response_memory())
        {
            // The plans take more memory than the response will, and would be stale.
            drop(reads);
            Box::pin(account.wait_for_response_memory()).await;
            reads = Box::pin(self.plan_due(slots, Pass::AfterWait)).await;
        }

        let is_scarce = account.is_some_and(MemoryAccount::is_response_memory_scarce);
        let mut ranges_left = if is_scarce { SCARCE_RANGES_MAX } else { usize::MAX };
        let mut copies = Copies::within(account);
        for read in &mut reads {
            let Ok(fetched) = &mut read.outcome else { continue };
            let Some(partition) = &read.partition else { continue };
            let Some(local) = fetched.found.take_local() else { continue };
            if ranges_left == 0 {
                fetched.aborted.iter_mut().for_each(Vec::clear);
                continue;
            }
            ranges_left -= 1;
            match ready(partition, local, cold, &mut copies).await {
                Ok(chunk) => read.records = Some(chunk),
                Err(error) => read.outcome = Err(Failure::Partition(error)),
            }
        }
        reads
    }

    /// As [`Read::records`], but returns plans instead of records, for a caller that may shorten them.
    pub async fn planned(&self, slots: &mut Slots) -> Vec<PartitionRead> {
        let mut reads = self.plan_due(slots, Pass::First).await;

        // As in Kafka, a read from remote storage has its own timeout, regardless of the wait in the request.
        let mut deadline = self.download_wait(&reads).map(|wait| Instant::now() + wait).or(self.wait.deadline);
        while let Some(until) = deadline
            && let Some(missing) = self.bytes_to_wait_for(&reads, slots.len()).await
        {
            slots.waiter.expect(self.enough_bytes(), missing);
            // Busy partitions may wake the read before each wait. It must still yield, and end in time.
            tokio::task::consume_budget().await;
            if timeout_at(until, slots.waiter.woken()).await.is_err() || Instant::now() >= until {
                deadline = None;
            }
            reads = self.plan_due(slots, Pass::AfterWait).await;
        }

        if cfg!(debug_assertions) {
            Box::pin(self.check_quiet(slots)).await;
        }
        reads
    }

    /// How many more bytes a read of `wanted` would wait for; 0 if it would return at once.
    pub async fn missing_bytes(&self, wanted: &[&Wanted]) -> i64 {
        let mut budget = self.full_budget();
        let mut reads = Vec::with_capacity(wanted.len());
        for (wanted, found) in wanted.iter().zip((self.find)(wanted)) {
            reads.push(self.plan_slot(0, wanted, found, &mut budget).await);
        }
        self.bytes_to_wait_for(&reads, reads.len()).await.unwrap_or(0)
    }

    /// Waits for records after those of the last plan, or for another change that the reader must get.
    pub async fn more(&self, slots: &Slots) {
        let Some(deadline) = self.wait.deadline else { return };
        slots.waiter.expect(self.enough_bytes(), 1);
        // After a wake or a timeout, the caller reads again.
        let _ = timeout_at(deadline, slots.waiter.woken()).await;
    }

    /// The parameters for reading one partition, without the limit for all partitions together.
    pub fn spec(&self, position: Position, now: i64) -> FetchSpec {
        FetchSpec {
            current_leader_epoch: position.current_leader_epoch,
            fetch_offset: position.fetch_offset,
            last_fetched_epoch: position.last_fetched_epoch,
            max_bytes: position.max_bytes.min(self.each_bytes_max.unwrap_or(i32::MAX)),
            isolation: self.isolation,
            min_one_batch: self.each_bytes_max.is_some() || position.max_bytes < 0,
            now,
        }
    }

    /// Plans the due slots, and returns the results of those that stay due. The waiter is notified of every later
    /// change.
    async fn plan_due(&self, slots: &mut Slots, pass: Pass) -> Vec<PartitionRead> {
        let mut budget = self.full_budget();
        slots.waiter.set_count(self.enough_bytes());

        // As in Kafka, a negative limit fails only the first partition, even if that one is quiet.
        if self.max_bytes < 0 {
            slots.plan_all_again();
        }
        let due = slots.take_due(self.host.metadata_offset(), budget.now);
        if due.is_empty() {
            return Vec::new();
        }

        let mut reads = Vec::new();
        let found = (self.find)(&due.iter().map(|slot| slots.wanted(*slot)).collect::<Vec<_>>());
        for (slot, mut found) in due.into_iter().zip(found) {
            match &found {
                Ok(partition) => {
                    partition.fetch_waiters.watch(&slots.waiter, slot);
                    partition.count(Counted::FetchRequests, slots.take_reads(slot));
                }
                Err(Failure::UnknownTopicId | Failure::UnknownPartition)
                    if pass == Pass::AfterWait && slots.was_known(slot) =>
                {
                    found = Err(Failure::Partition(AccessError::Deleted.into()));
                }
                Err(_) => _ = slots.take_reads(slot),
            }

            let read = self.plan_slot(slot, slots.wanted(slot), found, &mut budget).await;
            if let (Some(partition), Ok(Fetched { is_followed: true, .. })) = (&read.partition, &read.outcome) {
                partition.on_reader_waits(self.wait.max_ms);
            }

            let may_become_quiet = self.each_bytes_max.is_none() && read.is_at_end(self.isolation);
            let at_end = if may_become_quiet { read.offsets() } else { None };
            let stays_due = slots.planned(slot, read.is_known(), at_end);
            if stays_due {
                reads.push(read);
            }
        }
        reads
    }

    /// Panics if a quiet slot has missed a change.
    async fn check_quiet(&self, slots: &Slots) {
        let (quiet, metadata_offset) = slots.quiet();
        let found = (self.find)(&quiet.iter().map(|(slot, _)| slots.wanted(*slot)).collect::<Vec<_>>());
        let mut budget = self.full_budget();
        for ((slot, offsets), found) in quiet.into_iter().zip(found) {
            let read = self.plan_slot(slot, slots.wanted(slot), found, &mut budget).await;
            let diverges = matches!(read.outcome, Ok(Fetched { found: Found::Diverging(_), .. }));
            // Wait for the partition's locks first: by then the partition has reported any change.
            let holds = (read.offsets() == Some(offsets) && !diverges)
                || read.partition.as_ref().is_some_and(|partition| partition.may_report_later())
                || slots.waiter.has_changed(slot)
                || Some(self.host.newest_image().offset) != metadata_offset;
            assert!(
                holds,
                "a fetch session has missed a change of a partition's offsets from {offsets:?} to {:?} for {:?}",
                read.outcome, read.wanted
            );
        }
    }

    async fn plan_slot(
        &self,
        slot: usize,
        wanted: &Wanted,
        found: Readable,
        budget: &mut ResponseBudget,
    ) -> PartitionRead {
        let (outcome, partition) = match found {
            Ok(partition) => (self.plan(&partition, wanted.position, budget).await, Some(partition)),
            Err(failure) => (Err(failure), None),
        };
        let read = PartitionRead { slot, wanted: wanted.clone(), partition, outcome, records: None };
        budget.charge(&read);
        read
    }

    /// The bytes that end the wait.
    fn enough_bytes(&self) -> i64 {
        i64::from(self.min_bytes.min(self.max_bytes))
    }

    fn full_budget(&self) -> ResponseBudget {
        ResponseBudget { now: self.host.now(), bytes: self.max_bytes, is_empty: true }
    }

    async fn plan(
        &self,
        partition: &Partition,
        position: Position,
        budget: &ResponseBudget,
    ) -> Result<Fetched, Failure> {
        let mut spec = self.spec(position, budget.now);
        spec.max_bytes = spec.max_bytes.min(budget.bytes);
        spec.min_one_batch |= budget.is_empty;

        let fetched = match &self.source {
            Source::Leader => partition.fetch(spec).await,
            Source::AnyReplica(client) => partition.fetch_from_replica(spec, client.as_ref()).await,
        };
        let fetched = fetched.map_err(Failure::Partition)?;

        if spec.max_bytes < 0 && fetched.found.bytes() > 0 {
            return Err(Failure::NegativeLimit);
        }
        Ok(fetched)
    }

    /// `remote.fetch.max.wait.ms`, if a partition waits for the tier.
    fn download_wait(&self, reads: &[PartitionRead]) -> Option<Duration> {
        let remote = self.host.remote.get()?;
        reads.iter().any(PartitionRead::is_downloading).then(|| remote.fetch_wait())
    }

    /// The bytes to wait for; `None` if the read must return now. `partitions` also counts the quiet ones, which are
    /// not in `reads`.
    async fn bytes_to_wait_for(&self, reads: &[PartitionRead], partitions: usize) -> Option<i64> {
        // Records of other partitions do not wait for a download.
        let awaits_download = self.download_wait(reads).is_some();
        let min_bytes = if awaits_download { 1 } else { self.enough_bytes() };

        let bytes: usize = reads.iter().map(PartitionRead::planned_bytes).sum();
        let is_any_known = partitions > reads.len() || reads.iter().any(PartitionRead::is_known);
        if bytes as i64 >= min_bytes || !is_any_known || reads.iter().any(PartitionRead::has_news) {
            return None;
        }

        let missing = min_bytes - self.available_bytes(reads).await;
        (missing > 0).then_some(missing)
    }

    /// Bytes between the fetch offsets and the reader's bounds, as `DelayedFetch` adds them up. A reader in an older segment
    /// or in the tier has a backlog and never waits, whatever its `min_bytes`.
    async fn available_bytes(&self, reads: &[PartitionRead]) -> i64 {
        let mut bytes = 0;
        for read in reads {
            bytes += self.bytes_in(read).await.unwrap_or(0);
        }
        bytes
    }

    async fn bytes_in(&self, read: &PartitionRead) -> Option<i64> {
        let Position { fetch_offset, max_bytes, .. } = read.wanted.position;
        let bound = read.outcome.as_ref().ok()?.bound(self.isolation);
        if fetch_offset >= bound || read.is_downloading() {
            return None;
        }

        let partition = read.partition.as_ref()?;
        let reader = partition.reader();
        if fetch_offset < reader.log_start_offset() || reader.is_in_older_segment(fetch_offset, bound) {
            return Some(i64::from(i32::MAX));
        }
        let bytes = partition.look_up(move |reader| reader.bytes_between(fetch_offset, bound)).await.ok()?;
        Some((bytes as i64).min(i64::from(max_bytes)))
    }
}

/// Turns a plan into records that can be sent without waiting for the device.
///
/// # Errors
/// * The device failed or a batch is corrupt. That takes the log dir or the partition offline.
/// * A truncation removed the range.
/// * The cached copy of a tiered chunk is corrupt.
/// * The disk does not respond.
pub async fn checked(partition: &Partition, local: LocalRange, copies: &mut Copies) -> Result<Chunk, PartitionError> {
    ready(partition, local, warm::ColdReads::Verified, copies).await
}

/// As [`checked`], but the chunk ends with a whole batch. Also returns the header of that batch.
pub async fn checked_whole(
    partition: &Partition,
    local: LocalRange,
    copies: &mut Copies,
) -> Result<(Chunk, Option<BatchHeader>), PartitionError> {
    let check = if let Check::Log(check) = &local.check { Some(check.clone()) } else { None };
    Ok(match checked(partition, local, copies).await? {
        Chunk::File(range) => match check.and_then(|check| check.last_whole_batch(range.len)) {
            Some((last, len)) => (Chunk::File(FileRange { len, ..range }), Some(last)),
            None => (Chunk::File(range), None),
        },
        Chunk::Bytes(bytes) => {
            let mut last = None;
            let mut len = 0;
            for header in batch_headers(&bytes) {
                len += header.size_in_bytes();
                last = Some(header);
            }
            (Chunk::Bytes(bytes.slice(..len)), last)
        }
    })
}

async fn ready(
    partition: &Partition,
    local: LocalRange,
    cold: warm::ColdReads,
    copies: &mut Copies,
) -> Result<Chunk, PartitionError> {
    let LocalRange { range, check, just_written, cuts } = local;
    match check {
        Check::Log(check) => warm::ready(partition, range, just_written, check, cuts, cold, copies).await,
        Check::Tier(chunk) => {
            let readers = &partition.remote()?.cache_readers;
            let range = Box::pin(readers.run(move || chunk.check(&range).map(|()| range))).await??;
            Ok(Chunk::File(readers.unless_stuck(range)))
        }
    }
}
