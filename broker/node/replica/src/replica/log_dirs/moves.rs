//! Which partitions move to another log dir of this broker, and how a move begins, is given up and ends (KIP-113).
//!
//! A move is a copy in the other log dir that follows the log until it takes the log's place. Its directory is what a start knows of it. Who copies, and when,
//! is in `maintenance::moves`. Source: `ReplicaManager.alterReplicaLogDirs`, `LogManager.maybeUpdatePreferredLogDir`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::{Timestamp, TopicPartition};
use milena_storage::log_dir::PartitionDir;
use milena_storage::{FutureLog, FutureReplica, MoveError, Moved, Reason, ScheduledDeletion};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use uuid::Uuid;

use crate::replica::Replicas;
use crate::replica::partition::{AccessError, Partition};

/// Longest name of a directory.
const DIR_NAME_BYTES_MAX: usize = 255;
/// What `.<32 hex digits>-future` adds to a partition's name.
const FUTURE_SUFFIX_BYTES: usize = 40;
/// How long a request waits for earlier ones, whose disk may hang.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

type Key = (Uuid, i32);

/// Why a partition does not move.
#[derive(Debug, thiserror::Error)]
pub enum AlterLogDirError {
    /// `log.dirs` does not name it.
    #[error("the log dir is not in this broker's log.dirs")]
    LogDirNotFound,
    /// With the id of the move its directory's name would be too long.
    #[error("the topic's name is too long for a move between log dirs")]
    NameTooLong,
    /// It takes no new partitions (KIP-1066).
    #[error("the log dir is cordoned")]
    Cordoned,
    /// It has failed or hangs, or the copy cannot be made there.
    #[error("the log dir is offline")]
    Offline,
    /// The partition is not here, or not yet.
    #[error(transparent)]
    Partition(#[from] AccessError),
}

/// Every move of this broker.
#[derive(Debug, Default)]
pub struct Moves {
    all: Mutex<BTreeMap<Key, Arc<Move>>>,
    /// One request after the other decides where partitions go.
    altering: tokio::sync::Mutex<()>,
    begun: Notify,
}

/// A partition on its way.
#[derive(Debug)]
pub struct Move {
    pub partition: Arc<Partition>,
    /// Where it goes, by place in `log.dirs`.
    pub target: usize,
    /// The copy.
    pub replica: Arc<FutureReplica>,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    /// Nobody copies yet.
    Waiting(Box<FutureLog>),
    Copying,
    /// Given up; the copier removes the files when it has ended.
    GivenUp(Option<ScheduledDeletion>),
    /// The copy is the log, or will be at the next start.
    Done,
}

impl Moves {
    /// Waits until a move begins. Cancel-safe.
    pub async fn begun(&self) {
        self.begun.notified().await;
    }

    /// Every move.
    pub fn all(&self) -> Vec<Arc<Move>> {
        self.all.lock().values().map(Arc::clone).collect()
    }

    /// A move that nobody works on, with its copy: the caller does from now on.
    pub fn take(&self) -> Option<(Arc<Move>, Box<FutureLog>)> {
        self.all.lock().values().find_map(|found| {
            // Who holds the lock works on the move, or gives it up.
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
        let key = key(&ended.partition);
        let mut all = self.all.lock();
        if all.get(&key).is_some_and(|known| Arc::ptr_eq(known, ended)) {
            all.remove(&key);
        }
    }
}

fn key(partition: &Partition) -> Key {
    (partition.topic_id, partition.topic_partition.partition)
}

impl Move {
    /// Whether it is to go on.
    pub fn is_wanted(&self) -> bool {
        matches!(*self.state.lock(), State::Copying) && !self.partition.is_retired() && !self.partition.is_offline()
    }
}

impl Replicas {
    /// The partitions that move.
    pub fn moves(&self) -> &Moves {
        &self.moves
    }

    /// Lets a partition lie in this log dir: begins a move, or gives one up that goes elsewhere.
    ///
    /// # Errors
    /// [`AlterLogDirError`]. A partition that is not here yet is created there.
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
        let _one_at_a_time = tokio::select! {
            biased;
            () = progress.hanging() => return Err(AlterLogDirError::Offline),
            turn = timeout(LOCK_TIMEOUT, self.moves.altering.lock()) => turn.map_err(|_| AlterLogDirError::Offline)?,
        };
        crate::env::blocking(|| self.move_to(name, target))
    }

    /// Blocks for the disks.
    fn move_to(&self, name: &TopicPartition, target: usize) -> Result<(), AlterLogDirError> {
        let partition = match self.by_name(name) {
            Err(error @ (AccessError::NotLeader | AccessError::Deleted)) => {
                self.directories.set_preferred_log_dir(name, target);
                return Err(error.into());
            }
            partition => partition?,
        };
        let current_move = self.moves.all.lock().get(&key(&partition)).cloned();
        if let Some(current_move) = current_move {
            if current_move.target == target {
                return Ok(());
            }
            self.give_up(&current_move);
        }
        // Only now is it sure where it lies.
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
        let (key, replica) = (key(&partition), future.replica());
        let state = Mutex::new(State::Waiting(Box::new(future)));
        self.moves.all.lock().insert(key, Arc::new(Move { partition, target, replica, state }));
        self.moves.begun.notify_one();
        Some(())
    }

    /// Ends a move and lets its copy go; nothing happens if it is done. Waits for the last moment of a move, which is short.
    pub fn give_up(&self, ended: &Arc<Move>) {
        let mut state = ended.state.lock();
        if !matches!(*state, State::Done | State::GivenUp(_)) {
            let deletion = ended.replica.discard().unwrap_or_else(|error| {
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "Cannot delete the -future directory of a cancelled move between log dirs: {error}"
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

    /// The copier has ended, whatever the reason.
    pub fn copier_ended(&self, ended: &Arc<Move>) {
        if let State::GivenUp(deletion) = &mut *ended.state.lock()
            && let Some(deletion) = deletion.take()
        {
            self.schedule_deletion(ended.target, deletion);
        }
    }

    /// Lets the copy take the log's place if it is as good as whole. The checkpoints of the new log dir list the log before that: they say what a start must
    /// know of it. False if the copy has to catch up first.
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
        if !crate::env::blocking(|| self.directories.announce(*target, partition, &self.all())) {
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
                // It failed between the two names: the copy may be all that the next start finds.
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

    /// Goes on with the moves that the last stop interrupted.
    pub(in crate::replica) fn resume_moves(&self, interrupted: BTreeMap<Key, (usize, PartitionDir)>) {
        for ((topic_id, index), (target, copy)) in interrupted {
            // While its log cannot be opened, the copy may be all that is left of it.
            if let (Ok(partition), Some(unique)) = (self.get(topic_id, index), copy.unique) {
                _ = self.begin_move(partition, target, unique);
            }
        }
    }
}
