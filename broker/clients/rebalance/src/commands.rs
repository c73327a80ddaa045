//! The options and prompts of the commands. On failure a command prints one line to standard error, and exits
//! with code 1.

mod guard;
mod replicate;
mod terminal;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use milena_client::{Address, Client, Error, Servers, Settings, defaults};
use milena_utils::text::counted;

pub use guard::Guard;
pub use replicate::Replicate;

use crate::{
    KEEP_FREE_PERCENT, Outcome, Progress, execute, plan::Plan, plan_cancellation, plan_decommission, plan_rebalance,
    refusal,
};
use terminal::{Meter, say};

/// Parses a client's properties file.
pub type ReadProperties = fn(&[u8]) -> Result<BTreeMap<String, String>, String>;

/// The options of `milena rebalance`.
#[derive(Debug, Args)]
pub struct Rebalance {
    /// Cancel all running moves, including those of other tools, and remove their throttle
    #[arg(long, conflicts_with = "throttle")]
    cancel: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Brokers of the cluster; the first broker that responds is used
    #[arg(long, default_value = defaults::bootstrap_servers(), value_name = "host:port,…", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// A client's properties file with security.protocol, ssl.* and sasl.*
    #[arg(long, value_name = "file")]
    command_config: Option<PathBuf>,
    /// Limit replication to this rate for each broker
    #[arg(long, value_name = "bytes/s", value_parser = clap::value_parser!(u64).range(1..=i64::MAX as u64))]
    throttle: Option<u64>,
    /// Leave this percentage of each disk free
    #[arg(long, value_name = "percent", default_value_t = KEEP_FREE_PERCENT, value_parser = clap::value_parser!(u8).range(..=100))]
    keep_free: u8,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print the plan with every move, and change nothing
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

/// The options of `milena decommission`.
#[derive(Debug, Args)]
pub struct Decommission {
    /// The node.id of the broker
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    #[command(flatten)]
    options: Options,
}

impl Rebalance {
    /// Shows the plan, asks for confirmation, and runs the plan.
    pub fn run(&self, read: ReadProperties) -> ExitCode {
        let Self { cancel, ref options } = *self;
        run(async {
            let client = &mut options.connect("milena-rebalance", read).await?;
            let plan =
                if cancel { plan_cancellation(client).await } else { plan_rebalance(client, options.keep_free).await }?;
            options.show(&plan, &plan.summary());
            if plan.is_empty() {
                say(if cancel || plan.lacks_space { "Nothing was changed." } else { "The cluster is balanced." });
            } else if options.is_confirmed()? {
                let moved = metered(async |report| execute(client, &plan, options.throttle, report).await).await?;
                say(format!("Done: {} changed.", counted(moved + plan.cancelled.len(), "partition")));
            }
            Ok(())
        })
    }
}

impl Options {
    async fn connect(&self, client_id: &str, read: ReadProperties) -> Result<Client, Error> {
        connect(client_id, &self.bootstrap_server, self.command_config.as_deref(), read).await
    }

    fn show(&self, plan: &Plan, steps: &[String]) {
        let moves = terminal::moves(plan, if self.dry_run { usize::MAX } else { terminal::MOVES_SHOWN });
        let brokers = if plan.brokers.is_empty() { Vec::new() } else { terminal::brokers(plan) };
        for paragraph in [&brokers[..], &moves, steps].into_iter().filter(|lines| !lines.is_empty()) {
            say(paragraph.join("\n") + "\n");
        }
    }

    /// Asks for confirmation. Returns `false` for a dry run, and an error if the user declines.
    fn is_confirmed(&self) -> Result<bool, Error> {
        if self.dry_run {
            say("This was a dry run. Nothing was changed.");
            return Ok(false);
        }
        if !self.yes && !terminal::confirm("Continue?") {
            return Err(refusal("Nothing was changed. Add --yes to skip the confirmation."));
        }
        say(
            "If this command is interrupted, run it again: it continues the replica moves, and removes the throttle at \
             the end.",
        );
        Ok(true)
    }
}

/// Shows a progress bar and then the notes. Returns the number of moves made.
async fn metered(work: impl AsyncFnOnce(&mut dyn FnMut(&Progress)) -> Result<Outcome, Error>) -> Result<usize, Error> {
    let mut meter = Meter::new();
    let outcome = Box::pin(work(&mut |progress| meter.show(progress))).await;
    meter.end();

    let outcome = outcome?;
    outcome.notes.iter().for_each(say);
    Ok(outcome.moved)
}

impl Decommission {
    /// Shows the plan, asks for confirmation, empties the broker and removes it.
    pub fn run(&self, read: ReadProperties) -> ExitCode {
        let Self { id, ref options } = *self;
        run(async {
            let client = &mut options.connect("milena-decommission", read).await?;
            let removal = plan_decommission(client, id, options.keep_free).await?;
            options.show(&removal.plan, &removal.summary());
            if options.is_confirmed()? {
                metered(async |report| removal.run(client, options.throttle, report).await).await?;
            }
            Ok(())
        })
    }
}

fn run(command: impl Future<Output = Result<(), Error>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(|error| refusal(error.to_string())).and_then(|runtime| runtime.block_on(command));
    let Err(error) = result else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{}", error.message.replace('\n', " "));
    ExitCode::FAILURE
}

/// Connects to the cluster. Fails at once if no server responds; later requests are retried for a minute.
async fn connect(
    client_id: &str,
    servers: &[String],
    file: Option<&Path>,
    read: ReadProperties,
) -> Result<Client, Error> {
    let failed = |reason: String| refusal(format!("{}: {reason}", file.unwrap_or(Path::new("")).display()));
    let mut properties = match file {
        Some(file) => {
            fs::read(file).map_err(|error| error.to_string()).and_then(|bytes| read(&bytes)).map_err(failed)?
        }
        None => BTreeMap::new(),
    };
    properties.entry("client.id".to_owned()).or_insert_with(|| client_id.to_owned());
    let settings = Settings::read(&properties).map_err(|error| failed(error.message))?;

    let mut errors = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let first = address(server).ok_or_else(|| refusal(format!("'{server}' is not of the form host:port")))?;
        match settings.connector.open(&first.host, first.port).await {
            Ok(_) => {
                let addresses = servers[index..].iter().chain(&servers[..index]).filter_map(|it| address(it)).collect();
                return Ok(Client::new(settings, addresses, Servers::Brokers, |_| ()));
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                errors.push(format!("{server} rejected the login: {error}"));
            }
            Err(error) => errors.push(format!("{server} does not respond: {error}")),
        }
    }
    Err(refusal(errors.join("; ")))
}

fn address(server: &str) -> Option<Address> {
    milena_client::addresses(server).ok()?.pop()
}
