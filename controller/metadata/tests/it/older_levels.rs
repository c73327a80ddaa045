//! Partitions as a controller below `milena.version` 9 has left them. They remember fewer replicas, and have no integrity record.

use milena_metadata::image::{ELIGIBLE_LEADER_REPLICAS_VERSION, MILENA_VERSION};
use milena_metadata::log_report::Loss;
use milena_metadata::log_report::Trust::{Intact, Synced};
use milena_metadata::record::{ClearElrRecord, FeatureLevelRecord, NO_LEADER, PartitionChangeRecord};
use milena_metadata::{MetadataImage, Operation, Record};

use crate::best_log::{Log, Outage};
use crate::reassignments::reassign;
use crate::witnesses::{SESSION, log};

const WHOLE: Log<'_> = (&[(0, 0)], 20);
const BEHIND: Log<'_> = (&[(0, 0)], 10);
const WITHOUT_ELR: &[&str] = &[ELIGIBLE_LEADER_REPLICAS_VERSION];

fn level(feature_level: i16) -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level })
}

impl Outage {
    /// Gives the partition this state, fences all brokers, and raises the level to 9. As in release 0.1.0, no registration says
    /// that its broker reports logs.
    fn leave(mut self, leader: i32, isr: &[i32], elr: &[i32], last_known_elr: &[i32]) -> Self {
        self.set("min.insync.replicas", "2");
        self.0.apply(&[Record::PartitionChange(PartitionChangeRecord {
            leader,
            isr: Some(isr.to_vec()),
            eligible_leader_replicas: Some(elr.to_vec()),
            last_known_elr: Some(last_known_elr.to_vec()),
            ..PartitionChangeRecord::new(self.0.topic("t").id, 0)
        })]);

        let mut records = self.0.image.records();
        for record in &mut records {
            if let Record::RegisterBroker(broker) = record {
                broker.features.retain(|feature| !feature.name.starts_with("milena."));
            }
        }
        records.push(level(9));
        self.0.image = MetadataImage::from_records(&records, self.0.image.offset, 1);
        self.0.run(Operation::FenceBrokers((1..=4).map(|id| (id, self.epoch(id))).collect()));
        self
    }
}

/// Brokers 1 to 3 have the replicas. The partition has no leader, and broker 3 has led last.
fn leaderless() -> [Outage; 4] {
    let left = |features_off: &[&str], isr: &[i32], elr: &[i32], last_known_elr: &[i32]| {
        Outage::with_replicas(&[1, 2, 3], features_off).leave(NO_LEADER, isr, elr, last_known_elr)
    };
    [
        left(&[], &[], &[3], &[3]),
        left(&[], &[], &[], &[3]),
        left(WITHOUT_ELR, &[3], &[], &[]),
        left(WITHOUT_ELR, &[], &[], &[3]),
    ]
}

#[test]
fn a_replica_that_is_still_in_sync_or_eligible_leads_after_a_clean_stop() {
    for (mut outage, expected) in leaderless().into_iter().zip([3, NO_LEADER, 3, NO_LEADER]) {
        outage.0.start_broker(3, 77, outage.epoch(3));
        assert_eq!(outage.leader(), expected, "{:?}", outage.partition());
    }
}

#[test]
fn the_last_leader_does_not_return_from_a_crash_with_a_shorter_log() {
    for mut outage in leaderless() {
        let leaders = [(3, BEHIND), (1, BEHIND), (2, WHOLE)].map(|(id, log)| {
            outage.restart(id);
            outage.report(id, log)
        });
        assert_eq!(leaders, [NO_LEADER, NO_LEADER, 2]);
        assert_eq!(outage.partition().partial_election_epoch, -1);
    }
}

#[test]
fn only_the_last_leader_is_a_witness() {
    for (running, expected, passed_over) in [([1, 2], NO_LEADER, &[][..]), ([1, 3], 3, &[2])] {
        for mut outage in leaderless() {
            for id in running {
                outage.restart(id);
            }
            let reports = running.map(|id| log(id, 10, Synced));
            assert_eq!([1, 2].map(|it| outage.report_at(SESSION * it, &reports, None)), [NO_LEADER, expected]);
            assert_eq!(outage.partition().integrity.passed_over, passed_over);
        }
    }
}

#[test]
fn the_missing_disk_of_the_last_leader_is_awaited() {
    for mut outage in leaderless() {
        (1..=2).for_each(|id| outage.restart(id));
        outage.report_loss(3, Loss::LogDir);
        assert_eq!([1, 2].map(|id| outage.report(id, BEHIND)), [NO_LEADER; 2]);
    }
}

#[test]
fn a_partition_that_remembers_no_replica_waits_for_all_logs() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], &[]).leave(NO_LEADER, &[], &[], &[]);
    (1..=2).for_each(|id| outage.restart(id));
    let reports = [log(1, 10, Synced), log(2, 10, Synced)];
    assert_eq!([1, 2].map(|it| outage.report_at(SESSION * it, &reports, None)), [NO_LEADER; 2]);

    outage.restart(3);
    assert_eq!(outage.report_at(SESSION * 2, &[log(3, 12, Intact)], None), 3);
}

/// Without eligible leader replicas, a controller of release 0.1.0 did not clear the last known ELR when it elected a leader.
#[test]
fn an_outdated_last_known_leader_does_not_beat_a_longer_log() {
    for leader in [1, NO_LEADER] {
        let mut outage = Outage::with_replicas(&[1, 2, 3], WITHOUT_ELR).leave(leader, &[1], &[], &[3]);
        (1..=3).for_each(|id| outage.restart(id));
        let leaders = [(3, BEHIND), (2, BEHIND), (1, WHOLE)].map(|(id, log)| outage.report(id, log));
        assert_eq!(leaders, [NO_LEADER, NO_LEADER, 1]);
    }
}

/// Broker 3 had led long ago, and was out of sync. It counted as a witness when broker 1 died.
#[test]
fn an_outdated_last_known_leader_is_no_witness() {
    let mut outage = Outage::with_replicas(&[1, 2, 3], WITHOUT_ELR).leave(1, &[1], &[], &[3]);
    outage.restart(3);
    assert_eq!([1, 2].map(|it| outage.report_at(SESSION * it, &[log(3, 10, Synced)], None)), [NO_LEADER; 2]);
}

/// Level 0 did not remember whether such a replica has been in sync. Its broker quarantines the records that the leader lacks.
#[test]
fn an_absent_replica_that_is_being_added_is_passed_over() {
    let mut outage = Outage::with_replicas(&[1], &[]);
    reassign(&mut outage.0, Some(&[1, 2]));
    let mut outage = outage.leave(NO_LEADER, &[], &[1], &[1]);

    outage.restart(1);
    assert_eq!((outage.report(1, BEHIND), outage.partition().integrity.passed_over), (1, vec![2]));
}

#[test]
fn a_record_that_clears_the_elr_replays_as_at_its_own_level() {
    for (written_at, remembered) in [(0, &[][..]), (5, &[]), (6, &[3])] {
        let [mut outage, ..] = leaderless();
        outage.0.apply(&[level(written_at), Record::ClearElr(ClearElrRecord { topic_name: "t".into() }), level(9)]);
        let partition = outage.partition();
        assert_eq!((&*partition.elr, &*partition.last_known_elr), (remembered, remembered));
    }
}
