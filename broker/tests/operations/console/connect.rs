//! Watches and steers the connectors of a real worker of Kafka Connect.

use std::{fs, net::TcpStream, path::Path, process::Command};

use milena_test_nodes::{Nodes, Process, free_port, tools, until};
use serde_json::json;

use super::{
    browser::Browser,
    clicks::{act, log_in},
    http::Http,
    setup::{PASSWORD, Secured, produce},
};

/// The name of the missing folder to which the sink `broken` writes. Its task's exception quotes it.
const SECRET: &str = "hunter2-folder";
const SINK: &str = "to file?<b>";

const CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Starts Connect's `class` with the worker's usual keys and `more`, and with a file for each of `connectors`.
fn start_java(nodes: &Nodes, port: u16, class: &str, more: &str, connectors: &[String]) -> Process {
    let (dir, tools) = (nodes.dir(), tools().display().to_string());
    let jars = format!("{tools}/kafka-apps-4.4.0/libs/*:{tools}/kafka-4.4.0/libs/*");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat-tests/java/AppInfoParser.java");
    let compiled = Command::new("javac").args(["-proc:none", "-cp", &jars, "-d"]).arg(dir).arg(source).status();
    assert!(compiled.unwrap().success());

    let worker = format!(
        "bootstrap.servers={}\nkey.converter={CONVERTER}\nvalue.converter={CONVERTER}\noffset.flush.interval.ms=200\n\
         plugin.discovery=service_load\nlisteners=http://127.0.0.1:{port}\n{more}",
        nodes.bootstrap()
    );
    let mut java = Command::new("java");
    java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", &format!("{jars}:.")]).current_dir(dir);
    java.arg(format!("org.apache.kafka.connect.cli.{class}"));
    for (number, text) in [&worker].into_iter().chain(connectors).enumerate() {
        fs::write(dir.join(format!("connect-{number}.properties")), text).unwrap();
        java.arg(format!("connect-{number}.properties"));
    }
    Process::spawn("Connect", &mut java)
}

fn start_worker(nodes: &Nodes, port: u16) -> Process {
    let sink = "connector.class=FileStreamSink\ntopics=orders";
    let connectors = [
        format!("name={SINK}\n{sink}\nfile=copied\ndb.password={PASSWORD}"),
        format!("name=broken\n{sink}\nfile={SECRET}/copied"),
        "name=lines\nconnector.class=FileStreamSource\ntopic=lines\nfile=copied".to_owned(),
    ];
    start_java(nodes, port, "ConnectStandalone", "offset.storage.file.filename=offsets", &connectors)
}

/// The message was masked word by word, although this user could read the whole config in `configs`.
#[test]
#[ignore = "needs chromium and kafka"]
fn a_user_with_alter_reads_the_errors_of_a_distributed_worker_without_their_secrets() {
    let (port, worker_port) = (free_port(), free_port());
    let keys = format!("console.listener=http://127.0.0.1:{port}\nconsole.connect.url=http://127.0.0.1:{worker_port}");
    let secured = Secured::start_with(1, &keys);
    let topics = ["config", "offset", "status"]
        .map(|it| format!("{it}.storage.topic={it}s\n{it}.storage.replication.factor=1\n"));
    let _worker =
        start_java(&secured.nodes, worker_port, "ConnectDistributed", &(topics.concat() + "group.id=connect"), &[]);

    let config = json!({
        "connector.class": "FileStreamSink", "topics": "orders", "file": format!("missing-folder/{PASSWORD}"), "api.key": PASSWORD,
        "transforms": "route", "transforms.route.type": "org.apache.kafka.connect.transforms.TimestampRouter",
        "transforms.route.topic.format": "${topic}-${timestamp}",
    });
    let worker = Http::at(worker_port).with("content-type", "application/json");
    until("the worker has the connector", || {
        let mut stream = TcpStream::connect(("127.0.0.1", worker_port)).ok()?;
        (worker.send(&mut stream, "PUT", "connectors/broken/config", &config.to_string()).status < 300).then_some(())
    });

    let (page, stranger) = ("connector?name=broken&all=1", Http::at(port));
    let [admin, nobody] = ["admin", "nobody"].map(|user| stranger.after(&stranger.log_in(user, PASSWORD)));
    let body =
        until("the task fails", || Some(admin.get(page).body).filter(|it| it.contains("missing-folder/‹api.key›")));
    assert!(body.contains("${topic}-${timestamp}") && !body.contains("are hidden"), "{body}");
    assert!(!body.contains(PASSWORD) && !secured.nodes.log(1).contains(PASSWORD), "{body}");

    secured
        .nodes
        .run("acls --add --allow-principal User:nobody --operation Describe --operation DescribeConfigs --cluster");
    let body = until("the ACLs apply", || Some(nobody.get(page)).filter(|it| it.status == 200)).body;
    assert!(
        body.contains("you need Alter") && !body.contains("missing-folder") && !body.contains("data-dialog"),
        "{body}"
    );

    let browser = &mut Browser::start(secured.nodes.dir());
    log_in(browser, &format!("http://127.0.0.1:{port}/{page}"));
    browser.wait_for_text("h1", "failed");
    browser.look("connector-distributed");
    browser.follow("a", "Overview");
    browser.wait_for_text(".verdict", "1 connector failed");
    browser.look("overview-connector");
}

#[test]
#[ignore = "needs chromium, kafka and kcat"]
fn connectors_are_shown_without_secrets_and_steered_only_with_rights() {
    let (port, dead_port, worker_port) = (free_port(), free_port(), free_port());
    let workers = format!("http://127.0.0.1:{dead_port},http://127.0.0.1:{worker_port}");
    let secured =
        Secured::start_with(1, &format!("console.listener=http://127.0.0.1:{port}\nconsole.connect.url={workers}"));
    let (nodes, stranger) = (&secured.nodes, Http::at(port));
    let [admin, nobody] = ["admin", "nobody"].map(|user| stranger.after(&stranger.log_in(user, PASSWORD)));
    admin.get("connectors").expect(502, "Kafka Connect cannot be read");

    nodes.run("topics --create --topic orders --partitions 1");
    produce(nodes, "-t orders", b"k:first\n");
    let _worker = start_worker(nodes, worker_port);
    let copied = |line: &str| fs::read_to_string(nodes.dir().join("copied")).is_ok_and(|text| text.contains(line));
    until("the sink copies", || copied("first").then_some(()));
    let browser = &mut Browser::start(nodes.dir());
    log_in(browser, &format!("http://127.0.0.1:{port}/connectors"));
    browser.wait_for_text("tr", "failed1 of 1 task");
    browser.wait_for_text("tr", "FileStreamSource");
    browser.look("connectors");

    // A paused sink falls behind.
    browser.follow("a", SINK);
    act(browser, "Pause", &[]);
    browser.wait_for_text("tr", "Task 0paused");
    produce(nodes, "-t orders", b"k:second\nk:third\n");
    browser.wait("document.querySelector('td.number')?.textContent == '2'");
    browser.wait_for_text(".figure", "Lag2");
    assert!(!copied("second") && !browser.evaluate("document.body.innerHTML").to_string().contains(PASSWORD));
    browser.look("connector");
    act(browser, "Resume", &[]);
    until("the sink goes on", || copied("third").then_some(()));

    let page = admin.get("connector?name=broken&all=1");
    page.expect(200, "NoSuchFileException: ‹file›");
    assert!(
        !page.body.contains(SECRET) && page.body.contains("cannot confirm that the worker runs in distributed mode")
    );

    nobody.get("connectors").expect(403, "DescribeConfigs on the cluster");
    nobody.get("connector?name=broken").expect(403, "DescribeConfigs on the cluster");
    nodes.run("acls --add --allow-principal User:nobody --operation Describe --operation DescribeConfigs --cluster");
    until("the ACLs apply", || (nobody.get("connectors").status == 200).then_some(()));
    nobody.get("connector?name=broken").expect(200, "NoSuchFileException</pre>");
    for verb in ["pause", "resume", "restart"] {
        nobody.act(&format!("{verb}-connector?name=broken"), &[]).expect(403, "Alter on the cluster");
    }
    admin.act("pause-connector?name=../absent", &[]).expect(404, "no connector");

    browser.open(&format!("http://127.0.0.1:{port}/connector?name=broken&all=1"));
    browser.look("connector-failed");
    fs::create_dir(nodes.dir().join(SECRET)).unwrap();
    act(browser, "Restart", &[]);
    browser.wait_for_text("tr", "Task 0running");
    admin.act("restart-connector?name=broken", &[("what", "0")]).expect(303, "");

    let log = nodes.log(1);
    assert!(log.contains("asks to restart connector broken") && !log.contains(SECRET), "{log}");
    for (user, result) in [("nobody", "denied"), ("admin", "success")] {
        let action =
            format!(r#""RestartConnector","resource_type":"connector","resource":"broken","result":"{result}""#);
        assert!(log.lines().any(|line| line.contains(&format!("User:{user}")) && line.contains(&action)), "{log}");
    }
    assert_eq!(browser.complaints, Vec::<serde_json::Value>::new());
}
