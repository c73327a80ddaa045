//! Programs that run side by side: one works while another waits. What a program prints is shown when it has ended.

use std::{
    io::{BufRead, BufReader, pipe},
    process::{Command, Stdio},
    sync::{
        Mutex,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{
    shell::{Outcome, say, workspace},
    times::cpu_with_children,
};

/// After so long without a program that ended, a line says which ones are running.
const QUIET_FOR: Duration = Duration::from_mins(1);

/// A program to run.
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
}

pub(crate) fn job(name: &str, command: Command) -> Job {
    Job { name: name.to_owned(), command }
}

/// A program that has ended.
pub(crate) struct Ended {
    pub(crate) name: String,
    pub(crate) took: Duration,
    /// Its CPU time, with that of the programs that it has waited for.
    pub(crate) cpu: Duration,
    /// Why it did not succeed.
    pub(crate) failure: Option<String>,
    /// Its output, errors included; each line with the time since the program's start.
    pub(crate) lines: Vec<(String, Duration)>,
}

enum Event {
    Started(String),
    Ended(Ended),
}

/// Runs all jobs in their order, `at_once` at a time, and hands over each that has ended.
pub(crate) fn run(jobs: impl IntoIterator<Item = Job, IntoIter: Send>, at_once: usize, mut on_end: impl FnMut(Ended)) {
    let waiting = Mutex::new(jobs.into_iter());
    let (sender, events) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..at_once {
            let (waiting, sender) = (&waiting, sender.clone());
            scope.spawn(move || {
                while let Some(job) = next(waiting) {
                    run_one(job, &sender);
                }
            });
        }
        drop(sender);
        let mut running: Vec<String> = Vec::new();
        loop {
            match events.recv_timeout(QUIET_FOR) {
                Ok(Event::Started(name)) => running.push(name),
                Ok(Event::Ended(ended)) => {
                    running.retain(|name| *name != ended.name);
                    on_end(ended);
                }
                Err(RecvTimeoutError::Timeout) => say(&format!("still running: {}", running.join(", "))),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    });
}

/// Jobs that run one after the other, beside the sections of a gate.
pub(crate) struct Background(mpsc::Receiver<Event>);

impl Background {
    /// For jobs that only compute: they take the CPU time that other programs leave.
    pub(crate) fn start(jobs: Vec<Job>) -> Self {
        let lowered = |Job { name, command }| Job { name, command: with_lowest_priority(&command) };
        let jobs: Vec<Job> = jobs.into_iter().map(lowered).collect();
        let (sender, events) = mpsc::channel();
        thread::spawn(move || {
            for job in jobs {
                run_one(job, &sender);
            }
        });
        Self(events)
    }

    /// Waits for each job in turn.
    pub(crate) fn ended(self) -> impl Iterator<Item = Ended> {
        self.0.into_iter().filter_map(|event| if let Event::Ended(ended) = event { Some(ended) } else { None })
    }
}

pub(crate) fn with_lowest_priority(command: &Command) -> Command {
    wrapped("nice -n 19", command)
}

/// Returns a command that runs `command` through `wrapper`, which is a program with its arguments.
pub(crate) fn wrapped(wrapper: &str, command: &Command) -> Command {
    let mut words = wrapper.split(' ');
    let mut outer = Command::new(words.next().unwrap_or_default());
    outer.args(words).arg(command.get_program()).args(command.get_args()).current_dir(workspace());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}

fn next(waiting: &Mutex<impl Iterator<Item = Job>>) -> Option<Job> {
    waiting.lock().expect("nobody panics with this lock").next()
}

fn run_one(job: Job, events: &Sender<Event>) {
    let Job { name, command } = job;
    // The receiver lives as long as the scope of these threads.
    let _ = events.send(Event::Started(name.clone()));
    let mut ended = Ended { name, took: Duration::ZERO, cpu: Duration::ZERO, failure: None, lines: Vec::new() };
    let started = Instant::now();
    ended.failure = output_of(command, started, &mut ended).unwrap_or_else(|error| Some(error.to_string()));
    let _ = events.send(Event::Ended(Ended { took: started.elapsed(), ..ended }));
}

/// Runs a program to its end and keeps what it prints; none if it succeeded, else how it ended.
fn output_of(mut command: Command, started: Instant, ended: &mut Ended) -> Outcome<Option<String>> {
    let (output, input) = pipe()?;
    command.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input);
    let mut child = command.spawn()?;
    // It holds the writing end, which must be closed here for the output to end.
    drop(command);
    for line in BufReader::new(output).split(b'\n') {
        ended.lines.push((String::from_utf8_lossy(&line?).into_owned(), started.elapsed()));
    }
    ended.cpu = cpu_with_children(child.id()).unwrap_or_default();
    let status = child.wait()?;
    Ok((!status.success()).then(|| status.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(name: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job { name: name.to_owned(), command }
    }

    fn run_all(jobs: Vec<Job>, at_once: usize) -> Vec<Ended> {
        let mut all = Vec::new();
        run(jobs, at_once, |ended| all.push(ended));
        all
    }

    #[test]
    fn each_program_keeps_its_own_lines_in_their_order() {
        let talk = |name: &str| shell(name, &format!("for i in 1 2 3; do echo {name} $i; echo {name} $i >&2; done"));
        for ended in run_all(vec![talk("a"), talk("b"), talk("c")], 3) {
            let name = &ended.name;
            let expected: Vec<String> = ["1", "1", "2", "2", "3", "3"].map(|i| format!("{name} {i}")).into();
            assert_eq!(ended.lines.into_iter().map(|(line, _)| line).collect::<Vec<_>>(), expected);
            assert_eq!(ended.failure, None);
        }
    }

    #[test]
    fn programs_run_at_the_same_time() {
        let dir = std::env::temp_dir().join(format!("milena-side-by-side-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        // Each waits until the other has begun.
        let meet = |name: &str, other: &str| {
            let dir = dir.display();
            shell(name, &format!("touch {dir}/{name}; until [ -e {dir}/{other} ]; do sleep 0.01; done"))
        };
        let ended = run_all(vec![meet("a", "b"), meet("b", "a")], 2);
        assert!(ended.iter().all(|ended| ended.failure.is_none()));
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_job_in_the_background_keeps_its_variables() {
        let mut job = shell("variables", r#"test "$GIVEN" = yes && test -z "$HOME""#);
        job.command.env("GIVEN", "yes").env_remove("HOME");
        let failures: Vec<_> = Background::start(vec![job]).ended().map(|ended| ended.failure).collect();
        assert_eq!(failures, [None]);
    }

    #[test]
    fn a_program_that_fails_or_does_not_exist_says_so() {
        let missing = Job { name: "missing".to_owned(), command: Command::new("/no/such/program") };
        let mut ended = run_all(vec![shell("fails", "exit 3"), missing], 1).into_iter();
        assert_eq!(ended.next().and_then(|ended| ended.failure).as_deref(), Some("exit status: 3"));
        assert!(ended.next().and_then(|ended| ended.failure).is_some_and(|failure| failure.contains("No such file")));
    }
}
