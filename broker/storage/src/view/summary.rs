//! A summary of a log's closed segments, with which a search skips the segments that cannot matter.
//!
//! Readers build it when they need it, and again after the list of segments has changed. It never describes the active segment.

#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use milena_protocol::types::{Offset, Timestamp};
use parking_lot::Mutex;

use super::{LogReader, View};
use crate::error::DiskError;
use crate::segment::Segment;

/// A summary is valid for every view that matches its first three fields.
#[derive(Debug)]
pub(super) struct Summary {
    /// Identifies the list, and keeps no segment alive.
    segments: Weak<[Arc<Segment>]>,
    /// Index of the segment that holds the log start.
    first: usize,
    new_transaction_indexes: u64,
    /// Indexes of the closed segments that have a `.txnindex`.
    with_aborts: OnceLock<Vec<usize>>,
    /// For each closed segment from `first` on, the largest timestamp up to its end. It grows only as far as a search needs,
    /// because a segment's timestamp may have to be read from the disk.
    largest_timestamps: Mutex<Vec<Option<Timestamp>>>,
}

impl LogReader {
    /// The segments with a `.txnindex`, from the one that holds `start` on.
    pub(super) fn segments_with_aborts<'a>(
        &self,
        view: &'a View,
        start: Offset,
    ) -> impl Iterator<Item = &'a Arc<Segment>> + use<'a> {
        let mut from = view.segment_of(start);
        let active = view.segments.len() - 1;
        let has_aborts = |index: &usize| view.segments[*index].has_transaction_index();
        // A reader at the end of the log needs no summary.
        let summary = (from < active).then(|| self.summary_of(view));
        let closed = std::iter::from_fn(move || {
            let with_aborts = summary.as_ref()?.with_aborts.get_or_init(|| (0..active).filter(has_aborts).collect());
            let index = *with_aborts.get(with_aborts.partition_point(|index| *index < from))?;
            from = index + 1;
            Some(index)
        });
        closed.chain(std::iter::once(active).filter(has_aborts)).map(|index| &view.segments[index])
    }

    /// Index of the first closed segment, from the log start on, that has `timestamp` or a later one; else that of the active one.
    pub(super) fn first_segment_reaching(&self, view: &View, timestamp: Timestamp) -> Result<usize, DiskError> {
        let summary = self.summary_of(view);
        let mut known = summary.largest_timestamps.lock();
        loop {
            let count = known.len();
            let next = summary.first + count;
            let largest_so_far = known.last().copied().flatten();
            if largest_so_far >= Some(timestamp) || view.is_active(next) {
                return Ok(summary.first + known.partition_point(|largest| *largest < Some(timestamp)));
            }

            // Other searches must not wait for this one's disk read.
            drop(known);
            let largest = view.segments[next].largest_timestamp()?.map(|(largest, _)| largest);
            known = summary.largest_timestamps.lock();
            if known.len() == count {
                known.push(largest.max(largest_so_far));
            }
        }
    }

    fn summary_of(&self, view: &View) -> Arc<Summary> {
        let first = view.segment_of(view.log_start_offset);
        let new_transaction_indexes = view.segments[first].location().new_transaction_indexes.load(Ordering::SeqCst);
        let fits = |summary: &&Arc<Summary>| {
            std::ptr::addr_eq(summary.segments.as_ptr(), Arc::as_ptr(&view.segments))
                && (summary.first, summary.new_transaction_indexes) == (first, new_transaction_indexes)
        };

        let mut last = self.summary.lock();
        if let Some(summary) = last.as_ref().filter(fits) {
            return Arc::clone(summary);
        }
        Arc::clone(last.insert(Arc::new(Summary {
            segments: Arc::downgrade(&view.segments),
            first,
            new_transaction_indexes,
            with_aborts: OnceLock::new(),
            largest_timestamps: Mutex::default(),
        })))
    }
}
