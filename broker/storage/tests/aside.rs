//! What a recovery or a truncation cuts from a log, and what it keeps.

use std::path::Path;

use milena_storage::aside::list;
use milena_storage::disk::{Crash, Fault};
use milena_storage::{Disk, LogConfig, Reason, SimDisk};

use crate::support::{NOW, Opener, append, append_batch, idempotent, values, values_in};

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

fn offsets_aside(disk: &SimDisk) -> Vec<i64> {
    let files = list(disk, Path::new("/data")).unwrap().into_iter().flat_map(|aside| aside.segments);
    files.flat_map(|file| values_in(&disk.read(&file).unwrap())).map(|(offset, _)| offset).collect()
}

#[test]
fn sound_batches_behind_the_damage_lie_aside() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 2, |bytes| bytes[65] ^= 1);
    assert_eq!(opener.open().log_end_offset(), 2);
    assert_eq!(offsets_aside(&disk), [3, 4, 5]);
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
    assert_eq!((log.log_end_offset(), report.bytes_without_room), (2, 69));
    assert_eq!(offsets_aside(&disk), [4, 5]);
}

/// A follower copies the gaps of a compacted log. They do not show that a hole is harmless: a power cut may have taken the end of a segment.
#[test]
fn a_crashed_log_with_gaps_ends_at_its_first_hole() {
    let disk = SimDisk::new(1);
    let opener = killed(&disk);
    change(&disk, 0, |bytes| _ = bytes.drain(..69));
    change(&disk, 2, |bytes| bytes.truncate(69));
    assert_eq!(values(&opener.open()).iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(offsets_aside(&disk), [4, 5]);
}

/// The checkpoint was that of the log which an older `-stray` directory had replaced.
#[test]
fn segments_below_the_checkpointed_start_lie_aside() {
    let disk = SimDisk::new(1);
    let log = Opener { log_start_offset: 25, ..killed(&disk) }.open();
    assert_eq!((log.log_start_offset(), offsets_aside(&disk)), (25, vec![0, 1, 2, 3, 4, 5]));
}

/// Not a power cut: the simulated disk can then keep half of a rename between two directories, and a journal cannot.
#[test]
fn a_truncation_that_keeps_loses_no_record_to_a_kill() {
    for (offset, after) in (0..6).flat_map(|offset| (0..40).map(move |after| (offset, after))) {
        let disk = SimDisk::new(1);
        let opener = killed(&disk);
        let mut log = opener.open();
        disk.fail_after(after, Fault::Stop);
        let is_cut = log.truncate_keeping(offset, NOW, Reason::Replication).is_ok();
        disk.crash(Crash::Process);

        let mut offsets: Vec<i64> = values(&opener.open()).iter().map(|(offset, _)| *offset).collect();
        assert!(!is_cut || offsets.len() == offset as usize, "{offset}, {after}: {offsets:?}");
        assert!(is_cut || after < 39, "the faults reach every step");
        offsets.extend(offsets_aside(&disk));
        assert!((0..6).all(|offset| offsets.contains(&offset)), "{offset}, {after}: {offsets:?}");
    }
}

#[test]
fn a_truncation_that_keeps_waits_for_room() {
    let disk = SimDisk::new(1);
    let mut log = killed(&disk).open();
    disk.leave_room(Some(60));
    log.truncate_keeping(1, NOW, Reason::Replication).unwrap_err();
    assert_eq!((values(&log).len(), offsets_aside(&disk)), (6, vec![]));
    disk.leave_room(None);
    log.truncate_keeping(1, NOW, Reason::Replication).unwrap();
    assert_eq!((values(&log).len(), offsets_aside(&disk)), (1, vec![1, 2, 3, 4, 5]));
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

        disk.heal();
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
