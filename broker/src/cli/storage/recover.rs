//! `milena storage recover`: a survivor begins a new quorum, and other nodes with old disks join it.

use std::{collections::BTreeSet, error::Error, os::unix::fs::MetadataExt as _, path::PathBuf, sync::Arc};

use clap::Args;
use milena_controller::{JoinCheck, METADATA_DIRECTORY};
use milena_metadata::recovery::{Name, Origin, Recovered, recover};
use milena_server::startup::{RESUME_COMMAND, StoppedNode};
use milena_storage::{OsDisk, env::Env};

use super::{load_file, random_uuid, say};

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The Kafka configuration file to use.
    #[arg(long, short)]
    config: PathBuf,
    /// Other controllers that will join the new quorum, and whose brokers keep their replicas.
    #[arg(long, value_name = "NODE_ID", value_delimiter = ',', conflicts_with = "join")]
    keep: Vec<i32>,
    /// Do not create a quorum: quarantine this node's metadata log, and fetch the metadata from the running controllers.
    #[arg(long)]
    join: bool,
    /// With --join: quarantine the metadata log even if no running controller has metadata that is as new.
    #[arg(long, requires = "join", conflicts_with_all = ["keep", "current_metadata"])]
    force: bool,
    /// This node's metadata log is its own, and not from a backup or a snapshot. Without this option, the new quorum
    /// pauses retention and compaction.
    #[arg(long, conflicts_with = "join")]
    current_metadata: bool,
    /// Make the changes. Without this option the command only prints what it would do.
    #[arg(long)]
    yes: bool,
}

type Outcome = Result<(), Box<dyn Error>>;

pub(super) fn run(arguments: &Arguments) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    runtime.block_on(Box::pin(open(arguments))).map_err(|error| error.to_string())
}

async fn open(arguments: &Arguments) -> Outcome {
    let config = load_file(&arguments.config)?;
    let log = config.metadata_log_dir.join(METADATA_DIRECTORY);
    let owner =
        log.metadata().map_err(|error| format!("This node has no metadata log in {}: {error}", log.display()))?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(format!("{} belongs to user {owner}. Run this command as that user.", log.display()).into());
    }

    let quorum = &config.quorum;
    let names_others = quorum.voters.iter().any(|voter| voter.node_id != config.node_id)
        || (quorum.voters.is_empty() && (!quorum.bootstrap_servers.is_empty() || quorum.zookeeper.is_some()));
    if arguments.join && !names_others {
        return Err("The configuration file lists no other controller that this node could join.".into());
    }

    let env = milena_replica::env::system();
    let node = StoppedNode::open(config, Arc::new(OsDisk), &env).await?;
    if arguments.join { join(arguments, &node, &env).await } else { found(arguments, &node, &env).await }
}

async fn join(arguments: &Arguments, node: &StoppedNode, env: &Env) -> Outcome {
    let id = node.controller.node_id;
    let check = node.check_join(env).await;
    if check == JoinCheck::MayBeLastCopy && !arguments.force {
        return Err(format!(
            "Node {id} may have the last intact copy of the metadata: no active controller responds, and no running \
             controller has metadata that is as new. Nothing was changed. Start the other controllers, and repeat this \
             command. If they have lost their metadata, start node {id} as it is: its log then shows the way out. To \
             give up this node's metadata anyway, add --force."
        )
        .into());
    }

    say(&format!(
        "Node {id} keeps its partitions and fetches the metadata from the running controllers. Its replicas then \
         follow their leaders, and may truncate records that only this node has. Replicas that the new metadata does \
         not assign to this node are kept as -stray directories."
    ));
    if check != JoinCheck::Leader {
        say(&format!(
            "Warning: no active controller responds. Node {id} cannot vote without its metadata, so it waits until the \
             other controllers have a leader. Meanwhile its log says what they need."
        ));
    }
    if !arguments.yes {
        say("Nothing was changed. To continue, add --yes.");
        return Ok(());
    }

    let quarantine_path = node.join()?;
    say(&format!("The old metadata log was moved to {}. Start node {id}.", quarantine_path.display()));
    Ok(())
}

async fn found(arguments: &Arguments, node: &StoppedNode, env: &Env) -> Outcome {
    let id = node.controller.node_id;
    if !node.controller.is_controller {
        return Err(format!(
            "Node {id} is not a controller, so it cannot create a new quorum. Run \"milena storage recover\" on a \
             surviving controller first, and then run it with --join on this node. If no controller has survived, add \
             controller to this node's process.roles and run this command again."
        )
        .into());
    }
    let recovery = node.metadata_log()?;
    let mut gone = recovery.voters();
    if let Some(unknown) = arguments.keep.iter().find(|kept| !gone.contains(kept)) {
        return Err(format!(
            "Node {unknown} is not among the voters {}. List only controllers in --keep, not brokers.",
            list(&gone)
        )
        .into());
    }
    gone.retain(|voter| *voter != id && !arguments.keep.contains(voter));

    let running = recovery.running_controllers(env).await?;
    if !running.is_empty() {
        return Err(format!(
            "Other controllers are running: {}. If they form a majority with node {id}, no recovery is needed: start \
             this node, and nothing is lost. Otherwise stop those controllers, and run this command again with their \
             ids in --keep.",
            list(&running)
        )
        .into());
    }

    let origin = if arguments.current_metadata { Origin::Current } else { Origin::Backup };
    let recovered = recover(recovery.image(), &gone, random_uuid(), origin);
    say(&describe(id, &gone, recovery.image().offset, &recovered).join("\n"));
    if recovered.image.is_retention_paused() {
        say(&format!(
            "Retention and compaction will be paused on all brokers, because metadata from a backup may have outdated \
             topic settings. Check the settings when the cluster runs, and then resume with:\n  {RESUME_COMMAND}"
        ));
    }
    if !arguments.yes {
        if !recovery.image().is_retention_paused() && origin == Origin::Backup {
            say("If this metadata log is not from a backup or a snapshot, add --current-metadata to pause nothing.");
        }
        say("Nothing was changed. If the disk of another controller can be restored, try that first: once a majority \
            of the voters is running again, nothing is lost.");
        say("To confirm that the metadata of the other controllers is permanently lost, add --yes.");
        return Ok(());
    }

    node.found(recovery, &recovered.image)?;
    say(&format!("Node {id} is now the only voter. Start it first, and then start the other nodes."));
    say("If another node still has its old metadata log, run \"milena storage recover --join -c FILE\" on that node \
        before you start it. A node that replaces a lost one needs empty log dirs.");
    Ok(())
}

/// What the recovery does, and what it may lose.
fn describe(id: i32, gone: &BTreeSet<i32>, offset: i64, recovered: &Recovered) -> Vec<String> {
    let beginning = if gone.is_empty() {
        format!(
            "Node {id} creates a new quorum, and all brokers keep their replicas. You need this command only if most \
             controllers have lost their metadata, or after a restore from a backup."
        )
    } else {
        format!(
            "Node {id} creates a new quorum without the nodes {}, and rejects their disks.\nNever start nodes on these \
             disks again: the old nodes could form a second cluster among themselves.",
            list(gone)
        )
    };
    let mut lines = vec![beginning, format!("Metadata changes after offset {offset} are lost.")];
    if !gone.is_empty() {
        lines.push(format!(
            "{} partitions keep a replica that was in sync according to the recovered metadata. Any records that the \
             surviving replica had not received are lost.",
            recovered.in_sync.len()
        ));
    }
    let mut name_all = |partitions: &[Name], fate: &str| {
        if !partitions.is_empty() {
            lines.push(format!("{} partitions {fate}:", partitions.len()));
            lines.extend(partitions.iter().map(|(topic, index)| format!("  {topic}-{index}")));
        }
    };
    name_all(&recovered.behind, "keep only replicas that were out of sync, and lose their newest records");
    name_all(&recovered.lost, "have no replica left, and start empty when new nodes reuse the ids of the lost nodes");
    lines
}

fn list(items: &BTreeSet<impl ToString>) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
