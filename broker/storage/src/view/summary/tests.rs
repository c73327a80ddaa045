use std::sync::{Arc, mpsc};
use std::time::Duration;

use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, Timestamp, TopicPartition};
use proptest::prelude::*;

use crate::{AbortedTransaction, AppendOrigin, Descriptors, Log, LogReader, OpenLog, Reason, SimDisk};

fn empty_log() -> Log {
    let open = OpenLog {
        disk: Arc::new(SimDisk::new(1)),
        descriptors: Descriptors::new(10, 1 << 20),
        dir: "/data/topic-0".into(),
        topic_partition: TopicPartition::new("topic", 0),
        topic_id: None,
        config: Arc::default(),
        recovery_point: 0,
        log_start_offset: 0,
        first_dirty_offset: None,
        clean_shutdown: false,
        is_foreign: false,
        now: 0,
        producer_id_expiration_ms: i64::MAX,
    };
    Log::open(open).unwrap().0
}

fn append(log: &mut Log, mut builder: BatchBuilder, timestamp: Timestamp) {
    builder.append(timestamp, None, Some(b"value".as_slice()), []);
    log.append_as_leader(builder.build().unwrap(), 0, AppendOrigin::Client, timestamp).unwrap();
}

/// Appends a record and the marker that aborts it.
fn append_aborted(log: &mut Log, producer_id: i64, timestamp: Timestamp) {
    append(log, BatchBuilder::new().producer(producer_id, 0, 0).transactional(true), timestamp);
    let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 1 };
    log.append_as_leader(marker.batch(producer_id, 0, timestamp), 0, AppendOrigin::Coordinator, timestamp).unwrap();
}

/// Each closed segment has one record, whose timestamp is its offset.
fn log_with_closed_segments(count: i64) -> Log {
    let mut log = empty_log();
    for offset in 0..count {
        append(&mut log, BatchBuilder::new(), offset);
        log.roll(offset).unwrap();
    }
    log
}

/// Repeats a search, and fails if it then visits another segment than those with these indexes.
fn visiting_only<T: Send>(reader: &LogReader, indexes: [i64; 2], search: impl Fn() -> T + Sync) -> T {
    search();
    let view = reader.view();
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        let others = (0..).zip(view.segments.iter()).filter(|(index, _)| !indexes.contains(index));
        let _blocked: Vec<_> = others.map(|(_, segment)| segment.block_visits()).collect();
        scope.spawn(|| _ = sender.send(search()));
        receiver.recv_timeout(Duration::from_secs(20)).expect("the search visits no other segment")
    })
}

/// A fetch visited all later segments if none of them had an aborted transaction.
#[test]
fn a_read_committed_fetch_visits_two_segments_of_any_number() {
    for count in [10, 1_000] {
        let mut log = log_with_closed_segments(count);
        let reader = log.reader();
        let fetch = || reader.read_committed(0, 1_000, Offset::MAX, true).unwrap().1;
        assert_eq!(visiting_only(&reader, [0, count], fetch), []);

        append_aborted(&mut log, 1, count);
        log.roll(count).unwrap();
        assert_eq!(visiting_only(&reader, [0, count], fetch), []);
    }
}

/// A search visited all earlier segments.
#[test]
fn a_search_by_time_visits_two_segments_of_any_number() {
    for count in [10, 1_000] {
        let reader = log_with_closed_segments(count).reader();
        for (timestamp, expected) in [(count - 1, Some(count - 1)), (count, None)] {
            let search = || reader.offset_for_timestamp(timestamp, Offset::MAX).unwrap().map(|found| found.offset);
            assert_eq!(visiting_only(&reader, [count - 1, count], search), expected);
        }
    }
}

#[test]
fn an_abort_that_a_repair_adds_to_a_closed_segment_is_found() {
    let reader = log_with_closed_segments(5).reader();
    assert_eq!(reader.aborted_transactions(0, 1).unwrap(), []);
    let aborted = [AbortedTransaction { producer_id: 1, first_offset: 0, last_offset: 3, last_stable_offset: 4 }];
    reader.view().segments[3].append_aborted_transactions(&aborted).unwrap();
    assert_eq!(reader.aborted_transactions(0, 1).unwrap(), aborted);
}

proptest! {
    #[test]
    fn searches_agree_with_a_full_scan_while_the_log_changes(
        steps in prop::collection::vec((0..12, 0..50_i64, 0..55_i64), 1..60),
    ) {
        let mut log = empty_log();
        // By offset.
        let mut timestamps = Vec::new();
        for (producer_id, (step, number, wanted)) in (0..).zip(steps) {
            let offset = log.log_start_offset() + number % (log.log_end_offset() - log.log_start_offset() + 1);
            match step {
                0..4 => append(&mut log, BatchBuilder::new(), number),
                4..6 => append_aborted(&mut log, producer_id, number),
                6..10 => log.roll(0).unwrap(),
                10 => _ = log.truncate_to(offset, 0, Reason::Replication).unwrap(),
                _ => _ = log.delete_records(offset, log.log_end_offset(), Reason::Replication).unwrap(),
            }
            let (reader, start, end) = (log.reader(), log.log_start_offset(), log.log_end_offset());
            timestamps.resize(end as usize, number);

            let found = reader.offset_for_timestamp(wanted, Offset::MAX).unwrap().map(|found| found.offset);
            prop_assert_eq!(found, (start..end).find(|offset| timestamps[*offset as usize] >= wanted));
            for from in start..end {
                let scanned = reader.view().aborted_transactions(from, from + 3).unwrap();
                prop_assert_eq!(reader.aborted_transactions(from, from + 3).unwrap(), scanned);
            }
        }
    }
}
