//! Finds the next record that a consumer would get. The lag alone is not enough, because it also counts markers and
//! aborted records.

use kafka_protocol::messages::fetch_response::PartitionData;
use milena_client::{
    Client, Error, Isolation, ResponseError, TopicPartition,
    fetch::{Batches, Fetch, FetchedBatch, Position},
};

use super::layout::Layout;

const FETCH_BYTES: i32 = 64 << 10;
/// A log may have long runs of aborted records.
const FETCHES_MAX: usize = 8;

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
    let mut batches = Batches::new(entry);
    while let Some(FetchedBatch { header, is_aborted, .. }) = batches.next_batch()? {
        let is_visible = !header.attributes.is_control() && header.records_count != 0 && !is_aborted;
        if is_visible && header.next_offset() > *position {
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

    let fetch = Fetch::new(FETCH_BYTES, if is_stable { Isolation::Committed } else { Isolation::Uncommitted });
    let position = Position::new(&partition.topic, known.id, partition.partition, offset);
    let entry = fetch.send_one(client, leader, position).await?;
    entry.ok_or_else(|| Error::new(ResponseError::ThrottlingQuotaExceeded, None))
}
