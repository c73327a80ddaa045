//! Partitions move between the log dirs of a broker, on a simulated disk: what clients are told, and what restarts, deletions and failing disks do to a move.

use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ApiKey, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use milena_storage::SimDisk;
use milena_storage::disk::Fault;

use crate::client::{Client, text, topic_name};
use crate::disk_trouble::NO_BACKGROUND_WRITES;
use crate::support::{InProcess, lone_config, until_equal};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// Starts a broker in this process; the disk outlives it.
fn start(disk: &SimDisk) -> (InProcess, Client) {
    let config = lone_config(&format!(
        "log.dirs=/one,/two,/three
         # What has moved leaves nothing in its old place for long.
         log.segment.delete.delay.ms=0
         delete.topic.retention.ms=0
         {NO_BACKGROUND_WRITES}"
    ));
    let broker = InProcess::start(config, disk.clone(), 4);
    let client = broker.connect();
    (broker, client)
}

/// Log dir, whether it is the copy of a move, and offset lag.
type Replica = (String, bool, i64);

impl Client {
    fn alter_log_dir(&mut self, topic: &str, path: &str) -> i16 {
        let topic = AlterReplicaLogDirTopic::default().with_name(topic_name(topic)).with_partitions(vec![0]);
        let dir = AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic]);
        self.send(ApiKey::AlterReplicaLogDirs, 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
        let response: AlterReplicaLogDirsResponse = self.receive(ApiKey::AlterReplicaLogDirs, 2);
        response.results[0].partitions[0].error_code
    }

    /// What lies in the log dirs that are online.
    fn replicas(&mut self) -> Vec<Replica> {
        self.send(ApiKey::DescribeLogDirs, 4, &DescribeLogDirsRequest::default().with_topics(None));
        let response: DescribeLogDirsResponse = self.receive(ApiKey::DescribeLogDirs, 4);
        let rows = response.results.iter().flat_map(|dir| {
            let rows = dir.topics.iter().flat_map(|topic| &topic.partitions);
            rows.map(|row| (dir.log_dir.to_string(), row.is_future_key, row.offset_lag))
        });
        rows.collect()
    }

    /// Lets moves copy so many bytes a second: with 1 none ends. `None` is no limit.
    fn limit_moves(&mut self, rate: Option<i64>) {
        let rate = rate.map(|rate| rate.to_string());
        assert_eq!(self.alter_broker_config("1", "replica.alter.log.dirs.io.max.bytes.per.second", rate.as_deref()), 0);
    }

    /// Base offsets of the batches from 0 on.
    fn base_offsets(&mut self, topic: &str) -> Vec<i64> {
        self.batches(topic, 0).into_iter().map(|(offset, _)| offset).collect()
    }
}

fn replica(path: &str, is_future: bool, lag: i64) -> Replica {
    (path.to_owned(), is_future, lag)
}

/// Names of the directories of a topic that is moving, has moved or was deleted.
fn leftovers(disk: &SimDisk) -> usize {
    let is_left = |path: &str| path.contains("-future/") || path.contains("-delete/");
    disk.files().keys().filter(|path| is_left(&path.to_string_lossy())).count()
}

/// A topic with three records in `/one`, on its way to `/two`, where it cannot arrive.
fn under_way(client: &mut Client) {
    client.create_topic("t", 1, &[]);
    for offset in 0..3 {
        assert_eq!(client.append("t", b"value"), offset);
    }
    assert_eq!(client.replicas(), [replica("/one", false, 0)]);
    client.limit_moves(Some(1));
    assert_eq!(client.alter_log_dir("t", "/two"), 0);
    until_equal(&vec![replica("/one", false, 0), replica("/two", true, 0)], || client.replicas());
}

#[test]
fn a_restart_goes_on_with_a_move() {
    let disk = SimDisk::new(1);
    let (broker, mut client) = start(&disk);
    under_way(&mut client);
    assert_eq!(client.append("t", b"value"), 3);
    assert_eq!(client.replicas(), [replica("/one", false, 0), replica("/two", true, 1)]);
    broker.stop();

    let (broker, mut client) = start(&disk);
    until_equal(&vec![replica("/one", false, 0), replica("/two", true, 0)], || client.replicas());
    client.limit_moves(None);
    until_equal(&vec![replica("/two", false, 0)], || client.replicas());
    assert_eq!(client.append("t", b"value"), 4);
    assert_eq!(client.base_offsets("t"), [0, 1, 2, 3, 4]);
    until_equal(&0, || leftovers(&disk));
    broker.stop();

    let (broker, mut client) = start(&disk);
    assert_eq!(client.replicas(), [replica("/two", false, 0)]);
    assert_eq!(client.base_offsets("t"), [0, 1, 2, 3, 4]);
    assert_eq!(client.append("t", b"value"), 5);
    broker.stop();
}

#[test]
fn a_move_can_be_cancelled_or_end_elsewhere() {
    let disk = SimDisk::new(2);
    let (broker, mut client) = start(&disk);
    under_way(&mut client);
    assert_eq!(client.alter_log_dir("t", "/two"), 0, "it goes there already");
    assert_eq!(client.alter_log_dir("t", "/one"), 0);
    assert_eq!(client.replicas(), [replica("/one", false, 0)]);
    until_equal(&0, || leftovers(&disk));
    assert_eq!(client.alter_log_dir("t", "/two"), 0);
    assert_eq!(client.alter_log_dir("t", "/three"), 0);
    until_equal(&vec![replica("/one", false, 0), replica("/three", true, 0)], || client.replicas());
    client.limit_moves(None);
    until_equal(&vec![replica("/three", false, 0)], || client.replicas());
    assert_eq!(client.base_offsets("t"), [0, 1, 2]);
    until_equal(&0, || leftovers(&disk));
    broker.stop();
}

#[test]
fn a_topic_that_is_deleted_while_it_moves_leaves_nothing() {
    let disk = SimDisk::new(3);
    let (broker, mut client) = start(&disk);
    under_way(&mut client);
    assert_eq!(client.delete_topic("t"), 0);
    until_equal(&Vec::new(), || client.replicas());
    until_equal(&0, || leftovers(&disk));
    client.create_topic("t", 1, &[]);
    assert_eq!(client.append("t", b"value"), 0);
    broker.stop();
}

#[test]
fn a_log_dir_that_fails_ends_the_moves_to_it() {
    let disk = SimDisk::new(4);
    let (broker, mut client) = start(&disk);
    let before = disk.operations();
    client.limit_moves(Some(2));
    let of_a_config = disk.operations() - before;
    under_way(&mut client);
    assert_eq!(client.append("t", b"value"), 3);
    // The first operation after the change of the limit is the copier's.
    disk.fail_after(of_a_config, Fault::Broken);
    client.limit_moves(Some(i64::MAX));
    until_equal(&vec![replica("/one", false, 0)], || client.replicas());
    assert_eq!(client.append("t", b"value"), 4);
    assert_eq!(client.base_offsets("t"), [0, 1, 2, 3, 4]);
    assert_eq!(client.alter_log_dir("t", "/two"), KAFKA_STORAGE_ERROR);
    assert_eq!(client.alter_log_dir("t", "/three"), 0);
    until_equal(&vec![replica("/three", false, 0)], || client.replicas());
    assert_eq!(client.base_offsets("t"), [0, 1, 2, 3, 4]);
    broker.stop();
}
