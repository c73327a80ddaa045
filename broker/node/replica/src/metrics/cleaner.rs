//! Metrics of the cleaner threads, under Kafka's names.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use milena_protocol::Timestamp;
use milena_storage::compaction::CleaningStats;
use parking_lot::Mutex;

/// Gauges and counters of log compaction.
#[derive(Debug, Default)]
pub struct LogCleanerMetrics {
    /// `kafka.log:type=LogCleaner,name=max-buffer-utilization-percent`, of the last cleaning.
    pub max_buffer_utilization_percent: AtomicU64,
    /// `kafka.log:type=LogCleaner,name=cleaner-recopy-percent`, of the last cleaning.
    pub cleaner_recopy_percent: AtomicU64,
    /// `kafka.log:type=LogCleaner,name=max-clean-time-secs`, of the last cleaning.
    pub max_clean_time_secs: AtomicU64,
    /// `kafka.log:type=LogCleaner,name=max-compaction-delay-secs`.
    pub max_compaction_delay_secs: AtomicU64,
    /// `kafka.log:type=LogCleaner,name=DeadThreadCount`.
    pub dead_thread_count: AtomicU64,
    /// `kafka.log:type=LogCleanerManager,name=max-dirty-percent`.
    pub max_dirty_percent: AtomicU64,
    /// When a thread last looked for a dirty log, from which `kafka.log:type=LogCleanerManager,name=time-since-last-run-ms` counts.
    pub time_of_last_run: AtomicI64,
    /// `kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count,logDirectory=…`, by the number of the log dir.
    pub uncleanable_partitions_count: Mutex<BTreeMap<usize, u64>>,
    /// Bytes read of all segments that were cleaned.
    pub bytes_read_total: AtomicU64,
    /// Bytes written to the segments that replace them.
    pub bytes_written_total: AtomicU64,
}

/// Counts a thread that ends by a panic.
pub(crate) struct ThreadGuard<'a>(&'a LogCleanerMetrics);

impl Drop for ThreadGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.dead_thread_count.fetch_add(1, Relaxed);
        }
    }
}

impl LogCleanerMetrics {
    pub(crate) fn thread_guard(&self) -> ThreadGuard<'_> {
        ThreadGuard(self)
    }

    pub(crate) fn looked(&self, now: Timestamp, dirtiest: f64, overdue_ms: i64) {
        self.time_of_last_run.store(now, Relaxed);
        self.max_dirty_percent.store((dirtiest * 100.0) as u64, Relaxed);
        self.max_compaction_delay_secs.store(overdue_ms.unsigned_abs() / 1000, Relaxed);
    }

    pub(crate) fn cleaned(&self, stats: &CleaningStats, elapsed: Duration) {
        self.max_buffer_utilization_percent.store((stats.buffer_utilization * 100.0) as u64, Relaxed);
        self.cleaner_recopy_percent.store(stats.bytes_written * 100 / stats.bytes_read.max(1), Relaxed);
        self.max_clean_time_secs.store(elapsed.as_secs(), Relaxed);
        self.bytes_read_total.fetch_add(stats.bytes_read, Relaxed);
        self.bytes_written_total.fetch_add(stats.bytes_written, Relaxed);
    }

    pub(crate) fn uncleanable(&self, log_dirs: impl Iterator<Item = usize>) {
        let mut counts = self.uncleanable_partitions_count.lock();
        counts.clear();
        for log_dir in log_dirs {
            *counts.entry(log_dir).or_default() += 1;
        }
    }
}
