//! One node and its clients.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use super::node::{ADMIN, AUTHORIZER, MUTUAL, PATIENCE, STORES, fails, nodes};

const LIST: &str = "topics --list";

#[test]
fn the_certificate_decides_who_a_client_is() {
    let [mut node] = nodes();
    node.start(&[MUTUAL, AUTHORIZER]).serves();
    node.tool(ADMIN, "topics --create --topic allowed").unwrap();
    assert_eq!(node.leader(ADMIN), Ok(0));
    let alice = "ssl.keystore.location=alice.pem";
    fails(node.tool(alice, "topics --create --topic denied"), "Authorization");
    fails(node.leader(alice), "uthorization");
    for (client, reason) in [
        ("ssl.keystore.location=expired.pem", "has expired"),
        ("ssl.keystore.location=foreign.pem", "no authority"),
        ("", "no certificates"),
    ] {
        fails(node.tool(client, LIST), "SSL handshake failed");
        node.logs(reason);
        fails(node.leader(client), "SSL handshake failed");
    }
    super::node::until("a subject that no rule maps", || {
        node.tool("ssl.keystore.location=v1.pem | default.api.timeout.ms=500", LIST).unwrap_err();
        node.log().contains("No rules apply to CN=localhost")
    });
}

#[test]
fn each_listener_of_a_controller_has_its_own_security() {
    let [mut node] = nodes();
    let listeners = format!("listeners=OPEN://{},CONTROLLER://{}", node.broker, node.controller);
    let settings = "process.roles=controller | controller.listener.names=OPEN,CONTROLLER | \
                    listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:SASL_SSL,BROKER:SSL";
    node.start(&[super::cluster::SASL, settings, &listeners]).serves();
    fails(node.leader(&super::cluster::login("wrong")), "Invalid username or password");
}

#[test]
fn a_replaced_file_counts_for_the_next_connection() {
    let ([mut node], file) = (nodes(), tempfile::NamedTempFile::new().unwrap());
    let install = |name| fs::copy(format!("{STORES}/{name}"), &file).unwrap();
    install("foreign.pem");
    node.start(&[MUTUAL, &format!("listener.name.broker.ssl.keystore.location={}", file.path().display())]).serves();
    fails(node.tool(ADMIN, LIST), "no authority");
    install("broker.pem");
    node.tool(ADMIN, LIST).unwrap();
    install("make.sh");
    node.tool(ADMIN, LIST).unwrap();
    node.logs("the previous keystore stays in use");
}

/// A path in a config shows nothing of its file, and passwords show nowhere.
#[test]
fn cve_2024_31141_and_cve_2023_24619_stores_are_changed_by_kafka_configs() {
    let [mut node] = nodes();
    node.start(&[MUTUAL]).serves();
    let alter = |keys: &str| {
        let keys = keys.replace("ssl.", "listener.name.broker.ssl.");
        node.tool(ADMIN, &format!("configs --broker 0 --alter --add-config {keys}"))
    };
    fails(alter("ssl.keystore.location=alice.pem"), "DistinguishedName does not match");
    fails(alter("ssl.keystore.location=foreign.pem"), "no authority");
    fails(alter("ssl.keystore.location=."), "not a regular file");
    assert!(!alter("ssl.keystore.location=make.sh").unwrap_err().contains("bash"));

    let pinned = format!("{ADMIN} | ssl.truststore.type=PEM | ssl.truststore.location=renewed.pem");
    fails(node.tool(&pinned, LIST), "no authority");
    alter("ssl.keystore.location=renewed.pem,ssl.truststore.password=store-secret").unwrap();
    let described = node.tool(&pinned, "configs --broker 0 --describe --all").unwrap();
    assert!(described.contains("renewed.pem") && !(described + &node.log()).contains("-secret"));
    node.start(&[MUTUAL]).serves();
    node.tool(&pinned, LIST).unwrap();
}

/// Redpanda's nodes talked without TLS after a mistyped value.
#[test]
fn cve_2023_30450_a_mistake_in_the_settings_stops_the_start() {
    let [mut node] = nodes();
    for (mistake, reason) in [
        ("ssl.client.auth=true", "Invalid value true"),
        ("ssl.truststore.location=missing.jks", "Failed to load SSL keystore missing.jks"),
        ("ssl.truststore.password=other", "password was incorrect"),
        ("ssl.enabled.protocols=TLS1.3", "Invalid value TLS1.3"),
        ("ssl.principal.mapping.rules=RULE:a", "Invalid rule"),
        ("ssl.engine.factory.class=com.example.Factory", "plug-in"),
        ("principal.builder.class=com.example.Builder", "plug-in"),
    ] {
        node.refuses(&[MUTUAL, &format!("listener.name.controller.{mistake}")], reason);
    }
}

/// Kafka gave memory to clients that had not authenticated.
#[test]
fn cve_2022_34917_a_handshake_is_bounded_in_size_and_time() {
    const ALERT: u8 = 21;
    const FATAL: u8 = 2;
    let [mut node] = nodes();
    node.start(&[MUTUAL]).serves();
    let hello_of_16_mib = [22, 3, 1, 0, 4, 1, 0xff, 0xff, 0xff];
    let request_without_tls = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
    let mut sockets = Vec::new();
    for address in [&node.broker, &node.controller] {
        for bytes in [&hello_of_16_mib[..], &request_without_tls, &hello_of_16_mib[..3], &[]] {
            let mut socket = TcpStream::connect(address).unwrap();
            socket.write_all(bytes).unwrap();
            sockets.push(socket);
        }
    }
    node.tool(ADMIN, LIST).unwrap();
    for mut socket in sockets {
        let mut answer = Vec::new();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.read_to_end(&mut answer).expect("the node closes the connection");
        assert!(matches!(answer[..], [] | [ALERT, .., FATAL, _]), "{answer:?}");
    }
    node.logs("HandshakePayloadTooLarge");
    node.logs("the peer does not speak TLS");
}
