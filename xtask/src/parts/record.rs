//! The newest run of each part, in `xtask/records`. A record names the files by their content, so it outlasts a rebase.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{Input, Part};
use crate::{
    gate::Gate,
    release::Binaries,
    shell::{Outcome, files_in_git, output_of, workspace},
};

const RECORDS: &str = "xtask/records";

#[derive(Serialize, Deserialize, Debug, Default)]
pub(super) struct Record {
    commit: String,
    date: String,
    /// A hash of the part's commands and of the files that it covers, as they were at its start.
    files: String,
    /// The binary was not the part's usual input.
    has_other_binary: bool,
    seed: u64,
    passed: u64,
    failed: u64,
    skipped: u64,
    seconds: u64,
    cpu_seconds: u64,
}

/// What the record of a part says about the present files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Holds,
    NeverRun,
    Failed,
    Skipped,
    OtherBinary,
    Changed,
}

impl Record {
    pub(super) fn begin(part: &Part, seed: u64, binaries: &Binaries) -> Outcome<Self> {
        let has_other_binary = match part.input {
            Input::Source => false,
            Input::TestBuild | Input::Optimised => std::env::var_os("MILENA_BIN").is_some(),
            Input::Release => !binaries.are_usual(),
        };
        let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
        let date = output_of(Command::new("date").args(["-u", "+%F"])).unwrap_or_default();
        Ok(Self { commit, date, files: fingerprint(part)?, has_other_binary, seed, ..Self::default() })
    }

    /// Adds the results, and replaces the part's file.
    pub(super) fn end(self, part: &Part, gate: &mut Gate) -> Outcome {
        let ([passed, failed, skipped], [took, cpu]) = (gate.counts(), gate.durations());
        let record = Self { passed, failed, skipped, seconds: took.as_secs(), cpu_seconds: cpu.as_secs(), ..self };
        fs::create_dir_all(workspace().join(RECORDS))?;
        Ok(fs::write(path(part), serde_json::to_string_pretty(&record)? + "\n")?)
    }

    pub(super) fn summary(&self) -> String {
        let Self { commit, date, seed, passed, failed, skipped, .. } = self;
        let minutes = self.seconds.div_ceil(60);
        format!("{commit} on {date}, seed {seed}: {passed} passed, {failed} failed, {skipped} skipped, {minutes} min")
    }

    fn standing(&self, files: &str) -> Standing {
        match self {
            _ if self.failed > 0 => Standing::Failed,
            _ if self.skipped > 0 || self.passed == 0 => Standing::Skipped,
            _ if self.has_other_binary => Standing::OtherBinary,
            _ if self.files != files => Standing::Changed,
            _ => Standing::Holds,
        }
    }
}

impl Standing {
    pub(super) fn of(part: &Part) -> Outcome<(Option<Record>, Self)> {
        let text = match fs::read_to_string(path(part)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((None, Self::NeverRun)),
            read => read?,
        };
        let record: Record =
            serde_json::from_str(&text).map_err(|error| format!("{}: {error}", path(part).display()))?;
        let standing = record.standing(&fingerprint(part)?);
        Ok((Some(record), standing))
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::NeverRun => "never run",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::OtherBinary => "other binary",
            Self::Changed => "changed",
        }
    }
}

fn path(part: &Part) -> PathBuf {
    workspace().join(RECORDS).join(part.name).with_extension("json")
}

/// The files of the workspace in their order, also those that are not committed yet.
pub(super) fn files() -> Outcome<BTreeSet<String>> {
    Ok(files_in_git()?.into_iter().filter(|file| counts(file)).collect())
}

fn fingerprint(part: &Part) -> Outcome<String> {
    let mut hash = Xxh3::new();
    part.steps.iter().for_each(|step| hash.update(step.title().as_bytes()));
    for file in files()?.iter().filter(|file| part.covered().any(|path| file.starts_with(path))) {
        let bytes = fs::read(workspace().join(file))?;
        hash.update(format!("\0{file}\0{}\0", bytes.len()).as_bytes());
        hash.update(&bytes);
    }
    Ok(format!("{:016x}", hash.digest()))
}

/// A change of records or docs invalidates no part.
fn counts(file: &str) -> bool {
    let path = Path::new(file);
    !path.starts_with(RECORDS)
        && !path.starts_with("docs")
        && path.extension().is_none_or(|extension| extension != "md")
}

fn git(arguments: &[&str]) -> Outcome<String> {
    output_of(Command::new("git").args(arguments).current_dir(workspace()))
        .ok_or_else(|| format!("git {} has failed", arguments[0]).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_holds_only_after_a_whole_pass_on_the_same_files() {
        let good = || Record { files: "same".to_owned(), passed: 3, ..Record::default() };
        assert_eq!(good().standing("same"), Standing::Holds);
        assert_eq!(good().standing("other"), Standing::Changed);
        assert_eq!(Record { failed: 1, ..good() }.standing("same"), Standing::Failed);
        assert_eq!(Record { skipped: 1, ..good() }.standing("same"), Standing::Skipped);
        assert_eq!(Record { passed: 0, ..good() }.standing("same"), Standing::Skipped);
        assert_eq!(Record { has_other_binary: true, ..good() }.standing("same"), Standing::OtherBinary);
    }

    #[test]
    fn records_and_docs_do_not_count() {
        assert!(
            !["xtask/records/gate.json", "docs/console.png", "README.md", "docker/README.md"].into_iter().any(counts)
        );
        assert!(["xtask/src/parts.rs", "compat-tests/deviations", "docker/chart/values.yaml"].into_iter().all(counts));
    }
}
