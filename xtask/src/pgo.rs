//! Profile-guided optimisation: a first broker counts its branches under the benchmark, and the counts guide the build of a second one.
//!
//! Both builds and the eleven workloads take about 75 CPU minutes on a 2 GHz Xeon, and the binary differs each time.
//! The counts are valid for only one commit and compiler, so they are not in git. The arm64 build, the `Dockerfile`,
//! and `cargo xtask package` without `--architecture` use none.
//!
//! The table shows the median and the range of five runs per build (AMD EPYC, commit `b6fbc41b`). Its workloads are
//! among the eleven, so others may gain less.
//!
//! | | `dist` | with `-Cprofile-use` |
//! |---|--:|--:|
//! | Produce of one 100-byte message, µs/request | 19.1 (16.0..24.9) | 15.7 (14.0..20.0) |
//! | replication, % of a core | 59.7 (48.5..73.7) | 46.0 (39.0..59.7) |

use std::{fs, path::PathBuf, process::Command, time::UNIX_EPOCH};

use crate::{
    architecture::Architecture,
    shell::{Outcome, empty_dir, run, workspace, xtask},
    tools::Tools,
};

/// The workloads of the training. None of them needs a JVM or a certain file system.
const WORKLOADS: &str = "small-batches,small-requests,cached-read,ack-latency,transactions,rebalance/10,\
                         rebalance/848/10,replicated,replicated-single,small-records,compressed/lz4";

/// The benchmark kills its nodes, so their counters must be a mapped file. That needs this flag, and `%c` in the file's name.
const MAPPED_COUNTERS: &str = "-Cllvm-args=-runtime-counter-relocation";
/// A mapped file has no room for the values that LLVM would record beside the counters.
const COUNTERS_ONLY: &str = "-Cllvm-args=-disable-vp";

/// Builds the `dist` broker for this machine. The training is repeated only if cargo has rebuilt the broker with counters.
pub(crate) fn build(architecture: Architecture) -> Outcome {
    run(&mut instrumented_build(architecture)?)?;
    let counts = format!("-Cprofile-use={}", train(architecture)?.display());
    run(&mut architecture.broker_build("dist", &[&counts, COUNTERS_ONLY])?)
}

/// The command that builds the broker with counters.
fn instrumented_build(architecture: Architecture) -> Outcome<Command> {
    let mut build = architecture.broker_build("dist", &["-Cprofile-generate", MAPPED_COUNTERS, COUNTERS_ONLY])?;
    // This skips minutes of link-time optimisation. The libraries already have their counters.
    // It also leaves `main.rs` unoptimised, so the second build ignores that file's counts with a warning.
    build.args(["--", "-Copt-level=0"]);
    Ok(build)
}

/// Runs the workloads on the broker with counters, and returns the file with the counts.
fn train(architecture: Architecture) -> Outcome<PathBuf> {
    let (broker, dir) = (architecture.broker_path("dist"), workspace().join("target/pgo"));
    let built_at = fs::metadata(&broker)?.modified()?.duration_since(UNIX_EPOCH)?;
    let counts = dir.join(format!("{}.profdata", built_at.as_secs()));
    if counts.exists() {
        return Ok(counts);
    }

    let mut profdata = Command::new(Tools::at_default().install_for_training()?);
    let (raw, unfinished) = (empty_dir(dir)?.join("raw"), counts.with_extension("tmp"));
    let mut bench = xtask(&["bench", "--milena-only", "--rounds=1", "--only", WORKLOADS]);
    run(bench.env("MILENA_BIN", broker).env("LLVM_PROFILE_FILE", raw.join("%p%c.profraw")))?;

    // `--sparse` leaves out the functions that never ran, such as those of compaction. LLVM would optimise them for size.
    run(profdata.args(["merge", "--sparse", "--output"]).args([&unfinished, &raw]))?;
    fs::rename(unfinished, &counts)?;
    Ok(counts)
}
