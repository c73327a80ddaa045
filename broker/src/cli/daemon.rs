//! `-daemon`, as in `kafka-server-start.sh`: the broker continues in the background.
//!
//! The command runs itself again with `--background`, in a new process group, so that neither Ctrl-C nor the end of the
//! shell reaches the broker. The broker's output is appended to `kafkaServer.out` in `$LOG_DIR`, or in `logs`.
//!
//! The broker's standard input is the write end of a pipe. One byte means that the broker serves clients, and the end
//! of the pipe means that it has exited. So this command knows whether startup has failed, while Kafka's script returns
//! at once. It does not wait for a long recovery, because an init script with a time limit would kill the broker. While
//! it waits, it copies the log line that explains the delay to standard error.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::{fd::AsFd as _, unix::process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{fail, say};

/// The file that brokers in the background print to.
pub(super) const OUTPUT: &str = "kafkaServer.out";

/// How long the command waits for the broker to serve or fail. Init scripts allow a minute or more.
const WAIT_SECONDS: i64 = 30;
const SECOND: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The directory that `$LOG_DIR` names.
pub(super) fn log_dir(environment: &[(String, String)]) -> Option<&Path> {
    environment.iter().find(|(name, _)| name == "LOG_DIR").map(|(_, value)| Path::new(value))
}

/// Starts the broker with these arguments (without the program's name) and returns when it serves or has failed, or after
/// [`WAIT_SECONDS`].
pub(super) fn start(arguments: &[OsString], environment: &[(String, String)]) -> ExitCode {
    let output = log_dir(environment).unwrap_or(Path::new("logs")).join(OUTPUT);
    match spawn(arguments, &output) {
        Ok(Started::Serves(pid)) => {
            say(&format!("started with process id {pid}; logging to {}", output.display()));
            ExitCode::SUCCESS
        }
        Ok(Started::NotYet(pid)) => {
            say(&format!("still starting with process id {pid}; logging to {}", output.display()));
            ExitCode::SUCCESS
        }
        Ok(Started::Failed(reason)) => fail(&format!("the broker did not start: {reason} (see {})", output.display())),
        Err(error) => fail(&format!("cannot start in the background with the log file {}: {error}", output.display())),
    }
}

enum Started {
    Serves(u32),
    NotYet(u32),
    /// The broker has exited. The text is the last line that it printed.
    Failed(String),
}

fn spawn(arguments: &[OsString], output: &PathBuf) -> io::Result<Started> {
    if let Some(dir) = output.parent() {
        fs::create_dir_all(dir)?;
    }
    let stdout = File::options().create(true).append(true).open(output)?;
    let printed_before = stdout.metadata()?.len();
    let stderr = stdout.try_clone()?;
    let (ready, ready_writer) = io::pipe()?;
    // `Command` keeps the write end of the pipe open, so it must be dropped before this process reads.
    let mut broker = Command::new(std::env::current_exe()?)
        .arg("--background")
        .args(arguments)
        .stdin(Stdio::from(ready_writer))
        .stdout(stdout)
        .stderr(stderr)
        .process_group(0)
        .spawn()?;

    let (mut seen, mut last_printed) = (String::new(), String::new());
    for _ in 0..WAIT_SECONDS {
        match wait(&ready, SECOND)? {
            PipeEvent::Serves => return Ok(Started::Serves(broker.id())),
            PipeEvent::Ended => {
                let status = broker.wait()?;
                let printed = printed(output, printed_before)?;
                let last = printed.lines().rfind(|line| !line.trim().is_empty());
                return Ok(Started::Failed(last.map_or_else(|| format!("it exited with {status}"), str::to_owned)));
            }
            PipeEvent::Nothing => {
                let printed = printed(output, printed_before).unwrap_or_default();
                let awaited = wait_reason(&printed).unwrap_or_default();
                // A reason that lasts less than a second is not worth a line.
                if !awaited.is_empty() && awaited == seen && awaited != last_printed {
                    let _ = writeln!(io::stderr(), "{awaited}");
                    awaited.clone_into(&mut last_printed);
                }
                awaited.clone_into(&mut seen);
            }
        }
    }
    Ok(Started::NotYet(broker.id()))
}

/// Returns why startup is waiting: the last log line if it is a warning, or else the last line that begins with
/// "Waiting".
fn wait_reason(printed: &str) -> Option<&str> {
    let mut lines = printed.lines().rev().filter_map(|line| Some(line.split_once("] ")?.1.rsplit_once(" (")?.0));
    let warning = lines.clone().next()?.strip_prefix("WARN ");
    warning.or_else(|| lines.find(|line| line.starts_with("INFO Waiting "))?.strip_prefix("INFO "))
}

/// The result of waiting on the pipe from the broker.
#[derive(Debug, PartialEq, Eq)]
enum PipeEvent {
    Serves,
    Ended,
    Nothing,
}

fn wait(mut ready: &io::PipeReader, limit: Timespec) -> io::Result<PipeEvent> {
    if poll(&mut [PollFd::new(&ready, PollFlags::IN)], Some(&limit))? == 0 {
        return Ok(PipeEvent::Nothing);
    }
    Ok(if ready.read(&mut [0])? == 1 { PipeEvent::Serves } else { PipeEvent::Ended })
}

fn printed(output: &Path, from: u64) -> io::Result<String> {
    let mut file = File::open(output)?;
    file.seek(SeekFrom::Start(from))?;
    let mut printed = Vec::new();
    file.read_to_end(&mut printed)?;
    Ok(String::from_utf8_lossy(&printed).into_owned())
}

/// Writes a line to the waiting command, which may have exited. An empty line means that the broker serves clients.
pub(super) fn report(line: &str) {
    if let Ok(pipe) = io::stdin().as_fd().try_clone_to_owned() {
        let _ = File::from(pipe).write_all(format!("{}\n", line.replace('\n', " ")).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_waits_for_what_the_log_names() {
        let log =
            |lines: &[&str]| lines.iter().map(|line| format!("[time] {line} (logger)\n")).collect::<Vec<_>>().concat();
        assert_eq!(wait_reason(&log(&["WARN A key is unknown", "INFO Starting"])), None);
        assert_eq!(wait_reason(&log(&["INFO Waiting for 2", "INFO Other"])), Some("Waiting for 2"));
        assert_eq!(wait_reason(&log(&["INFO Waiting for 2", "WARN No leader (refused)"])), Some("No leader (refused)"));
    }

    #[test]
    fn a_broker_that_neither_serves_nor_fails_in_time_is_still_starting() {
        let (ready, broker) = io::pipe().unwrap();
        assert_eq!(wait(&ready, Timespec { tv_sec: 0, tv_nsec: 0 }).unwrap(), PipeEvent::Nothing);
        drop(broker);

        let (ready, mut broker) = io::pipe().unwrap();
        broker.write_all(b"\n").unwrap();
        assert_eq!(wait(&ready, SECOND).unwrap(), PipeEvent::Serves);

        let (ready, broker) = io::pipe().unwrap();
        drop(broker);
        assert_eq!(wait(&ready, SECOND).unwrap(), PipeEvent::Ended);
    }
}
