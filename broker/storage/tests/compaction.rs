//! What a cleaned log holds: the last value of every key, what producers and transactions need, and every offset where it was.

use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::compression::{Codec, Level};
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, Timestamp};
use milena_storage::compaction::{Cleaner, KeyMapLimits};
use milena_storage::{AppendOrigin, CleanupPolicy, Log, LogConfig, Reason, Replacement, SimDisk};

use crate::support::compaction::{clean, clean_source, clean_with, committed_entries, entries};
use crate::support::*;

fn config() -> LogConfig {
    LogConfig {
        cleanup_policy: CleanupPolicy { delete: false, compact: true },
        delete_retention_ms: 1000,
        index_interval_bytes: 100,
        ..LogConfig::default()
    }
}

fn opener(disk: &SimDisk) -> Opener {
    Opener { config: config(), ..Opener::sim(disk) }
}

fn keyed(records: &[(&str, Option<&str>)]) -> BytesMut {
    keyed_by(BatchBuilder::new(), records)
}

fn keyed_by(mut builder: BatchBuilder, records: &[(&str, Option<&str>)]) -> BytesMut {
    for (key, value) in records {
        builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), []);
    }
    builder.build().unwrap()
}

fn marker(log: &mut Log, producer_id: i64, result: TransactionResult) -> Offset {
    let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
    let batch = marker.batch(producer_id, 0, NOW);
    log.append_as_leader(batch, 0, AppendOrigin::Coordinator, NOW).unwrap().first_offset
}

fn transactional(log: &mut Log, producer_id: i64, sequence: i32, records: &[(&str, Option<&str>)]) {
    append_batch(log, keyed_by(BatchBuilder::new().producer(producer_id, 0, sequence).transactional(true), records))
        .unwrap();
}

fn roll_and_clean(log: &mut Log, disk: &SimDisk, now: Timestamp) {
    log.roll(now).unwrap();
    log.flush(now).unwrap();
    clean(log, disk, now).unwrap();
}

fn check(log: &Log, expected: &[(Offset, &str, Option<&str>)]) {
    let expected: Vec<_> =
        expected.iter().map(|(offset, key, value)| (*offset, (*key).to_owned(), value.map(str::to_owned))).collect();
    assert_eq!(entries(log), expected);
}

#[test]
fn the_last_value_of_a_key_stays_where_it_was() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("b", Some("1")), ("a", Some("2"))])).unwrap();
    append_batch(&mut log, keyed(&[("c", Some("1"))])).unwrap();
    log.roll(NOW).unwrap();
    append_batch(&mut log, keyed(&[("b", Some("2")), ("d", Some("1"))])).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    append_batch(&mut log, keyed(&[("a", Some("3"))])).unwrap();
    let expected =
        [(2, "a", Some("2")), (3, "c", Some("1")), (4, "b", Some("2")), (5, "d", Some("1")), (6, "a", Some("3"))];
    check(&log, &expected);
    assert_eq!(log.segments(), 2, "small neighbours became one");
    drop(log);
    check(&opener(&disk).open(), &expected);
}

#[test]
fn what_is_to_be_compacted_does_not_wait_in_the_active_segment() {
    let disk = SimDisk::new(1);
    let config = LogConfig { max_compaction_lag_ms: 1000, ..config() };
    let mut log = Opener { config, ..Opener::sim(&disk) }.open();
    for (later, segments) in [(0, 1), (1000, 1), (1001, 2)] {
        let mut builder = BatchBuilder::new();
        builder.append(NOW + later, Some(b"a"), Some(b"1"), []);
        append_batch(&mut log, builder.build().unwrap()).unwrap();
        assert_eq!(log.segments(), segments, "{later} ms later");
    }
}

#[test]
fn a_tombstone_goes_after_its_time_and_not_before() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("b", Some("1"))])).unwrap();
    append_batch(&mut log, keyed(&[("a", None)])).unwrap();
    append_batch(&mut log, keyed(&[("c", Some("1"))])).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(1, "b", Some("1")), (2, "a", None), (3, "c", Some("1"))]);
    for (later, tombstone_stays) in [(999, true), (1000, false)] {
        append_batch(&mut log, keyed(&[("d", Some("1"))])).unwrap();
        roll_and_clean(&mut log, &disk, NOW + later);
        let has_tombstone = entries(&log).iter().any(|(_, _, value)| value.is_none());
        assert_eq!(has_tombstone, tombstone_stays, "{later} ms later");
    }
}

#[test]
fn of_an_aborted_transaction_nothing_stays_and_of_a_committed_one_its_values() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("old"))])).unwrap();
    transactional(&mut log, 1, 0, &[("a", Some("aborted")), ("b", Some("aborted"))]);
    marker(&mut log, 1, TransactionResult::Abort);
    transactional(&mut log, 1, 2, &[("c", Some("committed"))]);
    marker(&mut log, 1, TransactionResult::Commit);
    log.on_high_watermark(log.log_end_offset());
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(0, "a", Some("old")), (4, "c", Some("committed"))]);
    let read = read_bytes(&log.reader(), 0);
    assert_eq!(headers(&read).iter().filter(|header| header.attributes.is_control()).count(), 2, "markers stay");
}

fn cleaner() -> Cleaner {
    Cleaner::new(KeyMapLimits { bytes: 1 << 16, load_factor: 0.9 }, 1 << 16, [1, 2])
}

/// A log of three closed segments, and what happens to it between the cleaning of its segments and their replacement.
fn interrupted(change: impl FnOnce(&mut Log)) -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    for value in ["1", "2", "3"] {
        append_batch(&mut log, keyed(&[("a", Some(value)), (value, Some("x"))])).unwrap();
        log.roll(NOW).unwrap();
    }
    log.flush(NOW).unwrap();
    let mut cleaner = cleaner();
    let source = log.cleanable();
    let dirtiness = source.dirtiness(6, NOW).unwrap();
    let mut pace = |_| true;
    let mut round = cleaner.begin(source, &dirtiness, NOW, &mut pace).unwrap();
    let cleaned = round.next(&log.last_records(), &mut pace).unwrap().unwrap();
    change(&mut log);
    let replacement = log.replace_segments(&cleaned).unwrap();
    assert!(matches!(replacement, Replacement::Outdated), "{replacement:?}");
    let leftover = |path: &std::path::Path| path.to_string_lossy().ends_with(".cleaned");
    assert!(!disk.files().keys().any(|path| leftover(path)));
    (disk, log)
}

#[test]
fn a_log_that_was_cut_meanwhile_keeps_the_values_that_are_the_last_again() {
    let (_disk, log) = interrupted(|log| {
        let before = log.cleanable();
        log.prepare_truncation(2).unwrap();
        log.truncate_to(2, NOW, Reason::Replication).unwrap();
        assert!(log.was_cut_since(&before) && !log.was_cut_since(&log.cleanable()));
    });
    check(&log, &[(0, "a", Some("1")), (1, "1", Some("x"))]);
}

/// After the last replacement, the cleaner marked the records that had taken the place of truncated ones as compacted. Their
/// tombstones could then expire, and the old values stayed.
#[test]
fn a_truncation_at_any_moment_of_a_cleaning_leaves_the_new_records_dirty() {
    for moment in 0..100 {
        let disk = SimDisk::new(1);
        let mut log = opener(&disk).open();
        for key in ["a", "b", "b", "c"] {
            append_batch(&mut log, keyed(&[(key, Some("1"))])).unwrap();
            log.roll(NOW).unwrap();
        }
        log.flush(NOW).unwrap();

        let mut steps = 0;
        let mut step = |log: &mut Log| {
            if steps == moment {
                log.prepare_truncation(1).and_then(|_| log.truncate_to(1, NOW, Reason::Replication)).unwrap();
                for (key, value) in [("a", "2"), ("d", "1"), ("e", "1")] {
                    append_batch(log, keyed(&[(key, Some(value))])).unwrap();
                }
            }
            steps += 1;
            true
        };
        // The broker ends a round that fails after a truncation, too.
        let mut run = |log: &mut Log| {
            let (source, mut cleaner) = (log.cleanable(), cleaner());
            let dirtiness = source.dirtiness(4, NOW).unwrap();
            let mut round = cleaner.begin(source.clone(), &dirtiness, NOW, &mut |_| step(log)).ok()?;
            while let Some(cleaned) = round.next(&log.last_records(), &mut |_| step(log)).ok()? {
                step(log);
                let Replacement::Done(_) = log.replace_segments(&cleaned).unwrap() else { return None };
            }
            step(log);
            log.cleaned_up_to(&source, round.end_offset());
            Some(())
        };
        let is_complete = run(&mut log).is_some();
        if steps <= moment {
            assert!(is_complete && moment > 2);
            return;
        }

        roll_and_clean(&mut log, &disk, NOW);
        check(&log, &[(1, "a", Some("2")), (2, "d", Some("1")), (3, "e", Some("1"))]);
    }
    panic!("the cleaning has more steps than were tried");
}

/// The broker was killed between a truncation and the checkpoint. Once the log had grown again, the checkpoint was believed.
#[test]
fn a_cleaner_checkpoint_beyond_the_log_end_is_not_believed_later() {
    let disk = SimDisk::new(1);
    let mut log = Opener { first_dirty_offset: Some(2), ..opener(&disk) }.open();
    for value in ["1", "2"] {
        append_batch(&mut log, keyed(&[("a", Some(value))])).unwrap();
    }
    assert_eq!(log.position().cleaned, 0);
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(1, "a", Some("2"))]);
}

#[test]
fn a_log_that_lost_segments_or_its_policy_meanwhile_is_left_alone() {
    let (_disk, log) = interrupted(|log| {
        log.delete_records(2, 6, Reason::DeleteRecords).unwrap();
        log.run_retention(NOW, 6).unwrap().unwrap();
    });
    assert_eq!((log.log_start_offset(), entries(&log).len()), (2, 4));
    let (_disk, log) = interrupted(|log| log.set_config(Arc::new(LogConfig::default())));
    assert_eq!(entries(&log).len(), 6);
    interrupted(|log| _ = log.delete(uuid::Uuid::from_u128(1), Reason::TopicDeleted).unwrap());
}

#[test]
fn who_has_begun_to_read_goes_on_in_the_old_segment() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("a", Some("2"))])).unwrap();
    log.roll(NOW).unwrap();
    let plan = log.reader().read(0, 1000, 2, true).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    let range = plan.range.unwrap();
    let mut bytes = vec![0; range.len];
    range.source.read_exact_at(&mut bytes, range.position).unwrap();
    assert_eq!(headers(&bytes)[0].records_count, 2);
    check(&log, &[(1, "a", Some("2"))]);
}

#[test]
fn a_damaged_batch_ends_a_cleaning_and_changes_nothing() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("a", Some("2"))])).unwrap();
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();
    let path = std::path::Path::new("/data/topic-0/00000000000000000000.log");
    let mut bytes = disk.bytes(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.set_bytes(path, &bytes);
    let error = clean(&mut log, &disk, NOW).unwrap_err();
    assert!(error.contains("wrong checksum"), "{error}");
    assert_eq!(disk.bytes(path).unwrap(), bytes);
}

#[test]
fn a_lowered_record_limit_stops_cleaning_and_neither_replication_nor_recovery() {
    let compressed = BatchBuilder::new().compression(Codec::Gzip, Level::DEFAULT).leader_epoch(0);
    let large = "0".repeat(100);
    let stored = keyed_by(compressed, &[("a", Some(large.as_str())), ("a", Some("2"))]);
    let disk = SimDisk::new(1);
    let limited = Opener { config: LogConfig { max_decompressed_message_bytes: 99, ..config() }, ..opener(&disk) };
    let mut log = limited.open();
    assert!(append_batch(&mut log, stored.clone()).is_err());
    log.append_as_follower(&stored, NOW).unwrap();
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();
    drop(log);

    let mut log = limited.open();
    log.flush(NOW).unwrap();
    let error = clean(&mut log, &disk, NOW).unwrap_err();
    assert!(error.contains("exceeds max.decompressed.message.bytes=99"), "{error}");
    assert_eq!(read_bytes(&log.reader(), 0), stored.to_vec());

    log.set_config(Arc::new(config()));
    let stats = clean(&mut log, &disk, NOW).unwrap();
    assert_eq!((stats.records_read, stats.records_written), (2, 1));
}

#[test]
fn an_old_topics_messages_become_batches() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    let old: Vec<u8> = [("a", 0), ("b", 1), ("a", 2)].iter().flat_map(|(key, offset)| message(*offset, key)).collect();
    log.append_as_follower(&old, NOW).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(1, "b", Some("x")), (2, "a", Some("x"))]);
}

/// A message of format 1.
fn message(offset: Offset, key: &str) -> Vec<u8> {
    let mut body = vec![1, 0];
    body.extend(NOW.to_be_bytes());
    for field in [key, "x"] {
        body.extend((field.len() as i32).to_be_bytes());
        body.extend(field.as_bytes());
    }
    let mut message = offset.to_be_bytes().to_vec();
    message.extend((body.len() as i32 + 4).to_be_bytes());
    message.extend(crc32fast(&body).to_be_bytes());
    message.extend(body);
    message
}

/// The checksum of the old formats (IEEE), bit by bit.
fn crc32fast(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1)))
    })
}

/// The cleaner passed it over until somebody appended something.
#[test]
fn a_log_is_compacted_as_soon_as_its_policy_says_so() {
    let mut log = Opener::sim(&SimDisk::new(1)).open();
    assert!(!log.reader().is_compacted());
    let cleanup_policy = CleanupPolicy { delete: false, compact: true };
    log.set_config(Arc::new(LogConfig { cleanup_policy, ..LogConfig::default() }));
    assert!(log.reader().is_compacted());
}

/// A kernel without preemption lets nobody else run during a system call: one for a whole batch of 1 MB made producers wait 2 ms.
#[test]
fn a_large_batch_is_cleaned_in_small_reads_and_writes() {
    const PIECES: u64 = 15;
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    let value = "x".repeat(PIECES as usize * 64 * 1024);
    append_batch(&mut log, keyed(&[("key", Some(&value))])).unwrap();
    let (reads, operations) = (disk.reads(), disk.operations());
    roll_and_clean(&mut log, &disk, NOW);
    assert!(
        disk.reads() - reads > 2 * PIECES,
        "{} reads, once for the keys and once for the copy",
        disk.reads() - reads
    );
    assert!(disk.operations() - operations > PIECES, "{} writes", disk.operations() - operations);
    check(&log, &[(0, "key", Some(&value))]);
}

/// The second round took the abort for one that was still to come. The tombstone then replaced nothing, and expired.
#[test]
fn a_round_that_begins_after_an_abort_counts_the_producers_next_transaction() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("deleted", Some("old"))])).unwrap();
    transactional(&mut log, 7, 0, &[("other", Some("aborted"))]);
    marker(&mut log, 7, TransactionResult::Abort);
    for key in 0..12 {
        append_batch(&mut log, keyed(&[(&key.to_string(), Some("1"))])).unwrap();
    }
    transactional(&mut log, 7, 1, &[("deleted", None)]);
    marker(&mut log, 7, TransactionResult::Commit);
    log.on_high_watermark(log.log_end_offset());

    let ten_keys = KeyMapLimits { bytes: 240, load_factor: 1.0 };
    for round in 0..4 {
        log.roll(NOW).unwrap();
        log.flush(NOW).unwrap();
        clean_with(&mut log, &disk, NOW + round * 2000, ten_keys).unwrap();
        append_batch(&mut log, keyed(&[("filler", Some("1"))])).unwrap();
    }
    assert!(committed_entries(&log, 1 << 20).iter().all(|(_, key, _)| key != "deleted"));
}

#[test]
fn tombstones_and_markers_stay_where_a_replica_has_not_compacted() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("b", Some("1"))])).unwrap();
    append_batch(&mut log, keyed(&[("a", None)])).unwrap();
    transactional(&mut log, 7, 0, &[("c", Some("aborted"))]);
    marker(&mut log, 7, TransactionResult::Abort);
    append_batch(&mut log, keyed(&[("b", None)])).unwrap();
    log.on_high_watermark(6);
    log.expire_producers(0);
    log.expire_producers(Timestamp::MAX);

    // The rounds are further apart than `delete.retention.ms`.
    let rounds: [(Offset, &[Offset], i64); 5] =
        [(0, &[2, 4, 5], 0), (0, &[2, 4, 5], 2), (4, &[4, 5], 2), (5, &[5], 1), (6, &[], 0)];
    for (round, (cleaned_everywhere, kept, held)) in (0..).zip(rounds) {
        append_batch(&mut log, keyed(&[("filler", Some("1"))])).unwrap();
        log.roll(NOW).unwrap();
        log.flush(NOW).unwrap();
        let source = log.cleanable().cleaned_everywhere_below(cleaned_everywhere);
        let limits = KeyMapLimits { bytes: 1 << 16, load_factor: 0.9 };
        let stats = clean_source(&mut log, source, &disk, NOW + round * 2000, limits).unwrap();

        let batches = headers(&read_bytes(&log.reader(), 0));
        let old = batches.iter().filter(|batch| batch.records_count > 0 && batch.base_offset < 6);
        assert_eq!(old.map(|batch| batch.base_offset).collect::<Vec<_>>(), kept, "round {round}");
        assert_eq!(stats.held_batches, held, "round {round}");
    }
}

/// Kafka does not check an lz4 frame's content checksum, so an adopted log may have a wrong one.
#[test]
fn an_lz4_frame_with_a_wrong_content_checksum_is_compacted() {
    let lz4 = BatchBuilder::new().leader_epoch(0).compression(Codec::Lz4, Level::DEFAULT);
    let mut batch = keyed_by(lz4, &[("a", Some("1")), ("b", Some("1"))]);
    // The frame's header declares a content checksum, and the batch's length and CRC cover it.
    batch[65..68].copy_from_slice(&[0x64, 0x40, 0xa7]);
    batch.extend_from_slice(&[0; 4]);
    let (length, crc) = (batch.len() as u32 - 12, crc32c::crc32c(&batch[21..]));
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[17..21].copy_from_slice(&crc.to_be_bytes());

    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    log.append_as_follower(&batch, NOW).unwrap();
    append_batch(&mut log, keyed(&[("a", Some("2"))])).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(1, "b", Some("1")), (2, "a", Some("2"))]);
}

/// On an SMB mount whose files belong to root, the first compaction failed the log dir.
#[test]
fn a_compaction_needs_no_permission_to_set_times() {
    let disk = SimDisk::new(1);
    disk.give_to_another_user();
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("a", Some("2"))])).unwrap();
    roll_and_clean(&mut log, &disk, NOW);
    check(&log, &[(1, "a", Some("2"))]);
}

#[test]
fn a_tombstone_gets_no_horizon_from_a_doubtful_clock() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    append_batch(&mut log, keyed(&[("a", Some("1")), ("a", None)])).unwrap();
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();
    let (source, limits) = (log.cleanable().without_new_horizons(), KeyMapLimits { bytes: 1 << 16, load_factor: 0.9 });
    clean_source(&mut log, source, &disk, NOW - 1_000_000, limits).unwrap();

    for (now, expected) in [(NOW, 2), (NOW + 999, 2), (NOW + 1000, 1)] {
        append_batch(&mut log, keyed(&[("b", Some("2"))])).unwrap();
        roll_and_clean(&mut log, &disk, now);
        assert_eq!(entries(&log).len(), expected);
    }
}

#[test]
fn old_timestamps_roll_an_idle_log_once_in_the_maximum_lag_or_after_a_restart() {
    let disk = SimDisk::new(1);
    let mut opener = opener(&disk);
    opener.config.max_compaction_lag_ms = 1000;
    let old = || {
        let mut builder = BatchBuilder::new();
        builder.append(1, Some(b"key".as_slice()), None, []);
        builder.build().unwrap()
    };
    let mut log = opener.open();
    append_batch(&mut log, old()).unwrap();
    let rolls = [1000, 1001, 5000].map(|later| log.roll_for_compaction(NOW + later).unwrap());
    assert_eq!(rolls, [false, true, false]);

    append_batch(&mut log, old()).unwrap();
    log.close(NOW).unwrap();
    assert!(opener.open().roll_for_compaction(NOW).unwrap());
}
