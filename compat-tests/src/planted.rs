//! The tests of the tests: each bug that a test build can be given must be noticed by the part of the suite that is there for it,
//! and that part must be content when there is none. `docs/planted-bugs.md` lists the bugs.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, mpsc},
    thread,
};

use crate::{
    Outcome,
    cluster::Tools,
    print_line,
    verdict::{Counts, check_names, is_named, needs},
    zookeeper::setup::require,
};

/// Names the bug; read by the test build only.
pub(crate) const VARIABLE: &str = "MILENA_PLANTED_BUG";

/// Where the test build lies.
pub(crate) fn binary(tools: &Tools) -> PathBuf {
    let beside = || tools.dir.with_file_name("debug/milena");
    std::env::var_os("MILENA_PLANTED_BIN").map_or_else(beside, PathBuf::from)
}

/// A part of the suite.
#[derive(Clone, Copy)]
struct Part {
    /// A command of this program.
    command: &'static str,
    /// The one case of it that is meant.
    only: Option<&'static str>,
    /// How many rounds show that it is content with a broker without a bug.
    rounds: &'static str,
}

const fn crash(command: &'static str) -> Part {
    Part { command, only: None, rounds: "10" }
}

const fn fault(case: &'static str) -> Part {
    Part { command: "faults", only: Some(case), rounds: "5" }
}

const CRASH: Part = crash("crash");
const CRASH_GROUPS: Part = crash("crash-groups");
const POWER_CUT: Part = fault("power-cut-under-load");
const NO_ROOM: Part = fault("no-room-is-refused");
const SYNC_ERROR: Part = fault("sync-error");
const WRONG_CHECKSUM: Part = fault("wrong-checksum");
const FLIPPED_BYTE: Part = fault("flipped-byte");
const TORN_TAIL: Part = fault("torn-tail");
const HIGH_WATERMARK: Part = fault("below-the-high-watermark");
const DEAD_LETTER: Part = fault("dead-letter-waits");

const PARTS: [Part; 10] = [
    CRASH_GROUPS,
    CRASH,
    POWER_CUT,
    NO_ROOM,
    SYNC_ERROR,
    WRONG_CHECKSUM,
    FLIPPED_BYTE,
    TORN_TAIL,
    HIGH_WATERMARK,
    DEAD_LETTER,
];

/// A part ends with the first thing that it notices. So many rounds are needed only by a bug that rarely shows: of the
/// power cuts one in four finds a recovery point that runs ahead.
const ROUNDS_WITH_A_BUG: &str = "30";

/// First come those whose brokers are waited for in vain, and then those that take longest.
const BUGS: [(&str, Part); 17] = [
    ("AcknowledgeBeforeSync", POWER_CUT),
    ("AcknowledgeMetadataBeforeSync", POWER_CUT),
    ("RecoveryPointAhead", POWER_CUT),
    ("IgnoreSyncErrors", SYNC_ERROR),
    ("TrustStaleCheckpoint", TORN_TAIL),
    ("ForgetLastDecision", CRASH_GROUPS),
    ("ServeOpenTransactions", CRASH_GROUPS),
    ("AcknowledgeBeforeWrite", CRASH),
    ("ForgetProducerState", CRASH),
    ("ReuseOffset", CRASH),
    ("LoseEndOfMove", CRASH),
    ("IgnoreWriteErrors", NO_ROOM),
    ("SkipCrcOfProducers", WRONG_CHECKSUM),
    ("SkipCrcOfColdReads", FLIPPED_BYTE),
    ("KeepTornTail", TORN_TAIL),
    ("ServeAboveHighWatermark", HIGH_WATERMARK),
    ("ArchiveBeforeDeadLetter", DEAD_LETTER),
];

/// How many parts run side by side. Each has a broker of its own, and most of them wait.
const AT_ONCE: usize = 6;

/// A run of one part against one broker.
struct Trial<'a> {
    name: String,
    part: Part,
    milena: &'a Path,
    /// Empty for none.
    bug: &'static str,
    expected: Expected,
}

/// What the part has to say of the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expected {
    Content,
    Complaint,
}

/// How a part of the suite ended.
enum Ended {
    Passed,
    /// With what it said of the first failure.
    Failed(String),
}

/// Runs everything, or only the bugs whose names hold `only`; true if all is as it should be.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> Outcome<bool> {
    let planted = binary(tools);
    check_names(only, BUGS.iter().map(|(bug, _)| *bug))?;
    let mut counts = Counts::default();
    print_line("\nrunning the tests of the tests");
    let bugs = BUGS.into_iter().filter(|(bug, _)| only.is_none_or(|only| is_named(only, bug)));
    let mut trials: Vec<Trial<'_>> = bugs
        .map(|(bug, part)| Trial {
            name: format!("{bug}-is-noticed-by-{}", part.name()),
            part,
            milena: &planted,
            bug,
            expected: Expected::Complaint,
        })
        .collect();
    if only.is_none() {
        let without_a_bug =
            |name: String, part: Part, milena, bug| Trial { name, part, milena, bug, expected: Expected::Content };
        trials.extend(PARTS.map(|part| without_a_bug(format!("no-bug:{}", part.name()), part, &planted, "")));
        // The gate has only the test build.
        if tools.milena.canonicalize()? != planted.canonicalize()? {
            let ignores = "the-binary-ignores-the-variable".to_owned();
            trials.push(without_a_bug(ignores, WRONG_CHECKSUM, &tools.milena, "SkipCrcOfProducers"));
            counts.add(
                "planted the-binary-does-not-know-the-variable",
                &require(!knows_the_variable(&tools.milena)?, "no trace"),
            );
        }
        counts.add("planted the-test-build-knows-the-variable", &require(knows_the_variable(&planted)?, "its name"));
    }
    run_side_by_side(trials, |trial, ended| {
        counts.add(&format!("planted {}", trial.name), &judge(ended, trial.expected));
    });
    Ok(counts.finish())
}

/// Runs the trials in their order, some of them at the same time, and hands over how each ended.
fn run_side_by_side(trials: Vec<Trial<'_>>, mut on_end: impl FnMut(&Trial<'_>, Outcome<Ended>)) {
    let waiting = Mutex::new(trials.into_iter());
    let (sender, ends) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            let (waiting, sender) = (&waiting, sender.clone());
            let next = || waiting.lock().expect("nobody panics with this lock").next();
            scope.spawn(move || {
                while let Some(trial) = next() {
                    let ended = trial.run();
                    // The receiver lives as long as the scope of these threads.
                    let _ = sender.send((trial, ended));
                }
            });
        }
        drop(sender);
        for (trial, ended) in ends {
            on_end(&trial, ended);
        }
    });
}

impl Part {
    fn name(self) -> &'static str {
        self.only.unwrap_or(self.command)
    }
}

impl Trial<'_> {
    fn run(&self) -> Outcome<Ended> {
        let rounds = if self.expected == Expected::Complaint { ROUNDS_WITH_A_BUG } else { self.part.rounds };
        let mut command = Command::new(std::env::current_exe()?);
        command.args([self.part.command, "--rounds", rounds]);
        command.args(self.part.only.map(|case| ["--only", case]).into_iter().flatten());
        let output = command.env("MILENA_BIN", self.milena).env(VARIABLE, self.bug).output()?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if let Some((_, reason)) = said.split_once("... ignored, ") {
            needs("a test that cannot run", Err(reason.into()))?;
        }
        if output.status.success() {
            return Ok(Ended::Passed);
        }
        let mut lines = said.lines().skip_while(|line| !line.ends_with("... FAILED")).skip(1);
        match lines.next() {
            Some(reason) => Ok(Ended::Failed(reason.trim().to_owned())),
            None => Err(format!("no verdict: {said}{}", String::from_utf8_lossy(&output.stderr)).into()),
        }
    }
}

fn knows_the_variable(binary: &PathBuf) -> Outcome<bool> {
    let bytes = std::fs::read(binary).map_err(|error| format!("{}: {error}", binary.display()))?;
    Ok(bytes.windows(VARIABLE.len()).any(|window| window == VARIABLE.as_bytes()))
}

/// The verdict on a trial.
fn judge(ended: Outcome<Ended>, expected: Expected) -> Outcome {
    match (ended?, expected) {
        (Ended::Failed(said), Expected::Complaint) => {
            print_line(&format!("noticed: {said}"));
            Ok(())
        }
        (Ended::Passed, Expected::Content) => Ok(()),
        (Ended::Passed, Expected::Complaint) => Err("nothing in the suite notices it".into()),
        (Ended::Failed(said), Expected::Content) => Err(said.into()),
    }
}
