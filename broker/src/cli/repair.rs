//! `milena repair`: removes the corrupt batches from a partition of a stopped broker (`milena_storage::repair`).

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use milena_protocol::TopicIdPartition;
use milena_replica::replica::note_removed;
use milena_storage::log_dir::{OffsetCheckpoint, PartitionDir, PartitionDirKind};
use milena_storage::repair::{CorruptLog, Loss};
use milena_storage::{Descriptors, LogDir, LogDirError, OsDisk};

use super::{fail, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The directory of the partition, such as /var/lib/milena/data/orders-3
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Repair the partition; without this option the command only lists the corruption
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    match repair(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error.to_string()),
    }
}

fn repair(arguments: &Arguments) -> Result<(), Box<dyn std::error::Error>> {
    let shown = arguments.dir.display();
    let dir = arguments.dir.canonicalize().map_err(|error| format!("cannot open {shown}: {error}"))?;
    let no_partition = || format!("{shown} is not the directory of a partition in a log dir");
    let parent = dir.parent().filter(|parent| parent.join("meta.properties").exists()).ok_or_else(no_partition)?;
    let owner = dir.metadata()?.uid();
    if arguments.yes && owner != rustix::process::geteuid().as_raw() {
        return Err(format!("{shown} belongs to user {owner}: run the repair as the broker's user").into());
    }

    // The lock of the log dir keeps a broker away until the repair ends.
    let log_dir = LogDir::open(Arc::new(OsDisk), Descriptors::new(1, 0), parent).map_err(|error| match error {
        LogDirError::Locked(_) => format!("a broker is using {}: stop the broker first", parent.display()),
        error => error.to_string(),
    })?;
    let mut partitions = log_dir.partitions()?.into_iter();
    let partition = partitions.find(|found| found.path == dir && found.kind == PartitionDirKind::Current);
    let PartitionDir { topic_partition: partition, topic_id, .. } = partition.ok_or_else(no_partition)?;
    let checkpointed = |checkpoint| log_dir.checkpointed(checkpoint, &partition);
    let known_end = checkpointed(OffsetCheckpoint::RecoveryPoint).max(checkpointed(OffsetCheckpoint::HighWatermark));
    let log = CorruptLog {
        disk: Arc::clone(log_dir.disk()),
        dir,
        known_end_offset: known_end.unwrap_or(0),
        is_compacted: checkpointed(OffsetCheckpoint::Cleaner).is_some(),
    };

    let repair = log.inspect_synced(checkpointed(OffsetCheckpoint::RecoveryPoint).unwrap_or(0))?;
    if repair.losses().next().is_none() {
        say(&format!("{partition} has no corrupt batches."));
        return Ok(());
    }
    repair.losses().for_each(|loss| say(&describe(loss)));
    for producer_id in repair.undecided_producers() {
        say(&format!(
            "The transaction of producer {producer_id} stays open, and its commit or abort marker may be lost. After \
             the broker has started, run \"milena recover-partitions\": it names the transaction if its coordinator \
             cannot decide it."
        ));
    }
    if !arguments.yes {
        say(
            "Nothing was changed. If another replica is in sync, that replica still has the lost records: restore the \
            partition from it instead (see docs/recovery.md).",
        );
        say("Otherwise add --yes to remove the corrupt bytes and keep all other records.");
        return Ok(());
    }

    if let Some(topic_id) = topic_id {
        note_removed(&log_dir, TopicIdPartition::new(topic_id, partition.partition), &repair)?;
    } else {
        say("The directory has no topic id, so the broker will not copy the lost records from other replicas.");
    }
    repair.apply()?;
    say(&format!("{partition} is repaired. The removed bytes are saved in the *.damaged files in its directory."));
    Ok(())
}

fn describe(Loss { path, bytes, offsets, .. }: &Loss) -> String {
    let corruption = match bytes.end - bytes.start {
        0 => format!("batches are missing at byte {}", bytes.start),
        count => format!("{count} bytes starting at byte {} are corrupt", bytes.start),
    };
    let lost = match offsets.end - offsets.start {
        0 => "no offset is known to be lost".to_owned(),
        1 => format!("offset {} is lost", offsets.start),
        _ => format!("offsets {} to {} are lost", offsets.start, offsets.end - 1),
    };
    format!("{}: {corruption}; {lost}.", path.display())
}
