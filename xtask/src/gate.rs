//! One run of a gate: the programs it runs, the tests they count, and how long everything took.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use crate::{
    shell::{Outcome, print_line, run, run_reading, say},
    side_by_side::{self, Background, Ended, Job},
    tally::Tally,
    times::{Lines, Times, human},
};

/// Counts and measures.
#[derive(Default)]
pub(crate) struct Gate {
    tally: Tally,
    times: Times,
}

impl Gate {
    /// Begins the next section.
    pub(crate) fn section(&mut self, name: &str) {
        self.times.begin(name);
    }

    /// Runs a program whose success is one check.
    pub(crate) fn check(&mut self, name: &str, command: &mut Command) {
        self.tally.check(name, run(command).is_ok());
    }

    /// Counts a check that needs no program.
    pub(crate) fn count(&mut self, name: &str, has_passed: bool) {
        self.tally.check(name, has_passed);
    }

    /// Runs a test program and shows its output meanwhile.
    pub(crate) fn tests(&mut self, command: &mut Command) -> Outcome {
        let (started, failed_before) = (Instant::now(), self.tally.failed());
        let mut lines = Lines::default();
        let succeeded = run_reading(command, |line| {
            self.tally.read(line);
            self.entry(&mut lines, line, started.elapsed());
        })?;
        if !succeeded && self.tally.failed() == failed_before {
            self.fail(&format!("{:?} ended without success", command.get_args().collect::<Vec<_>>()));
        }
        Ok(())
    }

    /// Runs test programs side by side. `each` says whether a program is one entry of the report, or each test in it.
    pub(crate) fn tests_side_by_side(&mut self, jobs: Vec<Job>, at_once: usize, each: Entry) {
        side_by_side::run(jobs, at_once, |ended| {
            let failed_before = self.tally.failed();
            let mut lines = Lines::default();
            show(&ended, |line, at| {
                self.tally.read(line);
                if each == Entry::Test {
                    self.entry(&mut lines, line, at);
                }
                true
            });
            if each == Entry::Program {
                self.times.entry(&ended.name, ended.took);
            }
            match ended.failure {
                Some(failure) if self.tally.failed() == failed_before => {
                    self.fail(&format!("{}: {failure}", ended.name));
                }
                // A simulator may print no counts.
                None if !ended.lines.iter().any(|(line, _)| line.starts_with("test result:")) => {
                    self.count(&ended.name, true);
                }
                _ => {}
            }
        });
    }

    /// Runs programs side by side that all the rest depends on: each is a check. `read` gets the lines of their output and
    /// says which ones are to be shown. Returns whether all succeeded.
    pub(crate) fn checks_side_by_side(
        &mut self,
        jobs: Vec<Job>,
        at_once: usize,
        mut read: impl FnMut(&str, &str) -> bool,
    ) -> bool {
        let failed_before = self.tally.failed();
        side_by_side::run(jobs, at_once, |ended| {
            show(&ended, |line, _| read(&ended.name, line));
            self.times.entry(&ended.name, ended.took);
            self.tally.check(&ended.name, ended.failure.is_none());
        });
        self.tally.failed() == failed_before
    }

    /// Waits for the programs in the background: each is a check, and may tell of tests. `read` is as above.
    pub(crate) fn join(&mut self, background: Background, mut read: impl FnMut(&str, &str) -> bool) {
        for ended in background.ended() {
            show(&ended, |line, _| {
                self.tally.read(line);
                read(&ended.name, line)
            });
            self.tally.check(&ended.name, ended.failure.is_none());
        }
    }

    /// Counts a failure that no program told of.
    pub(crate) fn fail(&mut self, name: &str) {
        self.tally.fail(name);
    }

    /// Counts a test that cannot run here.
    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        self.tally.skip(name, reason);
    }

    /// How many tests have passed, have failed, and were skipped.
    pub(crate) fn counts(&self) -> [u64; 3] {
        self.tally.counts()
    }

    /// The time so far, and the CPU time. It ends the section.
    pub(crate) fn durations(&mut self) -> [Duration; 2] {
        self.times.totals()
    }

    /// Says how long everything took, what failed, and how much passed. True if the run is good.
    pub(crate) fn finish(mut self, nothing_may_be_skipped: bool) -> bool {
        say("how long it took");
        self.times.report().iter().for_each(|line| print_line(line));
        self.tally.finish(nothing_may_be_skipped)
    }

    fn entry(&mut self, lines: &mut Lines, line: &str, at: Duration) {
        if let Some((name, took)) = lines.read(line, at) {
            self.times.entry(name, took);
        }
    }
}

/// What is one entry in the report of the slowest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Entry {
    Program,
    Test,
}

fn show(ended: &Ended, mut is_shown: impl FnMut(&str, Duration) -> bool) {
    say(&format!("{} ({}, {} of CPU time)", ended.name, human(ended.took), human(ended.cpu)));
    for (line, at) in &ended.lines {
        if is_shown(line, *at) {
            print_line(line);
        }
    }
}
