//! `milena cluster` starts a cluster that outlives one of its brokers, and stops all of it.

use std::path::Path;

use milena_test_nodes::{Process, until};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::client::Client;
use crate::support::milena;

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().unwrap()).unwrap()
}

/// A cluster that has grown from one node has such a topic.
fn check_the_warning_of_single_replicas(server: &str, log: &Path) {
    let words = "topics --create --topic __consumer_offsets --replication-factor 1 --bootstrap-server";
    let created = milena().args(words.split(' ')).arg(server).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let warning = "milena replicate --replication-factor 3 --topic __consumer_";
    until("there is a warning", || std::fs::read_to_string(log).unwrap().contains(warning).then_some(()));
}

#[test]
fn a_local_cluster_survives_a_killed_broker_and_stops_as_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Process::spawn("the cluster", milena().arg("cluster").current_dir(dir.path()));
    until("all nodes are named", || {
        assert!(cluster.is_running());
        (cluster.stdout().matches('\n').count() > 3).then_some(())
    });
    let printed = cluster.stdout();
    let mut lines = printed.lines();
    let servers = lines.next().unwrap();
    let servers: Vec<&str> = servers.strip_prefix("Bootstrap servers: ").unwrap().split(',').collect();
    assert_eq!(servers.len(), 3);
    let pids: Vec<Pid> =
        lines.take(3).map(|line| pid(line.split_once("process id ").unwrap().1.split_once(',').unwrap().0)).collect();

    // A second one here wrote new ports into the files of the first.
    let second = milena().arg("cluster").current_dir(dir.path()).output().unwrap();
    assert_eq!(second.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&second.stderr).contains("is already running in milena-cluster"), "{second:?}");

    Client::connect(servers[0]).create_topic("before", 3, &[]);
    check_the_warning_of_single_replicas(servers[0], &dir.path().join("milena-cluster/node-2.log"));
    kill_process(pids[0], Signal::KILL).unwrap();
    cluster.until_printed("has exited");
    let printed = cluster.stdout();
    let said = printed.lines().find(|line| line.contains("has exited")).unwrap();
    assert!(
        said.starts_with("Node 1 has exited") && said.ends_with("milena milena-cluster/node-1.properties"),
        "{said}"
    );
    Client::connect(servers[1]).create_topic("after", 3, &[]);

    assert_eq!(cluster.end("TERM"), Some(143));
    assert!(pids.iter().all(|pid| test_kill_process(*pid).is_err()), "no broker is left");
}

#[test]
fn no_broker_outlives_a_killed_launcher_and_the_ports_stay() {
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        let mut cluster = Process::spawn("the cluster", milena().args(["cluster", "1"]).current_dir(dir.path()));
        (cluster.until_printed("Bootstrap servers: "), cluster)
    };
    let (server, mut cluster) = start();
    cluster.end("KILL");
    until("the broker has ended", || Client::try_to_connect(&server).err());
    assert_eq!(start().0, server);
}
