//! The schema registry in the broker: its topic, its writers, and its logins. `milena-registry` tests the API itself.

mod ids;
mod memory;
mod upgrade;
mod validation;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, PATIENCE, Voters, free_port, until};
use serde_json::{Value, json};

use crate::audit;
use crate::client::{Client, text};
use crate::support::MILENA;

const SCHEMAS: &str = "_schemas";
const JSON: &str = "Content-Type: application/vnd.schemaregistry.v1+json\r\n";

/// A client of one registry.
#[derive(Clone)]
pub(crate) struct Http {
    port: u16,
    /// Whole lines.
    headers: String,
}

impl Http {
    /// Gives a node a registry for its next start.
    pub(crate) fn of(nodes: &mut Nodes, id: i32) -> Self {
        let port = free_port();
        nodes.set(id, &format!("schema.registry.listener=http://127.0.0.1:{port}"));
        Self { port, headers: format!("Host: localhost\r\n{JSON}") }
    }

    pub(crate) fn with(&self, header: &str) -> Self {
        Self { port: self.port, headers: format!("{header}\r\n{}", self.headers) }
    }

    pub(crate) fn logged_in(&self, user_and_password: &str) -> Self {
        self.with(&format!("Authorization: Basic {}", BASE64_STANDARD.encode(user_and_password)))
    }

    /// `line` has the method and the path. Returns the status and the body.
    fn call(&self, line: &str, body: &str) -> (u16, Value) {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let (headers, length) = (&self.headers, body.len());
        let request =
            format!("{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}");
        socket.write_all(request.as_bytes()).unwrap();

        let mut answer = String::new();
        socket.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    pub(crate) fn status(&self, line: &str) -> u16 {
        self.call(line, "").0
    }

    /// Registers an Avro schema that no other subject has.
    pub(crate) fn register(&self, subject: &str) -> (u16, Value) {
        let schema = json!({"type": "enum", "name": "E", "symbols": [subject.replace('-', "_")]});
        self.call(&format!("POST /subjects/{subject}/versions"), &json!({"schema": schema.to_string()}).to_string())
    }

    #[track_caller]
    fn id(&self, subject: &str) -> i64 {
        let (status, body) = self.register(subject);
        assert_eq!(status, 200, "{body}");
        body["id"].as_i64().unwrap()
    }

    #[track_caller]
    fn is_read_only(&self, reason: &str) {
        let (status, body) = self.register("refused");
        assert_eq!((status, &body["error_code"]), (422, &json!(42205)), "{body}");
        assert!(body["message"].as_str().unwrap().contains(reason), "{body}");
    }
}

fn nodes(count: i32) -> Nodes {
    Nodes::new(count, Voters::Fixed).with_binary(MILENA)
}

/// Appends version 1 of subjects as another registry does, each with its id and its Avro text.
fn append_versions(nodes: &Nodes, versions: &[(&str, i32, &str)]) {
    for (subject, id, schema) in versions {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
        append(nodes, &key, &json!({"subject": subject, "version": 1, "id": id, "schema": schema, "deleted": false}));
    }
}

fn append(nodes: &Nodes, key: &str, value: &Value) {
    let mut batch = BatchBuilder::new();
    batch.append(jiff::Timestamp::now().as_millisecond(), Some(key.as_bytes()), Some(value.to_string().as_bytes()), []);
    Client::connect(nodes.address(1)).append_batch(SCHEMAS, batch.build().unwrap().freeze());
}

fn until_the_doctor_finds(nodes: &Nodes, id: &str) {
    until(&format!("the doctor finds {id}"), || nodes.try_run("doctor").stdout.contains(id).then_some(()));
}

#[test]
fn every_node_writes_and_reads_what_the_others_have_written() {
    let mut nodes = nodes(3);
    nodes.add_broker();
    let registries = [2, 3, 4].map(|id| Http::of(&mut nodes, id));
    nodes.start_all();
    // Node 1 leads the topic, and has no registry. Node 4 has no replica.
    nodes.run("topics --create --topic _schemas --replica-assignment 1:2:3 --config cleanup.policy=compact");

    let ids: BTreeSet<i64> = std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|writer: usize| {
            let (own, other) = (&registries[writer], &registries[(writer + 1) % 3]);
            scope.spawn(move || {
                let register = |number: i32| {
                    let subject = format!("s{writer}-{number}");
                    let id = own.id(&subject);
                    assert_eq!(other.call(&format!("GET /subjects/{subject}/versions/latest"), "").1["id"], id);
                    id
                };
                (0..10).map(register).collect::<Vec<_>>()
            })
        });
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    assert_eq!(ids.len(), 30);
    assert_eq!(Client::connect(nodes.address(1)).delete_topic(SCHEMAS), ResponseError::PolicyViolation.code());

    nodes.kill(1);
    let id = until("the new leader takes a schema", || registries[2].register("later").1["id"].as_i64());
    assert!(!ids.contains(&id));
    assert_eq!(registries[0].call("GET /subjects", "").1.as_array().unwrap().len(), 31);

    nodes.kill(2);
    nodes.kill(3);
    assert_eq!(registries[2].status(&format!("GET /schemas/ids/{}", ids.first().unwrap())), 200);
}

#[test]
fn the_topic_is_created_compacted_and_stays_so() {
    let mut nodes = nodes(1);
    let http = Http::of(&mut nodes, 1);
    nodes.set(1, "num.partitions=3");
    nodes.start_all();
    assert_eq!(http.status("GET /schemas/ids/1"), 404);
    assert!(!nodes.run("topics --list").contains(SCHEMAS));

    let (mut client, refused) = (Client::connect(nodes.address(1)), ResponseError::PolicyViolation.code());
    assert_eq!(client.try_to_create_topic(SCHEMAS, 2, &[]), refused);
    assert_eq!(client.try_to_create_topic(SCHEMAS, 1, &[("cleanup.policy", "compact,delete")]), refused);
    let id = http.id("first");
    let described = nodes.run("topics --describe --topic _schemas");
    assert!(described.contains("PartitionCount: 1") && described.contains("cleanup.policy=compact"), "{described}");

    assert_eq!(client.delete_topic(SCHEMAS), refused);
    for words in [
        "topics --alter --topic _schemas --partitions 2",
        "configs --alter --topic _schemas --add-config cleanup.policy=delete",
        "configs --alter --topic _schemas --delete-config cleanup.policy",
    ] {
        let ran = nodes.try_run(words);
        assert!(format!("{}{}", ran.stdout, ran.stderr).contains("The schema registry keeps"), "{words}: {ran:?}");
    }

    for (header, status) in
        [("Origin: http://page.test", 403), ("Host: page.test", 403), ("Content-Type: text/plain", 415)]
    {
        let name = header.split(':').next().unwrap();
        let others = http.headers.split_inclusive('\n').filter(|line| !line.starts_with(name)).collect();
        assert_eq!(Http { port: http.port, headers: others }.with(header).register("page").0, status, "{header}");
    }

    nodes.kill(1);
    nodes.start(1);
    assert_eq!(http.status(&format!("GET /schemas/ids/{id}")), 200);
    assert_eq!(http.call("GET /subjects", "").1, json!(["first"]));
}

#[test]
fn an_existing_topic_is_only_read_until_it_is_safe_to_write() {
    let mut nodes = nodes(1);
    nodes.start_all();
    let mut client = Client::connect(nodes.address(1));
    client.create_topic(SCHEMAS, 1, &[("compression.type", "zstd")]);
    append_versions(&nodes, &[("old", 7, "\"string\"")]);
    append(&nodes, r#"{"keytype":"OF_THE_FUTURE","magic":0}"#, &json!({}));
    let http = Http::of(&mut nodes, 1);
    nodes.restart(1);

    assert_eq!(http.call("GET /schemas/ids/7", "").1["schema"], "\"string\"");
    http.is_read_only("cleanup.policy");
    until_the_doctor_finds(&nodes, "registry-topic-unfit");
    until_the_doctor_finds(&nodes, "registry-unknown-keys");
    nodes.run("configs --alter --topic _schemas --add-config cleanup.policy=compact");

    let mut client = Client::connect(nodes.address(1));
    let member_id = until("the old registry has joined", || join_as_a_registry(&mut client));
    http.is_read_only("another schema registry");
    let leave = LeaveGroupRequest::default().with_group_id(text("schema-registry").into()).with_member_id(member_id);
    client.send(ApiKey::LeaveGroup, 1, &leave);
    assert_eq!(client.receive::<LeaveGroupResponse>(ApiKey::LeaveGroup, 1).error_code, 0);
    assert_eq!(http.id("new"), 8);
}

/// Returns the member id.
fn join_as_a_registry(client: &mut Client) -> Option<StrBytes> {
    client.send(ApiKey::FindCoordinator, 1, &FindCoordinatorRequest::default().with_key(text("schema-registry")));
    client.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 1);
    let join = JoinGroupRequest::default()
        .with_group_id(text("schema-registry").into())
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("sr"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("v0"))]);
    client.send(ApiKey::JoinGroup, 2, &join);
    let joined: JoinGroupResponse = client.receive(ApiKey::JoinGroup, 2);
    (joined.error_code == 0).then_some(joined.member_id)
}

#[test]
fn a_secured_cluster_needs_a_login_and_the_acls_of_the_topic() {
    let mut nodes = nodes(1);
    let prefix = "listener.name.users";
    let module = "sasl.jaas.config=org.apache.kafka.common.security";
    nodes.set_all(&format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS;User:admin
         connection.failed.authentication.delay.ms=0
         sasl.enabled.mechanisms=SCRAM-SHA-256,PLAIN,OAUTHBEARER
         {prefix}.scram-sha-256.{module}.scram.ScramLoginModule required;
         {prefix}.plain.{module}.plain.PlainLoginModule required user_admin=secret;
         {prefix}.oauthbearer.{module}.oauthbearer.OAuthBearerLoginModule required;
         {prefix}.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.\
         internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
    ));
    nodes.add_listener(1, "USERS", "SASL_PLAINTEXT");
    let http = Http::of(&mut nodes, 1);
    nodes.start_all();
    nodes.run("configs --alter --user ann --add-config SCRAM-SHA-256=[password=pencil]");
    nodes.run("acls --add --allow-principal User:ann --operation Write --topic orders");

    // The Kafka listener without SASL makes ANONYMOUS a super user, but only there.
    let (admin, ann) = (http.logged_in("admin:secret"), http.logged_in("ann:pencil"));
    let hidden = admin.id("wages-value");
    ann.id("orders-value");
    for stranger in
        [http.clone(), http.logged_in("ann:pen"), http.logged_in("admin:"), http.with("Authorization: Bearer x")]
    {
        assert_eq!(stranger.status(&format!("GET /schemas/ids/{hidden}")), 401, "{}", stranger.headers);
    }

    // An unsigned token for ann that expires in 2100.
    let by_token = http.with("Authorization: Bearer eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.");
    for user in [&ann, &by_token] {
        assert_eq!(user.call("GET /subjects", ""), (200, json!(["orders-value"])));
        assert_eq!(user.status(&format!("GET /schemas/ids/{hidden}")), 200);
        assert_eq!(user.status("GET /subjects/wages-value/versions"), 403);
        assert_eq!(user.register("wages-key").0, 403);
        assert_eq!(user.status("DELETE /subjects/orders-value"), 403);
        assert_eq!(user.call("PUT /config", r#"{"compatibility":"NONE"}"#).0, 403);
    }

    // A Protobuf serializer registers each import, and a consumer reads it by its subject.
    let money = json!({"schemaType": "PROTOBUF", "schema": "message Money {}"}).to_string();
    assert_eq!(ann.call("POST /subjects/money.proto/versions", &money).0, 403);
    for user in [&admin, &ann] {
        assert_eq!(user.call("POST /subjects/money.proto/versions", &money).0, 200);
    }
    let references = json!([{"name": "money.proto", "subject": "money.proto", "version": 1}]);
    let order = json!({"schemaType": "PROTOBUF", "schema": "import 'money.proto';", "references": references});
    assert_eq!(ann.call("POST /subjects/orders-key/versions", &order.to_string()).0, 200);
    assert_eq!(ann.status("GET /subjects/money.proto/versions/1"), 200);

    nodes.run("acls --add --allow-principal User:ann --operation All --topic orders");
    assert_eq!(ann.call("PUT /mode/orders-key?force=true", r#"{"mode":"IMPORT"}"#).0, 403);
    assert_eq!(admin.call("PUT /mode", r#"{"mode":"READONLY"}"#).0, 200);
    assert_eq!(ann.call("PUT /mode/orders-key", r#"{"mode":"READWRITE"}"#).0, 403);

    nodes.run("configs --alter --user ann --delete-config SCRAM-SHA-256");
    assert_eq!(ann.status("GET /subjects"), 401);
    let rules = json!({"compatibility": "FULL", "defaultMetadata": {"properties": {"key": "pencil"}}});
    assert_eq!(admin.status("DELETE /mode"), 200);
    assert_eq!(admin.call("PUT /config/wages-value", &rules.to_string()).0, 200);
    for target in ["wages-value", "wages-value?permanent=true"] {
        assert_eq!(admin.status(&format!("DELETE /subjects/{target}")), 200);
    }
    assert!(!nodes.log(1).contains("pencil"));

    let lines: Vec<_> = audit::parse(&nodes.log(1)).iter().map(audit::summary).collect();
    let settings = "compatibilityLevel=FULL defaultMetadata=[hidden]";
    for expected in [
        "User:admin RegisterSchema subject wages-value success {} {version 1=id 1}",
        "User:ann DeleteSchema subject orders-value denied FORBIDDEN {} {}",
        "User:admin SetSchemaMode schema-context . success {} {mode=READONLY}",
        "User:admin DeleteSchemaMode schema-context . success {mode=READONLY} {}",
        &format!("User:admin SetSchemaConfig subject wages-value success {{}} {{{settings}}}"),
        "User:admin DeleteSchema subject wages-value success {version 1=id 1} {version 1=id 1, deleted}",
        &format!("User:admin DeleteSchema subject wages-value success {{{settings} version 1=id 1, deleted}} {{}}"),
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {lines:#?}");
    }
    assert_eq!(
        lines.iter().filter(|line| line.contains("money.proto success")).count(),
        1,
        "a known schema has no line"
    );
}
