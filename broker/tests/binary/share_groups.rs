//! The tools for share groups, where they differ from Kafka's or did.

use std::fs::{self, File};

use milena_test_nodes::{Nodes, Voters, run, until};

use crate::support::MILENA;

const RESET: &str = "share-groups --reset-offsets --group workers --execute";
const TAKE_ONE: &str = "console-share-consumer --topic jobs --group workers --max-messages 1 --timeout-ms 60000";

/// The topic `jobs` has a partition on each node, and these records.
fn with_jobs(count: i32, records: usize) -> Nodes {
    let mut nodes = Nodes::new(count, Voters::Fixed).with_binary(MILENA);
    nodes.set_all(
        "share.coordinator.state.topic.num.partitions=1
         share.coordinator.state.topic.replication.factor=1
         share.coordinator.state.topic.min.isr=1
         group.share.assignment.interval.ms=0",
    );
    nodes.start_all();
    let replicas = nodes.ids().iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    until("all brokers are known", || {
        (nodes.try_run(&format!("topics --create --topic jobs --replica-assignment {replicas}")).code == Some(0))
            .then_some(())
    });
    produce(&nodes, records);
    nodes
}

fn produce(nodes: &Nodes, records: usize) {
    let input = nodes.dir().join("input");
    fs::write(&input, (0..records).map(|number| format!("{number}\t{number}\n")).collect::<Vec<_>>().concat()).unwrap();
    let mut producer = nodes.command("console-producer --topic jobs --reader-property parse.key=true");
    assert_eq!(run(producer.stdin(File::open(input).unwrap())).code, Some(0));
}

/// Each run acquired all records and released the others, until these had reached the delivery limit.
#[test]
fn a_consumer_of_one_record_takes_no_other() {
    let nodes = with_jobs(2, 6);
    nodes.run(&format!("{RESET} --topic jobs --to-earliest"));
    for _ in 0..6 {
        let printed = nodes.run(&format!("{TAKE_ONE} --formatter-property print.delivery=true"));
        assert!(printed.starts_with("Delivery:1\t"), "{printed}");
    }
}

#[test]
fn a_reset_of_all_topics_includes_added_partitions() {
    let nodes = with_jobs(1, 1);
    nodes.run(&format!("{RESET} --topic jobs --to-earliest"));
    nodes.run("topics --alter --topic jobs --partitions 3");
    let printed = nodes.run(&format!("{RESET} --all-topics --to-latest"));
    assert_eq!(printed.lines().filter(|line| line.contains("jobs")).count(), 3, "{printed}");
}

#[test]
fn a_leader_says_why_a_group_skips_records() {
    let mut nodes = with_jobs(1, 3);
    nodes.run(&format!("{RESET} --topic jobs --to-earliest"));
    let file = nodes.dir().join("offsets.json");
    fs::write(&file, r#"{"version":1,"partitions":[{"topic":"jobs","partition":0,"offset":2}]}"#).unwrap();
    nodes.run(&format!("delete-records --offset-json-file {}", file.display()));
    assert_eq!(nodes.run(TAKE_ONE), "2\n");
    nodes.until_printed(1, "skips records of jobs-0: offsets 0 to 1 were deleted");
}

/// Consumes this many records. Returns their offsets.
fn take(nodes: &Nodes, count: usize) -> Vec<usize> {
    let consumer = TAKE_ONE.replace("messages 1", &format!("messages {count}"));
    let printed = nodes.run(&format!("{consumer} --formatter-property print.offset=true"));
    printed.lines().map(|line| line["Offset:".len()..].split('\t').next().unwrap().parse().unwrap()).collect()
}

/// The log lost its last ten records, as in a power cut. The group skipped the new records that took their offsets.
#[test]
fn a_group_gets_the_records_that_replace_lost_ones_and_no_others() {
    let mut nodes = with_jobs(1, 5);
    nodes.run(&format!("{RESET} --topic jobs --to-earliest"));
    let segment = nodes.log_dir(1).join("jobs-0/00000000000000000000.log");
    let synced = fs::read(&segment).unwrap();
    produce(&nodes, 10);
    assert_eq!(take(&nodes, 15), (0..15).collect::<Vec<_>>());

    nodes.kill(1);
    fs::write(segment, synced).unwrap();
    nodes.start(1);
    produce(&nodes, 20);
    assert_eq!(take(&nodes, 10), (5..15).collect::<Vec<_>>());

    nodes.kill(1);
    nodes.start(1);
    assert_eq!(take(&nodes, 10), (15..25).collect::<Vec<_>>());
}
