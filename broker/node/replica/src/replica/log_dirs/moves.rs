//! Starts, cancels and finishes the moves of partitions between this broker's log dirs (KIP-113).
//!
//! A move creates a copy in the target log dir, which follows the log until it replaces the log. After a restart, the
//! copy's directory is the only record of the move. `maintenance::moves` does the copying. Source:
//! `ReplicaManager.alterReplicaLogDirs`, `LogManager.maybeUpdatePreferredLogDir`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::{Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::log_dir::PartitionDir;
use milena_storage::{FutureLog, FutureReplica, MoveError, Moved, Reason, ScheduledDeletion};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use uuid::Uuid;

use crate::env::{self, FewTasks};
use crate::replica::Replicas;
use crate::replica::partition::{AccessError, Partition};

/// Maximum length of a directory name.
const DIR_NAME_BYTES_MAX: usize = 255;
/// What `.<32 hex digits>-future` adds to a partition's name.
const FUTURE_SUFFIX_BYTES: usize = 40;
/// How long a request waits for earlier ones, whose disk may hang.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a partition does not move.
#[derive(Debug, thiserror::Error)]
pub enum AlterLogDirError {
    /// The target is not in `log.dirs`.
    #[error("the log dir is not in this broker's log.dirs")]
    LogDirNotFound,
    /// The name of the `-future` directory would be too long.
    #[error("the topic's name is too long for a move between log dirs")]
    NameTooLong,
    /// The target takes no new partitions (KIP-1066).
    #[error("the log dir is cordoned")]
    Cordoned,
    /// The target has failed or hangs, or the copy cannot be created there.
    #[error("the log dir is offline")]
    Offline,
    /// The partition is not available on this broker, or not yet.
    #[error(transparent)]
    Partition(#[from] AccessError),
}

/// Every move of this broker.
#[derive(Debug, Default)]
pub struct Moves {
    all: Mutex<BTreeMap<TopicIdPartition, Arc<Move>>>,
    /// Serializes the requests that start or cancel moves.
    altering: tokio::sync::Mutex<()>,
    begun: Notify,
}

/// The move of one partition.
#[derive(Debug)]
pub struct Move {
    pub partition: Arc<Partition>,
    /// The index of the target in `log.dirs`.
    pub target: usize,
    /// The copy.
    pub replica: Arc<FutureReplica>,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    /// No thread has started to copy yet.
    Waiting(Box<FutureLog>),
    Copying,
    /// Cancelled. The files are deleted when the copying thread has ended.
    GivenUp(Option<ScheduledDeletion>),
    /// The copy has replaced the log, or will at the next startup.
    Done,
}

impl Moves {
    /// Waits until a move begins. Cancel-safe.
    pub async fn begun(&self) {
        self.begun.notified().await;
    }

    pub fn all(&self) -> Vec<Arc<Move>> {
        self.all.lock().values().map(Arc::clone).collect()
    }

    /// Takes a waiting move and its copy. The caller must do the copying from now on.
    pub fn take(&self) -> Option<(Arc<Move>, Box<FutureLog>)> {
        self.all.lock().values().find_map(|found| {
            // If the lock is busy, another thread is working on the move or cancelling it.
            let mut state = found.state.try_lock()?;
            match std::mem::replace(&mut *state, State::Copying) {
                State::Waiting(future) => Some((Arc::clone(found), future)),
                other => {
                    *state = other;
                    None
                }
            }
        })
    }

    fn forget(&self, ended: &Arc<Move>) {
        let key = ended.partition.id();
        let mut all = self.all.lock();
        if all.get(&key).is_some_and(|known| Arc::ptr_eq(known, ended)) {
            all.remove(&key);
        }
    }
}

impl Move {
    /// Whether the copying should continue.
    pub fn is_wanted(&self) -> bool {
        matches!(*self.state.lock(), State::Copying) && !self.partition.is_retired() && !self.partition.is_offline()
    }
}

impl Replicas {
    /// The partitions that move.
    pub fn moves(&self) -> &Moves {
        &self.moves
    }

    /// Moves a partition to this log dir. Cancels a move of the partition to another log dir.
    ///
    /// # Errors
    /// [`AlterLogDirError`]. A partition that is not on this broker yet will be created in this log dir.
    pub async fn alter_log_dir(&self, name: &TopicPartition, log_dir: &str) -> Result<(), AlterLogDirError> {
        if name.to_string().len() + FUTURE_SUFFIX_BYTES > DIR_NAME_BYTES_MAX {
            return Err(AlterLogDirError::NameTooLong);
        }
        let directories = self.directories();
        let target = directories.iter().position(|directory| directory.path.as_os_str() == log_dir);
        let target = target.ok_or(AlterLogDirError::LogDirNotFound)?;
        if directories.get(target).health.is_offline() {
            return Err(AlterLogDirError::Offline);
        }
        if directories.get(target).is_cordoned() {
            return Err(AlterLogDirError::Cordoned);
        }

        let progress = &directories.get(target).health.progress;
        let one_at_a_time = tokio::select! {
            biased;
            () = progress.hanging() => return Err(AlterLogDirError::Offline),
            turn = timeout(LOCK_TIMEOUT, self.moves.altering.lock()) => turn.map_err(|_| AlterLogDirError::Offline)?,
        };
        env::blocking(one_at_a_time, || self.move_to(name, target))
    }

    /// Blocks on disk I/O.
    fn move_to(&self, name: &TopicPartition, target: usize) -> Result<(), AlterLogDirError> {
        let partition = match self.by_name(name) {
            Err(error @ (AccessError::NotLeader | AccessError::Deleted)) => {
                self.directories.set_preferred_log_dir(name, target);
                return Err(error.into());
            }
            partition => partition?,
        };
        let current_move = self.moves.all.lock().get(&partition.id()).cloned();
        if let Some(current_move) = current_move {
            if current_move.target == target {
                return Ok(());
            }
            self.give_up(&current_move);
        }
        // The partition's log dir is certain only after the other move has ended.
        if partition.log_dir() == target {
            return Ok(());
        }
        let _write = self.directories.get(target).health.progress.begin_write();
        self.begin_move(partition, target, Uuid::from_u128(rand::random())).ok_or(AlterLogDirError::Offline)
    }

    fn by_name(&self, name: &TopicPartition) -> Result<Arc<Partition>, AccessError> {
        let image = self.image();
        let topic = image.topics.by_name(&name.topic).ok_or(AccessError::Deleted)?;
        self.get(topic.id, name.partition)
    }

    fn begin_move(&self, partition: Arc<Partition>, target: usize, unique: Uuid) -> Option<()> {
        let future = self.directories.begin_move(target, &partition, unique, &self.host.newest_image())?;
        tracing::info!(
            target: "kafka.server.ReplicaManager",
            "Moving {} from {} to {}", partition.topic_partition,
            self.directories.path(partition.log_dir()).display(), self.directories.path(target).display()
        );
        let (key, replica) = (partition.id(), future.replica());
        let state = Mutex::new(State::Waiting(Box::new(future)));
        self.moves.all.lock().insert(key, Arc::new(Move { partition, target, replica, state }));
        self.moves.begun.notify_one();
        Some(())
    }

    /// Cancels a move and discards its copy, unless the move is done. Waits if the move is in its final step, which is
    /// short.
    pub fn give_up(&self, ended: &Arc<Move>) {
        let mut state = ended.state.lock();
        if !matches!(*state, State::Done | State::GivenUp(_)) {
            let deletion = ended.replica.discard().unwrap_or_else(|error| {
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "Cannot delete the -future directory of a cancelled move between log dirs: {error}. A restart \
                     would resume the move. Check the disk"
                );
                ScheduledDeletion::at_once(Vec::new(), Reason::SpareCopy)
            });
            if matches!(*state, State::Waiting(_)) {
                self.schedule_deletion(ended.target, deletion);
                *state = State::GivenUp(None);
            } else {
                *state = State::GivenUp(Some(deletion));
            }
        }
        drop(state);
        self.moves.forget(ended);
    }

    /// Call it when the copying thread has ended, for any reason.
    pub fn copier_ended(&self, ended: &Arc<Move>) {
        if let State::GivenUp(deletion) = &mut *ended.state.lock()
            && let Some(deletion) = deletion.take()
        {
            self.schedule_deletion(ended.target, deletion);
        }
    }

    /// Replaces the log with the copy if the copy is almost complete. Returns false if the copy must catch up first.
    /// Before the replacement, the log is listed in the target's checkpoints, because a startup needs these entries.
    pub async fn finish_move(
        &self,
        finished: &Arc<Move>,
        future: &mut FutureLog,
        bytes_max: u64,
        now: Timestamp,
    ) -> Result<bool, MoveError> {
        let Move { partition, target, .. } = &**finished;
        let listed = partition.with_log(|log| log.movable()).await;
        let origin = partition.log_dir();
        if !env::blocking(FewTasks::OfNode, || self.directories.announce(*target, partition, &self.all())) {
            self.directories.arrived(partition);
            return Err(MoveError::Stopped);
        }
        let moved = partition.with_log(|log| {
            let mut state = finished.state.lock();
            if !matches!(*state, State::Copying) {
                return Err(MoveError::Stopped);
            }
            if partition.is_offline() {
                return Err(MoveError::Offline);
            }
            let moved = log.move_to(future, &listed, bytes_max, now);
            match &moved {
                Ok(Moved::Done(_)) => {
                    partition.set_log_dir(*target);
                    *state = State::Done;
                }
                // The move failed between the two renames, so the next startup may find only the copy.
                Err(_) if log.is_offline() && !partition.is_retired() => *state = State::Done,
                _ => {}
            }
            moved
        });
        let moved = moved.await;
        self.directories.arrived(partition);
        let Moved::Done(deletion) = moved? else { return Ok(false) };
        self.directories.increment_partitions(*target);
        self.directories.decrement_partitions(origin);
        self.schedule_deletion(origin, deletion);
        self.moves.forget(finished);
        self.host.unreported.add_all();
        Ok(true)
    }

    /// Resumes the moves that the last shutdown interrupted.
    pub(in crate::replica) fn resume_moves(&self, interrupted: BTreeMap<TopicIdPartition, (usize, PartitionDir)>) {
        for (TopicIdPartition { topic_id, partition: index }, (target, copy)) in interrupted {
            // While its log cannot be opened, the copy may be all that is left of it.
            if let (Ok(partition), Some(unique)) = (self.get(topic_id, index), copy.unique) {
                _ = self.begin_move(partition, target, unique);
            }
        }
    }
}
