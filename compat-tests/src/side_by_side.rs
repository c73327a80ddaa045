//! Named tests that run side by side, reported as `cargo test` reports them.

use std::{
    iter,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use crate::{Outcome, print_line, print_result};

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
    let chosen: Vec<_> = tests
        .iter()
        .filter(|(name, _)| only.is_none_or(|parts| parts.split(',').any(|part| name.contains(part))))
        .collect();
    print_line(&format!("\nrunning {} tests", chosen.len()));
    let passes = |(name, input): &(&str, T)| {
        let outcome = test(name, input);
        let verdict = outcome.as_ref().map_or_else(|error| format!("FAILED\n    {error}"), |()| "ok".to_owned());
        print_line(&format!("test {suite} {name} ... {verdict}"));
        outcome.is_ok()
    };
    let next = AtomicUsize::new(0);
    let work =
        || iter::from_fn(|| chosen.get(next.fetch_add(1, Ordering::Relaxed))).filter(|test| passes(test)).count();
    let passed: usize = thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().filter_map(|worker| worker.join().ok()).sum()
    });
    print_result(passed, chosen.len() - passed)
}
