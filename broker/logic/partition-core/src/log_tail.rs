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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_protocol::record_batch;
    use milena_protocol::records::BatchBuilder;
    use milena_protocol::types::TopicPartition;
    use milena_storage::{Descriptors, LogConfig, OpenLog, Replicated, SimDisk};

    use super::*;
    use crate::FetchedBatches;

    #[test]
    #[expect(clippy::disallowed_types, reason = "the test owns the log")]
    fn names_every_epoch_of_the_fetched_batches_with_its_start() {
        let mut records = Vec::new();
        for (offset, leader_epoch) in [(0, 1), (1, 1), (2, 2), (3, 5), (4, 5)] {
            let mut builder = BatchBuilder::with_capacity(100);
            builder.append(0, None, Some(b"value"), []);
            let mut batch = builder.build().unwrap();
            record_batch::set_base_offset(&mut batch, offset);
            record_batch::set_leader_epoch(&mut batch, leader_epoch);
            records.extend_from_slice(&batch);
        }
        let batches = FetchedBatches { first_offset: 0, newest_epoch: 5, has_gap: false };
        assert_eq!(FetchedBatches::of(&Replicated::new(&records).unwrap()), Some(batches));

        let open = OpenLog {
            disk: Arc::new(SimDisk::new(0)),
            descriptors: Descriptors::new(10, 1 << 20),
            dir: "/data/topic-0".into(),
            topic_partition: TopicPartition::new("topic", 0),
            topic_id: None,
            config: Arc::new(LogConfig::default()),
            recovery_point: 0,
            log_start_offset: 0,
            first_dirty_offset: None,
            clean_shutdown: true,
            is_foreign: false,
            now: 0,
            producer_id_expiration_ms: i64::MAX,
        };
        let (mut log, _) = milena_storage::Log::open(open).unwrap();
        log.append_as_follower(&records, 0).unwrap();
        assert_eq!(log_tail(&log.reader()), LogTail::new(5, [(5, 3), (2, 2), (1, 0)].into_iter()));
    }
}
