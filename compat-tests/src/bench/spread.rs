//! W50 to W52: Milena's cost for a record when the same rate is spread over ten times the partitions, connections or groups.

use super::{
    brokers::Broker,
    cluster::{SINGLE, WIDE},
    growth::Growth,
    report::Contender,
    steady::{Clients, Library, Load},
};
use crate::Outcome;

const READING_SECONDS: f64 = 3.0;
const RATE: u32 = 1000;
/// Three nodes share one core, and must sustain this rate with 1,000 partitions too.
const RATE_OF_THREE_NODES: u32 = 100;

pub(super) fn partitions(growth: &mut Growth<'_>) -> Outcome {
    let usual = Load { id: "W50/100", rate: RATE_OF_THREE_NODES, ..WIDE };
    let large = Load { id: "W50/1000", topic: "large", partitions: 1000, ..usual };
    let java = |id, load| Load { id, library: Library::Java, ..load };
    compare(growth, 3, [usual, large])?;
    compare(growth, 3, [java("W50/java/100", usual), java("W50/java/1000", large)])
}

pub(super) fn connections(growth: &mut Growth<'_>) -> Outcome {
    let load = |id, producers| Load { id, producers, rate: RATE, ..SINGLE };
    compare(growth, 1, [load("W51/100", 100), load("W51/1000", 1000)])
}

pub(super) fn groups(growth: &mut Growth<'_>) -> Outcome {
    // A group reads its topic from the beginning, so each size has its own topics.
    let load = |id, topic, groups| Load { id, topic, groups, rate: RATE, ..SINGLE };
    compare(growth, 1, [load("W52/10", "usual", 10), load("W52/100", "large", 100)])
}

fn compare(growth: &mut Growth<'_>, nodes: usize, loads: [Load; 2]) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let nodes = growth.start(nodes)?;

    let mut sizes = Vec::new();
    for load in loads {
        let mut clients = Clients::start(growth.runs, &nodes, &load)?;
        let mut costs = Vec::new();
        for _ in 0..growth.rounds {
            let step = clients.step(load.rate, READING_SECONDS)?;
            step.record(growth.runs, growth.contender, load.id);
            costs.push(step.microseconds_per_record());
        }
        clients.count_system_calls(growth.runs, growth.contender, &load)?;
        sizes.push((load.id, costs));
    }

    growth.record("CPU of all brokers", "µs/record", &sizes);
    nodes.into_iter().try_for_each(Broker::kill)
}
