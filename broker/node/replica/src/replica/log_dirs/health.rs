//! Whether a log dir serves. Any of its partitions may be the first to find out that it does not; with the last log dir
//! the broker ends, and with the one that holds the metadata log, as in Kafka.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::{Notify, watch};

use super::hang_detection::Progress;

/// Which log dirs serve, all told.
#[derive(Debug, Clone, Default)]
struct State {
    online: usize,
    /// Why the broker cannot go on.
    lost: Option<String>,
}

/// The log dirs together: who waits for a failure waits here.
#[derive(Debug, Clone)]
pub struct Online {
    state: watch::Sender<State>,
    space_needed: Arc<Notify>,
    /// Appends that found no room, ever.
    refused: Arc<AtomicU64>,
}

impl Online {
    /// So many of them serve at first.
    pub fn new(log_dirs: usize) -> Self {
        let state = watch::Sender::new(State { online: log_dirs, lost: None });
        Self { state, space_needed: Arc::default(), refused: Arc::default() }
    }

    /// Waits until the broker cannot go on, and says why. Cancel-safe.
    pub async fn lost(&self) -> String {
        let mut state = self.state.subscribe();
        // The sender lives as long as we do, so waiting cannot fail.
        let lost = state.wait_for(|state| state.lost.is_some()).await;
        lost.ok().and_then(|state| state.lost.clone()).unwrap_or_default()
    }

    /// Tells of every failure from now on.
    pub fn failures(&self) -> Failures {
        Failures(self.state.subscribe())
    }

    /// Waits until an append finds no room. Cancel-safe.
    pub async fn space_needed(&self) {
        self.space_needed.notified().await;
    }

    /// How many appends have found no room so far.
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
        // The sender lives in each log dir's health, and with it whoever waits here.
        let _ = self.0.changed().await;
    }
}

/// The state of one log dir, shared with its partitions.
#[derive(Debug)]
pub struct Health {
    /// Whether it hangs.
    pub progress: Progress,
    failed: AtomicBool,
    /// The last append found no room.
    full: AtomicBool,
    online: Online,
    /// Why the broker cannot go on without this one.
    fatal_message: Option<String>,
}

impl Health {
    /// A log dir that serves, one of those counted by `online`. `fatal_message`: what to say when the broker ends with it.
    pub fn new(online: &Online, fatal_message: Option<String>) -> Self {
        Self {
            progress: Progress::default(),
            failed: false.into(),
            full: false.into(),
            online: online.clone(),
            fatal_message,
        }
    }

    /// A log dir that could not be used at the start, and is not counted.
    pub fn unusable(online: &Online) -> Self {
        Self { failed: true.into(), ..Self::new(online, None) }
    }

    /// Whether its disk has failed.
    pub fn is_offline(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Whether the last append found no room. Reads and deletions go on, and so do appends when there is some.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// An append found no room: retention is asked to make some. True for the first who says so.
    pub fn note_full(&self) -> bool {
        self.online.refused.fetch_add(1, Ordering::Relaxed);
        self.online.space_needed.notify_one();
        !self.full.swap(true, Ordering::Relaxed)
    }

    /// An append found room. True for the first one after [`Health::note_full`].
    pub fn note_space_available(&self) -> bool {
        self.is_full() && self.full.swap(false, Ordering::Relaxed)
    }

    /// Its disk has failed, and is not tried again. True for the first who says so.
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
        let [one, other, fatal_message] =
            [None, None, Some("it")].map(|why| Health::new(&online, why.map(str::to_owned)));
        assert!(one.fail());
        assert!(!one.fail(), "it fails once");
        assert_eq!(lost(&online), None);
        fatal_message.fail();
        assert_eq!(lost(&online).as_deref(), Some("it"));
        other.fail();
        assert_eq!(lost(&online).as_deref(), Some("all log dirs have failed"));
    }
}
