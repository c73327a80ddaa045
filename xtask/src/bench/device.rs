//! W47: the latency of a producer, alone and while a consumer reads from the device.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::scope,
    time::Instant,
};

use super::{
    brokers::Broker,
    machine, measure,
    report::{Metric, percentile},
    runs::{Runs, Turn, topic_named},
    workload::Workload,
};
use crate::shell::Outcome;

/// Drives `workload` twice. The second time, a consumer reads the topic of the workload `read` again and again.
pub(super) fn beside_a_reader(
    runs: &mut Runs,
    broker: &Broker,
    turn: Turn,
    workload: &Workload,
    read: &str,
) -> Outcome {
    let topic = topic_named(read);
    let log = broker.data().join(format!("{topic}-0"));
    let alone = percentile(&runs.drive(broker, workload)?.latencies_us, 0.99);

    machine::evict(&log)?;
    let (fetched_before, started) = (measure::bytes_fetched_by(broker.pid())?, Instant::now());
    let (mut reader, is_done) = (runs.client.background_reader(broker, &topic), AtomicBool::new(false));
    let mut keep_reading = || -> Outcome {
        while !is_done.load(Ordering::Relaxed) {
            if !reader.status()?.success() {
                return Err("the reader failed".into());
            }
            machine::evict(&log)?;
        }
        Ok(())
    };
    let (beside, read) = scope(|scope| {
        let reading = scope.spawn(|| keep_reading().map_err(|error| error.to_string()));
        let beside = runs.drive(broker, workload);
        is_done.store(true, Ordering::Relaxed);
        (beside, reading.join())
    });
    read.map_err(|_| "the reader panicked")??;
    let beside = percentile(&beside?.latencies_us, 0.99);

    let fetched = measure::bytes_fetched_by(broker.pid())? - fetched_before;
    if fetched <= 0.0 {
        return Err("the broker read nothing from the device".into());
    }
    let mut add = |name, unit, value| {
        runs.report.add(turn.contender, turn.round, Metric { workload: workload.id, name, unit }, value);
    };
    add("ack p99 alone", "µs", alone);
    add("ack p99 beside the reader", "µs", beside);
    add("ack p99 beside the reader", "times that alone", beside / alone);
    add("read from the device", "MB/s", fetched / 1e6 / started.elapsed().as_secs_f64());
    Ok(())
}
