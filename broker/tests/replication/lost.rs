//! A replica has lost its oldest segments. Its records are lost, not deleted, while another broker may have a copy.

use std::fs;

use milena_test_nodes::{Process, phrases};

use super::*;
use crate::small_disk::SmallDisk;

/// No record expires, and a deleted log goes at once.
pub(super) const KEEPING: &str = "log.retention.ms=-1\nlog.segment.delete.delay.ms=0\n";
/// A broker that is no controller, so that the quorum does not need it.
pub(super) const FOURTH: i32 = 4;

/// Three controllers and [`FOURTH`].
pub(super) fn four_brokers(keys: &str) -> Cluster {
    let mut cluster = Cluster::configure(keys);
    assert_eq!(cluster.add_broker(), FOURTH);
    cluster.set(FOURTH, keys);
    cluster.start_all();
    cluster
}

/// The text of all that a broker has quarantined.
pub(super) fn quarantined(cluster: &Cluster, id: i32) -> String {
    let all = milena_storage::quarantine::list(&milena_storage::OsDisk, &cluster.log_dir(id)).unwrap();
    let files = all.into_iter().flat_map(|it| it.segments);
    files.map(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned()).collect()
}

/// Broker 1 is the last in-sync replica, and restarts without its first record.
fn lead_without_head(cluster: &mut Cluster) {
    cluster.until_in_sync(&[1]);
    cluster.stop(1);
    cluster.lose_first_batch(1);
    cluster.start(1);
    cluster.until_printed(1, "may have the missing oldest records");
}

/// Only the leader's memory knew that it had given records up. After an election or a restart, the old replica took them for
/// expired ones, and deleted the last copy.
#[test]
fn the_last_copy_of_given_up_records_is_quarantined_after_elections_and_restarts() {
    let mut cluster = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    cluster.signal(FOURTH, "STOP");
    lead_without_head(&mut cluster);
    cluster.reassign(&[1, 3]);
    cluster.until_in_sync(&[1, 3]);
    cluster.until_printed(1, "of t-0 are lost");
    for id in [1, 3] {
        cluster.restart(id);
        cluster.until_in_sync(&[1, 3]);
    }
    cluster.reassign(&[2]);
    cluster.until_in_sync(&[2]);
    assert_eq!(cluster.error_of_first_fetch(2), ResponseError::OffsetOutOfRange.code(), "readers go on");

    cluster.signal(FOURTH, "CONT");
    cluster.until_printed(FOURTH, "the partition has lost the offsets 0");
    cluster.restart(FOURTH);
    assert!(quarantined(&cluster, FOURTH).contains("first"));
    cluster.doctor_says(&["old-log-kept", "on broker 4"]);
}

/// The replica returned to a leader with a higher log start, and deleted its copy as retention would.
#[test]
fn an_assigned_replica_quarantines_the_records_that_the_operator_has_given_up() {
    let mut cluster = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    cluster.stop(FOURTH);
    lead_without_head(&mut cluster);
    let (_, said) = cluster.verify("--partition 0 --prefer 1");
    assert!(said.contains("declared the offsets 0"), "{said}");
    cluster.restart(1);

    cluster.start(FOURTH);
    cluster.until_in_sync(&[1, FOURTH]);
    assert_eq!(cluster.produce("fourth"), 3);
    until("the follower has the leader's log start", || {
        (cluster.error_of_first_fetch(FOURTH) == ResponseError::OffsetOutOfRange.code()).then_some(())
    });
    assert!(quarantined(&cluster, FOURTH).contains("first"));
}

/// A log whose only segment was empty ignored the evidence of its loss. It led, and the other replica deleted all records.
#[test]
fn a_log_that_keeps_only_an_empty_segment_gets_its_records_back() {
    let mut cluster = Cluster::start_with(KEEPING).with_records(&[1, 2]);
    cluster.stop(1);
    for extension in ["log", "index", "timeindex"] {
        let file = |offset: i64| cluster.log_of(1, 0).join(format!("{offset:020}.{extension}"));
        fs::remove_file(file(0)).unwrap();
        fs::write(file(3), "").unwrap();
    }
    cluster.start(1);
    until("broker 1 leads", || {
        cluster.try_run("leader-election --election-type preferred --topic t --partition 0");
        cluster.partition().filter(|it| it.leader_id == 1)
    });
    assert_eq!(cluster.error_of_first_fetch(1), 0, "the records count as deleted");
    assert_eq!(cluster.values(), ["0 first", "1 second", "2 third"]);
}

/// Broker 1 leads without the first record of partition 0, and the replica that has it is stopped. Partition 1 is whole. A reader
/// that has its record `whole` has begun to fetch.
fn awaiting_the_oldest_record() -> Cluster {
    let internal = "offsets.topic.num.partitions=1\nshare.coordinator.state.topic.num.partitions=1\n\
                    group.initial.rebalance.delay.ms=0\ngroup.share.heartbeat.interval.ms=500\n\
                    group.share.min.heartbeat.interval.ms=500";
    let mut cluster = four_brokers(&format!("{KEEPING}{internal}"));
    cluster.create_partitions(TOPIC, 2, &[1, FOURTH]);
    cluster.until_in_sync(&[1, FOURTH]);
    _ = ["first", "second", "third"].map(|value| cluster.produce(value));
    let mut whole = produce_request(BatchBuilder::new(), -1, "whole");
    whole.topic_data[0].partition_data[0].index = 1;
    until("the record is acknowledged", || {
        let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &whole)?;
        (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
    });

    cluster.stop(FOURTH);
    lead_without_head(&mut cluster);
    cluster
}

fn check_reads_all(mut cluster: Cluster, command: &str) {
    let mut reader = Process::spawn("reader", &mut cluster.command(command));
    reader.until_printed("whole");
    cluster.start(FOURTH);
    reader.until_printed("third");
    assert_eq!(reader.stdout(), "whole\nfirst\nsecond\nthird\n", "the reader has skipped lost records");
}

/// The earliest offset was that of the first segment that was left, so the consumer skipped records without an error.
#[test]
fn a_consumer_from_the_beginning_waits_for_lost_records() {
    check_reads_all(awaiting_the_oldest_record(), "console-consumer --topic t --from-beginning");
}

/// The share partition moved its start to the first segment that was left.
#[test]
fn a_share_group_waits_for_lost_records() {
    let cluster = awaiting_the_oldest_record();
    cluster.run(
        "configs --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest",
    );
    check_reads_all(cluster, "console-share-consumer --topic t --group workers");
}

/// The mirror took the loss for retention. It deleted records that its source got back two seconds later, and showed no lag.
#[test]
fn a_mirror_keeps_the_records_that_its_source_has_lost() {
    let mut source = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    source.create_partitions("expiring", 1, &[1]);
    let mut standby = Cluster(support::lone_node(KEEPING));
    standby.start(1);
    let config = standby.dir().join("source.properties");
    fs::write(&config, format!("bootstrap.servers={}", source.address(1))).unwrap();
    standby.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", config.display()));
    standby.run("cluster-mirrors --mirror old --start --topics t|expiring");
    until("the mirror has all records", || standby.has(1, "third").then_some(()));

    source.stop(FOURTH);
    lead_without_head(&mut source);
    for value in ["fourth", "fifth"] {
        source.produce(value);
        until("the mirror has the record", || standby.has(1, value).then_some(()));
    }

    // The mirror follows the log starts of all its partitions in rounds. Two deletions in another topic show that a round has passed.
    let deletion = source.dir().join("deletion.json");
    for start in 1..=2 {
        source.run("producer-perf-test --topic expiring --num-records 1 --record-size 1 --throughput -1");
        let end_of = |time: &str| standby.try_run(&format!("get-offsets --topic expiring --time {time}")).stdout;
        until("the mirror has the record", || (end_of("latest") == format!("expiring:0:{start}\n")).then_some(()));
        let partition = format!(r#"{{"topic":"expiring","partition":0,"offset":{start}}}"#);
        fs::write(&deletion, format!(r#"{{"version":1,"partitions":[{partition}]}}"#)).unwrap();
        source.run(&format!("delete-records --offset-json-file {}", deletion.display()));
        until("the mirror has deleted it", || (end_of("earliest") == end_of("latest")).then_some(()));
    }
    assert_eq!(standby.error_of_first_fetch(1), 0, "the mirror has deleted its copy");
    assert_eq!(standby.values()[..3], ["0 first", "1 second", "2 third"]);
}

/// Brokers 1 and 2 have three records. The first is so large that a low rate or a small disk holds up its repair.
fn with_large_head(keys: &str) -> Cluster {
    put_large_head(Cluster::start_with(&format!("{KEEPING}{keys}")))
}

fn put_large_head(cluster: Cluster) -> Cluster {
    cluster.create_partitions(TOPIC, 1, &[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    _ = [&"first".repeat(180_000), "second", "third"].map(|value| cluster.produce(value));
    cluster
}

/// An operator had removed old segments to free a disk. A preferred election made that broker the leader, the doctor said nothing,
/// and a reassignment away from it never ended.
#[test]
fn a_replica_without_its_oldest_segment_replicates_but_does_not_lead() {
    let mut cluster = with_large_head("log.repair.max.bytes.per.second=1024");
    cluster.stop(1);
    cluster.lose_first_batch(1);
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);

    cluster.try_run("leader-election --election-type preferred --topic t --partition 0");
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("2"));
    assert_eq!(cluster.produce("fourth"), 3);
    assert_eq!(cluster.until_in_sync(&[1, 2]).leader_id, 2, "an incomplete replica leads");
    cluster.doctor_says(&["partition-damaged", "t-0 on broker 1", "oldest segments"]);
    assert!(!cluster.has(1, "first"), "the repair has ended too early for this test");

    cluster.reassign(&[3, 2]);
    cluster.until_in_sync(&[2, 3]);
    assert!(cluster.has(3, "first"));
    until("the replica has left broker 1", || (!cluster.log_of(1, 0).exists()).then_some(()));
}

/// At the first rate, the large record takes a quarter of an hour.
#[test]
fn a_higher_rate_speeds_up_a_repair_that_has_begun() {
    let mut cluster = with_large_head("log.repair.max.bytes.per.second=1024");
    cluster.stop(1);
    cluster.lose_first_batch(1);
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);
    // Nothing shows that the copy has begun.
    std::thread::sleep(Duration::from_secs(1));
    assert!(!cluster.has(1, "first"));

    cluster.run(
        "configs --entity-type brokers --entity-default --alter --add-config log.repair.max.bytes.per.second=10000000",
    );
    until("the repair ends", || cluster.has(1, "first").then_some(()));
}

/// An operator had removed old segments to free a disk. The broker copied them back until the disk was full, again and again.
#[test]
#[ignore = "needs root"]
fn a_repair_waits_for_disk_space() {
    let mut cluster = Cluster::configure(KEEPING);
    let disk = SmallDisk::mount(cluster.log_dir(1));
    cluster.start_all();
    let mut cluster = put_large_head(cluster);
    cluster.stop(1);
    cluster.lose_first_batch(1);
    // The record would fit into the 3 MiB that are left, but a repair leaves a twentieth of the disk free.
    let space = rustix::fs::statvfs(&disk.0).unwrap();
    let ballast = disk.0.join("ballast");
    fs::write(&ballast, vec![0; (space.f_bavail * space.f_frsize) as usize - (3 << 20)]).unwrap();
    cluster.start(1);

    cluster.doctor_says(&["t-0 on broker 1", "bytes of disk space", "reassign the partition"]);
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.produce("fourth"), 3);
    assert!(!cluster.has(1, "first"), "the repair has filled the disk");

    fs::remove_file(ballast).unwrap();
    until("the repair ends", || cluster.has(1, "first").then_some(()));
}

/// `milena verify` named `--prefer 1` as the only way out. The sound replica then deleted its records, and quarantined nothing.
#[test]
fn preferring_a_replica_without_its_oldest_segment_deletes_no_records_of_a_sound_one() {
    let mut cluster = with_large_head("");
    cluster.stop(2);
    lead_without_head(&mut cluster);
    cluster.limit_files(1, Some(512 << 10));
    cluster.start(2);
    until("the sound replica leads", || cluster.partition().filter(|it| it.leader_id == 2));

    let (code, said) = cluster.verify("--partition 0 --prefer 1");
    assert!(
        code == 1 && !said.contains(phrases::DECLARED_LOST) && !said.contains(phrases::DECLARED_LOST_NOTE),
        "{said}"
    );
    assert_eq!(cluster.produce("fourth"), 3);
    assert_eq!(cluster.served(2, TOPIC).unwrap().unwrap().len(), 4);

    cluster.limit_files(1, None);
    cluster.until_in_sync(&[1, 2]);
    let (code, said) = cluster.verify("");
    assert!(code == 0 && cluster.has(1, "first"), "{said}");
}

/// The node called a wrong index "damage that cannot be repaired", although an index needs no source.
#[test]
fn a_single_node_rebuilds_a_wrong_index() {
    let mut cluster = Cluster(support::lone_node(&format!("{KEEPING}log.roll.ms=1")));
    cluster.start(1);
    cluster.create_partitions(TOPIC, 1, &[1]);
    for number in 0..6 {
        cluster.produce(&number.to_string().repeat(5_000));
    }
    // A later timestamp closes the segment.
    _ = ["a", "b"].map(|key| cluster.put(key, Some("later")));
    let written = cluster.served(1, TOPIC);
    cluster.stop(1);
    let index = cluster.log_of(1, 0).join("00000000000000000000.index");
    let sound = fs::read(&index).unwrap();
    let mut wrong = sound.clone();
    // The position in the second entry.
    wrong[15] ^= 1;
    fs::write(&index, wrong).unwrap();
    cluster.start(1);

    let (code, said) = cluster.verify("");
    assert!(code == 0 && said.contains("t-0 repaired: "), "{said}");
    assert_eq!(fs::read(&index).unwrap(), sound);
    assert_eq!(cluster.served(1, TOPIC), written);
}
