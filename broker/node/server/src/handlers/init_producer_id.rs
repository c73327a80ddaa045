//! InitProducerId (key 22): an id for an idempotent producer, or a new epoch for a transactional one.
//!
//! Versions 0-5: v2 flexible, v3 producer id and epoch (KIP-360), v4 PRODUCER_FENCED, v5 TRANSACTION_ABORTABLE.
//! Without a transactional id the given id, epoch and timeout are ignored.
//! Source: `KafkaApis.handleInitProducerIdRequest`, `TransactionCoordinator.handleInitProducerId`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::TransactionRequest;

use super::context::Context;
use super::support::coordinator_calls::call_for_producer;
use super::support::errors::fenced_since;
use super::support::permission::{OnCluster, OnTopic, OnTransactionalId};
use crate::coordinators::Deferred;

/// First version that knows PRODUCER_FENCED.
const PRODUCER_FENCED: i16 = 4;

pub(super) async fn handle(
    context: &Context<'_>,
    request: InitProducerIdRequest,
    write_transaction: OnTransactionalId,
    idempotent_write: OnCluster,
    write_topic: OnTopic,
) -> Deferred<InitProducerIdResponse> {
    let allowed = match &request.transactional_id {
        Some(id) => write_transaction.check(context, id),
        None if write_topic.allows_any(context) => Ok(()),
        None => idempotent_write.check(context),
    };
    let result = match allowed {
        Ok(()) => init(context, &request).await,
        Err(error) => Deferred::Now(Err(error)),
    };
    let version = context.version;
    result.map(move |producer| match producer {
        Ok(ProducerIdAndEpoch { producer_id, producer_epoch }) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(producer_epoch),
        Err(error) => InitProducerIdResponse::default()
            .with_error_code(fenced_since(version, PRODUCER_FENCED, error).code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1),
    })
}

async fn init(
    context: &Context<'_>,
    request: &InitProducerIdRequest,
) -> Deferred<Result<ProducerIdAndEpoch, ResponseError>> {
    let expected = match (request.producer_id.0, request.producer_epoch) {
        _ if context.version < 3 => None,
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Deferred::Now(Err(ResponseError::InvalidRequest)),
        (producer_id, producer_epoch) => Some(ProducerIdAndEpoch { producer_id, producer_epoch }),
    };
    let Some(transactional_id) = &request.transactional_id else {
        let producer_id = context.node.coordinators.producer_ids.next().await;
        return Deferred::Now(producer_id.map(|producer_id| ProducerIdAndEpoch { producer_id, producer_epoch: 0 }));
    };
    if transactional_id.is_empty() {
        return Deferred::Now(Err(ResponseError::InvalidRequest));
    }
    let transaction_request = TransactionRequest::InitProducerId {
        transactional_id: Arc::from(&***transactional_id),
        transaction_timeout_ms: request.transaction_timeout_ms,
        expected,
        new_producer_id: None,
    };
    call_for_producer(context, transactional_id, transaction_request).await
}
