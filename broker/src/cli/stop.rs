//! `milena stop`: ends brokers with SIGTERM, as `kafka-server-stop.sh` does, and waits for them.
//!
//! A broker is a process of this executable that prints to a `kafkaServer.out`, or that was started as
//! `kafka-server-start`. If `$LOG_DIR` is set, only brokers that print to that directory count. No other process gets a
//! signal.

use std::{
    ffi::OsString,
    fs,
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Parser as _};
use milena_client::defaults;
use milena_config::given;
use milena_system::{Process, describe, processes};
use rustix::process::{Pid, Signal, kill_process};

use super::{Cli, daemon, fail, normalized, property, say};

/// Longer than a broker takes to end requests, sync its logs and close them.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Only the node with this node.id
    #[arg(long)]
    node_id: Option<String>,
    /// Only nodes with these process.roles; --node-id takes precedence
    #[arg(long)]
    process_role: Option<String>,
}

impl Arguments {
    fn choose(&self, process: &Process) -> bool {
        match (&self.node_id, &self.process_role) {
            (Some(id), _) => configured(process, &["node.id", "broker.id"], "1").as_ref() == Some(id),
            (None, Some(roles)) => configured(process, &["process.roles"], "broker,controller").as_ref() == Some(roles),
            (None, None) => true,
        }
    }
}

pub(super) fn run(arguments: &Arguments, environment: &[(String, String)]) -> ExitCode {
    let Some(program) = std::env::current_exe().ok().as_deref().and_then(file_name) else {
        return fail("cannot determine the name of this executable, so running brokers cannot be identified");
    };
    let log_dir = daemon::log_dir(environment);
    if log_dir.is_none() && defaults::is_under_dev() {
        return fail(
            "under milena dev, milena stop would stop only other brokers. Use milena dev --send stop NODE, or set LOG_DIR \
             to the log directory of the broker that you mean",
        );
    }
    let only = log_dir.map(|dir| fs::canonicalize(dir).unwrap_or_else(|_| dir.to_path_buf()));
    let broker = |pid: Pid| {
        describe(pid).filter(|it| {
            is_background_broker(&program, &it.program, &it.stdout, only.as_deref())
                || only.is_none() && file_name(&it.program).as_ref() == Some(&program) && is_called_server_start(it)
        })
    };
    let mut brokers = match processes() {
        Ok(processes) => processes,
        Err(error) => return fail(&format!("cannot list the running brokers: {error}. Stop a broker with kill")),
    };
    brokers.retain(|pid| broker(*pid).is_some_and(|it| arguments.choose(&it)));
    if brokers.is_empty() {
        let printing = log_dir.map(|dir| format!(" and that logs to {}", dir.display())).unwrap_or_default();
        return fail(&format!(
            "no broker to stop: found no running broker that was started by milena -daemon or \
             kafka-server-start.sh{printing}"
        ));
    }
    for pid in &brokers {
        if let Err(error) = kill_process(*pid, Signal::TERM) {
            return fail(&format!("cannot stop process id {}: {error}", pid.as_raw_nonzero()));
        }
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    for pid in brokers {
        while broker(pid).is_some() {
            if Instant::now() > deadline {
                return fail(&format!("process id {} was sent SIGTERM but is still running", pid.as_raw_nonzero()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        say(&format!("stopped process id {}", pid.as_raw_nonzero()));
    }
    ExitCode::SUCCESS
}

fn is_called_server_start(process: &Process) -> bool {
    let name = process.arguments.first().and_then(|program| file_name(Path::new(program)));
    name.is_some_and(|name| name.starts_with("kafka-server-start"))
}

/// The value of the first of these keys that the file, the variables or the arguments of a broker set.
fn configured(process: &Process, keys: &[&str], default: &str) -> Option<String> {
    let line = normalized(process.arguments.iter().map(OsString::from));
    let mut config = Cli::try_parse_from(line).ok()?.server.config;
    config.file = config.file.map(|file| process.directory.join(file));
    let (sources, _) = config.sources(process.environment.iter().flat_map(|word| property(word)).collect());
    let set = given(&sources).ok()?;
    Some(keys.iter().find_map(|key| set.get(*key)).map_or(default, |value| value.trim()).to_owned())
}

/// The name of a file, without the suffix that the kernel adds after the file was replaced or removed.
fn file_name(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str()?;
    Some(name.strip_suffix(" (deleted)").unwrap_or(name).to_owned())
}

/// Whether a process is a broker in the background. A log rotation may have renamed its output file.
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
