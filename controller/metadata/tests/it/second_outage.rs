//! What an election by logs leaves in the metadata for the next one.

use milena_metadata::log_report::Trust::{Intact, Synced};
use milena_metadata::log_report::{LogTail, Loss};
use milena_metadata::record::{NO_LEADER, PartitionChangeRecord, decode_all, encode_all};
use milena_metadata::{MetadataImage, Operation, Record};

use crate::best_log::Outage;
use crate::reassignments::in_sync;
use crate::witnesses::{Report, SESSION, log};

/// Brokers 1 to 3 were in sync, with `min.insync.replicas=2`, and have died together.
fn outage() -> Outage {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    outage.set("min.insync.replicas", "2");
    outage.0.run(Operation::FenceBrokers((1..=3).map(|id| (id, outage.epoch(id))).collect()));
    outage
}

/// These brokers restart and report. Returns the leader one session after `first_session`.
fn elect(outage: &mut Outage, reports: &[Report], first_session: u32) -> i32 {
    for report in reports {
        outage.restart(report.0);
    }
    outage.report_at(SESSION * first_session, reports, None);
    outage.report_at(SESSION * (first_session + 1), reports, None)
}

/// Broker 1 was elected alone, and died without a commit. The two others had all committed records, and could not lead.
#[test]
fn the_other_replicas_stay_witnesses_until_the_new_leader_can_commit_without_them() {
    let all = [1, 2, 3].map(|id| log(id, 10, Synced));
    for returned in [&all[..], &all[..1]] {
        let mut outage = outage();
        assert_eq!(elect(&mut outage, returned, 1), 1);
        let partition = outage.partition();
        assert_eq!(partition.lossy_election_epoch(), -1);
        assert_eq!((partition.isr, partition.elr, partition.last_known_elr), (vec![1], vec![], vec![1, 2, 3]));

        let mut dead = Outage(outage.0.clone());
        dead.fence(1);
        assert_eq!(elect(&mut dead, &all[1..], 3), 2);

        outage.restart(2);
        in_sync(&mut outage.0, &[1, 2]);
        outage.0.run(Operation::FenceBrokers((1..=2).map(|id| (id, outage.epoch(id))).collect()));
        assert_eq!(elect(&mut outage, &all[2..], 3), NO_LEADER);
    }
}

#[test]
fn an_unclean_election_is_recorded_and_leaves_no_other_witness() {
    let mut outage = outage();
    assert_eq!(elect(&mut outage, &[log(1, 4, Intact)], 1), NO_LEADER);
    assert_eq!(outage.request_unclean_election(), 1);

    let snapshot = decode_all(&encode_all(&outage.0.image.records())).unwrap();
    outage.0.image = MetadataImage::from_records(&snapshot, outage.0.image.offset, 1);
    let partition = outage.partition();
    assert_eq!((partition.lossy_election_epoch(), partition.integrity.loss_epoch), (partition.leader_epoch, None));

    outage.fence(1);
    assert_eq!(elect(&mut outage, &[log(2, 10, Synced), log(3, 10, Synced)], 3), NO_LEADER);
}

#[test]
fn the_best_of_shortened_logs_is_recorded_as_a_possible_loss() {
    let mut outage = outage();
    let reports = [1, 2, 3].map(|id| (id, log(id, i64::from(id), Intact).1, Intact, Some(Loss::Log)));
    assert_eq!(elect(&mut outage, &reports, 1), 3);
    assert_eq!(outage.partition().lossy_election_epoch(), outage.partition().leader_epoch);
}

/// The metadata has no record of an election that gave up the records of broker 3.
#[test]
fn only_an_unclean_election_chooses_between_logs_that_each_have_other_committed_records() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    outage.fence(3);
    outage.0.run(Operation::FenceBrokers((1..=2).map(|id| (id, outage.epoch(id))).collect()));

    let current = LogTail::new(12, [(1, 10), (0, 0)].into_iter()).with_high_watermark(12);
    let old = log(3, 20, Synced).1.with_high_watermark(20);
    let reports = [(1, current.clone(), Synced, None), (2, current, Synced, None), (3, old, Synced, None)];
    assert_eq!(elect(&mut outage, &reports, 1), NO_LEADER);

    assert_eq!(outage.request_unclean_election(), 1);
    assert_eq!(outage.partition().given_up_in(3), Some(outage.partition().leader_epoch));
}

/// The partition needed an operator again, although one had already given up the records of broker 3.
#[test]
fn an_unclean_election_of_an_earlier_release_has_given_up_the_log_that_it_passed_over() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]);
    outage.fence(3);
    let mut integrity = outage.partition().integrity;
    integrity.passed_over.push(3);
    let unchanged = PartitionChangeRecord::new(outage.0.topic("t").id, 0);
    let election = PartitionChangeRecord { leader: 1, integrity: Some(integrity), ..unchanged };
    outage.0.apply(&[Record::PartitionChange(election)]);
    outage.0.run(Operation::FenceBrokers((1..=2).map(|id| (id, outage.epoch(id))).collect()));

    let current = LogTail::new(12, [(1, 10), (0, 0)].into_iter()).with_high_watermark(12);
    let old = log(3, 20, Synced).1.with_high_watermark(20);
    let reports = [(1, current.clone(), Synced, None), (2, current, Synced, None), (3, old, Synced, None)];
    assert_eq!(elect(&mut outage, &reports, 1), 1);
}
