//! Filters the records of one batch. Pure: bytes in, bytes out.
//!
//! A batch that keeps all its records is copied unchanged. A batch that loses some keeps its offsets, producer,
//! sequences, leader epoch and codec. A batch that loses all its records is removed, unless it is the last batch of an
//! active producer or of the round, or the first of a leader epoch: then its header is kept without records.
//!
//! A tombstone, or a marker whose transaction has no records left, gets a delete horizon when the cleaner first sees
//! it, and is removed after that time. Messages of formats 0 and 1 become batches. Source: `Cleaner.cleanInto`,
//! `shouldRetainRecord`, `MemoryRecords.filterTo`.

use std::cell::Cell;
use std::collections::BTreeMap;

use milena_protocol::compression::{Codec, CompressionError, decompress_into};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::legacy::MessageView;
use milena_protocol::legacy::message_set::{MessageRecord, MessageRecords, MessageSetError};
use milena_protocol::record_batch::{
    Attributes, BATCH_HEADER_BYTES, BatchHeader, BatchView, LOG_OVERHEAD, recompute_crc,
};
use milena_protocol::records::{BatchBuilder, RecordError, records};
use milena_protocol::types::{LeaderEpoch, NO_TIMESTAMP, Offset, ProducerEpoch, ProducerId, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use super::CleaningStats;
use super::ahead::Lookahead;
use super::key_map::{KeyHash, KeyMap};
use super::transactions::Transactions;
use crate::validate::{DECOMPRESSED_BYTES_AT_ONCE, RecordTooLarge};

/// Maximum decompressed size of a batch. Large batches are decompressed one at a time.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 28;

/// Why a batch whose checksum is right cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Undecodable {
    #[error("unknown codec {0}")]
    Codec(u8),
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Message(#[from] MessageSetError),
    #[error(transparent)]
    TooLarge(#[from] RecordTooLarge),
}

/// Buffers that are reused for every batch.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    pub(super) plain: Vec<u8>,
    keeps: Vec<bool>,
}

impl Scratch {
    /// Frees the buffer if a large batch has grown it.
    pub(super) fn shrink(&mut self) {
        if self.plain.capacity() > 2 * DECOMPRESSED_BYTES_AT_ONCE {
            self.plain = Vec::new();
        }
    }
}

/// The last write of an active producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of its last record; `None` if its last batch is not known or was a marker of a newer epoch.
    pub last_data_offset: Option<Offset>,
    pub producer_epoch: ProducerEpoch,
}

/// The inputs with which a round of cleaning filters a batch.
pub(super) struct Filter<'a> {
    pub(super) keys: &'a KeyMap,
    pub(super) last_records: &'a BTreeMap<ProducerId, LastRecord>,
    pub(super) now: Timestamp,
    /// The delete horizon for tombstones and markers that have none yet.
    pub(super) new_horizon: Option<Timestamp>,
    /// `max.decompressed.message.bytes`.
    pub(super) record_bytes_max: usize,
    /// Whether tombstones of formats 0 and 1 stay: they have no delete horizon, the age of their segment decides.
    pub(super) retains_old_tombstones: bool,
    /// Tombstones and markers from this offset on stay, however old they are.
    pub(super) cleaned_everywhere: Offset,
    /// Where the round ends, exclusive.
    pub(super) end_offset: Offset,
    /// The leader epoch of the previous batch; 0 before the first one.
    pub(super) leader_epoch: &'a Cell<LeaderEpoch>,
}

/// The decision about a batch that follows from its header, before its records are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Verdict {
    /// Whether all its records are removed.
    discards_records: bool,
    /// The header that stays even if no record does.
    kept_header: Option<BatchHeader>,
    /// Whether it is the marker of a transaction that has no records left.
    is_marker_without_records: bool,
}

/// Held while a cleaner's thread decompresses a large batch. Producers and readers have a lock of their own: they would wait
/// for a thread of low priority.
static LARGE_BATCH: Mutex<()> = Mutex::new(());

/// Held while the records of a large batch take memory.
type LargeBatchGuard = Option<MutexGuard<'static, ()>>;

/// A batch's records, decompressed into `scratch` if need be.
pub(super) fn plain_records<'b>(
    batch: &BatchView<'b>,
    record_bytes_max: usize,
    scratch: &'b mut Vec<u8>,
) -> Result<(LargeBatchGuard, &'b [u8]), Undecodable> {
    let codec = batch.header().attributes.codec().map_err(Undecodable::Codec)?;
    if codec == Codec::None {
        return Ok((None, batch.record_bytes()));
    }
    let mut large_batch_guard = None;
    match decompress_into(codec, batch.record_bytes(), DECOMPRESSED_BYTES_AT_ONCE, scratch) {
        Err(CompressionError::TooLarge { .. }) => {
            large_batch_guard = Some(LARGE_BATCH.lock());
            decompress_into(codec, batch.record_bytes(), DECOMPRESSED_BYTES_MAX, scratch)?;
        }
        decompressed => decompressed?,
    }
    RecordTooLarge::check_records(scratch, batch.header().records_count, record_bytes_max)?;
    Ok((large_batch_guard, scratch))
}

/// As [`plain_records`] for a message of format 0 or 1.
pub(super) fn inner_messages<'b>(
    message: &MessageView<'b>,
    record_bytes_max: usize,
    scratch: &'b mut Vec<u8>,
) -> Result<MessageRecords<'b>, Undecodable> {
    let records = message.records(DECOMPRESSED_BYTES_MAX, scratch)?;
    RecordTooLarge::check(records.largest_inner_size(), record_bytes_max)?;
    Ok(records)
}

/// The kind of a control batch; `None` if it has no record any more.
pub(super) fn control_kind(batch: &BatchView<'_>) -> Option<ControlRecordType> {
    let first = records(batch.record_bytes(), batch.header().records_count).next()?.ok();
    // A control record with an unreadable key is no transaction marker, so it is kept.
    Some(first.and_then(|record| ControlRecordType::parse(record.key?)).unwrap_or(ControlRecordType::Unknown(-1)))
}

impl Filter<'_> {
    /// Appends the retained part of `batch` to `output`.
    pub(super) fn batch(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut Transactions,
        stats: &mut CleaningStats,
        scratch: &mut Scratch,
        ahead: &mut Lookahead,
        output: &mut Vec<u8>,
    ) -> Result<(), Undecodable> {
        let header = batch.header();
        let verdict = self.judge(header, || control_kind(batch), transactions);
        stats.held_batches += i64::from(self.is_past_horizon(header) && !self.is_cleaned_everywhere(header));
        if verdict.discards_records {
            stats.records_read += i64::from(header.records_count);
            if let Some(header) = &verdict.kept_header {
                write_empty(header, output);
            }
            return Ok(());
        }
        let Scratch { plain, keeps } = scratch;
        let (_large_batch_guard, plain) = plain_records(batch, self.record_bytes_max, plain)?;
        keeps.clear();
        let mut kept = 0;
        let mut has_tombstones = false;
        let mut rest = records(plain, header.records_count);
        loop {
            ahead.before_record(self.keys, header, &rest);
            let Some(record) = rest.next() else { break };
            let record = record?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            let stays = self.keeps(header, offset, record.key, record.value.is_some(), stats, ahead);
            keeps.push(stays);
            if stays {
                kept += 1;
                has_tombstones |= record.value.is_none();
            }
        }
        stats.records_read += i64::from(header.records_count);
        stats.records_written += i64::from(kept);
        if kept == 0 {
            if let Some(header) = &verdict.kept_header {
                write_empty(header, output);
            }
            return Ok(());
        }
        let known_horizon = header.delete_horizon_ms();
        let needs_horizon = has_tombstones || verdict.is_marker_without_records;
        let horizon = if needs_horizon { known_horizon.or(self.new_horizon) } else { known_horizon };
        if kept == header.records_count && horizon == known_horizon {
            output.extend_from_slice(batch.bytes());
            return Ok(());
        }
        let codec = header.attributes.codec().map_err(Undecodable::Codec)?;
        let mut builder = BatchBuilder::replacing(header, codec, horizon);
        for (record, stays) in records(plain, header.records_count).zip(&*keeps) {
            if *stays {
                let record = record?;
                builder.keep(header.record_timestamp(record.timestamp_delta), &record);
            }
        }
        output.extend_from_slice(&builder.build()?);
        Ok(())
    }

    /// As [`Filter::batch`], for a message of format 0 or 1. The retained records become a batch.
    pub(super) fn message(
        &self,
        message: &MessageView<'_>,
        transactions: &mut Transactions,
        stats: &mut CleaningStats,
        scratch: &mut Scratch,
        output: &mut Vec<u8>,
    ) -> Result<(), Undecodable> {
        let header = message.as_batch_header();
        let verdict = self.judge(&header, || None, transactions);
        let records = inner_messages(message, self.record_bytes_max, &mut scratch.plain)?;
        let mut first_and_last: Option<(Offset, Offset)> = None;
        let mut has_tombstones = false;
        let mut kept = Vec::new();
        for record in records {
            let MessageRecord { offset, timestamp, message } = record?;
            stats.records_read += 1;
            let (key, value) = (message.key()?, message.value()?);
            let is_last = self.keys.latest_offset() >= offset;
            let stays = match key {
                _ if !is_last => true,
                Some(key) => {
                    let is_kept_tombstone = self.retains_old_tombstones || !self.is_cleaned_everywhere(&header);
                    self.is_newest(self.keys.hash(key), offset) && (value.is_some() || is_kept_tombstone)
                }
                None => {
                    stats.invalid_records += 1;
                    false
                }
            };
            if stays {
                first_and_last = Some((first_and_last.map_or(offset, |(first, _)| first), offset));
                has_tombstones |= value.is_none();
                kept.push((offset, timestamp, key, value));
            }
        }
        stats.records_written += kept.len() as i64;
        let Some((first, last)) = first_and_last else {
            if let Some(header) = &verdict.kept_header {
                write_empty(header, output);
            }
            return Ok(());
        };
        let replaced = BatchHeader { base_offset: first, last_offset_delta: (last - first) as i32, ..header };
        let horizon = if has_tombstones { self.new_horizon } else { None };
        let mut builder = BatchBuilder::replacing(&replaced, message.codec()?, horizon);
        for (offset, timestamp, key, value) in kept {
            builder.append_with_offset_delta((offset - first) as i32, timestamp, key, value, []);
        }
        output.extend_from_slice(&builder.build()?);
        Ok(())
    }

    fn judge(
        &self,
        header: &BatchHeader,
        kind: impl FnOnce() -> Option<ControlRecordType>,
        transactions: &mut Transactions,
    ) -> Verdict {
        let is_control = header.attributes.is_control();
        let is_settled =
            if is_control { transactions.on_control(header, kind()) } else { transactions.on_data(header) };
        let discards_records = is_settled && (!is_control || self.has_expired(header));
        let last_record = if header.has_producer_id() { self.last_records.get(&header.producer_id) } else { None };
        let is_last_of_producer = last_record.is_some_and(|last| match last.last_data_offset {
            Some(last_data_offset) => header.last_offset() == last_data_offset,
            None => is_control && header.producer_epoch == last.producer_epoch,
        });
        let begins_epoch = self.leader_epoch.replace(header.leader_epoch).max(0) < header.leader_epoch;
        let kept_header = if is_last_of_producer || header.next_offset() == self.end_offset {
            Some(*header)
        } else {
            // A replica that copies this log learns its leader epochs only from the batches.
            begins_epoch.then(|| without_transaction(header))
        };
        Verdict { discards_records, kept_header, is_marker_without_records: is_settled && is_control }
    }

    fn keeps(
        &self,
        header: &BatchHeader,
        offset: Offset,
        key: Option<&[u8]>,
        has_value: bool,
        stats: &mut CleaningStats,
        ahead: &mut Lookahead,
    ) -> bool {
        if header.attributes.is_control() || offset > self.keys.latest_offset() {
            return true;
        }
        let Some(key) = key else {
            stats.invalid_records += 1;
            return false;
        };
        (has_value || !self.has_expired(header)) && self.is_newest(ahead.hash(self.keys, offset, key), offset)
    }

    /// Whether the tombstones or the marker of this batch may be removed.
    fn has_expired(&self, header: &BatchHeader) -> bool {
        self.is_past_horizon(header) && self.is_cleaned_everywhere(header)
    }

    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        header.delete_horizon_ms().is_some_and(|horizon| horizon <= self.now)
    }

    fn is_cleaned_everywhere(&self, header: &BatchHeader) -> bool {
        header.last_offset() < self.cleaned_everywhere
    }

    fn is_newest(&self, hash: KeyHash, offset: Offset) -> bool {
        self.keys.get(hash).is_none_or(|last| offset >= last)
    }
}

/// The header of a transactional batch would keep its marker from expiring.
fn without_transaction(header: &BatchHeader) -> BatchHeader {
    if !header.attributes.is_transactional() {
        return *header;
    }
    let attributes = header.attributes.with_transactional(false).with_control(false);
    BatchHeader { attributes, producer_id: -1, producer_epoch: -1, base_sequence: -1, ..*header }
}

/// Writes a header without records, which preserves the offsets and sequences.
fn write_empty(header: &BatchHeader, output: &mut Vec<u8>) {
    let attributes = Attributes::default()
        .with_timestamp_type(header.attributes.timestamp_type())
        .with_transactional(header.attributes.is_transactional())
        .with_control(header.attributes.is_control());
    let start = output.len();
    output.resize(start + BATCH_HEADER_BYTES, 0);
    let batch = &mut output[start..];
    let batch_length = (BATCH_HEADER_BYTES - LOG_OVERHEAD) as i32;
    BatchHeader { batch_length, attributes, base_timestamp: NO_TIMESTAMP, records_count: 0, ..*header }.write(batch);
    recompute_crc(batch);
}
