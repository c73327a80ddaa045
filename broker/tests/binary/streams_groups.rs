//! The tools on streams groups, where they differ from Kafka's or did.

use kafka_protocol::protocol::{Decodable as _, Request as _};
use milena_protocol::messages::streams_group::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TopicInfo, Topology,
};
use milena_test_nodes::{Nodes, Voters, until};

use crate::client::{Client, encoded};
use crate::support;

const RESET: &str = "streams-groups --reset-offsets --execute --group app";

/// Returns a node with the streams group `app`, which has no members and no offsets. It reads `jobs`, with five records.
fn stopped_application() -> Nodes {
    let keys = "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1";
    let mut node = support::nodes(1, Voters::Fixed, keys);
    node.start_all();
    node.run("topics --create --topic jobs --partitions 1");
    node.run("topics --create --topic app-counts-changelog --partitions 1");
    node.run("producer-perf-test --topic jobs --num-records 5 --record-size 1 --throughput -1");
    // It creates the topic of offsets.
    node.try_run("consumer-groups --describe --group app");

    let part = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["jobs".into()],
        state_changelog_topics: vec![TopicInfo { name: "app-counts-changelog".into(), ..TopicInfo::default() }],
        ..Subtopology::default()
    };
    let leave = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "a".into(),
        member_epoch: -1,
        ..Default::default()
    };
    let join = StreamsGroupHeartbeatRequest {
        member_epoch: 0,
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("a".into()),
        ..leave.clone()
    };
    let mut client = Client::connect(node.address(1));
    for request in [join, leave] {
        until("the coordinator has loaded", || {
            client.try_to_send_body(StreamsGroupHeartbeatRequest::KEY, 0, &encoded(&request, 0)).unwrap();
            let answer = StreamsGroupHeartbeatResponse::decode(&mut client.receive_bytes().slice(5..), 0).unwrap();
            (answer.error_code == 0).then_some(())
        });
    }
    node
}

/// The application then read its input again on top of its old state.
#[test]
fn a_reset_deletes_the_internal_topics_of_a_streams_group_without_offsets() {
    let node = stopped_application();
    node.run(&format!("{RESET} --all-input-topics --to-earliest --delete-all-internal-topics"));
    assert_eq!(node.run("topics --list --exclude-internal"), "jobs\n");
}

/// Runs a reset, and returns the rows of its CSV.
fn exported(node: &Nodes, words: &str) -> String {
    node.run(&format!("{words} --export")).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_reset_includes_added_partitions_unless_it_starts_from_the_committed_offsets() {
    let node = stopped_application();
    node.run(&format!("{RESET} --input-topic jobs --to-offset 2"));
    node.run("topics --alter --topic jobs --partitions 2");
    until("the partition is known", || node.run("get-offsets --topic jobs").contains("jobs:1:").then_some(()));

    for scope in ["--input-topic jobs", "--all-input-topics"] {
        let reset = format!("streams-groups --reset-offsets --dry-run --group app {scope}");
        assert_eq!(exported(&node, &format!("{reset} --to-latest")), "jobs,0,5 jobs,1,0");
        assert_eq!(exported(&node, &format!("{reset} --to-current")), "jobs,0,2");
        assert_eq!(exported(&node, &format!("{reset} --shift-by 1")), "jobs,0,3");
    }
}

#[test]
fn a_reset_that_sets_no_offset_fails_and_deletes_no_topic() {
    let node = stopped_application();
    for (words, reason) in [
        ("app --input-topic app-counts-changelog --to-latest", "not part of the group"),
        ("app --all-input-topics --to-current", "no current committed offset"),
        ("new --input-topic jobs --to-latest", "needs an existing streams group"),
    ] {
        let reset = "streams-groups --reset-offsets --execute --delete-internal-topic app-counts-changelog";
        let ran = node.try_run(&format!("{reset} --group {words}"));
        assert!(ran.code == Some(1) && [&ran.stdout, &ran.stderr].iter().any(|it| it.contains(reason)), "{ran:?}");
    }
    assert_eq!(node.run("topics --list --exclude-internal"), "app-counts-changelog\njobs\n");
}

#[test]
fn an_application_can_get_offsets_before_its_first_start() {
    let reset = "streams-groups --reset-offsets --execute --group new --input-topic jobs --to-latest";
    assert_eq!(exported(&stopped_application(), reset), "jobs,0,5");
}

#[test]
fn the_lag_of_a_stopped_application_is_shown() {
    let node = stopped_application();
    node.run(&format!("{RESET} --input-topic jobs --to-offset 2"));
    let ran = node.try_run("streams-groups --describe --group app");
    assert_eq!(ran.stdout.split_whitespace().skip(4).collect::<Vec<_>>(), ["app", "jobs", "0", "3"]);
    assert_eq!(ran.stderr, "\nStreams group 'app' has no active members.\n");
}

#[test]
fn a_tool_resets_no_group_of_another_kind() {
    let node = stopped_application();
    let streams = format!("{RESET} --input-topic jobs");
    let consumers = "consumer-groups --reset-offsets --execute --group readers --topic jobs".to_owned();
    for (right, wrong, advice) in [
        (&streams, consumers.replace("readers", "app"), "Use kafka-streams-groups.sh"),
        (&consumers, streams.replace("app", "readers"), "Use kafka-consumer-groups.sh"),
    ] {
        node.run(&format!("{right} --to-offset 2"));
        let ran = node.try_run(&format!("{wrong} --to-latest"));
        assert!(ran.stdout.contains(advice), "{ran:?}");
        assert_eq!(exported(&node, &format!("{right} --to-current")), "jobs,0,2");
    }
}
