//! DescribeTransactions and ListTransactions.
//!
//! Source: `TransactionCoordinator.handleDescribeTransactions`, `TransactionStateManager.listTransactionStates`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState as Described};
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::{ProducerId, Timestamp};

use super::request::TransactionReply;
use super::state::TransactionState;
use super::transition::Transaction;
use super::{TransactionShard, refuse};
use crate::re2::Pattern;
use crate::shard::Outcome;

/// The filters of ListTransactions. The shard applies all of them except the pattern, which may be slow
/// ([`TransactionFilter::matches`]).
#[derive(Clone, Debug, Default)]
pub struct TransactionFilter {
    states: Option<BTreeSet<TransactionState>>,
    producer_ids: BTreeSet<ProducerId>,
    duration_ms: i64,
    pattern: Option<Pattern>,
}

/// INVALID_REGULAR_EXPRESSION.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Transaction ID pattern `{pattern}` is not a valid regular expression: {reason}.")]
pub struct InvalidPattern {
    pub pattern: String,
    pub reason: String,
}

impl TransactionFilter {
    /// Builds the filter from the request's fields. Also returns the unknown state names, which the response repeats.
    /// An empty list, a negative duration, and a missing or empty pattern match everything.
    ///
    /// # Errors
    /// [`InvalidPattern`] if the pattern is malformed, needs backtracking, or is too large.
    pub fn new<'a>(
        states: impl IntoIterator<Item = &'a str>,
        producer_ids: impl IntoIterator<Item = ProducerId>,
        duration_ms: i64,
        pattern: Option<&str>,
    ) -> Result<(Self, Vec<&'a str>), InvalidPattern> {
        let (mut known, mut unknown) = (BTreeSet::new(), Vec::new());
        for name in states {
            match TransactionState::from_name(name) {
                Some(state) => _ = known.insert(state),
                None => unknown.push(name),
            }
        }
        let has_states = !known.is_empty() || !unknown.is_empty();
        let filter = Self {
            states: has_states.then_some(known),
            producer_ids: producer_ids.into_iter().collect(),
            duration_ms,
            pattern: pattern.filter(|pattern| !pattern.is_empty()).map(compile).transpose()?,
        };
        Ok((filter, unknown))
    }

    /// Whether there is a pattern.
    pub fn has_pattern(&self) -> bool {
        self.pattern.is_some()
    }

    /// Whether an id matches the pattern, if there is one. The time grows with the id's length times the pattern's
    /// size, so the call must not block other requests.
    pub fn matches(&self, transactional_id: &str) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern.matches(transactional_id))
    }

    fn accepts(&self, transaction: &Transaction, wall: Timestamp) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&transaction.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&transaction.value.producer_id))
            && (self.duration_ms < 0 || wall - transaction.value.transaction_start_timestamp_ms > self.duration_ms)
    }
}

fn compile(pattern: &str) -> Result<Pattern, InvalidPattern> {
    Pattern::compile_for_any_text(pattern)
        .map_err(|error| InvalidPattern { pattern: pattern.to_owned(), reason: error.to_string() })
}

impl TransactionShard {
    pub(super) fn describe(&self, transactional_id: &str) -> Outcome<Self> {
        if transactional_id.is_empty() {
            return refuse(ResponseError::InvalidRequest);
        }
        let Some(transaction) = self.transactions.get(transactional_id) else {
            return refuse(ResponseError::TransactionalIdNotFound);
        };
        let topic = |(topic, partitions): (&Arc<str>, &BTreeSet<i32>)| {
            TopicData::default()
                .with_topic(TopicName(text(topic)))
                .with_partitions(partitions.iter().copied().collect())
        };
        let value = &transaction.value;
        Outcome::reply(TransactionReply::Described(
            Described::default()
                .with_transactional_id(TransactionalId(text(transactional_id)))
                .with_producer_id(value.producer_id.into())
                .with_producer_epoch(value.producer_epoch)
                .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
                .with_transaction_timeout_ms(value.transaction_timeout_ms)
                .with_transaction_start_time_ms(value.transaction_start_timestamp_ms)
                .with_topics(transaction.partitions().into_iter().flatten().map(topic).collect()),
        ))
    }

    pub(super) fn list(&self, wall: Timestamp, filter: &TransactionFilter) -> Outcome<Self> {
        let named = self.transactions.iter().filter(|(_, transaction)| filter.accepts(transaction, wall));
        let listed = named.map(|(id, transaction)| {
            Listed::default()
                .with_transactional_id(TransactionalId(text(id)))
                .with_producer_id(transaction.value.producer_id.into())
                .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        });
        Outcome::reply(TransactionReply::Listed(listed.collect()))
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
