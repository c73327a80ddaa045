//! A restore sends saved batches to the leaders of a new topic. This module has its request, and the leader's decisions.
//!
//! The log of a restored partition is always a prefix of the saved batches. Each append names the offset at which the previous
//! batch ends, so a leader can skip the batches that it has, and notices any that it lacks.

mod api;
pub mod space;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::BytesMut;
use milena_metadata::mirror::MirrorState;
use milena_protocol::Offset;
use milena_storage::{MIRRORED_OFFSET_MAX, batch_headers};

pub use api::{
    DELAYED, Entry, KEY, NewTopic, PARTITIONS_MAX, Request, Response, State, Status, Step, TOPICS_MAX, Target,
    decode_batch, decode_disks, encode_batch, encode_disks,
};

/// Why a partition does not take a step of its restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request is malformed.
    #[error("the records are not whole batches with valid and increasing offsets")]
    Malformed,
    /// The log lacks records, for example after an unclean election.
    #[error(
        "the log ends at offset {log_end}, so it lacks the records up to offset {expected}. Run the restore again to \
         send them"
    )]
    Incomplete { log_end: Offset, expected: Offset },
    /// The log has batches that the client does not know.
    #[error(
        "the log ends at offset {log_end}, where no saved batch ends, so it has other records. Delete the topic, and \
         run the restore again"
    )]
    Different { log_end: Offset },
    /// The log has lost records after it stopped taking batches.
    #[error(
        "the log ends at offset {log_end} instead of {expected}, and takes no more batches. Delete the topic, and run \
         the restore again"
    )]
    Lost { log_end: Offset, expected: Offset },
}

impl State {
    /// The state of a topic that a restore has created.
    pub fn of(state: MirrorState) -> Self {
        match state {
            MirrorState::Stopped => Self::Finished,
            MirrorState::Forced | MirrorState::Ending => Self::Finishing,
            MirrorState::Stopping | MirrorState::Mirroring | MirrorState::Paused | MirrorState::Failed => {
                Self::Restoring
            }
        }
    }
}

impl Entry<'_> {
    /// Checks that the records are whole batches after `at`, in order. Does not read their contents.
    pub fn check(&self) -> Result<(), Refusal> {
        let is_valid = |offset: Offset| (0..MIRRORED_OFFSET_MAX).contains(&offset);
        let (mut end, mut bytes) = (if self.at > self.start { self.at } else { 0 }, 0);
        for header in batch_headers(self.records) {
            if header.base_offset < end || header.last_offset_delta < 0 || !is_valid(header.last_offset()) {
                return Err(Refusal::Malformed);
            }
            end = header.next_offset();
            bytes += header.size_in_bytes();
        }
        let is_whole = bytes == self.records.len();
        if is_whole && is_valid(self.start) && is_valid(self.at) { Ok(()) } else { Err(Refusal::Malformed) }
    }

    /// Drops the batches that a log with this end has. The log may take the remaining ones at its end. Call
    /// [`Entry::check`] first.
    pub fn skip_to(&mut self, log_end: Offset) -> Result<(), Refusal> {
        for header in batch_headers(self.records).take_while(|header| header.next_offset() <= log_end) {
            self.at = header.next_offset();
            self.records = &self.records[header.size_in_bytes()..];
        }

        // No record below the start is needed, so any log that has not passed the start may take the first batches.
        let is_first = self.at <= self.start && log_end <= self.start && !self.records.is_empty();
        if log_end == self.at || is_first {
            return Ok(());
        }
        if log_end < self.at {
            return Err(Refusal::Incomplete { log_end, expected: self.at });
        }
        if self.records.is_empty() { Ok(()) } else { Err(Refusal::Different { log_end }) }
    }

    /// The offset to which an empty log must move before it takes a batch that begins at `first_offset`.
    pub fn moves_log(&self, log: &Range<Offset>, first_offset: Offset) -> Option<Offset> {
        let base_offset = self.start.min(first_offset);
        (log.is_empty() && log.end <= self.start && log.end != base_offset).then_some(base_offset)
    }
}

/// The batch that makes a log end at `range.end`, if its saved batches end at `at`. It is empty if none is needed.
///
/// An empty partition gets a batch below its start, because followers acknowledge only batches.
pub fn padding(at: Offset, range: &Range<Offset>) -> BytesMut {
    let is_needed = range.end > 0 && (at < range.end || range.is_empty());
    if is_needed { crate::copy::empty_batch(range.end) } else { BytesMut::new() }
}

/// Checks that the saved batches of a log end at `expected`. From `aborts_from` on, the log has only abort markers. A
/// restore in the state `Finishing` may have appended some of them.
pub fn check_end(state: State, log_end: Offset, aborts_from: Offset, expected: Offset) -> Result<(), Refusal> {
    match state {
        _ if log_end == expected => Ok(()),
        State::Finishing if (aborts_from..log_end).contains(&expected) => Ok(()),
        _ if log_end > expected => Err(Refusal::Different { log_end }),
        State::Restoring => Err(Refusal::Incomplete { log_end, expected }),
        State::Absent | State::Finishing | State::Finished => Err(Refusal::Lost { log_end, expected }),
    }
}
