//! Replicas of one log are compared, damaged, and mended from each other.

mod lost_head;
mod vanished;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{batches, set_base_offset};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{Offset, TopicPartition};
use milena_storage::disk::{Crash, Fault};
use milena_storage::scrub::{Aim, ClosedLog, Digest, KeyTable, Mending, Method, Question, ScrubError};
use milena_storage::{
    AppendOrigin, CleanupPolicy, Disk, Log, LogDir, LogReader, OsDisk, Reason, Replacement, SimDisk, aside,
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
    fn mend(&mut self, aim: Aim, source: &Replica) -> Result<bool, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        self.log.close_for_mending(&aim.offsets(), NOW).map_err(|error| text(&error))?;
        let built = build(&self.log.reader(), aim, &self.opener, source).map_err(|error| text(&error))?;
        let Some(mut mending) = built else { return Ok(false) };
        match self.log.mend(&mut mending).inspect_err(|_| mending.abandon()).map_err(|error| text(&error))? {
            Replacement::Done(deletion) => deletion.execute(&self.disk).map(|()| true).map_err(|error| text(&error)),
            Replacement::Outdated => Err("outdated".to_owned()),
        }
    }

    /// Mends all that a check finds, and returns whether it could.
    fn heal(&mut self, source: &Replica) -> bool {
        let damage = self.digest(Method::Batches).damage;
        damage.iter().all(|damage| self.mend(Aim::Damage(damage.base_offset), source).unwrap())
    }

    /// Mends a log that a start refuses, and opens it.
    fn mend_refused(&mut self, aim: Aim, source: &Replica) {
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
        let reader = log_dir.unwrap().read_closed(&closed).unwrap();
        build(&reader, aim, &self.opener, source).unwrap().unwrap().leave_for_start().unwrap();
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

    fn aside_bytes(&self) -> u64 {
        aside::list(&self.disk, Path::new("/data")).unwrap().iter().map(|aside| aside.bytes).sum()
    }
}

fn question(end: Offset, method: Method) -> Question {
    Question { offsets: 0..end, method, secret: [3, 4] }
}

fn build(reader: &LogReader, aim: Aim, opener: &Opener, source: &Replica) -> Result<Option<Mending>, ScrubError> {
    let mut mending = Mending::plan(reader, aim, Arc::new(opener.config.clone()), NOW, &mut |_| true)?;
    while let Some(wanted) = mending.advance(&mut |_| true)? {
        let piece = source.log.reader().piece(&wanted, 0, 300, &mut |_| true)?;
        if piece.end_offset > wanted.offsets.start {
            mending.fill(&piece)?;
        } else if !mending.pass_over() {
            mending.abandon();
            return Ok(None);
        }
    }
    mending.finish(reader, &TopicPartition::new("topic", 0))?;
    Ok(Some(mending))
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
fn damage(replica: &Replica, random: &mut StdRng) {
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
            let place = random.random_range(0..bytes.len());
            bytes[place] ^= 1 << random.random_range(0..8);
        }),
    }
}

/// Mends what no own evidence shows, as `milena verify --prefer` does.
fn prefer(replica: &mut Replica, source: &Replica) {
    assert!(replica.mend(Aim::Replace(0..source.log.log_end_offset()), source).unwrap());
}

#[test]
fn replicas_with_other_segments_have_equal_digests() {
    let (one, other, _) = pair(1, false);
    assert_ne!(one.log.segments(), other.log.segments());
    assert_eq!(one.digest(Method::Batches), other.digest(Method::Batches));
    assert_eq!(one.digest(Method::Batches).damage, []);
}

#[test]
fn a_difference_names_its_offsets() {
    let bytes = history(&mut StdRng::seed_from_u64(1));
    let (whole, holed) = (Replica::of(&bytes, 1_500, false, 0..0), Replica::of(&bytes, 1_500, false, 50..60));
    let lost: Vec<_> = headers(&bytes).into_iter().filter(|header| (50..60).contains(&header.base_offset)).collect();

    let question = question(whole.log.log_end_offset(), Method::Batches);
    let ranges = question.differences(&whole.digest(Method::Batches), &holed.digest(Method::Batches));
    let offsets: Vec<Offset> = ranges.into_iter().flatten().collect();
    assert_eq!(offsets, lost.iter().map(milena_protocol::BatchHeader::last_offset).collect::<Vec<_>>());
}

#[test]
fn compaction_does_not_change_the_live_keys() {
    for seed in 0..SEEDS {
        let (mut cleaned, other, _) = pair(seed, true);
        cleaned.clean();
        assert_ne!(cleaned.digest(Method::Batches).sums, other.digest(Method::Batches).sums);
        assert_eq!(cleaned.live_keys().sums, other.live_keys().sums, "seed {seed}");

        // Now the tombstones and the markers go.
        append_batch(&mut cleaned.log, keyed("last", Some("value"))).unwrap();
        cleaned.log.roll(NOW).unwrap();
        cleaned.log.flush(NOW).unwrap();
        clean(&mut cleaned.log, &cleaned.disk, NOW + (1 << 40)).unwrap();
        let mut other = other;
        append_batch(&mut other.log, keyed("last", Some("value"))).unwrap();
        assert_eq!(cleaned.live_keys().damage, [], "seed {seed}");
        assert_eq!(cleaned.live_keys().sums, other.live_keys().sums, "seed {seed}");
    }
}

pub(crate) fn keyed(key: &str, value: Option<&str>) -> bytes::BytesMut {
    let mut builder = BatchBuilder::new();
    builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), []);
    builder.build().unwrap()
}

#[test]
fn keys_that_do_not_fit_into_memory_give_the_same_digest() {
    let (mut replica, ..) = pair(1, true);
    replica.clean();
    let end = replica.log.log_end_offset();
    for is_thorough in [false, true] {
        let question = question(end, Method::LiveKeys { end, keyless_from: 0, is_thorough });
        assert_eq!(replica.log.reader().digest(&question, 3, &mut |_| true).unwrap().sums, replica.live_keys().sums);
    }
}

/// With more keys than the table held, each class of keys took another pass over the log.
#[test]
fn keys_that_do_not_fit_into_memory_take_no_further_pass() {
    let mut replica = Replica::new(50_000, true);
    for index in 0..6_000 {
        let value = format!("{index}");
        let batch = keyed(&format!("key-{}", index * 7 % 4_000), (index % 9 > 0).then_some(&value));
        append_batch(&mut replica.log, batch).unwrap();
        if index == 3_000 {
            replica.log.flush(NOW).unwrap();
            replica.clean();
        }
    }
    let (reader, files) = (replica.log.reader(), replica.disk.files().into_keys().collect::<Vec<_>>());

    for is_thorough in [false, true] {
        let question = question(6_000, Method::LiveKeys { end: 6_000, keyless_from: 0, is_thorough });
        let in_memory = reader.digest(&question, 10_000, &mut |_| true).unwrap();
        // The longest runs need more than one read of the merge.
        for keys_max in [1, 40, 1_500] {
            let mut read = 0;
            let mut count = |bytes| {
                read += bytes as u64;
                true
            };
            assert_eq!(reader.digest(&question, keys_max, &mut count).unwrap(), in_memory, "{keys_max}");
            let size = reader.size_in_bytes();
            assert!((size..size * 3 / 2).contains(&read), "{read} of {size} bytes with {keys_max} keys in memory");
        }
    }
    assert_eq!(replica.disk.files().into_keys().collect::<Vec<_>>(), files);
}

#[test]
fn a_full_disk_fails_only_a_digest_that_needs_a_file() {
    let (replica, ..) = pair(1, true);
    let end = replica.log.log_end_offset();
    let question = question(end, Method::LiveKeys { end, keyless_from: 0, is_thorough: true });
    replica.disk.fail_after(0, Fault::FullOfData);
    assert!(matches!(replica.log.reader().digest(&question, 3, &mut |_| true), Err(ScrubError::Read(_))));
    assert_eq!(replica.live_keys().damage, []);
}

#[test]
fn a_missing_tombstone_is_a_difference() {
    let mut leader = Replica::new(1_000, true);
    for (key, value) in [("a", Some("1")), ("a", None), ("b", Some("2"))] {
        append_batch(&mut leader.log, keyed(key, value)).unwrap();
    }
    let follower = Replica::of(&leader.bytes(), 1_000, true, 1..2);
    assert_eq!(
        question(3, Method::Batches).differences(&leader.live_keys(), &follower.live_keys()),
        std::slice::from_ref(&(0..1))
    );
}

#[test]
fn a_log_that_was_compacted_beyond_the_question_is_not_seen() {
    let (mut replica, ..) = pair(1, true);
    replica.clean();
    let question = question(10, Method::LiveKeys { end: 10, keyless_from: 0, is_thorough: true });
    assert!(matches!(replica.log.reader().digest(&question, 100, &mut |_| true), Err(ScrubError::Changed)));
}

#[test]
fn a_truncation_during_a_scrub_is_no_damage() {
    let (mut replica, ..) = pair(1, false);
    let (reader, question) = (replica.log.reader(), question(replica.log.log_end_offset(), Method::Batches));
    let mut pace = |_| replica.log.truncate_to(20, NOW, Reason::Replication).is_ok();
    assert!(matches!(reader.digest(&question, 1, &mut pace), Err(ScrubError::Changed)));
}

#[test]
fn every_damage_is_healed_or_shows_as_a_difference() {
    let mut healed = 0;
    for seed in 0..4 * SEEDS {
        let (mut replica, source, mut random) = pair(seed, false);
        (0..random.random_range(1..3)).for_each(|_| damage(&replica, &mut random));
        healed += usize::from(!replica.digest(Method::Batches).damage.is_empty());
        assert!(replica.heal(&source), "seed {seed}");
        assert_eq!(replica.digest(Method::Batches).damage, [], "seed {seed}");

        // No checksum covers a leader epoch.
        if replica.digest(Method::Batches) != source.digest(Method::Batches) {
            let without_epochs =
                |it: &Replica| headers(&it.bytes()).iter().map(|it| (it.base_offset, it.crc)).collect::<Vec<_>>();
            assert_eq!(without_epochs(&replica), without_epochs(&source), "seed {seed}");
            prefer(&mut replica, &source);
        }
        replica.reopen(Crash::Power(seed));
        assert!(replica.bytes() == source.bytes(), "seed {seed}");
        assert_eq!(replica.digest(Method::Batches).damage, [], "seed {seed}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
    }
    assert!(healed as u64 > 3 * SEEDS, "{healed}");
}

/// A repair copied an old value from a replica that had lost its tombstone, and the deleted key came back.
#[test]
fn a_compacted_log_takes_no_batch_of_another_replica() {
    let (mut replica, source, _) = pair(1, true);
    replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
    assert!(replica.mend(Aim::Damage(0), &source).unwrap_err().contains("the log is compacted"));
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
        assert_ne!(replica.live_keys().damage, [], "seed {seed}");
        assert!(replica.heal(&Replica::new(1_000, true)), "seed {seed}");

        assert_eq!(replica.live_keys().damage, [], "seed {seed}");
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

        assert!(one.heal(&other) && other.heal(&one), "{first} {second}");
        assert!(one.bytes() == bytes && other.bytes() == bytes);
        assert_eq!((one.aside_bytes(), other.aside_bytes()), (size as u64, size as u64));
    }
}

#[test]
fn damage_without_a_good_copy_changes_nothing() {
    let (mut one, other, _) = pair(1, false);
    for replica in [&one, &other] {
        replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
    }
    let before = one.disk.files();
    assert!(!one.heal(&other));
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
    assert!(!replica.heal(&other));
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
    assert!(replica.heal(&source));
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
            assert!(replica.mend(Aim::Gaps(offset), &source).unwrap(), "seed {seed}");
        }
        assert!(replica.heal(&source), "seed {seed}");

        assert_eq!(replica.digest(Method::Batches).damage, [], "seed {seed}");
        assert!(replica.bytes() == source.bytes(), "seed {seed}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "seed {seed}");
        assert_eq!(replica.aside_bytes(), 0);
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
        let is_done = replica.mend(Aim::Damage(0), &source).is_ok();
        replica.reopen(Crash::Power(operation));
        assert!(replica.heal(&source), "operation {operation}");
        assert!(replica.bytes() == source.bytes(), "operation {operation}");
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "operation {operation}");
        if is_done {
            return assert!(operation > 20);
        }
    }
}

#[test]
fn keys_that_a_longer_log_has_replaced_do_not_count() {
    let mut new = Replica::new(1_000, true);
    for (key, value) in
        [("a", Some("1")), ("b", Some("1")), ("c", Some("1")), ("a", Some("2")), ("b", None), ("d", Some("1"))]
    {
        append_batch(&mut new.log, keyed(key, value)).unwrap();
    }
    let (old, lacking) = (Replica::of(&new.bytes(), 1_000, true, 3..6), Replica::of(&new.bytes(), 1_000, true, 2..3));
    let live = |end| question(3, Method::LiveKeys { end, keyless_from: 0, is_thorough: true });
    let digest =
        |replica: &Replica, question: &Question| replica.log.reader().digest(question, 9, &mut |_| true).unwrap();

    let replaced = digest(&new, &Question { offsets: 3..6, ..question(0, Method::Keys) }).keys;
    for keys_max in [1, 9] {
        let mut table = KeyTable::new(&old.log.reader(), keys_max, 1);
        table.replace(replaced.iter().copied()).unwrap();
        let of_old = old.log.reader().digest_with(&live(3), table, &mut |_| true).unwrap();
        assert_eq!((replaced.len(), &of_old.sums), (3, &digest(&new, &live(6)).sums));
        assert_eq!(live(3).differences(&of_old, &digest(&lacking, &live(6))), std::slice::from_ref(&(2..3)));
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

    replica.mend_refused(Aim::Refused(end - 1, end), &source);
    assert!(replica.bytes() == source.bytes());
}

#[test]
fn an_error_at_any_step_of_a_mending_loses_nothing() {
    for operation in 0.. {
        let (mut replica, source, _) = pair(1, false);
        replica.change(&replica.files("log")[0], |bytes| bytes[65] ^= 1);
        replica.disk.fail_after(operation, Fault::Broken);
        let is_done = replica.mend(Aim::Damage(0), &source).is_ok();
        replica.disk.heal();
        replica.reopen(Crash::Process);
        assert!(replica.heal(&source), "operation {operation}");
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
    assert!(replica.mend(Aim::Damage(0), &source).unwrap());
    assert_eq!(replica.log.reader().last_stable_offset(32), 32);
    replica.reopen(Crash::Process);
    assert_eq!(replica.log.reader().last_stable_offset(32), 32);
}

#[test]
fn a_real_disk_is_read_past_the_page_cache_at_any_length() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Opener::on(Arc::new(OsDisk), &dir.path().join("topic-0")).open();
    let value = "x".repeat(300_001);
    (0..8).for_each(|_| _ = append(&mut log, &[&value]));
    log.roll(NOW).unwrap();
    let damage = |log: &Log| log.reader().digest(&question(8, Method::Batches), 1, &mut |_| true).unwrap().damage;
    assert_eq!(damage(&log), []);

    let file =
        OsDisk.open(&dir.path().join("topic-0/00000000000000000000.log"), milena_storage::disk::Open::Write).unwrap();
    file.write_all_at(b"y", 2_400_000).unwrap();
    assert!(damage(&log)[0].reason.contains("wrong checksum"));
}
