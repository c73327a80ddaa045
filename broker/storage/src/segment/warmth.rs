//! Tracks which bytes of a segment were just appended, and which are verified.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::types::Timestamp;

use super::{Segment, Written};
use crate::copies::COPIES_BYTES_MAX;
use crate::error::DiskError;

impl Segment {
    /// Call it before an append; returns where that begins. The first append after a few seconds sets a new mark.
    pub(super) fn note_append(&self, now: Timestamp) -> Result<u64, DiskError> {
        let mut state = self.state.lock();
        let position = state.size;
        if state.written.is_some_and(|written| written.is_just_written(position, now)) {
            return Ok(position);
        }
        state.written = Some(Written { position, time: now });
        drop(state);

        // To append to a page that was evicted, the kernel reads it.
        if let Some(last) = position.checked_sub(1) {
            self.open_log()?.note_read(last, 1);
        }
        Ok(position)
    }

    /// The newest mark of an append.
    pub(crate) fn written(&self) -> Option<Written> {
        self.state.lock().written
    }

    /// These bytes from memory, if they are there. The next appends are copied for this reader.
    pub(crate) fn copy_of(&self, position: u64, len: usize) -> Option<Bytes> {
        let new = || Ok::<_, Infallible>((Arc::default(), COPIES_BYTES_MAX));
        let Ok(copies) = self.location.bounded.descriptors.copies().get(&self.copies, new);
        copies.lock().read(position, len)
    }

    /// Notes that all batches in this range of the .log have valid checksums.
    pub(crate) fn mark_verified(&self, from: u64, to: u64) {
        let state = self.state.lock();
        self.verified.lock().add(from, to.min(state.size));
    }

    /// The bytes from `position` on must be verified again.
    pub(crate) fn forget_verified(&self, position: u64) {
        self.verified.lock().truncate(position);
    }
}
