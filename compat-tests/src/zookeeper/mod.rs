//! `compat zookeeper`: nodes with files of the ZooKeeper era form one cluster through a real Apache ZooKeeper.

mod local;
pub(crate) mod setup;

use std::{fs, thread, time::Duration};

use crate::{
    Outcome,
    cluster::{Node, Program, Release, Tools, free_port},
    side_by_side,
};
use setup::{Place, ZooKeeper, count_voters, one_cluster, require, until, until_logged};

type Case = fn(&Place<'_>) -> Outcome;

/// The keys of SASL between brokers, up to [`JAAS`].
const PLAIN: &str =
    "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\nlistener.name.sasl_plaintext.plain.";
const JAAS: &str = r#"sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="pw" user_node="pw";"#;

/// The first four mostly wait for sessions to expire.
const CASES: &[(&str, Case)] = &[
    ("beside-apache-kafka", beside_apache_kafka),
    ("id-twice", id_twice),
    ("generated-ids", generated_ids),
    ("new-disks", new_disks),
    ("file-with-replicas", file_with_replicas),
    ("three-or-five-vote", three_or_five_vote),
    ("every-order", every_order),
    ("killed-while-forming", killed_while_forming),
    ("dead-founder", dead_founder),
    ("new-addresses", new_addresses),
    ("ensemble-comes-and-goes", ensemble_comes_and_goes),
    ("secured-controllers", secured_controllers),
    ("rolled-protocol", rolled_protocol),
    ("chosen-ports", chosen_ports),
    ("no-ensemble", no_ensemble),
    ("local-roster", local::one_cluster_on_one_host),
    ("local-roster-outlives-nodes", local::stopped_and_deleted_clusters),
];

/// Runs the cases, each under a chroot of its own; true if all pass.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> Outcome<bool> {
    let port = free_port()?;
    let _zookeeper = ZooKeeper::start(tools, port)?;
    Ok(side_by_side::run("zookeeper", CASES, only, |name, case| {
        case(&Place { tools, connect: format!("127.0.0.1:{port}/{name}"), temp_dir: tempfile::tempdir()?.path() })
    }))
}

fn three_or_five_vote(place: &Place<'_>) -> Outcome {
    let first = place.start_all(&mut place.nodes(4)?, 3)?;
    // Only the last of five servers answers.
    let silent = format!("127.0.0.1:{},", free_port()?).repeat(4);
    let of_five = place.at(silent + &place.below(5).connect);
    require(of_five.start_all(&mut of_five.nodes(6)?, 5)? != first, "another chroot has another cluster")
}

fn every_order(place: &Place<'_>) -> Outcome {
    for (round, order) in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]].into_iter().enumerate() {
        let place = place.below(round);
        let mut nodes = place.nodes(3)?;
        order.into_iter().try_for_each(|index| place.start(&mut nodes[index]))?;
        one_cluster(&mut nodes, 3)?;
        // The other two go on without the founder.
        nodes.remove(order[0]);
        one_cluster(&mut nodes, 3)?;
    }
    Ok(())
}

/// The first node that reaches a step is killed there and started again.
fn killed_while_forming(place: &Place<'_>) -> Outcome {
    let steps: [fn(&Node) -> bool; 7] = [
        |node| node.data_dir().join("milena-meeting.json").exists(),
        |node| node.data_dir().join("meta.properties").exists(),
        |node| node.log().contains("creates the cluster"),
        |node| node.log().contains("joins the cluster"),
        |node| node.log().contains("joins the metadata quorum as an observer"),
        |node| node.log().contains("has joined the metadata quorum"),
        |node| node.log().contains("The voters of the metadata quorum are now"),
    ];
    for (round, has_reached) in steps.into_iter().enumerate() {
        let place = place.below(round);
        let mut nodes = place.nodes(3)?;
        nodes.iter_mut().try_for_each(|node| place.launch(node))?;
        let first = until(|| Ok(nodes.iter().position(has_reached).ok_or("no node reaches the step")?))?;
        nodes[first].kill()?;
        place.launch(&mut nodes[first])?;
        one_cluster(&mut nodes, 3).map_err(|error| format!("step {round}: {error}"))?;
    }
    Ok(())
}

/// The founder may have acknowledged records, so the others wait for it.
fn dead_founder(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(3)?;
    let founded = place.start_all(&mut nodes[..1], 1)?;
    nodes[0].kill()?;
    for node in &mut nodes[1..] {
        place.launch(node)?;
        until_logged(node, "Waiting for a node of the cluster")?;
    }
    // Losing ZooKeeper does not make a lone node of one that has begun to meet.
    nodes[1].kill()?;
    nodes[1].add_settings(&format!("zookeeper.connect=127.0.0.1:{}\n", free_port()?))?;
    place.refuses(&mut nodes[1], "cannot finish")?;
    nodes[1].add_settings(&format!("zookeeper.connect={}\n", place.connect))?;
    nodes[..2].iter_mut().try_for_each(|node| place.launch(node))?;
    require(one_cluster(&mut nodes, 3)? == founded, "the founder's cluster")
}

/// All nodes move at once, as containers do that are recreated on their volumes.
fn new_addresses(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(4)?;
    let founded = place.start_all(&mut nodes, 3)?;
    for (node, id) in nodes.iter_mut().zip(1..) {
        node.kill()?;
        let moved = place.node_on("127.0.0.2", id)?;
        fs::rename(node.data_dir(), moved.data_dir())?;
        *node = moved;
    }
    require(place.start_all(&mut nodes, 3)? == founded, "the same cluster")
}

fn new_disks(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(3)?;
    nodes.iter_mut().try_for_each(|node| place.start(node))?;
    let founded = one_cluster(&mut nodes, 3)?;
    nodes[0].stop()?;
    nodes[0] = place.node(1)?;
    place.start(&mut nodes[0])?;
    require(one_cluster(&mut nodes, 3)? == founded, "the founder's successor joins")?;
    // It has taken over the vote.
    nodes.pop();
    one_cluster(&mut nodes, 3)?;
    drop(nodes);
    require(place.start_all(&mut place.nodes(3)?, 3)? != founded, "a new cluster after all disks are gone")
}

fn generated_ids(place: &Place<'_>) -> Outcome {
    let without_ids = || -> Outcome<Vec<Node>> {
        let nodes = place.nodes(4)?;
        nodes.iter().try_for_each(|node| node.add_settings("broker.id=-1\n"))?;
        Ok(nodes)
    };
    let mut nodes = without_ids()?;
    let founded = place.start_all(&mut nodes[..3], 3)?;
    // A node that is stopped keeps its id.
    nodes[0].stop()?;
    place.start(&mut nodes[3])?;
    until_logged(&nodes[3], "has no broker.id, so it uses the generated id 1003")?;
    nodes[3].stop()?;
    nodes[3].add_settings("zookeeper.connect=\n")?;
    place.launch(&mut nodes[3])?;
    place.launch(&mut nodes[0])?;
    require(one_cluster(&mut nodes, 3)? == founded, "the same cluster")?;
    drop(nodes);
    require(place.start_all(&mut without_ids()?, 3)? != founded, "a new cluster after all disks are gone")
}

fn id_twice(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(2)?;
    place.start(&mut nodes[0])?;
    place.refuses(&mut place.node(1)?, "another node with broker.id=1 is running")?;
    place.launch(&mut nodes[1])?;
    one_cluster(&mut nodes, 2).map(drop)
}

fn ensemble_comes_and_goes(place: &Place<'_>) -> Outcome {
    let port = free_port()?;
    // This address leads to this machine, and is awaited because it is no loopback address.
    let place = place.at(format!("0.0.0.0:{port}"));
    let mut nodes = place.nodes(3)?;
    for node in &mut nodes {
        place.launch(node)?;
        until_logged(node, "is looking for the other nodes in ZooKeeper")?;
    }
    let zookeeper = ZooKeeper::start(place.tools, port)?;
    let founded = one_cluster(&mut nodes, 3)?;
    until_logged(&nodes[0], "You can shut down ZooKeeper")?;
    place.tool(&format!(
        "topics --bootstrap-server {} --create --topic kept --replication-factor 3",
        nodes[2].bootstrap()
    ))?;

    drop(zookeeper);
    nodes.iter_mut().try_for_each(Node::kill)?;
    nodes[0].add_settings("zookeeper.connect=\n")?;
    require(place.start_all(&mut nodes, 3)? == founded, "the same cluster without ZooKeeper")?;

    // The nodes restore their roster in an empty ZooKeeper, where tools and new nodes find it.
    let _zookeeper = ZooKeeper::start(place.tools, port)?;
    let topics = until(|| place.tool(&format!("topics --zookeeper {} --list", place.connect)))?;
    require(topics == "kept\n", "the topic")?;
    nodes.push(place.node(4)?);
    place.launch(&mut nodes[3])?;
    one_cluster(&mut nodes, 3).map(drop)
}

/// A new node whose file asks for replicas served as a second cluster if ZooKeeper was late, off or empty.
fn file_with_replicas(place: &Place<'_>) -> Outcome {
    let port = free_port()?;
    let place = place.at(format!("localhost:{port}"));
    let node = |id: usize| -> Outcome<Node> {
        let node = place.node(id)?;
        node.add_settings("default.replication.factor=3\nzookeeper.session.timeout.ms=600000\n")?;
        Ok(node)
    };

    // The nodes start before ZooKeeper. As all three are new, they do not wait for older ones.
    let mut nodes = (1..=3).map(node).collect::<Outcome<Vec<_>>>()?;
    for node in &mut nodes {
        place.launch(node)?;
        until_logged(node, "is looking for the other nodes in ZooKeeper")?;
    }
    let zookeeper = ZooKeeper::start(place.tools, port)?;
    let founded = one_cluster(&mut nodes, 3)?;

    // A disk is replaced while ZooKeeper is off.
    drop(zookeeper);
    nodes[2].kill()?;
    nodes[2] = node(3)?;
    nodes[2].add_settings("zookeeper.connection.timeout.ms=100\n")?;
    place.refuses(&mut nodes[2], "because default.replication.factor=3 implies")?;

    // The running nodes enter a local roster, and leave it for a ZooKeeper that starts later.
    let until_entered = || until(|| place.tool(&format!("topics --zookeeper {} --list", place.connect)));
    place.start_local_roster(port)?;
    until_entered()?;
    let _zookeeper = ZooKeeper::start(place.tools, port)?;
    until_entered()?;

    // ZooKeeper is empty, and the new node starts some seconds before the old ones.
    nodes[..2].iter_mut().try_for_each(Node::kill)?;
    let empty = format!("zookeeper.connect={}\nzookeeper.connection.timeout.ms=120000\n", place.below(0).connect);
    nodes.iter().try_for_each(|node| node.add_settings(&empty))?;
    place.launch(&mut nodes[2])?;
    until_logged(&nodes[2], "No cluster is registered in ZooKeeper")?;
    thread::sleep(Duration::from_secs(4));
    nodes[..2].iter_mut().try_for_each(|node| place.launch(node))?;
    require(one_cluster(&mut nodes, 3)? == founded, "the new node joins the old cluster")
}

/// The controllers' port asks for the password of the inter-broker listener.
fn secured_controllers(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(3)?;
    for node in &nodes {
        node.add_settings(&format!(
            "listeners=PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:0\nsecurity.inter.broker.protocol=SASL_PLAINTEXT\n\
             {PLAIN}{JAAS}\n",
            node.bootstrap()
        ))?;
    }
    place.start_all(&mut nodes, 3)?;
    let log = nodes[0].log();
    let (_, after) = log.split_once("its controller is at ").ok_or("the log names no port")?;
    let controller = after.split(' ').next().unwrap_or_default();
    require(count_voters(controller).is_err(), "no answer without a password")?;
    let client = nodes[0].scratch_dir().join("client.properties");
    fs::write(&client, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{JAAS}"))?;
    let access = format!("--bootstrap-controller {controller} --command-config {}", client.display());
    place.tool(&format!("metadata-quorum {access} describe --status")).map(drop)
}

/// A new inter-broker protocol would change that of the controller's port, too. The lines of the warning prevent that.
fn rolled_protocol(place: &Place<'_>) -> Outcome {
    let mut nodes = place.nodes(3)?;
    for node in &nodes {
        node.add_settings(&format!(
            "listeners=PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:{}\nlog.dirs={}\n{PLAIN}{JAAS}\n",
            node.bootstrap(),
            free_port()?,
            node.data_dir().display()
        ))?;
    }
    place.start_all(&mut nodes, 3)?;

    for index in 0..nodes.len() {
        let node = &mut nodes[index];
        node.add_settings("security.inter.broker.protocol=SASL_PLAINTEXT\n")?;
        // The first node stores the other nodes only when it next reads ZooKeeper.
        let lines = until(|| {
            let checked = place.tool(&format!("check {}", node.properties().display()))?;
            let warning = checked.lines().find_map(|line| line.split_once("For a rolling restart"));
            Ok(warning.ok_or("no warning")?.1.to_owned())
        })?;
        lines.split('"').skip(1).step_by(2).try_for_each(|line| node.add_settings(&format!("{line}\n")))?;
        node.stop()?;
        place.launch(node)?;
        one_cluster(&mut nodes, 3)?;
    }
    Ok(())
}

fn chosen_ports(place: &Place<'_>) -> Outcome {
    let (mut nodes, ports) = (place.nodes(2)?, [free_port()?, free_port()?]);
    for (node, port) in nodes.iter().zip(ports) {
        node.add_settings(&format!(
            "listeners=PLAINTEXT://{},CONTROLLER://127.0.0.1:{port}\ncontroller.listener.names=CONTROLLER\n",
            node.bootstrap()
        ))?;
    }
    place.start_all(&mut nodes, 2)?;
    count_voters(&format!("127.0.0.1:{}", ports[0])).map(drop)
}

fn no_ensemble(place: &Place<'_>) -> Outcome {
    let port = free_port()?;
    let several = place.at(format!("127.0.0.1:{port},localhost:{port}/kafka"));
    // A loopback address is not awaited, however long the timeout.
    let mut lone = place.at(format!("localhost:{port}")).node(1)?;
    lone.add_settings(&format!("zookeeper.connection.timeout.ms={}\n", i32::MAX))?;
    place.start(&mut lone)?;
    until_logged(&lone, "starts as a separate single-node cluster")?;
    // A formatted directory starts without asking.
    lone.stop()?;
    lone.add_settings(&format!("zookeeper.connect={}\n", several.connect))?;
    place.start(&mut lone)?;
    drop(lone);

    let (mut nodes, mut voters) = (several.nodes(3)?, Vec::new());
    for node in &mut nodes {
        node.add_settings("zookeeper.connection.timeout.ms=100\n")?;
        place.refuses(node, "add these lines")?;
        require(!node.data_dir().join("meta.properties").exists(), "log dirs that are still new")?;
        // The printed lines work, here with a port that is known to be free.
        let log = node.log();
        let line = |key: &str| log.split('"').find_map(|line| line.strip_prefix(key)).ok_or("a line is missing");
        let (voter, _) = line("controller.quorum.voters=")?.split_once(':').ok_or("no port")?;
        let (listeners, _) = line("listeners=")?.rsplit_once(':').ok_or("no port")?;
        let port = free_port()?;
        voters.push(format!("{voter}:{port}"));
        node.add_settings(&format!("listeners={listeners}:{port}\n"))?;
    }
    nodes.iter().try_for_each(|node| node.add_settings(&format!("controller.quorum.voters={}\n", voters.join(","))))?;
    place.start_all(&mut nodes, 3).map(drop)
}

fn beside_apache_kafka(place: &Place<'_>) -> Outcome {
    let mut kafka = place.node(7)?;
    kafka.add_settings("zookeeper.session.timeout.ms=6000\nlog.cleaner.enable=false\n")?;
    kafka.start(&mut Program::kafka(place.tools, Release::V3_9_1).broker_of(&kafka))?;
    place.tool(&format!("topics --zookeeper {} --list", place.connect))?;

    let mut refused = place.node(1)?;
    refused.add_settings("zookeeper.session.timeout.ms=0\n")?;
    place.refuses(&mut refused, &format!("zookeeper.connect={}/milena-cluster", place.connect))?;
    let znodes = place.znodes()?;
    require(znodes.contains("brokers") && !znodes.contains("milena"), &format!("only Kafka's znodes: {znodes}"))?;

    // Its registration outlives it for some seconds, and its other znodes stay.
    kafka.kill()?;
    place.start_all(&mut place.nodes(3)?, 3).map(drop)
}
