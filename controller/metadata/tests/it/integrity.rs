//! What the controller records against replicas, and how it elects by that.

use std::ops::Range;

use kafka_protocol::messages::ElectLeadersRequest;
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::integrity::{IntegrityReport, PartitionIntegrity};
use milena_metadata::partition_change::{Election, Event, Fallback};
use milena_metadata::record::{NO_LEADER, decode_all, encode_all};
use milena_metadata::{MetadataImage, Operation, PartitionRegistration};

use crate::alter_partition::{alter_partition_request, wanted};
use crate::best_log::Outage;
use crate::elections::change;
use crate::reassignments::reassign;

/// A healthy partition on brokers 1 to 3, with and without eligible leader replicas.
fn partitions() -> [Outage; 2] {
    [&[][..], &[ELIGIBLE_LEADER_REPLICAS_VERSION]].map(|off| Outage::with_replicas(&[1, 2, 3], off))
}

fn subsets() -> impl Iterator<Item = Vec<i32>> {
    (0..8).map(|bits| (1..=3).filter(|id| bits >> (id - 1) & 1 == 1).collect())
}

impl Outage {
    /// Returns the number of records. They and a snapshot must survive their encoding.
    pub(crate) fn report_integrity(&mut self, id: i32, is_complete: bool, lost: Range<i64>) -> usize {
        let report = IntegrityReport { topic_id: self.0.topic("t").id, partition_id: 0, is_complete, lost };
        // A partition that is named twice must not get two changes.
        let request = IntegrityReport::request(id, self.epoch(id), &[report.clone(), report]);
        let records = self.0.run(Operation::AssignReplicasToDirs { version: 0, request }).records;
        assert_eq!(decode_all(&encode_all(&records)).unwrap(), records);

        let snapshot = MetadataImage::from_records(&decode_all(&encode_all(&self.0.image.records())).unwrap(), 0, 1);
        assert_eq!(snapshot.topics.by_name("t").unwrap().partitions[&0], self.0.topic("t").partitions[&0]);
        records.len()
    }

    fn set_isr(&mut self, isr: &[i32]) {
        self.0.run(alter_partition_request(&self.0, self.leader(), wanted(&self.0, isr)));
        assert_eq!(self.partition().isr, isr);
    }

    fn request_preferred_election(&mut self) -> i32 {
        let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(1);
        self.0.run(Operation::ElectLeaders { version: 2, request });
        self.leader()
    }

    fn integrity(&self) -> PartitionIntegrity {
        self.partition().integrity
    }
}

#[test]
fn no_clean_election_chooses_an_incomplete_replica_while_a_complete_one_can_lead() {
    let outage = Outage::with_replicas(&[1, 2, 3], &[]);
    let check = |partition: &PartitionRegistration, running: &[i32], election| {
        let record = change(partition, Event::ElectionRequested(election), running, 3, Fallback::default());
        let after = record.map_or_else(|| partition.clone(), |record| partition.merge(&record));

        let able: Vec<i32> = running.iter().copied().filter(|id| partition.is_electable(*id)).collect();
        let complete: Vec<i32> =
            able.iter().copied().filter(|id| !partition.integrity.incomplete.contains(id)).collect();
        let choices = if complete.is_empty() { &able } else { &complete };
        let expected = match choices.first() {
            Some(1) if election == Election::Preferred && !complete.is_empty() => 1,
            Some(_) if choices.contains(&partition.leader) => partition.leader,
            Some(first) => *first,
            None if election == Election::Unclean => return,
            None => NO_LEADER,
        };
        assert_eq!(after.leader, expected, "{election:?} with {running:?} running: {partition:?}");
        assert_eq!(after.integrity, partition.integrity);
    };

    for (members, incomplete) in subsets().flat_map(|members| subsets().map(move |it| (members.clone(), it))) {
        let integrity = PartitionIntegrity { incomplete, ..PartitionIntegrity::default() };
        let healthy = PartitionRegistration { integrity, ..outage.partition() };
        let led =
            members.iter().map(|id| PartitionRegistration { leader: *id, isr: members.clone(), ..healthy.clone() });
        let eligible =
            PartitionRegistration { leader: NO_LEADER, isr: vec![], elr: members.clone(), ..healthy.clone() };
        for (partition, running) in led.chain([eligible]).flat_map(|it| subsets().map(move |ids| (it.clone(), ids))) {
            for election in [Election::Preferred, Election::Online, Election::Unclean] {
                check(&partition, &running, election);
            }
        }
    }
}

#[test]
fn an_incomplete_leader_gives_way_stays_in_sync_and_is_not_preferred_until_it_is_repaired() {
    for mut outage in partitions() {
        assert_eq!([0; 2].map(|_| outage.report_integrity(1, false, 0..0)), [1, 0]);
        assert_eq!((outage.leader(), outage.partition().isr), (2, vec![1, 2, 3]));
        assert_eq!(outage.request_preferred_election(), 2);

        outage.report_integrity(1, true, 0..0);
        assert_eq!((outage.leader(), outage.integrity()), (2, PartitionIntegrity::default()));
        assert_eq!(outage.request_preferred_election(), 1);
    }
}

#[test]
fn a_controlled_shutdown_hands_over_to_an_incomplete_replica_only_as_the_last_choice() {
    for mut outage in partitions() {
        outage.report_integrity(2, false, 0..0);
        let leaders = [1, 3].map(|id| {
            outage.0.stop_broker(id);
            outage.leader()
        });
        assert_eq!(leaders, [3, 2]);
        assert!(!outage.partition().has_complete_leader());
    }
}

#[test]
fn an_incomplete_leader_gives_way_when_a_complete_replica_joins_the_isr_or_is_repaired() {
    for mut outage in partitions() {
        outage.set_isr(&[1]);
        outage.report_integrity(1, false, 0..0);
        outage.report_integrity(2, false, 0..0);
        outage.set_isr(&[1, 2]);
        assert_eq!(outage.leader(), 1);

        let mut repaired = Outage(outage.0.clone());
        repaired.report_integrity(2, true, 0..0);
        outage.set_isr(&[1, 2, 3]);
        assert_eq!([repaired.leader(), outage.leader()], [2, 3]);
    }
}

#[test]
fn of_equal_logs_a_complete_one_leads_after_an_outage() {
    for incomplete in subsets().filter(|it| it.len() < 3) {
        for mut outage in partitions() {
            for id in &incomplete {
                outage.report_integrity(*id, false, 0..0);
            }
            (1..=3).for_each(|id| outage.restart(id));
            outage.0.report_equal_logs("t");
            assert!(outage.partition().has_complete_leader(), "{:?}", outage.partition());
            assert_eq!((outage.integrity().passed_over, outage.partition().partial_election_epoch), (vec![], -1));
        }
    }
}

#[test]
fn an_unclean_election_without_reports_prefers_a_complete_replica() {
    for is_automatic in [false, true] {
        for mut outage in partitions() {
            outage.set("unclean.leader.election.enable", &is_automatic.to_string());
            outage.report_integrity(2, false, 0..0);
            outage.set_isr(&[1]);
            outage.fence(1);
            assert_eq!(outage.request_unclean_election(), 3, "{is_automatic}");
        }
    }
}

#[test]
fn a_reassignment_keeps_the_last_complete_replica_until_another_is_repaired() {
    for mut outage in partitions() {
        outage.report_integrity(2, false, 0..0);
        assert_eq!(reassign(&mut outage.0, Some(&[2])).0, 0);
        assert_eq!((outage.leader(), outage.partition().replicas.len()), (1, 3));
        outage.report_integrity(2, true, 0..0);
        assert_eq!((outage.leader(), outage.partition().replicas), (2, vec![2]));
    }
}

#[test]
fn an_ordinary_failover_passes_no_replica_over() {
    for mut outage in partitions() {
        outage.fence(1);
        outage.0.stop_broker(2);
        let partition = outage.partition();
        assert_eq!((partition.leader, partition.partial_election_epoch), (3, -1));
        assert_eq!(partition.integrity, PartitionIntegrity::default());
    }
}

#[test]
fn an_unclean_election_passes_the_others_over_until_they_are_in_sync() {
    for mut outage in partitions() {
        outage.set_isr(&[1]);
        outage.fence(1);
        assert_eq!(outage.request_unclean_election(), 2);
        assert_eq!(outage.integrity().passed_over, [1, 3]);
        assert_eq!(outage.partition().partial_election_epoch, outage.partition().leader_epoch);

        outage.set_isr(&[2]);
        outage.set_isr(&[2, 3]);
        outage.fence(2);
        assert_eq!((outage.leader(), outage.integrity().passed_over), (3, vec![1]));
    }
}

#[test]
fn a_reported_loss_is_recorded_once_and_begins_a_leader_epoch() {
    for mut outage in partitions() {
        outage.set_isr(&[1, 2]);
        let epoch = outage.partition().leader_epoch;
        assert_eq!([10..20, 10..20, 12..15].map(|lost| outage.report_integrity(2, true, lost)), [1, 0, 0]);
        let partition = outage.partition();
        assert_eq!(
            (partition.leader, partition.leader_epoch, partition.partial_election_epoch),
            (1, epoch + 1, epoch + 1)
        );
        let loss_epoch = Some(epoch + 1);
        assert_eq!(
            partition.integrity,
            PartitionIntegrity { passed_over: vec![3], lost: 10..20, loss_epoch, ..PartitionIntegrity::default() }
        );

        outage.report_integrity(1, false, 30..40);
        outage.report_integrity(1, true, 0..0);
        assert_eq!((outage.integrity().lost, outage.partition().leader_epoch), (10..40, epoch + 2));
    }
}

#[test]
fn a_report_of_a_broker_without_a_replica_or_with_an_old_epoch_changes_nothing() {
    let [mut outage, _] = partitions();
    assert_eq!(outage.report_integrity(4, false, 0..10), 0);

    let report = IntegrityReport { topic_id: outage.0.topic("t").id, partition_id: 0, is_complete: false, lost: 0..10 };
    let unknown = IntegrityReport { partition_id: 1, ..report.clone() };
    for (epoch, report) in [(outage.epoch(1) - 1, report), (outage.epoch(1), unknown)] {
        let request = IntegrityReport::request(1, epoch, &[report]);
        assert_eq!(outage.0.run(Operation::AssignReplicasToDirs { version: 0, request }).records, []);
    }
}
