//! Brokers that die together, and elections that stop waiting for an absent replica.

use std::time::Duration;

use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::Trust::{self, Doubtful, Intact, Synced};
use milena_metadata::log_report::{LogReport, LogTail, Loss};
use milena_metadata::record::{NO_LEADER, decode_all, encode_all};
use milena_metadata::{MetadataImage, Operation};

use crate::best_log::Outage;

pub(crate) const SESSION: Duration = Duration::from_secs(9);

/// A broker, and what it reports.
pub(crate) type Report = (i32, LogTail, Trust, Option<Loss>);

pub(crate) fn log(id: i32, end: i64, trust: Trust) -> Report {
    (id, LogTail::new(end, [(0, 0)].into_iter()), trust, None)
}

/// A partition on brokers 1 to 4 with this ISR, whose members have died together. With and without ELR, for both minimums.
fn outages(isr: &[i32]) -> Vec<Outage> {
    let outage = |features_off: &[&str], min_isr| {
        let mut outage = Outage::with_replicas(&[1, 2, 3, 4], features_off);
        outage.set("min.insync.replicas", min_isr);
        (1..=4).filter(|id| !isr.contains(id)).for_each(|id| outage.fence(id));
        outage.0.run(Operation::FenceBrokers(isr.iter().map(|id| (*id, outage.epoch(*id))).collect()));
        outage
    };
    ["1", "2"]
        .into_iter()
        .flat_map(|min| [outage(&[], min), outage(&[ELIGIBLE_LEADER_REPLICAS_VERSION], min)])
        .collect()
}

impl Outage {
    /// Returns the leader after these reports. The broker `running` does not report.
    pub(crate) fn report_at(&mut self, now: Duration, reports: &[Report], running: Option<i32>) -> i32 {
        self.0.log_reports.observe(&self.0.image, now, SESSION, running);
        let (topic_id, leader_epoch) = (self.0.topic("t").id, self.partition().leader_epoch);
        for (id, tail, trust, loss) in reports.iter().cloned() {
            let report = LogReport { topic_id, partition_id: 0, leader_epoch, loss, tail, trust };
            let request = LogReport::request(id, self.epoch(id), &[report]);
            let records = self.0.run(Operation::AssignReplicasToDirs { version: 0, request }).records;
            assert_eq!(decode_all(&encode_all(&records)).unwrap(), records);
        }
        self.leader()
    }
}

#[track_caller]
fn check(isr: &[i32], reports: &[Report], expected: i32) {
    for mut outage in outages(isr) {
        for report in reports {
            outage.restart(report.0);
        }
        assert_eq!(outage.report_at(SESSION, reports, None), NO_LEADER, "the others have a session");
        assert_eq!(outage.report_at(SESSION * 2, reports, None), expected, "{:?}", outage.partition());

        let snapshot = decode_all(&encode_all(&outage.0.image.records())).unwrap();
        outage.0.image = MetadataImage::from_records(&snapshot, 0, 1);
        let partition = outage.partition();
        assert_eq!(partition.partial_election_epoch, if partition.has_leader() { partition.leader_epoch } else { -1 });
        let unreported = (1..=4).filter(|id| partition.has_leader() && reports.iter().all(|it| it.0 != *id));
        assert_eq!(partition.integrity.passed_over, unreported.collect::<Vec<_>>());
    }
}

#[test]
fn one_synced_witness_is_enough() {
    check(&[1, 2, 3], &[log(2, 10, Synced)], 2);
    check(&[1, 2, 3], &[log(2, 10, Synced), log(3, 12, Intact)], 3);
    check(&[1, 2], &[log(3, 10, Synced)], NO_LEADER);
}

#[test]
fn of_equal_witnesses_a_complete_one_leads() {
    for mut outage in outages(&[1, 2, 3]) {
        (2..=3).for_each(|id| outage.restart(id));
        outage.report_integrity(2, false, 0..0);
        let mut at = |sessions| outage.report_at(SESSION * sessions, &[log(2, 10, Synced), log(3, 10, Synced)], None);
        assert_eq!([at(1), at(2)], [NO_LEADER, 3]);
    }
}

#[test]
fn two_crashed_witnesses_are_enough_if_no_complete_replica_is_absent() {
    check(&[1, 2], &[log(1, 4, Intact), log(2, 10, Intact)], 2);
    check(&[1, 2], &[log(1, 4, Intact), log(2, 5, Intact), log(3, 8, Intact)], 3);
    check(&[1, 2, 3], &[log(1, 10, Intact), log(2, 10, Intact)], NO_LEADER);
    check(&[1], &[log(1, 10, Intact), log(2, 10, Intact)], NO_LEADER);
}

#[test]
fn a_doubtful_or_incomplete_log_is_no_witness() {
    check(&[1, 2], &[log(1, 10, Intact), log(2, 10, Doubtful)], NO_LEADER);
    check(&[1, 2], &[log(1, 10, Intact), (2, LogTail::default(), Synced, Some(Loss::Log))], NO_LEADER);
    let committed = log(3, 10, Intact).1.with_high_watermark(8);
    check(&[1, 2], &[log(2, 4, Synced), (3, committed, Intact, None)], NO_LEADER);
}

#[test]
fn no_witness_counts_after_a_loss_of_metadata() {
    let replaced = (3, LogTail::default(), Doubtful, Some(Loss::Metadata));
    check(&[1, 2], &[log(1, 10, Synced), log(2, 10, Synced), replaced], NO_LEADER);
}

#[test]
fn a_later_epoch_that_diverges_from_the_witness_does_not_lead() {
    let diverged = LogTail::new(20, [(1, 5), (0, 0)].into_iter());
    check(&[2, 3], &[log(3, 10, Synced), (4, diverged, Intact, None)], 3);
}

#[test]
fn a_new_minimum_during_an_outage_keeps_the_witnesses() {
    for mut outage in outages(&[1, 2]) {
        outage.restart(2);
        outage.set("min.insync.replicas", "3");
        let mut at = |sessions| outage.report_at(SESSION * sessions, &[log(2, 10, Synced)], None);
        assert_eq!([at(1), at(2)], [NO_LEADER, 2]);
    }
}

#[test]
fn a_broker_that_runs_is_awaited_however_long_it_recovers() {
    for mut outage in outages(&[1, 2]) {
        outage.restart(1);
        let mut at = |sessions, running| outage.report_at(SESSION * sessions, &[log(1, 10, Synced)], running);
        assert_eq!(
            [at(1, Some(4)), at(100, Some(4)), at(100, None), at(101, None)],
            [NO_LEADER, NO_LEADER, NO_LEADER, 1]
        );
    }
}

/// One disk of a running broker was dead, so its replica never reported. The partition had no leader until that broker was stopped.
#[test]
fn a_running_broker_that_cannot_read_its_log_is_awaited_for_a_session() {
    let synced = [log(1, 10, Synced)];
    let out_of_sync = [log(1, 10, Intact), log(2, 10, Intact)];
    for (isr, reports) in [(&[1, 2, 3][..], &synced[..]), (&[1, 2], &out_of_sync)] {
        for mut outage in outages(isr) {
            for report in reports {
                outage.restart(report.0);
            }
            assert_eq!([1, 5].map(|it| outage.report_at(SESSION * it, reports, Some(3))), [NO_LEADER; 2]);

            outage.restart(3);
            assert_eq!([5, 6].map(|it| outage.report_at(SESSION * it, reports, Some(3))), [NO_LEADER, 1]);
            assert!(outage.partition().integrity.passed_over.contains(&3));
        }
    }
}

/// The last leader reports `of_leader` and dies. Brokers 2 to 4 then report `of_others`, and broker 2 must lead or nobody.
#[track_caller]
fn check_dead_leader(of_leader: LogTail, of_others: Trust, expected: Option<&[i32]>) {
    for mut outage in outages(&[1, 2, 3]) {
        (1..=4).for_each(|id| outage.restart(id));
        outage.fence(1);
        outage.report_at(SESSION, &[(1, of_leader.clone(), of_others, None)], Some(1));

        let reports = [2, 3, 4].map(|id| log(id, 10, of_others));
        assert_eq!(outage.report_at(SESSION, &reports, None), NO_LEADER, "it has a session to return");
        assert_eq!(outage.report_at(SESSION * 2, &reports, None), if expected.is_some() { 2 } else { NO_LEADER });
        assert_eq!(outage.partition().integrity.passed_over, expected.unwrap_or_default());
    }
}

/// The last leader reported its log and died again. Its report stayed current, so the election waited for it without an end.
#[test]
fn a_broker_that_dies_after_its_report_is_awaited_for_a_session() {
    check_dead_leader(log(1, 10, Intact).1, Intact, Some(&[]));
    check_dead_leader(log(1, 10, Synced).1, Synced, Some(&[]));
    check_dead_leader(log(1, 12, Synced).1, Synced, Some(&[1]));
}

#[test]
fn the_report_of_a_dead_broker_still_shows_that_the_others_may_lack_committed_records() {
    check_dead_leader(log(1, 12, Intact).1, Intact, None);
    check_dead_leader(log(1, 12, Synced).1.with_high_watermark(11), Synced, None);
}

/// The broker with the new disk registered last, became the last leader, and was awaited for ever.
#[test]
fn a_new_disk_at_a_leader_or_a_follower_is_not_awaited() {
    for (new, other) in [(1, 2), (2, 1)] {
        for mut outage in outages(&[1, 2]) {
            let reports = [log(other, 10, Intact), log(3, 2, Intact), log(4, 2, Intact)];
            for report in &reports {
                outage.restart(report.0);
            }
            outage.report_at(SESSION, &reports, None);
            assert_eq!(outage.partition().last_known_leader(), Some(1));
            assert_eq!((outage.report_loss(new, Loss::LogDir), outage.partition().partial_election_epoch), (other, -1));
        }
    }
}

#[test]
fn a_witness_that_stopped_cleanly_leads_and_no_replica_stays_eligible_beside_its_commits() {
    for (mut outage, elr) in outages(&[1, 2, 3]).into_iter().zip([&[][..], &[], &[1, 3], &[]]) {
        outage.0.start_broker(2, 77, outage.epoch(2));
        let partition = outage.partition();
        assert_eq!((partition.leader, &*partition.isr, &*partition.elr), (2, &[2][..], elr));
    }
}
