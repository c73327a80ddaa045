//! Checks the brokers' reports about scrubs, corruption and repairs.

use std::collections::BTreeSet;

use jiff::Timestamp;
use milena_client::{
    activity::Activity,
    verification::{LogProblem, REPAIRS_WINDOW_MS, Repair, ScrubbedPartition, Verdict},
};

use crate::{
    kinds::scrubbing as kinds,
    report::{Finding, Observations, tool, word},
};

/// A disk is reported if it needed at least this many repairs in 30 days. The alert `MilenaDiskNeedsRepairs` has the
/// same number.
const REPAIRS_OF_A_BAD_DISK: usize = 3;

/// The verified partitions, each with the time of its last verification.
pub(super) fn verified(brokers: &[(i32, Activity)]) -> impl Iterator<Item = (String, Timestamp)> {
    let partitions = brokers.iter().flat_map(|(_, activity)| &activity.scrubbing.partitions);
    partitions.filter_map(|it| {
        Some((format!("{}-{}", it.topic, it.partition), Timestamp::from_millisecond(it.verified_ms?).ok()?))
    })
}

pub(super) fn judge(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut seen = Observations::default();
    let time = |time_ms: i64| format!("{:.0}", Timestamp::from_millisecond(time_ms).unwrap_or_default());
    let verify = |topic: &str, index: i32, more: &str| {
        [tool("verify", format_args!("--topic {} --partition {index}{more}", word(topic)))]
    };
    for (id, Activity { scrubbing, now_ms, .. }) in brokers {
        for ScrubbedPartition { topic, partition, verified_ms, verdict, finding } in &scrubbing.partitions {
            let (kind, more) = match verdict {
                Verdict::Equal => continue,
                Verdict::NotSeen => (&kinds::NOT_VERIFIED, ""),
                Verdict::Corrupt => (&kinds::PARTITION_CORRUPT, ""),
                Verdict::Different => (&kinds::REPLICAS_DIFFER, " --prefer BROKER"),
            };
            let last = verified_ms.map_or("never verified".to_owned(), |it| format!("last verified {}", time(it)));
            seen.add(kind, format!("{topic}-{partition}, {last}: {finding}"), verify(topic, *partition, more));
        }
        for LogProblem { topic, partition, reason } in &scrubbing.corrupt {
            let evidence = format!("{topic}-{partition} on broker {id}: {reason}");
            seen.add(&kinds::PARTITION_CORRUPT, evidence, [tool("recover-partitions", "")]);
        }
        for LogProblem { topic, partition, reason } in &scrubbing.kept {
            seen.add(&kinds::OLD_LOG_KEPT, format!("on broker {id}, {reason}"), verify(topic, *partition, ""));
        }
        for LogProblem { topic, partition, reason } in &scrubbing.unverified {
            seen.add(&kinds::OLD_LOG_UNVERIFIED, format!("on broker {id}, {reason}"), verify(topic, *partition, ""));
        }

        let recent =
            scrubbing.repairs.iter().rev().filter(|repair| now_ms.saturating_sub(repair.time_ms) < REPAIRS_WINDOW_MS);
        for Repair { time_ms, topic, partition, reason, .. } in recent {
            seen.add(
                &kinds::REPAIRED,
                format!("{topic}-{partition} on broker {id} at {}: {reason}", time(*time_ms)),
                [],
            );
        }
        for log_dir in scrubbing.repairs.iter().filter_map(|repair| repair.log_dir.as_ref()).collect::<BTreeSet<_>>() {
            let count = scrubbing.repairs.iter().filter(|repair| repair.counts_against(log_dir, *now_ms)).count();
            if count >= REPAIRS_OF_A_BAD_DISK {
                seen.add(
                    &kinds::DISK_NEEDS_REPAIRS,
                    format!("{log_dir} on broker {id} has needed {count} repairs in 30 days"),
                    [],
                );
            }
        }
    }
    seen.findings()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ages_ms: &[i64]) -> Vec<&'static str> {
        let mut activity = Activity { now_ms: 2 * REPAIRS_WINDOW_MS, ..Activity::default() };
        let repair = |age_ms: &i64| Repair {
            time_ms: activity.now_ms - age_ms,
            log_dir: Some("/data".to_owned()),
            ..Repair::default()
        };
        activity.scrubbing.repairs = ages_ms.iter().map(repair).collect();
        let mut ids: Vec<_> = judge(&[(1, activity)]).iter().map(|finding| finding.id).collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn a_disk_is_suspect_after_three_recent_repairs() {
        assert_eq!(ids(&[REPAIRS_WINDOW_MS]), [""; 0]);
        assert_eq!(ids(&[REPAIRS_WINDOW_MS, 2, 1]), ["repaired"]);
        assert_eq!(ids(&[3, 2, 1]), ["disk-needs-repairs", "repaired"]);
    }
}
