//! Nodes that authenticate each other.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use std::{io, thread};

use super::node::{ADMIN, AUTHORIZER, MUTUAL, Node, fails, nodes, tool, until};

/// Sessions are short, so that replication has to renew them.
pub(crate) const SASL: &str = "listener.security.protocol.map=BROKER:SASL_SSL,CONTROLLER:SASL_SSL | \
    sasl.enabled.mechanisms=PLAIN | sasl.mechanism.inter.broker.protocol=PLAIN | sasl.mechanism.controller.protocol=PLAIN | \
    connections.max.reauth.ms=2000 | \
    listener.name.broker.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=broker password=right user_broker=right; | \
    listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=broker password=right user_broker=right;";

/// The properties of a client of these listeners.
pub(crate) fn login(password: &str) -> String {
    format!(
        "security.protocol=SASL_SSL | sasl.mechanism=PLAIN | sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required username=broker password={password};"
    )
}

/// Records reach all replicas, also after the leader of the quorum was killed and has come back.
fn outlives_its_leader(security: &str, client: &str) -> [Node; 3] {
    let mut nodes = nodes::<3>();
    for node in &mut nodes {
        node.start(&[AUTHORIZER, security]);
    }
    nodes.iter().for_each(Node::serves);
    let leader = nodes[0].leader(client).unwrap();
    let at = format!("--bootstrap-server={}", nodes[(leader + 1) % 3].broker);
    let run = |line: &str, input: &str| tool(&at, client, line, input).unwrap();
    let records = format!("{}\n", "0123456".repeat(70_000)).repeat(3);

    run(&format!("topics --create --topic t --replica-assignment {leader}"), "");
    run("console-producer --topic t", &records);
    run("replicate --replication-factor 3", "");
    nodes[leader].kill();
    run("console-producer --topic t --message-send-max-retries 1000", &records);
    nodes[leader].start(&[AUTHORIZER, security]).serves();
    until("all replicas are in sync", || run("topics --describe --under-replicated-partitions", "").is_empty());
    let read =
        run("console-consumer --topic t --partition 0 --offset earliest --max-messages 6 --timeout-ms 60000", "");
    assert!(read == records.repeat(2), "{} bytes were read", read.len());
    nodes
}

#[test]
fn a_cluster_with_mutual_tls_outlives_its_leader() {
    outlives_its_leader(MUTUAL, ADMIN);
}

#[test]
fn a_cluster_with_sasl_ssl_outlives_its_leader() {
    outlives_its_leader(SASL, &login("right"));
}

/// The address of an identity provider that gives tokens to the client `broker` with the secret `right`.
fn identity_provider() -> SocketAddr {
    let tokens = include_str!("../../../compat-tests/oauth/tokens.txt");
    let body =
        format!(r#"{{"access_token":"{}"}}"#, tokens.lines().find_map(|line| line.strip_prefix("RS256 ")).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let (mut request, mut byte) = (String::new(), [0]);
            while !request.ends_with("grant_type=client_credentials") && socket.read_exact(&mut byte).is_ok() {
                request.push(byte[0].into());
            }
            let is_known = request.contains("Basic YnJva2VyOnJpZ2h0");
            let (status, body) = if is_known { ("200 OK", &*body) } else { ("401 Unauthorized", "wrong secret") };
            let _ = write!(socket, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    address
}

/// The client secret comes from a file, through `config.providers`.
#[test]
fn nodes_and_tools_get_their_tokens_from_an_identity_provider() {
    let secrets = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secrets, "secret=right\nguess=wrong").unwrap();
    let classes = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
    let jaas = format!(
        "sasl.jaas.config={classes}LoginModule required clientId=broker clientSecret='${{file:{}:secret}}';",
        secrets.path().display()
    );
    let common = format!(
        "sasl.oauthbearer.token.endpoint.url=http://{}/token | sasl.login.callback.handler.class={classes}LoginCallbackHandler | \
         config.providers=file | config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
        identity_provider()
    );
    let node = format!(
        "{} | {common} | listener.name.broker.oauthbearer.{jaas} | listener.name.controller.oauthbearer.{jaas} | \
         sasl.oauthbearer.jwks.endpoint.url=file:../../../../compat-tests/oauth/jwks.json | super.users=User:alice | \
         sasl.oauthbearer.expected.issuer=provider | sasl.oauthbearer.expected.audience=kafka",
        SASL.replace("=PLAIN", "=OAUTHBEARER")
    );
    let client = format!("security.protocol=SASL_SSL | sasl.mechanism=OAUTHBEARER | {common} | {jaas}");
    let nodes = outlives_its_leader(&node, &client);
    fails(
        nodes[0].tool(&client.replace(":secret", ":guess"), "topics --list"),
        "cannot get a token from sasl.oauthbearer.token.endpoint.url: HTTP status 401: wrong secret",
    );
}

/// Without acknowledgements, a producer would not notice that the broker has closed its session.
#[test]
fn a_tool_outlasts_its_sessions() {
    let [mut node] = nodes();
    node.start(&[SASL, "connections.max.reauth.ms=15000"]).serves();
    let run = |line: &str| node.tool(&login("right"), line).unwrap();
    run("producer-perf-test --topic t --num-records 34 --record-size 1 --throughput 2 --command-property acks=0");
    until("all records are there", || run("get-offsets --topic t") == "t:0:34\n");
}

/// The settings of a broker that joins `controller`.
fn joining(broker: &Node, controller: &Node) -> String {
    format!(
        "process.roles=broker | node.id=7 | listeners=BROKER://{} | controller.quorum.voters=0@{}",
        broker.broker, controller.controller
    )
}

/// In Kafka, any authenticated user could act as a node.
#[test]
fn cve_2018_1288_a_node_needs_a_trusted_certificate_and_cluster_action() {
    let ([mut controller], [mut broker]) = (nodes(), nodes());
    controller.start(&[MUTUAL, AUTHORIZER]).serves();
    let joining = joining(&broker, &controller);
    let showing = |name| format!("listener.name.controller.ssl.keystore.location={name}.pem");
    for (name, reason) in [("foreign", "SSL handshake failed"), ("expired", "SSL handshake failed")] {
        broker.refuses(&[MUTUAL, &joining, &showing(name), "initial.broker.registration.timeout.ms=300"], reason);
    }
    broker.start(&[MUTUAL, &joining, &showing("alice")]).logs("User:alice does not have the CLUSTER_ACTION permission");
    controller.tool(ADMIN, "acls --add --cluster --operation ClusterAction --allow-principal User:alice").unwrap();
    broker.serves();
    broker.refuses(
        &[MUTUAL, &joining, "listener.name.broker.ssl.keystore.location=foreign.pem"],
        "connect to each other",
    );
}

#[test]
fn a_node_cannot_leave_out_sasl_or_guess_a_password() {
    let ([mut controller], [mut broker]) = (nodes(), nodes());
    controller.start(&[SASL]).serves();
    let joining = joining(&broker, &controller);
    broker.start(&[MUTUAL, &joining]).logs("requires SASL");
    broker.start(&[&SASL.replace("right", "wrong"), &joining]).logs("Invalid username or password");
    broker.start(&[SASL, &joining]).serves();
}

#[test]
fn only_super_users_count_before_there_is_metadata() {
    let [mut first, mut second] = nodes();
    let settings = [MUTUAL, AUTHORIZER, "super.users=User:nobody | allow.everyone.if.no.acl.found=true"];
    second.start(&settings);
    first.start(&settings).logs("User:broker must wait until the controller has loaded the ACLs");
}

/// An address that leads to `target`, where each connection stands still at first.
fn slow_to_open(target: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let pass = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(250));
            let _ = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
            to.shutdown(Shutdown::Both)
        })
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&target) else { continue };
            pass(near.try_clone().unwrap(), far.try_clone().unwrap());
            pass(far, near);
        }
    });
    address
}

#[test]
fn a_leader_is_elected_although_a_handshake_takes_longer_than_a_vote_may() {
    elect_over_slow_connections(MUTUAL);
    elect_over_slow_connections("listener.security.protocol.map=BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT");
}

fn elect_over_slow_connections(security: &str) {
    let mut nodes = nodes::<2>();
    let [first, second] = nodes.each_ref().map(|node| slow_to_open(node.controller.clone()));
    // The second time there is a quorum, which has to vote.
    for _ in 0..2 {
        nodes.iter_mut().for_each(Node::kill);
        for node in &mut nodes {
            node.start(&[security, &format!("controller.quorum.voters=0@{first},1@{second}")]);
        }
        nodes.iter().for_each(Node::serves);
    }
}
