//! Applies partition responses in separate tasks, so that a fetcher does not wait for one partition while others have
//! records.
//!
//! The first slow write cannot be foreseen, but after one the whole log dir counts as slow for a while. With one log
//! dir, the fetcher itself applies the responses that it expects to be quick. With several, tasks apply those too, and
//! the fetcher waits only while they make progress. A partition is not fetched while a task has its response.
//!
//! A partition is slow if its append lock is busy, if it must sync or truncate, or if its log dir is slow. With one log
//! dir, the first slow write blocks the fetcher, at most until the log dir counts as hanging. A fetcher's tasks hold at
//! most twice `replica.fetch.response.max.bytes` of records, plus one response. Beyond that, the fetcher waits for
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::TopicIdPartition;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::applying::{AppliedResponse, ResponseToApply};
use crate::replica::log_dirs::hang_detection::ApplyKind;

/// An append is slow if it takes longer than this.
pub(super) const SLOW: Duration = Duration::from_millis(20);
/// How long a log dir counts as slow after a slow append.
const SLOW_FOR: Duration = Duration::from_secs(10);

/// The tasks of one connection. Dropping this cancels those that still wait.
#[derive(Default)]
pub(super) struct BackgroundAppends {
    /// Not started yet, so that the truncations of one response can share a checkpoint.
    queued: Vec<(ResponseToApply, ApplyKind)>,
    /// Each task also returns whether it was a slow append.
    tasks: JoinSet<(AppliedResponse, bool)>,
    partitions: BTreeSet<TopicIdPartition>,
    /// The partitions whose response is expected to be quick, with their log dirs.
    quick: BTreeMap<TopicIdPartition, usize>,
    bytes: usize,
    /// For each log dir, the time until which it counts as slow.
    slow_until: BTreeMap<usize, Instant>,
    has_several_log_dirs: bool,
}

impl BackgroundAppends {
    pub(super) fn new(log_dirs: usize) -> Self {
        Self { has_several_log_dirs: log_dirs > 1, ..Self::default() }
    }

    /// Whether this partition has a response that is not applied yet.
    pub(super) fn has(&self, key: &TopicIdPartition) -> bool {
        self.partitions.contains(key)
    }

    /// The size of the records that are not applied yet.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies a response now, or queues it for [`BackgroundAppends::start`] and returns `None`.
    pub(super) async fn apply_or_queue(&mut self, mut response: ResponseToApply) -> Option<AppliedResponse> {
        let log_dir = response.partition.log_dir();
        let now = Instant::now();
        let is_disk_slow = response.bytes > 0 && self.slow_until.get(&log_dir).is_some_and(|until| now < *until);
        let wait = response.kind_of_wait();

        if is_disk_slow || wait.is_some() {
            response.prepare_to_wait();
        } else if self.has_several_log_dirs && response.bytes > 0 {
            self.quick.insert(response.key, log_dir);
        } else {
            let applied = response.apply().await;
            if now.elapsed() > SLOW {
                self.note_slow(log_dir);
            }
            return Some(applied);
        }

        self.partitions.insert(response.key);
        self.bytes += response.bytes;
        self.queued.push((response, wait.unwrap_or(ApplyKind::Append)));
        None
    }

    /// Starts a task for each queued response.
    pub(super) fn start(&mut self) {
        for (response, kind) in self.queued.drain(..) {
            self.tasks.spawn(async move {
                let partition = Arc::clone(&response.partition);
                let _turn = partition.progress().apply_permit(kind).await;
                let started = Instant::now();
                let applied = response.apply().await;
                (applied, kind == ApplyKind::Append && started.elapsed() > SLOW)
            });
        }
    }

    /// Waits until a task has applied its response. Cancel-safe.
    pub(super) async fn next(&mut self) -> AppliedResponse {
        let Some(joined) = self.tasks.join_next().await else { return std::future::pending().await };
        let (applied, was_slow) = match joined {
            Ok(result) => result,
            // The runtime shuts down.
            Err(error) if error.is_cancelled() => return std::future::pending().await,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        };

        self.partitions.remove(&applied.key);
        self.quick.remove(&applied.key);
        self.bytes -= applied.bytes;
        if was_slow {
            self.note_slow(applied.partition.log_dir());
        }
        applied
    }

    /// As [`BackgroundAppends::next`], while a response that is expected to be quick is left. Returns `None` once all
    /// of these are applied, or turn out to be slow.
    pub(super) async fn next_if_quick(&mut self) -> Option<AppliedResponse> {
        if self.quick.is_empty() {
            return None;
        }
        let applied = timeout(SLOW, self.next()).await.ok();
        if applied.is_none() {
            for log_dir in std::mem::take(&mut self.quick).into_values() {
                self.note_slow(log_dir);
            }
        }
        applied
    }

    fn note_slow(&mut self, log_dir: usize) {
        self.slow_until.insert(log_dir, Instant::now() + SLOW_FOR);
    }
}
