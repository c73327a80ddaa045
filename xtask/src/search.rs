//! `cargo xtask search`: runs rounds of the random suites with new seeds until the time is up.
//!
//! Two rounds on real nodes run at a time, and a simulator takes the CPU time that they leave. A failure does not stop the
//! search. Its output and the nodes' logs stay in `target/search/SUITE-SEED`.

mod suites;

use std::{
    fs,
    hash::{BuildHasher, RandomState},
    io,
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use clap::{Args, builder::PossibleValuesParser};

use crate::{
    gate::Gate,
    parts::Input,
    release::Binaries,
    setup::Setup,
    shell::{Outcome, output_of, print_line, say, workspace},
    side_by_side::{self, Ended, Job, job, with_lowest_priority, wrapped},
    tally::{Tally, nothing_may_be_skipped, print_result_with_skips},
    times::human,
    tools::Tool,
};
use suites::{Kind, SUITES, Suite};

/// The distance between the seeds of two rounds. It exceeds the number of seeds in any round. It is a prime, because suites
/// choose their first fault by a remainder of the seed.
const SEED_STEP: u64 = 1_009;

/// Ends a round with all its processes if it hangs, or if the search is interrupted.
const WITH_TIMEOUT: &str = "setpriv --pdeathsig TERM -- timeout --verbose --kill-after=10s 20m";

/// A new mount namespace copies the mounts of its parent. Without this, one round could keep another round's disk mounted
/// through a simulated power cut.
const WITH_OWN_MOUNTS: &str = "unshare --mount";

/// The options of `cargo xtask search`.
#[derive(Args)]
pub(crate) struct Options {
    /// Starts new rounds for this many minutes after the build, and then waits for the running ones.
    #[arg(long, required_unless_present = "seed", value_parser = clap::value_parser!(u32).range(1..))]
    minutes: Option<u32>,
    /// Runs only these suites (commas between several).
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(SUITES.iter().map(|suite| suite.name)))]
    only: Vec<String>,
    /// The seed of the first round. Without `--minutes`, each suite runs once.
    #[arg(long)]
    seed: Option<u64>,
}

/// One run of a suite.
#[derive(Clone, Copy, Debug)]
struct Round {
    suite: &'static Suite,
    seed: u64,
}

/// Searches. True if no round has failed.
pub(crate) fn run(options: &Options) -> Outcome<bool> {
    let is_chosen = |suite: &&Suite| options.only.is_empty() || options.only.iter().any(|name| name == suite.name);
    let mut suites: Vec<&Suite> = SUITES.iter().filter(is_chosen).collect();
    let seed = options.seed.unwrap_or_else(new_seed);

    // The build includes `compat` if it can, also for a search that only simulates.
    let mut tools: Vec<Tool> = suites.iter().flat_map(|suite| suite.tools).copied().chain([Tool::Librdkafka]).collect();
    tools.sort_unstable();
    tools.dedup();
    let setup = Setup::prepare(&mut Gate::default(), &tools, Input::Optimised, seed, &Binaries::default())?;

    let mut findings = Findings::default();
    suites.retain(|suite| match setup.missing.among(suite.tools) {
        Some(reason) => {
            findings.skip(format!("test {} ... ignored, {reason}", suite.name));
            false
        }
        None => true,
    });

    // A wrong `MILENA_BIN` fails here, and not in every round.
    for suite in &suites {
        setup.command(suite.line)?;
    }

    say(&format!("searching from the seed {seed}"));
    let end = options.minutes.map(|minutes| Instant::now() + Duration::from_mins(minutes.into()));
    let has_own_mounts = output_of(&mut wrapped(WITH_OWN_MOUNTS, &Command::new("true"))).is_some();
    let (sender, ended_rounds) = mpsc::channel();
    thread::scope(|scope| {
        for (kind, at_once) in [(Kind::RealNodes, 2), (Kind::Simulation, 1)] {
            let of_kind: Vec<&Suite> = suites.iter().copied().filter(|suite| suite.kind == kind).collect();
            let count = if end.is_some() { usize::MAX } else { of_kind.len() };
            let jobs = rotation(of_kind, seed)
                .take(count)
                .take_while(|_| end.is_none_or(|end| Instant::now() < end))
                .map(|round| round.job(&setup, has_own_mounts));
            let sender = sender.clone();
            scope.spawn(move || side_by_side::run(jobs, at_once, |ended| _ = sender.send(ended)));
        }
        drop(sender);

        for ended in ended_rounds {
            findings.add(&ended, &workspace().join("target/search"));
        }
    });
    Ok(findings.finish())
}

/// Returns a seed that no earlier search is likely to have used.
pub(crate) fn new_seed() -> u64 {
    RandomState::new().hash_one(()) % 1_000_000_000_000
}

/// Repeats the suites without end, each round with a seed of its own. The seed also chooses the first suite, so that short
/// searches together reach all of them.
fn rotation(mut suites: Vec<&'static Suite>, first_seed: u64) -> impl Iterator<Item = Round> {
    let first = first_seed.checked_rem(suites.len() as u64).unwrap_or(0);
    suites.rotate_left(first as usize);

    let seeds = (0..).map(move |round: u64| first_seed.wrapping_add(round * SEED_STEP));
    suites.into_iter().cycle().zip(seeds).map(|(suite, seed)| Round { suite, seed })
}

impl Round {
    /// The job's name is also that of the round's folder.
    fn job(self, setup: &Setup, has_own_mounts: bool) -> Job {
        let name = format!("{}-{}", self.suite.name, self.seed);
        let seed = self.seed.to_string();
        let mut command =
            setup.command(&self.suite.line.replace("SEED", &seed)).expect("it was checked before the search");
        command.env("MILENA_SEED", seed).env("MILENA_KEEP_DIR", workspace().join("target/search").join(&name));

        let command = match self.suite.kind {
            Kind::Simulation => with_lowest_priority(&command),
            Kind::RealNodes if has_own_mounts => wrapped(WITH_OWN_MOUNTS, &command),
            Kind::RealNodes => command,
        };
        job(&name, wrapped(WITH_TIMEOUT, &command))
    }
}

/// The results of the rounds so far.
#[derive(Default)]
struct Findings {
    passed: usize,
    /// For each failed round, the lines that say where its log is and how to repeat it.
    failures: Vec<String>,
    /// One line for each test that cannot run on this machine.
    skips: Vec<String>,
}

impl Findings {
    fn skip(&mut self, line: String) {
        if !self.skips.contains(&line) {
            self.skips.push(line);
        }
    }

    /// Counts a round, and keeps its output below `dir` if it has failed.
    fn add(&mut self, ended: &Ended, dir: &Path) {
        let mut tally = Tally::default();
        for (line, _) in &ended.lines {
            tally.read(line);
            if line.starts_with("test ") && line.contains(" ... ignored, ") {
                self.skip(line.clone());
            }
        }

        let Some(failure) = &ended.failure else {
            self.passed += 1;
            print_line(&format!("{}: ok ({})", ended.name, human(ended.took)));
            return;
        };

        let (suite, seed) = ended.name.rsplit_once('-').expect("the name of a round ends with its seed");
        let repeat = format!("cargo xtask search --only {suite} --seed {seed}");
        let log = match keep_output(ended, &repeat, dir) {
            Ok(log) => log.display().to_string(),
            Err(error) => format!("cannot be written to {}: {error}", dir.display()),
        };
        let advice = format!("test {} ... FAILED\n    log: {log}\n    to repeat: {repeat}", ended.name);

        print_line(&format!("{}: {failure} ({})", ended.name, human(ended.took)));
        tally.failures().iter().for_each(|line| print_line(&format!("    {line}")));
        print_line(&format!("    log: {log}\n    to repeat: {repeat}"));
        self.failures.push(advice);
    }

    /// Lists the skipped tests and the failures again, and counts the rounds. True if the search is good.
    fn finish(self) -> bool {
        self.skips.iter().chain(&self.failures).for_each(|lines| print_line(lines));
        let is_good = print_result_with_skips(self.passed, self.failures.len(), self.skips.len());
        is_good && (self.skips.is_empty() || !nothing_may_be_skipped())
    }
}

/// Writes a round's output beside the logs of its nodes.
fn keep_output(ended: &Ended, repeat: &str, dir: &Path) -> io::Result<PathBuf> {
    let dir = dir.join(&ended.name);
    fs::create_dir_all(&dir)?;

    let mut text = format!("to repeat: {repeat}\n");
    for (line, _) in &ended.lines {
        text.push_str(line);
        text.push('\n');
    }
    let log = dir.join("output.log");
    fs::write(&log, text)?;
    Ok(log)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn all() -> Vec<&'static Suite> {
        SUITES.iter().collect()
    }

    #[test]
    fn every_suite_runs_once_before_any_runs_again() {
        for seed in [0, 7, u64::MAX] {
            let names: BTreeSet<&str> =
                rotation(all(), seed).take(SUITES.len()).map(|round| round.suite.name).collect();
            assert_eq!(names.len(), SUITES.len());
        }
        assert!(rotation(Vec::new(), 7).next().is_none());
    }

    #[test]
    fn short_searches_begin_with_different_suites() {
        let first = |seed| rotation(all(), seed).next().unwrap().suite.name;
        assert_eq!((0..SUITES.len() as u64).map(first).collect::<BTreeSet<_>>().len(), SUITES.len());
    }

    #[test]
    fn no_seed_is_simulated_twice() {
        let mut seeds = BTreeSet::new();
        for round in rotation(all(), 5).take(3 * SUITES.len()) {
            let count = round.suite.line.split(' ').skip_while(|word| *word != "--seeds").nth(1);
            let count: u64 = count.map_or(1, |count| count.parse().unwrap());
            assert!((round.seed..round.seed + count).all(|seed| seeds.insert(seed)), "{round:?}");
        }
    }

    #[test]
    fn a_failure_keeps_its_output_and_the_command_that_repeats_it() {
        let dir = std::env::temp_dir().join(format!("milena-search-{}", std::process::id()));
        let shell = |name: &str, script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            job(name, wrapped(WITH_TIMEOUT, &command))
        };
        let jobs = [shell("sim-nodes-41", "echo a record is lost >&2; exit 1"), shell("crash-42", "echo fine")];
        let mut findings = Findings::default();
        side_by_side::run(jobs, 1, |ended| findings.add(&ended, &dir));

        assert_eq!((findings.passed, findings.failures.len()), (1, 1));
        assert!(!dir.join("crash-42").exists());
        let log = fs::read_to_string(dir.join("sim-nodes-41/output.log")).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        let (repeat, output) = log.split_once('\n').unwrap();
        assert_eq!(output, "a record is lost\n");

        let arguments = repeat.strip_prefix("to repeat: cargo xtask ").unwrap().split(' ');
        let Options { minutes, only, seed } = Line::parse_from(arguments).options;
        assert_eq!(minutes, None);
        let suites = SUITES.iter().filter(|suite| only == [suite.name]).collect();
        let round = rotation(suites, seed.unwrap()).next().unwrap();
        assert_eq!((round.suite.name, round.seed), ("sim-nodes", 41));
    }
}
