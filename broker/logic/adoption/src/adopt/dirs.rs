//! Checks a Kafka's log dirs against the metadata that is to be adopted.
//!
//! A crash can come between a record of the controller and its effect on the broker's disk. The checks accept such
//! states.

use std::collections::BTreeSet;

use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_protocol::{TopicPartition, kafka_uuid};
use milena_storage::LogDir;
use milena_storage::log_dir::PartitionDirKind;

use crate::names::Names;
use crate::survey::{Survey, findings_of};
use crate::{Findings, networks};

/// Checks this node's log dirs against an image that [`image`](super::image) returned, and warns of ACLs whose effect changes.
///
/// It only reads, and it reads no segment.
pub fn check_dirs(image: &MetadataImage, node_id: i32, dirs: &[LogDir]) -> Findings {
    findings_of(|findings| {
        findings.warnings.extend(changed_effects(image, node_id));
        let survey = Survey::of(image, node_id, dirs)?;
        let strays: Names = survey.strays.iter().map(|(_, found)| found.path.display()).collect();
        if image.topics.is_empty() && image.brokers.is_empty() {
            strays.refuse(
                findings,
                "Kafka's metadata lists no topics and no brokers, but partitions exist in the log dirs",
                "Check that metadata.log.dir and the controllers belong to this cluster",
            );
            return Ok(());
        }

        survey.check_contradictions(findings)?;
        check_missing(&survey, node_id, dirs, findings);

        strays.warn(
            findings,
            "The metadata does not assign these logs to this node, so their directories are renamed \
            with the suffix -stray",
        );
        let unknown: Names = survey.unknown.iter().map(|path| path.display()).collect();
        unknown.warn(findings, "These directories are not partitions, and are left unchanged");
        Ok(())
    })
}

/// Warnings of the ACLs and dynamic configs that act differently on this node under Milena.
pub fn changed_effects(image: &MetadataImage, node_id: i32) -> Vec<String> {
    let mut findings = Findings::default();
    networks::check(image, &mut findings);

    let configs = [image.configs.default_broker(), image.configs.broker(node_id)];
    let reporters = configs.iter().filter_map(|configs| configs.get("metric.reporters"));
    let reporters: Names = reporters.filter(|classes| !classes.trim().is_empty()).collect();
    reporters.warn(&mut findings, "The dynamic config metric.reporters has no effect");
    findings.warnings
}

/// Checks the replicas that could be elected, but have no log.
fn check_missing(survey: &Survey<'_>, node_id: i32, dirs: &[LogDir], findings: &mut Findings) {
    let of_other_topics: BTreeSet<_> = survey.strays.iter().map(|(_, found)| &found.topic_partition).collect();
    // Kafka assigns the new log dir when the future replica has caught up. Startup then uses that copy as the log.
    let futures = survey.renamed.iter().filter(|(dir, found)| {
        let assigned = survey.registration(found).and_then(|partition| partition.directory(node_id));
        let is_assigned = assigned.is_some() && assigned == dir.meta_properties().and_then(|meta| meta.directory_id);
        found.kind == PartitionDirKind::Future && is_assigned
    });
    let moving: BTreeSet<_> = futures.map(|(_, found)| &found.topic_partition).collect();
    let (checkpointed, is_clean) = (survey.checkpointed(), survey.has_stopped_cleanly());

    let is_here = |id| dirs.iter().any(|dir| dir.meta_properties().is_some_and(|meta| meta.directory_id == Some(id)));
    let has_existed = |name: &TopicPartition, partition: &PartitionRegistration| {
        checkpointed.contains(name)
            || partition.directory(node_id).is_some_and(|id| kafka_uuid::is_usable(id) && !is_here(id))
    };

    let [mut other_id, mut lost, mut copied] = <[Names; 3]>::default();
    for (name, partition) in survey.missing().filter(|(name, _)| !moving.contains(name)) {
        let is_alone = partition.replicas.len() == 1;
        if of_other_topics.contains(&name) {
            // Otherwise the topic was deleted and created again just before the crash.
            if is_clean || partition.partition_epoch > 0 {
                other_id.add(name);
            }
        } else if is_clean || (is_alone && has_existed(&name, partition)) {
            lost.add(name);
        } else if !is_alone {
            copied.add(name);
        }
    }

    other_id.refuse(
        findings,
        "These in-sync replicas have a different topic id on disk than in the metadata",
        "Check that the metadata log is the newest one of this cluster. If it is, start Kafka once and shut it down \
         cleanly",
    );
    lost.refuse(
        findings,
        "These in-sync replicas are missing from the log dirs",
        "Check that log.dirs lists all of Kafka's directories. To continue without the records of the missing \
         replicas, start Kafka once and shut it down cleanly",
    );
    copied.warn(findings, "These replicas are missing from the log dirs, and will be copied from other brokers");
}
