//! Answered requests by API: how many, with which errors, and how long they took.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use milena_metrics::{Histogram, Meter};
use milena_protocol::api;
use parking_lot::Mutex;

/// More than Kafka's highest API key.
const KEYS: usize = 128;
/// More than the highest version of any API.
const VERSIONS: usize = 20;

/// The last entry is for the Fetch of followers. An API takes memory from its first request on.
#[derive(Debug)]
pub(crate) struct Requests([OnceLock<Box<Answered>>; KEYS + 1]);

/// The answered requests of one API.
#[derive(Debug, Default)]
pub(crate) struct Answered {
    pub(crate) versions: [Meter; VERSIONS],
    pub(crate) without_error: Meter,
    pub(crate) errors: Mutex<BTreeMap<i16, Meter>>,
    pub(crate) durations: Histogram,
}

/// The name of the Fetch of followers.
pub(crate) const FETCH_FOLLOWER: &str = "FetchFollower";

impl Default for Requests {
    fn default() -> Self {
        Self([const { OnceLock::new() }; KEYS + 1])
    }
}

impl Requests {
    /// The counters of an API; `None` for a key that Kafka does not have.
    pub(crate) fn of(&self, key: i16, is_replication: bool) -> Option<&Answered> {
        let index = usize::try_from(key).ok().filter(|key| *key < KEYS)?;
        Some(self.0[if is_replication { KEYS } else { index }].get_or_init(Box::default))
    }

    /// The APIs that were asked, under Kafka's names for their metrics.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &Answered)> {
        self.0.iter().enumerate().filter_map(|(key, answered)| {
            let name = match key {
                KEYS => FETCH_FOLLOWER,
                _ if key == ApiKey::Fetch as usize => "FetchConsumer",
                _ => api::find(key as i16)?.name,
            };
            Some((name, &**answered.get()?))
        })
    }
}

impl Answered {
    pub(crate) fn add(&self, version: i16, errors: &[(i16, u32)], took: Duration) {
        if let Some(meter) = self.versions.get(version as usize) {
            meter.add(1);
        }
        self.durations.add(took);
        if errors.is_empty() {
            return self.without_error.add(1);
        }

        let mut meters = self.errors.lock();
        for (code, count) in errors {
            meters.entry(*code).or_default().add((*count).into());
        }
    }
}

/// Kafka's name of an error code, such as `NOT_LEADER_OR_FOLLOWER`.
pub(crate) fn error_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else { return "NONE".to_owned() };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        name.extend((letter.is_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_uppercase());
    }
    name
}
