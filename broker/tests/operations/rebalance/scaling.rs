//! Tests adding brokers to a cluster and removing them.

use std::{
    collections::BTreeSet,
    io::Write as _,
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::{self, JoinHandle},
    time::Duration,
};

use milena_client::{
    producer::{Producer, Record},
    properties::Properties,
};
use milena_rebalance::running_moves;
use milena_test_nodes::{Nodes, Process, Voters, until};

use super::{ANY_DISK, Background, Row, are_in_sync, block_on, client, metadata, until_all_see};

/// Small fetches and a short window, so that a throttle lets a copy grow in many small steps.
const SMALL_FETCHES: &str = "replica.fetch.max.bytes=16384
    replica.fetch.response.max.bytes=16384
    replication.quota.window.num=2";
/// A low throttle that is still above the rate of the load, which counts against the throttle.
const SLOW: u64 = 30_000;
const FAST: u64 = 1_000_000_000;
const RECORDS_AT_ONCE: usize = 10;

/// Writes numbered records to `orders` with `acks=all`.
struct Load {
    stop: Sender<()>,
    thread: JoinHandle<Vec<usize>>,
}

impl Load {
    fn start(nodes: &Nodes) -> Self {
        let ((stop, stopped), client) = (mpsc::channel(), client(&nodes.bootstrap()));
        let write = move || {
            block_on(async {
                let mut properties = Properties::default();
                properties.set_pairs(["acks=all", "linger.ms=0"]);
                let mut producer = Producer::new(client, "orders", &properties).await.unwrap();
                let (sender, mut receiver) = tokio::sync::mpsc::channel(RECORDS_AT_ONCE);

                let mut acknowledged = Vec::new();
                for first in (0..).step_by(RECORDS_AT_ONCE) {
                    let numbers = first..first + RECORDS_AT_ONCE;
                    for bytes in numbers.clone().map(|number| format!("load {number}").into_bytes()) {
                        sender.try_send(Record::new(Some(bytes.clone()), Some(bytes))).unwrap();
                    }
                    producer.gather(&mut receiver, RECORDS_AT_ONCE).await;
                    assert!(receiver.is_empty());
                    if producer.flush().await.iter().all(|outcome| outcome.result.is_ok()) {
                        acknowledged.extend(numbers);
                    }
                    if stopped.recv_timeout(Duration::from_millis(50)) != Err(RecvTimeoutError::Timeout) {
                        break;
                    }
                }
                acknowledged
            })
        };
        Self { stop, thread: thread::spawn(write) }
    }

    /// Stops the load, and returns the values that were acknowledged.
    fn end(self) -> Vec<String> {
        drop(self.stop);
        self.thread.join().unwrap().into_iter().map(|number| format!("load {number}")).collect()
    }
}

/// Writes about 200 kB to each of twelve partitions, and returns the values.
fn fill(nodes: &Nodes) -> Vec<String> {
    nodes.run("topics --create --topic orders --partitions 12");
    let values: Vec<String> = (0..2400).map(|number| format!("{number:01000}")).collect();
    let lines: Vec<String> = values.iter().enumerate().map(|(key, value)| format!("{key}\t{value}\n")).collect();

    let mut producer =
        Background::start(nodes, "console-producer --topic orders --batch-size 8192 --reader-property parse.key=true");
    producer.0.take_stdin().write_all(lines.concat().as_bytes()).unwrap();
    producer.succeeds();
    values
}

/// Waits until a copy has begun, and returns the broker that receives it.
fn until_half_way(nodes: &Nodes) -> i32 {
    until("a copy is half-way", || {
        let moves = block_on(running_moves(&mut client(&nodes.bootstrap()))).unwrap();
        moves.iter().find(|it| it.bytes_copied > 0 && it.bytes_copied < it.bytes / 2).map(|it| it.adding[0])
    })
}

/// Changes the throttle while a command runs. Broker 5 comes first, because the command may unregister it at any time.
fn set_rates(nodes: &Nodes, rate: u64) {
    let rates = format!("leader.replication.throttled.rate={rate},follower.replication.throttled.rate={rate}");
    for id in (1..=5).rev() {
        nodes.run(&format!("configs --alter --broker {id} --add-config {rates}"));
    }
}

/// Whether a topic or a broker has a throttle.
fn has_throttle(nodes: &Nodes) -> bool {
    let described = |kind| nodes.run(&format!("configs --describe --entity-type {kind}"));
    ["topics", "brokers"].map(described).iter().any(|configs| configs.contains("throttled"))
}

fn count(rows: &[Row], id: i32) -> usize {
    rows.iter().filter(|row| row.replicas.contains(&id)).count()
}

#[test]
fn three_nodes_become_five_and_three_again_under_load_and_kills() {
    let mut nodes = Nodes::started(3, SMALL_FETCHES);
    let mut written = fill(&nodes);
    nodes.run("console-consumer --topic orders --group readers --from-beginning --max-messages 1");
    let load = Load::start(&nodes);
    nodes.add_broker();
    nodes.add_broker();
    nodes.start_all();
    until_all_see(&nodes, &[1, 2, 3, 4, 5], are_in_sync);

    // The command is killed half-way, and a second run with a higher throttle continues.
    let first_run = Background::start(&nodes, &format!("rebalance --yes --throttle {SLOW} {ANY_DISK}"));
    until_half_way(&nodes);
    drop(first_run);
    set_rates(&nodes, 1);
    assert!(has_throttle(&nodes));
    let said = nodes.run(&format!("rebalance --yes --throttle {FAST} {ANY_DISK}"));
    assert!(said.contains("running reassignment"), "{said}");

    // The three partitions of `__consumer_offsets` count, too.
    until_all_see(&nodes, &[1, 2, 3, 4, 5], |rows| {
        let leads = |id| rows.iter().filter(|row| row.leader == id).count();
        (1..=5).all(|id| count(rows, id) == 9 && (2..=4).contains(&leads(id)))
            && rows.iter().all(|row| row.in_sync == 3 && row.leader == row.replicas[0])
    });
    until("the throttle is gone", || (!has_throttle(&nodes)).then_some(()));
    assert!(nodes.run(&format!("rebalance {ANY_DISK}")).ends_with("The cluster is balanced.\n"));

    // Kill a broker that receives a copy, and then the broker that is leaving. The same command continues.
    let decommission = Background::start(&nodes, &format!("decommission 5 --yes --throttle {SLOW} {ANY_DISK}"));
    let receiver = until_half_way(&nodes);
    set_rates(&nodes, 1);
    for killed in [receiver, 5] {
        nodes.kill(killed);
        nodes.start(killed);
    }
    set_rates(&nodes, FAST);
    decommission.succeeds();
    nodes.stop(5);
    until_all_see(&nodes, &[1, 2, 3, 4], |rows| count(rows, 5) == 0 && are_in_sync(rows));

    // A broker that never returns can also be removed.
    nodes.kill(4);
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.iter().all(|row| row.leader > 0));
    nodes.run(&format!("decommission 4 --yes {ANY_DISK}"));
    until_all_see(&nodes, &[1, 2, 3], |rows| are_in_sync(rows) && (1..=3).all(|id| count(rows, id) == 15));
    let registered = block_on(client(&nodes.address(1)).describe_cluster(true)).unwrap().brokers.len();
    assert_eq!(registered, 3);

    let acknowledged = load.end();
    assert!(!acknowledged.is_empty());
    written.extend(acknowledged);
    let ends = nodes.run("get-offsets --topic orders");
    let total: usize = ends.lines().map(|line| line.rsplit(':').next().unwrap().parse::<usize>().unwrap()).sum();
    let read = nodes
        .run(&format!("console-consumer --topic orders --from-beginning --max-messages {total} --timeout-ms 60000"));
    let read: BTreeSet<&str> = read.lines().collect();
    assert_eq!(written.iter().find(|value| !read.contains(value.as_str())), None, "a record is lost");
}

#[test]
fn a_voter_leaves_with_the_partitions_that_it_got_after_the_plan() {
    let mut nodes = Nodes::new(3, Voters::Changeable);
    nodes.start_all();
    nodes.run("topics --create --topic early --replica-assignment 3");
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.len() == 1);

    let mut command = Background::start(&nodes, &format!("decommission 3 {ANY_DISK}"));
    let said = until("it asks", || Some(command.0.stdout()).filter(|said| said.ends_with("[y/N] ")));
    assert!(said.contains("Remove node 3 from the voters"), "{said}");

    nodes.run("topics --create --topic late --replica-assignment 3");
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.len() == 2);
    command.0.take_stdin().write_all(b"y\n").unwrap();
    command.succeeds();
    nodes.stop(3);

    until_all_see(&nodes, &[1, 2], |rows| count(rows, 3) == 0 && rows.iter().all(|row| row.leader > 0));
    let status = nodes.run("metadata-quorum describe --status");
    let voters = status.lines().find(|line| line.starts_with("CurrentVoters")).unwrap();
    assert!(voters.contains("\"id\": 2") && !voters.contains("\"id\": 3"), "{status}");

    let said = nodes.run("replicate --replication-factor 2");
    assert!(said.starts_with("adding replicas to 2 partitions\n"), "{said}");
    assert!(said.ends_with("every partition has at least 2 replicas\n"), "{said}");
    assert!(metadata(&nodes, 1).1.iter().all(|row| row.replicas.len() == 2));
}

/// The decommission waited for ever for the copies to the broker that it removed.
#[test]
fn moves_are_cancelled_on_request_and_for_a_new_broker_that_dies() {
    let mut nodes = Nodes::started(1, SMALL_FETCHES);
    fill(&nodes);
    nodes.add_broker();
    nodes.start_all();
    until_all_see(&nodes, &[1, 2], are_in_sync);
    let begin = |nodes: &Nodes| {
        let command =
            Process::spawn("rebalance", &mut nodes.command(&format!("rebalance --yes --throttle 1000 {ANY_DISK}")));
        until_half_way(nodes);
        command
    };

    drop(begin(&nodes));
    let said = nodes.run("rebalance --cancel --yes");
    assert!(said.contains("Cancel 6 running reassignments"), "{said}");
    until_all_see(&nodes, &[1, 2], |rows| count(rows, 2) == 0);
    until("the throttle is gone", || (!has_throttle(&nodes)).then_some(()));

    // As on a broker that was down when the throttle was removed.
    nodes.run("configs --alter --broker 2 --add-config leader.replication.throttled.rate=1");
    assert!(nodes.run("rebalance --cancel --yes").contains("Remove the unused throttle rates of 1 broker"));
    until("the rate is gone", || (!has_throttle(&nodes)).then_some(()));

    let mut command = begin(&nodes);
    nodes.kill(2);
    command.until_printed("Broker 2 is down, so its moves are waiting");
    drop(command);
    Background::start(&nodes, &format!("decommission 2 --yes {ANY_DISK}")).succeeds();
    until_all_see(&nodes, &[1], |rows| count(rows, 2) == 0);
}

#[test]
fn more_replicas_go_to_no_cordoned_broker() {
    let nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic t --replica-assignment 1,1");
    nodes.run("configs --alter --broker 2 --add-config cordoned.log.dirs=*");
    until_all_see(&nodes, &[1, 2, 3], |rows| rows.len() == 2);
    nodes.run("replicate --replication-factor 2");
    until_all_see(&nodes, &[1, 2, 3], |rows| count(rows, 3) == 2);
    assert!(nodes.try_run("replicate --replication-factor 3").stderr.contains("the other brokers are cordoned"));
}

#[test]
fn the_guard_reaches_every_directory_and_keeps_the_level() {
    let nodes = Nodes::started(1, "");
    let is_guarded =
        || std::fs::read_to_string(nodes.log_dir(1).join("meta.properties")).unwrap().contains("in-use-by-milena");
    let levels =
        || nodes.run("features describe").lines().map(|line| line.split("Epoch").next().unwrap()).collect::<String>();
    let before = levels();
    assert!(!is_guarded());

    for _ in 0..2 {
        assert!(nodes.run("guard").contains("The nodes now guard their directories"));
    }
    until("the log dir is guarded", || is_guarded().then_some(()));
    assert_eq!(levels(), before);
}
