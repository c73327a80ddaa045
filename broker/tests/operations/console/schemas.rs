//! Tests records with schemas and the pages of subjects, with a mock registry and with a node's own.

use std::{
    collections::BTreeMap,
    future::pending,
    net::TcpStream,
    sync::{Arc, Mutex},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_console::{Cluster, Console, Protection, Schemas, start};
use milena_http::{Bound, Limits, Request, Response, Server};
use milena_sasl::JvmOptions;
use milena_test_nodes::{Nodes, free_port, until};
use serde_json::{Value, json};

use super::{
    http::Http,
    setup::{PASSWORD, Secured, cluster, keys, open_console, produce},
};

const LOGIN: &str = "reader:registry-secret";
const GUID: &str = "0f8fad5b-d9cb-469f-a165-70867728950e";
/// An order of Ann, with schema 3.
const ORDER: &[u8] = b"\0\0\0\0\x03\x54\x06Ann";

#[derive(Clone, Copy, PartialEq)]
enum Mood {
    Well,
    Silent,
    Redirecting,
    /// The mock refuses every request, and repeats the credentials in its answer.
    Echoing,
}

/// A registry with the [`versions`].
struct Mock {
    server: Server,
    /// How the mock answers, and the paths of all requests.
    state: Arc<Mutex<(Mood, Vec<String>)>>,
}

fn versions() -> Vec<Value> {
    let record = |name: &str, fields: Value| json!({"type": "record", "name": name, "fields": fields}).to_string();
    let id = json!({"name": "id", "type": "long"});
    let customer = record("Customer", json!([{"name": "name", "type": "string"}]));
    let order = record("Order", json!([id, {"name": "customer", "type": "Customer", "doc": "<b>who</b>"}]));
    let references = json!([{"name": "Customer", "subject": "shared/customer", "version": 1}]);
    let ping = "syntax = \"proto3\";\nmessage First {}\nmessage Ping { int32 count = 1; }\n";
    let key = r#"{"type":"object"}"#;
    vec![
        json!({"subject": "shared/customer", "version": 1, "id": 1, "schema": customer}),
        json!({"subject": "t-value", "version": 1, "id": 2, "schema": record("Order", json!([id]))}),
        json!({"subject": "t-value", "version": 2, "id": 3, "schema": order, "references": references}),
        json!({"subject": "pings", "version": 1, "id": 4, "guid": GUID, "schemaType": "PROTOBUF", "schema": ping}),
        json!({"subject": "t-key", "version": 1, "id": 5, "schemaType": "JSON", "schema": key}),
        json!({"subject": "other-key", "version": 1, "id": 6, "schema": "\"string\""}),
    ]
}

fn answer(request: &Request) -> Option<Value> {
    let parts: Vec<String> = request.path.split('/').skip(1).map(|part| part.replace("%2F", "/")).collect();
    let with = |key: &str, wanted: &str| {
        let mut found = versions();
        found.retain(|it| it[key].to_string().trim_matches('"') == wanted);
        Some(found).filter(|found| !found.is_empty())
    };
    let column = |rows: Vec<Value>, key: &str| rows.iter().map(|row| row[key].clone()).collect::<Value>();
    match parts.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["subjects"] => Some(json!(["other-key", "pings", "shared/customer", "t-key", "t-value"])),
        ["subjects", name, "versions"] => Some(column(with("subject", name)?, "version")),
        ["subjects", name, "versions", "latest"] => with("subject", name)?.pop(),
        ["subjects", name, "versions", number] => {
            with("subject", name)?.get(number.parse::<usize>().ok()? - 1).cloned()
        }
        ["schemas", "ids", id] => with("id", id)?.pop(),
        ["schemas", "ids", id, "subjects"] => Some(column(with("id", id)?, "subject")),
        ["schemas", "ids", id, "versions"] => with("id", id).map(Value::from),
        ["schemas", "guids", guid] => with("guid", guid)?.pop(),
        ["config", _] => Some(json!({"compatibilityLevel": "FULL"})),
        _ => None,
    }
}

impl Mock {
    fn start() -> Self {
        let state = Arc::new(Mutex::new((Mood::Well, Vec::new())));
        let shared = Arc::clone(&state);
        let handler = move |request: Request| {
            let mood = {
                let mut state = shared.lock().unwrap();
                state.1.push(request.path.clone());
                state.0
            };
            Self::respond(mood, request)
        };
        let server = Bound::new("127.0.0.1", 0, None).unwrap().serve("mock", Limits::default(), move || handler);
        Self { server: server.unwrap(), state }
    }

    async fn respond(mood: Mood, request: Request) -> Response {
        let error = |status: u16, code: i32, message: &str| {
            Response::text(status, json!({"error_code": code, "message": message}).to_string())
        };
        let is_known = request.header("authorization") == Some(format!("Basic {}", STANDARD.encode(LOGIN)).as_str());
        match (mood, answer(&request)) {
            (Mood::Silent, _) => pending().await,
            (Mood::Redirecting, _) => Response::text(307, "").with_header("location", "/elsewhere"),
            _ if mood == Mood::Echoing || !is_known => error(401, 401, &format!("{LOGIN} is <b>wrong</b>")),
            (_, Some(answer)) => Response::text(200, answer.to_string()),
            (_, None) => error(404, 40403, "Not found"),
        }
    }

    fn url(&self) -> String {
        format!("http://{}", self.server.address())
    }

    fn set(&self, mood: Mood) {
        self.state.lock().unwrap().0 = mood;
    }

    fn requests(&self, start: &str) -> usize {
        self.state.lock().unwrap().1.iter().filter(|path| path.starts_with(start)).count()
    }
}

fn console_with(cluster: Cluster, urls: &str) -> Console {
    let properties = [("schema.registry.url", urls), ("basic.auth.user.info", LOGIN)];
    let properties = BTreeMap::from(properties.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let schemas = Schemas::read(properties, &JvmOptions::default()).unwrap();
    start(&keys(), None, Cluster { schemas, ..cluster }).unwrap()
}

fn send(http: &Http, key: &[u8], value: &[u8]) {
    let (key, value) = (STANDARD.encode(key), STANDARD.encode(value));
    http.act("produce?name=t", &[("encoding", "base64"), ("key", &key), ("value", &value)]).expect(303, "");
}

fn export(http: &Http, query: &str) -> Vec<Value> {
    let lines = http.get(&format!("export?name=t&{query}")).body;
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The offsets that a search finds. The export must have the same.
#[track_caller]
fn found(http: &Http, query: &str) -> Vec<String> {
    let page = http.get(&format!("topic?name=t&from=oldest&{query}"));
    let offsets = page.between("data-load=\"./record?name=t&amp;partition=0&amp;offset=", "\"");
    assert_eq!(export(http, query).iter().map(|line| line["offset"].to_string()).collect::<Vec<_>>(), offsets);
    offsets
}

#[test]
fn records_of_all_formats_are_produced_shown_searched_and_exported() {
    let (nodes, mock) = (Nodes::started(1, ""), Mock::start());
    nodes.run("topics --create --topic t --partitions 1");
    let urls = format!("http://127.0.0.1:{},{}", free_port(), mock.url());
    let console = console_with(cluster(&nodes.bootstrap(), Protection::Open), &urls);
    let http = Http::to(&console);

    http.get("produce?name=t").expect(200, "name=\"value_subject\" value=\"t-value\"");
    let order = json!({"id": 42, "customer": {"name": "Ann"}});
    let text = order.to_string();
    let keyed =
        [("key_subject", "t-key"), ("key", r#"{"shop":7}"#), ("value_subject", "t-value"), ("value", text.as_str())];
    http.act("produce?name=t", &keyed).expect(303, "");
    for place in ["prefix", "header"] {
        let ping = [("value_subject", "pings"), ("value_message", "Ping"), ("value", r#"{"count":150}"#)];
        http.act("produce?name=t", &[&ping[..], &[("id_place", place)]].concat()).expect(303, "");
    }
    http.act("produce?name=t", &[("value_subject", "t-value"), ("value", r#"{"id":1}"#)]).expect(422, "customer");
    http.act("produce?name=t", &[("value_subject", "absent"), ("value", "1")]).expect(422, "Not found");
    // Schema 6 would read this key as the string "ab", and schema 2 only the start of this value.
    send(&http, b"\0\0\0\0\x06\x04ab", b"\0\0\0\0\x02\x02rest");

    let lines = export(&http, "");
    let base64 = |bytes: &[u8]| json!(STANDARD.encode(bytes));
    assert_eq!((&lines[0]["valueJson"], &lines[0]["valueBase64"]), (&order, &base64(ORDER)));
    assert_eq!((&lines[0]["keyJson"], &lines[0]["keySchema"]), (&json!({"shop": 7}), &json!("5")));
    assert_eq!(lines[1]["valueBase64"], base64(b"\0\0\0\0\x04\x02\x02\x08\x96\x01"));
    assert_eq!((&lines[2]["valueBase64"], &lines[2]["valueSchema"]), (&base64(b"\x08\x96\x01"), &json!(GUID)));
    let plain: Vec<_> = lines[3].as_object().unwrap().keys().collect();
    assert_eq!(plain, ["headers", "keyBase64", "offset", "partition", "timestamp", "valueBase64"]);

    assert_eq!(found(&http, "mode=field&q=customer.name%3DAnn"), ["0"]);
    assert_eq!(found(&http, "mode=field&q=shop%3D7"), ["0"]);
    assert_eq!(found(&http, "mode=field&q=count%3D150"), ["1", "2"]);
    assert_eq!(found(&http, "q=CUSTOMER"), ["0"]);
    let page = http.get("topic?name=t");
    for text in [">Avro 3<", ">JSON 5<", ">Protobuf 4<", "int64</span> 100950370", "00 00 00 00 02 02 72"] {
        page.expect(200, text);
    }
    assert!(!page.body.contains("without their schemas"));
    assert_eq!(mock.requests("/subjects/shared%2Fcustomer"), 1);

    let record = "name=t&partition=0&offset=0";
    http.get(&format!("record?{record}")).expect(200, "&quot;Ann&quot;");
    http.get(&format!("record?{record}")).expect(200, "./subjects?schema=3");
    http.get(&format!("record?{record}&format=hex")).expect(200, "00 00 00 00 03 54 06 41");
    assert_eq!(http.get(&format!("download?{record}")).body.as_bytes(), ORDER);
    http.get(&format!("download?{record}&as=json")).expect(200, r#"{"id":42,"#);

    assert_eq!(http.get("subjects?schema=3").header("location"), "./subject?name=t-value&version=2");
    http.get("subjects?q=shared").expect(200, "./subject?name=shared%2Fcustomer");
    let subject = http.get("subject?name=t-value");
    let added = subject.between("<ins class=\"good\">", "</ins>").concat();
    assert!(added.contains("&lt;b&gt;who") && added.contains("Reference Customer") && !added.contains("Order"));
    assert!(subject.body.contains(">FULL<") && !subject.body.contains("<b>"));
    assert!(!http.get("subject?name=t-value&version=1").body.contains("<ins"));
    http.get("subject?name=absent").expect(404, "Not found");

    let bare = open_console(&nodes, &keys());
    let page = Http::to(&bare).get("topic?name=t");
    for text in [">Schema 3?<", "JSON 5?</span> {&quot;shop&quot;:7}", ">Protobuf 4?<", ">int64<"] {
        page.expect(200, text);
    }
    assert!(!page.body.contains("./subjects"));
}

#[test]
#[ignore = "needs kcat"]
fn a_failing_registry_costs_a_note_and_many_ids_cost_few_requests() {
    let (nodes, mock) = (Nodes::started(1, ""), Mock::start());
    nodes.run("topics --create --topic t --partitions 1");
    let new_console = || console_with(cluster(&nodes.bootstrap(), Protection::Open), &mock.url());
    send(&Http::to(&new_console()), b"", ORDER);

    for (mood, note) in [(Mood::Silent, "in time"), (Mood::Redirecting, "redirects"), (Mood::Echoing, "[hidden]")] {
        mock.set(mood);
        let console = new_console();
        let page = Http::to(&console).get("topic?name=t");
        page.expect(200, note);
        page.expect(200, "00 00 00 00 03 54");
        assert!(!page.body.contains("registry-secret") && !page.body.contains("<b>"));
    }
    assert_eq!(mock.requests("/elsewhere"), 0);
    let console = new_console();
    let lines = export(&Http::to(&console), "mode=field&q=id%3D42");
    assert!(lines[0]["valueSchemaError"].as_str().unwrap().contains("wrong"), "{lines:?}");

    mock.set(Mood::Well);
    let values = (1000..4000_i32).map(|id| [&b"k:\0"[..], &id.to_be_bytes(), b"\xff\n"].concat());
    let values: Vec<_> = values.filter(|line| !line[..7].contains(&b'\n')).collect();
    produce(&nodes, "-t t", &values.concat());
    let (console, before) = (new_console(), mock.requests("/"));
    let http = Http::to(&console);
    until("the order is found", || {
        http.get("topic?name=t&from=oldest&mode=field&q=id%3D42").body.contains(">Avro 3<").then_some(())
    });
    assert_eq!(export(&http, "").len(), values.len() + 1);
    assert!(mock.requests("/") - before < 400);
}

#[test]
fn a_user_sees_only_the_subjects_of_topics_that_it_may_describe() {
    let (mut secured, mock) = (Secured::start(1), Mock::start());
    secured.nodes.run("topics --create --topic t --partitions 1");
    secured.nodes.run("acls --add --allow-principal User:nobody --operation Write --topic t");
    let console = console_with(secured.cluster(), &mock.url());
    let http = Http::to(&console);
    let [admin, nobody] = ["admin", "nobody"].map(|user| http.after(&http.log_in(user, PASSWORD)));
    let subjects = |http: &Http| http.get("subjects").between("href=\"./subject?name=", "\"");

    assert_eq!(subjects(&admin).len(), 5);
    assert_eq!(subjects(&nobody), ["t-key", "t-value"]);
    nobody.get("subject?name=pings").expect(403, "Describe");
    nobody.get("subjects?schema=4").expect(200, "No subject");
    nobody.act("produce?name=t", &[("value_subject", "pings"), ("value", "{}")]).expect(403, "Describe");

    // The built-in console finds the node's registry, which answers nothing without a login.
    let (port, registry) = (free_port(), free_port());
    let listeners =
        format!("console.listener=http://127.0.0.1:{port}\nschema.registry.listener=http://127.0.0.1:{registry}");
    secured.nodes.set(1, &listeners);
    secured.nodes.restart(1);
    until("the console listens", || TcpStream::connect(("127.0.0.1", port)).ok());
    until("the registry listens", || TcpStream::connect(("127.0.0.1", registry)).ok());
    let writer = Http::at(registry).with("origin", "").with("content-type", "application/json");
    assert_eq!(writer.get("subjects").status, 401);
    let writer = writer.with("authorization", &format!("Basic {}", STANDARD.encode(format!("admin:{PASSWORD}"))));
    for subject in ["t-value", "closed-value"] {
        let (path, body) = (format!("subjects/{subject}/versions"), json!({"schema": "\"string\""}).to_string());
        until(subject, || (writer.send(&mut writer.connect(), "POST", &path, &body).status == 200).then_some(()));
    }

    let http = Http::at(port);
    let [admin, nobody] = ["admin", "nobody"].map(|user| http.after(&http.log_in(user, PASSWORD)));
    assert_eq!(subjects(&admin), ["closed-value", "t-value"]);
    assert_eq!(subjects(&nobody), ["t-value"]);
    nobody.act("produce?name=t", &[("value_subject", "t-value"), ("value", "\"hello\"")]).expect(303, "");
    admin.get("topic?name=t").expect(200, "Avro 1</span> &quot;hello&quot;");
}
