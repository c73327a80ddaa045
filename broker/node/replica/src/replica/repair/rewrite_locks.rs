//! Locks for rewriting a log. Only one thread at a time writes `.cleaned` files into a log's directory: a cleaner or a
//! repair. A *hold* also pauses the cleaner while another broker copies or compares the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_protocol::TopicIdPartition;
use milena_storage::{Cuts, LogReader};
use parking_lot::Mutex;

/// A hold ends by itself if it is not renewed for this long.
pub(crate) const HOLD_TIME: Duration = Duration::from_mins(1);

/// The logs that are locked.
#[derive(Debug, Default)]
pub(crate) struct Rewriting(Mutex<BTreeSet<TopicIdPartition>>);

/// A log is locked until this is dropped.
#[derive(Debug)]
pub(crate) struct RewriteGuard<'a>(&'a Rewriting, TopicIdPartition);

impl Rewriting {
    /// Locks a log. Returns `None` if it is already locked.
    pub(crate) fn take(&self, partition_id: TopicIdPartition) -> Option<RewriteGuard<'_>> {
        let is_free = self.0.lock().insert(partition_id);
        is_free.then(|| RewriteGuard(self, partition_id))
    }

    pub(crate) fn is_taken(&self, partition_id: TopicIdPartition) -> bool {
        self.0.lock().contains(&partition_id)
    }
}

impl Drop for RewriteGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// The holds on logs, each with a random id. `now` is the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Holds(Mutex<BTreeMap<(TopicIdPartition, u64), Hold>>);

#[derive(Debug)]
struct Hold {
    until: Duration,
    reader: Weak<LogReader>,
    cuts: Cuts,
}

impl Holds {
    pub(crate) fn begin(&self, key: (TopicIdPartition, u64), reader: &Arc<LogReader>, now: Duration) {
        let mut holds = self.0.lock();
        holds.retain(|_, hold| now < hold.until);
        holds.insert(key, Hold { until: now + HOLD_TIME, reader: Arc::downgrade(reader), cuts: reader.cuts() });
    }

    /// Renews a hold, and returns its log. `None` if the hold has ended, or the log was truncated or repaired since it began.
    pub(crate) fn renew(&self, key: (TopicIdPartition, u64), now: Duration) -> Option<Arc<LogReader>> {
        let mut holds = self.0.lock();
        let hold = holds.get_mut(&key).filter(|hold| now < hold.until)?;
        hold.until = now + HOLD_TIME;
        hold.reader.upgrade().filter(|reader| !reader.was_cut_since(hold.cuts))
    }

    pub(crate) fn end(&self, key: (TopicIdPartition, u64)) {
        self.0.lock().remove(&key);
    }

    pub(crate) fn has(&self, partition_id: TopicIdPartition, now: Duration) -> bool {
        self.0.lock().range((partition_id, 0)..=(partition_id, u64::MAX)).any(|(_, hold)| now < hold.until)
    }
}
