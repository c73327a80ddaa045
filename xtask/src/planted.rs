//! The tests of the tests: builds a copy of the tree that has all planted bugs, and runs the check of each.

#[expect(dead_code, unreachable_pub, reason = "only the copy runs it; here it is formatted and linted")]
mod switch;
mod table;

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{
        Mutex,
        mpsc::{self, Sender},
    },
    thread,
    time::Instant,
};

use crate::{
    built::Built,
    gate::Gate,
    setup::with_broker,
    shell::{Outcome, empty_dir, files_in_git, print_line, workspace},
    side_by_side::with_lowest_priority,
    tools::{Tool, Tools},
};
use table::{Check, Table};

pub(crate) const TOOLS: &[Tool] =
    &[Tool::Librdkafka, Tool::Curl, Tool::Faults, Tool::Root, Tool::Kafka, Tool::Kafka3, Tool::OldKafkas];

/// A search gives up after so many seeds. Those of the simulator of a partition are much shorter.
const SEEDS_OF_NODES: u64 = 1_000;
const SEEDS_OF_A_PARTITION: u64 = 5_000;
/// On a real disk, a side effect of the bug may end a run before its check is reached.
const ATTEMPTS: u64 = 20;
/// A check ends at its first failure. Only one power cut in four shows a recovery point that runs ahead.
const ROUNDS_WITH_A_BUG: &str = "30";
const ROUNDS_WITHOUT: &str = "10";
/// Each of these checks has its own broker, and mostly waits.
const DISK_CHECKS_AT_ONCE: usize = 6;

/// `cargo xtask planted`
pub(crate) fn alone(suite: &str, only: Option<&str>) -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("planted bugs");
    find(&mut gate, suite, only.unwrap_or_default())?;
    Ok(gate.finish(true))
}

/// Runs the checks that begin with `suite`, for the bugs whose names contain one of the comma-separated words of `only`.
pub(crate) fn find(gate: &mut Gate, suite: &str, only: &str) -> Outcome {
    let table = Table::read()?;
    let is_chosen =
        |check: &&Check| check.command.starts_with(suite) && only.split(',').any(|word| check.bug.contains(word));
    let (simulated, real): (Vec<_>, Vec<_>) = table.checks.iter().filter(is_chosen).partition(|it| it.is_simulated());
    if simulated.is_empty() && real.is_empty() {
        return Err(format!("no bug in xtask/planted-bugs.txt matches {only}").into());
    }
    Tools::install(if real.is_empty() { &[Tool::Librdkafka] } else { TOOLS })?;
    let (on_disks, on_clusters) = real.into_iter().partition(|check| check.command.contains("ROUNDS"));

    let search = &Search { built: build(&table)?, tried_without_bug: Mutex::default() };
    let (sender, verdicts) = mpsc::channel();
    thread::scope(|scope| {
        let (cores, other_sender) = (thread::available_parallelism().map_or(1, usize::from), sender.clone());
        scope.spawn(move || search.run_all(simulated, cores, &other_sender));
        scope.spawn(move || {
            search.run_all(on_disks, DISK_CHECKS_AT_ONCE, &sender);
            // Three Kafkas need a whole machine to start.
            search.run_all(on_clusters, 1, &sender);
        });
        for (bug, is_found) in verdicts {
            gate.count(bug, is_found);
        }
    });
    Ok(())
}

/// Copies the tree, plants the bugs, and builds the programs that the checks name.
fn build(table: &Table) -> Outcome<Built> {
    let (target, copy) = (workspace().join("target"), workspace().join("target/planted"));
    copy_tree(table, &copy)?;

    let programs = [
        "--bin=milena",
        "--bin=compat",
        "--bin=simulate",
        "--bin=simulate-nodes",
        "--test=binary",
        "--test=replication",
        "--test=controller",
        "--test=in_process",
    ];
    let mut build = Built::optimising_command(&copy, &["build", "--locked", "--workspace"]);
    // Third-party crates are shared. Cargo keeps ours apart from those without bugs by the compiler's path.
    build.args(programs).env("CARGO_BUILD_BUILD_DIR", target).env("CARGO_TARGET_DIR", copy.join("target"));
    Built::run(&mut build, "build with the planted bugs")
}

/// An unchanged file keeps its time, so that a second run builds only what has changed.
fn copy_tree(table: &Table, copy: &Path) -> Outcome {
    let earlier = copy.with_extension("earlier");
    if copy.exists() {
        fs::rename(copy, empty_dir(earlier.clone())?)?;
    }
    for file in files_in_git()? {
        let (from, to) = (workspace().join(&file), copy.join(&file));
        let bytes = match String::from_utf8(fs::read(&from)?) {
            Ok(text) => table.plant(&file, text)?.into_bytes(),
            Err(binary) => binary.into_bytes(),
        };

        fs::create_dir_all(to.parent().unwrap_or(copy))?;
        if fs::read(earlier.join(&file)).is_ok_and(|known| known == bytes) {
            fs::rename(earlier.join(&file), &to)?;
        } else {
            fs::write(&to, bytes)?;
        }
        fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    }
    Ok(())
}

impl Check {
    fn is_simulated(&self) -> bool {
        self.command.contains("SEED")
    }

    fn seeds(&self) -> u64 {
        match self.command.split(' ').next() {
            Some("simulate") => SEEDS_OF_A_PARTITION,
            Some("simulate-nodes") => SEEDS_OF_NODES,
            _ if self.command.contains("ROUNDS") => ATTEMPTS,
            _ => 1,
        }
    }
}

struct Search {
    built: Built,
    /// Several bugs share a command.
    tried_without_bug: Mutex<BTreeSet<String>>,
}

impl Search {
    fn run_all(&self, checks: Vec<&Check>, at_once: usize, verdicts: &Sender<(&'static str, bool)>) {
        let waiting = Mutex::new(checks.into_iter());
        let next = || waiting.lock().expect("nobody panics with this lock").next();
        let work = || {
            while let Some(check) = next() {
                let (started, outcome) = (Instant::now(), self.run(check));
                let (bug, seconds) = (check.bug, started.elapsed().as_secs());
                print_line(&match &outcome {
                    Ok(found) => format!("test planted {bug} ... ok <{seconds}s>\n    {found:.400}"),
                    Err(error) => format!("test planted {bug} ... FAILED\n    {error}"),
                });
                _ = verdicts.send((bug, outcome.is_ok()));
            }
        };
        thread::scope(|scope| (0..at_once).for_each(|_| _ = scope.spawn(work)));
    }

    /// Returns the command that has found the bug, and the line in which it says so.
    fn run(&self, check: &Check) -> Outcome<String> {
        let mut other_failure = "none".to_owned();
        for seed in 0..check.seeds() {
            let command = check.command.replace("SEED", &seed.to_string());
            let with_bug = command.replace("ROUNDS", ROUNDS_WITH_A_BUG);
            let failure = match self.failure(check, &with_bug, check.bug)? {
                Some(failure) => failure,
                None if check.is_simulated() => continue,
                None => return Err(format!("`{with_bug}` passes").into()),
            };
            let Some(line) = failure.lines().find(|line| check.words.iter().any(|words| line.contains(words))) else {
                other_failure = failure;
                continue;
            };

            let without = command.replace("ROUNDS", ROUNDS_WITHOUT);
            let is_new = self.tried_without_bug.lock().expect("nobody panics with this lock").insert(command);
            if is_new && let Some(failure) = self.failure(check, &without, "")? {
                return Err(format!("`{without}` fails without the bug, too:\n{failure}").into());
            }
            return Ok(format!("{with_bug}: {}", line.trim()));
        }
        Err(format!("`{}` never fails with {:?}. Other failure: {other_failure}", check.command, check.words).into())
    }

    /// Runs a command line, and returns its output if it fails.
    fn failure(&self, check: &Check, line: &str, bug: &str) -> Outcome<Option<String>> {
        let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
        let mut command = with_broker(&self.built.executable(program)?, &self.built.program("milena")?);
        command.args(arguments.split(' ')).env("MILENA_PLANTED_BUG", bug);

        let output = if check.is_simulated() { with_lowest_priority(&command) } else { command }.output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok((!output.status.success()).then_some(said))
    }
}
