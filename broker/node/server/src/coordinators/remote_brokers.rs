//! Requests to other brokers for transactions: WriteTxnMarkers to the leaders of partitions, and AddPartitionsToTxn to
//! a transaction's coordinator. Source: `TransactionMarkerChannelManager`, `AddPartitionsToTxnManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnTopicResult;
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::Partitions;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use milena_replica::brokers::Brokers;
use milena_replica::replica::Replicas;

use super::batches::{Batches, Sender};

const ADD_PARTITIONS_VERSION: i16 = 5;
const MARKERS_VERSION: i16 = 2;

/// Errors by partition.
pub(super) type Errors = BTreeMap<(Arc<str>, i32), ResponseError>;

/// A transaction whose markers are being written.
#[derive(Clone, Copy)]
pub(super) struct EndedTransaction {
    pub(super) producer: ProducerIdAndEpoch,
    pub(super) end: EndTransactionMarker,
    pub(super) transaction_version: i16,
    /// The same in all attempts, and higher than that of the producer's earlier transactions.
    pub(super) number: i64,
}

/// The client for the partition leaders and transaction coordinators on other brokers.
pub(super) struct RemoteBrokers {
    /// `node.id` of this broker.
    pub(super) id: i32,
    replicas: Arc<Replicas>,
    markers: Arc<Batches<MarkerSender>>,
    additions: Arc<Batches<AdditionSender>>,
}

impl RemoteBrokers {
    pub(super) fn new(brokers: Arc<Brokers>, replicas: Arc<Replicas>) -> Arc<Self> {
        let (id, markers) = (brokers.id, Batches::new(MarkerSender(Arc::clone(&brokers))));
        Arc::new(Self { id, replicas, markers, additions: Batches::new(AdditionSender(brokers)) })
    }

    /// Sends markers to the broker that leads their partitions. Returns an error for each marker that was not written.
    pub(super) async fn write_markers(
        &self,
        broker: i32,
        transaction: EndedTransaction,
        partitions: &Partitions,
    ) -> Errors {
        let EndedTransaction { producer, end, transaction_version, number } = transaction;
        let topic = |(name, indexes): (&Arc<str>, &BTreeSet<i32>)| {
            let topics = &self.replicas.image().topics;
            let leader_epoch = |index: &i32| topics.partition(name, *index).map_or(-1, |it| it.leader_epoch);
            WritableTxnMarkerTopic {
                name: topic_name(name).0,
                partition_indexes: indexes_of(indexes),
                topic_id: topics.by_name(name).map(|topic| topic.id).unwrap_or_default(),
                leader_epochs: indexes.iter().map(leader_epoch).collect(),
            }
        };
        let marker = WritableTxnMarker {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            transaction_result: end.result == TransactionResult::Commit,
            topics: partitions.iter().map(topic).collect(),
            coordinator_epoch: end.coordinator_epoch,
            transaction_version: transaction_version as i8,
            transaction_number: number,
        };
        let Some(topics) = self.markers.call(broker, marker).await.flatten() else {
            return all(partitions, ResponseError::NetworkException);
        };

        // A partition that is missing from the response counts as not written.
        let mut errors = all(partitions, ResponseError::UnknownServerError);
        for (name, result) in
            topics.iter().flat_map(|topic| topic.partitions.iter().map(move |result| (&topic.name, result)))
        {
            let partition = (Arc::from(name.as_str()), result.partition_index);
            match ResponseError::try_from_code(result.error_code) {
                None => _ = errors.remove(&partition),
                Some(error) => _ = errors.insert(partition, error),
            }
        }
        errors
    }

    /// Asks the coordinator of a transaction to add partitions to it, or to verify that they are in it.
    pub(super) async fn add_to_transaction(
        &self,
        coordinator: i32,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        partitions: &Partitions,
        verify_only: bool,
    ) -> Errors {
        let topic = |(name, indexes): (&Arc<str>, &_)| {
            AddPartitionsToTxnTopic::default().with_name(topic_name(name)).with_partitions(indexes_of(indexes))
        };
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(StrBytes::from_string(transactional_id.to_owned()).into())
            .with_producer_id(producer.producer_id.into())
            .with_producer_epoch(producer.producer_epoch)
            .with_verify_only(verify_only)
            .with_topics(partitions.iter().map(topic).collect());
        let response = self.additions.call(coordinator, transaction).await;
        let topics = match response.unwrap_or(Err(ResponseError::CoordinatorNotAvailable)) {
            Ok(topics) => topics,
            Err(error) => return all(partitions, error),
        };

        let results =
            topics.iter().flat_map(|topic| topic.results_by_partition.iter().map(move |result| (&topic.name, result)));
        let mut errors = Errors::new();
        errors.extend(results.filter_map(|(name, result)| {
            let error = ResponseError::try_from_code(result.partition_error_code)?;
            Some(((Arc::from(&***name), result.partition_index), error))
        }));
        errors
    }
}

struct MarkerSender(Arc<Brokers>);

impl Sender for MarkerSender {
    type Item = WritableTxnMarker;
    type Response = Option<Vec<WritableTxnMarkerTopicResult>>;

    fn key(item: &WritableTxnMarker) -> i64 {
        item.producer_id
    }

    async fn send(&self, broker: i32, markers: Vec<WritableTxnMarker>) -> Vec<Self::Response> {
        let request = WriteTxnMarkersRequest { markers };
        let exchange = async {
            let version = self.0.version(broker, ApiKey::WriteTxnMarkers, MARKERS_VERSION).await?;
            let mut body = BytesMut::new();
            request.encode(&mut body, version).map_err(io::Error::other)?;
            let mut bytes = self.0.call(broker, ApiKey::WriteTxnMarkers as i16, version, &body).await?;
            WriteTxnMarkersResponse::decode(&mut bytes, version).map_err(io::Error::other)
        };
        let mut response = exchange.await.unwrap_or_else(|error| {
            tracing::debug!(target: "kafka.coordinator.transaction", "broker {broker} has written no markers: {error}");
            WriteTxnMarkersResponse::default()
        });

        let result_of = |marker: &WritableTxnMarker| {
            let result = response.markers.iter_mut().find(|result| result.producer_id == marker.producer_id)?;
            Some(std::mem::take(&mut result.topics))
        };
        request.markers.iter().map(result_of).collect()
    }
}

struct AdditionSender(Arc<Brokers>);

impl Sender for AdditionSender {
    type Item = AddPartitionsToTxnTransaction;
    type Response = Result<Vec<AddPartitionsToTxnTopicResult>, ResponseError>;

    fn key(item: &Self::Item) -> i64 {
        i64::from(crc32c::crc32c(item.transactional_id.as_bytes()))
    }

    async fn send(&self, coordinator: i32, transactions: Vec<Self::Item>) -> Vec<Self::Response> {
        let request = AddPartitionsToTxnRequest::default().with_transactions(transactions);
        let exchange = async {
            let mut body = BytesMut::new();
            request.encode(&mut body, ADD_PARTITIONS_VERSION).map_err(io::Error::other)?;
            let key = ApiKey::AddPartitionsToTxn as i16;
            let mut bytes = self.0.call(coordinator, key, ADD_PARTITIONS_VERSION, &body).await?;
            AddPartitionsToTxnResponse::decode(&mut bytes, ADD_PARTITIONS_VERSION).map_err(io::Error::other)
        };
        let mut response = exchange.await.unwrap_or_else(|error| {
            tracing::debug!(target: "kafka.coordinator.transaction", "the coordinator, broker {coordinator}, did not respond: {error}");
            AddPartitionsToTxnResponse::default()
        });

        let error = ResponseError::try_from_code(response.error_code).unwrap_or(ResponseError::CoordinatorNotAvailable);
        let result_of = |transaction: &Self::Item| {
            let mut results = response.results_by_transaction.iter_mut();
            let result = results.find(|result| result.transactional_id == transaction.transactional_id);
            result.map(|result| std::mem::take(&mut result.topic_results)).ok_or(error)
        };
        request.transactions.iter().map(result_of).collect()
    }
}

/// The partitions one by one.
pub(super) fn each(partitions: &Partitions) -> impl Iterator<Item = (Arc<str>, i32)> + '_ {
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (Arc::clone(topic), *index)))
}

/// The same error for each partition.
pub(super) fn all(partitions: &Partitions, error: ResponseError) -> Errors {
    each(partitions).map(|partition| (partition, error)).collect()
}

fn topic_name(name: &str) -> TopicName {
    StrBytes::from_string(name.to_owned()).into()
}

fn indexes_of(indexes: &BTreeSet<i32>) -> Vec<i32> {
    indexes.iter().copied().collect()
}
