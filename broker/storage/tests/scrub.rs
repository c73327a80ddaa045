//! Replicas of one log are compared, damaged, and mended from each other.

mod digests;
mod lost_head;
mod refill;
mod vanished;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{batches, set_base_offset};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, TopicPartition};
use milena_storage::disk::{Crash, Fault};
use milena_storage::scrub::{Aim, ClosedLog, Digest, KeyTable, Method, Question, ScrubError, SegmentRepair};
use milena_storage::{
    AppendOrigin, CleanupPolicy, Disk, Log, LogDir, LogReader, OsDisk, Reason, Replacement, SimDisk, quarantine,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::support::compaction::{clean, committed_entries};
use crate::support::{NOW, Opener, append, append_batch, batch, headers, read_bytes};

const SEEDS: u64 = 60;

struct Replica {
    disk: SimDisk,
    opener: Opener,
    log: Log,
}

impl Replica {
    fn new(segment_bytes: i32, is_compacted: bool) -> Replica {
        let disk = SimDisk::new(1);
        let mut opener = Opener::sim(&disk);
        opener.config.segment_bytes = segment_bytes;
        opener.config.index_interval_bytes = 200;
        opener.config.cleanup_policy = CleanupPolicy { delete: !is_compacted, compact: is_compacted };
        let log = opener.open();
        for dir in ["/", "/data"] {
            disk.sync_dir(Path::new(dir)).unwrap();
        }
        Replica { disk, opener, log }
    }

    /// A replica with the batches of `bytes`, except those that begin in `hole`.
    fn of(bytes: &[u8], segment_bytes: i32, is_compacted: bool, hole: std::ops::Range<Offset>) -> Replica {
        let mut replica = Replica::new(segment_bytes, is_compacted);
        for batch in batches(bytes).flatten().filter(|batch| !hole.contains(&batch.header().base_offset)) {
            replica.log.append_as_follower(batch.bytes(), NOW).unwrap();
        }
        replica.log.flush(NOW).unwrap();
        replica.log.on_high_watermark(replica.log.log_end_offset());
        replica
    }

    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let files = self
            .disk
            .files()
            .into_iter()
            .filter(|(path, bytes)| path.starts_with(&self.opener.dir) && !bytes.is_empty());
        files.map(|(path, _)| path).filter(|path| path.extension().is_some_and(|it| it == suffix)).collect()
    }

    fn change(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.disk.bytes(path).unwrap();
        change(&mut bytes);
        self.disk.set_bytes(path, &bytes);
    }

    fn clean(&mut self) {
        clean(&mut self.log, &self.disk, NOW).unwrap();
    }

    fn digest(&self, method: Method) -> Digest {
        self.log.reader().digest(&question(self.log.log_end_offset(), method), 1_000, &mut |_| true).unwrap()
    }

    fn live_keys(&self) -> Digest {
        self.digest(Method::LiveKeys { end: self.log.log_end_offset(), keyless_from: 0, is_thorough: false })
    }

    /// Returns false if the source cannot help.
    fn repair(&mut self, aim: Aim, source: &Replica) -> Result<bool, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        self.log.close_for_repair(&aim.offsets(), NOW).map_err(|error| text(&error))?;
        let built = build(&self.log.reader(), aim, &self.opener, source).map_err(|error| text(&error))?;
        let Some(mut repair) = built else { return Ok(false) };
        match self.log.repair(&mut repair).inspect_err(|_| repair.abandon()).map_err(|error| text(&error))? {
            Replacement::Done(deletion) => deletion.execute(&self.disk).map(|()| true).map_err(|error| text(&error)),
            Replacement::Outdated => Err("outdated".to_owned()),
        }
    }

    /// Mends all that a check finds, and returns whether it could.
    fn repair_all(&mut self, source: &Replica) -> bool {
        let corruptions = self.digest(Method::Batches).corruptions;
        corruptions.iter().all(|corruption| self.repair(Aim::Corruption(corruption.base_offset), source).unwrap())
    }

    /// Reads a log that a start refuses.
    fn read_refused(&self) -> LogReader {
        assert!(self.opener.try_open().is_err());
        let (dir, is_compacted) = (self.opener.dir.clone(), self.opener.first_dirty_offset.is_some());
        let closed = ClosedLog {
            dir,
            log_start_offset: 0,
            log_end_offset: None,
            is_compacted,
            first_dirty_offset: None,
            stop_offset: None,
        };
        let log_dir =
            LogDir::open(Arc::new(self.disk.clone()), Arc::clone(&self.opener.descriptors), Path::new("/data"));
        log_dir.unwrap().read_closed(&closed).unwrap()
    }

    /// Mends a log that a start refuses, and opens it.
    fn repair_refused(&mut self, aim: Aim, source: &Replica) {
        build(&self.read_refused(), aim, &self.opener, source).unwrap().unwrap().leave_for_start().unwrap();
        self.log = self.opener.open();
    }

    fn reopen(&mut self, crash: Crash) {
        self.opener.recovery_point = self.log.recovery_point();
        self.opener.first_dirty_offset = self.log.reader().first_dirty_offset();
        self.disk.crash(crash);
        self.log = self.opener.open();
        self.log.on_high_watermark(self.log.log_end_offset());
    }

    fn bytes(&self) -> Vec<u8> {
        read_bytes(&self.log.reader(), 0)
    }

    /// What a consumer of committed records makes of the log.
    fn table(&self) -> BTreeMap<String, String> {
        let entries: BTreeMap<_, _> =
            committed_entries(&self.log, 500).into_iter().map(|(_, key, value)| (key, value)).collect();
        entries.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    fn quarantined_bytes(&self) -> u64 {
        quarantine::list(&self.disk, Path::new("/data")).unwrap().iter().map(|entry| entry.bytes).sum()
    }
}

fn question(end: Offset, method: Method) -> Question {
    Question { offsets: 0..end, method, secret: [3, 4] }
}

fn build(reader: &LogReader, aim: Aim, opener: &Opener, source: &Replica) -> Result<Option<SegmentRepair>, ScrubError> {
    let mut repair = SegmentRepair::plan(reader, aim, Arc::new(opener.config.clone()), NOW, &mut |_| true)?;
    while let Some(wanted) = repair.advance(&mut |_| true)? {
        let piece = source.log.reader().piece(&wanted, 0, 300, &mut |_| true)?;
        if piece.end_offset > wanted.offsets.start {
            repair.fill(&piece)?;
        } else if !repair.pass_over() {
            repair.abandon();
            return Ok(None);
        }
    }
    repair.finish(reader, &TopicPartition::new("topic", 0))?;
    Ok(Some(repair))
}

/// Batches with keys, tombstones, and transactions that have all ended, in several leader epochs.
pub(crate) fn history(random: &mut StdRng) -> Vec<u8> {
    let mut log = Replica::new(1 << 20, false).log;
    let (mut open, mut sequences) = ([false; 3], [0; 3]);
    let end = |log: &mut Log, producer: usize, is_abort: bool, epoch: i32| {
        let result = if is_abort { TransactionResult::Abort } else { TransactionResult::Commit };
        let marker = EndTransactionMarker { result, coordinator_epoch: 0 }.batch(producer as i64, 0, NOW);
        log.append_as_leader(marker, epoch, AppendOrigin::PLAIN_MARKER, NOW).unwrap();
    };
    for step in 0..120 {
        let (producer, epoch) = (random.random_range(0..5), step / 40);
        if open.get(producer) == Some(&true) && random.random_bool(0.3) {
            end(&mut log, producer, random.random(), epoch);
            open[producer] = false;
            continue;
        }
        let (mut builder, count) = (BatchBuilder::new(), random.random_range(1..4));
        if let Some(sequence) = sequences.get_mut(producer) {
            builder = builder.producer(producer as i64, 0, *sequence).transactional(true);
            (*sequence, open[producer]) = (*sequence + count, true);
        }
        for _ in 0..count {
            let (key, value) = (format!("key-{}", random.random_range(0..60)), format!("value-{step}"));
            builder.append(
                NOW + i64::from(step),
                Some(key.as_bytes()),
                random.random_bool(0.8).then_some(value.as_bytes()),
                [],
            );
        }
        log.append_as_leader(builder.build().unwrap(), epoch, AppendOrigin::Coordinator, NOW).unwrap();
    }
    (0..3).filter(|producer| open[*producer]).for_each(|producer| end(&mut log, producer, true, 2));
    read_bytes(&log.reader(), 0)
}

fn pair(seed: u64, is_compacted: bool) -> (Replica, Replica, StdRng) {
    let mut random = StdRng::seed_from_u64(seed);
    let bytes = history(&mut random);
    (Replica::of(&bytes, 1_500, is_compacted, 0..0), Replica::of(&bytes, 2_300, is_compacted, 0..0), random)
}

/// Flips a bit, zeroes a block, cuts a file or removes one.
fn corrupt(replica: &Replica, random: &mut StdRng) {
    let kind = random.random_range(0..6);
    let files =
        replica.files(if kind == 5 { ["index", "timeindex", "txnindex"][random.random_range(0..3)] } else { "log" });
    let Some(path) = files.get(random.random_range(0..files.len().max(1))) else { return };
    match kind {
        0 => replica.disk.remove_file(path).unwrap(),
        1 => replica.change(path, |bytes| bytes.truncate(random.random_range(0..bytes.len()))),
        2 => replica.change(path, |bytes| {
            bytes.iter_mut().skip(random.random_range(0..1_000)).take(512).for_each(|it| *it = 0);
        }),
        _ => replica.change(path, |bytes| {
            let position = random.random_range(0..bytes.len());
            bytes[position] ^= 1 << random.random_range(0..8);
        }),
    }
}

/// Mends what no own evidence shows, as `milena verify --prefer` does.
fn prefer(replica: &mut Replica, source: &Replica) {
    assert!(replica.repair(Aim::Replace(0..source.log.log_end_offset()), source).unwrap());
}

pub(crate) fn keyed(key: &str, value: Option<&str>) -> bytes::BytesMut {
    let mut builder = BatchBuilder::new();
    builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), []);
    builder.build().unwrap()
}

/// A zeroed block ended inside the offset of a batch, which no checksum covers. The repair kept that batch at the lower offset, in
/// the place of a committed record.
#[test]
fn a_batch_whose_offset_is_partly_zeroed_is_copied_again() {
    let mut log = Replica::new(1 << 20, false).log;
    for value in ["a", "b", "c", "d", "e", "f"] {
        // With so many records, the last byte of an offset is a lower offset in the same segment.
        append_batch(&mut log, batch(NOW, &[value; 130])).unwrap();
    }
    let bytes = read_bytes(&log.reader(), 0);
    let size = bytes.len() / 6;
    let source = Replica::of(&bytes, 1 << 20, false, 0..0);

    for end in (1..4).flat_map(|index| [index * size + 7, index * size + 8]) {
        let mut replica = Replica::of(&bytes, 4 * size as i32, false, 0..0);
        replica.change(&replica.files("log")[0], |bytes| bytes[..end].fill(0));
        assert!(replica.repair_all(&source), "{end} zeros");
        assert!(replica.bytes() == bytes, "{end} zeros");
    }
}

#[test]
fn every_damage_is_healed_or_shows_as_a_difference() {
    let mut repaired = 0;
    for seed in 0..4 * SEEDS {
        let (mut replica, source, mut random) = pair(seed, false);
        (0..random.random_range(1..3)).for_each(|_| corrupt(&replica, &mut random));
        repaired += usize::from(!replica.digest(Method::Batches).corruptions.is_empty());
        assert!(replica.repair_all(&source), "seed {seed}");
        assert_eq!(replica.digest(Method::Batches).corruptions, [], "seed {seed}");

        // No checksum covers a leader epoch.
        if replica.digest(Method::Batches) != source.digest(Method::Batches) {
            let without_epochs =
                |it: &Replica| headers(&it.bytes()).iter().map(|it| (it.base_offset, it.crc)).collect::<Vec<_>>();
            assert_eq!(without_epochs(&replica), without_epochs(&source), "seed {seed}");
            prefer(&mut replica, &source);
        }
        replica.reopen(Crash::Power(seed));
        assert!(replica.bytes() == source.bytes(), "seed {seed}");
        assert_eq!(replica.digest(Method::Batches).corruptions, [], "seed {seed}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
    }
    assert!(repaired as u64 > 3 * SEEDS, "{repaired}");
}

/// A repair copied an old value from a replica that had lost its tombstone, and the deleted key came back.
#[test]
fn a_compacted_log_takes_no_batch_of_another_replica() {
    let (mut replica, source, _) = pair(1, true);
    replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
    assert!(replica.repair(Aim::Corruption(0), &source).unwrap_err().contains("the log is compacted"));
}

#[test]
fn a_compacted_log_mends_its_indexes_without_a_source() {
    for seed in 0..SEEDS {
        let (mut replica, source, mut random) = pair(seed, true);
        if seed % 2 == 0 {
            replica.clean();
        }
        let path = replica.files(["index", "timeindex", "txnindex"][seed as usize % 3]).swap_remove(0);
        // A position, a timestamp or a producer. A wrong last offset would look like a segment that has lost its end.
        replica.change(&path, |bytes| bytes[7] ^= 1 << random.random_range(0..8));
        assert_ne!(replica.live_keys().corruptions, [], "seed {seed}");
        assert!(replica.repair_all(&Replica::new(1_000, true)), "seed {seed}");

        assert_eq!(replica.live_keys().corruptions, [], "seed {seed}");
        replica.reopen(Crash::Process);
        assert_eq!(replica.table(), source.table(), "seed {seed}");
        assert_eq!(replica.live_keys().sums, source.live_keys().sums, "seed {seed}");
    }
}

#[test]
fn two_replicas_with_damage_in_neighbouring_batches_mend_each_other() {
    let mut log = Replica::new(1 << 20, false).log;
    (0..30).for_each(|_| _ = append(&mut log, &["one", "two"]));
    let (bytes, size) = (read_bytes(&log.reader(), 0), batch(NOW, &["one", "two"]).len());
    // The offset, the length, the checksum and a record.
    for (first, second) in [(7, 70), (10, 70), (70, 10), (18, 18), (6, 10)] {
        let (mut one, mut other) =
            (Replica::of(&bytes, 1 << 20, false, 0..0), Replica::of(&bytes, 1 << 20, false, 0..0));
        one.change(&one.files("log")[0], |bytes| bytes[10 * size + first] ^= 4);
        other.change(&other.files("log")[0], |bytes| bytes[11 * size + second] ^= 4);

        assert!(one.repair_all(&other) && other.repair_all(&one), "{first} {second}");
        assert!(one.bytes() == bytes && other.bytes() == bytes);
        assert_eq!((one.quarantined_bytes(), other.quarantined_bytes()), (size as u64, size as u64));
    }
}

#[test]
fn damage_without_a_good_copy_changes_nothing() {
    let (mut one, other, _) = pair(1, false);
    for replica in [&one, &other] {
        replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
    }
    let before = one.disk.files();
    assert!(!one.repair_all(&other));
    assert!(one.disk.files() == before);
}

#[test]
fn a_replica_with_another_history_is_no_source() {
    let (mut replica, mut other) = (Replica::new(1 << 20, false), Replica::new(1 << 20, false));
    for _ in 0..3 {
        replica.log.append_as_leader(batch(NOW, &["ours"]), 1, AppendOrigin::Client, NOW).unwrap();
        other.log.append_as_leader(batch(NOW, &["lost"]), 2, AppendOrigin::Client, NOW).unwrap();
    }
    replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
    assert!(!replica.repair_all(&other));
}

#[test]
fn a_batch_inside_a_value_does_not_enter_the_log() {
    let mut inner = batch(NOW, &["forged"]);
    set_base_offset(&mut inner, 1);
    let mut outer = BatchBuilder::new();
    outer.append(NOW, None, Some(&inner), []);
    let mut source = Replica::new(1 << 20, false);
    for batch in [batch(NOW, &["first"]), outer.build().unwrap(), batch(NOW, &["last"])] {
        append_batch(&mut source.log, batch).unwrap();
    }

    let mut replica = Replica::of(&source.bytes(), 1 << 20, false, 0..0);
    replica.change(&replica.files("log")[0], |bytes| bytes[batch(NOW, &["first"]).len() + 8] ^= 1);
    assert!(replica.repair_all(&source));
    assert!(replica.bytes() == source.bytes());
}

#[test]
fn a_hole_is_filled_with_its_aborted_transactions() {
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let (bytes, start) = (history(&mut random), random.random_range(1..100));
        let source = Replica::of(&bytes, 2_300, false, 0..0);
        let mut replica = Replica::of(&bytes, 1_500, false, start..start + random.random_range(4..60));
        for offset in replica.digest(Method::Batches).gaps {
            assert!(replica.repair(Aim::Gaps(offset), &source).unwrap(), "seed {seed}");
        }
        assert!(replica.repair_all(&source), "seed {seed}");

        assert_eq!(replica.digest(Method::Batches).corruptions, [], "seed {seed}");
        assert!(replica.bytes() == source.bytes(), "seed {seed}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
        assert_eq!(replica.quarantined_bytes(), 0);
        replica.reopen(Crash::Process);
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
    }
}

#[test]
fn a_crash_at_any_step_of_a_mending_loses_nothing() {
    for operation in 0.. {
        let (mut replica, source, _) = pair(1, false);
        // The first segment gets the batches of three, which need new segments.
        for path in &replica.files("log")[1..3] {
            replica.disk.remove_file(path).unwrap();
        }
        replica.disk.sync_dir(&replica.opener.dir).unwrap();
        replica.reopen(Crash::Process);
        replica.log.flush(NOW).unwrap();

        replica.disk.fail_after(operation, Fault::Stop);
        let is_done = replica.repair(Aim::Corruption(0), &source).is_ok();
        replica.reopen(Crash::Power(operation));
        assert!(replica.repair_all(&source), "operation {operation}");
        assert!(replica.bytes() == source.bytes(), "operation {operation}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "operation {operation}");
        if is_done {
            return assert!(operation > 20);
        }
    }
}

#[test]
fn a_log_that_a_start_refuses_is_mended_for_the_next_one() {
    let (mut replica, source, _) = pair(1, false);
    let (last, end) = (replica.files("log").pop().unwrap(), replica.log.log_end_offset());
    replica.change(&last, |bytes| {
        bytes[65] ^= 1;
        bytes.extend_from_slice(b"a torn tail");
    });
    replica.opener.recovery_point = end;
    replica.disk.crash(Crash::Process);

    replica.repair_refused(Aim::Refused(end - 1, end), &source);
    assert!(replica.bytes() == source.bytes());
}

/// The unknown end of the last segment made the hole before it look like a wide gap, and the replica stayed offline.
#[test]
fn a_refused_log_gets_back_the_segment_before_its_last_one() {
    let (mut replica, source, _) = pair(1, false);
    let (files, end) = (replica.files("log"), replica.log.log_end_offset());
    replica.disk.remove_file(&files[files.len() - 2]).unwrap();
    replica.opener.recovery_point = replica.log.reader().segment_around(end).start - 1;
    replica.disk.crash(Crash::Process);

    let digest = replica.read_refused().digest(&question(end, Method::Batches), 1_000, &mut |_| true).unwrap();
    let [corruption] = &digest.corruptions[..] else { panic!("{:?}", digest.corruptions) };
    replica.repair_refused(Aim::Refused(corruption.base_offset, replica.opener.recovery_point), &source);
    assert!(replica.log.log_end_offset() >= replica.opener.recovery_point);
    assert!(source.bytes().starts_with(&replica.bytes()));
}

#[test]
fn an_error_at_any_step_of_a_mending_loses_nothing() {
    for operation in 0.. {
        let (mut replica, source, _) = pair(1, false);
        replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
        replica.disk.fail_after(operation, Fault::Broken);
        let is_done = replica.repair(Aim::Corruption(0), &source).is_ok();
        replica.disk.clear_faults();
        replica.reopen(Crash::Process);
        assert!(replica.repair_all(&source), "operation {operation}");
        assert!(replica.bytes() == source.bytes(), "operation {operation}");
        if is_done && operation > 60 {
            return;
        }
    }
}

#[test]
fn a_lost_marker_among_deleted_records_opens_no_transaction() {
    let mut log = Replica::new(1 << 20, false).log;
    let mut builder = BatchBuilder::new().producer(7, 0, 0).transactional(true);
    builder.append(NOW, None, Some(b"committed"), []);
    log.append_as_leader(builder.build().unwrap(), 0, AppendOrigin::Coordinator, NOW).unwrap();
    let marker = EndTransactionMarker { result: TransactionResult::Commit, coordinator_epoch: 0 }.batch(7, 0, NOW);
    log.append_as_leader(marker, 0, AppendOrigin::PLAIN_MARKER, NOW).unwrap();
    (0..30).for_each(|_| _ = append(&mut log, &["later"]));
    let bytes = read_bytes(&log.reader(), 0);

    let [mut replica, source] = [500, 700].map(|segment_bytes| Replica::of(&bytes, segment_bytes, false, 0..0));
    replica.log.increment_log_start_offset(3, Reason::Replication).unwrap();
    let marker_position = batches(&bytes).flatten().next().unwrap().bytes().len();
    replica.change(&replica.files("log")[0], |bytes| bytes[marker_position + 65] ^= 1);
    assert!(replica.repair(Aim::Corruption(0), &source).unwrap());
    assert_eq!(replica.log.reader().last_stable_offset(32), 32);
    replica.reopen(Crash::Process);
    assert_eq!(replica.log.reader().last_stable_offset(32), 32);
}
