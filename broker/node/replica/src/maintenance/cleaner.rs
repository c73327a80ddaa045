//! Log compaction, on threads of its own. In each pass a thread rates all logs, compacts the dirtiest ones for a few seconds, applies
//! retention and writes the checkpoints. After a pass without progress it waits `log.cleaner.backoff.ms`.
//!
//! A log is cleaned by one thread at a time. Its append lock is held only while a cleaned segment replaces the old
//! ones. Undecodable records make a log uncleanable until the next startup, which is logged once. After a full disk the
//! cleaner retries; a disk failure takes the log dir offline. Every `log.cleaner.*` key that is dynamic in Kafka is
//! dynamic here: a change restarts the threads. Source: `LogCleaner`, `LogCleanerManager`.

mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use milena_config::BrokerSettings;
use milena_integrity::Integrity;
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::compaction::{Cleanable, Cleaner, CleaningError, CleaningStats, Dirtiness, KeyMapLimits};
use milena_storage::log_dir::OffsetCheckpoint;
use milena_storage::{ReadError, Replacement, StorageError};
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use super::retain;
use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;
use crate::replica::log_dirs::committer::Need;
use crate::replica::partition::Partition;
use crate::replica::repair::rewrite_locks::RewriteGuard;
use throttle::Throttle;

const TARGET: &str = "kafka.log.LogCleaner";
/// A pass begins no further compaction after this time, so that the order of its logs stays current.
const PASS_TIME: Duration = Duration::from_secs(5);
/// How often to check whether a log dir hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check whether the threads of the previous configuration have ended.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The settings that the threads are started with.
#[derive(Clone, Copy, Debug, PartialEq)]
struct CleanerConfig {
    threads: usize,
    key_map: KeyMapLimits,
    read_bytes: usize,
    bytes_per_second_max: f64,
    backoff: Duration,
}

impl CleanerConfig {
    fn of(settings: &BrokerSettings) -> Self {
        let threads = if settings.log_cleaner_enable { settings.log_cleaner_threads.max(0) as usize } else { 0 };
        let shares = threads.max(1);
        Self {
            threads,
            key_map: KeyMapLimits {
                bytes: usize::try_from(settings.log_cleaner_dedupe_buffer_size).unwrap_or(0) / shares,
                load_factor: settings.log_cleaner_io_buffer_load_factor,
            },
            // One half is for reading, as in Kafka.
            read_bytes: settings.log_cleaner_io_buffer_size.max(0) as usize / shares / 2,
            bytes_per_second_max: settings.log_cleaner_io_max_bytes_per_second,
            backoff: Duration::from_millis(settings.log_cleaner_backoff_ms.max(0).unsigned_abs()),
        }
    }
}

/// Runs the threads until `stop` turns true. Owned by maintenance.
pub(super) async fn run(node: Arc<ReplicaNode>, mut stop: watch::Receiver<bool>) {
    let logs = Arc::new(Logs::default());
    let mut changes = node.live.changes();
    let mut aborted: Vec<JoinHandle<()>> = Vec::new();
    loop {
        changes.mark_unchanged();
        let config = CleanerConfig::of(&node.settings());
        let mut threads = Threads::start(&node, &logs, config);
        let may_need_spares = !threads.running.is_empty() && node.replicas.directories().len() > 1;
        let is_stopped = loop {
            tokio::select! {
                never = threads.shared.run_without_thread(), if env::has_one_thread() && config.threads > 0 => match never {},
                () = tokio::time::sleep(HANG_CHECK_INTERVAL), if may_need_spares => threads.start_spares(),
                _ = stop.wait_for(|stop| *stop) => break true,
                changed = changes.changed() => match changed {
                    Ok(()) if CleanerConfig::of(&node.settings()) == config => {}
                    Ok(()) => break false,
                    Err(_) => break true,
                },
            }
        };
        aborted.extend(threads.abort());
        if is_stopped {
            break;
        }

        // A thread that is blocked in a hanging log dir must not keep the new threads from the other log dirs.
        let hangs = || node.replicas.directories().iter().any(|directory| directory.health.progress.hangs());
        while !aborted.iter().all(JoinHandle::is_finished) && !hangs() {
            tokio::time::sleep(END_CHECK_INTERVAL).await;
        }
        aborted.retain(|thread| !thread.is_finished());
    }

    let join = move || {
        for thread in aborted {
            // A panic there has been printed by its own thread.
            let _ = thread.join();
        }
    };
    _ = env::spawn_blocking(FewTasks::OfNode, join).await;
}

/// The cleaner threads of one configuration.
struct Threads {
    shared: Arc<Shared>,
    running: Vec<JoinHandle<()>>,
    /// By log dir: see [`Threads::start_spares`].
    spares: BTreeMap<usize, JoinHandle<()>>,
}

/// What the threads of one configuration share.
struct Shared {
    node: Arc<ReplicaNode>,
    logs: Arc<Logs>,
    config: CleanerConfig,
    throttle: Mutex<Throttle>,
    stopping: AtomicBool,
    /// Held by a thread from its check of `stopping` until it sleeps.
    sleeping: Mutex<()>,
    wake: Condvar,
}

impl Threads {
    fn start(node: &Arc<ReplicaNode>, logs: &Arc<Logs>, config: CleanerConfig) -> Self {
        let shared = Arc::new(Shared {
            node: Arc::clone(node),
            logs: Arc::clone(logs),
            config,
            throttle: Mutex::new(Throttle::new(config.bytes_per_second_max, node.clock.monotonic())),
            stopping: AtomicBool::new(false),
            sleeping: Mutex::new(()),
            wake: Condvar::new(),
        });
        let ids = (0..config.threads).filter(|_| !env::has_one_thread());
        let running = ids.filter_map(|id| shared.spawn(id, |_| true)).collect();
        Self { shared, running, spares: BTreeMap::new() }
    }

    /// Runs one more thread for as long as a log dir hangs. The other threads may have blocked there before the hang was detected.
    fn start_spares(&mut self) {
        self.spares.retain(|_, thread| !thread.is_finished());
        for log_dir in 0..self.shared.node.replicas.directories().len() {
            if self.shared.hangs(log_dir) && !self.spares.contains_key(&log_dir) {
                let id = self.shared.config.threads + log_dir;
                let thread = self.shared.spawn(id, move |shared| shared.hangs(log_dir));
                self.spares.extend(thread.map(|thread| (log_dir, thread)));
            }
        }
    }

    /// Aborts the running compactions, and returns the threads, which end soon.
    fn abort(self) -> Vec<JoinHandle<()>> {
        self.shared.stopping.store(true, Ordering::Release);
        drop(self.shared.sleeping.lock());
        self.shared.wake.notify_all();
        self.running.into_iter().chain(self.spares.into_values()).collect()
    }
}

/// The state of logs that survives a restart of the threads.
#[derive(Default)]
struct Logs {
    /// Logs whose records cannot be decoded, with their log dir and the `max.decompressed.message.bytes` of that
    /// attempt.
    uncleanable: Mutex<BTreeMap<TopicIdPartition, (usize, usize)>>,
    /// Logs that could not be cleaned because the disk was full. The warning is logged once for each.
    disk_full: Mutex<BTreeSet<TopicIdPartition>>,
}

/// A log that was due when a pass rated it. It holds no segments, so that retention can free their files meanwhile.
struct Candidate {
    partition: Arc<Partition>,
    log_dir: usize,
    /// See [`Cleanable::truncations`].
    truncations: u64,
    dirtiness: Dirtiness,
}

/// How the cleaning of a log ended.
enum Outcome {
    Cleaned(CleaningStats),
    /// The log has changed or must not be cleaned now, or the cleaner is stopping.
    Aborted,
}

impl Shared {
    /// Starts a thread that runs passes while `is_needed` holds.
    fn spawn(
        self: &Arc<Self>,
        id: usize,
        is_needed: impl Fn(&Self) -> bool + Send + 'static,
    ) -> Option<JoinHandle<()>> {
        let shared = Arc::clone(self);
        let name = format!("kafka-log-cleaner-thread-{id}");
        let started = std::thread::Builder::new().name(name).spawn(move || shared.run(id, is_needed));
        if let Err(error) = &started {
            tracing::error!(
                target: TARGET,
                "cannot start a cleaner thread: {error}. Raise TasksMax or ulimit -u, and restart the broker"
            );
        }
        started.ok()
    }

    fn run(&self, id: usize, is_needed: impl Fn(&Self) -> bool) {
        milena_system::lower_priority_of_thread();
        let _alive = self.node.log_cleaner_metrics.thread_guard();
        let mut cleaner = self.cleaner();
        while !self.is_stopping() && is_needed(self) {
            if !self.pass(id, &mut cleaner) {
                let mut sleeping = self.sleeping.lock();
                if !self.is_stopping() {
                    self.wake.wait_for(&mut sleeping, self.config.backoff);
                }
            }
        }
    }

    /// Runs passes in a simulated node, whose runtime has one thread.
    async fn run_without_thread(&self) -> Infallible {
        let mut cleaner = self.cleaner();
        loop {
            tokio::time::sleep(self.config.backoff).await;
            while self.pass(0, &mut cleaner) {}
        }
    }

    fn cleaner(&self) -> Cleaner {
        Cleaner::new(self.config.key_map, self.config.read_bytes, [rand::random(), rand::random()])
    }

    /// Returns whether the compaction of a log made progress.
    fn pass(&self, id: usize, cleaner: &mut Cleaner) -> bool {
        let has_progressed = self.clean_in_order(id, cleaner, &self.candidates());
        self.retain_compacted();
        self.write_checkpoints();
        has_progressed
    }

    /// Locks the log for this thread until the guard is dropped. Returns `None` if the log is locked or must not be
    /// cleaned.
    fn take(&self, partition: &Partition) -> Option<RewriteGuard<'_>> {
        let turn = self.node.replicas.host().rewriting.take(partition.id())?;
        self.may_clean(partition).then_some(turn)
    }

    /// A log is not cleaned while it is offline or corrupt, while its log dir hangs, and while it is copied or
    /// compared.
    fn may_clean(&self, partition: &Partition) -> bool {
        let host = self.node.replicas.host();
        let is_usable = !partition.is_retired() && !partition.is_offline() && !partition.progress().hangs();
        is_usable
            && host.integrity.of(partition.id(), Integrity::may_compact)
            && !host.holds.has(partition.id(), host.monotonic())
    }

    fn hangs(&self, log_dir: usize) -> bool {
        self.node.replicas.directories().get(log_dir).health.progress.hangs()
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Rates all compacted logs, and returns those that are due, the dirtiest first.
    fn candidates(&self) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        let (mut dirtiest, mut overdue_ms) = (0.0_f64, 0);
        for partition in self.node.replicas.all().into_iter().filter(|partition| partition.reader().is_compacted()) {
            let Some(_turn) = self.take(&partition) else { continue };
            let Some((log, log_dir, dirtiness)) = self.rate(&partition, Offset::MAX) else { continue };
            self.roll_if_overdue(&partition, &log);
            dirtiest = dirtiest.max(dirtiness.cleanable_ratio());
            overdue_ms = overdue_ms.max(dirtiness.overdue_ms);
            if !dirtiness.is_due(log.config()) {
                continue;
            }

            if partition.reader().first_dirty_offset().is_none() {
                // The next checkpoint then lists the log, so a startup accepts its holes under any later policy.
                partition.with_log_in_background(|now| now.cleaned_up_to(&log, dirtiness.first_dirty_offset));
            }
            candidates.push(Candidate { partition, log_dir, truncations: log.truncations(), dirtiness });
        }
        self.node.log_cleaner_metrics.looked(self.node.now(), dirtiest, overdue_ms);
        candidates.sort_by(|one, other| other.dirtiness.cleanable_ratio().total_cmp(&one.dirtiness.cleanable_ratio()));
        candidates
    }

    /// An idle log gets no append that would roll it. A later pass compacts the closed segment, when it is synced.
    fn roll_if_overdue(&self, partition: &Partition, rated: &Cleanable) {
        if rated.config().max_compaction_lag_ms == i64::MAX {
            return;
        }
        match partition.with_log_in_background(|log| log.roll_for_compaction(self.node.clock.bounds().earliest)) {
            Ok(true) => partition.request_commit(Need::Sync),
            Err(StorageError::Disk(error)) => self.on_failure(partition, rated, error.into()),
            // An earlier line has reported why the log is offline.
            Ok(false) | Err(_) => {}
        }
    }

    /// Returns a snapshot of the log, its log dir, and its dirtiness below `end`. `None` if the log cannot be
    /// compacted.
    fn rate(&self, partition: &Partition, end: Offset) -> Option<(Cleanable, usize, Dirtiness)> {
        if self.logs.uncleanable.lock().contains_key(&partition.id()) {
            return None;
        }
        let (mut log, log_dir) = partition.with_log_in_background(|log| (log.cleanable(), partition.log_dir()));
        // Kafka's replicas do not report how far they have compacted.
        if !self.node.image().is_joined() {
            log = log.cleaned_everywhere_below(partition.published().cleaned_everywhere);
        }
        if !log.config().cleanup_policy.compact || log.config().is_retention_paused {
            return None;
        }
        match log.dirtiness(partition.last_stable_offset().min(end), self.node.clock.bounds().earliest) {
            Ok(dirtiness) => Some((log, log_dir, dirtiness)),
            Err(error) => {
                self.on_failure(partition, &log, error.into());
                None
            }
        }
    }

    /// Compacts the logs until the time of the pass is over or one fails. Returns whether any made progress.
    fn clean_in_order(&self, id: usize, cleaner: &mut Cleaner, candidates: &[Candidate]) -> bool {
        let replicas = &self.node.replicas;
        let deadline = self.node.clock.monotonic() + PASS_TIME;
        let mut checkpointed_dirs = BTreeSet::new();
        let mut has_progressed = false;
        for Candidate { partition, log_dir, truncations, dirtiness: rated } in candidates {
            // Without progress the thread would sleep next, although logs are due.
            if self.is_stopping() || (has_progressed && self.node.clock.monotonic() >= deadline) {
                break;
            }

            // The checkpoints of this pass cover a log only as it was rated: not the records appended since, and not
            // after a truncation.
            let Some(_turn) = self.take(partition) else { continue };
            let Some((log, _, dirtiness)) = self.rate(partition, rated.first_uncleanable_offset) else { continue };
            if log.truncations() != *truncations || !dirtiness.is_due(log.config()) {
                continue;
            }

            // This lists all candidates of the log dir as compacted. Their holes then also lie below their recovery
            // points, even if an operator removes the cleaner's checkpoint. A failure is reported where it happens, and
            // a full disk must not stop the compaction that frees disk space.
            if !checkpointed_dirs.contains(log_dir) && replicas.directories().write_bounds(*log_dir, &replicas.all()) {
                checkpointed_dirs.insert(*log_dir);
            }

            match self.clean_and_report(id, cleaner, partition, &log, &dirtiness) {
                Ok(has_advanced) => has_progressed |= has_advanced,
                Err(error) => {
                    self.on_failure(partition, &log, error);
                    break;
                }
            }
        }
        has_progressed
    }

    /// Returns whether the log's first dirty offset has advanced.
    fn clean_and_report(
        &self,
        id: usize,
        cleaner: &mut Cleaner,
        partition: &Partition,
        log: &Cleanable,
        dirtiness: &Dirtiness,
    ) -> Result<bool, CleaningError> {
        let started = self.node.clock.monotonic();
        let cleaned = match self.clean(cleaner, partition, log, dirtiness) {
            Err(_) if partition.with_log_in_background(|now| now.was_cut_since(log)) => Outcome::Aborted,
            cleaned => cleaned?,
        };
        match cleaned {
            Outcome::Cleaned(stats) => {
                let elapsed = self.node.clock.monotonic().saturating_sub(started);
                self.node.log_cleaner_metrics.cleaned(&stats, elapsed);
                self.logs.disk_full.lock().remove(&partition.id());
                tracing::info!(
                    target: TARGET,
                    "Log cleaner thread {id} cleaned log {} (dirty section = [{}, {}]) in {:.1} seconds: {} bytes ({} messages) before, {} ({}) after",
                    partition.topic_partition, dirtiness.first_dirty_offset, dirtiness.first_uncleanable_offset,
                    elapsed.as_secs_f64(), stats.bytes_read, stats.records_read, stats.bytes_written, stats.records_written
                );
                if stats.held_batches > 0 {
                    tracing::info!(
                        target: TARGET,
                        "{} keeps {} batches of tombstones and transaction markers for longer than \
                         delete.retention.ms. They stay until every replica has compacted its log past them. The \
                         slowest replica has compacted only the offsets below {}. If a broker is down, start it or \
                         reassign its partitions",
                        partition.topic_partition, stats.held_batches, partition.published().cleaned_everywhere
                    );
                }
                // Without progress the same log would be chosen again at once.
                Ok(partition.reader().first_dirty_offset() > Some(dirtiness.first_dirty_offset))
            }
            Outcome::Aborted => Ok(false),
        }
    }

    fn clean(
        &self,
        cleaner: &mut Cleaner,
        partition: &Partition,
        source: &Cleanable,
        dirtiness: &Dirtiness,
    ) -> Result<Outcome, CleaningError> {
        let mut pace = |bytes: usize| {
            let wait = self.throttle.lock().wait_after(bytes, self.node.clock.monotonic());
            if !wait.is_zero() {
                let mut sleeping = self.sleeping.lock();
                if !self.is_stopping() {
                    self.wake.wait_for(&mut sleeping, wait);
                }
            }
            !self.is_stopping() && self.may_clean(partition)
        };
        let ended = |error: CleaningError| match error {
            CleaningError::Stopped => Ok(Outcome::Aborted),
            error @ CleaningError::Read(_) => Err(error),
        };
        let now = self.node.clock.bounds();
        let log = if now.is_certain() { source.clone() } else { source.clone().without_new_horizons() };
        let mut round = match cleaner.begin(log, dirtiness, now.earliest, &mut pace) {
            Ok(round) => round,
            Err(error) => return ended(error),
        };
        loop {
            let last_records = partition.with_log_in_background(|log| log.last_records());
            let cleaned = match round.next(&last_records, &mut pace) {
                Ok(Some(cleaned)) => cleaned,
                Ok(None) => break,
                Err(error) => return ended(error),
            };
            match partition.with_log_in_background(|log| log.replace_segments(&cleaned)) {
                Ok(Replacement::Done(deletion)) => self.node.replicas.schedule_deletion(partition.log_dir(), deletion),
                Ok(Replacement::Outdated) | Err(StorageError::Offline | StorageError::Broken(_)) => {
                    return Ok(Outcome::Aborted);
                }
                Err(StorageError::Disk(error)) => return Err(error.into()),
                Err(StorageError::Corrupt(corruption)) => return Err(ReadError::Corrupt(corruption).into()),
                Err(
                    StorageError::InconsistentTopicId(_)
                    | StorageError::DirectoryInUse(_)
                    | StorageError::OffsetOutOfRange(_),
                ) => {
                    unreachable!("replacing a compacted segment cannot fail with a topic id error or an offset error")
                }
            }
        }
        partition.with_log_in_background(|log| log.cleaned_up_to(source, round.end_offset()));
        partition.report_compaction();
        Ok(Outcome::Cleaned(round.stats()))
    }

    /// Handles disk errors and corruption as any other read does. Undecodable records, which only the cleaner notices,
    /// make the log uncleanable.
    fn on_failure(&self, partition: &Partition, log: &Cleanable, error: CleaningError) {
        let name = &partition.topic_partition;
        match error {
            CleaningError::Stopped | CleaningError::Read(ReadError::OffsetOutOfRange(_)) => {}
            CleaningError::Read(ReadError::Disk(error)) => {
                if error.is_full() && self.logs.disk_full.lock().insert(partition.id()) {
                    tracing::warn!(target: TARGET, "{name} cannot be compacted until disk space is freed: {error}");
                }
                let _ = partition.on_read_failure(error);
            }
            CleaningError::Read(ReadError::Corrupt(corruption)) => _ = partition.on_corruption(&corruption),
            CleaningError::Read(ReadError::Undecodable(reason)) => {
                tracing::warn!(
                    target: TARGET,
                    "{name} is marked as uncleanable until the broker restarts, so it is not compacted: {reason}. If a \
                     record exceeds max.decompressed.message.bytes, raise that limit, which needs no restart. \
                     Otherwise find the producer of the batch"
                );
                let attempt = (partition.log_dir(), log.config().record_bytes_max());
                self.logs.uncleanable.lock().insert(partition.id(), attempt);
            }
        }
    }

    /// The cleaner applies retention to compacted logs, as in Kafka: it deletes segments below the log start, and with
    /// `compact,delete` also old segments.
    fn retain_compacted(&self) {
        let partitions = self.node.replicas.all();
        {
            let mut uncleanable = self.logs.uncleanable.lock();
            // A higher limit may let the next attempt succeed.
            uncleanable.retain(|known, (_, limit)| {
                partitions.iter().any(|it| it.id() == *known && it.config().record_bytes_max() <= *limit)
            });
            self.node.log_cleaner_metrics.uncleanable(uncleanable.values().map(|(log_dir, _)| *log_dir));
        }
        for partition in partitions.iter().filter(|partition| partition.reader().is_compacted()) {
            if let Some(_turn) = self.take(partition) {
                retain(&self.node, partition);
            }
        }
    }

    /// Saves how far the logs are compacted. After a crash before this, the compactions of the pass are only repeated.
    fn write_checkpoints(&self) {
        let directories = self.node.replicas.directories();
        for log_dir in (0..directories.len()).filter(|log_dir| !self.hangs(*log_dir)) {
            // The partitions are listed again, because the previous log dir may have blocked for a long time.
            directories.write_checkpoint(log_dir, OffsetCheckpoint::Cleaner, &self.node.replicas.all(), |partition| {
                partition.reader().first_dirty_offset()
            });
        }
    }
}
