//! The store of tiered storage. At times it fails, damages what it sends, stalls, and completes requests long after their answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_net::store::{Answer, Failure, Filter, REQUEST_TIMEOUT, Store};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::process;
use crate::world::up_to;

const LATENCY_MAX: Duration = Duration::from_millis(100);
const PHASE_MAX: Duration = Duration::from_secs(8);
const LATENESS_MAX: Duration = Duration::from_secs(10);

static STATE: Mutex<State> =
    Mutex::new(State { objects: BTreeMap::new(), phase: Phase::Works, late: Vec::new(), failed_at: None });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Works,
    /// Half of the requests fail.
    Fails,
    /// Requests wait for the next phase.
    Stalls,
}

/// Writes an object, or removes it.
type Change = (String, Option<Bytes>);

struct State {
    objects: BTreeMap<String, Bytes>,
    phase: Phase,
    /// Changes of failed requests, and when they take effect.
    late: Vec<(Duration, Change)>,
    /// The last moment at which the store did not work.
    failed_at: Option<Duration>,
}

impl State {
    fn apply(&mut self, (name, bytes): Change) {
        match bytes {
            Some(bytes) => self.objects.insert(name, bytes),
            None => self.objects.remove(&name),
        };
    }
}

/// What the nodes talk to.
#[derive(Debug)]
pub(crate) struct Simulated;

/// Changes the phase until the trouble is over, and completes late requests.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut phase_ends = process::now() + PHASE_MAX;
    loop {
        sleep(LOOK_AGAIN).await;
        let (now, mut state) = (process::now(), STATE.lock());
        if state.phase != Phase::Works {
            state.failed_at = Some(now);
        }
        if cluster.trouble_left().is_zero() {
            state.phase = Phase::Works;
        } else if now >= phase_ends {
            state.phase = [Phase::Works, Phase::Works, Phase::Fails, Phase::Stalls][rand::random_range(0..4)];
            phase_ends = now + up_to(PHASE_MAX);
            tracing::info!("STORE {:?}", state.phase);
        }
        for (_, change) in state.late.extract_if(.., |(due, _)| *due <= now).collect::<Vec<_>>() {
            state.apply(change);
        }
    }
}

/// Whether it has an object.
pub(crate) fn is_used() -> bool {
    !STATE.lock().objects.is_empty()
}

/// Whether it may be the cause of an error that a client gets now.
pub(crate) fn has_failed_lately() -> bool {
    let state = STATE.lock();
    state.phase != Phase::Works || state.failed_at.is_some_and(|time| process::now() < time + REQUEST_TIMEOUT)
}

/// An object, for the checks.
pub(crate) fn object(name: &str) -> Option<Bytes> {
    STATE.lock().objects.get(name).cloned()
}

/// A request that makes these changes. If it fails, each of them may still take effect.
fn request<T: Send + 'static>(
    changes: Vec<Change>,
    answer: impl FnOnce(&State) -> Option<T> + Send + 'static,
) -> Answer<T> {
    Box::pin(async move {
        sleep(up_to(LATENCY_MAX)).await;
        while STATE.lock().phase == Phase::Stalls {
            sleep(LOOK_AGAIN).await;
        }

        let outcome = {
            let mut state = STATE.lock();
            if state.phase == Phase::Fails && rand::random() {
                let late = changes.into_iter().filter(|_| rand::random());
                state.late.extend(late.map(|change| (process::now() + up_to(LATENESS_MAX), change)));
                Err(Failure::NoAnswer.because("the simulated store fails"))
            } else {
                for change in changes {
                    state.apply(change);
                }
                answer(&state).ok_or_else(|| Failure::NotFound.because("there is no such object"))
            }
        };
        sleep(up_to(LATENCY_MAX)).await;
        outcome
    })
}

impl Store for Simulated {
    fn put(&self, name: String, bytes: Bytes) -> Answer<()> {
        request(vec![(name, Some(bytes))], |_| Some(()))
    }

    fn get(&self, name: String, bytes_max: u64) -> Answer<Bytes> {
        request(Vec::new(), move |state| {
            let mut bytes = state.objects.get(&name)?.to_vec();
            bytes.truncate(bytes_max as usize);
            if state.phase == Phase::Fails && rand::random_ratio(1, 4) {
                let position = rand::random_range(0..bytes.len());
                bytes[position] ^= 1;
            }
            Some(bytes.into())
        })
    }

    fn list(&self, prefix: String, wanted: Filter, most: usize) -> Answer<Vec<String>> {
        request(Vec::new(), move |state| {
            let names = state.objects.keys().filter_map(|name| name.strip_prefix(&prefix));
            Some(names.filter(|name| wanted(name)).take(most).map(str::to_owned).collect())
        })
    }

    fn delete(&self, names: Vec<String>) -> Answer<()> {
        request(names.into_iter().map(|name| (name, None)).collect(), |_| Some(()))
    }
}
