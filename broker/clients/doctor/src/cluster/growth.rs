//! Checks whether a disk will become full.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use milena_client::{Client, Error, brokers};
use tokio::time::{Instant, sleep_until};

use super::{
    Scope,
    application::{POLICY, RETENTION, number},
    configs::Known,
    disks::{Sample, size},
    layout::Layout,
    query_brokers,
};
use crate::{
    kinds::symptoms as kinds,
    report::{Finding, Observations},
};

const RETENTION_BYTES: &str = "retention.bytes";
const SEGMENT_BYTES: &str = "segment.bytes";
/// The configs of a topic that these rules read, in addition to those for an application.
pub(super) const TOPIC_KEYS: &[&str] = &[RETENTION_BYTES, SEGMENT_BYTES, "local.retention.bytes", "local.retention.ms"];

/// The times of the later samples: one to detect whether a log grows, and one to measure the rate.
const LOOKS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(3)];
const HOURS_MAX: u8 = 24;
/// A timestamp this far in the future is reported. Brokers accept one hour by default.
const FUTURE_MS: i64 = 2 * 3_600_000;

/// How one topic grows in one log dir.
#[derive(Debug, Default)]
struct Growth {
    /// Bytes per second, and the bytes that retention still allows, for each partition.
    partitions: Vec<(f64, f64)>,
}

impl Growth {
    fn after(&self, seconds: f64) -> f64 {
        self.partitions.iter().map(|(rate, allowed_bytes)| allowed_bytes.min(rate * seconds)).sum()
    }
}

pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    configs: &Known,
    first: &Sample,
    scope: &Scope<'_>,
) -> Result<Vec<Finding>, Error> {
    let mut seen = Observations::default();
    for (id, log_dir) in first.log_dirs() {
        judge_limits(&mut seen, configs, id, log_dir);
    }

    for look in LOOKS.into_iter().filter(|look| *look <= scope.watch) {
        sleep_until(first.taken + look).await;
        let (responses, _) =
            query_brokers(client, layout, async |client, id| brokers::log_dirs(client, id).await).await;
        let second = Sample { taken: Instant::now(), responses };
        let mut filling = Observations::default();
        for (id, log_dir) in second.log_dirs() {
            let before = first.log_dirs().find(|(other, it)| *other == id && it.log_dir == log_dir.log_dir);
            let seconds = second.taken.duration_since(first.taken).as_secs_f64();
            let growths = before.map(|(_, before)| growths(layout, configs, id, (before, log_dir), seconds));
            judge_growth(&mut filling, id, log_dir, &growths.unwrap_or_default());
        }
        if filling.is_empty() {
            break;
        }
        if second.taken >= first.taken + LOOKS[1] {
            seen.append(filling);
            break;
        }
        (scope.on_step)("Measuring how fast the disks fill up");
    }

    let expires = |topic: &str| limit(configs, topic, RETENTION).is_some();
    let later = Timestamp::now().as_millisecond() + FUTURE_MS;
    let times = layout.served().filter(|it| expires(&it.topic)).map(|it| (it.clone(), later)).collect();
    for (partition, offset) in client.offsets(&times).await? {
        if let Ok(offset @ 0..) = offset {
            let evidence = format!(
                "the record at offset {offset} of {partition} has a timestamp more than two hours in the future"
            );
            seen.add(&kinds::TIMESTAMP_IN_FUTURE, evidence, []);
        }
    }
    Ok(seen.findings())
}

/// A retention limit for the local disks, if the topic has one.
fn limit(configs: &Known, topic: &str, key: &str) -> Option<i64> {
    configs.of_topic(topic, POLICY).filter(|policy| policy.contains("delete"))?;
    let local =
        number(configs.of_topic(topic, &format!("local.{key}"))).filter(|it| configs.is_tiered(topic) && *it != -2);
    local.or_else(|| number(configs.of_topic(topic, key))).filter(|limit| *limit >= 0)
}

fn sizes(log_dir: &DescribeLogDirsResult) -> BTreeMap<(&str, i32), i64> {
    let entries = log_dir.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |entry| (topic, entry)));
    entries
        .filter(|(_, entry)| !entry.is_future_key)
        .map(|(topic, entry)| ((topic.name.as_str(), entry.partition_index), entry.partition_size))
        .collect()
}

fn judge_limits(seen: &mut Observations, configs: &Known, broker: i32, log_dir: &DescribeLogDirsResult) {
    let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
    for (topic, _) in sizes(log_dir).into_keys() {
        *counts.entry(topic).or_default() += 1;
    }
    for (topic, count) in counts.into_iter().filter(|_| log_dir.total_bytes > 0) {
        if let Some(bytes) =
            limit(configs, topic, RETENTION_BYTES).filter(|it| it.saturating_mul(count) > log_dir.total_bytes)
        {
            let disk =
                format!("{} on broker {broker}, whose disk size is {}", log_dir.log_dir, size(log_dir.total_bytes));
            let evidence =
                format!("topic {topic} may keep {} per partition, and has {count} replicas in {disk}", size(bytes));
            seen.add(&kinds::RETENTION_EXCEEDS_DISK, evidence, []);
        }
    }
}

/// Measures the growth of each topic. Skips compacted topics and replicas that are catching up, because they do not
/// keep growing.
fn growths<'a>(
    layout: &Layout,
    configs: &Known,
    broker: i32,
    (before, after): (&DescribeLogDirsResult, &'a DescribeLogDirsResult),
    seconds: f64,
) -> BTreeMap<&'a str, Growth> {
    let (before, mut growths) = (sizes(before), BTreeMap::<_, Growth>::new());
    for ((topic, index), bytes) in sizes(after) {
        let partition = layout.topics.get(topic).and_then(|it| it.partitions.get(usize::try_from(index).ok()?));
        let is_steady = partition.is_some_and(|it| it.in_sync_replicas.contains(&broker));
        let Some(earlier) = before.get(&(topic, index)).filter(|it| is_steady && **it < bytes) else { continue };
        if configs.of_topic(topic, POLICY) != Some("delete") {
            continue;
        }

        let rate = bytes.saturating_sub(*earlier) as f64 / seconds;
        let by_time = limit(configs, topic, RETENTION).map_or(f64::INFINITY, |ms| rate * ms as f64 / 1_000.0);
        let kept = limit(configs, topic, RETENTION_BYTES).map_or(by_time, |bytes| by_time.min(bytes as f64));
        let segment = number(configs.of_topic(topic, SEGMENT_BYTES)).unwrap_or(0) as f64;
        growths.entry(topic).or_default().partitions.push((rate, (kept + segment - bytes as f64).max(0.0)));
    }
    growths
}

fn judge_growth(
    seen: &mut Observations,
    broker: i32,
    log_dir: &DescribeLogDirsResult,
    growths: &BTreeMap<&str, Growth>,
) {
    let (free, seconds) = (log_dir.usable_bytes, |hours: u8| f64::from(hours) * 3_600.0);
    let fills =
        |hours: &u8| free >= 0 && growths.values().map(|it| it.after(seconds(*hours))).sum::<f64>() > free as f64;
    let Some(hours) = (1..=HOURS_MAX).find(fills) else { return };
    let largest =
        growths.iter().max_by(|one, other| one.1.after(seconds(hours)).total_cmp(&other.1.after(seconds(hours))));
    if let Some((topic, growth)) = largest {
        let (location, rate) = (format!("{} on broker {broker}", log_dir.log_dir), size(growth.after(60.0) as i64));
        let evidence = format!(
            "{location} has {} free, enough for less than {hours} h; topic {topic} grows fastest, by {rate} per minute",
            size(free)
        );
        seen.add(&kinds::DISK_FILLING, evidence, []);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_fills_only_if_retention_allows_it() {
        let check = |rate: f64, allowed_bytes: f64| {
            let (mut seen, log_dir) =
                (Observations::default(), DescribeLogDirsResult::default().with_usable_bytes(86_400));
            judge_growth(
                &mut seen,
                1,
                &log_dir,
                &[("orders", Growth { partitions: vec![(rate, allowed_bytes); 2] })].into(),
            );
            seen.findings().pop().map(|mut finding| finding.evidence.remove(0))
        };
        assert_eq!(check(0.5, f64::INFINITY), None);
        assert_eq!(check(100.0, 43_200.0), None);
        assert!(check(1.0, 43_201.0).unwrap().contains("for less than 13 h; topic orders"));
    }
}
