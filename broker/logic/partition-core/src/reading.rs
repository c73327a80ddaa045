//! Validates the position of a follower or a consumer before any record is read.
//!
//! The log start offset is checked before diverging epochs (KAFKA-12996). Otherwise a reader below the log start would
//! truncate to the end of an older epoch, an offset that the leader cannot serve. Source: `Partition.readRecords`.

use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::leader_epochs::EpochEndOffset;

use crate::published::AccessError;

/// Whether a reader's log agrees with this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPosition {
    /// Records may be read from the fetch offset on.
    Agrees,
    /// The logs diverge at the end of this epoch, or before it (KIP-595).
    Diverges(EpochEndOffset),
}

/// Compares a reader's position with a log that starts at `log_start_offset`. `epoch_end` is the log's end offset for
/// `last_fetched_epoch` (`LogReader::end_offset_for_epoch`). It is ignored if the reader sends no epoch.
///
/// # Errors
/// `OffsetOutOfRange` below the log start offset, or if the log does not know the epoch.
pub fn read_position(
    fetch_offset: Offset,
    last_fetched_epoch: LeaderEpoch,
    log_start_offset: Offset,
    epoch_end: Option<EpochEndOffset>,
) -> Result<ReadPosition, AccessError> {
    if fetch_offset < log_start_offset {
        return Err(AccessError::OffsetOutOfRange);
    }
    if last_fetched_epoch != NO_LEADER_EPOCH {
        let end = epoch_end.ok_or(AccessError::OffsetOutOfRange)?;
        if end.leader_epoch < last_fetched_epoch || end.end_offset < fetch_offset {
            return Ok(ReadPosition::Diverges(end));
        }
    }
    Ok(ReadPosition::Agrees)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(leader_epoch: LeaderEpoch, end_offset: Offset) -> EpochEndOffset {
        EpochEndOffset { leader_epoch, end_offset }
    }

    #[test]
    fn a_reader_that_names_no_epoch_only_has_to_be_in_range() {
        assert_eq!(read_position(10, -1, 5, None), Ok(ReadPosition::Agrees));
        assert_eq!(read_position(4, -1, 5, None), Err(AccessError::OffsetOutOfRange));
    }

    #[test]
    fn diverges_at_an_older_epoch_and_at_an_earlier_end() {
        assert_eq!(read_position(10, 3, 0, Some(end(3, 10))), Ok(ReadPosition::Agrees));
        assert_eq!(read_position(10, 3, 0, Some(end(2, 7))), Ok(ReadPosition::Diverges(end(2, 7))));
        assert_eq!(read_position(10, 3, 0, Some(end(2, 12))), Ok(ReadPosition::Diverges(end(2, 12))));
        assert_eq!(read_position(10, 3, 0, Some(end(3, 9))), Ok(ReadPosition::Diverges(end(3, 9))));
    }

    #[test]
    fn an_epoch_that_the_log_never_heard_of_is_out_of_range() {
        assert_eq!(read_position(10, 3, 0, None), Err(AccessError::OffsetOutOfRange));
    }

    /// A follower that stopped at 12 in epoch 5 meets a leader whose log starts at 20 with epoch 4. Told to truncate to the
    /// end of epoch 4, it would fetch from an offset that is gone.
    #[test]
    fn below_the_log_start_diverging_epochs_do_not_matter() {
        assert_eq!(read_position(12, 5, 20, Some(end(4, 25))), Err(AccessError::OffsetOutOfRange));
    }
}
