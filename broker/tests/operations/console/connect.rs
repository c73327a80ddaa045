//! Watches and steers the connectors of a real worker of Kafka Connect.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use milena_test_nodes::{Nodes, free_port, tools, until};

use super::{
    browser::Browser,
    clicks::{act, log_in},
    http::Http,
    setup::{PASSWORD, Running, Secured, produce},
};

/// The name of the missing folder to which the sink `broken` writes. Its task's exception quotes it.
const SECRET: &str = "hunter2-folder";
const SINK: &str = "to file?<b>";

fn start_worker(nodes: &Nodes, port: u16) -> Running {
    let (dir, tools) = (nodes.dir(), tools().display().to_string());
    let jars = format!("{tools}/kafka-apps-4.4.0/libs/*:{tools}/kafka-4.4.0/libs/*");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat-tests/java/AppInfoParser.java");
    let compiled = Command::new("javac").args(["-proc:none", "-cp", &jars, "-d"]).arg(dir).arg(source).status();
    assert!(compiled.unwrap().success());

    let (converter, sink) =
        ("org.apache.kafka.connect.storage.StringConverter", "connector.class=FileStreamSink\ntopics=orders");
    let files = [
        format!(
            "bootstrap.servers={}\nkey.converter={converter}\nvalue.converter={converter}\noffset.flush.interval.ms=200\n\
             offset.storage.file.filename=offsets\nplugin.discovery=service_load\nlisteners=http://127.0.0.1:{port}",
            nodes.bootstrap()
        ),
        format!("name={SINK}\n{sink}\nfile=copied\ndb.password={PASSWORD}"),
        format!("name=broken\n{sink}\nfile={SECRET}/copied"),
        "name=lines\nconnector.class=FileStreamSource\ntopic=lines\nfile=copied".to_owned(),
    ];
    let mut java = Command::new("java");
    java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", &format!("{jars}:.")]).current_dir(dir);
    java.arg("org.apache.kafka.connect.cli.ConnectStandalone").stdout(Stdio::null());
    for (number, text) in files.iter().enumerate() {
        fs::write(dir.join(format!("connect-{number}.properties")), text).unwrap();
        java.arg(format!("connect-{number}.properties"));
    }
    Running(java.spawn().unwrap())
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
    browser.wait_for_text("tr", "1 failed");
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
    assert!(!page.body.contains(SECRET));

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
    assert_eq!(browser.complaints, Vec::<serde_json::Value>::new());
}
