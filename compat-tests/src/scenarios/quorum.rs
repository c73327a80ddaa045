//! UnregisterController, and `kafka-metadata-quorum.sh` on three nodes: the first one begins the quorum, the others join it.

use std::fs;

use kafka_protocol::messages::UnregisterControllerRequest;

use super::{Scenario, alone, cli::run, shared};
use crate::{Outcome, cluster::Node, context::Context, raw::Connection};

pub(crate) const SCENARIOS: &[Scenario] = &[
    alone("cli/quorum", &[], quorum).about_one_node(),
    shared("unregister_controller/errors", unregistration_errors).about_one_node(),
];

const QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";

/// The active controller and unknown ids, on both kinds of listener.
fn unregistration_errors(context: &mut Context<'_>) -> Outcome {
    for (listener, address) in [("broker", context.cluster.bootstrap()), ("controller", context.cluster.controller())] {
        let mut connection = Connection::open(&address)?;
        for controller_id in [1, 77, -1] {
            let request = UnregisterControllerRequest::default().with_controller_id(controller_id);
            context.ask(format!("{listener}:{controller_id}"), &mut connection, 0, &request)?;
        }
    }
    Ok(())
}

/// The quorum grows from one node to three and shrinks again (KIP-853).
fn quorum(context: &mut Context<'_>) -> Outcome {
    name_controller(context, 1, context.cluster.node())?;
    let second = join_quorum(context, 2)?;
    describe_quorum(context, "one-observer")?;
    run(context, "add", QUORUM, &add_controller(&second), "")?;
    run(context, "add-again", QUORUM, &add_controller(&second), "")?;
    let third = join_quorum(context, 3)?;
    describe_quorum(context, "two-voters")?;
    run(context, "add-third", QUORUM, &add_controller(&third), "")?;
    describe_quorum(context, "three-voters")?;
    let from_a_controller = ["--bootstrap-controller", &third.controller(), "describe", "--status"];
    context.tool("status:from-a-controller", QUORUM, &from_a_controller, "")?;

    let first_id = directory_id(context.cluster.node())?;
    let (second_id, third_id) = (directory_id(&second)?, directory_id(&third)?);
    run(context, "remove-unknown", QUORUM, &remove_controller(7, &third_id), "")?;
    run(context, "remove-with-another-directory", QUORUM, &remove_controller(2, &third_id), "")?;
    run(context, "remove-as-a-rehearsal", QUORUM, &format!("{} --dry-run", remove_controller(3, &third_id)), "")?;
    run(context, "remove", QUORUM, &remove_controller(3, &third_id), "")?;
    run(context, "remove-again", QUORUM, &remove_controller(3, &third_id), "")?;
    describe_quorum(context, "third-removed")?;
    let unregister = |id: i32, directory_id: &str| format!("{} --unregister", remove_controller(id, directory_id));
    run(context, "unregister-a-removed-one", QUORUM, &unregister(3, &third_id), "")?;
    run(context, "unregister-as-a-rehearsal", QUORUM, &format!("{} --dry-run", unregister(2, &second_id)), "")?;
    run(context, "remove-second", QUORUM, &unregister(2, &second_id), "")?;
    run(context, "remove-the-last", QUORUM, &remove_controller(1, &first_id), "")?;
    Ok(())
}

/// Starts another node of the same kind, which has the metadata and no vote.
fn join_quorum(context: &Context<'_>, id: i32) -> Outcome<Node> {
    let mut node = Node::create(&[])?;
    let first = context.cluster.controller();
    node.add_settings(&format!("node.id={id}\ncontroller.quorum.bootstrap.servers={first}\n"))?;
    let program = context.cluster.program();
    program.format(&node, &["--no-initial-controllers"])?;
    node.start(&mut program.broker_of(&node))?;
    name_controller(context, id, &node)?;
    Ok(node)
}

/// What is random about a controller is shown with the node's id.
fn name_controller(context: &Context<'_>, id: i32, node: &Node) -> Outcome {
    context.name_text(&node.controller(), &format!("controller {id}"));
    context.name_text(&directory_id(node)?, &format!("directory {id}"));
    Ok(())
}

/// The id of a node's metadata log dir.
fn directory_id(node: &Node) -> Outcome<String> {
    let properties = fs::read_to_string(node.data_dir().join("meta.properties"))?;
    let id = properties.lines().find_map(|line| line.strip_prefix("directory.id="));
    Ok(id.ok_or("meta.properties names no directory.id")?.to_owned())
}

fn add_controller(node: &Node) -> String {
    format!("--command-config {} add-controller", node.properties().display())
}

fn remove_controller(id: i32, directory_id: &str) -> String {
    format!("remove-controller --controller-id {id} --controller-directory-id {directory_id}")
}

fn describe_quorum(context: &mut Context<'_>, when: &str) -> Outcome {
    run(context, &format!("status:{when}"), QUORUM, "describe --status", "")?;
    run(context, &format!("replication:{when}"), QUORUM, "describe --replication", "")?;
    Ok(())
}
