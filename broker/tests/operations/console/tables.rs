//! Sorts tables, shows local time, copies a value and moves with keys, in Chromium.

use std::{fs::File, os::unix::fs::FileExt};

use milena_test_nodes::Nodes;
use serde_json::json;

use super::{
    browser::Browser,
    setup::{keys, open_console, produce},
};

const FIRST_NAMES: &str = "[...document.querySelectorAll('a.name')].slice(0, 2).map(it => it.textContent).join()";

#[test]
#[ignore = "needs chromium and kcat"]
fn a_reader_sorts_copies_and_needs_no_mouse() {
    let nodes = Nodes::started(2, "");
    for number in 1..=52 {
        nodes.run(&format!("topics --create --topic t{number} --partitions 1 --replication-factor 2"));
    }
    // Both lie on the second page. As texts, their sizes have the other order.
    let long = format!("{{\"text\":\"{}\"}}", "é".repeat(50_000));
    produce(&nodes, "-t t8", format!("k:{long}\n").as_bytes());
    produce(&nodes, "-t t9", format!("k:{}\n", "x".repeat(700)).as_bytes());
    let console = open_console(&nodes, &keys());
    let browser = &mut Browser::start(nodes.dir());
    browser.call("Emulation.setTimezoneOverride", json!({"timezoneId": "Asia/Kathmandu"}));

    browser.open(&format!("{}topics", console.url()));
    for (column, names) in [("Size", "t8,t9"), ("Topic", "t1,t2"), ("Topic", "t52,t51"), ("Size", "t8,t9")] {
        browser.click("th button", column);
        browser.wait(&format!("{FIRST_NAMES} == '{names}'"));
    }
    browser.look("topics-sorted");

    browser.press("j");
    browser.leave(|browser| browser.press("Enter"));
    for key in ["Tab", "Enter", "Enter"] {
        browser.press(key);
    }
    browser.wait_for_text("h3", "Value");
    browser.look("record");
    browser.evaluate("navigator.clipboard.writeText = async (text) => (window.copied = text)");
    browser.click("h3:last-of-type button", "Copy");
    assert_eq!(browser.wait("window.copied"), long);

    let ahead = "(it => Date.parse(it.textContent.replace(' ', 'T') + 'Z') - it.title)(document.querySelector('time'))";
    assert_eq!(browser.evaluate(ahead), 0);
    browser.follow("button", "Local time");
    browser.wait_for_text(".head", "Time (local)");
    assert_eq!(browser.evaluate(ahead), (5 * 60 + 45) * 60_000);

    let segment = File::options().write(true).open(nodes.log_dir(1).join("t8-0/00000000000000000000.log"));
    segment.unwrap().write_all_at(b"damage", 1000).unwrap();
    nodes.run("verify --topic t8");
    browser.follow("a", "Partitions");
    browser.wait_for_text("th", "Verified");
    browser.look("partitions");
    browser.open(&format!("{}broker?id=1", console.url()));
    browser.wait_for_text("tr", "wrong checksum");
    browser.look("damage");
    assert_eq!(browser.complaints, Vec::<serde_json::Value>::new());
}
