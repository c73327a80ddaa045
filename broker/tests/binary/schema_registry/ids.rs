//! Ids and GUIDs keep their meaning, also if the topic loses records.

use milena_test_nodes::{run, until};
use serde_json::json;

use super::{Http, SCHEMAS, append_versions, nodes, until_the_doctor_finds};
use crate::client::Client;
use crate::support::milena;

fn copy(from: &Http, to: &Http) {
    let ran = run(milena().args(
        format!("schemas --url http://127.0.0.1:{} --copy-from http://127.0.0.1:{}", to.port, from.port).split(' '),
    ));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[test]
fn a_topic_that_has_lost_its_start_gives_no_new_id_until_the_lost_ones_are_skipped() {
    let (mut scratch, mut nodes) = (nodes(1), nodes(1));
    nodes.set(1, "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=100");
    nodes.start_all();
    Client::connect(nodes.address(1)).create_topic(SCHEMAS, 1, &[]);
    append_versions(&nodes, &[("lost", 9, "\"int\""), (":.team:lost", 1, "\"long\"")]);
    let (http, spare) = (Http::of(&mut nodes, 1), Http::of(&mut scratch, 1));
    nodes.restart(1);
    scratch.start_all();
    assert_eq!(http.status("GET /schemas/ids/9"), 200);
    nodes.run("configs --alter --topic _schemas --add-config retention.ms=1");
    until_the_doctor_finds(&nodes, "registry-lost-ids");
    assert!(nodes.log(1).contains("cannot assign new schema ids"));

    // The steps of the manual.
    copy(&http, &spare);
    nodes.run("configs --alter --topic _schemas --add-config cleanup.policy=compact");
    nodes.restart(1);
    assert_eq!(http.status("GET /schemas/ids/9"), 404);
    http.is_read_only("POST /ids/skip");
    copy(&spare, &http);
    assert_eq!(http.status("POST /ids/skip"), 200);
    nodes.restart(1);
    assert_eq!(http.status("GET /schemas/ids/9"), 200);
    assert!(http.id("new") > 100_000);
}

#[test]
fn the_ids_that_an_unclean_election_loses_are_not_given_out_again() {
    let mut nodes = nodes(3);
    let (first, second) = (nodes.add_broker(), nodes.add_broker());
    let http = Http::of(&mut nodes, 1);
    nodes.start_all();
    nodes.run(&format!(
        "topics --create --topic _schemas --replica-assignment {first}:{second} --config cleanup.policy=compact --config min.insync.replicas=1"
    ));
    assert_eq!(http.id("kept"), 1);
    nodes.stop(second);
    assert_eq!(http.id("lost"), 2);
    nodes.stop(first);
    nodes.start(second);
    nodes.run("leader-election --election-type unclean --topic _schemas --partition 0");

    // The node saves what it knows without a request.
    until("the reservations are stored", || {
        (nodes.run("get-offsets --topic _schemas") == "_schemas:0:3\n").then_some(())
    });
    nodes.restart(1);
    assert_eq!(http.status("GET /schemas/ids/2"), 404);
    assert!(http.id("new") > 2);
}

#[test]
fn two_schemas_get_two_guids_and_a_copy_keeps_both() {
    let mut clusters = [nodes(1), nodes(1)];
    let [old, new] = clusters.each_mut().map(|nodes| Http::of(nodes, 1));
    for nodes in &mut clusters {
        nodes.start_all();
    }
    let guids = ["AVRO", "JSON"].map(|schema_type| {
        let body = json!({"schemaType": schema_type, "schema": r#"{"type":"string","title":"t"}"#});
        (schema_type, old.call(&format!("POST /subjects/{schema_type}/versions"), &body.to_string()).1["guid"].clone())
    });
    // The copy alone would compute the first GUID for the second schema.
    assert_eq!([old.status("DELETE /subjects/AVRO"), old.status("DELETE /subjects/AVRO?permanent=true")], [200; 2]);
    copy(&old, &new);

    for http in [&old, &new] {
        let found =
            guids.each_ref().map(|(_, guid)| http.status(&format!("GET /schemas/guids/{}", guid.as_str().unwrap())));
        assert_eq!(found, [404, 200]);
    }
}

#[test]
fn a_subject_with_a_dash_in_its_namespace_evolves_after_a_takeover() {
    let mut nodes = nodes(1);
    let http = Http::of(&mut nodes, 1);
    nodes.start_all();
    Client::connect(nodes.address(1)).create_topic(SCHEMAS, 1, &[("cleanup.policy", "compact")]);
    let record = |fields| {
        json!({"type": "record", "name": "Value", "namespace": "shop-db.public", "fields": fields}).to_string()
    };
    append_versions(&nodes, &[("orders", 1, &record(json!([])))]);

    let body = json!({"schema": record(json!([{"name": "note", "type": "string", "default": ""}]))}).to_string();
    assert_eq!(http.call("POST /subjects/orders/versions", &body).1["id"], 2);
}
