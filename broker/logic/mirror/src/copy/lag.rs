//! Tracks the end offsets that the source has reported, and the age of the newest one that the copy has reached.

use milena_metadata::mirror::Reached;
use milena_protocol::Offset;

use super::Now;

/// How long a reported end offset counts as current.
const RECENT_MS: i64 = 10_000;
/// Maximum number of remembered end offsets that the copy has not reached.
const AHEAD_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Lag {
    source_end: Option<Offset>,
    /// When the source first reported `source_end`.
    same_since_ms: Option<i64>,
    /// When the last successful request was sent. `None` after an error.
    last_request_ms: Option<i64>,
    /// The ends that are not reached yet, oldest first.
    ahead: Vec<Reached>,
    reached: Option<Reached>,
    /// Whether `reached` was an end of the source, and not only the beginning of the copy.
    pub(super) has_been_complete: bool,
}

impl Lag {
    pub(super) fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    pub(super) fn reached(&self) -> Option<Reached> {
        self.reached
    }

    /// The source's end offset, if the source has responded recently.
    pub(super) fn recent_end(&self, now: Now) -> Option<Offset> {
        self.source_end.filter(|_| self.last_request_ms.is_some_and(|sent_ms| now.steady_ms - sent_ms <= RECENT_MS))
    }

    /// For how long the source has reported the same end offset.
    pub(super) fn quiet_ms(&self, now: Now) -> Option<i64> {
        self.recent_end(now)?;
        Some((self.last_request_ms? - self.same_since_ms?).max(0))
    }

    /// Records an end offset that the source had between `sent_at` and `now`. Ignores an offset below an earlier one.
    pub(super) fn on_end(&mut self, end: Offset, sent_at: Now, now: Now) {
        if self.source_end.is_some_and(|known| known > end) {
            return;
        }
        if self.source_end != Some(end) || self.same_since_ms.is_none() {
            self.same_since_ms = Some(now.steady_ms);
        }
        (self.source_end, self.last_request_ms) = (Some(end), Some(sent_at.steady_ms));

        self.ahead.pop_if(|last| last.offset == end);
        if self.ahead.len() == AHEAD_MAX {
            self.ahead = self.ahead.iter().copied().step_by(2).collect();
        }
        self.ahead.push(Reached { offset: end, at_ms: sent_at.wall_ms });
    }

    /// Sets the source's end offset, even if the source has reported a higher one before.
    pub(super) fn on_certain_end(&mut self, end: Offset) {
        if self.source_end != Some(end) {
            (self.source_end, self.same_since_ms, self.last_request_ms) = (Some(end), None, None);
            self.ahead.retain(|named| named.offset <= end);
        }
    }

    pub(super) fn on_route_lost(&mut self) {
        self.last_request_ms = None;
    }

    /// Called before the first append to an empty log.
    pub(super) fn begin(&mut self, beginning: Reached) {
        (self.reached, self.has_been_complete) = (Some(beginning), false);
    }

    /// All records below `offset` are committed here. A gap may lie between `high_watermark` and `offset`.
    pub(super) fn on_committed(&mut self, offset: Offset, high_watermark: Offset) {
        let count = self.ahead.partition_point(|named| named.offset <= offset);
        if let Some(last) = self.ahead.drain(..count).next_back() {
            self.reached = Some(Reached { offset: last.offset.min(high_watermark), ..last });
            self.has_been_complete = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_far_behind_keeps_few_ends_and_the_oldest_among_them() {
        let mut lag = Lag::default();
        for end in 1..=10_000 {
            let now = Now { steady_ms: end, wall_ms: end };
            lag.on_end(end * 10, now, now);
            assert!(lag.ahead.len() <= AHEAD_MAX);
        }
        lag.on_committed(9, 9);
        assert_eq!(lag.reached(), None);
        lag.on_committed(15, 15);
        assert_eq!(lag.reached(), Some(Reached { offset: 10, at_ms: 1 }));
        lag.on_committed(100_000, 100_000);
        assert_eq!(lag.reached(), Some(Reached { offset: 100_000, at_ms: 10_000 }));
    }
}
