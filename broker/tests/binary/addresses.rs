//! The addresses that a node binds, and those for clients and for a browser with which a start ends.
//!
//! `compat addresses` tests names with several addresses, which need a hosts file.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use milena_test_nodes::{Process, Voters, free_port, run};
use tempfile::TempDir;

use crate::client::Client;
use crate::support;

/// Starts a node in an empty directory. `overrides` has spaces between its entries.
fn start(overrides: &str) -> (TempDir, Process) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = support::milena();
    command.current_dir(&dir).args(overrides.split_whitespace().flat_map(|entry| ["--override", entry]));
    let mut node = Process::spawn("the node", &mut command);
    node.until_printed("[KafkaServer id=1] started");
    (dir, node)
}

/// Stops the node, and returns its messages between Kafka's last line of a start and the signal, except "Ready".
fn last_messages(mut node: Process) -> Vec<String> {
    node.end("TERM");
    let log = node.stdout();
    let lines = log.lines().skip_while(|line| !line.contains("[KafkaServer id=1] started")).skip(1);
    let lines = lines.skip_while(|line| line.contains(" Ready. ")).take_while(|line| !line.contains("Terminating"));
    let message = |line: &str| Some(line.split_once("] INFO ")?.1.strip_suffix(" (milena)")?.to_owned());
    lines.map(|line| message(line).unwrap_or_else(|| line.to_owned())).collect()
}

#[test]
fn a_first_start_ends_with_a_bootstrap_server_and_a_console_that_respond() {
    let (_dir, mut node) = start("listeners=PLAINTEXT://0.0.0.0:0 console.listener=http://127.0.0.1:0");
    let port = node.until_printed("Bootstrap server: localhost:").replace(" (milena)", "");
    let console = node.until_printed("Console: http://").replace("/ (milena)", "");
    let bootstrap = format!("localhost:{port}");

    let topics = support::milena().args(["topics", "--list", "--bootstrap-server", &bootstrap]).output().unwrap();
    assert!(topics.status.success(), "{topics:?}");

    let mut browser = TcpStream::connect(&console).unwrap();
    write!(browser, "GET / HTTP/1.1\r\nHost: {console}\r\n\r\n").unwrap();
    let mut status = [0; 12];
    browser.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    assert_eq!(last_messages(node), [format!("Bootstrap server: {bootstrap}"), format!("Console: http://{console}/")]);
}

#[test]
fn a_broker_without_a_console_ends_with_the_advertised_address_of_each_listener() {
    let port = free_port();
    let (_dir, node) = start(&format!(
        "listeners=INSIDE://127.0.0.1:{port},OUTSIDE://127.0.0.1:0 inter.broker.listener.name=INSIDE \
         advertised.listeners=INSIDE://:{port},OUTSIDE://[::1]:19092 \
         listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT"
    ));
    assert_eq!(
        last_messages(node),
        [
            format!("Bootstrap server for the listener INSIDE: 127.0.0.1:{port}"),
            "Bootstrap server for the listener OUTSIDE: [::1]:19092".to_owned(),
        ]
    );
}

#[test]
fn a_dedicated_controller_logs_no_address_for_clients() {
    let port = free_port();
    let (_dir, node) = start(&format!(
        "process.roles=controller node.id=1 listeners=CONTROLLER://127.0.0.1:{port} \
         controller.listener.names=CONTROLLER controller.quorum.voters=1@127.0.0.1:{port}"
    ));
    let messages = last_messages(node);
    assert!(!messages.iter().any(|it| it.contains("Bootstrap server") || it.contains("Console")), "{messages:#?}");
}

/// Whether a port accepts connections at 127.0.0.1 and at ::1.
fn families(port: u16) -> [bool; 2] {
    ["127.0.0.1", "::1"].map(|address| TcpStream::connect((address, port)).is_ok())
}

/// The option was read only from the environment, so both ports were open over IPv6.
#[test]
fn the_option_for_ipv4_also_applies_as_an_argument_of_the_container() {
    let ([client, controller], dir) = ([(); 2].map(|()| free_port()), tempfile::tempdir().unwrap());
    let mut command = support::milena();
    command.env("KAFKA_LOG_DIRS", dir.path()).args([
        "docker",
        "KAFKA_OPTS=-Djava.net.preferIPv4Stack=true",
        "KAFKA_NODE_ID=1",
        "KAFKA_PROCESS_ROLES=broker,controller",
        "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
        &format!("KAFKA_CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:{controller}"),
        &format!("KAFKA_LISTENERS=PLAINTEXT://:{client},CONTROLLER://:{controller}"),
    ]);
    let mut node = Process::spawn("the node", &mut command);
    node.until_ready();
    assert_eq!([client, controller].map(families), [[true, false]; 2]);
}

/// `0.0.0.0` refused IPv6 clients, `[::]` refused IPv4 clients, and an IPv4-mapped address stopped the start.
#[test]
fn a_wildcard_of_kafka_serves_both_families_and_check_names_them() {
    let [ipv4, ipv6, mapped, shared, taken, controller, exporter, metrics] = [(); 8].map(|()| free_port());
    let _other_program = TcpListener::bind(("::1", taken)).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let properties = format!(
        "node.id=1\nlog.dirs=data\nmetrics.listener=http://0.0.0.0:{metrics}\ninter.broker.listener.name=A\n\
         listeners=A://0.0.0.0:{ipv4},B://[::]:{ipv6},C://[::ffff:127.0.0.1]:{mapped},D://0.0.0.0:{shared},\
         E://[::]:{shared},F://0.0.0.0:{taken},CONTROLLER://0.0.0.0:{controller}\n\
         controller.listener.names=CONTROLLER\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT,\
         D:PLAINTEXT,E:PLAINTEXT,F:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
    );
    fs::write(dir.path().join("file"), properties).unwrap();
    fs::write(dir.path().join("rules.yml"), "lowercaseOutputName: true").unwrap();
    let milena = || {
        let mut command = support::milena();
        command.current_dir(&dir).env("KAFKA_OPTS", format!("-javaagent:jmx_exporter.jar={exporter}:rules.yml"));
        command
    };
    let mut node = Process::spawn("the node", milena().arg("file"));
    node.until_ready();

    for port in [ipv4, ipv6, shared, taken, controller, exporter] {
        assert_eq!(families(port), [true, true], "{port}: {}", node.log());
    }
    assert_eq!([families(mapped), families(metrics)], [[true, false]; 2]);

    let (log, checked) = (node.log(), run(milena().args(["check", "file"])).stdout);
    assert!(log.contains(&format!("WARN Listening only on 0.0.0.0:{taken}, because [::]:{taken} cannot")), "{log}");
    assert!(log.contains(&format!("The listener F binds port {taken} on 0.0.0.0. Apache Kafka cannot")), "{log}");
    for (printed, warning) in [(log, "WARN "), (checked, "warning: ")] {
        for line in [
            format!("The listener A binds port {ipv4} on 0.0.0.0 and ::"),
            format!("The listener CONTROLLER binds port {controller} on 0.0.0.0 and ::"),
            format!("The JMX exporter binds port {exporter} on 0.0.0.0 and ::"),
            format!("{warning}The listener E binds port {shared} on ::. Apache Kafka cannot"),
        ] {
            assert!(printed.contains(&line), "{line}: {printed}");
        }
        assert!(!printed.contains(&format!("{warning}The listener A")), "{printed}");
    }
}

#[test]
fn an_ipv4_host_in_an_acl_applies_on_a_wildcard_and_causes_a_warning() {
    let port = free_port();
    let mut nodes = support::lone_node(&format!(
        "listeners=PLAINTEXT://0.0.0.0:{port}\nallow.everyone.if.no.acl.found=true\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    ));
    nodes.start(1);
    let topic_is_listed = |host: &str| {
        let listed = run(support::milena().args(["topics", "--list", "--bootstrap-server", &format!("{host}:{port}")]));
        assert_eq!(listed.code, Some(0), "{}", listed.stderr);
        listed.stdout.contains("secret")
    };
    Client::connect(("127.0.0.1", port)).create_topic("secret", 1, &[]);
    let acls = format!(
        "acls --bootstrap-server 127.0.0.1:{port} --add --topic secret --allow-principal User:* \
         --deny-principal User:* --deny-host 127.0.0.1"
    );
    assert_eq!(run(support::milena().args(acls.split(' '))).code, Some(0));
    assert!(!topic_is_listed("127.0.0.1"));

    let warning = "cover only one IP family (1 in all), such as DENY ALL on TOPIC secret for User:* from 127.0.0.1.";
    let checked = run(support::milena().arg("check").arg(nodes.properties_file(1))).stdout;
    assert!(checked.contains(warning), "{checked}");
    nodes.restart(1);
    assert!(nodes.log(1).contains(warning), "{}", nodes.log(1));
}

/// An IPv6 address in brackets was taken for a name that cannot be resolved.
#[test]
fn a_connection_limit_applies_to_an_address_of_either_family() {
    let port = free_port();
    let (_dir, _node) =
        start(&format!("listeners=PLAINTEXT://:{port} max.connections.per.ip.overrides=[::1]:1,127.0.0.1:1"));
    for address in ["127.0.0.1", "::1"] {
        let [mut first, mut second] = [(); 2].map(|()| Client::connect((address, port)));
        first.greet();
        first.is_greeted();
        second.greet();
        assert!(second.is_closed(), "{address}");
    }
}

#[test]
fn the_dry_run_warns_of_a_listener_that_kafka_cannot_bind() {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    let (port, controller) = (nodes.port(1), nodes.controller_address(1));
    nodes.set(1, &format!("listeners=PLAINTEXT://[::1]:{port},CONTROLLER://{controller}"));
    nodes.start(1);
    nodes.stop(1);
    let storage = |words: &[&str], options: &str| {
        let mut command = support::milena();
        command.arg("storage").args(words).arg("--config").arg(nodes.properties_file(1));
        let ran = run(command.env("KAFKA_OPTS", options));
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.stdout
    };
    storage(&["release"], "");

    let warning = format!("The listener PLAINTEXT binds port {port} on ::1. Apache Kafka cannot");
    assert!(storage(&["adopt", "--dry-run"], "-Djava.net.preferIPv4Stack=true").contains(&warning));
    assert!(!storage(&["adopt", "--dry-run"], "").contains("The listener"));
}
