//! Counting tests: libtest's summaries, the compatibility runner's (same form) and the gate's own checks.

use std::collections::VecDeque;

use crate::shell::{print_line, say};

/// The tests of all sections of one run.
#[derive(Default, Debug)]
pub(crate) struct Tally {
    passed: u64,
    failed: u64,
    skipped: u64,
    failures: Vec<String>,
    /// The skipped tests, each with its reason.
    skips: Vec<String>,
    /// How many more indented lines may explain the last failure.
    reason_lines_left: usize,
    /// The last lines so far, while libtest prints the output of a failed test.
    output: Option<VecDeque<String>>,
}

/// The end of a run repeats so many lines of each failure: a CI system may keep only the end.
const REASON_LINES_MAX: usize = 8;
const OUTPUT_CHARACTERS_MAX: usize = 500;

impl Tally {
    /// Reads one line of a test program's output: libtest's `test result:` lines count, all others do not.
    pub(crate) fn read(&mut self, line: &str) {
        let reason_lines_left = std::mem::take(&mut self.reason_lines_left);
        if let Some(summary) = line.trim_start().strip_prefix("test result:") {
            self.passed += number_before(summary, "passed");
            self.failed += number_before(summary, "failed");
            self.skipped += number_before(summary, "ignored");
        } else if line.starts_with("test ") && line.trim_end().ends_with("FAILED") {
            self.failures.push(line.trim_end().to_owned());
            self.reason_lines_left = REASON_LINES_MAX;
        } else if let Some((name, reason)) = line.strip_prefix("test ").and_then(|it| it.split_once(" ... ignored, ")) {
            self.skips.push(format!("{name}: {reason}"));
        } else if line.starts_with(' ') && reason_lines_left > 0 {
            self.failures.push(line.trim_end().to_owned());
            self.reason_lines_left = reason_lines_left - 1;
        } else if line.starts_with("---- ") && line.trim_end().ends_with(" stdout ----") {
            self.repeat_output();
            self.output = Some(VecDeque::new());
        } else if ["stack backtrace:", "failures:"].contains(&line.trim_end()) {
            self.repeat_output();
        } else if let Some(output) = self.output.as_mut().filter(|_| !line.trim().is_empty()) {
            output.push_back(line.trim_end().chars().take(OUTPUT_CHARACTERS_MAX).collect());
            // Drop the oldest line, unless it starts the panic message.
            if output.len() > REASON_LINES_MAX && output.front().is_some_and(|it| it.contains(" panicked at ")) {
                output.pop_back();
            } else if output.len() > REASON_LINES_MAX {
                output.pop_front();
            }
        }
    }

    /// Adds the end of a failed test's output to the failures.
    fn repeat_output(&mut self) {
        self.failures.extend(self.output.take().into_iter().flatten().map(|line| format!("    {line}")));
    }

    /// Counts one check that is not a test program: a format check, a lint run.
    pub(crate) fn check(&mut self, name: &str, passed: bool) {
        if passed {
            self.passed += 1;
        } else {
            self.fail(name);
        }
    }

    /// Counts a failure that no summary line told about (a program that died, a build that broke).
    pub(crate) fn fail(&mut self, name: &str) {
        self.failed += 1;
        self.failures.push(name.to_owned());
    }

    /// Counts a test that no program was started for.
    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        self.skipped += 1;
        self.skips.push(format!("{name}: {reason}"));
    }

    /// How many tests have passed, have failed, and were skipped.
    pub(crate) fn counts(&self) -> [u64; 3] {
        [self.passed, self.failed, self.skipped]
    }

    /// The failed tests, each with the first lines of its reason.
    pub(crate) fn failures(&self) -> &[String] {
        &self.failures
    }

    /// How many tests failed so far.
    pub(crate) fn failed(&self) -> u64 {
        self.failed
    }

    /// Prints what was skipped and what failed, then the one line that ends a run. True if the run is good: nothing failed and,
    /// where nothing may be skipped, nothing was.
    pub(crate) fn finish(self, nothing_may_be_skipped: bool) -> bool {
        for (title, lines) in [("not run", &self.skips), ("failures", &self.failures)] {
            if !lines.is_empty() {
                say(title);
            }
            for line in lines {
                print_line(&format!("    {line}"));
            }
        }
        let skipped_wrongly = nothing_may_be_skipped && self.skipped > 0;
        if skipped_wrongly {
            say("nothing may be skipped here (CI=true)");
        }
        print_line(&format!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped));
        self.failed == 0 && !skipped_wrongly
    }
}

pub(crate) fn nothing_may_be_skipped() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// Prints the last line of a suite of this program, as libtest does.
pub(crate) fn print_result(passed: usize, failed: usize) -> bool {
    print_result_with_skips(passed, failed, 0)
}

pub(crate) fn print_result_with_skips(passed: usize, failed: usize, skipped: usize) -> bool {
    let is_good = failed == 0 && passed > 0;
    print_line(&format!(
        "test result: {}. {passed} passed; {failed} failed; {skipped} ignored",
        if is_good { "ok" } else { "FAILED" }
    ));
    is_good
}

fn number_before(summary: &str, word: &str) -> u64 {
    summary
        .split([';', '.'])
        .filter_map(|part| part.trim().strip_suffix(word))
        .find_map(|number| number.trim().rsplit(' ').next()?.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_up_the_summaries_of_all_test_programs() {
        let mut tally = Tally::default();
        tally.read("running 5 tests");
        tally.read("test result: ok. 4 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s");
        tally.read("test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s");
        tally.check("format", true);
        assert_eq!((tally.passed, tally.failed, tally.skipped), (7, 3, 1));
    }

    #[test]
    fn names_a_failed_test_and_its_reason() {
        let mut tally = Tally::default();
        for line in ["test keeps_order ... FAILED", "    2 came before 1", "test other ... ok", "    a remark"] {
            tally.read(line);
        }
        assert_eq!(tally.failures, ["test keeps_order ... FAILED", "    2 came before 1"]);
    }

    #[test]
    fn repeats_the_panic_of_a_failed_test() {
        let mut tally = Tally::default();
        let output = "test a ... FAILED\n\nfailures:\n\n---- a stdout ----\n\nit panicked\nstack backtrace:\n  0: main";
        output.lines().for_each(|line| tally.read(line));
        assert_eq!(tally.failures, ["test a ... FAILED", "    it panicked"]);
    }

    #[test]
    fn a_long_log_or_message_does_not_hide_the_panic() {
        const PANIC: &str = "thread 'a' panicked at a.rs:1:1:";
        for message_lines in [1, 20] {
            let mut tally = Tally::default();
            let (log, message) = ("INFO started\n".repeat(20), "left: 0\n".repeat(message_lines));
            format!("---- a stdout ----\n{log}\n{PANIC}\n{message}\nfailures:").lines().for_each(|it| tally.read(it));
            assert_eq!(tally.failures.len(), REASON_LINES_MAX);
            assert!(tally.failures.join("\n").contains(&format!("{PANIC}\n    left: 0")), "{:?}", tally.failures);
        }
    }

    #[test]
    fn a_skipped_test_is_a_failure_where_nothing_may_be_skipped() {
        let mut tally = Tally::default();
        tally.read("test result: ok. 4 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s");
        tally.read("test faults power-cut ... ignored, needs loop mounts");
        tally.skip("compat run", "needs kcat");
        assert_eq!(tally.skips, ["faults power-cut: needs loop mounts", "compat run: needs kcat"]);
        assert_eq!(tally.counts(), [4, 0, 2]);
        assert!(!tally.finish(true));
    }
}
