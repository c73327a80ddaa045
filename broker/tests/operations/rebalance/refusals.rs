//! Tests that a command that refuses to run gives the reason and changes nothing.

use milena_client::{TopicPartition, reassignments};
use milena_test_nodes::{Nodes, Voters, free_port, milena, run, until};

use super::{ANY_DISK, are_in_sync, block_on, client, metadata, until_all_see};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    allow.everyone.if.no.acl.found=true";

#[track_caller]
fn check(nodes: &Nodes, words: &str, reason: &str) {
    let ran = nodes.try_run(words);
    assert!(ran.code == Some(1) && ran.stderr.contains(reason), "{words}: {ran:?}");
    assert_eq!(ran.stderr.lines().count(), 1, "{ran:?}");
}

#[test]
fn decommission_refuses_to_lose_replicas_or_the_quorum() {
    let mut nodes = Nodes::started(3, "");
    nodes.add_broker();
    nodes.start_all();
    nodes.run("topics --create --topic single --replica-assignment 4");
    nodes.run("topics --create --topic wide --replica-assignment 1:2:3:4");
    until_all_see(&nodes, &[1, 2, 3, 4], |rows| rows.len() == 2 && are_in_sync(rows));
    let decommission = |id: i32| format!("decommission {id} --yes {ANY_DISK}");

    check(&nodes, &decommission(9), "The cluster has no broker or voter 9.");
    check(&nodes, &decommission(4), "Too few brokers would remain: wide-0 has 4 replicas");
    nodes.run("topics --delete --topic wide");
    until_all_see(&nodes, &[1, 2, 3, 4], |rows| rows.len() == 1);
    let before = metadata(&nodes, 1);

    check(&nodes, "decommission 4 --yes --keep-free 100", "Too little disk space would remain");
    check(&nodes, &format!("decommission 4 {ANY_DISK}"), "Nothing was changed.");
    check(&nodes, &decommission(1), "upgrade --feature kraft.version=1");
    let said = nodes.run(&format!("decommission 4 --dry-run {ANY_DISK}"));
    assert!(said.contains("single-0") && said.contains("Unregister broker 4."), "{said}");
    assert_eq!(metadata(&nodes, 1), before);
    assert!(!nodes.run("configs --describe --entity-type brokers").contains("cordoned"));

    nodes.run("features upgrade --feature kraft.version=1");
    nodes.kill(4);
    until_all_see(&nodes, &[1, 2, 3], |rows| rows[0].leader < 0);
    check(&nodes, &decommission(4), "Cannot copy partitions that have no leader: single-0.");
    check(&nodes, "rebalance --yes", "Broker 4 is down, and has 1 replica.");

    nodes.kill(3);
    until_all_see(&nodes, &[1, 2], |_| true);
    check(&nodes, &decommission(1), "Without node 1 the quorum would have no majority. Start these voters first: 3.");
}

#[test]
fn decommission_refuses_the_last_broker_the_last_voter_and_hidden_topics() {
    let mut nodes = Nodes::started(1, AUTHORIZER);
    check(&nodes, "decommission 1 --yes", "Broker 1 is the last running broker.");

    nodes.add_broker();
    nodes.start_all();
    nodes.run("features upgrade --feature kraft.version=1");
    nodes.run("topics --create --topic secret --replica-assignment 2");
    until_all_see(&nodes, &[1, 2], |rows| rows.len() == 1);
    check(&nodes, "decommission 1 --yes", "Node 1 is the only voter of the quorum.");

    until("the log exists", || nodes.run("log-dirs --describe").contains("secret-0").then_some(()));
    nodes.run("acls --add --deny-principal User:ANONYMOUS --operation All --topic secret");
    until_all_see(&nodes, &[1, 2], <[_]>::is_empty);
    check(&nodes, "decommission 2 --yes", "This user is not authorized to describe every topic");
}

#[test]
fn a_lasting_throttle_stays_and_a_cordoned_broker_gets_nothing() {
    let mut nodes = Nodes::started(1, "");
    nodes.run("topics --create --topic slow --partitions 4 --config leader.replication.throttled.replicas=*");
    nodes.add_broker();
    let cordoned = nodes.add_broker();
    nodes.set(cordoned, "cordoned.log.dirs=*");
    nodes.start_all();
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.len() == 4);

    check(
        &nodes,
        &format!("rebalance --yes --throttle 1000 {ANY_DISK}"),
        "All replicas of slow are already throttled.",
    );
    let said = nodes.run(&format!("rebalance --yes {ANY_DISK}"));
    assert!(
        said.contains("Broker 3 is excluded from the plan") && said.ends_with("Done: 2 partitions changed.\n"),
        "{said}"
    );
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.iter().filter(|row| row.replicas == [2]).count() == 2);
    assert!(nodes.run("configs --describe --topic slow").contains("leader.replication.throttled.replicas=*"));
}

#[test]
fn a_server_that_does_not_answer_is_named_at_once() {
    let closed = format!("127.0.0.1:{}", free_port());
    for (server, reason) in [(&*closed, "does not respond"), ("no-port", "is not of the form host:port")] {
        let ran = run(milena().args(["replicate", "--replication-factor", "3", "--bootstrap-server", server]));
        assert!(ran.code == Some(1) && ran.stderr.contains(server) && ran.stderr.contains(reason), "{ran:?}");
    }
}

/// A voter that had died a moment ago counted as alive, and the command removed the quorum's majority.
#[test]
fn decommission_does_not_count_a_controller_that_has_just_died() {
    let mut nodes = Nodes::new(3, Voters::Changeable);
    for id in nodes.ids() {
        nodes.set(id, &format!("process.roles=controller\nlisteners=CONTROLLER://{}", nodes.controller_address(id)));
    }
    nodes.add_broker();
    nodes.start_all();
    nodes.run("decommission 2 --dry-run");

    nodes.kill(1);
    check(&nodes, "decommission 2 --yes", "Without node 2 the quorum would have no majority.");
    nodes.run("topics --create --topic afterwards --replication-factor 1");
}

/// With unclean elections, the controller took the partition from its only in-sync replica.
#[test]
fn a_move_is_not_cancelled_if_only_a_new_replica_is_in_sync() {
    let mut nodes = Nodes::started(1, "");
    let (old, dead) = (nodes.add_broker(), nodes.add_broker());
    nodes.start_all();
    nodes.run("topics --create --topic t --replica-assignment 2 --config unclean.leader.election.enable=true");
    nodes.stop(dead);
    let (partition, target) = (TopicPartition::new("t", 0), vec![1, dead]);
    let request = reassignments::changes([(&partition, Some(&target))].into_iter());
    assert!(block_on(reassignments::alter(&mut client(&nodes.address(1)), request)).unwrap().is_empty());
    until_all_see(&nodes, &[1, old], |rows| rows.iter().any(|row| row.in_sync == 2));
    nodes.stop(old);
    until_all_see(&nodes, &[1], |rows| rows[0].leader == 1 && rows[0].in_sync == 1);

    let before = metadata(&nodes, 1);
    check(&nodes, "rebalance --cancel --yes", "No old replica of t-0 is in sync");
    assert_eq!(metadata(&nodes, 1), before);
}
