//! Runs the reads of scrubs on threads of low priority, and limits their number and their rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_metrics::Meter;
use milena_storage::LogReader;
use milena_storage::compaction::Pace;
use milena_storage::scrub::{Digest, KeyTable, Method, Question, ScrubError};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::api::Urgency;
use crate::env;
use crate::node::ReplicaNode;

/// How many digests of batches may run at once, for each urgency.
const BATCH_DIGESTS_MAX: usize = 8;
/// How many digests of live keys may run at once, for each urgency: one for each size of old log. They share `log.cleaner.dedupe.buffer.size`.
const KEY_DIGESTS_MAX: usize = 6;
/// The bytes that one key takes in a hash table that has just doubled.
const KEY_BYTES: usize = 64;
/// The rate is checked after this many bytes.
const STEP_BYTES: usize = 64 << 10;
/// How often a throttled thread checks whether its read was cancelled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Reading {
    node: Arc<ReplicaNode>,
    /// By urgency, then by method.
    gates: [[Semaphore; 2]; 3],
    /// By urgency.
    rates: [Rate; 3],
    pub(super) bytes: Meter,
}

/// A limit of bytes per second. It stores the time, on the monotonic clock, until which work must wait.
#[derive(Default)]
pub(super) struct Rate(Mutex<Duration>);

impl Rate {
    /// Counts these bytes, and returns the time at which the work may continue.
    pub(super) fn pay(&self, bytes: usize, bytes_per_second: i64, now: Duration) -> Duration {
        let mut paid_at = self.0.lock();
        // The time of the work since the last call counts, too.
        *paid_at = now.saturating_sub(POLL_INTERVAL).max(*paid_at)
            + Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        *paid_at
    }
}

/// Cancels a thread's read when its caller is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Reading {
    pub(super) fn new(node: &Arc<ReplicaNode>) -> Arc<Self> {
        let gates = || [BATCH_DIGESTS_MAX, KEY_DIGESTS_MAX].map(Semaphore::new);
        Arc::new(Self {
            node: Arc::clone(node),
            gates: [gates(), gates(), gates()],
            rates: Default::default(),
            bytes: Meter::default(),
        })
    }

    /// Cancel-safe: the thread stops.
    pub(super) async fn digest(
        self: &Arc<Self>,
        reader: Arc<LogReader>,
        question: Question,
        urgency: Urgency,
    ) -> Result<Digest, ScrubError> {
        let table = self.key_table(&reader);
        self.digest_with(reader, question, table, urgency).await
    }

    pub(super) fn key_table(&self, reader: &LogReader) -> KeyTable {
        let memory = usize::try_from(self.node.settings().log_cleaner_dedupe_buffer_size).unwrap_or(0);
        KeyTable::new(reader, memory / KEY_DIGESTS_MAX / KEY_BYTES, rand::random())
    }

    /// See [`LogReader::digest_with`]. Cancel-safe.
    pub(super) async fn digest_with(
        self: &Arc<Self>,
        reader: Arc<LogReader>,
        question: Question,
        table: KeyTable,
        urgency: Urgency,
    ) -> Result<Digest, ScrubError> {
        let _inside = self.gates[urgency as usize][usize::from(question.method != Method::Batches)].acquire().await;
        self.run(urgency, move |pace| reader.digest_with(&question, table, pace)).await
    }

    /// Runs `read` on a separate thread. Its `Pace` callback returns false once the caller is dropped.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        urgency: Urgency,
        read: impl FnOnce(&mut Pace<'_>) -> Result<T, ScrubError> + Send + 'static,
    ) -> Result<T, ScrubError> {
        let (this, wanted) = (Arc::clone(self), CancelOnDrop(Arc::new(true.into())));
        let (is_wanted, urgency) = (Arc::clone(&wanted.0), if env::has_one_thread() { Urgency::Now } else { urgency });
        let work = move || {
            let mut unpaid = 0;
            let outcome = read(&mut |bytes| {
                unpaid += bytes;
                if unpaid >= STEP_BYTES {
                    this.pay(std::mem::take(&mut unpaid), urgency, &is_wanted);
                }
                is_wanted.load(Ordering::Relaxed)
            });
            this.pay(unpaid, urgency, &is_wanted);
            outcome
        };
        env::in_background("log-scrubber", work).await.unwrap_or(Err(ScrubError::Stopped))
    }

    fn pay(&self, bytes: usize, urgency: Urgency, is_wanted: &AtomicBool) {
        self.bytes.add(bytes as u64);
        let bytes_per_second = match urgency {
            Urgency::Scheduled => self.node.settings().log_scrub_max_bytes_per_second,
            Urgency::Check => self.node.settings().log_repair_max_bytes_per_second,
            Urgency::Now => return,
        };
        let clock = &self.node.clock;
        let until = self.rates[urgency as usize].pay(bytes, bytes_per_second, clock.monotonic());
        while let Some(rest) = until.checked_sub(clock.monotonic()).filter(|_| is_wanted.load(Ordering::Relaxed)) {
            std::thread::sleep(rest.min(POLL_INTERVAL));
        }
    }
}
