//! One child process, and what it prints.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io, mem,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::{PATIENCE, PAUSE_MAX, try_until};

const LOG_LINES_AFTER_FAILURE: usize = 100;
const LOG_LINES_IN_ERROR: usize = 30;
const SETPRIV: &str = "setpriv";

/// A process that may have ended: a node of Milena or Kafka, or a program beside it.
///
/// A method whose name begins with `try` returns its error. The others panic, and wait for at most [`PATIENCE`].
/// Dropping it kills the process, and prints the end of its log if the thread is panicking.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    output: Output,
    is_shown: bool,
    /// Dropping it ends the thread that started a [`tied_command`].
    _parent_thread: mpsc::Sender<()>,
}

/// Where a process prints.
#[derive(Debug)]
enum Output {
    Temporary { stdout: NamedTempFile, stderr: NamedTempFile },
    Log(PathBuf),
    Uncaptured,
}

impl Process {
    /// Starts a command whose output goes to temporary files. `name` stands for it in messages.
    pub fn spawn(name: &str, command: &mut Command) -> Self {
        Self::try_spawn(name, command).expect("the command starts")
    }

    /// As [`spawn`](Self::spawn).
    pub fn try_spawn(name: &str, command: &mut Command) -> io::Result<Self> {
        let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
        command.stdout(stdout.as_file().try_clone()?).stderr(stderr.as_file().try_clone()?);
        Self::start(name, command, Output::Temporary { stdout, stderr })
    }

    /// Starts a command with empty input, and appends all its output to `log`.
    pub fn try_spawn_with_log(name: &str, command: &mut Command, log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        Self::start(name, command, Output::Log(log.to_owned()))
    }

    /// Starts a command with the streams that the caller has set, such as pipes. Its [`log`](Self::log) stays empty.
    pub fn try_spawn_uncaptured(name: &str, command: &mut Command) -> io::Result<Self> {
        Self::start(name, command, Output::Uncaptured)
    }

    fn start(name: &str, command: &mut Command, output: Output) -> io::Result<Self> {
        let (parent_thread, dropped) = mpsc::channel();
        let is_tied = command.get_program() == SETPRIV;
        let child = if is_tied { spawn_from_thread(command, dropped) } else { command.spawn() };
        let child = child.map_err(|error| io::Error::new(error.kind(), format!("{command:?}: {error}")))?;
        Ok(Self { name: name.to_owned(), child, output, is_shown: false, _parent_thread: parent_thread })
    }

    /// Returns the name that stands for it in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Takes the pipe to its standard input.
    pub fn take_stdin(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("standard input is a pipe")
    }

    /// Takes the pipe from its standard output.
    pub fn take_stdout(&mut self) -> ChildStdout {
        self.child.stdout.take().expect("standard output is a pipe")
    }

    /// Takes the pipe from its standard error.
    pub fn take_stderr(&mut self) -> ChildStderr {
        self.child.stderr.take().expect("standard error is a pipe")
    }

    /// Returns its standard output so far, or the whole file that it appends to.
    pub fn stdout(&self) -> String {
        match &self.output {
            Output::Temporary { stdout, .. } => text(stdout.path()),
            Output::Log(log) => text(log),
            Output::Uncaptured => String::new(),
        }
    }

    /// Returns its standard error so far, if that has a temporary file.
    pub fn stderr(&self) -> String {
        if let Output::Temporary { stderr, .. } = &self.output { text(stderr.path()) } else { String::new() }
    }

    /// Returns its standard output, followed by its standard error.
    pub fn log(&self) -> String {
        self.stdout() + &self.stderr()
    }

    /// Returns its exit status if it has ended.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the process is a child")
    }

    /// Returns whether it has not ended.
    pub fn is_running(&mut self) -> bool {
        self.status().is_none()
    }

    /// Calls `look` until it returns a value, with pauses that grow to `pause_max`. Fails if the process ends before `event`.
    pub fn try_until<T>(
        &mut self,
        event: &str,
        patience: Duration,
        pause_max: Duration,
        mut look: impl FnMut(&Self) -> Option<T>,
    ) -> io::Result<T> {
        let outcome = try_until(patience, pause_max, || {
            // The status comes first, so that `look` sees all that an ended process has done.
            let status = self.status();
            look(self).map(Ok).or(status.map(Err)).ok_or(())
        });
        match outcome {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(status)) => Err(self.error(&format!("ended with {status} before {event}"))),
            Err(()) => Err(self.error(&format!("waited in vain until {event}"))),
        }
    }

    /// Waits until a whole line of its standard output contains `text`, and returns what follows `text` in that line.
    pub fn until_printed(&mut self, text: &str) -> String {
        let rest = |process: &Self| Some(process.stdout().split_once(text)?.1.split_once('\n')?.0.to_owned());
        or_panic(self.try_until(&format!("it prints \"{text}\""), PATIENCE, PAUSE_MAX, rest))
    }

    /// Waits until a broker serves, and returns the `host:port` of its first listener. The listener may have port 0.
    pub fn until_ready(&mut self) -> String {
        let line = self.until_printed(" Ready. Next: milena topics --bootstrap-server ");
        line.split(' ').next().unwrap_or_default().replace("localhost", "127.0.0.1")
    }

    /// Sends a signal such as `TERM`. After `STOP`, waits until all threads stand still.
    pub fn signal(&self, name: &str) {
        signal(&self.child, name);
        if name == "STOP" {
            or_panic(self.try_until_still(PATIENCE));
        }
    }

    /// Sends a signal, and does not wait.
    pub fn try_signal(&self, name: &str) -> io::Result<()> {
        try_signal(&self.child, name)
    }

    /// Waits until `STOP` has stopped all threads, so that none is in a system call.
    pub fn try_until_still(&self, patience: Duration) -> io::Result<()> {
        let is_still = || {
            let is_stopped = |status: String| status.contains("State:\tT");
            let mut threads = fs::read_dir(format!("/proc/{}/task", self.pid())).ok()?.flatten();
            threads.all(|it| fs::read_to_string(it.path().join("status")).is_ok_and(is_stopped)).then_some(())
        };
        try_until(patience, Duration::from_millis(1), || is_still().ok_or(()))
            .map_err(|()| self.error("waited in vain until all its threads stand still"))
    }

    /// Sends a signal unless the process has ended, waits for the end, and returns the exit code.
    pub fn end(&mut self, signal: &str) -> Option<i32> {
        if self.is_running() {
            self.signal(signal);
        }
        self.until_ended()
    }

    /// Sends `TERM`, and waits for the end.
    pub fn try_stop(&mut self, patience: Duration) -> io::Result<ExitStatus> {
        self.try_signal("TERM")?;
        self.try_until_ended(patience)
    }

    /// Kills the process unless it has ended, and waits until it is gone.
    pub fn try_kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Waits until the process ends, and returns its exit code; `None` after a signal that it did not handle.
    pub fn until_ended(&mut self) -> Option<i32> {
        or_panic(self.try_until_ended(PATIENCE)).code()
    }

    /// Waits until the process ends.
    pub fn try_until_ended(&mut self, patience: Duration) -> io::Result<ExitStatus> {
        try_until(patience, Duration::from_millis(10), || self.status().ok_or(()))
            .map_err(|()| self.error("waited in vain until it ends"))
    }

    fn error(&self, problem: &str) -> io::Error {
        let end = last_lines(self.log().lines(), LOG_LINES_IN_ERROR);
        io::Error::other(format!("{}: {problem}\n{end}", self.name).trim_end())
    }

    /// Prints the end of the log if the test has failed, at most once.
    #[expect(clippy::print_stderr, reason = "the test harness shows this with the failure")]
    pub(crate) fn show_after_failure(&mut self) {
        if thread::panicking() && !self.is_shown {
            self.is_shown = true;
            let state = self.child.try_wait().ok().flatten().map_or("running".to_owned(), |end| end.to_string());
            eprintln!("---- {} ({state})\n{}", self.name, last_lines(self.log().lines(), LOG_LINES_AFTER_FAILURE));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.show_after_failure();
        // Nothing can be done about a process that cannot be killed.
        let _ = self.try_kill();
    }
}

/// Returns the command of these words. Its process is killed when this program ends, even by `kill -9`.
///
/// The kernel kills it as soon as the thread that started it ends. [`Process`] therefore starts it from a thread of its own.
pub fn tied_command<Word: AsRef<OsStr>>(words: impl IntoIterator<Item = Word>) -> Command {
    let mut command = Command::new(SETPRIV);
    command.args(["--pdeathsig", "KILL", "--"]).args(words);
    command
}

/// Starts a command from a new thread, which lives until the sender of `dropped` is dropped.
fn spawn_from_thread(command: &mut Command, dropped: mpsc::Receiver<()>) -> io::Result<Child> {
    let mut lent = mem::replace(command, Command::new(SETPRIV));
    let (sender, spawned) = mpsc::channel();
    thread::spawn(move || {
        let _ = sender.send((lent.spawn(), lent));
        let _ = dropped.recv();
    });
    let (child, returned) = spawned.recv().map_err(io::Error::other)?;
    *command = returned;
    child
}

/// Sends a signal such as `INT` to a child process.
pub fn signal(process: &Child, name: &str) {
    try_signal(process, name).expect("the process exists");
}

fn try_signal(process: &Child, name: &str) -> io::Result<()> {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        _ => panic!("{name} is missing from the list of signals"),
    };
    Ok(kill_process(Pid::from_child(process), signal)?)
}

/// Returns the exit code as a shell shows it: after a signal, 128 plus its number.
pub fn shell_code(status: ExitStatus) -> i32 {
    status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1)
}

/// Joins the last `count` lines.
pub fn last_lines<'a>(lines: impl Iterator<Item = &'a str>, count: usize) -> String {
    let lines: Vec<_> = lines.collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

fn or_panic<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

fn text(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).expect("the log is readable")).into_owned()
}
