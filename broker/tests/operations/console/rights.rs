//! Pages fit the user's rights.

use std::{collections::BTreeSet, time::Duration};

use milena_console::start;
use milena_test_nodes::{PATIENCE, try_until, until};

use super::{
    http::Http,
    setup::{PASSWORD, Secured, fill, keys, views},
};

/// The routes of all actions that the pages offer.
fn offered(http: &Http) -> String {
    let links = views().into_iter().flat_map(|view| http.get(&view).between("href=\"./", ">"));
    let actions = links.filter(|link| link.ends_with("data-dialog"));
    let routes: BTreeSet<_> = actions.map(|link| link.split(['?', '"']).next().unwrap().to_owned()).collect();
    Vec::from_iter(routes).join(" ")
}

/// A reader saw "Delete topic" and "Decommission", and her open overview wrote a denial each second.
#[test]
#[ignore = "needs kcat"]
fn a_page_offers_only_allowed_actions_and_its_refreshes_cause_no_denial() {
    let secured = Secured::start(1);
    let nodes = &secured.nodes;
    fill(nodes);
    let console = start(&keys(), None, secured.cluster()).unwrap();
    let stranger = Http::to(&console);
    let reader = stranger.after(&stranger.log_in("nobody", PASSWORD));
    let allow = |rest: &str, expected: &str| {
        nodes.run(&format!("acls --add --allow-principal User:nobody {rest}"));
        let look = || Some(offered(&reader)).filter(|actions| actions != expected).map_or(Ok(()), Err);
        assert_eq!(try_until(PATIENCE / 8, Duration::from_millis(100), look), Ok(()), "expected {expected}");
    };

    allow("--operation Describe --group readers --topic orders", "");
    allow("--operation Read --group readers", "reset-offsets");
    until("the doctor is skipped", || reader.get("?all=1").body.contains("some checks could not run").then_some(()));

    let denials = || {
        nodes
            .log(1)
            .lines()
            .filter(|line| line.contains("kafka.authorizer.logger"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let refreshed: Vec<_> =
        views().into_iter().filter(|view| reader.get(view).body.contains("<main data-refresh")).collect();
    assert!(refreshed.len() > 10);
    // The log omits denials after a flood, and otherwise has them in order.
    let mark = |name: &str| {
        until("the denial is logged", || {
            reader.with("x-refresh", "1").get(&format!("topic?name={name}"));
            denials().iter().rposition(|line| line.contains(name))
        })
    };
    let refresh_all = || refreshed.iter().for_each(|view| drop(reader.with("x-refresh", "1").get(view)));
    // After a click, each page learns once what is denied.
    refresh_all();
    let before = mark("first-mark");
    refresh_all();
    let after = mark("second-mark");
    let between = denials()[before..after].to_vec();
    assert!(between.iter().all(|line| line.contains("-mark")), "{between:#?}");

    allow("--operation Write --topic orders", "produce reset-offsets");
    allow("--operation Read --topic orders", "produce reset-offsets send-again");
    let all_on_topic =
        "add-partitions configure-topic create-topic delete-records delete-topic produce reset-offsets send-again";
    allow("--operation All --topic ord --resource-pattern-type prefixed", all_on_topic);
}
