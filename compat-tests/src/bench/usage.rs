//! What several processes spend together in a span of time: CPU time, context switches and system calls.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    io::Read as _,
    process::{Child, Command, Stdio},
    time::Instant,
};

use super::{brokers::Broker, measure};
use crate::Outcome;

/// The counters of some processes at one moment.
pub(super) struct Usage {
    pids: Vec<u32>,
    at: Instant,
    cpu_seconds: f64,
    user_seconds: f64,
    threads: BTreeMap<OsString, Thread>,
}

#[derive(Clone, Copy, Default)]
struct Thread {
    cpu_seconds: f64,
    voluntary_switches: f64,
    preemptions: f64,
    is_compiler: bool,
}

/// What they spent since that moment. A JVM's JIT compilers are counted apart, because their work ends some day.
#[derive(Debug, Default)]
pub(super) struct Spent {
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// In steps of 10 ms for each process.
    pub(super) user_seconds: f64,
    pub(super) compiler_seconds: f64,
    /// How often a thread went to sleep. Each such switch needs a wake-up.
    pub(super) voluntary_switches: f64,
    /// How often a thread lost its core although it had work.
    pub(super) preemptions: f64,
}

impl Usage {
    pub(super) fn of(pids: &[u32]) -> Outcome<Self> {
        let (mut cpu_seconds, mut user_seconds, mut threads) = (0.0, 0.0, BTreeMap::new());
        let at = Instant::now();
        for pid in pids {
            cpu_seconds += measure::cpu_of(*pid)?.as_secs_f64();
            user_seconds += measure::user_cpu_of(*pid)?.as_secs_f64();
            for task in fs::read_dir(format!("/proc/{pid}/task"))? {
                let task = task?;
                // A thread may end between the listing and the reading.
                let read = |file| fs::read_to_string(task.path().join(file)).unwrap_or_default();
                threads.extend(thread(&read("schedstat"), &read("status")).map(|thread| (task.file_name(), thread)));
            }
        }
        Ok(Self { pids: pids.to_vec(), at, cpu_seconds, user_seconds, threads })
    }

    pub(super) fn of_nodes(nodes: &[Broker]) -> Outcome<Self> {
        Self::of(&nodes.iter().map(Broker::pid).collect::<Vec<_>>())
    }

    /// What the processes have spent since this was taken.
    pub(super) fn spent(&self) -> Outcome<Spent> {
        let now = Self::of(&self.pids)?;
        let mut spent = Spent { seconds: (now.at - self.at).as_secs_f64(), ..Spent::default() };
        for (id, thread) in &now.threads {
            let before = self.threads.get(id).copied().unwrap_or_default();
            if thread.is_compiler {
                spent.compiler_seconds += thread.cpu_seconds - before.cpu_seconds;
            } else {
                spent.cpu_seconds += thread.cpu_seconds - before.cpu_seconds;
                spent.voluntary_switches += thread.voluntary_switches - before.voluntary_switches;
                spent.preemptions += thread.preemptions - before.preemptions;
            }
        }

        let by_ticks = now.cpu_seconds - self.cpu_seconds - spent.compiler_seconds;
        spent.cpu_seconds = cpu_seconds(spent.cpu_seconds, by_ticks, self.pids.len());
        spent.user_seconds =
            (now.user_seconds - self.user_seconds - spent.compiler_seconds).min(spent.cpu_seconds).max(0.0);
        Ok(spent)
    }
}

impl Spent {
    pub(super) fn percent_of_a_core(&self) -> f64 {
        self.cpu_seconds / self.seconds * 100.0
    }

    pub(super) fn compilers_percent_of_a_core(&self) -> f64 {
        self.compiler_seconds / self.seconds * 100.0
    }

    pub(super) fn percent_outside_the_kernel(&self) -> f64 {
        if self.cpu_seconds > 0.0 { self.user_seconds / self.cpu_seconds * 100.0 } else { 0.0 }
    }
}

/// The sum of the threads is exact, but lacks those that have ended. The ticks of a process include them, but its user time and its
/// system time are each rounded. So the ticks count only if rounding cannot explain the difference.
fn cpu_seconds(by_threads: f64, by_ticks: f64, processes: usize) -> f64 {
    let rounding = 2.0 * measure::TICK.as_secs_f64() * processes as f64;
    if by_ticks > by_threads + rounding { by_ticks } else { by_threads }
}

/// `schedstat` begins with the nanoseconds on a core, and `status` with the thread's name.
fn thread(schedstat: &str, status: &str) -> Option<Thread> {
    Some(Thread {
        cpu_seconds: schedstat.split(' ').next()?.parse::<f64>().ok()? / 1e9,
        voluntary_switches: measure::number_in(status, "voluntary_ctxt_switches")?,
        preemptions: measure::number_in(status, "nonvoluntary_ctxt_switches")?,
        is_compiler: status.lines().next()?.contains(" CompilerThre"),
    })
}

/// A running `perf stat` that counts the system calls of some processes.
pub(super) struct SystemCalls(Child);

impl SystemCalls {
    /// None without `perf`, or without the right to use its tracepoints.
    pub(super) fn start(pids: &[u32]) -> Option<Self> {
        let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", &pids.join(",")]);
        // It counts while this shell runs, which is until its input is closed.
        perf.args(["--", "sh", "-c", "echo; read line; true"]);
        let mut child = perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().ok()?;

        if child.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok()) {
            return Some(Self(child));
        }
        let _ = child.wait();
        None
    }

    pub(super) fn finish(self) -> Option<f64> {
        let output = self.0.wait_with_output().ok()?;
        String::from_utf8_lossy(&output.stderr).lines().find_map(|line| line.split_once(',')?.0.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_counters_of_a_thread() {
        let read = |schedstat, name| {
            let status = format!("Name:\t{name}\nvoluntary_ctxt_switches:\t3\nnonvoluntary_ctxt_switches:\t2\n");
            thread(schedstat, &status).map(|it| (it.cpu_seconds, it.voluntary_switches, it.preemptions, it.is_compiler))
        };
        assert_eq!(read("1500000000 686435 5\n", "C2 CompilerThre"), Some((1.5, 3.0, 2.0, true)));
        assert_eq!(read("0 1 5\n", "data-plane-kafk"), Some((0.0, 3.0, 2.0, false)));
        assert_eq!(read("", ""), None);
    }

    #[test]
    fn ticks_count_only_if_they_show_the_time_of_ended_threads() {
        let milliseconds = [0.02, 0.04, 0.09].map(|by_ticks| (cpu_seconds(0.025, by_ticks, 1) * 1e3).round() as u32);
        assert_eq!(milliseconds, [25, 25, 90]);
    }
}
