//! EndTxn (key 26): commits or aborts a transaction.
//!
//! Versions 0-5: v2 PRODUCER_FENCED, v3 flexible, v4 TRANSACTION_ABORTABLE, v5 the response has the producer's next id
//! and epoch (KIP-890). Source: `KafkaApis.handleEndTxnRequest`, `TransactionCoordinator.handleEndTransaction`.

use std::sync::Arc;

use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::TransactionRequest;
use milena_protocol::control_record::TransactionResult;

use super::context::Context;
use super::support::coordinator_calls::call_for_producer;
use super::support::errors::fenced_since;
use super::support::permission::OnTransactionalId;
use crate::coordinators::Deferred;

/// First version that knows PRODUCER_FENCED.
const PRODUCER_FENCED: i16 = 2;
/// First version with a new epoch for every transaction.
const EPOCH_BUMP: i16 = 5;

pub(super) async fn handle(
    context: &Context<'_>,
    request: EndTxnRequest,
    write: OnTransactionalId,
) -> Deferred<EndTxnResponse> {
    if let Err(error) = write.check(context, &request.transactional_id) {
        return Deferred::Now(EndTxnResponse::default().with_error_code(error.code()));
    }
    let version = context.version;
    let producer = ProducerIdAndEpoch { producer_id: request.producer_id.0, producer_epoch: request.producer_epoch };
    let transaction_request = TransactionRequest::EndTransaction {
        transactional_id: Arc::from(&**request.transactional_id),
        producer,
        result: if request.committed { TransactionResult::Commit } else { TransactionResult::Abort },
        client_transaction_version: if version >= EPOCH_BUMP { 2 } else { 0 },
        new_producer_id: None,
    };
    call_for_producer(context, &request.transactional_id, transaction_request).await.map(move |ended| match ended {
        Ok(producer) if version >= EPOCH_BUMP => EndTxnResponse::default()
            .with_producer_id(ProducerId(producer.producer_id))
            .with_producer_epoch(producer.producer_epoch),
        Ok(_) => EndTxnResponse::default(),
        Err(error) => EndTxnResponse::default().with_error_code(fenced_since(version, PRODUCER_FENCED, error).code()),
    })
}
