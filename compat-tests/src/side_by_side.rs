//! Named tests that run side by side, reported as `cargo test` reports them.

use std::{
    iter,
    panic::{self, AssertUnwindSafe},
    sync::{Mutex, mpsc},
    thread,
};

use crate::{
    Outcome, print_line,
    verdict::{Counts, check_names, is_named},
};

/// Each test runs a cluster.
const JOBS: usize = 3;

/// Runs the tests that have a part of `only` in their names, with commas between the parts; true if all pass.
pub(crate) fn run<T: Sync>(
    suite: &str,
    tests: &[(&str, T)],
    only: Option<&str>,
    test: impl Fn(&str, &T) -> Outcome + Sync,
) -> bool {
    run_with(JOBS, suite, tests, only, test)
}

/// The same, with so many tests at a time.
pub(crate) fn run_with<T: Sync>(
    jobs: usize,
    suite: &str,
    tests: &[(&str, T)],
    only: Option<&str>,
    test: impl Fn(&str, &T) -> Outcome + Sync,
) -> bool {
    let mut counts = Counts::default();
    if let refused @ Err(_) = check_names(only, tests.iter().map(|(name, _)| *name)) {
        counts.add(&format!("{suite} --only"), &refused);
        return counts.finish();
    }
    let chosen: Vec<_> = tests.iter().filter(|(name, _)| only.is_none_or(|list| is_named(list, name))).collect();
    print_line(&format!("\nrunning {} tests", chosen.len()));

    let (waiting, (sender, outcomes)) = (Mutex::new(chosen.iter()), mpsc::channel());
    let next = || waiting.lock().expect("nobody panics with this lock").next();
    thread::scope(|scope| {
        for sender in iter::repeat_n(sender, jobs) {
            let (next, test) = (&next, &test);
            scope.spawn(move || {
                while let Some((name, input)) = next() {
                    let outcome = panic::catch_unwind(AssertUnwindSafe(|| test(name, input)));
                    // The receiver lives as long as the scope of these threads.
                    _ = sender.send((name, outcome.unwrap_or_else(|_| Err("it has panicked".into()))));
                }
            });
        }
        for (name, outcome) in outcomes {
            counts.add(&format!("{suite} {name}"), &outcome);
        }
    });
    counts.finish()
}
