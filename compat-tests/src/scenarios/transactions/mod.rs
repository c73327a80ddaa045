//! Transactions, a file per idea: raw frames of every version first, then the clients and tools.

pub(crate) mod clients;
pub(crate) mod coordinator;
pub(crate) mod markers;
pub(crate) mod offsets;
pub(crate) mod repeats;
pub(crate) mod tools;

use kafka_protocol::messages::{DescribeTransactionsRequest, EndTxnResponse, InitProducerIdResponse};

use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        Connection,
        groups::coordinator_of,
        text,
        transactions::{Producer, end, init},
    },
};

/// What a coordinator answers while it is not ready, or still ends the transaction before.
const TRY_AGAIN: [i16; 4] = [14, 15, 16, 51];

/// A transactional producer that has just begun.
pub(crate) fn begin(context: &Context<'_>, transactional_id: &str, name: &str) -> Outcome<Producer> {
    begin_with(context, &init(&Producer::new(transactional_id)), name)
}

/// As `begin`, with any first request.
pub(crate) fn begin_with(
    context: &Context<'_>,
    request: &kafka_protocol::messages::InitProducerIdRequest,
    name: &str,
) -> Outcome<Producer> {
    let transactional_id = request.transactional_id.as_deref().map(ToString::to_string).unwrap_or_default();
    let response = context.until(&format!("a coordinator for {transactional_id}"), |context| {
        context.demand(3, &coordinator_of(3, &transactional_id, 1))?;
        let response: InitProducerIdResponse = context.demand(4, request)?;
        Ok((!TRY_AGAIN.contains(&response.error_code)).then_some(response))
    })?;
    if response.error_code != 0 {
        return Err(format!("InitProducerId of {transactional_id}: {response:?}").into());
    }
    context.name_producer(response.producer_id.0, name);
    Ok(Producer { id: response.producer_id.0, epoch: response.producer_epoch, ..Producer::new(&transactional_id) })
}

/// Ends a transaction and waits until its markers are written; the producer goes on in the epoch that it is told.
pub(crate) fn finish(
    context: &mut Context<'_>,
    step: &str,
    connection: &mut Connection,
    version: i16,
    producer: &mut Producer,
    committed: bool,
) -> Outcome {
    let response: Option<EndTxnResponse> = context.ask(step, connection, version, &end(producer, committed))?;
    if let Some(response) = response.filter(|response| version >= 5 && response.error_code == 0) {
        (producer.id, producer.epoch) = (response.producer_id.0, response.producer_epoch);
    }
    until_ended(context, &producer.transactional_id)
}

/// Waits until all markers of a transaction that has ended are written.
pub(crate) fn until_ended(context: &Context<'_>, transactional_id: &str) -> Outcome {
    context.until(&format!("the markers of {transactional_id}"), |context| {
        let response = context.demand(0, &describing(&[transactional_id]))?;
        let state = &response.transaction_states[0].transaction_state;
        Ok((!state.starts_with("Prepare")).then_some(()))
    })
}

/// Waits until a transactional id is in this state.
pub(crate) fn until_state(context: &Context<'_>, transactional_id: &str, state: &str) -> Outcome {
    context.until(&format!("{transactional_id} is in {state}"), |context| {
        let response = context.demand(0, &describing(&[transactional_id]))?;
        Ok((response.transaction_states[0].transaction_state == *state).then_some(()))
    })
}

fn describing(ids: &[&str]) -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default().with_transactional_ids(ids.iter().map(|id| text(id).into()).collect())
}

/// Records what DescribeTransactions says.
pub(crate) fn describe(context: &mut Context<'_>, step: &str, ids: &[&str]) -> Outcome {
    let response = context.demand(0, &describing(ids))?;
    context.record(step, to_json(&response));
    Ok(())
}
