//! Reads batch headers to find a log's leader epochs, and the holes between its segments.

use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::Offset;

use crate::error::ReadError;
use crate::leader_epochs::LeaderEpochs;
use crate::replay::walk_headers;
use crate::segment::{Segment, WIDE_GAP};

/// Whether this offset lies between the last batch of one segment and the next segment.
pub(crate) fn is_hole_at(segments: &[Arc<Segment>], offset: Offset) -> Result<bool, ReadError> {
    let later = segments.partition_point(|segment| segment.base_offset() <= offset);
    match segments[..later].last().filter(|before| before.base_offset() < offset && later < segments.len()) {
        Some(before) => Ok(before.find(offset, before.size())?.is_none()),
        None => Ok(false),
    }
}

/// Reads the leader epochs from the batches.
pub(super) fn epochs_of(segments: &[Arc<Segment>]) -> Result<LeaderEpochs, ReadError> {
    let mut epochs = LeaderEpochs::default();
    for segment in segments {
        walk_headers(segment, 0, |_, header| {
            assign_newer(&mut epochs, header);
            Ok(())
        })?;
    }
    Ok(epochs)
}

/// Whether offsets are missing between two segments. A gap of [`WIDE_GAP`] or more does not count: any log may have one.
pub(super) fn has_hole(segments: &[Arc<Segment>]) -> Result<bool, ReadError> {
    for (segment, next) in segments.iter().zip(segments.iter().skip(1)) {
        let end = if segment.size() == 0 { segment.base_offset() } else { segment.end_offset_from_index()? };
        if (1..WIDE_GAP).contains(&(next.base_offset() - end)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Turns a corruption error into `None`, so that a log with a corrupt flushed segment still opens. A later read of the
/// corrupt bytes fails.
pub(super) fn unless_corrupt<T>(read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match read {
        Err(ReadError::Corrupt(_) | ReadError::Undecodable(_)) => Ok(None),
        read => read.map(Some),
    }
}

pub(super) fn assign_newer(epochs: &mut LeaderEpochs, header: &BatchHeader) -> bool {
    epochs.latest().is_none_or(|latest| header.leader_epoch > latest)
        && epochs.assign(header.leader_epoch, header.base_offset)
}
