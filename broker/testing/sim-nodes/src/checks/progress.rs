//! A majority that is slow but connected makes progress, whatever happens to the other nodes meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::node::Machine;
use crate::produce::{self, PARTITIONS, TOPIC};
use crate::trouble::Trouble;
use crate::{process, topics};

/// Between two topics that probe the quorum.
const PROBE_PAUSE: Duration = Duration::from_secs(4);

/// Checks until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    tokio::spawn(probe(Arc::clone(&cluster)));
    let patience = cluster.world.patience();
    let (mut well_since, mut late) = (BTreeMap::new(), BTreeSet::new());
    let mut writable_since = process::now();
    // After an outage, the first node that serves again is progress, too. `None` while no node serves.
    let mut serving_since = None;
    while !cluster.trouble_left().is_zero() {
        sleep(LOOK_AGAIN).await;
        let now = process::now();
        let voters = cluster.voters.lock().clone();
        // A node that is late for the formation has an empty disk like any other, and votes only when it has the log.
        let is_formed = cluster.machines.iter().any(|machine| machine.has_served());
        // New voters wait for one that runs and cannot read its disk yet: it may have the metadata of an existing cluster.
        let hangs = |id: &i32| cluster.machine(*id).is_running() && Trouble::Hanging(*id).is_present();
        if !is_formed && voters.iter().flatten().any(hangs) {
            well_since.clear();
        }
        for machine in &cluster.machines {
            // The others may form the quorum some time before the first of them serves.
            if !is_formed && Trouble::Down(machine.id).is_present() {
                late.insert(machine.id);
            }
            let is_member = if machine.has_served() {
                !awaits_admission(machine)
            } else {
                !(is_formed || late.contains(&machine.id))
            };
            if is_member && machine.is_well() && voters.as_ref().is_some_and(|voters| voters.contains(&machine.id)) {
                well_since.entry(machine.id).or_insert(now);
            } else if well_since.remove(&machine.id).is_some() && cluster.nodes().next().is_none() {
                // After an outage, the controller may fail before any broker has registered. Its successor needs another session.
                well_since.clear();
            }
        }
        let mut times: Vec<Duration> = well_since.values().copied().collect();
        times.sort_unstable();
        let majority_since = voters.and_then(|voters| times.get(voters.len() / 2).copied()).unwrap_or(now);
        if !is_writable(&cluster) {
            writable_since = now;
        }
        serving_since = cluster.nodes().next().map(|_| serving_since.unwrap_or(now));

        let history = cluster.history.lock();
        assert!(
            now <= majority_since.max(history.last_topic).max(serving_since.unwrap_or_default()) + patience,
            "no progress: no topic was created for {patience:?}, and these voters are well: {well_since:?}"
        );
        assert!(
            now <= majority_since.max(writable_since).max(history.last_batch) + patience,
            "no progress: no record was acknowledged for {patience:?}, and these voters are well: {well_since:?}"
        );
    }
}

/// A dedicated controller with an empty disk starts at once, but votes only after the leader has admitted it.
fn awaits_admission(machine: &Machine) -> bool {
    machine.node().is_some_and(|node| {
        let quorum = node.controller.quorum();
        quorum.voters.iter().chain(&quorum.observers).filter(|member| member.node.id == machine.id).count() != 1
    })
}

/// Whether each partition has two in-sync replicas that are well, and all other nodes are well or do not run. A node that
/// runs and is in trouble may hold a partition up for `replica.lag.time.max.ms`, or for as long as it leads. A leader whose
/// log lacks tiered records waits for the store.
fn is_writable(cluster: &Cluster) -> bool {
    let Some(image) = cluster.image() else { return false };
    let well = |isr: &[i32]| isr.iter().filter(|id| cluster.machine(**id).is_well()).count();
    let awaits_tier = |index| {
        (1..=cluster.world.brokers)
            .filter_map(|id| cluster.replica(id, TOPIC, index))
            .any(|it| it.tier_state.awaits_tier())
    };
    cluster.machines.iter().all(|machine| machine.is_well() || !machine.is_running())
        && (0..PARTITIONS).all(|index| image.topics.partition(TOPIC, index).is_some_and(|it| well(&it.isr) >= 2))
        && !(0..PARTITIONS).any(awaits_tier)
}

/// Creates one topic after the other, at brokers that are well.
async fn probe(cluster: Arc<Cluster>) {
    let mut client = produce::client(cluster.world.brokers);
    let mut number = 0;
    while !cluster.trouble_left().is_zero() {
        let broker = rand::random_range(1..=cluster.world.brokers);
        let name = format!("probe-{number}");
        if cluster.machine(broker).is_well() && topics::exists(topics::create(&mut client, broker, &name, false).await)
        {
            cluster.history.lock().last_topic = process::now();
            number += 1;
            sleep(PROBE_PAUSE).await;
        }
        sleep(LOOK_AGAIN).await;
    }
}
