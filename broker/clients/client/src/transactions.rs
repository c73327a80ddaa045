//! Transactions, as their coordinators and their partitions know them.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, ListTransactionsRequest,
    describe_producers_request::TopicRequest, describe_producers_response::ProducerState,
    describe_transactions_response::TransactionState,
};

use crate::client::{Client, Coordinated, Error, ResponseError, To, TopicPartition, by_topic, check, text, topic_name};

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
}

/// Transactional id, coordinator, producer id and state of all transactions, by transactional id and then by
/// coordinator. While a coordinator moves, two brokers may list the same id, even with different producer ids.
pub async fn list(client: &mut Client, filter: &Filter<'_>) -> Result<Vec<[String; 4]>, Error> {
    let brokers: Vec<i32> = client.cluster().await?.nodes.keys().copied().collect();
    let mut entries = Vec::new();
    for broker in brokers {
        let request = |version| {
            let producers = filter.producers.iter().map(|id| (*id).into()).collect();
            let request = ListTransactionsRequest::default().with_producer_id_filters(producers);
            let request = if version < 1 { request } else { request.with_duration_filter(filter.duration_ms) };
            if version < 2 { request } else { request.with_transactional_id_pattern(filter.pattern.map(text)) }
        };
        let response = client.call(To::Node(broker), request).await?;
        check(response.error_code, None)?;
        entries.extend(response.transaction_states.iter().map(|state| {
            let (id, state_name) = (state.transactional_id.to_string(), state.transaction_state.to_string());
            [id, broker.to_string(), state.producer_id.0.to_string(), state_name]
        }));
    }
    entries.sort_by(|[one, ..], [other, ..]| one.cmp(other));
    Ok(entries)
}

/// The state of a transactional id, and its coordinator.
pub async fn describe(client: &mut Client, id: &str) -> Result<(i32, TransactionState), Error> {
    let coordinator = client.coordinator(Coordinated::Transaction, id).await?;
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
    let mut response = client.call(To::Node(coordinator), |_| request).await?;
    let state = response
        .transaction_states
        .pop()
        .filter(|state| state.error_code != ResponseError::TransactionalIdNotFound.code());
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
        let topics = by_topic(partitions.into_iter().map(|partition| (partition, ())));
        let topic = |(name, partitions): (&str, Vec<(i32, ())>)| {
            let indexes = partitions.into_iter().map(|(index, ())| index).collect();
            TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(indexes)
        };
        let request = DescribeProducersRequest::default().with_topics(topics.into_iter().map(topic).collect());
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
    for [transactional_id, _, producer, _] in
        list(client, &Filter { duration_ms: -1, pattern: None, producers: &ids }).await?
    {
        match describe(client, &transactional_id).await {
            Ok((_, state)) => known.insert(producer.parse().unwrap_or(-1), partitions(&state)),
            Err(error) if error.is(ResponseError::TransactionalIdNotFound) => None,
            Err(error) => return Err(error),
        };
    }
    Ok(known)
}
