//! Reads and changes logs that are hard to show: with quotas, new leaders, large batches and many partitions.

use std::{fs, io::Write as _, thread};

use milena_test_nodes::{Nodes, Process, until};
use serde_json::Value;

use super::{
    browser::Browser,
    clicks::{act, begin, finish},
    http::Http,
    setup::{consume, kcat, keys, open_console, produce, until_output},
};

const OFFSETS: &str = "[...document.querySelectorAll('.record summary')].map(it => it.children[2].textContent).join()";

#[test]
#[ignore = "needs chromium and kcat"]
fn no_page_hides_a_record_or_moves_it_to_another_partition() {
    let nodes = Nodes::started(1, "");
    let console = open_console(&nodes, &keys());
    let (browser, url) = (&mut Browser::start(nodes.dir()), console.url());

    // Java's partitioner puts this key elsewhere.
    nodes.run("topics --create --topic orders --partitions 12");
    produce(&nodes, &format!("-t orders -p 7 -H trace={}end", "x".repeat(5000)), b"order-1:paid");
    browser.open(&format!("{url}topic?name=orders"));
    browser.click(".record summary", "paid");
    browser.wait_for_text(".detail", "xxend");
    act(browser, "Send again", &[]);
    browser.wait_for_text(".toast", "offset 1 in partition 7");
    assert_eq!(consume(&nodes, "orders").lines().map(|line| &line[..9]).collect::<Vec<_>>(), ["7 order-1"; 2]);

    // The group has committed for one partition.
    nodes.run("consumer-groups --reset-offsets --group g --topic orders:7 --to-latest --execute");
    browser.open(&format!("{url}group?id=g"));
    begin(browser, "Reset offsets", &[("topic", "orders"), ("confirm", "g")]);
    browser.wait_for_text("dialog td", "orders-3");
    finish(browser);
    assert_eq!(nodes.run("consumer-groups --describe --group g").matches(" orders ").count(), 12);

    // One record is skipped, in one partition.
    produce(&nodes, "-t orders -p 3", b"order-2:open");
    let before = nodes.run("consumer-groups --describe --group g");
    let shift = [("topic", "orders"), ("index", "7"), ("target", "--shift-by"), ("at", "1"), ("confirm", "g")];
    act(browser, "Reset offsets", &shift);
    let after = nodes.run("consumer-groups --describe --group g");
    let changed = after.lines().filter(|line| !before.contains(line));
    let changed: Vec<Vec<_>> = changed.map(|line| line.split_whitespace().take(4).collect()).collect();
    assert_eq!(changed, [["g", "orders", "7", "1"]]);

    nodes.run("topics --create --topic large");
    let file = nodes.dir().join("value");
    fs::write(&file, "~".repeat(17 << 20)).unwrap();
    produce(&nodes, "-t large", b"a:first");
    assert!(kcat(&nodes, "-P -t large -z zstd -X message.max.bytes=99000000").arg(file).status().unwrap().success());
    produce(&nodes, "-t large", b"a:behind");
    for (order, offsets) in [("", "2,1,0"), ("oldest", "0,1,2")] {
        browser.open(&format!("{url}topic?name=large&from={order}"));
        assert_eq!(browser.evaluate(OFFSETS), offsets);
        browser.wait_for_text(".record", "batch too large");
    }
    let export = Http::to(&console).get("export?name=large").body;
    assert!(export.lines().count() == 3 && export.contains(r#""unread":"#), "{export}");

    nodes.run("topics --create --topic wide --partitions 200");
    let lines: Vec<_> = (0..2000).map(|key| format!("{key}:old\n")).collect();
    produce(&nodes, "-t wide", lines.concat().as_bytes());
    produce(&nodes, "-t wide", "busy:new\n".repeat(60).as_bytes());
    browser.open(&format!("{url}topic?name=wide"));
    let values = "[...document.querySelectorAll('.record summary')].map(it => it.lastChild.textContent).join()";
    assert_eq!(browser.evaluate(values), ["new"; 50].join(","));
}

#[test]
#[ignore = "needs chromium and kcat"]
fn a_search_and_an_export_wait_for_a_quota_and_follow_the_leader() {
    let mut nodes = Nodes::started(3, "quota.window.num=2");
    nodes.run("topics --create --topic t --replica-assignment 3:1:2");
    produce(&nodes, "-t t", format!("k:{}\n", "x".repeat(1000)).repeat(7999).as_bytes());
    produce(&nodes, "-t t", b"k:needle");
    nodes.run("configs --alter --client-defaults --add-config consumer_byte_rate=2000000");
    let console = open_console(&nodes, &keys());

    let browser = &mut Browser::start(nodes.dir());
    browser.open(&format!("{}topic?name=t&from=oldest&q=needle", console.url()));
    // The page's script reads on until it has a match.
    browser.wait("!document.querySelector('[data-more]')");
    assert_eq!(browser.evaluate(OFFSETS), "7999");
    assert_eq!(browser.evaluate("document.querySelector('.progress').textContent"), "8,000 of 8,000 offsets read");

    let http = Http::to(&console);
    let export = thread::spawn(move || http.get("export?name=t").body);
    nodes.stop(3);
    let offsets = export.join().unwrap();
    let offsets = offsets.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["offset"].as_i64().unwrap());
    assert!(offsets.eq(0..8000));
}

#[test]
#[ignore = "needs kcat"]
fn an_export_that_begins_without_a_leader_waits_for_one() {
    let mut nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic t --replica-assignment 3");
    produce(&nodes, "-t t", b"k:needle");
    nodes.stop(3);

    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    let export = thread::spawn(move || http.get("export?name=t"));
    nodes.start(3);
    export.join().unwrap().expect(200, r#""value":"needle""#);
}

#[test]
#[ignore = "needs chromium and kcat"]
fn the_list_and_the_export_tell_aborted_records_from_committed_ones() {
    let nodes = Nodes::started(1, "");
    nodes.run("topics --create --topic t");
    let console = open_console(&nodes, &keys());
    let outcomes = || {
        let lines = Http::to(&console).get("export?name=t").body;
        let mut outcomes: Vec<_> =
            lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["outcome"].clone()).collect();
        outcomes.dedup();
        outcomes
    };

    // kcat sends once its input has filled a buffer. The next producer with this id aborts the transaction.
    let mut open = Process::spawn("kcat", &mut kcat(&nodes, "-P -t t -X transactional.id=one"));
    let mut input = open.take_stdin();
    input.write_all(format!("{}\n", "x".repeat(1000)).repeat(100).as_bytes()).unwrap();
    until("the transaction is open", || (outcomes() == ["undecided"]).then_some(()));
    drop(open);
    produce(&nodes, "-t t -X transactional.id=one", b"k:kept");
    until_output(&nodes, "transactions list", "CompleteCommit", true);
    until("both are decided", || (outcomes() == ["aborted", "committed"]).then_some(()));

    let browser = &mut Browser::start(nodes.dir());
    browser.open(&format!("{}topic?name=t", console.url()));
    browser.wait_for_text(".record summary", "aborted x");
    browser.wait_for_text(".record summary", "committed kept");
}
