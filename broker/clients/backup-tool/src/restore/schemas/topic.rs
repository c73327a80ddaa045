//! Reads a schemas topic from the store or from the cluster, and appends to it.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use milena_backup::chunk::Chunk;
use milena_backup::object::Kind;
use milena_backup::restore::{Replay, Request};
use milena_client::fetch::{Fetch, NAMES_VERSION, Position};
use milena_client::producer::{self, Producer};
use milena_client::properties::Properties;
use milena_client::records::{Batch, corrupt};
use milena_client::{Client, Error, Isolation, ResponseError, TopicPartition, timestamp};
use milena_protocol::control_record::ControlRecordType;
use milena_registry::Contents;
use milena_utils::text::size;
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::repository::Repository;

/// Maximum size of the keys and values of one topic.
const TOPIC_BYTES_MAX: usize = 512 << 20;
/// Maximum size of one batch after decompression.
const BATCH_BYTES_MAX: usize = 64 << 20;
const FETCH_BYTES: i32 = 4 << 20;
const CHUNKS_AHEAD: usize = 8;

/// A key, and a value or a tombstone.
type Record = (Vec<u8>, Option<Vec<u8>>);

/// Collects the committed records of partition 0, which is the only one that a registry reads.
#[derive(Default)]
struct Reader {
    contents: Contents,
    /// The records of the open transactions, by producer id.
    open: BTreeMap<i64, Vec<Record>>,
    bytes: usize,
}

impl Reader {
    /// Takes the records from the offset `start` on. Returns the offset after the last whole batch.
    fn take(&mut self, mut bytes: &[u8], start: i64) -> Result<i64, Error> {
        let mut end = start;
        while let Some(batch) = Batch::parse(bytes)? {
            let header = batch.header();
            if !batch.crc_is_valid() {
                return Err(corrupt(format_args!("The schemas at offset {} are corrupt.", header.base_offset)));
            }
            let committed = if header.attributes.is_control() {
                let records = self.open.remove(&header.producer_id).unwrap_or_default();
                if batch.marker()? == Some(ControlRecordType::Commit) { records } else { Vec::new() }
            } else if header.attributes.is_transactional() {
                let records = self.records(&batch, start)?;
                self.open.entry(header.producer_id).or_default().extend(records);
                Vec::new()
            } else {
                self.records(&batch, start)?
            };
            for (key, value) in committed {
                self.contents.apply(&key, value.as_deref());
            }
            end = header.next_offset();
            bytes = &bytes[header.size_in_bytes()..];
        }
        Ok(end)
    }

    fn records(&mut self, batch: &Batch<'_>, start: i64) -> Result<Vec<Record>, Error> {
        let mut scratch = Vec::new();
        let mut records = Vec::new();
        for record in batch.records_up_to(BATCH_BYTES_MAX, &mut scratch)? {
            let record = record?;
            let key = record.key.unwrap_or_default();
            self.bytes += size_of::<Record>() + key.len() + record.value.map_or(0, <[u8]>::len);
            if self.bytes > TOPIC_BYTES_MAX {
                let message = format!("The schemas topic has more than {}.", size(TOPIC_BYTES_MAX as u64));
                return Err(Error::local("RecordTooLargeException", message));
            }
            if record.offset >= start {
                records.push((key.to_vec(), record.value.map(<[u8]>::to_vec)));
            }
        }
        Ok(records)
    }
}

pub(super) async fn read_saved(repository: &Repository, mut replay: Replay) -> Result<Contents, crate::error::Error> {
    let chunks: Vec<Chunk> = replay.chunks().cloned().collect();
    let mut reads = stream::iter(&chunks).map(|chunk| repository.prefetch(&chunk.object)).buffered(CHUNKS_AHEAD);
    let mut reader = Reader::default();
    for chunk in &chunks {
        let bytes = reads.next().await.expect("each chunk has a read")?;
        let mut request = Request::new();
        let taken = replay.take(chunk, &bytes, &mut request);
        taken.map_err(|error| repository.damaged(Kind::Chunk, chunk.object.name, error))?;
        if let Some(batches) = request.get(&0) {
            reader.take(&batches.records, batches.start)?;
        }
    }
    Ok(reader.contents)
}

/// Reads at least the records that were committed before this call.
pub(super) async fn read(client: &mut Client, topic: &str) -> Result<Contents, Error> {
    let partition = TopicPartition::new(topic, 0);
    let mut offset = list_offset(client, &partition, timestamp::EARLIEST).await?;
    let end = list_offset(client, &partition, timestamp::LATEST).await?;

    let mut reader = Reader::default();
    while offset < end {
        let bytes = client.operation("fetch", async |client| fetch(client, &partition, offset).await).await?;
        let next = reader.take(&bytes, offset)?;
        if next <= offset {
            return Err(corrupt(format_args!("The topic {topic} has no whole batch at offset {offset}.")));
        }
        offset = next;
    }
    Ok(reader.contents)
}

async fn list_offset(client: &mut Client, partition: &TopicPartition, time: i64) -> Result<i64, Error> {
    let times = BTreeMap::from([(partition.clone(), time)]);
    let listed = client.list_offsets(&times).await?.remove(partition);
    listed.unwrap_or_else(|| Err(Error::new(ResponseError::UnknownTopicOrPartition, None)))
}

/// An empty response is a retriable error, because the caller knows that records follow.
async fn fetch(client: &mut Client, partition: &TopicPartition, offset: i64) -> Result<Bytes, Error> {
    let leader = client.leaders([partition]).await?.into_keys().next();
    let leader = leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?;
    let request = Fetch { version_max: NAMES_VERSION, ..Fetch::new(FETCH_BYTES, Isolation::Uncommitted) };
    let data = request.send_one(client, leader, Position::new(&partition.topic, Uuid::nil(), 0, offset)).await?;
    data.and_then(|data| data.records).filter(|bytes| !bytes.is_empty()).ok_or_else(|| {
        let message = format!("The leader of {partition} returns no records at offset {offset}.");
        Error::new(ResponseError::OffsetNotAvailable, Some(&message))
    })
}

/// Appends records in this order, with `acks=all`.
pub(super) async fn produce(client: &Client, topic: &str, records: Vec<Record>) -> Result<(), Error> {
    let (sender, mut receiver) = mpsc::channel(records.len().max(1));
    for (key, value) in records {
        let mut record = producer::Record::new(Some(key), value);
        record.partition = Some(0);
        sender.try_send(record).expect("the channel has room for all records");
    }
    drop(sender);

    // A registry compresses a large schema too, so that it fits into max.message.bytes.
    let mut properties = Properties::default();
    properties.set_pairs(["compression.type=gzip", "max.request.size=33554432"]);
    let mut producer = Producer::new(client.fork(), topic, &properties).await?;
    while producer.gather(&mut receiver, usize::MAX).await {
        producer.flush().await.into_iter().try_for_each(|outcome| outcome.result)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
    use milena_protocol::record_batch::set_base_offset;
    use milena_protocol::records::BatchBuilder;

    use super::*;

    #[test]
    fn only_committed_schemas_count() {
        let schema = |id: i64, mut builder: BatchBuilder| {
            let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{id},"magic":1}}"#);
            let value = format!(r#"{{"id":{id},"schema":"\"int\""}}"#);
            builder.append(0, Some(key.as_bytes()), Some(value.as_bytes()), []);
            builder.build().unwrap()
        };
        let of_producer = |id| BatchBuilder::new().producer(id, 0, 0).transactional(true);
        let marker = |id, result| EndTransactionMarker { result, coordinator_epoch: 0 }.batch(id, 0, 0);
        let mut log = [
            schema(1, BatchBuilder::new()),
            schema(2, BatchBuilder::new()),
            schema(3, of_producer(7)),
            schema(4, of_producer(8)),
            marker(7, TransactionResult::Abort),
            marker(8, TransactionResult::Commit),
            schema(5, of_producer(7)),
        ];
        (0..).zip(&mut log).for_each(|(offset, batch)| set_base_offset(batch, offset));

        let mut reader = Reader::default();
        assert_eq!(reader.take(&log.concat(), 1), Ok(7));
        assert_eq!(reader.contents.compare(&Contents::default()).free, ["2", "4"]);
    }
}
