//! W91 and W92: one node that syncs before each acknowledgement. W91 has many partitions, and W92 a neighbour that writes gigabytes.

use std::{
    fs::{self, File},
    io::Write as _,
    net::SocketAddr,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};

use super::{
    PATIENCE,
    brokers::Broker,
    growth::Growth,
    machine,
    report::Contender,
    runs::Runs,
    slow_disk::SlowDisk,
    steady::{Clients, LIGHT, Library, Load},
    warm_up::{self, Cost},
    wire,
};
use crate::Outcome;

pub(super) const EACH_RECORD: (&str, &str) = ("flush.messages", "1");
const WIDE: Load = Load {
    id: "W91",
    library: Library::Java,
    topic: "wide",
    partitions: 100,
    configs: &[EACH_RECORD],
    rate: 2000,
    settings: &["linger.ms=2"],
    ..LIGHT
};
const NARROW: Load = Load { id: "W92", topic: "narrow", configs: &[EACH_RECORD], rate: 200, ..LIGHT };
const READING_SECONDS: f64 = 10.0;
const WARM_UP_READING_SECONDS: f64 = 5.0;
const WARM_UP_LIMIT: Duration = Duration::from_mins(2);
/// The neighbour's topic rolls twice.
const NEIGHBOUR_MEGABYTES: u32 = 2_300;
const NEIGHBOUR: &str = "neighbour";

/// W91
pub(super) fn many_partitions(growth: &mut Growth<'_>) -> Outcome {
    let disk = SlowDisk::new(&growth.runs.dir)?;
    let nodes = Growth { program: &disk.under(growth.program), runs: growth.runs, ..*growth }.start(1)?;
    let mut clients = warm_clients(growth, &nodes, &WIDE)?;

    for id in (0..growth.rounds).flat_map(|_| [WIDE.id, "W91/slow"]) {
        let (before, started) = (threads_started()?, Instant::now());
        disk.read(growth.runs, growth.contender, id, |_| clients.step(WIDE.rate, READING_SECONDS))?;
        let rate = (threads_started()? - before) / started.elapsed().as_secs_f64();
        growth.record("threads started", "per second", &[(id, vec![rate])]);
    }
    nodes.into_iter().try_for_each(Broker::kill)
}

/// W92
pub(super) fn beside_a_writer(growth: &mut Growth<'_>) -> Outcome {
    let nodes = growth.start(1)?;
    let mut clients = warm_clients(growth, &nodes, &NARROW)?;
    let (address, dir) = (nodes[0].address(), growth.runs.dir.clone());
    let megabytes = if growth.runs.quick { 20 } else { NEIGHBOUR_MEGABYTES };
    // First, because a machine may stall for a while after it has freed gigabytes.
    (0..growth.rounds).try_for_each(|_| read(growth, &mut clients, &nodes[0], NARROW.id, READING_SECONDS, None))?;

    let device = device_rate(&dir, megabytes)?;
    growth.record("the device alone", "MB/s", &[(NARROW.id, vec![device])]);
    let seconds = f64::from(megabytes) / (device / 2.0) + 1.0;
    for (id, rate) in (0..growth.rounds).flat_map(|_| [("W92/half", device / 2.0), ("W92/full", f64::INFINITY)]) {
        wire::create_topic(nodes[0].cluster(), NEIGHBOUR, 1, &[])?;
        machine::write_back(&dir)?;
        machine::prime_memory(&dir, u64::from(megabytes) * 1_100_000)?;
        read(growth, &mut clients, &nodes[0], id, seconds, Some((megabytes, rate)))?;

        wire::delete_topic(address, NEIGHBOUR)?;
        // The broker removes the files half a second later.
        sleep(Duration::from_secs(2));
    }
    nodes.into_iter().try_for_each(Broker::kill)
}

/// One reading of W92. `neighbour` has the megabytes and the rate of the other writer.
fn read(
    growth: &mut Growth<'_>,
    clients: &mut Clients,
    node: &Broker,
    id: &'static str,
    seconds: f64,
    neighbour: Option<(u32, f64)>,
) -> Outcome {
    let (address, dir, is_over) = (node.address(), growth.runs.dir.clone(), AtomicBool::new(false));
    let (step, written, bare, metadata) = thread::scope(|scope| {
        let write = move |(megabytes, rate)| write(address, megabytes, rate).map_err(|error| error.to_string());
        let writer = neighbour.map(|neighbour| scope.spawn(move || write(neighbour)));
        let bare = scope.spawn(|| longest_ms(&is_over, bare_syncs(&dir)));
        let metadata = scope.spawn(|| longest_ms(&is_over, metadata_changes(address)));
        let (step, written) = (clients.step(NARROW.rate, seconds), writer.map(thread::ScopedJoinHandle::join));
        is_over.store(true, Ordering::Relaxed);
        (step, written, bare.join(), metadata.join())
    });

    step?.record(growth.runs, growth.contender, id);
    let figures = [("the longest bare fdatasync", "ms", bare), ("the longest metadata change", "ms", metadata)];
    for (name, unit, figure) in figures.into_iter().chain(written.map(|it| ("throughput", "MB/s", it))) {
        growth.record(name, unit, &[(id, vec![figure.map_err(|_| "a thread has panicked")??])]);
    }
    Ok(())
}

fn warm_clients(growth: &mut Growth<'_>, nodes: &[Broker], load: &Load) -> Outcome<Clients> {
    let mut clients = Clients::start(growth.runs, nodes, load)?;
    if growth.contender != Contender::Milena {
        let read = |_: &mut Runs, _: &str| {
            let step = clients.step(load.rate, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&step.brokers, step.records / 1e6, "µs/record"))
        };
        warm_up::run(growth.runs, nodes, &[load.id], WARM_UP_LIMIT, read, |_| Ok(()))?;
    }
    Ok(clients)
}

/// The threads and processes that the whole machine has started.
fn threads_started() -> Outcome<f64> {
    let text = fs::read_to_string("/proc/stat")?;
    Ok(text.lines().find_map(|line| line.strip_prefix("processes ")).ok_or("no count of processes")?.parse()?)
}

/// The MB/s at which the device takes a file that is in the page cache.
fn device_rate(dir: &Path, megabytes: u32) -> Outcome<f64> {
    machine::write_back(dir)?;
    let path = dir.join("device");
    let (mut file, megabyte) = (File::create(&path)?, vec![1; 1_000_000]);
    // The kernel itself begins to write a larger file.
    let megabytes = megabytes.min(1000);
    (0..megabytes).try_for_each(|_| file.write_all(&megabyte))?;

    let started = Instant::now();
    file.sync_data()?;
    let rate = f64::from(megabytes) / started.elapsed().as_secs_f64();
    fs::remove_file(path)?;
    Ok(rate)
}

/// Writes records of 1 MB to the neighbour's topic, at no more than `rate` MB/s. Returns the rate that it has reached.
fn write(address: SocketAddr, megabytes: u32, rate: f64) -> Outcome<f64> {
    const IN_FLIGHT_MAX: i32 = 8;
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address.to_string()).set("acks", "1").set("linger.ms", "0");
    let producer: BaseProducer = config.set("message.max.bytes", "1040000").create()?;

    let (record, started) = (vec![1_u8; 1_000_000], Instant::now());
    for sent in 0..megabytes {
        sleep(Duration::from_secs_f64(f64::from(sent) / rate).saturating_sub(started.elapsed()));
        while producer.in_flight_count() >= IN_FLIGHT_MAX {
            producer.poll(Duration::ZERO);
            sleep(Duration::from_micros(200));
        }
        producer.send(BaseRecord::<(), _>::to(NEIGHBOUR).payload(&record)).map_err(|(error, _)| error)?;
    }
    producer.flush(PATIENCE)?;
    let reached = f64::from(megabytes) / started.elapsed().as_secs_f64();

    let stored = wire::ends(address, NEIGHBOUR, 1)?.values().sum::<i64>();
    if stored < i64::from(megabytes) { Err("the broker has refused records".into()) } else { Ok(reached) }
}

/// Each call appends a kilobyte to a file of the benchmark, and syncs it.
fn bare_syncs(dir: &Path) -> impl FnMut() -> Outcome {
    let file = File::create(dir.join("bare"));
    move || {
        let mut file = file.as_ref().map_err(ToString::to_string)?;
        file.write_all(&[1; 1000])?;
        Ok(file.sync_data()?)
    }
}

/// Each call changes a config, which waits for a sync of the metadata log.
fn metadata_changes(address: SocketAddr) -> impl FnMut() -> Outcome {
    let mut backoff_ms = 15_000;
    move || {
        backoff_ms += 1;
        wire::set_broker_key(address, "log.cleaner.backoff.ms", &backoff_ms.to_string())
    }
}

fn milliseconds_of(call: impl FnOnce() -> Outcome) -> Outcome<f64> {
    let started = Instant::now();
    call().map(|()| started.elapsed().as_secs_f64() * 1e3)
}

/// Repeats `call` five times a second until the reading is over.
fn longest_ms(is_over: &AtomicBool, mut call: impl FnMut() -> Outcome) -> Result<f64, String> {
    let mut longest = 0.0;
    while !is_over.load(Ordering::Relaxed) {
        longest = milliseconds_of(&mut call).map_err(|error| error.to_string())?.max(longest);
        sleep(Duration::from_millis(200));
    }
    Ok(longest)
}

/// The median time of an append with a sync, on an otherwise idle disk.
pub(super) fn bare_sync_ms(dir: &Path) -> Outcome<f64> {
    machine::write_back(dir)?;
    let mut sync = bare_syncs(dir);
    let mut times = (0..1000).map(|_| milliseconds_of(&mut sync)).collect::<Outcome<Vec<_>>>()?;
    times.sort_by(f64::total_cmp);
    Ok(times[times.len() / 2])
}
