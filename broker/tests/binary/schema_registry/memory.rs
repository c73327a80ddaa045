//! Large schemas and many of them, in a broker with little memory.

use std::io::Write as _;
use std::net::TcpStream;

use milena_test_nodes::{Nodes, Process, command_of};
use serde_json::{Value, json};

use super::{Http, nodes, until_the_doctor_finds};
use crate::support::MILENA;

/// Starts a node with a registry under `ulimit -d 400000`.
fn capped() -> (Process, Nodes, Http) {
    let mut nodes = nodes(1);
    let http = Http::of(&mut nodes, 1);
    let mut shell = command_of("/bin/sh");
    shell.args(["-c", "ulimit -d 400000\nexec \"$0\" \"$@\"", MILENA]).arg(nodes.properties_file(1));
    let mut process = Process::spawn("the node", &mut shell);
    process.until_printed("Schema registry:");
    (process, nodes, http)
}

fn register(http: &Http, subject: &str, body: &Value) -> (u16, Value) {
    http.call(&format!("POST /subjects/{subject}/versions"), &body.to_string())
}

#[test]
#[ignore = "needs time"]
fn dense_schemas_and_their_references_are_refused_before_they_end_the_broker() {
    let (mut process, _nodes, http) = capped();
    let dense = |number: usize, count: usize| {
        let (examples, names) = (
            "[0],".repeat(count),
            (0..count / 4).map(|name| format!("message M{name}{{}}")).collect::<Vec<_>>().concat(),
        );
        [
            ("JSON", format!(r#"{{"title":"t{number}","examples":[{examples}0]}}"#)),
            ("AVRO", format!(r#"{{"type":"fixed","name":"F{number}","size":1,"examples":[{examples}0]}}"#)),
            ("PROTOBUF", format!("package p{number}; {names}")),
        ]
    };
    let is_refused =
        |(status, answer): (u16, Value)| status == 422 && answer["message"].as_str().unwrap().contains("more memory");
    for (schema_type, text) in dense(0, 250_000) {
        assert!(
            is_refused(register(&http, "dense", &json!({"schemaType": schema_type, "schema": text}))),
            "{schema_type}"
        );
    }

    for (index, referring) in ["{}", "\"int\"", "message A {}"].into_iter().enumerate() {
        let mut body = json!({"schema": referring, "references": []});
        for number in 0..[24, 10, 10][index] {
            let (schema_type, text) = dense(number, 25_000)[index].clone();
            let subject = format!("{schema_type}{number}");
            assert_eq!(register(&http, &subject, &json!({"schemaType": schema_type, "schema": text})).0, 200);
            body["schemaType"] = schema_type.into();
            body["references"].as_array_mut().unwrap().push(json!({"name": subject, "subject": subject, "version": 1}));
        }
        assert!(is_refused(register(&http, "referring", &body)), "{referring}");
    }
    http.id("small");
    assert!(process.is_running());
}

#[test]
#[ignore = "needs time"]
fn a_full_registry_with_stalled_clients_goes_on_serving() {
    let (mut process, nodes, http) = capped();
    let large = |number: usize| json!({"schemaType": "JSON", "schema": json!({"title": format!("t{number} {}", "x".repeat(900_000))}).to_string()});
    let refusal = (0..400)
        .map(|number| register(&http, &format!("s{number}"), &large(number)))
        .find(|(status, _)| *status != 200);
    assert!(refusal.unwrap().1["message"].as_str().unwrap().contains("The registry is full"));
    until_the_doctor_finds(&nodes, "registry-full");
    assert_eq!(http.status("GET /schemas"), 422);

    // Without limits, these unfinished bodies alone would exceed the broker's memory.
    let head = format!("POST /subjects/s0 HTTP/1.1\r\n{}Content-Length: 2000000\r\n\r\n", http.headers);
    let request = [head.as_bytes(), &vec![b' '; 1_999_000]].concat();
    let stall = |_| {
        TcpStream::connect(("127.0.0.1", http.port)).and_then(|mut socket| socket.write_all(&request).map(|()| socket))
    };
    let stalled: Vec<_> = (0..220).map(stall).collect();
    assert_eq!(http.status("GET /schemas/ids/1"), 200);
    assert!(process.is_running());
    drop(stalled);
}

#[test]
fn a_schema_of_almost_the_largest_size_is_stored_although_its_record_is_larger() {
    let mut nodes = nodes(1);
    let http = Http::of(&mut nodes, 1);
    nodes.start_all();
    // The record escapes each quote again. An unoptimised build parses one long text faster than many short ones.
    let quoted = |first: usize| {
        let words: Vec<String> = (first..first + 110_000).map(|number| format!("{number:x}")).collect();
        let description = words.join("\",");
        json!({"schemaType": "JSON", "schema": json!({"description": description}).to_string()})
    };
    assert!(quoted(100_000).to_string().len() > 1 << 20);
    assert_eq!(register(&http, "large", &quoted(100_000)).1["id"], 1);
    nodes.restart(1);
    assert_eq!(http.call("GET /schemas/ids/1", "").1["schema"], quoted(100_000)["schema"]);

    nodes.run("configs --alter --topic _schemas --add-config max.message.bytes=10000");
    let (status, answer) = register(&http, "larger", &quoted(100_001));
    assert!(status == 413 && answer["message"].as_str().unwrap().contains("Raise max.message.bytes"), "{answer}");
}
