//! A compacted log is repaired by a rebuild: a copy of one replica's whole log replaces it, and the old directory is quarantined.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, GroupId, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::aged::COMPACTING;
use super::lost::{FOURTH, KEEPING, four_brokers, quarantined};
use milena_test_nodes::phrases;

use super::*;

const OFFSETS: &str = "__consumer_offsets";
const GROUPS: i64 = 10;
/// Each batch of such a broker stays in its own segment.
pub(super) const NO_CLEANER: &str = "log.cleaner.enable=false";

/// The segments in a directory, the oldest first.
fn segments(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut segments: Vec<_> = files.filter(|path| path.extension().is_some_and(|it| it == "log")).collect();
    segments.sort();
    segments
}

pub(super) fn remove_segment(segment: &Path, extensions: &[&str]) {
    for extension in extensions {
        fs::remove_file(segment.with_extension(extension)).unwrap();
    }
}

/// Changes the last byte of this value in the log of a broker.
pub(super) fn corrupt(cluster: &Cluster, id: i32, value: &str) {
    let find = |path: PathBuf| {
        let position = fs::read(&path).unwrap().windows(value.len()).position(|it| it == value.as_bytes())?;
        Some((path, position + value.len() - 1))
    };
    let (path, position) = segments(&cluster.log_of(id, 0)).into_iter().find_map(find).unwrap();
    fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(b"#", position as u64).unwrap();
}

/// A compacted topic with `min.insync.replicas=1`. Tombstones stay, so a cleaner that has caught up changes no file.
fn compacted(replicas: &[i32], without_cleaner: &[i32]) -> Cluster {
    let mut cluster = Cluster::configure(&format!("{COMPACTING}log.cleaner.delete.retention.ms=86400000"));
    for id in without_cleaner {
        cluster.set(*id, NO_CLEANER);
    }
    cluster.start_all();
    cluster.create_partitions(TOPIC, 1, replicas);
    cluster.until_in_sync(replicas);
    cluster
}

/// Waits until a replica serves this value as the last one of its key.
fn until_serves(cluster: &Cluster, id: i32, key: &str, value: &str) {
    until("the replica serves the value", || cluster.values_of(id, key).pop()?.filter(|it| it == value));
}

fn check_equal(cluster: &Cluster) {
    let (code, said) = cluster.verify("");
    assert_eq!(code, 0, "{said}");
}

/// Broker 2 had lost a tombstone. The leader took the offsets around a corrupt batch from it, with the value that was deleted.
#[test]
fn a_repair_does_not_bring_a_deleted_key_back() {
    let mut cluster = compacted(&[1, 2, 3], &[2]);
    cluster.put("key", Some("deleted"));
    cluster.put("other", Some("neighbour"));
    let tombstone = cluster.put("key", None);
    cluster.compact(1, 2);
    cluster.stop(2);
    remove_segment(&cluster.log_of(2, 0).join(format!("{tombstone:020}")), &["log", "index", "timeindex"]);
    cluster.start(2);
    cluster.until_in_sync(&[1, 2, 3]);
    let (code, said) = cluster.verify("");
    assert!(code == 1 && said.contains("1 different"), "{said}");

    corrupt(&cluster, 1, "neighbour");
    cluster.verify("");
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 3");
    until_serves(&cluster, 1, "other", "neighbour");
    assert_eq!(cluster.values_of(1, "key").pop(), Some(None));
    assert_eq!(cluster.lying_in(1, "-stray").len(), 1);
    assert!(quarantined(&cluster, 1).contains("neighbou#"));

    let (code, said) = cluster.verify("--partition 0 --prefer 1");
    assert_eq!(code, 0, "{said}");
    assert_eq!(cluster.values_of(2, "key").pop(), Some(None));
}

/// A consumer met the later block. The repair failed at the earlier one without recording it, and the replica stayed offline.
#[test]
fn a_log_with_two_corrupt_blocks_is_rebuilt() {
    let mut cluster = compacted(&[1, 2], &[1]);
    let offsets = ["earlier", "between", "later", "last"].map(|value| cluster.put(value, Some(value)));
    cluster.compact(2, 1);
    cluster.stop(1);
    let earlier = &segments(&cluster.log_of(1, 0))[0];
    fs::write(earlier, vec![0; fs::read(earlier).unwrap().len()]).unwrap();
    corrupt(&cluster, 1, "later");
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);

    until("a consumer meets the later block", || {
        let answer: FetchResponse = cluster.call(1, ApiKey::Fetch, 11, &fetch_request(offsets[2], "", 0))?;
        (answer.responses[0].partitions[0].error_code == ResponseError::KafkaStorageError.code()).then_some(())
    });
    cluster.until_printed(1, "t-0 is repaired and online again");
    cluster.put("next", Some("next"));
    for value in ["earlier", "between", "later", "last", "next"] {
        until_serves(&cluster, 1, value, value);
    }
    cluster.until_in_sync(&[1, 2]);
    check_equal(&cluster);
}

/// The source had copied a compacted gap, and named another leader epoch for it. So it did not count as a copy of the same log.
#[test]
fn a_later_copy_is_the_source_of_a_rebuild() {
    let mut cluster = compacted(&[1], &[]);
    cluster.put("kept", Some("before the gap"));
    for value in ["1", "2", "3"] {
        cluster.put("key", Some(value));
        cluster.restart(1);
    }
    cluster.compact(1, 2);
    cluster.reassign(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    check_equal(&cluster);

    corrupt(&cluster, 1, "before the gap");
    check_equal(&cluster);
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 2");
    until_serves(&cluster, 1, "kept", "before the gap");
}

fn group(number: i64) -> GroupId {
    StrBytes::from_string(format!("group-{number}")).into()
}

/// Each group has committed its number. Broker 1 is stopped, and the path is that of a middle segment of its `__consumer_offsets`.
fn with_groups() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::start_with(&format!("{COMPACTING}{NO_CLEANER}"));
    cluster.create_partitions(OFFSETS, 1, &[1, 2]);
    cluster.create_partitions(TOPIC, 1, &[3]);
    for number in 0..GROUPS {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(number);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![row]);
        let request = OffsetCommitRequest::default().with_group_id(group(number)).with_topics(vec![topic]);
        until("the offset is committed", || {
            let answer: OffsetCommitResponse = cluster.call(1, ApiKey::OffsetCommit, 8, &request)?;
            (answer.topics[0].partitions[0].error_code == 0).then_some(())
        });
        // A later timestamp begins a segment.
        std::thread::sleep(Duration::from_millis(3));
    }
    cluster.stop(1);
    let mut all = segments(&cluster.log_dir(1).join(format!("{OFFSETS}-0")));
    let middle = all.swap_remove(all.len() / 2);
    (cluster, middle)
}

/// Makes broker 1 the coordinator, and counts the groups that have their offset there.
fn groups_with_offsets(cluster: &Cluster) -> i64 {
    until("broker 1 coordinates", || {
        cluster.try_run(&format!("leader-election --election-type preferred --topic {OFFSETS} --partition 0"));
        let count = |number| {
            let request = OffsetFetchRequest::default().with_group_id(group(number)).with_topics(None);
            let answer: OffsetFetchResponse = cluster.call(1, ApiKey::OffsetFetch, 7, &request)?;
            let offset = answer.topics.first().map(|topic| topic.partitions[0].committed_offset);
            (answer.error_code == 0).then_some(i64::from(offset == Some(number)))
        };
        (0..GROUPS).map(count).sum()
    })
}

/// `--prefer` repaired the leader's log, but its coordinator did not load it again.
#[test]
fn all_groups_have_their_offsets_after_the_repair_of_their_coordinator() {
    let (mut cluster, segment) = with_groups();
    remove_segment(&segment, &["log", "index", "timeindex"]);
    cluster.start(1);
    assert!(groups_with_offsets(&cluster) < GROUPS);

    let said = cluster.run(&format!("verify --topic {OFFSETS} --partition 0 --prefer 2"));
    assert_eq!(groups_with_offsets(&cluster), GROUPS);
    assert!(said.contains("Broker 1 has rebuilt"), "{said}");
}

/// The startup removed the indexes without a warning, and the hole passed for the work of compaction.
#[test]
fn indexes_without_their_segment_cause_a_rebuild() {
    let (mut cluster, segment) = with_groups();
    remove_segment(&segment, &["log"]);
    cluster.start(1);
    assert_eq!(groups_with_offsets(&cluster), GROUPS);
    cluster.until_printed(1, "has rebuilt __consumer_offsets-0 from the log of broker 2");
}

/// Each record has its own segment. The tombstone at offset 2 deletes the first one.
fn with_tombstone(keys: &str) -> Cluster {
    let cluster = Cluster::start_with(&format!("{COMPACTING}{NO_CLEANER}\nlog.index.interval.bytes=1\n{keys}"));
    cluster.create_partitions(TOPIC, 1, &[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    for (key, value) in [("key", Some("deleted")), ("a", Some("a")), ("key", None), ("b", Some("b")), ("c", Some("c"))]
    {
        cluster.put(key, value);
    }
    cluster
}

pub(super) fn segment_at(cluster: &Cluster, id: i32, offset: i64) -> PathBuf {
    cluster.log_of(id, 0).join(format!("{offset:020}.log"))
}

/// The startup took the hole for the work of compaction, so the deleted key came back.
#[test]
fn an_emptied_segment_causes_a_rebuild() {
    let mut cluster = with_tombstone("");
    cluster.stop(1);
    let segment = segment_at(&cluster, 1, 2);
    fs::write(&segment, "").unwrap();
    // The entry of a second batch at byte 70.
    fs::write(segment.with_extension("index"), [0, 0, 0, 0, 0, 0, 0, 70]).unwrap();
    cluster.start(1);
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 2");
    until("the key is deleted", || (cluster.values_of(1, "key").pop() == Some(None)).then_some(()));
}

/// The copy lacked the index that showed the loss. After a restart the replica counted as complete, without its tombstone.
#[test]
fn a_corrupt_log_does_not_move_to_another_log_dir() {
    let mut cluster = with_tombstone("log.dirs=DIR,DIR-2");
    let other = |cluster: &Cluster| cluster.dir().join("node-1-2");
    let is_in_first = cluster.log_of(1, 0).exists();
    let (from, to) =
        if is_in_first { (cluster.log_dir(1), other(&cluster)) } else { (other(&cluster), cluster.log_dir(1)) };
    cluster.stop(2);
    cluster.stop(1);
    fs::remove_file(from.join("t-0/00000000000000000002.log")).unwrap();
    cluster.start(1);

    let topic = AlterReplicaLogDirTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default().with_path(to.display().to_string().into()).with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let answer: AlterReplicaLogDirsResponse = cluster.call(1, ApiKey::AlterReplicaLogDirs, 2, &request).unwrap();
    assert_eq!(answer.results[0].partitions[0].error_code, 0);
    cluster.until_printed(1, "start the move between log dirs again after the log is repaired");

    cluster.start(2);
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 2");
    assert!(from.join("t-0").exists());
}

/// Kafka goes on after that. Here a consumer took one replica after the other offline.
#[test]
fn a_segment_that_an_operator_removes_everywhere_is_given_up() {
    let mut cluster = with_tombstone("");
    for id in [2, 1] {
        cluster.stop(id);
        fs::remove_file(segment_at(&cluster, id, 1)).unwrap();
    }
    // A consumer meets the hole while the other replica may still have the records.
    cluster.start(1);
    until("the replica is offline", || {
        (cluster.served(1, TOPIC)? == Err(ResponseError::KafkaStorageError.code())).then_some(())
    });
    cluster.start(2);

    until("the loss is logged", || (cluster.log(1) + &cluster.log(2)).find("The offsets 1 of t-0 are lost"));
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.values(), ["0 deleted", "3 b", "4 c"]);
    until("the replicas are equal", || (cluster.verify("").0 == 0).then_some(()));
}

/// Broker 1 lacks its oldest segment, and is elected uncleanly. Broker 2 is complete, and has `later` records.
fn with_incomplete_leader(later: &[&str]) -> Cluster {
    let mut cluster = with_tombstone("");
    cluster.stop(1);
    for value in later {
        cluster.put(value, Some(value));
    }
    cluster.stop(2);
    remove_segment(&segment_at(&cluster, 1, 0), &["log", "index", "timeindex"]);
    cluster.start(1);
    elect_uncleanly(&cluster, 1);
    cluster.start(2);
    cluster
}

fn elect_uncleanly(cluster: &Cluster, id: i32) {
    until("the broker leads", || {
        cluster.try_run("leader-election --election-type unclean --topic t --partition 0");
        cluster.partition().filter(|it| it.leader_id == id)
    });
}

/// The follower waited for a complete leader to be rebuilt from, and the leader for the follower's oldest records.
#[test]
fn a_replica_that_was_passed_over_repairs_its_incomplete_leader() {
    let mut cluster = with_incomplete_leader(&[]);
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 2");
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.values(), ["0 deleted", "1 a", "3 b", "4 c"]);
}

#[test]
fn the_operator_chooses_between_an_incomplete_leader_and_a_diverged_replica() {
    let mut cluster = with_incomplete_leader(&["later"]);
    cluster.doctor_says(&["partition-damaged", "has different records than this replica", "milena recover-partitions"]);
    cluster.until_planned("Way out: stop broker 1, and elect broker 2.");
    cluster.stop(1);
    elect_uncleanly(&cluster, 2);
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.values(), ["0 deleted", "1 a", "3 b", "4 c", "5 later"]);
}

/// Both replicas are corrupt, each in another batch. `find` makes them notice it.
fn check_operator_restores_service(find: impl FnOnce(&mut Cluster)) {
    let mut cluster = compacted(&[1, 2], &[1, 2]);
    for (key, value) in [("a", "only on 2"), ("b", "only on 1"), ("c", "on both")] {
        cluster.put(key, Some(value));
    }
    corrupt(&cluster, 1, "only on 2");
    corrupt(&cluster, 2, "only on 1");
    find(&mut cluster);
    cluster.doctor_says(&["partition-damaged", "milena recover-partitions"]);
    cluster.until_planned("and declare its corrupt or missing records lost");

    let (_, said) = cluster.verify("--partition 0 --prefer 1");
    assert!(said.contains("Broker 1 declared the offsets 0"), "{said}");
    cluster.until_printed(2, "has rebuilt t-0 from the log of broker 1");
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.put("d", Some("new")), 3);
    for id in 1..=2 {
        for (key, value) in [("b", "only on 1"), ("c", "on both"), ("d", "new")] {
            until_serves(&cluster, id, key, value);
        }
    }
    check_equal(&cluster);
    assert!(quarantined(&cluster, 1).contains("only on #") && quarantined(&cluster, 2).contains("only on 2"));
}

#[test]
fn the_operator_restores_a_partition_whose_replicas_a_scrub_finds_corrupt() {
    check_operator_restores_service(|cluster| {
        let (code, said) = cluster.verify("");
        assert!(code == 1 && said.contains("1 damaged"), "{said}");
    });
}

#[test]
fn the_operator_restores_a_partition_whose_replicas_are_all_offline() {
    check_operator_restores_service(|cluster| {
        for id in [2, 1] {
            cluster.restart(id);
            cluster.until_in_sync(&[1, 2]);
        }
        for (id, offset) in [(2, 1), (1, 0)] {
            until("a consumer meets the corruption", || {
                let answer: FetchResponse = cluster.call(id, ApiKey::Fetch, 11, &fetch_request(offset, "", 0))?;
                (answer.responses[0].partitions[0].error_code == ResponseError::KafkaStorageError.code()).then_some(())
            });
        }
        until("the partition has no leader", || cluster.partition().filter(|it| it.leader_id == -1));
    });
}

#[test]
fn the_operator_restores_a_partition_whose_logs_no_startup_opens() {
    check_operator_restores_service(|cluster| {
        for (id, offset) in [(2, 1), (1, 0)] {
            cluster.stop(id);
            remove_segment(&cluster.log_of(id, 0).join(format!("{offset:020}")), &["index"]);
        }
        cluster.start_all();
        (1..=2).for_each(|id| _ = cluster.until_printed(id, "t-0 stays offline"));
        until("the partition has no leader", || cluster.partition().filter(|it| it.leader_id == -1));
    });
}

/// The replica guessed from its offsets whether the election was unclean. Where it only truncated, it lacked the keys whose older
/// values it had compacted. The new leader's high watermark stands still until the replica is in sync.
#[test]
fn a_replica_that_returns_after_an_unclean_election_is_rebuilt() {
    let mut cluster = compacted(&[1, 2], &[]);
    cluster.put("key", Some("old"));
    cluster.put("kept", Some("x"));
    cluster.stop(2);
    cluster.put("key", Some("acknowledged"));
    cluster.compact(1, 2);
    cluster.stop(1);

    cluster.start(2);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("2"));
    cluster.alter_config(ConfigResourceType::Topic, "unclean.leader.election.enable", Some("true"));
    until("broker 2 leads", || {
        cluster.try_run("leader-election --election-type unclean --topic t --partition 0");
        cluster.partition().filter(|it| it.leader_id == 2)
    });
    cluster.produce_unreplicated("above the high watermark");

    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);
    cluster.until_printed(1, "has rebuilt t-0 from the log of broker 2");
    until_serves(&cluster, 1, "key", "old");
    assert!(quarantined(&cluster, 1).contains("acknowledged"));
    check_equal(&cluster);

    cluster.restart(1);
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.lying_in(1, "-stray").len(), 1, "one election causes one rebuild");
}

impl Cluster {
    /// Sends a record with a key and `acks=1`.
    pub(super) fn produce_unreplicated(&self, value: &str) {
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000, Some(b"unreplicated"), Some(value.as_bytes()), []);
        let request = produce_to(TOPIC, 0, 1, batch.build().unwrap().freeze());
        until("the record is acknowledged", || {
            let answer: ProduceResponse = self.call(self.partition()?.leader_id.0, ApiKey::Produce, 9, &request)?;
            (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }
}

#[test]
fn an_ordinary_failover_causes_no_rebuild() {
    let mut cluster = compacted(&[1, 2, 3], &[]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("2"));
    cluster.put("key", Some("1"));
    cluster.compact(1, 2);

    // The leader dies with a record that it must truncate.
    cluster.signal_all("STOP", &[2, 3]);
    cluster.produce_unreplicated("x");
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start_all();
    for value in ["2", "3"] {
        let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
        cluster.compact(leader, 1);
        cluster.kill(leader);
        cluster.put("key", Some(value));
        cluster.start(leader);
    }

    cluster.until_in_sync(&[1, 2, 3]);
    check_equal(&cluster);
    for id in 1..=3 {
        assert_eq!(cluster.lying_in(id, "-stray"), [""; 0], "on broker {id}");
    }
}

/// Compaction had removed a whole leader epoch before the new leader copied the log. The returning replica truncated that epoch
/// with its commit marker, and kept the transaction open for good.
#[test]
fn a_replica_keeps_a_commit_marker_whose_epoch_its_leader_has_compacted() {
    // A marker has the time of the clock. Its segment closes only if the later records have that too.
    let keys = "log.message.timestamp.type=LogAppendTime\ntransaction.partition.verification.enable=false\n\
                producer.id.expiration.ms=1\nproducer.id.expiration.check.interval.ms=20";
    let mut cluster = four_brokers(&format!("{COMPACTING}{keys}"));
    cluster.create_partitions(TOPIC, 1, &[FOURTH, 2]);
    cluster.until_in_sync(&[2, FOURTH]);
    let mut batch = BatchBuilder::new().producer(7, 0, 0).transactional(true);
    batch.append(1_700_000_000_000, Some(b"key"), Some(b"in the transaction"), []);
    let request = produce_to(TOPIC, 0, -1, batch.build().unwrap().freeze()).with_timeout_ms(60_000);
    let request = request.with_transactional_id(Some(StrBytes::from("id").into()));
    let answer: ProduceResponse = cluster.call(FOURTH, ApiKey::Produce, 9, &request).unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);

    // Compaction keeps this record of the first leader epoch, and removes all records of the second.
    let marker_offset = cluster.put("kept", Some("x")) + 1;
    cluster.restart(FOURTH);
    assert_eq!(cluster.until_in_sync(&[2, FOURTH]).leader_id, 2);
    let topic = WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_transaction_result(true);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(vec![topic])]);
    let answer: WriteTxnMarkersResponse = cluster.call(2, ApiKey::WriteTxnMarkers, 1, &request).unwrap();
    assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, 0);
    // A marker stays until all replicas are known to have compacted beyond it.
    for id in [2, FOURTH, 2, FOURTH] {
        cluster.compact(id, 2);
    }
    cluster.stop(2);

    cluster.put("key", Some("later"));
    until("the marker is gone", || {
        cluster.put("filler", Some("x"));
        let answer: FetchResponse = cluster.call(FOURTH, ApiKey::Fetch, 11, &fetch_request(marker_offset, "", 0))?;
        let bytes = answer.responses[0].partitions[0].records.clone()?;
        (!batches(&bytes).next()?.ok()?.header().attributes.is_control()).then_some(())
    });
    cluster.reassign(&[3, 2]);
    until("broker 3 is in sync", || cluster.partition().filter(|it| it.isr_nodes.contains(&3.into())));
    cluster.stop(FOURTH);
    cluster.start(2);
    cluster.until_in_sync(&[2, 3]);

    let end = cluster.put("key", Some("last")) + 1;
    until("the transaction is complete on broker 2", || {
        let request = fetch_request(0, "", 0).with_isolation_level(1);
        let answer: FetchResponse = cluster.call(2, ApiKey::Fetch, 11, &request)?;
        (answer.responses[0].partitions[0].last_stable_offset == end).then_some(())
    });
    let log = cluster.log(2);
    assert!(!log.contains(&format!("{}t-0", phrases::TRUNCATING)) && !log.contains(phrases::REBUILT), "{log}");
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Only the first startup knew that the log had lost its end. After a second one, it served as the source of a repair.
#[test]
fn a_stale_log_is_no_source_after_a_second_restart() {
    let mut cluster = four_brokers(KEEPING).with_records(&[1, FOURTH]);
    let (log, older) = (cluster.log_of(FOURTH, 0), cluster.dir().join("older"));
    cluster.stop(FOURTH);
    copy_dir(&log, &older);
    cluster.start(FOURTH);
    cluster.until_in_sync(&[1, FOURTH]);
    cluster.produce("fourth");
    cluster.stop(FOURTH);
    cluster.stop(1);
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&older, &log).unwrap();
    cluster.damage(1, "second");
    remove_segment(&segments(&cluster.log_of(1, 0))[0], &["index"]);

    cluster.start(FOURTH);
    cluster.restart(FOURTH);
    cluster.start(1);
    cluster.until_printed(1, "t-0 cannot be repaired yet, because no other replica can be read");
    assert!(!cluster.has(1, "second"));
}

/// Older releases have listed their stale logs only in `milena-logs.older`.
#[test]
fn a_log_that_the_old_file_lists_stays_stale() {
    let mut cluster = four_brokers(COMPACTING);
    cluster.create_topic(&[FOURTH, 3]);
    cluster.put("key", Some("deleted"));
    let (log, older) = (cluster.log_of(3, 0), cluster.dir().join("older"));
    cluster.stop(3);
    copy_dir(&log, &older);
    cluster.start(3);
    cluster.put("key", None);
    until("the tombstone is gone", || {
        cluster.compact(FOURTH, 1);
        cluster.values_of(FOURTH, "key").is_empty().then_some(())
    });
    cluster.stop(3);
    cluster.stop(FOURTH);
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&older, &log).unwrap();
    cluster.start(3);
    cluster.stop(3);

    let [new_file, old_file] = ["integrity", "older"].map(|it| cluster.log_dir(3).join(format!("milena-logs.{it}")));
    let line: serde_json::Value = serde_json::from_slice(&fs::read(&new_file).unwrap()).unwrap();
    fs::write(&old_file, format!("{} 0\n", line["topic_id"].as_str().unwrap())).unwrap();
    fs::remove_file(&new_file).unwrap();

    cluster.start(3);
    assert!(fs::read_to_string(&new_file).unwrap().contains("Unconfirmed") && !old_file.exists());
    cluster.start(FOURTH);
    cluster.until_in_sync(&[3, FOURTH]);
    assert_eq!(cluster.values_of(3, "key"), []);
}
