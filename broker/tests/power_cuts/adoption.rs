//! Adoption and release with a crash or a full disk at each operation, on simulated disks.
//!
//! A release makes the Kafka's directories for these tests. `compat moving` has real Kafkas.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use milena::Broker;
use milena::config::ServerConfig;
use milena_storage::SimDisk;
use milena_storage::disk::{Crash, Disk, Fault};
use milena_test_nodes::until;
use tokio::runtime::Runtime;

use crate::client::Client;
use crate::support;

const TOPIC: &str = "kept";
const HOME: &str = "/metadata";
const DIRS: [&str; 3] = [HOME, "/a", "/b"];

/// Stopped nodes, each with a disk of its own.
struct Cluster {
    disks: Vec<SimDisk>,
    network: String,
}

impl Cluster {
    fn on(disks: impl Iterator<Item = SimDisk>) -> Self {
        support::capture_logs();
        Self { disks: disks.collect(), network: new_network() }
    }

    /// A cluster that began on Milena, has one record, and was released.
    fn of_kafka(nodes: u64) -> Self {
        let cluster = Self::on((0..nodes).map(SimDisk::new));
        cluster.serve(
            |_| {},
            |client| assert_eq!(client.try_to_create_replicated_topic(TOPIC, (1, nodes as i16), &[]), 0),
        );
        cluster.serve(|_| {}, |client| assert_eq!(client.append(TOPIC, b"first"), 0));
        cluster.release(|_| {});
        cluster
    }

    fn fork(&self) -> Self {
        Self::on(self.disks.iter().map(SimDisk::fork))
    }

    fn config(&self, index: usize) -> ServerConfig {
        let address = |index: usize| format!("{}.{}", self.network, index + 1);
        let voters: Vec<String> =
            (0..self.disks.len()).map(|index| format!("{index}@{}:29093", address(index))).collect();
        let keys = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", index.to_string()),
            ("controller.quorum.voters", voters.join(",")),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("listeners", format!("PLAINTEXT://{0}:29092,CONTROLLER://{0}:29093", address(index))),
            ("log.dirs", DIRS[1..].join(",")),
            ("metadata.log.dir", HOME.to_owned()),
            // The records are of 1970, and a slow run reaches the first retention check.
            ("log.retention.ms", "-1".to_owned()),
        ];
        ServerConfig::from_properties(keys).unwrap()
    }

    /// Runs `step` on all nodes at once. Node 0 may fail once: `repair` follows, and the step is repeated.
    fn on_all<T: Send>(
        &self,
        repair: impl Fn(&SimDisk) + Sync,
        step: impl Fn(&Runtime, ServerConfig, Arc<dyn Disk>) -> Result<T, String> + Sync,
    ) -> Vec<(T, Runtime)> {
        let attempt = |index: usize| {
            let runtime = support::runtime(2);
            step(&runtime, self.config(index), Arc::new(self.disks[index].clone())).map(|done| (done, runtime))
        };
        let run = |index: usize| {
            let repeat = |error: String| {
                assert_eq!(index, 0, "{error}");
                repair(&self.disks[0]);
                attempt(0)
            };
            attempt(index).or_else(repeat).unwrap()
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..self.disks.len()).map(|index| scope.spawn(move || run(index))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }

    /// Starts all nodes, lets a client of the topic's leader act, and stops them.
    fn serve(&self, repair: impl Fn(&SimDisk) + Sync, act: impl Fn(&mut Client)) {
        let start = |runtime: &Runtime, config, disk| {
            runtime.block_on(Broker::start_on(config, disk)).map_err(|error| error.to_string())
        };
        let nodes = self.on_all(repair, start);
        let leads = |broker: &Broker| {
            let image = broker.node().image();
            image.topics.by_name(TOPIC).is_none_or(|topic| topic.partitions[&0].leader == broker.node().id)
        };
        // Every node has the others unfenced, and so the newest leader.
        let sees_all = |broker: &Broker| broker.node().image().brokers.alive().count() == nodes.len();
        let leader = until("the partition has a leader", || {
            let is_settled = nodes.iter().all(|(broker, _)| sees_all(broker));
            nodes.iter().find(|(broker, _)| is_settled && leads(broker))
        });
        act(&mut Client::connect(leader.0.addresses()[0]));

        std::thread::scope(|scope| {
            for (broker, runtime) in nodes {
                scope.spawn(move || runtime.block_on(broker.shutdown()));
            }
        });
        self.disks.iter().for_each(|disk| disk.crash(Crash::Process));
    }

    fn release(&self, repair: impl Fn(&SimDisk) + Sync) {
        self.on_all(repair, |runtime, config, disk| {
            let releasing =
                async { milena::release(config, disk, milena::env::system(), milena::Checks::All, |_| {}).await };
            runtime.block_on(Box::pin(releasing)).map_err(|error| error.to_string())
        });
        self.disks.iter().for_each(|disk| assert!(is_kafkas(disk)));
    }

    /// The record is there, and another can follow.
    fn check_serves(&self, repair: impl Fn(&SimDisk) + Sync) {
        self.serve(repair, |client| {
            let offset = client.append(TOPIC, b"next");
            assert!(offset > 0 && client.batches(TOPIC, 0)[0].1.ends_with(b"first\0"), "{offset}");
        });
        self.disks.iter().for_each(|disk| assert!(DIRS.iter().all(|dir| is_guarded(disk, dir))));
    }
}

/// Returns the first three parts of unused loopback addresses. These tests start more nodes than `free_port` has ports.
pub(super) fn new_network() -> String {
    static NETWORKS: AtomicU16 = AtomicU16::new(0);
    let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
    format!("127.{}.{}", std::process::id() % 50 * 4 + 1 + u32::from(number / 256), number % 256)
}

fn is_guarded(disk: &SimDisk, dir: &str) -> bool {
    let meta = disk.bytes(&Path::new(dir).join("meta.properties")).unwrap();
    String::from_utf8(meta).unwrap().contains("in-use-by-milena")
}

/// Whether a Kafka would start. It must then find all log dirs and the metadata, and Milena must have none.
fn is_kafkas(disk: &SimDisk) -> bool {
    if is_guarded(disk, HOME) {
        return false;
    }
    assert!(DIRS.iter().all(|dir| !is_guarded(disk, dir)));
    let directories = disk.read_dir(Path::new(HOME)).unwrap().into_iter().filter(|entry| entry.is_dir);
    assert_eq!(directories.map(|entry| entry.name).collect::<Vec<_>>(), ["__cluster_metadata-0"]);
    assert!(milena_adoption::kraft::read(disk, Path::new(HOME)).unwrap().image.topics.by_name(TOPIC).is_some());
    true
}

/// Cuts the power after a fault, and checks what a Kafka would find.
fn restart(seed: u64) -> impl Fn(&SimDisk) + Sync {
    move |disk| {
        disk.clear_faults();
        disk.crash(Crash::Power(seed));
        is_kafkas(disk);
    }
}

fn release_with(adopted: &Cluster, operation: u64, fault: Fault) {
    let cluster = adopted.fork();
    cluster.disks[0].fail_after(operation, fault);
    cluster.release(restart(operation));
    restart(operation)(&cluster.disks[0]);
    let snapshots = cluster.disks.iter().map(|disk| milena_adoption::kraft::read(disk, Path::new(HOME)).unwrap());
    assert!(snapshots.collect::<Vec<_>>().windows(2).all(|pair| pair[0] == pair[1]));
    cluster.check_serves(|_| panic!("no fault is left"));
}

fn adopt_with(of_kafka: &Cluster, operation: u64, fault: Fault) {
    let cluster = of_kafka.fork();
    cluster.disks[0].fail_after(operation, fault);
    cluster.check_serves(restart(operation));
}

/// The disk operations of an adoption and of a release on node 0, and the adopted cluster.
fn measure(of_kafka: &Cluster) -> (u64, u64, Cluster) {
    let has_finished = |operation: &u64| {
        let cluster = of_kafka.fork();
        let disk = &cluster.disks[0];
        disk.fail_after(*operation, Fault::Stop);
        assert!(Runtime::new().unwrap().block_on(Broker::start_on(cluster.config(0), Arc::new(disk.clone()))).is_err());
        disk.crash(Crash::Process);
        let has = |name: &str| disk.metadata(&Path::new(HOME).join(name)).is_ok();
        has("milena-metadata") && !has("milena-adopting")
    };
    let adoption = (0..1000).find(has_finished).unwrap();

    let adopted = of_kafka.fork();
    adopted.check_serves(|_| panic!("there is no fault"));
    let released = adopted.fork();
    released.release(|_| panic!("there is no fault"));
    (adoption, released.disks[0].operations() - adopted.disks[0].operations(), adopted)
}

#[test]
fn a_lone_node_finishes_both_moves_after_a_fault_at_any_operation() {
    let of_kafka = Cluster::of_kafka(1);
    let (adoption, release, adopted) = measure(&of_kafka);
    assert!(adoption > 20 && release > 20, "{adoption} and {release}");
    for fault in [Fault::Stop, Fault::Full] {
        (0..adoption).for_each(|operation| adopt_with(&of_kafka, operation, fault));
        (0..release).for_each(|operation| release_with(&adopted, operation, fault));
    }
}

/// `MILENA_EVERY_OPERATION=1` tries all operations instead of every ninth.
#[test]
fn three_nodes_finish_both_moves_after_a_crash_of_one() {
    let (adoption, release, _) = measure(&Cluster::of_kafka(1));
    let of_kafka = Cluster::of_kafka(3);
    let adopted = of_kafka.fork();
    adopted.check_serves(|_| panic!("there is no fault"));

    let step = if std::env::var_os("MILENA_EVERY_OPERATION").is_some() { 1 } else { 9 };
    std::thread::scope(|scope| {
        scope.spawn(|| (3..adoption).step_by(step).for_each(|operation| adopt_with(&of_kafka, operation, Fault::Stop)));
        (3..release).step_by(step).for_each(|operation| release_with(&adopted, operation, Fault::Stop));
    });
}

#[test]
fn a_node_does_not_start_in_the_middle_of_its_release() {
    let cluster = Cluster::of_kafka(1);
    cluster.check_serves(|_| panic!("there is no fault"));
    for mark in ["milena-releasing", "milena-released"] {
        let disk = cluster.disks[0].fork();
        disk.replace(&Path::new(HOME).join(mark), b"").unwrap();
        let before = disk.files();
        let started = Runtime::new().unwrap().block_on(Broker::start_on(cluster.config(0), Arc::new(disk.clone())));
        assert!(started.unwrap_err().to_string().contains("milena storage release"));
        assert_eq!(disk.files(), before);
    }
}

/// Its own metadata fits its disks. Only that of the cluster shows that a log is missing.
#[test]
fn a_node_that_adopts_late_is_checked_against_the_running_cluster() {
    let of_kafka = Cluster::of_kafka(3);
    let adopted = of_kafka.fork();
    adopted.serve(|_| {}, |client| assert_eq!(client.try_to_create_replicated_topic("later", (3, 1), &[]), 0));
    let cluster =
        Cluster::on([&adopted.disks[0], &adopted.disks[1], &of_kafka.disks[2]].into_iter().map(SimDisk::fork));

    let start = |runtime: &Runtime, config, disk| Ok(runtime.block_on(Broker::start_on(config, disk)));
    let nodes = cluster.on_all(|_| {}, start);
    let refusal = nodes[2].0.as_ref().unwrap_err().to_string();
    assert!(
        refusal.contains("in-sync replicas are missing from the log dirs") && refusal.contains("later-"),
        "{refusal}"
    );
    assert!(is_kafkas(&cluster.disks[2]));
}

/// Kafka's metadata log dir was not mounted. The first start waited, and the second began an empty cluster.
#[test]
fn nodes_with_partitions_and_without_metadata_never_begin_a_cluster() {
    let cluster = Cluster::of_kafka(3);
    let (log, away) = (Path::new("/metadata/__cluster_metadata-0"), Path::new("/away"));
    cluster.disks.iter().for_each(|disk| disk.rename(log, away).unwrap());
    let refusals = || {
        let refusals = cluster.on_all(
            |_| {},
            |runtime, mut config, disk| {
                config.quorum.registration_timeout = Duration::from_secs(3);
                Ok(runtime.block_on(Broker::start_on(config, disk)).unwrap_err().to_string())
            },
        );
        let refusals: Vec<String> = refusals.into_iter().map(|(refusal, _)| refusal).collect();
        cluster.disks.iter().for_each(|disk| disk.crash(Crash::Process));
        refusals
    };
    for _ in 0..2 {
        assert!(refusals().iter().any(|refusal| refusal.contains("the metadata log that describes them is missing")));
    }

    cluster.disks.iter().for_each(|disk| disk.rename(away, log).unwrap());
    assert!(refusals().iter().all(|refusal| refusal.contains("Remove milena-metadata and milena-metadata.lost")));
    for disk in &cluster.disks {
        disk.remove_dir_all(Path::new("/metadata/milena-metadata")).unwrap();
        disk.remove_file(Path::new("/metadata/milena-metadata.lost")).unwrap();
    }
    cluster.check_serves(|_| panic!("there is no fault"));
}
