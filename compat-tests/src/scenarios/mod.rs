//! All scenarios, a file per API or tool.
//!
//! To add one: write a function that takes a `Context`, does things to its cluster and records what it sees; name it in the
//! `SCENARIOS` of its file (and a new file in `all` below); then
//!
//! ```text
//! cargo xtask record --outdated     # runs what is new or has changed on Apache Kafka and writes compat-tests/recorded
//! compat run --only <name>          # compares Milena with the recording
//! ```
//! and commit the recording with the scenario. `compat` stands for `cargo run -p milena-compat-tests --bin compat --`. Record
//! twice: what changes from one run of Kafka to the next needs a normalising line in `compat-tests/deviations`.

mod api_versions;
mod authorization;
pub(crate) mod cli;
mod cluster_apis;
pub(crate) mod configs;
mod connect;
pub(crate) mod disk;
mod features;
mod fetch;
mod first_requests;
mod from_kafka_3;
mod group_kinds;
pub(crate) mod groups;
mod invalid_bytes;
mod java_clients;
mod kcat;
mod log_dirs;
mod logstash;
mod metadata;
pub(crate) mod offsets;
mod old_apis;
mod old_clients;
mod old_fetch;
mod old_produce;
pub(crate) mod produce;
mod quorum;
mod quotas;
mod rdkafka_client;
mod restart;
mod retention;
mod sasl;
mod security;
pub(crate) mod share;
mod shippers;
mod streams;
mod streams_groups;
mod tiering;
mod tls;
mod tools;
mod topics;
pub(crate) mod transactions;

use std::panic::Location;

use crate::{
    Outcome,
    cluster::{Config, Placement, Release},
    context::Context,
};

/// One thing to do to a cluster, and to compare what was seen.
#[derive(Clone, Copy)]
pub(crate) struct Scenario {
    /// `<api or tool>/<what>`, unique.
    pub(crate) name: &'static str,
    /// Settings that its cluster has beside the usual ones; scenarios with equal settings share a cluster.
    pub(crate) config: Config,
    /// The Apache Kafka that it is compared with.
    pub(crate) reference: Release,
    /// It stops or fills its cluster, so that no other may share it.
    pub(crate) alone: bool,
    /// Where it runs, if the cluster has three nodes: nowhere, if it is about one node.
    pub(crate) on_three_nodes: Placement,
    /// Parts of the ERROR lines that its faults cause. Any other ERROR line of Milena fails the scenario.
    pub(crate) errors: &'static [&'static str],
    pub(crate) run: fn(&mut Context<'_>) -> Outcome,
    /// Where it is declared.
    pub(crate) place: &'static Location<'static>,
}

/// A scenario on the shared cluster.
#[track_caller]
const fn shared(name: &'static str, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    with(name, &[], run)
}

/// A scenario on a shared cluster with these settings.
#[track_caller]
const fn with(name: &'static str, config: Config, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    let (reference, on_three_nodes) = (Release::V4_4_0, Placement::ByRole);
    Scenario { name, config, reference, alone: false, on_three_nodes, errors: &[], run, place: Location::caller() }
}

/// A scenario with a cluster of its own.
#[track_caller]
const fn alone(name: &'static str, config: Config, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    Scenario { alone: true, ..with(name, config, run) }
}

/// Records of a time long ago are kept, however long the scenarios on one cluster take.
const KEEPS_ALL: Config = &[("log.retention.ms", "-1")];

/// A scenario on a shared cluster, about what Kafka 4 no longer serves.
#[track_caller]
const fn before_4(name: &'static str, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    Scenario { reference: Release::V3_9_1, ..with(name, KEEPS_ALL, run) }
}

/// A scenario with a cluster of its own, about what Kafka 4 no longer serves.
#[track_caller]
const fn alone_before_4(name: &'static str, run: fn(&mut Context<'_>) -> Outcome) -> Scenario {
    Scenario { alone: true, ..before_4(name, run) }
}

impl Scenario {
    /// It is about one node: its files, its settings, its restarts, or that there are no others.
    const fn about_one_node(self) -> Self {
        Self { on_three_nodes: Placement::OneNode, ..self }
    }

    /// It causes a fault on purpose, which Milena logs at ERROR with one of these texts.
    const fn causes_errors(self, errors: &'static [&'static str]) -> Self {
        Self { errors, ..self }
    }

    /// Its clients find leaders and coordinators, wherever they are.
    const fn with_clients(self) -> Self {
        Self { on_three_nodes: Placement::Spread, ..self }
    }
}

/// Every scenario, in the order in which they run.
pub(crate) fn all() -> Vec<Scenario> {
    [
        api_versions::SCENARIOS,
        metadata::SCENARIOS,
        produce::SCENARIOS,
        fetch::SCENARIOS,
        offsets::SCENARIOS,
        topics::SCENARIOS,
        configs::SCENARIOS,
        cluster_apis::SCENARIOS,
        features::SCENARIOS,
        log_dirs::SCENARIOS,
        groups::offsets::SCENARIOS,
        groups::classic::SCENARIOS,
        groups::admin::SCENARIOS,
        groups::consumer::SCENARIOS,
        share::members::SCENARIOS,
        share::sessions::SCENARIOS,
        share::delivery::SCENARIOS,
        share::dead_letters::SCENARIOS,
        share::offsets::SCENARIOS,
        share::state::SCENARIOS,
        share::clients::SCENARIOS,
        streams_groups::members::SCENARIOS,
        streams_groups::restarts::SCENARIOS,
        streams_groups::topologies::SCENARIOS,
        group_kinds::SCENARIOS,
        transactions::coordinator::SCENARIOS,
        transactions::offsets::SCENARIOS,
        transactions::markers::SCENARIOS,
        transactions::repeats::SCENARIOS,
        first_requests::SCENARIOS,
        from_kafka_3::SCENARIOS,
        invalid_bytes::SCENARIOS,
        groups::old_versions::SCENARIOS,
        groups::clients::SCENARIOS,
        transactions::clients::SCENARIOS,
        security::SCENARIOS,
        old_produce::SCENARIOS,
        authorization::SCENARIOS,
        old_fetch::SCENARIOS,
        old_apis::SCENARIOS,
        tls::SCENARIOS,
        kcat::SCENARIOS,
        rdkafka_client::SCENARIOS,
        java_clients::SCENARIOS,
        old_clients::SCENARIOS,
        shippers::SCENARIOS,
        logstash::SCENARIOS,
        streams::SCENARIOS,
        connect::SCENARIOS,
        cli::SCENARIOS,
        quorum::SCENARIOS,
        quotas::SCENARIOS,
        tools::console::SCENARIOS,
        tools::dump_log::SCENARIOS,
        tools::replicas::SCENARIOS,
        tools::share_groups::SCENARIOS,
        tools::streams_groups::SCENARIOS,
        groups::tools::SCENARIOS,
        groups::limits::SCENARIOS,
        transactions::tools::SCENARIOS,
        sasl::clients::SCENARIOS,
        sasl::exchanges::SCENARIOS,
        sasl::delegation_tokens::SCENARIOS,
        retention::SCENARIOS,
        tiering::SCENARIOS,
        restart::SCENARIOS,
        disk::SCENARIOS,
    ]
    .concat()
}
