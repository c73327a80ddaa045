//! The kept logs of deleted topics: crashes while they are kept, undeleted and removed, and full disks.

use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::TopicPartition;
use milena_storage::disk::{Crash, Fault, Open};
use milena_storage::kept::{KeptLog, KeptLogs, NOTE, ReclaimingDisk};
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint, PartitionDirKind};
use milena_storage::{Descriptors, Disk, Log, LogConfig, LogDir, Reason, SimDisk};
use uuid::Uuid;

use crate::support::crashing::{Failed, checkpoint, failed, load_log, open_in_log_dir, partition};
use crate::support::{NOW, append, values};

const DELETED: Uuid = Uuid::from_u128(7);
const NEW: Uuid = Uuid::from_u128(8);

/// A log with the offsets 1 to 3 in two segments. Offset 0 is deleted, and the second segment is not synced.
fn filled(disk: &SimDisk) -> (LogDir, Log) {
    let (dir, mut log) = open_in_log_dir(disk, LogConfig::default(), NOW).unwrap();
    append(&mut log, &["deleted", "a"]);
    log.flush(NOW).unwrap();
    log.delete_records(1, 2, Reason::DeleteRecords).unwrap();
    checkpoint(&dir, OffsetCheckpoint::LogStartOffset, 1).unwrap();
    log.roll(NOW).unwrap();
    append(&mut log, &["b", "c"]);
    (dir, log)
}

fn keep(disk: &SimDisk, log: &mut Log) -> Result<Arc<KeptLogs>, Failed> {
    let logs = KeptLogs::new(Arc::new(disk.clone()));
    let (kept, unsynced) = KeptLog::keep_open(disk, log, DELETED, 4, true).map_err(failed)?;
    assert!(!kept.is_intact && logs.add(kept, 0, NOW, unsynced) && logs.is_syncing(DELETED));
    disk.sync_dir(Path::new("/data")).map_err(failed)?;
    while logs.sync_next(0).map_err(failed)? {}
    Ok(logs)
}

fn reopen(disk: &SimDisk) -> LogDir {
    LogDir::open(Arc::new(disk.clone()), Descriptors::new(2, 500), Path::new("/data")).unwrap()
}

fn find(disk: &SimDisk, dir: &LogDir) -> Option<KeptLog> {
    dir.partitions().unwrap().iter().find_map(|directory| KeptLog::find(disk, directory).unwrap())
}

fn rename(disk: &SimDisk, dir: &LogDir, kept: &KeptLog) -> Result<(), Failed> {
    let logs = KeptLogs::new(Arc::new(disk.clone()));
    logs.add(kept.clone(), 0, NOW, None);
    let renamed = logs.undelete(disk, (DELETED, 0), NEW, &dir.partition_path(&TopicPartition::new("new", 0)));
    assert_eq!(logs.has_files_of(DELETED), renamed.is_err(), "a failure puts the log back");
    renamed.map_err(failed)?;
    disk.sync_dir(dir.path()).map_err(failed)
}

fn recover(dir: &LogDir, kept: &KeptLog) -> Result<String, Failed> {
    let topic_partition = TopicPartition::new("new", 0);
    let load = LoadLog { topic_partition, topic_id: Some(NEW), ..load_log(LogConfig::default(), NOW) };
    let (log, _) = dir.recover_one(load, kept.log_start_offset, kept.first_dirty_offset).map_err(failed)?;
    Ok(values(&log).into_iter().map(|(_, value)| value).collect())
}

/// Calls `attempt` with each step and kind of crash, until it returns true.
fn at_each_step(attempt: impl Fn(u64, Crash) -> bool) {
    for crash in [Crash::Process].into_iter().chain((0..8).map(Crash::Power)) {
        assert!((0..200).any(|step| attempt(step, crash)), "it never finishes");
    }
}

#[test]
fn a_crash_while_a_log_is_kept_leaves_it_intact_or_says_that_it_is_not() {
    at_each_step(|step, crash| {
        let disk = SimDisk::new(step);
        let (dir, mut log) = filled(&disk);
        disk.fail_after(step, Fault::Stop);
        let is_done = keep(&disk, &mut log).is_ok();
        drop((dir, log));
        disk.crash(crash);

        let dir = reopen(&disk);
        let kept = find(&disk, &dir).or_else(|| KeptLog::keep_closed(&dir, &partition(), DELETED, true).unwrap());
        let kept = kept.unwrap();
        rename(&disk, &dir, &kept).unwrap();
        let records = recover(&dir, &kept).unwrap();
        assert!(kept.is_intact || !is_done, "{crash:?} at {step}");
        assert!(records == "abc" || (records == "a" && !kept.is_intact), "{crash:?} at {step}: {records}");
        is_done
    });
}

#[test]
fn a_crash_during_an_undelete_leaves_a_kept_log_or_the_new_one() {
    at_each_step(|step, crash| {
        let disk = SimDisk::new(step);
        let (dir, mut log) = filled(&disk);
        let kept = keep(&disk, &mut log).unwrap().of_topic(DELETED).remove(0);
        disk.fail_after(step, Fault::Stop);
        let is_done = rename(&disk, &dir, &kept).and_then(|()| recover(&dir, &kept)).is_ok();
        drop((dir, log));
        disk.crash(crash);

        let dir = reopen(&disk);
        if !dir.partitions().unwrap().iter().any(|it| it.kind == PartitionDirKind::Current) {
            rename(&disk, &dir, &find(&disk, &dir).unwrap()).unwrap();
        }
        assert_eq!(recover(&dir, &kept).unwrap(), "abc", "{crash:?} at {step}");
        is_done
    });
}

#[test]
fn a_crash_during_a_removal_leaves_the_whole_log_or_no_kept_log() {
    at_each_step(|step, crash| {
        let disk = SimDisk::new(step);
        let (dir, mut log) = filled(&disk);
        let logs = keep(&disk, &mut log).unwrap();
        disk.fail_after(step, Fault::Stop);
        logs.remove((DELETED, 0));
        drop((dir, log));
        disk.crash(crash);

        let (dir, is_done) = (reopen(&disk), logs.is_empty());
        if let Some(kept) = find(&disk, &dir) {
            assert!(!is_done, "{crash:?} at {step}");
            rename(&disk, &dir, &kept).unwrap();
            assert_eq!(recover(&dir, &kept).unwrap(), "abc", "{crash:?} at {step}");
        }
        is_done
    });
}

#[test]
fn a_log_whose_start_is_unknown_is_not_kept() {
    let disk = SimDisk::new(1);
    drop(filled(&disk));
    for checkpoint in [&b"corrupt"[..], b"0\n0\n"] {
        disk.set_bytes(Path::new("/data/log-start-offset-checkpoint"), checkpoint);
        assert_eq!(KeptLog::keep_closed(&reopen(&disk), &partition(), DELETED, true).unwrap(), None);
    }
}

#[test]
fn a_changed_byte_of_the_note_is_never_trusted() {
    let disk = SimDisk::new(1);
    let (dir, mut log) = filled(&disk);
    let kept = keep(&disk, &mut log).unwrap().of_topic(DELETED).remove(0);
    let path = kept.path.join(NOTE);
    let note = disk.bytes(&path).unwrap();
    assert_eq!(find(&disk, &dir).map(|it| (it.is_intact, it.closed_bytes)), Some((true, kept.closed_bytes)));
    assert!(kept.closed_bytes > 0);
    for position in 0..note.len() {
        let mut changed = note.clone();
        changed[position] ^= 1;
        disk.set_bytes(&path, &changed);
        let expected = (position == note.len() - 1).then_some(false);
        assert_eq!(find(&disk, &dir).map(|it| it.is_intact), expected, "byte {position}");
    }
}

#[test]
fn a_full_disk_takes_the_oldest_logs_first_and_those_of_an_undelete_last() {
    let disk = SimDisk::new(1);
    let logs = KeptLogs::new(Arc::new(disk.clone()));
    for (id, deleted_ms) in [(1, 30), (2, 20), (3, 10)] {
        let path = Path::new("/data").join(id.to_string());
        disk.create_dir_all(&path).unwrap();
        disk.set_bytes(&path.join("0.log"), &[0; 1000]);
        let log = KeptLog {
            path,
            topic_id: Uuid::from_u128(id),
            partition: 0,
            bytes: 1000,
            closed_bytes: 0,
            log_start_offset: 0,
            log_end_offset: None,
            high_watermark: 0,
            first_dirty_offset: None,
            is_intact: true,
        };
        logs.add(log, 0, deleted_ms, None);
    }
    logs.set_needed(Uuid::from_u128(3), true);

    let reclaiming = ReclaimingDisk(Arc::clone(&logs));
    let usable = |disk: &dyn Disk| disk.space(Path::new("/data")).unwrap().usable_bytes;
    assert_eq!(usable(&reclaiming), usable(&disk) + 3000);

    disk.limit_free_space(Some(100));
    let file = reclaiming.open(Path::new("/data/live"), Open::Create).unwrap();
    for (position, left) in [(0, [true, false, true]), (1000, [false, false, true]), (2000, [false; 3])] {
        file.write_all_at(&[1; 1000], position).unwrap();
        assert_eq!([1, 2, 3].map(|id| logs.has_files_of(Uuid::from_u128(id))), left);
    }
    assert!(file.write_all_at(&[1; 1000], 3000).is_err());
}

#[test]
fn a_full_disk_takes_a_log_before_the_metadata_is_known() {
    let disk = SimDisk::new(1);
    let (dir, mut log) = filled(&disk);
    keep(&disk, &mut log).unwrap();
    let logs = KeptLogs::new(Arc::new(disk.clone()));
    let write = || ReclaimingDisk(Arc::clone(&logs)).replace(Path::new("/data/metadata"), &[1; 100]);
    disk.limit_free_space(Some(10));

    logs.add_all(0, dir.path());
    logs.clear();
    assert!(write().is_err() && find(&disk, &dir).is_some());

    logs.add_all(0, dir.path());
    write().unwrap();
    assert_eq!(find(&disk, &dir), None);
}
