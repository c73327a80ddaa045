//! Keeps one thread of the runtime free of writes. A write that runs where it is called blocks its thread if the disk hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::env::has_one_thread;

/// Maximum time for which a blocked thread keeps the runtime from its sockets and timers.
const ROUSE_EVERY: Duration = Duration::from_millis(250);

/// Counts the threads of the runtime that write.
#[derive(Debug)]
pub(in crate::replica) struct Workers {
    writing: Arc<AtomicUsize>,
    writing_max: usize,
}

/// A thread of the runtime may write until this is dropped.
#[derive(Debug)]
pub(in crate::replica) struct Writing<'a>(&'a AtomicUsize);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Workers {
    /// Those of the current runtime.
    pub(super) fn new() -> Self {
        let threads = Handle::try_current().map_or(usize::MAX, |runtime| runtime.metrics().num_workers());
        Self { writing: Arc::default(), writing_max: threads - 1 }
    }

    /// `None` if the calling thread is the last one that does not write.
    pub(in crate::replica) fn begin_writing(&self) -> Option<Writing<'_>> {
        let (before, writing) = (self.writing.fetch_add(1, Ordering::Relaxed), Writing(&self.writing));
        (before < self.writing_max).then_some(writing)
    }

    /// Starts a thread that wakes an idle thread of the runtime while others write. It ends when the answer is dropped.
    ///
    /// The thread that waited for sockets and timers also runs the task that they wake. If that blocks, the idle threads sleep on.
    pub(in crate::replica) fn rouse(&self) -> mpsc::Sender<()> {
        let (owner, dropped) = mpsc::channel();
        let (writing, runtime) = (Arc::clone(&self.writing), Handle::current());
        let run = move || {
            while dropped.recv_timeout(ROUSE_EVERY) == Err(RecvTimeoutError::Timeout) {
                if writing.load(Ordering::Relaxed) > 0 {
                    runtime.spawn(async {});
                }
            }
        };
        if !has_one_thread()
            && let Err(error) = std::thread::Builder::new().name("rouser".to_owned()).spawn(run)
        {
            tracing::warn!(
                "Cannot start a watchdog thread to detect blocked disk operations, so an unresponsive disk may block \
                 this broker: {error}"
            );
        }
        owner
    }
}
