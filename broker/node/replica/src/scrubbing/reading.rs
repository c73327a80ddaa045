//! Runs the reads of scrubs on threads of low priority, and limits their number and their rate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_metrics::Meter;
use milena_storage::LogReader;
use milena_storage::compaction::Pace;
use milena_storage::scrub::{Digest, Method, Question, ScrubError};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::api::Urgency;
use crate::env;
use crate::node::ReplicaNode;

/// How many digests of batches may run at once, for each urgency.
const BATCH_DIGESTS_MAX: usize = 8;
/// How many digests of live keys may run at once, for each urgency. They share `log.cleaner.dedupe.buffer.size`.
const KEY_DIGESTS_MAX: usize = 2;
/// The bytes that one key takes in a hash table that has just doubled.
const KEY_BYTES: usize = 64;
/// The rate is looked at after this many bytes.
const STEP_BYTES: usize = 64 << 10;
/// How often a thread that waits for the rate looks whether it is still wanted.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

pub(super) struct Reading {
    node: Arc<ReplicaNode>,
    /// By urgency, then by method.
    gates: [[Semaphore; 2]; 2],
    /// The time until which the rate limit holds scheduled scrubs back, by the steady clock.
    paid_at: Mutex<Duration>,
    pub(super) bytes: Meter,
}

/// Tells a thread that its caller has gone.
struct Wanted(Arc<AtomicBool>);

impl Drop for Wanted {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Reading {
    pub(super) fn new(node: &Arc<ReplicaNode>) -> Arc<Self> {
        let gates = || [BATCH_DIGESTS_MAX, KEY_DIGESTS_MAX].map(Semaphore::new);
        Arc::new(Self {
            node: Arc::clone(node),
            gates: [gates(), gates()],
            paid_at: Mutex::default(),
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
        self.digest_without(reader, question, BTreeSet::new(), urgency).await
    }

    /// See [`LogReader::digest_without`]. Cancel-safe.
    pub(super) async fn digest_without(
        self: &Arc<Self>,
        reader: Arc<LogReader>,
        question: Question,
        replaced: BTreeSet<u64>,
        urgency: Urgency,
    ) -> Result<Digest, ScrubError> {
        let gate = &self.gates[usize::from(urgency == Urgency::Now)][usize::from(question.method != Method::Batches)];
        let _inside = gate.acquire().await;
        let memory = usize::try_from(self.node.settings().log_cleaner_dedupe_buffer_size).unwrap_or(0);
        let keys_max = memory / KEY_DIGESTS_MAX / KEY_BYTES;
        self.run(urgency, move |pace| reader.digest_without(&question, &replaced, keys_max, pace)).await
    }

    /// Runs `read` on a separate thread. Its `Pace` callback returns false once the caller is dropped.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        urgency: Urgency,
        read: impl FnOnce(&mut Pace<'_>) -> Result<T, ScrubError> + Send + 'static,
    ) -> Result<T, ScrubError> {
        let (this, wanted) = (Arc::clone(self), Wanted(Arc::new(true.into())));
        let (is_wanted, may_sleep) = (Arc::clone(&wanted.0), urgency == Urgency::Scheduled && !env::has_one_thread());
        let work = move || {
            let mut unpaid = 0;
            let outcome = read(&mut |bytes| {
                unpaid += bytes;
                if unpaid >= STEP_BYTES {
                    this.pay(std::mem::take(&mut unpaid), may_sleep, &is_wanted);
                }
                is_wanted.load(Ordering::Relaxed)
            });
            this.pay(unpaid, may_sleep, &is_wanted);
            outcome
        };
        env::in_background("log-scrubber", work).await.unwrap_or(Err(ScrubError::Stopped))
    }

    fn pay(&self, bytes: usize, may_sleep: bool, is_wanted: &AtomicBool) {
        self.bytes.add(bytes as u64);
        if !may_sleep {
            return;
        }
        let (clock, rate) = (&self.node.clock, self.node.settings().log_scrub_max_bytes_per_second.max(1));
        let until = {
            let mut paid_at = self.paid_at.lock();
            // The time of the reads since the last step counts, too.
            *paid_at = clock.monotonic().saturating_sub(LOOK_AGAIN).max(*paid_at)
                + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *paid_at
        };
        while let Some(rest) = until.checked_sub(clock.monotonic()).filter(|_| is_wanted.load(Ordering::Relaxed)) {
            std::thread::sleep(rest.min(LOOK_AGAIN));
        }
    }
}
