//! Power cuts during the first startup on the log dirs of earlier builds, on simulated disks.
//!
//! `MILENA_EVERY_OPERATION=1` cuts the power at all disk operations instead of a sample.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::read::GzDecoder;
use futures_util::future::join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use milena::Broker;
use milena::config::ServerConfig;
use milena_protocol::record_batch::batches;
use milena_storage::SimDisk;
use milena_storage::disk::{Crash, Disk, Fault};
use milena_test_nodes::until;

use super::adoption::new_network;
use crate::client::{Client, topic_name};
use crate::support;

const LOG_DIR: &str = "/logs";

/// Stopped nodes. The first one has the id 1, and all records.
struct Cluster {
    disks: Vec<SimDisk>,
    network: String,
}

impl Cluster {
    fn on(disks: impl Iterator<Item = SimDisk>) -> Self {
        support::capture_logs();
        Self { disks: disks.collect(), network: new_network() }
    }

    fn lone_node(archive: &str, folder: &str) -> Self {
        Self::on([load(archive, folder)].into_iter())
    }

    fn three_nodes(archive: &str) -> Self {
        Self::on((1..=3).map(|id| load(&format!("killed-clusters/{archive}"), &format!("node-{id}"))))
    }

    fn fork(&self) -> Self {
        Self::on(self.disks.iter().map(SimDisk::fork))
    }

    fn config(&self, id: usize) -> ServerConfig {
        let host = |id: usize| format!("{}.{id}", self.network);
        let voters: Vec<String> = (1..=self.disks.len()).map(|id| format!("{id}@{}:29093", host(id))).collect();
        let keys = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", id.to_string()),
            ("controller.quorum.voters", voters.join(",")),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("listeners", format!("PLAINTEXT://{0}:29092,CONTROLLER://{0}:29093", host(id))),
            ("log.dirs", LOG_DIR.to_owned()),
            // A new active controller may wait for one session timeout. A broker that is fenced by mistake only delays the test.
            ("broker.session.timeout.ms", "1000".to_owned()),
            ("broker.heartbeat.interval.ms", "100".to_owned()),
            // The logs must stay as they are.
            ("log.retention.ms", "-1".to_owned()),
            ("log.cleaner.enable", "false".to_owned()),
        ];
        ServerConfig::from_properties(keys).unwrap()
    }

    fn nodes(&self) -> impl Iterator<Item = (ServerConfig, Arc<dyn Disk>)> {
        self.disks.iter().zip(1..).map(|(disk, id)| (self.config(id), Arc::new(disk.clone()) as Arc<dyn Disk>))
    }

    /// Starts copies of all nodes, and cuts their power when the first disk reaches this operation. Returns what is
    /// left, or `None` if all nodes have started before.
    fn cut_power_at(&self, operation: u64) -> Option<Self> {
        let cluster = self.fork();
        cluster.disks.iter().for_each(|disk| disk.fail_after(operation, Fault::Stop));
        let runtime = support::runtime(2);
        let startups: Vec<_> =
            cluster.nodes().map(|(config, disk)| runtime.spawn(Broker::start_on(config, disk))).collect();

        let is_cut = until("the startup reaches the operation, or ends", || {
            let has_ended = startups.iter().all(tokio::task::JoinHandle::is_finished);
            let mut disks = cluster.disks.iter().zip(&self.disks);
            let is_cut = disks.any(|(disk, before)| disk.operations() > before.operations() + operation);
            (is_cut || has_ended).then_some(is_cut)
        });
        cluster.disks.iter().for_each(|disk| disk.fail_after(0, Fault::Stop));
        let left = cluster.fork();
        left.disks.iter().for_each(|disk| disk.crash(Crash::Power(operation)));
        runtime.shutdown_background();
        is_cut.then_some(left)
    }

    /// Starts all nodes. They must be at level 9, and serve these logs.
    fn check_serves(&self, logs: &BTreeMap<String, Vec<u8>>) {
        let runtime = support::runtime(2);
        let startups = join_all(self.nodes().map(|(config, disk)| runtime.spawn(Broker::start_on(config, disk))));
        let brokers: Vec<Broker> = runtime.block_on(startups).into_iter().map(|it| it.unwrap().unwrap()).collect();
        let mut clients: Vec<Client> = brokers.iter().map(|broker| Client::connect(broker.addresses()[0])).collect();

        for client in &mut clients {
            assert_eq!(client.milena_version(), 9);
        }
        for (partition, log) in logs {
            until(&format!("{partition} has all its batches"), || {
                clients.iter_mut().any(|client| fetch_all(client, partition).starts_with(log)).then_some(())
            });
        }
        runtime.shutdown_background();
    }

    /// The segments of each partition on the first node.
    fn logs(&self) -> BTreeMap<String, Vec<u8>> {
        let mut logs = BTreeMap::<String, Vec<u8>>::new();
        for (path, bytes) in files(&self.disks[0], "log") {
            let partition = path.parent().unwrap().file_name().unwrap().to_str().unwrap();
            if !partition.ends_with("-delete") {
                logs.entry(partition.to_owned()).or_default().extend(bytes);
            }
        }
        assert!(logs.values().filter(|log| !log.is_empty()).count() >= 5);
        logs
    }

    /// Runs `milena storage release` on all nodes, and returns the first error.
    fn release(&self) -> Result<(), String> {
        let release = |config, disk| {
            let releasing =
                async { milena::release(config, disk, milena::env::system(), milena::Checks::All, |_| {}).await };
            support::runtime(2).block_on(Box::pin(releasing)).map_err(|error| error.to_string())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                self.nodes().map(|(config, disk)| scope.spawn(move || release(config, disk))).collect();
            threads.into_iter().try_for_each(|thread| thread.join().unwrap())
        })
    }
}

/// Copies a folder of an archive to a new disk. It runs no `tar`, because a child process briefly holds the ports of other tests.
fn load(archive: &str, folder: &str) -> SimDisk {
    const BLOCK: usize = 512;
    let file = File::open(format!("{}/tests/data/{archive}.tar.gz", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let mut tar = Vec::new();
    GzDecoder::new(file).read_to_end(&mut tar).unwrap();

    let disk = SimDisk::new(0);
    let mut rest = &tar[..];
    while rest[0] != 0 {
        let field = |at: usize, len: usize| str::from_utf8(&rest[at..at + len]).unwrap().trim_end_matches('\0');
        let size = usize::from_str_radix(field(124, 12), 8).unwrap();
        if let Ok(name) = Path::new(field(0, 100)).strip_prefix(folder) {
            let path = Path::new(LOG_DIR).join(name);
            if field(156, 1) == "5" {
                disk.create_dir_all(&path).unwrap();
                disk.sync_dir(path.parent().unwrap()).unwrap();
            } else {
                disk.set_bytes(&path, &rest[BLOCK..BLOCK + size]);
            }
        }
        rest = &rest[BLOCK + size.next_multiple_of(BLOCK)..];
    }
    disk
}

fn files(disk: &SimDisk, extension: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = disk.files();
    files.retain(|path, _| path.extension().is_some_and(|it| it == extension));
    files
}

/// The batches that a broker serves of a partition, such as `orders-0`.
fn fetch_all(client: &mut Client, partition: &str) -> Vec<u8> {
    let (topic, index) = partition.rsplit_once('-').unwrap();
    let mut wanted = FetchPartition::default().with_partition(index.parse().unwrap()).with_partition_max_bytes(1 << 20);
    let mut log = Vec::new();
    loop {
        let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![wanted.clone()]);
        client.send(ApiKey::Fetch, 12, &FetchRequest::default().with_topics(vec![topic]));
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12);
        let records = response.responses[0].partitions[0].records.as_deref().unwrap_or_default();
        let Some(last) = batches(records).last() else { return log };
        wanted.fetch_offset = last.unwrap().header().next_offset();
        log.extend(records);
    }
}

/// Cuts the power at every `step`th operation of the first startup.
#[expect(clippy::print_stderr, reason = "the test harness shows this with the failure")]
fn check_power_cuts(stored: &Cluster, first: u64, step: usize) {
    let is_sampled = std::env::var_os("MILENA_EVERY_OPERATION").is_none();
    let operations = if is_sampled { (first..).step_by(step) } else { (0..).step_by(1) };
    let logs = stored.logs();

    let mut cuts = 0;
    for operation in operations {
        eprintln!("the power fails at operation {operation}");
        let Some(left) = stored.cut_power_at(operation) else { break };
        left.check_serves(&logs);
        cuts += 1;
    }
    assert!(cuts >= 2, "the startup has ended after {cuts} power cuts");
}

#[test]
fn a_lone_node_migrates_after_a_power_cut() {
    check_power_cuts(&Cluster::lone_node("format-1/killed", "."), 0, 5);
}

#[test]
fn three_nodes_of_format_2_migrate_after_a_power_cut() {
    check_power_cuts(&Cluster::three_nodes("format-2"), 7, 20);
}

#[test]
fn three_nodes_of_release_0_9_migrate_after_a_power_cut() {
    check_power_cuts(&Cluster::three_nodes("0.9.0"), 17, 20);
}

/// The old binary must still find its metadata log if the release is interrupted.
#[test]
fn a_rollback_to_kafka_never_writes_to_the_old_metadata_log() {
    let stored = Cluster::lone_node("format-4/killed", "source");
    let before = files(&stored.disks[0], "frames");
    assert!(!before.is_empty());

    let is_released = |operation| {
        let node = stored.fork();
        node.disks[0].fail_after(operation, Fault::Stop);
        let outcome = node.release();
        let after = files(&node.disks[0], "frames");
        assert!(after.iter().all(|(path, bytes)| before.get(path) == Some(bytes)), "at operation {operation}");
        outcome.is_ok()
    };
    assert!((0..200).any(is_released));
}

#[test]
fn a_killed_cluster_of_an_old_format_returns_to_kafka_without_a_startup() {
    let cluster = Cluster::three_nodes("format-3");
    let logs = cluster.logs();
    cluster.release().unwrap();

    assert_eq!(cluster.logs(), logs);
    for disk in &cluster.disks {
        let image = milena_adoption::kraft::read(disk, Path::new(LOG_DIR)).unwrap().image;
        assert!(["orders", "payments", "table"].iter().all(|topic| image.topics.by_name(topic).is_some()));
    }
}
