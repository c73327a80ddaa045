//! What the pages say while brokers are dead or frozen, or a group is stuck.

use std::{thread, time::Duration};

use milena_console::start;
use milena_test_nodes::{Nodes, Process, until};

use super::{
    browser::Browser,
    http::Http,
    setup::{PASSWORD, Secured, fill, kcat, keys, open_console, produce},
};

/// Waits until a page with all its values has the text, and returns the page.
#[track_caller]
fn until_page(http: &Http, target: &str, text: &str) -> String {
    let http = http.with("x-refresh", "1");
    until(&format!("{target} shows {text}"), || Some(http.get(target).body).filter(|body| body.contains(text)))
}

/// Returns the highest rate of records in the tooltips of the overview's charts.
fn peak(page: &str) -> f64 {
    let rates = page.split("\nrecords: ").skip(1).map(|tip| tip.split('/').next().unwrap().parse::<f64>().unwrap());
    rates.fold(0.0, f64::max)
}

#[test]
#[ignore = "needs chromium and kcat"]
fn the_pages_stay_true_while_one_node_dies_and_then_another() {
    let mut nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic t --replica-assignment 1,2,3 --config min.insync.replicas=1");
    nodes.run("topics --create --topic empty --replica-assignment 1,2,3");
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    until_page(&http, "", "samples yet");
    produce(&nodes, "-t t -p 2", "k:v\n".repeat(100).as_bytes());
    let before = until("the chart has the records", || Some(peak(&http.get("?all=1").body)).filter(|it| *it > 0.0));

    // Only node 3 has had traffic, and it vanished from the past.
    nodes.kill(3);
    let page = until_page(&http, "", "The charts have no samples of node 3 from");
    assert!(peak(&page) >= before, "{page}");
    until_page(&Http::to(&open_console(&nodes, &keys())), "", "The charts have no samples of node 3 from");

    // The findings from before the failure stayed, and the row had neither an address nor a time.
    let page = until_page(&http, "", "Node 3 is down");
    assert!(page.contains("The checks are running") || page.contains("id=\"broker-down\""), "{page}");
    let row = http.get("brokers?all=1").between("id=\"node-3\"", "</tr>").remove(0);
    assert!(row.contains(&nodes.address(3)) && row.contains("<time"), "{row}");

    // The page blamed the whole cluster, and its script requested the offline partition without end.
    let browser = &mut Browser::start(nodes.dir());
    browser.open(&format!("{}topic?name=empty", console.url()));
    browser.wait("!document.querySelector('[data-running]')");
    browser.wait_for_text(".notice", "1 of the partitions cannot be read");
    browser.wait_for_text(".empty", "No records in the other partitions");
    http.get("topic?name=empty&partition=2").expect(200, "The records cannot be read now");
    assert!(!http.get("groups").body.contains("No groups yet"));

    // Without a majority, the metadata lists node 2 as running for ever. The first response must not believe it.
    nodes.kill(2);
    let page = http.get("");
    page.expect(200, "Brokers</span><strong>1 of 3");
    page.expect(200, "Offline</span><strong>2<small>and 2 unreachable");
    assert_eq!(page.body.matches(">up<").count(), 1);
    for view in ["topics", "topic?name=t", "groups", "clients", "security", "brokers", "search", "create-topic"] {
        http.get(view).expect(200, "Node 2 does not respond");
    }
    http.get("topics").expect(200, "1 unreachable");

    browser.open(&format!("{}topics", console.url()));
    browser.look("outage");
    drop(console);
    browser.wait_for_text(".stale:not([hidden])", "This page is from");
}

/// Each new connection went to the first address, so every page and the login failed.
#[test]
#[ignore = "needs kcat"]
fn a_frozen_first_broker_leaves_the_console_usable() {
    let secured = Secured::start(3);
    fill(&secured.nodes);
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let stranger = Http::to(&console);
    let admin = stranger.after(&stranger.log_in("admin", PASSWORD));
    until_page(&admin, "", "Throughput");

    secured.nodes.signal(1, "STOP");
    let nobody = stranger.after(&stranger.log_in("nobody", PASSWORD));
    admin.get("topics").expect(200, "<b>Node 1 ");
    let page = nobody.get("?all=1");
    page.expect(200, "<b>Node 1 ");
    assert!(!page.body.contains("Throughput") && !page.body.contains("orders"), "{page:?}");

    secured.nodes.signal(1, "CONT");
    until("the notice goes", || admin.get("topics").body.contains("<div class=\"outage\"></div>").then_some(()));
}

/// The group was a green "Stable", although the overview had the finding.
#[test]
#[ignore = "needs kcat"]
fn a_stuck_group_is_marked_and_the_list_has_the_age_of_its_lag() {
    let nodes = Nodes::started(1, "");
    fill(&nodes);
    produce(&nodes, "-t orders", b"a:second\nb:third\n");
    nodes.run("consumer-groups --reset-offsets --group readers --topic orders --to-offset 1 --execute");
    let mut member = kcat(&nodes, "-X enable.auto.offset.store=false -G readers orders");
    let _member = Process::spawn("the member", &mut member);

    // The doctor calls no group stuck sooner.
    thread::sleep(Duration::from_secs(30));
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    let page = until_page(&http, "groups", ">stuck<");
    assert!(!page.contains("badge good") && !page.contains("has no complete result"), "{page}");
    let age = http.get("groups?all=1").between("<td class=\"number\">", "<").pop().unwrap();
    assert!(age != "0 s" && (age.ends_with(" s") || age.ends_with(" min")), "{age}");
    until_page(&http, "group?id=readers", "this group makes no progress");
}
