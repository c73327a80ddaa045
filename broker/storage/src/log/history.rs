//! Finds each producer's last five batches again after a start or a truncation. A `.snapshot` keeps only the newest one.
//!
//! The log reads the headers of its last segments once: when a sequence does not fit, or before it loses one of these segments.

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

impl Log {
    /// Completes the history if it needs the segments up to the one at `base_offset`. Retention or compaction removes them next.
    pub(super) fn save_history_up_to(&mut self, base_offset: Offset) {
        let is_needed = !self.is_history_complete
            && self.history_segments().first().is_some_and(|first| first.base_offset() <= base_offset)
            && self.producers.producers().values().any(may_lack_batches);
        if is_needed {
            // An unreadable segment must not block retention. Its batches stay unknown, as in Kafka.
            _ = self.complete_history();
        }
    }

    pub(super) fn complete_history(&mut self) -> Result<(), ReadError> {
        let (segments, producers) = (self.history_segments(), &self.producers);
        let first = segments.first().map_or(self.log_end_offset, |segment| segment.base_offset());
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

fn may_lack_batches(entry: &ProducerStateEntry) -> bool {
    let batches = entry.batches();
    batches.len() < BATCHES_RETAINED && batches.first().is_some_and(|first| first.first_sequence() != 0)
}
