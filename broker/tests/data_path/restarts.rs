//! The metadata of a partition after its only broker has restarted, on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use milena_metadata::record::LEADER_RECOVERED;
use milena_metadata::{PartitionRegistration, UNASSIGNED_DIRECTORY};
use milena_storage::SimDisk;
use milena_storage::disk::Disk as _;
use milena_test_nodes::until;

use crate::support::{InProcess, lone_config};

const MARK_OF_A_CLEAN_STOP: &str = ".kafka_cleanshutdown";

/// A broker in this process with two log dirs, on a disk that outlives it.
fn start(disk: &SimDisk) -> InProcess {
    InProcess::start(lone_config("log.dirs=/a,/b"), disk.clone(), 2)
}

/// The topic's only partition, once the metadata has it as wanted.
fn partition(broker: &InProcess, is_wanted: impl Fn(&PartitionRegistration) -> bool) -> Arc<PartitionRegistration> {
    until("the partition is as wanted", || {
        broker.node().image().topics.partition("t", 0).filter(|it| is_wanted(it)).cloned()
    })
}

/// A disk after a clean stop, and the partition's epoch.
fn disk_with_a_topic() -> (SimDisk, i32) {
    let disk = SimDisk::new(1);
    let running = start(&disk);
    running.connect().create_topic("t", 1, &[]);
    // The broker reports which of its log dirs it has chosen.
    let partition = partition(&running, |partition| partition.directory(1) != Some(UNASSIGNED_DIRECTORY));
    running.stop();
    (disk, partition.partition_epoch)
}

/// The broker never named the epoch of its last run, so each restart counted as a crash: the election was unclean.
#[test]
fn a_broker_that_stopped_cleanly_is_elected_cleanly() {
    let (disk, partition_epoch) = disk_with_a_topic();
    let running = start(&disk);
    let partition = partition(&running, PartitionRegistration::has_leader);
    assert_eq!((partition.leader, &*partition.isr, &*partition.elr), (1, &[1][..], &[][..]));
    assert_eq!((partition.leader_recovery_state, partition.leader_epoch), (LEADER_RECOVERED, 2));
    // One change ends the leadership, one begins it again. After a crash a third one ends the recovery.
    assert_eq!(partition.partition_epoch, partition_epoch + 2);
    running.stop();
}

/// Without the mark in one of its log dirs, the broker may have lost records there. It is elected as the last known leader and
/// must report that it has recovered: it never did, and the partition stayed in recovery.
#[test]
fn a_broker_that_crashed_is_elected_uncleanly_and_reports_its_recovery() {
    let (disk, partition_epoch) = disk_with_a_topic();
    disk.remove_file(&Path::new("/b").join(MARK_OF_A_CLEAN_STOP)).unwrap();
    let running = start(&disk);
    let partition =
        partition(&running, |partition| partition.has_leader() && partition.leader_recovery_state == LEADER_RECOVERED);
    assert_eq!((partition.leader, &*partition.isr, partition.leader_epoch), (1, &[1][..], 2));
    assert_eq!(partition.partition_epoch, partition_epoch + 3);
    running.stop();
}
