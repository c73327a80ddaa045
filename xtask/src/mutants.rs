//! `cargo xtask mutants`: cargo-mutants changes the partition core and the elections, and the unit tests must notice each change.
//!
//! `.cargo/mutants.toml` names the files, and the reason for each change that no test can notice. Not part of the gates.

use std::{fs, process::Command};

use crate::{
    shell::{Outcome, cargo, run, workspace},
    tools::Tools,
};

const VERSION: &str = "27.1.0";
/// The exit code of cargo-mutants if a mutant has made a test wait for ever. The test has noticed that mutant.
const TIMEOUTS: i32 = 3;

/// True if no mutant survives. With `has_only_survivors`, it skips those that earlier runs have caught.
pub(crate) fn run_all(has_only_survivors: bool) -> Outcome<bool> {
    let root = Tools::at_default().dir().join(format!("cargo-mutants-{VERSION}"));
    let program = root.join("bin/cargo-mutants");
    if !program.exists() {
        run(cargo(["install", "--locked", "--debug", "cargo-mutants", "--version", VERSION, "--root"]).arg(&root))?;
    }

    let mut mutants = Command::new(program);
    mutants.args(["mutants", "--package=milena-partition-core", "--package=milena-metadata", "--output=target"]);
    mutants.args(has_only_survivors.then_some("--iterate")).current_dir(workspace());
    let has_ended = matches!(mutants.status()?.code(), Some(0 | TIMEOUTS));
    Ok(has_ended && fs::read_to_string(workspace().join("target/mutants.out/missed.txt"))?.is_empty())
}
