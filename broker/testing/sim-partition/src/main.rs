//! Runs simulations: any number of seeds, or one again.

#![expect(clippy::print_stdout, reason = "it is a command")]

use std::panic;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Parser, ValueEnum};
use milena_sim_partition::{Failure, Planted};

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
    // Any other name is that of a bug in the product's code.
    let planted = std::env::var("MILENA_PLANTED_BUG").ok().and_then(|name| Planted::from_str(&name, false).ok());
    if run_all(seeds, planted, arguments.last) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_all(seeds: std::ops::Range<u64>, planted: Option<Planted>, last: usize) -> bool {
    let (mut steps, mut committed) = (0, 0);
    let count = seeds.end - seeds.start;
    for seed in seeds {
        SEED.store(seed, Ordering::Relaxed);
        match milena_sim_partition::run(seed, planted) {
            Ok(outcome) => {
                steps += outcome.steps;
                committed += outcome.committed;
            }
            Err(failure) => {
                show(seed, planted, &failure, last);
                print_how_to_repeat(seed);
                return false;
            }
        }
    }
    println!("{count} seeds, {steps} steps, {committed} records committed: every invariant holds");
    true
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
