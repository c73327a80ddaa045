//! Starting programs where nothing else disturbs them: on one core, in a scheduling group of their own.
//!
//! With autogroups the kernel shares a core between sessions first and looks at niceness inside a session only. So each
//! program gets a session of its own and that session the highest weight. A program dies with the benchmark.

use std::{path::Path, process::Command};

use crate::{
    Outcome,
    bench::shell::{output_of, run},
};

/// The core of the broker that is measured.
pub(crate) const BROKER_CORE: &str = "1";
/// The core of the client, and of the benchmark itself.
pub(crate) const CLIENT_CORE: &str = "0";
/// For the workloads in which brokers and clients share the machine.
pub(crate) const BOTH_CORES: &str = "0,1";

/// `program` on these cores, its process id being that of the child.
pub(crate) fn command(core: &str, program: &Path) -> Command {
    let mut command = Command::new("setsid");
    // Where the machine forbids a raised priority or has no autogroups, the program runs without.
    command
        .args(["sh", "-c", "{ echo -20 > /proc/$$/autogroup; } 2>/dev/null; exec \"$@\"", "sh"])
        .args(["setpriv", "--pdeathsig", "KILL", "taskset", "-c", core])
        .arg(program);
    command
}

/// Moves the benchmark itself to the client's core: the broker's is the broker's.
pub(crate) fn move_to_client_core() -> Outcome {
    run(Command::new("taskset").args(["-p", "-c", CLIENT_CORE, &std::process::id().to_string()]))
}

/// Moves all threads of a process to these cores.
pub(crate) fn move_threads(pid: u32, cores: &str) -> Outcome {
    let mut taskset = Command::new("taskset");
    taskset.args(["--all-tasks", "-p", "-c", cores, &pid.to_string()]);
    // A pass fails if a thread ends meanwhile, and misses one that begins.
    if (0..10).filter_map(|_| output_of(&mut taskset)).nth(1).is_some() {
        return Ok(());
    }
    Err(format!("cannot move process {pid} to cores {cores}").into())
}
