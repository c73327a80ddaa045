//! Transactions, as their coordinators and their partitions know them.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
    describe_producers_request::TopicRequest,
    describe_producers_response::ProducerState,
    describe_transactions_response::TransactionState,
    list_transactions_response::TransactionState as ListedTransaction,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use milena_protocol::control_record::TransactionResult;

use crate::client::{
    Client, Coordinated, Error, ResponseError, To, TopicPartition, check, indexes_by_topic, text, topic_name,
};

/// How many partitions to pass to one call of [`producers`].
pub const PARTITIONS_AT_ONCE: usize = 500;

/// Which transactions ListTransactions shows.
#[derive(Debug)]
pub struct Filter<'a> {
    /// Only transactions that have run longer than this; -1 for all.
    pub duration_ms: i64,
    /// Only transactional ids that match this regular expression.
    pub pattern: Option<&'a str>,
    /// Only the transactions of these producer ids, unless the list is empty.
    pub producers: &'a [i64],
    /// Only transactions in these states, unless the list is empty.
    pub states: &'a [&'a str],
}

impl Filter<'_> {
    pub const ALL: Self = Self { duration_ms: -1, pattern: None, producers: &[], states: &[] };
}

/// Transactional id, coordinator, producer id and state of all transactions, by transactional id and then by
/// coordinator. While a coordinator moves, two brokers may list the same id, even with different producer ids.
pub async fn list(client: &mut Client, filter: &Filter<'_>) -> Result<Vec<[String; 4]>, Error> {
    let brokers: Vec<i32> = client.cluster().await?.nodes.keys().copied().collect();
    let mut entries = Vec::new();
    for broker in brokers {
        entries.extend(list_on(client, broker, filter).await?.iter().map(|state| {
            let (id, state_name) = (state.transactional_id.to_string(), state.transaction_state.to_string());
            [id, broker.to_string(), state.producer_id.0.to_string(), state_name]
        }));
    }
    entries.sort_by(|[one, ..], [other, ..]| one.cmp(other));
    Ok(entries)
}

/// The transactions that one broker coordinates.
pub async fn list_on(client: &mut Client, broker: i32, filter: &Filter<'_>) -> Result<Vec<ListedTransaction>, Error> {
    let request = |version| {
        let request = ListTransactionsRequest::default()
            .with_producer_id_filters(filter.producers.iter().map(|id| (*id).into()).collect())
            .with_state_filters(filter.states.iter().copied().map(text).collect());
        let request = if version < 1 { request } else { request.with_duration_filter(filter.duration_ms) };
        if version < 2 { request } else { request.with_transactional_id_pattern(filter.pattern.map(text)) }
    };
    let response = client.call(To::Node(broker), request).await?;
    check(response.error_code, None).map(|()| response.transaction_states)
}

/// Sends DescribeTransactions to one node. Each state has its own error code.
pub async fn describe_on(client: &mut Client, to: To, ids: &[&str]) -> Result<Vec<TransactionState>, Error> {
    let request =
        DescribeTransactionsRequest::default().with_transactional_ids(ids.iter().map(|id| text(id).into()).collect());
    Ok(client.call(to, |_| request).await?.transaction_states)
}

/// The state of a transactional id, and its coordinator.
pub async fn describe(client: &mut Client, id: &str) -> Result<(i32, TransactionState), Error> {
    let coordinator = client.coordinator(Coordinated::Transaction, id).await?;
    let state = describe_on(client, To::Node(coordinator), &[id]).await?.pop();
    let state = state.filter(|state| state.error_code != ResponseError::TransactionalIdNotFound.code());
    let state = state.ok_or_else(|| {
        let why = "failed because the ID could not be found";
        Error::new(
            ResponseError::TransactionalIdNotFound,
            Some(&format!("DescribeTransactions request for transactionalId `{id}` {why}")),
        )
    })?;
    check(state.error_code, None)?;
    Ok((coordinator, state))
}

/// The partitions that a transaction has written to.
pub fn partitions(state: &TransactionState) -> Vec<TopicPartition> {
    let topics = state.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.topic, *it))).collect()
}

/// The active producers of each partition.
pub type Producers = BTreeMap<TopicPartition, Vec<ProducerState>>;

/// Requests the active producers of partitions from their leaders, or from the replicas on `broker`.
pub async fn producers(client: &mut Client, of: &[TopicPartition], broker: Option<i32>) -> Result<Producers, Error> {
    let by_broker = match broker {
        Some(broker) => BTreeMap::from([(broker, of.iter().collect())]),
        None => client.leaders(of).await?,
    };
    let mut found = Producers::new();
    for (broker, partitions) in by_broker {
        let topics = indexes_by_topic(partitions)
            .map(|(name, indexes)| TopicRequest::default().with_name(name).with_partition_indexes(indexes));
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        for topic in client.call(To::Node(broker), |_| request).await?.topics {
            for entry in topic.partitions {
                check(entry.error_code, entry.error_message.as_ref())?;
                let mut producers = entry.active_producers;
                producers.sort_by_key(|producer| producer.producer_id);
                found.insert(TopicPartition::new(&topic.name, entry.partition_index), producers);
            }
        }
    }
    Ok(found)
}

/// The producers that have an open transaction, and whose last timestamp is before `since`.
pub fn old(producers: Producers, since: i64) -> impl Iterator<Item = (TopicPartition, ProducerState)> {
    let all = producers
        .into_iter()
        .flat_map(|(partition, producers)| producers.into_iter().map(move |producer| (partition.clone(), producer)));
    all.filter(move |(_, producer)| producer.current_txn_start_offset >= 0 && producer.last_timestamp < since)
}

/// The hanging transactions among `open`: no coordinator knows them, so they will never end.
pub async fn hanging(
    client: &mut Client,
    open: &[(TopicPartition, ProducerState)],
) -> Result<Vec<(TopicPartition, ProducerState)>, Error> {
    let known = known(client, open).await?;
    let hanging = open.iter().filter(|(partition, producer)| {
        !known.get(&producer.producer_id.0).is_some_and(|partitions| partitions.contains(partition))
    });
    Ok(hanging.cloned().collect())
}

/// Gets a producer id and its epoch. With a transactional id, this fences its producer and aborts an open transaction.
pub async fn init_producer_id(
    client: &mut Client,
    id: Option<&str>,
    transaction_timeout_ms: i32,
) -> Result<(i64, i16), Error> {
    let to = match id {
        Some(id) => To::Node(client.coordinator(Coordinated::Transaction, id).await?),
        None => To::Any,
    };
    let request = InitProducerIdRequest::default()
        .with_transactional_id(id.map(|id| text(id).into()))
        .with_transaction_timeout_ms(transaction_timeout_ms);
    let response = client.call(to, |_| request).await?;
    check(response.error_code, None).map(|()| (response.producer_id.0, response.producer_epoch))
}

/// Writes a commit or abort marker to a partition, without the coordinator.
pub async fn write_marker(
    client: &mut Client,
    partition: &TopicPartition,
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
    result: TransactionResult,
) -> Result<(), Error> {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name(&partition.topic))
        .with_partition_indexes(vec![partition.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer_id.into())
        .with_producer_epoch(producer_epoch)
        .with_coordinator_epoch(coordinator_epoch)
        .with_transaction_result(result == TransactionResult::Commit)
        .with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);

    for leader in client.leaders([partition]).await?.into_keys() {
        let response = client.call(To::Node(leader), |_| request.clone()).await?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        topics.flat_map(|topic| &topic.partitions).try_for_each(|result| check(result.error_code, None))?;
    }
    Ok(())
}

/// The partitions that coordinators know of, by producer id.
async fn known(
    client: &mut Client,
    open: &[(TopicPartition, ProducerState)],
) -> Result<BTreeMap<i64, Vec<TopicPartition>>, Error> {
    let mut known = BTreeMap::new();
    let ids: Vec<i64> = open.iter().map(|(_, producer)| producer.producer_id.0).collect();
    if ids.is_empty() {
        return Ok(known);
    }
    for [transactional_id, _, producer, _] in list(client, &Filter { producers: &ids, ..Filter::ALL }).await? {
        match describe(client, &transactional_id).await {
            Ok((_, state)) => known.insert(producer.parse().unwrap_or(-1), partitions(&state)),
            Err(error) if error.is(ResponseError::TransactionalIdNotFound) => None,
            Err(error) => return Err(error),
        };
    }
    Ok(known)
}
