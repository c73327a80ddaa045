//! The passes of the log cleaner over many logs: which checkpoints they write and when, and what a hanging log dir stops.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};

use kafka_protocol::messages::{ApiKey, ProduceResponse};
use milena::replica::partition::Partition;
use milena_protocol::records::BatchBuilder;
use milena_storage::SimDisk;
use milena_storage::checkpoint::decode_offsets;
use milena_storage::disk::{DirEntry, Disk, DiskFile, DiskLock, Metadata, Open, Space};
use milena_test_nodes::until;

use crate::client::Client;
use crate::client::requests::produce_to;
use crate::support::{InProcess, lone_config, until_equal};

const TOPIC: &str = "table";
const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";

#[derive(Debug, Default)]
struct Watched {
    checkpoint_writes: usize,
    /// The segments that compaction has removed although the checkpoints did not cover them.
    uncovered: Vec<PathBuf>,
    /// A cleaner blocks when it removes a segment below this directory.
    hanging: Option<PathBuf>,
    has_blocked: bool,
}

/// A simulated disk that watches renames.
#[derive(Clone, Debug)]
struct WatchingDisk {
    disk: SimDisk,
    watched: Arc<(Mutex<Watched>, Condvar)>,
}

impl WatchingDisk {
    fn with<T>(&self, change: impl FnOnce(&mut Watched) -> T) -> T {
        let result = change(&mut self.watched.0.lock().unwrap());
        self.watched.1.notify_all();
        result
    }

    /// The offset that a checkpoint has for the log in this directory.
    fn checkpointed(&self, file: &str, dir: &Path) -> Option<i64> {
        let entries = decode_offsets(&self.disk.bytes(&dir.with_file_name(file))?).unwrap();
        entries.into_iter().find(|(partition, _)| dir.ends_with(partition.to_string())).map(|(_, offset)| offset)
    }
}

impl Disk for WatchingDisk {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (dir, name) = (to.parent().unwrap(), to.file_name().unwrap().to_str().unwrap());
        let mut watched = self.watched.0.lock().unwrap();
        if [CLEANER_CHECKPOINT, RECOVERY_POINT_CHECKPOINT].contains(&name) {
            watched.checkpoint_writes += 1;
        }
        let is_cleaner = std::thread::current().name().is_some_and(|thread| thread.starts_with("kafka-log-cleaner"));
        if is_cleaner && let Some(base_offset) = name.strip_suffix(".log.deleted") {
            let is_flushed = self.checkpointed(RECOVERY_POINT_CHECKPOINT, dir) > base_offset.parse().ok();
            if !is_flushed || self.checkpointed(CLEANER_CHECKPOINT, dir).is_none() {
                watched.uncovered.push(from.to_owned());
            }
            while watched.hanging.as_ref().is_some_and(|hanging| to.starts_with(hanging)) {
                watched.has_blocked = true;
                watched = self.watched.1.wait(watched).unwrap();
            }
        }
        self.disk.rename(from, to)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path, how)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.disk.metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }
}

/// A broker with one compacted topic. Its cleaner sleeps until [`Fixture::wake_cleaner`].
struct Fixture {
    disk: WatchingDisk,
    broker: InProcess,
    client: Client,
    partitions: Vec<Arc<Partition>>,
}

impl Fixture {
    fn start(properties: &str, partitions: i32) -> Self {
        let config = lone_config(&format!(
            "{properties}
             metadata.log.dir=/metadata
             log.cleaner.backoff.ms=1000000
             log.flush.offset.checkpoint.interval.ms=1000000"
        ));
        let disk = WatchingDisk { disk: SimDisk::new(1), watched: Arc::default() };
        let broker = InProcess::start(config, disk.clone(), 2);
        let mut client = broker.connect();
        let configs = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("flush.messages", "1")];
        client.create_topic(TOPIC, partitions, &configs);
        let node = broker.node();
        let hosted = |index| node.replicas.get(node.image().topics.by_name(TOPIC)?.id, index).ok();
        let partitions = (0..partitions).map(|index| until("the log is created", || hosted(index))).collect();
        Self { disk, broker, client, partitions }
    }

    /// Gives a log one more closed and synced segment, with one record.
    fn add_segment(&mut self, index: usize) {
        let now = self.broker.node().now();
        let mut builder = BatchBuilder::new();
        builder.append(now, Some(b"key".as_slice()), Some(b"value".as_slice()), []);
        self.client.send(ApiKey::Produce, 9, &produce_to(TOPIC, index as i32, -1, builder.build().unwrap().freeze()));
        let response: ProduceResponse = self.client.receive(ApiKey::Produce, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        self.partitions[index].with_log_blocking(|log| log.roll(now)).unwrap();
    }

    fn wake_cleaner(&mut self) {
        assert_eq!(self.client.set_broker_config("log.cleaner.backoff.ms", "10"), 0);
    }

    /// Wakes the cleaner, and lets it block in the middle of its first compaction in `/one`.
    fn block_cleaner(&mut self) {
        self.disk.with(|watched| watched.hanging = Some("/one".into()));
        self.wake_cleaner();
        until_equal(&true, || self.disk.with(|watched| watched.has_blocked));
    }

    /// Waits until the checkpoint says that a log is compacted to its end.
    fn until_compacted(&self, index: usize) {
        let partition = &self.partitions[index];
        let log_dir = &self.broker.node().replicas.directories().get(partition.log_dir()).path;
        let dir = log_dir.join(partition.topic_partition.to_string());
        until_equal(&Some(partition.reader().log_end_offset()), || self.disk.checkpointed(CLEANER_CHECKPOINT, &dir));
    }

    /// Lets the cleaner compact all logs, and stops the broker. Returns the number of checkpoint writes before the stop.
    fn finish(self) -> usize {
        self.disk.with(|watched| watched.hanging = None);
        (0..self.partitions.len()).for_each(|index| self.until_compacted(index));
        let (writes, uncovered) = self.disk.with(|watched| (watched.checkpoint_writes, watched.uncovered.clone()));
        assert_eq!(uncovered, Vec::<PathBuf>::new());
        self.broker.stop();
        writes
    }
}

/// For each log that it compacted, the cleaner rated all logs and rewrote the checkpoint of all logs twice.
#[test]
fn the_checkpoint_writes_of_a_pass_do_not_grow_with_its_logs() {
    for logs in [10, 100] {
        let mut fixture = Fixture::start("log.dirs=/one", logs);
        (0..logs as usize).for_each(|index| fixture.add_segment(index));
        fixture.disk.with(|watched| watched.checkpoint_writes = 0);
        fixture.wake_cleaner();
        // A pass writes three. A slow machine may need a few more passes, with one write each.
        let writes = fixture.finish();
        assert!(writes < 10, "{writes} checkpoint writes for {logs} logs");
    }
}

#[test]
fn a_segment_that_is_closed_during_a_pass_is_not_compacted_before_the_next_checkpoint() {
    let mut fixture = Fixture::start("log.dirs=/one", 2);
    (0..2).for_each(|index| fixture.add_segment(index));
    fixture.block_cleaner();
    fixture.add_segment(1);
    fixture.finish();
}

#[test]
fn a_log_that_is_truncated_during_a_pass_is_not_compacted_before_the_next_checkpoint() {
    let mut fixture = Fixture::start("log.dirs=/one", 2);
    for index in [0, 1, 1] {
        fixture.add_segment(index);
    }
    fixture.block_cleaner();

    // As on a follower, the truncation lowers the checkpoint. The log then grows to its former length.
    let (node, partition) = (fixture.broker.node(), &fixture.partitions[1]);
    partition.truncate_to(1, node.now(), || node.replicas.write_bounds(partition)).unwrap();
    fixture.add_segment(1);
    fixture.finish();
}

/// The only cleaner thread waited for the log dir that hung, and no other log was compacted. A config change then
/// waited for that thread, and started no new one.
#[test]
fn compaction_goes_on_beside_a_log_dir_that_hangs() {
    let mut fixture =
        Fixture::start("log.dirs=/one,/two\nbroker.heartbeat.interval.ms=200\nbroker.session.timeout.ms=2000", 4);
    let (stuck, free): (Vec<usize>, Vec<usize>) = (0..4).partition(|index| fixture.partitions[*index].log_dir() == 0);
    assert_eq!((stuck.len(), free.len()), (2, 2));
    for index in stuck {
        fixture.add_segment(index);
    }
    fixture.block_cleaner();

    for (index, backoff_ms) in free.into_iter().zip([None, Some("11")]) {
        if let Some(backoff_ms) = backoff_ms {
            assert_eq!(fixture.client.set_broker_config("log.cleaner.backoff.ms", backoff_ms), 0);
        }
        fixture.add_segment(index);
        fixture.until_compacted(index);
    }
    fixture.finish();
}
