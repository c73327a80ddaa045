//! The command line: `milena [server.properties] [--override key=value]…` as `kafka-server-start.sh` takes it,
//! `milena stop` as `kafka-server-stop.sh`, `milena storage …` as `kafka-storage.sh`, and so on for Kafka's other tools.
//!
//! An error is printed as one line on stderr, with exit code 1; the doctor has its own codes. Options may be abbreviated
//! and written with one dash, as Kafka's tools allow.

mod addresses;
mod advice;
mod backup;
mod check;
mod cluster;
mod completions;
mod daemon;
mod dev;
mod docker;
mod health;
mod kubernetes;
mod local;
mod provision;
mod repair;
mod run_class;
mod serve;
mod signals;
mod spelling;
mod stop;
mod storage;
mod syntax;
mod tools;
mod zookeeper;

use std::{
    ffi::OsString,
    io::Write as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use milena_config::{Sources, given};
use milena_rebalance::commands::{Decommission, Guard, Rebalance, Replicate};

use crate::{monitoring::Defaults, registry};
use local::{Setup, launched::follow_launcher};

/// A drop-in replacement for an Apache Kafka broker.
#[derive(Debug, Parser)]
#[command(
    name = "milena",
    version = concat!(env!("CARGO_PKG_VERSION"), " (serves what Apache Kafka 4.4.0 serves), ", env!("MILENA_BUILD")),
    infer_long_args = true,
    args_conflicts_with_subcommands = true,
    after_help = format!("{}\nEnvironment:\n  KAFKA_LOG4J_ROOT_LOGLEVEL  Level of all loggers but milena.audit: ERROR, WARN, \
        INFO (the default), DEBUG or TRACE\n  KAFKA_LOG4J_LOGGERS        Levels of single loggers: \
        kafka.server=DEBUG,kafka.log=WARN", tools::help())
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    server: ServerArguments,
}

#[derive(Debug, Args)]
struct ConfigArguments {
    /// A properties file like Kafka's config/server.properties; without one, Kafka's sample values apply, on localhost only
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,
    /// Optional property that should override values set in server.properties file
    #[arg(long = "override", value_name = "property=value", value_parser = property)]
    overrides: Vec<(String, String)>,
    /// Serve a schema registry on 127.0.0.1:8081, unless schema.registry.listener sets another address
    #[arg(long)]
    schema_registry: bool,
}

impl ConfigArguments {
    /// Also returns the default for the ports, which `--schema-registry` does not change.
    fn sources(self, environment: Vec<(String, String)>) -> (Sources, Defaults) {
        let mut sources = Sources { file: self.file, environment, overrides: self.overrides };
        let ports = if sources.configure_nothing() { Defaults::Loopback } else { Defaults::Closed };
        if self.schema_registry {
            // An unreadable file is ignored here, because startup reports it.
            let keys = given(&sources).unwrap_or_default();
            if keys.get(registry::LISTENER).is_none_or(|address| address.trim().is_empty()) {
                sources.overrides.push((registry::LISTENER.to_owned(), registry::DEFAULT_LISTENER.to_owned()));
            }
        }
        (sources, ports)
    }
}

#[derive(Debug, Args)]
struct ServerArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// Continue in the background once the broker is ready, and log to kafkaServer.out in $LOG_DIR or logs
    #[arg(long)]
    daemon: bool,
    /// What --daemon starts: it tells the waiting command when clients are served
    #[arg(long, hide = true, conflicts_with = "daemon")]
    background: bool,
    /// What milena cluster and milena dev start: standard input is a socket to them
    #[arg(long, hide = true, conflicts_with_all = ["daemon", "background"])]
    launched: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Format or inspect the log directories, like kafka-storage.sh
    #[command(subcommand, args_override_self = true)]
    Storage(storage::Command),
    /// Stop the brokers that --daemon or kafka-server-start.sh started; with $LOG_DIR, only those that log there
    Stop(stop::Arguments),
    /// Print the configuration, the source of each value, and any error that would prevent startup
    Check(ConfigArguments),
    /// Check whether the node in this container is healthy
    Health,
    /// Start a fresh broker or cluster for tests, to run a command against it or as a test fixture
    Dev(dev::Arguments),
    /// Start several brokers on this machine, to try a cluster; also kafka-cluster.sh
    #[command(after_help = "milena cluster also runs the commands of kafka-cluster.sh, such as cluster-id and \
            list-endpoints: see milena help kafka-cluster")]
    Cluster(cluster::Arguments),
    /// Find out why a client cannot connect, and what is wrong with a cluster
    Doctor(milena_doctor::Arguments),
    /// Serve the web console for a cluster
    Console(milena_console::Arguments),
    /// Back up a running Milena or Apache Kafka to an object store, and restore an earlier moment
    Backup(milena_backup_tool::Arguments),
    /// Increase the replication factor of topics
    Replicate(Replicate),
    /// Spread replicas and leaders evenly over the brokers, for example after adding brokers
    Rebalance(Rebalance),
    /// Move all replicas off a broker, and remove it from the cluster
    Decommission(Decommission),
    /// Prevent Apache Kafka from starting on the directories of a cluster
    Guard(Guard),
    /// Remove the corrupt batches from a partition of a stopped broker
    Repair(repair::Arguments),
    /// Create links to this binary with the names of Kafka's scripts
    InstallScripts {
        /// The directory for the links, such as /usr/local/bin
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print the script that completes commands and options in a shell
    Completions { shell: completions::Shell },
    /// What the scripts of milena completions run: it prints the completions of the last word
    #[command(hide = true)]
    Complete {
        #[arg(last = true, required = true)]
        words: Vec<OsString>,
    },
    /// Print the version
    Version,
    /// Start a broker like the Docker images of Apache, Confluent, bitnami and wurstmeister
    Docker(docker::Arguments),
    /// Start, check and restart the pods of the Helm chart
    #[command(subcommand)]
    Kubernetes(kubernetes::Command),
    /// zookeeper-server-start.sh
    #[command(hide = true)]
    Zookeeper(zookeeper::Arguments),
    /// zookeeper-server-stop.sh
    #[command(hide = true)]
    ZookeeperStop(zookeeper::Arguments),
}

fn property(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected property=value")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// Runs the command in the arguments, and returns the exit code of the process.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    if let Some((tool, arguments)) = tools::meant(&arguments) {
        return tools::run(tool, &arguments);
    }
    if let Some(arguments) = run_class::meant(&arguments) {
        return run_class::run(arguments);
    }
    let mut arguments = normalized(arguments);
    if is_storage(&arguments) {
        match storage::rewritten(&arguments.split_off(2)) {
            Ok(options) => arguments.extend(options),
            Err(message) => return fail(&message),
        }
    }
    if let Some(login) = login_of_dev(&arguments) {
        arguments.insert(2, login.into());
    }
    let cli = match Cli::try_parse_from(&arguments) {
        Ok(cli) => cli,
        Err(error) => return explain(&error, &arguments),
    };
    let environment: Vec<(String, String)> = environment
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    match cli.command {
        Some(Command::Storage(command)) => storage::run(&command),
        Some(Command::Stop(arguments)) => stop::run(&arguments, &environment),
        Some(Command::Check(mut config)) => {
            config.file = config.file.or_else(|| kubernetes::file_of_pod(&environment));
            check::run(&config.sources(environment).0, &serve::Extras::default())
        }
        Some(Command::Health) => health::run(&environment),
        Some(Command::Zookeeper(arguments)) => zookeeper::start(&arguments),
        Some(Command::ZookeeperStop(_)) => zookeeper::stop(),
        Some(Command::Dev(arguments)) => dev::run(&arguments),
        Some(Command::Cluster(arguments)) => cluster::run(&arguments),
        Some(Command::Doctor(arguments)) => milena_doctor::run(&arguments, tools::client_properties),
        Some(Command::Console(arguments)) => milena_console::run(&arguments, tools::client_properties),
        Some(Command::Backup(arguments)) => backup::run(&arguments, &environment),
        Some(Command::Replicate(arguments)) => arguments.run(tools::client_properties),
        Some(Command::Rebalance(arguments)) => arguments.run(tools::client_properties),
        Some(Command::Decommission(arguments)) => arguments.run(tools::client_properties),
        Some(Command::Guard(arguments)) => arguments.run(tools::client_properties),
        Some(Command::Repair(arguments)) => repair::run(&arguments),
        Some(Command::InstallScripts { dir }) => tools::install_scripts(&dir),
        Some(Command::Completions { shell }) => completions::print_script(shell),
        Some(Command::Complete { words }) => completions::print_candidates(&words),
        Some(Command::Version) => {
            say(Cli::command().render_version().trim_end());
            ExitCode::SUCCESS
        }
        Some(Command::Docker(arguments)) => docker::run(arguments, environment),
        Some(Command::Kubernetes(command)) => kubernetes::run(&command, environment),
        None => {
            let ServerArguments { config, daemon, background, launched } = cli.server;
            let missing = config.file.as_deref().filter(|file| !file.exists()).and_then(Path::to_str);
            if let Some(advice) = missing.and_then(advice::on_missing_file) {
                return fail(&advice);
            }
            if daemon {
                let others: Vec<OsString> =
                    arguments.into_iter().skip(1).filter(|argument| !is_daemon(argument)).collect();
                return daemon::start(&others, &environment);
            }
            let (mode, scram_users) = match launched.then(follow_launcher) {
                Some(Ok(setup)) => (RunMode::Launched(setup.clone()), setup.scram_users()),
                Some(Err(error)) => return fail(&format!("cannot read the launcher's first message: {error}")),
                None if background => (RunMode::Background, Vec::new()),
                None => (RunMode::Foreground, Vec::new()),
            };
            let (sources, ports) = config.sources(environment);
            let lacks_console = || given(&sources).is_ok_and(|keys| !keys.contains_key("console.listener"));
            let is_closed_by_key = sources.file.is_none() && ports == Defaults::Closed && lacks_console();
            let note = "The console is disabled, because it starts automatically only when no config key is set. To \
                enable it, set console.listener=http://127.0.0.1:9480";
            let notes = is_closed_by_key.then(|| note.to_owned()).into_iter().collect();
            serve::run(&sources, &mode, serve::Extras { notes, scram_users, ports, ..serve::Extras::default() })
        }
    }
}

/// Prints the help, the version, or what is wrong with the arguments. Returns the exit code.
fn explain(error: &clap::Error, arguments: &[OsString]) -> ExitCode {
    if let Some(advice) = advice::on(error, arguments) {
        return fail(&advice);
    }
    let _ = error.print();
    if let Some(suggestion) = advice::on_misspelling(error, arguments) {
        warn(&suggestion);
    }

    if !error.use_stderr() {
        ExitCode::SUCCESS
    } else if arguments.get(1).is_some_and(|command| command == "doctor") {
        milena_doctor::INVALID_OPTIONS.into()
    } else {
        ExitCode::FAILURE
    }
}

/// The option with which a command logs in to `milena dev`, if its default address leads there.
fn login_of_dev(arguments: &[OsString]) -> Option<String> {
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let (command, words) = words.split_first()?;
    let login = tools::login_of_dev(words)?;
    let has_default = |it: &clap::Arg| it.get_id() == "bootstrap_server" && !it.get_default_values().is_empty();
    Cli::command().find_subcommand(command)?.get_arguments().any(has_default).then_some(login)
}

/// How a broker process was started.
#[derive(Debug)]
enum RunMode {
    /// Directly by the user's command.
    Foreground,
    /// Detached, by `--daemon`.
    Background,
    /// By `milena cluster` or `milena dev`.
    Launched(Setup),
}

/// Whether the argument is `--daemon` or an abbreviation of it. Such an argument cannot be the value of another option.
fn is_daemon(argument: &OsString) -> bool {
    argument.to_str().is_some_and(|text| text.len() > 2 && "--daemon".starts_with(text))
}

/// `-override` becomes `--override`. A binary that is called `kafka-storage` (or `.sh`) is `milena storage`, and
/// `kafka-server-stop` is `milena stop`, as is `milena server-stop`, also after `help`.
fn normalized(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut normalized = Vec::new();
    for (index, argument) in arguments.into_iter().enumerate() {
        let text = argument.to_str().unwrap_or_default();
        if index == 0 {
            let name = text.rsplit('/').next().unwrap_or_default();
            let script = tools::OTHER_SCRIPTS.iter().find(|(script, _)| name.starts_with(script));
            normalized.push(argument);
            normalized.extend(script.and_then(|(_, command)| *command).map(OsString::from));
        } else if is_storage(&normalized) || is_passed_on(&normalized) {
            normalized.push(argument);
        } else if normalized[1..].iter().all(|word| word == "help")
            && let Some((_, command)) =
                tools::OTHER_SCRIPTS.iter().find(|(script, _)| script.trim_start_matches("kafka-") == text)
        {
            normalized.extend(command.map(OsString::from));
        } else if text.len() > 2 && text.starts_with('-') && text.as_bytes()[1].is_ascii_lowercase() {
            normalized.push(format!("-{text}").into());
        } else {
            normalized.push(argument);
        }
    }
    normalized
}

/// `storage` has short options, and so its own rules for a single dash.
fn is_storage(arguments: &[OsString]) -> bool {
    arguments.get(1).is_some_and(|command| command == "storage")
}

/// The words after `milena dev --` and `milena complete --` are another command line.
fn is_passed_on(arguments: &[OsString]) -> bool {
    arguments.get(1).is_some_and(|command| command == "dev" || command == "complete")
        && arguments.iter().any(|word| word == "--")
}

/// Prints an error as one line, and returns the exit code for a failure.
fn fail(message: &str) -> ExitCode {
    let line = message.split('\n').map(str::trim).collect::<Vec<_>>().join(" ");
    // EACCES does not say which user was refused.
    let user = line
        .contains("(os error 13)")
        .then(|| format!(". Milena runs as user {}", rustix::process::geteuid().as_raw()));
    warn(&format!("{line}{}", user.unwrap_or_default()));
    ExitCode::FAILURE
}

/// Prints a line on standard error.
fn warn(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a line on standard output.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
