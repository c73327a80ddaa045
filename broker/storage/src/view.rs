//! The view of a log that the appender publishes to readers, and the reads on it.
//!
//! A reader copies the view (two counted pointers and a few numbers, under a lock held for nanoseconds) and never takes the append lock. Segments in a view
//! stay readable while it is held, also when retention renames them. Source: `LocalLog.read`, `LogSegment.read`.

mod check;
mod segments;
mod summary;
mod timestamps;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use bytes::Bytes;
use milena_protocol::file_range::FileRange;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::{Mutex, RwLock};

use crate::error::{CorruptFile, OffsetOutOfRange, ReadError};
use crate::leader_epochs::{EpochEndOffset, EpochStart, LeaderEpochs};
use crate::scan::BatchScan;
use crate::segment::{LOG, Segment};
use crate::transaction_index::AbortedTransaction;

pub use check::RangeCheck;
use summary::Summary;
pub use timestamps::{TimestampOffset, first_record_in};
pub use upload::ClosedSegment;

/// The result of planning a read.
#[derive(Clone, Debug, Default)]
pub struct ReadPlan {
    /// The bytes to send: they begin with the whole batch that holds the offset, lie in one segment and may end inside
    /// a later batch. `None` if there is nothing below the bound, or if the first batch does not fit.
    pub range: Option<FileRange>,
    /// Verifies these bytes before they are sent.
    pub check: Option<RangeCheck>,
    /// Size of the first batch, also if it does not fit.
    pub first_batch_bytes: usize,
    /// Base offset of the first batch. The log has no batch between the wanted offset and this one.
    pub first_batch_offset: Offset,
}

impl ReadPlan {
    /// Bytes to send.
    pub fn len(&self) -> usize {
        self.range.as_ref().map_or(0, |range| range.len)
    }

    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The state of a log that the appender publishes to readers.
#[derive(Clone, Debug)]
pub(crate) struct View {
    /// Oldest first, never empty; the last one is active.
    pub(crate) segments: Arc<[Arc<Segment>]>,
    /// Bytes of the active segment that belong to this view.
    pub(crate) active_bytes: u64,
    pub(crate) size_in_bytes: u64,
    pub(crate) log_start_offset: Offset,
    pub(crate) lost_from: Option<Offset>,
    pub(crate) log_end_offset: Offset,
    /// False if `log_end_offset` is only the limit of the last segment, because the log could not be opened.
    pub(crate) is_end_known: bool,
    pub(crate) first_unstable_offset: Option<Offset>,
    pub(crate) first_dirty_offset: Option<Offset>,
    /// No record from this offset on has made compaction remove an older one.
    pub(crate) keys_end: Offset,
    /// Whether compaction may have left holes between segments.
    pub(crate) may_have_holes: bool,
    /// The base offsets of segments that have vanished from a compacted log. These holes are not the work of compaction.
    pub(crate) vanished: Option<Arc<[Offset]>>,
    pub(crate) leader_epochs: Arc<LeaderEpochs>,
    /// Where the records of a mirror's source end.
    pub(crate) stop_offset: Option<Offset>,
}

/// Reads a log while it is appended to. Shared by all readers.
#[derive(Debug)]
pub struct LogReader {
    view: RwLock<View>,
    /// Grows by one when a truncation begins, and by one when it ends.
    cuts: AtomicU64,
    /// The summary that the last search across segments used.
    summary: Mutex<Option<Arc<Summary>>>,
}

/// Where a log begins and ends at one moment: all that a reader at its end needs.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// See [`LogReader::deleted_end`].
    pub deleted_end: Offset,
    /// End of the log, exclusive.
    pub log_end_offset: Offset,
    /// See [`LogReader::last_stable_offset`].
    pub last_stable_offset: Offset,
    /// See [`LogReader::end_offset_for_epoch`].
    pub epoch_end: Option<EpochEndOffset>,
}

/// The value of a log's truncation counter: see [`LogReader::was_cut_since`].
#[derive(Clone, Copy, Debug)]
pub struct Cuts(u64);

impl LogReader {
    pub(crate) fn new(view: View) -> LogReader {
        LogReader { view: RwLock::new(view), cuts: AtomicU64::new(0), summary: Mutex::new(None) }
    }

    /// Call it before a truncation changes a file, and again when its view is published.
    pub(crate) fn note_cut(&self) {
        self.cuts.fetch_add(1, Ordering::SeqCst);
        // Orders the count before the changes of the file. Pairs with the fence in `was_cut_since`.
        fence(Ordering::Release);
    }

    /// The current truncation counter. Take it before a read is planned.
    pub fn cuts(&self) -> Cuts {
        Cuts(self.cuts.load(Ordering::SeqCst))
    }

    /// Whether a truncation was under way at `earlier`, or has begun since. A read that failed meanwhile proves no corruption.
    pub fn was_cut_since(&self, earlier: Cuts) -> bool {
        // Orders the read of the file before the second load of the count. The load orders only what follows it.
        fence(Ordering::Acquire);
        earlier.0 % 2 == 1 || self.cuts().0 != earlier.0
    }

    pub(crate) fn publish(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.view.write());
    }

    pub(crate) fn view(&self) -> View {
        self.view.read().clone()
    }

    /// First offset of the log.
    pub fn log_start_offset(&self) -> Offset {
        self.view.read().log_start_offset
    }

    /// End of the log, exclusive.
    pub fn log_end_offset(&self) -> Offset {
        self.view.read().log_end_offset
    }

    /// The bounds for a reader whose last record is of `leader_epoch`; -1 if it does not know.
    pub fn bounds(&self, high_watermark: Offset, leader_epoch: LeaderEpoch) -> Bounds {
        let view = self.view.read();
        Bounds {
            log_start_offset: view.log_start_offset,
            deleted_end: view.lost_from.unwrap_or(view.log_start_offset),
            log_end_offset: view.log_end_offset,
            last_stable_offset: view.first_unstable_offset.map_or(high_watermark, |it| it.min(high_watermark)),
            epoch_end: view.leader_epochs.end_offset_for(leader_epoch.max(-1), view.log_end_offset),
        }
    }

    /// First offset of the oldest transaction that is open, or decided but above the high watermark.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        self.view.read().first_unstable_offset
    }

    /// The end of the records that `read_committed` consumers may read, exclusive: the first unstable offset, but never
    /// above `high_watermark`.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.first_unstable_offset().map_or(high_watermark, |unstable| unstable.min(high_watermark))
    }

    /// Everything below has been compacted; `None` if the log never was. For `cleaner-offset-checkpoint`.
    pub fn first_dirty_offset(&self) -> Option<Offset> {
        self.view.read().first_dirty_offset
    }

    /// No record from this offset on has made compaction remove an older one.
    pub fn keys_end(&self) -> Offset {
        self.view.read().keys_end
    }

    /// Where the log began, if its oldest segments have vanished while it was closed. Other replicas may still have them.
    pub fn lost_from(&self) -> Option<Offset> {
        self.view.read().lost_from
    }

    /// Everything below was deleted on purpose. It is the log start, unless the oldest segments are [lost](Self::lost_from).
    pub fn deleted_end(&self) -> Offset {
        let view = self.view.read();
        view.lost_from.unwrap_or(view.log_start_offset)
    }

    /// The base offsets of the segments after which another one has vanished. Only a compacted log has these.
    pub fn before_vanished(&self) -> Vec<Offset> {
        let view = self.view.read();
        let closed = (0..view.segments.len() - 1).filter(|index| view.precedes_vanished(*index));
        closed.map(|index| view.segments[index].base_offset()).collect()
    }

    /// The offsets of each segment that has vanished from a compacted log.
    pub fn vanished(&self) -> Vec<Range<Offset>> {
        let view = self.view.read();
        let bases = view.vanished.iter().flat_map(|bases| bases.iter()).filter(|base| **base > view.log_start_offset);
        bases.map(|base| *base..view.end_of(view.segment_of(*base))).collect()
    }

    /// The base offsets of the closed segments of a compacted log that end before their indexes do. Reads one entry of each index.
    pub fn shortened_segments(&self) -> Vec<Offset> {
        let view = self.view();
        let closed = view.segments.iter().take(if view.may_have_holes { view.segments.len() - 1 } else { 0 });
        // A scrub reports an index that cannot be read.
        closed.filter(|it| it.is_shorter_than_index().unwrap_or(false)).map(|it| it.base_offset()).collect()
    }

    /// Whether a segment with records begins at this offset, or a closed one without any.
    pub fn has_segment(&self, base_offset: Offset) -> bool {
        let view = self.view.read();
        base_offset < view.log_end_offset && view.segments[view.segment_of(base_offset)].base_offset() == base_offset
    }

    /// The end of the segment in which `bytes` are reached, counted from the start of the segment that holds `offset`.
    pub fn end_after_bytes(&self, offset: Offset, bytes: u64) -> Offset {
        let view = self.view();
        let mut index = view.segment_of(offset);
        let mut counted = 0;
        loop {
            counted += view.limit(index);
            if counted >= bytes || index + 1 == view.segments.len() {
                return view.end_of(index);
            }
            index += 1;
        }
    }

    /// Whether the log is compacted, or was at some time.
    pub fn is_compacted(&self) -> bool {
        self.view.read().may_have_holes
    }

    /// The offsets that the segment with this offset may hold.
    pub fn segment_around(&self, offset: Offset) -> Range<Offset> {
        let view = self.view.read();
        let index = view.segment_of(offset);
        view.segments[index].base_offset()..view.end_of(index)
    }

    /// Bytes of the segments that hold these offsets.
    pub fn bytes_of_segments(&self, offsets: &Range<Offset>) -> u64 {
        let view = self.view();
        (view.segment_of(offsets.start)..=view.segment_of(offsets.end - 1)).map(|index| view.limit(index)).sum()
    }

    /// Bytes of all .log files.
    pub fn size_in_bytes(&self) -> u64 {
        self.view.read().size_in_bytes
    }

    /// Plan a read of at most `max_bytes` from the batch that holds `start`, up to `upper_bound_exclusive` (high watermark, last stable offset or log
    /// end). A first batch that is larger is returned whole with `min_one_batch`, and otherwise not at all: a Java consumer
    /// fails if it gets only the beginning of one. No record is read.
    ///
    /// # Errors
    /// `OffsetOutOfRange` if `start` is below the log start or above the log end; a `start` between the bound and the log end is just empty.
    pub fn read(
        &self,
        start: Offset,
        max_bytes: usize,
        upper_bound_exclusive: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, ReadError> {
        self.with_view(|view| view.read(start, max_bytes, upper_bound_exclusive, min_one_batch))
    }

    /// As [`LogReader::read`], with the aborted transactions that concern the planned bytes, in the order of their
    /// markers. Both come from the same view, so a transaction whose records compaction has removed is not listed.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn read_committed(
        &self,
        start: Offset,
        max_bytes: usize,
        upper_bound_exclusive: Offset,
        min_one_batch: bool,
    ) -> Result<(ReadPlan, Vec<AbortedTransaction>), ReadError> {
        self.with_view(|view| {
            let plan = view.read(start, max_bytes, upper_bound_exclusive, min_one_batch)?;
            let Some(RangeCheck { segment, to, end_offset, .. }) = &plan.check else { return Ok((plan, Vec::new())) };

            // A consumer with a backlog would otherwise get all later transactions with every response.
            let mut later = self.segments_with_aborts(view, start).peekable();
            let is_worth_a_search = *to < segment.size() && later.peek().is_some();
            let later_offset = if is_worth_a_search { segment.indexed_offset_from(*to)? } else { None };
            let aborted = aborted_in(later, start, later_offset.map_or(*end_offset, |it| it.min(*end_offset)))?;
            Ok((plan, aborted))
        })
    }

    fn with_view<T>(&self, read: impl Fn(&View) -> Result<T, ReadError>) -> Result<T, ReadError> {
        let view = self.view();
        let result = read(&view);
        if matches!(result, Err(ReadError::Disk(_) | ReadError::Corrupt(_))) {
            // The files may have been removed or truncated since the view was copied. Retry with the current view.
            let now = self.view();
            if !Arc::ptr_eq(&now.segments, &view.segments) || now.log_end_offset < view.log_end_offset {
                return read(&now);
            }
        }
        result
    }

    /// Bytes of batches from the one that holds `start` to `upper_bound_exclusive`: what `min.bytes` counts.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn bytes_between(&self, start: Offset, upper_bound_exclusive: Offset) -> Result<u64, ReadError> {
        let view = self.view();
        view.check_in_range(start)?;
        let upper_bound = upper_bound_exclusive.min(view.log_end_offset);
        if start >= upper_bound {
            return Ok(0);
        }
        let first = view.segment_of(start);
        let last = view.segment_of(upper_bound);
        let mut bytes = 0;
        for index in first..=last {
            let end = if index == last { view.position_in(index, upper_bound)? } else { view.limit(index) };
            let begin = if index == first { view.position_in(index, start)? } else { 0 };
            bytes += end.saturating_sub(begin);
        }
        Ok(bytes)
    }

    /// Whether `offset` lies in an older segment than `other`.
    pub fn is_in_older_segment(&self, offset: Offset, other: Offset) -> bool {
        let view = self.view.read();
        view.segment_of(offset) < view.segment_of(other)
    }

    /// Aborted transactions that concern `start..upper_bound_exclusive`, in the order of their markers.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn aborted_transactions(
        &self,
        start: Offset,
        upper_bound_exclusive: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.with_view(|view| aborted_in(self.segments_with_aborts(view, start), start, upper_bound_exclusive))
    }

    /// Where the log's leader epochs begin, oldest first.
    pub fn epoch_starts(&self) -> Vec<EpochStart> {
        self.view.read().leader_epochs.entries().to_vec()
    }

    /// The largest epoch that is not above `leader_epoch`, and its end. `None` for an epoch that this log does not know
    /// yet.
    pub fn end_offset_for_epoch(&self, leader_epoch: LeaderEpoch) -> Option<EpochEndOffset> {
        let view = self.view.read();
        view.leader_epochs.end_offset_for(leader_epoch, view.log_end_offset)
    }

    /// Where an epoch ends at the earliest, for a leader whose own epoch began at `epoch_start_offset`.
    ///
    /// If a gap lies before the next epoch, that epoch may have begun anywhere in the gap. Within the gap, a follower
    /// keeps only the records that it knows to be `committed`: it needs the markers among them, which this log may have
    /// lost.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn certain_end_of_epoch(
        &self,
        epoch: LeaderEpoch,
        committed: Offset,
        epoch_start_offset: Offset,
    ) -> Result<Option<EpochEndOffset>, ReadError> {
        let Some(end) = self.end_offset_for_epoch(epoch) else { return Ok(None) };
        if end.end_offset <= committed || end.end_offset >= epoch_start_offset {
            return Ok(Some(end));
        }
        let end_offset = self.end_of_batches_below(end.end_offset)?.max(committed);
        Ok(Some(EpochEndOffset { end_offset, ..end }))
    }

    /// Where the last batch below `offset` ends: `offset` itself, unless a gap lies before it. At least the log start.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn end_of_batches_below(&self, offset: Offset) -> Result<Offset, ReadError> {
        self.with_view(|view| {
            let mut low = view.log_start_offset;
            let mut high = offset;
            // Usually there is no gap, and the first probe shows that.
            let mut middle = high - 1;
            while low < high {
                if view.first_header_from(middle)?.is_some_and(|header| header.base_offset < offset) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
                middle = low.midpoint(high);
            }
            Ok(high)
        })
    }

    /// Reads the largest timestamps of the oldest segments, up to the first that is not older than `expired_before`, and returns
    /// that one. Retention then needs no read under the append lock.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn first_unexpired_timestamp(&self, expired_before: Timestamp) -> Result<Option<Timestamp>, ReadError> {
        self.with_view(|view| {
            for segment in view.segments.iter().filter(|segment| segment.size() > 0) {
                let timestamp = segment.retention_timestamp()?;
                if timestamp >= expired_before {
                    return Ok(Some(timestamp));
                }
            }
            Ok(None)
        })
    }

    /// The last batch, with its checksum verified. `None` if the log has no record.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn last_batch(&self) -> Result<Option<Bytes>, ReadError> {
        self.batch_below(self.log_end_offset())
    }

    /// The checksum of the batch that ends at this offset, if there is one and it can be read.
    pub fn crc_before(&self, offset: Offset) -> Option<u32> {
        let batch = self.batch_below(offset.min(self.log_end_offset())).ok()??;
        crate::scan::headers(&batch).next().filter(|header| header.next_offset() == offset).map(|header| header.crc)
    }

    fn batch_below(&self, offset: Offset) -> Result<Option<Bytes>, ReadError> {
        let end = self.end_of_batches_below(offset)?;
        self.with_view(|view| {
            if end <= view.log_start_offset {
                return Ok(None);
            }
            let index = view.segment_of(end - 1);
            let Some(segment) = view.segments.get(index) else { return Ok(None) };
            let Some(found) = segment.find(end - 1, view.limit(index))? else { return Ok(None) };

            let file = segment.log_file()?;
            let mut scan = BatchScan::new(&*file, found.position + found.size).starting_at(found.position, 0);
            let batch = scan.next().map_err(|error| error.at(&segment.path(LOG)))?;
            Ok(batch.map(|batch| Bytes::copy_from_slice(batch.bytes)))
        })
    }

    /// The newest leader epoch.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.view.read().leader_epochs.latest()
    }

    /// The epoch in which the record at `offset` was written.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.view.read().leader_epochs.epoch_for_offset(offset)
    }
}

impl View {
    fn read(
        &self,
        start: Offset,
        max_bytes: usize,
        upper_bound_exclusive: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, ReadError> {
        self.check_in_range(start)?;
        let upper_bound = upper_bound_exclusive.min(self.log_end_offset);
        if start >= upper_bound {
            return Ok(ReadPlan::default());
        }

        for index in self.segment_of(start)..self.segments.len() {
            let Some(segment) = self.segments.get(index) else { break };
            let limit = self.limit(index);
            let Some(first) = segment.find(start, limit)? else {
                let next = self.end_of(index);
                if start.max(segment.base_offset()) < next && !self.may_end_early(index) {
                    let reason =
                        format!("the segment ends before offset {start}, but the next segment begins at {next}");
                    return Err(CorruptFile { path: segment.path(LOG), position: limit, reason }.into());
                }
                continue;
            };

            let first_batch_offset = first.base_offset;
            let end = self.position_in(index, upper_bound)?;
            let available = usize::try_from(end.saturating_sub(first.position)).unwrap_or(usize::MAX);
            let first_batch_bytes = first.size as usize;
            let allowed = if min_one_batch { max_bytes.max(first_batch_bytes) } else { max_bytes };
            let len = available.min(allowed);
            if len < first_batch_bytes {
                let first_batch_bytes = first_batch_bytes.min(available);
                return Ok(ReadPlan { range: None, check: None, first_batch_bytes, first_batch_offset });
            }

            let source = segment.open_log()?;
            let from = first.position;
            let to = first.position + len as u64;
            let check = RangeCheck::new(segment, &source, from, to, start, self.end_of(index));
            let range = FileRange { source, position: first.position, len };
            return Ok(ReadPlan { range: Some(range), check: Some(check), first_batch_bytes, first_batch_offset });
        }
        Ok(ReadPlan::default())
    }

    pub(crate) fn aborted_transactions(
        &self,
        start: Offset,
        upper_bound_exclusive: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        aborted_in(self.segments.iter().skip(self.segment_of(start)), start, upper_bound_exclusive)
    }

    /// The header of the first batch that ends at `offset` or later.
    fn first_header_from(&self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        for (index, segment) in self.segments.iter().enumerate().skip(self.segment_of(offset)) {
            if let Some(found) = segment.find(offset, self.limit(index))? {
                return segment.header_at(found.position);
            }
        }
        Ok(None)
    }

    fn check_in_range(&self, offset: Offset) -> Result<(), OffsetOutOfRange> {
        let View { log_start_offset, log_end_offset, .. } = *self;
        if (log_start_offset..=log_end_offset).contains(&offset) {
            return Ok(());
        }
        Err(OffsetOutOfRange { offset, log_start_offset, log_end_offset })
    }
}

/// The aborted transactions in these segments that concern `start..upper_bound_exclusive`.
fn aborted_in<'a>(
    segments: impl Iterator<Item = &'a Arc<Segment>>,
    start: Offset,
    upper_bound_exclusive: Offset,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    let mut found = Vec::new();
    for segment in segments {
        if segment.collect_aborted(start, upper_bound_exclusive, &mut found)? {
            break;
        }
    }
    Ok(found)
}
