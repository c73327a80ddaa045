//! Disk trouble on the real disk, judged from outside: system calls that fail (`strace`), a full file system, a power cut
//! (a loop-mounted ext4 that is shut down), damaged files. The broker runs as a process, clients produce and read all the
//! while, and what they saw goes to the `checker`.
//!
//! What a machine does not allow is counted as skipped.

mod broker;
mod damage;
mod dead_letters;
mod full_disk;
pub(crate) mod loop_disk;
mod power_cut;
mod strace;
mod system_calls;

use std::hash::{DefaultHasher, Hash, Hasher};

use rand::{SeedableRng, rngs::SmallRng};

use crate::{
    Outcome,
    cluster::Tools,
    print_line,
    verdict::{Counts, is_named, needs},
};

/// What to run.
pub(crate) struct Plan {
    /// Part of the names of the wanted cases; `*` stands for anything, commas between several.
    pub(crate) only: Option<String>,
    pub(crate) seed: u64,
    /// Rounds of those cases that go round and round.
    pub(crate) rounds: u32,
    /// Print the broker's log after a failure.
    pub(crate) log: bool,
}

/// What a case must have beside the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Need {
    Nothing,
    Strace,
    Mount,
}

impl Need {
    fn probe(self) -> Outcome {
        match self {
            Self::Nothing => Ok(()),
            Self::Strace => needs("strace that may attach to processes", strace::probe()),
            Self::Mount => needs_loop_mounts(),
        }
    }
}

/// A test cannot run unless it may mount a file system and cut its power.
pub(crate) fn needs_loop_mounts() -> Outcome {
    needs("loop mounts and the shutdown call of ext4", loop_disk::probe())
}

/// One test.
struct Case {
    name: &'static str,
    need: Need,
    run: fn(&mut Bench<'_>) -> Outcome,
}

/// What a case works with.
struct Bench<'a> {
    tools: &'a Tools,
    random: SmallRng,
    rounds: u32,
}

fn cases() -> impl Iterator<Item = &'static Case> + Clone {
    [system_calls::CASES, full_disk::CASES, power_cut::CASES, damage::CASES, dead_letters::CASES].into_iter().flatten()
}

/// The names of all cases.
pub(crate) fn names() -> impl Iterator<Item = &'static str> + Clone {
    cases().map(|case| case.name)
}

/// Runs the cases of the plan; true if all are well.
pub(crate) fn run(plan: &Plan, tools: &Tools) -> bool {
    let chosen: Vec<&Case> =
        cases().filter(|case| plan.only.as_ref().is_none_or(|only| is_named(only, case.name))).collect();
    print_line(&format!("\nrunning {} tests\nfaults: seed {}", chosen.len(), plan.seed));
    let mut counts = Counts::default();
    for case in chosen {
        // A case has the same seed whether the others run or not.
        let mut hasher = DefaultHasher::new();
        (plan.seed, case.name).hash(&mut hasher);
        let random = SmallRng::seed_from_u64(hasher.finish());

        let outcome = case.need.probe().and_then(|()| {
            (case.run)(&mut Bench { tools, random, rounds: plan.rounds }).map_err(|error| {
                if plan.log {
                    print_line(&format!("---- log of the broker\n{}", broker::last_log()));
                }
                format!("seed {}: {error}", plan.seed).into()
            })
        });
        counts.add(&format!("faults {}", case.name), &outcome);
    }
    counts.finish()
}

/// An error unless something holds.
fn require(holds: bool, what: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(what().into()) }
}
