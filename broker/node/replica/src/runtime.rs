//! Builds the broker's tokio runtime, with a watchdog that keeps its sockets and timers served.
//!
//! The thread that waits for sockets and timers also runs the task that they wake. If that task blocks or computes, the
//! idle threads keep sleeping, and no thread polls. So the watchdog wakes an idle thread at short intervals, as long as
//! any thread is awake.
//!
//! The runtime has one thread more than there are processors, and a write or validation never takes the last free one.
//!
//! The first slow write blocks its thread, the task that the thread has just woken, and up to two connections that this
//! task would wake (`wake_chain`). These wait until the write ends, or until their next network event or timeout.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

/// Maximum time for which a busy thread delays the polling of sockets and timers.
const TICK: Duration = Duration::from_millis(5);
/// The same, after a check at which all threads slept. Under a light load, shorter sleeps would cost as much CPU time as
/// a tenth of the requests.
const QUIET_TICK: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Watchdog {
    /// The threads of the runtime that are not parked.
    awake: AtomicUsize,
    has_shut_down: AtomicBool,
    thread: OnceLock<Thread>,
}

impl Watchdog {
    fn run(&self, runtime: &Handle) {
        let mut is_busy = false;
        while !self.has_shut_down.load(Ordering::Acquire) {
            if self.awake.load(Ordering::Relaxed) == 0 {
                // This returns at once if a thread has woken since the last call.
                thread::park();
            }
            thread::sleep(if is_busy { TICK } else { QUIET_TICK });
            is_busy = self.awake.load(Ordering::Relaxed) > 0;
            if is_busy {
                runtime.spawn(async {});
            }
        }
    }

    /// This needs a system call only if the watchdog is parked.
    fn unpark(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}

/// Ends the watchdog when the runtime drops its tasks.
struct Shutdown(Arc<Watchdog>);

impl Drop for Shutdown {
    fn drop(&mut self) {
        self.0.has_shut_down.store(true, Ordering::Release);
        self.0.unpark();
    }
}

/// Starts a runtime with this many threads.
///
/// # Errors
/// The system refuses a thread or a descriptor.
pub fn start(threads: usize) -> io::Result<Runtime> {
    let watchdog = Arc::new(Watchdog { awake: AtomicUsize::new(threads), ..Watchdog::default() });
    let (parking, waking) = (Arc::clone(&watchdog), Arc::clone(&watchdog));
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("milena")
        .enable_all()
        .on_thread_park(move || _ = parking.awake.fetch_sub(1, Ordering::Relaxed))
        .on_thread_unpark(move || {
            waking.awake.fetch_add(1, Ordering::Relaxed);
            waking.unpark();
        })
        .build()?;

    let (running, handle) = (Arc::clone(&watchdog), runtime.handle().clone());
    let started = thread::Builder::new().name("watchdog".to_owned()).spawn(move || running.run(&handle))?;
    watchdog.thread.get_or_init(|| started.thread().clone());

    let shutdown = Shutdown(watchdog);
    runtime.spawn(async move {
        let _shutdown = shutdown;
        std::future::pending::<()>().await;
    });
    Ok(runtime)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::sleep;

    use super::*;

    #[test]
    fn timers_fire_while_the_task_that_the_last_timer_woke_blocks() {
        let runtime = start(3).unwrap();
        for _ in 0..5 {
            let (fired, waited_for) = mpsc::channel();
            let blocking = runtime.spawn(async move {
                sleep(TICK * 4).await;
                waited_for.recv_timeout(Duration::from_mins(1))
            });
            runtime.spawn(async move {
                sleep(TICK * 12).await;
                fired.send(())
            });
            assert_eq!(runtime.block_on(blocking).unwrap(), Ok(()));
        }
    }
}
