//! What a log knows of its producers, through its public API: their last batches, and their transactions.

use bytes::BytesMut;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::Offset;
use milena_storage::disk::{Crash, Fault};
use milena_storage::error::ProducerStateError;
use milena_storage::{AppendError, AppendOrigin, Disk as _, Log, LogConfig, Reason, SimDisk};

use crate::support::*;

/// A `.snapshot` keeps one batch of a producer; a retry of any of the last five must still be recognised after a restart.
#[test]
fn the_last_five_batches_of_a_producer_are_known_after_any_restart() {
    for is_clean in [true, false] {
        let disk = SimDisk::new(1);
        let mut opener = Opener::sim(&disk);
        opener.config = LogConfig { segment_bytes: 400, index_interval_bytes: 0, ..LogConfig::default() };
        let mut log = opener.open();
        for sequence in 0..9 {
            append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap();
        }
        if is_clean {
            log.close(NOW).unwrap();
        }
        drop(log);
        opener.clean_shutdown = is_clean;
        let mut log = opener.open();
        for sequence in 4..9 {
            let info = append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap();
            assert_eq!((info.duplicate, info.first_offset), (true, Offset::from(sequence)), "clean: {is_clean}");
            assert_eq!(info.log_append_time, NOW);
        }
        let old = append_batch(&mut log, idempotent(9, 2, 3, &["x"]));
        assert!(matches!(old, Err(AppendError::Producer(ProducerStateError::OutOfOrderSequence(_)))), "{old:?}");
        assert_eq!(append_batch(&mut log, idempotent(9, 2, 9, &["x"])).unwrap().first_offset, 9);
    }
}

/// Two segments were rolled between a batch and its retry. After a restart the retry was refused as out of order.
#[test]
fn a_batch_before_a_short_segment_is_known_after_a_restart() {
    let disk = SimDisk::new(1);
    let mut opener = Opener::sim(&disk);
    opener.config = LogConfig { segment_bytes: 400, ..LogConfig::default() };
    let mut log = opener.open();
    append_batch(&mut log, idempotent(9, 2, 0, &["x"])).unwrap();
    append_batch(&mut log, idempotent(9, 2, 1, &[&"x".repeat(300)])).unwrap();
    append_batch(&mut log, idempotent(9, 2, 2, &["x"])).unwrap();
    assert_eq!(log.segments(), 3);
    log.close(NOW).unwrap();
    drop(log);
    opener.clean_shutdown = true;
    assert!(append_batch(&mut opener.open(), idempotent(9, 2, 0, &["x"])).unwrap().duplicate);
}

/// Local retention removed the batches between a restart and their retry. librdkafka then stopped, or wrote them again.
#[test]
fn a_batch_that_retention_takes_after_a_restart_is_still_known() {
    for is_tiered in [false, true] {
        let disk = SimDisk::new(1);
        let mut opener = Opener::sim(&disk);
        opener.config = LogConfig { retention_ms: 1, remote_storage_enable: is_tiered, ..LogConfig::default() };
        let mut log = opener.open();
        for sequence in 0..3 {
            append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap();
        }
        log.close(NOW).unwrap();
        drop(log);
        opener.clean_shutdown = true;
        let mut log = opener.open();
        if is_tiered {
            log.apply_local_retention(NOW + 2, 3, 3).unwrap();
        }
        assert!(log.run_retention(NOW + 2, 3).unwrap().is_some());
        for sequence in 0..3 {
            let info = append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap();
            assert_eq!((info.duplicate, info.first_offset, info.log_start_offset), (true, sequence.into(), 3));
        }
    }
}

/// A batch out of order made the log read the last two segments, and forget what it knew of the producer from before them.
#[test]
fn a_batch_out_of_order_takes_nothing_from_the_last_five() {
    let disk = SimDisk::new(1);
    let mut opener = Opener::sim(&disk);
    opener.config = LogConfig { segment_bytes: 100, ..LogConfig::default() };
    let mut log = opener.open();
    append_batch(&mut log, idempotent(9, 2, 0, &["x"])).unwrap();
    log.close(NOW).unwrap();
    drop(log);
    let mut log = opener.open();
    for sequence in 1..6 {
        append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap();
    }
    append_batch(&mut log, idempotent(9, 2, 7, &["x"])).unwrap_err();
    for sequence in 1..6 {
        assert!(append_batch(&mut log, idempotent(9, 2, sequence, &["x"])).unwrap().duplicate, "{sequence}");
    }
}

fn transactional(producer_id: i64, sequence: i32, value: &str) -> BytesMut {
    let mut builder = BatchBuilder::new().producer(producer_id, 0, sequence).transactional(true);
    builder.append(NOW, None, Some(value.as_bytes()), []);
    builder.build().unwrap()
}

fn end_transaction(log: &mut Log, producer_id: i64, result: TransactionResult) -> Offset {
    let marker = EndTransactionMarker { result, coordinator_epoch: 1 }.batch(producer_id, 0, NOW);
    log.append_as_leader(marker, 0, AppendOrigin::Coordinator, NOW).unwrap().first_offset
}

fn aborted(log: &Log) -> Vec<(i64, Offset, Offset, Offset)> {
    let listed = log.reader().aborted_transactions(0, 100).unwrap();
    listed
        .iter()
        .map(|entry| (entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset))
        .collect()
}

#[test]
fn transactions_hold_the_last_stable_offset_and_aborted_ones_are_listed() {
    let disk = SimDisk::new(1);
    let mut opener = Opener::sim(&disk);
    opener.config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
    let mut log = opener.open();
    append_batch(&mut log, transactional(1, 0, "aborted")).unwrap();
    append_batch(&mut log, transactional(2, 0, "open")).unwrap();
    append_batch(&mut log, transactional(3, 0, "committed")).unwrap();
    assert_eq!(log.reader().last_stable_offset(3), 0);
    assert_eq!(end_transaction(&mut log, 1, TransactionResult::Abort), 3);
    assert_eq!(end_transaction(&mut log, 3, TransactionResult::Commit), 4);
    log.on_high_watermark(4);
    assert_eq!(log.reader().last_stable_offset(5), 1);
    assert!(log.has_ongoing_transaction(2, 0) && !log.has_ongoing_transaction(1, 0));
    let expected = [(1, 0, 3, 1)];
    assert_eq!(aborted(&log), expected);
    for is_clean in [false, true] {
        if is_clean {
            log.close(NOW).unwrap();
        }
        drop(log);
        opener.clean_shutdown = is_clean;
        log = opener.open();
        assert_eq!(aborted(&log), expected);
        assert_eq!(log.reader().first_unstable_offset(), Some(i64::from(is_clean)));
        log.on_high_watermark(5);
        assert_eq!(log.reader().first_unstable_offset(), Some(1));
    }
    end_transaction(&mut log, 2, TransactionResult::Abort);
    log.on_high_watermark(6);
    assert_eq!(log.reader().first_unstable_offset(), None);
    assert_eq!(aborted(&log), [(1, 0, 3, 1), (2, 1, 5, 6)]);
}

/// The index is closed after each write, so Linux may forget its write-back error.
#[test]
fn a_sync_fails_if_the_disk_has_lost_an_abort() {
    let disk = SimDisk::new(1);
    let opener = Opener::sim(&disk);
    let mut log = opener.open();
    append_batch(&mut log, transactional(1, 0, "aborted")).unwrap();
    end_transaction(&mut log, 1, TransactionResult::Abort);

    let path = opener.dir.join("00000000000000000000.txnindex");
    disk.set_bytes(&path, &vec![0; disk.bytes(&path).unwrap().len()]);
    log.flush(NOW).unwrap_err();
    assert_eq!(log.recovery_point(), 0);
}

#[test]
fn a_full_disk_at_an_abort_marker_leaves_no_trace() {
    for after in 0..3 {
        let disk = SimDisk::new(5);
        let mut log = Opener::sim(&disk).open();
        append_batch(&mut log, transactional(1, 0, "aborted")).unwrap();
        disk.fail_after(after, Fault::Full);
        let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 1 }.batch(1, 0, NOW);
        let result = log.append_as_leader(marker, 0, AppendOrigin::Coordinator, NOW);
        assert!(matches!(result, Err(AppendError::DiskFull(_))), "{after}: {result:?}");
        assert_eq!(aborted(&log), []);
        assert!(log.has_ongoing_transaction(1, 0));
        disk.clear_faults();
        end_transaction(&mut log, 1, TransactionResult::Abort);
        assert_eq!(aborted(&log), [(1, 0, 1, 2)]);
    }
}

/// The refused marker emptied the segment's `.txnindex`, and readers took its aborted records for committed ones.
#[test]
fn a_full_disk_at_any_marker_keeps_the_earlier_aborts() {
    for result in [TransactionResult::Commit, TransactionResult::Abort] {
        let disk = SimDisk::new(5);
        let mut log = Opener::sim(&disk).open();
        append_batch(&mut log, transactional(1, 0, "aborted")).unwrap();
        end_transaction(&mut log, 1, TransactionResult::Abort);
        append_batch(&mut log, transactional(2, 0, "open")).unwrap();

        let marker = EndTransactionMarker { result, coordinator_epoch: 1 }.batch(2, 0, NOW);
        for free_bytes in 0..marker.len() {
            disk.limit_free_space(Some(free_bytes));
            let refused = log.append_as_leader(marker.clone(), 0, AppendOrigin::Coordinator, NOW);
            assert!(matches!(refused, Err(AppendError::DiskFull(_))), "{result:?}, {free_bytes}: {refused:?}");
            assert_eq!(aborted(&log), [(1, 0, 1, 2)], "{result:?}, {free_bytes}");
        }
    }
}

#[test]
fn a_follower_appends_batches_as_they_are() {
    let disk = SimDisk::new(1);
    let mut leader = Opener::sim(&disk).open();
    append_batch(&mut leader, transactional(1, 0, "aborted")).unwrap();
    end_transaction(&mut leader, 1, TransactionResult::Abort);
    leader.append_as_leader(batch(NOW, &["x", "y"]), 3, AppendOrigin::Client, NOW).unwrap();
    let bytes = read_bytes(&leader.reader(), 0);
    let mut follower = Opener::sim(&SimDisk::new(2)).open();
    let info = follower.append_as_follower(&bytes[..bytes.len() - 1], NOW).unwrap();
    assert_eq!((info.first_offset, info.last_offset, follower.log_end_offset()), (0, 1, 2));
    assert!(matches!(follower.append_as_follower(&bytes, NOW), Err(AppendError::UnexpectedAppendOffset(_))));
    let rest = read_bytes(&leader.reader(), 2);
    follower.append_as_follower(&rest, NOW).unwrap();
    assert_eq!(read_bytes(&follower.reader(), 0), bytes);
    assert_eq!(aborted(&follower), aborted(&leader));
    assert_eq!(follower.reader().end_offset_for_epoch(0).unwrap().end_offset, 2);
    let mut flipped = rest.clone();
    *flipped.last_mut().unwrap() ^= 1;
    assert!(matches!(follower.append_as_follower(&flipped, NOW), Err(AppendError::Validation(_))));
}

#[test]
fn a_log_that_restarts_from_the_tier_keeps_its_producers_through_a_power_cut() {
    let mut opener = Opener::sim(&SimDisk::new(1));
    opener.config = LogConfig { segment_bytes: 150, ..LogConfig::default() };
    let mut leader = opener.open();
    append_batch(&mut leader, transactional(1, 0, "x")).unwrap();
    append_batch(&mut leader, idempotent(2, 0, 0, &["x"])).unwrap();
    append(&mut leader, &["x"]);
    let producers = leader.reader().producers_at(2).unwrap();
    opener.disk.remove_file(&opener.dir.join("00000000000000000002.snapshot")).unwrap();
    assert_eq!(leader.reader().producers_at(2).unwrap(), producers, "a missing snapshot is rebuilt");

    let disk = SimDisk::new(2);
    let mut follower = Opener::sim(&disk).open();
    append(&mut follower, &["other"]);
    for parent in ["/", "/data"] {
        disk.sync_dir(parent.as_ref()).unwrap();
    }
    follower.restart_with_producers(2, &producers, NOW, Reason::Tiered).unwrap();
    disk.crash(Crash::Power(1));
    drop(follower);

    let mut follower = Opener::sim(&disk).open();
    assert_eq!((follower.log_start_offset(), follower.log_end_offset()), (2, 2));
    let again = append_batch(&mut follower, idempotent(2, 0, 0, &["x"])).unwrap();
    assert_eq!((again.duplicate, again.first_offset), (true, 1));
    end_transaction(&mut follower, 1, TransactionResult::Abort);
    assert_eq!(aborted(&follower), [(1, 0, 2, 3)]);

    // The marker of a tiered transaction may be gone with the log. The last stable offset then stood still for ever.
    follower
        .restart_with_producers(2, &milena_storage::snapshot::without_transactions(&producers), NOW, Reason::Tiered)
        .unwrap();
    append(&mut follower, &["x"]);
    assert_eq!(follower.reader().last_stable_offset(3), 3);
    assert!(append_batch(&mut follower, idempotent(2, 0, 0, &["x"])).unwrap().duplicate);
}

#[test]
fn a_numbered_marker_is_a_duplicate_only_in_its_leader_epoch() {
    let mut log = Opener::sim(&SimDisk::new(1)).open();
    log.set_producer_id_expiration_ms(1);
    for (leader_epoch, coordinator_epoch, number, offset) in [
        (0, 0, Some(5), 0),
        (0, 0, Some(5), 0),
        (0, 0, Some(4), 0),
        (0, 0, None, 1),
        (0, 0, Some(6), 2),
        (0, 1, Some(0), 3),
        (0, 0, Some(7), 3),
        (1, 1, Some(0), 4),
    ] {
        let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch }.batch(1, 0, NOW);
        let origin = AppendOrigin::Marker { transaction_version: 0, number, is_of_coordinator: true };
        assert_eq!(log.append_as_leader(marker, leader_epoch, origin, NOW).unwrap().first_offset, offset);
        // The number outlives the producer.
        log.expire_producers(NOW + 1);
        log.expire_producers(NOW + 2);
    }
}
