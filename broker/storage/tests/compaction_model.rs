//! Compaction against a model: random appends, transactions, tombstones, rolls, cleanings and reopenings, also with a machine that stops at every disk operation.
//!
//! The model knows what was written, offset by offset. A reader of committed data, which does with aborted transactions what Java's consumer does, must see offsets
//! grow, every offset with the value it always had, and of each key the last value, or nothing if that was a tombstone whose time is over.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::compression::{Codec, Level};
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, Timestamp};
use milena_storage::compaction::KeyMapLimits;
use milena_storage::disk::{Crash, Fault};
use milena_storage::log_dir::OffsetCheckpoint;
use milena_storage::scrub::{Method, Question};
use milena_storage::{AppendOrigin, CleanupPolicy, Log, LogConfig, LogDir, SimDisk};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::support::compaction::{clean_with, committed_entries};
use crate::support::crashing::{Failed, checkpoint, failed, open_in_log_dir, seeds};
use crate::support::{NOW, headers, read_bytes};

const DELETE_RETENTION_MS: i64 = 1000;

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 900,
        index_interval_bytes: 120,
        cleanup_policy: CleanupPolicy { delete: false, compact: true },
        delete_retention_ms: DELETE_RETENTION_MS,
        ..LogConfig::default()
    }
}

/// What stands at an offset, or stood there.
#[derive(Clone, Debug, PartialEq)]
enum Written {
    Record { key: String, value: Option<String>, producer: Option<i64>, at: Timestamp },
    Marker { producer: i64, commits: bool },
}

#[derive(Clone, Debug, Default)]
struct Model {
    acknowledged: Vec<Written>,
    /// What an append that was interrupted may have written.
    interrupted: Vec<Written>,
    synced: Offset,
    now: Timestamp,
    sequences: BTreeMap<i64, i32>,
    open: BTreeSet<i64>,
}

fn open(disk: &SimDisk, now: Timestamp) -> Result<(LogDir, Log), Failed> {
    let (dir, mut log) = open_in_log_dir(disk, config(), now)?;
    log.on_high_watermark(log.log_end_offset());
    Ok((dir, log))
}

fn sync(dir: &LogDir, log: &mut Log, model: &mut Model) -> Result<(), Failed> {
    log.flush(model.now).map_err(failed)?;
    model.synced = log.recovery_point();
    checkpoint(dir, OffsetCheckpoint::RecoveryPoint, log.recovery_point())
}

fn append(log: &mut Log, model: &mut Model, random: &mut SmallRng, step: usize) -> Result<(), Failed> {
    let producer = random.random_bool(0.6).then(|| random.random_range(1..4));
    let is_transactional = producer.is_some_and(|producer| producer != 1);
    let count = random.random_range(1..5);
    let codec = if random.random_bool(0.3) { Codec::Lz4 } else { Codec::None };
    let mut builder = BatchBuilder::new().compression(codec, Level::DEFAULT).transactional(is_transactional);
    if let Some(producer) = producer {
        let sequence = model.sequences.entry(producer).or_default();
        builder = builder.producer(producer, 0, *sequence);
        *sequence += count;
    }
    model.interrupted.clear();
    for index in 0..count {
        let key = format!("key-{}", random.random_range(0..8));
        let value = random.random_bool(0.8).then(|| format!("{step}.{index}"));
        builder.append(model.now, Some(key.as_bytes()), value.as_deref().map(str::as_bytes), []);
        let producer = producer.filter(|_| is_transactional);
        model.interrupted.push(Written::Record { key, value, producer, at: model.now });
    }
    log.append_as_leader(builder.build().unwrap(), 0, AppendOrigin::Client, model.now).map_err(failed)?;
    model.acknowledged.append(&mut model.interrupted);
    model.open.extend(producer.filter(|_| is_transactional));
    log.on_high_watermark(log.log_end_offset());
    Ok(())
}

fn end_transaction(log: &mut Log, model: &mut Model, random: &mut SmallRng) -> Result<(), Failed> {
    let Some(&producer) = model.open.first() else { return Ok(()) };
    let commits = random.random_bool(0.5);
    let result = if commits { TransactionResult::Commit } else { TransactionResult::Abort };
    let marker = EndTransactionMarker { result, coordinator_epoch: 0 }.batch(producer, 0, model.now);
    model.interrupted = vec![Written::Marker { producer, commits }];
    log.append_as_leader(marker, 0, AppendOrigin::Coordinator, model.now).map_err(failed)?;
    model.acknowledged.append(&mut model.interrupted);
    model.open.remove(&producer);
    log.on_high_watermark(log.log_end_offset());
    Ok(())
}

/// Run until the first failure or the end; `look` sees the log after every step.
fn run(
    disk: &SimDisk,
    seed: u64,
    steps: usize,
    model: &mut Model,
    look: impl Fn(&Log, &Model, &str),
) -> Result<(), Failed> {
    let mut random = SmallRng::seed_from_u64(seed);
    model.now = NOW;
    let (mut dir, mut log) = open(disk, NOW)?;
    log.start_leader_epoch(0).map_err(failed)?;
    sync(&dir, &mut log, model)?;
    for step in 0..steps {
        let what = random.random_range(0..20);
        match what {
            0..11 => append(&mut log, model, &mut random, step)?,
            11..14 => end_transaction(&mut log, model, &mut random)?,
            14 => log.roll(model.now).map_err(failed)?,
            15 => sync(&dir, &mut log, model)?,
            16..19 => {
                model.now += random.random_range(0..800);
                sync(&dir, &mut log, model)?;
                // Few keys fit at times, so that a round ends in the middle of a segment.
                let limits =
                    KeyMapLimits { bytes: if random.random_bool(0.3) { 24 * 4 } else { 4096 }, load_factor: 0.9 };
                clean_with(&mut log, disk, model.now, limits)?;
                let dirty = log.reader().first_dirty_offset();
                dirty.map_or(Ok(()), |dirty| checkpoint(&dir, OffsetCheckpoint::Cleaner, dirty))?;
            }
            _ if random.random_bool(0.5) => {
                log.close(model.now).map_err(failed)?;
                model.synced = log.log_end_offset();
                checkpoint(&dir, OffsetCheckpoint::RecoveryPoint, log.recovery_point())?;
                dir.close(1).map_err(failed)?;
                (dir, log) = open(disk, model.now)?;
            }
            _ => {
                drop((dir, log));
                disk.crash(Crash::Process);
                (dir, log) = open(disk, model.now)?;
            }
        }
        look(&log, model, &format!("seed {seed}, step {step} ({what})"));
    }
    Ok(())
}

/// What a reader of committed data must find of each key: its last record.
fn last_of_each_key(written: &[Written], stable: Offset) -> BTreeMap<&str, (Offset, Option<&str>, Timestamp)> {
    let mut last = BTreeMap::new();
    for (offset, record) in written.iter().enumerate().take(stable as usize) {
        if let Written::Record { key, value, producer, at } = record
            && producer.is_none_or(|producer| is_committed(written.get(offset..).unwrap(), producer) == Some(true))
        {
            last.insert(key.as_str(), (offset as Offset, value.as_deref(), *at));
        }
    }
    last
}

/// How the open transaction of a producer ends in what follows.
fn is_committed(following: &[Written], of: i64) -> Option<bool> {
    following.iter().find_map(|written| match written {
        Written::Marker { producer, commits } if *producer == of => Some(*commits),
        _ => None,
    })
}

fn check(log: &Log, model: &Model, context: &str) {
    let end = log.log_end_offset();
    let mut written = model.acknowledged.clone();
    written.extend(model.interrupted.iter().cloned());
    assert!(end as usize <= written.len(), "{context}: the log ends at {end}, past everything that was written");
    written.truncate(end as usize);
    let is_open = |(offset, record): (usize, &Written)| match record {
        Written::Record { producer: Some(producer), .. } => {
            is_committed(written.get(offset..).unwrap(), *producer).is_none().then_some(offset as Offset)
        }
        _ => None,
    };
    let stable = written.iter().enumerate().find_map(is_open).unwrap_or(end);
    assert_eq!(log.reader().last_stable_offset(end), stable, "{context}: the last stable offset");
    for fetch_bytes in [1, 300, usize::MAX] {
        let found = committed_entries(log, fetch_bytes);
        assert!(found.is_sorted_by(|one, other| one.0 < other.0), "{context}: offsets go back");
        let mut of_keys: BTreeMap<&str, (Offset, Option<&str>)> = BTreeMap::new();
        for (offset, key, value) in &found {
            let Some(Written::Record { key: known_key, value: known_value, producer, .. }) =
                written.get(*offset as usize)
            else {
                panic!("{context}: no record was written at {offset}");
            };
            assert_eq!((key, value), (known_key, known_value), "{context}: offset {offset} has another value");
            let following = written.get(*offset as usize..).unwrap();
            assert!(
                producer.is_none_or(|producer| is_committed(following, producer) == Some(true)),
                "{context}: offset {offset} was not committed"
            );
            of_keys.insert(key, (*offset, value.as_deref()));
        }
        for (key, (offset, value, at)) in last_of_each_key(&written, stable) {
            let is_there = of_keys.get(key) == Some(&(offset, value));
            let has_gone = value.is_none() && model.now >= at + DELETE_RETENTION_MS && !of_keys.contains_key(key);
            assert!(is_there || has_gone, "{context}: {key} is {value:?} at {offset}, not {:?}", of_keys.get(key));
        }
    }
}

#[test]
fn a_reader_finds_the_last_value_of_every_key_whatever_happens_in_between() {
    for seed in seeds(0..60) {
        run(&SimDisk::new(seed), seed, 120, &mut Model::default(), check).unwrap();
    }
}

/// Whether a power cut took a segment that was not synced and left the next one. In a compacted log that looks like a compaction.
fn has_hole(log: &Log, synced: Offset) -> bool {
    let bytes = read_bytes(&log.reader(), synced);
    let ends = headers(&bytes).into_iter().map(|header| (header.base_offset, header.next_offset()));
    let mut end = synced;
    ends.into_iter().any(|(base, next)| base > std::mem::replace(&mut end, next)) || end < log.log_end_offset()
}

fn crash_everywhere(seed: u64, crash_of: impl Fn(u64) -> Crash) {
    let disk = SimDisk::new(seed);
    run(&disk, seed, 30, &mut Model::default(), |_, _, _| {}).unwrap();
    for stop_at in 0..disk.operations() {
        let disk = SimDisk::new(seed);
        let mut model = Model::default();
        disk.fail_after(stop_at, Fault::Stop);
        // The last operations may be ones whose failure only the next append would tell.
        _ = run(&disk, seed, 30, &mut model, |_, _, _| {});
        let crash = crash_of(stop_at);
        disk.crash(crash);
        let look = |disk: &SimDisk, context: &str| {
            let (_dir, mut log) = open(disk, model.now).unwrap_or_else(|error| panic!("{context}: {error}"));
            let promised = if crash == Crash::Process { model.acknowledged.len() as Offset } else { model.synced };
            assert!(log.log_end_offset() >= promised, "{context}: {} < {promised}", log.log_end_offset());
            if crash != Crash::Process && has_hole(&log, model.synced) {
                return;
            }
            check(&log, &model, context);
            let offsets = log.reader().log_start_offset()..log.log_end_offset();
            let question = Question { offsets, method: Method::Batches, secret: [0; 2] };
            assert_eq!(log.reader().digest(&question, 0, &mut |_| true).unwrap().corruptions, [], "{context}");
            // Another cleaning finds everything that it needs.
            sync_and_clean(&mut log, disk, &model).unwrap();
            check(&log, &model, &format!("{context}, cleaned"));
        };
        let context = format!("seed {seed}, stopped at {stop_at}, {crash:?}");
        for recovery_stop in [0, 1, 2, 3, 5, 8, 13] {
            let again = disk.fork();
            again.fail_after(recovery_stop, Fault::Stop);
            _ = open(&again, model.now);
            again.crash(match crash {
                Crash::Process => Crash::Process,
                Crash::Power(power) => Crash::Power(power ^ recovery_stop),
            });
            look(&again, &format!("{context}, recovery stopped at {recovery_stop}"));
        }
        look(&disk, &context);
    }
}

#[test]
fn a_process_that_dies_while_it_cleans_loses_nothing() {
    for seed in seeds(0..3) {
        crash_everywhere(seed, |_| Crash::Process);
    }
}

#[test]
fn a_power_cut_while_a_log_is_cleaned_loses_nothing_that_was_synced() {
    for seed in seeds(0..3) {
        crash_everywhere(seed, |stop_at| Crash::Power(seed << 32 | stop_at));
    }
}

/// A full disk leaves the log as it was, serving; a broken one takes it offline. The next start finds everything in both cases.
#[test]
fn a_disk_that_refuses_while_a_log_is_cleaned_loses_nothing() {
    let limits = KeyMapLimits { bytes: 4096, load_factor: 0.9 };
    for seed in seeds(0..1) {
        let written = || {
            let disk = SimDisk::new(seed);
            let mut model = Model { now: NOW, ..Model::default() };
            let (dir, mut log) = open(&disk, NOW).unwrap();
            let mut random = SmallRng::seed_from_u64(seed);
            for step in 0..40 {
                append(&mut log, &mut model, &mut random, step).unwrap();
                end_transaction(&mut log, &mut model, &mut random).unwrap();
            }
            sync(&dir, &mut log, &mut model).unwrap();
            (disk, model, log)
        };
        let (disk, model, mut log) = written();
        let before = disk.operations();
        clean_with(&mut log, &disk, model.now, limits).unwrap();
        for (fault, at) in (0..disk.operations() - before).flat_map(|at| [(Fault::FullOnce, at), (Fault::Broken, at)]) {
            let context = format!("seed {seed}, {fault:?} at {at}");
            let (disk, mut model, mut log) = written();
            disk.fail_after(at, fault);
            let result = clean_with(&mut log, &disk, model.now, limits);
            disk.clear_faults();
            // A sync that finds no room has failed for good, as any other.
            let is_full =
                fault == Fault::FullOnce && result.as_ref().is_err_and(|error| !error.contains("cannot sync"));
            assert!(!(is_full && log.is_offline()), "{context}: {result:?}");
            check(&log, &model, &context);
            if !log.is_offline() {
                append(&mut log, &mut model, &mut SmallRng::seed_from_u64(at), 99).unwrap();
                sync_and_clean(&mut log, &disk, &model).unwrap_or_else(|error| panic!("{context}: {error}"));
                check(&log, &model, &format!("{context}, cleaned again"));
            }
            drop(log);
            disk.crash(Crash::Process);
            check(&open(&disk, model.now).unwrap().1, &model, &format!("{context}, opened again"));
        }
    }
}

fn sync_and_clean(log: &mut Log, disk: &SimDisk, model: &Model) -> Result<(), Failed> {
    log.roll(model.now).map_err(failed)?;
    log.flush(model.now).map_err(failed)?;
    clean_with(log, disk, model.now, KeyMapLimits { bytes: 4096, load_factor: 0.9 }).map(|_| ())
}
