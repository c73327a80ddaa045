//! The in-flight records of one share group in one partition.
//!
//! ```text
//!  start offset                                                    end
//!       | acquired | acknowledged | available | (hole) | acquired |  never delivered …
//! ```
//!
//! The window keeps runs of offsets with the same state. A hole was never delivered, or its state was never stored. A
//! record whose new state is not stored yet is not delivered, and the start offset does not pass it. The state
//! "acquired" is never stored. Source: `SharePartition`.

mod acknowledge;
mod acquire;
mod dead;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use milena_protocol::Offset;
use milena_protocol::messages::share_state::StateBatch;

use crate::{Millis, ShareConfig};
pub use acknowledge::{AcknowledgeError, Counted, are_well_formed};
pub use acquire::{AcquireRequest, Batch};
pub use dead::{Cause, DeadRecord};

/// The numbers of the states in `__share_group_state`.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// The delivery of one partition to one share group.
#[derive(Debug)]
pub struct Window {
    start_offset: Offset,
    /// By their first offsets. None lies below the start offset.
    runs: BTreeMap<Offset, Run>,
    /// Whether [`Window::next_change`] would return a change.
    has_changed: bool,
}

/// Adjacent offsets with the same state.
#[derive(Clone, Debug)]
struct Run {
    /// Exclusive.
    end: Offset,
    state: State,
    delivery_count: i16,
    /// The offsets that were first acquired together. They are delivered again together.
    portion: Range<Offset>,
    storing: Storing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Acquired {
        member: Arc<str>,
        lock_ends: Millis,
    },
    Acknowledged,
    /// It waits for its dead letter. The cause is not stored, so a loaded record has none.
    Archiving(Option<Cause>),
    Archived,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storing {
    /// The state is stored, or need not be.
    Done,
    /// It goes into the next change.
    Wanted,
    /// It is in the change that is being stored.
    Begun,
}

/// A change for the share coordinator to store.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The start offset before this change.
    pub start_offset: Offset,
    /// The number of finished records from the start offset on, those of this change included.
    pub delivery_complete_count: i32,
    /// The new states.
    pub batches: Vec<StateBatch>,
}

impl Run {
    fn new(offsets: Range<Offset>, state: State, delivery_count: i16) -> Self {
        Self { end: offsets.end, state, delivery_count, portion: offsets, storing: Storing::Done }
    }

    fn is_available(&self) -> bool {
        self.state == State::Available && self.storing == Storing::Done
    }

    fn is_finished(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    fn holder(&self) -> Option<&str> {
        if let State::Acquired { member, .. } = &self.state { Some(member) } else { None }
    }

    /// Ends a delivery. A record that has reached the limit is given up instead of becoming available.
    fn end_delivery(&mut self, state: State, config: &ShareConfig) {
        let is_exhausted = state == State::Available && self.delivery_count >= config.delivery_count_limit;
        self.state = if is_exhausted { State::given_up(Cause::Exhausted, config) } else { state };
        self.storing = Storing::Wanted;
    }
}

impl State {
    fn given_up(cause: Cause, config: &ShareConfig) -> Self {
        if config.has_dead_letter_topic { Self::Archiving(Some(cause)) } else { Self::Archived }
    }
}

impl Window {
    /// The window that the share coordinator has stored. Its batches ascend; a part that does not is ignored.
    pub fn new(start_offset: Offset, batches: &[StateBatch]) -> Self {
        let mut window = Self { start_offset, runs: BTreeMap::new(), has_changed: false };
        for batch in batches {
            let offsets = batch.first_offset.max(window.end())..batch.last_offset.saturating_add(1);
            let state = match batch.delivery_state {
                ACKNOWLEDGED => State::Acknowledged,
                ARCHIVING => State::Archiving(None),
                ARCHIVED => State::Archived,
                _ => State::Available,
            };
            if !offsets.is_empty() {
                window.runs.insert(offsets.start, Run::new(offsets, state, batch.delivery_count.max(0)));
            }
        }
        window.advance();
        window
    }

    /// Every record below is finished.
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// The number of offsets from the start offset to the last one that was delivered.
    pub fn width(&self) -> i64 {
        self.end() - self.start_offset
    }

    /// The number of runs, each of which takes about 100 bytes.
    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// The number of finished records from the start offset on.
    pub fn finished_count(&self) -> i64 {
        self.runs.iter().filter(|(_, run)| run.is_finished()).map(|(first, run)| run.end - first).sum()
    }

    /// When the first lock ends.
    pub fn deadline(&self) -> Option<Millis> {
        let lock_ends =
            |run: &Run| if let State::Acquired { lock_ends, .. } = run.state { Some(lock_ends) } else { None };
        self.runs.values().filter_map(lock_ends).min()
    }

    /// Releases the records whose locks have ended. Returns their number.
    pub fn expire(&mut self, now: Millis, config: &ShareConfig) -> i64 {
        let has_ended = |run: &Run| matches!(run.state, State::Acquired { lock_ends, .. } if lock_ends <= now);
        self.release_if(has_ended, config)
    }

    /// Releases the records of a member whose session has ended.
    pub fn release(&mut self, member: &str, config: &ShareConfig) {
        self.release_if(|run| run.holder() == Some(member), config);
    }

    /// Retention or DeleteRecords has removed the records below this offset. Those that need or may need a dead letter stay.
    ///
    /// Call it before each delivery: a record that has stayed may have become available again.
    pub fn on_log_start(&mut self, log_start_offset: Offset, config: &ShareConfig) {
        if log_start_offset > self.start_offset {
            let stays = |run: &Run| run.is_dead() || (config.has_dead_letter_topic && run.holder().is_some());
            let staying = self.runs.range(..log_start_offset).find(|(_, run)| stays(run));
            let start_offset = staying.map_or(log_start_offset, |(first, _)| *first);
            self.split_at(start_offset);
            self.runs = self.runs.split_off(&start_offset);
            self.start_offset = start_offset;
            self.archive_removed(start_offset..log_start_offset);
            self.advance();
        }
    }

    /// Whether [`Window::next_change`] would return a change.
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Makes the next change store the start offset and all unstored states. Call it also after a change has failed.
    pub fn store_again(&mut self) {
        self.has_changed = true;
    }

    /// The change to store now. Call it again only after [`Window::on_stored`] or [`Window::store_again`].
    pub fn next_change(&mut self) -> Option<Change> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&first_offset, run) in self.runs.iter_mut().filter(|(_, run)| run.storing != Storing::Done) {
            run.storing = Storing::Begun;
            let delivery_state = match run.state {
                State::Acknowledged => ACKNOWLEDGED,
                State::Archiving(_) => ARCHIVING,
                State::Archived => ARCHIVED,
                State::Available | State::Acquired { .. } => AVAILABLE,
            };
            let (last_offset, delivery_count) = (run.end - 1, run.delivery_count);
            match batches.last_mut() {
                // An available batch becomes a portion when it is loaded.
                Some(before)
                    if (before.last_offset + 1, before.delivery_state, before.delivery_count)
                        == (first_offset, delivery_state, delivery_count)
                        && delivery_state != AVAILABLE =>
                {
                    before.last_offset = last_offset;
                }
                _ => batches.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count }),
            }
        }
        let delivery_complete_count = self.finished_count().try_into().unwrap_or(i32::MAX);
        Some(Change { start_offset: self.start_offset, delivery_complete_count, batches })
    }

    /// The share coordinator has stored the last change.
    pub fn on_stored(&mut self) {
        for run in self.runs.values_mut().filter(|run| run.storing == Storing::Begun) {
            run.storing = Storing::Done;
        }
        self.advance();
    }

    /// Exclusive end of the last run.
    fn end(&self) -> Offset {
        self.runs.last_key_value().map_or(self.start_offset, |(_, run)| run.end)
    }

    /// The run that contains an offset, with its first offset.
    fn run_at(&self, offset: Offset) -> Option<(Offset, &Run)> {
        self.runs.range(..=offset).next_back().filter(|(_, run)| offset < run.end).map(|(first, run)| (*first, run))
    }

    /// The first offset of the first run from this offset on.
    fn next_run(&self, offset: Offset) -> Offset {
        self.runs.range(offset..).next().map_or(Offset::MAX, |(first, _)| *first)
    }

    /// Makes a run begin at this offset, if one contains it.
    fn split_at(&mut self, offset: Offset) {
        if let Some((_, run)) = self.runs.range_mut(..offset).next_back().filter(|(_, run)| offset < run.end) {
            let rest = run.clone();
            run.end = offset;
            self.runs.insert(offset, rest);
        }
    }

    /// The runs within these offsets, cut at both ends.
    fn runs_in(&mut self, offsets: Range<Offset>) -> impl Iterator<Item = &mut Run> {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        self.runs.range_mut(offsets).map(|(_, run)| run)
    }

    fn release_if(&mut self, is_released: impl Fn(&Run) -> bool, config: &ShareConfig) -> i64 {
        let mut count = 0;
        for (first, run) in self.runs.iter_mut().filter(|(_, run)| is_released(run)) {
            run.end_delivery(State::Available, config);
            count += run.end - first;
        }
        self.has_changed |= count > 0;
        count
    }

    /// Moves the start offset over the records that are finished and stored.
    fn advance(&mut self) {
        while let Some(first) = self.runs.first_entry()
            && *first.key() == self.start_offset
            && first.get().is_finished()
            && first.get().storing == Storing::Done
        {
            self.start_offset = first.remove().end;
        }
    }
}
