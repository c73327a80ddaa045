//! A cluster of processes, its network and its clients: the shared parts of all commands that run several nodes under load.

pub(crate) mod changes;
pub(crate) mod clients;
mod java;
pub(crate) mod large;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod proxy;
pub(crate) mod records;
pub(crate) mod transactions;

use std::path::PathBuf;

use rand::rngs::SmallRng;

use crate::{Outcome, cluster::Config, crash_groups};
use clients::Clients;
use nodes::Nodes;

/// Of each topic.
pub(crate) const PARTITIONS: i32 = crash_groups::PARTITIONS;
pub(crate) const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
/// Gives logs a past within seconds: segments roll, retention deletes, and tombstones and markers expire.
pub(crate) const PAST: Config = &[
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "500"),
    ("log.roll.ms", "2000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("log.cleaner.backoff.ms", "300"),
    ("log.cleaner.delete.retention.ms", "1000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    // The cleaner's map holds some forty keys.
    ("log.cleaner.dedupe.buffer.size", "2000000"),
    ("log.cleaner.io.buffer.load.factor", "0.0005"),
];
/// With this, the metadata log keeps only the last few changes.
pub(crate) const FREQUENT_SNAPSHOTS: (&str, &str) = ("metadata.log.max.record.bytes.between.snapshots", "4096");

/// The folder for results, and for the logs and data of failed clusters.
pub(crate) fn results() -> PathBuf {
    crate::cluster::keep_dir("cluster-faults")
}

/// Keeps the logs and the data of a failed cluster under this name.
pub(crate) fn keep_if_failed(outcome: Outcome, nodes: &mut Nodes<'_>, name: &str) -> Outcome {
    outcome.map_err(|error| {
        let kept = results().join(name);
        match nodes.keep(&kept) {
            Ok(()) => format!("{error}\n    logs and data: {}", kept.display()).into(),
            Err(not_kept) => format!("{error}\n    logs and data are lost: {not_kept}").into(),
        }
    })
}

/// Stops clients and nodes once all is whole, and checks what they saw and what the replicas hold. Returns a summary.
pub(crate) fn judge(nodes: &mut Nodes<'_>, clients: Clients, random: &mut SmallRng) -> Outcome<String> {
    nodes.until_whole(clients.all_topics())?;
    let topics = clients.topics();
    topics.iter().try_for_each(|topic| nodes.end_local_retention(topic))?;
    let summary = clients.finish(nodes, random)?;
    // The session of a broker that was cut off may have ended only now.
    nodes.until_whole(topics)?;
    nodes::ids().try_for_each(|id| nodes.stop(id))?;
    topics.iter().try_for_each(|topic| nodes.compare_logs(topic, PARTITIONS))?;
    Ok(summary)
}
