//! The floors of three workloads: the CPU time of `compat-tests/c/floor.c`, which only copies between a socket and a file.

use std::{fs, process::Stdio};

use super::{
    machine, pinned,
    report::{Contender, Metric},
    runs::Runs,
    workload,
};
use crate::{
    Outcome,
    bench::shell::{compile, empty_dir, say},
};

pub(super) const WORKLOADS: [&str; 3] = ["produce", "cached-read", "cold-read"];

/// Takes one reading of each floor, and records those of the `wanted` workloads. The page cache is prepared as for a broker.
pub(super) fn measure(runs: &mut Runs, round: u32, wanted: &[&str]) -> Outcome {
    let dir = runs.dir.join("floor");
    empty_dir(&dir)?;
    let program = compile("floor", &dir, &[])?;

    let bytes = runs.bytes_of(&workload::named("produce")?.job);
    let copy = |direction: &str| -> Outcome<f64> {
        let mut command = pinned::command(pinned::BROKER_CORE, &program);
        command.arg(direction).arg(dir.join("copy.log")).args([&bytes.to_string(), pinned::CLIENT_CORE]);
        let printed = String::from_utf8(command.stderr(Stdio::inherit()).output()?.stdout)?;
        let seconds: f64 = printed.trim().parse().map_err(|_| format!("cannot {direction} the file"))?;
        Ok(seconds * 1e9 / bytes as f64)
    };

    machine::write_back(&dir)?;
    machine::prime_memory(&dir, bytes + bytes / 4)?;
    let to_file = copy("receive")?;
    machine::write_back(&dir)?;
    machine::fill_page_cache(&dir)?;
    let from_page_cache = copy("send")?;
    machine::evict(&[&dir])?;
    let from_device = copy("send")?;

    for (workload, value) in WORKLOADS.into_iter().zip([to_file, from_page_cache, from_device]) {
        if wanted.contains(&workload) {
            say(&format!("{workload} Floor: {value:.3} CPU seconds a GB"));
            runs.report.add(
                Contender::Floor,
                Some(round),
                Metric { workload, name: "broker CPU", unit: "s/GB" },
                value,
            );
        }
    }
    Ok(fs::remove_dir_all(dir)?)
}
