//! The command line of `milena doctor`.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use crate::{
    diagnosis::{Diagnosis, NO_CONNECTION, diagnose},
    output,
};

/// The exit code for an invalid option or file. A script must not take it for an error in the cluster.
pub const INVALID_OPTIONS: u8 = NO_CONNECTION;

/// Parses the bytes of a properties file into keys and values.
pub type ReadProperties = fn(&[u8]) -> Result<BTreeMap<String, String>, String>;

/// Finds out why a client cannot connect, and what is wrong with a cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "The doctor changes nothing, and also works against Apache Kafka.\n\
        To check a cluster, the user needs Describe and DescribeConfigs on the cluster, Read and DescribeConfigs on \
        the topics, and Describe on groups and transactional ids.\n\
        Exit codes: 0 no errors, 1 errors found, 2 no connection or invalid options, 3 a check could not run.")]
pub struct Arguments {
    /// The addresses that the client uses
    #[arg(long, default_value = milena_client::defaults::bootstrap_servers(), value_name = "host:port,…")]
    pub(crate) bootstrap_server: String,
    /// Check only the quorum, through these controller listeners; this also works while the nodes are starting
    #[arg(long, value_name = "host:port,…", conflicts_with_all = ["bootstrap_server", "topic", "group"])]
    pub(crate) bootstrap_controller: Option<String>,
    /// The client's properties file, for Java or for librdkafka, with security.protocol, ssl.* and sasl.*
    #[arg(long, value_name = "file")]
    pub(crate) command_config: Option<PathBuf>,
    /// Also check that the client may use this topic; may be given several times
    #[arg(long)]
    pub(crate) topic: Vec<String>,
    /// Also check that the client may use this group (by default the file's group.id); may be given several times
    #[arg(long)]
    pub(crate) group: Vec<String>,
    /// Warn if a disk has less than this percentage of free space
    #[arg(long, value_name = "percent", default_value_t = crate::cluster::FREE_DISK_PERCENT)]
    #[arg(value_parser = clap::value_parser!(u8).range(..=100))]
    pub(crate) min_free_disk: u8,
    /// How long to watch a group that seems to make no progress; raise it for groups that commit rarely
    #[arg(long, value_name = "seconds", default_value_t = 12)]
    pub(crate) watch: u16,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

/// Runs all checks and prints the report.
pub fn run(arguments: &Arguments, read_properties: ReadProperties) -> ExitCode {
    // A closed pipe does not change the exit code.
    match examine(arguments, read_properties) {
        Ok(diagnosis) => {
            let report = if arguments.json { output::json(&diagnosis) } else { output::text(&diagnosis) };
            let _ = writeln!(io::stdout(), "{report}");
            diagnosis.exit_code().into()
        }
        Err(message) => {
            let _ = writeln!(io::stderr(), "{message}");
            INVALID_OPTIONS.into()
        }
    }
}

fn examine(arguments: &Arguments, read_properties: ReadProperties) -> Result<Diagnosis, String> {
    let read = |file: &PathBuf| {
        let properties = fs::read(file).map_err(|error| error.to_string()).and_then(|bytes| read_properties(&bytes));
        properties.map_err(|reason| format!("{}: {reason}", file.display()))
    };
    let properties = arguments.command_config.as_ref().map(read).transpose()?.unwrap_or_default();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|it| it.to_string())?;
    let diagnosis = runtime.block_on(diagnose(arguments, properties, &show_step));
    show_step("");
    // Do not wait for a DNS lookup that has timed out but is still running.
    runtime.shutdown_background();
    diagnosis.map_err(|error| error.message)
}

/// Replaces the progress line of a terminal.
fn show_step(words: &str) {
    if io::stderr().is_terminal() {
        let _ = write!(io::stderr(), "\r\x1b[K{}", words.chars().take(79).collect::<String>());
    }
}
