//! Makes the answer to a consumer from the rows of its read, and tells the fetch session what the consumer hears.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionResponse, TopicResponse,
};
use milena_protocol::file_range::Chunk;
use milena_replica::fetch::read::{Failure, Row};
use milena_replica::fetch::session::{Kind, Sent, Told, TopicKey, Wanted};
use milena_replica::metrics::traffic::Counted;
use milena_replica::replica::partition::{Fetched, Found, PartitionError};
use uuid::Uuid;

use super::super::support::endpoints::{current_leader, endpoint};
use super::{Context, code_of, converted, topic_of};

const NODE_ENDPOINTS: i16 = 16;
/// First version whose clients know KAFKA_STORAGE_ERROR; those before are told to look for the leader again.
const STORAGE_ERROR: i16 = 6;

/// An answer that is being made.
struct Answer<'a> {
    context: &'a Context<'a>,
    kind: Kind,
    topics: Vec<TopicResponse>,
    last_topic: Option<&'a TopicKey>,
    /// For the session.
    sent: Vec<(&'a Wanted, Sent)>,
    /// The leaders that rows name.
    leaders: Vec<i32>,
}

/// The answer for `wanted`, with one of `rows` for each.
pub(super) fn make<'a>(context: &'a Context<'a>, kind: Kind, wanted: &'a [Wanted], rows: Vec<Row>) -> FetchResponse {
    let mut answer =
        Answer { context, kind, topics: Vec::new(), last_topic: None, sent: Vec::new(), leaders: Vec::new() };
    let (mut rows, mut unknown) = (rows.into_iter(), Vec::new());
    for of_topic in wanted.chunk_by(|one, next| one.topic == next.topic) {
        count(rows.as_slice().get(..of_topic.len()).unwrap_or_default());
        for (wanted, row) in of_topic.iter().zip(&mut rows) {
            if row.is_known() { answer.add(wanted, row, of_topic.len()) } else { unknown.push((wanted, row)) }
        }
    }
    // Kafka answers the partitions that it has read first, then unknown topic ids, then the other refused partitions.
    unknown.sort_by_key(|(_, row)| !matches!(row.outcome, Err(Failure::UnknownTopicId)));
    for (wanted, row) in unknown {
        answer.add(wanted, row, 1);
    }
    answer.finish()
}

/// Counts the rows of one topic for the metrics.
fn count(rows: &[Row]) {
    let Some(partition) = rows.iter().find_map(|row| row.partition.as_ref()) else { return };
    let (mut fetched, mut bytes, mut failed) = (0, 0, 0);
    for row in rows.iter().filter(|row| row.partition.is_some()) {
        fetched += 1;
        bytes += row.records.as_ref().map_or(0, Chunk::len) as u64;
        failed += u64::from(matches!(
            row.outcome,
            Err(Failure::Partition(PartitionError::Storage(_) | PartitionError::Tier(_)))
        ));
    }
    partition.count(Counted::FetchRequests, fetched);
    partition.count(Counted::BytesOut, bytes);
    partition.count(Counted::FailedFetchRequests, failed);
}

impl<'a> Answer<'a> {
    /// Adds a row, unless the session leaves it out. The request has `rows_of_topic` rows of its topic side by side.
    fn add(&mut self, wanted: &'a Wanted, row: Row, rows_of_topic: usize) {
        let sent = sent(&row);
        if !self.kind.answers(wanted, sent) {
            return;
        }
        if self.kind != Kind::Sessionless {
            self.sent.push((wanted, sent));
        }

        if self.last_topic.replace(&wanted.topic) != Some(&wanted.topic) {
            let (topic, topic_id) = match &wanted.topic {
                TopicKey::Name(name) => (Arc::clone(name), Uuid::nil()),
                TopicKey::Id(id) => (Arc::default(), *id),
            };
            let room = if matches!(self.kind, Kind::Incremental { .. }) { 1 } else { rows_of_topic };
            self.topics.push(TopicResponse { topic, topic_id, partitions: Vec::with_capacity(room) });
        }
        let is_known = row.is_known();
        let response = match row.outcome {
            Ok(fetched) => served(wanted.partition, fetched, row.records),
            Err(failure) => self.refused(wanted, &failure, is_known),
        };
        if let Some(topic) = self.topics.last_mut() {
            topic.partitions.push(response);
        }
    }

    #[cold]
    fn refused(&mut self, wanted: &Wanted, failure: &Failure, is_known: bool) -> PartitionResponse {
        let (node, error) = (self.context.node, code_of_failure(failure));
        let is_unknown_error = error == ResponseError::KafkaStorageError && self.context.version < STORAGE_ERROR;
        let told = if is_unknown_error { ResponseError::NotLeaderOrFollower } else { error };
        let mut response = PartitionResponse::new(wanted.partition, told.code());
        // Rows that no read was tried for carry an empty list, those whose read failed none.
        response.aborted_transactions = (!is_known).then(Vec::new);

        if matches!(failure, Failure::Partition(_))
            && matches!(error, ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch)
            && let Some(topic) = topic_of(&node.image(), &wanted.topic)
            && let Some((leader_id, leader_epoch)) = current_leader(node, topic.id, wanted.partition)
        {
            response.current_leader = Some(LeaderIdAndEpoch { leader_id, leader_epoch });
            self.leaders.push(leader_id);
        }
        response
    }

    fn finish(self) -> FetchResponse {
        let Self { context, kind, topics, sent, leaders, .. } = self;
        let mut response = FetchResponse { responses: topics, ..FetchResponse::default() };
        if kind != Kind::Sessionless {
            response.session_id = context.node.fetch_sessions.lock().finish(kind, &sent, context.node.now());
        }
        if !leaders.is_empty() && context.version >= NODE_ENDPOINTS {
            response.node_endpoints = node_endpoints(context, leaders);
        }
        response
    }
}

fn sent(row: &Row) -> Sent {
    let Ok(Fetched { high_watermark, log_start_offset, ref found, .. }) = row.outcome else {
        return Sent { told: Told::NOTHING, has_records: false, has_news: true };
    };
    let told = Told { high_watermark, log_start_offset };
    Sent { told, has_records: row.records.is_some(), has_news: found.is_news() }
}

fn served(index: i32, fetched: Fetched, records: Option<Chunk>) -> PartitionResponse {
    let mut response = PartitionResponse::new(index, 0);
    response.high_watermark = fetched.high_watermark;
    response.last_stable_offset = fetched.last_stable_offset;
    response.log_start_offset = fetched.log_start_offset;
    match fetched.found {
        Found::Diverging(end) => {
            response.diverging_epoch = Some(EpochEndOffset { epoch: end.leader_epoch, end_offset: end.end_offset });
        }
        Found::OtherReplica(broker) => response.preferred_read_replica = broker,
        Found::Nothing | Found::Local(_) | Found::Downloading => {}
    }
    if let Some(aborted) = fetched.aborted {
        let list = response.aborted_transactions.insert(Vec::new());
        for transaction in aborted {
            list.push(AbortedTransaction {
                producer_id: transaction.producer_id,
                first_offset: transaction.first_offset,
            });
        }
    }
    if let Some(records) = records {
        response.records = vec![records];
    }
    response
}

fn code_of_failure(failure: &Failure) -> ResponseError {
    match failure {
        Failure::Denied => ResponseError::TopicAuthorizationFailed,
        Failure::UnknownTopicId => ResponseError::UnknownTopicId,
        Failure::UnknownPartition => ResponseError::UnknownTopicOrPartition,
        Failure::NoFollower => ResponseError::NotLeaderOrFollower,
        Failure::NegativeLimit => ResponseError::UnknownServerError,
        Failure::Partition(error) => code_of(error),
        Failure::Conversion(error) => converted::code_of_conversion(error),
    }
}

fn node_endpoints(context: &Context<'_>, mut leaders: Vec<i32>) -> Vec<NodeEndpoint> {
    leaders.sort_unstable();
    leaders.dedup();
    let image = context.node.image();
    let brokers = leaders.into_iter().filter_map(|id| endpoint(context, image.brokers.get(id)?));
    brokers
        .map(|broker| NodeEndpoint {
            node_id: broker.id.0,
            host: Arc::from(&*broker.host),
            port: broker.port,
            rack: broker.rack.as_deref().map(Arc::from),
        })
        .collect()
}
