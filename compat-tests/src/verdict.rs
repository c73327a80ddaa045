//! What a suite reports, in the form of `cargo test`: a test passes, fails, or cannot run on this machine.

use std::{error::Error, fmt, process::Command};

use crate::{Outcome, deviations::glob, print_line, run_command};

/// This machine lacks what a test needs.
#[derive(Debug)]
pub(crate) struct CannotRun(String);

impl fmt::Display for CannotRun {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "needs {}", self.0)
    }
}

impl Error for CannotRun {}

/// Turns the failure of a probe into the reason for which a test cannot run.
pub(crate) fn needs(what: &str, probe: Outcome) -> Outcome {
    probe
        .map_err(|error| CannotRun(format!("{what} ({})", error.to_string().lines().next().unwrap_or_default())).into())
}

/// The test cannot run unless `unshare` gives these namespaces.
pub(crate) fn needs_namespaces(options: &[&str]) -> Outcome {
    needs("namespaces", run_command(Command::new("unshare").args(options).arg("true")))
}

/// The test cannot run without this program.
pub(crate) fn needs_program(path: &std::path::Path) -> Outcome {
    needs(
        &path.display().to_string(),
        if path.exists() { Ok(()) } else { Err("`cargo xtask tools` installs it".into()) },
    )
}

/// The results of a suite.
#[derive(Default, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    pub(crate) skipped: usize,
}

impl Counts {
    /// Prints and counts the outcome of a test.
    pub(crate) fn add(&mut self, test: &str, outcome: &Outcome) {
        let (count, verdict) = match outcome {
            Ok(()) => (&mut self.passed, "ok".to_owned()),
            Err(error) if error.is::<CannotRun>() => (&mut self.skipped, format!("ignored, {error}")),
            Err(error) => (&mut self.failed, format!("FAILED\n    {error}")),
        };
        *count += 1;
        print_line(&format!("test {test} ... {verdict}"));
    }

    /// Prints the last line of the suite. Returns whether the run is good.
    pub(crate) fn finish(&self) -> bool {
        let Self { passed, failed, skipped } = self;
        let is_good = self.is_good(std::env::var("CI").as_deref() == Ok("true"));
        let verdict = if is_good { "ok" } else { "FAILED" };
        print_line(&format!("\ntest result: {verdict}. {passed} passed; {failed} failed; {skipped} ignored"));
        is_good
    }

    /// A run without any test is not good.
    fn is_good(&self, is_ci: bool) -> bool {
        self.failed == 0 && if self.skipped > 0 { !is_ci } else { self.passed > 0 }
    }
}

/// Whether a name contains one of the parts of `list`. Commas separate them, and `*` stands for anything.
pub(crate) fn is_named(list: &str, name: &str) -> bool {
    list.split(',').any(|part| glob(&format!("*{part}*"), name))
}

/// Refuses a list with a part that no name contains. A renamed test would otherwise leave the gate unnoticed.
pub(crate) fn check_names<'a>(list: Option<&str>, names: impl Iterator<Item = &'a str> + Clone) -> Outcome {
    let mut parts = list.into_iter().flat_map(|list| list.split(','));
    match parts.find(|part| !names.clone().any(|name| is_named(part, name))) {
        Some(part) => Err(format!("no test has \"{part}\" in its name").into()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_cannot_run_is_skipped_and_fails_only_in_ci() {
        let mut counts = Counts::default();
        assert!(!counts.is_good(false));
        counts.add("first", &needs("a disk", Ok(())));
        assert!(counts.is_good(true));
        counts.add("second", &needs("a disk", Err("there is none".into())));
        assert_eq!((counts.is_good(false), counts.is_good(true)), (true, false));
        counts.add("third", &Err("wrong".into()));
        assert_eq!(counts, Counts { passed: 1, failed: 1, skipped: 1 });
        assert!(!counts.is_good(false));
    }

    #[test]
    fn each_part_of_a_list_must_name_a_test() {
        let check = |list| check_names(list, ["power-cut", "torn-tail"].into_iter()).map_err(|error| error.to_string());
        assert_eq!((check(None), check(Some("cut,t*tail"))), (Ok(()), Ok(())));
        assert_eq!(check(Some("cut,renamed")), Err("no test has \"renamed\" in its name".to_owned()));
    }
}
