//! This broker's reports to the controller:
//! * which log dir holds each partition, which log dirs have failed (KIP-858), and which are cordoned (KIP-1066)
//! * logs that have failed while their log dir works
//! * leaders that have recovered from an unclean election, or need a later epoch
//! * incomplete replicas, and the logs of partitions without a leader
//!
//! A failed log dir takes its partitions offline at once. After the heartbeat that reports it, the controller elects
//! other leaders or leaves the partitions without one, which clients then see in the metadata. Source:
//! `AssignmentsManager`, `BrokerLifecycleManager.propagateDirectoryFailure`.

mod logs;
mod withheld;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_request::{self, BrokerState};
use kafka_protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use kafka_protocol::messages::{AlterPartitionRequest, AssignReplicasToDirsRequest, BrokerHeartbeatRequest, BrokerId};
use milena_metadata::decide::LOG_EPOCH;
use milena_metadata::integrity::IntegrityReport;
use milena_metadata::record::LEADER_RECOVERED;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::node::ReplicaNode;
use crate::replica::pending_reports::Scope;
use crate::replica::placement::NewLeader;
use logs::LogReporter;
use withheld::WithheldWarnings;

/// How long one report may take, and how long to wait after one that failed.
const TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Duration = Duration::from_secs(1);
/// Partitions in one request (`AssignmentsManager.MAX_ASSIGNMENTS_PER_REQUEST` is 2250).
const PARTITIONS_MAX: usize = 2000;

/// Reports until `stop` turns true. Owned by `Broker`.
pub async fn report(node: Arc<ReplicaNode>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = keep_reporting(&node) => {}
    }
}

/// Reports the state of the replicas and the cordoned log dirs to the controller. The broker must stay fenced unless this returns true:
/// the controller could elect a replica that has lost its records, or place a new one in a cordoned log dir.
pub async fn report_at_startup(node: &ReplicaNode) -> bool {
    let deadline = Instant::now() + node.quorum.registration_timeout;
    while !(report_integrity(node, &Scope::ALL).await
        && report_assignments(node, &Scope::ALL).await
        && node.report_cordoned(TIMEOUT).await
        && LogReporter::default().report(node, &Scope::ALL).await)
    {
        if Instant::now() >= deadline || node.controller.failure().is_some() {
            return false;
        }
        tokio::time::sleep(BACKOFF).await;
    }
    true
}

async fn keep_reporting(node: &ReplicaNode) {
    let replicas = &node.replicas;
    let mut failures = replicas.directories().failures();
    let (mut reported, mut logs) = (Vec::new(), LogReporter::default());
    let mut withheld = WithheldWarnings::default();
    let (unreported, mut needs_all) = (&replicas.host().unreported, true);
    loop {
        let failed = replicas.fail_offline_partitions();
        let scope = Some(unreported.take()).filter(|_| !needs_all && failed.is_empty()).unwrap_or(Scope::ALL);
        let mut has_succeeded = report_assignments(node, &scope).await && node.report_cordoned(TIMEOUT).await && {
            let has_new_failure = failed.iter().any(|id| !reported.contains(id));
            !has_new_failure || report_failed_log_dirs(node, failed.clone()).await
        };
        if has_succeeded {
            reported = failed;
        }
        has_succeeded &= report_integrity(node, &scope).await;
        has_succeeded &= report_new_leaders(node, &scope).await;
        has_succeeded &= logs.report(node, &scope).await;
        withheld.log(node);

        needs_all = !has_succeeded || logs.has_reports() || withheld.is_pending();
        tokio::select! {
            () = failures.next() => {}
            () = unreported.added() => {}
            () = tokio::time::sleep(BACKOFF), if needs_all => {}
        }
    }
}

async fn report_failed_log_dirs(node: &ReplicaNode, failed: Vec<Uuid>) -> bool {
    let request = BrokerHeartbeatRequest::default()
        .with_broker_id(BrokerId(node.id))
        .with_broker_epoch(node.broker_epoch)
        .with_current_metadata_offset(node.image().offset)
        .with_offline_log_dirs(failed);
    node.submit((1, request), TIMEOUT).await.is_ok_and(|response| is_final(response.error_code))
}

/// Whether a report with this error need not be repeated. A broker with a stale epoch is never elected.
fn is_final(error_code: i16) -> bool {
    error_code == 0 || error_code == ResponseError::StaleBrokerEpoch.code()
}

/// Reports which replicas of this broker are incomplete. Returns whether the controller has received all reports.
async fn report_integrity(node: &ReplicaNode, scope: &Scope) -> bool {
    for part in node.replicas.integrity_reports(scope).chunks(PARTITIONS_MAX) {
        let request = IntegrityReport::request(node.id, node.broker_epoch, part);
        if node.submit((0, request), TIMEOUT).await.is_err() {
            return false;
        }
    }
    true
}

/// Reports the log dirs of the replicas for which the metadata has another one. Returns false if a report must be
/// repeated.
async fn report_assignments(node: &ReplicaNode, scope: &Scope) -> bool {
    let mut misplaced = node.replicas.misplaced(scope);
    while !misplaced.is_empty() {
        let later = misplaced.split_off(misplaced.len().min(PARTITIONS_MAX));
        let request = AssignReplicasToDirsRequest::default()
            .with_broker_id(BrokerId(node.id))
            .with_broker_epoch(node.broker_epoch)
            .with_directories(by_directory(misplaced));
        if !node.submit((0, request), TIMEOUT).await.is_ok_and(|response| is_final(response.error_code)) {
            return false;
        }
        misplaced = later;
    }
    true
}

/// Reports the leaders that have recovered from an unclean election, and those that need a later epoch. Returns whether
/// none is left.
///
/// Until the controller has the report, it adds no replica to the ISR of a recovering leader, and a leader that needs a
/// later epoch serves no requests.
pub async fn report_new_leaders(node: &ReplicaNode, scope: &Scope) -> bool {
    for part in node.replicas.new_leaders(scope).chunks(PARTITIONS_MAX) {
        let request = AlterPartitionRequest::default()
            .with_broker_id(BrokerId(node.id))
            .with_broker_epoch(node.broker_epoch)
            .with_topics(by_topic(part));
        let Ok(response) = node.submit((3, request), TIMEOUT).await else { return false };
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        if response.error_code != 0 || partitions.any(|partition| partition.error_code != 0) {
            return false;
        }
    }
    // Kafka's controller raises no epoch.
    node.replicas.new_leaders(scope).is_empty()
}

/// The topics of the AlterPartition request. They leave each ISR unchanged.
fn by_topic(leaders: &[NewLeader]) -> Vec<alter_partition_request::TopicData> {
    let in_sync = |replica: &i32| BrokerState::default().with_broker_id(BrokerId(*replica)).with_broker_epoch(-1);
    let mut topics: BTreeMap<Uuid, Vec<alter_partition_request::PartitionData>> = BTreeMap::new();
    for NewLeader { topic_id, index, registration, epoch_ahead } in leaders {
        let mut partition = alter_partition_request::PartitionData::default()
            .with_partition_index(*index)
            .with_leader_epoch(registration.leader_epoch)
            .with_partition_epoch(registration.partition_epoch)
            .with_new_isr_with_epochs(registration.isr.iter().map(in_sync).collect())
            .with_leader_recovery_state(LEADER_RECOVERED);
        if let Some(epoch) = epoch_ahead {
            partition.unknown_tagged_fields.insert(LOG_EPOCH, Bytes::copy_from_slice(&epoch.to_be_bytes()));
        }
        topics.entry(*topic_id).or_default().push(partition);
    }
    let topic =
        |(id, partitions)| alter_partition_request::TopicData::default().with_topic_id(id).with_partitions(partitions);
    topics.into_iter().map(topic).collect()
}

fn by_directory(misplaced: Vec<(Uuid, Uuid, i32)>) -> Vec<DirectoryData> {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
    for (directory, topic, index) in misplaced {
        let partition = PartitionData::default().with_partition_index(index);
        directories.entry(directory).or_default().entry(topic).or_default().push(partition);
    }
    let topics = |topics: BTreeMap<Uuid, Vec<PartitionData>>| {
        topics
            .into_iter()
            .map(|(id, partitions)| TopicData::default().with_topic_id(id).with_partitions(partitions))
            .collect()
    };
    directories
        .into_iter()
        .map(|(id, partitions)| DirectoryData::default().with_id(id).with_topics(topics(partitions)))
        .collect()
}
