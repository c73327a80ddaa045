//! The workloads that start brokers of their own, and run only when `--only` names them.

use super::{
    brokers::Program,
    comparison, first_record, link,
    report::{Contender, Metric},
    runs::Runs,
    slow_log_dir,
};
use crate::{Outcome, bench::shell::say};

type Measure = fn(&mut Trial<'_>) -> Outcome;

/// Id, title and function of each workload.
pub(crate) const ALL: [(&str, &str, Measure); 6] = [
    ("first-record", "time from startup to a group's first record, on one and three nodes", first_record::run),
    ("long-link", "a follower catches up over a link with a round trip of 50 ms", link::run),
    ("cluster", "three nodes and Java's clients on both cores", comparison::run),
    ("slow-log-dir", "a healthy log dir beside one whose writes take 300 ms", slow_log_dir::run),
    ("journal", "three nodes sync each write on ext4 with a journal", comparison::with_a_journal),
    ("sizing", "three nodes take 30 MB a second", comparison::at_a_higher_rate),
];

/// One program under one of these workloads.
pub(crate) struct Trial<'a> {
    pub(crate) runs: &'a mut Runs,
    pub(crate) contender: Contender,
    pub(crate) program: &'a Program,
    pub(crate) rounds: u32,
}

impl Trial<'_> {
    /// Records one value for each round.
    pub(super) fn record(&mut self, metric: Metric, values: &[f64]) {
        say(&format!("{}: {} {values:.3?} {}", metric.workload, metric.name, metric.unit));
        for value in values {
            self.runs.report.add(self.contender, None, metric, *value);
        }
    }
}
