//! Verifies the kept logs of deleted topics in the background, and remembers the results while a client asks for them.
//!
//! Each topic has one task, which reads one log at a time. It ends after the last log, or once its result is dropped.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_mirror::undelete::peer::Found;
use milena_replica::env::{Threads, spawn_blocking};
use milena_replica::replica::Replicas;
use milena_storage::Disk;
use milena_storage::kept::KeptLog;
use milena_storage::kept_scan::scan;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// How long a request waits for the result.
const RESULT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a finished scan stays after the last request for it. A later undelete reads the logs again.
const IDLE_MAX: Duration = Duration::from_mins(5);

/// The scans of one broker.
pub(crate) struct KeptScans {
    by_topic: Mutex<BTreeMap<Uuid, Scan>>,
    scanners: Arc<Threads>,
    /// For the listings of a purge, which must not wait for a scan.
    listers: Threads,
}

struct Scan {
    logs: Vec<KeptLog>,
    /// It closes without a value if the scan must be repeated.
    found: watch::Receiver<Option<Vec<Found>>>,
    asked_at: Instant,
}

impl Default for KeptScans {
    fn default() -> Self {
        Self { by_topic: Mutex::default(), scanners: Arc::new(Threads::new(1)), listers: Threads::new(1) }
    }
}

impl KeptScans {
    /// The readable kept logs of a topic. `None` until all are verified. Cancel-safe.
    pub(crate) async fn verified(&self, broker_id: i32, replicas: &Replicas, topic_id: Uuid) -> Option<Vec<Found>> {
        let mut found = self.find_or_begin(broker_id, replicas, topic_id);
        let found = timeout(RESULT_TIMEOUT, found.wait_for(Option::is_some)).await.ok()?.ok()?;
        found.clone()
    }

    /// The quarantined files that a purge of the topic removes, with their sizes. `None` if the listing has panicked.
    pub(crate) async fn quarantined(&self, replicas: &Arc<Replicas>, topic_id: Uuid) -> Option<Vec<(PathBuf, u64)>> {
        let replicas = Arc::clone(replicas);
        spawn_blocking(self.listers.permit().await, move || replicas.quarantined_of(topic_id)).await.ok()
    }

    fn find_or_begin(
        &self,
        broker_id: i32,
        replicas: &Replicas,
        topic_id: Uuid,
    ) -> watch::Receiver<Option<Vec<Found>>> {
        let (logs, now) = (replicas.kept_logs(topic_id), Instant::now());
        let mut by_topic = self.by_topic.lock();
        by_topic.retain(|id, scan| {
            let is_running = scan.found.has_changed().is_ok();
            let is_recent = scan.found.borrow().is_some() && now < scan.asked_at + IDLE_MAX;
            (is_running || is_recent) && (*id != topic_id || scan.logs == logs)
        });

        let scan = by_topic.entry(topic_id).or_insert_with(|| {
            let (sender, found) = watch::channel(None);
            tokio::spawn(scan_all(broker_id, replicas.kept_disk(), logs.clone(), Arc::clone(&self.scanners), sender));
            Scan { logs, found, asked_at: now }
        });
        scan.asked_at = now;
        scan.found.clone()
    }
}

async fn scan_all(
    broker_id: i32,
    disk: Arc<dyn Disk>,
    logs: Vec<KeptLog>,
    scanners: Arc<Threads>,
    sender: watch::Sender<Option<Vec<Found>>>,
) {
    let mut found = Vec::new();
    for log in logs {
        if sender.is_closed() {
            return;
        }
        let KeptLog { partition, bytes, high_watermark, first_dirty_offset, is_intact, .. } = log;
        let disk = Arc::clone(&disk);
        match spawn_blocking(scanners.permit().await, move || scan(&*disk, &log)).await {
            Ok(Ok(scanned)) => {
                found.push(Found {
                    broker_id,
                    partition,
                    bytes,
                    high_watermark,
                    first_dirty_offset,
                    is_intact,
                    scanned,
                });
            }
            Ok(Err(error)) if !error.is_full() => tracing::warn!(
                target: "kafka.log.LogManager",
                "Cannot verify a kept log: {error}. The undelete uses the other replicas. Check the disk"
            ),
            // A lack of descriptors says nothing about the log.
            Ok(Err(_)) | Err(_) => return,
        }
    }
    sender.send_replace(Some(found));
}
