//! Turns counts into rates every five seconds, and reads the values that are too slow to read during a scrape.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use milena_metrics::Meter;
use milena_metrics::activity::Sample;
use milena_replica::env::{self, FewTasks};
use milena_replica::metrics::traffic::Counted;
use milena_server::node::Node;
use milena_storage::disk::Space;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::Watched;

const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum samples in the history, which then covers 15 minutes.
const SAMPLES_MAX: usize = 180;
/// Samples between two counts of the quarantined records. A count lists the whole log dir.
const QUARANTINE_COUNT_ROUNDS: u64 = 6;

/// The values that the sampler measures itself.
#[derive(Debug, Default)]
pub(super) struct Sampled {
    /// Nanoseconds for which an average worker thread was idle.
    pub(super) idle: Meter,
    /// Metadata records appended as the leader of the quorum. `fetched` counts those received from the leader.
    pub(super) appended: Meter,
    pub(super) fetched: Meter,
    pub(super) commits: Meter,
    pub(super) commit_micros: Meter,
    /// The disk space of each log dir, by index.
    pub(super) space: Mutex<BTreeMap<usize, Space>>,
}

/// Takes samples until the node stops.
pub(super) async fn run(node: Arc<Node>, watched: Arc<Watched>, has_metrics_port: bool) {
    let mut queries: BTreeMap<usize, JoinHandle<()>> = BTreeMap::new();
    let (mut then, mut was_busy, mut offset) = (Instant::now(), busy(&watched.runtime), node.controller.image().offset);
    let mut round = 0_u64;
    while !watched.is_stopping() {
        for (log_dir, directory) in node.replicas.directories().iter().enumerate() {
            // The operator may have removed quarantined records.
            let counts_quarantined = directory.has_new_quarantined()
                || (directory.quarantined().0 > 0 && round.is_multiple_of(QUARANTINE_COUNT_ROUNDS));
            // Wait for the previous query, so that a hanging disk blocks only one thread.
            if (has_metrics_port || counts_quarantined) && queries.get(&log_dir).is_none_or(JoinHandle::is_finished) {
                queries.insert(log_dir, query_disk(&node, &watched, log_dir, counts_quarantined));
            }
        }
        round += 1;
        sleep(INTERVAL).await;

        let (now, is_busy, next_offset) = (Instant::now(), busy(&watched.runtime), node.controller.image().offset);
        let (interval, sampled) = (now - then, &watched.sampled);
        sampled.idle.add(interval.saturating_sub(is_busy.saturating_sub(was_busy)).as_nanos() as u64);
        let leads = node.controller.quorum().leader.is_some_and(|leader| leader.id == node.id);
        if leads { &sampled.appended } else { &sampled.fetched }.add((next_offset - offset).max(0) as u64);
        let statistics = node.controller.statistics();
        sampled.commits.add(statistics.commits.load(Relaxed) - sampled.commits.count());
        sampled.commit_micros.add(statistics.commit_micros.load(Relaxed) - sampled.commit_micros.count());
        for meter in [&sampled.idle, &sampled.appended, &sampled.fetched, &sampled.commits, &sampled.commit_micros] {
            meter.tick(interval);
        }
        (then, was_busy, offset) = (now, is_busy, next_offset);

        let sample = tick(&node, interval);
        let mut history = node.counters.history.lock();
        if history.len() == SAMPLES_MAX {
            history.pop_front();
        }
        history.push_back(sample);
    }
}

fn query_disk(node: &Arc<Node>, watched: &Arc<Watched>, log_dir: usize, counts_quarantined: bool) -> JoinHandle<()> {
    let (node, watched) = (Arc::clone(node), Arc::clone(watched));
    tokio::spawn(async move {
        let space = node.replicas.directories().space(log_dir).await;
        match space {
            Some(mut space) => {
                // The metrics show the space that is free now.
                space.usable_bytes = space.usable_bytes.saturating_sub(node.replicas.kept_bytes_on(space.device));
                watched.sampled.space.lock().insert(log_dir, space);
            }
            None => _ = watched.sampled.space.lock().remove(&log_dir),
        }
        if counts_quarantined {
            _ = env::spawn_blocking(FewTasks::OfNode, move || node.replicas.directories().count_quarantined(log_dir))
                .await;
        }
    })
}

/// Returns how long an average worker thread has been busy.
fn busy(runtime: &Handle) -> Duration {
    let metrics = runtime.metrics();
    let all: Duration = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
    all / metrics.num_workers() as u32
}

/// Ends an interval for every counter of the node.
fn tick(node: &Node, interval: Duration) -> Sample {
    let (counters, traffic) = (&node.counters, &node.replicas.host().traffic);
    let tick = |meter: &Meter| meter.tick(interval);
    traffic.topics().iter().flat_map(|(_, meters)| &meters.0).chain(&traffic.total.0).for_each(tick);
    counters.clients.open().iter().flat_map(|it| [&it.requests, &it.bytes_in, &it.bytes_out]).for_each(tick);
    [&traffic.replication_bytes_in, &traffic.replication_bytes_out].into_iter().for_each(tick);
    let requests =
        node.replicas.host().remote.get().into_iter().flat_map(|it| [&it.copies, &it.fetches, &it.deletions]);
    requests.flat_map(|counts| [&counts.requests, &counts.errors, &counts.bytes]).for_each(tick);
    [&counters.isr_shrinks, &counters.isr_expands, &counters.unclean_elections].into_iter().for_each(tick);
    let shares = &node.shares.counts;
    [&shares.accepted, &shares.released, &shares.rejected, &shares.renewed, &shares.lock_timeouts]
        .into_iter()
        .chain([&shares.dead_letters, &shares.dead_letter_requests, &shares.failed_dead_letter_requests])
        .for_each(tick);

    let [messages_in, bytes_in, bytes_out] = [Counted::MessagesIn, Counted::BytesIn, Counted::BytesOut]
        .map(|counted| traffic.total.of(counted).rates().last);
    let mut sample = Sample { time_ms: node.now(), messages_in, bytes_in, bytes_out, ..Sample::default() };
    for (name, completed) in counters.requests.all() {
        completed
            .versions
            .iter()
            .chain([&completed.without_error])
            .chain(completed.errors.lock().values())
            .for_each(tick);
        let durations = completed.durations.tick();
        if !["Fetch", "FetchFollower"].contains(&name) {
            sample.requests += durations.count() as f64 / interval.as_secs_f64();
        }
        if name == "Produce" {
            (sample.produce_p50_ms, sample.produce_p99_ms) = (durations.quantile_ms(0.5), durations.quantile_ms(0.99));
        }
    }
    sample
}
