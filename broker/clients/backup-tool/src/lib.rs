//! The command `milena backup`: requests to brokers and to the store, and the output.
//!
//! Results go to standard output; progress, warnings and errors go to standard error. A failure has exit code 1.
//!
//! Absent: the format, and the decisions on which a restore's correctness depends. They are in `milena-backup`.

mod acls;
mod error;
mod history;
mod list;
mod options;
mod output;
mod prune;
mod repository;
mod restore;
mod run;
mod settings;
mod verify;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

pub use options::ReadProperties;
pub use repository::StoreConfig;

use error::Error;
use repository::Repository;

/// The options of `milena backup`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// A properties file with the rsm.config.* keys of the store, such as rsm.config.dir=/mnt/backup (required)
    #[arg(long, global = true, value_name = "file")]
    store: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save the records, configs, group offsets, ACLs and quotas of a cluster as a new point
    Run(run::Options),
    /// List the points that can be restored
    List(list::Options),
    /// Read the whole backup, and fail if an object is missing or corrupt
    Verify,
    /// Create topics in a Milena cluster as they were at a point, or with --only restore offsets or settings
    Restore(restore::Options),
    /// Remove old points, and the objects that only they need
    Prune(prune::Options),
}

impl Arguments {
    /// Runs the command. `read_store` interprets the keys of the store's file.
    pub fn run(
        &self,
        read: ReadProperties,
        read_store: impl FnOnce(&BTreeMap<String, String>) -> Result<StoreConfig, String>,
    ) -> ExitCode {
        let Err(error) = self.execute(read, read_store) else { return ExitCode::SUCCESS };
        error.report();
        ExitCode::FAILURE
    }

    fn execute(
        &self,
        read: ReadProperties,
        read_store: impl FnOnce(&BTreeMap<String, String>) -> Result<StoreConfig, String>,
    ) -> Result<(), Error> {
        let Some(file) = &self.store else {
            return Err(Error::refused(
                "Name the store with --store FILE. For a directory, the file has one line: rsm.config.dir=/mnt/backup",
            ));
        };
        let config = read_store(&options::properties(file, read)?);
        let config = config.map_err(|error| Error::refused(format_args!("{}: {error}", file.display())))?;
        let repository = &Repository::open(config)?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::refused)?;
        match &self.command {
            Command::Run(options) => runtime.block_on(Box::pin(options.run(repository, read))),
            Command::List(options) => runtime.block_on(options.run(repository)),
            Command::Verify => runtime.block_on(verify::run(repository)),
            Command::Restore(options) => runtime.block_on(Box::pin(options.run(repository, file, read))),
            Command::Prune(options) => runtime.block_on(options.run(repository)),
        }
    }
}
