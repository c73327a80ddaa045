//! A start ends with the addresses for clients and for a browser.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use milena_test_nodes::{Process, free_port};
use tempfile::TempDir;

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
