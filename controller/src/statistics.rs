//! A controller's counters for the metrics.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Totals since this node started. Traffic is that of the requests that this node sends to others.
#[derive(Debug, Default)]
pub struct Statistics {
    /// Requests sent.
    pub requests: AtomicU64,
    pub outgoing_bytes: AtomicU64,
    /// Responses received.
    pub responses: AtomicU64,
    pub incoming_bytes: AtomicU64,
    /// Entries that this node has committed as the active controller.
    pub commits: AtomicU64,
    /// The time that they took, in microseconds.
    pub commit_micros: AtomicU64,
}

impl Statistics {
    pub(crate) fn sent(&self, bytes: usize) {
        self.requests.fetch_add(1, Relaxed);
        self.outgoing_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.responses.fetch_add(1, Relaxed);
        self.incoming_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn committed(&self, took: Duration) {
        self.commits.fetch_add(1, Relaxed);
        self.commit_micros.fetch_add(took.as_micros() as u64, Relaxed);
    }
}
