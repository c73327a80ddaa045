//! `milena recover-partitions` plans with what the active controller knows.

use std::fs;
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use super::lost::{FOURTH, four_brokers};
use super::recovered::{check_says, offered};
use super::*;

const ONLY_ON_FOURTH: &str = "only on broker 4";

/// Broker 4 was the last in-sync replica of all partitions, and is down. Broker 3 runs, and lacks a record of `t-0`.
/// Returns the plans, too.
fn with_lagging_replica(partitions: i32) -> (Cluster, String) {
    let mut cluster = four_brokers("broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500");
    cluster.create_partitions(TOPIC, partitions, &[FOURTH, 3]);
    cluster.produce("on both");
    cluster.stop(3);
    cluster.until_in_sync(&[FOURTH]);
    cluster.produce(ONLY_ON_FOURTH);
    cluster.stop(FOURTH);
    cluster.start(3);

    let plans = cluster.until_planned(&format!(" {partitions} recoverable with a possible loss"));
    check_says(&plans, &["Broker 4: down", "Way out: elect broker 3."]);
    (cluster, plans)
}

/// Broker 4 never finishes opening its log, because one of its files is a pipe. Returns the path and the content of
/// that file.
fn launch_stuck(cluster: &mut Cluster) -> (PathBuf, Vec<u8>) {
    let path = cluster.log_of(FOURTH, 0).join("leader-epoch-checkpoint");
    let content = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());

    cluster.launch(FOURTH);
    cluster.until_printed(FOURTH, "Transitioning from STARTING to RECOVERY");
    (path, content)
}

/// A broker that was opening its logs counted as down. The lagging replica was elected, and acknowledged records left
/// the partition.
#[test]
fn a_plan_waits_for_a_broker_that_is_opening_its_logs() {
    let (mut cluster, earlier) = with_lagging_replica(1);
    let (path, content) = launch_stuck(&mut cluster);
    let outputs = [offered(&earlier), "--yes"].map(|options| cluster.recover(options));
    assert_eq!(cluster.partition().unwrap().leader_id, -1, "the lagging replica was elected");
    for (code, said) in outputs {
        assert_eq!(code, 1, "{said}");
        check_says(&said, &["Broker 4: starting", "Way out: wait until broker 4 has started."]);
    }

    cluster.kill(FOURTH);
    fs::remove_file(&path).unwrap();
    fs::write(&path, content).unwrap();
    cluster.start(FOURTH);
    cluster.until_in_sync(&[3, FOURTH]);
    assert!(cluster.read_all().values().any(|value| value == ONLY_ON_FOURTH));
}

#[test]
fn the_operator_gives_up_a_broker_that_never_finishes_its_startup() {
    let (mut cluster, _) = with_lagging_replica(1);
    launch_stuck(&mut cluster);
    let said = cluster.until_planned("Way out: wait until broker 4 has started.");
    let option = said.lines().find_map(|line| line.split_once("give it up with: ")).unwrap().1;

    let (_, plan) = cluster.recover(option);
    check_says(&plan, &["you have given it up", "Way out: elect broker 3.", "an unknown number"]);
    let (code, said) = cluster.recover(&format!("{option} {}", offered(&plan)));
    assert!(code == 0 && said.contains("t-0 is recovered, and broker 3 leads it."), "{said}");
    cluster.produce("afterwards");
}

/// The survivor's metadata still named a dead leader, so the command said that no partition waits.
#[test]
fn without_a_quorum_the_command_fails_and_says_why() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.signal_all("STOP", &[1, 2]);
    (1..=2).for_each(|id| cluster.kill(id));

    let runs = ["recover-partitions", "recover-partitions --topic t --partition 0"]
        .map(|words| cluster.command(words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn());
    cluster.doctor_says(&["quorum-lost", "broker 1", "broker 2"]);
    for run in runs {
        let output = run.unwrap().wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let said = String::from_utf8_lossy(&output.stderr);
        check_says(&said, &["the active controller has not confirmed the metadata", "Start a majority of them."]);
    }

    cluster.start_all();
    until("no partition waits", || (cluster.recover("") == (0, "No partition is waiting.\n".to_owned())).then_some(()));
}

/// The metadata still names the dead broker as the leader, so only its missing list shows that the partition may wait.
#[test]
fn a_dead_broker_that_is_not_fenced_yet_fails_the_command() {
    let mut cluster = four_brokers("broker.session.timeout.ms=600000");
    cluster.create_partitions(TOPIC, 1, &[FOURTH]);
    cluster.kill(FOURTH);
    let (code, said) = cluster.recover("");
    assert!(code == 1 && said.contains("Broker 4 did not list the partitions"), "{said}");
}

/// The slower of two operators was told that the recovered partitions were still waiting.
#[test]
fn a_partition_that_another_operator_has_recovered_does_not_wait() {
    let (cluster, _) = with_lagging_replica(32);

    // The plans do not fit into the socket, so the slower tool stops between showing and executing them.
    let (mut output, writer) = UnixStream::pair().unwrap();
    rustix::net::sockopt::set_socket_send_buffer_size(&writer, 1024).unwrap();
    let mut slower = cluster.command("recover-partitions --yes").stdout(OwnedFd::from(writer)).spawn().unwrap();
    output.read_exact(&mut [0]).unwrap();

    let summary = "Partitions: 32 recovered, 0 still waiting.";
    let (code, said) = cluster.recover("--yes");
    assert!(code == 0 && said.contains(summary), "{said}");

    let mut said = String::new();
    output.read_to_string(&mut said).unwrap();
    assert_eq!(slower.wait().unwrap().code(), Some(0), "{said}");
    check_says(&said, &["t-0: It no longer needs this plan.", summary]);
}
