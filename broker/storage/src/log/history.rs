//! Finds each producer's last five batches again after a startup or a truncation. A `.snapshot` keeps only the newest one.
//!
//! The log reads the headers of its last segments once: when a sequence is out of order, or before one of these
//! segments is removed.
//!
//! The search before a removal is skipped if the segments total more than 64 MiB. As in Kafka, if one of the batches is
//! already deleted, its retry is not recognised as a duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::types::{Offset, ProducerId};

use super::Log;
use crate::error::ReadError;
use crate::producer_state::{BATCHES_RETAINED, BatchMetadata, ProducerStateEntry};
use crate::replay;
use crate::segment::Segment;

/// Minimum bytes before the active segment to search for a repeated batch, unless `segment.bytes` is less.
const HISTORY_BYTES: u64 = 16 << 20;
/// Maximum size of the segments that are read although no batch has been repeated yet.
const SAVED_BYTES_MAX: u64 = 4 * HISTORY_BYTES;

impl Log {
    /// Completes the history before retention or compaction takes the segments up to the one at `base_offset`. Appends wait
    /// meanwhile, so it reads only small segments, and only if a producer's oldest known batch is in these or in the next one.
    pub(super) fn save_history_up_to(&mut self, base_offset: Offset) {
        if self.is_history_complete {
            return;
        }
        let next = self.segments.partition_point(|segment| segment.base_offset() <= base_offset);
        let near_end = self.segments.get(next + 1).map_or(self.log_end_offset, |segment| segment.base_offset());
        let is_near = |entry: &ProducerStateEntry| {
            let Some(oldest) = entry.batches().first() else { return false };
            entry.batches().len() < BATCHES_RETAINED && oldest.first_sequence() != 0 && oldest.last_offset < near_end
        };
        let segments = self.history_segments();
        if segments.first().is_some_and(|first| first.base_offset() <= base_offset)
            && segments.iter().map(|segment| segment.size()).sum::<u64>() <= SAVED_BYTES_MAX
            && self.producers.producers().values().any(is_near)
        {
            // A segment that cannot be read must not hold retention back. Its batches stay unknown, as in Kafka.
            _ = self.complete_history();
        }
    }

    pub(super) fn complete_history(&mut self) -> Result<(), ReadError> {
        let segments = self.history_segments();
        let producers = &self.producers;
        let first = segments.first().map_or(self.log_end_offset, |segment| segment.base_offset());
        // Below the stop offset of a mirror, the same id is another producer.
        let first = first.max(self.config.mirror.stop_offset().unwrap_or(0));
        let mut histories: BTreeMap<ProducerId, Vec<BatchMetadata>> = BTreeMap::new();
        replay::replay(segments, first, self.log_end_offset, |header, _| {
            let known = producers.producer(header.producer_id);
            if header.attributes.is_control() || known.is_none_or(|entry| entry.producer_epoch != header.producer_epoch)
            {
                return;
            }
            let history = histories.entry(header.producer_id).or_default();
            if history.len() == BATCHES_RETAINED {
                history.remove(0);
            }
            history.push(BatchMetadata::of(header));
        })?;

        for (producer_id, history) in histories {
            // Small segments may hold fewer batches than were appended since the start.
            if let Some(entry) = self.producers.producer_mut(producer_id)
                && history.len() > entry.batches().len()
                && history.last().map(|batch| batch.last_offset)
                    == entry.batches().last().map(|batch| batch.last_offset)
            {
                entry.set_batches(history);
            }
        }
        self.is_history_complete = true;
        Ok(())
    }

    /// The segments to search: the newest closed ones and the active one.
    fn history_segments(&self) -> &[Arc<Segment>] {
        let mut from = self.segments.len().saturating_sub(1);
        // A segment that was rolled by time may hold a single batch.
        let mut missing_bytes = (self.config.segment_bytes as u64).min(HISTORY_BYTES);
        for segment in self.segments.iter().rev().skip(1) {
            from -= 1;
            missing_bytes = missing_bytes.saturating_sub(segment.size());
            if missing_bytes == 0 {
                break;
            }
        }
        self.segments.get(from..).unwrap_or_default()
    }
}
