//! W60 to W63: what tiered storage costs, with SeaweedFS as the S3 server. Kafka ships no store.
//!
//! A leader looks for segments when it begins, and then waits for an hour. So a restart begins the uploads of a filled topic.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::Child,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    PATIENCE,
    brokers::Broker,
    growth::Growth,
    measure,
    report::Contender,
    steady::light_p99_us,
    wire,
    workload::{self, Job},
};
use crate::Outcome;

const TOPIC: &str = "history";
/// The only workload that reaches the store over HTTPS.
const OVER_HTTPS: &str = "W60";
const MEGABYTES: u64 = 400;
const SEGMENT_MEGABYTES: u64 = 50;
const PROPERTIES: &str =
    "remote.log.manager.task.interval.ms=3600000\nlog.retention.check.interval.ms=200\nlog.initial.task.delay.ms=0\n";
const BULK: Job = workload::fill(1000, workload::BULK);

/// The S3 server, and the keys that name it.
struct Store(Child, String);

impl Drop for Store {
    fn drop(&mut self) {
        // This closes its input, at which it removes its objects and ends.
        let _ = self.0.wait();
    }
}

/// W60
pub(super) fn uploads(growth: &mut Growth<'_>) -> Outcome {
    let figures = [("broker CPU", "s/GB"), ("added memory", "MB anonymous")];
    let measure = |growth: &Growth<'_>, broker: &mut Broker, megabytes: u64| {
        restart(growth, broker, "")?;
        let peak = until_local(broker, 1)?;
        let cpu = measure::cpu_of(broker.pid())?.as_secs_f64();

        restart(growth, broker, "")?;
        Ok([cpu * 1e3 / megabytes as f64, peak - measure::footprint_of(broker.pid())?.anonymous_megabytes])
    };
    [OVER_HTTPS, "W60/http"]
        .into_iter()
        .try_for_each(|id| rounds(growth, (id, 0), (MEGABYTES, SEGMENT_MEGABYTES), figures, measure))
}

/// W61. The uploads are limited to a rate at which they outlast the producer.
pub(super) fn latency(growth: &mut Growth<'_>) -> Outcome {
    let figures = [("p99, alone", "µs"), ("p99, beside uploads", "µs"), ("uploads", "MB/s")];
    rounds(growth, ("W61", 0), (MEGABYTES, SEGMENT_MEGABYTES), figures, |growth, broker, megabytes| {
        let (alone, segments) = (light_p99_us(growth.runs, broker)?, local_segments(broker)?);
        restart(growth, broker, &format!("remote.log.manager.copy.max.bytes.per.second={}\n", megabytes * 100_000))?;
        // The first segment can take longer than the whole reading.
        until_local(broker, segments - 1)?;

        let segments = local_segments(broker)?;
        let (started, beside) = (Instant::now(), light_p99_us(growth.runs, broker)?);
        let uploaded = segments.saturating_sub(local_segments(broker)?) as u64 * SEGMENT_MEGABYTES;
        if uploaded == 0 && !growth.runs.quick {
            return Err("the broker uploaded no segment beside the producer".into());
        }
        Ok([alone, beside, uploaded as f64 / started.elapsed().as_secs_f64()])
    })
}

/// W62. Each reading begins with empty caches.
pub(super) fn reads(growth: &mut Growth<'_>) -> Outcome {
    let figures = [("first record", "ms"), ("throughput", "MB/s")];
    rounds(growth, ("W62", 100), (MEGABYTES, SEGMENT_MEGABYTES), figures, |growth, broker, megabytes| {
        restart(growth, broker, "")?;
        until_local(broker, 1)?;

        restart(growth, broker, "")?;
        let started = Instant::now();
        while !wire::has_first_record(broker.address(), TOPIC)? {
            if started.elapsed() > PATIENCE {
                return Err("the first record is not served".into());
            }
        }
        let first_record = started.elapsed();

        restart(growth, broker, "")?;
        let started = Instant::now();
        let run = growth.runs.client.run(broker, TOPIC, 1, &Job::ReadBack { of: "W62" }, megabytes * 1000)?;
        Ok([first_record.as_secs_f64() * 1e3, run.gigabytes * 1e3 / started.elapsed().as_secs_f64()])
    })
}

/// W63
pub(super) fn starts(growth: &mut Growth<'_>) -> Outcome {
    let figures = [("from the start to the first offset", "ms"), ("idle", "MB anonymous")];
    for (id, megabytes) in [("W63/10", 20), ("W63/100", 200)] {
        rounds(growth, (id, 0), (megabytes, 2), figures, |growth, broker, _| {
            restart(growth, broker, "")?;
            until_local(broker, 1)?;

            // This start removes the files of the uploaded segments.
            restart(growth, broker, "")?;
            let start = restart(growth, broker, "")?;
            sleep(Duration::from_secs(1));
            Ok([start.as_secs_f64() * 1e3, measure::footprint_of(broker.pid())?.anonymous_megabytes])
        })?;
    }
    Ok(())
}

/// Records the figures of each round. A round gets a new store, and a new broker with so many megabytes that are not uploaded.
fn rounds<const N: usize>(
    growth: &mut Growth<'_>,
    (id, latency_ms): (&'static str, u64),
    (megabytes, segment_megabytes): (u64, u64),
    figures: [(&'static str, &'static str); N],
    measure: impl Fn(&Growth<'_>, &mut Broker, u64) -> Outcome<[f64; N]>,
) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let shrink = if growth.runs.quick { 5 } else { 1 };
    let (megabytes, segment_bytes) = (megabytes / shrink, (segment_megabytes / shrink).max(2) * 1_000_000);
    let segment_bytes = segment_bytes.to_string();
    // The files stay, so that their removal is not measured.
    let configs = [
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
        ("segment.bytes", &segment_bytes),
        ("file.delete.delay.ms", "3600000"),
    ];

    for _ in 0..growth.rounds {
        let store = start_store(growth, latency_ms, id == OVER_HTTPS)?;
        let properties = |_: &str| Ok(format!("{}{PROPERTIES}", store.1));
        let mut broker =
            Broker::start_cluster_with(growth.program, &growth.runs.dir.join("Milena"), 1, properties)?.remove(0);
        wire::create_topic(broker.cluster(), TOPIC, 1, &configs)?;
        // The leader has then found nothing to upload.
        sleep(Duration::from_secs(1));
        growth.runs.client.run(&broker, TOPIC, 1, &BULK, megabytes * 1000)?;

        let values = measure(growth, &mut broker, megabytes)?;
        for ((name, unit), value) in figures.into_iter().zip(values) {
            growth.record(name, unit, &[(id, vec![value])]);
        }
        broker.kill()?;
    }
    Ok(())
}

fn start_store(growth: &Growth<'_>, latency_ms: u64, has_tls: bool) -> Outcome<Store> {
    let mut store = Store(growth.runs.client.object_store(latency_ms, has_tls).spawn()?, String::new());
    let lines = BufReader::new(store.0.stdout.take().ok_or("no pipe to the store")?).lines();
    store.1 = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).map(|line| line + "\n").collect();
    if store.1.is_empty() { Err("SeaweedFS does not start; `cargo xtask tools` installs it".into()) } else { Ok(store) }
}

/// Returns the time from the start until the topic is served.
fn restart(growth: &Growth<'_>, broker: &mut Broker, properties: &str) -> Outcome<Duration> {
    broker.terminate()?;
    let started = Instant::now();
    broker.start_again(growth.program, properties)?;
    wire::await_leaders(broker.cluster(), TOPIC, 1)?;
    Ok(started.elapsed())
}

/// Waits until only so many segments are local. Returns the most anonymous megabytes meanwhile.
fn until_local(broker: &Broker, segments: usize) -> Outcome<f64> {
    let (give_up, mut peak) = (Instant::now() + PATIENCE, 0.0_f64);
    while local_segments(broker)? > segments {
        if Instant::now() > give_up {
            return Err("the segments are not uploaded".into());
        }
        peak = peak.max(measure::footprint_of(broker.pid())?.anonymous_megabytes);
        sleep(Duration::from_millis(20));
    }
    Ok(peak)
}

fn local_segments(broker: &Broker) -> Outcome<usize> {
    let files = fs::read_dir(broker.data().join(format!("{TOPIC}-0")))?.flatten();
    Ok(files.filter(|file| file.path().extension().is_some_and(|it| it == "log")).count())
}
