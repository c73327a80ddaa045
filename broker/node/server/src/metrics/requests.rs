//! Completed requests by API: their number, their errors and their durations.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use milena_metrics::{Histogram, Meter};
use milena_protocol::api;
use parking_lot::Mutex;

/// More than Kafka's highest API key.
const KEYS: usize = 128;
/// More than the highest version of any API.
const VERSIONS: usize = 20;

/// Indexed by API key. The last two entries are for consumer and follower fetches. An entry is allocated at the API's
/// first request.
#[derive(Debug)]
pub struct Requests([OnceLock<Box<CompletedRequests>>; KEYS + 2]);

/// The completed requests of one API.
#[derive(Debug, Default)]
pub struct CompletedRequests {
    pub versions: [Meter; VERSIONS],
    pub without_error: Meter,
    pub errors: Mutex<BTreeMap<i16, Meter>>,
    pub durations: Histogram,
}

/// As in Kafka, a Fetch counts under its own name, and under one of these without its errors.
const PARTS_OF_FETCH: [&str; 2] = ["FetchConsumer", "FetchFollower"];

impl Default for Requests {
    fn default() -> Self {
        Self([const { OnceLock::new() }; KEYS + 2])
    }
}

impl Requests {
    /// Counts a completed request. An API key that Kafka does not have is ignored.
    pub(crate) fn add(&self, key: i16, version: i16, is_replication: bool, errors: &[(i16, u32)], took: Duration) {
        let Some(completed) = self.0[..KEYS].get(key as usize) else { return };
        let completed = completed.get_or_init(Box::default);
        completed.add(version, took);
        if key == ApiKey::Fetch as i16 {
            self.0[KEYS + usize::from(is_replication)].get_or_init(Box::default).add(version, took);
        }

        if errors.is_empty() {
            completed.without_error.add(1);
        }
        for (code, count) in errors {
            completed.errors.lock().entry(*code).or_default().add((*count).into());
        }
    }

    /// Returns the APIs that have had a request, under Kafka's names for their metrics.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &CompletedRequests)> {
        self.0.iter().enumerate().filter_map(|(key, completed)| {
            let name = if key < KEYS { api::find(key as i16)?.name } else { PARTS_OF_FETCH[key - KEYS] };
            Some((name, &**completed.get()?))
        })
    }
}

impl CompletedRequests {
    fn add(&self, version: i16, took: Duration) {
        if let Some(meter) = self.versions.get(version as usize) {
            meter.add(1);
        }
        self.durations.add(took);
    }
}
