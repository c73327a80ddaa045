//! The active controller looks for partitions that need an unclean election every `unclean.leader.election.interval.ms`.
//!
//! As in Kafka, switching `unclean.leader.election.enable` on elects no leader before that. The controller logs each unclean election.

use std::{collections::BTreeMap, time::Duration};

use milena_metadata::{MetadataImage, Record, line_limit::LineLimit};
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(5);

const LOGGER: &str = "org.apache.kafka.controller.ReplicationControlManager";

/// The election of a replica that was neither in sync nor eligible.
pub(crate) struct UncleanElection {
    partition: String,
    leader: i32,
    /// Whether the leader is known to have the best of all logs.
    is_best: bool,
}

impl UncleanElection {
    /// The election in a record that is to be applied to `image`.
    pub(crate) fn of(image: &MetadataImage, record: &Record) -> Option<Self> {
        let Record::PartitionChange(change) = record else { return None };
        let topic = image.topics.by_id(change.topic_id)?;
        let before = topic.partitions.get(&change.partition_id)?;
        (change.is_partial_election || before.is_unclean_leader(change.leader)).then(|| Self {
            partition: format!("{}-{}", topic.name, change.partition_id),
            leader: change.leader,
            is_best: !change.is_partial_election && change.directories.is_none(),
        })
    }
}

/// Logs committed elections. Those that may have lost records have a limit of their own, so that the others cannot hide them.
#[derive(Default)]
pub(crate) struct ElectionLog {
    best: LineLimit,
    others: LineLimit,
}

impl ElectionLog {
    pub(crate) fn write(&mut self, elections: Vec<UncleanElection>, now: Duration) {
        let line = |UncleanElection { partition, leader, .. }: &UncleanElection, rest: &str| {
            format!(
                "UNCLEAN partition change for {partition}: setting new leader to {leader} using an unclean election. {rest}"
            )
        };
        let (best, others): (Vec<_>, Vec<_>) = elections.into_iter().partition(|election| election.is_best);

        for text in
            self.best.lines(now, "unclean elections", &best, |it| line(it, "No other replica has a more recent log"))
        {
            tracing::info!(target: LOGGER, "{text}");
        }
        let risk = "An offline replica or disk may have records that this leader does not have";
        for text in self.others.lines(now, "unclean elections", &others, |it| line(it, risk)) {
            tracing::warn!(target: LOGGER, "{text}");
        }
    }
}

/// The time of the check after one at `now`.
pub(crate) fn next_unclean_election(static_config: &BTreeMap<String, String>, now: Instant) -> Option<Instant> {
    let configured = static_config.get("unclean.leader.election.interval.ms");
    now.checked_add(configured.and_then(|value| value.trim().parse().ok()).map_or(INTERVAL, Duration::from_millis))
}
