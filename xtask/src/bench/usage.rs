//! What several processes spend together in a span of time: CPU time, wake-ups and system calls.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    io::Read as _,
    process::{Child, Command, Stdio},
    time::Instant,
};

use super::measure;
use crate::shell::Outcome;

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
    /// How often it got a core.
    wake_ups: f64,
    is_compiler: bool,
}

/// What they spent since that moment. A JVM's JIT compilers are counted apart, because their work ends some day.
#[derive(Default)]
pub(super) struct Spent {
    pub(super) seconds: f64,
    /// In steps of 10 ms for each process.
    pub(super) cpu_seconds: f64,
    pub(super) user_seconds: f64,
    /// Exact, but without threads that have ended.
    pub(super) thread_seconds: f64,
    pub(super) compiler_seconds: f64,
    pub(super) wake_ups: f64,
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
                threads.extend(thread(&read("schedstat"), &read("comm")).map(|thread| (task.file_name(), thread)));
            }
        }
        Ok(Self { pids: pids.to_vec(), at, cpu_seconds, user_seconds, threads })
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
                spent.thread_seconds += thread.cpu_seconds - before.cpu_seconds;
                spent.wake_ups += thread.wake_ups - before.wake_ups;
            }
        }

        spent.cpu_seconds = (now.cpu_seconds - self.cpu_seconds - spent.compiler_seconds).max(0.0);
        spent.user_seconds = (now.user_seconds - self.user_seconds - spent.compiler_seconds).max(0.0);
        Ok(spent)
    }
}

impl Spent {
    pub(super) fn percent_of_a_core(&self) -> f64 {
        self.cpu_seconds / self.seconds * 100.0
    }

    pub(super) fn percent_outside_the_kernel(&self) -> f64 {
        if self.cpu_seconds > 0.0 { self.user_seconds / self.cpu_seconds * 100.0 } else { 0.0 }
    }
}

/// `schedstat` has the nanoseconds on a core, the nanoseconds in the run queue, and the turns on a core.
fn thread(schedstat: &str, name: &str) -> Option<Thread> {
    let mut numbers = schedstat.split_whitespace().map(|number| number.parse::<f64>().ok());
    Some(Thread {
        cpu_seconds: numbers.next()?? / 1e9,
        wake_ups: numbers.nth(1)??,
        is_compiler: name.contains(" CompilerThre"),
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
        let read = |schedstat, name| thread(schedstat, name).map(|it| (it.cpu_seconds, it.wake_ups, it.is_compiler));
        assert_eq!(read("1500000000 686435 5\n", "C2 CompilerThre\n"), Some((1.5, 5.0, true)));
        assert_eq!(read("0 1 2\n", "data-plane-kafk\n"), Some((0.0, 2.0, false)));
        assert_eq!(read("", ""), None);
    }
}
