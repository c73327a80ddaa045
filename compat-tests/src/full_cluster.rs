//! `compat full-cluster`: the disks of all three nodes fill together, and each cure of `docs/operations.md` must make room.
//!
//! Producers and a consumer run all the while. No partition may lose its leader, no node may restart, and no acknowledged record
//! may be lost.

use std::{
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    Outcome,
    cluster::{Config, Program, Tools},
    faults::needs_loop_mounts,
    logged_errors::LoggedErrors,
    raw::{
        Batch,
        requests::{Topic, produce},
    },
    side_by_side,
    testbed::{
        PARTITIONS, changes,
        clients::Clients,
        judge, keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, until},
        records::{self, Records},
    },
};

type Cure = fn(&mut Nodes<'_>) -> Outcome;

/// Each cure, after the `segment.bytes` of the topic that fills the disks.
const CURES: &[(&str, (&str, Cure))] = &[
    ("lower retention.bytes", (SMALL, |nodes| changes::set_for_topic(nodes, BULK, "retention.bytes", "100000"))),
    ("let all segments expire", (SMALL, expire)),
    ("let the only segment expire", (LARGE, expire)),
    ("delete a topic that followers have open", (LARGE, |nodes| changes::delete_topic(nodes, BULK))),
    ("enlarge the file systems", (LARGE, |nodes| ids().try_for_each(|id| nodes.disk(id)?.make_room()))),
];

const SMALL: &str = "2097152";
const LARGE: &str = "1073741824";

/// Fills the disks.
const BULK: &str = "bulk";
const DISK_MIB: u64 = 48;
/// A file takes this much of each disk. Removing it stands for enlarging the file system.
const BALLAST_MIB: u64 = 16;
/// After a cure, all replicas must take this much again.
const ROOM_MIB: usize = 8;
const STORAGE_ERROR: i16 = 56;
const NO_ROOM: &str = "ERROR No disk space left for ";
/// The ERROR lines that the page lists for a full disk.
const ERRORS: &[&str] =
    &["No disk space left for ", "is offline until disk space is freed", "The disk of the metadata log is full"];

/// Deleted files keep their usual delay of a minute, which a full disk must not wait for.
const CONFIG: Config = &[("log.initial.task.delay.ms", "0")];

/// True if every cure that has `only` in its name works.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> bool {
    side_by_side::run("full-cluster", CURES, only, |name, (segment_bytes, cure)| {
        needs_loop_mounts()?;
        let network = Network::loopback(NODES)?;
        let mut nodes = Nodes::prepare(&network, &Program::milena(tools), CONFIG)?;
        nodes.give_disks(DISK_MIB)?;
        ids().try_for_each(|id| nodes.disk(id)?.reserve(BALLAST_MIB))?;
        nodes.start_together(&ids().collect::<Vec<_>>())?;
        let outcome = live(&mut nodes, segment_bytes, *cure);
        keep_if_failed(outcome, &mut nodes, &format!("full-{}", name.replace(' ', "-")))
    })
}

fn expire(nodes: &mut Nodes<'_>) -> Outcome {
    changes::set_for_topic(nodes, BULK, "retention.ms", "1")
}

fn live(nodes: &mut Nodes<'_>, segment_bytes: &str, cure: Cure) -> Outcome {
    let random = &mut crate::seeded();
    nodes.create_topic_with(BULK, PARTITIONS + 1, &[("segment.bytes", segment_bytes)])?;
    // Retention removes no segment with records above the high watermark, and that stands still while one broker is left. Each
    // of the other partitions can end with such records, so the last one gets only records that all replicas have.
    for _ in 0..4 {
        write_when_there_is_room(nodes, BULK, PARTITIONS)?;
    }
    nodes.create_topic(records::TOPIC, PARTITIONS)?;
    let clients = Clients::Records(Records::start(&nodes.bootstrap(), None, random)?);
    with_leaders(nodes, || fill(nodes))?;

    cure(nodes)?;
    nodes.until_whole(&[records::TOPIC])?;
    until("a topic can be created", || nodes.create_topic("afterwards", 1))?;
    for _ in 0..2 * ROOM_MIB {
        write_when_there_is_room(nodes, "afterwards", 0)?;
    }
    nodes.until_whole(&["afterwards"])?;

    // This stops the nodes, and fails if one has ended by itself.
    judge(nodes, clients, random)?;
    let mut errors = LoggedErrors::default();
    errors.declare(ERRORS);
    ids().try_for_each(|id| errors.check(&nodes.node(id).log()))
}

/// Writes until no node has room for the smallest record, and the full followers have left the ISR.
fn fill(nodes: &Nodes<'_>) -> Outcome {
    // The replicas keep step at first, so that they fill together.
    for (bytes, acks) in [(1 << 19, -1), (1 << 19, 1), (1 << 14, 1)] {
        let mut written = 0;
        until("the leaders refuse records", || {
            loop {
                let mut codes = Vec::new();
                for partition in 0..PARTITIONS {
                    codes.push(write(nodes, BULK, partition, bytes, acks)?);
                    written += bytes;
                }
                let is_nearly_full = acks == -1 && written >= 12 << 20;
                if is_nearly_full || codes.iter().all(|code| *code == STORAGE_ERROR) {
                    return Ok(());
                }
                if !codes.contains(&0) {
                    return Err(format!("{codes:?}").into());
                }
            }
        })?;
    }

    // A broker gives way when its own append finds no room, so each in turn must be sent records.
    until("all disks are full, and one broker is left", || {
        for partition in 0..PARTITIONS {
            while write(nodes, BULK, partition, 1 << 9, 1)? == 0 {}
        }
        if let Some(row) = nodes.partitions(1, BULK)?.iter().find(|row| row.isr_nodes.len() > 1) {
            return Err(format!("{row:?}").into());
        }
        let with_room = ids().find(|id| !nodes.node(*id).log().contains(NO_ROOM));
        with_room.map_or(Ok(()), |id| Err(format!("node {id} has room").into()))
    })
}

/// Does the work, and fails if a node sees a partition without a leader meanwhile.
fn with_leaders(nodes: &Nodes<'_>, work: impl FnOnce() -> Outcome + Send) -> Outcome {
    thread::scope(|scope| {
        let (working, mut without_leader) = (scope.spawn(work), None);
        while !working.is_finished() {
            let mut partitions = ids().flat_map(|id| nodes.partitions(id, records::TOPIC).unwrap_or_default());
            // A broker that has just been fenced names no leader until it knows which other in-sync replica has taken over.
            without_leader =
                without_leader.or_else(|| partitions.find(|row| row.leader_id.0 < 0 && row.isr_nodes.len() < 2));
            thread::sleep(Duration::from_millis(200));
        }
        without_leader.map_or(Ok(()), |row| Err(format!("a partition had no leader: {row:?}")))?;
        working.join().map_err(|_| "the work has panicked")?
    })
}

/// Writes half a MiB with `acks=all`.
fn write_when_there_is_room(nodes: &Nodes<'_>, topic: &str, partition: i32) -> Outcome {
    until("there is room", || match write(nodes, topic, partition, 1 << 19, -1)? {
        0 => Ok(()),
        code => Err(format!("error {code}").into()),
    })
}

/// Sends a record of so many bytes to the leader, and returns the error code.
fn write(nodes: &Nodes<'_>, topic: &str, partition: i32, bytes: usize, acks: i16) -> Outcome<i16> {
    let leader = nodes.partitions(1, topic)?.get(partition as usize).ok_or("no such partition")?.leader_id.0;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let batch: Bytes = Batch::new(now, &[&"x".repeat(bytes)]).encode();
    let request = produce(9, acks, Topic { name: topic, id: Uuid::nil() }, &[(partition, batch)]);
    let answer = nodes.ask(NodeId::try_from(leader)?, 9, &request)?;
    let row = answer.responses.first().and_then(|topic| topic.partition_responses.first());
    Ok(row.ok_or("Produce has no row")?.error_code)
}
