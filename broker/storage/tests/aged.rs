//! Logs with a past: wide gaps, large indexes, many aborts, and retention on a full disk.

#[path = "../../../protocol/tests/guard/allocations.rs"]
mod allocations;

use std::path::Path;

use bytes::BytesMut;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::set_base_offset;
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, Timestamp};
use milena_storage::disk::{Crash, Fault};
use milena_storage::{AppendOrigin, CleanupPolicy, Disk, Log, LogConfig, Reason, SimDisk};

use crate::support::compaction::clean;
use crate::support::*;

const FIRST_LOG: &str = "/data/topic-0/00000000000000000000.log";

fn compacted(disk: &SimDisk) -> Opener {
    let config = LogConfig { cleanup_policy: CleanupPolicy { delete: false, compact: true }, ..LogConfig::default() };
    Opener { config, ..Opener::sim(disk) }
}

/// Batches of one record at these offsets, as a leader sends them.
fn stored(offsets: &[Offset]) -> Vec<u8> {
    let batch = |offset: &Offset| {
        let name = offset.to_string();
        let mut builder = BatchBuilder::new().leader_epoch(0);
        let mut batch = builder.append(NOW, Some(name.as_bytes()), Some(name.as_bytes()), []).build().unwrap();
        set_base_offset(&mut batch, *offset);
        batch
    };
    offsets.iter().flat_map(batch).collect()
}

/// Fetches until the log has them all.
fn copy(log: &mut Log, offsets: &[Offset]) {
    while let Some(next) = offsets.iter().position(|offset| *offset >= log.log_end_offset()) {
        log.append_as_follower(&stored(&offsets[next..]), NOW).unwrap();
    }
}

fn offsets(log: &Log) -> Vec<Offset> {
    values(log).into_iter().map(|(offset, _)| offset).collect()
}

fn in_transaction(producer_id: i64, sequence: i32) -> BytesMut {
    let mut builder = BatchBuilder::new().producer(producer_id, 0, sequence).transactional(true);
    builder.append(NOW, None, Some(b"value"), []).build().unwrap()
}

fn end_transaction(log: &mut Log, producer_id: i64, result: TransactionResult) {
    let batch = EndTransactionMarker { result, coordinator_epoch: 0 }.batch(producer_id, 0, NOW);
    log.append_as_leader(batch, 0, AppendOrigin::Coordinator, NOW).unwrap();
}

const WIDE: [&[Offset]; 4] = [
    &[1 << 31, (1 << 31) + 1],
    &[0, 1, 5 << 31, (5 << 31) + 1, 7 << 31],
    &[3, (1 << 31) - 2, (1 << 31) - 1, 1 << 31, (1 << 32) - 3],
    &[(1 << 30) - 1, (1 << 31) + 5, 1 << 32],
];

/// A follower named a segment after its own log end. The next start called it corrupt, and the cleaner tried it for ever.
#[test]
fn a_follower_copies_gaps_of_any_width() {
    for (all, is_compacted) in WIDE.into_iter().flat_map(|all| [(all, false), (all, true)]) {
        let disk = SimDisk::new(1);
        let opener = if is_compacted { compacted(&disk) } else { Opener::sim(&disk) };
        let mut log = opener.open();
        copy(&mut log, all);
        assert_eq!(offsets(&log), all);

        disk.crash(Crash::Process);
        let mut log = opener.open();
        assert_eq!((log.log_start_offset(), offsets(&log)), (0, all.to_vec()));
        if is_compacted {
            clean_all(&mut log, &disk);
            assert_eq!(offsets(&log), all);
        }
    }
}

/// Every round must make progress.
fn clean_all(log: &mut Log, disk: &SimDisk) {
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();
    while log.position().cleaned < log.log_end_offset() {
        let before = log.position().cleaned;
        clean(log, disk, NOW).unwrap();
        assert!(log.position().cleaned > before);
    }
}

#[test]
fn a_power_cut_at_a_wide_gap_leaves_the_first_records() {
    let all = WIDE[1];
    for (operation, seed) in (0..60).flat_map(|operation| (0..4).map(move |seed| (operation, seed))) {
        let disk = SimDisk::new(seed);
        let mut log = Opener::sim(&disk).open();
        disk.fail_after(operation, Fault::Stop);
        _ = all.iter().try_for_each(|offset| log.append_as_follower(&stored(&[*offset]), NOW).map(drop));
        disk.crash(Crash::Power(seed));

        let mut log = Opener::sim(&disk).open();
        assert!(all.starts_with(&offsets(&log)), "operation {operation}, seed {seed}: {:?}", offsets(&log));
        copy(&mut log, all);
        assert_eq!(offsets(&log), all, "operation {operation}, seed {seed}");
    }
}

/// As a follower of format version 2 left it: the first segment has offsets that are far beyond its name.
fn misnamed(first: &[Offset], later: &[Offset]) -> SimDisk {
    let disk = SimDisk::new(1);
    compacted(&disk).open().flush(NOW).unwrap();
    disk.sync_dir(Path::new("/")).and_then(|()| disk.sync_dir(Path::new("/data"))).unwrap();
    disk.set_bytes(Path::new(FIRST_LOG), &stored(first));
    if let Some(base_offset) = later.first() {
        disk.set_bytes(Path::new(&format!("/data/topic-0/{base_offset:020}.log")), &stored(later));
    }
    disk
}

#[test]
fn a_segment_that_an_earlier_release_misnamed_opens_whole() {
    let far = 5 << 31;
    let cases: [(&[Offset], &[Offset]); 3] =
        [(&[far, far + 1], &[]), (&[far, far + 1], &[far + 2]), (&[9, (1 << 31) + 3], &[(1 << 31) + 4])];
    for ((first, later), clean_shutdown) in cases.into_iter().flat_map(|case| [(case, false), (case, true)]) {
        let (all, prepared) = ([first, later].concat(), misnamed(first, later));
        let opener = |disk: &SimDisk| Opener { clean_shutdown, recovery_point: first[1], ..compacted(disk) };
        let disk = prepared.fork();
        let mut log = opener(&disk).open();
        assert_eq!((log.log_start_offset(), offsets(&log)), (0, all.clone()));
        let operations = disk.operations() - prepared.operations();
        clean_all(&mut log, &disk);

        for operation in 0..operations {
            let disk = prepared.fork();
            disk.fail_after(operation, Fault::Stop);
            drop(opener(&disk).try_open());
            disk.crash(Crash::Power(operation));
            assert_eq!(
                offsets(&Opener { clean_shutdown: false, ..opener(&disk) }.open()),
                all,
                "operation {operation}"
            );
        }
    }
}

/// The topic was compacted once, but not on this broker. A start took the far batches for a torn end, and removed them.
#[test]
fn a_misnamed_segment_opens_whole_in_a_log_that_is_not_compacted() {
    let far = 5 << 31;
    let cases: [(&[Offset], &[Offset], Offset); 3] =
        [(&[far, far + 1], &[], 0), (&[far], &[], far + 1), (&[9, (1 << 31) + 3], &[(1 << 31) + 4], 0)];
    for (first, later, recovery_point) in cases {
        let disk = misnamed(first, later);
        for _ in 0..2 {
            assert_eq!(offsets(&Opener { recovery_point, ..Opener::sim(&disk) }.open()), [first, later].concat());
            disk.crash(Crash::Process);
        }
    }

    let corrupt = Opener { recovery_point: 2, ..Opener::sim(&misnamed(&[1, 1 << 31], &[])) };
    assert_eq!(offsets(&corrupt.open()), [1]);
}

#[test]
fn a_damaged_offset_is_not_taken_for_a_misnamed_segment() {
    for (first, later) in [(&[1 << 40, 1][..], &[][..]), (&[1 << 40], &[1])] {
        let disk = misnamed(first, later);
        assert!(Opener { recovery_point: 0, ..compacted(&disk) }.open().log_end_offset() < 3);
    }
}

/// A batch with a damaged offset must not make a hole look like the gap before a renamed segment. Both starts must agree.
#[test]
fn a_damaged_offset_does_not_excuse_a_hole() {
    let with_hole = || {
        let disk = misnamed(&[], &[]);
        disk.set_bytes(Path::new("/data/topic-0/00000000000000000005.log"), &stored(&[1 << 40]));
        disk
    };
    let (flushed, unflushed) = (with_hole(), with_hole());
    for start in ["first", "second"] {
        assert!(Opener { recovery_point: 4, ..Opener::sim(&flushed) }.try_open().is_err(), "{start} start");
        assert_eq!(Opener { recovery_point: 0, ..Opener::sim(&unflushed) }.open().log_end_offset(), 0, "{start} start");
        unflushed.crash(Crash::Process);
    }
}

#[test]
fn the_batches_below_an_offset_end_where_the_gap_before_it_begins() {
    let disk = SimDisk::new(1);
    let mut log = compacted(&disk).open();
    copy(&mut log, &[4, 5, 20, 3 << 31]);
    let ends = [0, 4, 5, 6, 7, 20, 21, 3 << 31].map(|offset| log.reader().end_of_batches_below(offset).unwrap());
    assert_eq!(ends, [0, 0, 5, 6, 6, 6, 21, 21]);
}

/// The last stable offset fell to 0, and stayed there until the next write.
#[test]
fn a_truncation_keeps_replicated_transactions_stable() {
    let disk = SimDisk::new(1);
    let mut log = Opener::sim(&disk).open();
    append_batch(&mut log, in_transaction(7, 0)).unwrap();
    end_transaction(&mut log, 7, TransactionResult::Commit);
    log.on_high_watermark(2);
    append(&mut log, &["never replicated"]);
    log.truncate_to(2, NOW, Reason::Replication).unwrap();
    assert_eq!(log.reader().last_stable_offset(2), 2);
}

#[test]
fn a_follower_notes_the_same_aborts_as_its_leader() {
    let (mut leader, mut follower) = (Opener::sim(&SimDisk::new(1)).open(), Opener::sim(&SimDisk::new(2)).open());
    for step in 0..60 {
        let producer_id = i64::from(step * step % 7);
        let sequence =
            leader.active_producers().iter().find(|it| it.producer_id == producer_id).map(|it| it.last_sequence);
        if step % 3 == 2 {
            end_transaction(&mut leader, producer_id, TransactionResult::Abort);
        } else {
            append_batch(&mut leader, in_transaction(producer_id, sequence.map_or(0, |last| last + 1))).unwrap();
        }
        if step % 4 == 3 {
            follower.append_as_follower(&read_bytes(&leader.reader(), follower.log_end_offset()), NOW).unwrap();
        }
    }
    let aborted = |log: &Log| log.reader().aborted_transactions(0, 60).unwrap();
    assert!(aborted(&leader).len() > 5);
    assert_eq!(aborted(&follower), aborted(&leader));
}

/// An operator removed the indexes, or copied only the records. Aborted records were then served as committed.
#[test]
fn aborts_are_found_again_if_all_indexes_of_a_segment_are_missing() {
    for kept in [".snapshot", ".log"] {
        let disk = SimDisk::new(1);
        let opener = Opener { clean_shutdown: true, ..Opener::sim(&disk) };
        let mut log = opener.open();
        for sequence in 0..3 {
            append_batch(&mut log, in_transaction(7, sequence)).unwrap();
            log.roll(NOW).unwrap();
            end_transaction(&mut log, 7, TransactionResult::Abort);
        }
        let aborted = log.reader().aborted_transactions(0, 6).unwrap();
        log.close(NOW).unwrap();

        let is_kept = |path: &Path| [kept, ".log"].iter().any(|suffix| path.to_string_lossy().ends_with(suffix));
        disk.files().keys().filter(|path| !is_kept(path)).for_each(|path| disk.remove_file(path).unwrap());
        assert_eq!((aborted.len(), opener.open().reader().aborted_transactions(0, 6).unwrap()), (3, aborted));
    }
}

/// A follower copied all producers for a marker that came together with other batches.
#[test]
fn a_follower_copies_no_other_producers_for_a_marker() {
    let allocated = |old_producers: i64| {
        let (mut leader, mut follower) = (Opener::sim(&SimDisk::new(1)).open(), Opener::sim(&SimDisk::new(2)).open());
        for producer_id in 1..=old_producers {
            let mut builder = BatchBuilder::new().producer(producer_id, 0, 0);
            append_batch(&mut leader, builder.append(NOW, None, Some(b"value"), []).build().unwrap()).unwrap();
        }
        follower.append_as_follower(&read_bytes(&leader.reader(), 0), NOW).unwrap();

        // Some appends also make a buffer grow.
        let transaction = |sequence| {
            append_batch(&mut leader, in_transaction(0, sequence)).unwrap();
            end_transaction(&mut leader, 0, TransactionResult::Abort);
            let records = read_bytes(&leader.reader(), follower.log_end_offset());
            allocations::allocated_by(|| follower.append_as_follower(&records, NOW).unwrap()).1
        };
        (0..5).map(transaction).min().unwrap()
    };
    let (usual, large) = (allocated(200), allocated(2_000));
    assert!(large < usual * 13 / 10, "{usual} and {large} bytes");
}

/// A closed log of so many aborted transactions, each a millisecond later. Every batch has index entries.
fn indexed(aborts: i32, segments: i32) -> (SimDisk, Opener) {
    let disk = SimDisk::new(1);
    let config = LogConfig { index_interval_bytes: 0, ..LogConfig::default() };
    let opener = Opener { config, clean_shutdown: true, ..Opener::sim(&disk) };
    let mut log = opener.open();
    for sequence in 0..aborts * segments {
        if sequence % aborts == 0 {
            log.roll(NOW).unwrap();
        }
        let mut builder = BatchBuilder::new().producer(7, 0, sequence).transactional(true);
        builder.append(NOW + Timestamp::from(sequence), None, Some(b"value"), []);
        append_batch(&mut log, builder.build().unwrap()).unwrap();
        end_transaction(&mut log, 7, TransactionResult::Abort);
        log.on_high_watermark(log.log_end_offset());
    }
    log.close(NOW).unwrap();
    (disk, opener)
}

/// Indexes were read whole. With many partitions they did not fit into the cache, and every fetch read one.
#[test]
fn a_search_reads_as_much_of_a_large_index_as_of_one_ten_times_as_large() {
    let bytes_read = |aborts: i32| {
        let (disk, opener) = indexed(aborts, 1);
        let before = disk.bytes_read();
        let reader = opener.open().reader();
        for transaction in [0, 1, 255, 256, 257, aborts / 2, aborts - 1].map(i64::from) {
            let (plan, aborted) = reader.read_committed(transaction * 2, 1, Offset::MAX, true).unwrap();
            let mut batch = vec![0; plan.len()];
            let range = plan.range.unwrap();
            range.source.read_exact_at(&mut batch, range.position).unwrap();
            assert_eq!(headers(&batch)[0].base_offset, transaction * 2);
            assert_eq!(aborted.iter().map(|it| it.first_offset).collect::<Vec<_>>(), [transaction * 2]);
            let found = reader.offset_for_timestamp(NOW + transaction, Offset::MAX).unwrap();
            assert_eq!(found.unwrap().offset, transaction * 2);
        }
        let bytes = disk.bytes_read() - before;
        assert_eq!(reader.aborted_transactions(0, Offset::MAX).unwrap().len(), aborts as usize);
        bytes
    };
    let (usual, large) = (bytes_read(3_000), bytes_read(30_000));
    assert!(large < usual * 13 / 10, "{usual} and {large} bytes");
}

#[test]
fn a_truncation_cuts_large_indexes_at_the_right_entry() {
    let ((disk, opener), (shorter, _)) = (indexed(6_000, 1), indexed(4_000, 1));
    let mut log = opener.open();
    log.prepare_truncation(8_000).and_then(|_| log.truncate_to(8_000, NOW, Reason::Replication)).unwrap();
    for suffix in ["log", "index", "timeindex", "txnindex"] {
        let path = Path::new(FIRST_LOG).with_extension(suffix);
        assert!(disk.bytes(&path) == shorter.bytes(&path), "{suffix}");
    }
}

/// The first check after a start read every index under the append lock.
#[test]
fn retention_reads_nothing_once_the_first_segment_that_stays_is_known() {
    let (disk, opener) = indexed(10, 10);
    let mut log = opener.open();
    let (retention_ms, end) = (log.config().retention_ms, log.log_end_offset());
    assert_eq!(log.reader().first_unexpired_timestamp(NOW + 15).unwrap(), Some(NOW + 19));
    let before = disk.reads();
    log.run_retention(NOW + 15 + retention_ms, end).unwrap();
    assert_eq!((log.log_start_offset(), disk.reads()), (20, before));
}

/// Retention rolled first, which needs room, so nothing made room.
#[test]
fn on_a_full_disk_retention_deletes_the_closed_segments_first() {
    let (disk, opener) = indexed(10, 3);
    let mut log = opener.open();
    disk.fail_after(0, Fault::Full);
    assert!(log.run_retention(Timestamp::MAX, 60).unwrap().is_some());
    assert_eq!(log.log_start_offset(), 40);
    disk.clear_faults();
    log.run_retention(Timestamp::MAX, 60).unwrap();
    assert_eq!(log.log_start_offset(), 60);
}

/// A file system that copies on write may have room neither to rename a segment nor to remove it.
#[test]
fn retention_that_cannot_remove_a_segment_leaves_no_hole() {
    for after in 0.. {
        let (disk, opener) = indexed(10, 3);
        let mut log = opener.open();
        let fault_at = disk.operations() + after;
        disk.fail_after(after, Fault::FullOnce);
        disk.also_fail_after(after + 1, Fault::FullOnce);
        let outcome = log.run_retention(Timestamp::MAX, 40);
        if disk.operations() <= fault_at {
            assert!(outcome.is_ok() && log.log_start_offset() == 40);
            break;
        }

        disk.clear_faults();
        disk.crash(Crash::Process);
        let log = Opener { clean_shutdown: false, ..opener }.open();
        let start = log.log_start_offset();
        assert!(start <= 40, "after {after}");
        assert_eq!(offsets(&log), (start..60).collect::<Vec<_>>(), "after {after}");
    }
}

/// The file of the empty segment says nothing about the age of the records after the gap.
#[test]
fn an_empty_segment_before_a_wide_gap_expires_with_the_next_one() {
    let mut log = Opener::sim(&SimDisk::new(1)).open();
    copy(&mut log, &[1 << 32]);
    let (end, retention_ms) = (log.log_end_offset(), LogConfig::default().retention_ms);

    log.run_retention(NOW + retention_ms, end).unwrap();
    assert_eq!((log.log_start_offset(), offsets(&log)), (0, vec![1 << 32]));
    log.run_retention(NOW + retention_ms + 1, end).unwrap();
    assert_eq!(log.log_start_offset(), end);
}

/// A follower had to begin again at its leader's start, but could not read its own first batch. It retried for ever.
#[test]
fn a_corrupt_first_batch_does_not_keep_a_log_from_being_emptied() {
    let disk = SimDisk::new(1);
    let mut log = Opener::sim(&disk).open();
    // The positions of the latest batches are in memory.
    copy(&mut log, &(0..1_000).collect::<Vec<_>>());
    log.flush(NOW).unwrap();
    let mut bytes = disk.bytes(Path::new(FIRST_LOG)).unwrap();
    bytes[..20].fill(0xff);
    disk.set_bytes(Path::new(FIRST_LOG), &bytes);

    assert!(log.prepare_truncation(1).is_err());
    assert!(log.prepare_truncation(0).unwrap());
    log.truncate_fully_and_start_at(2_000, NOW, Reason::Replication).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (2_000, 2_000));
}

/// Retention and a follower that starts anew wrote files first, so neither made room.
#[test]
fn a_log_is_emptied_on_a_disk_that_takes_only_empty_files() {
    let by_retention = |log: &mut Log| log.run_retention(Timestamp::MAX, 61).map(drop);
    let by_the_leader = |log: &mut Log| {
        log.prepare_truncation(0).and_then(|_| log.truncate_fully_and_start_at(61, NOW, Reason::Replication))
    };
    for empty in [by_retention, by_the_leader] {
        let (disk, opener) = indexed(10, 3);
        let mut log = opener.open();
        append(&mut log, &["not in a snapshot"]);
        disk.fail_after(0, Fault::FullOfData);
        empty(&mut log).unwrap();
        assert_eq!((log.log_start_offset(), log.reader().size_in_bytes()), (61, 0));
        disk.clear_faults();
        assert_eq!(append(&mut log, &["next"]).first_offset, 61);
    }
}

/// Snapshots waited under their own names, and the deletion took those of the next topic of that name.
#[test]
fn no_file_waits_for_its_deletion_under_a_name_that_a_new_log_uses() {
    let (_, opener) = indexed(10, 3);
    let deletion = opener.open().run_retention(Timestamp::MAX, 60).unwrap().unwrap();
    assert!(deletion.paths.iter().all(|path| path.extension().unwrap() == "deleted"), "{deletion:?}");
}

#[test]
fn a_truncation_takes_an_older_snapshot_if_one_is_missing() {
    let (disk, opener) = indexed(10, 3);
    let mut log = opener.open();
    disk.remove_file(Path::new("/data/topic-0/00000000000000000040.snapshot")).unwrap();
    log.prepare_truncation(44).and_then(|_| log.truncate_to(44, NOW, Reason::Replication)).unwrap();
    assert_eq!(log.active_producers()[0].last_sequence, 21);
}

/// The end of a segment was lost and the next one stayed. The replica took the hole for a compacted one, and never filled it.
#[test]
fn a_power_cut_leaves_no_hole_in_a_compacted_log() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let mut log = compacted(&disk).open();
        for offset in 0..4 {
            copy(&mut log, &[offset]);
            log.roll(NOW).unwrap();
        }
        disk.crash(Crash::Power(seed));
        let log = compacted(&disk).open();
        assert_eq!(offsets(&log), (0..log.log_end_offset()).collect::<Vec<_>>(), "seed {seed}");
    }
}

/// The same after a change of the policy: the segments had been closed without a sync.
#[test]
fn a_power_cut_leaves_no_hole_in_a_log_that_has_just_become_compacted() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let mut log = Opener::sim(&disk).open();
        for offset in 0..5 {
            copy(&mut log, &[offset]);
            log.roll(NOW).unwrap();
            if offset == 0 {
                let synced = log.sync_handle().sync().unwrap();
                log.on_synced(&synced, NOW);
            }
        }
        log.set_config(compacted(&disk).config.into());
        assert_eq!(log.cleanable().dirtiness(5, NOW).unwrap().cleanable_bytes, 0);

        disk.crash(Crash::Power(seed));
        let log = Opener { recovery_point: 1, ..compacted(&disk) }.open();
        assert_eq!(offsets(&log), (0..log.log_end_offset()).collect::<Vec<_>>(), "seed {seed}");
    }
}

/// An operator copied a compacted log here. Its policy changed before the cleaner came, and the next start called its holes damage.
#[test]
fn a_copied_log_with_holes_asks_to_be_listed_as_compacted() {
    for (later, first_dirty_offset) in [([2, 3], None), ([7, 8], Some(0))] {
        let disk = misnamed(&[0, 1], &later);
        let log = compacted(&disk).open();
        assert_eq!(log.reader().first_dirty_offset(), first_dirty_offset);
        assert_eq!(log.recovery_point() == log.log_end_offset(), first_dirty_offset.is_some());

        disk.crash(Crash::Process);
        let log = Opener { first_dirty_offset, ..Opener::sim(&disk) }.open();
        assert_eq!(offsets(&log), [[0, 1], later].concat());
    }
}

/// The segment of the first run came back, and that of the second did not.
#[test]
fn a_power_cut_after_two_runs_of_retention_leaves_no_hole() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        let mut log = Opener::sim(&disk).open();
        for offset in 0..3 {
            log.roll(NOW).unwrap();
            copy(&mut log, &[offset]);
        }
        log.close(NOW).unwrap();
        for dir in ["/", "/data"] {
            disk.sync_dir(Path::new(dir)).unwrap();
        }
        let opener = Opener { recovery_point: 3, ..Opener::sim(&disk) };
        let mut log = opener.open();
        for start in [1, 2] {
            log.delete_records(start, 3, Reason::DeleteRecords).unwrap();
            log.run_retention(NOW, 3).unwrap().unwrap();
        }

        disk.crash(Crash::Power(seed));
        let log = opener.open();
        assert_eq!(offsets(&log), (log.log_start_offset()..3).collect::<Vec<_>>(), "seed {seed}");
    }
}
