//! Both clusters, what is known about them, and the step for which the simulation waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::mirror::MirrorState;
use milena_server::node::Node;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::ledger::Ledger;
use super::observer::Observer;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::host::{COPY, SOURCE};
use crate::process;
use crate::simulation::AT_WORK;
use crate::trouble::{Lasting, Trouble};
use crate::world::Kind;

/// Without faults, a step ends within so many times the patience of the checks.
const STEP_MAX: u32 = 4;

/// The other one of the two sites.
pub(super) fn other(site: i32) -> i32 {
    SOURCE + COPY - site
}

/// What the clients and the checks share.
pub(super) struct Pair {
    pub(super) source: Arc<Cluster>,
    pub(super) copy: Arc<Cluster>,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) observer: Mutex<Observer>,
    /// The offsets that the source's group has committed, or tries to.
    pub(super) group_offsets: Mutex<BTreeSet<i64>>,
    /// The last moment at which the link between the clusters was not cut.
    pub(super) linked_at: Mutex<Duration>,
    /// What the brokers have described last, for the report of a violation.
    pub(super) description: Mutex<String>,
    /// The present step, and when it began.
    step: Mutex<(&'static str, Duration)>,
}

impl Pair {
    pub(super) fn new(source: Arc<Cluster>, copy: Arc<Cluster>) -> Arc<Self> {
        Arc::new(Self {
            source,
            copy,
            ledger: Mutex::default(),
            observer: Mutex::default(),
            group_offsets: Mutex::default(),
            linked_at: Mutex::default(),
            description: Mutex::default(),
            step: Mutex::default(),
        })
    }

    pub(super) fn sites(&self) -> [(i32, &Arc<Cluster>); 2] {
        [(SOURCE, &self.source), (COPY, &self.copy)]
    }

    pub(super) fn cluster(&self, site: i32) -> &Arc<Cluster> {
        if site == SOURCE { &self.source } else { &self.copy }
    }

    /// Whether the world of the source has this kind.
    pub(super) fn has(&self, kind: Kind) -> bool {
        self.source.world.has(kind)
    }

    /// That of the slower cluster.
    pub(super) fn patience(&self) -> Duration {
        self.source.world.patience().max(self.copy.world.patience())
    }

    /// Begins a step.
    pub(super) fn begin(&self, step: &'static str) {
        tracing::info!("STEP {step}");
        *self.step.lock() = (step, process::now());
    }

    /// Checks the copy, and that the present step does not take too long.
    pub(super) fn look(&self) -> Result<(), String> {
        let now = process::now();
        if !Trouble::Lost(COPY + 1, SOURCE + 1).is_present() {
            *self.linked_at.lock() = now;
        }

        // The observer knows only one direction.
        if !self.has(Kind::Standby) {
            let mut ledger = self.ledger.lock();
            ledger.look(&self.source);
            self.observer.lock().look(&self.copy, &ledger)?;
        }

        let began = self.step.lock().1;
        let calm_at = self.sites().into_iter().map(|(_, cluster)| *cluster.calm_at.lock()).fold(began, Duration::max);
        if now > calm_at + self.patience() * STEP_MAX {
            return Err("no recovery after the last fault".to_owned());
        }
        Ok(())
    }

    /// The circumstances of a violation.
    pub(super) fn report(&self) -> String {
        let (step, began) = *self.step.lock();
        format!(
            "step since {began:.1?}: {step}\nat work: {:?}\nshortcomings: {:?}\nbehind the source: {:?}\ndescribed last: {}",
            AT_WORK.lock(),
            self.shortcomings(),
            self.backlog(),
            self.description.lock()
        )
    }

    /// The first thing that the copy lacks.
    pub(super) fn backlog(&self) -> Option<String> {
        self.observer.lock().backlog(&self.source, &self.copy)
    }

    /// The state of a mirrored topic.
    pub(super) fn state(&self, topic: &str) -> Option<MirrorState> {
        self.states().into_iter().find(|(name, _)| **name == *topic).map(|(_, state)| state)
    }

    /// The states of all mirrored topics.
    pub(super) fn states(&self) -> Vec<(Arc<str>, MirrorState)> {
        self.observer.lock().states()
    }

    /// Cuts the link between the clusters, until the result is dropped.
    pub(super) fn sever(&self) -> Vec<Lasting> {
        let mut lost = Vec::new();
        for one in &self.source.machines {
            for other in &self.copy.machines {
                lost.extend([Trouble::Lost(one.host, other.host).begin(), Trouble::Lost(other.host, one.host).begin()]);
            }
        }
        lost
    }

    /// Lets no further fault begin.
    pub(super) fn end_trouble(&self) {
        for (_, cluster) in self.sites() {
            *cluster.calm_at.lock() = process::now();
        }
    }

    /// Tells the clients whether to end.
    pub(super) fn set_calm(&self, is_calm: bool) {
        for (_, cluster) in self.sites() {
            cluster.history.lock().is_calm = is_calm;
        }
    }

    pub(super) async fn until_whole(&self) {
        self.begin("both clusters become whole");
        while !self.shortcomings().is_empty() {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Waits until no broker of the copy can refuse a producer of this topic for good.
    pub(super) async fn until_cut_over(&self, topic: &str) {
        let knows = |node: Arc<Node>| {
            let image = node.image();
            let mirrored = image.topics.by_name(topic).and_then(|it| image.mirrors.topic(it.id));
            mirrored.is_some_and(|it| is_cut_over(it.state))
        };
        let machines = &self.copy.machines;
        while !(self.state(topic).is_some_and(is_cut_over)
            && machines.iter().all(|machine| !machine.is_running() || machine.node().is_some_and(knows)))
        {
            sleep(LOOK_AGAIN).await;
        }
    }

    fn shortcomings(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (name, cluster) in [("source", &self.source), ("copy", &self.copy)] {
            let shortcomings = (1..=cluster.world.nodes).filter_map(|id| cluster.shortcoming(id));
            found.extend(shortcomings.map(|shortcoming| format!("{name}: {shortcoming}")));
        }
        found
    }
}

fn is_cut_over(state: MirrorState) -> bool {
    matches!(state, MirrorState::Ending | MirrorState::Forced | MirrorState::Stopped)
}
