//! Joining a running Kafka, and leaving it.

use milena_adoption::join::{check, check_withheld};
use milena_metadata::record::{PartitionRecord, RegisterBrokerRecord};
use milena_metadata::{LOST_DIRECTORY, Record};
use uuid::Uuid;

use crate::support::{assert_says, broker, cluster, config, partition};

#[test]
fn an_old_level_and_a_tiered_topic_forbid_joining() {
    let refusals = |level, more: &[Record]| check(&cluster(level, partition(&[1], &[1]), more)).refusals;
    assert_says(&refusals(21, &[]), &[]);
    assert_says(&refusals(20, &[]), &["joining needs 21"]);
    assert_says(&refusals(21, &[config(2, "t", "remote.storage.enable", "true")]), &["tiered storage"]);
}

/// Kafka would create an empty log for a last leader whose disk was replaced, and then elect it.
#[test]
fn a_replica_that_has_lost_records_must_be_in_sync_before_the_broker_leaves() {
    let [disk, replaced] = [500, 501].map(Uuid::from_u128);
    let refusals = |directory, isr: &[i32], last_leader: &[i32]| {
        let last_known_elr = Some(last_leader.to_vec());
        let partition =
            PartitionRecord { directories: vec![directory, disk], last_known_elr, ..partition(&[1, 2], isr) };
        let registered = Record::RegisterBroker(RegisterBrokerRecord { log_dirs: vec![disk], ..broker(1) });
        check_withheld(&cluster(30, partition, &[registered]), 1).refusals
    };
    for directory in [LOST_DIRECTORY, replaced] {
        assert_says(&refusals(directory, &[], &[1]), &["t-0"]);
        assert_says(&refusals(directory, &[1], &[]), &["t-0"]);
        assert_says(&refusals(directory, &[2], &[]), &[]);
    }
    assert_says(&refusals(disk, &[], &[1]), &[]);
}

/// Milena cannot serve such a replica, so Kafka is the only way out for the last copy.
#[test]
fn a_replica_of_a_tiered_topic_does_not_keep_the_broker_from_leaving() {
    let disk = Uuid::from_u128(500);
    let last_copy = PartitionRecord { directories: vec![LOST_DIRECTORY, disk], ..partition(&[1, 2], &[1]) };
    let registered = Record::RegisterBroker(RegisterBrokerRecord { log_dirs: vec![disk], ..broker(1) });
    let image = cluster(30, last_copy, &[registered, config(2, "t", "remote.storage.enable", "true")]);
    assert_says(&check_withheld(&image, 1).refusals, &[]);
}
