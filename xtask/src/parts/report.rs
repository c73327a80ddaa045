//! The result of a part's last run, in `target/results`. The release workflow attaches these files to the release.

use std::{fs, io, path::PathBuf, process::Command};

use serde::Serialize;

use super::{Input, Part};
use crate::{
    gate::Gate,
    release::Binaries,
    shell::{Outcome, output_of, workspace},
};

#[derive(Serialize, Debug, Default)]
pub(super) struct Report {
    part: &'static str,
    /// None outside a Git clone.
    commit: Option<String>,
    has_uncommitted_changes: bool,
    date: Option<String>,
    /// The part tested a binary that the caller named, not one that it built.
    has_other_binary: bool,
    seed: u64,
    passed: u64,
    failed: u64,
    skipped: u64,
    seconds: u64,
    cpu_seconds: u64,
}

impl Report {
    /// Also removes the previous result, so that an interrupted run leaves none.
    pub(super) fn begin(part: &Part, seed: u64, binaries: &Binaries) -> Outcome<Self> {
        if let Err(error) = fs::remove_file(path(part.name))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error.into());
        }

        let has_other_binary = match part.input {
            Input::Source => false,
            Input::TestBuild | Input::Optimised => std::env::var_os("MILENA_BIN").is_some(),
            Input::Release => !binaries.are_usual(),
        };
        Ok(Self {
            part: part.name,
            commit: git(&["rev-parse", "HEAD"]),
            has_uncommitted_changes: git(&["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty()),
            date: output_of(Command::new("date").args(["-u", "+%F"])),
            has_other_binary,
            seed,
            ..Self::default()
        })
    }

    /// Adds the counts and durations, and writes the part's file.
    pub(super) fn end(self, gate: &mut Gate) -> Outcome {
        let [passed, failed, skipped] = gate.counts();
        let [took, cpu] = gate.durations();
        let report = Self { passed, failed, skipped, seconds: took.as_secs(), cpu_seconds: cpu.as_secs(), ..self };

        fs::create_dir_all(dir())?;
        Ok(fs::write(path(report.part), serde_json::to_string_pretty(&report)? + "\n")?)
    }
}

fn dir() -> PathBuf {
    workspace().join("target/results")
}

fn path(part: &str) -> PathBuf {
    dir().join(part).with_extension("json")
}

fn git(arguments: &[&str]) -> Option<String> {
    output_of(Command::new("git").args(arguments).current_dir(workspace()))
}
