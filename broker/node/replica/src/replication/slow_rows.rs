//! Applies rows in tasks of their own, so that a fetcher does not wait for one partition while others have records.
//!
//! The fetcher applies a row itself if that looks quick. It cannot foresee the first slow write, but after one it treats the whole
//! log dir as slow for a while. A partition is not fetched while its row is in a task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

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
    bytes: usize,
    log_dirs: BTreeMap<usize, LogDir>,
}

impl SlowRows {
    /// Whether this partition has a row that is not applied yet.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.partitions.contains(key)
    }

    /// The size of the records that are not applied yet.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies a row if that looks quick. Otherwise it queues the row for [`SlowRows::start`], and returns `None`.
    pub(super) async fn apply_or_queue(&mut self, mut row: Applying) -> Option<Applied> {
        let slow_until = self.log_dirs.get(&row.partition.log_dir()).and_then(|log_dir| log_dir.slow_until);
        let is_disk_slow = row.bytes > 0 && slow_until.is_some_and(|until| Instant::now() < until);
        if !is_disk_slow && !row.must_wait() {
            let applied = row.apply().await;
            self.note_duration(&applied);
            return Some(applied);
        }

        row.prepare_to_wait();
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
        self.bytes -= applied.bytes;
        self.note_duration(&applied);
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
            self.log_dirs.entry(applied.partition.log_dir()).or_default().slow_until = Some(Instant::now() + SLOW_FOR);
        }
    }
}
