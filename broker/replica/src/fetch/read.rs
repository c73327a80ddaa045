//! The one way to read records: partitions, offsets, byte limits and a deadline go in, checked chunks come out.
//!
//! A read returns at once if there is nothing to wait for, if enough bytes are there, or if a partition has something to tell.
//! Otherwise it waits, without polling, for bytes or its deadline. It then plans only the partitions that have changed.
//! It knows no request, permission or error code.
//! Source: `ReplicaManager.fetchMessages`, `DelayedFetch`.

use std::sync::Arc;
use std::time::Duration;

use milena_partition::ClientMetadata;
use milena_protocol::Timestamp;
use milena_protocol::file_range::Chunk;
use tokio::time::{Instant, timeout_at};

use super::session::Wanted;
use super::warm;
use crate::replica::host::Host;
use crate::replica::partition::{
    Check, FetchSpec, Fetched, Found, Isolation, LocalRange, Partition, PartitionError, Refusal,
};
use crate::replica::waiters::FetchWaiter;

/// A consumer's read of many partitions.
pub struct Read<'a> {
    /// The partitions with their offsets and limits.
    pub wanted: &'a [Wanted],
    /// Finds the partition for each of `wanted`. It is called again when topics and permissions may have changed.
    pub find: &'a (dyn Fn() -> Vec<Result<Arc<Partition>, Failure>> + Sync),
    /// Whose records.
    pub isolation: Isolation,
    /// Which replicas may serve it.
    pub source: Source<'a>,
    /// The read waits for this many bytes.
    pub min_bytes: i32,
    /// The limit of all partitions together. The first batch may exceed it.
    pub max_bytes: i32,
    /// If set, each partition has at least one batch, and this further limit. The caller then keeps to `max_bytes` itself.
    pub each_bytes_max: Option<i32>,
    /// How long it may wait.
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
    /// What the reader has asked for.
    pub max_ms: i32,
    /// When the wait ends; `None` for at once.
    pub deadline: Option<Instant>,
}

/// The result for one partition.
#[derive(Debug)]
pub struct Row {
    /// The partition, if this broker has it.
    pub partition: Option<Arc<Partition>>,
    /// Its offsets, and what it has for the reader.
    pub outcome: Result<Fetched, Failure>,
    /// The records, checked and in the page cache.
    pub records: Option<Chunk>,
    /// The changes of the partition before it was planned.
    changes: u64,
}

/// What the partitions so far have left of an answer.
struct Room {
    now: Timestamp,
    bytes: i32,
    is_empty: bool,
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
    /// The reader names a replica id, and is no follower.
    NoFollower,
    /// The limit is negative. As in Kafka, that matters only if there is a batch to read.
    NegativeLimit,
    /// The partition refuses, or its storage failed.
    Partition(PartitionError),
    /// An old consumer cannot be sent the records.
    Conversion(super::convert::ConvertError),
}

impl Wait {
    /// At most `max_ms` from now on.
    pub fn from_now(max_ms: i32) -> Self {
        Self { max_ms, deadline: (max_ms > 0).then(|| Instant::now() + Duration::from_millis(max_ms as u64)) }
    }
}

impl Row {
    /// The bytes that are planned and not yet checked.
    pub fn planned_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |fetched| fetched.found.bytes())
    }

    /// Whether the reader may see the partition in the metadata, or could when the read began.
    pub fn is_known(&self) -> bool {
        !matches!(self.outcome, Err(Failure::Denied | Failure::UnknownTopicId | Failure::UnknownPartition))
    }

    /// Whether the reader must hear of this now. An error ends the wait, unless the partition is unknown.
    pub fn has_news(&self) -> bool {
        self.outcome.as_ref().map_or(self.is_known(), |fetched| fetched.found.is_news())
    }

    /// Whether its records are on their way from the tier.
    fn is_downloading(&self) -> bool {
        matches!(self.outcome, Ok(Fetched { found: Found::Downloading, .. }))
    }

    fn is_outdated(&self) -> bool {
        self.partition.as_ref().is_some_and(|partition| partition.fetch_waiters.changes() != self.changes)
    }
}

impl Room {
    fn take(&mut self, row: &Row) {
        let bytes = row.planned_bytes();
        if row.is_known() {
            self.bytes = self.bytes.saturating_sub(bytes as i32).max(0);
        }
        self.is_empty &= bytes == 0;
    }
}

impl Read<'_> {
    /// Waits for records, and returns a row for each of `wanted`.
    pub async fn records(&self) -> Vec<Row> {
        let mut rows = self.planned().await;
        for row in &mut rows {
            let (Ok(fetched), Some(partition)) = (&mut row.outcome, &row.partition) else { continue };
            let Some(local) = fetched.found.take_local() else { continue };
            match checked(partition, local).await {
                Ok(chunk) => row.records = Some(chunk),
                Err(error) => row.outcome = Err(Failure::Partition(error)),
            }
        }
        rows
    }

    /// The same with plans instead of records, for a caller that may shorten them.
    pub async fn planned(&self) -> Vec<Row> {
        let mut metadata = self.host.metadata_offset();
        let mut rows = self.plan_all();
        // As in Kafka, a read of the tier has a wait of its own, whatever the reader has asked for.
        let for_download = self.download_wait(&rows).map(|wait| Instant::now() + wait);
        let Some(deadline) = for_download.or(self.wait.deadline) else { return rows };

        while let Some(missing) = self.missing(&rows) {
            let waiter = self.waiter(&rows, missing);
            // What happens from here on reaches the waiter. What happened since the plan does not.
            if rows.iter().any(Row::is_outdated) {
                let count = waiter.count();
                self.plan_changed(&mut rows);
                let Some(missing) = self.missing(&rows) else { break };
                waiter.expect(count, missing);
            }
            if timeout_at(deadline, waiter.woken()).await.is_err() {
                return self.plan_again(&rows);
            }

            if std::mem::replace(&mut metadata, self.host.metadata_offset()) == metadata {
                self.plan_changed(&mut rows);
            } else {
                rows = self.plan_again(&rows);
            }
        }
        rows
    }

    /// A waiter for `missing_bytes` in all partitions.
    fn waiter(&self, rows: &[Row], missing_bytes: i64) -> Arc<FetchWaiter> {
        let waiter = FetchWaiter::new();
        waiter.expect(waiter.count(), missing_bytes);
        for row in rows {
            let Some(partition) = &row.partition else { continue };
            partition.fetch_waiters.add_new(&waiter);
            if row.outcome.as_ref().is_ok_and(|fetched| fetched.is_followed) {
                partition.on_reader_waits(self.wait.max_ms);
            }
        }
        waiter
    }

    /// How many more bytes the read would wait for; 0 if it would return at once.
    pub fn missing_bytes(&self) -> i64 {
        self.missing(&self.plan_all()).unwrap_or(0)
    }

    /// Waits for records behind those of `rows`, or whatever else the reader must hear of.
    pub async fn more(&self, rows: &[Row]) {
        let Some(deadline) = self.wait.deadline else { return };
        let waiter = self.waiter(rows, 1);
        if !rows.iter().any(Row::is_outdated) {
            // Whether woken or late: the caller reads again.
            let _ = timeout_at(deadline, waiter.woken()).await;
        }
    }

    /// The plan of one partition, without regard to the others.
    pub fn spec(&self, wanted: &Wanted, now: i64) -> FetchSpec {
        FetchSpec {
            current_leader_epoch: wanted.current_leader_epoch,
            fetch_offset: wanted.fetch_offset,
            last_fetched_epoch: wanted.last_fetched_epoch,
            max_bytes: wanted.max_bytes.min(self.each_bytes_max.unwrap_or(i32::MAX)),
            isolation: self.isolation,
            min_one_batch: self.each_bytes_max.is_some() || wanted.max_bytes < 0,
            now,
        }
    }

    /// A partition that was known before the wait and is not any more was deleted.
    fn plan_again(&self, before: &[Row]) -> Vec<Row> {
        let mut rows = self.plan_all();
        for (row, before) in rows.iter_mut().zip(before) {
            if before.is_known() && matches!(row.outcome, Err(Failure::UnknownTopicId | Failure::UnknownPartition)) {
                row.outcome = Err(Failure::Partition(Refusal::Deleted.into()));
            }
        }
        rows
    }

    fn plan_all(&self) -> Vec<Row> {
        let mut room = self.room();
        let plan = |(wanted, found): (&Wanted, Result<Arc<Partition>, Failure>)| {
            let row = match found {
                Ok(partition) => {
                    let changes = partition.fetch_waiters.changes();
                    let outcome = self.plan(&partition, wanted, &room);
                    Row { partition: Some(partition), outcome, records: None, changes }
                }
                Err(failure) => Row { partition: None, outcome: Err(failure), records: None, changes: 0 },
            };
            room.take(&row);
            row
        };
        self.wanted.iter().zip((self.find)()).map(plan).collect()
    }

    /// Plans again, except where the reader was at the end and nothing has happened since.
    fn plan_changed(&self, rows: &mut [Row]) {
        let mut room = self.room();
        for (row, wanted) in rows.iter_mut().zip(self.wanted) {
            if let Some(partition) = &row.partition {
                let changes = partition.fetch_waiters.changes();
                let was_at_end = row.outcome.as_ref().is_ok_and(|it| wanted.fetch_offset >= it.bound(self.isolation));
                if changes != row.changes || !was_at_end {
                    (row.outcome, row.changes) = (self.plan(partition, wanted, &room), changes);
                }
            }
            room.take(row);
        }
    }

    fn room(&self) -> Room {
        Room { now: self.host.now(), bytes: self.max_bytes, is_empty: true }
    }

    fn plan(&self, partition: &Partition, wanted: &Wanted, room: &Room) -> Result<Fetched, Failure> {
        let mut spec = self.spec(wanted, room.now);
        spec.max_bytes = spec.max_bytes.min(room.bytes);
        spec.min_one_batch |= room.is_empty;
        let fetched = match &self.source {
            Source::Leader => partition.fetch(spec),
            Source::AnyReplica(client) => partition.fetch_from_replica(spec, client.as_ref()),
        };
        let fetched = fetched.map_err(Failure::Partition)?;
        if spec.max_bytes < 0 && fetched.found.bytes() > 0 { Err(Failure::NegativeLimit) } else { Ok(fetched) }
    }

    /// `remote.fetch.max.wait.ms`, if a partition waits for the tier.
    fn download_wait(&self, rows: &[Row]) -> Option<Duration> {
        let remote = self.host.remote.get()?;
        rows.iter().any(Row::is_downloading).then(|| remote.fetch_wait())
    }

    /// The bytes to wait for; `None` if the read is to return.
    fn missing(&self, rows: &[Row]) -> Option<i64> {
        // No record of another partition waits for a download.
        let awaits_download = self.download_wait(rows).is_some();
        let min_bytes = if awaits_download { 1 } else { i64::from(self.min_bytes.min(self.max_bytes)) };
        let bytes: usize = rows.iter().map(Row::planned_bytes).sum();
        if bytes as i64 >= min_bytes || !rows.iter().any(Row::is_known) || rows.iter().any(Row::has_news) {
            return None;
        }
        Some(min_bytes - self.bytes_to_be_had(rows)).filter(|missing| *missing > 0)
    }

    /// Bytes between the fetch offsets and the reader's bounds, as `DelayedFetch` adds them up. A reader in an older segment
    /// or in the tier has a backlog and never waits, whatever its `min_bytes`.
    fn bytes_to_be_had(&self, rows: &[Row]) -> i64 {
        let bytes = |(row, wanted): (&Row, &Wanted)| {
            let bound = row.outcome.as_ref().ok()?.bound(self.isolation);
            if wanted.fetch_offset >= bound || row.is_downloading() {
                return None;
            }
            let reader = row.partition.as_ref()?.reader();
            if wanted.fetch_offset < reader.log_start_offset() || reader.is_in_older_segment(wanted.fetch_offset, bound)
            {
                return Some(i64::from(i32::MAX));
            }
            let bytes = reader.bytes_between(wanted.fetch_offset, bound).ok()?;
            Some((bytes as i64).min(i64::from(wanted.max_bytes)))
        };
        rows.iter().zip(self.wanted).filter_map(bytes).sum()
    }
}

/// Turns a plan into records that can be sent without waiting for the device.
///
/// # Errors
/// The device refused or a batch is damaged, which takes the log dir or the partition offline; or a truncation took the range;
/// or the cached copy of a tiered chunk is damaged.
pub async fn checked(partition: &Partition, local: LocalRange) -> Result<Chunk, PartitionError> {
    let LocalRange { range, check, just_written, cuts } = local;
    match check {
        Check::Log(check) => {
            warm::ready(range, just_written, check).await.map_err(|error| error.take_offline(partition, cuts))
        }
        Check::Tier(chunk) => Ok(Box::pin(chunk.check(&range)).await.map(|()| Chunk::File(range))?),
    }
}
