//! Checks the chart's promise while a test runs: no partition falls below `min.insync.replicas`, and the quorum lasts.
//!
//! The stand-in records every start and stop of a voter, so the check of the quorum misses none. The in-sync replicas are
//! polled from three brokers, many times during the shortest restart of a pod.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use kafka_protocol::messages::MetadataResponse;

use super::state::Shared;
use crate::{
    Outcome,
    raw::{Connection, requests::metadata},
    testbed::records::TOPIC,
};

pub(super) const VOTERS: [&str; 3] = ["kafka-0", "kafka-1", "kafka-2"];
/// The chart's default.
const MIN_INSYNC_REPLICAS: usize = 2;
const INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Watcher {
    shared: Arc<Shared>,
    /// The first entry of `State::serving` that counts.
    from: usize,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Outcome>>,
}

impl Watcher {
    /// All replicas of the topic must be in sync.
    pub(super) fn start(shared: &Arc<Shared>, brokers: [&'static str; 3]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        // A thread for each pod: a connection to a pod that has gone can block for long.
        let threads = brokers.map(|pod| {
            let stop = Arc::clone(&stop);
            thread::spawn(move || watch(pod, &stop))
        });
        let from = shared.lock().serving.len().saturating_sub(1);
        Self { shared: Arc::clone(shared), from, stop, threads: threads.into() }
    }

    /// Fails with all that it has seen.
    pub(super) fn finish(self) -> Outcome {
        self.stop.store(true, Ordering::Release);
        let mut findings = Vec::new();
        for thread in self.threads {
            findings.extend(thread.join().map_err(|_| "a watcher panicked")?.err().map(|error| error.to_string()));
        }
        let has_majority = |serving: &BTreeMap<String, String>| {
            serving.values().filter(|name| VOTERS.contains(&name.as_str())).count() > VOTERS.len() / 2
        };
        if let Some(serving) = self.shared.lock().serving[self.from..].iter().find(|it| !has_majority(it)) {
            findings.push(format!("the quorum ended: only {:?} served", serving.values()));
        }
        if findings.is_empty() { Ok(()) } else { Err(findings.join("\n    ").into()) }
    }
}

/// What a pod knows of the brokers and of the topic.
pub(super) fn view(pod: &str) -> Outcome<MetadataResponse> {
    let mut connection = Connection::open(&format!("{pod}:9092"))?;
    connection.set_answer_timeout(Duration::from_secs(3))?;
    connection.call(9, &metadata(&[TOPIC]))?.response().ok_or_else(|| format!("{pod} does not answer").into())
}

fn watch(pod: &str, stop: &AtomicBool) -> Outcome {
    let mut has_answered = false;
    loop {
        for row in view(pod).into_iter().flat_map(|view| view.topics).flat_map(|topic| topic.partitions) {
            if row.isr_nodes.len() < MIN_INSYNC_REPLICAS {
                return Err(format!("{pod} saw a partition below min.insync.replicas: {row:?}").into());
            }
            has_answered = true;
        }
        if stop.load(Ordering::Acquire) {
            return if has_answered { Ok(()) } else { Err(format!("{pod} never answered the watcher").into()) };
        }
        thread::sleep(INTERVAL);
    }
}
