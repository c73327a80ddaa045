//! Clicks through every action in Chromium, and checks each effect with another Kafka client.

use milena_console::start;
use milena_test_nodes::{Nodes, Process, Voters, until};

use super::{
    browser::Browser,
    http::Http,
    setup::{PASSWORD, Secured, consume, kcat, keys, open_console, produce, until_output},
};

/// HTML that pages must escape. It has no spaces, so that it is one word in a command.
const MARKUP: &str = "\"'><mark>x</mark>";
const PREVIEW_IS_CURRENT: &str = "document.querySelector('dialog .preview:not([aria-busy])') != null";

#[test]
#[ignore = "needs chromium and kcat"]
fn every_action_works_in_a_browser() {
    let secured = Secured::start(2);
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let (nodes, browser) = (&secured.nodes, &mut Browser::start(secured.nodes.dir()));

    log_in(browser, &format!("{}topics", console.url()));
    browser.wait_for_text("main", "No topics yet");

    // A link in another site, such as a ticket, finds the user logged in.
    browser.open(&format!("data:text/html,<a href='{}topics'>ticket</a>", console.url()));
    browser.follow("a", "ticket");
    browser.wait_for_text("main", "No topics yet");

    topics(nodes, browser);
    records(nodes, browser);
    markup_stays_text(nodes, browser);
    groups(nodes, browser);
    deletions(nodes, browser);
    security(nodes, browser);
    brokers(nodes, browser, console.url());

    browser.follow("button", "Log out");
    browser.wait_for_text("button", "Log in");
    assert_eq!(browser.complaints, Vec::<serde_json::Value>::new());
}

#[test]
#[ignore = "needs chromium and kcat"]
fn a_slow_decommission_keeps_other_sessions_out_and_can_be_cancelled() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_broker();
    nodes.start_all();
    nodes.run("topics --create --topic t --replica-assignment 2,2");
    produce(&nodes, "-t t -p 0", format!("k:{}\n", "x".repeat(100_000)).repeat(200).as_bytes());
    let console = open_console(&nodes, &keys());
    let browser = &mut Browser::start(nodes.dir());
    browser.open(&format!("{}brokers", console.url()));

    let fields = [("node", "2"), ("keep_free", "0"), ("confirm", "decommission")];
    act(browser, "Decommission", &[&fields[..], &[("throttle", "1000")]].concat());
    browser.wait_for_text("main td", "t-0");
    Http::to(&console).act("rebalance", &[("confirm", "rebalance")]).expect(422, "");
    Http::to(&console).act("decommission", &fields).expect(422, "already moving replicas");

    act(browser, "Cancel moves", &[("confirm", "cancel")]);
    until_output(&nodes, "reassign-partitions --list", "No partition reassignments", true);
    until_output(&nodes, "topics --describe --topic t", "Partition: 0\tLeader: 2\tReplicas: 2\t", true);
    until_output(&nodes, "configs --describe --entity-type brokers", "throttled", false);

    // The form's command stops the console's job, too.
    act(browser, "Decommission", &[&fields[..], &[("throttle", "1000")]].concat());
    browser.wait_for_text("main td", "t-0");
    nodes.run("rebalance --cancel --yes");
    browser.wait_for_text("main", "was cancelled");
    until_output(&nodes, "reassign-partitions --list", "No partition reassignments", true);

    act(browser, "Decommission", &fields);
    browser.wait_for_text("main", "The decommission has finished");
    until_output(&nodes, "topics --describe --topic t", "Replicas: 2", false);
    assert_eq!(consume(&nodes, "t").lines().count(), 200);
}

/// Opens a page as the user `admin`.
pub(crate) fn log_in(browser: &mut Browser, url: &str) {
    browser.open(url);
    browser.fill("[name=user]", "admin");
    browser.fill("[name=password]", PASSWORD);
    browser.follow("button", "Log in");
}

/// Opens the dialog of an action, and fills its fields.
#[track_caller]
pub(crate) fn begin(browser: &mut Browser, action: &str, fields: &[(&str, &str)]) {
    browser.click("[data-dialog]", action);
    for (name, value) in fields {
        browser.fill(&format!("dialog [name={name}]"), value);
    }
    browser.wait(PREVIEW_IS_CURRENT);
}

#[track_caller]
pub(crate) fn finish(browser: &mut Browser) {
    browser.wait(PREVIEW_IS_CURRENT);
    browser.follow("dialog .primary", "");
    browser.wait_for_text(".toast", "The ");
}

#[track_caller]
pub(crate) fn act(browser: &mut Browser, action: &str, fields: &[(&str, &str)]) {
    begin(browser, action, fields);
    finish(browser);
}

fn topics(nodes: &Nodes, browser: &mut Browser) {
    begin(browser, "Create topic", &[("topic", "orders"), ("replicas", "9"), ("configs", "retention.ms=99999999")]);
    browser.wait_for_text("dialog .command", "--topic orders --replication-factor 9");
    browser.click("dialog .primary", "");
    browser.wait_for_text("dialog [name=replicas] + .problem", "");
    browser.fill("dialog [name=replicas]", "2");
    finish(browser);
    until_output(nodes, "topics --describe", "retention.ms=99999999", true);

    // A refresh narrows the list, and keeps the focus.
    browser.fill("main [name=q]", "absent");
    browser.wait_for_text("main", "No topic matches");
    assert_eq!(browser.evaluate("document.activeElement.value"), "absent");
    browser.fill("main [name=q]", "ord");
    browser.follow("td a", "orders");
    nodes.run("topics --create --topic retry --partitions 1");

    browser.follow(".tabs a", "Configs");
    act(browser, "Edit", &[("value", "88888888"), ("confirm", "orders")]);
    until_output(nodes, "topics --describe", "retention.ms=88888888", true);
    act(browser, "Add partitions", &[("total", "2"), ("confirm", "orders")]);
    until_output(nodes, "topics --describe", "PartitionCount: 2", true);
}

fn records(nodes: &Nodes, browser: &mut Browser) {
    begin(browser, "Produce", &[("key", "first"), ("value", "plain"), ("headers", "source=console")]);
    browser.wait_for_text("dialog .command", "source:console\tfirst\tplain");
    browser.click("dialog a", "Cancel");

    let value = "{\"id\":\n12345678901234567890}";
    act(browser, "Produce", &[("key", "first"), ("value", value), ("headers", "source=console")]);
    // The same key must lead to the same partition as with Kafka's partitioner.
    produce(nodes, "-t orders -X partitioner=murmur2 -H source=kcat", b"first:second");
    let both = consume(nodes, "orders");
    let partition = &both[..1];
    assert_eq!(both, format!("{partition} first {value} source=console\n{partition} first second source=kcat\n"));

    browser.click("[data-tail]", "");
    browser.wait_for_text(".record", "second");
    browser.click("[data-tail]", "");
    browser.click(".record summary", "1234");
    browser.wait_for_text(".payload .literal", "12345678901234567890");
    browser.click(".switch a", "Hex");
    browser.wait_for_text(".payload", "7b 22 69 64");

    act(browser, "Send again", &[("target", "retry")]);
    assert_eq!(consume(nodes, "retry"), format!("0 first {value} source=console\n"));

    produce(nodes, "-t retry", "k:filler\n".repeat(60).as_bytes());
    browser.follow("button", "Search");
    browser.click("[data-more]", "");
    browser.wait("document.querySelectorAll('.record').length == 61");
    browser.fill("main [name=q]", "CONSOLE");
    browser.follow("button", "Search");
    browser.wait("document.querySelectorAll('.record').length == 1");
}

fn markup_stays_text(nodes: &Nodes, browser: &mut Browser) {
    let check = |browser: &mut Browser, selector: &str| {
        browser.wait_for_text(selector, MARKUP);
        assert_eq!(browser.evaluate("document.querySelectorAll('mark').length"), 0);
    };
    produce(nodes, &format!("-t orders -p 0 -H {MARKUP}={MARKUP}"), format!("{MARKUP}:{MARKUP}\u{202e}").as_bytes());
    let mut member = kcat(nodes, &format!("-X client.id={MARKUP} -X session.timeout.ms=6000 -G {MARKUP} orders"));
    let _member = Process::spawn("the member", &mut member);

    browser.follow("aside a", "Topics");
    browser.follow("td a", "orders");
    browser.click(".record summary", "⟨U+202E⟩");
    check(browser, ".detail td");
    begin(browser, "Produce", &[("partition", MARKUP), ("value", &format!("</textarea>{MARKUP}"))]);
    browser.click("dialog .primary", "");
    check(browser, "dialog:has(.problem) textarea");
    browser.click("dialog a", "Cancel");

    until_output(nodes, "consumer-groups --list --state Stable", MARKUP, true);
    browser.follow("aside a", "Groups");
    check(browser, "td a");
    browser.follow("td a", MARKUP);
    check(browser, "td");
    begin(browser, "Delete group", &[]);
    browser.wait_for_text("dialog", "The group has members");
    check(browser, "dialog label");
    browser.click("dialog a", "Cancel");

    browser.follow("aside a", "Clients");
    check(browser, "td");

    // The brokers' own connections are marked, and come last.
    browser.wait_for_text("td small", "a broker");
    let is_own = "it => Number(/a broker|no client id/.test(it.textContent))";
    browser.wait(&format!("/^0+1+$/.test([...document.querySelectorAll('td:first-child')].map({is_own}).join(''))"));
}

fn groups(nodes: &Nodes, browser: &mut Browser) {
    nodes.run("consumer-groups --reset-offsets --group readers --topic retry --to-earliest --execute");
    browser.follow("aside a", "Groups");
    browser.follow("td a", "readers");
    browser.wait_for_text(".figure", "Lag61");

    nodes.run("consumer-groups --reset-offsets --group a-quick-one --topic retry --to-latest --execute");
    browser.follow("aside a", "Topics");
    browser.follow("td a", "retry");
    browser.follow(".tabs a", "Groups");
    let names = "[...document.querySelectorAll('td a.name')].map(it => it.textContent).join()";
    browser.wait(&format!("{names} == 'a-quick-one,readers'"));
    browser.fill("main [name=sort]", "lag");
    browser.wait(&format!("{names} == 'readers,a-quick-one'"));
    browser.follow("td a", "readers");

    begin(browser, "Reset offsets", &[("target", "--shift-by"), ("at", "42"), ("confirm", "readers")]);
    browser.wait_for_text("dialog td b", "42");
    finish(browser);
    until_output(nodes, "consumer-groups --describe --group readers", " 42 ", true);

    act(browser, "Delete group", &[("confirm", "readers")]);
    until_output(nodes, "consumer-groups --list", "readers", false);
}

fn deletions(nodes: &Nodes, browser: &mut Browser) {
    browser.follow("aside a", "Topics");
    browser.follow("td a", "retry");
    begin(browser, "Delete records", &[("before", "60"), ("confirm", "retry")]);
    browser.wait_for_text("dialog", "This permanently deletes 60 records");
    finish(browser);
    assert_eq!(consume(nodes, "retry"), "0 k filler \n");

    act(browser, "Delete topic", &[("confirm", "retry")]);
    until_output(nodes, "topics --list", "retry", false);

    browser.follow("main a", "Deleted topics");
    act(browser, "Undelete", &[("as", "returned"), ("confirm", "returned")]);
    assert_eq!(consume(nodes, "returned"), "0 k filler \n");
}

fn security(nodes: &Nodes, browser: &mut Browser) {
    let users = "configs --describe --entity-type users";
    browser.follow("aside a", "Security");
    act(browser, "Create user", &[("user", "carol"), ("password", "secret")]);
    until_output(nodes, users, "'carol' are SCRAM-SHA-512", true);
    act(browser, "Delete", &[("confirm", "carol")]);
    until_output(nodes, users, "carol", false);

    browser.follow(".tabs a", "ACLs");
    let acl = [("principal", "User:carol"), ("operation", "WRITE"), ("resource", "ord"), ("pattern", "PREFIXED")];
    act(browser, "Create ACL", &acl);
    until_output(nodes, "acls --list", "name=ord, patternType=PREFIXED", true);
    until_output(nodes, "acls --list", "principal=User:carol, host=*, operation=WRITE, permissionType=ALLOW", true);
    act(browser, "Delete", &[("confirm", "User:carol")]);
    until_output(nodes, "acls --list", "carol", false);

    act(browser, "Allow a client", &[("principal", "User:dave"), ("topic", "orders"), ("own", "billing")]);
    until_output(nodes, "acls --list --group billing", "principal=User:dave, host=*, operation=READ", true);
    until_output(nodes, "acls --list --topic orders", "principal=User:dave, host=*, operation=READ", true);

    browser.follow(".tabs a", "Quotas");
    act(browser, "Set quota", &[("user", "<default>"), ("key", "producer_byte_rate"), ("limit", "5000000")]);
    until_output(nodes, users, "default user-principal are producer_byte_rate=5000000", true);
    act(browser, "Delete", &[("confirm", "producer_byte_rate")]);
    until_output(nodes, users, "producer_byte_rate", false);
}

fn brokers(nodes: &Nodes, browser: &mut Browser, url: &str) {
    nodes.run("topics --create --topic lopsided --replica-assignment 1,1,1,1");
    until("the topic is known", || nodes.try_run("topics --describe --topic lopsided").code.filter(|code| *code == 0));
    browser.follow("aside a", "Brokers");
    begin(browser, "Rebalance", &[("keep_free", "100"), ("confirm", "rebalance")]);
    browser.wait_for_text("dialog .notice", "Broker 2 has too little free disk");
    // The disk of the test machine may be nearly full.
    browser.fill("dialog [name=keep_free]", "0");
    browser.wait_for_text("dialog .command", "--keep-free 0");
    browser.wait_for_text("dialog td", "lopsided-");
    finish(browser);
    until_output(nodes, "topics --describe --topic lopsided", "Replicas: 2\t", true);
    browser.wait_for_text("main", "The rebalance has finished");

    browser.open(&format!("{url}broker?id=2&tab=configs&q=log.cleaner.backoff.ms"));
    act(browser, "Edit", &[("value", "12345"), ("confirm", "2")]);
    until_output(nodes, "configs --describe --broker 2", "log.cleaner.backoff.ms=12345", true);
}
