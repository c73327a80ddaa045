//! A log that has lost its oldest segments gets them back from another replica.

use super::*;

/// Removes the first three segments while the log is closed. Returns where it starts now.
fn lose_head(replica: &mut Replica) -> Offset {
    for path in &replica.files("log")[..3] {
        replica.disk.remove_file(path).unwrap();
    }
    replica.disk.sync_dir(&replica.opener.dir).unwrap();
    replica.reopen(Crash::Process);
    replica.log.flush(NOW).unwrap();
    replica.log.log_start_offset()
}

#[test]
fn lost_oldest_segments_come_back_although_the_power_fails_at_any_step() {
    for operation in 0.. {
        let (mut replica, source, _) = pair(operation, false);
        assert!(lose_head(&mut replica) > 0);
        replica.disk.fail_after(operation, Fault::Stop);
        let is_done = replica.repair(Aim::Head(0), &source).is_ok();
        assert!(!is_done || replica.bytes() == source.bytes());

        replica.reopen(Crash::Power(operation));
        if replica.log.log_start_offset() > 0 {
            assert_eq!(replica.log.reader().lost_from(), Some(0), "operation {operation}");
            assert!(!is_done && replica.repair(Aim::Head(0), &source).unwrap());
        }
        assert!(
            replica.log.reader().lost_from().is_none() && replica.bytes() == source.bytes(),
            "operation {operation}"
        );
        assert_eq!(committed_entries(&replica.log, 500), committed_entries(&source.log, 500), "operation {operation}");
        if is_done {
            return assert!(operation > 20);
        }
    }
}

#[test]
fn deleted_records_are_not_lost_ones() {
    let (mut replica, source, _) = pair(1, false);
    let (start, end) = (lose_head(&mut replica), replica.log.log_end_offset());
    replica.log.delete_records(5, end, Reason::DeleteRecords).unwrap();
    replica.reopen(Crash::Process);
    assert_eq!((replica.log.reader().lost_from(), replica.log.log_start_offset()), (Some(5), start));
    assert!(replica.repair(Aim::Head(0), &source).is_err());

    // The log may begin inside a batch.
    let inside =
        headers(&source.bytes()).iter().find(|it| it.base_offset > 5 && it.records_count > 1).unwrap().last_offset();
    replica.log.delete_records(inside, end, Reason::DeleteRecords).unwrap();
    assert!(replica.repair(Aim::Head(inside), &source).unwrap());
    assert_eq!((replica.log.reader().lost_from(), replica.log.log_start_offset()), (None, inside));
    assert!(read_bytes(&replica.log.reader(), inside) == read_bytes(&source.log.reader(), inside));

    for seed in 0..SEEDS {
        let (mut replica, ..) = pair(1, false);
        replica.log.delete_records(start, end, Reason::DeleteRecords).unwrap();
        replica.log.run_retention(NOW, end).unwrap().unwrap();
        replica.reopen(Crash::Power(seed));
        assert_eq!(replica.log.reader().lost_from(), None, "seed {seed}");
    }
}

/// The leader epochs could not be written, so the next start took the deleted segments for lost. A joined broker then kept the
/// replica offline for good.
#[test]
fn retention_that_empties_a_log_on_a_full_disk_leaves_no_loss() {
    for seed in 0..SEEDS {
        let (mut replica, ..) = pair(1, false);
        let end = replica.log.log_end_offset();
        let last_epoch = replica.log.position().last_epoch;
        let can_overwrite = seed % 2 == 0;
        if can_overwrite {
            replica.disk.limit_free_space(Some(0));
        } else {
            replica.disk.fail_after(0, Fault::FullOfData);
        }
        replica.log.delete_records(end, end, Reason::DeleteRecords).unwrap();
        replica.log.run_retention(NOW, end).unwrap().unwrap();

        replica.reopen(Crash::Power(seed));
        assert_eq!(replica.log.reader().lost_from(), None, "seed {seed}");
        assert!(!can_overwrite || replica.log.position().last_epoch == last_epoch, "seed {seed}");
    }
}
