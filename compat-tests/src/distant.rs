//! `compat distant`: three nodes with default timeouts, far from each other and on slow disks.
//!
//! Proxies delay every connection, and strace every sync. Under load the cluster must keep its controller and fence no
//! broker. Then the controller is killed. Its proxies still accept connections, so only its silence tells.

use std::{
    fmt::Write as _,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use milena_test_nodes::phrases;

use crate::{
    Outcome,
    cluster::{Program, Tools},
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        clients::Clients,
        judge, keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids, others, until},
        proxy,
    },
};

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// How long the cluster must keep its controller.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// The round trip of every connection.
    #[arg(long, default_value_t = 300)]
    round_trip_ms: u64,
    /// How long every sync takes.
    #[arg(long, default_value_t = 300)]
    sync_ms: u64,
}

/// True if the cluster holds.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    side_by_side::run("distant", &[("one controller, then a kill", ())], None, |_, ()| {
        let network = Network::loopback(NODES)?;
        let mut nodes = prepare(&network, options, tools)?;
        keep_if_failed(live(&mut nodes, options, tools), &mut nodes, "distant")
    })
}

fn prepare<'a>(network: &'a Network, options: &Options, tools: &Tools) -> Outcome<Nodes<'a>> {
    let program = Program::milena(tools);
    let mut nodes = Nodes::prepare(network, &program, &[])?;
    let far = |address| proxy::start(address, Duration::from_millis(options.round_trip_ms));
    let mut voters = String::new();
    for id in ids() {
        write!(voters, ",{id}@{}", far(network.controller(id))?)?;
    }
    for id in ids() {
        let (voters, advertised) = (&voters[1..], far(network.address(id))?);
        nodes.node(id).add_settings(&format!(
            "controller.quorum.voters={voters}\nadvertised.listeners=PLAINTEXT://{advertised}\n"
        ))?;
    }

    // With -D the broker stays the child of this process, and gets its signals.
    let (calls, delay) = ("fsync,fdatasync", options.sync_ms * 1000);
    let strace =
        format!("strace -D -f --seccomp-bpf -o /dev/null -e trace={calls} -e inject={calls}:delay_exit={delay}");
    nodes.run_with(strace.split(' ').map(str::to_owned).chain(program.broker()).collect());
    Ok(nodes)
}

fn live(nodes: &mut Nodes<'_>, options: &Options, tools: &Tools) -> Outcome {
    let mut random = crate::seeded();
    nodes.start_together(&ids().collect::<Vec<_>>())?;
    let clients = Clients::records(nodes, tools, &mut random)?;
    let controller =
        |nodes: &Nodes<'_>| until("there is a controller", || Ok(nodes.controller_and_epoch(1).ok_or("none")?));
    let first @ (leader, _) = controller(nodes)?;

    // Each new topic is a commit of the quorum.
    let (end, mut topics) = (Instant::now() + Duration::from_secs(options.seconds), 0);
    while Instant::now() < end {
        topics += 1;
        nodes.create_topic(&format!("topic-{topics}"), 1)?;
        thread::sleep(Duration::from_secs(5));
    }
    let last = controller(nodes)?;
    if last != first {
        return Err(format!("the controller and its epoch were {first:?}, and are {last:?}").into());
    }
    if let Some(line) = nodes.node(leader).log().lines().find(|line| line.contains(phrases::FENCING)) {
        return Err(line.into());
    }

    nodes.kill(leader)?;
    let killed = Instant::now();
    until("the others lead everything", || {
        let partitions = nodes.partitions(others(leader)[0], clients.topics()[0])?;
        let is_led = partitions.iter().all(|row| others(leader).contains(&(row.leader_id.0 as usize)));
        if is_led && partitions.iter().all(|row| row.isr_nodes.len() == 2) {
            Ok(())
        } else {
            Err(format!("{partitions:?}").into())
        }
    })?;
    let failover = killed.elapsed();
    nodes.start_together(&[leader])?;

    let summary = judge(nodes, clients, &mut random)?;
    print_line(&format!("{summary}, {topics} topics; the others led everything {failover:.1?} after the kill"));
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}
