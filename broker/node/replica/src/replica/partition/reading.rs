//! Plans reads from the published state of a log, without the append lock, and handles failed reads.
//!
//! A read that fails during a truncation is not corruption. Readers take no lock, so a truncation may remove the bytes
//! that they are reading. The read gets `NOT_LEADER_OR_FOLLOWER`, or its connection is closed if the response is being
//! sent. If new records have already replaced the truncated bytes, the fetching follower notices a wrong checksum or
//! leader epoch, and fetches again.

use std::path::PathBuf;
use std::sync::Arc;

use milena_partition_core::{ReadPosition, read_position};
use milena_protocol::file_range::FileRange;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::disk::without_waiting;
use milena_storage::error::{DiskError, segment_of};
use milena_storage::leader_epochs::EpochEndOffset;
use milena_storage::{AbortedTransaction, Bounds, Cuts, LogReader, RangeCheck, ReadError, ReadPlan, StorageError};

use super::{AccessError, Partition, PartitionError, Published};
use crate::env::{self, FewTasks};
use crate::readers::Unresponsive;
use crate::store_access::CachedChunk;

/// Which records a consumer may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the high watermark.
    ReadUncommitted,
    /// Everything below the last stable offset.
    ReadCommitted,
}

/// The parameters of a fetch for one partition.
#[derive(Debug, Clone, Copy)]
pub struct FetchSpec {
    /// -1 skips the check.
    pub current_leader_epoch: LeaderEpoch,
    pub fetch_offset: Offset,
    /// Epoch of the reader's last record, -1 unknown.
    pub last_fetched_epoch: LeaderEpoch,
    /// Maximum bytes to return; a negative number counts as 0.
    pub max_bytes: i32,
    pub isolation: Isolation,
    /// Whether to return one whole batch even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
    pub now: Timestamp,
}

/// What a fetch found in one partition.
#[derive(Debug)]
pub struct Fetched {
    /// Exclusive end of the records that all in-sync replicas have.
    pub high_watermark: Offset,
    /// Exclusive end of the records that no open transaction holds back.
    pub last_stable_offset: Offset,
    /// The first offset that is not deleted. If this log has lost records after it, the reader keeps its own copy of
    /// them.
    pub log_start_offset: Offset,
    /// For `read_committed` consumers: the aborted transactions among the records.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Whether this broker is a follower of the partition.
    pub is_followed: bool,
    /// For followers: the log has no batch from the fetch offset up to this one. 0 without such a gap.
    pub gap_end: Offset,
    pub found: Found,
}

/// What a partition has for a reader.
#[derive(Debug)]
pub enum Found {
    /// There is no batch between the fetch offset and the reader's bound, or the first batch exceeds the limit.
    Nothing,
    /// Batches in a segment of this broker, or in its cache of the tier.
    Local(Box<LocalRange>),
    /// The batches are being downloaded from the tier. The partition wakes its waiters when they have arrived.
    Downloading,
    /// The reader's log differs from this one after this offset (KIP-595).
    Diverging(EpochEndOffset),
    /// The consumer should read from this broker instead (KIP-392).
    OtherReplica(i32),
}

/// The plan of a read. Its bytes are neither read nor checked yet.
#[derive(Debug)]
pub struct LocalRange {
    /// The batches. The first is complete, and the last may be incomplete.
    pub range: FileRange,
    /// How to verify these bytes.
    pub check: Check,
    /// Whether the range ends at the log end and all of it was just appended, so that it is in the page cache.
    pub just_written: bool,
    /// The truncations of the log before the range was planned.
    pub cuts: Cuts,
}

/// How the bytes of a [`LocalRange`] are checked.
#[derive(Debug)]
pub enum Check {
    /// The bytes are in a local segment.
    Log(RangeCheck),
    /// The bytes are in this chunk of the tier.
    Tier(Arc<CachedChunk>),
}

impl Check {
    /// The path of the file, for messages.
    pub fn path(&self) -> PathBuf {
        match self {
            Self::Log(check) => without_waiting(|| check.path()),
            Self::Tier(chunk) => chunk.path(),
        }
    }
}

impl From<Unresponsive> for PartitionError {
    fn from(_: Unresponsive) -> Self {
        AccessError::Offline.into()
    }
}

impl Fetched {
    fn nothing(published: &Published, bounds: &Bounds) -> Self {
        Self {
            high_watermark: published.high_watermark,
            last_stable_offset: bounds.last_stable_offset,
            log_start_offset: bounds.deleted_end,
            aborted: None,
            is_followed: published.followed_leader().is_some(),
            gap_end: 0,
            found: Found::Nothing,
        }
    }

    /// Exclusive end of the records that a consumer may read.
    pub fn bound(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }
}

impl Found {
    /// The bytes of the planned range.
    pub fn bytes(&self) -> usize {
        if let Self::Local(local) = self { local.range.len } else { 0 }
    }

    /// Whether the reader needs a response at once, even without records.
    pub fn is_news(&self) -> bool {
        matches!(self, Self::Diverging(_) | Self::OtherReplica(_))
    }

    /// Takes the planned range, and leaves `Nothing` in its place.
    pub fn take_local(&mut self) -> Option<LocalRange> {
        match std::mem::replace(self, Self::Nothing) {
            Self::Local(local) => Some(*local),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl Partition {
    /// Plans a read of a partition that this broker leads. Never takes the append lock, but may wait for the disk.
    pub async fn fetch(&self, spec: FetchSpec) -> Result<Fetched, PartitionError> {
        let published = self.published();
        published.check_leader(spec.current_leader_epoch)?;
        self.check_readable()?;
        self.read_for_consumer(&published, spec).await
    }

    /// A result without records.
    pub(super) fn nothing_fetched(&self, published: &Published) -> Fetched {
        Fetched::nothing(published, &self.reader.bounds(published.high_watermark, -1))
    }

    /// Converts a plan for at most `max_bytes`. `cuts` was read before the plan was made.
    pub(super) fn found(plan: ReadPlan, cuts: Cuts, max_bytes: usize, now: Timestamp) -> Found {
        let (Some(range), Some(check)) = (plan.range, plan.check) else { return Found::Nothing };
        let just_written = range.len < max_bytes && check.is_just_written(now);
        Found::Local(Box::new(LocalRange { range, check: Check::Log(check), just_written, cuts }))
    }

    /// Plans a read of the records that this replica knows to be committed.
    pub(super) async fn read_for_consumer(
        &self,
        published: &Published,
        spec: FetchSpec,
    ) -> Result<Fetched, PartitionError> {
        let local = self.read_locally(published, spec).await;
        if !self.host.has_tiers() {
            return local;
        }

        let may_read_cache = spec.fetch_offset < self.reader.log_start_offset() && self.tier().is_some();
        if may_read_cache && let Some(remote) = self.host.remote.get() {
            let turn = remote.cache_readers.turn().await?;
            return env::blocking(turn, || self.with_tier(local, published, spec));
        }
        self.with_tier(local, published, spec)
    }

    async fn read_locally(&self, published: &Published, spec: FetchSpec) -> Result<Fetched, PartitionError> {
        let FetchSpec { fetch_offset: start, last_fetched_epoch: epoch, min_one_batch, .. } = spec;
        let cuts = self.reader.cuts();
        let bounds = self.reader.bounds(published.high_watermark, epoch);

        // After OFFSET_OUT_OF_RANGE, a consumer would skip lost records that a repair may restore.
        if (bounds.deleted_end..bounds.log_start_offset).contains(&start) {
            return Err(AccessError::OffsetNotAvailable.into());
        }

        let mut fetched = Fetched::nothing(published, &bounds);
        if let ReadPosition::Diverges(end) = read_position(start, epoch, bounds.log_start_offset, bounds.epoch_end)? {
            fetched.found = Found::Diverging(end);
            return Ok(fetched);
        }

        let upper_bound = fetched.bound(spec.isolation);
        let max_bytes = spec.max_bytes.max(0) as usize;
        // If the reader is at the end or the response is full, only the offset is checked.
        let is_response_full = max_bytes == 0 && !min_one_batch;
        if start <= bounds.log_end_offset && (start >= upper_bound || is_response_full) {
            fetched.aborted = (spec.isolation == Isolation::ReadCommitted).then(Vec::new);
            return Ok(fetched);
        }

        // A consumer would skip the records that `milena repair` has removed, and that are being copied back.
        let readable_end = self.host.integrity.of(self.id(), |it| it.removed.readable_end(start));
        if (readable_end..bounds.log_end_offset).contains(&start) {
            return Err(AccessError::OffsetNotAvailable.into());
        }
        let upper_bound = upper_bound.min(readable_end);

        let plan = if spec.isolation == Isolation::ReadCommitted {
            let (plan, aborted) =
                self.look_up(move |reader| reader.read_committed(start, max_bytes, upper_bound, min_one_batch)).await?;
            // Kafka sends null with a first batch that exceeds a positive limit.
            let is_too_large = plan.is_empty() && (1..plan.first_batch_bytes).contains(&max_bytes);
            fetched.aborted = (!is_too_large).then_some(aborted);
            plan
        } else {
            self.look_up(move |reader| reader.read(start, max_bytes, upper_bound, min_one_batch)).await?
        };
        fetched.found = Self::found(plan, cuts, max_bytes, spec.now);
        Ok(fetched)
    }

    /// Reads from the log's files. A device error takes the log dir offline, as Kafka's `LogDirFailureChannel` does.
    /// Corruption takes only this partition offline.
    pub fn read<T>(&self, read: impl FnOnce(&LogReader) -> Result<T, ReadError>) -> Result<T, PartitionError> {
        let cuts = self.reader.cuts();
        read(&self.reader).map_err(|error| self.on_read_error(error, cuts))
    }

    /// As [`Partition::read`], on one of the log dir's read threads. Cancel-safe.
    pub(crate) async fn read_on_thread<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LogReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, PartitionError> {
        let cuts = self.reader.cuts();
        let reader = self.shared_reader();
        self.progress().read(move || read(&reader)).await?.map_err(|error| self.on_read_error(error, cuts))
    }

    /// As [`Partition::read`], for a long search. It blocks the task, so the searches of one request run one after the
    /// other.
    pub async fn search<T>(
        &self,
        search: impl FnOnce(&LogReader) -> Result<T, ReadError>,
    ) -> Result<T, PartitionError> {
        let turn = self.progress().readers.turn().await?;
        env::blocking(turn, || self.read(search))
    }

    /// As [`Partition::read`], for a consumer's seek. It uses another thread only if it needs the device. Cancel-safe.
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        seek: impl Fn(&LogReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, PartitionError> {
        if let Some(found) = self.seek_in_memory(&seek) {
            return found;
        }
        Box::pin(self.read_on_thread(seek)).await
    }

    /// As [`Partition::read`], for replication, which may hold the append lock. If the seek needs the device, it is
    /// repeated as blocking work. Acknowledgements wait for it, so the hang detection counts it as a write.
    pub(super) fn seek<T>(&self, seek: impl Fn(&LogReader) -> Result<T, ReadError>) -> Result<T, PartitionError> {
        self.seek_in_memory(&seek).unwrap_or_else(|| {
            if self.progress().hangs() {
                return Err(Unresponsive.into());
            }
            let _write = self.progress().begin_write();
            env::blocking(FewTasks::OfReplication, || self.read(seek))
        })
    }

    /// `None` if the seek needs the device.
    pub(super) fn seek_in_memory<T>(
        &self,
        seek: &impl Fn(&LogReader) -> Result<T, ReadError>,
    ) -> Option<Result<T, PartitionError>> {
        let cuts = self.reader.cuts();
        match without_waiting(|| seek(&self.reader)) {
            Err(error) if error.would_block() => None,
            found => Some(found.map_err(|error| self.on_read_error(error, cuts))),
        }
    }

    /// The bytes between two offsets. Returns `i32::MAX` if counting them would need the disk.
    pub(super) fn bytes_at_most(&self, from: Offset, to: Offset) -> i64 {
        without_waiting(|| self.reader.bytes_between(from, to)).map_or(i64::from(i32::MAX), |bytes| bytes as i64)
    }

    /// Handles the error of a read that was planned at `cuts`. If a truncation has removed its bytes, the reader gets
    /// `NotLeader`.
    pub fn on_read_error(&self, error: ReadError, cuts: Cuts) -> PartitionError {
        match error {
            ReadError::OffsetOutOfRange(_) => AccessError::OffsetOutOfRange.into(),
            _ if self.reader.was_cut_since(cuts) => AccessError::NotLeader.into(),
            _ if error.would_block() => Unresponsive.into(),
            ReadError::Disk(error) => self.on_read_failure(error),
            ReadError::Corrupt(error) => self.on_corruption(&error),
            ReadError::Undecodable(error) => PartitionError::Storage(StorageError::Corrupt(error)),
        }
    }

    /// Handles an I/O error of a read.
    pub fn on_read_failure(&self, error: DiskError) -> PartitionError {
        // Topic deletion and retention remove files, and a lack of file descriptors is not a disk failure.
        let is_gone = error.source.kind() == std::io::ErrorKind::NotFound;
        if !self.is_retired() && !is_gone && !error.is_full() && !self.fail_former_log_dir(&error) {
            self.fail_log_dir(&error);
            return AccessError::Offline.into();
        }
        if is_gone && !self.is_retired() {
            // The usual cause is retention, so the segment is only suspected.
            self.host.change_findings(self.id(), |findings| findings.suspects.extend(segment_of(&error.path)));
        }
        PartitionError::Storage(StorageError::Disk(error))
    }
}
