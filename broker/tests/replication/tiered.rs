//! Tiered storage in a directory. Every record has expired locally when it is written, so it soon exists only in the store.

use std::fs;
use std::path::Path;

use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ListOffsetsRequest, ListOffsetsResponse,
};

use super::*;

mod accidents;
mod objects;

const KEYS: &str = "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=50\n\
    log.retention.ms=-1\nlog.local.retention.ms=1\nlog.retention.check.interval.ms=50\nlog.initial.task.delay.ms=0\n\
    log.segment.delete.delay.ms=50\nrsm.config.fetch.chunk.cache.size=1\nlog.roll.ms=1\n";
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const PAUSED: &str = "remote.log.orphan.removal.paused";

impl Cluster {
    fn with_store(keys: &str) -> Self {
        let mut cluster = Self::configure(&format!("{KEYS}{keys}"));
        let store = format!("rsm.config.dir={}/store", cluster.dir().display());
        cluster.set_all(&store);
        cluster.start_all();
        cluster
    }

    fn tiered(replicas: &[i32]) -> Self {
        let cluster = Self::with_store("");
        cluster.create_topic(replicas);
        cluster.alter_config(ConfigResourceType::Topic, "remote.storage.enable", Some("true"));
        cluster
    }

    fn leader(&self) -> i32 {
        until("there is a leader", || Some(self.partition()?.leader_id.0).filter(|id| self.running().contains(id)))
    }

    fn offset(&self, index: i32, timestamp: i64) -> i64 {
        let partition = ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        until("the leader names the offset", || {
            let answer: ListOffsetsResponse = self.call(self.leader(), ApiKey::ListOffsets, 9, &request)?;
            let row = &answer.topics[0].partitions[0];
            (row.error_code == 0).then_some(row.offset)
        })
    }

    /// Writes each value as a segment, and waits until it has left the leader's disk.
    fn tier(&self, values: &[&str]) {
        for value in values {
            let offset = self.produce_with(1, value);
            until("the record is only in the store", || (self.offset(0, EARLIEST_LOCAL) > offset).then_some(()));
        }
    }

    fn fetch_at(&self, id: i32, offset: i64) -> Option<PartitionData> {
        let answer: FetchResponse = self.call(id, ApiKey::Fetch, 11, &fetch_request(offset, "", 0))?;
        Some(answer.responses[0].partitions[0].clone())
    }

    /// Reads these values at the offsets from `start` on.
    fn expect(&self, start: i64, values: &[&str]) {
        for (offset, value) in (start..).zip(values) {
            let bytes = until("the record is served", || {
                let row = self.fetch_at(self.leader(), offset)?;
                assert_ne!(row.error_code, ResponseError::OffsetOutOfRange.code(), "at offset {offset}");
                row.records.filter(|records| !records.is_empty())
            });
            let batch = batches(&bytes).next().unwrap().unwrap();
            let record = records(batch.record_bytes(), 1).next().unwrap().unwrap();
            assert_eq!((batch.header().base_offset, record.value), (offset, Some(value.as_bytes())));
        }
    }

    fn delete_records(&self, up_to: i64) {
        let partition = DeleteRecordsPartition::default().with_offset(up_to);
        let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        let answer: DeleteRecordsResponse = self.call(self.leader(), ApiKey::DeleteRecords, 2, &request).unwrap();
        assert_eq!(answer.topics[0].partitions[0].low_watermark, up_to);
    }

    /// The files of the store that hold batches, the oldest first.
    fn chunks(&self) -> Vec<PathBuf> {
        let mut found = files_below(&self.dir().join("store"));
        found.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        found.sort();
        found
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// KAFKA-15351, 15181, 15352: an election lost the log start, failed the first read, or left objects in the store.
#[test]
fn the_next_leader_keeps_the_start_serves_the_tier_and_removes_orphans() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a", "b", "c"]);
    cluster.delete_records(1);

    // What a leader leaves that dies during an upload, and a file of somebody else.
    let last = cluster.chunks().pop().unwrap();
    let (orphan, foreign) =
        (last.with_file_name("000000000001-0-0000000000000001.0000.log"), last.with_file_name("notes"));
    for path in [&orphan, &foreign] {
        fs::write(path, "").unwrap();
    }
    cluster.until_in_sync(&[1, 2, 3]);
    let leader = cluster.leader();
    cluster.stop(leader);

    assert_eq!(cluster.offset(0, EARLIEST), 1);
    cluster.expect(1, &["b", "c"]);
    assert_eq!(cluster.fetch_at(cluster.leader(), 0).unwrap().error_code, ResponseError::OffsetOutOfRange.code());
    until("only two segments are left", || (cluster.chunks().len() == 2).then_some(()));
    assert!(!orphan.exists() && foreign.exists());
}

#[test]
fn a_new_replica_knows_the_producers_of_the_tier() {
    let cluster = Cluster::tiered(&[1, 2]);
    // A producer whose records are old has expired.
    cluster.alter_config(ConfigResourceType::Topic, "message.timestamp.type", Some("LogAppendTime"));
    let request = produce_request(BatchBuilder::new().producer(7, 0, 0), -1, "once");
    let send = |id| {
        until("the batch is acknowledged", || {
            let answer: ProduceResponse = cluster.call(id, ApiKey::Produce, 9, &request)?;
            let row = &answer.responses[0].partition_responses[0];
            (row.error_code == 0).then_some((row.base_offset, row.log_start_offset))
        })
    };
    assert_eq!(send(1), (0, 0));
    cluster.tier(&["b"]);

    cluster.reassign(&[3, 2]);
    assert_eq!(send(3), (0, 0));
    assert!(!cluster.log_of(3, 0).join("00000000000000000000.log").exists());
    cluster.expect(0, &["once", "b"]);
}

/// KAFKA-16711: the tiered end was forgotten in the move, and no segment left the disk any more.
#[test]
fn a_partition_goes_on_tiering_in_another_log_dir() {
    let cluster = Cluster::with_store("log.dirs=DIR,DIR-second\n");
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "remote.storage.enable", Some("true"));
    cluster.tier(&["a"]);

    let target = cluster.dir().join(if cluster.log_of(1, 0).exists() { "node-1-second" } else { "node-1" });
    let topic = AlterReplicaLogDirTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default().with_path(StrBytes::from_string(target.display().to_string()));
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.with_topics(vec![topic])]);
    let answer: AlterReplicaLogDirsResponse = cluster.call(1, ApiKey::AlterReplicaLogDirs, 2, &request).unwrap();
    assert_eq!(answer.results[0].partitions[0].error_code, 0);
    until("the log has moved", || target.join(format!("{TOPIC}-0")).exists().then_some(()));

    cluster.tier(&["b"]);
    cluster.expect(0, &["a", "b"]);
}

#[test]
fn an_unclean_leader_continues_the_tier() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.alter_config(ConfigResourceType::Topic, "unclean.leader.election.enable", Some("true"));
    cluster.tier(&["a"]);
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    cluster.tier(&["b", "c"]);

    cluster.stop(1);
    cluster.launch(2);
    assert_eq!(cluster.produce("d"), 3);
    cluster.launch(1);
    cluster.until_in_sync(&[1, 2]);
    cluster.expect(0, &["a", "b", "c", "d"]);
}

#[test]
fn an_object_that_hangs_or_is_lost_holds_up_only_its_own_reader() {
    let cluster = Cluster::tiered(&[1, 2]);
    cluster.tier(&["a", "b", "c"]);
    // If the follower still had these segments, it would upload the lost objects again.
    let has_segment = |base: i64| cluster.log_of(2, 0).join(format!("{base:020}.log")).exists();
    until("the follower has no local copy", || (!(0..3).any(has_segment)).then_some(()));
    let chunks = cluster.chunks();
    let sound = fs::read(&chunks[1]).unwrap();
    chunks[..2].iter().for_each(|chunk| fs::remove_file(chunk).unwrap());
    // A pipe without a writer never opens.
    assert!(Command::new("mkfifo").arg(&chunks[0]).status().unwrap().success());

    let row = cluster.fetch_at(1, 0).unwrap();
    assert_eq!((row.error_code, row.records.unwrap_or_default().len()), (0, 0));
    until("the reader gets an error", || {
        let row = cluster.fetch_at(1, 1)?;
        assert!([0, -1].contains(&row.error_code) && row.records.unwrap_or_default().is_empty());
        (row.error_code == -1).then_some(())
    });
    cluster.tier(&["d"]);

    fs::write(&chunks[1], sound).unwrap();
    cluster.expect(1, &["b", "c", "d"]);
}

/// KAFKA-14915, 19462: one Fetch served only its first remote partition, or exceeded its limit. The cache holds one chunk.
#[test]
fn all_remote_partitions_of_a_fetch_make_progress_within_its_limit() {
    const PARTITIONS: i32 = 8;
    const VALUE_BYTES: usize = 1_000;
    let cluster = Cluster::with_store("");
    cluster.create_partitions(TOPIC, PARTITIONS, &[1]);
    cluster.alter_config(ConfigResourceType::Topic, "remote.storage.enable", Some("true"));
    for index in 0..PARTITIONS {
        let mut request = produce_request(BatchBuilder::new(), 1, &"x".repeat(VALUE_BYTES));
        request.topic_data[0].partition_data[0].index = index;
        until("the record is acknowledged", || {
            let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
            (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }
    until("all are tiered", || (0..PARTITIONS).all(|index| cluster.offset(index, EARLIEST_LOCAL) == 1).then_some(()));

    let mut request = fetch_request(0, "", 0).with_max_bytes(3 * VALUE_BYTES as i32);
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..PARTITIONS).map(|index| first.clone().with_partition(index)).collect();
    until("all partitions are read", || {
        let answer: FetchResponse = cluster.call(1, ApiKey::Fetch, 11, &request)?;
        let rows = &answer.responses[0].partitions;
        let bytes = |row: &PartitionData| row.records.as_ref().map_or(0, bytes::Bytes::len);
        assert!(rows.iter().all(|row| row.error_code == 0) && rows.iter().map(bytes).sum::<usize>() <= 3 * VALUE_BYTES);
        for row in rows.iter().filter(|row| bytes(row) > VALUE_BYTES) {
            request.topics[0].partitions[row.partition_index as usize].fetch_offset = 1;
        }
        request.topics[0].partitions.iter().all(|partition| partition.fetch_offset == 1).then_some(())
    });
}

impl Cluster {
    /// Kills all nodes, replaces a folder of each with a copy of another, and starts them. `ID` stands for the node's id.
    fn copy_folders(&mut self, from: &str, to: &str) {
        (1..=3).for_each(|id| self.kill(id));
        for id in 1..=3 {
            let [from, to] = [from, to].map(|name| self.dir().join(name.replace("ID", &id.to_string())));
            _ = fs::remove_dir_all(&to);
            assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
        }
        (1..=3).for_each(|id| self.launch(id));
    }
}

/// The manifest that the backup named was gone, so neither reads nor uploads worked any more.
#[test]
fn a_restored_cluster_has_the_tier_of_its_backup_and_removes_nothing_without_consent() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    cluster.copy_folders("node-ID", "backup-ID");
    cluster.tier(&["b", "c", "d"]);

    cluster.copy_folders("backup-ID", "node-ID");
    cluster.tier(&["e", "f"]);
    cluster.expect(0, &["a", "e", "f"]);
    assert_eq!(cluster.chunks().len(), 6);

    cluster.alter_config(ConfigResourceType::Broker, PAUSED, None);
    until("the orphans are removed", || (cluster.chunks().len() == 3).then_some(()));
    cluster.expect(0, &["a", "e", "f"]);
}

#[test]
fn paused_retention_keeps_the_tier_and_still_frees_the_disk() {
    let cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.alter_config(ConfigResourceType::Broker, "log.retention.paused", Some("true"));
    cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("1000"));
    cluster.tier(&["a", "b", "c"]);
    cluster.delete_records(1);
    cluster.expect(1, &["b", "c"]);

    cluster.alter_config(ConfigResourceType::Broker, "log.retention.paused", None);
    until("retention has emptied the store", || cluster.chunks().is_empty().then_some(()));
}

#[test]
fn a_leader_finds_the_segments_that_restored_metadata_lacks() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    cluster.copy_folders("node-ID/milena-metadata", "backup-ID");
    cluster.tier(&["b", "c", "d"]);

    cluster.copy_folders("backup-ID", "node-ID/milena-metadata");
    cluster.expect(0, &["a", "b", "c", "d"]);
    cluster.tier(&["e"]);
}

/// The manifest that the metadata named was gone, and only a leader looked for a newer one. So the partition never got a leader.
#[test]
fn an_empty_log_continues_a_tier_that_is_newer_than_the_metadata() {
    let mut cluster = Cluster::tiered(&[1, 2, 3]);
    cluster.tier(&["a"]);
    cluster.copy_folders("node-ID", "backup-ID");
    cluster.tier(&["b", "c", "d"]);

    (1..=3).for_each(|id| fs::remove_dir_all(cluster.dir().join(format!("backup-{id}/{TOPIC}-0"))).unwrap());
    cluster.copy_folders("backup-ID", "node-ID");
    assert_eq!(cluster.produce("e"), 4);
    cluster.expect(0, &["a", "b", "c", "d", "e"]);
}

/// Segments were committed into the empty mount point. When the store was mounted again, it lacked the committed manifest.
#[test]
fn nothing_is_committed_into_an_empty_directory_in_the_place_of_the_store() {
    let mut cluster = Cluster::tiered(&[1, 2]);
    cluster.tier(&["a"]);
    let [store, away] = ["store", "away"].map(|name| cluster.dir().join(name));
    fs::rename(&store, &away).unwrap();
    fs::create_dir(&store).unwrap();
    cluster.produce("b");
    until("the doctor finds it", || cluster.try_run("doctor").stdout.contains("is not mounted").then_some(()));
    assert_eq!((files_below(&store), cluster.offset(0, EARLIEST_LOCAL)), (Vec::new(), 1));

    fs::rename(&away, &store).unwrap();
    cluster.tier(&["c"]);
    cluster.stop(1);
    cluster.expect(0, &["a", "b", "c"]);
}

/// Only a commit removed objects, and a full store took none.
#[test]
fn a_store_that_takes_no_manifest_loses_its_deleted_segments() {
    let cluster = Cluster::tiered(&[1, 2]);
    cluster.tier(&["a", "b"]);
    let chunks = cluster.chunks();
    // A broken link in the place of their folder refuses all manifests, and a listing shows none.
    let manifests = chunks[0].parent().unwrap().with_file_name("manifests");
    fs::remove_dir_all(&manifests).unwrap();
    std::os::unix::fs::symlink("nowhere/at/all", &manifests).unwrap();

    cluster.delete_records(1);
    until("the first segment goes", || (cluster.chunks() == chunks[1..]).then_some(()));
}

#[test]
fn the_largest_timestamp_is_not_that_of_a_deleted_record() {
    const MAX_TIMESTAMP: i64 = -3;
    let cluster = Cluster::tiered(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", Some("-1"));
    for later_ms in [9, 1, 5, 3] {
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000 + later_ms, None, None, []);
        let request = produce_request(batch, 1, "second");
        until("the batch is acknowledged", || {
            let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
            (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }
    cluster.alter_config(ConfigResourceType::Topic, "local.retention.ms", None);
    until("all are tiered", || (cluster.offset(0, EARLIEST_LOCAL) == 8).then_some(()));

    assert_eq!(cluster.offset(0, MAX_TIMESTAMP), 0);
    cluster.delete_records(2);
    assert_eq!(cluster.offset(0, MAX_TIMESTAMP), 4);
}
