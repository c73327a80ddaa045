//! The suites of the search. Each takes a seed, and one round of it takes a minute or two.

use crate::tools::Tool::{self, Faults, FranzGo, Kafka, Librdkafka, Seaweedfs};

/// One row of the table.
#[derive(Debug)]
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The command line of one round. `SEED` stands for the seed, which `compat` takes from `MILENA_SEED`.
    pub(super) line: &'static str,
    pub(super) tools: &'static [Tool],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Only computes, so it runs at the lowest priority.
    Simulation,
    /// Starts real nodes, and waits for them about half of the time.
    RealNodes,
}

const fn simulation(name: &'static str, line: &'static str) -> Suite {
    Suite { name, kind: Kind::Simulation, line, tools: &[] }
}

const fn real(name: &'static str, line: &'static str, tools: &'static [Tool]) -> Suite {
    Suite { name, kind: Kind::RealNodes, line, tools }
}

const CLUSTER: &[Tool] = &[Librdkafka, Faults, Kafka];

/// Similar suites stand apart, so that a short search tries several features.
pub(super) const SUITES: &[Suite] = &[
    simulation("sim-nodes", "simulate-nodes --seeds 8 --seed SEED"),
    simulation("sim-mirror", "simulate-nodes --mirror --seeds 5 --seed SEED"),
    simulation("sim-partition", "simulate --seeds 300 --seed SEED"),
    simulation(
        "sim-corruption",
        "simulate-nodes --seeds 5 --seed SEED --only damage,kill,stop,cut,tiering,compaction,reassignments",
    ),
    simulation("sim-joined", "simulate-nodes --joined --seeds 5 --seed SEED"),
    simulation("sim-outages", "simulate-nodes --seeds 12 --seed SEED --only outage-table"),
    simulation("sim-outage-sweep", "simulate-nodes --seeds 42 --seed SEED --only outage-sweep"),
    simulation("sim-wide-outages", "simulate-nodes --seeds 12 --seed SEED --only wide-outage-sweep"),
    real("cluster", "compat cluster-faults --rounds 1", CLUSTER),
    real("joined-full-load", "compat cluster-faults --joined --milena-leads --rounds 1", CLUSTER),
    real("corruption-tiered", "compat cluster-faults --damage --tiered --rounds 1", CLUSTER),
    real("mirror", "compat mirroring --only groups-under-kills", &[Librdkafka, Faults, Kafka, FranzGo]),
    real("disks", "compat faults --rounds 2 --log", &[Librdkafka, Faults]),
    real("cluster-groups", "compat cluster-faults --groups --rounds 1", CLUSTER),
    real("tiering", "compat tiering", &[Librdkafka, Kafka, Seaweedfs]),
    real("joined-groups", "compat cluster-faults --joined --groups --rounds 1", CLUSTER),
    real("kafka-loads", "compat moving --only random-requests", &[Librdkafka, Kafka]),
    real("crash", "compat crash --rounds 20 --verbose", &[Librdkafka]),
    real("cluster-tables", "compat cluster-faults --tables --rounds 1", CLUSTER),
    real("differential", "compat differential --requests 4000", &[Librdkafka, Kafka]),
    real("corruption-groups", "compat cluster-faults --damage --groups --rounds 1", CLUSTER),
    real("joined", "compat cluster-faults --joined --rounds 1", CLUSTER),
    real("copiers", "compat copiers --reassignments 6", &[Librdkafka]),
    real("cluster-tiered", "compat cluster-faults --tiered --groups --rounds 1", CLUSTER),
    real("moving", "compat moving --only stale-and-interrupted", &[Librdkafka, Kafka]),
    real("crash-groups", "compat crash-groups --rounds 10 --verbose", &[Librdkafka]),
    real("joined-full-groups", "compat cluster-faults --joined --milena-leads --groups --rounds 1", CLUSTER),
];
