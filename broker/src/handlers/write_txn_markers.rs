//! WriteTxnMarkers (key 27): end transactions in partitions of this broker; from coordinators and `kafka-transactions abort`.
//!
//! Versions 0-2: v1 flexible, v2 the transaction version of each marker (KIP-1228). Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::WriteTxnMarkersResponse;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use milena_coordinator::ProducerIdAndEpoch;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::messages::write_txn_markers::{TxnMarker, decode_request, encode_response};

use super::context::Context;
use super::outcome::HasOutcome as _;
use super::permission::OnCluster;
use super::{Reply, at_floor, encode, encode_with};
use crate::coordinators::Marker;

pub(super) async fn handle(
    context: &Context<'_>,
    body: BytesMut,
    alter: OnCluster,
    cluster_action: OnCluster,
) -> Reply {
    let decoded = at_floor(context, body).and_then(|(mut body, version)| {
        decode_request(&mut body, version).map_err(|error| Reply::Close(error.to_string()))
    });
    let mut markers = match decoded {
        Ok(markers) => markers,
        Err(reply) => return reply,
    };
    let allowed = if alter.allows(context) { Ok(()) } else { cluster_action.check(context) };
    // Kafka knows partitions only: a topic or a marker that names none has no row.
    markers.retain_mut(|TxnMarker { marker, .. }| {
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
        let result = answer(marker, &mut outcomes);
        // A producer has one row, however many markers name it.
        match results.iter_mut().find(|known| known.producer_id == result.producer_id) {
            Some(known) => known.topics.extend(result.topics),
            None => results.push(result),
        }
    }
    let (head, response) = (context.head(), WriteTxnMarkersResponse::default().with_markers(results));
    if head.version < 1 {
        return encode(head, &response);
    }
    encode_with(head, 0, response.outcome(), |frame| encode_response(frame, &response, head.version))
}

fn by_partition(
    TxnMarker { marker, transaction_version }: &TxnMarker,
) -> Box<dyn Iterator<Item = Marker<'_>> + Send + '_> {
    let producer = ProducerIdAndEpoch { producer_id: marker.producer_id.0, producer_epoch: marker.producer_epoch };
    let result = if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort };
    let end = EndTransactionMarker { result, coordinator_epoch: marker.coordinator_epoch };
    let transaction_version = i16::from(*transaction_version);
    Box::new(marker.topics.iter().flat_map(move |topic| {
        let indexes = topic.partition_indexes.iter();
        indexes.map(move |index| Marker { topic: &topic.name, index: *index, producer, end, transaction_version })
    }))
}

/// The rows of one marker, with the next `outcomes`.
fn answer(
    TxnMarker { marker, .. }: TxnMarker,
    outcomes: &mut impl Iterator<Item = Result<(), ResponseError>>,
) -> WritableTxnMarkerResult {
    let topics = marker.topics.into_iter().map(|topic| {
        let rows = topic.partition_indexes.into_iter().zip(&mut *outcomes).map(|(index, written)| {
            let error_code = written.map_or_else(|error| error.code(), |()| 0);
            WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(error_code)
        });
        WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(rows.collect())
    });
    WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
}
