//! `compat upgrade`: rolls a cluster under load from an earlier binary to the present one, back, and forward again. Then
//! it raises the feature levels, and an earlier binary without these levels must be refused. In another cluster, a new replica copies
//! from leaders of the earlier release. Two more have a quorum of both releases.

mod quorum;

use std::path::PathBuf;

use clap::Args;
use kafka_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest, update_features_request::FeatureUpdateKey};

use crate::{
    Outcome,
    cluster::{Program, Tools},
    crash_groups, print_line,
    raw::text,
    reassignments, side_by_side,
    testbed::{
        FREQUENT_SNAPSHOTS,
        clients::Clients,
        judge, keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, until},
    },
};

const FEATURES: [&str; 4] = ["milena.version", "metadata.version", "share.version", "streams.version"];

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// The binary of the earlier release.
    #[arg(long)]
    from: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Records,
    Groups,
    Reassignments,
    EarlierLeader,
    PresentLeader,
}

/// True if both kinds of clients get through it, and no move loses a record.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    let cases = [
        ("records", Case::Records),
        ("groups and transactions", Case::Groups),
        ("reassignments", Case::Reassignments),
        ("quorum with an earlier leader", Case::EarlierLeader),
        ("quorum with a present leader", Case::PresentLeader),
    ];
    side_by_side::run("upgrade", &cases, None, |_, case| {
        let (earlier, present) = (Program::Milena(options.from.canonicalize()?), Program::milena(tools));
        match case {
            Case::Reassignments => return reassignments::from_earlier(tools, &earlier),
            Case::EarlierLeader => return quorum::run(&earlier, &earlier, &present),
            Case::PresentLeader => return quorum::run(&earlier, &present, &earlier),
            Case::Records | Case::Groups => {}
        }

        let has_groups = *case == Case::Groups;
        let network = Network::loopback(NODES)?;
        let config = [crash_groups::CONFIG, &[FREQUENT_SNAPSHOTS]].concat();
        let mut nodes = Nodes::start(&network, earlier.clone(), &config)?;
        let mut random = crate::seeded();
        let clients = if has_groups {
            Clients::groups(&nodes, &mut random)
        } else {
            Clients::records(&nodes, tools, &mut random)
        }?;

        let outcome = roll_all(&mut nodes, &clients, &earlier, &present)
            .and_then(|()| judge(&mut nodes, clients, &mut random))
            .map(|summary| print_line(&summary));
        keep_if_failed(outcome, &mut nodes, if has_groups { "upgrade-groups" } else { "upgrade-records" })
    })
}

fn roll_all(nodes: &mut Nodes<'_>, clients: &Clients, earlier: &Program, present: &Program) -> Outcome {
    let restart = |nodes: &mut Nodes<'_>, id: NodeId, program: &Program| {
        nodes.until_whole(clients.all_topics())?;
        nodes.stop(id)?;
        nodes.run_with(program.broker());
        nodes.start_together(&[id])
    };
    let (mut topics, earlier_levels) = (0, highest_levels(nodes)?);
    for (program, is_upgrade) in [(present, true), (earlier, false), (present, true)] {
        for id in ids() {
            restart(nodes, id, program)?;
            topics += 1;
            nodes.create_topic(&format!("topic-{topics}"), 2)?;
            if is_upgrade && id < NODES && highest_levels(nodes)? != earlier_levels && raise_level(nodes).is_ok() {
                return Err(format!("the levels rose while node {NODES} ran the earlier release").into());
            }
        }
    }
    until("the level rises", || raise_level(nodes))?;
    if highest_levels(nodes)? == earlier_levels {
        return Ok(());
    }

    nodes.node(NODES).add_settings("initial.broker.registration.timeout.ms=5000\n")?;
    // It exits when it reads the higher level in the metadata, unless the others refuse it first.
    let reasons = ["Upgrade that node", "Upgrade this node", "could not be registered: UnsupportedVersion"];
    let names_reason = |log: String| reasons.iter().any(|text| log.contains(text));
    if restart(nodes, NODES, earlier).is_ok() || !names_reason(nodes.node(NODES).log()) {
        return Err("the earlier release was not refused, or not with the reason".into());
    }
    nodes.node(NODES).add_settings("initial.broker.registration.timeout.ms=60000\n")?;
    nodes.run_with(present.broker());
    nodes.start_together(&[NODES])
}

/// The highest level of each of [`FEATURES`] that node 1 supports; 0 if it does not know the feature.
fn highest_levels(nodes: &Nodes<'_>) -> Outcome<[i16; 4]> {
    let request =
        ApiVersionsRequest::default().with_client_software_name(text("compat")).with_client_software_version(text("1"));
    let features = nodes.ask(1, 4, &request)?.supported_features;
    Ok(FEATURES.map(|name| features.iter().find(|feature| &*feature.name == name).map_or(0, |it| it.max_version)))
}

/// Asks for the highest levels that node 1 supports.
fn raise_level(nodes: &Nodes<'_>) -> Outcome {
    raise(nodes, FEATURES.into_iter().zip(highest_levels(nodes)?))
}

fn raise(nodes: &Nodes<'_>, levels: impl IntoIterator<Item = (&'static str, i16)>) -> Outcome {
    let update = |(name, level)| {
        FeatureUpdateKey::default().with_feature(text(name)).with_max_version_level(level).with_upgrade_type(1)
    };

    let updates = levels.into_iter().map(update).collect();
    let response = nodes.ask(1, 1, &UpdateFeaturesRequest::default().with_feature_updates(updates))?;
    if response.error_code == 0 { Ok(()) } else { Err(format!("{response:?}").into()) }
}
