//! Finds the next record that a consumer would get. The lag alone is not enough, because it also counts markers and
//! aborted records.

use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};
use milena_client::{Client, Error, ResponseError, To, TopicPartition, check, records::Batch, topic_name};

use super::layout::Layout;

const FETCH_BYTES: i32 = 64 << 10;
/// A log may have long runs of aborted records.
const FETCHES_MAX: usize = 8;
const TOPIC_ID_VERSION: i16 = 13;

/// The first batch that a consumer has not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Unread {
    pub(super) timestamp: i64,
    /// The producer and the first offset of an open transaction that begins with this batch.
    pub(super) transaction: Option<(i64, i64)>,
}

/// Searches from `position` on. Without a position, searches from the last stable offset, and so finds only an open
/// transaction.
pub(super) async fn find(
    client: &mut Client,
    layout: &Layout,
    partition: &TopicPartition,
    position: Option<i64>,
    end: i64,
) -> Result<Option<Unread>, Error> {
    let mut position = match position {
        Some(position) => position,
        None => fetch(client, layout, partition, end, true).await?.last_stable_offset,
    };
    let mut is_stable = true;
    for _ in 0..FETCHES_MAX {
        if !(0..end).contains(&position) {
            break;
        }
        let (entry, before) = (fetch(client, layout, partition, position, is_stable).await?, position);
        if let Some(unread) = first_of(&entry, &mut position)? {
            return Ok(Some(unread));
        }
        if position == before && !std::mem::take(&mut is_stable) {
            break;
        }
    }
    Ok(None)
}

/// Advances `position` past the batches that no consumer gets.
fn first_of(entry: &PartitionData, position: &mut i64) -> Result<Option<Unread>, Error> {
    let mut aborted: Vec<_> = entry.aborted_transactions.iter().flatten().collect();
    let mut bytes = entry.records.as_deref().unwrap_or_default();
    while let Some(batch) = Batch::parse(bytes)? {
        let header = batch.header();
        bytes = bytes.get(header.size_in_bytes()..).unwrap_or_default();
        let begun = aborted
            .iter()
            .position(|it| it.producer_id.0 == header.producer_id && it.first_offset <= header.base_offset);
        if header.attributes.is_control() {
            _ = begun.map(|index| aborted.remove(index));
        } else if header.next_offset() > *position && header.records_count != 0 && begun.is_none() {
            let is_open = header.attributes.is_transactional() && header.base_offset == entry.last_stable_offset;
            let transaction = is_open.then_some((header.producer_id, header.base_offset));
            return Ok(Some(Unread { timestamp: header.max_timestamp, transaction }));
        }
        *position = header.next_offset().max(*position);
    }
    Ok(None)
}

async fn fetch(
    client: &mut Client,
    layout: &Layout,
    partition: &TopicPartition,
    offset: i64,
    is_stable: bool,
) -> Result<PartitionData, Error> {
    let unknown = || Error::new(ResponseError::UnknownTopicOrPartition, None);
    let known = layout.topics.get(&partition.topic).ok_or_else(unknown)?;
    let leader =
        known.partitions.iter().find(|it| it.name == *partition).and_then(|it| it.leader).ok_or_else(unknown)?;
    let request = |version| {
        let entry = FetchPartition::default().with_partition(partition.partition).with_fetch_offset(offset);
        let topic = FetchTopic::default().with_partitions(vec![entry.with_partition_max_bytes(FETCH_BYTES)]);
        let topic = if version < TOPIC_ID_VERSION {
            topic.with_topic(topic_name(&partition.topic))
        } else {
            topic.with_topic_id(known.id)
        };
        FetchRequest::default().with_isolation_level(is_stable.into()).with_topics(vec![topic])
    };

    let response = client.call(To::Node(leader), request).await?;
    check(response.error_code, None)?;
    // A throttled response has no partitions.
    let entry = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let entry = entry.ok_or_else(|| Error::new(ResponseError::ThrottlingQuotaExceeded, None))?;
    check(entry.error_code, None).map(|()| entry)
}
