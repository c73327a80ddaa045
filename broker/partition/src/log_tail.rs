//! The end of a replica's log, as the controller needs it for an election.

use std::iter::successors;

use milena_metadata::log_report::LogTail;
use milena_storage::LogReader;

/// Describes a log by its published state, without IO.
pub fn log_tail(log: &LogReader) -> LogTail {
    let with_start = |leader_epoch: i32| {
        let end_before = log.end_offset_for_epoch(leader_epoch - 1);
        (leader_epoch, end_before.map_or(log.log_start_offset(), |before| before.end_offset))
    };
    let epochs = successors(log.latest_epoch().map(with_start), |(_, start_offset)| {
        log.epoch_for_offset(start_offset - 1).map(with_start)
    });
    LogTail::new(log.log_end_offset(), epochs)
}
