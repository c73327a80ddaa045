//! What a log knows of its producers after a crash, if their batches were deleted before it.
//!
//! A power cut tore the snapshot that retention had just written, and brought an older one back. The log took that one for
//! current, and refused the producer's next batch for ever.

use super::*;

const PRODUCER: i64 = 7;

/// A synced log with a segment for each of the producer's first three batches.
fn written(disk: &SimDisk) -> Log {
    let mut log = Opener::sim(disk).open();
    for sequence in 0..3 {
        log.roll(NOW).unwrap();
        append_batch(&mut log, idempotent(PRODUCER, 0, sequence, &["x"])).unwrap();
    }
    log.flush(NOW).unwrap();
    disk.sync_dir(Path::new("/")).and_then(|()| disk.sync_dir(Path::new("/data"))).unwrap();
    log
}

fn after_power_cuts(disk: &SimDisk) -> impl Iterator<Item = (u64, Log)> {
    (0..100).map(|seed| {
        let disk = disk.fork();
        disk.crash(Crash::Power(seed));
        (seed, Opener::sim(&disk).open())
    })
}

#[test]
fn a_retry_is_a_duplicate_after_retention_and_a_power_cut() {
    let disk = SimDisk::new(1);
    written(&disk).run_retention(NOW * 2, 3).unwrap().unwrap();
    for (seed, mut log) in after_power_cuts(&disk) {
        let retry = append_batch(&mut log, idempotent(PRODUCER, 0, 2, &["x"]));
        assert!(retry.is_ok_and(|info| info.duplicate), "seed {seed}");
    }
}

#[test]
fn a_snapshot_from_before_the_first_segment_is_not_used() {
    let disk = SimDisk::new(1);
    written(&disk).run_retention(NOW * 2, 3).unwrap().unwrap();
    // A full disk has no room for this snapshot.
    disk.set_bytes(Path::new("/data/topic-0/00000000000000000003.snapshot"), &[]);
    for (seed, mut log) in after_power_cuts(&disk) {
        let next = append_batch(&mut log, idempotent(PRODUCER, 0, 3, &["x"]));
        assert_eq!(next.map(|info| info.first_offset).ok(), Some(3), "seed {seed}");
    }
}

/// The checkpoint of the log start has survived, and the producer's last two batches have not.
#[test]
fn a_log_that_ends_below_its_start_forgets_its_producers() {
    let disk = SimDisk::new(1);
    drop(written(&disk));
    let mut log = Opener { log_start_offset: 5, ..Opener::sim(&disk) }.open();
    assert_eq!(append_batch(&mut log, idempotent(PRODUCER, 0, 5, &["x"])).unwrap().first_offset, 5);
}
