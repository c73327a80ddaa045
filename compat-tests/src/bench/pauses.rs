//! Measures the machine's own pauses with a thread that only sleeps. No broker's latency can be below such a pause.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::{Duration, Instant},
};

const SLEEP: Duration = Duration::from_millis(1);

/// Runs `work`, and also returns the longest time by which a sleep was late meanwhile.
pub(super) fn longest_during<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let sleeper = scope.spawn(|| {
            let (mut longest, mut before) = (Duration::ZERO, Instant::now());
            while !is_done.load(Ordering::Relaxed) {
                sleep(SLEEP);
                let now = Instant::now();
                longest = longest.max((now - before).saturating_sub(SLEEP));
                before = now;
            }
            longest
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        (result, sleeper.join().expect("the sleeper does not panic"))
    })
}
