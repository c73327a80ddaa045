//! A Kafka that meets the log dirs of this broker, and partitions that somebody has renamed or removed.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, fcntl_lock};

use super::node::{Node, batch};

/// Java locks files with `fcntl`, and this broker did with `flock` alone: each started beside the other. A refused start
/// removed the lock file of the broker that ran there, so that the next one found no lock.
#[test]
fn a_log_dir_is_locked_for_java_and_by_java() {
    let node = Node::new(1);
    node.start().end("TERM");
    let path = node.log_dirs[0].join(".lock");
    let file = File::options().write(true).open(&path).unwrap();
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
    for _ in 0..2 {
        assert!(node.refused().contains("failed to acquire lock on file .lock"));
        assert!(path.exists());
    }
    fcntl_lock(&file, FlockOperation::Unlock).unwrap();

    let broker = node.start();
    assert!(fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err());
    broker.end("TERM");
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
}

/// One accidental start of a Kafka left an empty metadata log, and this broker refused its own log dir for ever. What
/// that Kafka had renamed was replaced by empty logs without a word.
#[test]
fn what_a_kafka_did_to_the_log_dir_is_said_and_can_be_undone() {
    let node = Node::new(1);
    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    for partition in [0, 1] {
        assert_eq!(client.produce("t", partition, batch(10)), (0, 0));
    }
    broker.end("TERM");
    let dir = &node.log_dirs[0];
    std::fs::create_dir(dir.join("__cluster_metadata-0")).unwrap();
    std::fs::rename(dir.join("t-0"), dir.join("t-0.0123456789abcdef0123456789abcdef-stray")).unwrap();
    for checkpoint in ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
        std::fs::write(dir.join(checkpoint), "0\n0\n").unwrap();
    }

    let broker = node.start();
    assert!(broker.said.contains("__cluster_metadata-0 was left by an Apache Kafka"), "{}", broker.said);
    assert!(broker.said.contains("ERROR t-0 stays offline: its log is quarantined as"), "{}", broker.said);
    let command = broker.said.lines().find_map(|line| line.split_once("and run: ")).unwrap().1;
    let command = command.rsplit_once(" (").unwrap().0.to_owned();
    let mut client = broker.connect();
    assert_eq!(client.produce("t", 0, batch(10)).0, 56, "no empty log in its place");
    assert_eq!(client.produce("t", 1, batch(10)), (0, 1));
    broker.end("TERM");

    assert!(Command::new("sh").args(["-c", &command]).status().unwrap().success(), "{command}");
    let broker = node.start();
    assert!(!broker.said.contains("ERROR"), "{}", broker.said);
    assert_eq!(broker.connect().produce("t", 0, batch(10)), (0, 1));
}

/// A real Kafka's log dir has no metadata log of ours.
#[test]
fn the_log_dir_of_a_kafka_is_refused_untouched() {
    let node = Node::new(1);
    let dir = &node.log_dirs[0];
    std::fs::create_dir_all(dir.join("__cluster_metadata-0")).unwrap();
    std::fs::write(dir.join("meta.properties"), "version=1\ncluster.id=theirs\nnode.id=1\n").unwrap();
    std::fs::write(dir.join(".kafka_cleanshutdown"), "{\"version\":0,\"brokerEpoch\":5}").unwrap();
    assert!(node.refused().contains("contains an Apache Kafka metadata log"));
    assert_eq!(
        std::fs::read_to_string(dir.join("meta.properties")).unwrap(),
        "version=1\ncluster.id=theirs\nnode.id=1\n"
    );
    assert!(dir.join(".kafka_cleanshutdown").exists() && !dir.join("milena-metadata").exists());
}

/// An empty log took the place of one that was removed, and nothing said so.
#[test]
fn a_log_that_is_gone_is_an_error_with_its_name() {
    let node = Node::new(1);
    let broker = node.start();
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    assert_eq!(client.produce("t", 0, batch(10)), (0, 0));
    broker.end("TERM");
    std::fs::remove_dir_all(node.log_dirs[0].join("t-0")).unwrap();
    let broker = node.start();
    assert!(broker.said.contains("ERROR The log of t-0 is missing"), "{}", broker.said);
    assert!(!broker.said.contains("t-1 is missing"), "{}", broker.said);
    assert_eq!(broker.connect().produce("t", 0, batch(10)), (0, 0));
}

/// `cordoned.log.dirs` was accepted and did nothing.
#[test]
fn cordoned_log_dirs_take_no_new_partitions() {
    let mut node = Node::new(2);
    node.overrides.push("cordoned.log.dirs=*");
    let broker = node.start();
    let mut client = broker.connect();
    assert_eq!(client.try_to_create_topic("t", 4, &[]), 38, "INVALID_REPLICATION_FACTOR");
    let closed = node.log_dirs[1].to_str().unwrap();
    assert_eq!(client.set_broker_config("cordoned.log.dirs", "/elsewhere"), 42, "INVALID_REQUEST");
    assert_eq!(client.set_broker_config("cordoned.log.dirs", closed), 0);
    assert_eq!(client.try_to_create_topic("t", 4, &[]), 0);
    let directories = node.directories("t-");
    assert_eq!(directories.len(), 4);
    assert!(directories.iter().all(|directory| directory.starts_with(&node.log_dirs[0])), "{directories:?}");
}

/// Retention met the logs of a topic that was being deleted, and logged a failure of the disk for each.
#[test]
fn deleting_topics_during_retention_and_stopping_log_no_error() {
    let mut node = Node::new(1);
    node.overrides = vec!["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=1"];
    let mut broker = node.start();
    let mut client = broker.connect();

    // Retention runs once a second.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(4) {
        client.create_topic("t", 100, &[]);
        assert_eq!(client.delete_topic("t"), 0);
    }
    broker.process.end("TERM");

    let said = broker.process.stdout();
    assert!(said.contains("shut down completed") && !said.contains(" ERROR "), "{said}");
}
