//! A copy is built beside a compacted log and takes its place. After any fault the partition has the whole old log or the whole new
//! one, and the old bytes still exist.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::batches;
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, TopicPartition};
use milena_storage::disk::{Crash, Fault};
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint, PartitionDirKind, finish_moves};
use milena_storage::scrub::{ClosedLog, Method, Question};
use milena_storage::{
    AppendOrigin, CleanupPolicy, Descriptors, Disk, Log, LogConfig, LogDir, Reason, Rebuild, SimDisk, quarantine,
};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use uuid::Uuid;

use crate::scrub::{history, keyed};
use crate::support::compaction::{clean, committed_entries};
use crate::support::crashing::{Failed, checkpoint, failed, load_log, partition};
use crate::support::{NOW, Opener, append_batch, headers, read_bytes};

const HOME: &str = "/data/topic-0";
const UNIQUE: Uuid = Uuid::from_u128(9);
const REASON: &str = "it was rebuilt";
/// All tombstones and markers have expired by then.
const LATER: i64 = NOW + (1 << 40);

fn config() -> LogConfig {
    let cleanup_policy = CleanupPolicy { delete: false, compact: true };
    LogConfig { segment_bytes: 2_500, index_interval_bytes: 200, cleanup_policy, ..LogConfig::default() }
}

fn load() -> LoadLog {
    load_log(config(), NOW)
}

fn fill(log: &mut Log, bytes: &[u8]) {
    for batch in batches(bytes).flatten() {
        log.append_as_follower(batch.bytes(), NOW).unwrap();
    }
    log.flush(NOW).unwrap();
    log.on_high_watermark(log.log_end_offset());
}

fn bytes_of(log: &Log) -> Vec<u8> {
    read_bytes(&log.reader(), log.log_start_offset())
}

/// The startup of a broker, up to the opening of logs.
fn start(disk: &SimDisk) -> Result<LogDir, Failed> {
    let dir = LogDir::open(Arc::new(disk.clone()), Descriptors::new(3, 500), Path::new("/data")).map_err(failed)?;
    dir.begin().map_err(failed)?;
    finish_moves(std::slice::from_ref(&dir)).map_err(failed)?;
    for found in dir.partitions().map_err(failed)? {
        if matches!(found.kind, PartitionDirKind::Deleted | PartitionDirKind::Future) {
            disk.remove_dir_all(&found.path).map_err(failed)?;
        }
    }
    Ok(dir)
}

fn directories(dir: &LogDir, kind: PartitionDirKind) -> Vec<PathBuf> {
    dir.partitions().unwrap().into_iter().filter(|it| it.kind == kind).map(|it| it.path).collect()
}

/// The `.log` files of a directory, by name.
fn segments(disk: &SimDisk, dir: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let is_segment = |path: &Path| path.starts_with(dir) && path.extension().is_some_and(|it| it == "log");
    let files = disk.files().into_iter().filter(|(path, _)| is_segment(path));
    files.map(|(path, bytes)| (path.file_name().unwrap().to_owned(), bytes)).collect()
}

fn corruptions(log: &Log) -> Vec<milena_storage::scrub::Corruption> {
    let offsets = log.log_start_offset()..log.log_end_offset();
    let question = Question { offsets, method: Method::Batches, secret: [3, 4] };
    log.reader().digest(&question, 1, &mut |_| true).unwrap().corruptions
}

/// Whether the old log is open during the exchange.
#[derive(Clone, Copy, Debug)]
enum Old {
    Open,
    Closed,
}

/// A synced log, and a compacted source with another history that starts and ends earlier.
struct Case {
    disk: SimDisk,
    old_bytes: Vec<u8>,
    old_segments: BTreeMap<OsString, Vec<u8>>,
    source: Log,
}

impl Case {
    fn new() -> Case {
        let disk = SimDisk::new(1);
        let dir = start(&disk).unwrap();
        let (mut log, _) = dir.load_one(load()).unwrap();
        fill(&mut log, &history(&mut StdRng::seed_from_u64(1)));
        log.increment_log_start_offset(10, Reason::DeleteRecords).unwrap();
        log.flush(NOW).unwrap();
        checkpoint(&dir, OffsetCheckpoint::RecoveryPoint, log.recovery_point()).unwrap();
        checkpoint(&dir, OffsetCheckpoint::LogStartOffset, 10).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let (old_bytes, old_segments) = (read_bytes(&log.reader(), 10), segments(&disk, Path::new(HOME)));

        let other = SimDisk::new(2);
        let mut source = Opener { config: config(), ..Opener::sim(&other) }.open();
        fill(&mut source, &history(&mut StdRng::seed_from_u64(2)));
        source.truncate_to(150, NOW, Reason::Replication).unwrap();
        clean(&mut source, &other, NOW).unwrap();
        assert!(source.log_end_offset() < log.log_end_offset() && source.reader().keys_end() > 0);
        disk.crash(Crash::Process);
        Case { disk, old_bytes, old_segments, source }
    }

    fn open(&self) -> (SimDisk, LogDir, Log) {
        let disk = self.disk.fork();
        let dir = start(&disk).unwrap();
        let (log, _) = dir.load_one(load()).unwrap();
        (disk, dir, log)
    }

    /// What a broker does, in its order.
    fn rebuild(&self, dir: &LogDir, log: &mut Log, old: Old) -> Result<PathBuf, Failed> {
        let copy = copy_of(&self.source, dir)?;
        log.prepare_rebuild(&copy);
        checkpoint(dir, OffsetCheckpoint::RecoveryPoint, log.recovery_point())?;
        checkpoint(dir, OffsetCheckpoint::LogStartOffset, 0)?;
        match old {
            Old::Open => log.replace_by(copy, REASON).map_err(failed),
            Old::Closed => copy.replace_closed(REASON).map_err(failed),
        }
    }

    /// Starts the broker. Returns whether the partition has the new log.
    fn check(&self, disk: &SimDisk, context: &str) -> bool {
        let dir = start(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
        assert_eq!(directories(&dir, PartitionDirKind::Current), [Path::new(HOME)], "{context}");
        let (mut log, _) = dir.load_one(load()).unwrap_or_else(|error| panic!("{context}: {error}"));
        log.on_high_watermark(log.log_end_offset());
        assert_eq!(corruptions(&log), [], "{context}");

        let strays = directories(&dir, PartitionDirKind::Stray);
        if let [stray] = &*strays {
            assert!(bytes_of(&log) == bytes_of(&self.source), "{context}");
            assert_eq!(committed_entries(&log, 500), committed_entries(&self.source, 500), "{context}");
            assert!(segments(disk, stray) == self.old_segments && quarantine::has_reason(disk, stray), "{context}");
            assert_eq!(log.reader().lost_from(), None, "{context}");
        } else {
            assert!(strays.is_empty() && read_bytes(&log.reader(), 10) == self.old_bytes, "{context}");
        }
        assert!(!quarantine::has_reason(disk, Path::new(HOME)), "{context}");
        !strays.is_empty()
    }
}

fn copy_of(source: &Log, dir: &LogDir) -> Result<Rebuild, Failed> {
    let reader = source.reader();
    let start = reader.first_base_offset();
    let producers = if start > 0 { reader.producers_at(start).unwrap() } else { Vec::new() };
    let mut copy = Rebuild::begin(dir.to_open(load()), UNIQUE, start, &producers).map_err(failed)?;
    copy.append(&bytes_of(source), NOW).map_err(failed)?;
    copy.sync(source.log_start_offset(), reader.keys_end(), NOW).map_err(failed)?;
    Ok(copy)
}

/// Calls `check` after a rebuild with this fault at each disk operation. It gets whether the rebuild has succeeded.
fn fail_everywhere(case: &Case, old: Old, fault: Fault, mut check: impl FnMut(&SimDisk, &LogDir, &mut Log, bool, u64)) {
    let (disk, dir, mut log) = case.open();
    let before = disk.operations();
    case.rebuild(&dir, &mut log, old).unwrap();
    for after in 0..=disk.operations() - before {
        let (disk, dir, mut log) = case.open();
        disk.fail_after(after, fault);
        let is_done = case.rebuild(&dir, &mut log, old).is_ok();
        check(&disk, &dir, &mut log, is_done, after);
    }
}

#[test]
fn a_power_cut_at_any_step_leaves_the_old_log_or_the_new_one() {
    let case = Case::new();
    for old in [Old::Open, Old::Closed] {
        let mut finished_by_startup = 0;
        fail_everywhere(&case, old, Fault::Stop, |disk, _, _, is_done, after| {
            for crash in [Crash::Process, Crash::Power(after), Crash::Power(after + 1_000)] {
                let (disk, context) = (disk.fork(), format!("{old:?}, stopped after {after}, {crash:?}"));
                disk.crash(crash);

                // The startup that completes an exchange is stopped, too.
                if !disk.exists(Path::new(HOME)).unwrap() {
                    finished_by_startup += 1;
                    for (stop, seed) in (0..12).flat_map(|stop| (0..3).map(move |seed| (stop, seed))) {
                        let disk = disk.fork();
                        disk.fail_after(stop, Fault::Stop);
                        _ = start(&disk);
                        disk.crash(Crash::Power(seed));
                        case.check(&disk, &format!("{context}, startup stopped after {stop}"));
                    }
                }
                assert!(case.check(&disk, &context) || !is_done, "{context}: the old log is back");
            }
        });
        assert!(finished_by_startup > 0);
    }
}

#[test]
fn a_failing_disk_ends_the_rebuild_or_takes_the_log_offline() {
    let case = Case::new();
    for fault in [Fault::Broken, Fault::Full, Fault::FullOnce] {
        let mut went_offline = 0;
        fail_everywhere(&case, Old::Open, fault, |disk, _, log, is_done, after| {
            let context = format!("{fault:?} after {after}");
            went_offline += usize::from(log.is_offline());
            let disk = disk.fork();
            disk.crash(Crash::Power(after));
            let is_new = case.check(&disk, &context);
            // A log that goes on must be the one that a startup finds.
            assert!(log.is_offline() || is_new == is_done, "{context}");
        });
        assert!(went_offline <= 4, "{fault:?}: only the two renames and their syncs, not {went_offline} steps");
    }
}

#[test]
fn a_full_disk_during_the_copy_leaves_the_old_log_and_frees_the_space() {
    let case = Case::new();
    for free_bytes in (0..bytes_of(&case.source).len()).step_by(331) {
        let (disk, dir, mut log) = case.open();
        disk.limit_free_space(Some(free_bytes));
        case.rebuild(&dir, &mut log, Old::Open).unwrap_err();
        assert_eq!(dir.partitions().unwrap().len(), 1, "{free_bytes}");
        assert!(!log.is_offline() && bytes_of(&log) == case.old_bytes, "{free_bytes}");

        disk.limit_free_space(None);
        case.rebuild(&dir, &mut log, Old::Open).unwrap();
        disk.crash(Crash::Power(1));
        assert!(case.check(&disk, &format!("{free_bytes}")));
    }
}

#[test]
fn readers_see_a_truncation_and_the_new_log_takes_appends() {
    let case = Case::new();
    let (disk, dir, mut log) = case.open();
    let (reader, cleanable) = (log.reader(), log.cleanable());
    let cuts = reader.cuts();
    let stray = case.rebuild(&dir, &mut log, Old::Open).unwrap();
    assert!(reader.was_cut_since(cuts) && log.was_cut_since(&cleanable));
    assert!(read_bytes(&reader, 0) == bytes_of(&case.source));
    assert_eq!((reader.keys_end(), reader.first_dirty_offset()), (case.source.reader().keys_end(), Some(0)));

    for key in 0..100 {
        log.append_as_leader(keyed(&format!("{key}"), Some("new")), 5, AppendOrigin::Client, NOW).unwrap();
    }
    log.flush(NOW).unwrap();
    let expected = read_bytes(&reader, 0);
    assert_eq!(reader.log_end_offset(), case.source.log_end_offset() + 100);
    disk.crash(Crash::Power(1));
    assert!(bytes_of(&start(&disk).unwrap().load_one(load()).unwrap().0) == expected);
    assert!(segments(&disk, &stray) == case.old_segments);
    let listed = quarantine::list(&disk, Path::new("/data")).unwrap();
    assert_eq!(listed.iter().map(|it| it.kept_because.as_deref()).collect::<Vec<_>>(), [Some(REASON)]);
}

#[test]
fn a_copy_that_starts_late_knows_the_producers_and_has_lost_nothing() {
    for seed in 0..20 {
        let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
        let mut source = Opener { config: config(), ..Opener::sim(&other) }.open();
        fill(&mut source, &history(&mut StdRng::seed_from_u64(seed)));
        let (first, end) = (60 + 5 * seed as Offset, source.log_end_offset());
        source.delete_records(first, end, Reason::DeleteRecords).unwrap();
        source.run_retention(NOW, end).unwrap().unwrap();

        let dir = start(&disk).unwrap();
        let (mut log, _) = dir.load_one(load()).unwrap();
        let reader = source.reader();
        let base = reader.first_base_offset();
        let mut copy = Rebuild::begin(dir.to_open(load()), UNIQUE, base, &reader.producers_at(base).unwrap()).unwrap();
        for bytes in segments(&other, Path::new(HOME)).values() {
            copy.append(bytes, NOW).unwrap();
        }
        copy.sync(first, 0, NOW).unwrap();
        log.prepare_rebuild(&copy);
        log.replace_by(copy, REASON).unwrap();
        log.on_high_watermark(end);
        assert_eq!((log.log_start_offset(), log.reader().lost_from()), (first, None));
        assert_eq!(log.active_producers(), source.active_producers(), "seed {seed}");
        assert_eq!(committed_entries(&log, 500), committed_entries(&source, 500), "seed {seed}");

        // The checkpoint of the log start still fits the old log.
        disk.crash(Crash::Process);
        let (log, _) = start(&disk).unwrap().load_one(load()).unwrap();
        assert_eq!((log.reader().lost_from(), log.log_end_offset()), (None, end), "seed {seed}");
    }
}

#[test]
fn the_checkpoints_of_a_closed_log_are_lowered_to_fit_the_copy() {
    let case = Case::new();
    let disk = case.disk.fork();
    let dir = start(&disk).unwrap();
    let copy = copy_of(&case.source, &dir).unwrap();
    dir.prepare_rebuild(&partition(), &(0..case.source.log_end_offset()), 5);
    copy.replace_closed(REASON).unwrap();
    let (log, _) = dir.load_one(load()).unwrap();
    assert!(log.log_start_offset() == 0 && bytes_of(&log) == bytes_of(&case.source));
}

/// The name of the copy has room for only a part of the topic's name.
#[test]
fn a_startup_completes_the_exchange_for_a_topic_with_the_longest_name() {
    let name = TopicPartition::new("t".repeat(249).as_str(), 0);
    let load = || LoadLog { topic_partition: name.clone(), ..load() };
    for after in 0.. {
        let disk = SimDisk::new(1);
        let dir = start(&disk).unwrap();
        let (mut log, _) = dir.load_one(load()).unwrap();
        let mut copy = Rebuild::begin(dir.to_open(load()), UNIQUE, 0, &[]).unwrap();
        copy.sync(0, 0, NOW).unwrap();
        disk.fail_after(after, Fault::Stop);
        let is_done = log.replace_by(copy, REASON).is_ok();
        disk.crash(Crash::Process);
        assert_eq!(directories(&start(&disk).unwrap(), PartitionDirKind::Current), [dir.partition_path(&name)]);
        if is_done {
            break;
        }
    }
}

#[test]
fn a_salvage_keeps_all_sound_batches_and_all_old_bytes() {
    let case = Case::new();
    let names: Vec<&OsString> = case.old_segments.keys().collect();
    for (index, is_open) in (0..names.len()).flat_map(|index| [(index, true), (index, false)]) {
        let (disk, dir, mut log) = case.open();
        let (end, path) = (log.log_end_offset(), Path::new(HOME).join(names[index]));
        let mut bytes = disk.bytes(&path).unwrap();
        let bad = *headers(&bytes).last().unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        disk.set_bytes(&path, &bytes);
        let old_segments = segments(&disk, Path::new(HOME));

        let closed = ClosedLog {
            dir: HOME.into(),
            log_start_offset: 10,
            log_end_offset: None,
            is_compacted: true,
            first_dirty_offset: None,
            stop_offset: None,
        };
        let reader = if is_open { log.reader() } else { Arc::new(dir.read_closed(&closed).unwrap()) };
        let (mut copy, lost) = Rebuild::salvage(dir.to_open(load()), UNIQUE, &reader, end, &mut |_| true).unwrap();
        assert_eq!(lost, std::slice::from_ref(&(bad.base_offset..bad.next_offset())));
        copy.sync(10, 0, NOW).unwrap();
        log.prepare_rebuild(&copy);
        let stray = log.replace_by(copy, REASON).unwrap();
        disk.crash(Crash::Power(index as u64));

        let (log, _) = start(&disk).unwrap().load_one(load()).unwrap();
        let sound = |bytes: &[u8]| {
            let others = headers(bytes).into_iter().filter(|it| !lost[0].contains(&it.base_offset));
            others.map(|it| (it.base_offset, it.crc)).collect::<Vec<_>>()
        };
        assert_eq!(sound(&bytes_of(&log)), sound(&case.old_bytes), "segment {index}");
        assert_eq!((corruptions(&log), log.log_end_offset()), (vec![], end), "segment {index}");
        assert!(segments(&disk, &stray) == old_segments);
    }
}

#[test]
fn a_salvage_names_the_offsets_of_a_vanished_segment_and_ends_the_finding() {
    let case = Case::new();
    let (name, bytes) = case.old_segments.iter().nth(1).unwrap();
    let vanished = headers(bytes)[0].base_offset..headers(bytes).last().unwrap().next_offset();
    case.disk.remove_file(&Path::new(HOME).join(name)).unwrap();
    let (disk, dir, mut log) = case.open();
    assert_eq!(log.reader().before_vanished(), [0]);

    let end = log.log_end_offset();
    let (mut copy, lost) = Rebuild::salvage(dir.to_open(load()), UNIQUE, &log.reader(), end, &mut |_| true).unwrap();
    assert_eq!(lost, [vanished]);
    copy.sync(10, 0, NOW).unwrap();
    log.replace_by(copy, REASON).unwrap();
    assert_eq!((log.reader().before_vanished(), corruptions(&log)), (vec![], vec![]));
    disk.crash(Crash::Power(1));
    let (log, _) = start(&disk).unwrap().load_one(load()).unwrap();
    assert_eq!((log.reader().before_vanished(), corruptions(&log), log.log_end_offset()), (vec![], vec![], end));
}

/// A copy lacked the epoch whose only batch was an expired marker. A returning replica then truncated that committed marker, and its
/// last stable offset never moved again.
#[test]
fn a_copy_of_a_compacted_log_knows_all_leader_epochs() {
    let disk = SimDisk::new(1);
    let mut source = Opener { config: config(), ..Opener::sim(&disk) }.open();
    let transactional = |producer_id| {
        let mut builder = BatchBuilder::new().producer(producer_id, 0, 0).transactional(true);
        builder.append(NOW, Some(b"key"), Some(b"old"), []);
        builder.build().unwrap()
    };
    let marker = |producer_id, result| EndTransactionMarker { result, coordinator_epoch: 0 }.batch(producer_id, 0, NOW);
    append_batch(&mut source, keyed("key", Some("first"))).unwrap();
    for (batch, epoch, origin) in [
        (transactional(7), 1, AppendOrigin::Coordinator),
        (marker(7, TransactionResult::Commit), 2, AppendOrigin::PLAIN_MARKER),
        (transactional(8), 3, AppendOrigin::Coordinator),
        (marker(8, TransactionResult::Abort), 3, AppendOrigin::PLAIN_MARKER),
        (keyed("key", None), 4, AppendOrigin::Client),
        (keyed("key", Some("new")), 5, AppendOrigin::Client),
    ] {
        source.append_as_leader(batch, epoch, origin, NOW).unwrap();
    }

    // One round empties the transactions, the next ones expire their markers. The producers are gone by then.
    source.on_high_watermark(source.log_end_offset());
    source.expire_producers(NOW);
    source.expire_producers(LATER);

    for round in 1..5 {
        source.append_as_leader(keyed("other", Some("x")), 6, AppendOrigin::Client, NOW).unwrap();
        source.roll(NOW).unwrap();
        source.flush(NOW).unwrap();
        source.on_high_watermark(source.log_end_offset());
        clean(&mut source, &disk, NOW + round * (LATER - NOW)).unwrap();
    }
    let left = headers(&bytes_of(&source));
    assert!(left.iter().all(|it| !it.attributes.is_transactional()), "a marker has not expired: {left:?}");

    let copy = copy_of(&source, &start(&SimDisk::new(2)).unwrap()).unwrap().reader();
    for epoch in 0..=6 {
        assert_eq!(copy.end_offset_for_epoch(epoch), source.reader().end_offset_for_epoch(epoch), "epoch {epoch}");
    }
    assert_eq!(copy.first_unstable_offset(), None);
}
