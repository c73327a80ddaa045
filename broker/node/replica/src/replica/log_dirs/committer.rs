//! The workers of one log dir, which sync its logs and write them back. `queue` decides in which order.
//!
//! Each sync completes independently, and appends that arrive during a sync share the next one. When the last idle
//! worker takes a job, it starts another worker. Idle workers do not exit. On a simulated node, disk jobs replace the
//! workers.

mod queue;

use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use milena_metrics::Histogram;
use milena_protocol::Timestamp;
use milena_storage::env::Env;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::env::has_one_thread;
use crate::replica::parallel::in_parallel;
pub use queue::Need;
use queue::{Queue, WORKERS_MAX};

/// A log that can be synced by a thread that may wait for the disk.
pub trait Commit: Send + Sync + std::fmt::Debug {
    /// Runs the requested sync or write-back, and notifies the waiters. Returns whether that included a sync.
    fn commit(&self, need: Need, now: Timestamp) -> bool;
}

#[derive(Debug)]
struct State {
    queue: Queue<Weak<dyn Commit>>,
    workers: Vec<JoinHandle<()>>,
    idle_count: usize,
    /// A worker was woken or started, and has not checked the queue yet. If it leaves a job in the queue, it wakes the
    /// next worker.
    is_worker_coming: bool,
    stopped: bool,
}

/// The committer of one log dir.
#[derive(Debug)]
pub struct Committer {
    state: Mutex<State>,
    filled: Condvar,
    log_dir: usize,
    env: Env,
    /// The durations of single syncs.
    pub durations: Histogram,
}

impl Committer {
    /// Starts the first worker; [`Committer::stop`] ends them all.
    pub fn start(log_dir: usize, env: Env) -> std::io::Result<Arc<Self>> {
        let state =
            State { queue: Queue::new(), workers: Vec::new(), idle_count: 0, is_worker_coming: false, stopped: false };
        let (state, filled, durations) = (Mutex::new(state), Condvar::new(), Histogram::default());
        let committer = Arc::new(Self { state, filled, log_dir, env, durations });
        if !has_one_thread() {
            committer.start_worker(&mut committer.state.lock())?;
        }
        Ok(committer)
    }

    /// Requests a job for this log. The job covers all data that the log has when the job begins.
    pub fn request(self: &Arc<Self>, log: &Weak<dyn Commit>, need: Need) {
        let mut state = self.state.lock();
        // The queue holds the `Weak`, so no other log can get this address.
        if state.queue.request(log.as_ptr().addr(), log, need) {
            self.call_worker(&mut state);
        }
    }

    /// False if the oldest awaited sync has not ended since the last call. Other syncs may take any time.
    pub fn has_progressed(&self) -> bool {
        self.state.lock().queue.has_progressed()
    }

    /// Stops the workers, and runs the syncs that are still requested. It drops write-backs, because closing a log
    /// syncs it.
    pub fn stop(&self) {
        let workers = {
            let mut state = self.state.lock();
            state.stopped = true;
            std::mem::take(&mut state.workers)
        };
        self.filled.notify_all();
        for worker in workers {
            // A worker that has panicked has printed why.
            _ = worker.join();
        }

        let logs = self.state.lock().queue.drain();
        in_parallel(&logs, |log| self.commit(log, Need::Sync));
    }

    fn call_worker(self: &Arc<Self>, state: &mut State) {
        if state.stopped || state.is_worker_coming || !state.queue.has_job() {
            return;
        }
        if state.workers.is_empty() {
            return self.start_disk_jobs(state);
        }
        state.is_worker_coming = self.filled.notify_one();
    }

    fn start_worker(self: &Arc<Self>, state: &mut State) -> std::io::Result<()> {
        let (this, name) = (Arc::clone(self), format!("commit-{}", self.log_dir));
        state.workers.push(std::thread::Builder::new().name(name).spawn(move || this.work())?);
        state.is_worker_coming = true;
        Ok(())
    }

    fn work(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.is_worker_coming = false;
        while !state.stopped {
            let Some((key, log, need)) = state.queue.take() else {
                state.idle_count += 1;
                self.filled.wait(&mut state);
                state.idle_count -= 1;
                state.is_worker_coming = false;
                continue;
            };
            // Only workers start workers, because a thread inherits its priority, and the cleaner's priority is low. If
            // the system refuses a new thread, jobs wait.
            if state.idle_count == 0 && !state.is_worker_coming && state.workers.len() < WORKERS_MAX {
                _ = self.start_worker(&mut state);
            }
            self.call_worker(&mut state);
            MutexGuard::unlocked(&mut state, || self.commit(&log, need));
            state.queue.finish(key);
        }
    }

    fn start_disk_jobs(self: &Arc<Self>, state: &mut State) {
        while let Some((key, log, need)) = state.queue.take() {
            let this = Arc::clone(self);
            let job = move || {
                if !this.state.lock().stopped {
                    this.commit(&log, need);
                    let mut state = this.state.lock();
                    state.queue.finish(key);
                    this.call_worker(&mut state);
                }
            };
            self.env.disk_threads.run(self.log_dir, Box::new(job));
        }
    }

    fn commit(&self, log: &Weak<dyn Commit>, need: Need) {
        let (Some(log), started) = (log.upgrade(), self.env.clock.monotonic()) else { return };
        if log.commit(need, self.env.clock.now()) {
            self.durations.add(self.env.clock.monotonic().saturating_sub(started));
        }
    }
}
