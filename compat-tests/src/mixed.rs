//! `compat mixed`: a cluster of two builds of one release, such as those for amd64 and arm64, under load. Each node changes its
//! build twice and keeps its files: once after a clean stop, and once after a kill.

use std::path::PathBuf;

use clap::Args;

use crate::{
    Outcome,
    cluster::{Program, Tools},
    crash_groups,
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        FREQUENT_SNAPSHOTS,
        clients::Clients,
        judge, keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids},
    },
};

/// In this order, the cluster has both builds after each change.
const CHANGES: [NodeId; NODES] = [2, 1, 3];

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// The second build.
    #[arg(long)]
    other: PathBuf,
}

/// True if the cases with both kinds of clients pass.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    let cases = [("records", false), ("groups and transactions", true)];
    side_by_side::run_with(1, "mixed", &cases, None, |_, has_groups| {
        let builds = [Program::milena(tools), Program::Milena(options.other.canonicalize()?)];
        let network = Network::loopback(NODES)?;
        let config = [crash_groups::CONFIG, &[FREQUENT_SNAPSHOTS]].concat();
        let mut nodes = Nodes::prepare(&network, &builds[0], &config)?;
        let outcome = check(&mut nodes, &builds, tools, *has_groups);
        keep_if_failed(outcome, &mut nodes, if *has_groups { "mixed-groups" } else { "mixed-records" })
    })
}

fn check(nodes: &mut Nodes<'_>, builds: &[Program; 2], tools: &Tools, has_groups: bool) -> Outcome {
    // Node 1 begins with the second build.
    let build = |id: NodeId, round: usize| builds[(usize::from(id == 1) + round) % 2].broker();
    for id in ids() {
        nodes.run_with(build(id, 0));
        nodes.launch(id)?;
    }
    nodes.start_together(&[])?;
    let mut random = crate::seeded();
    let clients =
        if has_groups { Clients::groups(nodes, &mut random) } else { Clients::records(nodes, tools, &mut random) }?;

    for round in [1, 2] {
        for id in CHANGES {
            nodes.until_whole(clients.all_topics())?;
            if round == 1 {
                nodes.stop(id)?;
            } else {
                nodes.kill(id)?;
            }
            nodes.run_with(build(id, round));
            nodes.start_together(&[id])?;
            nodes.create_topic(&format!("topic-{round}-{id}"), 2)?;
        }
    }

    print_line(&judge(nodes, clients, &mut random)?);
    // A node that cannot read its files could otherwise pass by fetching them again.
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}
