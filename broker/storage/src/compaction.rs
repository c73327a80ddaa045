//! Log compaction: keeps the last value of each key.
//!
//! ```text
//! begin       the keys of the dirty part with their last offsets, as many as fit in memory
//! next        one group of segments, filtered into a new one (.cleaned), which is synced          outside the append lock
//! replace     the new segment replaces its group (Log::replace_segments)                         under it
//! ```
//!
//! Offsets never change, and the newest record of a key is kept. Tombstones and markers are removed after
//! `delete.retention.ms`, once every replica has compacted them. A log is left unchanged if it is truncated or closed
//! during the cleaning, or is no longer compacted. After a crash, each group of segments is either the old one or the
//! new one.
//!
//! The decisions are in `dirtiness`, `groups`, `transactions` and `filter`, which use no files. Source: `Cleaner`,
//! `LogCleanerManager`. Absent: scheduling and threads (in the broker), clocks, and throttling (the caller's [`Pace`]).
//!
//! A compacted log syncs each segment before it begins the next, and appends wait for that sync. Otherwise a power cut
//! could remove the end of a segment, and the gap would look like the result of compaction.
//!
//! To limit producer latency, the cleaner reads and writes 64 KiB at a time, at low CPU priority (nice 10). It avoids
//! frequent syncs, which double the p99 produce latency on a single core.
//!
//! Kafka's cleaner can lose a committed tombstone when it starts in the middle of a segment, after a producer's abort
//! marker. The cleaner learns of the aborted transaction from the index, but never reads the marker that ends it. So it
//! treats the producer's later records as part of the aborted transaction. Milena ignores transactions that ended
//! before the cleaner's starting point.

mod ahead;
mod dirtiness;
mod filter;
mod groups;
mod key_map;
mod transactions;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use milena_protocol::legacy::MessageView;
use milena_protocol::legacy::message_set::MessageSetError;
use milena_protocol::records::records;
use milena_protocol::types::{LeaderEpoch, Offset, ProducerId, Timestamp};

use crate::disk::PIECE_BYTES;
use crate::error::{CorruptFile, DiskError, ReadError};
use crate::log_config::LogConfig;
use crate::scan::{BatchScan, ScannedBatch};
use crate::segment::{LOG, LogLocation, Segment, SegmentSizes};
use crate::transaction_index::AbortedTransaction;

use ahead::Lookahead;
use dirtiness::{Bounds, SegmentAge, dirtiness};
use filter::{Filter, Scratch, Undecodable, control_kind, inner_messages, plain_records};
use groups::group;
use key_map::KeyMap;
use transactions::Transactions;

pub use dirtiness::Dirtiness;
pub use filter::LastRecord;
pub use key_map::KeyMapLimits;

/// Minimum buffer size for reading a segment.
const READ_BYTES_MIN: usize = 64 * 1024;
/// The retained batches are written in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// A throttling callback. It gets the bytes read or written since the last call, and may block. Returning false stops
/// the work.
pub type Pace<'a> = dyn FnMut(usize) -> bool + 'a;

/// Why a log was not cleaned to the end.
#[derive(Debug, thiserror::Error)]
pub enum CleaningError {
    /// The [`Pace`] callback returned false.
    #[error("the cleaning was stopped")]
    Stopped,
    /// The log cannot be read, or the new segment cannot be written.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<DiskError> for CleaningError {
    fn from(error: DiskError) -> CleaningError {
        CleaningError::Read(error.into())
    }
}

/// Statistics of a cleaning. The names are those of Kafka's `CleanerStats`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CleaningStats {
    /// Bytes read to find the keys.
    pub map_bytes_read: u64,
    /// Records read to find the keys.
    pub map_records_read: i64,
    /// Bytes of the segments that were cleaned.
    pub bytes_read: u64,
    /// Records of the segments that were cleaned.
    pub records_read: i64,
    /// Bytes retained.
    pub bytes_written: u64,
    /// Records retained.
    pub records_written: i64,
    /// Records without a key, which a compacted log cannot keep.
    pub invalid_records: i64,
    /// Batches whose tombstones or marker stay beyond `delete.retention.ms`, because a replica has not compacted them.
    pub held_batches: i64,
    /// How full the key map became: 0 to 1.
    pub buffer_utilization: f64,
}

/// A snapshot of a log for the cleaner, taken under the append lock ([`crate::Log::cleanable`]).
#[derive(Clone, Debug)]
pub struct Cleanable {
    pub(crate) location: Arc<LogLocation>,
    /// Oldest first; the last one is active.
    pub(crate) segments: Arc<[Arc<Segment>]>,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) first_dirty_offset: Option<Offset>,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) recovery_point: Offset,
    pub(crate) truncations: u64,
    pub(crate) cleaned_everywhere: Offset,
    pub(crate) sets_horizons: bool,
}

impl Cleanable {
    /// Notes that all other replicas have compacted the log below `offset`. Later tombstones and markers are kept,
    /// because a replica may still have the records that they delete or abort.
    #[must_use]
    pub fn cleaned_everywhere_below(self, offset: Offset) -> Cleanable {
        Cleanable { cleaned_everywhere: offset, ..self }
    }

    /// Leaves it to a later cleaning to give tombstones and markers their delete horizon. A horizon is stored for good,
    /// so it must not come from a doubtful clock.
    #[must_use]
    pub fn without_new_horizons(self) -> Cleanable {
        Cleanable { sets_horizons: false, ..self }
    }

    /// The part of the log that can be cleaned at `now`.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn dirtiness(&self, last_stable_offset: Offset, now: Timestamp) -> Result<Dirtiness, DiskError> {
        let uses = |lag_ms: i64| lag_ms > 0 && lag_ms < i64::MAX;
        let mut ages = Vec::with_capacity(self.segments.len());
        for segment in &*self.segments {
            let largest_timestamp =
                if uses(self.config.min_compaction_lag_ms) { segment.retention_timestamp()? } else { -1 };
            let first_batch_timestamp =
                if uses(self.config.max_compaction_lag_ms) { segment.first_timestamp()? } else { -1 };
            let (base_offset, size) = (segment.base_offset(), segment.size());
            ages.push(SegmentAge { base_offset, size, largest_timestamp, first_batch_timestamp });
        }
        let bounds = Bounds {
            first_dirty_offset: self.first_dirty_offset,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            last_stable_offset,
            recovery_point: self.recovery_point,
        };
        Ok(dirtiness(&ages, &bounds, &self.config, now))
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// How often the log had been truncated, repaired or moved to another log dir.
    pub fn truncations(&self) -> u64 {
        self.truncations
    }

    /// Where a segment ends, exclusive.
    fn end_of(&self, segment: &Segment) -> Offset {
        let next = self.segments.partition_point(|other| other.base_offset() <= segment.base_offset());
        self.segments.get(next).map_or(self.log_end_offset, |next| next.base_offset())
    }

    /// Segments that hold offsets of `from..to`.
    fn segments_between(&self, from: Offset, to: Offset) -> &[Arc<Segment>] {
        let first = self.segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
        let end = self.segments.partition_point(|segment| segment.base_offset() < to);
        self.segments.get(first..end).unwrap_or_default()
    }
}

/// Cleans one log at a time. Each cleaner thread has its own.
#[derive(Debug)]
pub struct Cleaner {
    limits: KeyMapLimits,
    read_bytes: usize,
    secret: [u64; 2],
    scratch: Scratch,
    ahead: Lookahead,
}

impl Cleaner {
    /// `read_bytes` is the size of one read: this thread's share of `log.cleaner.io.buffer.size`. `secret` is random,
    /// so that a client cannot produce keys whose hashes collide.
    pub fn new(limits: KeyMapLimits, read_bytes: usize, secret: [u64; 2]) -> Cleaner {
        Cleaner {
            limits,
            read_bytes: read_bytes.max(READ_BYTES_MIN),
            secret,
            scratch: Scratch::default(),
            ahead: Lookahead::default(),
        }
    }

    /// Begin a round: read the keys of the dirty part.
    ///
    /// # Errors
    /// [`CleaningError`]; nothing has changed.
    pub fn begin(
        &mut self,
        log: Cleanable,
        dirtiness: &Dirtiness,
        now: Timestamp,
        pace: &mut Pace<'_>,
    ) -> Result<Round<'_>, CleaningError> {
        let (start, end) = (dirtiness.first_dirty_offset, dirtiness.first_uncleanable_offset);
        let mut stats = CleaningStats::default();
        let mut keys = KeyMap::new(self.limits, self.secret, start, end);
        self.read_keys(&log, start, end, &mut keys, &mut stats, pace)?;
        stats.buffer_utilization = keys.utilization(self.limits);
        let end_offset = (keys.latest_offset() + 1).max(start);
        let segments = log.segments_between(0, end_offset);
        let sizes: Vec<SegmentSizes> = segments.iter().map(|segment| segment.sizes()).collect();
        let mut rest = segments;
        let mut groups = VecDeque::new();
        for count in group(&sizes, &log.config, end) {
            let (group, others) = rest.split_at(count.min(rest.len()));
            groups.push_back(group.to_vec());
            rest = others;
        }
        // Tombstones of formats 0 and 1 have no delete horizon. They expire by the age of the last clean segment.
        let clean_until = match log.segments_between(0, start).last() {
            Some(segment) => segment.last_modified()?.saturating_sub(log.config.delete_retention_ms),
            None => 0,
        };
        Ok(Round {
            cleaner: self,
            log,
            keys,
            transactions: Transactions::default(),
            leader_epoch: Cell::new(0),
            groups,
            clean_until,
            end,
            end_offset,
            now,
            stats,
        })
    }

    /// Source: `Cleaner.buildOffsetMap`.
    fn read_keys(
        &mut self,
        log: &Cleanable,
        start: Offset,
        end: Offset,
        keys: &mut KeyMap,
        stats: &mut CleaningStats,
        pace: &mut Pace<'_>,
    ) -> Result<(), CleaningError> {
        let mut transactions = Transactions::default();
        transactions.add_aborted(aborted_transactions(log, start, end)?);
        let dirty = log.segments_between(start, end);
        let record_bytes_max = log.config.record_bytes_max();
        for (index, segment) in dirty.iter().enumerate() {
            let position = segment.find(start, segment.size())?.map_or(segment.size(), |found| found.position);
            let file = segment.log_file()?;
            let mut scan = BatchScan::new(&*file, segment.size()).starting_at(position, self.read_bytes);
            let mut unpaced = 0;
            self.ahead.forget();
            loop {
                self.ahead.before_batch(keys, scan.read_ahead());
                let Some(scanned) = scan.next().map_err(|error| error.at(&segment.path(LOG)))? else { break };
                let header = &scanned.header;
                stats.map_bytes_read += header.size_in_bytes() as u64;
                stats.map_records_read += i64::from(header.records_count);
                let (scratch, ahead) = (&mut self.scratch, &mut self.ahead);
                if !read_batch_keys(&scanned, start, record_bytes_max, keys, &mut transactions, scratch, ahead)
                    .map_err(|error| undecodable(segment, scanned.position, &error))?
                {
                    return Ok(());
                }
                self.scratch.shrink();
                unpaced += header.size_in_bytes();
                if unpaced >= self.read_bytes && !pace(std::mem::take(&mut unpaced)) {
                    return Err(CleaningError::Stopped);
                }
            }
            if !pace(unpaced) {
                return Err(CleaningError::Stopped);
            }
            keys.seen_up_to(dirty.get(index + 1).map_or(end, |next| next.base_offset()) - 1);
        }
        Ok(())
    }
}

/// Put the keys of a batch into the map. False if the map is full before its end.
fn read_batch_keys(
    scanned: &ScannedBatch<'_>,
    start: Offset,
    record_bytes_max: usize,
    keys: &mut KeyMap,
    transactions: &mut Transactions,
    scratch: &mut Scratch,
    ahead: &mut Lookahead,
) -> Result<bool, Undecodable> {
    let header = &scanned.header;
    let put = |keys: &mut KeyMap, ahead: &mut Lookahead, offset: Offset, key: &[u8]| {
        if offset < start {
            return true;
        }
        let has_capacity = !keys.is_full_for(offset);
        if has_capacity {
            keys.put(ahead.hash(keys, offset, key), offset);
        }
        has_capacity
    };
    match &scanned.batch {
        Some(batch) if header.attributes.is_control() => {
            transactions.on_control(header, control_kind(batch));
        }
        Some(batch) => {
            if !transactions.on_data(header) {
                let (_large_batch_guard, plain) = plain_records(batch, record_bytes_max, &mut scratch.plain)?;
                let mut rest = records(plain, header.records_count);
                loop {
                    ahead.before_record(keys, header, &rest);
                    let Some(record) = rest.next() else { break };
                    let record = record?;
                    let offset = header.base_offset + i64::from(record.offset_delta);
                    if record.key.is_some_and(|key| !put(keys, ahead, offset, key)) {
                        return Ok(false);
                    }
                }
            }
        }
        None => {
            let message = MessageView::parse(scanned.bytes).map_err(MessageSetError::Frame)?;
            for record in inner_messages(&message, record_bytes_max, &mut scratch.plain)? {
                let record = record?;
                if record.message.key()?.is_some_and(|key| !put(keys, ahead, record.offset, key)) {
                    return Ok(false);
                }
            }
        }
    }
    if header.last_offset() >= start {
        keys.seen_up_to(header.last_offset());
    }
    Ok(true)
}

/// Calls `visit` with the offset, the key and the value of each record of a batch. The error says why they cannot be read.
pub(crate) fn each_record(
    scanned: &ScannedBatch<'_>,
    mut visit: impl FnMut(Offset, Option<&[u8]>, Option<&[u8]>),
) -> Result<(), String> {
    let (header, mut scratch) = (&scanned.header, Vec::new());
    let mut read = || -> Result<(), Undecodable> {
        if let Some(batch) = &scanned.batch {
            let (_large_batch_guard, plain) = plain_records(batch, usize::MAX, &mut scratch)?;
            for record in records(plain, header.records_count) {
                let record = record?;
                visit(header.base_offset + i64::from(record.offset_delta), record.key, record.value);
            }
        } else {
            let message = MessageView::parse(scanned.bytes).map_err(MessageSetError::Frame)?;
            for record in inner_messages(&message, usize::MAX, &mut scratch)? {
                let record = record?;
                visit(record.offset, record.message.key()?, record.message.value()?);
            }
        }
        Ok(())
    };
    read().map_err(|error| error.to_string())
}

/// One round of cleaning. The keys have been read, and the groups of segments are replaced one at a time.
#[derive(Debug)]
pub struct Round<'c> {
    cleaner: &'c mut Cleaner,
    log: Cleanable,
    keys: KeyMap,
    transactions: Transactions,
    /// The leader epoch of the last batch that was filtered.
    leader_epoch: Cell<LeaderEpoch>,
    groups: VecDeque<Vec<Arc<Segment>>>,
    clean_until: Timestamp,
    /// The end of the dirty part that this round set out to clean.
    end: Offset,
    /// The end of the part whose keys fit into the key map.
    end_offset: Offset,
    now: Timestamp,
    stats: CleaningStats,
}

/// A cleaned and synced segment, with the segments that it replaces.
#[derive(Debug)]
pub struct CleanedSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) replaced: Vec<Arc<Segment>>,
    pub(crate) truncations: u64,
    /// The end of the records whose keys were used.
    pub(crate) keys_end: Offset,
}

impl Round<'_> {
    /// Cleans the next group of segments, or returns `None` if none is left. Pass the result to
    /// [`crate::Log::replace_segments`] before the next call.
    ///
    /// # Errors
    /// [`CleaningError`]; the log is as before.
    pub fn next(
        &mut self,
        last_records: &BTreeMap<ProducerId, LastRecord>,
        pace: &mut Pace<'_>,
    ) -> Result<Option<CleanedSegment>, CleaningError> {
        let Some(replaced) = self.groups.pop_front() else { return Ok(None) };
        let Some(first) = replaced.first() else { return Ok(None) };
        let segment = Arc::new(Segment::create_cleaned(&self.log.location, first.base_offset(), self.now)?);
        let cleaned = self.clean(&replaced, &segment, last_records, pace);
        if cleaned.is_err() {
            // The next cleaning of this log or the next startup removes any leftover files.
            _ = segment.remove_cleaned();
        }
        cleaned?;
        Ok(Some(CleanedSegment { segment, replaced, truncations: self.log.truncations, keys_end: self.end_offset }))
    }

    fn clean(
        &mut self,
        sources: &[Arc<Segment>],
        target: &Segment,
        last_records: &BTreeMap<ProducerId, LastRecord>,
        pace: &mut Pace<'_>,
    ) -> Result<(), CleaningError> {
        let config = Arc::clone(&self.log.config);
        let mut output = Vec::new();
        let write = |output: &mut Vec<u8>, stats: &mut CleaningStats| -> Result<usize, DiskError> {
            target.append_in_pieces(output, PIECE_BYTES, config.index_interval_bytes)?;
            target.write_indexes_if_many()?;
            let written = output.len();
            stats.bytes_written += written as u64;
            output.clear();
            Ok(written)
        };
        for source in sources {
            let end = self.log.end_of(source);
            self.transactions.add_aborted(aborted_transactions(&self.log, source.base_offset(), end)?);
            let filter = Filter {
                keys: &self.keys,
                last_records,
                now: self.now,
                new_horizon: self.log.sets_horizons.then(|| self.now.saturating_add(config.delete_retention_ms)),
                record_bytes_max: config.record_bytes_max(),
                retains_old_tombstones: source.last_modified()? > self.clean_until,
                cleaned_everywhere: self.log.cleaned_everywhere,
                end_offset: self.end,
                leader_epoch: &self.leader_epoch,
            };
            let scratch = &mut self.cleaner.scratch;
            let file = source.log_file()?;
            let mut scan = BatchScan::new(&*file, source.size()).starting_at(0, self.cleaner.read_bytes);
            let mut unpaced = 0;
            let ahead = &mut self.cleaner.ahead;
            ahead.forget();
            loop {
                ahead.before_batch(&self.keys, scan.read_ahead());
                let Some(scanned) = scan.next().map_err(|error| error.at(&source.path(LOG)))? else { break };
                let filtered = match &scanned.batch {
                    Some(batch) => {
                        filter.batch(batch, &mut self.transactions, &mut self.stats, scratch, ahead, &mut output)
                    }
                    None => match MessageView::parse(scanned.bytes) {
                        Ok(message) => {
                            filter.message(&message, &mut self.transactions, &mut self.stats, scratch, &mut output)
                        }
                        Err(error) => Err(MessageSetError::Frame(error).into()),
                    },
                };
                filtered.map_err(|error| undecodable(source, scanned.position, &error))?;
                scratch.shrink();
                self.stats.bytes_read += scanned.header.size_in_bytes() as u64;
                unpaced += scanned.header.size_in_bytes();
                if output.len() >= WRITE_BYTES {
                    unpaced += write(&mut output, &mut self.stats)?;
                }
                if unpaced >= self.cleaner.read_bytes && !pace(std::mem::take(&mut unpaced)) {
                    return Err(CleaningError::Stopped);
                }
            }
            if !output.is_empty() {
                unpaced += write(&mut output, &mut self.stats)?;
            }
            if !pace(unpaced) {
                return Err(CleaningError::Stopped);
            }
        }
        target.append_aborted_transactions(&self.transactions.take_retained())?;
        target.seal()?;
        if let Some(last) = sources.last() {
            target.set_last_modified(last.last_modified()?)?;
        }
        target.sync(true)?;
        Ok(())
    }

    /// Everything below is clean when all groups are replaced; for `cleaner-offset-checkpoint`.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The statistics so far.
    pub fn stats(&self) -> CleaningStats {
        self.stats
    }
}

/// Aborted transactions whose batches or markers may lie in `from..to`. A transaction that ended earlier is left out:
/// the cleaner would not see its marker, and would treat the producer's later transactions as aborted.
fn aborted_transactions(log: &Cleanable, from: Offset, to: Offset) -> Result<Vec<AbortedTransaction>, DiskError> {
    let first = log.segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
    let mut found = Vec::new();
    for segment in log.segments.iter().skip(first) {
        if segment.collect_aborted(from, to, &mut found)? {
            break;
        }
    }
    Ok(found)
}

fn undecodable(segment: &Segment, position: u64, error: &Undecodable) -> CleaningError {
    CleaningError::Read(ReadError::Undecodable(CorruptFile {
        path: segment.path(LOG),
        position,
        reason: error.to_string(),
    }))
}
