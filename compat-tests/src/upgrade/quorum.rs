//! A quorum of two releases sends snapshots, changes its voters and elects. All nodes have a separate `metadata.log.dir`.

use std::fs;

use kafka_protocol::messages::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, add_raft_voter_request::Listener,
    create_topics_request::CreatableTopic,
};
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use super::raise;
use crate::{
    Outcome,
    cluster::Program,
    raw::{text, topic_name},
    testbed::{
        FREQUENT_SNAPSHOTS, keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, until},
    },
};

const TOPIC: &str = "first";

/// The release `earlier` founds the cluster. Then nodes 1 and 2 run `leading`, and node 3 runs `following`.
pub(super) fn run(earlier: &Program, leading: &Program, following: &Program) -> Outcome {
    let network = Network::loopback(NODES)?;
    let mut nodes = Nodes::prepare(&network, earlier, &[FREQUENT_SNAPSHOTS])?;
    for id in ids() {
        let dir = nodes.data_dir(id).display().to_string();
        nodes.node(id).add_settings(&format!("log.dirs={dir}/logs\nmetadata.log.dir={dir}/metadata\n"))?;
    }
    let outcome = mix(&mut nodes, leading, following);
    keep_if_failed(outcome, &mut nodes, "upgrade-quorum")
}

fn mix(nodes: &mut Nodes<'_>, leading: &Program, following: &Program) -> Outcome {
    nodes.start_together(&[1, 2, 3])?;
    nodes.create_topic(TOPIC, 1)?;
    let directory = id_in_quorum(nodes, 3)?;
    until("the voters become changeable", || raise(nodes, [("kraft.version", 1)]))?;
    for id in [1, 2] {
        nodes.stop(id)?;
        start(nodes, id, leading)?;
    }

    nodes.stop(3)?;
    let wide = CreatableTopic::default().with_num_partitions(20).with_replication_factor(1);
    (0..8).try_for_each(|number| nodes.create(wide.clone().with_name(topic_name(&format!("wide-{number}")))))?;
    start(nodes, 3, following)?;
    if !nodes.node(3).log().contains("received from the leader") {
        return Err("node 3 got no snapshot".into());
    }
    remove_and_add(nodes, 3, directory)?;

    // The next leader needs the vote of the other release.
    let leader = nodes.active_controller()?;
    nodes.kill(leader)?;
    until("another controller is active", || {
        let next = nodes.controller_known_to(leader % NODES + 1).filter(|next| *next != leader);
        Ok(next.map(drop).ok_or("none is known")?)
    })
}

fn start(nodes: &mut Nodes<'_>, id: NodeId, program: &Program) -> Outcome {
    nodes.run_with(program.broker());
    nodes.start_together(&[id])?;
    nodes.until_whole(&[TOPIC])
}

/// The directory id that the founding release has given a voter.
fn id_in_quorum(nodes: &Nodes<'_>, id: NodeId) -> Outcome<Uuid> {
    let meta = fs::read_to_string(nodes.data_dir(id).join("metadata/meta.properties"))?;
    Ok(meta
        .lines()
        .find_map(|line| kafka_uuid::decode(line.strip_prefix("directory.id=")?))
        .ok_or("no directory.id")?)
}

/// Both releases must know the voter by this directory id.
fn remove_and_add(nodes: &Nodes<'_>, id: NodeId, directory: Uuid) -> Outcome {
    let voter = i32::try_from(id)?;
    let removal =
        RemoveRaftVoterRequest::default().with_cluster_id(None).with_voter_id(voter).with_voter_directory_id(directory);
    let removed = nodes.ask(1, 0, &removal)?;

    let address = nodes.node(id).controller();
    let (host, port) = address.rsplit_once(':').ok_or("no port")?;
    let addition = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_timeout_ms(30_000)
        .with_voter_id(voter)
        .with_voter_directory_id(directory)
        .with_listeners(vec![
            Listener::default().with_name(text("CONTROLLER")).with_host(text(host)).with_port(port.parse()?),
        ]);
    let added = nodes.ask(1, 0, &addition)?;
    if (removed.error_code, added.error_code) == (0, 0) {
        Ok(())
    } else {
        Err(format!("{removed:?}, {added:?}").into())
    }
}
