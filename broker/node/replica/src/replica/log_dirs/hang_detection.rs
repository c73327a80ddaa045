//! Detects hung log dirs. A log dir hangs if one of these operations blocks without an error: a write, or a sync or
//! seek that an acknowledgement waits for.
//!
//! A hung log dir is not offline. Its replicas leave the ISR wherever other replicas remain (`placement`), it takes no
//! new partitions, and metadata changes do not wait for it (`catching_up`). All this ends when the disk responds again.
//!
//! Until then:
//!
//! * Producers wait if the hanging log dir has a partition's last in-sync replica. Other log dirs keep working. But a
//!   connection with a blocked write gets no further responses, so that producer's requests for other partitions on
//!   this broker also wait until they time out.
//! * New partitions go to another log dir, or wait. A replica whose creation is blocked stays offline until the disk
//!   responds, and so does a later replica with the same name.
//! * When the broker applies a metadata change, it waits up to two seconds for a new or existing partition whose disk
//!   is blocked. Once the log dir counts as hanging, it does not wait. A loss of leadership always takes effect
//!   immediately.
//! * Compaction skips the hanging log dir. One more cleaner thread runs meanwhile, because the others may be blocked
//!   there.
//! * Reads that take more than a second fail with `KAFKA_STORAGE_ERROR`. After such a failure, all reads that need the
//!   disk fail at once, until a blocked read ends.
//! * Moves between log dirs may stop on the whole broker. A new move to the hanging log dir fails with
//!   `KAFKA_STORAGE_ERROR`. So does DescribeProducers for a partition whose write is blocked.
//!
//! Other blocked reads are not detected. Two limits also apply before a log dir counts as hanging. At most 32 threads
//! read from one log dir, and a read fails if it waits 30 seconds for a thread. DescribeLogDirs waits two seconds for
//! the size of a disk, and then reports it as unknown (-1).
//!
//! A blocked read can still delay other log dirs in two cases. If the leader's read for a follower blocks, that
//! fetcher's other partitions wait until the log dir counts as hanging, which needs a blocked write. And on a network
//! volume, sending a response or closing a file can block a thread that serves connections.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::sleep;

use crate::env::Threads;
use crate::readers::{Readers, Unresponsive};
use crate::replica::Replicas;

/// Maximum time between two checks of the log dirs, and the minimum number of checks before a log dir counts as hung.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECKS_MIN: u32 = 4;
/// Threads that may write to one log dir on behalf of tasks. The runtime has 512 for all purposes.
const WRITERS_MAX: usize = 32;
/// Threads that may work through whole logs of one log dir.
const SCANNERS_MAX: usize = 16;
/// Maximum partition responses of each [`ApplyKind`] that all fetchers apply to one log dir concurrently. The limits
/// leave threads for producers.
const APPLY_TASKS_MAX: usize = 12;
/// How long a read of a hanging log dir may take. Some volumes block only writes.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What a partition response does to a follower's log. Each kind has its own queue, so that no append waits behind
/// syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyKind {
    Append,
    /// The response also causes a sync, a truncation or a move of the log start.
    Sync,
}

/// The work that one log dir has to do, and whether it hangs.
#[derive(Debug)]
pub struct Progress {
    /// The number of running writes, in two groups. New writes join the open group. The other group is opened when it
    /// is empty.
    writes: [AtomicU32; 2],
    open_group: AtomicUsize,
    pub(in crate::replica) writers: Threads,
    /// For work that may read or delete a whole log. Its holder may wait for an append lock.
    pub scanners: Threads,
    /// Separate from `writers`, so that a write never waits for cold reads.
    pub(crate) readers: Arc<Readers>,
    /// By [`ApplyKind`].
    apply_permits: [Semaphore; 2],
    hangs: AtomicBool,
    has_begun_to_hang: Notify,
}

/// A write counts as running until this is dropped.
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
            writers: Threads::new(WRITERS_MAX),
            scanners: Threads::new(SCANNERS_MAX),
            readers: Arc::default(),
            apply_permits: [APPLY_TASKS_MAX; 2].map(Semaphore::new),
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

    /// Waits until one more task may apply a partition response of this kind. Cancel-safe.
    pub(crate) async fn apply_permit(&self, kind: ApplyKind) -> SemaphorePermit<'_> {
        self.apply_permits[kind as usize].acquire().await.expect("the semaphore is never closed")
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

    /// Whether the oldest writes have ended. After it has returned true twice, all writes that began before the first
    /// time have ended.
    fn has_progressed(&self) -> bool {
        let closed = 1 - self.open_group.load(Ordering::Relaxed);
        let is_empty = self.writes[closed].load(Ordering::Relaxed) == 0;
        if is_empty {
            self.open_group.store(closed, Ordering::Relaxed);
        }
        is_empty
    }
}

/// Decides whether one log dir hangs. It counts checks and not time, so a paused process does not blame its disk. Pure.
#[derive(Debug, Clone, Default)]
struct HangDetector {
    stalled_checks: u32,
    /// How many more checks must find progress before the log dir no longer counts as hung.
    checks_until_recovered: u32,
}

impl HangDetector {
    /// Records one check, and returns whether the log dir hangs.
    fn check(&mut self, has_progressed: bool, checks_max: u32) -> bool {
        if has_progressed {
            (self.stalled_checks, self.checks_until_recovered) = (0, self.checks_until_recovered.saturating_sub(1));
        } else if self.stalled_checks + 1 >= checks_max {
            self.checks_until_recovered = 2;
        } else {
            self.stalled_checks += 1;
        }
        self.checks_until_recovered > 0
    }
}

/// Watches the log dirs until `stop` turns true. A log dir counts as hung after `timeout` without progress. Owned by
/// `Broker`.
pub async fn watch(replicas: Arc<Replicas>, timeout: Duration, mut stop: watch::Receiver<bool>) {
    let (host, interval) = (replicas.host(), CHECK_INTERVAL.min(timeout / CHECKS_MIN));
    let checks_max = timeout.div_duration_f32(interval) as u32;
    let mut detectors = vec![HangDetector::default(); host.directories.len()];
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = sleep(interval) => {}
        }

        for (directory, detector) in host.directories.iter().zip(&mut detectors) {
            let (progress, path) = (&directory.health.progress, directory.path.display());
            let (has_written, has_synced) = (progress.has_progressed(), directory.committer.has_progressed());
            let is_offline = directory.health.is_offline();
            let hangs = detector.check(has_written && has_synced, checks_max) && !is_offline;
            if progress.hangs.swap(hangs, Ordering::SeqCst) == hangs {
                continue;
            }

            if hangs {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "Log dir {path} is not responding: a disk operation has been blocked for {} ms. Other in-sync \
                     replicas take over its partitions until the operation completes. Check the disk",
                    timeout.as_millis()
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
        let (progress, mut detector) = (Progress::default(), HangDetector::default());
        let mut writes = std::collections::VecDeque::new();
        for _ in 0..100 {
            writes.push_back(progress.begin_write());
            assert!(!detector.check(progress.has_progressed(), LOOKS));
            if writes.len() == LOOKS as usize {
                writes.pop_front();
            }
        }
    }

    #[test]
    fn a_log_dir_hangs_until_all_old_writes_have_ended() {
        let (progress, mut detector) = (Progress::default(), HangDetector::default());
        let mut check = || {
            drop(progress.begin_write());
            detector.check(progress.has_progressed(), LOOKS)
        };
        let first = progress.begin_write();
        assert_eq!([check(), check(), check(), check(), check()], [false, false, false, false, true]);

        let second = progress.begin_write();
        drop(first);
        assert_eq!([check(), check(), check()], [true; 3]);
        drop(second);
        assert!(!check());
    }
}
