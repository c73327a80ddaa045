//! The checks of a leader before it appends records. Pure: the result depends only on bytes, configuration and time.
//!
//! Batches are changed in place where possible. Base offset and leader epoch are not part of the checksum; for a new
//! largest timestamp or timestamp type the checksum is computed again. A batch is rebuilt only if `compression.type`
//! demands another codec, or if its inner offsets are not 0, 1, 2 …, as some old clients write them.
//!
//! ```text
//! check_first_batch        for all partitions of a request, first       RequestUtils.hasTransactionalRecords
//! check_produce            the request version's rules, before the log  ProduceRequest.validateRecords
//! prepare                  everything else, before the append lock      UnifiedLog.append, LogValidator
//! assign_offset_and_epoch  under the append lock                        LogValidator
//! ```
//!
//! Validating an uncompressed batch takes one pass for the checksum and the records together, without allocations. A
//! compressed one is decompressed into one of a few shared buffers. `message_set` converts the message sets of old clients
//! (magic 0 and 1) to one batch. Absent: producer state, high watermarks, files.
//! Kafka keeps wrong inner offsets of an uncompressed batch; Milena corrects them, because readers rely on them.

mod error;
mod message_set;
mod scratch;
mod walk;

#[cfg(test)]
mod tests;

use bytes::BytesMut;
use milena_protocol::compression::{self, Codec, CompressionError, Level};
use milena_protocol::legacy::MessageView;
use milena_protocol::record_batch::{
    self, BATCH_HEADER_BYTES, BatchError, BatchHeader, BatchView, TimestampType, batches,
};
use milena_protocol::records::{self, BatchBuilder, Records, checksum_and_survey, survey};
use milena_protocol::types::{LeaderEpoch, NO_TIMESTAMP, Offset, Timestamp, TopicPartition};
use parking_lot::Mutex;

pub use self::error::{RecordFault, RecordRejection, RecordTooLarge, Rejections, ValidationError};
pub use self::scratch::provide_decompression_buffers;
use self::walk::{Walked, walk};
use crate::append_origin::AppendOrigin;
use crate::log_config::{CompressionType, LogConfig};

/// First version of Produce that must hold exactly one batch of format 2 for each partition.
const FIRST_PRODUCE_OF_BATCHES: i16 = 3;
/// First version of Produce whose batches may be compressed with zstd.
const FIRST_PRODUCE_WITH_ZSTD: i16 = 7;
/// Lowest limit for the decompressed size of a batch: the largest size of a request.
const DECOMPRESSED_BYTES_MAX: usize = 100 * 1024 * 1024;
/// Decompressed size above which batches are handled one at a time ([`LARGE_BATCH`]), so that many small requests together
/// cannot fill the memory.
pub(crate) const DECOMPRESSED_BYTES_AT_ONCE: usize = 8 * 1024 * 1024;
/// Maximum size of a buffer for decompressed records that is kept for the next batch.
const SCRATCH_BYTES_KEPT: usize = 4 * 1024 * 1024;

/// Held while a thread decompresses a batch above [`DECOMPRESSED_BYTES_AT_ONCE`].
pub(crate) static LARGE_BATCH: Mutex<()> = Mutex::new(());

/// Reads the records of a batch while they are decompressed.
pub type Inspector<'a> = &'a dyn Fn(Records<'_>);

/// The compression with which batches are stored, from `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetCompression {
    /// Keep what the producer chose.
    Producer,
    /// Store with this codec; a batch that comes with another one is compressed at this level.
    Codec(Codec, Level),
}

impl TargetCompression {
    /// The codec and level with which a batch is stored that comes with codec `source`.
    fn of(self, source: Codec) -> (Codec, Level) {
        match self {
            TargetCompression::Producer => (source, Level::DEFAULT),
            TargetCompression::Codec(codec, level) => (codec, level),
        }
    }
}

/// The configuration that batches are validated against.
#[derive(Clone, Copy, Debug)]
pub struct ValidateConfig<'a> {
    /// The partition, for error messages.
    pub topic_partition: &'a TopicPartition,
    /// `cleanup.policy` contains `compact`: every record needs a key.
    pub compacted: bool,
    /// `compression.type` and the level of its codec.
    pub compression: TargetCompression,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `max.message.bytes`: the whole batch, compressed, its overhead included.
    pub max_message_bytes: usize,
    /// `segment.bytes`.
    pub segment_bytes: usize,
    /// Maximum decompressed size of a batch. Kafka has no such limit, because it decompresses in a stream.
    pub decompressed_bytes_max: usize,
    /// `max.decompressed.message.bytes`: one record of a batch that comes compressed.
    pub record_bytes_max: usize,
}

impl<'a> ValidateConfig<'a> {
    /// Takes the settings for validation from a log's configuration.
    pub fn new(topic_partition: &'a TopicPartition, config: &LogConfig) -> ValidateConfig<'a> {
        let level = |level: i32| if level == -1 { Level::DEFAULT } else { Level::new(level) };
        let compression = match config.compression_type {
            CompressionType::Producer => TargetCompression::Producer,
            CompressionType::Uncompressed => TargetCompression::Codec(Codec::None, Level::DEFAULT),
            CompressionType::Gzip => TargetCompression::Codec(Codec::Gzip, level(config.compression_gzip_level)),
            CompressionType::Snappy => TargetCompression::Codec(Codec::Snappy, Level::DEFAULT),
            CompressionType::Lz4 => TargetCompression::Codec(Codec::Lz4, Level::new(config.compression_lz4_level)),
            CompressionType::Zstd => TargetCompression::Codec(Codec::Zstd, Level::new(config.compression_zstd_level)),
        };
        let max_message_bytes = usize::try_from(config.max_message_bytes).unwrap_or(0);
        ValidateConfig {
            topic_partition,
            compacted: config.cleanup_policy.compact,
            compression,
            timestamp_type: config.message_timestamp_type,
            timestamp_before_max_ms: config.message_timestamp_before_max_ms,
            timestamp_after_max_ms: config.message_timestamp_after_max_ms,
            max_message_bytes,
            segment_bytes: usize::try_from(config.segment_bytes).unwrap_or(0),
            decompressed_bytes_max: DECOMPRESSED_BYTES_MAX.max(max_message_bytes),
            record_bytes_max: config.record_bytes_max(),
        }
    }
}

/// The result for a batch that may be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validated {
    /// The batch's header after validation.
    pub header: BatchHeader,
    /// Whether the batch was rebuilt, so that its size may have changed.
    pub rebuilt: bool,
    /// The broker's time for `LogAppendTime`, else -1.
    pub log_append_time: Timestamp,
}

/// Check one partition's records and make them ready to be appended at `first_offset`: [`prepare`], then [`assign_offset_and_epoch`].
///
/// # Errors
/// [`ValidationError`]; `records` may then have been changed and must not be used.
pub fn validate(
    records: &mut BytesMut,
    config: &ValidateConfig<'_>,
    origin: AppendOrigin,
    leader_epoch: LeaderEpoch,
    first_offset: Offset,
    now: Timestamp,
) -> Result<Validated, ValidationError> {
    let mut validated = prepare(records, config, origin, now)?;
    assign_offset_and_epoch(records, &mut validated, first_offset, leader_epoch);
    Ok(validated)
}

/// Checks the start of one partition's records. If this fails for any partition, Kafka returns the error for all partitions
/// of the request (`RequestUtils.hasTransactionalRecords`).
///
/// # Errors
/// `MalformedFirstBatch`.
pub fn check_first_batch(records: &[u8]) -> Result<(), ValidationError> {
    match record_batch::size_at_start(records) {
        Err(error @ (BatchError::UnknownMagic { .. } | BatchError::SizeTooSmall { .. })) => {
            Err(ValidationError::MalformedFirstBatch(error))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Checks one partition's records against the rules of the Produce request's version, before the topic is looked up. The
/// response to such an error has log start offset -1.
///
/// Before v3 only [`check_first_batch`] applies, because some old clients send one message format in the version of another.
///
/// # Errors
/// [`ValidationError`]: not exactly one batch of format 2, or zstd before v7.
pub fn check_produce(records: &[u8], version: i16) -> Result<(), ValidationError> {
    if version < FIRST_PRODUCE_OF_BATCHES {
        return check_first_batch(records);
    }
    let view = only_batch(records)?;
    if version < FIRST_PRODUCE_WITH_ZSTD && view.header().attributes.codec() == Ok(Codec::Zstd) {
        return Err(ValidationError::ZstdTooEarly { version });
    }
    Ok(())
}

/// Does everything that needs no offset: checks, timestamps, recompression.
///
/// # Errors
/// [`ValidationError`], in the order of Kafka's checks.
pub fn prepare(
    records: &mut BytesMut,
    config: &ValidateConfig<'_>,
    origin: AppendOrigin,
    now: Timestamp,
) -> Result<Validated, ValidationError> {
    prepare_inspected(records, config, origin, now, None)
}

/// As [`prepare`]. If it succeeds, the `inspector` has seen all records.
pub(crate) fn prepare_inspected(
    records: &mut BytesMut,
    config: &ValidateConfig<'_>,
    origin: AppendOrigin,
    now: Timestamp,
    inspector: Option<Inspector<'_>>,
) -> Result<Validated, ValidationError> {
    let view = match only_batch(records) {
        Err(ValidationError::OldMagic { .. }) if origin == AppendOrigin::OldClient => {
            let validated = prepare_message_set(records, config, now)?;
            inspector.map_or(Ok(()), |inspector| inspect(records, config, inspector))?;
            return Ok(validated);
        }
        view => view?,
    };

    let header = *view.header();
    let size = view.bytes().len();
    let from_client = origin.is_client();
    if from_client && header.base_offset != 0 {
        return Err(ValidationError::BaseOffsetNotZero { base_offset: header.base_offset });
    }
    check_message_size(size, config)?;

    // The survey reports no error, so a wrong checksum comes before any fault of a record.
    let is_uncompressed = header.attributes.codec() == Ok(Codec::None);
    let (computed, surveyed) = if is_uncompressed { checksum_and_survey(&view) } else { (view.computed_crc(), None) };
    if computed != header.crc {
        return Err(ValidationError::WrongCrc { stored: header.crc, computed });
    }

    let source = header.attributes.codec().map_err(|id| ValidationError::UnknownCodec { id })?;
    if from_client {
        check_client_header(&header)?;
    }

    let (target, level) = config.compression.of(source);
    // A control batch is stored as its coordinator wrote it.
    let keeps_codec = source == target || (source == Codec::None && header.attributes.is_control());
    let walk_then_rebuild = |uncompressed: &[u8], surveyed| {
        let walked = walk(uncompressed, surveyed, &header, config, now)?;
        if let Some(inspector) = inspector {
            inspector(records::records(uncompressed, header.records_count));
        }
        if keeps_codec && walked.offsets_in_order {
            return Ok((walked, None));
        }
        let rebuilt = rebuild(uncompressed, &header, target, level, config.timestamp_type, now)?;
        Ok((walked, Some(rebuilt)))
    };
    let (walked, rebuilt) = if is_uncompressed {
        walk_then_rebuild(view.record_bytes(), surveyed)?
    } else {
        with_decompressed(source, &view, config, |plain| walk_then_rebuild(plain, survey(plain, header.records_count)))?
    };

    let is_rebuilt = rebuilt.is_some();
    if let Some(batch) = rebuilt {
        *records = batch;
        check_message_size(records.len(), config)?;
    } else {
        // After the batch, the request may have bytes that are no whole batch.
        records.truncate(size);
        set_timestamps(records, &walked, config.timestamp_type, now);
    }
    finish_validation(records, is_rebuilt, config, now)
}

/// Shows the records of a prepared batch to the `inspector`. This decompresses the batch again.
pub(crate) fn inspect(
    batch: &[u8],
    config: &ValidateConfig<'_>,
    inspector: Inspector<'_>,
) -> Result<(), ValidationError> {
    let view = only_batch(batch)?;
    let show = |uncompressed: &[u8]| {
        inspector(records::records(uncompressed, view.header().records_count));
        Ok(())
    };
    match view.header().attributes.codec().map_err(|id| ValidationError::UnknownCodec { id })? {
        Codec::None => show(view.record_bytes()),
        codec => with_decompressed(codec, &view, config, show),
    }
}

/// A message set of magic 0 or 1 is always rebuilt.
fn prepare_message_set(
    records: &mut BytesMut,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Result<Validated, ValidationError> {
    *records = message_set::convert(records, config, now)?;
    check_message_size(records.len(), config)?;
    finish_validation(records, true, config, now)
}

fn finish_validation(
    records: &[u8],
    rebuilt: bool,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Result<Validated, ValidationError> {
    check_segment_size(records.len(), config)?;
    let header = BatchHeader::parse(records).map_err(ValidationError::CorruptBatch)?;
    let log_append_time = match config.timestamp_type {
        TimestampType::CreateTime => NO_TIMESTAMP,
        TimestampType::LogAppendTime => now,
    };
    Ok(Validated { header, rebuilt, log_append_time })
}

/// Writes offset and leader epoch into a prepared batch. Its checksum stays valid.
pub fn assign_offset_and_epoch(
    records: &mut BytesMut,
    validated: &mut Validated,
    first_offset: Offset,
    leader_epoch: LeaderEpoch,
) {
    record_batch::set_base_offset(records, first_offset);
    record_batch::set_leader_epoch(records, leader_epoch);
    validated.header.base_offset = first_offset;
    validated.header.leader_epoch = leader_epoch;
}

/// Checks batches that a follower has fetched and appends unchanged: their checksums, and the order of their offsets. Returns
/// the headers of all whole batches and the length of these in bytes; a partial batch may follow.
///
/// # Errors
/// `CorruptBatch`, `WrongCrc` or `OffsetsOutOfOrder`.
pub fn check_replicated(records: &[u8]) -> Result<(Vec<BatchHeader>, usize), ValidationError> {
    let mut walk = batches(records);
    let mut headers: Vec<BatchHeader> = Vec::new();
    while let Some(view) = walk.next() {
        let header = match view {
            Ok(view) => {
                let stored = view.header().crc;
                let computed = view.computed_crc();
                if computed != stored {
                    return Err(ValidationError::WrongCrc { stored, computed });
                }
                *view.header()
            }
            // A message from a leader's old segments is also stored unchanged.
            Err(BatchError::OldMagic { size_in_bytes, .. }) => {
                let start = walk.position() - size_in_bytes;
                let message = MessageView::parse(records.get(start..).unwrap_or_default());
                let message = message.map_err(ValidationError::CorruptBatch)?;
                message.check_crc().map_err(ValidationError::MessageSet)?;
                message.as_batch_header()
            }
            Err(error) => return Err(ValidationError::CorruptBatch(error)),
        };

        // Such a batch would lower the log end.
        if header.last_offset_delta < 0 || header.last_offset() < header.base_offset {
            let offset = header.last_offset();
            let last_offset = header.base_offset;
            return Err(ValidationError::OffsetsOutOfOrder { offset, last_offset });
        }
        if let Some(last) = headers.last().map(BatchHeader::last_offset)
            && header.base_offset <= last
        {
            return Err(ValidationError::OffsetsOutOfOrder { offset: header.base_offset, last_offset: last });
        }
        headers.push(header);
    }
    Ok((headers, walk.position()))
}

/// Checks the size of a batch against `max.message.bytes`. An equal size passes.
///
/// # Errors
/// `TooLarge`.
pub fn check_message_size(size: usize, config: &ValidateConfig<'_>) -> Result<(), ValidationError> {
    if size > config.max_message_bytes {
        return Err(ValidationError::TooLarge { size, max_message_bytes: config.max_message_bytes });
    }
    Ok(())
}

/// Checks the size of an append against `segment.bytes`. An equal size passes.
///
/// # Errors
/// `LargerThanSegment`.
pub fn check_segment_size(size: usize, config: &ValidateConfig<'_>) -> Result<(), ValidationError> {
    if size > config.segment_bytes {
        return Err(ValidationError::LargerThanSegment { size, segment_bytes: config.segment_bytes });
    }
    Ok(())
}

fn only_batch(records: &[u8]) -> Result<BatchView<'_>, ValidationError> {
    let mut all = batches(records);
    let view = match all.next() {
        None => return Err(ValidationError::NoBatch),
        Some(Err(BatchError::OldMagic { magic, .. })) => return Err(ValidationError::OldMagic { magic }),
        Some(Err(error @ (BatchError::UnknownMagic { .. } | BatchError::SizeTooSmall { .. }))) => {
            return Err(ValidationError::MalformedFirstBatch(error));
        }
        Some(Err(error)) => return Err(ValidationError::CorruptBatch(error)),
        Some(Ok(view)) => view,
    };
    match all.next() {
        None => Ok(view),
        Some(Err(error @ (BatchError::UnknownMagic { .. } | BatchError::SizeTooSmall { .. }))) => {
            Err(ValidationError::CorruptBatch(error))
        }
        Some(_) => Err(ValidationError::MoreThanOneBatch),
    }
}

/// The header checks that apply only to clients, in Kafka's order (`LogValidator.validateBatch`).
fn check_client_header(header: &BatchHeader) -> Result<(), ValidationError> {
    let count_from_offsets = i64::from(header.last_offset_delta) + 1;
    let count = header.records_count;
    if count_from_offsets <= 0 {
        return Err(ValidationError::OffsetRange {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
        });
    }
    if count <= 0 {
        return Err(ValidationError::RecordsCount { count });
    }
    if count_from_offsets != i64::from(count) {
        return Err(ValidationError::CountMismatch {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            count,
        });
    }
    if header.attributes.is_control() {
        return Err(ValidationError::ControlBatch);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(ValidationError::Sequence { base_sequence: header.base_sequence, producer_id: header.producer_id });
    }
    Ok(())
}

fn set_timestamps(batch: &mut [u8], walked: &Walked, timestamp_type: TimestampType, now: Timestamp) {
    let max_timestamp = match timestamp_type {
        TimestampType::CreateTime => walked.max_timestamp,
        TimestampType::LogAppendTime => now,
    };
    record_batch::set_max_timestamp_and_type(batch, timestamp_type, max_timestamp);
}

/// Calls `then` with the decompressed records, which are in a reused buffer.
pub(crate) fn with_decompressed<T>(
    codec: Codec,
    batch: &BatchView<'_>,
    config: &ValidateConfig<'_>,
    then: impl Fn(&[u8]) -> Result<T, ValidationError>,
) -> Result<T, ValidationError> {
    with_scratch(config, |bytes_max, scratch| {
        let decompressed = compression::decompress_strictly_into(codec, batch.record_bytes(), bytes_max, scratch);
        // Also after a failure: a record begins with its size, so the rest need not be decompressed.
        RecordTooLarge::check_records(scratch, batch.header().records_count, config.record_bytes_max)?;
        match decompressed {
            Ok(()) => then(scratch),
            Err(CompressionError::TooLarge { max_output, .. }) => {
                Err(ValidationError::DecompressedTooLarge { decompressed_bytes_max: max_output })
            }
            Err(error) => Err(ValidationError::Undecodable(error)),
        }
    })
}

/// Calls `decompress` with a small limit and a shared buffer. If that limit is too small, calls it again with the
/// configured limit, while it holds [`LARGE_BATCH`].
pub(crate) fn with_scratch<T>(
    config: &ValidateConfig<'_>,
    decompress: impl Fn(usize, &mut Vec<u8>) -> Result<T, ValidationError>,
) -> Result<T, ValidationError> {
    let bytes_max = config.decompressed_bytes_max;
    let mut scratch = scratch::lock();
    let result = decompress(bytes_max.min(DECOMPRESSED_BYTES_AT_ONCE), &mut scratch);
    if scratch.capacity() > SCRATCH_BYTES_KEPT {
        *scratch = Vec::new();
    }
    drop(scratch);
    if bytes_max > DECOMPRESSED_BYTES_AT_ONCE && matches!(result, Err(ValidationError::DecompressedTooLarge { .. })) {
        let _large_batch_guard = LARGE_BATCH.lock();
        return decompress(bytes_max, &mut Vec::new());
    }
    result
}

/// The same records as a new batch: offsets 0 to n-1, another codec, everything else kept.
fn rebuild(
    uncompressed: &[u8],
    header: &BatchHeader,
    codec: Codec,
    level: Level,
    timestamp_type: TimestampType,
    now: Timestamp,
) -> Result<BytesMut, ValidationError> {
    let mut builder = BatchBuilder::with_capacity(BATCH_HEADER_BYTES + uncompressed.len())
        .compression(codec, level)
        .producer(header.producer_id, header.producer_epoch, header.base_sequence)
        .transactional(header.attributes.is_transactional())
        .control(header.attributes.is_control());
    if timestamp_type == TimestampType::LogAppendTime {
        builder = builder.log_append_time(now);
    }
    for record in records::records(uncompressed, header.records_count) {
        let record = record.map_err(ValidationError::Records)?;
        builder.append_view(header.record_timestamp(record.timestamp_delta), &record);
    }
    builder.build().map_err(ValidationError::Recompression)
}
