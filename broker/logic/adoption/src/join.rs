//! Checks that a broker can run under the controllers of a running Kafka, and that it can stop doing so.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_protocol::{TopicIdPartition, TopicPartition};
use milena_storage::LogDir;
use milena_storage::log_dir::PartitionDir;

use crate::names::Names;
use crate::release::KAFKA_3_9;
use crate::survey::{Survey, findings_of, refuse_duplicates};
use crate::{Blocker, Findings, adopt, release};

/// The features of a Milena cluster that a joined broker lacks.
pub const OFF_WHILE_JOINED: [&str; 5] = [
    "scrubbing, automatic repairs and \"milena verify\"",
    "the check that another replica has the records before a reassigned log is deleted",
    "tombstones that wait for all replicas",
    "the election of the best log, and fast failover",
    "mirrors, tiered storage and the schema registry",
];

/// The checks of a release that need the metadata.
const NEED_METADATA: [&str; 4] = [
    "whether Kafka could elect a replica whose log is missing or incomplete",
    "whether Kafka would delete or rename a log that it does not expect on this node",
    "whether a log is newer than the metadata",
    "whether the broker has dynamic configs for TLS or SASL",
];

/// Finds the reasons why a broker cannot join a cluster with this metadata.
pub fn check(image: &MetadataImage) -> Findings {
    let (mut findings, level) = (adopt::check(image), image.features.metadata_version());
    if level < KAFKA_3_9 {
        findings.refusals.push(Blocker::new(
            format!("metadata.version is {level}, but joining needs {KAFKA_3_9} or higher"),
            "Run Kafka 3.9 or newer, and upgrade metadata.version with \
             \"kafka-features.sh --bootstrap-server HOST:PORT upgrade --metadata 3.9\"",
        ));
    }
    findings
}

/// The replicas that this broker has reported as offline, of partitions with other replicas.
fn withheld(image: &MetadataImage, node_id: i32) -> impl Iterator<Item = (TopicPartition, &PartitionRegistration)> {
    let is_offline = move |partition: &PartitionRegistration| {
        let location = image.brokers.get(node_id).zip(partition.directory(node_id));
        partition.replicas.len() > 1
            && location.is_some_and(|(broker, directory)| !broker.has_online_directory(directory))
    };
    image.topics.iter().filter(|topic| !image.is_tiered(&topic.name)).flat_map(move |topic| {
        let offline = topic.partitions.iter().filter(move |(_, partition)| is_offline(partition));
        offline.map(|(index, partition)| (TopicPartition::new(Arc::clone(&topic.name), *index), &**partition))
    })
}

/// Refuses to end the joined mode while the broker keeps a replica from being elected. Neither Kafka's broker nor Milena's
/// controller would know of its loss.
pub fn check_withheld(image: &MetadataImage, node_id: i32) -> Findings {
    let mut findings = Findings::default();
    let electable = withheld(image, node_id).filter(|(_, partition)| partition.counts_on(node_id));
    electable.map(|(name, _)| name).collect::<Names>().refuse(
        &mut findings,
        "These replicas have failed or lost records, and could be elected afterwards",
        "Run Milena with adoption.join=true until the replicas are in sync or reassigned, and then shut it down cleanly",
    );
    findings
}

/// Finds the reasons why the log dirs of a joined broker cannot be released to Kafka.
pub fn check_release(image: &MetadataImage, node_id: i32, dirs: &[LogDir]) -> Findings {
    let mut findings = release::check_dirs(image, dirs);
    findings.refusals.extend(check_withheld(image, node_id).refusals);

    // Kafka's fetches would not fill a hole. The replica would join the ISR, and as the leader make the others delete records.
    let has_log = |name: &TopicPartition| {
        dirs.iter().any(|dir| dir.disk().exists(&dir.path().join(name.to_string())).unwrap_or(true))
    };
    let incomplete = withheld(image, node_id).filter(|(name, it)| !it.counts_on(node_id) && has_log(name));
    let [mut followers, mut leaderless] = <[Names; 2]>::default();
    for (name, partition) in incomplete {
        if partition.has_leader() { &mut followers } else { &mut leaderless }.add(name);
    }
    followers.refuse(
        &mut findings,
        "These replicas have failed or lack records, and Kafka would take their logs for complete",
        "Move their directories out of the log dirs. Kafka then copies the partitions from their leaders",
    );
    leaderless.refuse(
        &mut findings,
        "These replicas have failed or lack records, and may be the last copies, because their partitions have no leader",
        "Keep their directories. Run Milena with adoption.join=true, and follow \"milena recover-partitions\"",
    );
    findings
}

/// Runs the checks of [`check_release`] that need no metadata.
///
/// `doubted` has the topic id and partition index of each corrupt or stale replica. `doubted_file` names the file that lists them.
pub fn check_release_locally(dirs: &[LogDir], doubted: &[TopicIdPartition], doubted_file: &str) -> Findings {
    findings_of(|findings| {
        let no_metadata = MetadataImage::empty();
        let survey = Survey::of(&no_metadata, -1, dirs)?;
        release::check_entries(&survey, findings);

        let logs = survey.strays.iter().map(|(_, found)| found);
        let mut names = BTreeSet::new();
        let duplicates = logs.clone().filter(|found| !names.insert(&found.topic_partition));
        refuse_duplicates(duplicates, findings);

        let is_doubted = |found: &&PartitionDir| {
            found
                .topic_id
                .is_some_and(|id| doubted.contains(&TopicIdPartition::new(id, found.topic_partition.partition)))
        };
        logs.filter(is_doubted).map(|found| found.path.display()).collect::<Names>().refuse(
            findings,
            "These logs are corrupt or may lack records, and Kafka would take them for complete",
            &format!(
                "If another broker leads such a partition, move its directory out of the log dirs. If the directory \
                 is the last copy, keep it, and remove the file {doubted_file} from each log dir"
            ),
        );

        findings.warnings.push(format!("Not checked without the metadata: {}", NEED_METADATA.join("; ")));
        Ok(())
    })
}
