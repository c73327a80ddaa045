//! Replays a partition into an empty shard. The functions here block.
//!
//! A log that an old Kafka has written may begin with messages of magic 0 and 1, plain or in compressed wrappers.

use milena_coordinator::{CoordinatorRecord, ProducerIdAndEpoch, RecordContext, RecordError, Shard};
use milena_protocol::control_record::EndTransactionMarker;
use milena_protocol::legacy::{MessageSetError, MessageView};
use milena_protocol::record_batch::{BatchError, BatchView, batches};
use milena_protocol::records::records;
use milena_protocol::{Codec, CompressionError, Offset, compression};
use milena_replica::replica::partition::{AccessError, Partition, PartitionError};
use milena_storage::StorageError;

/// Bytes read at once; a batch that is larger is read whole.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// Maximum decompressed size of a batch. Coordinators write far less.
const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Why a partition cannot be loaded. Its groups or transactions have no coordinator then.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    /// The partition cannot be read.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// Its files cannot be read.
    #[error("cannot read the log: {0}")]
    Io(#[from] std::io::Error),
    /// The oldest segments are lost. Other replicas may still restore them.
    #[error("its oldest segments are missing")]
    OldestSegmentsMissing,
    #[error("the batch at offset {0} is corrupt")]
    Corrupt(Offset),
    /// A batch cannot be decompressed.
    #[error("the batch at offset {offset} cannot be decompressed: {error}")]
    Compression {
        /// First offset of the batch.
        offset: Offset,
        error: CompressionError,
    },
    /// A message of magic 0 or 1 cannot be read.
    #[error("the message at offset {offset} cannot be read: {error}")]
    Message {
        /// The message's offset. For a wrapper, that of its last inner message.
        offset: Offset,
        error: MessageSetError,
    },
    /// A record cannot be decoded as a record of this coordinator.
    #[error("the record at offset {offset} cannot be read: {error}")]
    Record { offset: Offset, error: RecordError },
}

impl LoadError {
    /// Whether another attempt may succeed: file descriptors were exhausted, retention deleted the next segment, or the
    /// log may be repaired.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            Self::Partition(PartitionError::Storage(StorageError::Disk(error))) => error.is_full(),
            Self::Partition(PartitionError::Refused(refusal)) => *refusal == AccessError::OffsetOutOfRange,
            Self::OldestSegmentsMissing => true,
            _ => false,
        }
    }
}

/// Applies every record up to `end`, exclusive.
pub(super) fn load<S: Shard>(partition: &Partition, shard: &mut S, end: Offset) -> Result<(), LoadError> {
    if partition.reader().lost_from().is_some() {
        return Err(LoadError::OldestSegmentsMissing);
    }

    let mut next_offset = partition.reader().log_start_offset();
    let mut buffer = Vec::new();
    let mut decompressed = Vec::new();
    while next_offset < end {
        let plan = partition.read(|reader| reader.read(next_offset, READ_BYTES, end, true))?;
        let Some(range) = plan.range else { return Ok(()) };
        buffer.resize(range.len, 0);
        range.source.read_exact_at(&mut buffer, range.position)?;

        let before = next_offset;
        next_offset = replay(shard, &buffer, next_offset, &mut decompressed)?;
        // A read returns at least one whole batch, unless the log is corrupt.
        if next_offset == before {
            return Err(LoadError::Corrupt(before));
        }
    }
    Ok(())
}

/// Applies the whole batches and messages in `bytes` that end after `next_offset`. Returns the offset after them.
fn replay<S: Shard>(
    shard: &mut S,
    bytes: &[u8],
    mut next_offset: Offset,
    decompressed: &mut Vec<u8>,
) -> Result<Offset, LoadError> {
    let mut walk = batches(bytes);
    loop {
        let rest = walk.rest();
        let end = match walk.next() {
            Some(Ok(batch)) => {
                let end = batch.header().next_offset();
                if end > next_offset {
                    if !batch.crc_is_valid() {
                        return Err(LoadError::Corrupt(next_offset));
                    }
                    apply_batch(shard, &batch, decompressed)?;
                }
                end
            }
            Some(Err(BatchError::OldMagic { .. })) => {
                let message = MessageView::parse(rest).map_err(|_| LoadError::Corrupt(next_offset))?;
                if message.offset() >= next_offset {
                    apply_message(shard, &message, decompressed)?;
                }
                message.offset().saturating_add(1)
            }
            Some(Err(_)) => return Err(LoadError::Corrupt(next_offset)),
            None => return Ok(next_offset),
        };
        next_offset = next_offset.max(end);
    }
}

/// Applies a message of magic 0 or 1, or all messages in a wrapper. These formats have no transactions.
fn apply_message<S: Shard>(
    shard: &mut S,
    message: &MessageView<'_>,
    decompressed: &mut Vec<u8>,
) -> Result<(), LoadError> {
    let unreadable = |error| LoadError::Message { offset: message.offset(), error };
    message.check_crc().map_err(unreadable)?;
    for record in message.records(DECOMPRESSED_BYTES_MAX, decompressed).map_err(unreadable)? {
        let record = record.map_err(unreadable)?;
        let key = record.message.key().map_err(unreadable)?.unwrap_or_default();
        let value = record.message.value().map_err(unreadable)?;
        apply_record(shard, RecordContext { offset: record.offset, producer: None }, key, value)?;
    }
    Ok(())
}

fn apply_record<S: Shard>(shard: &mut S, at: RecordContext, key: &[u8], value: Option<&[u8]>) -> Result<(), LoadError> {
    match S::Record::read(key, value) {
        Ok(Some(record)) => shard.apply(at, record),
        Ok(None) => {}
        Err(error) => return Err(LoadError::Record { offset: at.offset, error }),
    }
    Ok(())
}

fn apply_batch<S: Shard>(shard: &mut S, batch: &BatchView<'_>, decompressed: &mut Vec<u8>) -> Result<(), LoadError> {
    let header = batch.header();
    let offset = header.base_offset;
    let codec = header.attributes.codec().map_err(|_| LoadError::Corrupt(offset))?;
    let bytes = if codec == Codec::None {
        batch.record_bytes()
    } else {
        compression::decompress_into(codec, batch.record_bytes(), DECOMPRESSED_BYTES_MAX, decompressed)
            .map_err(|error| LoadError::Compression { offset, error })?;
        decompressed
    };

    let producer = ProducerIdAndEpoch { producer_id: header.producer_id, producer_epoch: header.producer_epoch };
    for record in records(bytes, header.records_count) {
        let record = record.map_err(|_| LoadError::Corrupt(offset))?;
        let key = record.key.unwrap_or_default();
        let value = record.value;
        if header.attributes.is_control() {
            if let Some(marker) = EndTransactionMarker::parse(key, value.unwrap_or_default()) {
                shard.complete_transaction(producer, marker.result);
            }
            continue;
        }

        let offset = offset + i64::from(record.offset_delta);
        let producer = header.attributes.is_transactional().then_some(producer);
        apply_record(shard, RecordContext { offset, producer }, key, value)?;
    }
    Ok(())
}
