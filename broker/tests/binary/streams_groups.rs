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
