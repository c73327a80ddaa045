//! Reading Kafka's metadata log.

use std::path::Path;

use milena_adoption::kraft::{KraftLog, ReadError, lone_bootstrap_snapshot};
use milena_adoption::release::snapshot;
use milena_metadata::record::RemoveTopicRecord;
use milena_metadata::{MetadataImage, Record};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::{batches, recompute_crc};
use milena_protocol::records::BatchBuilder;
use milena_storage::{Disk, SimDisk};
use uuid::Uuid;

use crate::support::{GOLDEN, assert_says, cluster, feature, golden, in_log, partition, put, read, topic};

const FIRST_SEGMENT: &str = "00000000000000000000.log";
const FIRST_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";
const BEGIN: &[u8] = &[1, 23, 0, 0];
const END: &[u8] = &[1, 24, 0, 0];
const ABORT: &[u8] = &[1, 25, 0, 0];

fn batch(offset: i64, epoch: i32, values: &[&[u8]]) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
    for value in values {
        batch.append(0, None, Some(value), []);
    }
    batch.build().unwrap().into()
}

fn leader_change(offset: i64, epoch: i32) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(epoch).control(true);
    batch.append(0, Some(&ControlRecordType::LeaderChange.key()), Some(&[0, 0]), []).build().unwrap().into()
}

fn creation(name: &str) -> Vec<u8> {
    topic(name, name.as_bytes()[0].into()).encode()
}

/// Reads these segments, after a snapshot at offset 100 in epoch 4 with the topic `t` if `has_snapshot`.
fn read_segments(has_snapshot: bool, segments: &[(i64, &[Vec<u8>])]) -> Result<KraftLog, ReadError> {
    let disk = SimDisk::new(1);
    if has_snapshot {
        let (name, bytes) = snapshot(&cluster(30, partition(&[1], &[1]), &[]), 4, None);
        put(&disk, in_log(&name), bytes);
        put(&disk, in_log("00000000000000000200-0000000009-123.checkpoint.part"), "half");
        put(&disk, in_log("00000000000000000200-0000000009.checkpoint.deleted"), "old");
    }
    for (base_offset, batches) in segments {
        put(&disk, in_log(&format!("{base_offset:020}.log")), batches.concat());
    }
    read(&disk)
}

/// The epoch, the end offset and the names of the topics.
fn summary(log: Result<KraftLog, ReadError>) -> (i32, i64, String) {
    let log = log.unwrap();
    (log.epoch, log.end_offset, log.image.topics.iter().map(|topic| &*topic.name).collect())
}

/// Kafka's snapshots have features in another order, and do not name the broker that got the last producer ids.
fn comparable(mut log: KraftLog) -> KraftLog {
    let mut records = log.image.records();
    for record in &mut records {
        match record {
            Record::RegisterBroker(broker) => broker.features.sort_by(|one, other| one.name.cmp(&other.name)),
            Record::ProducerIds(ids) => (ids.broker_id, ids.broker_epoch) = (-1, -1),
            _ => {}
        }
    }
    log.image = MetadataImage::from_records(&records, log.image.offset, log.image.epoch);
    log
}

#[track_caller]
fn assert_corrupt(log: Result<KraftLog, ReadError>, part: &str) {
    let Err(ReadError::Corrupt(reason)) = log else { panic!("{log:?}") };
    assert_says(&[reason], &[part]);
}

#[test]
fn the_logs_of_real_kafkas_are_read_without_a_write() {
    for (release, level) in GOLDEN.into_iter().zip([7, 21, 30, 33]) {
        let disk = golden(release);
        let before = disk.files();
        let KraftLog { image, voters, .. } = read(&disk).unwrap();
        assert_eq!(disk.files(), before);

        assert_eq!(image.features.metadata_version(), level);
        assert_eq!(
            image.topics.iter().map(|it| (&*it.name, it.partition_count())).collect::<Vec<_>>(),
            [("orders", 2)]
        );
        assert_eq!(&*image.configs.topic("orders")["retention.ms"], "86400000");
        let acls: Vec<_> = image.acls.iter().map(|acl| (&*acl.principal, &*acl.host)).collect();
        assert_eq!(acls, [("User:alice", "*"), ("User:alice", "192.0.2.0/24")][..=usize::from(level == 33)]);
        assert_eq!((image.client_quotas.iter().count(), image.scram.users().count()), (1, usize::from(level > 7)));
        assert_eq!(image.producer_ids.next_producer_id, 1000);
        assert_eq!(
            voters.map(|voters| voters[0].endpoints[0].0.clone()),
            (level >= 30).then(|| "CONTROLLER".to_owned())
        );
    }
}

#[test]
fn a_snapshot_of_a_real_kafka_equals_the_replay_of_its_log() {
    for release in GOLDEN {
        let disk = golden(release);
        let with_snapshot = read(&disk).unwrap();
        for path in disk.files().keys().filter(|path| path.extension().unwrap() == "checkpoint") {
            disk.remove_file(path).unwrap();
        }

        assert_eq!(comparable(read(&disk).unwrap()), comparable(with_snapshot), "{release}");
    }
}

#[test]
fn a_kafka_that_never_started_has_its_bootstrap_records() {
    assert_eq!(summary(read(&SimDisk::new(1))), (0, 0, String::new()));
    for (release, level) in GOLDEN.into_iter().zip([7, 21, 30, 33]) {
        let disk = golden(release);
        let is_of_format = |path: &Path| path.ends_with("bootstrap.checkpoint") || path.ends_with(FIRST_SNAPSHOT);
        for path in disk.files().keys().filter(|path| !is_of_format(path)) {
            disk.remove_file(path).unwrap();
        }
        let log = read(&disk).unwrap();
        assert_eq!((log.end_offset, log.image.features.metadata_version()), (0, level));
        assert_eq!(lone_bootstrap_snapshot(&disk, Path::new("/data")), None, "{release}");
    }
}

/// Each controller has bootstrap records of its own. A user that only a follower was formatted with does not exist.
#[test]
fn the_bootstrap_records_of_kafka_4_4_count_only_until_the_log_has_metadata() {
    let disk = golden("4.4.0-formatted");
    assert_eq!(read(&disk).unwrap().image.scram.users().count(), 1);
    assert_eq!(lone_bootstrap_snapshot(&disk, Path::new("/data")), Some(in_log(FIRST_SNAPSHOT)));

    put(&disk, in_log(FIRST_SEGMENT), batch(0, 1, &[&feature("metadata.version", 30).encode()]));
    assert_eq!(read(&disk).unwrap().image.records(), [feature("metadata.version", 30)]);
    assert_eq!(lone_bootstrap_snapshot(&disk, Path::new("/data")), None);
}

#[test]
fn a_log_that_is_cut_at_any_byte_ends_with_its_last_whole_batch() {
    let whole = golden("3.3.2").bytes(&in_log(FIRST_SEGMENT)).unwrap();
    let disk = SimDisk::new(1);
    for len in 0..=whole.len() {
        let expected = batches(&whole[..len]).map_while(Result::ok).last().map_or(0, |it| it.header().next_offset());
        put(&disk, in_log(FIRST_SEGMENT), &whole[..len]);
        assert_eq!(read(&disk).unwrap().end_offset, expected, "{len}");
    }

    put(&disk, in_log(FIRST_SEGMENT), &whole);
    let expected = read(&disk);
    put(&disk, in_log(FIRST_SEGMENT), [whole, vec![0; 300_000]].concat());
    assert_eq!(read(&disk), expected);
}

#[test]
fn a_snapshot_that_is_cut_at_any_byte_is_damaged() {
    let (name, whole) = snapshot(&cluster(30, partition(&[1], &[1]), &[]), 4, None);
    let disk = SimDisk::new(1);
    for len in 0..whole.len() {
        put(&disk, in_log(&name), &whole[..len]);
        assert_corrupt(read(&disk), &name);
    }
}

#[test]
fn a_changed_byte_before_the_last_batch_is_damage() {
    let (first, last) =
        ([leader_change(0, 1), batch(1, 1, &[&creation("a")])].concat(), batch(2, 1, &[&creation("b")]));
    for index in 0..first.len() {
        let mut changed = first.clone();
        changed[index] ^= 0x10;
        assert_corrupt(read_segments(false, &[(0, &[changed, last.clone()])]), FIRST_SEGMENT);
    }
}

#[test]
fn changed_bytes_with_a_valid_checksum_never_panic() {
    let files = golden("4.3.1").files();
    let (path, whole) = files
        .iter()
        .rfind(|(path, _)| path.starts_with(in_log("")) && path.extension().unwrap() == "checkpoint")
        .unwrap();
    let disk = SimDisk::new(1);
    let mut start = 0;
    for size in batches(whole).map(|batch| batch.unwrap().bytes().len()) {
        for index in start + 21..start + size {
            let mut changed = whole.clone();
            changed[index] = [0, 0x7f, 0xff, changed[index] ^ 1][index % 4];
            recompute_crc(&mut changed[start..start + size]);
            put(&disk, path, changed);
            if let Ok(Ok(image)) = read(&disk).map(|log| milena_adoption::adopt::image(&log)) {
                snapshot(&image, 1, None);
            }
        }
        start += size;
    }
}

#[test]
fn a_gap_or_a_torn_batch_between_segments_is_damage() {
    let first = batch(0, 1, &[&creation("a")]);
    let second = |offset| [batch(offset, 1, &[&creation("b")])];
    let sound = [first.clone()];
    assert_eq!(summary(read_segments(false, &[(0, &sound), (1, &second(1))])), (1, 2, "ab".into()));
    assert_corrupt(read_segments(false, &[(0, &sound), (2, &second(2))]), "offset 2 where offset 1 is expected");
    assert_corrupt(read_segments(false, &[(0, &[first[..30].to_vec()]), (1, &[])]), "at byte 0");
    assert_corrupt(read_segments(false, &[(1, &second(1))]), "offset 1 where offset 0 is expected");
    assert_corrupt(read_segments(true, &[(101, &second(101))]), "offset 101 where offset 100 is expected");
}

#[test]
fn the_log_counts_from_the_end_of_the_snapshot() {
    let (a, b) = (creation("a"), creation("b"));
    let check = |batches: &[Vec<u8>]| summary(read_segments(true, &[(0, &[vec![1; 99]]), (99, batches)]));
    assert_eq!(check(&[]), (4, 100, "t".into()));
    assert_eq!(check(&[batch(99, 4, &[&a, &b]), leader_change(101, 6)]), (6, 102, "bt".into()));
    assert_eq!(check(&[batch(99, 3, &[&a, &b])]), (4, 100, "t".into()), "a log that has diverged");
}

#[test]
fn only_a_transaction_that_has_ended_counts() {
    let (a, b, c) = (creation("a"), creation("b"), creation("c"));
    let check = |values: &[&[u8]]| read_segments(false, &[(0, &[batch(0, 1, &[&a, BEGIN, &b]), batch(3, 1, values)])]);
    assert_eq!(summary(check(&[END, &c])), (1, 5, "abc".into()));
    assert_eq!(summary(check(&[ABORT, &c])), (1, 5, "ac".into()));
    assert_eq!(summary(check(&[&c])), (1, 4, "a".into()));
    assert_corrupt(check(&[BEGIN]), "type 23 at offset 3");
    assert_corrupt(check(&[END, END]), "type 24 at offset 4");
}

#[test]
fn unknown_records_and_an_unfinished_migration_are_refused() {
    let check = |values: &[&[u8]]| read_segments(false, &[(0, &[batch(0, 1, values)])]);
    let guard = Record::Guard.encode();
    let cases: [(&[u8], _); 6] = [
        (&[1, 30, 0, 0], "type 30"),
        (&[1, 3, 3, 0], "version 3"),
        (&[1, 23, 1, 0], "type 23"),
        (&guard, "type 20002"),
        (&[1, 21, 0, 1, 0], "migration"),
        (&[1, 21, 0, 2, 0], "migration"),
    ];
    for (value, part) in cases {
        let Err(ReadError::Refused(refusal)) = check(&[value]) else { panic!("{value:?}") };
        assert_says(&[refusal], &[part]);
    }
    assert!(check(&[&[1, 21, 0, 1, 0], &[1, 21, 0, 3, 0]]).is_ok());
}

#[test]
fn replay_is_as_tolerant_as_kafkas() {
    let check = |records: &[Record]| {
        let values: Vec<_> = records.iter().map(Record::encode).collect();
        read_segments(false, &[(0, &[batch(0, 1, &values.iter().map(Vec::as_slice).collect::<Vec<_>>())])])
    };
    let records = read(&golden("3.9.1")).unwrap().image.records();
    let Some(Record::AccessControlEntry(acl)) = records.into_iter().find(|record| record.api_key() == 18) else {
        panic!()
    };
    let mut twin = acl.clone();
    twin.id = Uuid::from_u128(5);

    let log = check(&[
        Record::AccessControlEntry(acl.clone()),
        Record::AccessControlEntry(twin),
        Record::RemoveAccessControlEntry { id: acl.id },
        Record::RemoveDelegationToken { token_id: "expired".into() },
        feature("kraft.version", 1),
    ]);
    let image = log.unwrap().image;
    assert_eq!((image.acls.iter().count(), image.features.iter().count()), (1, 0));

    assert_corrupt(check(&[Record::Partition(partition(&[1], &[1]))]), "contradicts");
    assert_corrupt(check(&[Record::RemoveTopic(RemoveTopicRecord { topic_id: Uuid::from_u128(5) })]), "contradicts");
    assert_corrupt(check(&[topic("a", 1), topic("a", 2)]), "contradicts");
}

#[test]
fn a_disk_that_cannot_be_read_is_a_refusal() {
    let disk = golden("3.9.1");
    disk.fail_read_after(1);
    let Err(ReadError::Refused(refusal)) = read(&disk) else { panic!("the read has not failed") };
    assert_says(&[refusal], &["cannot be read"]);
}
