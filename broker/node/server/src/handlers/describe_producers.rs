//! DescribeProducers (key 61): the idempotent and transactional producers a partition knows (KIP-664).
//!
//! Version 0. Source: `ReplicaManager.activeProducerState`. Followers also respond, because `kafka-transactions.sh
//! find-hanging --broker-id` queries all replicas of a broker.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId, TopicName};
use milena_metadata::image::MetadataImage;

use super::context::Context;
use super::support::errors::{UNKNOWN_TOPIC, denial_message};
use super::support::partitions::partition_by_name;
use super::support::permission::OnTopic;
use super::support::wire::text;
use milena_metadata::decide::validate_topic_name;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeProducersRequest,
    read: OnTopic,
) -> DescribeProducersResponse {
    let image = context.node.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    // A partition's result may be large, so it is returned only once, however often the request names it.
    let mut seen_by_topic: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        let seen = seen_by_topic.entry(topic.name.clone()).or_default();
        for index in topic.partition_indexes.into_iter().filter(|index| seen.insert(*index)) {
            let response = PartitionResponse::default().with_partition_index(index);
            partitions.push(match describe(context, &image, &topic.name, index, read).await {
                Ok(producers) => response.with_active_producers(producers),
                Err((error, message)) => {
                    response.with_error_code(error.code()).with_error_message(message.as_deref().map(text))
                }
            });
        }
        topics.push(TopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

async fn describe(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    index: i32,
    read: OnTopic,
) -> Result<Vec<ProducerState>, (ResponseError, Option<String>)> {
    if let Err(error) = validate_topic_name(topic) {
        return Err((ResponseError::InvalidTopicException, Some(error.to_string())));
    }
    read.check(context, topic).map_err(|error| (error, Some(denial_message(error).to_owned())))?;
    if image.topics.by_name(topic).is_none() {
        return Err((ResponseError::UnknownTopicOrPartition, Some(UNKNOWN_TOPIC.to_owned())));
    }
    let partition = partition_by_name(context, image, topic, index).map_err(|error| (error, None))?;
    // A blocked write holds the append lock, and the request's other partitions wait for this one.
    let producers = tokio::select! {
        biased;
        producers = partition.with_log(|log| log.active_producers()) => producers,
        () = partition.progress().hanging() => return Err((ResponseError::KafkaStorageError, None)),
    };
    let states = producers.into_iter().map(|producer| {
        ProducerState::default()
            .with_producer_id(ProducerId(producer.producer_id))
            .with_producer_epoch(i32::from(producer.producer_epoch))
            .with_last_sequence(producer.last_sequence)
            .with_last_timestamp(producer.last_timestamp)
            .with_coordinator_epoch(producer.coordinator_epoch)
            .with_current_txn_start_offset(producer.current_transaction_first_offset.unwrap_or(-1))
    });
    Ok(states.collect())
}
