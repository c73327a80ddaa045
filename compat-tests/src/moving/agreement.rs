//! The nodes must agree on one metadata log, and move together or not at all.
//!
//! Most cases begin with a stale voter. Node 3 led the topic `orders` and died. The others went on, and acknowledged more records.
//! A cluster that believes the log of node 3 elects it again, and loses these records.

use std::{
    fs::{self, File},
    io::Write as _,
    net::TcpStream,
    ops::Range,
    path::PathBuf,
    thread,
    time::Duration,
};

use bytes::{Buf, BufMut};
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::SliceRandom};
use rdkafka::producer::{BaseRecord, Producer};

use super::{
    clients::{create_topic, producer, values},
    site::{
        Side::{self, Kafka, Milena},
        Site,
    },
};
use crate::{
    Outcome,
    cluster::CLUSTER_ID,
    mirroring::program::tool,
    raw::Batch,
    zookeeper::setup::{require, until},
};

const ALL: &[usize] = &[1, 2, 3];
const ORDERS: [[usize; 3]; 6] = [[3, 1, 2], [3, 2, 1], [1, 3, 2], [2, 3, 1], [1, 2, 3], [2, 1, 3]];
/// The records of `orders` when Kafka ends.
const ACKNOWLEDGED: usize = 9;
/// Metadata records: the version of the frame, the type, its version, and no tagged fields.
const NO_OP_RECORD: &str = "\x01\x14\0\0";
const UNKNOWN_RECORD: &str = "\x01\x63\0\0";
const INTERRUPTED_ROUNDS: usize = 12;

pub(super) fn leave_a_stale_voter(site: &mut Site) -> Outcome {
    site.format()?;
    site.start(Kafka, ALL)?;
    create_topic(site, "orders", "--replica-assignment 3:1:2")?;
    write(site, 0..3)?;
    // The first consumer makes Kafka create its topic of offsets.
    values(&site.bootstrap(), "orders")?;
    site.until_whole(&["__consumer_offsets"])?;

    site.kill(&[3])?;
    site.until_whole(&[])?;
    write(site, 3..ACKNOWLEDGED)?;
    create_topic(site, "later", "--replica-assignment 1:2:3")?;
    require_records(site, ACKNOWLEDGED)?;
    until(|| require([1, 2].iter().all(|id| site.node(*id).data_dir().join("later-0").exists()), "both logs"))?;
    site.kill(ALL)?;
    site.save()
}

pub(super) fn every_order(site: &mut Site) -> Outcome {
    for order in ORDERS {
        site.restore()?;
        for id in order {
            site.launch(Milena, &[id])?;
            until(|| Ok(TcpStream::connect(site.node(id).controller())?))?;
        }
        require_records(site, ACKNOWLEDGED).map_err(|error| format!("in the order {order:?}: {error}"))?;
        site.stop(ALL)?;
    }
    Ok(())
}

pub(super) fn longer_log_of_a_lower_epoch(site: &mut Site) -> Outcome {
    append(site, 3, &vec![NO_OP_RECORD; 2_000])?;
    [1, 2].into_iter().try_for_each(|id| append_election(site, id))?;
    serve(site, Milena, ALL, ACKNOWLEDGED)
}

/// Node 1 has lost its metadata log, or its whole disk.
pub(super) fn empty_voter(site: &mut Site) -> Outcome {
    fs::remove_dir_all(site.node(1).data_dir().join("__cluster_metadata-0"))?;
    serve(site, Milena, ALL, ACKNOWLEDGED).map_err(|error| format!("without its metadata: {error}"))?;

    // With min.insync.replicas=1, the partitions that node 1 has led last wait for its disk, until the operator gives that up.
    site.restore()?;
    fs::remove_dir_all(site.node(1).data_dir())?;
    site.launch(Milena, ALL)?;
    until(|| require(tool(site, "cluster list-endpoints")?.lines().count() > ALL.len(), "all brokers are unfenced"))?;
    until(|| tool(site, "leader-election --election-type unclean --all-topic-partitions"))?;
    require_records(site, ACKNOWLEDGED)?;
    site.stop(ALL)
}

/// Kafka was killed after it had committed a topic, and before any broker had created its log.
pub(super) fn topic_without_logs(site: &mut Site) -> Outcome {
    [1, 2].into_iter().try_for_each(|id| fs::remove_dir_all(site.node(id).data_dir().join("later-0")))?;
    serve(site, Milena, ALL, ACKNOWLEDGED)
}

/// One damaged copy is outvoted. With two, only the stale one is left.
pub(super) fn damaged_voter(site: &mut Site) -> Outcome {
    let damage = |site: &Site, id| -> Outcome {
        let mut bytes = fs::read(segment(site, id))?;
        // Inside the first batch, after its header.
        bytes[70] ^= 0xff;
        Ok(fs::write(segment(site, id), bytes)?)
    };
    damage(site, 1)?;
    serve(site, Milena, ALL, ACKNOWLEDGED)?;

    site.restore()?;
    [1, 2].into_iter().try_for_each(|id| damage(site, id))?;
    holds_back(site, ALL)
}

pub(super) fn refusals(site: &mut Site) -> Outcome {
    let other_id = "AAAAAAAAAAAAAAAAAAAAAg";
    type Fault<'a> = &'a dyn Fn(&Site) -> Outcome;
    let faults: [(&str, Fault<'_>); 3] = [
        ("an unknown record", &|site| ALL.iter().try_for_each(|id| append(site, *id, &[UNKNOWN_RECORD]))),
        ("another topic id", &|site| {
            let file = site.node(2).data_dir().join("orders-0/partition.metadata");
            Ok(fs::write(file, format!("version: 0\ntopic_id: {other_id}"))?)
        }),
        ("another cluster", &|site| {
            let file = site.node(2).data_dir().join("meta.properties");
            Ok(fs::write(&file, fs::read_to_string(&file)?.replace(CLUSTER_ID, other_id))?)
        }),
    ];
    for (name, fault) in faults {
        site.restore()?;
        fault(site)?;
        holds_back(site, ALL).map_err(|error| format!("with {name}: {error}"))?;
    }

    // A minority cannot declare the others gone.
    site.restore()?;
    site.node(3).add_settings("adoption.gone.nodes=1,2\n")?;
    holds_back(site, &[3])?;

    // A release is refused beside a running node, and if a directory would stop Kafka.
    site.restore()?;
    site.start(Milena, ALL)?;
    site.beside(1, "release", 1)?;
    site.stop(ALL)?;
    fs::create_dir(site.node(2).data_dir().join("backup"))?;
    site.without_change(ALL, |site| {
        site.launch_storage(ALL, "release")?;
        site.require_end(2, 1, "backup")?;
        until_held_back(site, &[1, 3], "Waiting")
    })?;
    serve(site, Milena, ALL, ACKNOWLEDGED)
}

/// A rolling change of the program stops at its first node, and also when a majority has changed.
pub(super) fn kafka_still_runs(site: &mut Site) -> Outcome {
    site.format()?;
    site.start(Kafka, ALL)?;
    create_topic(site, "orders", "--replica-assignment 3:1:2")?;
    create_topic(site, "later", "--partitions 1")?;
    write(site, 0..3)?;

    let waits_for_3 = |site: &mut Site, ids: &[usize]| {
        site.stop(ids)?;
        site.without_change(ids, |site| {
            site.launch(Milena, ids)?;
            let words = "node 3 (Apache Kafka is running there)";
            ids.iter().try_for_each(|id| until(|| require(has_waited(site, *id, words), words)))
        })
    };
    waits_for_3(site, &[1])?;
    site.stop(&[1])?;
    site.start(Kafka, &[1])?;
    write(site, 3..6)?;

    waits_for_3(site, &[1])?;
    waits_for_3(site, &[2])?;
    site.kill(&[3])?;
    site.launch(Milena, &[3])?;
    require_records(site, 6)?;
    site.stop(ALL)
}

/// Node 3 misses both moves, and returns after each.
pub(super) fn gone_node(site: &mut Site) -> Outcome {
    [1, 2].into_iter().try_for_each(|id| site.node(id).add_settings("adoption.gone.nodes=3\n"))?;
    site.start(Milena, &[1, 2])?;
    write(site, ACKNOWLEDGED..12)?;
    site.launch(Milena, &[3])?;
    require_records(site, 12)?;

    site.stop(&[3])?;
    site.until_whole(&[])?;
    write(site, 12..15)?;
    site.stop(&[1, 2])?;
    site.release(&[1, 2], "release --gone 3")?;
    site.start(Kafka, &[1, 2])?;
    write(site, 15..18)?;

    // Its Milena must not serve beside the Kafkas.
    site.launch(Milena, &[3])?;
    until_held_back(site, &[3], "has no leader")?;
    site.release(&[3], "release")?;
    site.launch(Kafka, &[3])?;
    require_records(site, 18)
}

/// Adoptions and releases are killed in the middle. Kafka starts after the last one.
pub(super) fn interrupted(site: &mut Site) -> Outcome {
    let seed = crate::seed();
    let mut random = SmallRng::seed_from_u64(seed);
    let mut rounds = || {
        for round in 0..INTERRUPTED_ROUNDS {
            // Each second round adopts what a release has left.
            if round % 2 == 0 {
                site.restore()?;
            }
            let count = ACKNOWLEDGED + round % 2;
            interrupt(site, &mut random, |site, ids| site.launch(Milena, ids))?;
            require_records(site, count)?;
            write(site, count..count + 1)?;
            site.stop(ALL)?;

            interrupt(site, &mut random, |site, ids| site.launch_storage(ids, "release"))?;
            ALL.iter().try_for_each(|id| site.require_end(*id, 0, ""))?;
        }
        site.launch(Kafka, ALL)?;
        require_records(site, ACKNOWLEDGED + 2)
    };
    rounds().map_err(|error| format!("with MILENA_SEED={seed}: {error}").into())
}

/// Launches all nodes, kills some after a random number of changes on the disks, and launches those again.
fn interrupt(site: &mut Site, random: &mut SmallRng, launch: fn(&mut Site, &[usize]) -> Outcome) -> Outcome {
    let states = |site: &Site| ALL.iter().map(|id| State::of(site, *id)).collect::<Vec<_>>();
    let (mut last, mut changes, mut quiet) = (states(site), random.random_range(1..12), 0);
    launch(site, ALL)?;
    // After two seconds without a change, the move has probably ended. That is a moment, too.
    while changes > 0 && quiet < 4_000 {
        thread::sleep(Duration::from_micros(500));
        let now = states(site);
        (changes, quiet) = if now == last { (changes, quiet + 1) } else { (changes - 1, 0) };
        last = now;
    }

    // All stand still, so that the disks show one moment.
    let mut ids = ALL.to_vec();
    ids.shuffle(random);
    let (killed, spared) = ids.split_at(random.random_range(1..=ids.len()));
    let spared: Vec<usize> = spared.iter().copied().filter(|id| !site.node_mut(*id).has_ended()).collect();
    spared.iter().try_for_each(|id| site.node(*id).freeze())?;
    site.kill(killed)?;
    let states = states(site);
    let are_both_able = states.iter().any(State::serves_kafka) && states.iter().any(State::serves_milena);
    require(!are_both_able, &format!("only one program can serve: {states:#?}"))?;

    spared.iter().try_for_each(|id| site.node(*id).thaw())?;
    launch(site, killed)
}

/// What decides which program may start on a node.
#[derive(PartialEq, Debug)]
struct State {
    is_guarded: bool,
    /// The entries of the log dir that are no partitions of topics. A directory ends with a slash.
    names: Vec<String>,
}

impl State {
    fn of(site: &Site, id: usize) -> Self {
        let dir = site.node(id).data_dir();
        let name = |entry: fs::DirEntry| {
            format!("{}{}", entry.file_name().to_string_lossy(), if entry.path().is_dir() { "/" } else { "" })
        };
        let mut names: Vec<_> = fs::read_dir(&dir).into_iter().flatten().flatten().map(name).collect();
        names.retain(|name| name.contains("meta") || name.starts_with("milena"));
        names.sort();
        let is_guarded = fs::read_to_string(dir.join("meta.properties")).is_ok_and(|it| it.contains("by-milena"));
        Self { is_guarded, names }
    }

    fn serves_kafka(&self) -> bool {
        !self.is_guarded
    }

    fn serves_milena(&self) -> bool {
        let has = |name: &str| self.names.iter().any(|it| it == name);
        has("milena-metadata/") && !has("milena-releasing")
    }
}

/// Milena must not adopt: it changes no byte, and ends or keeps waiting.
fn holds_back(site: &mut Site, ids: &[usize]) -> Outcome {
    site.without_change(ALL, |site| {
        site.launch(Milena, ids)?;
        until_held_back(site, ids, "Waiting")
    })
}

/// Waits until each of the nodes has refused or has repeated these words, and kills it.
fn until_held_back(site: &mut Site, ids: &[usize], words: &str) -> Outcome {
    for id in ids {
        let is_held = |site: &mut Site| site.node_mut(*id).has_ended() || has_waited(site, *id, words);
        until(|| require(is_held(site), &format!("node {id} refuses or waits: {}", site.said(*id))))?;
        require(!site.said(*id).contains("Kafka Server started"), &format!("node {id} does not serve"))?;
        if site.node_mut(*id).has_ended() {
            site.require_end(*id, 1, "")?;
        }
    }
    site.kill(ids)
}

/// Whether the node has repeated a line with these words. It does so every ten seconds.
fn has_waited(site: &Site, id: usize, words: &str) -> bool {
    let said = site.said(id);
    let lines: Vec<_> = said.lines().filter_map(|line| line.get(line.find(words)?..)).collect();
    lines.iter().enumerate().any(|(index, line)| lines[..index].contains(line))
}

/// Starts the nodes, reads the records, and stops the nodes.
fn serve(site: &mut Site, side: Side, ids: &[usize], count: usize) -> Outcome {
    site.launch(side, ids)?;
    require_records(site, count)?;
    site.stop(ids)
}

fn write(site: &Site, numbers: Range<usize>) -> Outcome {
    let producer = producer(&site.bootstrap())?;
    for number in numbers {
        producer.send(BaseRecord::<(), _>::to("orders").payload(&number.to_string())).map_err(|(error, _)| error)?;
    }
    Ok(producer.flush(Duration::from_mins(2))?)
}

/// All running brokers must come into sync, and serve so many records.
fn require_records(site: &mut Site, count: usize) -> Outcome {
    site.until_whole(&["orders"])?;
    let found = values(&site.bootstrap(), "orders")?;
    let is_exact = found.iter().cloned().eq((0..count).map(|number| number.to_string()));
    require(is_exact, &format!("the numbers below {count}, not {found:?}"))?;
    site.until_whole(&["later"])
}

fn segment(site: &Site, id: usize) -> PathBuf {
    site.node(id).data_dir().join("__cluster_metadata-0/00000000000000000000.log")
}

/// Appends a batch to Kafka's metadata log, in its last epoch.
fn append(site: &Site, id: usize, records: &[&str]) -> Outcome {
    append_batch(site, id, 0, &Batch::new(0, records).encode())
}

/// Begins a new epoch with a copy of the log's first batch, which announces a leader.
fn append_election(site: &Site, id: usize) -> Outcome {
    let log = fs::read(segment(site, id))?;
    append_batch(site, id, 1, &log[..12 + (&log[8..]).get_u32() as usize])
}

/// The checksum of a batch covers neither its offset nor its epoch.
fn append_batch(site: &Site, id: usize, more_epochs: i32, batch: &[u8]) -> Outcome {
    let (log, mut batch) = (fs::read(segment(site, id))?, batch.to_vec());
    let mut rest = &log[..];
    while !rest.is_empty() {
        let (offset, length, epoch) = (rest.get_i64(), rest.get_u32() as usize, (&rest[..]).get_i32());
        let last_offset_delta = (&rest[11..]).get_i32();
        (&mut batch[..]).put_i64(offset + i64::from(last_offset_delta) + 1);
        (&mut batch[12..]).put_i32(epoch + more_epochs);
        rest.advance(length);
    }
    Ok(File::options().append(true).open(segment(site, id))?.write_all(&batch)?)
}
