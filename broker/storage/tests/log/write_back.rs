//! The write-back of a growing log: it proves nothing, and it hides no error.

use super::*;

fn disk_with_log_dir() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// A log with so many records. Each has a third of a step of the write-back, and seven fill a segment.
fn grown(disk: &SimDisk, records: usize) -> (Opener, Log) {
    let mut opener = Opener::sim(disk);
    opener.config = LogConfig { segment_bytes: 2_500_000, ..LogConfig::default() };
    let (mut log, value) = (opener.open(), "x".repeat(350_000));
    (0..records).for_each(|_| _ = append(&mut log, &[&value]));
    (opener, log)
}

/// Does all background work, and returns the recovery point after each piece.
fn write_back(log: &mut Log) -> Vec<Offset> {
    std::iter::from_fn(|| {
        log.on_synced(&log.write_back_handle()?.sync().unwrap(), NOW + 5);
        Some(log.recovery_point())
    })
    .collect()
}

#[test]
fn only_the_sync_of_a_closed_segment_moves_the_recovery_point() {
    let cases: [(usize, &[Offset]); 4] = [(2, &[]), (7, &[0, 0]), (8, &[0, 0, 8]), (17, &[0, 0, 7, 7, 7, 14, 14])];
    for (records, expected) in cases {
        let disk = disk_with_log_dir();
        let (mut opener, mut log) = grown(&disk, records);
        assert_eq!(write_back(&mut log), expected);
        assert_eq!(
            log.last_flush_time() == NOW + 5,
            log.unflushed_records() == 0,
            "`flush.ms` counts from a whole sync"
        );

        opener.recovery_point = log.recovery_point();
        disk.crash(Crash::Power(1));
        assert!(opener.open().log_end_offset() >= opener.recovery_point);
    }
}

#[test]
fn a_sync_leaves_nothing_to_write_back() {
    let (_, mut log) = grown(&disk_with_log_dir(), 10);
    log.flush(NOW).unwrap();
    assert!(!log.needs_write_back());
}

/// Linux reports an error once. A second sync succeeded, and moved the recovery point before the first had taken the log offline.
#[test]
fn after_a_failed_sync_or_write_back_no_other_sync_succeeds() {
    for handle in [Log::sync_handle, |log: &Log| log.write_back_handle().unwrap()] {
        let disk = disk_with_log_dir();
        let (_, mut log) = grown(&disk, 4);
        disk.fail_after(0, Fault::Broken);
        handle(&log).sync().unwrap_err();

        log.flush(NOW).unwrap_err();
        assert_eq!(log.recovery_point(), 0);
    }
}

/// A recovered segment rolled while it was being synced. Records appended during that sync wrongly counted as durable.
#[test]
fn a_recovered_segment_that_rolls_during_its_sync_is_synced_again() {
    for seed in 0..10 {
        let disk = disk_with_log_dir();
        let (mut opener, log) = grown(&disk, 1);
        drop(log);
        disk.crash(Crash::Process);
        let mut log = opener.open();

        let synced = log.sync_handle().sync().unwrap();
        append(&mut log, &["during the sync"]);
        log.roll(NOW).unwrap();
        log.on_synced(&synced, NOW);
        log.flush(NOW).unwrap();

        opener.recovery_point = log.recovery_point();
        disk.crash(Crash::Power(seed));
        assert_eq!(values(&opener.open()).len(), 2);
    }
}

#[test]
fn an_earlier_sync_of_the_topic_id_spares_the_first_append() {
    let disk = disk_with_log_dir();
    let mut log = Opener::sim(&disk).open();
    assert!(log.expects_sync_for(&batch(NOW, &["first"]), NOW));
    log.on_synced(&log.sync_handle().sync().unwrap(), NOW);
    assert!(!log.expects_sync_for(&batch(NOW, &["first"]), NOW));

    disk.crash(Crash::Power(1));
    assert!(disk.bytes(Path::new("/data/topic-0/partition.metadata")).is_some_and(|bytes| !bytes.is_empty()));
}

/// Closes the files of all other logs of `opener`.
fn take_all_descriptors(opener: &Opener) {
    let mut other = Opener { dir: "/data/topic-1".into(), ..opener.clone() }.open();
    for _ in 0..30 {
        append(&mut other, &["other"]);
        other.roll(NOW).unwrap();
    }
}

/// The write-back of a closed file failed. Linux dropped the inode with its error and its pages, and the next sync succeeded.
#[test]
fn a_sync_fails_if_the_disk_has_lost_bytes_of_a_file_that_was_closed() {
    let path = Path::new("/data/topic-0/00000000000000000000.log");
    // The loss is in the first write-back step, in the batch across its end, and after the last step.
    for lost_at in [Some(4096), Some(1 << 20), Some(1_300_000), None] {
        for appends_again in [false, true] {
            let disk = disk_with_log_dir();
            let (opener, mut log) = grown(&disk, 4);
            take_all_descriptors(&opener);
            if let Some(position) = lost_at {
                let mut bytes = disk.bytes(path).unwrap();
                bytes[position..][..512].fill(0);
                disk.set_bytes(path, &bytes);
            }
            if appends_again {
                append(&mut log, &["later"]);
            }

            _ = log.write_back_handle().unwrap().sync();
            assert_eq!(log.flush(NOW).is_ok(), lost_at.is_none(), "{lost_at:?}");
            assert_eq!(log.recovery_point(), if lost_at.is_none() { log.log_end_offset() } else { 0 });
        }
    }
}

#[test]
fn a_sync_reads_back_only_what_a_closed_file_has_not_written_back() {
    let read_by_sync = |is_closed: bool| {
        let disk = disk_with_log_dir();
        let (opener, mut log) = grown(&disk, 0);
        for _ in 0..7 {
            append(&mut log, &[&"x".repeat(350_000)]);
            write_back(&mut log);
        }
        if is_closed {
            take_all_descriptors(&opener);
        }
        let before = disk.bytes_read();
        log.flush(NOW).unwrap();
        (disk.bytes_read() - before) / 350_000
    };
    assert_eq!([false, true].map(read_by_sync), [0, 2]);
}
