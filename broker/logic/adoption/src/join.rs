//! Checks that a broker can run under the controllers of a running Kafka, and that it can stop doing so.

use milena_metadata::MetadataImage;
use milena_storage::LogDir;

use crate::names::Names;
use crate::release::KAFKA_3_9;
use crate::{Findings, Refusal, adopt, release};

/// What a joined broker lacks, beside a cluster of Milena nodes.
pub const OFF_WHILE_JOINED: [&str; 5] = [
    "scrubbing, automatic repairs and \"milena verify\"",
    "the check that another replica has the records before a reassigned log is deleted",
    "tombstones that wait for all replicas",
    "the election of the best log, and fast failover",
    "mirrors, tiered storage and the schema registry",
];

/// What forbids joining a cluster with this metadata.
pub fn check(image: &MetadataImage) -> Findings {
    let (mut findings, level) = (adopt::check(image), image.features.metadata_version());
    if level < KAFKA_3_9 {
        findings.refusals.push(Refusal::new(
            format!("metadata.version is {level}, but joining needs {KAFKA_3_9} or higher"),
            "Run Kafka 3.9 or newer, and upgrade metadata.version with \"kafka-features.sh upgrade --metadata 3.9\"",
        ));
    }
    findings
}

/// Refuses to end the joined mode while the broker keeps a replica from being elected. Neither Kafka's broker nor Milena's
/// controller would know of its loss.
pub fn check_withheld(image: &MetadataImage, node_id: i32) -> Findings {
    let (mut findings, mut withheld) = (Findings::default(), Names::default());
    let Some(broker) = image.brokers.get(node_id) else { return findings };
    for topic in image.topics.iter().filter(|topic| !image.is_tiered(&topic.name)) {
        for (index, partition) in topic.partitions.iter().filter(|(_, it)| it.replicas.len() > 1) {
            let is_offline = partition.directory(node_id).is_some_and(|it| !broker.has_online_directory(it));
            if is_offline && partition.counts_on(node_id) {
                withheld.add(format_args!("{}-{index}", topic.name));
            }
        }
    }
    withheld.refuse(
        &mut findings,
        "These replicas have failed or lost records, and could be elected afterwards",
        "Run Milena with adoption.join=true until the replicas are in sync or reassigned, and then shut it down cleanly",
    );
    findings
}

/// What forbids giving the log dirs of a joined broker to Kafka.
pub fn check_release(image: &MetadataImage, node_id: i32, dirs: &[LogDir]) -> Findings {
    let mut findings = release::check_dirs(image, dirs);
    findings.refusals.extend(check_withheld(image, node_id).refusals);
    findings
}
