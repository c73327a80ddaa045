//! A test makes the requests of its clients fail, and moves leaders and coordinators.

mod expel;

use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;

use kafka_protocol::messages::{
    ApiKey, DescribeLogDirsRequest, DescribeLogDirsResponse, FetchRequest, FetchResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, MetadataRequest, MetadataResponse,
    ProduceResponse,
    fetch_request::{FetchPartition, FetchTopic},
    metadata_request::MetadataRequestTopic,
};
use milena_protocol::messages::share_fetch::{
    AcknowledgementBatch, RequestedPartition, RequestedTopic, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareFetchRequest, ShareFetchResponse,
};
use milena_test_nodes::{Nodes, run, try_until, until};
use serde_json::{Value, json};

use super::{Fixture, beside};
use crate::client::requests::{one_record, produce_to};
use crate::client::{Client, PATIENCE, encoded, frame, text, topic_name};
use crate::console_http::Http;
use crate::support::milena;

impl Fixture {
    fn connect(&self, id: usize) -> Client {
        Client::connect(self.ready["nodes"][id - 1]["address"].as_str().unwrap())
    }

    /// Returns one field of the response.
    fn ask(&mut self, command: &str, field: &str) -> Value {
        let response = self.call(command);
        assert_eq!(response["ok"], true, "{command}: {response}");
        response[field].clone()
    }

    fn rule(&mut self, command: &str) -> Value {
        self.ask(command, "rule")
    }

    fn fired(&mut self, rule: &Value) -> Value {
        self.ask(&format!("fired {rule}"), "fired")
    }
}

impl Client {
    fn send_record(&mut self, topic: &str, acks: i16) {
        self.send(ApiKey::Produce, 9, &produce_to(topic, 0, acks, one_record(b"a")));
    }

    fn produce_error(&mut self, topic: &str) -> i16 {
        self.send_record(topic, -1);
        self.receive::<ProduceResponse>(ApiKey::Produce, 9).responses[0].partition_responses[0].error_code
    }

    fn metadata_of(&mut self, topic: &str) -> MetadataResponse {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        self.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(Some(vec![topic])));
        self.receive(ApiKey::Metadata, 12)
    }

    fn coordinator_of(&mut self, key_type: i8, key: &str) -> i32 {
        let request = FindCoordinatorRequest::default().with_key_type(key_type).with_key(text(key));
        self.send(ApiKey::FindCoordinator, 3, &request);
        self.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 3).node_id.0
    }
}

#[test]
fn requests_fail_are_lost_and_wait_as_the_rules_say() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--topic orders:1 --topic other:1");
    let mut client = fixture.connect(1);

    let of_other_client = fixture.rule("fail api=Produce error=CORRUPT_MESSAGE client_id=other");
    let rule =
        json!({"command": "fail", "api": "Produce", "error": 19, "count": 2, "topic": "orders", "client_id": "t"});
    let rule = fixture.rule(&rule.to_string());
    assert_eq!(["other", "orders", "orders", "orders"].map(|topic| client.produce_error(topic)), [0, 19, 19, 0]);
    assert_eq!([fixture.fired(&rule), fixture.fired(&of_other_client)], [2, 0]);
    assert_eq!(client.batches("orders", 0).len(), 1);

    // The second request of each pair is already on its way, and must not be executed.
    for (command, acks, records) in [
        ("lose_response api=Produce", -1, 2),
        ("lose_request api=Produce", -1, 2),
        ("fail api=Produce error=NOT_LEADER_OR_FOLLOWER", 0, 2),
    ] {
        let (rule, mut lossy) = (fixture.rule(command), fixture.connect(1));
        let request = encoded(&produce_to("orders", 0, acks, one_record(b"a")), 9);
        lossy.offer(&frame(ApiKey::Produce as i16, 9, &request).repeat(2));
        assert!(lossy.is_closed(), "{command}");
        assert_eq!((fixture.fired(&rule), client.batches("orders", 0).len()), (json!(1), records), "{command}");
    }

    let (rule, mut delayed) = (fixture.rule("delay api=Produce ms=3600000"), fixture.connect(1));
    delayed.send_record("orders", -1);
    until("the request waits", || (fixture.fired(&rule) == 1).then_some(()));
    assert_eq!(client.append("orders", b"overtakes"), 2);
    fixture.rule("fail api=Produce error=CORRUPT_MESSAGE count=all");
    fixture.act("clear");
    assert_eq!(
        delayed.receive::<ProduceResponse>(ApiKey::Produce, 9).responses[0].partition_responses[0].base_offset,
        3
    );
    fixture.rule("delay api=Produce ms=1");
    assert_eq!(delayed.append("orders", b"late"), 4);

    assert_eq!(fixture.ask("disconnect client_id=other", "connections"), 0);
    assert_eq!(fixture.ask("disconnect node=1 client_id=t", "connections"), 2);
    assert!(client.is_closed() && delayed.is_closed());
    fixture.stop();
}

#[test]
fn an_error_reaches_a_consumer_with_a_session_and_a_topic_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--topic orders:1");
    let mut client = fixture.connect(1);
    let id = client.metadata_of("orders").topics[0].topic_id;
    let mut fetch = |session_id, session_epoch| {
        let topic = FetchTopic::default().with_topic_id(id).with_partitions(vec![FetchPartition::default()]);
        let request = FetchRequest::default().with_session_id(session_id).with_session_epoch(session_epoch);
        client.send(ApiKey::Fetch, 16, &request.with_topics(if session_epoch == 0 { vec![topic] } else { vec![] }));
        client.receive::<FetchResponse>(ApiKey::Fetch, 16)
    };

    let session = fetch(0, 0).session_id;
    let rule = fixture.rule("fail api=Fetch error=OFFSET_OUT_OF_RANGE topic=orders");
    assert_eq!((fetch(session, 1).error_code, fixture.fired(&rule)), (70, json!(0)));
    let failed = fetch(session, 0);
    let (topic, partition) = (&failed.responses[0], &failed.responses[0].partitions[0]);
    assert_eq!((failed.error_code, topic.topic_id, partition.error_code, partition.high_watermark), (0, id, 1, -1));
    assert_eq!(fetch(0, 0).responses[0].partitions[0].error_code, 0);

    fixture.rule("fail api=Metadata error=TOPIC_AUTHORIZATION_FAILED");
    client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None));
    assert_eq!(client.receive::<MetadataResponse>(ApiKey::Metadata, 12).topics[0].error_code, 0);
    let failed = client.metadata_of("orders");
    assert_eq!((failed.brokers.len(), failed.topics[0].error_code), (1, 29));

    for (command, reason) in [
        ("fail api=Produse error=CORRUPT_MESSAGE", "unknown API Produse"),
        ("fail api=Produce error=NONE", "unknown error NONE"),
        ("fail api=Produce error=0", "unknown error 0"),
        ("fail api=Produce error=MSG_SIZE_TOO_LARGE", "or its code"),
        ("fail Produce MESSAGE_TOO_LARGE", "Produce: expected FIELD=VALUE"),
        ("fail api=Produce", "missing field `error`"),
        ("delay api=Produce ms=0", "nonzero"),
        ("lose_request api=Produce count=0", "nonzero"),
        ("lose_request api=Produce ms=5", "only delay has"),
        ("lose_request api=Produce partition=0", "unknown field `partition`"),
        ("lose_request api=Produce node=2", "node 2 does not exist"),
        ("lose_request api=Produce topic=a/b", "Topic name is invalid"),
        ("lose_request api=EndTxn topic=orders", "cannot select a topic"),
        ("lose_request api=SaslHandshake", "opening a connection"),
        ("lose_request api=ReadShareGroupState", "only brokers send"),
        ("fired 99", "rule 99 does not exist"),
        ("move_leader topic=orders", "use --nodes 3"),
        ("move_leader topic=missing node=1", "the topic missing does not exist"),
        ("move_leader topic=orders partition=1 node=1", "orders-1 does not exist"),
        ("move_coordinator node=1", "either group or transactional_id"),
        ("expel client_id=t", "missing field `group`"),
        ("{", "EOF"),
    ] {
        let response = fixture.call(command);
        assert!(response["error"].as_str().is_some_and(|error| error.contains(reason)), "{command}: {response}");
    }
    fixture.stop();
}

/// A rule broke the session, so the retry lost its acknowledgements. And the error of a ShareFetch reached no partition.
#[test]
fn a_share_session_gets_its_errors_and_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--topic orders:1");
    fixture.tool("share-groups --reset-offsets --group shop --topic orders --to-earliest --execute");
    fixture.produce();
    let mut client = fixture.connect(1);
    let topic_id = client.metadata_of("orders").topics[0].topic_id;
    let topics = |acknowledgement_batches| {
        vec![RequestedTopic {
            topic_id,
            partitions: vec![RequestedPartition { partition_index: 0, acknowledgement_batches }],
        }]
    };
    let (group_id, member_id) = (Some(Arc::from("shop")), Some(Arc::from("member")));
    let mut epochs = 0..;
    let mut fetch = |topics| {
        let request = ShareFetchRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            share_session_epoch: epochs.next().unwrap(),
            max_wait_ms: 100,
            max_records: 1,
            batch_size: 1,
            topics,
            ..Default::default()
        };
        client.send(ApiKey::ShareFetch, 2, &request);
        let response: ShareFetchResponse = client.receive(ApiKey::ShareFetch, 2);
        assert_eq!(response.error_code, 0);
        response.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default()
    };

    fixture.rule("fail api=ShareFetch error=NOT_LEADER_OR_FOLLOWER topic=orders count=2");
    for failed in [fetch(topics(vec![])), fetch(vec![])] {
        assert_eq!((failed.error_code, failed.current_leader.leader_id, failed.acquired_records.len()), (6, -1, 0));
    }
    assert_eq!(until("the record arrives", || fetch(vec![]).acquired_records.pop()).delivery_count, 1);

    // A second acknowledgement would fail with INVALID_RECORD_STATE.
    fixture.rule("fail api=ShareAcknowledge error=REQUEST_TIMED_OUT");
    let accepted = vec![AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![1] }];
    let mut request = ShareAcknowledgeRequest { group_id, member_id, topics: topics(accepted), ..Default::default() };
    for expected in [7, 0] {
        request.share_session_epoch = epochs.next().unwrap();
        client.send(ApiKey::ShareAcknowledge, 2, &request);
        let response: ShareAcknowledgeResponse = client.receive(ApiKey::ShareAcknowledge, 2);
        assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, expected));
    }
    fixture.stop();
}

/// Java's client reports the error only if the response has no log dir.
#[test]
fn a_failed_description_has_no_log_dir() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "");
    fixture.rule("fail api=DescribeLogDirs error=CLUSTER_AUTHORIZATION_FAILED");
    let mut client = fixture.connect(1);
    client.send(ApiKey::DescribeLogDirs, 4, &DescribeLogDirsRequest::default());
    let response: DescribeLogDirsResponse = client.receive(ApiKey::DescribeLogDirs, 4);
    assert_eq!((response.error_code, response.results.len()), (31, 0));
    fixture.stop();
}

/// The console's changes have another client id than its reads, and used up a test's rule.
#[test]
fn rules_spare_the_changes_of_the_console() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "");
    let rule = fixture.rule("fail api=CreateTopics error=POLICY_VIOLATION count=all");
    let url = fixture.ready["nodes"][0]["console_url"].as_str().unwrap();
    let port = url.trim_end_matches('/').rsplit_once(':').unwrap().1.parse().unwrap();
    Http::at(port).act("create-topic", &[("topic", "orders")]).expect(303, "");
    assert_eq!(fixture.fired(&rule), 0);
    fixture.stop();
}

#[test]
fn a_cluster_shares_its_rules_spares_its_brokers_and_moves_its_leaders() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--nodes 3 --topic orders:1 --topic single:1:1 --topic third:1:1");
    let of_followers = fixture.rule("lose_request api=Fetch count=all");

    let shared = fixture.rule("fail api=Metadata error=LEADER_NOT_AVAILABLE count=2");
    let errors = |fixture: &Fixture| [1, 2, 3].map(|id| fixture.connect(id).metadata_of("orders").topics[0].error_code);
    assert_eq!((errors(&fixture), fixture.fired(&shared)), ([5, 5, 0], json!(2)));

    for (topic, leader) in [("orders", 2), ("orders", 3), ("single", 1), ("single", 2), ("third", 3)] {
        assert_eq!(fixture.act(&format!("move_leader topic={topic} node={leader}"))["id"], leader);
        let known = [1, 2, 3].map(|id| fixture.connect(id).metadata_of(topic).topics[0].partitions[0].leader_id.0);
        assert_eq!(known, [leader; 3], "{topic}");
    }
    assert_eq!(fixture.connect(3).produce_error("orders"), 0);
    assert_eq!(fixture.fired(&of_followers), 0);

    for (key_type, field) in [(0, "group"), (1, "transactional_id")] {
        assert_eq!(fixture.act(&format!("move_coordinator {field}=shop node=1"))["id"], 1);
        let moved = fixture.act(&format!("move_coordinator {field}=shop"))["id"].clone();
        assert!(
            moved != 1 && [1, 2, 3].iter().all(|id| moved == fixture.connect(*id).coordinator_of(key_type, "shop"))
        );
    }
    let coordinator = fixture.connect(1).coordinator_of(1, "shop");
    let mut client = fixture.connect(usize::try_from(coordinator).unwrap());
    let request = InitProducerIdRequest::default().with_transactional_id(Some(text("shop").into()));
    client.send(ApiKey::InitProducerId, 4, &request.with_transaction_timeout_ms(1000));
    assert_ne!(client.receive::<InitProducerIdResponse>(ApiKey::InitProducerId, 4).error_code, 16);

    // Each node gets its rule while it cannot read it.
    assert_eq!(fixture.act("stop 3")["pid"], Value::Null);
    let after_stop = fixture.connect(1).metadata_of("orders");
    assert!(after_stop.brokers.len() == 2 && [1, 2].contains(&after_stop.topics[0].partitions[0].leader_id.0));
    let log = std::fs::read_to_string(fixture.ready["nodes"][2]["log"].as_str().unwrap()).unwrap();
    assert!(log.contains("shut down completed"), "{log}");
    assert!(fixture.call("move_leader topic=orders node=3")["error"] == "node 3 is not running");
    fixture.act("move_leader topic=orders");
    let offline = fixture.call("move_leader topic=third");
    assert!(offline["error"].as_str().is_some_and(|error| error.contains("start one of the nodes [3]")), "{offline}");
    fixture.rule("fail api=Metadata error=UNKNOWN_TOPIC_OR_PARTITION node=3");
    fixture.act("start 3");
    fixture.act("pause 2");
    fixture.rule("fail api=Metadata error=INVALID_TOPIC_EXCEPTION node=2");
    fixture.act("resume 2");
    assert_eq!(errors(&fixture), [0, 17, 3]);
    fixture.stop();
}

#[test]
fn a_command_sets_rules_also_with_sasl_and_tls() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"
        "$0" dev --send lose_response api=Produce topic=orders
        "$0" dev --send '{"command": "lose_request", "api": "Fetch", "count": null}'
        echo first | "$0" console-producer --topic orders --request-required-acks -1
        "$0" dev --send fired 1
        "$0" dev --send fired 2
        "$0" get-offsets --topic orders
        "$0" dev --send kill 4 || echo "exit $?""#;
    let ran = run(&mut beside(dir.path(), "--nodes 3 --acls --tls --topic orders:1", script));
    let responses = [json!({"ok": true, "fired": 1}), json!({"ok": true, "fired": 0})];
    let expected = format!("{}\n{}\norders:0:1\n", responses[0], responses[1]);
    assert!(ran.code == Some(0) && ran.stdout.contains(&expected) && ran.stdout.ends_with("exit 1\n"), "{ran:?}");

    let outside = run(milena().args(["dev", "--send", "clear"]));
    assert!(outside.code == Some(1) && outside.stderr.contains("in a command that milena dev runs"), "{outside:?}");
}

/// `house.rs` shows that no other code sets a rule.
#[test]
fn only_a_launched_node_reads_rules() {
    let rule = json!({"id": 1, "effect": {"Fail": 29}, "api_key": 3, "node": null, "topic": null, "client_id": null});
    let setup = json!({"brokers": 1, "topics": [], "users": [], "rules": [rule]});
    for (options, has_rule) in [(&["--launched"][..], true), (&[], false)] {
        let nodes = Nodes::lone();
        let (launcher, input) = std::os::unix::net::UnixStream::pair().unwrap();
        writeln!(&launcher, "{setup}").unwrap();
        let mut command = milena();
        command.args(options).arg(nodes.properties_file(1)).stdin(std::os::fd::OwnedFd::from(input));
        let mut node = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

        let connect = || Client::try_to_connect(nodes.address(1));
        let mut client = try_until(PATIENCE, std::time::Duration::from_millis(10), connect).unwrap();
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name("orders")));
        client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(Some(vec![topic])));
        if has_rule {
            launcher.set_read_timeout(Some(PATIENCE)).unwrap();
            let mut lines = std::io::BufRead::lines(std::io::BufReader::new(&launcher));
            assert!(lines.any(|line| line.unwrap().contains("Claim")));
            writeln!(&launcher, "{}", json!({"Fired": {"claim": 1, "rule": 1, "active": []}})).unwrap();
        }
        let error = client.receive::<MetadataResponse>(ApiKey::Metadata, 12).topics[0].error_code;
        node.kill().and_then(|()| node.wait()).unwrap();
        assert_eq!(error == 29, has_rule, "{error}");
    }
}
