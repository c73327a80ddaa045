//! Checks log dirs for failures and for free disk space.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use milena_client::{Client, brokers, check};
use milena_utils::text::binary_size;
use tokio::time::Instant;

use super::{layout::Layout, query_brokers};
use crate::{
    kinds,
    report::{Observations, Report, tool, word},
};

/// A disk counts as full if its free space is below both 1 % and this size, which is the default segment size.
const FULL_BYTES: i64 = 1 << 30;

/// The log dirs of the brokers at one moment.
pub(super) struct Sample {
    pub(super) taken: Instant,
    pub(super) responses: Vec<(i32, Vec<DescribeLogDirsResult>)>,
}

impl Sample {
    pub(super) fn log_dirs(&self) -> impl Iterator<Item = (i32, &DescribeLogDirsResult)> {
        self.responses.iter().flat_map(|(id, log_dirs)| log_dirs.iter().map(|log_dir| (*id, log_dir)))
    }
}

pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    tiered: &BTreeSet<String>,
    free_percent: u8,
    report: &mut Report,
) -> Sample {
    let (responses, mut gaps) =
        query_brokers(client, layout, async |client, id| brokers::log_dirs(client, id).await).await;

    let mut seen = Observations::default();
    for (id, log_dirs) in &responses {
        if log_dirs.iter().any(|log_dir| log_dir.error_code == 0 && log_dir.total_bytes <= 0) {
            gaps.push(format!("broker {id} does not report the size of its disks"));
        }
        for log_dir in log_dirs {
            judge(&mut seen, *id, log_dir, tiered, &layout.mirrored, free_percent);
        }
    }
    report.add("disks", seen.findings(), gaps);
    Sample { taken: Instant::now(), responses }
}

fn judge(
    seen: &mut Observations,
    broker: i32,
    log_dir: &DescribeLogDirsResult,
    tiered: &BTreeSet<String>,
    mirrored: &BTreeSet<String>,
    free_percent: u8,
) {
    let location = format!("{} on broker {broker}", log_dir.log_dir);
    if let Err(error) = check(log_dir.error_code, None) {
        return seen.add(&kinds::LOG_DIR_OFFLINE, format!("{location}: {error}"), []);
    }

    let (free, total) = (log_dir.usable_bytes, log_dir.total_bytes);
    let is_below = |percent: u8| total > 0 && i128::from(free) * 100 < i128::from(total) * i128::from(percent);
    let kind = if is_below(1) && free < FULL_BYTES {
        &kinds::DISK_FULL
    } else if is_below(free_percent) {
        &kinds::DISK_NEARLY_FULL
    } else {
        return;
    };

    let sizes = log_dir.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition_size);
    let (own, used) = (sizes.fold(0, i64::saturating_add), total.saturating_sub(free));
    let largest = largest_topic(log_dir);
    let hint = largest.map(|(topic, bytes)| format!("; the largest topic is {topic} with {}", size(bytes)));
    let hint = format!("{}; all topics together use {}", hint.unwrap_or_default(), size(own));
    // A lower retention deletes records, and does not help if other files fill the disk.
    // A mirrored topic has only its local retention.
    let has_retention = |topic: &str| tiered.contains(topic) || !mirrored.contains(topic);
    let command = largest.filter(|(topic, _)| own >= used / 2 && has_retention(topic)).map(|(topic, _)| {
        // A `retention.ms` that frees the disk would first delete all of the topic's data in remote storage.
        let key = if tiered.contains(topic) { "local.retention.ms" } else { "retention.ms" };
        tool("configs", format_args!("--alter --topic {} --add-config {key}=MILLISECONDS", word(topic)))
    });
    seen.add(kind, format!("{location} has {} of {} free{hint}", size(free), size(total)), command);
}

/// Returns the largest topic and its size. Ignores internal topics, whose retention must not change.
fn largest_topic(log_dir: &DescribeLogDirsResult) -> Option<(&str, i64)> {
    let mut topics: BTreeMap<&str, i64> = BTreeMap::new();
    for topic in log_dir.topics.iter().filter(|topic| !topic.name.starts_with("__")) {
        let bytes = topics.entry(&topic.name).or_default();
        *bytes = topic.partitions.iter().fold(*bytes, |sum, partition| sum.saturating_add(partition.partition_size));
    }
    topics.into_iter().min_by_key(|(_, bytes)| Reverse(*bytes))
}

pub(super) fn size(bytes: i64) -> String {
    binary_size(bytes.max(0) as u64)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};
    use milena_client::topic_name;

    use super::*;
    use crate::report::ids;

    #[track_caller]
    fn check(free: i64, total: i64, expected: &[&str]) {
        let mut seen = Observations::default();
        judge(
            &mut seen,
            1,
            &DescribeLogDirsResult::default().with_usable_bytes(free).with_total_bytes(total),
            &BTreeSet::new(),
            &BTreeSet::new(),
            10,
        );
        assert_eq!(ids(&seen.findings()), expected);
    }

    #[test]
    fn a_lower_retention_is_proposed_only_if_topics_fill_the_disk() {
        let commands = |bytes, mirrored: &[&str]| {
            let mirrored = mirrored.iter().map(|topic| (*topic).to_owned()).collect();
            let partitions = vec![DescribeLogDirsPartition::default().with_partition_size(bytes)];
            let topics = vec![DescribeLogDirsTopic::default().with_name(topic_name("t")).with_partitions(partitions)];
            let log_dir =
                DescribeLogDirsResult::default().with_usable_bytes(0).with_total_bytes(100).with_topics(topics);
            let mut seen = Observations::default();
            judge(&mut seen, 1, &log_dir, &BTreeSet::new(), &mirrored, 10);
            seen.findings().remove(0).commands
        };
        assert_eq!(commands(49, &[]), [""; 0]);
        assert_eq!(commands(50, &["t"]), [""; 0]);
        assert_eq!(
            commands(50, &[]),
            ["milena configs $SERVERS --alter --topic t --add-config retention.ms=MILLISECONDS"]
        );
    }

    #[test]
    fn a_disk_is_judged_by_its_free_share() {
        check(100, 1_000, &[]);
        check(99, 1_000, &["disk-nearly-full"]);
        check(9, 1_000, &["disk-full"]);
        check(FULL_BYTES, i64::MAX, &["disk-nearly-full"]);
        check(-1, -1, &[]);
    }
}
