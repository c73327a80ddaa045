//! Snapshots by bytes and by time, as Kafka makes them. openraft itself counts entries, and one entry may have megabytes.

use std::{future::pending, time::Duration};

use openraft::{LogIdOptionExt, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;

use crate::{raft::RaftNode, timers::at};

/// The limits that trigger a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotLimits {
    /// Bytes of entries that the newest snapshot may lack.
    pub(crate) bytes: u64,
    /// How long it may lack an entry; zero means no limit.
    pub(crate) interval: Duration,
}

/// The applied entries that the newest snapshot lacks.
#[derive(Debug, Default)]
struct Unsaved {
    /// Index after the last entry that was counted.
    counted: u64,
    bytes: u64,
    since: Option<Instant>,
}

impl Unsaved {
    fn add(&mut self, up_to: u64, bytes: u64, now: Instant) {
        if up_to > self.counted {
            self.counted = up_to;
            self.bytes += bytes;
            self.since.get_or_insert(now);
        }
    }

    /// When the age of these entries triggers a snapshot.
    fn deadline(&self, limits: SnapshotLimits) -> Option<Instant> {
        self.since.filter(|_| !limits.interval.is_zero()).map(|since| since + limits.interval)
    }

    fn need_snapshot(&self, limits: SnapshotLimits, now: Instant) -> bool {
        self.bytes >= limits.bytes || self.deadline(limits).is_some_and(|deadline| deadline <= now)
    }
}

impl RaftNode {
    /// Asks for snapshots, and removes entries that they cover once these are larger than half of the limit. Runs until it is dropped.
    pub(crate) async fn make_snapshots(&self, limits: SnapshotLimits) {
        let mut metrics = self.raft.data_metrics();
        let mut unsaved = Unsaved::default();
        let mut covered = 0;
        loop {
            let (applied, newest) = {
                let metrics = metrics.borrow_watched();
                (metrics.last_applied.next_index(), metrics.snapshot.next_index())
            };

            // The triggers below fail only if Raft has stopped.
            if newest > covered {
                covered = newest;
                unsaved = Unsaved { counted: covered, ..Unsaved::default() };
                if let Some(last) = self.log.last_beyond(limits.bytes / 2, covered) {
                    let _ = self.raft.trigger().purge_log(last).await;
                }
            }

            let now = Instant::now();
            unsaved.add(applied, self.log.bytes(unsaved.counted..applied), now);
            if unsaved.need_snapshot(limits, now) {
                let _ = self.raft.trigger().snapshot().await;
                // A snapshot in progress may lack some of these entries. They are counted again when it is complete.
                unsaved = Unsaved { counted: applied, ..Unsaved::default() };
            }

            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { pending::<()>().await },
                () = at(unsaved.deadline(limits)) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_after_enough_bytes_or_after_a_while() {
        let limits = SnapshotLimits { bytes: 100, interval: Duration::from_mins(1) };
        let start = Instant::now();
        let mut unsaved = Unsaved::default();
        assert_eq!(unsaved.deadline(limits), None, "nothing is missing in it");
        unsaved.add(1, 60, start);
        unsaved.add(1, 0, start + Duration::from_secs(9));
        assert!(!unsaved.need_snapshot(limits, start + Duration::from_secs(59)));
        assert!(unsaved.need_snapshot(limits, start + Duration::from_mins(1)));
        let for_ever = SnapshotLimits { interval: Duration::ZERO, ..limits };
        assert!(!unsaved.need_snapshot(for_ever, start + Duration::from_mins(1)));
        unsaved.add(2, 40, start);
        assert!(unsaved.need_snapshot(for_ever, start));
    }
}
