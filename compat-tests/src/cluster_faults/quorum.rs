//! Faults that aim at the metadata quorum.

use std::{fs, thread, time::Duration};

use rand::{Rng, rngs::SmallRng, seq::SliceRandom as _};

use crate::{
    Outcome,
    raw::requests::metadata,
    testbed::{
        changes,
        network::{Network, NodeId},
        nodes::{Nodes, ids, others, until},
    },
};

/// Longer than new nodes wait for the other voters before they form a cluster.
const FORMATION: Duration = Duration::from_secs(5);

/// Isolates one of five voters, and lets the leader reach only one of the remaining three. These three must elect a new
/// leader, although one of them still gets the old leader's heartbeats.
pub(super) fn bridge(nodes: &Nodes<'_>, network: &Network, random: &mut SmallRng) -> Outcome {
    let leader = nodes.active_controller()?;
    let mut rest: Vec<NodeId> = network.nodes().filter(|id| *id != leader).collect();
    rest.shuffle(random);
    let (lost, majority) = (rest[0], &rest[1..]);
    let of_lost = majority.iter().chain([&leader]).map(|id| (lost, *id));
    for (one, other) in of_lost.chain(majority[1..].iter().map(|id| (leader, *id))) {
        network.cut(one, other)?;
        network.cut(other, one)?;
    }
    let broker = ids().find(|id| majority.contains(id)).ok_or("the majority has no broker")?;
    until("the majority elects a leader", || match nodes.controller_known_to(broker) {
        Some(elected) if majority.contains(&elected) => Ok(()),
        other => Err(format!("{other:?} leads, and {majority:?} are the majority").into()),
    })?;
    network.heal()
}

/// Two of three voters come back with empty disks. They must not form a new cluster. Then they get their disks back.
pub(super) fn majority_wiped(nodes: &mut Nodes<'_>, survivor: NodeId) -> Outcome {
    let wiped = others(survivor);
    wiped.into_iter().try_for_each(|id| nodes.kill(id))?;
    for id in wiped {
        nodes.log_dirs(id).iter().try_for_each(|dir| fs::rename(dir, dir.with_extension("aside")))?;
        nodes.launch(id)?;
    }
    thread::sleep(FORMATION);
    if let Some(answer) = wiped.into_iter().find_map(|id| nodes.ask(id, 9, &metadata(&[])).ok()) {
        return Err(format!("a node with an empty disk serves without a majority: {answer:?}").into());
    }
    for id in wiped {
        nodes.kill(id)?;
        for dir in nodes.log_dirs(id) {
            fs::remove_dir_all(&dir)?;
            fs::rename(dir.with_extension("aside"), &dir)?;
        }
    }
    nodes.start_together(&wiped)
}

/// One voter returns and needs a snapshot, while another joins with an empty disk. Both are killed several times meanwhile.
pub(super) fn snapshot_during_change(nodes: &mut Nodes<'_>, survivor: NodeId, random: &mut SmallRng) -> Outcome {
    let both @ [lagging, wiped] = others(survivor);
    let snapshots = |nodes: &Nodes<'_>| nodes.node(lagging).log().matches("received from the leader").count();
    let before = snapshots(nodes);
    nodes.kill(lagging)?;
    for change in 0..20 {
        let limits: Vec<String> = (0..60).map(|host| format!("192.0.2.{host}:{change}")).collect();
        changes::set_for_brokers(nodes, survivor, "max.connections.per.ip.overrides", &limits.join(","))?;
    }
    nodes.kill(wiped)?;
    nodes.wipe(wiped)?;
    for step in 0..6 {
        both.into_iter().try_for_each(|id| nodes.launch(id))?;
        if step == 0 {
            until("a snapshot arrives", || if snapshots(nodes) > before { Ok(()) } else { Err("none".into()) })?;
        }
        for id in both {
            thread::sleep(Duration::from_millis(random.random_range(0..2 + 20 * step * step)));
            nodes.kill(id)?;
        }
    }
    nodes.start_together(&both)
}
