//! The `min.insync.replicas` that a cluster stores when it is created.

use milena_test_nodes::{Nodes, milena, run};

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

/// An operator raised the value in the file, and nothing said that one replica still acknowledged alone.
#[test]
fn a_higher_value_in_the_file_gets_a_warning_whose_command_ends_it() {
    let mut nodes = Nodes::started(1, "min.insync.replicas=1");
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
