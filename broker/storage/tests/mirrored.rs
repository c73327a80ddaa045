//! The log of a mirrored partition: the source's batches, their gaps and epochs, and its producers after the stop.

use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::legacy::{Magic, MessageSetBuilder};
use milena_protocol::record_batch::{set_base_offset, set_leader_epoch};
use milena_protocol::records::BatchBuilder;
use milena_protocol::types::{LeaderEpoch, Offset, ProducerId};
use milena_storage::disk::{Crash, Fault};
use milena_storage::{AppendError, Disk as _, Log, LogConfig, MirrorPhase, Reason, Replicated, SimDisk, snapshot};

use crate::support::*;

const SOURCE_EPOCH: LeaderEpoch = 57;

fn opener(disk: &SimDisk, mirror: MirrorPhase) -> Opener {
    let config = LogConfig { segment_bytes: 200, mirror, ..LogConfig::default() };
    Opener { config, ..Opener::sim(disk) }
}

/// A batch as the source has it.
fn at(offset: Offset, mut batch: BytesMut) -> Vec<u8> {
    set_base_offset(&mut batch, offset);
    set_leader_epoch(&mut batch, SOURCE_EPOCH);
    batch.to_vec()
}

fn copy(log: &mut Log, leader_epoch: LeaderEpoch, mut records: Vec<u8>) -> Result<Offset, AppendError> {
    let (stamped, end) = (Replicated::stamped(&mut records, leader_epoch)?, log.log_end_offset());
    Ok(log.append_mirrored(&stamped, end, leader_epoch, NOW)?.log_end_offset)
}

fn stop(log: &mut Log, offset: Offset) {
    log.set_config(Arc::new(LogConfig { mirror: MirrorPhase::Stopped(offset), ..(**log.config()).clone() }));
}

fn producers(log: &Log) -> Vec<ProducerId> {
    log.active_producers().iter().map(|producer| producer.producer_id).collect()
}

fn producers_in(bytes: &[u8]) -> Vec<ProducerId> {
    snapshot::decode(bytes).unwrap().into_iter().map(|(producer_id, _)| producer_id).collect()
}

/// The source's producer 9 has the offsets 0 to 2, and its producer 8 has offset 3.
fn copied(disk: &SimDisk) -> Log {
    let mut log = opener(disk, MirrorPhase::Copying).open();
    for (offset, (producer_id, sequence)) in (0..).zip([(9, 0), (9, 1), (9, 2), (8, 0)]) {
        copy(&mut log, 0, at(offset, idempotent(producer_id, 0, sequence, &["source"]))).unwrap();
    }
    log
}

#[test]
fn only_the_leader_epoch_changes_and_no_limit_for_producers_applies() {
    let mut opener = opener(&SimDisk::new(1), MirrorPhase::Copying);
    opener.config.max_message_bytes = 0;
    let mut log = opener.open();
    assert_eq!(log.reader().last_batch().unwrap(), None);

    let mut large = at(5, batch(NOW + 86_400_000, &[&"x".repeat(1_000)]));
    assert_eq!(copy(&mut log, 3, large.clone()).unwrap(), 6);
    set_leader_epoch(&mut large, 3);
    assert_eq!(log.reader().last_batch().unwrap().unwrap(), large);
    assert_eq!(log.reader().latest_epoch(), Some(3));
}

#[test]
fn wrong_checksums_and_offsets_and_a_full_disk_leave_the_log_as_it_is() {
    let disk = SimDisk::new(1);
    let mut log = copied(&disk);
    let one = |offset| at(offset, batch(NOW, &["a", "b"]));
    let mut corrupt = one(4);
    corrupt[65] ^= 1;
    for records in [corrupt, one(3), one(-9), one(Offset::MAX), one(Offset::MAX - 1), [one(6), one(4)].concat()] {
        assert!(copy(&mut log, 0, records).is_err());
    }
    let mut records = one(9);
    let elsewhere = log.append_mirrored(&Replicated::stamped(&mut records, 0).unwrap(), 5, 0, NOW);
    assert!(matches!(elsewhere, Err(AppendError::UnexpectedAppendOffset(_))), "{elsewhere:?}");

    disk.fail_after(0, Fault::Full);
    assert!(matches!(copy(&mut log, 0, one(4)), Err(AppendError::DiskFull(_))));
    disk.clear_faults();
    assert_eq!((values(&log).len(), copy(&mut log, 0, one(4)).unwrap()), (4, 6));
}

#[test]
fn gaps_are_no_damage_without_compaction() {
    let disk = SimDisk::new(1);
    let mut log = opener(&disk, MirrorPhase::Copying).open();
    let offsets = [3, 4, 10, 500, 502, 9_000];
    for offset in offsets {
        copy(&mut log, 0, at(offset, batch(NOW, &["x"]))).unwrap();
    }
    assert!(log.segments() > 2);
    drop(log);
    disk.crash(Crash::Process);

    for mirror in [MirrorPhase::Copying, MirrorPhase::Stopped(9_001), MirrorPhase::None] {
        let log = opener(&disk, mirror).open();
        assert_eq!(values(&log).into_iter().map(|(offset, _)| offset).collect::<Vec<_>>(), offsets);
    }
}

#[test]
fn only_local_retention_applies_until_the_stop() {
    let later = NOW + 2 * LogConfig::default().retention_ms;
    let mut log = copied(&SimDisk::new(1));
    assert_eq!(log.run_retention(later, 4).unwrap(), None);
    log.apply_local_retention(later, 4, 2).unwrap();
    assert_eq!(log.log_start_offset(), 2);
    stop(&mut log, 4);
    log.run_retention(later, 4).unwrap();
    assert_eq!(log.log_start_offset(), 4);
}

/// redpanda#31659: a new producer had the id of a mirrored one. Its records were answered as duplicates, and lost.
#[test]
fn the_first_producer_after_the_stop_may_have_a_mirrored_id() {
    for case in ["running", "crashed", "closed", "truncated", "restarted from the tier", "elected uncleanly"] {
        let disk = SimDisk::new(1);
        let mut log = copied(&disk);
        // This snapshot is written before the stop offset is known.
        log.roll(NOW).unwrap();
        let tiered = log.reader().producers_at(4).unwrap();
        assert_eq!(producers_in(&tiered), [8, 9]);
        let stop_offset = if case == "elected uncleanly" { 7 } else { 4 };
        stop(&mut log, stop_offset);

        let mut opener = opener(&disk, MirrorPhase::Stopped(stop_offset));
        match case {
            "crashed" => log = opener.open(),
            "closed" => {
                log.close(NOW).unwrap();
                let path = opener.dir.join("00000000000000000004.snapshot");
                assert!(producers_in(&disk.bytes(&path).unwrap()).is_empty(), "Kafka loads this file");
                opener.clean_shutdown = true;
                log = opener.open();
                assert!(disk.bytes(&path).is_some(), "the snapshot fits its log");
            }
            "truncated" => {
                append(&mut log, &["uncommitted"]);
                log.truncate_to(4, NOW, Reason::Replication).unwrap();
            }
            "restarted from the tier" => log.restart_with_producers(4, &tiered, NOW, Reason::Tiered).unwrap(),
            _ => {}
        }
        for (producer_id, is_duplicate) in [(8, false), (9, false), (8, true)] {
            let info = append_batch(&mut log, idempotent(producer_id, 0, 0, &["local"])).unwrap();
            assert_eq!(info.duplicate, is_duplicate, "{case}");
        }
    }
}

#[test]
fn a_follower_that_passes_the_stop_in_one_append_forgets_the_source() {
    let mut leader = copied(&SimDisk::new(1));
    stop(&mut leader, 4);
    append_batch(&mut leader, idempotent(7, 0, 0, &["local"])).unwrap();

    let disk = SimDisk::new(2);
    let opener = opener(&disk, MirrorPhase::Stopped(4));
    let mut follower = opener.open();
    follower.append_as_follower(&read_bytes(&leader.reader(), 0), NOW).unwrap();
    assert_eq!(producers(&follower), [7]);
    assert_eq!(producers(&Opener { disk: Arc::new(disk.fork()), ..opener }.open()), [7], "after a recovery");

    follower.roll(NOW).unwrap();
    disk.remove_file(Path::new("/data/topic-0/00000000000000000005.snapshot")).unwrap();
    assert_eq!(producers_in(&follower.reader().producers_at(5).unwrap()), [7], "for the tier");
}

#[test]
fn the_search_for_a_repeated_batch_ends_at_the_stop() {
    let disk = SimDisk::new(1);
    let mut log = copied(&disk);
    stop(&mut log, 4);
    append_batch(&mut log, idempotent(8, 0, 5, &["local"])).unwrap();
    log.close(NOW).unwrap();

    let mut log = Opener { clean_shutdown: true, ..opener(&disk, MirrorPhase::Stopped(4)) }.open();
    let repeated = append_batch(&mut log, idempotent(8, 0, 0, &["local"]));
    assert!(matches!(repeated, Err(AppendError::Producer(_))), "{repeated:?}");
}

#[test]
fn a_forced_stop_aborts_each_open_transaction() {
    let mut log = opener(&SimDisk::new(1), MirrorPhase::Copying).open();
    for (offset, producer_id) in [(0, 9), (2, 8)] {
        let mut builder = BatchBuilder::new().producer(producer_id, 4, 0).transactional(true);
        builder.append(NOW, None, Some(b"open"), []);
        copy(&mut log, 1, at(offset, builder.build().unwrap())).unwrap();
    }
    assert_eq!(log.open_transactions(), [(8, 4, 2), (9, 4, 0)]);

    assert_eq!(log.abort_open_transactions(2, NOW).unwrap().log_end_offset, 5);
    log.on_high_watermark(5);
    let reader = log.reader();
    let aborted = reader.aborted_transactions(0, 5).unwrap();
    assert_eq!(aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect::<Vec<_>>(), [(8, 2), (9, 0)]);
    assert_eq!((reader.last_stable_offset(5), reader.epoch_for_offset(3)), (5, Some(2)));
}

/// A former leader would otherwise name its old epoch in every fetch, and be truncated after each.
#[test]
fn old_messages_belong_to_no_epoch_on_any_replica() {
    let message = |offset| {
        let mut builder = MessageSetBuilder::new(Magic::V1);
        builder.append(offset, NOW, None, Some(b"old"));
        builder.build().unwrap()
    };
    let [mut former, mut leader] = [1, 2].map(|seed| opener(&SimDisk::new(seed), MirrorPhase::Copying).open());
    former.start_leader_epoch(1).unwrap();
    copy(&mut former, 1, message(0)).unwrap();
    assert_eq!((former.reader().epoch_for_offset(0), former.position().last_epoch), (None, 1));
    assert_eq!(former.reader().last_batch().unwrap().unwrap(), message(0));

    leader.append_as_follower(&message(0), NOW).unwrap();
    leader.start_leader_epoch(2).unwrap();
    copy(&mut leader, 2, message(1)).unwrap();
    former.append_as_follower(&message(1), NOW).unwrap();
    assert_eq!(former.position().last_epoch, -1);

    copy(&mut leader, 2, [message(2), at(3, batch(NOW, &["new"]))].concat()).unwrap();
    assert_eq!([2, 3].map(|offset| leader.reader().epoch_for_offset(offset)), [None, Some(2)]);
}
