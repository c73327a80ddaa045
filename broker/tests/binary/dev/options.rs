//! The options and variables that make `milena dev` fit a project's tests.

use std::fs;
use std::path::Path;

use milena_test_nodes::{free_port, run, until};

use super::{Fixture, beside, dev, is_empty};
use crate::support::milena;

fn names_in(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// `milena dev -- milena topics --delete` deleted the topic of another broker.
#[test]
fn the_tools_use_the_cluster_of_their_launcher() {
    let dir = tempfile::tempdir().unwrap();
    // The help shows a default without a connection to it.
    let script = r#"
        for command in doctor console replicate rebalance decommission guard; do
            "$0" $command --help | grep -qF "default: $MILENA_DEV_BOOTSTRAP_SERVERS"
            MILENA_DEV_BOOTSTRAP_SERVERS= "$0" $command --help | grep -qF "default: localhost:9092"
        done
        export KAFKA_BOOTSTRAP_SERVERS=ignored SCHEMA_REGISTRY_URL=ignored
        "$0" topics --list
        "$0" rebalance --dry-run
        "$0" log-dirs --describe --broker-list 1
        "$0" stop --node-id none 2>&1 | grep -F "milena dev --send stop"
        "$0" streams-application-reset --application-id shop --input-topics orders --dry-run
        "$0" schemas --verify "$MILENA_DEV_SCHEMA_REGISTRY_URL" 2>&1 | grep "same address""#;
    for options in ["", "--sasl"] {
        let ran = run(&mut beside(dir.path(), &format!("{options} --topic orders:1"), script));
        assert!(ran.code == Some(0) && ran.stdout.contains("orders\n"), "{options}: {ran:?}");
    }
}

#[test]
fn the_logs_are_kept_after_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let ran = run(&mut beside(dir.path(), "--tls", "exit 3"));
    let kept = dir.path().join(&names_in(dir.path())[0]);
    let log = kept.join("node-1.log");
    let last_line = fs::read_to_string(&log).unwrap().lines().rfind(|it| it.contains("Bootstrap")).unwrap().to_owned();
    assert!(
        ran.code == Some(3) && ran.stderr.contains(log.to_str().unwrap()) && ran.stderr.contains(&last_line),
        "{ran:?}"
    );

    let mut fixture = Fixture::start(dir.path(), "");
    let report = fixture.call("keep_logs lines=2")["report"].as_str().unwrap().to_owned();
    let second = fixture.ready["dir"].as_str().unwrap().to_owned();
    assert!(report.lines().count() == 3 && report.contains(&second), "{report}");
    fixture.stop();
    assert_eq!([names_in(&kept), names_in(Path::new(&second))], [["node-1.log"]; 2]);
}

/// The next start emptied the log of a failed test, and replaced the user's files.
#[test]
fn a_kept_directory_keeps_earlier_logs_and_other_files() {
    let dir = tempfile::tempdir().unwrap();
    let files = ["node-1.log", "client.properties", "ca.pem", "node.pem"].map(|name| dir.path().join(name));
    for file in &files {
        fs::write(file, "earlier\n").unwrap();
    }
    Fixture::start(dir.path(), &format!("--tls --dir {}", dir.path().display())).stop();
    for file in &files {
        assert!(fs::read_to_string(file).unwrap().starts_with("earlier\n"), "{}", file.display());
    }
}

/// A second launcher took the port of a killed node, and the first test's clients reached the wrong cluster.
#[test]
fn fixed_ports_stay_with_their_launcher() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (port, registry) = (free_port(), free_port());
    let mut fixture = Fixture::start(dir.path(), &format!("--port {port} --schema-registry-port {registry}"));
    assert_eq!(fixture.ready["bootstrap_servers"], format!("127.0.0.1:{port}"));
    assert_eq!(fixture.ready["schema_registry_url"], format!("http://127.0.0.1:{registry}"));
    std::net::TcpStream::connect(("127.0.0.1", registry)).unwrap();

    fixture.act("kill 1");
    for option in [format!("--port {port}"), format!("--schema-registry-port {registry}")] {
        let ran = run(&mut dev(other_dir.path(), &format!("{option} -- true")));
        assert!(ran.code == Some(1) && ran.stderr.contains(&format!("{option}: node 1 cannot use port")), "{ran:?}");
    }
    fixture.act("start 1");
    fixture.stop();
}

#[test]
fn a_topic_has_its_configs_and_a_short_retention_acts() {
    let dir = tempfile::tempdir().unwrap();
    // A path this long cannot be that of a socket.
    let temp_dir = dir.path().join("a".repeat(100));
    fs::create_dir(&temp_dir).unwrap();
    let fixture = Fixture::start(&temp_dir, "--fast-retention --topic orders:1 --topic-config orders:retention.ms=1");
    let configs = fixture.tool("configs --describe --entity-type brokers --entity-name 1 --all");
    assert!(configs.contains("log.initial.task.delay.ms=0 "), "{configs}");
    fixture.produce();
    until("the record is deleted", || {
        (fixture.tool("get-offsets --topic orders --time -2") == "orders:0:1\n").then_some(())
    });
    fixture.stop();
    assert!(is_empty(&temp_dir));
}

#[test]
fn users_log_in_with_each_mechanism_and_need_acls() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(dir.path(), "--acls --tls --topic orders:1");
    let ready = &fixture.ready;
    assert_eq!(ready["security_protocol"], "SASL_SSL");
    assert_eq!(ready["client_config"]["ssl.ca.location"], ready["ca_file"]);
    let of_admin = fs::read_to_string(ready["env"]["MILENA_DEV_CLIENT_CONFIG"].as_str().unwrap()).unwrap();

    let tool = |user: &str, password: &str, mechanism: &str, words: &str| {
        let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
        let jaas =
            format!(r#"org.apache.kafka.common.security.{module} required username="{user}" password="{password}";"#);
        let file = dir.path().join("user.properties");
        fs::write(&file, format!("{of_admin}sasl.mechanism={mechanism}\nsasl.jaas.config={jaas}\n")).unwrap();
        let servers = ready["bootstrap_servers"].as_str().unwrap();
        let ran =
            run(milena().args(words.split(' ')).args(["--bootstrap-server", servers, "--command-config"]).arg(file));
        (ran.code, ran.stdout.contains("orders"))
    };
    let list = |user: &str, mechanism| tool(user, ready["users"][user].as_str().unwrap(), mechanism, "topics --list");
    assert_eq!(list("alice", "SCRAM-SHA-256"), (Some(0), false));
    let allow = "acls --add --allow-principal User:alice --operation Describe --topic orders";
    assert_eq!(tool("admin", "admin-secret", "PLAIN", allow).0, Some(0));
    assert_eq!([list("alice", "SCRAM-SHA-512"), list("bob", "PLAIN")], [(Some(0), true), (Some(0), false)]);
    assert_eq!(tool("alice", "wrong", "PLAIN", "topics --list"), (Some(1), false));
    fixture.stop();
}
