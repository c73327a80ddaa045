//! An operator has moved, copied or removed files of a stopped broker. No record that is still on a disk is deleted for that.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use milena_test_nodes::{Ran, run, until};

use super::node::{Node, Running, batch, copy_dir};
use crate::support::milena;

const UNIQUE: &str = "0123456789abcdef0123456789abcdef";

/// A stopped broker with two log dirs, and the directory of `t-0`. Each of its four records has a segment of its own.
fn stopped(signal: &str) -> (Node, PathBuf) {
    let node = Node::new(2);
    let broker = node.start();
    broker.connect().create_topic("t", 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
    broker.end("TERM");

    // Now the metadata knows the log dir.
    let broker = node.start();
    for offset in 0..4 {
        assert_eq!(broker.connect().produce("t", 0, batch(600_000)), (0, offset));
    }
    broker.end(signal);
    let log = node.directories("t-0").remove(0);
    (node, log)
}

fn other_log_dir<'a>(node: &'a Node, log: &Path) -> &'a Path {
    node.log_dirs.iter().find(|dir| !log.starts_with(dir)).unwrap()
}

fn segment(log: &Path, offset: i64) -> PathBuf {
    log.join(format!("{offset:020}.log"))
}

fn next_offset(broker: &Running) -> i64 {
    let (error_code, offset) = broker.connect().produce("t", 0, batch(10));
    assert_eq!(error_code, 0, "{}", broker.said);
    offset
}

fn aside(node: &Node, options: &[&str]) -> Ran {
    let (file, log_dirs) = (node.dir.path().join("server.properties"), &node.log_dirs);
    fs::write(&file, format!("log.dirs={},{}", log_dirs[0].display(), log_dirs[1].display())).unwrap();
    run(milena().args(["storage", "aside", "--config"]).arg(file).args(options))
}

/// The start refused, and did not say which copy was the current one.
#[test]
fn of_two_copies_the_one_that_the_metadata_names_is_the_log() {
    let (node, log) = stopped("TERM");
    let older = other_log_dir(&node, &log).join("t-0");
    copy_dir(&log, &older);
    fs::remove_file(segment(&older, 3)).unwrap();

    let broker = node.start();
    assert_eq!(next_offset(&broker), 4);
    let stray = node.directories("t-0.").remove(0);
    assert!(stray.parent() == older.parent() && segment(&stray, 2).exists());
    assert!(aside(&node, &[]).stdout.contains(stray.to_str().unwrap()));
}

/// Kafka had crashed before the last rename of a move. The start created an empty log, and deleted the copy.
#[test]
fn a_copy_that_the_metadata_names_becomes_the_log() {
    let (node, log) = stopped("KILL");
    fs::rename(&log, log.with_file_name(format!("t-0.{UNIQUE}-future"))).unwrap();
    assert_eq!(next_offset(&node.start()), 4);
}

#[test]
fn an_unfinished_copy_without_its_log_is_kept() {
    let (node, log) = stopped("KILL");
    let copy = other_log_dir(&node, &log).join(format!("t-0.{UNIQUE}-future"));
    fs::rename(&log, &copy).unwrap();
    fs::write(copy.join("unfinished-move"), "").unwrap();

    let broker = node.start();
    assert!(broker.said.contains("ERROR t-0 stays offline: its log is quarantined as"), "{}", broker.said);
    assert!(segment(&node.directories("t-0.").remove(0), 3).exists());
}

/// A topic that was compacted once has holes. Without its checkpoints, the start took the first for a power cut.
#[test]
fn a_log_that_was_moved_by_hand_keeps_the_segments_after_a_hole() {
    let (node, log) = stopped("TERM");
    fs::remove_file(segment(&log, 1)).unwrap();
    fs::rename(&log, other_log_dir(&node, &log).join("t-0")).unwrap();

    for offset in [4, 5] {
        let broker = node.start();
        assert_eq!(next_offset(&broker), offset);
        broker.end("KILL");
    }
}

#[test]
fn what_a_recovery_cuts_lies_aside_until_the_operator_removes_it() {
    let (node, log) = stopped("KILL");
    fs::remove_file(segment(&log, 1)).unwrap();
    fs::remove_file(log.with_file_name("recovery-point-offset-checkpoint")).unwrap();

    let broker = node.start();
    assert_eq!(next_offset(&broker), 1);
    let doctor = || run(milena().args(["doctor", "--bootstrap-server", &broker.address])).stdout;
    until("the doctor names them", || doctor().contains("A log dir has quarantined records").then_some(()));

    let listing = aside(&node, &[]).stdout;
    let paths: Vec<&str> = listing.lines().filter_map(|line| Some(line.split_once(" bytes  ")?.1)).collect();
    assert_eq!(paths.len(), 2, "{listing}");
    assert!(aside(&node, &["--print", paths[1]]).stdout.contains("offset: 3 "));
    assert_eq!(aside(&node, &["--remove", paths[0], log.to_str().unwrap()]).code, Some(1));
    assert!(Path::new(paths[0]).exists() && log.exists(), "a wrong path removes nothing");
    assert_eq!(aside(&node, &["--remove", paths[0], paths[1]]).code, Some(0));
    assert_eq!(aside(&node, &[]).stdout, "No quarantined records.\n");

    broker.end("TERM");
    fs::remove_dir_all(&node.log_dirs[1]).unwrap();
    assert_eq!(aside(&node, &[]).code, Some(1), "a log dir that cannot be read may have more");
}

/// The length of the link counted as that of the segment, and a linked directory was not found.
#[test]
fn links_to_a_segment_and_to_a_partition_are_followed() {
    let (node, log) = stopped("TERM");
    for (offset, path) in [(4, segment(&log, 3)), (5, log)] {
        let elsewhere = node.dir.path().join(offset.to_string());
        fs::rename(&path, &elsewhere).unwrap();
        symlink(elsewhere, path).unwrap();

        let broker = node.start();
        assert!(!broker.said.contains("ERROR"), "{}", broker.said);
        assert_eq!(next_offset(&broker), offset);
        broker.end("TERM");
    }
}

/// The stored cordon refused every later change of this broker's configs.
#[test]
fn a_cordon_may_outlive_its_log_dir() {
    let mut node = Node::new(2);
    let alter = |node: &Node, config: &str| {
        let broker = node.start();
        let ran = run(milena().args([
            "configs",
            "--bootstrap-server",
            &broker.address,
            "--alter",
            "--broker",
            "1",
            "--add-config",
            config,
        ]));
        assert_eq!(ran.code, Some(0), "{}", ran.stderr);
        broker.end("TERM");
    };
    alter(&node, &format!("cordoned.log.dirs={}", node.log_dirs[1].display()));
    node.log_dirs.pop();
    alter(&node, "log.retention.ms=5");
}
