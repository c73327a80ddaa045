//! The `min.insync.replicas` that a cluster stores when it is created.

use milena_test_nodes::Nodes;

/// An operator raised the value in the file, and nothing said that one replica still acknowledged alone.
#[test]
fn a_higher_value_in_the_file_gets_a_warning_whose_command_ends_it() {
    const WARNING: &str = "in the configuration file is ignored, because the cluster has stored the value 1";
    let mut nodes = Nodes::started(1, "min.insync.replicas=1");
    assert!(!nodes.log(1).contains(WARNING));

    nodes.set(1, "min.insync.replicas=2");
    nodes.restart(1);
    let advice = nodes.until_printed(1, WARNING);
    let (_, options) = advice.split_once("kafka-configs.sh").unwrap();
    let (options, _logger) = options.split_once('(').unwrap();
    nodes.run(&format!("configs {options}"));

    nodes.restart(1);
    assert_eq!(nodes.log(1).matches(WARNING).count(), 1);
}
