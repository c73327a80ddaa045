//! Tests the pages and actions of share groups and streams groups.

use std::collections::BTreeMap;

use milena_client::{Client, Coordinated, Servers, Settings, To, addresses};
use milena_protocol::messages::streams_group::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use milena_test_nodes::{Nodes, until};

use super::{
    http::Http,
    setup::{PASSWORD, Secured, keys, open_console, produce, until_output},
};

const SETTINGS: &str = "share.coordinator.state.topic.num.partitions=1
    share.coordinator.state.topic.replication.factor=1
    share.coordinator.state.topic.min.isr=1
    group.streams.initial.rebalance.delay.ms=0";

#[test]
#[ignore = "needs kcat"]
fn share_groups_and_streams_groups_are_shown_reset_and_deleted() {
    let nodes = Nodes::started(1, SETTINGS);
    nodes.run("topics --create --topic jobs --partitions 1");
    produce(&nodes, "-t jobs", "key:job\n".repeat(77).as_bytes());
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);

    nodes.run("share-groups --reset-offsets --group workers --topic jobs --to-earliest --execute");
    nodes.run("console-share-consumer --group workers --topic jobs --max-messages 11");
    until("the list has the lag", || http.get("groups?all=1").body.contains(">66<").then_some(()));
    http.get("group?id=workers&all=1").expect(200, "Start offset");
    assert!(!http.get("reset-offsets?id=workers").body.contains("--shift-by"));
    http.act("reset-offsets?id=workers&target=--to-latest", &[("confirm", "workers")]).expect(303, "");
    until_output(&nodes, "share-groups --describe --group workers", " 77 ", true);

    heartbeat(&nodes, 0);
    http.get("group?id=app&all=1").expect(200, ">7_0<");
    http.get("delete-group?id=app").expect(200, "streams-groups");
    heartbeat(&nodes, -1);
    nodes.run("streams-groups --reset-offsets --group app --input-topic jobs --to-offset 22 --execute");
    http.get("group?id=app&all=1").expect(200, ">55<");
    http.act("reset-offsets?id=app&target=--shift-by&at=11", &[("confirm", "app")]).expect(303, "");
    http.get("group?id=app&all=1").expect(200, ">44<");
    nodes.run("topics --alter --topic jobs --partitions 2");
    until_output(&nodes, "get-offsets --topic jobs", "jobs:1:", true);
    http.post("reset-offsets?id=app", &[("target", "--to-latest"), ("preview", "1")]).expect(200, "jobs-1");

    for id in ["workers", "app"] {
        http.act(&format!("delete-group?id={id}"), &[("confirm", id)]).expect(303, "");
    }
    http.get("groups").expect(200, "No groups yet");
}

#[test]
#[ignore = "needs kcat"]
fn a_share_group_shows_its_own_dead_letters_to_those_who_may_read_them() {
    const LETTERS: &str = "dead-letters?id=workers";
    let mut secured = Secured::start(1);
    secured.nodes.set(1, SETTINGS);
    secured.nodes.restart(1);
    let (nodes, console) = (&secured.nodes, milena_console::start(&keys(), None, secured.cluster()).unwrap());
    let stranger = Http::to(&console);
    let [admin, nobody] = ["admin", "nobody"].map(|user| stranger.after(&stranger.log_in(user, PASSWORD)));
    let until_shown = |http: &Http, target: &str, text: &str| {
        let look = || Some(http.get(target)).filter(|answer| answer.status == 200 && answer.body.contains(text));
        until(&format!("{target} shows {text}"), look)
    };

    nodes.run("topics --create --topic jobs --partitions 1");
    produce(nodes, "-t jobs", b"the-key:the-value\n");
    nodes.run("share-groups --reset-offsets --group workers --topic jobs --to-earliest --execute");
    until_shown(&admin, LETTERS, "no dead-letter topic");
    assert!(!admin.get("group?id=workers").body.contains("dead-letters"));

    let configs = "errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true";
    nodes.run(&format!("configs --alter --group workers --add-config {configs}"));
    until_shown(&admin, "group?id=workers", "There is no topic").expect(200, "./dead-letters?id=workers");
    admin.get(LETTERS).expect(200, "There is no topic");

    nodes.run("topics --create --topic dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true");
    until_shown(&admin, LETTERS, "No dead letters");
    nodes.run("console-share-consumer --group workers --topic jobs --max-messages 1 --reject");
    let page = until_shown(&admin, LETTERS, "Offset rejected by client.");
    assert!([">the-key<", ">the-value<", "number\">1<"].iter().all(|text| page.body.contains(text)), "{page:?}");
    assert_eq!(page.between("./record?name=jobs", "\""), ["&partition=0&offset=0"]);

    // Any producer can write these headers. The 50 malformed letters fill the first page.
    let forged = "-t dlq.jobs -H __dlq.errors.group=workers -H __dlq.errors.topic=\"><u> -H __dlq.errors.message=<u> \
                  -H __dlq.errors.partition=-1 -H __dlq.errors.offset=7";
    produce(nodes, forged, "<u>:<u>\n".repeat(50).as_bytes());
    produce(nodes, "-t dlq.jobs -H __dlq.errors.group=workers-2", b"key:of-another-group\n");
    let page = admin.get(LETTERS);
    page.expect(200, "&lt;u&gt;");
    for absent in ["<u>", "of-another-group", "the-value", "partition=-1"] {
        assert!(!page.body.contains(absent), "{absent}: {page:?}");
    }
    let older = page.between("href=\"./dead-letters", "\"").pop().unwrap();
    admin.get(&format!("dead-letters{older}")).expect(200, ">the-value<");

    // Each missing right costs a note, and the letters appear only with the last one.
    for (right, target) in [
        ("Describe --group workers", "group?id=workers"),
        ("DescribeConfigs --group workers", LETTERS),
        ("Describe --topic dlq.jobs", LETTERS),
    ] {
        nodes.run(&format!("acls --add --allow-principal User:nobody --operation {right}"));
        assert!(!until_shown(&nobody, target, "You are not authorized to see this").body.contains("&lt;u&gt;"));
    }
    nodes.run("acls --add --allow-principal User:nobody --operation Read --topic dlq.jobs");
    until_shown(&nobody, LETTERS, "&lt;u&gt;");
}

/// Joins the streams group `app` with epoch 0, or leaves it with epoch -1.
fn heartbeat(nodes: &Nodes, member_epoch: i32) {
    let subtopology =
        Subtopology { subtopology_id: "7".into(), source_topics: vec!["jobs".into()], ..Subtopology::default() };
    let request = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        topology: (member_epoch == 0).then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..StreamsGroupHeartbeatRequest::default()
    };

    let (settings, servers) = (Settings::read(&BTreeMap::new()).unwrap(), addresses(&nodes.bootstrap()).unwrap());
    let mut client = Client::new(settings, servers, Servers::Brokers, |_| ());
    let sent = client.operation("heartbeat", async |client| {
        let coordinator = client.coordinator(Coordinated::Group, "app").await?;
        milena_client::check(client.call(To::Node(coordinator), |_| request.clone()).await?.error_code, None)
    });
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(sent).unwrap();
}
