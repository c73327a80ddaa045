//! The load of `cargo xtask bench` on the coordinators: transactions and rebalances.
//!
//! Each prints a line when it is ready and another one, JSON, when its time is over: what the broker spends in between is
//! what the benchmark reads. Latencies are in microseconds.

pub(crate) mod classic;
pub(crate) mod consumer;
pub(crate) mod rebalances;
pub(crate) mod transactions;

use std::time::{Duration, Instant};

use crate::Outcome;

/// Only a coordinator that hangs takes longer for anything.
const PATIENCE: Duration = Duration::from_mins(5);

/// How long `action` takes.
fn timed(action: impl FnOnce() -> Outcome) -> Outcome<Duration> {
    let started = Instant::now();
    action()?;
    Ok(started.elapsed())
}

fn microseconds(latencies: &[Duration]) -> Vec<f64> {
    latencies.iter().map(|latency| latency.as_secs_f64() * 1e6).collect()
}
