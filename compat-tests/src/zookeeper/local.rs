//! Nodes on one host meet in the local roster of Milena's `zookeeper-server-start.sh`.

use super::setup::{Place, one_cluster, require, until_logged};
use crate::{
    Outcome,
    cluster::{Node, free_port},
};

/// A loopback port without a ZooKeeper, for which the script has run.
fn with_local_roster<'a>(place: &Place<'a>) -> Outcome<(Place<'a>, u16)> {
    let port = free_port()?;
    place.start_local_roster(port)?;
    Ok((place.at(format!("localhost:{port}")), port))
}

pub(super) fn one_cluster_on_one_host(place: &Place<'_>) -> Outcome {
    let (place, _) = with_local_roster(place)?;

    // The first node serves before the others start, although its file asks for them.
    let mut nodes = place.nodes(3)?;
    for node in &mut nodes {
        node.add_settings("default.replication.factor=3\nzookeeper.session.timeout.ms=600000\n")?;
        place.start(node)?;
    }
    let founded = one_cluster(&mut nodes, 3)?;
    place.tool(&format!("topics --zookeeper {} --create --topic t --replication-factor 3", place.connect))?;
    place.refuses(&mut place.node(2)?, "another node with broker.id=2 is running")?;

    // Under another chroot, nodes without ids start at the same moment.
    let beside = place.below(0);
    let mut others = beside.nodes(4)?;
    others.iter().try_for_each(|node| node.add_settings("broker.id=-1\n"))?;
    require(beside.start_all(&mut others, 3)? != founded, "another chroot has another cluster")?;

    // A formed cluster does not merge with the one that it finds.
    others[0].stop()?;
    others[0].add_settings(&format!("zookeeper.connect={}\n", place.connect))?;
    place.launch(&mut others[0])?;
    until_logged(&others[0], "keep the log dirs of all nodes")?;
    require(one_cluster(&mut others, 3)? != founded && one_cluster(&mut nodes, 3)? == founded, "two clusters")?;

    place.tool("zookeeper-server-stop")?;
    let mut late = place.node(4)?;
    late.add_settings("min.insync.replicas=2\nzookeeper.connection.timeout.ms=100\n")?;
    place.refuses(&mut late, "because min.insync.replicas=2 implies")
}

pub(super) fn stopped_and_deleted_clusters(place: &Place<'_>) -> Outcome {
    let (place, port) = with_local_roster(place)?;
    let mut nodes = place.nodes(3)?;
    let founded = place.start_all(&mut nodes, 3)?;

    // After a restart of the script, a node with a new disk waits for the others, whose log dirs still exist.
    nodes.iter_mut().try_for_each(Node::kill)?;
    place.tool("zookeeper-server-stop")?;
    place.start_local_roster(port)?;
    nodes[0] = place.node(1)?;
    place.launch(&mut nodes[0])?;
    until_logged(&nodes[0], "Waiting for a node of the cluster")?;
    nodes[1..].iter_mut().try_for_each(|node| place.launch(node))?;
    require(one_cluster(&mut nodes, 3)? == founded, "the new disk joins the stopped cluster")?;

    // Once all log dirs are deleted, one node founds a cluster without the others.
    drop(nodes);
    require(place.start_all(&mut place.nodes(1)?, 1)? != founded, "a new cluster after all disks are gone")
}
