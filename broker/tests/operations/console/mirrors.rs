//! Tests the page of mirrors, and their notes on other pages.

use milena_test_nodes::{Nodes, until};

use super::{
    http::Http,
    setup::{keys, open_console},
};

#[test]
fn a_mirror_shows_on_its_page_on_the_overview_and_on_its_topic() {
    let (source, nodes) = (Nodes::started(1, ""), Nodes::started(1, ""));
    source.run("topics --create --topic orders");
    nodes.run("topics --create --topic own");
    let console = open_console(&nodes, &keys());
    let http = Http::to(&console);
    assert!(!http.get("").body.contains("./mirrors"));
    http.get("mirrors").expect(200, "No mirrors");

    let file = nodes.dir().join("source.properties");
    std::fs::write(&file, format!("bootstrap.servers={}", source.bootstrap())).unwrap();
    nodes.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", file.display()));
    nodes.run("cluster-mirrors --mirror old --start --topics orders");
    for (view, text) in
        [("mirrors", "MIRRORING"), ("", "./mirrors"), ("topic?name=orders", "The topic rejects producers")]
    {
        until(text, || http.get(view).body.contains(text).then_some(()));
    }
    assert!(!http.get("topic?name=own").body.contains("./mirrors"));
}
