//! Logs a leader's ISR changes, with the messages of Kafka's `Partition`.

use std::time::Duration;

use milena_metadata::line_limit::LineLimit;
use milena_metadata::{MetadataDelta, PartitionRegistration};

/// Logs the ISR changes of the partitions that one broker leads, whether the broker or the controller initiated them.
#[derive(Debug, Default)]
pub(crate) struct IsrLog {
    shrinks: LineLimit,
    expansions: LineLimit,
}

/// A topic, a partition index, and the partition's state before and after the change.
type Change<'a> = (&'a str, i32, &'a PartitionRegistration, &'a PartitionRegistration);

impl IsrLog {
    pub(crate) fn write(&mut self, node_id: i32, delta: &MetadataDelta, now: Duration) {
        let changes = delta.topics.changed.values().flat_map(|topic| {
            topic.partitions.iter().filter_map(move |index| -> Option<Change<'_>> {
                Some((
                    &topic.after.name,
                    *index,
                    topic.before.partitions.get(index)?,
                    topic.after.partitions.get(index)?,
                ))
            })
        });
        // The first leader after an outage has no ISR to change.
        let led = changes.filter(|(_, _, before, after)| after.leader == node_id && !before.isr.is_empty());
        let (shrinks, mut expansions): (Vec<_>, Vec<_>) =
            led.partition(|(_, _, before, after)| !only_in(before, after).is_empty());
        expansions.retain(|(_, _, before, after)| !only_in(after, before).is_empty());

        let mut lines = self.shrinks.lines(now, "ISR shrinks", &shrinks, line);
        lines.extend(self.expansions.lines(now, "ISR expansions", &expansions, line));
        for line in lines {
            tracing::info!(target: "kafka.cluster.Partition", "{line}");
        }
    }
}

fn line((topic, index, before, after): &Change<'_>) -> String {
    let (from, to, gone) = (list(&before.isr), list(&after.isr), only_in(before, after));
    let change = if gone.is_empty() {
        format!("Expanding ISR from {from} to {to}")
    } else {
        format!("Shrinking ISR from {from} to {to}. Out of sync replicas: {}", list(&gone))
    };
    let (broker, version) = (after.leader, after.partition_epoch);
    format!(
        "[Partition {topic}-{index} broker={broker}] {change}. ISR updated to {to} and version updated to {version}"
    )
}

/// The members of one ISR that the other lacks.
fn only_in(one: &PartitionRegistration, other: &PartitionRegistration) -> Vec<i32> {
    one.isr.iter().copied().filter(|id| !other.isr.contains(id)).collect()
}

fn list(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
