//! The audit log of real nodes. The tests of the schema registry, the console and mirrors check their own lines.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, ApiKey,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, GroupId, MetadataRequest, OffsetCommitRequest,
    RemoveRaftVoterRequest, UnregisterBrokerRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::Request;
use milena::handlers::{APIS, Auditing};
use milena_coordinator::transaction::hold;
use milena_metadata::ConfigResourceType;
use milena_test_nodes::{Nodes, Voters, run, until};
use serde_json::{Value, json};

use crate::client::{Client, requests::config_change, text, topic_name};
use crate::support::{MILENA, milena};

const PAGE: &str = include_str!("../../../docs/audit-log.md");

/// The audit lines of a log.
pub(crate) fn parse(log: &str) -> Vec<Value> {
    let lines = log.lines().filter_map(|line| line.strip_suffix(" (milena.audit)"));
    lines.map(|line| serde_json::from_str(line.split_once("] INFO ").unwrap().1).unwrap()).collect()
}

/// A line without its time, node and client. The random id of a topic is left out.
pub(crate) fn summary(line: &Value) -> String {
    let words = ["principal", "action", "resource_type", "resource", "result", "error"];
    let words = words.iter().filter_map(|name| line[name].as_str()).map(str::to_owned);
    let values = ["old", "new"].iter().filter_map(|name| line[name].as_object()).map(|values| {
        let values = values.iter().filter(|(key, _)| *key != "id");
        let values =
            values.map(|(key, value)| format!("{key}={}", value.as_str().map_or(value.to_string(), str::to_owned)));
        format!("{{{}}}", values.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" "))
    });
    words.chain(values).collect::<Vec<_>>().join(" ")
}

/// Nodes with ACLs. `admin` and the users of the PLAINTEXT listener may do everything, and `ann` nothing.
struct Audited {
    nodes: Nodes,
    users: Vec<String>,
    /// The number of lines of each node that the test has checked.
    seen: Vec<usize>,
}

impl Audited {
    fn start(count: i32) -> Self {
        let mut nodes = Nodes::new(count, Voters::Fixed).with_binary(MILENA);
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        nodes.set_all(&format!(
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:ANONYMOUS;User:admin
             delegation.token.secret.key=pencil
             share.coordinator.state.topic.num.partitions=1
             share.coordinator.state.topic.replication.factor=1
             share.coordinator.state.topic.min.isr=1
             sasl.enabled.mechanisms=PLAIN
             listener.name.users.plain.sasl.jaas.config={module} user_admin=pencil user_ann=pencil;"
        ));
        for user in ["admin", "ann"] {
            let properties = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nclient.id=tool\n\
                 sasl.jaas.config={module} username={user} password=pencil;"
            );
            fs::write(nodes.dir().join(user), properties).unwrap();
        }
        let users = (1..=count).map(|id| nodes.add_listener(id, "USERS", "SASL_PLAINTEXT")).collect();
        nodes.start_all();
        Self { nodes, users, seen: vec![0; count as usize] }
    }

    /// Runs a tool as a user, and returns its output.
    fn run(&self, user: &str, words: &str) -> String {
        let (tool, options) = words.split_once(' ').unwrap();
        let mut command = milena();
        command.args([tool, "--bootstrap-server", &self.users.join(","), "--command-config"]);
        let ran = run(command.arg(self.nodes.dir().join(user)).args(options.split_whitespace()));
        ran.stdout + &ran.stderr
    }

    /// The lines of all nodes since the last call. A node writes a line before it responds.
    fn take(&mut self) -> Vec<Value> {
        let mut new = Vec::new();
        for (id, seen) in (1..).zip(&mut self.seen) {
            let lines = parse(&self.nodes.log(id));
            new.extend(lines.iter().skip(*seen).cloned());
            *seen = lines.len();
        }
        new
    }

    #[track_caller]
    fn expect(&mut self, expected: &[&str]) {
        assert_eq!(self.take().iter().map(summary).collect::<Vec<_>>(), expected);
    }

    /// Runs a tool as `admin`, and expects these lines with its identity.
    #[track_caller]
    fn check(&mut self, words: &str, expected: &[&str]) {
        let output = self.run("admin", words);
        // A tool repeats its request if a coordinator is still loading.
        let lines: Vec<_> =
            self.take().into_iter().filter(|line| !line["error"].to_string().contains("COORDINATOR")).collect();
        assert!(lines.iter().all(|line| line["address"] == "127.0.0.1" && line["client_id"] == "tool"), "{lines:?}");
        let expected: Vec<_> = expected.iter().map(|line| format!("User:admin {line}")).collect();
        assert_eq!(lines.iter().map(summary).collect::<Vec<_>>(), expected, "{words}: {output}");
    }

    /// Sends a request to node 1, and expects one line.
    #[track_caller]
    fn check_request<R: Request>(&mut self, version: i16, request: &R, expected: &str) {
        call(&mut self.connect(), version, request);
        self.expect(&[&format!("User:ANONYMOUS {expected}")]);
    }

    fn connect(&self) -> Client {
        Client::connect(self.nodes.address(1))
    }

    fn has_no_secret(&self) -> bool {
        self.nodes
            .ids()
            .into_iter()
            .flat_map(|id| parse(&self.nodes.log(id)))
            .all(|line| !line.to_string().contains("pencil"))
    }
}

fn call<R: Request>(client: &mut Client, version: i16, request: &R) -> R::Response {
    let key = ApiKey::try_from(R::KEY).unwrap();
    client.send(key, version, request);
    client.receive(key, version)
}

fn deletion(names: impl IntoIterator<Item = String>, timeout_ms: i32) -> DeleteTopicsRequest {
    let names = names.into_iter().map(|name| topic_name(&name));
    DeleteTopicsRequest::default().with_topic_names(names.collect()).with_timeout_ms(timeout_ms)
}

#[test]
fn every_api_that_needs_the_right_to_change_something_is_audited_and_in_the_manual() {
    for api in APIS {
        let is_audited = api.auditing != Auditing::NotAudited;
        let may_change =
            api.permissions.iter().any(|(it, _)| ["Alter", "Create", "Delete"].iter().any(|verb| it.starts_with(verb)));
        assert!(is_audited || !may_change || api.name == "DescribeCluster", "{} is not audited", api.name);
        assert_eq!(PAGE.contains(&format!("`{}`", api.name)), is_audited, "{} in docs/audit-log.md", api.name);
    }
}

#[test]
fn each_change_has_one_line_in_the_whole_cluster() {
    let mut cluster = Audited::start(3);
    cluster.check(
        "topics --create --topic orders --replica-assignment 1:2 --config retention.ms=5000000000000",
        &["CreateTopics topic orders success {} {partitions=1 replication_factor=2 retention.ms=5000000000000}"],
    );

    // At least two of the brokers forward to the active controller, and so do two of the controllers.
    let addresses = (1..=3).flat_map(|id| [cluster.nodes.address(id), cluster.nodes.controller_address(id)]);
    let mut old = String::new();
    for (index, address) in addresses.collect::<Vec<_>>().into_iter().enumerate() {
        let request = config_change(ConfigResourceType::Topic, "orders", "flush.ms", Some(&index.to_string()));
        let client = &mut Client::connect(address);
        call(client, 1, &request.clone().with_validate_only(true));
        call(client, 1, &request);
        let (lines, new) = (cluster.take(), format!("flush.ms={index}"));
        let expected = format!("User:ANONYMOUS IncrementalAlterConfigs topic orders success {{{old}}} {{{new}}}");
        assert_eq!(lines.iter().map(summary).collect::<Vec<_>>(), [expected]);
        assert_eq!((&lines[0]["node"], &lines[0]["client_id"]), (&json!(index / 2 + 1), &json!("t")));
        old = new;
    }

    cluster.run("ann", "topics --create --topic wages");
    cluster.expect(&["User:ann CreateTopics topic wages denied TOPIC_AUTHORIZATION_FAILED {} {}"]);
    let acl = "{host=* operation=DESCRIBE permission=ALLOW principal=User:ann}";
    let options = "--allow-principal User:ann --operation Describe --topic orders";
    cluster
        .check(&format!("acls --add {options}"), &[&format!("CreateAcls acl TOPIC:LITERAL:orders success {{}} {acl}")]);
    cluster.check(
        "acls --remove --force --topic orders",
        &[&format!("DeleteAcls acl TOPIC:LITERAL:orders success {acl} {{}}")],
    );

    let partition = |index, replicas: &[i32]| {
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(replicas.iter().map(|id| (*id).into()).collect()))
    };
    let topic = ReassignableTopic::default()
        .with_name(topic_name("orders"))
        .with_partitions(vec![partition(0, &[2, 1]), partition(7, &[1])]);
    call(&mut cluster.connect(), 0, &AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]));
    cluster.expect(&[
        "User:ANONYMOUS AlterPartitionReassignments topic orders success {orders-0=1,2} {orders-0=2,1}",
        "User:ANONYMOUS AlterPartitionReassignments topic orders failed UNKNOWN_TOPIC_OR_PARTITION {} {orders-7=1}",
    ]);
    cluster.check(
        "leader-election --election-type preferred --topic orders --partition 0",
        &["ElectLeaders topic orders success {orders-0=1} {election=preferred orders-0=2}"],
    );
    cluster.check(
        "topics --delete --topic orders",
        &["DeleteTopics topic orders success {flush.ms=5 partitions=1 replication_factor=2 retention.ms=5000000000000} {}"],
    );

    // The commands of the manual. The gate does not need jq.
    for id in 1..=3 {
        fs::write(cluster.nodes.dir().join(format!("node-{id}.log")), cluster.nodes.log(id)).unwrap();
    }
    let extract = PAGE.lines().find(|line| line.starts_with("sed ")).unwrap();
    assert!(Command::new("sh").args(["-c", extract]).current_dir(cluster.nodes.dir()).status().unwrap().success());
    let extracted = fs::read_to_string(cluster.nodes.dir().join("audit.json")).unwrap();
    assert_eq!(
        extracted.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(Value::is_object).count(),
        14
    );

    cluster.nodes.kill(2);
    cluster.nodes.kill(3);
    let topic =
        CreatableTopic::default().with_name(topic_name("late")).with_num_partitions(1).with_replication_factor(1);
    call(&mut cluster.connect(), 7, &CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(100));
    assert_eq!(cluster.take().iter().map(|line| &line["result"]).collect::<Vec<_>>(), ["unknown"]);
}

#[test]
fn lines_have_old_and_new_values_and_no_secret() {
    let mut cluster = Audited::start(1);
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name("t")));
    cluster.check_request(
        9,
        &MetadataRequest::default().with_topics(Some(vec![topic])),
        "AutoCreateTopics topic t success {} {partitions=1 replication_factor=1}",
    );
    cluster.connect().append("t", b"pencil");
    for (words, expected) in [
        (
            "consumer-groups --reset-offsets --group g --topic t --to-latest --execute",
            "OffsetCommit group g success {} {t-0=1}",
        ),
        (
            "consumer-groups --reset-offsets --group g --topic t --to-earliest --execute",
            "OffsetCommit group g success {t-0=1} {t-0=0}",
        ),
        ("consumer-groups --delete --group g", "DeleteGroups group g success {t-0=0} {}"),
        (
            "consumer-groups --reset-offsets --group h --topic t --to-latest --execute",
            "OffsetCommit group h success {} {t-0=1}",
        ),
        ("consumer-groups --delete-offsets --group h --topic t", "OffsetDelete group h success {t-0=1} {}"),
        (
            "share-groups --reset-offsets --group s --topic t --to-latest --execute",
            "AlterShareGroupOffsets group s success {} {t-0=1}",
        ),
        ("share-groups --delete-offsets --group s --topic t", "DeleteShareGroupOffsets group s success {t-0=1} {}"),
        ("topics --alter --topic t --partitions 2", "CreatePartitions topic t success {partitions=1} {partitions=2}"),
        (
            "configs --alter --topic t --add-config flush.ms=1",
            "IncrementalAlterConfigs topic t success {} {flush.ms=1}",
        ),
        (
            "configs --alter --user bob --add-config SCRAM-SHA-256=[password=pencil]",
            "AlterUserScramCredentials user bob success {} {SCRAM-SHA-256=iterations=4096}",
        ),
        (
            "configs --alter --user bob --delete-config SCRAM-SHA-256",
            "AlterUserScramCredentials user bob success {SCRAM-SHA-256=iterations=4096} {}",
        ),
        (
            "configs --alter --user bob --client c --add-config producer_byte_rate=5",
            "AlterClientQuotas quota client-id=c,user=bob success {} {producer_byte_rate=5.0}",
        ),
        (
            "configs --alter --user bob --client c --delete-config producer_byte_rate",
            "AlterClientQuotas quota client-id=c,user=bob success {producer_byte_rate=5.0} {}",
        ),
        (
            "configs --alter --broker 1 --add-config my.secret=pencil",
            "IncrementalAlterConfigs broker 1 success {} {my.secret=[hidden]}",
        ),
        (
            "configs --alter --broker 1 --delete-config my.secret",
            "IncrementalAlterConfigs broker 1 success {my.secret=[hidden]} {}",
        ),
        (
            "configs --alter --topic t --add-config ssl.key.password=pencil",
            "IncrementalAlterConfigs topic t failed INVALID_CONFIG {} {ssl.key.password=[hidden]}",
        ),
        (
            "configs --alter --topic t --add-config retention.ms=pencil",
            "IncrementalAlterConfigs topic t failed INVALID_CONFIG {} {retention.ms=[hidden]}",
        ),
        (
            "features disable --feature streams.version",
            "UpdateFeatures feature streams.version success {level=1} {level=0}",
        ),
    ] {
        cluster.check(words, &[expected]);
    }

    let created = cluster.run("admin", "delegation-tokens --create --max-life-time-period -1");
    let id = cluster.take()[0]["resource"].as_str().unwrap().to_owned();
    let hmac = created.lines().find_map(|line| line.strip_prefix(&id)?.split_whitespace().next()).unwrap();
    for (action, options) in
        [("Renew", "--renew --renew-time-period 100000"), ("Expire", "--expire --expiry-time-period -1")]
    {
        cluster.run("admin", &format!("delegation-tokens {options} --hmac {hmac}"));
        let line = summary(&cluster.take()[0]);
        assert!(
            line.starts_with(&format!("User:admin {action}DelegationToken delegation-token {id} success {{exp")),
            "{line}"
        );
    }
    assert!(!cluster.nodes.log(1).contains(hmac) && cluster.has_no_secret());
    requests_without_a_tool(&mut cluster);
}

fn requests_without_a_tool(cluster: &mut Audited) {
    let config = AlterableConfig::default().with_name(text("segment.ms")).with_value(Some(text("900000")));
    let resource =
        AlterConfigsResource::default().with_resource_type(2).with_resource_name(text("t")).with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    cluster.check_request(2, &request, "AlterConfigs topic t success {flush.ms=1} {segment.ms=900000}");

    let partition = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
    cluster.check_request(2, &request, "DeleteRecords topic t success {t-0=0} {t-0=1}");

    let path = cluster.nodes.log_dir(1).display().to_string();
    let topic = AlterReplicaLogDirTopic::default().with_name(topic_name("t")).with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default().with_path(text("/other")).with_topics(vec![topic]);
    let expected = format!("AlterReplicaLogDirs topic t failed LOG_DIR_NOT_FOUND {{t-0={path}}} {{t-0=/other}}");
    cluster.check_request(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), &expected);

    let topic = WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    cluster.check_request(1, &request, "WriteTxnMarkers topic t success {} {producer_id=7 t-0=abort}");

    let client = &mut cluster.connect();
    call(client, 0, &UnregisterBrokerRequest::default().with_broker_id(9.into()));
    call(client, 0, &AddRaftVoterRequest::default().with_voter_id(9).with_timeout_ms(60_000));
    call(client, 0, &RemoveRaftVoterRequest::default().with_voter_id(9));
    let lines: Vec<_> =
        cluster.take().iter().map(|line| json!([line["action"], line["resource"], line["result"]])).collect();
    assert_eq!(
        lines,
        ["UnregisterBroker", "AddRaftVoter", "RemoveRaftVoter"].map(|action| json!([action, "9", "failed"]))
    );

    // With this timeout, the client gets REQUEST_TIMED_OUT whatever happens.
    let expected = "DeleteTopics topic t success {partitions=2 replication_factor=1 segment.ms=900000} {}";
    cluster.check_request(5, &deletion(["t".to_owned()], 0), expected);
}

#[test]
fn a_flood_hides_no_change_and_is_counted_at_shutdown() {
    let mut cluster = Audited::start(1);
    let client = &mut cluster.connect();
    client.create_topic("t", 1, &[]);
    cluster.nodes.run("consumer-groups --reset-offsets --group other --topic t --to-earliest --execute");
    let commit = |offset| {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
        OffsetCommitRequest::default().with_group_id(GroupId(text("other"))).with_topics(vec![topic])
    };
    cluster.take();

    for offset in 1..=50 {
        assert_eq!(call(client, 8, &commit(offset)).topics[0].partitions[0].error_code, 0);
        call(client, 8, &commit(offset).with_generation_id_or_member_epoch(1));
    }
    assert_eq!(cluster.take().len(), 6, "the first commit of the connection, and five more");
    for _ in 0..10 {
        call(&mut cluster.connect(), 8, &commit(50));
    }
    assert_eq!(cluster.take().len(), 10, "restarts of the application do not use up the lines of a tool");
    let mut large = commit(50);
    large.topics = vec![large.topics[0].clone(); 5_000];
    call(&mut cluster.connect(), 8, &large);
    cluster.expect(&["User:ANONYMOUS OffsetCommit group other success {t-0=50} {t-0=50}"]);
    cluster.nodes.run("consumer-groups --reset-offsets --group other --topic t --to-earliest --execute");
    cluster.expect(&["User:ANONYMOUS OffsetCommit group other success {t-0=50} {t-0=0}"]);

    let forged = "x\"}\n[2026-01-01 00:00:00,000] INFO {\"action\":\"\u{7f}\u{85}\"} (milena.audit)\n";
    let names = [forged.to_owned()].into_iter().chain((1..5000).map(|index| format!("absent-{index}")));
    call(client, 5, &deletion(names.chain(["t".to_owned()]), 60_000));
    let lines = cluster.take();
    assert_eq!((lines.len(), &lines[0]["resource"]), (1001, &json!(forged)));
    assert_eq!(
        summary(&lines[1000]),
        "User:ANONYMOUS DeleteTopics topic t success {partitions=1 replication_factor=1} {}"
    );

    cluster.nodes.stop(1);
    let counts: Vec<_> =
        cluster.take().iter().map(|line| json!([line["action"], line["resource"], line["omitted"]])).collect();
    assert_eq!(counts, [json!(["OffsetCommit", "other", 44]), json!(["DeleteTopics", null, 4000])]);
}

/// Of eleven requests, six had lines, so the log did not tell how many records were gone.
#[test]
fn the_line_of_omitted_deletions_has_the_final_offsets() {
    let mut cluster = Audited::start(1);
    let client = &mut cluster.connect();
    client.create_topic("t", 2, &[]);
    for index in [0; 11].into_iter().chain([1, 0]) {
        let offset = client.append_to("t", index, b"a") + 1;
        let partition = DeleteRecordsPartition::default().with_partition_index(index).with_offset(offset);
        let topic = DeleteRecordsTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
        call(client, 2, &DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000));
    }
    assert_eq!(summary(cluster.take().last().unwrap()), "User:ANONYMOUS DeleteRecords topic t success {t-0=5} {t-0=6}");

    cluster.nodes.stop(1);
    let lines: Vec<_> = cluster.take().iter().map(|line| json!([line["omitted"], line["old"], line["new"]])).collect();
    assert_eq!(lines, [json!([7, {"t-0": 6, "t-1": 0}, {"t-0": 12, "t-1": 1}])]);
}

#[test]
fn only_its_own_level_turns_the_log_off_and_that_is_written() {
    let mut cluster = Audited::start(1);
    let mut client = cluster.connect();
    let level = |options: &str| format!("configs --alter --broker-logger 1 {options}");
    let line = |values: &str| format!("IncrementalAlterConfigs broker-logger 1 success {values}");
    // A config that was meant for the broker showed its password.
    for (key, value, values) in [
        ("ssl.key.password", "pencil", "{} {ssl.key.password=[hidden]}"),
        ("root", "pencil", "{root=INFO} {root=[hidden]}"),
        ("milena.audit", "OFF", "{milena.audit=INFO} {milena.audit=OFF}"),
    ] {
        let request = config_change(ConfigResourceType::BrokerLogger, "1", key, Some(value));
        let refused = format!("IncrementalAlterConfigs broker-logger 1 failed INVALID_CONFIG {values}");
        cluster.check_request(1, &request, &refused);
    }
    assert!(!cluster.nodes.log(1).contains("pencil"));

    cluster.check(&level("--add-config root=ERROR"), &[&line("{root=INFO} {root=ERROR}")]);
    client.create_topic("seen", 1, &[]);
    assert_eq!(cluster.take().len(), 1);

    cluster.check(&level("--add-config milena.audit=WARN"), &[&line("{milena.audit=INFO} {milena.audit=WARN}")]);
    client.create_topic("unseen", 1, &[]);
    cluster.check(&level("--delete-config milena.audit"), &[&line("{milena.audit=WARN} {}")]);

    // The change is made although the client has left.
    client.send(ApiKey::DeleteTopics, 5, &deletion(["unseen".to_owned()], 60_000));
    drop(client);
    let lines = until("the line is written", || Some(cluster.take()).filter(|lines| !lines.is_empty()));
    assert_eq!((&lines[0]["resource"], &lines[0]["result"]), (&json!("unseen"), &json!("success")));
}

#[test]
fn a_hold_of_commits_has_a_line_only_if_it_is_denied() {
    let mut nodes = Nodes::new(1, Voters::Fixed).with_binary(MILENA);
    nodes.set_all(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         allow.everyone.if.no.acl.found=true",
    );
    nodes.start_all();
    let mut client = Client::connect(nodes.address(1));
    let mut hold = || {
        client.try_to_send_body(hold::KEY, 0, &hold::Request::Acquire.encode()).unwrap();
        client.receive_bytes();
        let lines = parse(&nodes.log(1));
        lines.iter().filter(|line| line["action"] == "HoldCommits").map(summary).collect::<Vec<_>>()
    };
    assert_eq!(hold(), [""; 0]);
    nodes.run("acls --add --allow-principal User:ann --operation Write --transactional-id milena-backup");
    let denied = "HoldCommits transactional-id milena-backup denied TRANSACTIONAL_ID_AUTHORIZATION_FAILED {} {}";
    assert_eq!(hold(), [format!("User:ANONYMOUS {denied}")]);
}

#[test]
fn an_undelete_and_a_purge_need_each_permission_and_have_lines() {
    let mut cluster = Audited::start(1);
    let results = |cluster: &mut Audited, user, words| {
        cluster.take();
        let output = cluster.run(user, words);
        let mut lines = cluster.take();
        lines.retain(|line| line["principal"] == format!("User:{user}"));
        let word = |line: &Value, name: &str| line[name].as_str().unwrap().to_owned();
        let result = |line: &Value| ["action", "resource", "result"].map(|name| word(line, name)).join(" ");
        (lines.iter().map(result).collect::<Vec<_>>(), output)
    };
    let allow = |cluster: &Audited, acl| cluster.nodes.run(&format!("acls --add --allow-principal User:ann {acl}"));
    cluster.run("admin", "topics --create --topic t --partitions 1");
    cluster.connect().append("t", b"pencil");
    cluster.run("admin", "consumer-groups --reset-offsets --group wages --topic t --to-latest --execute");
    cluster.run("admin", "topics --delete --topic t");
    assert!(!cluster.run("ann", "topics --list-deleted").contains("User:admin"));
    allow(&cluster, "--operation Describe --topic t");
    assert!(cluster.run("ann", "topics --list-deleted").contains("User:admin"));

    let undelete = "topics --undelete --topic t";
    for (missing, acl) in [
        ("Alter permission on the cluster", "--operation Alter --cluster"),
        ("Read permission on the topic", "--operation Read --topic t"),
        ("Create permission on the topic", "--operation Create --topic t"),
        ("Read permission on each group", "--operation Read --group wages"),
    ] {
        let (lines, output) = results(&mut cluster, "ann", undelete);
        assert_eq!(lines, ["BeginUndelete t denied"], "{output}");
        assert!(output.contains(missing) && !output.contains("wages"), "{output}");
        allow(&cluster, acl);
    }
    let (lines, output) = results(&mut cluster, "ann", undelete);
    assert_eq!(lines, ["BeginUndelete t success", "FinishUndelete t success"], "{output}");

    cluster.run("admin", "topics --create --topic u --partitions 1");
    cluster.run("admin", "topics --delete --topic u");
    allow(&cluster, "--operation Read --topic u");
    assert_eq!(results(&mut cluster, "ann", "topics --purge --topic u").0, ["PurgeTopic u denied"]);
    allow(&cluster, "--operation Delete --topic u");
    assert_eq!(results(&mut cluster, "ann", "topics --purge --topic u").0, ["PurgeTopic u success"]);

    // Delete on the old name does not allow the replacement of another topic.
    cluster.run("admin", "topics --create --topic v --partitions 1");
    cluster.connect().append("v", b"pencil");
    cluster.run("admin", "topics --delete --topic v");
    allow(&cluster, "--operation Read --operation Delete --topic v");
    let replace = "topics --undelete --topic v --as t --replace --accept-not-kept";
    let (lines, output) = results(&mut cluster, "ann", replace);
    assert_eq!(lines, ["BeginUndelete t denied"], "{output}");
    assert!(output.contains("Delete permission on the topic t"), "{output}");
    allow(&cluster, "--operation Delete --topic t");
    let (lines, output) = results(&mut cluster, "ann", replace);
    assert_eq!(lines, ["BeginUndelete t success", "FinishUndelete t success"], "{output}");
}

#[test]
fn a_mirror_has_lines_for_its_operator_and_for_what_it_copies() {
    let (source, mut copy) = (Audited::start(1), Audited::start(1));
    source.nodes.run("topics --create --topic t --partitions 1");
    source.nodes.run("acls --add --allow-principal User:ann --operation Read --topic t");
    let file = copy.nodes.dir().join("source");
    let login = fs::read_to_string(source.nodes.dir().join("admin")).unwrap();
    let refresh = "mirror.metadata.refresh.interval.ms=1000";
    fs::write(&file, format!("bootstrap.servers={}\n{refresh}\n{login}", source.users[0])).unwrap();

    let create = format!("cluster-mirrors --mirror old --create --mirror-config {}", file.display());
    let configs = format!(
        "{{}} {{bootstrap.servers={} client.id=tool {refresh} sasl.jaas.config=[hidden] \
         sasl.mechanism=PLAIN security.protocol=SASL_PLAINTEXT}}",
        source.users[0]
    );
    copy.run("ann", &create);
    copy.expect(&[&format!("User:ann CreateClusterMirror mirror old denied CLUSTER_AUTHORIZATION_FAILED {configs}")]);
    copy.check(&create, &[&format!("CreateClusterMirror mirror old success {configs}")]);

    let until_written = |expected: &str| {
        until(expected, || parse(&copy.nodes.log(1)).iter().map(summary).find(|line| line.starts_with(expected)));
    };
    copy.run("admin", "cluster-mirrors --mirror old --start --topics t");
    until_written("User:admin StartMirrorTopics mirror old success {} {exclude= include=t}");
    until_written("Node:1 MirrorTopics topic t success {} {cleanup.policy=delete ");
    until_written(
        "Node:1 MirrorAcls acl TOPIC:LITERAL:t success {} {host=* operation=READ permission=ALLOW principal=User:ann}",
    );
    source.nodes.run("configs --alter --topic t --add-config retention.ms=1000");
    until_written("Node:1 MirrorConfigs topic t success {retention.ms=604800000} {retention.ms=1000}");
    copy.run("admin", "cluster-mirrors --mirror old --pause --topics t");
    until_written(
        "User:admin ChangeMirrorTopics mirror old success {topic t=Mirroring} {change=Pause patterns=t topic t=Paused}",
    );
    assert!(copy.has_no_secret());
}
