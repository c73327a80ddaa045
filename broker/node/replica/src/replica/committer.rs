//! Group commit: one thread per log dir syncs what partitions asked for, together.
//!
//! It collects while the sync before runs: under load many producers and partitions share one wait, alone a producer
//! waits for one fdatasync. On a simulated node a disk job takes the thread's place. An error from a sync is never tried again: the log dir goes offline.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use milena_metrics::Histogram;
use milena_protocol::Timestamp;
use milena_storage::env::Env;
use parking_lot::{Condvar, Mutex};

use super::parallel::in_parallel;
use crate::env::has_one_thread;

/// A log that can be synced by a thread that may wait for the disk.
pub trait Commit: Send + Sync + std::fmt::Debug {
    /// Syncs what the log has and tells those who wait.
    fn commit(&self, now: Timestamp);
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<Weak<dyn Commit>>,
    stopped: bool,
}

/// The committer of one log dir.
#[derive(Debug)]
pub struct Committer {
    queue: Mutex<Queue>,
    filled: Condvar,
    log_dir: usize,
    env: Env,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// An acknowledgement waits for a sync, in this batch or the next.
    is_awaited: AtomicBool,
    /// A sync has ended since the last [`Committer::has_moved_on`].
    has_synced: AtomicBool,
    /// How long the sync of one log has taken.
    pub durations: Histogram,
}

impl Committer {
    /// Starts the thread; [`Committer::stop`] ends it.
    pub fn start(log_dir: usize, env: Env) -> std::io::Result<Arc<Self>> {
        let committer = Arc::new(Self {
            queue: Mutex::default(),
            filled: Condvar::new(),
            log_dir,
            env,
            thread: Mutex::new(None),
            is_awaited: false.into(),
            has_synced: false.into(),
            durations: Histogram::default(),
        });
        if has_one_thread() {
            return Ok(committer);
        }
        let running = Arc::clone(&committer);
        let thread = std::thread::Builder::new().name(format!("commit-{log_dir}")).spawn(move || running.run())?;
        *committer.thread.lock() = Some(thread);
        Ok(committer)
    }

    /// Asks for a sync of everything this log has when its turn comes. Its owner asks once until then.
    pub fn request(self: &Arc<Self>, log: Weak<dyn Commit>) {
        self.queue.lock().waiting.push(log);
        if has_one_thread() {
            let this = Arc::clone(self);
            self.env.disk_threads.run(self.log_dir, Box::new(move || this.sync(this.take())));
        }
        self.filled.notify_one();
    }

    /// An acknowledgement waits for the sync that is asked for next. Other syncs may take any time: a whole segment is large.
    pub fn expect_progress(&self) {
        self.is_awaited.store(true, Ordering::Relaxed);
    }

    /// False if an acknowledgement waits and no sync has ended since the last call.
    pub fn has_moved_on(&self) -> bool {
        self.has_synced.swap(false, Ordering::Relaxed) || !self.is_awaited.load(Ordering::Relaxed)
    }

    /// Syncs what is still asked for and ends the thread.
    pub fn stop(&self) {
        self.queue.lock().stopped = true;
        self.filled.notify_one();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic there has been printed by its own thread; there is nothing more to save here.
            let _ = thread.join();
        }
        self.sync(self.take());
    }

    fn take(&self) -> Vec<Weak<dyn Commit>> {
        std::mem::take(&mut self.queue.lock().waiting)
    }

    fn sync(&self, batch: Vec<Weak<dyn Commit>>) {
        let logs: Vec<Arc<dyn Commit>> = batch.iter().filter_map(Weak::upgrade).collect();
        let now = self.env.clock.now();
        in_parallel(&logs, |log| {
            let started = self.env.clock.monotonic();
            log.commit(now);
            self.durations.add(self.env.clock.monotonic().saturating_sub(started));
            self.has_synced.store(true, Ordering::Relaxed);
        });
        // A log that still waits says so again when its sync begins.
        self.is_awaited.store(false, Ordering::Relaxed);
    }

    fn run(&self) {
        loop {
            let batch = {
                let mut queue = self.queue.lock();
                while queue.waiting.is_empty() && !queue.stopped {
                    self.filled.wait(&mut queue);
                }
                if queue.waiting.is_empty() {
                    return;
                }
                std::mem::take(&mut queue.waiting)
            };
            self.sync(batch);
        }
    }
}
