//! What the threads of the stand-in and the test share.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::Value;

use super::{api::uid_of, sandbox::Sandbox};
use crate::Outcome;

/// A fault of all pods with a name, until the test removes it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The container is killed, and none starts.
    Down,
    /// A container that starts gets little traffic.
    Slow,
    /// A container that starts blocks when it opens this file.
    Stalled(String),
}

#[derive(Default)]
pub(super) struct State {
    /// As last listed.
    pub(super) pods: Vec<Value>,
    pub(super) services: Vec<Value>,
    /// By the name of the pod.
    pub(super) troubles: BTreeMap<String, Trouble>,
    /// By the uid of the pod.
    pub(super) sandboxes: BTreeMap<String, Arc<Sandbox>>,
    /// The names, by uid, of the pods whose container has been ready and has got no signal. Each change adds an entry.
    pub(super) serving: Vec<BTreeMap<String, String>>,
}

pub(super) struct Shared {
    /// The folder that a failed test keeps.
    pub(super) logs: PathBuf,
    log: fs::File,
    state: Mutex<State>,
}

impl Shared {
    pub(super) fn new(logs: &Path) -> Outcome<Self> {
        let log = fs::File::options().create(true).append(true).open(logs.join("stand-in.log"))?;
        Ok(Self { logs: logs.to_owned(), log, state: Mutex::default() })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with this lock")
    }

    pub(super) fn pod(&self, uid: &str) -> Option<Value> {
        self.lock().pods.iter().find(|pod| uid_of(pod) == uid).cloned()
    }

    pub(super) fn set_serving(&self, name: &str, uid: &str, is_serving: bool) {
        let mut state = self.lock();
        let mut serving = state.serving.last().cloned().unwrap_or_default();
        let earlier = if is_serving { serving.insert(uid.to_owned(), name.to_owned()) } else { serving.remove(uid) };
        if earlier.is_some() != is_serving {
            state.serving.push(serving);
            self.log(&format!("{name}: {}", if is_serving { "serves" } else { "stops serving" }));
        }
    }

    /// Writes a line with the time of day in UTC.
    pub(super) fn log(&self, line: &str) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (hours, minutes, seconds) = (now.as_secs() / 3600 % 24, now.as_secs() / 60 % 60, now.as_secs() % 60);
        let line = format!("{hours:02}:{minutes:02}:{seconds:02},{:03} {line}\n", now.subsec_millis());
        // The log only helps to explain a failure.
        let _ = (&self.log).write_all(line.as_bytes());
    }
}
