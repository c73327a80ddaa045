//! ACLs on real nodes: a node without an authorizer, the spellings of a host, and what a denial reveals.

use kafka_protocol::ResponseError::{ClusterAuthorizationFailed, NotController, TopicAuthorizationFailed};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, ApiKey, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    MetadataRequest, MetadataResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use milena_test_nodes::{Nodes, Ran, Voters, run_line, until};

use crate::client::{Client, text, topic_name};
use crate::support;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// Runs a tool as a user of PLAIN.
fn run_as(nodes: &Nodes, address: &str, user: &str, words: &str) -> Ran {
    let file = nodes.dir().join("client.properties");
    let login = format!(r#"sasl.jaas.config={PLAIN} username="{user}" password="secret";"#);
    std::fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{login}")).unwrap();
    let (tool, options) = words.split_once(' ').unwrap();
    run_line(&format!("milena {tool} --bootstrap-server {address} --command-config {} {options}", file.display()))
}

/// Through a broker without an authorizer, any user could set the password of a super user.
#[test]
fn a_broker_without_an_authorizer_uses_that_of_the_controller() {
    let mut nodes = support::nodes(1, Voters::Fixed, "delegation.token.secret.key=secret");
    let broker = nodes.add_broker();
    let controller = nodes.controller_address(1);
    nodes.set(1, &format!("process.roles=controller\nlisteners=CONTROLLER://{controller}"));
    nodes.set(1, &format!("{AUTHORIZER}\nsuper.users=User:ANONYMOUS;User:admin"));
    let address = nodes.add_listener(broker, "USERS", "SASL_PLAINTEXT");
    let users = format!(r#"listener.name.users.plain.sasl.jaas.config={PLAIN} user_admin="secret" user_ann="secret";"#);
    nodes.set(broker, &format!("sasl.enabled.mechanisms=PLAIN\n{users}"));
    nodes.start_all();
    let run = |user, words: &str| run_as(&nodes, &address, user, words);
    let succeeds = |user, words: &str| run(user, words).code == Some(0);
    assert!(succeeds("admin", "topics --create --topic orders"));

    for change in [
        "configs --alter --entity-type users --entity-name admin --add-config SCRAM-SHA-256=[password=new]",
        "configs --alter --topic orders --add-config retention.ms=1",
        "delegation-tokens --create --max-life-time-period -1 --owner-principal User:admin",
        "topics --create --topic other",
        "topics --delete --topic orders",
    ] {
        let refused = run("ann", change);
        assert_ne!(refused.code, Some(0), "{change}");
        assert!((refused.stdout + &refused.stderr).to_lowercase().contains("authorization"), "{change}");
        assert!(succeeds("admin", change), "{change}");
    }
    let tokens = |user| run(user, "delegation-tokens --describe").stdout;
    assert!(tokens("admin").contains("tokens : 1") && tokens("ann").contains("tokens : 0"));

    // The ACLs apply as at the controller.
    let acl = format!("milena acls --bootstrap-controller {controller} --add --allow-principal User:ann --topic own");
    assert_eq!(run_line(&acl).code, Some(0));
    until("the user may create its topic", || succeeds("ann", "topics --create --topic own").then_some(()));
}

fn log_in(client: &mut Client, user: &str) {
    client.send(ApiKey::SaslHandshake, 1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")));
    client.receive_bytes();
    let request = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0secret").into());
    client.send(ApiKey::SaslAuthenticate, 2, &request);
    assert_eq!(client.receive::<SaslAuthenticateResponse>(ApiKey::SaslAuthenticate, 2).error_code, 0);
}

/// Requests the metadata of a topic, which creates it if the client may. Returns the topic's error.
fn request_topic(client: &mut Client, topic: &str) -> i16 {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))];
    client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(Some(topics)));
    client.receive::<MetadataResponse>(ApiKey::Metadata, 12).topics[0].error_code
}

#[test]
fn a_controller_without_an_authorizer_uses_that_of_another() {
    let mut nodes = support::nodes(2, Voters::Fixed, "auto.create.topics.enable=true");
    nodes.set(1, &format!("{AUTHORIZER}\nsuper.users=User:ANONYMOUS"));
    let address = nodes.add_listener(2, "USERS", "SASL_PLAINTEXT");
    let users = format!(r#"listener.name.users.plain.sasl.jaas.config={PLAIN} user_ann="secret";"#);
    nodes.set(2, &format!("sasl.enabled.mechanisms=PLAIN\n{users}"));
    nodes.start_all();

    let mut client = Client::connect(&address);
    log_in(&mut client, "ann");
    assert_eq!(request_topic(&mut client, "denied"), TopicAuthorizationFailed.code());
    request_topic(&mut Client::connect(nodes.address(2)), "allowed");
    until("only the super user's topic exists", || (nodes.run("topics --list") == "allowed\n").then_some(()));
}

/// A request that arrived before the first greeting of another controller waited for a leader, and was carried out.
#[test]
fn a_controller_that_starts_alone_lets_no_change_pass_and_later_applies_the_acls() {
    let mut nodes = support::nodes(2, Voters::Fixed, "process.roles=controller");
    let [first, second] = [1, 2].map(|id| nodes.controller_address(id));
    let address = format!("127.0.0.1:{}", milena_test_nodes::free_port());
    nodes.set_all(&format!("{AUTHORIZER}\nsuper.users=User:ANONYMOUS"));
    nodes.set(1, &format!("listeners=CONTROLLER://{first}"));
    nodes.set(
        2,
        &format!(
            r#"listeners=CONTROLLER://{second},USERS://{address}
               controller.listener.names=CONTROLLER,USERS
               listener.security.protocol.map=CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT
               sasl.enabled.mechanisms=PLAIN
               sasl.mechanism.controller.protocol=PLAIN
               listener.name.users.plain.sasl.jaas.config={PLAIN} user_ann="secret";"#
        ),
    );
    nodes.start_all();
    let acl =
        format!("milena acls --bootstrap-controller {first} --add --allow-principal User:ann --operation Describe");
    assert_eq!(run_line(&format!("{acl} --cluster")).code, Some(0));
    nodes.kill(1);
    nodes.kill(2);

    nodes.set(2, "authorizer.class.name=");
    nodes.start(2);
    let mut client = Client::connect(&address);
    // A controller takes a peer that begins with SASL for a node.
    client.send(ApiKey::ApiVersions, 0, &kafka_protocol::messages::ApiVersionsRequest::default());
    client.receive_bytes();
    log_in(&mut client, "ann");
    let deletion = ScramCredentialDeletion::default().with_name(text("admin")).with_mechanism(1);
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
    let outcome = |client: &mut Client| {
        client.receive::<AlterUserScramCredentialsResponse>(ApiKey::AlterUserScramCredentials, 0).results[0].error_code
    };
    client.send(ApiKey::AlterUserScramCredentials, 0, &request);
    nodes.start(1);
    assert!([NotController.code(), ClusterAuthorizationFailed.code()].contains(&outcome(&mut client)));
    client.send(ApiKey::AlterUserScramCredentials, 0, &request);
    assert_eq!(outcome(&mut client), ClusterAuthorizationFailed.code());

    until("a permitted request passes", || {
        let request = ListPartitionReassignmentsRequest::default();
        client.send(ApiKey::ListPartitionReassignments, 0, &request);
        let response: ListPartitionReassignmentsResponse = client.receive(ApiKey::ListPartitionReassignments, 0);
        (response.error_code == 0).then_some(())
    });
}

/// A DENY for `::ffff:127.0.0.1` did not stop a client at 127.0.0.1.
#[test]
fn another_spelling_of_an_address_denies_at_once_and_allows_after_a_warning() {
    let mut nodes = support::nodes(1, Voters::Fixed, &format!("{AUTHORIZER}\nallow.everyone.if.no.acl.found=true"));
    nodes.format(1, "5L6g3nShT-eMCtK--X86sw", &["--feature", "milena.version=9"]);
    nodes.start_all();
    for topic in ["denied", "dormant", "removed"] {
        nodes.run(&format!("topics --create --topic {topic}"));
    }
    let host = "::ffff:127.0.0.1";
    nodes
        .run(&format!("acls --add --topic denied --allow-principal User:* --deny-principal User:* --deny-host {host}"));
    nodes.run(&format!("acls --add --topic dormant --topic removed --allow-principal User:* --allow-host {host}"));
    nodes.run("acls --add --topic removed --allow-principal User:bob");
    assert_eq!(nodes.run("topics --list").trim(), "");

    nodes.restart(1);
    assert!(nodes.log(1).contains(&format!("ALL on TOPIC removed for User:* from {host}")), "{}", nodes.log(1));
    nodes.run(&format!("acls --remove --force --topic removed --allow-principal User:* --allow-host {host}"));
    nodes.run("features upgrade --feature milena.version=10");
    assert_eq!(nodes.run("topics --list"), "dormant\n");
}

#[test]
fn a_reset_of_a_share_group_hides_the_id_of_a_denied_topic() {
    let mut nodes = Nodes::new(1, Voters::Fixed).with_binary(support::MILENA);
    nodes.set_all(&format!("{AUTHORIZER}\nallow.everyone.if.no.acl.found=true"));
    nodes.start_all();
    nodes.run("topics --create --topic secret");
    nodes.run("acls --add --topic secret --deny-principal User:*");
    let mut client = Client::connect(nodes.address(1));
    request_topic(&mut client, "__consumer_offsets");

    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("secret"))
        .with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()]);
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(text("queue").into()).with_topics(vec![topic]);
    let denied = until("the coordinator is loaded", || {
        client.send(ApiKey::AlterShareGroupOffsets, 0, &request);
        client.receive::<AlterShareGroupOffsetsResponse>(ApiKey::AlterShareGroupOffsets, 0).responses.pop()
    });
    assert_eq!(denied.partitions[0].error_code, TopicAuthorizationFailed.code());
    assert!(denied.topic_id.is_nil());
}
