//! Ends the waits that only an operator can end after records are lost, as the brokers' messages advise.
//!
//! These tasks run until the end of a simulation, beside the operator's other jobs.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    ApiKey, DescribeProducersRequest, DescribeProducersResponse, TopicName, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::ConfigResourceType;
use milena_metadata::image::REMOVAL_PAUSED;
use milena_protocol::TopicPartition;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::configs::alter_resource;
use crate::produce;

const PAUSE: Duration = Duration::from_secs(1);
const ACCEPT_LOSS: &str = "remote.log.accept.loss";

/// Aborts the transactions that the leaders of [`produce::TOPIC`] hold, because their markers may be lost.
pub(crate) async fn abort_held_transactions(cluster: Arc<Cluster>) {
    loop {
        sleep(PAUSE).await;
        for broker in 1..=cluster.world.brokers {
            for index in 0..produce::PARTITIONS {
                let held = cluster.replica(broker, produce::TOPIC, index).map(|it| it.undecided_transactions());
                for transaction in held.unwrap_or_default() {
                    // A coordinator that has lost the producer never responds about it.
                    if transaction.is_checked || cluster.trouble_left().is_zero() {
                        let name = TopicPartition::new(produce::TOPIC, index);
                        end_transaction(broker, &name, transaction.first_offset, false).await;
                    }
                }
            }
        }
    }
}

/// Runs `milena transactions commit` or `abort` once, for the transaction that begins at `first_offset`.
pub(crate) async fn end_transaction(leader: i32, name: &TopicPartition, first_offset: i64, commits: bool) {
    let code = write_marker(leader, name, first_offset, commits).await;
    let verb = if commits { "commits" } else { "aborts" };
    tracing::info!("OPERATOR {verb} the transaction at offset {first_offset} of {name}: {code:?}");
}

/// Returns the marker's error code, or `None` without a response or an open transaction.
async fn write_marker(leader: i32, name: &TopicPartition, first_offset: i64, commits: bool) -> Option<i16> {
    let mut client = produce::client(3);
    let topic = TopicName(StrBytes::from_string(name.topic.to_string()));
    let described = TopicRequest::default().with_name(topic.clone()).with_partition_indexes(vec![name.partition]);
    let request = DescribeProducersRequest::default().with_topics(vec![described]);
    let response: DescribeProducersResponse = client.call(leader, ApiKey::DescribeProducers, 0, &request).await.ok()?;
    let producers = &response.topics.first()?.partitions.first()?.active_producers;
    let open = producers.iter().find(|producer| producer.current_txn_start_offset == first_offset)?;

    let marked = WritableTxnMarkerTopic::default().with_name(topic).with_partition_indexes(vec![name.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(open.producer_id)
        .with_producer_epoch(open.producer_epoch as i16)
        .with_coordinator_epoch(open.coordinator_epoch.max(0))
        .with_transaction_result(commits)
        .with_topics(vec![marked]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let response: WriteTxnMarkersResponse = client.call(leader, ApiKey::WriteTxnMarkers, 1, &request).await.ok()?;
    Some(response.markers.first()?.topics.first()?.partitions.first()?.error_code)
}

/// Lets a leader skip segments that were removed by hand during their upload. It waits until the faults are over, because
/// a replica may still return with the records.
pub(crate) async fn give_up_unfinished_uploads(cluster: Arc<Cluster>) {
    let defaults = (ConfigResourceType::Broker, "");
    let mut has_consented = false;
    loop {
        sleep(PAUSE).await;
        if !cluster.trouble_left().is_zero() {
            continue;
        }

        if let Some(consent) = requested_consent(&cluster) {
            alter_resource(&mut produce::client(3), 1, defaults, &[ACCEPT_LOSS], Some(&consent)).await;
            has_consented = true;
        }
        // The leader's next commit pauses the removal of objects.
        if has_consented && cluster.image().is_some_and(|image| image.is_removal_paused()) {
            alter_resource(&mut produce::client(3), 1, defaults, &[REMOVAL_PAUSED], None).await;
        }
    }
}

/// The value that a leader asks for, if it waits for a chunk. An unreadable manifest must come back by itself.
fn requested_consent(cluster: &Cluster) -> Option<String> {
    cluster.nodes().find_map(|node| {
        let error = milena_replica::tiering::describe(&node.base)?.error;
        let (_, consent) = error.rsplit_once(&format!("{ACCEPT_LOSS}="))?;
        error.contains(".log, whose upload").then(|| consent.to_owned())
    })
}
