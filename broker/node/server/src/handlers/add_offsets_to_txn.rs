//! AddOffsetsToTxn (key 25): names the group whose offsets a transaction will commit.
//!
//! Versions 0-4: v2 PRODUCER_FENCED, v3 flexible, v4 TRANSACTION_ABORTABLE. The request adds the group's partition of
//! `__consumer_offsets` to the transaction. Source: `KafkaApis.handleAddOffsetsToTxnRequest`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::{Partitions, TransactionReply, TransactionRequest};

use super::context::Context;
use super::support::errors::fenced_since;
use super::support::permission::{OnGroup, OnTransactionalId};
use crate::coordinators::{Deferred, OFFSETS_TOPIC};

/// First version that knows PRODUCER_FENCED.
const PRODUCER_FENCED: i16 = 2;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AddOffsetsToTxnRequest,
    write: OnTransactionalId,
    read: OnGroup,
) -> Deferred<AddOffsetsToTxnResponse> {
    let allowed = write.check(context, &request.transactional_id).and_then(|()| read.check(context, &request.group_id));
    if let Err(error) = allowed {
        return Deferred::Now(AddOffsetsToTxnResponse::default().with_error_code(error.code()));
    }

    // Clients look for the group's coordinator only after this request has succeeded.
    context.node.ensure_internal_topic(OFFSETS_TOPIC).await;
    let coordinators = &context.node.coordinators;
    let Some(partition) = coordinators.groups.partition_of(&context.node.image(), &request.group_id) else {
        let error = ResponseError::CoordinatorNotAvailable;
        return Deferred::Now(AddOffsetsToTxnResponse::default().with_error_code(error.code()));
    };
    let transaction_request = TransactionRequest::AddPartitions {
        transactional_id: Arc::from(&**request.transactional_id),
        producer: ProducerIdAndEpoch { producer_id: request.producer_id.0, producer_epoch: request.producer_epoch },
        partitions: Partitions::from([(Arc::from(OFFSETS_TOPIC), [partition].into())]),
        client_transaction_version: 0,
    };
    let version = context.version;
    coordinators.transactions.call(&request.transactional_id, transaction_request).await.map(move |reply| {
        let (Ok(TransactionReply::Error(error)) | Err(error)) = reply else {
            return AddOffsetsToTxnResponse::default();
        };
        AddOffsetsToTxnResponse::default().with_error_code(fenced_since(version, PRODUCER_FENCED, error).code())
    })
}
