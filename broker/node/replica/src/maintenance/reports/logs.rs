//! Tells the controller about the logs of partitions without a leader, so that it can elect the best one.
//!
//! The controller keeps the reports in its memory only. They are repeated until the partition has a leader, which also serves
//! the next active controller.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_metadata::log_report::{LogReport, Loss};
use milena_protocol::LeaderEpoch;
use tokio::time::Instant;
use uuid::Uuid;

use super::{PARTITIONS_MAX, TIMEOUT};
use crate::node::ReplicaNode;
use crate::replica::pending_reports::Scope;

/// Time between repetitions, for each request that they need.
const REPEAT_EVERY: Duration = Duration::from_secs(1);
/// Time between two warnings of partitions that wait for an election.
pub(super) const WARN_EVERY: Duration = Duration::from_secs(30);
/// Delay of the first warning if a log dir is missing, which needs an operator. Otherwise the delay is two session
/// timeouts.
pub(super) const WARN_OF_LOG_DIR_AFTER: Duration = Duration::from_secs(5);

/// Remembers which reports were sent.
#[derive(Debug, Default)]
pub(super) struct LogReporter {
    /// Topic id, index and leader epoch of the reports since the last repetition.
    sent: BTreeSet<(Uuid, i32, LeaderEpoch)>,
    /// `None` while there is nothing to report.
    repeat_at: Option<Instant>,
    warn_at: Option<Instant>,
}

impl LogReporter {
    /// Whether [`LogReporter::report`] must be called again, for all topics, even if nothing changes.
    pub(super) fn has_reports(&self) -> bool {
        self.repeat_at.is_some()
    }

    /// Sends the reports that are new or due again. Returns whether the controller has received all.
    pub(super) async fn report(&mut self, node: &ReplicaNode, scope: &Scope) -> bool {
        // Kafka's controller reads no reports.
        if node.image().is_joined() {
            return true;
        }

        let (mut reports, now) = (node.replicas.log_reports(scope), Instant::now());
        if reports.is_empty() {
            *self = Self::default();
            return true;
        }

        if self.repeat_at.is_none_or(|repeat_at| repeat_at <= now) {
            self.sent.clear();
            self.repeat_at = Some(now + REPEAT_EVERY * reports.len().div_ceil(PARTITIONS_MAX) as u32);
        }
        let misses_log_dir = reports.iter().any(|report| report.loss == Some(Loss::LogDir));
        let delay = if misses_log_dir { WARN_OF_LOG_DIR_AFTER } else { node.quorum.session_timeout * 2 };
        if *self.warn_at.get_or_insert(now + delay) <= now {
            self.warn_at = Some(now + WARN_EVERY);
            warn_of_missing_log_dir(node);
            warn_of_waiting(node, &reports);
        }

        let key = |report: &LogReport| (report.topic_id, report.partition_id, report.leader_epoch);
        reports.retain(|report| !self.sent.contains(&key(report)));
        for part in reports.chunks(PARTITIONS_MAX) {
            let request = LogReport::request(node.id, node.broker_epoch, part);
            if node.submit((0, request), TIMEOUT).await.is_err() {
                return false;
            }
            self.sent.extend(part.iter().map(key));
        }
        true
    }
}

/// Warns that partitions without a leader may be waiting for a missing disk of this broker.
fn warn_of_missing_log_dir(node: &ReplicaNode) {
    let partitions = node.replicas.partitions_that_miss_a_log_dir();
    let (count, Some(example)) = (partitions.len(), partitions.first()) else { return };
    tracing::warn!(
        target: "state.change.logger",
        "{count} partition(s) without a leader, such as {example}, were stored in a log dir that this broker cannot \
         find. That disk may have the last copies of their records. Stop the broker, mount the disk, and start the \
         broker again. If the disk is permanently lost, start all other replicas, and then see what can be saved with \
         milena recover-partitions"
    );
}

/// Names the brokers that the partitions without a leader wait for.
fn warn_of_waiting(node: &ReplicaNode, reports: &[LogReport]) {
    let image = node.image();
    let (mut count, mut example, mut offline) = (0, None, BTreeSet::new());
    for report in reports {
        let Some(topic) = image.topics.by_id(report.topic_id) else { continue };
        let Some(partition) = topic.partitions.get(&report.partition_id).filter(|it| !it.has_leader()) else {
            continue;
        };
        count += 1;
        example.get_or_insert_with(|| format!("{}-{}", topic.name, report.partition_id));
        offline.extend(image.brokers.awaited_by(partition));
    }

    let Some(example) = example else { return };
    let advice = if offline.is_empty() {
        "All their brokers run. See".to_owned()
    } else {
        format!(
            "Their replicas on brokers {offline:?} are offline, and may hold the only copies of some acknowledged \
             records. Start these brokers with all their disks. If you cannot, see"
        )
    };
    tracing::warn!(
        target: "state.change.logger",
        "{count} partition(s) on this broker, such as {example}, are waiting for a leader. {advice} the way out that \
         loses least with: milena recover-partitions --bootstrap-server HOST:PORT"
    );
}
