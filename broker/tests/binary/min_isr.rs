//! The `min.insync.replicas` that a cluster stores when it is created.

use kafka_protocol::ResponseError::NotEnoughReplicas;
use kafka_protocol::messages::{ApiKey, ProduceResponse};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, Voters, milena, run, until};

use crate::client::{Client, requests::produce_to};

const WARNING: &str = "in the configuration file is ignored, because the cluster has stored the value 1";

/// Restarts the node, and runs the command in its warning as a user would. The next start must not warn again.
fn follow_the_warning(nodes: &mut Nodes) {
    assert!(!nodes.log(1).contains(WARNING));
    nodes.restart(1);
    let advice = nodes.until_printed(1, WARNING).replace("HOST:PORT", &nodes.bootstrap());
    let (_, command) = advice.split_once(" run ").unwrap();
    let (command, _logger) = command.split_once('(').unwrap();
    let ran = run(milena().args(command.split_whitespace()));
    assert_eq!(ran.code, Some(0), "{command}: {ran:?}");

    nodes.restart(1);
    assert_eq!(nodes.log(1).matches(WARNING).count(), 1);
}

/// An operator raised the value in all files, and one replica still acknowledged alone.
#[test]
fn a_higher_value_in_the_files_takes_effect() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_broker();
    nodes.start_all();
    nodes.run("topics --create --topic t --replica-assignment 1:2");

    // Only a controller's file counts, and the broker's warning says so.
    nodes.set_all("min.insync.replicas=2");
    nodes.restart(2);
    nodes.until_printed(2, "set it in the files of all controllers and restart them");
    nodes.stop(2);
    nodes.restart(1);
    assert!(!nodes.log(1).contains(WARNING));

    let mut client = Client::connect(nodes.address(1));
    until("the record is refused", || {
        let mut batch = BatchBuilder::new();
        batch.append(1_000, None, Some(b"value"), []);
        client.send(ApiKey::Produce, 9, &produce_to("t", 0, -1, batch.build().unwrap().freeze()));
        let response: ProduceResponse = client.receive(ApiKey::Produce, 9);
        let code = response.responses[0].partition_responses[0].error_code;
        assert_ne!(code, 0, "one replica has acknowledged alone");
        (code == NotEnoughReplicas.code()).then_some(())
    });
}

#[test]
fn a_file_above_the_operators_value_gets_a_warning_whose_command_ends_it() {
    let mut nodes = Nodes::started(1, "min.insync.replicas=1");
    nodes.run("configs --alter --entity-type brokers --entity-default --add-config min.insync.replicas=1");
    nodes.set(1, "min.insync.replicas=2");
    follow_the_warning(&mut nodes);
}

/// The warning advised changing the cluster's default, which has no effect if the broker has its own value.
#[test]
fn the_command_changes_the_brokers_own_value_if_it_has_one() {
    let mut nodes = Nodes::started(1, "min.insync.replicas=2");
    nodes.run("features downgrade --feature eligible.leader.replicas.version=0");
    nodes.run("configs --alter --entity-type brokers --entity-name 1 --add-config min.insync.replicas=1");
    follow_the_warning(&mut nodes);
}
