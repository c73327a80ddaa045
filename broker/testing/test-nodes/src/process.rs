//! One child process, and what it prints.

use std::{
    fs,
    process::{Child, Command},
    thread,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::until;

const LOG_LINES_SHOWN: usize = 100;

/// A process that may have ended. Every wait for it fails after [`PATIENCE`](crate::PATIENCE).
///
/// Dropping it kills the process, and prints the end of its log if the test has failed.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
    is_shown: bool,
}

impl Process {
    /// Starts a command. `name` stands for it in messages.
    pub fn spawn(name: &str, command: &mut Command) -> Self {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("a temporary file"));
        let writer = |file: &NamedTempFile| file.as_file().try_clone().expect("a second descriptor");
        let child = command.stdout(writer(&stdout)).stderr(writer(&stderr)).spawn().expect("the command starts");
        Self { name: name.to_owned(), child, stdout, stderr, is_shown: false }
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns its standard output so far.
    pub fn stdout(&self) -> String {
        text(&self.stdout)
    }

    /// Returns its standard error so far.
    pub fn stderr(&self) -> String {
        text(&self.stderr)
    }

    /// Returns its standard output, followed by its standard error.
    pub fn log(&self) -> String {
        self.stdout() + &self.stderr()
    }

    /// Returns whether it has not ended.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("the process is a child").is_none()
    }

    /// Waits until a whole line of its standard output contains `text`, and returns what follows `text` in that line.
    pub fn until_printed(&mut self, text: &str) -> String {
        until(&format!("{} prints \"{text}\"", self.name), || {
            let (was_running, stdout) = (self.is_running(), self.stdout());
            let rest = stdout.split_once(text).and_then(|(_, rest)| rest.split_once('\n'));
            assert!(was_running || rest.is_some(), "{} has ended without printing \"{text}\"", self.name);
            rest.map(|(rest, _)| rest.to_owned())
        })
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
            until(&format!("all threads of {} stand still", self.name), || {
                let mut threads = fs::read_dir(format!("/proc/{}/task", self.pid())).ok()?.flatten();
                let is_stopped = |status: String| status.contains("State:\tT");
                threads.all(|it| fs::read_to_string(it.path().join("status")).is_ok_and(is_stopped)).then_some(())
            });
        }
    }

    /// Sends a signal unless the process has ended, waits for the end, and returns the exit code.
    pub fn end(&mut self, signal: &str) -> Option<i32> {
        if self.is_running() {
            self.signal(signal);
        }
        self.until_ended()
    }

    /// Waits until the process ends, and returns its exit code; `None` after a signal that it did not handle.
    pub fn until_ended(&mut self) -> Option<i32> {
        until(&format!("{} ends", self.name), || self.child.try_wait().expect("the process is a child")).code()
    }

    /// Prints the end of the log if the test has failed, at most once.
    #[expect(clippy::print_stderr, reason = "the test harness shows this with the failure")]
    pub(crate) fn show_after_failure(&mut self) {
        if thread::panicking() && !self.is_shown {
            self.is_shown = true;
            let state = self.child.try_wait().ok().flatten().map_or("running".to_owned(), |end| end.to_string());
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            eprintln!("---- {} ({state})\n{end}", self.name);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.show_after_failure();
        // The process may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a signal such as `INT` to a child process.
pub fn signal(process: &Child, name: &str) {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        _ => panic!("{name} is missing from the list of signals"),
    };
    kill_process(Pid::from_child(process), signal).expect("the process exists");
}

fn text(file: &NamedTempFile) -> String {
    String::from_utf8_lossy(&fs::read(file).expect("the log is readable")).into_owned()
}
