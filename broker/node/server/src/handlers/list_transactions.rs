//! ListTransactions (key 66): the transactions that this broker coordinates (KIP-664).
//!
//! Versions 0-2: v1 duration (KIP-994), v2 a pattern for ids (KIP-1152). Source: `TransactionCoordinator.handleListTransactions`.

use std::sync::{Arc, LazyLock};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use milena_coordinator::transaction::request::{TransactionFilter, TransactionReply, TransactionRequest};
use milena_replica::env::{Threads, spawn_blocking};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::context::Context;
use super::support::permission::OnTransactionalId;
use super::support::wire::text;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ListTransactionsRequest,
    describe: OnTransactionalId,
) -> Deferred<ListTransactionsResponse> {
    let response = ListTransactionsResponse::default();
    let filter = TransactionFilter::new(
        request.state_filters.iter().map(|state| &**state),
        request.producer_id_filters.iter().map(|id| id.0),
        request.duration_filter,
        request.transactional_id_pattern.as_deref(),
    );
    let (filter, unknown) = match filter {
        Ok(filter) => filter,
        Err(error) => {
            tracing::debug!(target: "kafka.coordinator.transaction", "{error}");
            return Deferred::Now(response.with_error_code(ResponseError::InvalidRegularExpression.code()));
        }
    };
    let (filter, unknown) = (Arc::new(filter), unknown.into_iter().map(text).collect());
    let transaction_request = || TransactionRequest::List(Arc::clone(&filter));
    let mut states = Vec::new();
    for reply in context.node.coordinators.transactions.call_all(transaction_request).await {
        match reply {
            Ok(TransactionReply::Listed(listed)) => states.extend(listed),
            Ok(TransactionReply::Error(error)) => return Deferred::Now(response.with_error_code(error.code())),
            Ok(_) | Err(ResponseError::NotCoordinator) => {}
            Err(error) => return Deferred::Now(response.with_error_code(error.code())),
        }
    }
    states.retain(|state| describe.allows(context, &state.transactional_id));
    if filter.has_pattern() {
        states = matching(states, filter).await;
    }
    Deferred::Now(response.with_unknown_state_filters(unknown).with_transaction_states(states))
}

/// Keeps the transactions whose ids match the pattern. A client can choose both so that matching is slow. So it runs on
/// a blocking thread, where it delays no shard and no other connection, and stops when this connection closes.
async fn matching(mut states: Vec<TransactionState>, filter: Arc<TransactionFilter>) -> Vec<TransactionState> {
    static MATCHERS: LazyLock<Threads> = LazyLock::new(|| Threads::new(4));

    // The sender is dropped when the connection closes.
    let (connection, gone) = oneshot::channel::<()>();
    let matching = spawn_blocking(MATCHERS.permit().await, move || {
        let mut gone = gone;
        states.retain(|state| gone.try_recv() != Err(TryRecvError::Closed) && filter.matches(&state.transactional_id));
        states
    });
    let matching = matching.await.unwrap_or_default();
    drop(connection);
    matching
}
