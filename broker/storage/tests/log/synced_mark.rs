//! The mark that proves after a crash that no acknowledged record is lost.

use super::*;

fn flushing_every(flush_messages: i64) -> LogConfig {
    LogConfig { flush_messages, ..LogConfig::default() }
}

fn open(disk: &SimDisk, flush_messages: i64) -> Log {
    Opener { config: flushing_every(flush_messages), ..Opener::sim(disk) }.open()
}

/// Every power cut must leave this state, for a restart with `flush.messages=1`. Recovery removes the mark of a log with a corrupt tail.
#[track_caller]
fn check_after_power_cuts(disk: &SimDisk, is_marked: bool) {
    disk.sync_dir(Path::new("/")).and_then(|()| disk.sync_dir(Path::new("/data"))).unwrap();
    let mut sound_logs = 0;
    for seed in 0..20 {
        let disk = disk.fork();
        disk.crash(Crash::Power(seed));
        let log = open(&disk, 1);
        let expected = is_marked && !log.was_corrupt();
        assert_eq!(log.is_marked_synced(), expected, "seed {seed}");
        sound_logs += usize::from(!log.was_corrupt());
        drop(log);

        disk.crash(Crash::Power(seed));
        assert_eq!(open(&disk, 1).is_marked_synced(), expected, "seed {seed}, second power cut");
    }
    assert!(sound_logs > 0);
}

#[test]
fn the_mark_waits_for_the_records_from_before_the_setting() {
    let disk = SimDisk::new(0);
    let mut log = open(&disk, i64::MAX);
    append(&mut log, &["acknowledged without a sync"]);
    log.set_config(flushing_every(1).into());
    log.mark_synced().unwrap();
    check_after_power_cuts(&disk, false);

    log.flush(NOW).unwrap();
    append(&mut log, &["not acknowledged yet"]);
    log.mark_synced().unwrap();
    check_after_power_cuts(&disk, true);
}

#[test]
fn another_setting_or_a_truncation_removes_the_mark_for_good() {
    let ends: [fn(Log, &SimDisk); 3] = [
        |mut log, _| log.set_config(flushing_every(2).into()),
        |_, disk| drop(open(disk, 2)),
        |mut log, _| assert!(log.truncate_to(0, NOW, Reason::Replication).unwrap()),
    ];
    for end in ends {
        let disk = SimDisk::new(0);
        let mut log = open(&disk, 1);
        append(&mut log, &["a"]);
        log.mark_synced().unwrap();
        check_after_power_cuts(&disk, true);
        end(log, &disk);
        check_after_power_cuts(&disk, false);
    }
}
