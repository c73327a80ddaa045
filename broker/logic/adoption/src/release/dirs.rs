//! Checks Milena's log dirs for anything that would stop Kafka or make it lose records. Source: `LogManager`,
//! `BrokerMetadataPublisher`.

use std::collections::BTreeSet;

use milena_metadata::MetadataImage;
use milena_storage::LogDir;
use milena_storage::log_dir::PartitionDirKind;

use super::{KAFKA_3_6, oldest_level};
use crate::Findings;
use crate::names::Names;
use crate::survey::{Survey, findings_of};

/// This file lies in the copy of a partition that moves to another log dir, until the copy is complete.
const UNFINISHED_MOVE: &str = "unfinished-move";

/// Checks this node's log dirs. It only reads, and leaves out the directories of Milena's own metadata.
pub fn check_dirs(image: &MetadataImage, dirs: &[LogDir]) -> Findings {
    // A node that is only a controller loads no logs.
    let node_id = dirs.iter().find_map(|dir| dir.meta_properties()?.node_id);
    let is_replica = |id: &i32| image.topics.iter().any(|it| it.partitions.values().any(|it| it.replicas.contains(id)));
    let Some(node_id) = node_id.filter(|id| image.brokers.get(*id).is_some() || is_replica(id)) else {
        return Findings::default();
    };

    findings_of(|findings| {
        let survey = Survey::of(image, node_id, dirs)?;
        survey.check_contradictions(findings)?;
        check_names(image, &survey, findings);
        check_replicas(&survey, findings);
        Ok(())
    })
}

fn check_names(image: &MetadataImage, survey: &Survey<'_>, findings: &mut Findings) {
    check_entries(survey, findings);
    if oldest_level(image, false) < KAFKA_3_6 {
        let renamed = survey.renamed.iter().filter(|(_, found)| found.kind == PartitionDirKind::Stray);
        renamed.map(|(_, found)| found.path.display()).collect::<Names>().refuse(
            findings,
            "Kafka before 3.6 does not start while a log dir contains these directories",
            "Move them out of the log dir",
        );
    }

    let strays: Names = survey.strays.iter().map(|(_, found)| found.path.display()).collect();
    strays.warn(findings, "The metadata does not assign these logs to this node, so Kafka deletes or renames them");
}

/// Refuses the directories that no Kafka can use, whatever the metadata says.
pub(crate) fn check_entries(survey: &Survey<'_>, findings: &mut Findings) {
    let (renaming, unknown): (Vec<_>, Vec<_>) =
        survey.unknown.iter().partition(|path| path.extension().is_some_and(|it| it == "renaming"));
    renaming.iter().map(|path| path.display()).collect::<Names>().refuse(
        findings,
        "A crash has left files of a partition in these directories",
        "Start Milena once, which moves them back",
    );
    unknown.iter().map(|path| path.display()).collect::<Names>().refuse(
        findings,
        "Kafka does not start while a log dir contains directories that are not partitions",
        "Move them out of the log dir",
    );

    // Milena would begin such a copy again from scratch, but Kafka would trust it.
    let futures = survey.renamed.iter().filter(|(_, found)| found.kind == PartitionDirKind::Future);
    let unfinished =
        futures.filter(|(dir, found)| dir.disk().exists(&found.path.join(UNFINISHED_MOVE)).unwrap_or(true));
    unfinished.map(|(_, found)| found.path.display()).collect::<Names>().refuse(
        findings,
        "These partitions are still being moved between log dirs",
        "Run Milena until the moves have finished. If it cannot start, and each partition also has its usual \
         directory, move these copies out of the log dirs",
    );
}

fn check_replicas(survey: &Survey<'_>, findings: &mut Findings) {
    // A partition's only replica that has left no trace was never created, or has no records left to lose.
    let mut traces: BTreeSet<_> = survey.checkpointed();
    let renamed = survey.renamed.iter().filter(|(_, found)| survey.registration(found).is_some());
    traces.extend(renamed.map(|(_, found)| found.topic_partition.clone()));
    let missing = survey.missing().filter(|(name, partition)| partition.replicas.len() > 1 || traces.contains(name));
    missing.map(|(name, _)| name).collect::<Names>().refuse(
        findings,
        "These in-sync replicas are missing from the log dirs, and Kafka could elect an empty log",
        "Run Milena until the replicas are restored, and then shut it down cleanly",
    );

    let is_trusted = |found| survey.registration(found).is_some_and(|partition| survey.is_trusted(partition));
    let logs = survey.logs.values().map(|(_, found)| found);
    let nameless = logs.filter(|found| found.topic_id.is_none() && is_trusted(found));
    nameless.map(|found| found.path.display()).collect::<Names>().refuse(
        findings,
        "Kafka discards these logs, because they have no readable partition.metadata",
        "Start Milena once to write partition.metadata, and then shut Milena down cleanly",
    );
}
