//! Requests to the share coordinators of other brokers. Items of one group and one API share a request.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::{StreamExt as _, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest, delete_share_group_state_request as delete,
    initialize_share_group_state_request as initialize, read_share_group_state_request as read,
    read_share_group_state_response, read_share_group_state_summary_request as summary,
    read_share_group_state_summary_response::PartitionResult as SummarizedPartition,
    write_share_group_state_request as write,
};
use kafka_protocol::protocol::{Decodable as _, Request, StrBytes};
use milena_coordinator::share_state::{SharePartitionKey, StateError, StateReply, StateRequest, StateSummary};
use milena_protocol::messages::share_state::StateBatch;
use milena_replica::brokers::Brokers;
use tokio::time::Instant;
use uuid::Uuid;

use crate::coordinators::batches::Sender;

/// Maximum groups whose requests are in flight for one batch of items. Each takes a connection.
const GROUPS_AT_ONCE: usize = 8;

type StateResult = Result<StateReply, StateError>;
type StateResults = BTreeMap<SharePartitionKey, StateResult>;

pub(super) struct StateSender(pub(super) Arc<Brokers>);

impl Sender for StateSender {
    /// Includes the caller's deadline. A request that was sent after it could arrive after the caller's retry.
    type Item = (SharePartitionKey, StateRequest, Instant);
    type Response = StateResult;

    fn key((key, ..): &Self::Item) -> i64 {
        let mut hasher = std::hash::DefaultHasher::new();
        key.hash(&mut hasher);
        hasher.finish() as i64
    }

    async fn send(&self, broker: i32, items: Vec<Self::Item>) -> Vec<StateResult> {
        let (mut keys, mut groups) = (Vec::new(), BTreeMap::<Arc<str>, (Requests, Instant)>::new());
        for (key, request, deadline) in items {
            let group = groups.entry(Arc::clone(&key.group));
            let (requests, earliest) = group.or_insert_with(|| (Requests::default(), deadline));
            requests.add(&key, request);
            *earliest = deadline.min(*earliest);
            keys.push(key);
        }

        let mut calls = Vec::new();
        for (group, (requests, deadline)) in groups {
            calls.push(Box::pin(self.call_for_group(broker, group, requests, deadline)));
        }
        let results: Vec<StateResults> = stream::iter(calls).buffer_unordered(GROUPS_AT_ONCE).collect().await;

        let mut results: StateResults = results.into_iter().flatten().collect();
        let unavailable = || Err(ResponseError::CoordinatorNotAvailable.into());
        keys.iter().map(|key| results.remove(key).unwrap_or_else(unavailable)).collect()
    }
}

/// The partitions of one group, for each API.
#[derive(Default)]
struct Requests {
    initialize: Vec<initialize::InitializeStateData>,
    read: Vec<read::ReadStateData>,
    write: Vec<write::WriteStateData>,
    summary: Vec<summary::ReadStateSummaryData>,
    delete: Vec<delete::DeleteStateData>,
}

impl Requests {
    fn add(&mut self, key: &SharePartitionKey, request: StateRequest) {
        let SharePartitionKey { topic_id, partition, .. } = *key;
        match request {
            StateRequest::Initialize { state_epoch, start_offset } => {
                let data = initialize::PartitionData::default().with_partition(partition);
                let partitions = vec![data.with_state_epoch(state_epoch).with_start_offset(start_offset)];
                let topic = initialize::InitializeStateData::default().with_topic_id(topic_id);
                self.initialize.push(topic.with_partitions(partitions));
            }
            StateRequest::Read { leader_epoch, log } => {
                let data = read::PartitionData::default().with_partition(partition).with_leader_epoch(leader_epoch);
                let data = data.with_unknown_tagged_fields(log.to_tagged_fields());
                self.read.push(read::ReadStateData::default().with_topic_id(topic_id).with_partitions(vec![data]));
            }
            StateRequest::Write(state) => {
                let data = write::PartitionData::default()
                    .with_partition(partition)
                    .with_state_epoch(state.state_epoch)
                    .with_leader_epoch(state.leader_epoch)
                    .with_start_offset(state.start_offset)
                    .with_delivery_complete_count(state.delivery_complete_count)
                    .with_state_batches(state.state_batches.into_iter().map(Into::into).collect());
                self.write.push(write::WriteStateData::default().with_topic_id(topic_id).with_partitions(vec![data]));
            }
            StateRequest::Summary => {
                let partitions = vec![summary::PartitionData::default().with_partition(partition)];
                self.summary
                    .push(summary::ReadStateSummaryData::default().with_topic_id(topic_id).with_partitions(partitions));
            }
            StateRequest::Delete => {
                let partitions = vec![delete::PartitionData::default().with_partition(partition)];
                self.delete
                    .push(delete::DeleteStateData::default().with_topic_id(topic_id).with_partitions(partitions));
            }
        }
    }
}

impl StateSender {
    /// A share-partition whose request failed has no entry in the result.
    async fn call_for_group(
        &self,
        broker: i32,
        group: Arc<str>,
        requests: Requests,
        deadline: Instant,
    ) -> StateResults {
        let group_id = || StrBytes::from_string(group.to_string());
        let mut results = StateResults::new();
        let mut note = |topic_id: Uuid, partition: i32, error_code: i16, message: Option<&str>, reply: StateReply| {
            let error = ResponseError::try_from_code(error_code);
            let result = error.map_or(Ok(reply), |error| Err(StateError { error, message: message.map(Arc::from) }));
            results.insert(SharePartitionKey { group: Arc::clone(&group), topic_id, partition }, result);
        };
        // The five responses have the same shape, but no common type.
        macro_rules! exchange {
            ($request:expr, $reply:expr) => {
                let request = $request;
                let response =
                    if request.topics.is_empty() { None } else { self.call(broker, request, deadline).await };
                for topic in response.into_iter().flat_map(|response| response.results) {
                    for partition_result in &topic.partitions {
                        note(
                            topic.topic_id,
                            partition_result.partition,
                            partition_result.error_code,
                            partition_result.error_message.as_deref(),
                            $reply(partition_result),
                        );
                    }
                }
            };
        }

        exchange!(WriteShareGroupStateRequest::default().with_group_id(group_id()).with_topics(requests.write), done);
        exchange!(ReadShareGroupStateRequest::default().with_group_id(group_id()).with_topics(requests.read), stored);
        exchange!(
            InitializeShareGroupStateRequest::default().with_group_id(group_id()).with_topics(requests.initialize),
            done
        );
        exchange!(DeleteShareGroupStateRequest::default().with_group_id(group_id()).with_topics(requests.delete), done);
        exchange!(
            ReadShareGroupStateSummaryRequest::default().with_group_id(group_id()).with_topics(requests.summary),
            summarized
        );
        results
    }

    async fn call<R: Request + Send + Sync>(&self, broker: i32, request: R, deadline: Instant) -> Option<R::Response> {
        let exchange = async {
            // Every release with share groups serves these versions.
            let counts_records =
                [WriteShareGroupStateRequest::KEY, ReadShareGroupStateSummaryRequest::KEY].contains(&R::KEY);
            let key = kafka_protocol::messages::ApiKey::try_from(R::KEY).map_err(|()| io::ErrorKind::Unsupported)?;
            let (version, mut body) = (self.0.version(broker, key, counts_records.into()).await?, BytesMut::new());
            request.encode(&mut body, version).map_err(io::Error::other)?;
            let mut bytes = self.0.call_before(Some(deadline), broker, R::KEY, version, &body).await?;
            R::Response::decode(&mut bytes, version).map_err(io::Error::other)
        };
        let note = |error: &io::Error| {
            tracing::debug!(target: "kafka.coordinator.share", "the coordinator, broker {broker}, did not respond: {error}");
        };
        exchange.await.inspect_err(note).ok()
    }
}

fn done<T>(_: &T) -> StateReply {
    StateReply::default()
}

fn stored(partition_result: &read_share_group_state_response::PartitionResult) -> StateReply {
    let batches = partition_result.state_batches.iter().map(|batch| StateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    let summary = StateSummary {
        state_epoch: partition_result.state_epoch,
        start_offset: partition_result.start_offset,
        ..Default::default()
    };
    StateReply { summary, batches: batches.collect() }
}

fn summarized(partition_result: &SummarizedPartition) -> StateReply {
    let SummarizedPartition { state_epoch, leader_epoch, start_offset, delivery_complete_count, .. } =
        *partition_result;
    let summary = StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count };
    StateReply { summary, batches: Vec::new() }
}
