//! Gets offsets from a Kafka broker with ListOffsets. A Milena broker includes these offsets in other responses.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, ListOffsetsRequest, ListOffsetsResponse};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, StrBytes};
use milena_metadata::MetadataImage;
use milena_net::PeerStream;
use milena_protocol::{LeaderEpoch, Offset, TopicIdPartition, TopicPartition};

use super::{Brokers, exchange};

const KEY: i16 = ApiKey::ListOffsets as i16;
const VERSION: i16 = 7;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const CONSUMER: i32 = -1;

/// The start and the end of a leader's log, if it still leads in `leader_epoch`. No other request may be in flight.
pub(crate) async fn log_bounds(
    stream: &mut PeerStream,
    follower: i32,
    name: &TopicPartition,
    leader_epoch: LeaderEpoch,
) -> io::Result<Result<[Offset; 2], ResponseError>> {
    let mut bounds = [0; 2];
    for (bound, timestamp) in bounds.iter_mut().zip([EARLIEST, LATEST]) {
        let body = encode(follower, vec![topic(&name.topic, name.partition, leader_epoch, timestamp)])?;
        let response = decode(exchange(stream, follower, KEY, VERSION, &body).await?)?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        match partition.map(|partition| (ResponseError::try_from_code(partition.error_code), partition.offset)) {
            Some((None, offset @ 0..)) => *bound = offset,
            Some((Some(error), _)) => return Ok(Err(error)),
            _ => return Ok(Err(ResponseError::OffsetNotAvailable)),
        }
    }
    Ok(Ok(bounds))
}

/// As [`Brokers::high_watermarks`].
pub(super) async fn high_watermarks(
    brokers: &Brokers,
    image: &MetadataImage,
    leader: i32,
    partitions: &[TopicIdPartition],
) -> io::Result<Vec<Option<Offset>>> {
    let name =
        |TopicIdPartition { topic_id, partition: index }: &_| Some((&*image.topics.by_id(*topic_id)?.name, *index));
    // Kafka refuses a partition that a request names twice.
    let mut offsets: BTreeMap<_, _> = partitions.iter().filter_map(name).map(|name| (name, None)).collect();
    let topics = offsets.keys().map(|(name, index)| topic(name, *index, -1, LATEST)).collect();
    let response = decode(brokers.call(leader, KEY, VERSION, &encode(CONSUMER, topics)?).await?)?;

    for topic in &response.topics {
        let valid = topic.partitions.iter().filter(|found| found.error_code == 0 && found.offset >= 0);
        offsets.extend(valid.map(|found| ((topic.name.as_str(), found.partition_index), Some(found.offset))));
    }
    Ok(partitions.iter().map(|partition| *offsets.get(&name(partition)?)?).collect())
}

fn topic(name: &str, index: i32, leader_epoch: LeaderEpoch, timestamp: i64) -> ListOffsetsTopic {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(index)
        .with_current_leader_epoch(leader_epoch)
        .with_timestamp(timestamp);
    ListOffsetsTopic::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_partitions(vec![partition])
}

fn encode(replica_id: i32, topics: Vec<ListOffsetsTopic>) -> io::Result<Vec<u8>> {
    let (request, mut body) = (ListOffsetsRequest::default().with_replica_id(replica_id.into()), Vec::new());
    request.with_topics(topics).encode(&mut body, VERSION).map_err(io::Error::other)?;
    Ok(body)
}

fn decode(mut body: Bytes) -> io::Result<ListOffsetsResponse> {
    ListOffsetsResponse::decode(&mut body, VERSION).map_err(io::Error::other)
}
