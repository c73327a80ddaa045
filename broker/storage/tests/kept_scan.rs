//! The verification of a deleted topic's kept log.

use milena_protocol::control_record::TransactionResult;
use milena_protocol::records::BatchBuilder;
use milena_storage::disk::Open;
use milena_storage::kept::KeptLog;
use milena_storage::kept_scan::{Scanned, scan};
use milena_storage::{Disk as _, LogConfig, SimDisk};

use crate::support::*;

/// Five segments with one batch each. Producer 8 has committed its transaction, and that of producer 9 is open.
fn kept(disk: &SimDisk) -> KeptLog {
    let opener = Opener { config: LogConfig { segment_bytes: 100, ..LogConfig::default() }, ..Opener::sim(disk) };
    let mut log = opener.open();
    append(&mut log, &["a"]);
    append(&mut log, &["b"]);
    for producer_id in [8, 9] {
        let mut builder = BatchBuilder::new().producer(producer_id, 0, 0).transactional(true);
        builder.append(NOW, None, Some(b"open"), []);
        append_batch(&mut log, builder.build().unwrap()).unwrap();
    }
    log.end_transactions(&[(8, 0, 2)], TransactionResult::Commit, 0, NOW).unwrap();
    let size = |base_offset: i64| disk.metadata(&opener.dir.join(format!("{base_offset:020}.log"))).unwrap().len;
    let closed_bytes = (0..4).map(size).sum();
    KeptLog {
        path: opener.dir,
        topic_id: opener.topic_id,
        partition: 0,
        bytes: 0,
        closed_bytes,
        log_start_offset: 0,
        log_end_offset: Some(5),
        high_watermark: 5,
        first_dirty_offset: None,
        is_intact: true,
    }
}

#[test]
fn a_scan_finds_the_end_and_the_open_transaction() {
    let disk = SimDisk::new(1);
    let expected = Scanned {
        log_end_offset: 5,
        epochs: vec![(0, 0)],
        open_transactions: vec![(9, 0, 3)],
        oldest_ms: Some(NOW),
        ..Scanned::default()
    };
    assert_eq!(scan(&disk, &kept(&disk)).unwrap(), expected);
}

#[test]
fn a_flipped_byte_ends_the_valid_batches() {
    let disk = SimDisk::new(1);
    let log = kept(&disk);
    let path = log.path.join(format!("{:020}.log", 1));
    let mut bytes = disk.read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.open(&path, Open::Write).unwrap().write_all_at(&bytes, 0).unwrap();

    let scanned = scan(&disk, &log).unwrap();
    assert_eq!((scanned.log_end_offset, scanned.is_corrupt), (1, true));
}

#[test]
fn no_missing_segment_goes_unnoticed() {
    for (base_offset, expected) in [(0, (0..1, None, true)), (2, (0..0, Some(2), true)), (4, (0..0, None, true))] {
        let disk = SimDisk::new(1);
        let log = kept(&disk);
        disk.remove_file(&log.path.join(format!("{base_offset:020}.log"))).unwrap();
        let scanned = scan(&disk, &log).unwrap();
        let lost = scanned.deleted_end..scanned.log_start_offset;
        assert_eq!((lost, scanned.gap, scanned.is_corrupt), expected, "{base_offset}");
    }
}

/// A compacted log may have gaps, so only `is_corrupt` keeps it from counting as complete.
#[test]
fn an_emptied_segment_and_an_index_without_its_segment_are_corruption() {
    let disk = SimDisk::new(1);
    let mut log = kept(&disk);
    let (segment, index) = (log.path.join(format!("{:020}.log", 2)), log.path.join(format!("{:020}.index", 2)));
    let bytes = disk.metadata(&segment).unwrap().len;
    disk.set_bytes(&segment, &[]);
    assert!(scan(&disk, &log).unwrap().is_corrupt);

    // The segment was gone before the log was kept.
    log.closed_bytes -= bytes;
    disk.remove_file(&segment).unwrap();
    disk.set_bytes(&index, &[]);
    assert!(scan(&disk, &log).unwrap().is_corrupt);
    disk.remove_file(&index).unwrap();
    assert!(!scan(&disk, &log).unwrap().is_corrupt);
}
