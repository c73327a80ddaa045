//! Whether a log dir is online. Any of its partitions may be the first to detect a failure. As in Kafka, the broker
//! shuts down when the last log dir fails, or the one with the metadata log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::{Notify, watch};

use super::hang_detection::Progress;

/// The combined state of all log dirs.
#[derive(Debug, Clone, Default)]
struct State {
    online: usize,
    /// Why the broker must shut down.
    lost: Option<String>,
}

/// Reports failures and full disks of all log dirs.
#[derive(Debug, Clone)]
pub struct Online {
    state: watch::Sender<State>,
    space_needed: Arc<Notify>,
    /// The total number of appends that failed for lack of disk space.
    refused: Arc<AtomicU64>,
}

impl Online {
    /// `log_dirs` is the number of log dirs that are online at first.
    pub fn new(log_dirs: usize) -> Self {
        let state = watch::Sender::new(State { online: log_dirs, lost: None });
        Self { state, space_needed: Arc::default(), refused: Arc::default() }
    }

    /// Waits until the broker must shut down, and returns the reason. Cancel-safe.
    pub async fn lost(&self) -> String {
        let mut state = self.state.subscribe();
        // The sender lives as long as we do, so waiting cannot fail.
        let lost = state.wait_for(|state| state.lost.is_some()).await;
        lost.ok().and_then(|state| state.lost.clone()).unwrap_or_default()
    }

    /// Subscribes to future log dir failures.
    pub fn failures(&self) -> Failures {
        Failures(self.state.subscribe())
    }

    /// Waits until an append fails for lack of disk space. Cancel-safe.
    pub async fn space_needed(&self) {
        self.space_needed.notified().await;
    }

    /// How many appends have failed for lack of disk space.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

/// See [`Online::failures`].
#[derive(Debug)]
pub struct Failures(watch::Receiver<State>);

impl Failures {
    /// Waits for the next failure. Cancel-safe.
    pub async fn next(&mut self) {
        // Each log dir's `Health` owns the sender, and lives as long as the caller.
        let _ = self.0.changed().await;
    }
}

/// The state of one log dir, shared with its partitions.
#[derive(Debug)]
pub struct Health {
    /// Whether the log dir hangs.
    pub progress: Progress,
    failed: AtomicBool,
    /// The last append failed for lack of disk space.
    full: AtomicBool,
    online: Online,
    /// Set if the broker must shut down when this log dir fails.
    fatal_message: Option<String>,
}

impl Health {
    /// An online log dir, which `online` counts. If `fatal_message` is set, a failure shuts the broker down with that
    /// message.
    pub fn new(online: &Online, fatal_message: Option<String>) -> Self {
        Self {
            progress: Progress::default(),
            failed: false.into(),
            full: false.into(),
            online: online.clone(),
            fatal_message,
        }
    }

    /// A log dir that was unusable at startup, and is not counted.
    pub fn unusable(online: &Online) -> Self {
        Self { failed: true.into(), ..Self::new(online, None) }
    }

    /// Whether its disk has failed.
    pub fn is_offline(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Whether the last append failed for lack of disk space. Reads and deletions continue, and appends do when there
    /// is space.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Records that an append failed for lack of disk space, and wakes retention. Returns true if the log dir was not
    /// marked as full.
    pub fn note_full(&self) -> bool {
        self.online.refused.fetch_add(1, Ordering::Relaxed);
        self.online.space_needed.notify_one();
        !self.full.swap(true, Ordering::Relaxed)
    }

    /// Records a successful append. Returns true for the first one after [`Health::note_full`].
    pub fn note_space_available(&self) -> bool {
        self.is_full() && self.full.swap(false, Ordering::Relaxed)
    }

    /// Marks the disk as failed; it is not tried again. Returns true for the first call.
    pub fn fail(&self) -> bool {
        let is_first = !self.failed.swap(true, Ordering::AcqRel);
        if is_first {
            self.online.state.send_modify(|state| {
                state.online -= 1;
                if state.online == 0 {
                    state.lost = Some("all log dirs have failed".to_owned());
                } else if state.lost.is_none() {
                    state.lost.clone_from(&self.fatal_message);
                }
            });
        }
        is_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(online: &Online) -> Option<String> {
        online.state.borrow().lost.clone()
    }

    #[test]
    fn a_broker_goes_on_until_its_last_log_dir_or_the_one_it_needs() {
        let online = Online::new(3);
        let [one, other, needed] = [None, None, Some("it")].map(|why| Health::new(&online, why.map(str::to_owned)));
        assert!(one.fail());
        assert!(!one.fail(), "it fails once");
        assert_eq!(lost(&online), None);
        needed.fail();
        assert_eq!(lost(&online).as_deref(), Some("it"));
        other.fail();
        assert_eq!(lost(&online).as_deref(), Some("all log dirs have failed"));
    }
}
