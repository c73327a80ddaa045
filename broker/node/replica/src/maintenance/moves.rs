//! Moves partitions to other log dirs while they serve clients (KIP-113). `num.replica.alter.log.dirs.threads` limits
//! the concurrent moves.
//!
//! A thread of low priority copies the log at `replica.alter.log.dirs.io.max.bytes.per.second`, and never holds the
//! append lock. Producers wait only while the last piece is copied and the directories are renamed. A write error ends
//! the move; after a shutdown, the next startup continues it. `replica::log_dirs::moves` tracks the requested moves.
//! Source: `ReplicaAlterLogDirsThread`.

use std::sync::Arc;
use std::time::Duration;

use milena_storage::{FutureLog, MoveError, ReadError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;
use crate::replica::log_dirs::moves::Move;

const TARGET: &str = "kafka.server.ReplicaAlterLogDirsManager";
/// The dynamic broker config that limits all moves together; no limit if it is not set.
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// Initial limit of the last piece, for which producers wait. It doubles with each attempt, so that a move ends under
/// any load.
const LAST_PIECE_BYTES: u64 = 1 << 20;
const LAST_PIECE_BYTES_MAX: u64 = 64 << 20;
/// How often a throttled copier checks whether its move was cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until `stop` turns true. Owned by maintenance.
pub(super) async fn run(node: Arc<ReplicaNode>, mut stop: watch::Receiver<bool>) {
    let log_dirs = node.replicas.directories().len();
    let threads =
        node.settings().num_replica_alter_log_dirs_threads.map_or(log_dirs, |threads| threads.max(1) as usize);
    let copiers = Arc::new(Copiers { limit: Mutex::default(), stop: stop.clone(), node });
    let moves = copiers.node.replicas.moves();
    let mut running = JoinSet::new();
    loop {
        while running.len() < threads
            && let Some((wanted, future)) = moves.take()
        {
            running.spawn(Arc::clone(&copiers).finish(wanted, *future));
        }
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            () = moves.begun() => {}
            Some(_) = running.join_next() => {}
        }
    }
    while running.join_next().await.is_some() {}
}

/// What all copiers share.
struct Copiers {
    node: Arc<ReplicaNode>,
    stop: watch::Receiver<bool>,
    limit: Mutex<Limit>,
}

impl Copiers {
    /// Copies a log until the copy has replaced it, or the move is given up.
    async fn finish(self: Arc<Self>, wanted: Arc<Move>, future: FutureLog) {
        let replicas = &self.node.replicas;
        let name = &wanted.partition.topic_partition;
        let to = replicas.directories().path(wanted.target).display();
        match self.copy(&wanted, future).await {
            Ok(()) => tracing::info!(target: TARGET, "{name} has moved to {to}"),
            // The next startup continues the move.
            Err(_) if *self.stop.borrow() || (wanted.partition.is_offline() && !wanted.partition.is_retired()) => {}
            Err(error) => {
                if !matches!(error, MoveError::Stopped | MoveError::Offline) {
                    tracing::error!(
                        target: TARGET,
                        "Failed to move {name} to {to}, so it stays in its current log dir: {error}. Fix the cause, \
                         and repeat the move"
                    );
                }
                self.report_error(&wanted, error);
                env::blocking(FewTasks::OfNode, || replicas.give_up(&wanted));
            }
        }
        // Another thread may hold the move's lock while it waits for the disk.
        env::blocking(FewTasks::OfNode, || replicas.copier_ended(&wanted));
    }

    async fn copy(self: &Arc<Self>, wanted: &Arc<Move>, mut future: FutureLog) -> Result<(), MoveError> {
        let partition = &wanted.partition;
        let mut last_piece_bytes = LAST_PIECE_BYTES;
        loop {
            let log = partition.with_log(|log| log.movable()).await;
            let copied = {
                let (log, now, mut pace) = (log.clone(), self.node.now(), self.pace(wanted));
                let copy = move || {
                    let copied = future.catch_up(&log, now, &mut pace);
                    (future, copied)
                };
                env::in_background("move-replica", copy).await
            };
            let Some((returned, copied)) = copied else { return Err(MoveError::Stopped) };
            future = returned;
            match copied {
                // The log's files were removed during the read.
                Err(MoveError::Source(error))
                    if !is_device_failure(&error) && partition.with_log(|now| now.has_changed_since(&log)).await =>
                {
                    continue;
                }
                copied => copied?,
            }
            if self.node.replicas.host().integrity.of(wanted.partition.id(), |it| !it.corrupt.is_empty()) {
                return Err(MoveError::Corrupt);
            }
            if self.node.replicas.finish_move(wanted, &mut future, last_piece_bytes, self.node.now()).await? {
                return Ok(());
            }
            last_piece_bytes = (last_piece_bytes * 2).min(LAST_PIECE_BYTES_MAX);
        }
    }

    /// Returns a callback that throttles a copier. The callback returns false when the copier must stop.
    fn pace(self: &Arc<Self>, wanted: &Arc<Move>) -> impl FnMut(usize) -> bool + Send + 'static {
        let (copiers, wanted) = (Arc::clone(self), Arc::clone(wanted));
        move |bytes| {
            let goes_on = || wanted.is_wanted() && !*copiers.stop.borrow();
            let rate = copiers.rate();
            let now = copiers.node.clock.monotonic();
            let mut wait = rate.map_or(Duration::ZERO, |rate| copiers.limit.lock().wait_after(bytes, rate, now));
            while !wait.is_zero() && goes_on() && copiers.rate() == rate {
                std::thread::sleep(wait.min(CANCEL_CHECK_INTERVAL));
                wait = wait.saturating_sub(CANCEL_CHECK_INTERVAL);
            }
            goes_on()
        }
    }

    fn rate(&self) -> Option<u64> {
        let image = self.node.image();
        let configs = [image.configs.broker(self.node.id), image.configs.default_broker()];
        configs.iter().find_map(|configs| configs.get(RATE))?.parse().ok()
    }

    /// Reports the error to the log dir that failed, or to the partition that is corrupt.
    fn report_error(&self, wanted: &Move, error: MoveError) {
        match error {
            MoveError::Target(error) if error.is_device_failure() => {
                self.node.replicas.directories().fail(wanted.target, &error);
            }
            MoveError::Source(ReadError::Disk(error)) => _ = wanted.partition.on_read_failure(error),
            MoveError::Source(ReadError::Corrupt(corruption)) => _ = wanted.partition.on_corruption(&corruption),
            MoveError::Source(ReadError::Undecodable(_) | ReadError::OffsetOutOfRange(_))
            | MoveError::Target(_)
            | MoveError::Corrupt
            | MoveError::Stopped
            | MoveError::Offline => {}
        }
    }
}

/// When the next piece may be copied. Pure.
#[derive(Debug, Default)]
struct Limit {
    rate: u64,
    next: Duration,
}

impl Limit {
    /// Counts copied bytes. Returns how long to wait at `rate` bytes per second.
    fn wait_after(&mut self, bytes: usize, rate: u64, now: Duration) -> Duration {
        if self.rate != rate {
            *self = Self { rate, next: now };
        }
        let needed = Duration::try_from_secs_f64(bytes as f64 / rate as f64).unwrap_or(Duration::MAX);
        self.next = self.next.max(now).saturating_add(needed);
        self.next.saturating_sub(now)
    }
}

fn is_device_failure(error: &ReadError) -> bool {
    matches!(error, ReadError::Disk(error) if error.is_device_failure())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copiers_share_the_rate() {
        let seconds = Duration::from_secs;
        let mut limit = Limit::default();
        assert_eq!(limit.wait_after(1000, 100, seconds(5)), seconds(10));
        assert_eq!(limit.wait_after(1000, 100, seconds(5)), seconds(20), "the second copier waits for the first");
        assert_eq!(limit.wait_after(1000, 100, seconds(60)), seconds(10), "nothing is saved up");
        assert_eq!(limit.wait_after(1000, 500, seconds(60)), seconds(2), "a new rate holds at once");
        assert_eq!(limit.wait_after(1, 0, seconds(60)), Duration::MAX.saturating_sub(seconds(60)));
    }
}
