//! The active controller looks for partitions that need an unclean election every `unclean.leader.election.interval.ms`.
//!
//! As in Kafka, switching `unclean.leader.election.enable` on elects no leader before that. The controller logs each
//! election of a replica that was neither in sync nor eligible.

use std::{collections::BTreeMap, time::Duration};

use milena_metadata::{MetadataImage, Record, line_limit::LineLimit};
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(5);

const LOGGER: &str = "org.apache.kafka.controller.ReplicationControlManager";

/// The election of a replica that was neither in sync nor eligible.
pub(crate) struct UncleanElection {
    partition: String,
    leader: i32,
    basis: Basis,
}

/// What the controller knew about the new leader's log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Basis {
    /// It is the best of all logs.
    BestLog,
    /// It has the records of the witnesses. Other replicas are absent.
    Witnesses,
    /// It may lack committed records.
    Unclean,
}

impl UncleanElection {
    /// The election in a record that is to be applied to `image`.
    pub(crate) fn of(image: &MetadataImage, record: &Record) -> Option<Self> {
        let Record::PartitionChange(change) = record else { return None };
        let topic = image.topics.by_id(change.topic_id)?;
        let before = topic.partitions.get(&change.partition_id)?;

        let integrity = change.integrity.as_ref().unwrap_or(&before.integrity);
        let basis = if integrity.lossy_election_epoch != before.integrity.lossy_election_epoch {
            Basis::Unclean
        } else if change.is_partial_election {
            Basis::Witnesses
        } else if before.is_unclean_leader(change.leader) {
            Basis::BestLog
        } else {
            return None;
        };
        Some(Self { partition: format!("{}-{}", topic.name, change.partition_id), leader: change.leader, basis })
    }

    fn line(&self) -> String {
        let Self { partition, leader, basis } = self;
        match basis {
            Basis::BestLog => format!(
                "Elected broker {leader} as the leader of {partition}, because no other replica has a more recent log"
            ),
            Basis::Witnesses => format!(
                "Elected broker {leader} as the leader of {partition} without the absent replicas, because enough \
                 replicas that were in sync have returned. Start the other brokers with all their disks"
            ),
            Basis::Unclean => format!(
                "UNCLEAN partition change for {partition}: setting new leader to {leader} using an unclean election. \
                 This leader may lack committed records, which an offline replica or disk may still have. When that \
                 replica returns, look for them with \"milena storage aside\""
            ),
        }
    }
}

/// Logs committed elections. Each kind has a limit of its own, so that the others cannot hide those that may have lost records.
#[derive(Default)]
pub(crate) struct ElectionLog {
    best: LineLimit,
    witnessed: LineLimit,
    unclean: LineLimit,
}

impl ElectionLog {
    pub(crate) fn write(&mut self, elections: Vec<UncleanElection>, now: Duration) {
        let (best, others): (Vec<_>, Vec<_>) = elections.into_iter().partition(|it| it.basis == Basis::BestLog);
        let (witnessed, unclean): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| it.basis == Basis::Witnesses);

        for text in self.best.lines(now, "elections", &best, UncleanElection::line) {
            tracing::info!(target: LOGGER, "{text}");
        }
        let mut warnings = self.witnessed.lines(now, "elections", &witnessed, UncleanElection::line);
        warnings.extend(self.unclean.lines(now, "unclean elections", &unclean, UncleanElection::line));
        for text in warnings {
            tracing::warn!(target: LOGGER, "{text}");
        }
    }
}

/// The time of the check after one at `now`.
pub(crate) fn next_unclean_election(static_config: &BTreeMap<String, String>, now: Instant) -> Option<Instant> {
    let configured = static_config.get("unclean.leader.election.interval.ms");
    now.checked_add(configured.and_then(|value| value.trim().parse().ok()).map_or(INTERVAL, Duration::from_millis))
}
