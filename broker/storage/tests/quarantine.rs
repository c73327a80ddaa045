//! What a recovery or a truncation cuts from a log, and what it keeps.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::Timestamp;
use milena_storage::disk::{Crash, Fault};
use milena_storage::quarantine::list;
use milena_storage::{Disk, Log, LogConfig, Reason, SimDisk};

use crate::support::{NOW, Opener, append, append_batch, idempotent, read_bytes, values, values_in};

/// A killed log with two batches in each of the segments 0, 2 and 4.
fn killed(disk: &SimDisk) -> Opener {
    let opener = Opener { config: LogConfig { segment_bytes: 150, ..LogConfig::default() }, ..Opener::sim(disk) };
    let mut log = opener.open();
    for value in ["a", "b", "c", "d", "e", "f"] {
        append(&mut log, &[value]);
    }
    disk.crash(Crash::Process);
    opener
}

fn change(disk: &SimDisk, offset: i64, change: impl FnOnce(&mut Vec<u8>)) {
    let path = format!("/data/topic-0/{offset:020}.log");
    let mut bytes = disk.read(path.as_ref()).unwrap();
    change(&mut bytes);
    disk.set_bytes(path.as_ref(), &bytes);
}

fn quarantined_offsets(disk: &SimDisk) -> Vec<i64> {
    let files = list(disk, Path::new("/data")).unwrap().into_iter().flat_map(|quarantined| quarantined.segments);
    files.flat_map(|file| values_in(&disk.read(&file).unwrap())).map(|(offset, _)| offset).collect()
}

#[test]
fn sound_batches_after_the_damage_lie_aside() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 2, |bytes| bytes[65] ^= 1);
    assert_eq!(opener.open().log_end_offset(), 2);
    assert_eq!(quarantined_offsets(&disk), [3, 4, 5]);
}

#[test]
fn half_a_batch_leaves_nothing_aside() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 4, |bytes| bytes.truncate(100));
    assert_eq!(opener.open().log_end_offset(), 5);
    assert_eq!(list(&disk, Path::new("/data")).unwrap(), []);
}

#[test]
fn a_full_disk_keeps_whole_segments_and_opens_the_log() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 2, |bytes| bytes[65] ^= 1);
    disk.fail_after(0, Fault::FullOfData);
    let (log, report) = opener.try_open().unwrap();
    assert_eq!((log.log_end_offset(), report.discarded_bytes), (2, 69));
    assert_eq!(quarantined_offsets(&disk), [4, 5]);
}

/// A follower copies the gaps of a compacted log. They do not show that a hole is harmless: a power cut may have taken the end of a segment.
#[test]
fn a_crashed_log_with_gaps_ends_at_its_first_hole() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 0, |bytes| _ = bytes.drain(..69));
    change(&disk, 2, |bytes| bytes.truncate(69));
    assert_eq!(values(&opener.open()).iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(quarantined_offsets(&disk), [4, 5]);
}

/// The checkpoint was that of the log which an older `-stray` directory had replaced.
#[test]
fn segments_below_the_checkpointed_start_lie_aside() {
    let disk = SimDisk::new(1);
    let log = Opener { log_start_offset: 25, ..killed(&disk) }.open();
    assert_eq!((log.log_start_offset(), quarantined_offsets(&disk)), (25, vec![0, 1, 2, 3, 4, 5]));
}

/// Not a power cut: the simulated disk can then keep half of a rename between two directories, and a journal cannot.
#[test]
fn a_truncation_that_keeps_loses_no_record_to_a_kill() {
    for (offset, after) in (0..6).flat_map(|offset| (0..40).map(move |after| (offset, after))) {
        let disk = SimDisk::new(1);
        let opener = killed(&disk);
        let mut log = opener.open();
        disk.fail_after(after, Fault::Stop);
        let is_cut = log.truncate_and_quarantine(offset, NOW, Reason::Replication).is_ok();
        disk.crash(Crash::Process);

        let mut offsets: Vec<i64> = values(&opener.open()).iter().map(|(offset, _)| *offset).collect();
        assert!(!is_cut || offsets.len() == offset as usize, "{offset}, {after}: {offsets:?}");
        assert!(is_cut || after < 39, "the faults reach every step");
        offsets.extend(quarantined_offsets(&disk));
        assert!((0..6).all(|offset| offsets.contains(&offset)), "{offset}, {after}: {offsets:?}");
    }
}

/// The operator has given up records that this replica still has.
#[test]
fn a_kill_while_the_start_is_raised_loses_no_record() {
    for offset in 0..=6 {
        for after in 0.. {
            let disk = SimDisk::new(1);
            let opener = killed(&disk);
            let mut log = opener.open();
            disk.fail_after(after, Fault::Stop);
            let is_done = log.raise_start_and_quarantine(offset, NOW, Reason::Replication).is_ok();
            if is_done {
                assert_eq!(offsets(&log), (offset..6).collect::<Vec<_>>());
                assert_eq!(quarantined_offsets(&disk).into_iter().collect::<BTreeSet<_>>(), (0..offset).collect());
            }
            disk.crash(Crash::Process);

            let log = opener.open();
            let (quarantined, kept) = (quarantined_offsets(&disk), offsets(&log));
            assert_eq!(quarantined.iter().chain(&kept).copied().collect::<BTreeSet<_>>(), (0..6).collect(), "{after}");
            assert!(log.log_start_offset() <= offset && log.log_end_offset() == 6, "{offset}, {after}");
            if is_done {
                assert_eq!(log.reader().lost_from(), None, "{offset}");
                break;
            }
        }
    }
}

#[test]
fn a_raised_start_keeps_the_whole_batch_in_which_it_lies_and_waits_for_room() {
    let disk = SimDisk::new(1);
    let mut log = Opener::sim(&disk).open();
    (0..3).for_each(|_| _ = append(&mut log, &["a", "b"]));
    disk.limit_free_space(Some(60));
    log.raise_start_and_quarantine(3, NOW, Reason::Replication).unwrap_err();
    assert_eq!((offsets(&log).len(), quarantined_offsets(&disk), log.is_offline()), (6, vec![], false));

    disk.limit_free_space(None);
    log.raise_start_and_quarantine(3, NOW, Reason::Replication).unwrap();
    assert_eq!((offsets(&log), quarantined_offsets(&disk)), (vec![3, 4, 5], vec![0, 1, 2, 3]));
}

/// A follower with paused retention does this for each DeleteRecords.
#[test]
fn a_start_that_is_raised_in_steps_copies_each_batch_once() {
    let disk = SimDisk::new(1);
    let mut log = Opener::sim(&disk).open();
    (0..4).for_each(|_| _ = append(&mut log, &["a"]));
    for offset in 1..=3 {
        log.raise_start_and_quarantine(offset, NOW + offset, Reason::Replication).unwrap();
    }
    assert_eq!((offsets(&log), quarantined_offsets(&disk)), (vec![3], vec![0, 1, 2]));
}

#[test]
fn a_truncation_that_keeps_waits_for_room() {
    let disk = SimDisk::new(1);
    let mut log = killed(&disk).open();
    disk.limit_free_space(Some(60));
    log.truncate_and_quarantine(1, NOW, Reason::Replication).unwrap_err();
    assert_eq!((values(&log).len(), quarantined_offsets(&disk)), (6, vec![]));
    disk.limit_free_space(None);
    log.truncate_and_quarantine(1, NOW, Reason::Replication).unwrap();
    assert_eq!((values(&log).len(), quarantined_offsets(&disk)), (1, vec![1, 2, 3, 4, 5]));
}

#[test]
fn a_truncation_below_the_first_segment_empties_the_log() {
    for (keeps, quarantined) in [(false, vec![]), (true, vec![2, 3, 4, 5])] {
        let disk = SimDisk::new(1);
        let mut log = killed(&disk).open();
        log.run_retention(Timestamp::MAX, 2).unwrap();
        let truncate = if keeps { Log::truncate_and_quarantine } else { Log::truncate_to };

        assert!(truncate(&mut log, 1, NOW, Reason::Replication).unwrap());
        assert_eq!((log.log_start_offset(), log.log_end_offset(), quarantined_offsets(&disk)), (1, 1, quarantined));
        assert_eq!(append(&mut log, &["next"]).first_offset, 1);
    }
}

/// Room for the first three batches of a segment of [`long_segments`], but not for its last five.
const FREE_BYTES: usize = 300;

/// A synced log of one idempotent producer, with ten indexed batches in each of the segments 0, 10 and 20.
fn long_segments(disk: &SimDisk) -> (Opener, Log) {
    let config = LogConfig { segment_bytes: 700, index_interval_bytes: 1, ..LogConfig::default() };
    let opener = Opener { config, ..Opener::sim(disk) };
    let mut log = opener.open();
    for sequence in 0..30 {
        append_batch(&mut log, idempotent(9, 0, sequence, &["x"])).unwrap();
    }
    log.flush(NOW).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    (opener, log)
}

fn offsets(log: &Log) -> Vec<i64> {
    values(log).iter().map(|(offset, _)| *offset).collect()
}

fn has_temporary_file(disk: &SimDisk) -> bool {
    disk.files().keys().any(|path| path.to_string_lossy().ends_with(".prefix.tmp"))
}

/// After an unclean election, a follower whose disk was more than half full never rejoined: it could not copy the tail.
#[test]
fn without_room_for_the_tail_the_whole_segment_is_renamed() {
    for offset in [0, 2, 10, 12, 22] {
        let disk = SimDisk::new(1);
        let (opener, mut log) = long_segments(&disk);
        disk.limit_free_space(Some(FREE_BYTES));
        log.truncate_and_quarantine(offset, NOW, Reason::Replication).unwrap();
        let quarantined = (offset / 10 * 10..30).collect::<Vec<_>>();
        assert_eq!((offsets(&log), quarantined_offsets(&disk)), ((0..offset).collect::<Vec<_>>(), quarantined.clone()));

        // The next batch goes to the log, not to the renamed file.
        let appended = append_batch(&mut log, idempotent(9, 0, offset as i32, &["new"])).unwrap();
        assert_eq!(
            (appended.first_offset, appended.duplicate, quarantined_offsets(&disk)),
            (offset, false, quarantined)
        );
        disk.limit_free_space(None);
        log.close(NOW).unwrap();
        let log = Opener { clean_shutdown: true, ..opener }.open();
        assert_eq!(offsets(&log), (0..=offset).collect::<Vec<_>>());
        assert_eq!(values_in(&read_bytes(&log.reader(), offset)), [(offset, "new".to_owned())]);
    }
}

#[test]
fn without_room_for_either_part_the_log_stays_whole() {
    // The second leaves room for the prefix, but none for the leader epochs beside it.
    for (offset, free_bytes) in [(15, FREE_BYTES), (12, 2 * 69)] {
        let disk = SimDisk::new(1);
        let (_, mut log) = long_segments(&disk);
        disk.limit_free_space(Some(free_bytes));
        log.truncate_and_quarantine(offset, NOW, Reason::Replication).unwrap_err();
        assert_eq!((offsets(&log), quarantined_offsets(&disk)), ((0..30).collect::<Vec<_>>(), vec![]));
        assert!(!log.is_offline() && !has_temporary_file(&disk));
    }
}

#[test]
fn no_fault_while_a_segment_is_renamed_takes_a_record() {
    let faults = [Fault::Stop, Fault::Broken, Fault::Full, Fault::FullOfData, Fault::FullOnce];
    let crashes = [Crash::Process, Crash::Power(1), Crash::Power(2), Crash::Power(3)];
    for (offset, fault) in [0, 2, 12, 22].into_iter().flat_map(|offset| faults.map(|fault| (offset, fault))) {
        for after in 0.. {
            let disk = SimDisk::new(after);
            let (opener, mut log) = long_segments(&disk);
            let opener = Opener { recovery_point: offset, ..opener };
            log.prepare_truncation(offset).unwrap();
            disk.limit_free_space(Some(FREE_BYTES));
            let fault_at = disk.operations() + after;
            disk.fail_after(after, fault);
            let is_cut = log.truncate_and_quarantine(offset, NOW, Reason::Replication).is_ok();
            let case = format!("cut at {offset}, {fault:?} after {after}");
            if !is_cut && !log.is_offline() {
                assert_eq!(offsets(&log), (0..30).collect::<Vec<_>>(), "{case}");
                assert!(!has_temporary_file(&disk), "{case}");
            }

            for crash in crashes {
                let disk = disk.fork();
                disk.crash(crash);
                let mut log = Opener { disk: Arc::new(disk.clone()), ..opener.clone() }.open();
                let (end, case) = (log.log_end_offset(), format!("{case}, {crash:?}"));
                assert_eq!(offsets(&log), (0..end).collect::<Vec<_>>(), "{case}");
                assert!(if is_cut { end == offset } else { end >= offset }, "{case}: it ends at {end}");
                assert!(!has_temporary_file(&disk), "{case}");

                disk.limit_free_space(None);
                log.truncate_and_quarantine(offset, NOW, Reason::Replication).unwrap();
                assert_eq!(offsets(&log), (0..offset).collect::<Vec<_>>(), "{case}");
                // The simulated disk can keep half of an unsynced rename between two directories. A journal cannot.
                if is_cut || crash == Crash::Process {
                    assert!((offset..30).all(|offset| is_quarantined(&disk, offset)), "{case}");
                }
            }
            if disk.operations() <= fault_at {
                assert!(is_cut, "{case}");
                break;
            }
        }
    }
}

/// Whether a file that lies aside has the batch, which is the only one with this sequence.
fn is_quarantined(disk: &SimDisk, offset: i64) -> bool {
    let batch = idempotent(9, 0, offset as i32, &["x"]);
    // The offset and the leader epoch come before the checksum.
    let batch = &batch[16..];
    let mut files = list(disk, Path::new("/data")).unwrap().into_iter().flat_map(|quarantined| quarantined.segments);
    files.any(|file| disk.read(&file).unwrap().windows(batch.len()).any(|bytes| bytes == batch))
}

#[test]
fn a_renamed_segment_replaces_nothing_that_lies_aside() {
    let disk = SimDisk::new(1);
    let (_, mut log) = long_segments(&disk);
    log.truncate_and_quarantine(25, NOW, Reason::Replication).unwrap();
    log.truncate_and_quarantine(19, NOW, Reason::Replication).unwrap();
    assert!((19..30).all(|offset| is_quarantined(&disk, offset)));
}

/// Closing it needed room for its indexes, so nothing was uploaded and the disk stayed full.
#[test]
fn a_full_disk_closes_an_expired_segment_for_its_upload() {
    let disk = SimDisk::new(1);
    let config = LogConfig { remote_storage_enable: true, local_retention_ms: 1, ..LogConfig::default() };
    let mut log = Opener { config, ..Opener::sim(&disk) }.open();
    append(&mut log, &["a"]);
    disk.fail_after(0, Fault::FullOfData);
    log.apply_local_retention(NOW + 10, 1, 0).unwrap();
    assert!(log.reader().closed_segment(0, 1).unwrap().is_some() && log.reader().producers_at(1).is_ok());
}

/// The segment was closed without a snapshot. After local retention and a crash, the retry was written a second time.
#[test]
fn the_producers_of_a_segment_that_a_full_disk_closed_outlive_it() {
    for is_appended_to in [false, true] {
        let disk = SimDisk::new(1);
        let config = LogConfig { remote_storage_enable: true, local_retention_ms: 1, ..LogConfig::default() };
        let opener = Opener { config, ..Opener::sim(&disk) };
        let mut log = opener.open();
        append_batch(&mut log, idempotent(9, 2, 0, &["x"])).unwrap();
        disk.fail_after(0, Fault::FullOfData);
        log.apply_local_retention(NOW + 10, 1, 0).unwrap();
        log.apply_local_retention(NOW + 10, 1, 1).unwrap();
        log.run_retention(NOW + 10, 1).unwrap().unwrap().execute(&disk).unwrap();

        disk.clear_faults();
        if is_appended_to {
            append(&mut log, &["a"]);
        } else {
            log.apply_local_retention(NOW + 10, 1, 1).unwrap();
        }
        disk.crash(Crash::Process);
        let retried = append_batch(&mut opener.open(), idempotent(9, 2, 0, &["x"])).unwrap();
        assert!(retried.duplicate, "{is_appended_to}");
    }
}
