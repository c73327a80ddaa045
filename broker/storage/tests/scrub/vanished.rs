//! An index without its `.log` shows that a compacted log has lost a segment. No work of the log itself leaves such an index.

use milena_protocol::types::Timestamp;
use milena_storage::LogConfig;

use super::*;

const NONE: [Offset; 0] = [];

/// Removes the second segment's files with these extensions while the log is closed. Returns its base offset.
fn lose_second_segment(replica: &mut Replica, extensions: &[&str]) -> Offset {
    let path = replica.files("log").swap_remove(1);
    for extension in extensions {
        _ = replica.disk.remove_file(&path.with_extension(extension));
    }
    replica.disk.sync_dir(&replica.opener.dir).unwrap();
    replica.reopen(Crash::Process);
    path.file_stem().unwrap().to_str().unwrap().parse().unwrap()
}

/// The segments after which the startup and a scrub find a loss.
fn findings(replica: &Replica) -> [Vec<Offset>; 2] {
    let offsets = replica.log.log_start_offset()..replica.log.log_end_offset();
    let question = Question { offsets, ..question(0, Method::Batches) };
    let corruptions = replica.log.reader().digest(&question, 1, &mut |_| true).unwrap().corruptions;
    [replica.log.reader().before_vanished(), corruptions.iter().map(|it| it.base_offset).collect()]
}

/// The startup removed the indexes without a warning, and groups lacked their offsets.
#[test]
fn a_vanished_segment_is_noticed_by_every_startup_until_it_is_given_up() {
    for extensions in [&["log"][..], &["log", "index", "timeindex", "txnindex"]] {
        let (mut replica, ..) = pair(1, true);
        let base_offset = lose_second_segment(&mut replica, extensions);
        if extensions.len() > 1 {
            replica.log.note_vanished(0).unwrap();
            assert_eq!(findings(&replica), [NONE; 2], "the first segment is there, and no index shows the loss");
            replica.log.note_vanished(base_offset).unwrap();
        }
        for seed in 0..3 {
            assert_eq!(findings(&replica), [[0]; 2]);
            replica.reopen(Crash::Power(seed));
        }

        replica.log.give_up_vanished().unwrap();
        assert_eq!(findings(&replica), [NONE; 2]);
        replica.reopen(Crash::Power(4));
        assert_eq!(findings(&replica), [NONE; 2]);
    }
}

/// A hole of 2^31 offsets may be the work of an old cleaner, so the scrub overruled the index that showed the loss.
#[test]
fn a_vanished_segment_is_noticed_after_a_wide_gap() {
    let at = |offset: Offset| [&offset.to_be_bytes()[..], &keyed("key", Some("value"))[8..]].concat();
    let mut replica = Replica::of(&[0, 1 << 32, (1 << 32) + 1, (1 << 32) + 2].map(at).concat(), 100, true, 0..0);
    let base_offset = lose_second_segment(&mut replica, &["log"]);
    assert_eq!(replica.log.reader().vanished(), std::slice::from_ref(&(base_offset..base_offset + 1)));
    // An empty segment bridges the gap.
    assert_eq!(findings(&replica), [[1]; 2]);
}

/// After a kill, the checkpoint is older than the segment. Recovery took the hole for the work of compaction.
#[test]
fn a_vanished_segment_above_the_recovery_point_is_noticed_or_ends_the_log() {
    for (recovery_point, first_dirty_offset) in [(0, None), (1, Some(0)), (1, None)] {
        let (mut replica, ..) = pair(1, true);
        let path = replica.files("log").swap_remove(1);
        replica.disk.remove_file(&path).unwrap();
        replica.disk.crash(Crash::Process);
        (replica.opener.recovery_point, replica.opener.first_dirty_offset) = (recovery_point, first_dirty_offset);
        replica.log = replica.opener.open();

        let is_cut = replica.files("log").len() == 1;
        assert_eq!(is_cut, (recovery_point, first_dirty_offset) == (1, None));
        assert_eq!(replica.log.reader().before_vanished().is_empty(), is_cut);
        assert_eq!(replica.disk.exists(&path.with_extension("index")).unwrap(), !is_cut);
    }
}

#[test]
fn a_vanished_segment_is_no_loss_once_its_offsets_are_deleted() {
    let (mut replica, ..) = pair(1, true);
    let base_offset = lose_second_segment(&mut replica, &["log"]);
    let end = replica.log.log_end_offset();
    let next = replica.log.reader().segment_around(base_offset).end;
    replica.log.delete_records(next, end, Reason::DeleteRecords).unwrap();
    assert_eq!(findings(&replica), [NONE; 2]);
}

/// The finding outlived the truncation, and named a sound segment.
#[test]
fn a_truncation_below_a_vanished_segment_ends_the_finding() {
    let (mut replica, source, _) = pair(1, true);
    let base_offset = lose_second_segment(&mut replica, &["log"]);
    replica.log.prepare_truncation(base_offset - 1).unwrap();
    replica.log.truncate_to(base_offset - 1, NOW, Reason::Replication).unwrap();

    // The leader has compacted these offsets meanwhile.
    replica.log.roll(NOW).unwrap();
    let end = replica.log.log_end_offset();
    for batch in batches(&source.bytes()).flatten() {
        let offset = batch.header().base_offset;
        if offset > base_offset + 5 {
            replica.log.append_as_follower(batch.bytes(), NOW).unwrap();
        }
    }
    assert!(end < base_offset);
    replica.log.flush(NOW).unwrap();
    assert_eq!(findings(&replica), [NONE; 2]);
    assert!(!replica.disk.exists(&replica.opener.dir.join(format!("{base_offset:020}.index"))).unwrap());
}

/// Runs `work` with a fault at each disk operation. `recovery_point` is what the caller has checkpointed before.
fn check_no_false_finding(recovery_point: Option<Offset>, work: impl Fn(&mut Replica) -> bool) {
    // Most of the middle segments are replaced by later records, so compaction leaves holes at their base offsets.
    let mut log = Replica::new(1 << 20, true).log;
    for index in 0..24 {
        let key = if index % 12 == 0 { format!("only-{index}") } else { "often".to_owned() };
        append_batch(&mut log, keyed(&key, Some("value"))).unwrap();
    }
    let bytes = read_bytes(&log.reader(), 0);

    for fault in [Fault::Stop, Fault::Broken, Fault::Full] {
        for after in 0.. {
            let mut replica = Replica::of(&bytes, 250, true, 0..0);
            replica.log.set_config(Arc::new(LogConfig { segment_bytes: 1_000, ..replica.opener.config.clone() }));
            replica.opener.recovery_point = recovery_point.unwrap_or(replica.log.recovery_point());
            let fault_at = replica.disk.operations() + after;
            replica.disk.fail_after(after, fault);
            let is_done = work(&mut replica);

            for crash in [Crash::Process].into_iter().chain((0..6).map(|seed| Crash::Power(after * 6 + seed))) {
                let disk = replica.disk.fork();
                disk.crash(crash);
                let opener = Opener { disk: Arc::new(disk.clone()), ..replica.opener.clone() };
                let context = format!("{fault:?} after {after}, {crash:?}");

                // The first startup is stopped, too.
                disk.fail_after(after % 16, Fault::Stop);
                _ = opener.try_open();
                disk.crash(crash);
                for _ in 0..2 {
                    let (log, _) = opener.try_open().unwrap_or_else(|error| panic!("{context}: {error}"));
                    assert_eq!(log.reader().before_vanished(), NONE, "{context}: {:?}", disk.files().keys());
                    disk.crash(crash);
                }
            }
            if replica.disk.operations() <= fault_at && is_done {
                assert!(after > 8, "the work has changed the log");
                break;
            }
        }
    }
}

#[test]
fn no_fault_during_compaction_looks_like_a_vanished_segment() {
    check_no_false_finding(None, |replica| clean(&mut replica.log, &replica.disk, NOW).is_ok());
}

#[test]
fn no_fault_during_retention_looks_like_a_vanished_segment() {
    check_no_false_finding(None, |replica| {
        replica.log.delete_records(13, 24, Reason::DeleteRecords).is_ok()
            && replica.log.run_retention(Timestamp::MAX, 24).is_ok()
    });
}

#[test]
fn no_fault_during_a_truncation_looks_like_a_vanished_segment() {
    for truncate in [Log::truncate_to, Log::truncate_and_quarantine] {
        check_no_false_finding(Some(13), |replica| {
            replica.log.prepare_truncation(13).is_ok()
                && truncate(&mut replica.log, 13, NOW, Reason::Replication).is_ok()
        });
    }
}
