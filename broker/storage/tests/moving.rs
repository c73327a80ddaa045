//! A log moves to another log dir while it is written to: whatever stops when, it lies whole in exactly one place, with all that was acknowledged.
//!
//! A scenario of appends, syncs, rolls, deletions and moves runs on a simulated disk until operation number `n` stops the machine or fails, for every `n`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::Offset;
use milena_storage::disk::{Crash, Fault};
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint, PartitionDirKind, finish_moves};
use milena_storage::{
    AppendOrigin, CleanupPolicy, Descriptors, Disk, FutureLog, Log, LogConfig, LogDir, MoveError, Moved, Reason,
    SimDisk,
};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use uuid::Uuid;

use crate::support::crashing::{Failed, failed, load_log, partition, seeds};
use crate::support::*;

const PRODUCER: i64 = 5;
/// Much less than a segment: a move needs more than one round.
const LAST_PIECE_BYTES: u64 = 200;

fn load() -> LoadLog {
    let config = LogConfig {
        segment_bytes: 700,
        index_interval_bytes: 120,
        retention_bytes: 2500,
        retention_ms: -1,
        cleanup_policy: CleanupPolicy { delete: true, compact: false },
        ..LogConfig::default()
    };
    load_log(config, NOW)
}

/// A broker with two log dirs and one partition, and what the outside knows of it.
struct Broker {
    disk: SimDisk,
    dirs: Vec<LogDir>,
    /// Which of them holds the log.
    home: usize,
    log: Log,
    future: Option<FutureLog>,
}

#[derive(Clone, Default, Debug)]
struct Model {
    /// One value an offset, from offset 0 on.
    acknowledged: Vec<String>,
    /// The batch whose append was interrupted: it may be there.
    interrupted: Vec<String>,
    synced: Offset,
    /// What DeleteRecords was answered, and what it was asked.
    log_start: Offset,
    log_start_max: Offset,
    next_sequence: i32,
    moves: usize,
}

impl Broker {
    fn start(disk: &SimDisk) -> Result<Broker, Failed> {
        let descriptors = Descriptors::new(3, 500);
        let open = |path: &str| {
            let dir =
                LogDir::open(Arc::new(disk.clone()), Arc::clone(&descriptors), Path::new(path)).map_err(failed)?;
            dir.begin().map_err(failed)?;
            Ok::<LogDir, Failed>(dir)
        };
        let dirs = vec![open("/a")?, open("/b")?];
        finish_moves(&dirs).map_err(failed)?;
        let mut homes = Vec::new();
        for (index, dir) in dirs.iter().enumerate() {
            for found in dir.partitions().map_err(failed)? {
                match found.kind {
                    PartitionDirKind::Current => homes.push(index),
                    PartitionDirKind::Deleted => disk.remove_dir_all(&found.path).map_err(failed)?,
                    _ => {}
                }
            }
        }
        assert!(homes.len() < 2, "the partition lies in two places: {:?}", disk.files().keys());
        let home = homes.first().copied().unwrap_or(0);
        let (log, _) = dirs[home].load_one(load()).map_err(failed)?;
        Ok(Broker { disk: disk.clone(), dirs, home, log, future: None })
    }

    fn checkpoint(&self, home: usize) -> Result<(), Failed> {
        let reader = self.log.reader();
        for (which, offset) in [
            (OffsetCheckpoint::RecoveryPoint, self.log.recovery_point()),
            (OffsetCheckpoint::LogStartOffset, reader.log_start_offset()),
        ] {
            self.dirs[home].write_checkpoint(which, &BTreeMap::from([(partition(), offset)])).map_err(failed)?;
        }
        Ok(())
    }

    /// One step of a move. Answers whether the log has moved.
    fn step_of_move(&mut self, unique: u128) -> Result<bool, MoveError> {
        let target = 1 - self.home;
        let Some(future) = &mut self.future else {
            let future = self.dirs[target].begin_move(&partition(), Some(Uuid::from_u128(7)), Uuid::from_u128(unique));
            self.future = Some(future.map_err(MoveError::Target)?);
            return Ok(false);
        };
        let movable = self.log.movable();
        future.catch_up(&movable, NOW, &mut |_| true)?;
        assert_eq!(future.bytes_behind(&movable), 0);
        assert_eq!(future.replica().log_end_offset(), self.log.log_end_offset());
        assert_eq!(future.replica().size_in_bytes(), self.log.reader().size_in_bytes());
        Ok(false)
    }

    fn finish_move(&mut self) -> Result<bool, MoveError> {
        let target = 1 - self.home;
        let listed = self.log.movable();
        if self.future.is_none() || self.checkpoint(target).is_err() {
            return Ok(false);
        }
        let Some(future) = &mut self.future else { return Ok(false) };
        let Moved::Done(deletion) = self.log.move_to(future, &listed, LAST_PIECE_BYTES, NOW)? else { return Ok(false) };
        self.future = None;
        self.home = target;
        // A file that stays is removed by the next start.
        _ = deletion.execute(&self.disk);
        Ok(true)
    }

    /// Run until the first failure or the end.
    fn run(&mut self, random: &mut SmallRng, model: &mut Model, steps: usize) -> Result<(), Failed> {
        let first = model.acknowledged.len();
        for step in 0..steps {
            match random.random_range(0..24) {
                0..10 => self.append(&format!("{first}.{step}"), random, model)?,
                10..12 => {
                    self.log.flush(NOW).map_err(failed)?;
                    model.synced = self.log.recovery_point();
                    self.checkpoint(self.home)?;
                }
                12 => self.log.roll(NOW).map_err(failed)?,
                13 => {
                    let end = self.log.log_end_offset();
                    let up_to = random.random_range(self.log.log_start_offset()..=end);
                    model.log_start_max = model.log_start_max.max(up_to);
                    self.log.delete_records(up_to, end, Reason::DeleteRecords).map_err(failed)?;
                    self.checkpoint(self.home)?;
                    model.log_start = model.log_start.max(up_to);
                }
                14 => {
                    let end = self.log.log_end_offset();
                    let removed = self.log.run_retention(NOW, end).map_err(failed)?;
                    model.log_start_max = model.log_start_max.max(self.log.log_start_offset());
                    if let Some(deletion) = removed {
                        deletion.execute(&self.disk).map_err(failed)?;
                    }
                }
                15 => {
                    if let Some(future) = self.future.take() {
                        future.replica().discard().map_err(failed)?.execute(&self.disk).map_err(failed)?;
                    }
                }
                16..21 => _ = self.step_of_move(random.random()).map_err(failed)?,
                _ => {
                    if self.finish_move().map_err(failed)? {
                        model.synced = self.log.log_end_offset();
                        model.moves += 1;
                    }
                }
            }
        }
        Ok(())
    }

    fn append(&mut self, name: &str, random: &mut SmallRng, model: &mut Model) -> Result<(), Failed> {
        let values: Vec<String> = (0..random.random_range(1..4)).map(|index| format!("{name}.{index}")).collect();
        let texts: Vec<&str> = values.iter().map(String::as_str).collect();
        model.interrupted.clone_from(&values);
        let batch = idempotent(PRODUCER, 0, model.next_sequence, &texts);
        let info = self.log.append_as_leader(batch, 1, AppendOrigin::Client, NOW).map_err(failed)?;
        assert_eq!(info.first_offset, model.acknowledged.len() as Offset);
        model.interrupted.clear();
        model.next_sequence += values.len() as i32;
        model.acknowledged.extend(values);
        Ok(())
    }

    fn check(&self, model: &Model, context: &str) {
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        let all = model.acknowledged.iter().chain(&model.interrupted).cloned();
        let expected: Vec<(Offset, String)> =
            all.enumerate().map(|(offset, value)| (offset as Offset, value)).collect();
        assert_eq!(Some(&*values(&self.log)), expected.get(start as usize..end as usize), "{context}");
    }
}

/// What must hold after a crash and a start.
fn check_after(disk: &SimDisk, model: &Model, crash: Crash, context: &str) -> Broker {
    let broker = Broker::start(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
    broker.check(model, context);
    let (start, end) = (broker.log.log_start_offset(), broker.log.log_end_offset());
    let least = if crash == Crash::Process { model.acknowledged.len() as Offset } else { model.synced };
    assert!(end >= least, "{context}: acknowledged records are gone: {end} < {least}");
    assert!(start >= model.log_start, "{context}: deleted records came back: {start} < {}", model.log_start);
    let kept_from = if crash == Crash::Process { start } else { start.min(model.synced) };
    assert!(kept_from <= model.log_start_max, "{context}: records below {start} are gone");
    broker
}

const STEPS: usize = 90;

fn crash_everywhere(crash_of: impl Fn(u64) -> Crash) {
    let mut moves = 0;
    for seed in seeds(0..3) {
        let run = |disk: &SimDisk, model: &mut Model| {
            Broker::start(disk)?.run(&mut SmallRng::seed_from_u64(seed), model, STEPS)
        };
        let (disk, mut model) = (SimDisk::new(seed), Model::default());
        run(&disk, &mut model).unwrap();
        moves += model.moves;
        for stop_at in 0..disk.operations() {
            let (disk, mut model) = (SimDisk::new(seed), Model::default());
            disk.fail_after(stop_at, Fault::Stop);
            // The last operations may be those whose failure nobody needs to hear of.
            _ = run(&disk, &mut model);
            let crash = crash_of(seed << 32 | stop_at);
            disk.crash(crash);
            let context = format!("seed {seed}, stopped at {stop_at}, {crash:?}");
            // The start is stopped, too.
            for start_stop in [0, 1, 2, 3, 5, 8] {
                let again = disk.fork();
                again.fail_after(start_stop, Fault::Stop);
                _ = Broker::start(&again);
                again.crash(crash);
                check_after(&again, &model, crash, &format!("{context}, start stopped at {start_stop}"));
            }
            // Life goes on, with more moves.
            let mut broker = check_after(&disk, &model, crash, &context);
            let end = broker.log.log_end_offset() as usize;
            let mut all = [&*model.acknowledged, &*model.interrupted].concat();
            all.truncate(end);
            model = Model { acknowledged: all, interrupted: Vec::new(), ..model };
            let sequence = broker.log.active_producers().first().map_or(0, |producer| producer.last_sequence + 1);
            model.next_sequence = sequence;
            let more = broker.run(&mut SmallRng::seed_from_u64(stop_at), &mut model, STEPS / 3);
            more.unwrap_or_else(|error| panic!("{context}: {error}"));
            broker.check(&model, &context);
        }
    }
    assert!(moves > seeds(0..3).count(), "the scenarios move too little");
}

#[test]
fn a_process_that_dies_during_a_move_leaves_the_log_whole_in_one_place() {
    crash_everywhere(|_| Crash::Process);
}

#[test]
fn a_power_cut_during_a_move_leaves_the_log_whole_in_one_place() {
    crash_everywhere(Crash::Power);
}

/// Whatever fails while the copy is written: the log goes on where it was, or is offline because its own disk failed, and a start finds it in one place.
#[test]
fn a_failing_disk_ends_the_move_and_not_the_log() {
    let begin = |disk: &SimDisk| {
        let (mut broker, mut model, mut random) =
            (Broker::start(disk).unwrap(), Model::default(), SmallRng::seed_from_u64(1));
        for step in 0..30 {
            broker.append(&format!("{step}"), &mut random, &mut model).unwrap();
        }
        broker.log.flush(NOW).unwrap();
        model.synced = broker.log.log_end_offset();
        broker.checkpoint(0).unwrap();
        (broker, model, random)
    };
    let copy = |broker: &mut Broker| {
        broker.step_of_move(9)?;
        broker.step_of_move(9)?;
        broker.finish_move()
    };
    let disk = SimDisk::new(0);
    let (mut broker, ..) = begin(&disk);
    let before = disk.operations();
    assert!(copy(&mut broker).unwrap());
    let operations = disk.operations() - before;
    let (mut went_on, mut went_offline) = (0, 0);
    for (fault, at) in [Fault::Broken, Fault::Full, Fault::FullOnce]
        .into_iter()
        .flat_map(|fault| (0..operations).map(move |at| (fault, at)))
    {
        let disk = SimDisk::new(at);
        let (mut broker, mut model, mut random) = begin(&disk);
        disk.fail_after(at, fault);
        let context = format!("{fault:?} at {at}");
        let ended = copy(&mut broker);
        disk.clear_faults();
        // The next start may need the copy of a log that went offline.
        if let Some(future) = broker.future.take().filter(|_| !broker.log.is_offline()) {
            _ = future.replica().discard();
        }
        broker.check(&model, &context);
        if broker.log.is_offline() {
            assert!(matches!(ended, Err(MoveError::Source(_))), "{context}: {ended:?}");
            went_offline += 1;
        } else {
            broker.append("after", &mut random, &mut model).unwrap_or_else(|error| panic!("{context}: {error}"));
            broker.log.flush(NOW).unwrap();
            model.synced = broker.log.log_end_offset();
            went_on += usize::from(ended.is_err());
        }
        drop(broker);
        for crash in [Crash::Process, Crash::Power(at)] {
            let disk = disk.fork();
            disk.crash(crash);
            check_after(&disk, &model, crash, &format!("{context}, then {crash:?}"));
        }
    }
    assert!(went_on > 20 && went_offline < 8, "{went_on} moves ended, {went_offline} logs went offline");
}

/// A log that is cut while it is copied is copied from its beginning.
#[test]
fn what_is_cut_during_a_move_does_not_come_back() {
    let disk = SimDisk::new(3);
    let mut broker = Broker::start(&disk).unwrap();
    for value in 0..40 {
        append(&mut broker.log, &[&format!("old {value}")]);
    }
    broker.step_of_move(1).unwrap();
    broker.step_of_move(1).unwrap();
    broker.log.prepare_truncation(11).unwrap();
    broker.log.truncate_to(11, NOW, Reason::Replication).unwrap();
    for value in 0..40 {
        append(&mut broker.log, &[&format!("new {value}")]);
    }
    let expected = values(&broker.log);
    assert!(!broker.finish_move().unwrap(), "the copy is not the log");
    broker.step_of_move(1).unwrap();
    assert!(broker.finish_move().unwrap());
    assert_eq!(values(&broker.log), expected);
    broker.log.flush(NOW).unwrap();
    drop(broker);
    disk.crash(Crash::Power(1));
    assert_eq!(values(&Broker::start(&disk).unwrap().log), expected);
}

/// Readers hold files of the old log dir while the log moves; new reads come from the new one, and the old files can go.
#[test]
fn readers_go_on_while_the_log_moves() {
    let disk = SimDisk::new(4);
    let mut broker = Broker::start(&disk).unwrap();
    for value in 0..30 {
        append(&mut broker.log, &[&format!("{value}")]);
    }
    let reader = broker.log.reader();
    let plan = reader.read(3, 1000, Offset::MAX, true).unwrap();
    broker.step_of_move(1).unwrap();
    broker.step_of_move(1).unwrap();
    assert!(broker.finish_move().unwrap());
    let range = plan.range.unwrap();
    let mut bytes = vec![0; range.len];
    range.source.read_exact_at(&mut bytes, range.position).unwrap();
    assert_eq!(values_in(&bytes)[0], (3, "3".to_owned()));
    assert_eq!(values_in(&read_bytes(&reader, 0)).len(), 30);
    append(&mut broker.log, &["after"]);
    assert_eq!(reader.log_end_offset(), 31);
    assert!(disk.files().keys().all(|path| !path.starts_with("/a/topic-0")), "the old directory is gone");
}
