//! `strace`, attached to a broker, makes its system calls fail. Detaching heals it; a call that is being made to fail at
//! that moment ends with ENOSYS, so that a test detaches when none is.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use milena_test_nodes::{Process, try_until};

use crate::Outcome;

const PATIENCE: Duration = Duration::from_mins(1);
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// System calls that fail until this is dropped.
pub(crate) struct Injection {
    process: Process,
    trace: PathBuf,
}

impl Injection {
    /// Into the process `pid`: what strace's `inject=` takes, on calls that concern one of `paths` (all, if there are none).
    pub(crate) fn attach(pid: u32, what: &str, paths: &[PathBuf], scratch: &Path) -> Outcome<Self> {
        Self::attach_all(pid, &[what], paths, scratch)
    }

    /// Several of them at once.
    pub(crate) fn attach_all(pid: u32, what: &[&str], paths: &[PathBuf], scratch: &Path) -> Outcome<Self> {
        let trace = scratch.join("strace.trace");
        let mut command = Command::new("strace");
        command.args(["-f", "-p", &pid.to_string(), "-o"]).arg(&trace);
        command.args(arguments(what, paths));
        let mut injection = Self { process: Process::try_spawn("strace", command.stdin(Stdio::null()))?, trace };
        let is_attached = |strace: &Process| strace.stderr().contains("attached").then_some(());
        injection.process.try_until("it attaches", PATIENCE, LOOK_AGAIN, is_attached)?;
        Ok(injection)
    }

    /// How many calls have failed so far.
    pub(crate) fn count(&self) -> usize {
        fs::read_to_string(&self.trace).map_or(0, |trace| trace.matches("(INJECTED)").count())
    }

    /// Waits until this many calls have failed.
    pub(crate) fn until_failed(&self, count: usize) -> Outcome {
        let has_failed = || if self.count() < count { Err("no system call was made to fail") } else { Ok(()) };
        Ok(try_until(PATIENCE, LOOK_AGAIN, has_failed)?)
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        // A process that is gone by itself needs no signal.
        let _ = self.process.try_signal("INT");
        // strace waits for ever if it is to let go of a process that is dying. It is then killed, which frees the process.
        let _ = self.process.try_until_ended(PATIENCE);
    }
}

/// The command line under which a process starts, traced, and keeps its place as our child.
pub(crate) fn start_under(what: &str, paths: &[PathBuf]) -> Vec<String> {
    let mut line: Vec<String> = ["strace", "-D", "-f", "-o", "/dev/null"].map(str::to_owned).into();
    line.extend(arguments(&[what], paths));
    line
}

fn arguments(what: &[&str], paths: &[PathBuf]) -> Vec<String> {
    let calls: Vec<&str> = what.iter().filter_map(|what| what.split(':').next()).collect();
    let mut arguments = vec!["-e".to_owned(), format!("trace={}", calls.join(","))];
    for what in what {
        arguments.extend(["-e".to_owned(), format!("inject={what}")]);
    }
    for path in paths {
        arguments.extend(["-P".to_owned(), path.display().to_string()]);
    }
    arguments
}

/// Whether this machine lets one process trace another.
pub(crate) fn probe() -> Outcome {
    let scratch = tempfile::tempdir()?;
    let sleeper = Process::try_spawn("sleep", Command::new("sleep").arg("60"))?;
    Injection::attach(sleeper.pid(), "pwrite64:error=EIO", &[], scratch.path()).map(drop)
}
