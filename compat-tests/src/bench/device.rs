//! `cold-read-latency`: the latency of a light load, alone and while a consumer reads from the device.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::scope,
    time::Instant,
};

use super::{
    brokers::Broker,
    machine, measure,
    report::Metric,
    runs::{Runs, Turn, topic_named},
    steady::light_p99_us,
    usage::Usage,
    warm_up::Cost,
    workload::Workload,
};
use crate::Outcome;

/// Runs the light load twice. The second time, a consumer reads the topic of the workload `read` again and again.
pub(super) fn beside_a_reader(
    runs: &mut Runs,
    broker: &Broker,
    turn: Turn,
    workload: &Workload,
    read: &str,
) -> Outcome<Cost> {
    let topic = topic_named(read);
    let log = broker.data().join(format!("{topic}-0"));
    let usage = Usage::of(&[broker.pid()])?;
    let alone = light_p99_us(runs, broker)?;

    machine::evict(&[&log])?;
    let (fetched_before, started) = (measure::bytes_fetched_by(broker.pid())?, Instant::now());
    let (mut reader, is_done) = (runs.client.background_reader(broker, &topic), AtomicBool::new(false));
    let mut keep_reading = || -> Outcome {
        while !is_done.load(Ordering::Relaxed) {
            if !reader.status()?.success() {
                return Err("the reader failed".into());
            }
            machine::evict(&[&log])?;
        }
        Ok(())
    };
    let (beside, fetched, seconds, read) = scope(|scope| {
        let reading = scope.spawn(|| keep_reading().map_err(|error| error.to_string()));
        let beside = light_p99_us(runs, broker);
        // The reader ends later, and what it reads alone does not count.
        let (fetched, seconds) = (measure::bytes_fetched_by(broker.pid()), started.elapsed().as_secs_f64());
        is_done.store(true, Ordering::Relaxed);
        (beside, fetched, seconds, reading.join())
    });
    read.map_err(|_| "the reader panicked")??;
    let (beside, fetched) = (beside?, fetched? - fetched_before);

    // A smoke run may end before its reader has begun.
    if fetched <= 0.0 && !runs.quick {
        return Err("the broker read nothing from the device beside the producer".into());
    }
    let mut add = |name, unit, value| {
        runs.report.add(turn.contender, turn.round, Metric { workload: workload.id, name, unit }, value);
    };
    add("p99 alone", "µs", alone);
    add("p99 during cold reads", "µs", beside);
    add("p99 during cold reads", "relative to p99 alone", beside / alone);
    add("read from the device", "MB/s", fetched / 1e6 / seconds);
    Ok(Cost { value: beside, unit: "µs at p99", compilers_percent: usage.spent()?.compilers_percent_of_a_core() })
}
