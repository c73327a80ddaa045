//! `milena cluster` starts a cluster that outlives one of its brokers, and stops all of it.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::client::{Client, PATIENCE};

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().unwrap()).unwrap()
}

/// A cluster that has grown from one node has such a topic.
fn check_the_warning_of_single_replicas(server: &str, log: &Path) {
    let words = "topics --create --topic __consumer_offsets --replication-factor 1 --bootstrap-server";
    let created = Command::new(env!("CARGO_BIN_EXE_milena")).args(words.split(' ')).arg(server).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let began = Instant::now();
    while !std::fs::read_to_string(log).unwrap().contains("milena replicate --replication-factor 3 --topic __consumer_")
    {
        assert!(began.elapsed() < PATIENCE, "no warning");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_local_cluster_survives_a_killed_broker_and_stops_as_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Command::new(env!("CARGO_BIN_EXE_milena"))
        .arg("cluster")
        .current_dir(dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(cluster.stdout.take().unwrap()).lines().map(Result::unwrap);
    let servers = lines.next().unwrap();
    let servers: Vec<&str> = servers.strip_prefix("Bootstrap servers: ").unwrap().split(',').collect();
    assert_eq!(servers.len(), 3);
    let pids: Vec<Pid> = lines
        .by_ref()
        .take(3)
        .map(|line| pid(line.split_once("process id ").unwrap().1.split_once(',').unwrap().0))
        .collect();

    // A second one here wrote new ports into the files of the first.
    let second = Command::new(env!("CARGO_BIN_EXE_milena")).arg("cluster").current_dir(dir.path()).output().unwrap();
    assert_eq!(second.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&second.stderr).contains("runs in milena-cluster already"), "{second:?}");

    Client::connect(servers[0]).create_topic("before", 3, &[]);
    check_the_warning_of_single_replicas(servers[0], &dir.path().join("milena-cluster/node-2.log"));
    kill_process(pids[0], Signal::KILL).unwrap();
    let said = lines.find(|line| line.contains("has ended")).unwrap();
    assert!(
        said.starts_with("Node 1 has ended") && said.ends_with("milena milena-cluster/node-1.properties"),
        "{said}"
    );
    Client::connect(servers[1]).create_topic("after", 3, &[]);

    kill_process(pid(&cluster.id().to_string()), Signal::TERM).unwrap();
    assert_eq!(cluster.wait().unwrap().code(), Some(143));
    assert!(pids.iter().all(|pid| test_kill_process(*pid).is_err()), "no broker is left");
}
