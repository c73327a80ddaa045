//! DescribeTransactions (key 65): the state of transactions (KIP-664).
//!
//! Version 0. Source: `TransactionCoordinator.handleDescribeTransactions`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionalId};
use milena_coordinator::transaction::request::{TransactionReply, TransactionRequest};

use super::context::Context;
use super::support::coordinator_calls::map_concurrently;
use super::support::permission::{OnTopic, OnTransactionalId};
use super::support::repeated_names::TwiceAtMost;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeTransactionsRequest,
    describe_transaction: OnTransactionalId,
    describe_topic: OnTopic,
) -> Deferred<DescribeTransactionsResponse> {
    let describe_one = |id: TransactionalId| async move {
        let refused = |error: ResponseError| {
            TransactionState::default().with_transactional_id(id.clone()).with_error_code(error.code())
        };
        let transaction_request = TransactionRequest::Describe { transactional_id: Arc::from(&**id) };
        if let Err(error) = describe_transaction.check(context, &id) {
            refused(error)
        } else if id.is_empty() {
            refused(ResponseError::InvalidRequest)
        } else {
            match context.node.coordinators.transactions.call(&id, transaction_request).await.wait().await {
                Ok(TransactionReply::Described(state)) => state,
                Ok(TransactionReply::Error(error)) | Err(error) => refused(error),
                Ok(reply) => unreachable!("unexpected reply: {reply:?}"),
            }
        }
    };
    let mut states = map_concurrently(TwiceAtMost::of(request.transactional_ids), describe_one).await;
    for state in &mut states {
        state.topics.retain(|topic| describe_topic.allows(context, &topic.topic));
    }
    Deferred::Now(DescribeTransactionsResponse::default().with_transaction_states(states))
}
