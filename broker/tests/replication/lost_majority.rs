//! Most controllers lose their metadata. The tests take their commands from the product's messages.

use std::fs;
use std::path::Path;

use milena_client::{Settings, addresses, quorum::node_status};
use milena_test_nodes::{Ran, free_port};

use super::*;

const ALL: [i32; 3] = [1, 2, 3];
/// A broker with a new disk waits for the session of its old disk to end.
const SHORT_SESSION: &str = "broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500";

/// Starts three nodes, writes records to all of them, and kills them. Returns the records in order.
fn after_an_outage() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::start_with(SHORT_SESSION);
    cluster.create_topic(&ALL);
    for number in 0..20 {
        cluster.produce(&format!("{number:0200}"));
    }
    cluster.until_in_sync(&ALL);
    let written: Vec<String> = cluster.read_all().into_values().collect();
    assert!(written.len() >= 20, "{written:?}");
    kill_all(&mut cluster);
    (cluster, written)
}

/// Kills all nodes at the same moment, so that none notices the end of another.
fn kill_all(cluster: &mut Cluster) {
    let running = cluster.running();
    cluster.signal_all("STOP", &running);
    for id in running {
        cluster.kill(id);
    }
}

/// Overwrites a block in each large file.
fn corrupt(dir: &Path) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            corrupt(&path);
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        if bytes.len() >= 1024 {
            let start = bytes.len() / 4;
            bytes[start..start + 256].fill(0xA5);
            fs::write(&path, bytes).unwrap();
        }
    }
}

/// The text between the first `start` and the next `end`.
#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no {start:?} and {end:?} in {text}")).0
}

fn last_line(cluster: &Cluster, id: i32) -> String {
    cluster.log(id).lines().last().unwrap().to_owned()
}

/// Runs a command line that begins with `milena`.
fn run_line(line: &str) -> Ran {
    milena_test_nodes::run(support::milena().args(line.strip_prefix("milena ").unwrap().split_whitespace()))
}

/// Runs a command line on a node. `FILE` stands for the node's properties file.
fn run_on(cluster: &Cluster, id: i32, line: &str) -> Ran {
    run_line(&line.replace("FILE", cluster.properties_file(id).to_str().unwrap()))
}

/// Runs the command that a message advises, and repeats it with the option that the command then requests.
#[track_caller]
fn follow(cluster: &Cluster, id: i32, message: &str) -> String {
    let line = between(message, "run \"", "\"");
    let plan = run_on(cluster, id, line);
    let (_, option) = plan.stdout.rsplit_once(", add ").unwrap_or_else(|| panic!("{plan:?}"));
    let done = run_on(cluster, id, &format!("{line} {}", option.trim_end_matches(['.', '\n'])));
    assert_eq!(done.code, Some(0), "{done:?}");
    done.stdout
}

/// Runs a command line of the doctor with a short timeout, and returns its report.
fn doctor(cluster: &Cluster, line: &str) -> String {
    let file = cluster.dir().join("doctor.properties");
    fs::write(&file, "request.timeout.ms=500").unwrap();
    run_line(&format!("{line} --command-config {}", file.display())).stdout
}

fn readiness(port: u16) -> String {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).proxy(None).build().new_agent();
    agent.get(format!("http://127.0.0.1:{port}/readyz")).call().unwrap().body_mut().read_to_string().unwrap()
}

#[track_caller]
fn assert_consumer_gets(cluster: &Cluster, written: &[String]) {
    cluster.until_in_sync(&ALL);
    let options = format!("--partition 0 --from-beginning --timeout-ms 60000 --max-messages {}", written.len());
    let consumed = cluster.run(&format!("console-consumer --topic {TOPIC} {options}"));
    assert_eq!(consumed.lines().collect::<Vec<_>>(), written);
}

/// The doctor said that the port was not Kafka's, and the only advice left the cluster down. After the manual's
/// command, the wiped node refused the survivor as an older copy of its disk.
#[test]
fn the_messages_lead_out_of_an_outage_with_a_wiped_and_a_corrupt_disk() {
    let (mut cluster, written) = after_an_outage();
    corrupt(&cluster.log_dir(1));
    fs::remove_dir_all(cluster.log_dir(3)).unwrap();
    let health_port = free_port();
    cluster.set(2, &format!("metrics.listener=http://127.0.0.1:{health_port}"));
    for id in ALL {
        cluster.launch(id);
    }

    // The corrupt node exits, and says what to do.
    assert_eq!(cluster.until_ended(1), Some(1));
    let done = follow(&cluster, 1, &last_line(&cluster, 1));
    assert!(done.contains("no active controller responds"), "{done}");
    cluster.launch(between(&done, "Start node ", ".").parse().unwrap());

    // No node serves clients. The doctor refers to the controllers, and they name the survivor.
    let report = until("the doctor finds a silent port", || {
        let report = doctor(&cluster, &format!("milena doctor --bootstrap-server {}", cluster.address(2)));
        assert!(!report.contains("[not-kafka]"), "{report}");
        report.contains("[no-response]").then_some(report)
    });
    let line = report.lines().map(str::trim).find(|line| line.starts_with("milena ")).unwrap();
    let line = line.replace("CONTROLLERS", &ALL.map(|id| cluster.controller_address(id)).join(","));
    let advice = until("the doctor has advice, and waits for no further node", || {
        let report = doctor(&cluster, &line);
        let advice = between(report.split_once("[quorum-lost]")?.1, "Fix: ", ".\n");
        (advice.contains("run \"") && !advice.contains("Start node")).then(|| advice.to_owned())
    });
    assert!(advice.contains("loses the metadata changes that only node 1 or 3 had"), "{advice}");
    until("the log and /readyz have the same advice", || {
        (cluster.log(2).contains(&advice) && readiness(health_port).contains(&advice)).then_some(())
    });

    assert!(advice.contains("stop all controllers"), "{advice}");
    kill_all(&mut cluster);
    let survivor: i32 = between(&advice, "\" on node ", ".").parse().unwrap();
    let done = follow(&cluster, survivor, &advice);
    assert!(done.contains("Start it first, and then start the other nodes"), "{done}");
    cluster.start(survivor);
    cluster.start_all();

    assert_consumer_gets(&cluster, &written);
}

/// The wiped node gave no advice, and exited because "another node" with its id was the leader.
#[test]
fn a_wiped_former_leader_names_the_survivor() {
    let mut cluster = Cluster::start_with(SHORT_SESSION);
    let leader = until("a controller is active", || cluster.controller_of(1));
    let survivor = leader % 3 + 1;
    kill_all(&mut cluster);
    fs::remove_dir_all(cluster.log_dir(leader)).unwrap();
    cluster.launch(survivor);
    cluster.launch(leader);

    cluster.until_printed(leader, &format!("on node {survivor}. That loses"));
    let log = cluster.log(leader);
    assert!(!log.contains("another node with node.id"), "{log}");
}

/// The node only advised to start a controller that was running and had refused it.
#[test]
fn a_node_with_the_log_of_the_old_quorum_says_that_it_is_refused() {
    let (mut cluster, _) = after_an_outage();
    let done = run_on(&cluster, 1, "milena storage recover -c FILE --keep 2,3 --yes");
    assert_eq!(done.code, Some(0), "{done:?}");
    cluster.start(1);
    cluster.launch(2);

    cluster.until_printed(2, "A controller has refused this node");
    assert!(cluster.log(2).contains("has separated one of the nodes"), "{}", cluster.log(2));
}

/// `recover --join` moved the last metadata log away, and reported success.
#[test]
fn join_keeps_a_metadata_log_that_no_running_controller_can_replace() {
    const JOIN: &str = "milena storage recover -c FILE --join --yes";
    let (mut cluster, written) = after_an_outage();
    let log = cluster.log_dir(1).join("milena-metadata");

    let refused = run_on(&cluster, 1, JOIN);
    assert!(refused.code == Some(1) && log.exists(), "the last metadata log was moved away: {refused:?}");
    assert!(refused.stderr.contains("Start the other controllers, and repeat this command"), "{refused:?}");
    cluster.launch(2);
    cluster.start(3);
    let repeated = run_on(&cluster, 1, JOIN);
    assert!(repeated.code == Some(0) && !log.exists(), "{repeated:?}");
    cluster.start(1);
    assert_consumer_gets(&cluster, &written);

    // A controller that runs without metadata cannot replace the log either.
    kill_all(&mut cluster);
    fs::remove_dir_all(cluster.log_dir(2)).unwrap();
    cluster.launch(2);
    cluster.until_printed(2, "Waiting for the other voters");
    let refused = run_on(&cluster, 1, JOIN);
    assert!(refused.code == Some(1) && log.exists(), "the last metadata log was moved away: {refused:?}");
    let forced = run_on(&cluster, 1, &format!("{JOIN} {}", between(&refused.stderr, "anyway, add ", ".")));
    assert!(forced.code == Some(0) && !log.exists(), "{forced:?}");
}

/// The last line said only that an operation had timed out.
#[test]
fn a_node_that_gives_up_names_the_absent_voters_and_advises_no_recovery() {
    let (mut cluster, written) = after_an_outage();
    cluster.set(1, "initial.broker.registration.timeout.ms=9000");
    cluster.launch(1);
    assert_eq!(cluster.until_ended(1), Some(1));
    let line = last_line(&cluster, 1);
    assert!(line.contains("has no leader") && !line.contains("storage recover"), "{line}");

    for id in between(&line, "Start node ", ",").split(" and ") {
        cluster.launch(id.parse().unwrap());
    }
    cluster.set(1, "initial.broker.registration.timeout.ms=60000");
    cluster.start(1);
    assert_consumer_gets(&cluster, &written);
}

#[test]
fn a_starting_node_tells_its_status_only_to_a_client_that_may_act_as_a_node() {
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    const USERS: &str = r#"username="node" password="a" user_node="a" user_shop="a";"#;
    let mut cluster = Cluster::configure(&format!(
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
           sasl.mechanism.controller.protocol=PLAIN
           listener.name.controller.sasl.enabled.mechanisms=PLAIN
           listener.name.controller.plain.sasl.jaas.config={MODULE} {USERS}
           authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
           super.users=User:node"
    ));
    cluster.launch(1);
    cluster.until_printed(1, "Waiting for the other voters");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let address = addresses(&cluster.controller_address(1)).unwrap().remove(0);
    let status = |properties: &[(&str, &str)]| {
        let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        runtime.block_on(node_status(&Settings::read(&properties).unwrap(), &address))
    };
    let status_as = |user: &str, password: &str| {
        let jaas = format!(r#"{MODULE} username="{user}" password="{password}";"#);
        status(&[
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", jaas.as_str()),
        ])
    };

    let step = status_as("node", "a").unwrap().startup_step.unwrap();
    assert_eq!(step, "waiting for the other voters of the metadata quorum; unreachable: 2, 3");
    assert_eq!([status(&[]), status_as("node", "wrong"), status_as("shop", "a")], [None, None, None]);
}
