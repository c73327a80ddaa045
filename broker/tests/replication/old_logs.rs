//! The check before a broker deletes a log that a reassignment has taken from it.

use super::lost::{FOURTH, KEEPING, four_brokers, quarantined};
use super::mirrored_losses::lose_compacted_batches;
use super::*;

fn until_deleted(cluster: &Cluster, id: i32) {
    until("the old log is gone", || {
        (!cluster.log_of(id, 0).exists() && cluster.lying_in(id, "-delete").is_empty()).then_some(())
    });
    assert_eq!(cluster.lying_in(id, "-stray"), [""; 0]);
}

/// The leader read its log 49 times to check the partial copy, which then became a stray.
#[test]
fn the_log_of_a_cancelled_newcomer_is_deleted_without_a_check() {
    let small_fetches = "replica.fetch.max.bytes=1000\nreplication.quota.window.size.seconds=3600";
    let cluster = Cluster::start_with(&format!("{KEEPING}{small_fetches}"));
    cluster.create_partitions(TOPIC, 1, &[1]);
    cluster.alter_config(ConfigResourceType::Topic, "follower.replication.throttled.replicas", Some("*"));
    cluster.alter_config(ConfigResourceType::Broker, "follower.replication.throttled.rate", Some("0"));
    for number in 0..10 {
        cluster.produce(&format!("{number}{}", "x".repeat(900)));
    }
    cluster.reassign(&[1, 2]);
    until("the newcomer has a record", || cluster.has(2, "0xxx").then_some(()));
    // No check of this record could succeed.
    cluster.damage(1, "0xxx");

    let partition = ReassignablePartition::default().with_replicas(None);
    let topic = ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let cancel = AlterPartitionReassignmentsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
    let answer: AlterPartitionReassignmentsResponse =
        cluster.call(1, ApiKey::AlterPartitionReassignments, 0, &cancel).unwrap();
    assert_eq!(answer.responses[0].partitions[0].error_code, 0);
    until_deleted(&cluster, 2);
}

/// The check asked only the new replica. That broker was stopped, and the log became a stray beside a healthy leader.
#[test]
fn any_in_sync_replica_confirms_an_old_log() {
    let mut cluster = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    cluster.signal(FOURTH, "STOP");
    cluster.reassign(&[1, 3]);
    cluster.until_in_sync(&[1, 3]);
    cluster.stop(3);

    cluster.signal(FOURTH, "CONT");
    until_deleted(&cluster, FOURTH);
}

/// The broker renamed an old log to `-stray` if no replica responded, and never checked it again.
#[test]
fn an_unverified_old_log_waits_and_the_doctor_shows_it() {
    let mut cluster = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    cluster.signal(FOURTH, "STOP");
    cluster.reassign(&[1]);
    cluster.until_in_sync(&[1]);
    cluster.stop(1);

    cluster.signal(FOURTH, "CONT");
    cluster.doctor_says(&["old-log-unverified", "on broker 4", "-delete uses "]);
    cluster.restart(FOURTH);
    cluster.doctor_says(&["old-log-unverified", "on broker 4"]);
    assert_eq!(cluster.lying_in(FOURTH, "-delete").len(), 1);

    cluster.start(1);
    until_deleted(&cluster, FOURTH);
    until("the doctor is content", || {
        (!cluster.try_run("doctor --json").stdout.contains("old-log-unverified")).then_some(())
    });
}

/// If a small log waits behind a large one, its tombstones may expire. The broker then cannot verify it, and keeps it as a stray.
#[test]
fn a_small_old_log_does_not_wait_for_the_check_of_a_large_one() {
    // The large log takes more than five minutes at this rate.
    let cluster = Cluster::start_with(&format!("{KEEPING}log.repair.max.bytes.per.second=50000"));
    cluster.create_partitions("large", 1, &[1, 2]);
    cluster.run("producer-perf-test --topic large --num-records 200 --record-size 100000 --throughput -1");
    let cluster = cluster.with_records(&[1, 2]);

    let plan = cluster.dir().join("plan.json");
    std::fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"large","partition":0,"replicas":[1]}]}"#).unwrap();
    cluster.run(&format!("reassign-partitions --execute --reassignment-json-file {}", plan.display()));
    let large = until("the large log has left broker 2", || cluster.lying_in(2, "-delete").pop());

    cluster.reassign(&[1]);
    until("only the large log is left", || {
        (!cluster.log_of(2, 0).exists() && cluster.lying_in(2, "-delete") == [large.as_str()]).then_some(())
    });
    assert_eq!(cluster.lying_in(2, "-stray"), [""; 0]);
}

/// After one loss, each later reassignment left a full copy of the compacted log as a stray.
#[test]
fn only_an_old_log_from_before_a_loss_is_quarantined() {
    let keys = format!("{KEEPING}log.cleanup.policy=compact\nlog.cleaner.enable=false\nlog.roll.ms=1");
    let mut cluster = four_brokers(&keys);
    cluster.create_partitions(TOPIC, 1, &[1, FOURTH]);
    cluster.until_in_sync(&[1, FOURTH]);
    _ = ["a", "gone", "survivor", "also gone", "b"].map(|key| cluster.put(key, Some(key)));
    cluster.signal(FOURTH, "STOP");
    cluster.reassign(&[1]);
    cluster.until_in_sync(&[1]);

    // The lost range covers the batch between these two.
    lose_compacted_batches(&cluster, &[1, 3], 3);

    cluster.reassign(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.reassign(&[1]);
    cluster.until_in_sync(&[1]);
    until_deleted(&cluster, 2);

    cluster.signal(FOURTH, "CONT");
    cluster.until_printed(FOURTH, "the partition has lost the offsets 1 to 3");
    until("the last copy is quarantined", || quarantined(&cluster, FOURTH).find("also gone"));
}
