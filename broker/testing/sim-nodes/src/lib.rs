//! Simulates whole nodes and their clients, one seed in each process.
//!
//! [`run`] is the command `simulate-nodes`.
//!
//! # What must hold
//!
//! The clients check their responses:
//!
//! * Every acknowledged record exists once, at its offset, in its producer's order. A consumed record never changes.
//! * A group never sees an offset older than its last commit.
//! * Transactions are atomic, and their outcome matches what the producer was told.
//! * If a backup calls the offsets that it read during a hold atomic, they split no transaction, including its offset
//!   commit. Each seed prints the number of such *cuts*. With a fast network and fast disks, the backup must get one
//!   after the last fault. It does not run beside faults that may lose records.
//! * Every broker knows a created topic, and a recreated topic has no old records.
//! * An undeleted topic has every acknowledged record at its offset, no record of a namesake, and its group's offset.
//! * A share group loses no record and gets no aborted record. Under one leader, only one consumer at a time has a
//!   record's lock. After a confirmed acknowledgement, only a former leader may redeliver an accepted record.
//!
//! Other checks inspect the nodes and their disks. Each file in `checks` begins with its rule and the exceptions. For
//! example, no node removes the last copy of an acknowledged record, all replicas catch up after the last fault, and a
//! healthy majority makes progress. Checks that wait for progress have a time limit of about 20 s, or up to 47 s with
//! slow networks and disks. The replicas of compacted topics are not checked if the seed's faults may lose records.
//!
//! # What is not simulated
//!
//! Only background disk syncs can be slow or hang. Other file operations, compactions and moves between log dirs would
//! block the simulator's only thread, so they take no simulated time. No append, election or shutdown can overlap them.
//! All files have the modification time 0, so a segment without readable timestamps counts as expired. There is no TLS
//! or SASL. A node's two log dirs share one disk, which never fails while the node runs.
#![expect(clippy::print_stdout, reason = "it is a command")]

mod administrator;
mod aim;
mod checks;
mod client;
mod cluster;
mod configs;
mod consume;
mod faults;
mod files;
mod history;
mod holds;
mod host;
mod kafka;
mod large;
mod late_pre_votes;
mod mirror;
mod network;
mod node;
mod offsets;
mod operator;
mod outage_sweep;
mod outage_table;
mod past;
mod plain;
mod process;
mod produce;
mod proxy;
mod recreation;
mod share;
mod simulation;
mod slow_start;
mod spanning;
mod store;
mod tiering;
mod topics;
mod trace;
mod transactions;
mod trap;
mod trouble;
mod volume;
mod wire;
mod world;

use std::io;
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread::available_parallelism;
use std::time::Duration;

use clap::Parser;

use crate::world::{Choice, World};

/// Simulates nodes that lose their power, their network and their clocks, and clients that must not notice.
#[derive(Parser)]
#[command(name = "simulate-nodes")]
struct Arguments {
    /// Runs this many seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Begins with this seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Runs one seed, in this process.
    #[arg(long)]
    one: bool,
    /// Shows what nodes and clients log. With `--one`.
    #[arg(long)]
    log: bool,
    #[command(flatten)]
    choice: Choice,
}

/// Does what the command line asks for.
pub fn run() -> ExitCode {
    let arguments = Arguments::parse();
    let is_good = if arguments.one { run_one(&arguments) } else { run_all(&arguments) };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_one(arguments: &Arguments) -> bool {
    trace::begin(arguments.log);
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print_panic(info);
        simulation::PANIC.lock().get_or_insert_with(|| info.payload_as_str().unwrap_or("a panic").to_owned());
    }));
    let (seed, choice) = (arguments.seed, &arguments.choice);
    let result =
        if choice.mirror { mirror::run(seed, choice) } else { simulation::run(seed, World::draw(seed, choice)) };
    match result {
        Ok(outcome) => {
            println!(
                "test seed {seed}: {} faults in {:.0} s, aimed hits {:?}, {} acknowledged writes and {} atomic cuts checked, digest {:016x} ... ok",
                outcome.faults,
                outcome.simulated.as_secs_f64(),
                aim::hits(),
                outcome.writes,
                outcome.atomic_cuts,
                trace::digest()
            );
            true
        }
        Err(violation) => {
            println!("at {:.1?}: {violation}\ntest seed {seed} ... FAILED", process::now());
            false
        }
    }
}

/// As many processes at once as there are processors. The first seed runs twice, and both runs must be the same.
fn run_all(arguments: &Arguments) -> bool {
    let last = arguments.seed.saturating_add(arguments.seeds);
    let mut seeds = std::iter::once(arguments.seed).chain(arguments.seed..last);
    let mut running: Vec<(u64, Child)> = Vec::new();
    let (mut first, mut passed, mut failed) = (None, 0, Vec::new());
    loop {
        while running.len() < available_parallelism().map_or(1, usize::from) && failed.is_empty() {
            let Some(seed) = seeds.next() else { break };
            match command(seed, &arguments.choice).and_then(|mut command| command.spawn()) {
                Ok(child) => running.push((seed, child)),
                Err(error) => {
                    println!("cannot start a simulation: {error}");
                    return false;
                }
            }
        }
        let ended = running.iter_mut().position(|(_, child)| !matches!(child.try_wait(), Ok(None)));
        let Some(ended) = ended else {
            if running.is_empty() {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
            continue;
        };
        let (seed, child) = running.swap_remove(ended);
        let Ok(output) = child.wait_with_output() else { return false };
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        print!("{said}");
        let is_another = seed == arguments.seed && first.get_or_insert_with(|| said.clone()) != &said;
        if is_another {
            println!("test seed {seed}: its two runs differ ... FAILED");
        }
        if output.status.success() && !is_another {
            passed += 1;
        } else {
            failed.push(seed);
        }
    }
    let choice = arguments.choice.arguments().join(" ");
    for seed in &failed {
        println!("to see it again: cargo xtask simulate-nodes --log --seed {seed} {choice}");
    }
    let result = if failed.is_empty() { "ok" } else { "FAILED" };
    println!("test result: {result}. {passed} passed; {} failed; 0 ignored", failed.len());
    failed.is_empty()
}

/// One seed in a process of its own, whose output is to be read.
fn command(seed: u64, choice: &Choice) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--one", "--seed", &seed.to_string()]).args(choice.arguments());
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    Ok(command)
}
