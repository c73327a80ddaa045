//! Tests how pages show records, lag, and a cluster with a dead broker.

use std::collections::BTreeSet;

use milena_test_nodes::{Nodes, Voters, until};
use serde_json::{Value, json};

use super::{
    http::Http,
    setup::{fill, keys, open_console, produce, views},
};

/// Returns the links to the records on all pages of a query.
fn records(http: &Http, query: &str) -> Vec<String> {
    let (mut found, mut next) = (Vec::new(), Some(format!("topic?name=t&{query}")));
    while let Some(target) = next {
        let page = http.get(&target);
        page.expect(200, "offsets read");
        found.extend(page.between("data-load=\"./record?name=t&amp;", "\""));
        next = page.between("<nav class=\"pager\"><a class=\"button small\" href=\"", "\"").pop();
    }
    found
}

#[test]
#[ignore = "needs kcat"]
fn pages_searches_and_the_export_have_each_record_once() {
    let nodes = Nodes::started(1, "");
    nodes.run("topics --create --topic t --partitions 3");
    for (partition, count, options) in [(0, 700, "-z lz4 -X batch.num.messages=33"), (1, 70, "-H source=Import")] {
        let lines: Vec<_> = (0..count).map(|id| format!("key-{id}:{{\"user\":{{\"id\":{id}}}}}\n")).collect();
        produce(&nodes, &format!("-t t -p {partition} {options}"), lines.concat().as_bytes());
    }
    produce(&nodes, "-t t -p 2 -X transactional.id=one", b"binary:\xff\x01");
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    until("the marker is written", || {
        http.get("topic?name=t&partition=2").body.contains("commit marker").then_some(())
    });

    for (query, count) in [
        ("", 772),
        ("from=oldest", 772),
        ("from=time&at=1h", 772),
        ("from=time&at=2999-01-01", 0),
        ("from=offset&at=60&partition=1", 10),
        ("q=KEY-6", 111 + 11),
        ("q=import&from=oldest", 70),
        ("q=%5Ekey-3.%24&mode=regex", 20),
        ("q=user.id%3D5&mode=field", 2),
        ("q=source%3DImport&mode=field", 70),
    ] {
        let found = records(&http, query);
        assert_eq!((found.len(), BTreeSet::from_iter(&found).len()), (count, count), "{query}");
    }
    assert_eq!(records(&http, "partition=0")[..2], ["partition=0&offset=699", "partition=0&offset=698"]);

    let export = http.get("export?name=t").body;
    let lines: Vec<Value> = export.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |partition| lines.iter().find(|line| line["partition"] == partition).unwrap();
    assert_eq!((lines.len(), &of(2)["valueBase64"]), (771, &json!("/wE=")));
    assert_eq!((&of(1)["transactional"], &of(2)["transactional"]), (&Value::Null, &json!(true)));
    assert_eq!(of(1)["headers"], json!([{"key": "source", "value": "Import"}]));

    nodes.run("consumer-groups --reset-offsets --group g --topic t --to-offset 1 --execute");
    http.get("groups?all=1").expect(200, ">769<");
    http.get("group?id=g&all=1").expect(200, "only transaction markers");
}

#[test]
#[ignore = "needs kcat"]
fn a_tiered_topic_shows_both_sizes_its_lag_and_its_remote_records() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.set_all(&format!(
        "remote.log.storage.system.enable=true
         rsm.config.dir={}/store
         remote.log.manager.task.interval.ms=100
         log.initial.task.delay.ms=0
         log.retention.check.interval.ms=100",
        nodes.dir().display()
    ));
    nodes.start_all();
    let configs = "--config remote.storage.enable=true --config segment.bytes=1048576 --config local.retention.bytes=1";
    nodes.run(&format!("topics --create --topic t {configs}"));
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    let until_shown = |view: &str, text: &str| until(text, || http.get(view).body.contains(text).then_some(()));

    // Each record fills a segment, and the last one stays active.
    for key in ["first", "second", "third"] {
        produce(&nodes, "-t t", format!("{key}:{}", "x".repeat(600_000)).as_bytes());
    }
    until_shown("topics?all=1", "1.2 MB remote");
    let partitions = "topic?name=t&tab=partitions&all=1";
    until_shown(partitions, "Local</span><strong>600 kB");
    until_shown(partitions, "Remote</span><strong>1.2 MB");
    until_shown(partitions, "Upload lag</span><strong>0 B");
    http.get("topic?name=t&from=oldest").expect(200, ">first<");
}

#[test]
#[ignore = "needs kcat"]
fn a_dead_broker_blanks_only_its_own_cells() {
    let mut nodes = Nodes::started(3, "");
    fill(&nodes);
    nodes.run("topics --create --topic t --replica-assignment 1,3 --config min.insync.replicas=1");
    produce(&nodes, "-t t -p 0", b"a:survivor");
    produce(&nodes, "-t t -p 1", b"b:returned");
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    until("the record is there", || http.get("topic?name=t").body.contains("survivor").then_some(()));

    nodes.stop(3);
    until("the broker is down", || http.get("").body.contains("1 partition offline").then_some(()));
    until("the coordinator has moved", || (http.get("group?id=readers").status == 200).then_some(()));
    http.get("topic?name=t").expect(200, "survivor");
    http.get("topic?name=t").expect(200, "Partition 1: The partition has no leader");
    for (view, text) in [("topics?all=1&kind=unwell", "1 offline"), ("brokers?all=1", ">down<")] {
        until(text, || http.get(view).body.contains(text).then_some(()));
    }
    let more =
        http.get("topic?name=t").between("<nav class=\"pager\"><a class=\"button small\" href=\"", "\"").remove(0);
    http.get("export?name=t").expect(502, "has no leader");
    for view in views().iter().filter(|view| !view.starts_with("rebalance")) {
        assert!(http.get(view).status < 500, "{view}");
    }

    // "More" has not forgotten the partition that the first page could not read.
    nodes.start(3);
    until("the next page has its record", || http.get(&more).body.contains("returned").then_some(()));
    http.get(&more).expect(200, "2 of 2 offsets read");

    nodes.kill(3);
    nodes.kill(1);
    nodes.kill(2);
    http.get("topics").expect(502, "The cluster does not respond");
}
