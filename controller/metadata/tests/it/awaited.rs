//! Which replicas and disks an election by logs waits for, and what the metadata remembers for it.

use milena_metadata::decide::LogReports;
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::Loss;
use milena_metadata::record::{ClearElrRecord, NO_LEADER};
use milena_metadata::{MetadataImage, Operation, Record};

use crate::best_log::{Log, Outage};
use crate::reassignments::{in_sync, reassign};

const WHOLE: Log<'_> = (&[(0, 0)], 20);
const BEHIND: Log<'_> = (&[(0, 0)], 10);
const WITH_AND_WITHOUT_ELR: [&[&str]; 2] = [&[], &[ELIGIBLE_LEADER_REPLICAS_VERSION]];

impl Outage {
    /// Broker 3 has missed records. Then 1 and 2 have ended, and 3 has returned and reported.
    fn with_broker_3_behind(features_off: &[&str], end: fn(&mut Self, i32)) -> Self {
        let mut outage = Self::with_replicas(&[1, 2, 3], features_off);
        outage.set("min.insync.replicas", "2");
        outage.fence(3);
        (1..=2).for_each(|id| end(&mut outage, id));
        outage.restart(3);
        outage.report(3, BEHIND);
        outage
    }

    fn stop(&mut self, id: i32) {
        self.0.stop_broker(id);
    }

    /// The partition was on broker 1 alone. Brokers 2 and 3 are being added, and 3 is down.
    fn while_adding(features_off: &[&str]) -> Self {
        let mut outage = Self::with_replicas(&[1], features_off);
        outage.fence(3);
        assert_eq!(reassign(&mut outage.0, Some(&[1, 2, 3])).0, 0);
        outage
    }

    /// Another controller takes over, from a snapshot.
    fn fail_over(&mut self) {
        self.0.image = MetadataImage::from_records(&self.0.image.records(), self.0.image.offset, 1);
        self.0.log_reports = LogReports::default();
    }
}

/// Two brokers started without their disks, and the third was elected although it lacked acknowledged records.
#[test]
fn a_partition_waits_while_the_disks_of_its_last_in_sync_and_eligible_replicas_are_missing() {
    for features_off in WITH_AND_WITHOUT_ELR {
        for end in [Outage::stop, Outage::fence, Outage::restart] {
            let mut outage = Outage::with_broker_3_behind(features_off, end);
            assert_eq!([1, 2].map(|id| outage.report_loss(id, Loss::LogDir)), [NO_LEADER; 2]);
            outage.0.run(Operation::ElectUncleanLeaders);

            outage.fail_over();
            assert_eq!([1, 2].map(|id| outage.report_loss(id, Loss::LogDir)), [NO_LEADER; 2]);
            assert_eq!(outage.report(3, BEHIND), NO_LEADER);

            outage.fence(2);
            outage.restart(2);
            assert_eq!(outage.report(2, WHOLE), 2, "{features_off:?}");
        }
    }
}

#[test]
fn one_disk_of_a_replica_that_had_all_committed_records_is_enough() {
    for end in [Outage::stop, Outage::fence, Outage::restart] {
        for (mounted, missing) in [(1, 2), (2, 1)] {
            let mut outage = Outage::with_broker_3_behind(&[], end);
            outage.restart(mounted);
            assert_eq!(
                [outage.report_loss(missing, Loss::LogDir), outage.report(mounted, WHOLE)],
                [NO_LEADER, mounted]
            );
        }
    }
}

#[test]
fn a_missing_disk_is_awaited_beside_a_lost_log_and_lost_logs_alone_are_not() {
    let check = |losses: [Loss; 2], expected| {
        let mut outage = Outage::with_broker_3_behind(&[], Outage::restart);
        outage.report_loss(1, losses[0]);
        assert_eq!(outage.report_loss(2, losses[1]), expected, "{losses:?}");
    };
    check([Loss::Log, Loss::LogDir], NO_LEADER);
    check([Loss::LogDir, Loss::Log], NO_LEADER);
    check([Loss::Log, Loss::Log], 3);
}

#[test]
fn a_whole_log_counts_also_if_its_broker_has_taken_older_metadata() {
    let mut outage = Outage::with_broker_3_behind(&[], Outage::restart);
    outage.report_loss(2, Loss::LogDir);
    outage.0.run(outage.operation(1, WHOLE, Some(Loss::Metadata)));
    assert_eq!(outage.leader(), 1);
}

#[test]
fn only_an_unclean_election_gives_missing_disks_up() {
    let waiting = || {
        let mut outage = Outage::with_broker_3_behind(&[], Outage::stop);
        (1..=2).for_each(|id| _ = outage.report_loss(id, Loss::LogDir));
        outage
    };
    assert_eq!(waiting().request_unclean_election(), 3);

    let mut outage = waiting();
    outage.set("unclean.leader.election.enable", "true");
    outage.0.run(Operation::ElectUncleanLeaders);
    assert_eq!(outage.leader(), 3);

    // A change of `min.insync.replicas` erases what the metadata remembers.
    let mut outage = waiting();
    outage.0.apply(&[Record::ClearElr(ClearElrRecord { topic_name: "t".into() })]);
    assert_eq!(outage.report(3, BEHIND), NO_LEADER);
}

#[test]
fn a_crashed_replica_is_remembered_while_no_record_can_be_committed_without_it() {
    let crashed = |features_off, min_in_sync| {
        let mut outage = Outage::with_replicas(&[1, 2, 3], features_off);
        outage.set("min.insync.replicas", min_in_sync);
        outage.restart(3);
        assert_eq!(outage.partition().last_known_elr, [0; 0]);
        outage.restart(2);
        outage
    };
    assert_eq!(crashed(&[], "1").partition().last_known_elr, [0; 0]);
    assert_eq!(crashed(&[ELIGIBLE_LEADER_REPLICAS_VERSION], "2").partition().last_known_elr, [0; 0]);

    let mut outage = crashed(&[], "2");
    assert_eq!((outage.partition().last_known_leader(), outage.partition().last_known_elr), (None, vec![1, 2]));
    in_sync(&mut outage.0, &[1, 3]);
    assert_eq!(outage.partition().last_known_elr, [0; 0]);

    // It begins a new log, and after a restart it no longer knows of its loss.
    let mut outage = crashed(&[], "2");
    outage.report(2, WHOLE);
    assert_eq!(outage.partition().last_known_elr, [1, 2]);
    outage.report_loss(2, Loss::Log);
    assert_eq!(outage.partition().last_known_elr, [0; 0]);
}

#[test]
fn an_election_by_logs_forgets_a_replica_that_may_have_lost_records() {
    for (log, remembered) in [(WHOLE, &[2, 1][..]), (BEHIND, &[])] {
        let mut outage = Outage::with_broker_3_behind(&[], Outage::restart);
        assert_eq!(outage.partition().last_known_elr, [2, 1]);
        assert_eq!([outage.report(1, log), outage.report(2, WHOLE)], [NO_LEADER, 2]);
        assert_eq!(outage.partition().last_known_elr, remembered);
    }
}

/// The only replica was killed while a broker that was down was being added, and the partition stayed without a leader.
#[test]
fn an_absent_replica_that_is_being_added_and_was_never_in_sync_is_not_awaited() {
    for features_off in WITH_AND_WITHOUT_ELR {
        let mut outage = Outage::while_adding(features_off);
        outage.fence(2);
        outage.restart(1);
        outage.fail_over();
        assert_eq!(outage.leader(), NO_LEADER, "after a crash the replica reports its log");
        assert_eq!(outage.report(1, WHOLE), 1);
        assert_eq!((reassign(&mut outage.0, None).0, outage.partition().replicas), (0, vec![1]));
    }
}

#[test]
fn a_new_replica_that_runs_or_has_reported_takes_part_in_the_election() {
    let mut outage = Outage::while_adding(&[]);
    outage.restart(1);
    assert_eq!([outage.report(1, BEHIND), outage.report(2, WHOLE)], [NO_LEADER, 2]);

    let mut outage = Outage::while_adding(&[]);
    outage.restart(1);
    outage.report(2, WHOLE);
    outage.fence(2);
    assert_eq!(outage.report(1, BEHIND), NO_LEADER);
}

#[test]
fn a_new_replica_is_awaited_if_it_may_have_the_last_copy() {
    let mut outage = Outage::while_adding(&[]);
    outage.restart(1);
    assert_eq!([1, 2].map(|id| outage.report_loss(id, Loss::Log)), [NO_LEADER; 2]);
    outage.restart(3);
    assert_eq!(outage.report(3, BEHIND), 3);
}

#[test]
fn a_replica_that_is_being_added_and_was_in_sync_is_awaited() {
    for features_off in WITH_AND_WITHOUT_ELR {
        let mut outage = Outage::while_adding(features_off);
        in_sync(&mut outage.0, &[1, 2]);
        outage.fence(2);
        // The memory outlasts an election.
        outage.fence(1);
        outage.0.heartbeat(1, false, false);
        assert_eq!(outage.leader(), 1);

        outage.restart(1);
        outage.fail_over();
        assert_eq!(outage.report(1, BEHIND), NO_LEADER, "{features_off:?}");
        outage.restart(2);
        assert_eq!(outage.report(2, WHOLE), 2);
    }
}

#[test]
fn an_added_replica_that_has_left_the_isr_does_not_stand_in_for_a_missing_disk() {
    let mut outage = Outage::while_adding(&[]);
    in_sync(&mut outage.0, &[1, 2]);
    in_sync(&mut outage.0, &[1]);
    assert_eq!([outage.report_loss(1, Loss::LogDir), outage.report(2, BEHIND)], [NO_LEADER; 2]);
    outage.restart(3);
    assert_eq!(outage.report_loss(3, Loss::Log), NO_LEADER);
}

#[test]
fn an_added_replica_that_has_led_last_needs_no_other_newcomer() {
    let mut outage = Outage::while_adding(&[]);
    in_sync(&mut outage.0, &[1, 2]);
    (1..=2).for_each(|id| outage.restart(id));
    assert_eq!([outage.report(1, BEHIND), outage.report(2, WHOLE)], [NO_LEADER, 2]);
}

#[test]
fn a_cancelled_reassignment_leaves_no_memory_of_its_replicas() {
    let mut outage = Outage::while_adding(&[]);
    in_sync(&mut outage.0, &[1, 2]);
    outage.fence(2);
    assert_eq!(outage.partition().last_known_elr, [1, 2]);
    reassign(&mut outage.0, None);
    assert_eq!(outage.partition().last_known_elr, [0; 0]);
}
