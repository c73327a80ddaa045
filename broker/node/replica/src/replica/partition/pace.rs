//! Keeps slow work from stalling a thread of the runtime.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{Codec, Timestamp};
use milena_storage::validate::{Inspector, ValidateConfig, ValidationError};
use milena_storage::{AppendOrigin, CompressionType, Log, LogReader, Prepared, ReadError};
use tokio::sync::OwnedSemaphorePermit;

use super::{Partition, PartitionError};
use crate::env::{self, FewTasks};
use crate::replica::host::workers::Busy;

/// Work that takes longer than this is slow.
const SLOW: Duration = Duration::from_millis(1);
/// Without compression, a batch of this size is validated in far less than [`SLOW`].
const QUICK_BYTES_MAX: usize = 64 * 1024;
/// Batches up to this size do not queue behind larger ones.
const SMALL_BYTES_MAX: usize = 16 * 1024;

/// Predicts whether one kind of work will be slow: a disk stalls, or batches take long to decompress.
///
/// Fast work runs on the calling thread, because handing it to another thread would cost more than the work. After a
/// slow call, each call first lets the runtime move the thread's other tasks to another thread, until a call is fast
/// again.
#[derive(Debug, Default)]
pub(super) struct Pace {
    is_slow: AtomicBool,
}

impl Pace {
    fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        self.is_slow.store(started.elapsed() > SLOW, Ordering::Relaxed);
        result
    }
}

/// The right to validate one batch on the calling thread. It needs no append lock, so other producers append meanwhile.
#[derive(Debug)]
pub struct Validator<'a> {
    partition: &'a Partition,
    lane: Lane<'a>,
}

#[derive(Debug)]
enum Lane<'a> {
    /// The batch cannot take long.
    Quick,
    /// The batch is expected to be quick, and another thread of the runtime is free.
    Inline {
        _busy: Busy<'a>,
    },
    Blocking(OwnedSemaphorePermit),
    /// As `Blocking`, for a caller that must not wait.
    Urgent(FewTasks),
}

impl Validator<'_> {
    /// Validates the batch. The append returns the batch's errors, so the partition's errors take precedence.
    pub fn prepare(
        self,
        records: BytesMut,
        origin: AppendOrigin,
        now: Timestamp,
        inspector: Option<Inspector<'_>>,
    ) -> Prepared {
        self.run(|config| Prepared::inspected(records, config, origin, now, inspector))
    }

    /// See [`Prepared::inspect`].
    pub fn inspect(self, prepared: &Prepared, inspector: Inspector<'_>) -> Result<(), ValidationError> {
        self.run(|config| prepared.inspect(config, inspector))
    }

    pub(super) fn run<T>(self, validate: impl FnOnce(&ValidateConfig<'_>) -> T) -> T {
        let Partition { topic_partition, config, checks, .. } = self.partition;
        let validate = || validate(&ValidateConfig::new(topic_partition, &config.load()));
        match self.lane {
            Lane::Quick => validate(),
            Lane::Inline { _busy } => checks.measure(validate),
            Lane::Blocking(permit) => env::blocking(permit, || checks.measure(validate)),
            Lane::Urgent(permit) => env::blocking(permit, || checks.measure(validate)),
        }
    }
}

impl Partition {
    /// Waits until these records may be validated. A validation that may take long never occupies the last free thread
    /// of the runtime. Cancel-safe.
    pub async fn validator(&self, records: &[u8]) -> Validator<'_> {
        let lane = if let Some(lane) = self.free_lane(records) {
            lane
        } else if records.len() <= SMALL_BYTES_MAX {
            Lane::Blocking(self.host.workers.small_validations.permit().await)
        } else {
            Lane::Blocking(self.host.workers.large_validations.permit().await)
        };
        Validator { partition: self, lane }
    }

    /// As [`Partition::validator`], for a caller that must not queue behind clients.
    pub(super) fn urgent_validator(&self, records: &[u8], caller: FewTasks) -> Validator<'_> {
        Validator { partition: self, lane: self.free_lane(records).unwrap_or(Lane::Urgent(caller)) }
    }

    /// A lane that needs no other thread.
    fn free_lane(&self, records: &[u8]) -> Option<Lane<'_>> {
        if self.is_quick_to_validate(records) {
            return Some(Lane::Quick);
        }
        if self.checks.is_slow() {
            return None;
        }
        self.host.workers.occupy().map(|busy| Lane::Inline { _busy: busy })
    }

    fn is_quick_to_validate(&self, records: &[u8]) -> bool {
        let Ok(header) = BatchHeader::parse(records) else { return false };
        let is_plain = header.attributes.codec() == Ok(Codec::None) && header.size_in_bytes() == records.len();
        let stays_plain =
            matches!(self.config.load().compression_type, CompressionType::Producer | CompressionType::Uncompressed);
        // A marker has a few bytes. It must not wait here, or its retry could overtake it.
        is_plain && records.len() <= QUICK_BYTES_MAX && (stays_plain || header.attributes.is_control())
    }

    /// As [`Partition::search`], but on the calling thread if the last search was quick and this one needs no device.
    pub(super) async fn search_by_time<T>(
        &self,
        search: impl Fn(&LogReader) -> Result<T, ReadError>,
    ) -> Result<T, PartitionError> {
        // One request may search thousands of partitions.
        tokio::task::consume_budget().await;
        let search = |reader: &LogReader| self.searches.measure(|| search(reader));
        if !self.searches.is_slow()
            && let Some(_busy) = self.host.workers.occupy()
            && let Some(found) = self.seek_in_memory(&search)
        {
            return found;
        }
        self.search(search).await
    }

    /// Treats the next write as slow if these batches must wait for a sync.
    pub(super) fn predict_write(&self, log: &Log, records: &[u8], now: Timestamp) {
        if log.expects_sync_for(records, now) {
            self.writes.is_slow.store(true, Ordering::Relaxed);
        }
    }

    /// Appends to the log. It never blocks the last free thread of the runtime. Once `write` has begun, nothing is awaited.
    pub(super) async fn write<T>(&self, write: impl FnOnce() -> T) -> T {
        let progress = self.progress();
        let write = || {
            let _write = progress.begin_write();
            self.writes.measure(write)
        };
        if !self.writes.is_slow()
            && !progress.hangs()
            && let Some(_busy) = self.host.workers.occupy()
        {
            return write();
        }

        env::blocking(progress.writers.permit().await, write)
    }
}
