//! How long it takes to create many partitions, and to lead all of them again after the active controller is killed.
//!
//! The pause grows with the number of partitions, because a broker reports new leaders only after applying the whole
//! metadata change.

use std::time::Instant;

use crate::{
    Outcome,
    cluster::{Program, Tools},
    print_line,
    testbed::{
        network::Network,
        nodes::{NODES, Nodes, others, until},
    },
};

const PARTITIONS_A_TOPIC: u32 = 1_000;

pub(crate) fn run(thousands: u32, tools: &Tools) -> Outcome {
    let network = Network::loopback(NODES)?;
    let mut nodes = Nodes::start(&network, Program::milena(tools), &[])?;
    let topics: Vec<String> = (0..thousands).map(|number| format!("many-{number}")).collect();
    let started = Instant::now();
    topics.iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS_A_TOPIC as i32))?;
    print_line(&format!("{} partitions are created after {:.2?}", thousands * PARTITIONS_A_TOPIC, started.elapsed()));

    let killed = nodes.active_controller()?;
    let (survivors, started) = (others(killed), Instant::now());
    nodes.kill(killed)?;
    // A broker shows a change only after it has acted on it.
    for (id, topic) in survivors.iter().flat_map(|id| topics.iter().map(move |topic| (*id, topic))) {
        until("all partitions are led", || {
            let partitions = nodes.partitions(id, topic)?;
            let without = partitions.iter().find(|row| !survivors.contains(&(row.leader_id.0 as usize)));
            without.map_or(Ok(()), |row| Err(format!("{row:?}").into()))
        })?;
    }
    print_line(&format!("all are led again after {:.2?}", started.elapsed()));
    Ok(())
}
