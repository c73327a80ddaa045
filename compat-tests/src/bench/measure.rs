//! What Linux says about a process: `/proc/<pid>/stat`, `status` and `io`.

use std::{fs, time::Duration};

use crate::Outcome;

/// The unit of CPU times in `/proc`: USER_HZ is 100 on every architecture this runs on.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// User and system time of all threads of a process, those that have ended included.
pub(crate) fn cpu_of(pid: u32) -> Outcome<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    cpu_in(&stat, Fields::Own).ok_or_else(|| format!("cannot read the CPU time of process {pid}").into())
}

/// The part of [`cpu_of`] outside the kernel.
pub(crate) fn user_cpu_of(pid: u32) -> Outcome<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let [user, _] = times_in(&stat, Fields::Own).ok_or_else(|| format!("cannot read the CPU time of process {pid}"))?;
    Ok(user)
}

/// User and system time of all children that this process has waited for.
pub(crate) fn cpu_of_ended_children() -> Outcome<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    cpu_in(&stat, Fields::Children).ok_or_else(|| "cannot read the CPU time of ended children".into())
}

/// The bytes that a process has fetched from a device, since they were not in the page cache.
pub(crate) fn bytes_fetched_by(pid: u32) -> Outcome<f64> {
    Ok(number_in(&fs::read_to_string(format!("/proc/{pid}/io"))?, "read_bytes").ok_or("no read_bytes")?)
}

/// Which of the two pairs of CPU times.
#[derive(Clone, Copy)]
enum Fields {
    /// utime and stime, fields 14 and 15 counted from 1.
    Own = 14,
    /// cutime and cstime, fields 16 and 17.
    Children = 16,
}

fn cpu_in(stat: &str, fields: Fields) -> Option<Duration> {
    times_in(stat, fields).map(|[user, system]| user + system)
}

fn times_in(stat: &str, fields: Fields) -> Option<[Duration; 2]> {
    // The program's name, field 2, may contain anything; the last parenthesis ends it.
    let after_name = stat.rsplit_once(')')?.1;
    let mut values = after_name.split_whitespace().skip(fields as usize - 3);
    let mut time = || Some(TICK * values.next()?.parse::<u32>().ok()?);
    Some([time()?, time()?])
}

/// What an idle process holds.
pub(crate) struct Footprint {
    pub(crate) resident_megabytes: f64,
    /// The part that belongs to no file. The kernel can take the rest back, and decides how much of a program it maps.
    pub(crate) anonymous_megabytes: f64,
    pub(crate) threads: f64,
}

/// The footprint of a process now.
pub(crate) fn footprint_of(pid: u32) -> Outcome<Footprint> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(Footprint {
        resident_megabytes: number_in(&status, "VmRSS").ok_or("no VmRSS")? * 1024.0 / 1e6,
        anonymous_megabytes: number_in(&status, "RssAnon").ok_or("no RssAnon")? * 1024.0 / 1e6,
        threads: number_in(&status, "Threads").ok_or("no Threads")?,
    })
}

pub(super) fn number_in(status: &str, key: &str) -> Option<f64> {
    let value = status.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "29131 (a) b (c) S 1 29131 29131 0 -1 4194304 9123 44 0 0 69 1463 7 5 20 0 12 0 48000 1 2 3";

    #[test]
    fn reads_cpu_times_after_a_name_with_parentheses() {
        assert_eq!(cpu_in(STAT, Fields::Own), Some(Duration::from_millis(15_320)));
        assert_eq!(cpu_in(STAT, Fields::Children), Some(Duration::from_millis(120)));
        assert_eq!(cpu_in("29131 (a", Fields::Own), None);
    }

    #[test]
    fn reads_numbers_by_their_whole_key() {
        let status = "VmRSS:\t   12000 kB\nThreads:\t9\nvoluntary_ctxt_switches:\t31\nnonvoluntary_ctxt_switches:\t2\n";
        assert_eq!(number_in(status, "VmRSS"), Some(12000.0));
        assert_eq!(number_in(status, "voluntary_ctxt_switches"), Some(31.0));
        assert_eq!(number_in(status, "nonvoluntary_ctxt_switches"), Some(2.0));
        assert_eq!(number_in(status, "Volun"), None);
    }

    #[test]
    fn this_process_has_a_footprint() {
        let footprint = footprint_of(std::process::id()).unwrap();
        assert!(footprint.resident_megabytes > 0.0 && footprint.threads >= 1.0);
        assert!(cpu_of(std::process::id()).is_ok() && cpu_of_ended_children().is_ok());
    }
}
