//! Runs simulations: any number of seeds, or one again.

#![expect(clippy::print_stdout, reason = "it is a command")]

use std::panic;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Parser;
use milena_sim_partition::{Failure, Outcome, Planted};

/// Simulates the replication of a partition and checks every invariant after every step.
#[derive(Parser)]
#[command(name = "simulate")]
struct Arguments {
    /// Runs this many seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// Begins with this seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Plants a bug, which must be found: one of the names in `broker/testing/sim-partition/src/planted.rs`, or `all`, one after the other.
    #[arg(long)]
    planted: Option<String>,
    /// Shows this many steps before a violation.
    #[arg(long, default_value_t = 40)]
    last: usize,
}

/// The seed that runs.
static SEED: AtomicU64 = AtomicU64::new(0);

fn main() -> ExitCode {
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print_panic(info);
        print_how_to_repeat(SEED.load(Ordering::Relaxed));
    }));
    let arguments = Arguments::parse();
    let seeds = arguments.seed..arguments.seed.saturating_add(arguments.seeds);
    let is_good = match arguments.planted.as_deref() {
        None => run_all(seeds, arguments.last),
        Some("all") => {
            let from = |first: u64| seeds.start.saturating_add(first)..seeds.end.saturating_add(first);
            let missed = Planted::ALL.into_iter().filter(|planted| !find(*planted, from(planted.first_seed()), 0));
            missed.count() == 0
        }
        Some(name) => {
            let Some(planted) = Planted::named(name) else {
                println!("no such bug; there are {:?}", Planted::ALL);
                return ExitCode::FAILURE;
            };
            find(planted, seeds, arguments.last)
        }
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(seed: u64, planted: Option<Planted>) -> Result<Outcome, Box<Failure>> {
    SEED.store(seed, Ordering::Relaxed);
    milena_sim_partition::run(seed, planted)
}

fn run_all(seeds: std::ops::Range<u64>, last: usize) -> bool {
    let (mut steps, mut committed) = (0, 0);
    let count = seeds.end - seeds.start;
    for seed in seeds {
        match run(seed, None) {
            Ok(outcome) => {
                steps += outcome.steps;
                committed += outcome.committed;
            }
            Err(failure) => {
                show(seed, None, &failure, last);
                print_how_to_repeat(seed);
                return false;
            }
        }
    }
    println!("{count} seeds, {steps} steps, {committed} records committed: every invariant holds");
    true
}

/// Whether one of the seeds finds the bug: by an invariant of the simulator, or by one that the broker itself checks.
fn find(planted: Planted, seeds: std::ops::Range<u64>, last: usize) -> bool {
    for seed in seeds {
        match panic::catch_unwind(|| run(seed, Some(planted))) {
            Ok(Ok(_)) => continue,
            Ok(Err(failure)) if last == 0 => {
                println!("{planted:?}: found by seed {seed}, invariant {}: {}", failure.invariant, failure.violation);
            }
            Ok(Err(failure)) => show(seed, Some(planted), &failure, last),
            Err(panic) => {
                match panic.downcast_ref::<String>().filter(|text| text.starts_with("an invariant is broken")) {
                    Some(text) => println!("{planted:?}: found by seed {seed}, {text}"),
                    None => panic::resume_unwind(panic),
                }
            }
        }
        return true;
    }
    println!("{planted:?}: not found");
    false
}

fn show(seed: u64, planted: Option<Planted>, failure: &Failure, last: usize) {
    let (trace, _) = milena_sim_partition::trace(seed, planted);
    let lines: Vec<&str> = trace.lines().collect();
    for line in &lines[lines.len().saturating_sub(last)..] {
        println!("{line}");
    }
    println!("{:?}", failure.profile);
    println!(
        "seed {seed}, step {}: invariant {} does not hold: {}",
        failure.step, failure.invariant, failure.violation
    );
}

fn print_how_to_repeat(seed: u64) {
    println!("again: cargo xtask simulate --seed {seed} --seeds 1");
}
