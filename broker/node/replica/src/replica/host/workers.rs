//! Keeps one thread of the runtime free of writes. A write that runs where it is called blocks its thread if the disk hangs.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;

/// Counts the threads of the runtime that write.
#[derive(Debug)]
pub(in crate::replica) struct Workers {
    writing: AtomicUsize,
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
        Self { writing: AtomicUsize::new(0), writing_max: threads - 1 }
    }

    /// `None` if the calling thread is the last one that does not write.
    pub(in crate::replica) fn begin_writing(&self) -> Option<Writing<'_>> {
        let (before, writing) = (self.writing.fetch_add(1, Ordering::Relaxed), Writing(&self.writing));
        (before < self.writing_max).then_some(writing)
    }
}
