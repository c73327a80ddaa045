//! Nodes that authenticate each other.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use std::{io, thread};

use crate::node::{ADMIN, AUTHORIZER, MUTUAL, Node, nodes, tool, until};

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
fn outlives_its_leader(security: &str, client: &str) {
    let mut nodes = nodes::<3>();
    for node in &mut nodes {
        node.start(&[security, AUTHORIZER]);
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
    nodes[leader].start(&[security, AUTHORIZER]).serves();
    until("all replicas are in sync", || run("topics --describe --under-replicated-partitions", "").is_empty());
    let read =
        run("console-consumer --topic t --partition 0 --offset earliest --max-messages 6 --timeout-ms 60000", "");
    assert!(read == records.repeat(2), "{} bytes were read", read.len());
}

#[test]
fn a_cluster_with_mutual_tls_outlives_its_leader() {
    outlives_its_leader(MUTUAL, ADMIN);
}

#[test]
fn a_cluster_with_sasl_ssl_outlives_its_leader() {
    outlives_its_leader(SASL, &login("right"));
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
    broker.start(&[MUTUAL, &joining, &showing("alice")]).logs("User:alice lacks CLUSTER_ACTION");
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
    first.start(&settings).logs("User:broker lacks CLUSTER_ACTION");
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
    let mut nodes = nodes::<2>();
    let [first, second] = nodes.each_ref().map(|node| slow_to_open(node.controller.clone()));
    // The second time there is a quorum, which has to vote.
    for _ in 0..2 {
        nodes.iter_mut().for_each(Node::kill);
        for node in &mut nodes {
            node.start(&[MUTUAL, &format!("controller.quorum.voters=0@{first},1@{second}")]);
        }
        nodes.iter().for_each(Node::serves);
    }
}
