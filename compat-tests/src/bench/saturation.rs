//! How often cores 0 and 1 were full, second by second. An average hides the full seconds that decide a p99.
//!
//! The kernel's idle time also shows the work of its own threads and of other programs.

use std::{
    fs,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use crate::Outcome;

/// A second is full if less than this share of it was idle.
const IDLE_SHARE_MIN: f64 = 0.1;

/// The clock ticks of both cores since the machine started.
#[derive(Clone, Copy, Default)]
struct Ticks {
    idle: f64,
    all: f64,
}

/// Runs `work`, and also returns the percentage of its whole seconds that were full.
pub(super) fn full_percent_during<T>(work: impl FnOnce() -> Outcome<T>) -> Outcome<(T, f64)> {
    let (working, ended) = channel::<()>();
    let sampler = thread::spawn(move || {
        let mut samples = vec![fs::read_to_string("/proc/stat")];
        while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            samples.push(fs::read_to_string("/proc/stat"));
        }
        samples.into_iter().collect::<Result<Vec<_>, _>>()
    });
    let result = work();
    drop(working);
    let samples = sampler.join().expect("the sampler does not panic")?;
    Ok((result?, full_percent(&samples)))
}

/// `samples` has the text of `/proc/stat` for each second.
fn full_percent(samples: &[String]) -> f64 {
    let ticks: Vec<_> = samples.iter().map(|stat| ticks_in(stat)).collect();
    let is_full = |pair: &&[Ticks]| pair[1].idle - pair[0].idle < (pair[1].all - pair[0].all) * IDLE_SHARE_MIN;
    ticks.windows(2).filter(is_full).count() as f64 * 100.0 / ticks.windows(2).len().max(1) as f64
}

fn ticks_in(stat: &str) -> Ticks {
    let mut ticks = Ticks::default();
    for core in stat.lines().filter_map(|line| line.strip_prefix("cpu0 ").or(line.strip_prefix("cpu1 "))) {
        // user, nice, system, idle, iowait, irq, softirq and steal. Later fields repeat parts of these.
        let fields = core.split(' ').take(8).filter_map(|field| field.parse::<f64>().ok());
        ticks.idle += fields.clone().skip(3).take(2).sum::<f64>();
        ticks.all += fields.sum::<f64>();
    }
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_is_full_if_both_cores_are() {
        let stat = |first, second| format!("cpu  9 9 9 9\ncpu0 {first}\ncpu1 {second}\ncpu10 0 0 0 {first}\n");
        let samples = [
            stat("0 0 0 0 0 0 0 0", "0 0 0 0 0 0 0 0"),
            // The second core is idle for one second, and waits for the disk in the next.
            stat("100 0 0 0 0 0 0 0", "0 0 0 100 0 0 0 0"),
            stat("200 0 0 0 0 0 0 0", "0 0 0 100 100 0 0 0"),
            // Interrupts and the host take that core, and then it is idle for a third.
            stat("300 0 0 0 0 0 0 0", "0 0 0 110 100 0 45 45"),
            stat("400 0 0 0 0 0 0 0", "0 0 67 143 100 0 45 45"),
        ];
        assert_eq!([5, 3, 1].map(|count| full_percent(&samples[..count]) as u32), [25, 0, 0]);
    }
}
