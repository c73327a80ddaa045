//! `milena stop`: ends brokers with SIGTERM, as `kafka-server-stop.sh` does, and waits for them.
//!
//! A broker is a process of this very program that prints to a `kafkaServer.out` or was called `kafka-server-start`. With
//! `$LOG_DIR` only those count that print there. Nothing else gets a signal.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Parser as _};
use milena_config::given;
use rustix::process::{Pid, Signal, kill_process};

use super::{Cli, daemon, fail, normalized, property, say};

/// Longer than a broker takes to end requests, sync its logs and close them.
const PATIENCE: Duration = Duration::from_mins(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Only the node with this node.id
    #[arg(long)]
    node_id: Option<String>,
    /// Only nodes with these process.roles; --node-id wins
    #[arg(long)]
    process_role: Option<String>,
}

impl Arguments {
    fn choose(&self, pid: Pid) -> bool {
        match (&self.node_id, &self.process_role) {
            (Some(id), _) => configured(pid, &["node.id", "broker.id"], "1").as_ref() == Some(id),
            (None, Some(roles)) => configured(pid, &["process.roles"], "broker,controller").as_ref() == Some(roles),
            (None, None) => true,
        }
    }
}

pub(super) fn run(arguments: &Arguments, environment: &[(String, String)]) -> ExitCode {
    let Some(program) = std::env::current_exe().ok().as_deref().and_then(file_name) else {
        return fail("cannot tell which program this is, so no other process is taken for a broker");
    };
    let log_dir = daemon::log_dir(environment);
    let only = log_dir.map(|dir| fs::canonicalize(dir).unwrap_or_else(|_| dir.to_path_buf()));
    let is_broker = |pid: Pid| {
        let link = |name: &str| fs::read_link(of_process(pid, name)).ok();
        matches!((link("exe"), link("fd/1")), (Some(exe), Some(stdout))
            if is_background_broker(&program, &exe, &stdout, only.as_deref())
                || only.is_none() && file_name(&exe).as_ref() == Some(&program) && is_called_server_start(pid))
    };
    let brokers: Vec<Pid> = processes().filter(|pid| is_broker(*pid) && arguments.choose(*pid)).collect();
    if brokers.is_empty() {
        let printing = log_dir.map(|dir| format!(" and prints to {}", dir.display())).unwrap_or_default();
        return fail(&format!(
            "no broker to stop: none is running that milena -daemon or kafka-server-start.sh started{printing}"
        ));
    }
    for pid in &brokers {
        if let Err(error) = kill_process(*pid, Signal::TERM) {
            return fail(&format!("cannot stop process id {}: {error}", pid.as_raw_nonzero()));
        }
    }
    let deadline = Instant::now() + PATIENCE;
    for pid in brokers {
        while is_broker(pid) {
            if Instant::now() > deadline {
                return fail(&format!("process id {} was told to stop and is still running", pid.as_raw_nonzero()));
            }
            std::thread::sleep(LOOK_EVERY);
        }
        say(&format!("stopped process id {}", pid.as_raw_nonzero()));
    }
    ExitCode::SUCCESS
}

fn processes() -> impl Iterator<Item = Pid> {
    let own = rustix::process::getpid();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)).filter(move |pid| *pid != own)
}

fn of_process(pid: Pid, file: &str) -> PathBuf {
    format!("/proc/{}/{file}", pid.as_raw_nonzero()).into()
}

/// The words of `cmdline` or `environ`.
fn words(pid: Pid, file: &str) -> Vec<String> {
    let bytes = fs::read(of_process(pid, file)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}

fn is_called_server_start(pid: Pid) -> bool {
    let name = words(pid, "cmdline").first().and_then(|program| file_name(Path::new(program)));
    name.is_some_and(|name| name.starts_with("kafka-server-start"))
}

/// The value of the first of these keys that the file, the variables or the arguments of a broker set.
fn configured(pid: Pid, keys: &[&str], default: &str) -> Option<String> {
    let line = normalized(words(pid, "cmdline").into_iter().map(OsString::from));
    let mut config = Cli::try_parse_from(line).ok()?.server.config;
    config.file = config.file.map(|file| of_process(pid, "cwd").join(file));
    let (sources, _) = config.sources(words(pid, "environ").iter().flat_map(|word| property(word)).collect());
    let set = given(&sources).ok()?;
    Some(keys.iter().find_map(|key| set.get(*key)).map_or(default, |value| value.trim()).to_owned())
}

/// The name of a file, without what the kernel adds when it was replaced or removed.
fn file_name(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str()?;
    Some(name.strip_suffix(" (deleted)").unwrap_or(name).to_owned())
}

/// Its output may have been renamed by a log rotation.
fn is_background_broker(program: &str, exe: &Path, stdout: &Path, log_dir: Option<&Path>) -> bool {
    file_name(exe).as_deref() == Some(program)
        && file_name(stdout).is_some_and(|name| name.starts_with(daemon::OUTPUT))
        && log_dir.is_none_or(|dir| stdout.parent() == Some(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_program_printing_to_kafkas_output_is_taken_for_a_broker() {
        for (exe, stdout, log_dir, expected) in [
            ("/usr/bin/milena", "/srv/logs/kafkaServer.out", None, true),
            ("/usr/bin/milena (deleted)", "/srv/logs/kafkaServer.out.1 (deleted)", None, true),
            ("/usr/bin/milena", "/srv/logs/kafkaServer.out", Some("/srv/logs"), true),
            ("/usr/bin/milena", "/srv/logs/kafkaServer.out", Some("/srv/other"), false),
            ("/usr/bin/milena", "/dev/pts/0", None, false),
            ("/usr/bin/java", "/srv/logs/kafkaServer.out", None, false),
            ("/usr/bin/milena-old", "/srv/logs/kafkaServer.out", None, false),
        ] {
            let found = is_background_broker("milena", Path::new(exe), Path::new(stdout), log_dir.map(Path::new));
            assert_eq!(found, expected, "{exe} {stdout} {log_dir:?}");
        }
    }
}
