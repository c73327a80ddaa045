//! Detects idle connections, for `connections.max.idle.ms`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// How many times a connection is checked for traffic within its idle timeout.
const CHECKS: u32 = 8;
/// Maximum interval between two checks, so that an idle connection soon releases its memory.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// Counts the bytes of one connection; shared by its two directions and its watchers.
#[derive(Debug, Clone, Default)]
pub struct Activity(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    moved_bytes: AtomicU64,
    quiet_checks: AtomicU32,
}

impl Activity {
    pub(crate) fn note(&self, bytes: usize) {
        self.0.moved_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Bytes read and written since the connection was accepted.
    pub fn moved_bytes(&self) -> u64 {
        self.0.moved_bytes.load(Ordering::Relaxed)
    }

    /// The number of consecutive checks without traffic: a coarse measure of the idle time.
    pub fn quiet_checks(&self) -> u32 {
        self.0.quiet_checks.load(Ordering::Relaxed)
    }

    /// Waits until no byte was read or written for `max_idle`. Cancel-safe.
    pub async fn ceased(&self, max_idle: Duration) {
        let check_interval = (max_idle / CHECKS).clamp(Duration::from_millis(1), CHECK_INTERVAL_MAX);
        let (mut before, mut quiet) = (self.moved_bytes(), Duration::ZERO);
        while quiet < max_idle {
            tokio::time::sleep(check_interval).await;
            let now = self.moved_bytes();
            if now == before {
                quiet += check_interval;
                self.0.quiet_checks.fetch_add(1, Ordering::Relaxed);
            } else {
                quiet = Duration::ZERO;
                self.0.quiet_checks.store(0, Ordering::Relaxed);
            }
            before = now;
        }
    }
}
