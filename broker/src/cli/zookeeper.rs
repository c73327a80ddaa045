//! `zookeeper-server-start.sh` and `zookeeper-server-stop.sh`. They start no process: they enable and disable a local
//! roster, a directory through which new brokers on this machine find each other.

use std::{ffi::OsString, fs, io::ErrorKind, path::Path, process::ExitCode};

use clap::Args;
use milena_config::properties;
use milena_zookeeper::{DEFAULT_PORT, LocalRosters};

use super::{fail, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// [-daemon] zookeeper.properties
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Reads `clientPort` and `dataDir`. The file may be missing: Milena comes without a `config` folder.
pub(super) fn start(arguments: &Arguments) -> ExitCode {
    let file = arguments.words.iter().find(|word| !word.as_encoded_bytes().starts_with(b"-"));
    let keys = file.and_then(|file| properties::parse(&fs::read(file).ok()?).ok()).unwrap_or_default();
    let value = |key: &str| keys.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
    let Ok(port) = value("clientPort").map_or(Ok(DEFAULT_PORT), str::parse) else {
        return fail("clientPort is not a valid port number");
    };

    match LocalRosters::of_user().start(port, value("dataDir").map(Path::new)) {
        Ok(folder) => say(&format!(
            "No ZooKeeper is started: Milena stores its own metadata. New brokers that the same user starts with \
             zookeeper.connect=localhost:{port} find each other through files in {}. Brokers on other machines need a \
             real ZooKeeper, or controller.quorum.voters.",
            folder.display()
        )),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return fail(&format!("{error}. Set TMPDIR to another directory, for this script and for the brokers"));
        }
        // A single broker in a read-only container needs no roster.
        Err(error) => say(&format!(
            "No ZooKeeper is started, and the local roster (the file in which new brokers find each other) cannot be \
             written: {error}. A single broker works without ZooKeeper and without that file. For several brokers, set \
             TMPDIR to a writable directory, for this script and for the brokers."
        )),
    }
    ExitCode::SUCCESS
}

pub(super) fn stop() -> ExitCode {
    match LocalRosters::of_user().stop() {
        Ok(0) => say("Nothing to stop: no local roster (the file that replaces ZooKeeper) is active."),
        Ok(_) => {
            say("The local roster (the file that replaces ZooKeeper) is no longer used. Running brokers continue, \
                 but new brokers no longer find them.");
        }
        Err(error) => return fail(&error.to_string()),
    }
    ExitCode::SUCCESS
}
