//! The source of a mirror declares records lost. The standby may have their last copy.

use std::fs;
use std::os::unix::fs::FileExt as _;

use super::lost::{KEEPING, quarantined};
use super::*;

const VERIFY: &str = "cluster-mirrors --mirror old --verify";

fn lone_source(keys: &str) -> Cluster {
    let mut source = Cluster(support::lone_node(&format!("{KEEPING}{keys}")));
    source.start(1);
    source.create_partitions(TOPIC, 1, &[1]);
    source
}

fn start_mirror(source: &Cluster, standby: &Cluster) {
    let config = standby.dir().join("source.properties");
    fs::write(&config, format!("bootstrap.servers={}", source.address(1))).unwrap();
    standby.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", config.display()));
    standby.run("cluster-mirrors --mirror old --start --topics t");
}

/// Corrupts these batches of broker 1, and declares them lost. Each is alone in its segment. `left` records remain.
pub(super) fn lose_compacted_batches(cluster: &Cluster, offsets: &[i64], left: usize) {
    for offset in offsets {
        let segment = fs::OpenOptions::new().write(true).open(cluster.log_of(1, 0).join(format!("{offset:020}.log")));
        let segment = segment.unwrap();
        segment.write_all_at(b"#", segment.metadata().unwrap().len() - 2).unwrap();
    }
    cluster.verify("");
    let (_, said) = cluster.verify("--partition 0 --prefer 1");
    assert!(said.contains("Broker 1 declared the offsets"), "{said}");
    until("the broker serves the rest", || cluster.served(1, TOPIC)?.ok().filter(|records| records.len() == left));
}

/// Returns what the broker has quarantined, once its log start has passed the first record.
fn quarantined_at_new_start(standby: &Cluster, id: i32) -> String {
    until("the log start has moved", || {
        (standby.error_of_first_fetch(id) == ResponseError::OffsetOutOfRange.code()).then_some(())
    });
    quarantined(standby, id)
}

/// The standby took the loss for retention, and deleted the last copy. `--verify` said that the copy equals the source.
#[test]
fn every_replica_of_a_standby_quarantines_what_the_source_has_lost() {
    let mut source = lone_source("");
    _ = ["first", "second", "third"].map(|value| source.produce(value));
    let mut standby = Cluster::start_with(&format!("{KEEPING}default.replication.factor=3"));
    start_mirror(&source, &standby);
    standby.until_in_sync(&[1, 2, 3]);
    until("all replicas have the records", || (1..=3).all(|id| standby.has(id, "third")).then_some(()));

    // The leader changes while the mirror is paused, and the old leader misses the loss.
    standby.run("cluster-mirrors --mirror old --pause --topics t");
    let absent = standby.until_in_sync(&[1, 2, 3]).leader_id.0;
    let present: Vec<i32> = (1..=3).filter(|id| *id != absent).collect();
    standby.stop(absent);
    source.stop(1);
    source.lose_first_batch(1);
    source.start(1);
    source.until_printed(1, "of t-0 are lost");
    standby.until_run("cluster-mirrors --mirror old --resume --topics t");
    for id in &present {
        assert!(quarantined_at_new_start(&standby, *id).contains("first"), "broker {id} has deleted its copy");
    }
    let logs: String = present.iter().map(|id| standby.log(*id)).collect();
    assert!(logs.contains("The source of mirror old has lost the offsets 0 to 0 of t-0"));

    let leader = standby.until_in_sync(&present).leader_id.0;
    standby.start(absent);
    assert!(quarantined_at_new_start(&standby, absent).contains("first"), "the absent broker has deleted its copy");
    standby.kill(leader);
    standby.start(leader);
    standby.until_in_sync(&[1, 2, 3]);
    source.produce("fourth");

    let said = until("the copy is verified", || {
        Some(standby.try_run(VERIFY).stdout).filter(|said| said.contains("What the source shows is equal"))
    });
    assert!(said.contains("LOST t-0: records at the offsets 0 to 0 were declared lost"), "{said}");
    assert!((1..=3).all(|id| quarantined(&standby, id).contains("first")));
}

/// The log start does not move, so the standby still serves the record. Nothing told the operator of that copy.
#[test]
fn a_standby_reports_a_loss_inside_a_compacted_source() {
    let source = lone_source("log.cleanup.policy=compact\nlog.cleaner.enable=false\nlog.roll.ms=1");
    _ = ["a", "b", "c"].map(|key| source.put(key, Some(key)));
    let mut standby = Cluster(support::lone_node(KEEPING));
    standby.start(1);
    start_mirror(&source, &standby);
    until("the mirror has all records", || standby.served(1, TOPIC)?.ok().filter(|records| records.len() == 3));

    lose_compacted_batches(&source, &[1], 2);
    source.put("d", Some("d"));
    until("the mirror goes on", || standby.served(1, TOPIC)?.ok().filter(|records| records.len() == 4));

    standby.until_printed(1, "The source of mirror old has lost the offsets 1 to 1 of t-0");
    until("the loss is reported", || standby.try_run(VERIFY).stdout.find("LOST t-0: records at the offsets 1 to 1"));
    assert_eq!(standby.values(), ["0 a", "1 b", "2 c", "3 d"]);
}
