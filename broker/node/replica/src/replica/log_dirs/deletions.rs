//! Files whose deletion waits for `file.delete.delay.ms`, because reads may still use them.
//!
//! The delay runs on the monotonic clock, from the first check of the file. So a change of the wall clock neither
//! shortens nor extends it.

use std::time::Duration;

use milena_storage::ScheduledDeletion;
use parking_lot::Mutex;

/// The scheduled deletions of all log dirs.
#[derive(Debug, Default)]
pub(in crate::replica) struct Deletions {
    waiting: Mutex<Vec<Waiting>>,
}

#[derive(Debug)]
struct Waiting {
    log_dir: usize,
    deletion: ScheduledDeletion,
    /// `None` until the first check.
    due: Option<Duration>,
}

impl Deletions {
    /// Schedules a deletion in this log dir.
    pub(in crate::replica) fn add(&self, log_dir: usize, deletion: ScheduledDeletion) {
        self.waiting.lock().push(Waiting { log_dir, deletion, due: None });
    }

    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Takes the deletions of a log dir that are due, or all of them if it is full. `now` is the monotonic clock.
    pub(in crate::replica) fn take_due(&self, log_dir: usize, now: Duration, is_full: bool) -> Vec<ScheduledDeletion> {
        let mut waiting = self.waiting.lock();
        let due = waiting.extract_if(.., |waiting| {
            let delay = Duration::from_millis(waiting.deletion.delay_ms.max(0).unsigned_abs());
            let due = *waiting.due.get_or_insert(now.saturating_add(delay));
            waiting.log_dir == log_dir && (due <= now || is_full)
        });
        due.map(|waiting| waiting.deletion).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn deletions(delays_ms: &[i64]) -> Deletions {
        let deletions = Deletions::default();
        for (log_dir, delay_ms) in delays_ms.iter().enumerate() {
            deletions.add(
                log_dir,
                ScheduledDeletion { delay_ms: *delay_ms, paths: Vec::new(), reason: milena_storage::Reason::Retention },
            );
        }
        deletions
    }

    fn due(deletions: &Deletions, now: Duration) -> Vec<usize> {
        (0..3).filter(|log_dir| !deletions.take_due(*log_dir, now, false).is_empty()).collect()
    }

    #[test]
    fn files_wait_for_their_delay_once() {
        let deletions = deletions(&[2_000, 0, 1_000]);
        assert_eq!(due(&deletions, 5 * SECOND), [1]);
        assert_eq!(due(&deletions, 6 * SECOND), [2]);
        assert!(due(&deletions, Duration::from_millis(6_999)).is_empty());
        assert_eq!(due(&deletions, 7 * SECOND), [0]);
        assert!(due(&deletions, 9 * SECOND).is_empty());
    }

    #[test]
    fn a_full_log_dir_waits_for_nothing() {
        let deletions = deletions(&[i64::MAX, i64::MAX]);
        assert!(deletions.take_due(0, SECOND, false).is_empty());
        assert_eq!(deletions.take_due(1, SECOND, true).len(), 1);
    }
}
