//! Programs that run beside a scenario, and end with it.

use std::{
    io::{BufRead, BufReader, Read, Write},
    process::{ChildStdin, Command, Stdio},
    sync::{Arc, Mutex, MutexGuard},
    thread::{self, JoinHandle},
    time::Duration,
};

use milena_test_nodes::{Process, last_lines, try_until};

use crate::Outcome;

/// How long a program may take for a step. Long: a session may have to end meanwhile, and a busy machine is slow.
const PATIENCE: Duration = Duration::from_mins(5);
/// Between two looks at what a program has done.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// A running program. Dropping it kills it.
pub(crate) struct Daemon {
    process: Process,
    stdin: Option<ChildStdin>,
    stdout: Lines,
    stderr: Lines,
    readers: Vec<JoinHandle<()>>,
}

impl Daemon {
    /// Starts a program; what it prints is kept.
    pub(crate) fn start(command: &mut Command) -> Outcome<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::try_spawn_uncaptured(&command.get_program().display().to_string(), command)?;
        let (stdout, stderr) = (Lines::default(), Lines::default());
        let readers = vec![stdout.fill_from(process.take_stdout()), stderr.fill_from(process.take_stderr())];
        Ok(Self { stdin: Some(process.take_stdin()), process, stdout, stderr, readers })
    }

    /// Writes a line to its standard input.
    pub(crate) fn say(&mut self, line: &str) -> Outcome {
        let stdin = self.stdin.as_mut().ok_or("no standard input")?;
        let written = writeln!(stdin, "{line}").and_then(|()| stdin.flush());
        written.map_err(|error| format!("does not read \"{line}\": {error}: {}", self.last_words()).into())
    }

    /// What it has printed so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines_from(0)
    }

    /// The same without the lines before this index.
    pub(crate) fn lines_from(&self, first: usize) -> Vec<String> {
        self.stdout.get()[first..].to_vec()
    }

    /// What it has printed on standard error so far.
    pub(crate) fn errors(&self) -> String {
        self.stderr.get().join("\n")
    }

    /// Waits until `found` finds something, as long as the program runs.
    pub(crate) fn until<T>(&mut self, what: &str, mut found: impl FnMut(&Self) -> Outcome<Option<T>>) -> Outcome<T> {
        let mut look = || {
            let ended = self.process.status();
            match (found(self)?, ended) {
                (None, Some(status)) => Err(format!("ended with {status} before {what}: {}", self.last_words()).into()),
                (value, _) => Ok(value),
            }
        };
        let outcome = try_until(PATIENCE, LOOK_AGAIN, || look().transpose().ok_or(()));
        outcome.map_err(|()| format!("waited in vain: {what}: {}", self.last_words()))?
    }

    /// Asks it to stop (TERM) and waits for its end.
    pub(crate) fn stop(mut self) -> Outcome {
        self.process.try_signal("TERM")?;
        self.wait()
    }

    /// Closes its standard input and waits for its end.
    pub(crate) fn finish(mut self) -> Outcome {
        self.stdin = None;
        self.wait()
    }

    /// `kill -9`. Answers everything that it had printed.
    pub(crate) fn kill(mut self) -> Outcome<Vec<String>> {
        self.process.try_kill()?;
        for reader in self.readers.drain(..) {
            reader.join().map_err(|_| "a reader panicked")?;
        }
        Ok(self.lines())
    }

    fn wait(&mut self) -> Outcome {
        let ended = self.process.try_until_ended(PATIENCE);
        ended.map(drop).map_err(|error| format!("{error}: {}\n{}", self.last_words(), self.java_threads()).into())
    }

    /// The stacks of its threads, if it is a JVM.
    fn java_threads(&self) -> String {
        let jstack = Command::new("timeout").args(["30", "jstack", &self.process.pid().to_string()]).output();
        jstack.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    }

    fn last_words(&self) -> String {
        last_lines(self.stdout.get().iter().chain(&*self.stderr.get()).map(String::as_str), 20)
    }
}

/// Lines that a thread of their own reads, until the pipe closes.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    fn get(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().expect("nobody panics with this lock")
    }

    fn fill_from(&self, pipe: impl Read + Send + 'static) -> JoinHandle<()> {
        let lines = self.clone();
        thread::spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                lines.get().push(line);
            }
        })
    }
}
