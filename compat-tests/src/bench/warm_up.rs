//! Warms Kafka up: it repeats each workload until the workload's figure has stopped falling, or until the time is over.
//!
//! The workloads take turns, because a JVM compiles code again when another workload takes a new path through it.
//!
//! A workload is warm when both conditions hold:
//!
//! * Kafka's CPU cost has stopped falling: none of the last three rounds beat the best earlier round by over 3 %. For
//!   the workload `cold-read-latency`, the p99 latency must stop falling instead.
//! * In the last round, the JIT compilers used at most 10 % of a core, so compilation has nearly finished.
//!
//! Kafka's warm-up lasts at most 20 minutes on one node, and 15 minutes on three. The limit is 8 minutes in the
//! workloads `cluster`, `journal`, `sizing` and `perf-tools`, and 3 minutes in `slow-log-dir`.
//!
//! Kafka's result is marked "not warm" if this time runs out, or if its JIT compilers used over 10 % of a core in the
//! median measured round. The JSON results list the warm-up rounds under `warm_ups`.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{brokers::Broker, pinned, report::short, runs::Runs, section, usage::Spent};
use crate::{Outcome, bench::shell::say};

/// The share of a core that the JIT compilers of a warm Kafka take at most.
pub(super) const COMPILERS_PERCENT_MAX: f64 = 10.0;
/// The number of rounds in which the figure must not fall.
const FLAT_ROUNDS: usize = 3;
/// A figure falls if it is below this share of the lowest earlier one.
const FALLS_BELOW: f64 = 0.97;

/// The main figure of one reading. Less is better.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) value: f64,
    pub(super) unit: &'static str,
    /// The share of a core that the JIT compilers took during the reading.
    pub(super) compilers_percent: f64,
}

impl Cost {
    /// The CPU seconds for each of so many units of work.
    pub(super) fn of(spent: &Spent, units: f64, unit: &'static str) -> Self {
        Self { value: spent.cpu_seconds / units, unit, compilers_percent: spent.compilers_percent_of_a_core() }
    }
}

/// The warm-up of one workload, with an entry for each round.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Curve {
    pub(super) workload: String,
    pub(super) unit: String,
    pub(super) figures: Vec<f64>,
    /// The share of a core that the JIT compilers took.
    compilers_percent: Vec<f64>,
}

impl Curve {
    /// Whether the figure has not fallen in the last three rounds, and the JIT compilers were nearly idle in the last one.
    /// The figure alone can mislead: it is also flat while a cold Kafka saturates its cores.
    pub(super) fn is_warm(&self) -> bool {
        let Some((earlier, last)) = self.figures.split_last_chunk::<FLAT_ROUNDS>() else { return false };
        let lowest = earlier.iter().copied().fold(f64::INFINITY, f64::min);
        last.iter().all(|figure| *figure >= lowest * FALLS_BELOW)
            && self.compilers_percent.last().is_some_and(|percent| *percent <= COMPILERS_PERCENT_MAX)
    }

    fn add(&mut self, Cost { value, unit, compilers_percent }: Cost) {
        unit.clone_into(&mut self.unit);
        self.figures.push((value * 1e3).round() / 1e3);
        self.compilers_percent.push(compilers_percent.round());

        let (workload, state) = (&self.workload, if self.is_warm() { "warm" } else { "not warm" });
        say(&format!("{workload}: {} {unit}, JIT compilers {compilers_percent:.0} %: {state}", short(value)));
    }
}

/// Warms `nodes` up on both cores, and adds a curve for each workload to the report. No round begins after `limit`, and a smoke
/// run has one round. A workload that fails twice in a row is noted, and stays cold.
pub(super) fn run(
    runs: &mut Runs,
    nodes: &[Broker],
    workloads: &[&str],
    limit: Duration,
    mut read: impl FnMut(&mut Runs, &str) -> Outcome<Cost>,
    end_round: impl Fn(&Runs) -> Outcome,
) -> Outcome {
    section("warming Kafka up");
    nodes.iter().try_for_each(|node| pinned::move_threads(node.pid(), pinned::BOTH_CORES))?;

    let give_up = Instant::now() + limit;
    let mut cold: Vec<_> = workloads.iter().map(|&id| Curve { workload: id.to_owned(), ..Curve::default() }).collect();
    while !cold.is_empty() {
        for mut curve in std::mem::take(&mut cold) {
            let part = format!("the warm-up of {}", curve.workload);
            // A cold Kafka may be too slow for a client's timeouts.
            let cost = read(runs, &curve.workload).or_else(|error| {
                say(&format!("{part}: {error}; once more"));
                read(runs, &curve.workload)
            });
            let outcome = cost.map(|cost| curve.add(cost));
            if outcome.is_err() || curve.is_warm() {
                runs.report.warm_ups.push(curve);
            } else {
                cold.push(curve);
            }
            runs.conclude(&part, outcome)?;
        }

        end_round(runs)?;
        if runs.quick || Instant::now() > give_up {
            runs.report.warm_ups.append(&mut cold);
        }
    }
    nodes.iter().try_for_each(|node| pinned::move_threads(node.pid(), node.cores()))
}

/// The curve that says whether Kafka was warm in `workload`. Some workloads share the curve of a similar load.
pub(super) fn curve_of<'a>(curves: &'a [Curve], workload: &str) -> Option<&'a Curve> {
    curves.iter().find(|curve| curve.workload == warmed_by(workload))
}

/// The workload whose load warms Kafka up for this one.
pub(super) fn warmed_by(workload: &str) -> &str {
    match workload {
        "replicated-idle" | "replicated-max-rate" => "replicated",
        "slow-log-dir/leader" | "slow-log-dir/follower" => "slow-log-dir",
        _ => workload.trim_end_matches("/slow").trim_end_matches("/low").trim_end_matches("/highest"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The round after which the warm-up ends.
    fn warm_after(figures: &[f64], compilers_percent: f64) -> Option<usize> {
        let mut curve = Curve::default();
        figures.iter().find_map(|&value| {
            curve.add(Cost { value, unit: "s/GB", compilers_percent });
            curve.is_warm().then_some(curve.figures.len())
        })
    }

    #[test]
    fn kafka_is_warm_three_rounds_after_the_last_fall() {
        assert_eq!(warm_after(&[5.0; 9], 0.0), Some(4));
        assert_eq!(warm_after(&[9.0, 7.0, 5.0, 4.9, 6.0, 5.0, 5.0], 0.0), Some(6));
        assert_eq!(warm_after(&[9.0, 9.0, 9.0, 5.0, 5.0, 5.0, 5.0], 0.0), Some(7));
    }

    #[test]
    fn small_falls_add_up() {
        assert_eq!(warm_after(&[100.0, 98.0, 96.0, 94.0, 92.0, 90.0, 88.0], 0.0), None);
    }

    #[test]
    fn a_flat_figure_is_not_enough_while_the_compilers_are_busy() {
        assert_eq!(warm_after(&[5.0; 9], 30.0), None);
    }
}
