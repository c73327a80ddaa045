//! Maintains the ISR of the partitions that this broker leads: sends AlterPartition, and checks for lagging followers.
//! Source: `AlterPartitionManager`, `ReplicaManager.maybeShrinkIsr`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::alter_partition_response::PartitionData as PartitionResponse;
use kafka_protocol::messages::{AlterPartitionRequest, BrokerId};
use milena_controller::overtaken;
use milena_partition_core::{AlterPartition, AlterPartitionOutcome, InSyncReplica, Standing};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::node::ReplicaNode;
use crate::replica::partition::Partition;

/// The first and the maximum request timeout. The controller may be paused or slow, so the timeout doubles until it
/// responds.
const TIMEOUT_MIN: Duration = Duration::from_secs(4);
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The pause before a change is requested again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

type Change = (Arc<Partition>, AlterPartition);

/// Sends the leaders' ISR changes, one request at a time. Never returns.
pub(in crate::replication) async fn send_changes(node: Arc<ReplicaNode>) -> Infallible {
    let mut reports = JoinSet::new();
    let (mut number, mut timeout) = (0, TIMEOUT_MIN);
    loop {
        let changes = tokio::select! {
            changes = node.replicas.host().in_sync_changes.next() => changes,
            Some(_) = reports.join_next() => continue,
        };
        number += 1;
        if node.image().is_joined() {
            // Kafka's controller would accept a late copy of a request after it has rejected the next one. Kafka's
            // brokers use this timeout too.
            timeout = TIMEOUT_MAX;
        }
        let outcomes = send_request(&node, number, &changes, timeout).await;
        let has_response = !outcomes.contains(&AlterPartitionOutcome::Unknown);
        timeout = if has_response { TIMEOUT_MIN } else { TIMEOUT_MAX.min(timeout * 2) };
        for ((partition, change), outcome) in changes.into_iter().zip(outcomes) {
            // Use one task for each partition, because a partition may wait for a hung disk.
            reports.spawn(async move {
                partition.on_alter_partition(&change, &outcome).await;
                if outcome == AlterPartitionOutcome::Unknown {
                    sleep(RETRY_BACKOFF).await;
                    partition.update_in_sync_replicas().await;
                }
            });
        }
    }
}

/// Sends one AlterPartition request, and returns the outcome of each change.
async fn send_request(
    node: &ReplicaNode,
    number: u64,
    changes: &[Change],
    timeout: Duration,
) -> Vec<AlterPartitionOutcome> {
    let request = AlterPartitionRequest::default()
        .with_broker_id(BrokerId(node.id))
        .with_broker_epoch(node.broker_epoch)
        .with_topics(changes.iter().map(topic).collect());
    let submitted = node.controller.submit((3, overtaken::number(request, number)), Instant::now() + timeout).await;
    let mut responses = Vec::new();
    match submitted.map(|submitted| submitted.response) {
        Ok(response) if response.error_code == 0 => {
            responses = response.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        }
        Ok(response) => {
            let error = milena_protocol::errors::name(response.error_code);
            tracing::warn!(
                target: "kafka.server.AlterPartitionManager",
                "The controller rejected a request to change in-sync replicas: {error}"
            );
        }
        Err(error) => {
            tracing::debug!(target: "kafka.server.AlterPartitionManager", "no response to a change of the ISR: {error}");
        }
    }
    let mut responses = responses.iter();
    changes.iter().map(|_| responses.next().map_or(AlterPartitionOutcome::Unknown, outcome)).collect()
}

/// Each partition gets its own topic entry, so that the responses are in the order of the changes.
fn topic((partition, change): &Change) -> TopicData {
    let member = |replica: &InSyncReplica| {
        BrokerState::default().with_broker_id(BrokerId(replica.broker_id)).with_broker_epoch(replica.broker_epoch)
    };
    let data = PartitionData::default()
        .with_partition_index(partition.topic_partition.partition)
        .with_leader_epoch(change.leader_epoch)
        .with_partition_epoch(change.partition_epoch)
        .with_new_isr_with_epochs(change.new_isr.iter().map(member).collect());
    TopicData::default().with_topic_id(partition.topic_id).with_partitions(vec![data])
}

fn outcome(response: &PartitionResponse) -> AlterPartitionOutcome {
    match ResponseError::try_from_code(response.error_code) {
        None => AlterPartitionOutcome::Committed {
            leader_epoch: response.leader_epoch,
            partition_epoch: response.partition_epoch,
            isr: response.isr.iter().map(|replica| replica.0).collect(),
        },
        Some(ResponseError::IneligibleReplica | ResponseError::OperationNotAttempted) => {
            AlterPartitionOutcome::NotAttempted
        }
        Some(ResponseError::NotController | ResponseError::RequestTimedOut | ResponseError::UnknownServerError) => {
            AlterPartitionOutcome::Unknown
        }
        Some(_) => AlterPartitionOutcome::Superseded,
    }
}

/// Checks the followers of all partitions that this broker leads: twice in each `replica.lag.time.max.ms`, and whenever
/// a broker changes. Never returns.
pub(in crate::replication) async fn check_followers(node: Arc<ReplicaNode>) -> Infallible {
    let mut late = JoinSet::new();
    loop {
        let lag_time_max_ms = node.settings().replica_lag_time_max_ms;
        tokio::select! {
            () = sleep(Duration::from_millis(lag_time_max_ms.max(2) as u64 / 2)) => {}
            () = node.replicas.host().brokers_changed.notified() => {}
        }

        // This round replaces the tasks that still wait for a busy log.
        late.shutdown().await;
        for partition in node.replicas.all().iter().filter(|it| it.published().standing == Standing::Led) {
            partition.check_followers(&mut late).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_follows_from_the_error_code() {
        let response = |error_code| {
            let isr = vec![BrokerId(1), BrokerId(2)];
            PartitionResponse::default()
                .with_error_code(error_code)
                .with_leader_epoch(3)
                .with_partition_epoch(7)
                .with_isr(isr)
        };
        let committed = AlterPartitionOutcome::Committed { leader_epoch: 3, partition_epoch: 7, isr: vec![1, 2] };
        assert_eq!(outcome(&response(0)), committed);
        assert_eq!(outcome(&response(ResponseError::IneligibleReplica.code())), AlterPartitionOutcome::NotAttempted);
        assert_eq!(outcome(&response(ResponseError::NotController.code())), AlterPartitionOutcome::Unknown);
        assert_eq!(outcome(&response(ResponseError::FencedLeaderEpoch.code())), AlterPartitionOutcome::Superseded);
    }
}
