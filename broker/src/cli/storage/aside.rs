//! `milena storage aside`: lists, prints, exports and removes the quarantined records in the log dirs. The broker may
//! be running.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use milena_storage::quarantine::{self, Quarantined};
use milena_storage::{OsDisk, Reason, removal};
use milena_tools::{Destination, Export};

use super::load_file;
use crate::cli::{fail, say, tools, warn};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("destination").args(["to_file", "to_topic"]).requires("export")))]
// Clap waives a required option that conflicts with a given one, so each option of an export needs these conflicts.
#[command(group(
    ArgGroup::new("of_export")
        .args(["export", "to_file", "to_topic", "bootstrap_server", "command_config", "from_offset", "open_transactions"])
        .multiple(true)
        .conflicts_with_all(["print", "remove"])
))]
pub(in crate::cli) struct Arguments {
    /// The Kafka configuration file to use.
    #[arg(long, short)]
    config: PathBuf,
    /// Print the records of this quarantined entry.
    #[arg(long, value_name = "PATH", conflicts_with = "remove")]
    print: Option<PathBuf>,
    /// Permanently remove these quarantined entries.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    remove: Vec<PathBuf>,
    /// Write the committed records of these entries to --to-file or --to-topic. The entries are kept.
    #[arg(long, value_name = "PATH", num_args = 1.., requires = "destination")]
    export: Vec<PathBuf>,
    /// Export to this new file, with one line of JSON for each record. Data that is not UTF-8 is written as Base64.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["bootstrap_server", "command_config"])]
    to_file: Option<PathBuf>,
    /// Export to this existing topic, which must not be compacted. A record keeps its partition number if the topic
    /// has that partition, and is otherwise partitioned by key. A second export duplicates the records.
    #[arg(long, value_name = "TOPIC", requires = "bootstrap_server")]
    to_topic: Option<String>,
    /// A broker of the cluster that has --to-topic.
    #[arg(long, value_name = "HOST:PORT", requires = "to_topic")]
    bootstrap_server: Option<String>,
    /// Properties file with producer configs.
    #[arg(long, value_name = "FILE", requires = "to_topic")]
    command_config: Option<String>,
    /// The first offset to export. Transactions that were open there are included. The default is the offset shown in
    /// the list, or else the first offset.
    #[arg(long, value_name = "OFFSET", requires = "export")]
    from_offset: Option<i64>,
    /// Also export the records of transactions that have no marker.
    #[arg(long, requires = "export")]
    open_transactions: bool,
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    try_to_run(arguments).unwrap_or_else(|message| fail(&message))
}

fn try_to_run(arguments: &Arguments) -> Result<ExitCode, String> {
    let Arguments { config, print, remove, .. } = arguments;
    let (mut all, mut unread) = (Vec::new(), None);
    for log_dir in load_file(config)?.log_dirs {
        match quarantine::list(&OsDisk, &log_dir) {
            Ok(found) => all.extend(found),
            Err(error) => unread = Some(error),
        }
    }

    if let Some(path) = print {
        let files: Vec<_> = entry(&all, path)?.segments.iter().map(|file| file.to_string_lossy()).collect();
        if files.is_empty() {
            return Err(has_no_records(path));
        }
        return Ok(tools::run("dump-log", &["--print-data-log".to_owned(), "--files".to_owned(), files.join(",")]));
    }
    if !arguments.export.is_empty() {
        return export(arguments, &all);
    }
    if remove.is_empty() {
        for found in &all {
            say(&format!("{:>14} bytes  {}", found.bytes, found.path.display()));
            if let Some(offset) = found.own_from {
                say(&format!(
                    "{:22}An export starts at offset {offset}, because the mirror's source cluster already has the \
                     earlier records.",
                    ""
                ));
            }
        }
        if let Some(error) = unread {
            return Err(format!("the list of quarantined records is incomplete: {error}"));
        }
        say(if all.is_empty() {
            "No quarantined records."
        } else {
            "View a quarantined entry with --print PATH, save it with --export PATH, and remove it with --remove PATH."
        });
    }

    // All are looked up first, so that a wrong path removes nothing.
    for Quarantined { path, .. } in remove.iter().map(|path| entry(&all, path)).collect::<Result<Vec<_>, _>>()? {
        removal::remove(&OsDisk, path, Reason::Command)
            .map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
        say(&format!("Removed {}.", path.display()));
    }
    Ok(ExitCode::SUCCESS)
}

fn export(arguments: &Arguments, all: &[Quarantined]) -> Result<ExitCode, String> {
    let wanted = arguments.export.iter().map(|path| entry(all, path)).collect::<Result<Vec<_>, _>>()?;
    wanted.iter().filter(|found| found.segments.is_empty()).for_each(|found| warn(&has_no_records(&found.path)));
    let destination = match (arguments.to_topic.clone(), arguments.bootstrap_server.clone()) {
        (Some(name), Some(bootstrap_server)) => {
            Destination::Topic { name, bootstrap_server, command_config: arguments.command_config.clone() }
        }
        _ => Destination::File(arguments.to_file.clone().unwrap_or_default()),
    };
    Ok(tools::export(&Export {
        entries: all.iter().filter(|found| wanted.contains(found)).cloned().collect(),
        destination,
        from_offset: arguments.from_offset,
        takes_open_transactions: arguments.open_transactions,
    }))
}

fn has_no_records(path: &Path) -> String {
    format!("{} has no readable records", path.display())
}

fn entry<'a>(all: &'a [Quarantined], path: &Path) -> Result<&'a Quarantined, String> {
    let wanted = path.canonicalize().map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    let found = all.iter().find(|found| found.path.canonicalize().is_ok_and(|found| found == wanted));
    found.ok_or_else(|| format!("{} is not a quarantined entry in a log dir of this node", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_of_an_export_is_ignored() {
        let is_valid = |line: &str| {
            let words = ["aside", "-c", "file"].into_iter().chain(line.split(' '));
            Arguments::augment_args(clap::Command::new("aside")).try_get_matches_from(words).is_ok()
        };
        assert!(is_valid("--export a b --to-file f") && is_valid("--export a --to-topic t --bootstrap-server h:1"));
        for line in [
            "--remove a --to-file f",
            "--remove a --from-offset 3",
            "--print a --to-topic t --bootstrap-server h:1",
            "--export a --to-file f --bootstrap-server h:1",
            "--export a --to-topic t",
            "--export a",
        ] {
            assert!(!is_valid(line), "{line}");
        }
    }
}
