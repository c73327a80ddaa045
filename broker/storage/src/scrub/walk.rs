//! Reads a range of a log from the disk, and verifies its checksums, the order of its offsets, and its indexes.
//!
//! A walk works on the segments of one moment. Corruption ends the reading of its segment, and the walk continues with the next one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use milena_protocol::types::{Offset, ProducerId};
use serde::{Deserialize, Serialize};

use super::device::OpenedFile;
use super::error::ScrubError;
use super::indexes::IndexCheck;
use super::transactions::OpenTransactions;
use crate::compaction::Pace;
use crate::disk::PIECE_BYTES;
use crate::error::{CorruptFile, ReadError};
use crate::replay::end_txn_of;
use crate::scan::{BatchScan, ScanError, ScannedBatch};
use crate::segment::{LOG, Segment};
use crate::view::{Cuts, LogReader, View};

/// A walk keeps at most this many files open, so that the cleaner cannot take them away.
const PINNED_MAX: usize = 64;
/// A batch with a corrupt offset may seem to lie past the range. The one after it then shows the corruption.
const BATCHES_BEYOND: usize = 2;
/// The most producers whose last marker is remembered.
const MARKERS_MAX: usize = 100_000;

/// Corruption that a replica has found in one of its own segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Corruption {
    /// The segment's base offset.
    pub base_offset: Offset,
    /// Names the file, and says what is wrong.
    pub reason: String,
}

/// A callback for each batch. The error says why its records cannot be read.
pub(super) type Visit<'a> = dyn FnMut(&ScannedBatch<'_>) -> Result<(), String> + 'a;

pub(super) struct Walk<'a> {
    reader: &'a LogReader,
    cuts: Cuts,
    pub(super) view: View,
    pinned: BTreeMap<usize, OpenedFile>,
    /// By the number of the segment.
    corruptions: BTreeMap<usize, String>,
    /// The first offset that a segment lacks between two batches, or before its first one.
    pub(super) gaps: BTreeMap<usize, Offset>,
    /// Whether a batch lacks records for some of its offsets.
    pub(super) is_thinned: bool,
    /// Whether it begins at the start of a range, and not of that segment. It then checks no indexes.
    pub(super) skips_earlier_batches: bool,
}

/// The state of the transactions before a batch.
struct Transactions {
    open: OpenTransactions,
    last_markers: BTreeMap<ProducerId, Offset>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(reader: &'a LogReader) -> Self {
        let (cuts, view) = (reader.cuts(), reader.view());
        Walk {
            reader,
            cuts,
            view,
            pinned: BTreeMap::new(),
            corruptions: BTreeMap::new(),
            gaps: BTreeMap::new(),
            is_thinned: false,
            skips_earlier_batches: false,
        }
    }

    /// Opens the files of the oldest segments now. The cleaner replaces those first.
    pub(super) fn pin(&mut self, offsets: &Range<Offset>) -> Result<(), ScrubError> {
        for index in self.segments_of(offsets).take(PINNED_MAX) {
            self.pinned.insert(index, OpenedFile::new(&self.view.segments[index], self.view.is_active(index))?);
        }
        Ok(())
    }

    fn segments_of(&self, offsets: &Range<Offset>) -> Range<usize> {
        let first = self.view.segment_of(offsets.start);
        first..if offsets.is_empty() { first } else { self.view.segment_of(offsets.end - 1) + 1 }
    }

    /// Checks the segments that hold `offsets`. `visit` sees the batches that end at the start of the range or later, and begin
    /// before its end.
    pub(super) fn run(
        &mut self,
        offsets: &Range<Offset>,
        pace: &mut Pace<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScrubError> {
        let open = OpenTransactions::new(BTreeMap::new(), self.view.stop_offset);
        let mut transactions = Transactions { open, last_markers: BTreeMap::new() };
        for index in self.segments_of(offsets) {
            match self.check_segment(index, offsets, &mut transactions, pace, visit) {
                Err(ScrubError::Read(ReadError::Corrupt(corruption))) => {
                    self.corruptions.insert(index, corruption.to_string());
                    // The markers after the corruption were not read.
                    transactions.open.open.clear();
                }
                checked => checked?,
            }
        }
        Ok(())
    }

    fn check_segment(
        &mut self,
        index: usize,
        offsets: &Range<Offset>,
        transactions: &mut Transactions,
        pace: &mut Pace<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<(), ScrubError> {
        let segment = Arc::clone(&self.view.segments[index]);
        let (size, end_offset, is_active) =
            (self.view.limit(index), self.view.end_of(index), self.view.is_active(index));
        let corrupt = |suffix, position, reason: &str| CorruptFile {
            path: segment.path(suffix),
            position,
            reason: reason.to_owned(),
        };
        let corruption_error =
            |suffix, position, reason: &str| ScrubError::Read(corrupt(suffix, position, reason).into());
        let opened = self.pinned.get(&index).cloned().map_or_else(|| OpenedFile::new(&segment, is_active), Ok)?;
        if opened.is_missing {
            return Err(corruption_error(LOG, 0, "the file is missing"));
        }

        // The indexes of a segment that has left the log may be gone.
        let indexes = if is_active || self.skips_earlier_batches { None } else { Some(IndexCheck::new(&segment)?) };
        let mut indexes = indexes.filter(|_| segment.is_live());
        let file = opened.reader(size);
        let first = if self.skips_earlier_batches { segment.find(offsets.start, size)? } else { None };
        let mut scan = BatchScan::new(&file, size).starting_at(first.map_or(0, |it| it.position), PIECE_BYTES);
        let (mut next_offset, mut beyond) = (segment.base_offset(), 0);
        while let Some(scanned) = scan.next().map_err(|error: ScanError| error.at(&segment.path(LOG)))? {
            let (position, header) = (scanned.position, &scanned.header);
            if header.base_offset < next_offset || header.last_offset() >= end_offset {
                return Err(corruption_error(LOG, position, "the batch has unexpected offsets"));
            }
            if !pace(scanned.bytes.len()) {
                return Err(ScrubError::Stopped);
            }
            transactions.check(&scanned, indexes.as_mut());

            // A message of format 0 or 1 does not tell its first offset.
            if scanned.batch.is_some()
                && header.base_offset > next_offset.max(offsets.start)
                && next_offset < offsets.end
            {
                self.gaps.entry(index).or_insert(next_offset.max(offsets.start));
            }
            next_offset = header.next_offset();
            if header.base_offset >= offsets.end {
                beyond += 1;
                if beyond == BATCHES_BEYOND {
                    return Ok(());
                }
            } else if next_offset > offsets.start {
                // `milena storage repair` also writes batches without records, but without a producer.
                let is_of_cleaner = header.records_count > 0 || header.has_producer_id();
                self.is_thinned |=
                    is_of_cleaner && scanned.batch.is_some() && header.records_count <= header.last_offset_delta;
                visit(&scanned).map_err(|reason| ReadError::Undecodable(corrupt(LOG, position, &reason)))?;
            }
        }

        if !is_active && next_offset.max(self.view.log_start_offset) < end_offset && !self.view.may_end_early(index) {
            let reason =
                format!("the segment ends before offset {next_offset}, but the next segment begins at {end_offset}");
            return Err(corruption_error(LOG, size, &reason));
        }
        match indexes.and_then(|indexes| indexes.finish(next_offset)) {
            Some(suffix) => Err(corruption_error(suffix, 0, "the index does not match the batches of its segment")),
            None => Ok(()),
        }
    }

    pub(super) fn has_found_corruption(&self) -> bool {
        !self.corruptions.is_empty()
    }

    /// The corruption that the walks have found.
    ///
    /// # Errors
    /// `Changed` if what looks like corruption may be a truncation, or a segment that has left the log.
    pub(super) fn finish(self) -> Result<Vec<Corruption>, ScrubError> {
        let now = self.reader.view();
        let has_left =
            |old: &Arc<Segment>| !Arc::ptr_eq(old, &now.segments[now.segment_of(old.base_offset())]) || !old.is_live();
        if self.reader.was_cut_since(self.cuts)
            || self.corruptions.keys().any(|index| has_left(&self.view.segments[*index]))
        {
            return Err(ScrubError::Changed);
        }
        let described = |(index, reason): (usize, String)| Corruption {
            base_offset: self.view.segments[index].base_offset(),
            reason,
        };
        Ok(self.corruptions.into_iter().map(described).collect())
    }
}

impl Transactions {
    fn check(&mut self, scanned: &ScannedBatch<'_>, indexes: Option<&mut IndexCheck>) {
        let (header, marker) = (&scanned.header, scanned.batch.as_ref().and_then(end_txn_of));
        let seen = self.open.on_batch(header, marker);
        let ended_at = marker.and_then(|_| self.last_markers.insert(header.producer_id, header.base_offset));
        if self.last_markers.len() > MARKERS_MAX {
            self.last_markers.clear();
        }
        if let Some(indexes) = indexes {
            indexes.on_batch((scanned.position, header), marker, seen, ended_at);
        }
    }
}
