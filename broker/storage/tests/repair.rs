//! A repair loses only the damaged batches, and keeps the outcome of every transaction.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{BatchHeader, batches, set_base_offset};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::Offset;
use milena_storage::disk::{Crash, Fault};
use milena_storage::repair::{CorruptLog, Repair};
use milena_storage::{AppendOrigin, Disk as _, Log, LogConfig, SimDisk};

use crate::support::*;

/// A log that was closed cleanly, and what it held.
struct Written {
    disk: SimDisk,
    end_offset: Offset,
    values: Vec<(Offset, String)>,
    committed: Vec<(Offset, String)>,
    /// Each batch with its file and its bytes there.
    batches: Vec<(PathBuf, Range<usize>, BatchHeader)>,
}

fn opener(disk: &SimDisk) -> Opener {
    let config = LogConfig { segment_bytes: 400, index_interval_bytes: 0, ..LogConfig::default() };
    Opener { config, ..Opener::sim(disk) }
}

/// One word for each batch: `p` plain records, `e` the same in a new leader epoch, `d1` data of producer 1, `c1` its
/// commit marker, `a1` its abort marker.
fn write(script: &str) -> Written {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    let mut leader_epoch = 0;
    for word in script.split(' ') {
        let (kind, producer_id) = (&word[..1], word[1..].parse().unwrap_or(-1));
        let marker = |result| EndTransactionMarker { result, coordinator_epoch: 1 }.batch(producer_id, 0, NOW);
        let value = format!("at {}", log.log_end_offset());
        leader_epoch += i32::from(kind == "e");
        let batch = match kind {
            "c" => marker(TransactionResult::Commit),
            "a" => marker(TransactionResult::Abort),
            "d" => {
                let mut builder = BatchBuilder::new().producer(producer_id, 0, 0).transactional(true);
                builder.append(NOW, None, Some(value.as_bytes()), []).build().unwrap()
            }
            _ => batch(NOW, &[&value, "second"]),
        };
        log.append_as_leader(batch, leader_epoch, AppendOrigin::Coordinator, NOW).unwrap();
    }
    let (end_offset, values, committed) = (log.log_end_offset(), values(&log), committed(&mut log));
    log.close(NOW).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();

    let mut all = Vec::new();
    for (path, bytes) in disk.files().into_iter().filter(|(path, _)| is_segment(path)) {
        let mut position = 0;
        for header in headers(&bytes) {
            all.push((path.clone(), position..position + header.size_in_bytes(), header));
            position += header.size_in_bytes();
        }
    }
    Written { disk, end_offset, values, committed, batches: all }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// The records that a consumer with `read_committed` gets.
fn committed(log: &mut Log) -> Vec<(Offset, String)> {
    let end = log.log_end_offset();
    log.on_high_watermark(end);
    let reader = log.reader();
    let aborted = reader.aborted_transactions(0, end).unwrap();
    let mut skipped = BTreeSet::new();
    let mut found = Vec::new();
    let bytes = read_bytes(&reader, 0);
    for batch in batches(&bytes).map(Result::unwrap) {
        let header = batch.header();
        let offsets = header.base_offset..header.next_offset();
        skipped.extend(aborted.iter().filter(|it| offsets.contains(&it.first_offset)).map(|it| it.producer_id));
        if header.attributes.is_control() {
            let mut records = milena_protocol::records::records(batch.record_bytes(), 1);
            if records.next().unwrap().unwrap().key == Some(&[0; 4]) {
                skipped.remove(&header.producer_id);
            }
        } else if !skipped.contains(&header.producer_id) && header.base_offset < reader.last_stable_offset(end) {
            found.extend(values_in(batch.bytes()));
        }
    }
    found
}

impl Written {
    fn inspect(&self, disk: &SimDisk) -> Repair {
        let (dir, known_end_offset) = (opener(disk).dir, self.end_offset);
        CorruptLog { disk: Arc::new(disk.clone()), dir, known_end_offset, is_compacted: false }.inspect().unwrap()
    }

    /// A copy of the disk on which these batches are zeros.
    fn without(&self, lost: &[(PathBuf, Range<usize>, BatchHeader)]) -> SimDisk {
        let disk = self.disk.fork();
        for (path, range, _) in lost {
            let mut bytes = disk.bytes(path).unwrap();
            bytes[range.clone()].fill(0);
            disk.set_bytes(path, &bytes);
        }
        disk
    }

    /// Repairs the log, and checks that exactly these offsets are gone: after a clean start, after a recovery from the
    /// first segment on, and on a follower.
    fn check(&self, disk: &SimDisk, lost: Range<Offset>, case: &str) {
        self.inspect(disk).apply().unwrap();
        assert_eq!(self.inspect(disk).losses().count(), 0, "{case}");

        let clean = Opener { clean_shutdown: true, recovery_point: self.end_offset, ..opener(&disk.fork()) }.open();
        let recovered = opener(disk).open();
        let mut follower = opener(&SimDisk::new(2)).open();
        follower.append_as_follower(&read_bytes(&clean.reader(), 0), NOW).unwrap();
        let rest = |all: &[(Offset, String)]| -> Vec<_> {
            all.iter().filter(|(offset, _)| !lost.contains(offset)).cloned().collect()
        };
        for mut log in [clean, recovered, follower] {
            assert_eq!(log.log_end_offset(), self.end_offset, "{case}");
            assert_eq!(committed(&mut log), rest(&self.committed), "{case}");
            // Only restored markers may stand at lost offsets.
            let mut found = values(&log);
            found.retain(|(offset, value)| !lost.contains(offset) || value.starts_with(['a', 's']));
            assert_eq!(found, rest(&self.values), "{case}");
            for (_, _, header) in &self.batches {
                assert_eq!(log.reader().epoch_for_offset(header.base_offset), Some(header.leader_epoch), "{case}");
            }
        }
    }
}

/// The batch after the zeros had a right checksum and the offset 0, so its records moved there.
#[test]
fn a_batch_whose_offset_is_zeroed_does_not_move() {
    let written = write("p p p p p p p");
    for (path, range, header) in written.batches.iter().filter(|(path, ..)| *path == written.batches[0].0).skip(1) {
        let disk = written.disk.fork();
        let mut bytes = disk.bytes(path).unwrap();
        bytes[..range.start + 8].fill(0);
        disk.set_bytes(path, &bytes);
        written.check(&disk, 0..header.next_offset(), &format!("up to offset {}", header.base_offset));
    }
}

#[test]
fn a_changed_bit_costs_one_batch() {
    let written = write("p p p p p e p");
    assert_eq!(written.inspect(&written.disk).losses().count(), 0);
    let (_, _, last) = written.batches.last().unwrap();
    for (path, range, header) in &written.batches {
        // No check notices another leader epoch, or a higher base offset in the last batch.
        let noticed = |at: &usize| !(12..16).contains(at) && (header != last || !(4..8).contains(at));
        for at in (0..range.len()).filter(noticed) {
            for bit in if at < 12 { 0..8 } else { at % 8..at % 8 + 1 } {
                let disk = written.disk.fork();
                let mut bytes = disk.bytes(path).unwrap();
                bytes[range.start + at] ^= 1 << bit;
                disk.set_bytes(path, &bytes);
                let case = format!("offset {}, byte {at}, bit {bit}", header.base_offset);
                written.check(&disk, header.base_offset..header.next_offset(), &case);
                assert_eq!(disk.bytes(&path.with_extension("damaged")).unwrap(), bytes[range.clone()], "{case}");
            }
        }
    }
}

#[test]
fn transactions_end_as_they_did_when_their_markers_are_lost() {
    let written = write("d1 d2 c1 d1 a2 d2 e a1 d1 c2 d1 c1 d2 d1 a1 d3 a2 d2 c3 d1 e c2 c1 p");
    for count in [1, 2, 3, 7] {
        for lost in written.batches.windows(count) {
            let offsets = lost[0].2.base_offset..lost[count - 1].2.next_offset();
            let disk = written.without(lost);
            assert!(written.inspect(&disk).undecided_producers().is_empty());
            written.check(&disk, offsets.clone(), &format!("{offsets:?}"));
        }
    }
}

/// The abort of a later transaction without records hid the committed record.
#[test]
fn an_abort_without_records_does_not_end_an_earlier_transaction() {
    let inspect = |disk: &SimDisk, recovery_point| {
        let dir = opener(disk).dir;
        let log = CorruptLog { disk: Arc::new(disk.clone()), dir, known_end_offset: 3, is_compacted: false };
        log.inspect_synced(recovery_point).unwrap()
    };
    // The batch at offset 1 is lost. An abort is missing from `.txnindex` above the recovery point, or with its file.
    let cases: [(&str, &[&str], Offset, usize); 4] = [
        ("d1 c1 a1", &[], 3, 1),
        ("d1 d1 a1", &[], 3, 0),
        ("d1 d1 a1", &["txnindex"], 2, 0),
        ("d1 d1 a1", &["txnindex", "timeindex"], 3, 0),
    ];
    for (script, removed, recovery_point, visible) in cases {
        let written = write(script);
        let disk = written.without(&written.batches[1..2]);
        for extension in removed {
            disk.remove_file(&written.batches[0].0.with_extension(extension)).unwrap();
        }
        inspect(&disk, recovery_point).apply().unwrap();
        assert_eq!(committed(&mut opener(&disk).open()).len(), visible, "{script} {removed:?}");
    }
}

#[test]
fn a_transaction_without_a_known_end_stays_open_and_is_reported() {
    let written = write("d1 d2 c1 c2");
    let disk = written.without(&written.batches[2..3]);
    disk.remove_file(&opener(&disk).dir.join(format!("{:020}.snapshot", written.end_offset))).unwrap();
    let repair = written.inspect(&disk);
    assert_eq!(repair.undecided_producers(), [1]);
    repair.apply().unwrap();
    assert!(opener(&disk).open().has_ongoing_transaction(1, 0));
}

#[test]
fn the_offsets_of_a_missing_or_shortened_segment_are_not_used_again() {
    let written = write("p p p p p p e p p p p p");
    let offsets_in = |path: &Path| {
        let headers = headers(&written.disk.bytes(path).unwrap());
        headers[0].base_offset..headers[headers.len() - 1].next_offset()
    };
    let segments: Vec<PathBuf> = written.disk.files().into_keys().filter(|path| is_segment(path)).collect();
    assert_eq!(segments.len(), 3);
    for path in &segments[1..] {
        let disk = written.disk.fork();
        disk.remove_file(path).unwrap();
        written.check(&disk, offsets_in(path), "missing");

        let disk = written.disk.fork();
        disk.set_bytes(path, &disk.bytes(path).unwrap()[..30]);
        written.check(&disk, offsets_in(path), "shortened");
    }
}

#[test]
fn the_holes_of_a_compacted_log_are_no_damage() {
    let written = write("p p p p p p");
    let (path, range, _) = &written.batches[1];
    let mut bytes = written.disk.bytes(path).unwrap();
    bytes.drain(range.clone());
    written.disk.set_bytes(path, &bytes);
    let lost = |is_compacted| {
        let (disk, dir) = (Arc::new(written.disk.clone()), opener(&written.disk).dir);
        let repair = CorruptLog { disk, dir, known_end_offset: 12, is_compacted }.inspect().unwrap();
        repair.losses().map(|loss| (loss.offsets.start, loss.offsets.end)).collect::<Vec<_>>()
    };
    assert_eq!([lost(false), lost(true)], [vec![(2, 4)], vec![]]);
}

#[test]
fn a_power_cut_at_any_step_of_a_repair_loses_nothing_more() {
    let written = write("d1 p p d1 a1 d1 p c1 p");
    let corrupt = written.without(&written.batches[2..6]);
    let lost = written.batches[2].2.base_offset..written.batches[6].2.base_offset;
    for after in 0.. {
        let mut is_done = false;
        for seed in 0..4 {
            let disk = corrupt.fork();
            disk.fail_after(after, Fault::Stop);
            is_done = written.inspect(&disk).apply().is_ok();
            disk.crash(Crash::Power(seed));
            disk.clear_faults();
            written.check(&disk, lost.clone(), &format!("after {after}, seed {seed}"));
        }
        if is_done {
            break;
        }
    }
}

/// The search after a corrupt length found a batch inside a value, and consumers got its record.
#[test]
fn a_batch_inside_a_value_does_not_enter_the_repaired_log() {
    let mut inner = batch(NOW, &["forged"]);
    set_base_offset(&mut inner, 2);
    let mut outer = BatchBuilder::new();
    outer.append(NOW, None, Some(b"outer"), []);
    outer.append(NOW, None, Some(&inner), []);
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    for batch in [batch(NOW, &["first"]), outer.build().unwrap(), batch(NOW, &["last"])] {
        append_batch(&mut log, batch).unwrap();
    }
    log.close(NOW).unwrap();

    let dir = opener(&disk).dir;
    let path = dir.join("00000000000000000000.log");
    let mut bytes = disk.bytes(&path).unwrap();
    bytes[batch(NOW, &["first"]).len() + 8] ^= 1;
    disk.set_bytes(&path, &bytes);
    let log = CorruptLog { disk: Arc::new(disk.clone()), dir, known_end_offset: 4, is_compacted: false };
    log.inspect().unwrap().apply().unwrap();
    assert_eq!(values(&opener(&disk).open()), [(0, "first".to_owned()), (3, "last".to_owned())]);
}

/// Nothing shows which of the two offsets is wrong. The repair kept the first batch, at an offset that it never had.
#[test]
fn a_compacted_log_keeps_neither_of_two_unconfirmed_batches_that_overlap() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk).open();
    for offset in [0, 4, 6, 9] {
        let mut batch = batch(NOW, &["value"]);
        set_base_offset(&mut batch, offset);
        log.append_as_follower(&batch, NOW).unwrap();
    }
    log.close(NOW).unwrap();

    let dir = opener(&disk).dir;
    let path = dir.join("00000000000000000000.log");
    let mut bytes = disk.bytes(&path).unwrap();
    bytes[batch(NOW, &["value"]).len() + 7] ^= 2;
    disk.set_bytes(&path, &bytes);
    let repair = CorruptLog { disk: Arc::new(disk), dir, known_end_offset: 10, is_compacted: true }.inspect().unwrap();
    assert_eq!(repair.losses().map(|loss| (loss.offsets.start, loss.offsets.end)).collect::<Vec<_>>(), [(1, 9)]);
}

/// Only the index shows that the batches between two zeroed ones are not part of a value.
#[test]
fn a_power_cut_keeps_the_index_for_the_next_repair() {
    let written = write("p p p p p");
    let corrupt = written.without(&[written.batches[0].clone(), written.batches[3].clone()]);
    let mut expected = written.values.clone();
    expected.retain(|(offset, _)| ![0, 1, 6, 7].contains(offset));
    for after in 0.. {
        let disk = corrupt.fork();
        disk.fail_after(after, Fault::Stop);
        let is_done = written.inspect(&disk).apply().is_ok();
        disk.crash(Crash::Power(after));
        disk.clear_faults();
        written.inspect(&disk).apply().unwrap();
        assert_eq!(values(&opener(&disk).open()), expected, "after {after}");
        if is_done {
            break;
        }
    }
}

/// The repair dropped all batches between two faults, because no index entry named one of them.
#[test]
fn two_faults_in_a_segment_without_its_index_cost_two_batches() {
    let disk = SimDisk::new(1);
    let mut log = Opener::sim(&disk).open();
    let value = "x".repeat(1_000);
    for _ in 0..20 {
        append_batch(&mut log, batch(NOW, &[&value])).unwrap();
    }
    log.close(NOW).unwrap();

    let dir = Opener::sim(&disk).dir;
    let path = dir.join("00000000000000000000.log");
    let mut bytes = disk.bytes(&path).unwrap();
    let size = bytes.len() / 20;
    for lost in [1, 18] {
        bytes[lost * size..(lost + 1) * size].fill(0);
    }
    disk.set_bytes(&path, &bytes);
    disk.remove_file(&path.with_extension("index")).unwrap();

    let log = CorruptLog { disk: Arc::new(disk), dir, known_end_offset: 20, is_compacted: false };
    let repair = log.inspect().unwrap();
    assert_eq!(repair.losses().map(|loss| loss.offsets.clone()).collect::<Vec<_>>(), [1..2, 18..19]);
}
