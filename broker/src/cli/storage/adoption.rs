//! `milena storage adopt` and `milena storage release`: the migration from Apache Kafka, and the rollback.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use milena_config::{Loaded, Sources, load};
use milena_controller::adoption::Error;
use milena_server::startup::{
    self, Binding,
    adoption::{self, Checks, DryRunResult, GONE_NODES},
};
use milena_storage::OsDisk;

use super::say;

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The Kafka configuration file to use.
    #[arg(long, short)]
    config: PathBuf,
    /// Only check this node, and write nothing. The node may be running.
    #[arg(long)]
    dry_run: bool,
    /// Permanently lost nodes, which the migration does not wait for. A majority of the voters must take part.
    #[arg(long, value_name = "NODE_ID", value_delimiter = ',')]
    gone: Vec<i32>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ReleaseArguments {
    #[command(flatten)]
    common: Arguments,
    /// For a joined broker: do not ask Kafka's controllers, and skip the checks that need their metadata.
    #[arg(long)]
    without_metadata: bool,
    /// Roll back even though Kafka will ignore DENY ACLs for groups.
    #[arg(long, conflicts_with = "without_metadata")]
    force: bool,
}

pub(super) fn adopt(arguments: &Arguments) -> Result<(), String> {
    if !arguments.dry_run {
        return Err(
            "Add --dry-run: this command only checks whether the data can be migrated. The migration itself runs \
             when the Milena node starts."
                .to_owned(),
        );
    }
    run(arguments, async |Loaded { config, warnings, .. }| {
        let mut result = adoption::dry_run_adoption(config.clone(), milena_replica::env::system().clock.now()).await?;
        let differing = Binding::of_listeners(&config).into_iter().filter(Binding::differs_from_kafka);
        result.findings.warnings.extend(differing.map(|binding| binding.describe()));
        let config = startup::check_security(config)?;
        if let Some(remote) = &config.remote {
            result.findings.warnings.extend(remote.check_directory()?);
        }
        result.findings.warnings.extend(warnings);
        show(&result, "Milena")
    })
}

pub(super) fn release(
    ReleaseArguments { common: arguments, without_metadata, force }: &ReleaseArguments,
) -> Result<(), String> {
    let checks = match (without_metadata, force) {
        (true, _) => Checks::Local,
        (_, true) => Checks::Forced,
        _ => Checks::All,
    };
    run(arguments, async |Loaded { config, .. }| {
        let env = milena_replica::env::system();
        if arguments.dry_run {
            return show(&adoption::dry_run_release(config, &env, checks).await?, "Apache Kafka");
        }
        if let Some(owner) = adoption::non_root_owner(&config) {
            let dir = config.metadata_log_dir.display();
            let remedy = format!("If Milena has run as root, run \"chown -R {owner}\" on the directories first");
            return Err(format!("{dir} belongs to user {owner}. Run this command as that user. {remedy}").into());
        }
        adoption::release(config, Arc::new(OsDisk), env, checks, say).await
    })
}

fn run(arguments: &Arguments, command: impl AsyncFnOnce(Loaded) -> Result<(), Error>) -> Result<(), String> {
    let gone = arguments.gone.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let sources = Sources {
        file: Some(arguments.config.clone()),
        environment: milena_jvm::JvmOptions::variables(),
        overrides: Vec::from_iter((!gone.is_empty()).then(|| (GONE_NODES.to_owned(), gone))),
    };
    let ran = || -> Result<(), Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let loaded = load(&sources)?;
        runtime.block_on(Box::pin(command(loaded)))
    };
    ran().map_err(|error| format!("refused: {error}"))
}

fn show(DryRunResult { report, findings }: &DryRunResult, target: &str) -> Result<(), Error> {
    let refusals: Vec<String> = findings.refusals.iter().map(ToString::to_string).collect();
    let taken = format!("{target} takes over:");
    for (title, lines) in
        [(&*taken, report), ("Warnings:", &findings.warnings), ("Problems that prevent the migration:", &refusals)]
    {
        if !lines.is_empty() {
            say(title);
            for line in lines {
                say(&format!("  {line}"));
            }
        }
    }
    if !refusals.is_empty() {
        return Err(format!(
            "this node cannot migrate to {target}; see the problems listed above. Nothing was changed"
        )
        .into());
    }
    say(&format!("This node can migrate to {target}. Nothing was changed."));
    Ok(())
}
