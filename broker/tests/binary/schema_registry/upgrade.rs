//! The log dirs of format version 4 open whole. `tests/data/format-4` says what is in them.

use std::fs;
use std::process::Command;

use milena_test_nodes::{Nodes, Voters, until};
use serde_json::{Value, json};

use super::{Http, until_the_doctor_finds};
use crate::support;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4");

/// A node on the log dir with this name. It is not started yet.
fn unpacked(name: &str) -> Nodes {
    let mut nodes = support::nodes(1, Voters::Fixed, &fs::read_to_string(format!("{DATA}/server.properties")).unwrap());
    let (archive, dir) = (format!("{DATA}/killed.tar.gz"), nodes.dir().display().to_string());
    assert!(Command::new("tar").args(["-xzf", &archive, "-C", &dir]).status().unwrap().success());
    nodes.set(1, &format!("log.dirs={dir}/{name}"));
    nodes
}

#[test]
fn the_registry_serves_the_same_schemas_under_the_same_ids_and_guids() {
    let mut nodes = unpacked("copy");
    let http = Http::of(&mut nodes, 1);
    nodes.start(1);
    let served: Value = serde_json::from_slice(&fs::read(nodes.dir().join("served.json")).unwrap()).unwrap();
    assert_eq!(http.call("GET /schemas?deleted=true", "").1, served);

    for version in served.as_array().unwrap() {
        let [subject, guid] = ["subject", "guid"].map(|name| version[name].as_str().unwrap());
        assert_eq!(
            http.call(&format!("GET /schemas/ids/{}?subject={subject}", version["id"]), "").1["schema"],
            version["schema"]
        );
        let (name, expected) =
            if subject.ends_with(":order") { ("error_code", &json!(40901)) } else { ("schema", &version["schema"]) };
        assert_eq!(http.call(&format!("GET /schemas/guids/{guid}"), "").1[name], *expected);
    }
    for line in fs::read_to_string(format!("{DATA}/registrations.txt")).unwrap().lines() {
        let (subject, body) = line.split_once(' ').unwrap();
        for path in [subject.to_owned(), format!("{subject}/versions")] {
            assert_eq!(http.call(&format!("POST /subjects/{path}"), body).1["version"], 1, "{path}");
        }
    }
    assert_eq!(http.id("new"), 8);

    let registry = format!("--formatter-property schema.registry.url=http://127.0.0.1:{}", http.port);
    assert_eq!(
        nodes.run(&format!("console-consumer --topic events --from-beginning --max-messages 1 {registry}")),
        "{\"cents\":7}\n"
    );
    until_the_doctor_finds(&nodes, "version 1 of orders-value with the id 4: it defines the type Country again");
    until_the_doctor_finds(
        &nodes,
        "is the GUID of both version 1 of :.dev:order with the id 2 and version 1 of :.prod:order",
    );
}

#[test]
fn the_mirror_continues_and_cuts_over() {
    let (mut source, mut copy) = (unpacked("source"), unpacked("copy"));
    source.start(1);
    copy.start(1);
    let file = copy.dir().join("mirror.properties");
    fs::write(&file, format!("bootstrap.servers={}", source.bootstrap())).unwrap();
    copy.run(&format!("cluster-mirrors --mirror old --alter --mirror-config {}", file.display()));

    source.run("producer-perf-test --topic orders --num-records 5 --record-size 1 --throughput -1");
    until("the mirror has the new records", || {
        (copy.run("get-offsets --topic orders") == "orders:0:15\n").then_some(())
    });
    until("the cut-over succeeds", || {
        (copy.try_run("cluster-mirrors --mirror old --stop --topics orders").code == Some(0)).then_some(())
    });
    let read = |nodes: &Nodes| nodes.run("console-consumer --topic orders --from-beginning --max-messages 15");
    assert!(read(&copy).starts_with("1\n2\n3\n") && read(&copy) == read(&source));
    assert!(!copy.log(1).contains(" ERROR "));
}
