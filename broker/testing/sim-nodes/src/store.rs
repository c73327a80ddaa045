//! The store of tiered storage. At times it fails, damages what it sends, stalls, and completes requests long after their answer.
//!
//! After an accident, it also refuses uploads or removals or lacks an object, and a node may have a store of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use milena_object_store::{Failure, Filter, REQUEST_TIMEOUT, Store, StoreFuture};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::world::{Kind, up_to};
use crate::{host, process};

const LATENCY_MAX: Duration = Duration::from_millis(100);
const PHASE_MAX: Duration = Duration::from_secs(8);
const LATENESS_MAX: Duration = Duration::from_secs(10);
/// The first four are those of a world without accidents.
const PHASES: [Phase; 7] =
    [Phase::Works, Phase::Works, Phase::Fails, Phase::Stalls, Phase::Works, Phase::SlowsDown, Phase::RefusesRemovals];
/// The number of the store that all nodes of the site 0 should have. The others have that of their site or their node.
const SHARED: i32 = 0;

static STATE: Mutex<State> = Mutex::new(State {
    stores: BTreeMap::new(),
    astray: BTreeSet::new(),
    home: None,
    lost: None,
    phase: Phase::Works,
    late: Vec::new(),
    failed_at: None,
});

/// The objects that are being written, each with the host that writes it. A name lives as long as its request.
static UPLOADS: Mutex<Vec<(i32, Weak<str>)>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Works,
    /// Half of the requests fail.
    Fails,
    /// Requests wait for the next phase.
    Stalls,
    /// Uploads get 503.
    SlowsDown,
    RefusesRemovals,
}

type Objects = BTreeMap<String, Bytes>;
/// Writes an object, or removes it.
type Change = (String, Option<Bytes>);

struct State {
    stores: BTreeMap<i32, Objects>,
    /// The nodes that have a store of their own.
    astray: BTreeSet<i32>,
    /// The store that has the first committed object, and so must have all.
    home: Option<i32>,
    /// An object that the store lacks, from the operator's copy.
    lost: Option<(String, Bytes)>,
    phase: Phase,
    /// Changes of failed requests, with their stores, and when they take effect.
    late: Vec<(Duration, i32, Change)>,
    /// The last moment at which the store did not work.
    failed_at: Option<Duration>,
}

impl State {
    fn objects(&mut self, store: i32) -> &mut Objects {
        self.stores.entry(store).or_default()
    }

    fn apply(&mut self, store: i32, (name, bytes): Change) {
        match bytes {
            Some(bytes) => self.objects(store).insert(name, bytes),
            None => self.objects(store).remove(&name),
        };
    }

    fn works(&self) -> bool {
        self.phase == Phase::Works && self.astray.is_empty() && self.lost.is_none()
    }
}

/// What the nodes talk to.
#[derive(Debug)]
pub(crate) struct Simulated;

/// Changes the phase until the trouble is over, and completes late requests.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let phases = if cluster.world.has(Kind::StoreAccidents) { PHASES.len() } else { 4 };
    let mut phase_ends = process::now() + PHASE_MAX;
    loop {
        sleep(LOOK_AGAIN).await;
        let (now, mut state) = (process::now(), STATE.lock());
        if !state.works() {
            state.failed_at = Some(now);
        }
        if cluster.trouble_left().is_zero() {
            state.phase = Phase::Works;
        } else if now >= phase_ends {
            state.phase = PHASES[rand::random_range(0..phases)];
            phase_ends = now + up_to(PHASE_MAX);
            tracing::info!("STORE {:?}", state.phase);
        }
        for (_, store, change) in state.late.extract_if(.., |(due, ..)| *due <= now).collect::<Vec<_>>() {
            state.apply(store, change);
        }
    }
}

/// Whether it has an object.
pub(crate) fn is_used() -> bool {
    STATE.lock().stores.values().any(|objects| !objects.is_empty())
}

/// The names of the objects that a host is writing now.
pub(crate) fn uploads(host: i32) -> Vec<Arc<str>> {
    UPLOADS.lock().iter().filter(|(writer, _)| *writer == host).filter_map(|(_, name)| name.upgrade()).collect()
}

/// Whether it may be the cause of an error that a client gets now.
pub(crate) fn has_failed_lately() -> bool {
    let state = STATE.lock();
    !state.works() || state.failed_at.is_some_and(|time| process::now() < time + REQUEST_TIMEOUT)
}

/// A committed object, for the checks.
pub(crate) fn object(name: &str) -> Option<Bytes> {
    let state = &mut *STATE.lock();
    let has_it = |(store, objects): (&i32, &Objects)| objects.contains_key(name).then_some(*store);
    state.home = state.home.or_else(|| state.stores.iter().find_map(has_it));
    let lost = state.lost.as_ref().filter(|(lost, _)| lost == name).map(|(_, bytes)| bytes);
    lost.or(state.stores.get(&state.home?)?.get(name)).cloned()
}

/// Gives a node an empty store of its own.
pub(crate) fn separate(id: i32) {
    STATE.lock().astray.insert(id);
}

/// Copies the own stores of all nodes into the shared one, and gives them that. No node may run.
pub(crate) fn unite() {
    let mut state = STATE.lock();
    let all = std::mem::take(&mut state.stores).into_values().flatten();
    state.objects(SHARED).extend(all);
    state.astray.clear();
    state.home = None;
}

/// Takes an object out of the shared store, until [`put_back`].
pub(crate) fn lose(name: &str) {
    let mut state = STATE.lock();
    state.lost = state.objects(SHARED).remove_entry(name);
}

/// Whether no node has uploaded the lost object again. What one has uploaded must have the same bytes.
pub(crate) fn lacks_lost() -> bool {
    let mut state = STATE.lock();
    let Some((name, bytes)) = state.lost.clone() else { return false };
    let found = state.objects(SHARED).get(&name);
    assert!(found.is_none_or(|found| *found == bytes), "{name} is uploaded again with other bytes");
    found.is_none()
}

pub(crate) fn put_back() {
    let mut state = STATE.lock();
    let lost = state.lost.take();
    state.objects(SHARED).extend(lost);
}

/// A request that makes these changes. If it gets no answer, each of them may still take effect.
fn request<T: Send + 'static>(
    changes: Vec<Change>,
    answer: impl FnOnce(&Objects, Phase) -> Option<T> + Send + 'static,
) -> StoreFuture<T> {
    let store = STATE.lock().astray.get(&host::current()).copied().unwrap_or_else(host::site);
    Box::pin(async move {
        sleep(up_to(LATENCY_MAX)).await;
        while STATE.lock().phase == Phase::Stalls {
            sleep(LOOK_AGAIN).await;
        }

        let outcome = {
            let mut state = STATE.lock();
            let (phase, writes) = (state.phase, changes.first().map(|(_, bytes)| bytes.is_some()));
            match (phase, writes) {
                (Phase::Fails, _) if rand::random() => {
                    let late = changes.into_iter().filter(|_| rand::random());
                    state.late.extend(late.map(|change| (process::now() + up_to(LATENESS_MAX), store, change)));
                    Err(Failure::NoResponse.because("the simulated store fails"))
                }
                (Phase::SlowsDown, Some(true)) => Err(Failure::Other.because("503 SlowDown")),
                (Phase::RefusesRemovals, Some(false)) => Err(Failure::Denied.because("403 AccessDenied")),
                _ => {
                    for change in changes {
                        state.apply(store, change);
                    }
                    let found = answer(state.objects(store), phase);
                    found.ok_or_else(|| Failure::NotFound.because("there is no such object"))
                }
            }
        };
        sleep(up_to(LATENCY_MAX)).await;
        outcome
    })
}

impl Store for Simulated {
    fn put(&self, name: String, bytes: Bytes) -> StoreFuture<()> {
        let (upload, mut uploads) = (Arc::<str>::from(name.as_str()), UPLOADS.lock());
        uploads.retain(|(_, name)| name.strong_count() > 0);
        uploads.push((host::current(), Arc::downgrade(&upload)));

        let answer = request(vec![(name, Some(bytes))], |_, _| Some(()));
        Box::pin(async move {
            let answer = answer.await;
            drop(upload);
            answer
        })
    }

    fn get(&self, name: String, bytes_max: u64) -> StoreFuture<Bytes> {
        request(Vec::new(), move |objects, phase| {
            let mut bytes = objects.get(&name)?.to_vec();
            bytes.truncate(bytes_max as usize);
            if phase == Phase::Fails && rand::random_ratio(1, 4) {
                let position = rand::random_range(0..bytes.len());
                bytes[position] ^= 1;
            }
            Some(bytes.into())
        })
    }

    fn list(&self, prefix: String, wanted: Filter, most: usize) -> StoreFuture<Vec<String>> {
        request(Vec::new(), move |objects, _| {
            let all =
                objects.iter().filter_map(|(name, bytes)| Some((name.strip_prefix(&prefix)?, bytes.len() as u64)));
            Some(all.filter(|(name, size)| wanted(name, *size)).take(most).map(|(name, _)| name.to_owned()).collect())
        })
    }

    fn delete(&self, names: Vec<String>) -> StoreFuture<()> {
        request(names.into_iter().map(|name| (name, None)).collect(), |_, _| Some(()))
    }
}
