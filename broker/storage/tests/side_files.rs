//! Files beside the log that are gone, cut or hold something else: they are made anew from the log or ignored, never trusted against it.

use std::path::{Path, PathBuf};

use bytes::BytesMut;
use milena_protocol::record_batch::BatchHeader;
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, Timestamp};
use milena_storage::disk::Crash;
use milena_storage::offset_index::OffsetIndexEntry;
use milena_storage::{AppendOrigin, Disk, LogConfig, Reason, SimDisk};

use crate::support::*;

const DIR: &str = "/data/topic-0";
const PRODUCER: i64 = 5;
const BATCHES: i32 = 40;

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Deleted,
    Emptied,
    CutInHalf,
    CutInsideAnEntry,
    Garbage,
    /// What another file of its kind holds.
    Swapped,
}

const ALL: [Corruption; 6] = [
    Corruption::Deleted,
    Corruption::Emptied,
    Corruption::CutInHalf,
    Corruption::CutInsideAnEntry,
    Corruption::Garbage,
    Corruption::Swapped,
];

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1500, index_interval_bytes: 150, ..LogConfig::default() }
}

/// A log of several segments in two leader epochs, written by one idempotent producer whose timestamps grow.
fn written(is_clean: bool) -> SimDisk {
    let disk = SimDisk::new(3);
    let mut opener = Opener::sim(&disk);
    opener.config = config();
    let mut log = opener.open();
    for sequence in 0..BATCHES {
        let epoch = i32::from(sequence >= BATCHES / 2);
        let batch = produced(sequence);
        log.append_as_leader(batch, epoch, AppendOrigin::Client, NOW).unwrap();
    }
    if is_clean {
        log.close(NOW).unwrap();
    } else {
        log.flush(NOW).unwrap();
        disk.crash(Crash::Process);
    }
    disk
}

/// One record, ten milliseconds after the one before.
fn produced(sequence: i32) -> BytesMut {
    let mut builder = BatchBuilder::new().producer(PRODUCER, 0, sequence);
    builder.append(timestamp(sequence), None, Some(value(sequence).as_bytes()), []);
    builder.build().unwrap()
}

fn timestamp(sequence: i32) -> Timestamp {
    NOW + 10 * i64::from(sequence)
}

fn value(sequence: i32) -> String {
    format!("{sequence:060}")
}

fn corrupt(disk: &SimDisk, path: &Path, corruption: Corruption, other: &[u8]) {
    let mut bytes = disk.bytes(path).unwrap();
    match corruption {
        Corruption::Deleted => return disk.remove_file(path).unwrap(),
        Corruption::Emptied => bytes.clear(),
        Corruption::CutInHalf => bytes.truncate(bytes.len() / 2),
        Corruption::CutInsideAnEntry => bytes.truncate(bytes.len().saturating_sub(3)),
        Corruption::Garbage => bytes.iter_mut().for_each(|byte| *byte = byte.wrapping_mul(31).wrapping_add(7)),
        Corruption::Swapped => bytes = other.to_vec(),
    }
    disk.set_bytes(path, &bytes);
}

fn check(disk: &SimDisk, is_clean: bool, context: &str) {
    let mut opener = Opener::sim(disk);
    opener.config = config();
    opener.clean_shutdown = is_clean;
    let mut log = opener.try_open().unwrap_or_else(|error| panic!("{context}: {error}")).0;
    let expected: Vec<(Offset, String)> = (0..BATCHES).map(|sequence| (i64::from(sequence), value(sequence))).collect();
    assert_eq!(values(&log), expected, "{context}");
    let reader = log.reader();
    for (offset, value) in &expected {
        let range = reader.read(*offset, 1, Offset::MAX, true).unwrap().range.unwrap();
        let mut bytes = vec![0; range.len];
        range.source.read_exact_at(&mut bytes, range.position).unwrap();
        assert_eq!(values_in(&bytes), [(*offset, value.clone())], "{context}");
    }
    for sequence in 0..BATCHES {
        let found = reader.offset_for_timestamp(timestamp(sequence) - 5, Offset::MAX).unwrap();
        assert_eq!(found.map(|found| found.offset), Some(i64::from(sequence)), "{context}");
    }
    let latest = reader.max_timestamp_offset().unwrap();
    assert_eq!(latest.map(|found| found.offset), Some(i64::from(BATCHES) - 1), "{context}");
    assert_eq!(reader.offset_for_timestamp(timestamp(BATCHES), Offset::MAX).unwrap(), None, "{context}");
    let ends = [0, 1].map(|epoch| reader.end_offset_for_epoch(epoch).map(|end| end.end_offset));
    assert_eq!(ends, [Some(i64::from(BATCHES / 2)), Some(i64::from(BATCHES))], "{context}");
    // The last batch again is a duplicate, and the next one follows.
    let last = produced(BATCHES - 1);
    let again = log.append_as_leader(last, 1, AppendOrigin::Client, NOW).unwrap();
    assert_eq!((again.duplicate, again.first_offset), (true, i64::from(BATCHES) - 1), "{context}");
    let next = log.append_as_leader(produced(BATCHES), 1, AppendOrigin::Client, NOW);
    assert_eq!(next.unwrap().first_offset, i64::from(BATCHES), "{context}");
}

fn every_file(suffix: &str, corruptions: &[Corruption]) {
    for is_clean in [true, false] {
        let original = written(is_clean);
        let files: Vec<_> =
            original.files().into_iter().filter(|(path, _)| path.to_string_lossy().ends_with(suffix)).collect();
        assert!(!files.is_empty(), "no {suffix}");
        for (index, (path, _)) in files.iter().enumerate() {
            for kind in corruptions {
                let disk = original.fork();
                let other = &files[(index + 1) % files.len()].1;
                corrupt(&disk, path, *kind, other);
                let context = format!("{} {kind:?}, clean stop: {is_clean}", path.display());
                check(&disk, is_clean, &context);
            }
        }
    }
}

/// The files with this suffix, in the order of their segments.
fn paths(disk: &SimDisk, suffix: &str) -> Vec<PathBuf> {
    disk.files().into_keys().filter(|path| path.to_string_lossy().ends_with(suffix)).collect()
}

/// Replaces an `.index` by one entry, with the position of batch number `batch` of its segment.
fn set_only_entry(disk: &SimDisk, index: &Path, relative_offset: u32, batch: usize) {
    let batches = headers(&disk.bytes(&index.with_extension("log")).unwrap());
    let position: usize = batches[..batch].iter().map(BatchHeader::size_in_bytes).sum();
    disk.set_bytes(index, &OffsetIndexEntry { relative_offset, position: position.try_into().unwrap() }.encode());
}

/// A closed log in which each segment has one index entry for its batches 1 to 3, as Kafka wrote it before KAFKA-806.
fn indexed_by_an_old_follower() -> SimDisk {
    let disk = written(true);
    for index in paths(&disk, ".index") {
        set_only_entry(&disk, &index, 3, 1);
    }
    disk
}

fn after_clean_shutdown(disk: &SimDisk) -> Opener {
    Opener { config: config(), clean_shutdown: true, recovery_point: BATCHES.into(), ..Opener::sim(disk) }
}

#[test]
fn the_log_is_whole_without_any_damage() {
    for is_clean in [true, false] {
        check(&written(is_clean), is_clean, "no damage");
    }
    assert!(written(true).files().keys().filter(|path| path.starts_with(DIR)).count() > 12);
}

#[test]
fn offset_indexes_are_only_hints() {
    every_file(".index", &ALL);
}

/// Before KAFKA-806, a follower indexed an append of several batches with the position of the first and the last offset of
/// the last. A truncation that left such an entry at the end of the index took the log offline.
#[test]
fn truncates_before_inside_and_after_an_index_entry_for_several_batches() {
    for offset in (0..=5).rev() {
        let disk = indexed_by_an_old_follower();
        let mut log = after_clean_shutdown(&disk).open();
        log.prepare_truncation(offset).unwrap();
        log.truncate_to(offset, NOW, Reason::Replication).unwrap();
        assert_eq!((log.log_end_offset(), log.is_offline()), (offset, false));
        assert_eq!(append(&mut log, &["next"]).first_offset, offset);
    }
}

/// Such an entry also ended the search for holes, without an error.
#[test]
fn finds_a_hole_after_an_index_entry_for_several_batches() {
    let disk = indexed_by_an_old_follower();
    for suffix in [".log", ".index", ".timeindex"] {
        disk.remove_file(&paths(&disk, suffix)[1]).unwrap();
    }
    let mut opener = after_clean_shutdown(&disk);
    opener.config.cleanup_policy.compact = true;
    assert!(opener.try_open().unwrap().1.has_unlisted_holes);
}

#[test]
fn reads_a_log_with_index_entries_for_several_batches() {
    for is_clean in [true, false] {
        check(&indexed_by_an_old_follower(), is_clean, &format!("clean stop: {is_clean}"));
    }
}

#[test]
fn rebuilds_the_last_index_if_no_batch_from_its_last_entry_on_ends_at_that_offset() {
    // The offset of an earlier batch, and an offset beyond the log end.
    for relative_offset in [1, 30] {
        let disk = written(true);
        let index = paths(&disk, ".index").pop().unwrap();
        let intact = disk.bytes(&index).unwrap();
        set_only_entry(&disk, &index, relative_offset, 2);
        assert_eq!(after_clean_shutdown(&disk).open().log_end_offset(), i64::from(BATCHES));
        assert_eq!(disk.bytes(&index).unwrap(), intact, "offset {relative_offset}");
    }
}

/// The last entry of a time index was believed: one that was emptied, swapped or older hid whole segments from a search by
/// timestamp, and from `max_timestamp_offset`.
#[test]
fn time_indexes_do_not_decide_what_is_there() {
    every_file(".timeindex", &ALL);
}

#[test]
fn leader_epochs_are_read_from_the_log_where_their_file_cannot_be_read_or_is_of_another_log() {
    every_file("leader-epoch-checkpoint", &[Corruption::Deleted, Corruption::Emptied, Corruption::Garbage]);
    let half = (BATCHES / 2).to_string();
    let written = |entries: &str| format!("0\n{}\n{entries}", entries.lines().count());
    let others =
        ["0 0\n", "1 0\n", "0 0\n1 7\n", "0 0\n1 39\n", "0 0\n7 30\n", "0 0\n1 20\n2 30\n", "0 5\n1 10\n3 15\n"];
    for is_clean in [true, false] {
        for other in others {
            let disk = self::written(is_clean);
            let other = written(other);
            assert!(!other.ends_with(&format!("1 {half}\n")));
            disk.set_bytes(&Path::new(DIR).join("leader-epoch-checkpoint"), other.as_bytes());
            check(&disk, is_clean, &format!("{other:?}, clean stop: {is_clean}"));
        }
    }
}

#[test]
fn producers_are_known_without_their_snapshots() {
    every_file(".snapshot", &ALL);
}
