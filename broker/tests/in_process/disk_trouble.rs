//! Clients of a broker whose disks fail, fill up or rot, on simulated disks: what they are told, and what goes on.

mod descriptors;
mod kept;
mod removed_names;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, DeleteRecordsRequest, DeleteRecordsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse, FetchRequest,
    FetchResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceResponse,
};
use milena_metadata::UNASSIGNED_DIRECTORY;
use milena_storage::SimDisk;
use milena_storage::disk::{Crash, DirEntry, Disk, DiskFile, DiskLock, Fault, Metadata, Open, Space};

use crate::client::requests::{one_record, produce_to};
use crate::client::{Client, topic_name};
use crate::support::{InProcess, lone_config, until_equal};

const KAFKA_STORAGE_ERROR: i16 = 56;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const LEADER_NOT_AVAILABLE: i16 = 5;

const METADATA_LOG_DIR: &str = "/metadata";

/// Keys that turn off the log cleaner, and delay retention and checkpoints. A test makes the next disk write fail, and
/// that write must belong to its request. The cleaner's thread has a low priority, so its first write can be late.
pub(crate) const NO_BACKGROUND_WRITES: &str = "log.cleaner.enable=false
    log.initial.task.delay.ms=1000000
    replica.high.watermark.checkpoint.interval.ms=1000000
    log.flush.offset.checkpoint.interval.ms=1000000
    log.flush.start.offset.checkpoint.interval.ms=1000000";

/// The disk that gets into trouble, and the metadata log's own. The latter writes when it likes, also after its answers:
/// on one disk it would meet a fault that a test has made for a log.
#[derive(Clone, Debug)]
struct Disks {
    logs: SimDisk,
    metadata: SimDisk,
}

impl Disks {
    fn new(seed: u64) -> Self {
        Self { logs: SimDisk::new(seed), metadata: SimDisk::new(seed) }
    }

    fn with(&self, path: &Path) -> &SimDisk {
        if path.starts_with(METADATA_LOG_DIR) { &self.metadata } else { &self.logs }
    }
}

impl Disk for Disks {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        self.with(path).open(path, how)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.with(from).rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.with(path).remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.with(path).create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.with(path).remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.with(path).read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.with(path).metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.with(path).sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.with(path).lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.with(path).space(path)
    }
}

/// Starts a broker in this process; the disks outlive it.
fn start(disks: &Disks, log_dirs: &str) -> InProcess {
    let config = lone_config(&format!(
        "log.dirs={log_dirs}
         metadata.log.dir={METADATA_LOG_DIR}
         {NO_BACKGROUND_WRITES}"
    ));
    InProcess::start(config, disks.clone(), 4)
}

impl InProcess {
    /// Waits until the controller knows in which log dirs the partitions lie; it is told after the topic's answer.
    fn has_told_where_all_lies(&self) {
        until_equal(&false, || {
            let image = self.node().image();
            image.topics.iter().any(|topic| {
                topic.partitions.values().any(|partition| partition.directories.contains(&UNASSIGNED_DIRECTORY))
            })
        });
    }

    /// The process ends at once; the disks keep what was written.
    fn crash(self, disks: &Disks) {
        disks.logs.crash(Crash::Process);
        disks.metadata.crash(Crash::Process);
        drop(self);
    }
}

impl Client {
    /// Error code and base offset.
    fn produce(&mut self, topic: &str, partition: i32, value: &[u8]) -> (i16, i64) {
        self.produce_in_version(9, topic, partition, value)
    }

    fn produce_in_version(&mut self, version: i16, topic: &str, partition: i32, value: &[u8]) -> (i16, i64) {
        self.send_produce(version, topic, partition, value);
        let response: ProduceResponse = self.receive(ApiKey::Produce, version);
        let row = &response.responses[0].partition_responses[0];
        (row.error_code, row.base_offset)
    }

    fn send_produce(&mut self, version: i16, topic: &str, partition: i32, value: &[u8]) {
        self.send(ApiKey::Produce, version, &produce_to(topic, partition, -1, one_record(value)));
    }

    /// Error code, and how many bytes came.
    fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> (i16, usize) {
        let partition = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_max_wait_ms(0).with_min_bytes(1).with_max_bytes(1 << 20);
        self.send(ApiKey::Fetch, 12, &request.with_topics(vec![topic]));
        let response: FetchResponse = self.receive(ApiKey::Fetch, 12);
        let row = &response.responses[0].partitions[0];
        (row.error_code, row.records.as_ref().map_or(0, Bytes::len))
    }

    fn list_offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> i16 {
        let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
        self.send(
            ApiKey::ListOffsets,
            5,
            &ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]),
        );
        let response: ListOffsetsResponse = self.receive(ApiKey::ListOffsets, 5);
        response.topics[0].partitions[0].error_code
    }

    /// Deletes the records before `offset`.
    fn delete_records(&mut self, topic: &str, offset: i64) {
        let partition = DeleteRecordsPartition::default().with_offset(offset);
        let topic = DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
        self.send(ApiKey::DeleteRecords, 2, &request);
        let response: DeleteRecordsResponse = self.receive(ApiKey::DeleteRecords, 2);
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    }

    /// Error code, leader and offline replicas of a partition.
    fn metadata(&mut self, topic: &str, partition: i32) -> (i16, i32, Vec<i32>) {
        let asked = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        self.send(ApiKey::Metadata, 9, &MetadataRequest::default().with_topics(Some(vec![asked])));
        let response: MetadataResponse = self.receive(ApiKey::Metadata, 9);
        let mut rows = response.topics[0].partitions.iter();
        let row = rows.find(|row| row.partition_index == partition).unwrap();
        (row.error_code, row.leader_id.0, row.offline_replicas.iter().map(|id| id.0).collect())
    }

    /// Error codes by log dir, in the order of the configuration.
    fn log_dirs(&mut self) -> Vec<i16> {
        self.send(ApiKey::DescribeLogDirs, 4, &DescribeLogDirsRequest::default().with_topics(None));
        let response: DescribeLogDirsResponse = self.receive(ApiKey::DescribeLogDirs, 4);
        response.results.iter().map(|row| row.error_code).collect()
    }
}

/// Producers are refused on a full disk until the expired segments are gone, which nobody needs to wait for.
#[test]
fn a_full_disk_makes_retention_act_at_once() {
    let disks = Disks::new(8);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    client.create_topic("old", 1, &[]);
    for offset in 0..3 {
        assert_eq!(client.produce("old", 0, b"expired long ago"), (0, offset));
    }
    disks.logs.fail_after(0, Fault::FullOnce);
    assert_eq!(client.produce("old", 0, b"refused").0, KAFKA_STORAGE_ERROR);
    // OFFSET_OUT_OF_RANGE: the expired records are gone, and their files with them.
    until_equal(&(1, 0), || client.fetch("old", 0, 0));
    until_equal(&false, || disks.logs.files().keys().any(|path| path.to_string_lossy().ends_with(".deleted")));
    assert_eq!(client.produce("old", 0, b"fourth"), (0, 3));
    broker.stop();
}

/// Which log dir holds a partition.
fn dir_of(disks: &Disks, partition: &str) -> PathBuf {
    let files = disks.logs.files();
    let log = files.keys().find(|path| path.to_string_lossy().contains(&format!("/{partition}/"))).unwrap();
    log.parent().unwrap().parent().unwrap().to_owned()
}

/// A producer whose sync failed was told NOT_LEADER_OR_FOLLOWER, and the metadata went on naming a leader.
#[test]
fn a_failed_sync_takes_one_log_dir_offline_for_everybody() {
    let disks = Disks::new(1);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[("flush.messages", "1")]);
    for partition in [0, 1] {
        assert_eq!(client.produce("t", partition, b"first"), (0, 0));
    }
    broker.has_told_where_all_lies();
    // The write succeeds, the sync after it does not.
    disks.logs.fail_after(1, Fault::Broken);
    assert_eq!(client.produce("t", 0, b"lost").0, KAFKA_STORAGE_ERROR);
    assert_eq!(client.produce("t", 0, b"late").0, KAFKA_STORAGE_ERROR);
    assert_eq!(client.fetch("t", 0, 0).0, KAFKA_STORAGE_ERROR);
    assert_eq!(client.list_offset("t", 0, -1), KAFKA_STORAGE_ERROR);
    let failed = dir_of(&disks, "t-0");
    let codes = ["/one", "/two"].map(|dir| if Path::new(dir) == failed { KAFKA_STORAGE_ERROR } else { 0 });
    assert_eq!(client.log_dirs(), codes);
    until_equal(&(LEADER_NOT_AVAILABLE, -1, vec![1]), || client.metadata("t", 0));

    assert_eq!(client.produce("t", 1, b"second"), (0, 1));
    assert_eq!(client.metadata("t", 1), (0, 1, vec![]));
    assert_eq!(client.log_dirs(), codes, "a failed log dir stays offline");
    client.create_topic("new", 3, &[]);
    assert_eq!(client.produce("new", 2, b"x"), (0, 0));
    broker.stop();

    // The disk was mended: everything acknowledged is there.
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    until_equal(&0, || client.fetch("t", 0, 0).0);
    assert_eq!(client.fetch("t", 1, 1).0, 0);
    assert_eq!(client.metadata("t", 0).1, 1);
    broker.stop();
}

#[test]
fn a_read_that_the_device_refuses_takes_its_log_dir_offline() {
    let disks = Disks::new(2);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    for partition in [0, 1] {
        assert_eq!(client.produce("t", partition, b"first"), (0, 0));
    }
    disks.logs.fail_read_after(0);
    assert_eq!(client.fetch("t", 0, 0), (KAFKA_STORAGE_ERROR, 0));
    assert_eq!(client.produce("t", 0, b"late").0, KAFKA_STORAGE_ERROR);
    assert!(client.fetch("t", 1, 0).1 > 0);
    broker.stop();
}

/// A consumer of an offline partition and an idle one was told of the error only when its long poll was over.
#[test]
fn an_offline_partition_ends_the_long_poll_of_idle_ones() {
    let disks = Disks::new(9);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    assert_eq!(client.produce("t", 0, b"first"), (0, 0));
    disks.logs.fail_read_after(0);
    assert_eq!(client.fetch("t", 0, 0), (KAFKA_STORAGE_ERROR, 0));
    let partition = |index: i32| FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name("t")).with_partitions(vec![partition(0), partition(1)]);
    let request = FetchRequest::default().with_min_bytes(1).with_max_bytes(1 << 20).with_topics(vec![topic]);
    // The client gives up long before this wait is over.
    client.send(ApiKey::Fetch, 12, &request.with_max_wait_ms(i32::MAX));
    let response: FetchResponse = client.receive(ApiKey::Fetch, 12);
    let codes: Vec<i16> = response.responses[0].partitions.iter().map(|row| row.error_code).collect();
    assert_eq!(codes, [KAFKA_STORAGE_ERROR, 0]);
    broker.stop();
}

#[test]
fn a_broker_ends_with_its_last_log_dir() {
    let disks = Disks::new(3);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    broker.has_told_where_all_lies();
    disks.logs.fail_after(0, Fault::Broken);
    assert_eq!(client.produce("t", 0, b"x").0, KAFKA_STORAGE_ERROR);
    until_equal(&-1, || client.metadata("t", 0).1);
    disks.logs.fail_after(0, Fault::Broken);
    client.send_produce(9, "t", 1, b"x");
    assert_eq!(broker.until_failed(), "all log dirs have failed");
    broker.stop();
}

/// Producers are refused, everything else goes on, and so do they as soon as there is room.
#[test]
fn a_full_disk_refuses_producers_and_recovers_by_itself() {
    let disks = Disks::new(4);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    // The records are old: retention, which a full disk asks for at once, would rightly remove them.
    client.create_topic("t", 1, &[("flush.messages", "1"), ("retention.ms", "-1")]);
    assert_eq!(client.produce("t", 0, b"first"), (0, 0));
    disks.logs.fail_after(0, Fault::Full);
    disks.metadata.fail_after(0, Fault::Full);
    for _ in 0..3 {
        assert_eq!(client.produce("t", 0, b"refused").0, KAFKA_STORAGE_ERROR);
    }
    assert_eq!(client.produce_in_version(3, "t", 0, b"refused").0, NOT_LEADER_OR_FOLLOWER, "they try that again");
    let (code, bytes) = client.fetch("t", 0, 0);
    assert_eq!((code, bytes > 0), (0, true));
    assert_eq!(client.log_dirs(), [0], "a full disk is not a broken one");
    assert_eq!(client.metadata("t", 0), (0, 1, vec![]));
    disks.logs.clear_faults();
    disks.metadata.clear_faults();
    assert_eq!(client.produce("t", 0, b"second"), (0, 1));
    broker.stop();

    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    assert_eq!(client.fetch("t", 0, 0).0, 0);
    assert_eq!(client.produce("t", 0, b"third"), (0, 2));
    broker.stop();
}

/// Metadata changes must not restart the retry timer. Kafka's controller sends one twice a second.
#[test]
fn a_log_that_lacked_room_is_created_while_the_metadata_keeps_changing() {
    let disks = Disks::new(4);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    disks.logs.fail_after(0, Fault::Full);
    client.create_topic("t", 1, &[]);
    assert_ne!(client.produce("t", 0, b"refused").0, 0);

    disks.logs.clear_faults();
    let mut cleaner_backoff_ms = 15_000;
    until_equal(&(0, 0), || {
        cleaner_backoff_ms += 1;
        assert_eq!(client.set_broker_config("log.cleaner.backoff.ms", &cleaner_backoff_ms.to_string()), 0);
        client.produce("t", 0, b"first")
    });
    broker.stop();
}

/// A byte that rotted while the broker was down sits in the page cache like any other when it is read, and was sent.
#[test]
fn a_damaged_batch_is_never_sent_and_takes_its_partition_offline_alone() {
    let disks = Disks::new(5);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    for value in [b"first ", b"second", b"third "] {
        for partition in [0, 1] {
            assert_eq!(client.produce("t", partition, value).0, 0);
        }
    }
    broker.stop();
    let log = Path::new("/one/t-0/00000000000000000000.log");
    let sound = disks.logs.bytes(log).unwrap();
    // A flipped bit of a value; a base offset, which no checksum covers; a length that reaches beyond the end.
    for (position, bit) in [(sound.len() / 3 + 66, 1), (sound.len() / 3 + 7, 4), (sound.len() * 2 / 3 + 9, 1)] {
        let mut bytes = sound.clone();
        bytes[position] ^= bit;
        disks.logs.set_bytes(log, &bytes);
        let broker = start(&disks, "/one");
        let mut client = broker.connect();
        assert_eq!(client.fetch("t", 0, 0), (KAFKA_STORAGE_ERROR, 0), "byte {position}");
        assert_eq!(client.produce("t", 0, b"late").0, KAFKA_STORAGE_ERROR);
        assert_eq!(client.log_dirs(), [0]);
        assert!(client.fetch("t", 1, 0).1 > 0);
        assert_eq!(client.produce("t", 1, b"more").0, 0);
        broker.stop();
    }
    disks.logs.set_bytes(log, &sound);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    assert!(client.fetch("t", 0, 0).1 > 0, "once it is mended it serves");
    assert_eq!(client.produce("t", 0, b"fourth"), (0, 3));
    broker.stop();
}

/// One unusable log dir of several kept the whole broker from starting.
#[test]
fn an_unusable_log_dir_leaves_the_others_serving() {
    let disks = Disks::new(6);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 2, &[]);
    for partition in [0, 1] {
        assert_eq!(client.produce("t", partition, b"first"), (0, 0));
    }
    let (here, there) = if dir_of(&disks, "t-0") == Path::new("/one") { (0, 1) } else { (1, 0) };
    broker.has_told_where_all_lies();
    broker.stop();
    let meta = Path::new("/two/meta.properties");
    let sound = disks.logs.bytes(meta).unwrap();
    disks.logs.set_bytes(meta, b"version=77\n");

    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    assert_eq!(client.log_dirs(), [0, KAFKA_STORAGE_ERROR]);
    assert_eq!(client.produce("t", here, b"second"), (0, 1));
    assert_eq!(client.produce("t", there, b"second").0, KAFKA_STORAGE_ERROR);
    assert_eq!(client.metadata("t", there).1, -1);
    assert!(
        !disks.logs.files().keys().any(|path| path.starts_with(format!("/one/t-{there}"))),
        "no empty log beside it"
    );
    broker.stop();
    disks.logs.set_bytes(meta, &sound);

    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    for partition in [here, there] {
        assert_eq!(client.produce("t", partition, b"more").0, 0);
        assert!(client.fetch("t", partition, 0).1 > 0);
    }
    assert_eq!(client.delete_topic("t"), 0);
    broker.stop();
}

/// The data of a partition whose `partition.metadata` was lost counted as nobody's: an empty log was made beside it.
#[test]
fn a_partition_without_its_metadata_file_is_known_by_its_name() {
    let disks = Disks::new(7);
    let broker = start(&disks, "/one,/two");
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, b"first"), (0, 0));
    broker.stop();
    let file = dir_of(&disks, "t-0").join("t-0/partition.metadata");
    disks.logs.set_bytes(&file, b"");
    let broker = start(&disks, "/one,/two");
    assert_eq!(broker.connect().produce("t", 0, b"second"), (0, 1));
    broker.stop();
}

/// Checkpoints list partitions by name. After a crash, a topic that was deleted and made again began where the old one had, and
/// its records were dropped.
#[test]
fn a_crash_keeps_the_records_of_a_topic_that_was_made_again() {
    const KEEP: &[(&str, &str)] = &[("retention.ms", "-1")];
    let checkpoint = Path::new("/one/log-start-offset-checkpoint");
    let disks = Disks::new(10);
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    client.create_topic("t", 1, KEEP);
    for offset in 0..3 {
        assert_eq!(client.produce("t", 0, b"old"), (0, offset));
    }
    client.delete_records("t", 2);
    broker.stop();
    assert_eq!(disks.logs.bytes(checkpoint).unwrap(), b"0\n1\nt 0 2\n");

    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    assert_eq!(client.delete_topic("t"), 0);
    client.create_topic("t", 1, KEEP);
    assert_eq!(client.produce("t", 0, b"new"), (0, 0));
    broker.crash(&disks);

    // The crash came between the end of a topic and the checkpoint.
    disks.logs.set_bytes(checkpoint, b"0\n1\nu 0 2\n");
    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    assert!(client.fetch("t", 0, 0).1 > 0);
    client.create_topic("u", 1, KEEP);
    assert_eq!(client.produce("u", 0, b"new"), (0, 0));
    broker.crash(&disks);

    let broker = start(&disks, "/one");
    let mut client = broker.connect();
    for topic in ["t", "u"] {
        assert!(client.fetch(topic, 0, 0).1 > 0, "{topic}");
    }
    broker.stop();
}
