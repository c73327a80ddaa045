//! Records that wait for their dead letters (KIP-1191).
//!
//! ```text
//!  acquired -> ARCHIVING is stored -> the letter is written -> ARCHIVED is stored
//! ```
//!
//! A leader that finds ARCHIVING writes the letter again. Such a record goes to no member, and the start offset does not pass it.

use milena_protocol::Offset;

use super::{Run, State, Storing, Window};
use crate::ShareConfig;

/// Why a group has given up a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A member has rejected it.
    Rejected,
    /// It has reached the delivery limit.
    Exhausted,
}

/// A record that waits for its dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadRecord {
    pub offset: Offset,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Why the group has given it up.
    pub cause: Cause,
}

impl Run {
    pub(super) fn is_dead(&self) -> bool {
        matches!(self.state, State::Archiving(_))
    }
}

impl Window {
    /// The number of records that wait for their dead letters.
    pub fn dead_count(&self) -> i64 {
        self.runs.iter().filter(|(_, run)| run.is_dead()).map(|(first, run)| run.end - first).sum()
    }

    /// The records whose letters are due, in the order of their offsets.
    pub fn dead_records(&self, config: &ShareConfig) -> impl Iterator<Item = DeadRecord> {
        let limit = config.delivery_count_limit;
        let due = self.runs.iter().filter_map(move |(first, run)| {
            let (State::Archiving(cause), Storing::Done) = (&run.state, run.storing) else { return None };
            let delivery_count = run.delivery_count;
            let cause = cause.unwrap_or(if delivery_count >= limit { Cause::Exhausted } else { Cause::Rejected });
            Some((*first..run.end).map(move |offset| DeadRecord { offset, delivery_count, cause }))
        });
        due.flatten()
    }

    /// Archives records of [`Window::dead_records`], after their letters are written.
    pub fn archive(&mut self, records: &[DeadRecord]) {
        for adjacent in records.chunk_by(|before, after| before.offset + 1 == after.offset) {
            let first = adjacent[0].offset;
            for run in self.runs_in(first..first + adjacent.len() as i64).filter(|run| run.is_dead()) {
                (run.state, run.storing) = (State::Archived, Storing::Wanted);
            }
            self.has_changed = true;
        }
    }
}
