//! `milena docker`: interprets variables and mounts as the start scripts of five Kafka images do (docs/containers.md).
//!
//! A container's configuration does not say which image it was written for. So every rule acts only on the variables of
//! its own image, and only sets keys that the user has not set. The rules add `KAFKA_*` variables, so no file has to be
//! writable.

mod bitnami;
mod forms;
mod listeners;
mod log_dirs;
mod secrets;
mod setup;
mod volume;
mod wurstmeister;

use std::{
    io::{self, Write as _},
    path::Path,
    process::{Command, ExitCode, ExitStatus, Stdio},
};

use clap::{Args, Subcommand};
use milena_config::internal_topics::{FittedKeys, OFFSETS_FACTOR, STATE_TOPICS};
use milena_config::{Sources, given, properties};

use super::{RunMode, check, fail, property, say, serve};
use setup::Setup;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Print the configuration as milena check does, and start nothing
    #[arg(long)]
    check: bool,
    /// Print the configuration as a properties file, passwords included, and start nothing
    #[arg(long, conflicts_with = "check")]
    properties: bool,
    /// Variables to add to the environment
    #[arg(value_name = "KEY=VALUE", value_parser = property)]
    variables: Vec<(String, String)>,
    #[command(subcommand)]
    instead: Option<Instead>,
}

#[derive(Debug, Subcommand)]
enum Instead {
    /// Run milena storage with this configuration: adopt --dry-run, release, info
    Storage {
        /// The command and its options, without --config
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

pub(super) fn run(arguments: Arguments, environment: Vec<(String, String)>) -> ExitCode {
    let run = || -> Result<ExitCode, String> {
        let setup = translate(environment.into_iter().chain(arguments.variables), Path::new("/"))?;
        let sources = setup.sources();
        if arguments.check {
            return Ok(check::run(&sources, &setup.extras));
        }
        if arguments.properties {
            say(&as_file(&sources)?);
            return Ok(ExitCode::SUCCESS);
        }
        if let Some(Instead::Storage { words }) = &arguments.instead {
            for warning in setup.extras.warnings.iter().chain(&setup.extras.refused_if_new) {
                say(&format!("warning: {warning}"));
            }
            return Ok(if storage(&setup, words)?.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }

        if let Some(controllers) = setup.variable("KAFKA_INITIAL_CONTROLLERS")
            && let Some(cluster_id) = setup.variable("CLUSTER_ID")
            && setup.list("process.roles").contains(&"controller")
            && !log_dirs::forbids_formatting(&setup)
        {
            format(&setup, cluster_id, controllers)?;
        }
        Ok(serve::run(&sources, &RunMode::Foreground, setup.extras))
    };
    run().unwrap_or_else(|message| fail(&message))
}

/// Applies the rules of all images in a container whose files are below `root`.
fn translate(variables: impl Iterator<Item = (String, String)>, root: &Path) -> Result<Setup, String> {
    let mut setup = Setup::new(variables.collect(), root)?;
    bitnami::read_files(&mut setup)?;
    forms::rename(&mut setup)?;
    forms::unescape(&mut setup)?;
    forms::check(&setup)?;
    bitnami::find_copied_files(&mut setup)?;
    wurstmeister::run_commands(&mut setup)?;
    wurstmeister::host_and_port(&mut setup);
    listeners::complete(&mut setup);
    log_dirs::choose(&mut setup)?;
    log_dirs::check_user(&mut setup)?;
    log_dirs::choose_cluster_id(&mut setup);
    replicate_internal_topics(&mut setup);
    if setup.file.is_none() {
        // The files of the images do not set this key to 0, as Kafka's shipped file does.
        setup.set_default("group.initial.rebalance.delay.ms", "3000");
    }
    secrets::stores(&mut setup)?;
    bitnami::certificates(&mut setup)?;
    bitnami::users(&mut setup)?;
    Ok(setup)
}

/// The images of Apache and Confluent start from Kafka's defaults, not from its file for one node.
fn replicate_internal_topics(setup: &mut Setup) {
    if setup.list("controller.quorum.voters").len() >= 3 && setup.list("process.roles").len() == 2 {
        setup.set_default(OFFSETS_FACTOR, "3");
        for (factor, min_isr) in STATE_TOPICS {
            if setup.key(factor).is_none() {
                setup.set(factor, "3");
                setup.set_default(min_isr, "2");
            }
        }
    }
    // Kafka's default, which the file of bitnami's image does not have.
    for (factor, min_isr) in STATE_TOPICS {
        let has_three = setup.key(factor).and_then(|factor| factor.parse::<i16>().ok()) >= Some(3);
        if has_three && setup.file.is_none() && !setup.is_for_bitnami() {
            setup.set_default(min_isr, "2");
        }
    }
    if let Some(factor) = setup.key(OFFSETS_FACTOR).filter(|_| setup.file.is_none()).map(str::to_owned) {
        for (key, _) in STATE_TOPICS {
            setup.set_default(key, &factor);
        }
    }

    let may_have_others = setup.key("zookeeper.connect").is_some()
        || setup.list("controller.quorum.voters").len() > 1
        || setup.list("controller.quorum.bootstrap.servers").len() > 1
        || setup.list("process.roles") == ["broker"];
    if may_have_others && setup.file.is_none() && setup.key(OFFSETS_FACTOR).is_none() {
        // Bitnami's image has a file with the factor 1.
        let replicas = if setup.is_for_bitnami() {
            "one replica by default. If the cluster has several brokers"
        } else {
            setup.extras.fitted_keys = FittedKeys::except(|key| setup.key(key).is_some());
            "one replica per running broker (at most 3) when they are created. To choose the replication factor"
        };
        setup.extras.warnings.push(format!(
            "the offsets topic and the transaction state topic get {replicas}, set \
             KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR and KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR"
        ));
    }
}

fn as_file(sources: &Sources) -> Result<String, String> {
    Ok(properties::write(&given(sources).map_err(|error| error.to_string())?))
}

/// Runs `milena storage format` for the first voters of a dynamic quorum.
fn format(setup: &Setup, cluster_id: &str, controllers: &str) -> Result<(), String> {
    let (cluster_id, controllers) =
        (format!("--cluster-id={cluster_id}"), format!("--initial-controllers={controllers}"));
    let status = storage(setup, &["format".to_owned(), "--ignore-formatted".to_owned(), cluster_id, controllers])?;
    if status.success() { Ok(()) } else { Err(format!("\"milena storage format\" failed ({status})")) }
}

/// Runs `milena storage` with the container's configuration. It goes through a pipe, because it holds passwords.
fn storage(setup: &Setup, words: &[String]) -> Result<ExitStatus, String> {
    let file = as_file(&setup.sources())?;
    let run = || -> io::Result<ExitStatus> {
        let mut storage = Command::new(std::env::current_exe()?)
            .arg("storage")
            .args(words)
            .arg("--config=/dev/stdin")
            .envs(setup.variable("KAFKA_OPTS").map(|options| ("KAFKA_OPTS", options)))
            .stdin(Stdio::piped())
            .spawn()?;
        // Ignore a write error. A command that exits before it reads, for example on a wrong option, has printed the
        // reason.
        let _ = storage.stdin.take().expect("it is piped").write_all(file.as_bytes());
        storage.wait()
    };
    run().map_err(|error| format!("cannot run milena storage: {error}"))
}

#[cfg(test)]
mod originals_tests;
#[cfg(test)]
mod tests;
