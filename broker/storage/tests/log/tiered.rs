//! The local part of a tiered log: local retention, and the reads of an upload.

use super::*;

/// A tiered log with the segments 0..2, 2..4 and 4..5, which have all expired.
fn tiered(disk: &SimDisk, timestamp: Timestamp) -> (Opener, Log) {
    let mut opener = small_segments(disk);
    opener.config = LogConfig { remote_storage_enable: true, retention_ms: 10, ..opener.config };
    let mut log = opener.open();
    for _ in 0..5 {
        append_batch(&mut log, batch(timestamp, &["x"])).unwrap();
    }
    assert_eq!(log.segments(), 3);
    (opener, log)
}

#[test]
fn local_retention_removes_only_tiered_segments_and_closes_an_expired_one() {
    let (_, mut log) = tiered(&SimDisk::new(1), NOW);
    for (tiered_end, start, segments) in [(0, 0, 3), (3, 2, 2), (4, 4, 2), (5, 5, 1)] {
        log.apply_local_retention(NOW + 11, 5, tiered_end).unwrap();
        log.run_retention(NOW + 11, 5).unwrap();
        assert_eq!((log.log_start_offset(), log.segments()), (start, segments), "tiered up to {tiered_end}");
    }
}

/// KAFKA-20609: such segments stayed on the disk for ever.
#[test]
fn a_timestamp_in_the_future_keeps_no_tiered_segment() {
    let (_, mut log) = tiered(&SimDisk::new(1), NOW + 3_000_000);
    log.apply_local_retention(NOW + 1_000_000, 5, 4).unwrap();
    assert_eq!(log.log_start_offset(), 4);
}

/// KAFKA-15168: replicas close their segments at different offsets.
#[test]
fn an_upload_begins_inside_a_segment_and_ends_at_its_bound() {
    let (_, log) = tiered(&SimDisk::new(1), NOW);
    let reader = log.reader();
    assert!(reader.closed_segment(1, 1).unwrap().is_none() && reader.closed_segment(4, 5).unwrap().is_none());

    let mut rest = reader.closed_segment(1, 2).unwrap().unwrap();
    assert_eq!((values_in(&rest.read(1_000, Vec::new()).unwrap()), rest.is_read()), (owned(&[(1, "x")]), true));
    let mut whole = reader.closed_segment(2, 5).unwrap().unwrap();
    assert_eq!((values_in(&whole.read(1, vec![7; 1_000]).unwrap()), whole.is_read()), (owned(&[(2, "x")]), false));
    let batch_bytes = batch(NOW, &["x"]).len() as u64;
    assert_eq!((rest.newer_bytes, whole.newer_bytes), (3 * batch_bytes, batch_bytes));
}

#[test]
fn an_upload_notices_a_damaged_batch() {
    let disk = SimDisk::new(1);
    let (_, log) = tiered(&disk, NOW);
    let path = Path::new("/data/topic-0/00000000000000000000.log");
    let sound = disk.read(path).unwrap();
    // The base offset of the first batch, and the value of the last record.
    for position in [7, sound.len() - 2] {
        let mut bytes = sound.clone();
        bytes[position] ^= 4;
        disk.set_bytes(path, &bytes);
        let read = log.reader().closed_segment(0, 5).and_then(|closed| closed.unwrap().read(1_000, Vec::new()));
        assert!(matches!(read, Err(ReadError::Corrupt(_))), "{position}: {read:?}");
    }
}
