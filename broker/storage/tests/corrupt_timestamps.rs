//! Retention must not delete a segment early because one of its batches is corrupt.
//!
//! A leader restarted with a corrupt segment, and emptied the time index that no longer matched. It took the segment's
//! age from the remaining headers. Retention deleted the segment, and the followers deleted their intact copies.

use std::sync::Arc;

use milena_protocol::types::Timestamp;
use milena_storage::disk::Open;
use milena_storage::{Disk, Log, OsDisk, SimDisk};

use crate::support::*;

const DAY_MS: i64 = 86_400_000;
/// The default retention is seven days, so only the last record keeps the segment.
const TIMESTAMPS: [Timestamp; 3] = [NOW - 9 * DAY_MS, NOW - 8 * DAY_MS, NOW - 6 * DAY_MS];
const SEGMENT: &str = "00000000000000000000.log";
const TIME_INDEX: &str = "00000000000000000000.timeindex";
/// The position of `max_timestamp` in a batch.
const MAX_TIMESTAMP_AT: usize = 35;

#[derive(Clone, Copy, Debug)]
enum Corruption {
    LowerLastTimestamp,
    ZeroedBatch(usize),
}

const ALL: [Corruption; 4] = [
    Corruption::LowerLastTimestamp,
    Corruption::ZeroedBatch(0),
    Corruption::ZeroedBatch(1),
    Corruption::ZeroedBatch(2),
];

fn corrupted(mut segment: Vec<u8>, corruption: Corruption) -> Vec<u8> {
    let batch_bytes = segment.len() / TIMESTAMPS.len();
    match corruption {
        // This clears the highest bit that is set in a timestamp of our time.
        Corruption::LowerLastTimestamp => segment[2 * batch_bytes + MAX_TIMESTAMP_AT + 2] ^= 1,
        Corruption::ZeroedBatch(index) => segment[index * batch_bytes..][..batch_bytes].fill(0),
    }
    segment
}

/// Writes a closed segment with the [`TIMESTAMPS`], and an active one that does not expire in these tests.
fn write(opener: &mut Opener) {
    let mut log = opener.open();
    for timestamp in TIMESTAMPS {
        append_batch(&mut log, batch(timestamp, &["record"])).unwrap();
    }
    log.roll(NOW).unwrap();
    append(&mut log, &["record"]);
    log.close(NOW).unwrap();
    opener.clean_shutdown = true;
}

#[track_caller]
fn assert_expires_in_one_day(log: &mut Log, corruption: Corruption) {
    for (now, expected_start) in [(NOW, 0), (NOW + DAY_MS, 0), (NOW + DAY_MS + 1, 3)] {
        log.run_retention(now, 4).unwrap();
        assert_eq!(log.reader().log_start_offset(), expected_start, "{corruption:?} after {} ms", now - NOW);
    }
}

#[test]
fn a_corrupt_segment_keeps_its_time_index_and_its_age() {
    for corruption in ALL {
        // The files of this disk all have the modification time 0.
        let disk = SimDisk::new(1);
        let mut opener = Opener::sim(&disk);
        write(&mut opener);
        let (segment, time_index) = (opener.dir.join(SEGMENT), opener.dir.join(TIME_INDEX));
        disk.set_bytes(&segment, &corrupted(disk.bytes(&segment).unwrap(), corruption));
        let entries = disk.bytes(&time_index);

        let mut log = opener.open();
        log.run_retention(NOW, 4).unwrap();
        assert_eq!(disk.bytes(&time_index), entries, "{corruption:?}");
        assert_expires_in_one_day(&mut log, corruption);
    }
}

#[test]
fn a_corrupt_segment_without_a_time_index_expires_by_its_modification_time() {
    for corruption in ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut opener = Opener::on(Arc::new(OsDisk), &dir.path().join("topic-0"));
        write(&mut opener);
        let segment = opener.dir.join(SEGMENT);
        let file = OsDisk.open(&segment, Open::Write).unwrap();
        file.write_all_at(&corrupted(OsDisk.read(&segment).unwrap(), corruption), 0).unwrap();
        file.set_modified(TIMESTAMPS[2]).unwrap();
        OsDisk.open(&opener.dir.join(TIME_INDEX), Open::Write).unwrap().truncate(0).unwrap();

        assert_expires_in_one_day(&mut opener.open(), corruption);
    }
}
