//! Encodes a shard's records, waits for their commit, and turns a failed append into the client's error.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_coordinator::{CoordinatorRecord, ProducerIdAndEpoch, ValueVersions};
use milena_protocol::record_batch::BATCH_HEADER_BYTES;
use milena_protocol::records::BatchBuilder;
use milena_protocol::{Codec, Level, Timestamp};
use milena_replica::replica::partition::{AccessError, AckWait, AppendFailure, PartitionError};
use milena_storage::AppendError;
use milena_storage::error::ProducerStateError;
use tokio::time::Instant;

/// One batch with all records.
pub(super) fn encode<R: CoordinatorRecord>(
    records: &[R],
    versions: ValueVersions,
    producer: Option<ProducerIdAndEpoch>,
    now: Timestamp,
    codec: Codec,
) -> Result<BytesMut, ResponseError> {
    let mut batch =
        BatchBuilder::with_capacity(BATCH_HEADER_BYTES + 128 * records.len()).compression(codec, Level::DEFAULT);
    if let Some(ProducerIdAndEpoch { producer_id, producer_epoch }) = producer {
        // Nothing checks the sequence. But Kafka's cleaner cannot rewrite a producer's batch that has none.
        batch = batch.producer(producer_id, producer_epoch, 0).transactional(true);
    }

    let mut key = BytesMut::new();
    let mut value = BytesMut::new();
    for record in records {
        key.clear();
        value.clear();
        let written = record.write_key(&mut key).and_then(|()| record.write_value(versions, &mut value));
        let has_value = written.map_err(|error| {
            tracing::warn!(target: "kafka.coordinator", "A coordinator cannot store a record, so a request failed: {error}");
            ResponseError::UnknownServerError
        })?;
        batch.append(now, Some(&key), has_value.then_some(&value), []);
    }
    batch.build().map_err(|_| ResponseError::UnknownServerError)
}

pub(super) async fn committed(wait: AckWait, deadline: Instant) -> Result<(), ResponseError> {
    match tokio::time::timeout_at(deadline, wait.done()).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(ResponseError::NotCoordinator),
        Err(_) => Err(ResponseError::CoordinatorNotAvailable),
    }
}

/// Whether the error is MESSAGE_TOO_LARGE or RECORD_LIST_TOO_LARGE.
pub(super) fn is_too_large(error: &AppendFailure) -> bool {
    matches!(error, AppendFailure::Log(AppendError::Validation(error)) if matches!(error.code(), 10 | 18))
}

/// The client's error for a failed append to the coordinator's partition (`CoordinatorOperationExceptionHelper`).
pub(super) fn to_response_error(error: &AppendFailure) -> ResponseError {
    match error {
        AppendFailure::Partition(PartitionError::Refused(
            AccessError::NotEnoughReplicas | AccessError::UndecidedTransaction,
        ))
        | AppendFailure::Log(AppendError::DiskFull(_)) => ResponseError::CoordinatorNotAvailable,
        AppendFailure::Partition(_)
        | AppendFailure::Log(AppendError::Disk(_) | AppendError::Offline | AppendError::Corrupt(_)) => {
            ResponseError::NotCoordinator
        }
        // The producer was fenced during the call to its transaction coordinator.
        AppendFailure::Log(AppendError::Producer(ProducerStateError::InvalidProducerEpoch(_))) => {
            ResponseError::InvalidProducerEpoch
        }
        // The transaction ended meanwhile.
        AppendFailure::Log(AppendError::Producer(ProducerStateError::InvalidTxnState(_))) => {
            ResponseError::InvalidTxnState
        }
        AppendFailure::Log(error) => {
            tracing::error!(
                target: "kafka.coordinator",
                "An internal topic's log rejected a coordinator's records, so a request failed: {error}. If the \
                 records are too large, raise max.message.bytes of the internal topic"
            );
            ResponseError::UnknownServerError
        }
    }
}
