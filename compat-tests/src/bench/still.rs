//! The two workloads without a client: `idle` and `startup`.

use std::{thread::sleep, time::Duration};

use super::{
    brokers::{Broker, Started},
    measure,
    report::{Contender, Metric, Report},
    usage::Usage,
};
use crate::Outcome;

/// Reads what brokers without any client cost: right after their start, or after load.
#[derive(Clone, Copy)]
pub(crate) enum Idle {
    /// No topic, nothing done yet.
    Fresh,
    /// After all rounds.
    AfterLoad,
}

/// Watches idle brokers for `window`, all at the same time.
pub(crate) fn idle(report: &mut Report, idle: Idle, window: Duration, brokers: &[(Contender, Broker)]) -> Outcome {
    let before = brokers.iter().map(|(_, broker)| Usage::of(&[broker.pid()])).collect::<Outcome<Vec<_>>>()?;
    sleep(window);
    for (&(contender, ref broker), usage) in brokers.iter().zip(before) {
        let (spent, footprint) = (usage.spent()?, measure::footprint_of(broker.pid())?);
        let [memory, threads, busy, switches, preemptions] = match idle {
            Idle::Fresh => ["memory", "threads", "CPU, idle", "voluntary switches", "preemptions"],
            Idle::AfterLoad => [
                "memory after load",
                "threads after load",
                "CPU, idle after load",
                "voluntary switches after load",
                "preemptions after load",
            ],
        };
        let mut add = |name, unit, value| report.add(contender, None, Metric { workload: "idle", name, unit }, value);
        add(memory, "MB resident", footprint.resident_megabytes);
        add(memory, "MB anonymous", footprint.anonymous_megabytes);
        add(threads, "count", footprint.threads);
        add(busy, "% of a core", spent.percent_of_a_core());
        add(switches, "per second", spent.voluntary_switches / spent.seconds);
        add(preemptions, "per second", spent.preemptions / spent.seconds);
    }
    Ok(())
}

/// Records how long a start on an empty directory took.
pub(crate) fn record_start(report: &mut Report, contender: Contender, started: &Started) {
    let mut add = |name, time: Duration| {
        report.add(contender, None, Metric { workload: "startup", name, unit: "ms" }, time.as_secs_f64() * 1e3);
    };
    add("time to first Metadata response", started.start);
    if let Some(format) = started.format {
        add("storage format before it", format);
    }
}
