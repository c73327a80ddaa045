//! WriteTxnMarkers (key 27): ends transactions in this broker's partitions. Coordinators and `kafka-transactions abort`
//! send it.
//!
//! Versions 0-2: v1 flexible, v2 the transaction version of each marker (KIP-1228). Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::context::Context;
use super::support::audit;
use super::support::permission::OnCluster;
use crate::coordinators::Marker;

pub(super) async fn handle(
    context: &Context<'_>,
    request: WriteTxnMarkersRequest,
    alter: OnCluster,
    cluster_action: OnCluster,
) -> WriteTxnMarkersResponse {
    let allowed = if alter.allows(context) { Ok(()) } else { cluster_action.check(context) };
    if is_of_coordinator(context.client_id) && cluster_action.allows(context) {
        return write(context, request, allowed).await;
    }
    Box::pin(audit::around(context, request, |request| write(context, request, allowed))).await
}

/// Milena's coordinators send their broker id as the client id, and Kafka's send `broker-ID-txn-marker-sender`.
fn is_of_coordinator(client_id: &str) -> bool {
    client_id.parse::<i32>().is_ok() || client_id.ends_with("-txn-marker-sender")
}

async fn write(
    context: &Context<'_>,
    request: WriteTxnMarkersRequest,
    allowed: Result<(), ResponseError>,
) -> WriteTxnMarkersResponse {
    let mut markers = request.markers;
    // As in Kafka, the response omits a topic or a marker without partitions.
    markers.retain_mut(|marker| {
        marker.topics.retain(|topic| !topic.partition_indexes.is_empty());
        !marker.topics.is_empty()
    });

    let written = match allowed {
        Ok(()) => context.node.coordinators.markers.write_all(markers.iter().flat_map(by_partition)).await,
        Err(_) => Vec::new(),
    };
    let mut outcomes = written.into_iter().chain(std::iter::repeat(allowed));

    let mut results: Vec<WritableTxnMarkerResult> = Vec::with_capacity(markers.len());
    for marker in markers {
        let result = marker_result(marker, &mut outcomes);
        // A producer has one result, however many markers name it.
        match results.iter_mut().find(|known| known.producer_id == result.producer_id) {
            Some(known) => known.topics.extend(result.topics),
            None => results.push(result),
        }
    }
    WriteTxnMarkersResponse { markers: results }
}

fn by_partition(marker: &WritableTxnMarker) -> Box<dyn Iterator<Item = Marker<'_>> + Send + '_> {
    let producer = ProducerIdAndEpoch { producer_id: marker.producer_id, producer_epoch: marker.producer_epoch };
    let result = if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort };
    let end = EndTransactionMarker { result, coordinator_epoch: marker.coordinator_epoch };
    let transaction_version = i16::from(marker.transaction_version);
    let number = Some(marker.transaction_number).filter(|number| *number >= 0);
    Box::new(marker.topics.iter().flat_map(move |topic| {
        topic.partition_indexes.iter().enumerate().map(move |(position, &index)| {
            let leadership = topic.leader_epochs.get(position).map(|leader_epoch| (topic.topic_id, *leader_epoch));
            Marker {
                topic: &topic.name,
                index,
                producer,
                end,
                transaction_version,
                number,
                leadership,
                is_of_coordinator: number.is_some(),
            }
        })
    }))
}

/// The result of one marker. It takes one item of `outcomes` for each partition.
fn marker_result(
    marker: WritableTxnMarker,
    outcomes: &mut impl Iterator<Item = Result<(), ResponseError>>,
) -> WritableTxnMarkerResult {
    let topics = marker.topics.into_iter().map(|topic| {
        let results = topic.partition_indexes.into_iter().zip(&mut *outcomes).map(|(index, written)| {
            let error_code = written.map_or_else(|error| error.code(), |()| 0);
            WritableTxnMarkerPartitionResult { partition_index: index, error_code }
        });
        WritableTxnMarkerTopicResult { name: topic.name, partitions: results.collect() }
    });
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
}
