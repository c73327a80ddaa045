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
use super::permission::OnCluster;
use super::{Reply, at_floor, encode, encode_with};

pub(super) async fn handle(
    context: &Context<'_>,
    body: BytesMut,
    alter: OnCluster,
    cluster_action: OnCluster,
) -> Reply {
    let decoded = at_floor(context, body).and_then(|(mut body, version)| {
        decode_request(&mut body, version).map_err(|error| Reply::Close(error.to_string()))
    });
    let markers = match decoded {
        Ok(markers) => markers,
        Err(reply) => return reply,
    };
    let allowed = if alter.allows(context) { Ok(()) } else { cluster_action.check(context) };
    let mut results: Vec<WritableTxnMarkerResult> = Vec::with_capacity(markers.len());
    for mut marker in markers {
        // Kafka knows partitions only: what names none has no row.
        marker.marker.topics.retain(|topic| !topic.partition_indexes.is_empty());
        if marker.marker.topics.is_empty() {
            continue;
        }
        let result = write(context, marker, allowed).await;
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
    encode_with(head, 0, |frame| encode_response(frame, &response, head.version))
}

async fn write(
    context: &Context<'_>,
    TxnMarker { marker, transaction_version }: TxnMarker,
    allowed: Result<(), ResponseError>,
) -> WritableTxnMarkerResult {
    let markers = &context.node.coordinators.markers;
    let producer = ProducerIdAndEpoch { producer_id: marker.producer_id.0, producer_epoch: marker.producer_epoch };
    let result = if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort };
    let end = EndTransactionMarker { result, coordinator_epoch: marker.coordinator_epoch };
    let mut topics = Vec::with_capacity(marker.topics.len());
    for topic in marker.topics {
        let mut rows = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let written = match allowed {
                Ok(()) => markers.write(&topic.name, index, producer, end, transaction_version.into()).await,
                denied => denied,
            };
            rows.push(
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(written.map_or_else(|error| error.code(), |()| 0)),
            );
        }
        topics.push(WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(rows));
    }
    WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics)
}
