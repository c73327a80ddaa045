//! Log dirs that hang: a write, or a sync or seek that an acknowledgement waits for, blocks without an error.
//!
//! Such a log dir is not offline. Its replicas leave the in-sync replicas wherever others remain (`placement`), it takes no new
//! partitions, and changes of the metadata do not wait for it (`catching_up`). All that ends when the disk answers again.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::sleep;

use crate::readers::{Readers, Unresponsive};
use crate::replica::Replicas;

/// Maximum time between two looks at the log dirs, and the minimum number of looks until one hangs.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOKS_MIN: u32 = 4;
/// Threads that may write to one log dir on behalf of tasks. The runtime has 512 for all purposes.
const THREADS_MAX: usize = 32;
/// Rows of each [`RowKind`] that the tasks of all fetchers apply to one log dir at once. Together they leave threads for producers.
const ROWS_MAX: usize = 12;
/// How long a read of a hanging log dir may take. Some volumes block only writes.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What a row of a Fetch response does to a follower's log. Each kind has its own queue, so that no append waits behind syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowKind {
    Append,
    /// It also syncs, truncates or moves the log start.
    Sync,
}

/// The work that one log dir has to do, and whether it hangs.
#[derive(Debug)]
pub struct Progress {
    /// Writes under way, in two groups. New ones join the open group; the other one is opened when it is empty.
    writes: [AtomicU32; 2],
    open_group: AtomicUsize,
    threads: Semaphore,
    /// Apart from `threads`, so that a write never waits for cold reads.
    pub(crate) readers: Arc<Readers>,
    /// By [`RowKind`].
    rows: [Semaphore; 2],
    hangs: AtomicBool,
    has_begun_to_hang: Notify,
}

/// A write that is under way until this is dropped.
#[derive(Debug)]
pub(in crate::replica) struct Write<'a>(&'a AtomicU32);

impl Drop for Write<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            writes: Default::default(),
            open_group: AtomicUsize::new(0),
            threads: Semaphore::new(THREADS_MAX),
            readers: Arc::default(),
            rows: [ROWS_MAX; 2].map(Semaphore::new),
            hangs: AtomicBool::new(false),
            has_begun_to_hang: Notify::new(),
        }
    }
}

impl Progress {
    /// Whether the log dir hangs.
    pub fn hangs(&self) -> bool {
        self.hangs.load(Ordering::SeqCst)
    }

    /// Waits until the log dir hangs. Cancel-safe.
    pub async fn hanging(&self) {
        let mut begun = pin!(self.has_begun_to_hang.notified());
        begun.as_mut().enable();
        if !self.hangs() {
            begun.await;
        }
    }

    pub(in crate::replica) fn begin_write(&self) -> Write<'_> {
        let group = &self.writes[self.open_group.load(Ordering::Relaxed)];
        group.fetch_add(1, Ordering::Relaxed);
        Write(group)
    }

    /// Waits until one more thread may block on this log dir. Cancel-safe.
    pub(in crate::replica) async fn thread(&self) -> SemaphorePermit<'_> {
        // `acquire` may yield although there is a permit. A simulated node must not yield under the append lock.
        match self.threads.try_acquire() {
            Ok(permit) => permit,
            Err(_) => self.threads.acquire().await.expect("the semaphore is never closed"),
        }
    }

    /// Waits until one more task may apply such a row. Cancel-safe.
    pub(crate) async fn turn_of(&self, kind: RowKind) -> SemaphorePermit<'_> {
        self.rows[kind as usize].acquire().await.expect("the semaphore is never closed")
    }

    /// Runs `read` on another thread. The wait for it ends when the log dir hangs. Cancel-safe.
    ///
    /// # Errors
    /// The log dir does not respond.
    pub async fn read<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Unresponsive> {
        let gives_up = async {
            self.hanging().await;
            sleep(READ_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            result = self.readers.run(read) => result,
            () = gives_up => Err(self.readers.give_up()),
        }
    }

    /// Whether the oldest writes have ended. After two such answers, all have ended that began before the first.
    fn has_moved_on(&self) -> bool {
        let closed = 1 - self.open_group.load(Ordering::Relaxed);
        let is_empty = self.writes[closed].load(Ordering::Relaxed) == 0;
        if is_empty {
            self.open_group.store(closed, Ordering::Relaxed);
        }
        is_empty
    }
}

/// Judges one log dir. It counts looks and not time, so a process that stood still does not blame its disk. Pure.
#[derive(Debug, Clone, Default)]
struct Verdict {
    stuck_looks: u32,
    /// How often the log dir must still move on until it no longer hangs.
    moves_owed: u32,
}

impl Verdict {
    /// Whether the log dir hangs after this look.
    fn look(&mut self, has_moved_on: bool, looks_max: u32) -> bool {
        if has_moved_on {
            (self.stuck_looks, self.moves_owed) = (0, self.moves_owed.saturating_sub(1));
        } else if self.stuck_looks + 1 >= looks_max {
            self.moves_owed = 2;
        } else {
            self.stuck_looks += 1;
        }
        self.moves_owed > 0
    }
}

/// Watches the log dirs until `stop` turns true. One hangs after `patience` without progress. Owned by `Broker`.
pub async fn watch(replicas: Arc<Replicas>, patience: Duration, mut stop: watch::Receiver<bool>) {
    let (host, step) = (replicas.host(), LOOK_EVERY.min(patience / LOOKS_MIN));
    let looks_max = patience.div_duration_f32(step) as u32;
    let mut verdicts = vec![Verdict::default(); host.directories.len()];
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = sleep(step) => {}
        }

        for (directory, verdict) in host.directories.iter().zip(&mut verdicts) {
            let (progress, path) = (&directory.health.progress, directory.path.display());
            let (has_written, has_synced) = (progress.has_moved_on(), directory.committer.has_moved_on());
            let is_offline = directory.health.is_offline();
            let hangs = verdict.look(has_written && has_synced, looks_max) && !is_offline;
            if progress.hangs.swap(hangs, Ordering::SeqCst) == hangs {
                continue;
            }

            if hangs {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "Log dir {path} is not responding: a disk operation has been blocked for {} ms. Other in-sync \
                     replicas take over its partitions until the operation completes. Check the disk",
                    patience.as_millis()
                );
                progress.has_begun_to_hang.notify_waiters();
            } else if !is_offline {
                tracing::info!(target: "kafka.log.LogManager", "Log dir {path} is responding again");
            }
            host.hanging_changed.notify_one();
            host.unreported.add_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOKS: u32 = 4;

    #[test]
    fn a_log_dir_that_is_always_busy_does_not_hang() {
        let (progress, mut verdict) = (Progress::default(), Verdict::default());
        let mut writes = std::collections::VecDeque::new();
        for _ in 0..100 {
            writes.push_back(progress.begin_write());
            assert!(!verdict.look(progress.has_moved_on(), LOOKS));
            if writes.len() == LOOKS as usize {
                writes.pop_front();
            }
        }
    }

    #[test]
    fn a_log_dir_hangs_until_all_old_writes_have_ended() {
        let (progress, mut verdict) = (Progress::default(), Verdict::default());
        let mut look = || {
            drop(progress.begin_write());
            verdict.look(progress.has_moved_on(), LOOKS)
        };
        let first = progress.begin_write();
        assert_eq!([look(), look(), look(), look(), look()], [false, false, false, false, true]);

        let second = progress.begin_write();
        drop(first);
        assert_eq!([look(), look(), look()], [true; 3]);
        drop(second);
        assert!(!look());
    }
}
