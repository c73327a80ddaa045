//! What an operator writes: `server.properties`, and the `meta.properties` of `milena storage format`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use milena_config::INITIAL_CONTROLLERS;
use milena_protocol::kafka_uuid;
use milena_storage::disk::{Disk, SimDisk};
use uuid::Uuid;

use crate::host::{COPY, SOURCE};
use crate::network::name;
use crate::world::{Crashes, Kind, Quorum, World};
use crate::{host, kafka, large, outage_sweep, share, tiering};

/// Where clients and other brokers reach a broker.
pub(crate) const PORT: u16 = 9092;
pub(crate) const CONTROLLER_PORT: u16 = 9093;
pub(crate) const CONTROLLER_LISTENER: &str = "CONTROLLER";
/// The first has the metadata log. Only some worlds have the second.
const LOG_DIRS: [&str; 2] = ["/data", "/more"];
pub(crate) const METADATA_LOG: &str = "/data/milena-metadata";
/// By site.
const CLUSTER_IDS: [(i32, &str); 3] =
    [(0, "c2ltdWxhdGVkLW5vZGVzIQ"), (SOURCE, "c2ltdWxhdGVkLXNvdXJjZQ"), (COPY, "c2ltdWxhdGVkLW1pcnJvcg")];

/// Segments, tombstones and markers live for seconds, and the cleaner's map holds about forty keys.
const AGING: &str = "log.roll.ms=3000\nlog.segment.delete.delay.ms=1000\nlog.initial.task.delay.ms=0\n\
    log.cleaner.backoff.ms=1000\nlog.cleaner.delete.retention.ms=1000\nlog.cleaner.min.cleanable.ratio=0.01\n\
    log.cleaner.dedupe.buffer.size=2000000\nlog.cleaner.io.buffer.load.factor=0.0005\n";

/// `cluster.id` at this site.
pub(crate) fn cluster_id() -> &'static str {
    CLUSTER_IDS.iter().find(|(site, _)| *site == host::site()).expect("each site has an id").1
}

pub(crate) fn initial_voters(world: &World) -> BTreeSet<i32> {
    (world.nodes - world.voters + 1..=world.nodes).collect()
}

/// The `directory.id` of a node's first disk.
pub(crate) fn initial_directory_id(id: i32) -> Uuid {
    Uuid::from_bytes([id as u8; 16])
}

/// `server.properties` of a node. It has the controller role if it is among `voters`.
pub(crate) fn properties(world: &World, id: i32, voters: &BTreeSet<i32>) -> String {
    let roles = [
        (id <= world.brokers).then_some(("broker", "PLAINTEXT", PORT)),
        voters.contains(&id).then_some(("controller", CONTROLLER_LISTENER, CONTROLLER_PORT)),
    ];
    let roles = || roles.iter().flatten();
    let listeners = |host: &str| list(roles().map(|(_, listener, port)| format!("{listener}://{host}:{port}")));
    let quorum = match world.quorum {
        Quorum::Fixed => format!("voters={}", list(voters.iter().map(|id| format!("{id}@{}", controller(*id))))),
        Quorum::OfKafka => {
            let voters = kafka::CONTROLLERS.into_iter().map(|id| format!("{id}@{}:{}", name(id), kafka::PORT));
            format!("voters={}\nadoption.join=true", list(voters))
        }
        Quorum::Dynamic => format!("bootstrap.servers={}", list((1..=world.nodes).map(controller))),
    };
    let flush = if world.crashes == Crashes::Synced { "log.flush.interval.messages=1" } else { "" };
    let aging = if world.has(Kind::Compaction) { AGING } else { "" };
    // The other nodes delete only what their leaders have deleted.
    let retention = if aging.is_empty() || id % 2 == 0 { "" } else { "log.retention.check.interval.ms=3000\n" };
    let share = if world.has(Kind::ShareGroups) { share::properties(world) } else { String::new() };
    let tiering = if world.has(Kind::Tiering) { tiering::PROPERTIES } else { "" };
    let scrubs = if world.has(Kind::Scrubs) { "log.scrub.interval.ms=15000\n" } else { "" };
    let rolling = if world.has(Kind::RemovedFiles) || world.has(Kind::Damage) { "log.roll.ms=3000\n" } else { "" };
    let fetches = if world.has(Kind::SmallFetches) { "replica.fetch.max.bytes=600\n" } else { "" };
    // As with Kafka, a replica that is absent for longer would miss tombstones and markers.
    let tombstones = if world.is_joined() { "log.cleaner.delete.retention.ms=86400000\n" } else { "" };
    let sweep = if world.has(Kind::OutageSweep) { outage_sweep::PROPERTIES } else { "" };
    let wide = if world.has(Kind::WideOutageSweep) { outage_sweep::wide::properties() } else { String::new() };
    let large = large::properties(world);
    let log_dirs = log_dirs(world).join(",");
    format!(
        "node.id={id}\nprocess.roles={}\nlisteners={}\nadvertised.listeners={}\n\
         controller.quorum.{quorum}\ncontroller.listener.names={CONTROLLER_LISTENER}\n\
         log.dirs={log_dirs}\n{rolling}{scrubs}{aging}{tombstones}{retention}{share}{tiering}{fetches}{sweep}{wide}{large}default.replication.factor=3\nmin.insync.replicas=2\n\
         offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\n{flush}",
        list(roles().map(|(role, ..)| (*role).to_owned())),
        listeners("0.0.0.0"),
        listeners(&name(id)),
    )
}

/// Formats an empty disk. In a dynamic quorum the first disk of an initial voter gets `--initial-controllers`, and every
/// other disk `--no-initial-controllers`.
pub(crate) fn format(world: &World, id: i32, directory_id: Uuid, disk: &SimDisk) {
    let voters = initial_voters(world);
    let voter = |id: &i32| format!("{id}@{}:{}", controller(*id), kafka_uuid::encode(initial_directory_id(*id)));
    let beginning = match world.quorum {
        Quorum::Fixed | Quorum::OfKafka => String::new(),
        Quorum::Dynamic if voters.contains(&id) && directory_id == initial_directory_id(id) => {
            format!("{INITIAL_CONTROLLERS}={}\n", list(voters.iter().map(voter)))
        }
        Quorum::Dynamic => format!("{INITIAL_CONTROLLERS}=\n"),
    };
    let (cluster_id, directory_id) = (cluster_id(), kafka_uuid::encode(directory_id));
    let text = format!("version=1\ncluster.id={cluster_id}\nnode.id={id}\ndirectory.id={directory_id}\n{beginning}");

    let dir = Path::new(LOG_DIRS[0]);
    disk.create_dir_all(dir).and_then(|()| disk.sync_dir(Path::new("/"))).expect("the disk works");
    disk.set_bytes(&dir.join("meta.properties"), text.as_bytes());
}

pub(crate) fn log_dirs(world: &World) -> &'static [&'static str] {
    &LOG_DIRS[..=usize::from(world.has(Kind::LogDirs))]
}

/// The directories of a replica. Only an accident makes two of them.
pub(crate) fn partition_dirs(disk: &SimDisk, topic: &str, index: i32) -> Vec<PathBuf> {
    let dirs = LOG_DIRS.iter().map(|log_dir| Path::new(log_dir).join(format!("{topic}-{index}")));
    dirs.filter(|dir| disk.metadata(dir).is_ok()).collect()
}

/// The `.log` files of a replica, each with its base offset.
pub(crate) fn segments(disk: &SimDisk, topic: &str, index: i32) -> Vec<(i64, PathBuf)> {
    let mut found = Vec::new();
    for dir in partition_dirs(disk, topic, index) {
        for entry in disk.read_dir(&dir).unwrap_or_default() {
            let base_offset = entry.name.strip_suffix(".log").map(|name| name.parse().expect("an offset"));
            found.extend(base_offset.map(|offset| (offset, dir.join(&entry.name))));
        }
    }
    found
}

fn controller(id: i32) -> String {
    format!("{}:{CONTROLLER_PORT}", name(id))
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}
