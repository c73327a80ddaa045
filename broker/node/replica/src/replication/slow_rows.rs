//! Applies rows in tasks of their own, so that a fetcher does not wait for one partition while others have records.
//!
//! The first slow write cannot be foreseen, but after one the whole log dir counts as slow for a while. With one log dir, the fetcher
//! applies the rows that look quick itself. With several, tasks write those too, and the fetcher waits only while they make progress.
//! A partition is not fetched while its row is in a task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::applying::{Applied, Applying};
use crate::replica::followed::Key;

/// A write is slow if it takes longer than this.
pub(super) const SLOW: Duration = Duration::from_millis(20);
/// How long a log dir counts as slow after a slow write.
const SLOW_FOR: Duration = Duration::from_secs(10);
/// Maximum rows that the tasks of one fetcher apply to one log dir at once. Each may block a thread.
const CONCURRENT_MAX: usize = 16;

struct LogDir {
    slow_until: Option<Instant>,
    turns: Arc<Semaphore>,
}

impl Default for LogDir {
    fn default() -> Self {
        Self { slow_until: None, turns: Arc::new(Semaphore::new(CONCURRENT_MAX)) }
    }
}

/// The slow rows of one connection. Dropping this cancels those that still wait.
#[derive(Default)]
pub(super) struct SlowRows {
    /// Not started yet, so that the truncations of one response can share a checkpoint.
    queued: Vec<Applying>,
    tasks: JoinSet<Applied>,
    partitions: BTreeSet<Key>,
    /// Those of them whose row looks quick, with their log dirs.
    quick: BTreeMap<Key, usize>,
    bytes: usize,
    log_dirs: BTreeMap<usize, LogDir>,
    has_several_log_dirs: bool,
}

impl SlowRows {
    pub(super) fn new(log_dirs: usize) -> Self {
        Self { has_several_log_dirs: log_dirs > 1, ..Self::default() }
    }

    /// Whether this partition has a row that is not applied yet.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.partitions.contains(key)
    }

    /// The size of the records that are not applied yet.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies a row now, or queues it for [`SlowRows::start`] and returns `None`.
    pub(super) async fn apply_or_queue(&mut self, mut row: Applying) -> Option<Applied> {
        let log_dir = row.partition.log_dir();
        let slow_until = self.log_dirs.get(&log_dir).and_then(|log_dir| log_dir.slow_until);
        let is_disk_slow = row.bytes > 0 && slow_until.is_some_and(|until| Instant::now() < until);
        if is_disk_slow || row.must_wait() {
            row.prepare_to_wait();
        } else if self.has_several_log_dirs && row.bytes > 0 {
            self.quick.insert(row.key, log_dir);
        } else {
            let applied = row.apply().await;
            self.note_duration(&applied);
            return Some(applied);
        }

        self.partitions.insert(row.key);
        self.bytes += row.bytes;
        self.queued.push(row);
        None
    }

    /// Starts a task for each queued row.
    pub(super) fn start(&mut self) {
        for row in self.queued.drain(..) {
            let turns = Arc::clone(&self.log_dirs.entry(row.partition.log_dir()).or_default().turns);
            self.tasks.spawn(async move {
                let _turn = turns.acquire().await;
                row.apply().await
            });
        }
    }

    /// Waits until a task has applied its row. Cancel-safe.
    pub(super) async fn next(&mut self) -> Applied {
        let Some(joined) = self.tasks.join_next().await else { return std::future::pending().await };
        let applied = match joined {
            Ok(applied) => applied,
            // The runtime shuts down.
            Err(error) if error.is_cancelled() => return std::future::pending().await,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        };
        self.partitions.remove(&applied.key);
        self.quick.remove(&applied.key);
        self.bytes -= applied.bytes;
        self.note_duration(&applied);
        applied
    }

    /// As [`SlowRows::next`], while a row that looks quick is left. Returns `None` once they are all applied, or turn out to be slow.
    pub(super) async fn next_if_quick(&mut self) -> Option<Applied> {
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

    /// Waits until all rows are applied.
    pub(super) async fn finish(mut self) {
        while !self.tasks.is_empty() {
            self.next().await;
        }
    }

    fn note_duration(&mut self, applied: &Applied) {
        if applied.duration > SLOW {
            self.note_slow(applied.partition.log_dir());
        }
    }

    fn note_slow(&mut self, log_dir: usize) {
        self.log_dirs.entry(log_dir).or_default().slow_until = Some(Instant::now() + SLOW_FOR);
    }
}
