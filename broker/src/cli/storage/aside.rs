//! `milena storage aside`: lists, prints and removes what lies aside in the log dirs. The broker may run meanwhile.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use milena_storage::aside::{self, Aside};
use milena_storage::{OsDisk, Reason, removal};

use super::load_file;
use crate::cli::{fail, say, tools};

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The Kafka configuration file to use.
    #[arg(long, short)]
    config: PathBuf,
    /// Print the records of this entry of the list.
    #[arg(long, value_name = "PATH", conflicts_with = "remove")]
    print: Option<PathBuf>,
    /// Remove these entries of the list for good.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    remove: Vec<PathBuf>,
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    try_to_run(arguments).unwrap_or_else(|message| fail(&message))
}

fn try_to_run(Arguments { config, print, remove }: &Arguments) -> Result<ExitCode, String> {
    let (mut all, mut unread) = (Vec::new(), None);
    for log_dir in load_file(config)?.log_dirs {
        match aside::list(&OsDisk, &log_dir) {
            Ok(found) => all.extend(found),
            Err(error) => unread = Some(error),
        }
    }

    if let Some(path) = print {
        let files: Vec<_> = entry(&all, path)?.segments.iter().map(|file| file.to_string_lossy()).collect();
        return Ok(tools::run("dump-log", &["--print-data-log".to_owned(), "--files".to_owned(), files.join(",")]));
    }
    if remove.is_empty() {
        for found in &all {
            say(&format!("{:>14} bytes  {}", found.bytes, found.path.display()));
        }
        if let Some(error) = unread {
            return Err(format!("the list is incomplete: {error}"));
        }
        say(if all.is_empty() {
            "Nothing lies aside."
        } else {
            "Look at an entry with --print PATH, and remove it with --remove PATH."
        });
    }

    // All are looked up first, so that a wrong path removes nothing.
    for Aside { path, .. } in remove.iter().map(|path| entry(&all, path)).collect::<Result<Vec<_>, _>>()? {
        removal::remove(&OsDisk, path, Reason::Command)
            .map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
        say(&format!("Removed {}.", path.display()));
    }
    Ok(ExitCode::SUCCESS)
}

fn entry<'a>(all: &'a [Aside], path: &Path) -> Result<&'a Aside, String> {
    let wanted = path.canonicalize().map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    let found = all.iter().find(|found| found.path.canonicalize().is_ok_and(|found| found == wanted));
    found.ok_or_else(|| format!("{} does not lie aside in a log dir of this node", path.display()))
}
