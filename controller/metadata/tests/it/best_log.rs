//! Elections by the replicas' logs, after all replicas of a partition have crashed.

use kafka_protocol::messages::ElectLeadersRequest;
use milena_metadata::decide::LogReports;
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::{LogReport, LogTail, Loss, Trust};
use milena_metadata::planned_election::PlannedElection;
use milena_metadata::record::{AdoptedRecord, ConfigRecord, FeatureLevelRecord, NO_LEADER};
use milena_metadata::{
    ConfigResourceType, MetadataImage, Operation, PartitionRegistration, Record, UNASSIGNED_DIRECTORY,
};

use crate::support::{Cluster, directory};
use crate::topics::{assigned, create};

/// The leader epochs of a log with their start offsets, and its end.
pub(crate) type Log<'a> = (&'a [(i32, i64)], i64);

pub(crate) const NO_LOG: Log<'_> = (&[], 0);

impl Cluster {
    /// All replicas of the topic's first partition report the same log.
    pub(crate) fn report_equal_logs(&mut self, topic: &str) {
        for id in self.topic(topic).partitions[&0].replicas.clone() {
            self.run(self.log_report(topic, id, NO_LOG, None));
        }
    }

    fn log_report(&self, topic: &str, id: i32, (epochs, end): Log<'_>, loss: Option<Loss>) -> Operation {
        let (topic, tail) = (self.topic(topic), LogTail::new(end, epochs.iter().rev().copied()));
        let leader_epoch = topic.partitions[&0].leader_epoch;
        let report = LogReport { topic_id: topic.id, partition_id: 0, leader_epoch, loss, tail, trust: Trust::Intact };
        let request = LogReport::request(id, self.image.brokers.get(id).unwrap().epoch, &[report]);
        Operation::AssignReplicasToDirs { version: 0, request }
    }
}

/// One partition on brokers 1 to 3.
pub(crate) struct Outage(pub(crate) Cluster);

impl Outage {
    /// All three have crashed and are back. Broker 3 is the last known leader.
    fn new() -> Self {
        Self::with_features_off(&[])
    }

    fn with_features_off(names: &[&str]) -> Self {
        let mut outage = Self::before(names);
        (1..=3).for_each(|id| outage.restart(id));
        assert_eq!(outage.partition().last_known_leader(), Some(3));
        outage
    }

    fn before(features_off: &[&str]) -> Self {
        Self::with_replicas(&[1, 2, 3], features_off)
    }

    /// The partition is on these brokers of four, and all is well.
    pub(crate) fn with_replicas(replicas: &[i32], features_off: &[&str]) -> Self {
        let mut cluster = Cluster::with_brokers(4);
        for name in features_off {
            cluster.apply(&[Record::FeatureLevel(FeatureLevelRecord { name: (*name).into(), feature_level: 0 })]);
        }
        create(&mut cluster, vec![assigned("t", &[(0, replicas)])]);
        Self(cluster)
    }

    /// Sets a config of the topic.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.apply(&[Record::Config(ConfigRecord {
            resource_type: ConfigResourceType::Topic.id(),
            resource_name: "t".into(),
            name: name.into(),
            value: Some(value.into()),
        })]);
    }

    pub(crate) fn partition(&self) -> PartitionRegistration {
        PartitionRegistration::clone(&self.0.topic("t").partitions[&0])
    }

    pub(crate) fn leader(&self) -> i32 {
        self.partition().leader
    }

    pub(crate) fn epoch(&self, id: i32) -> i64 {
        self.0.image.brokers.get(id).unwrap().epoch
    }

    pub(crate) fn restart(&mut self, id: i32) {
        self.0.start_broker(id, 100 + self.0.image.offset as u128, -1);
    }

    pub(crate) fn fence(&mut self, id: i32) {
        self.0.run(Operation::FenceBroker { broker_id: id, broker_epoch: self.epoch(id) });
    }

    pub(crate) fn operation(&self, id: i32, log: Log<'_>, loss: Option<Loss>) -> Operation {
        self.0.log_report("t", id, log, loss)
    }

    /// Returns the leader after the report.
    pub(crate) fn report(&mut self, id: i32, log: Log<'_>) -> i32 {
        self.0.run(self.operation(id, log, None));
        self.leader()
    }

    /// The broker comes back on another disk, or has lost the log on its disk.
    pub(crate) fn report_loss(&mut self, id: i32, loss: Loss) -> i32 {
        if loss == Loss::LogDir {
            self.fence(id);
            let request = Cluster::registration(id, 99, -1).with_log_dirs(vec![directory(id + 10)]);
            self.0.run(Operation::RegisterBroker { version: 4, request });
            self.0.heartbeat(id, false, false);
        }
        self.0.run(self.operation(id, NO_LOG, Some(loss)));
        self.leader()
    }

    pub(crate) fn request_unclean_election(&mut self) -> i32 {
        let request = ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(None);
        self.0.run(Operation::ElectLeaders { version: 2, request: request.with_timeout_ms(1) });
        self.leader()
    }
}

#[test]
fn a_planned_election_elects_only_its_leader_and_only_in_its_epoch() {
    let mut outage = Outage::new();
    outage.fence(3);
    outage.report(1, (&[(0, 0)], 9));
    outage.report(2, (&[(0, 0)], 5));

    let epoch = outage.partition().leader_epoch;
    for (leader_epoch, leader, expected) in
        [(epoch - 1, 1, NO_LEADER), (epoch, 3, NO_LEADER), (epoch, 4, NO_LEADER), (epoch, 2, 2)]
    {
        let (version, request) = PlannedElection { leader_epoch, leader, without: vec![3] }.request("t", 0, 1);
        outage.0.run(Operation::ElectLeaders { version, request });
        assert_eq!(outage.leader(), expected, "broker {leader} in the epoch {leader_epoch}");
    }
}

#[test]
fn the_log_with_the_last_epoch_and_then_the_highest_end_leads_once_all_have_reported() {
    let check = |logs: [Log<'_>; 3], expected| {
        for features_off in [&[][..], &[ELIGIBLE_LEADER_REPLICAS_VERSION]] {
            let mut outage = Outage::with_features_off(features_off);
            let leaders = [3, 2, 1].map(|id| outage.report(id, logs[id as usize - 1]));
            assert_eq!(leaders, [NO_LEADER, NO_LEADER, expected], "{logs:?} {features_off:?}");
            let partition = outage.partition();
            assert_eq!((partition.isr, partition.last_known_elr), (vec![expected], vec![]));
        }
    };
    let old = &[(0, 0)][..];
    check([(old, 10), (old, 10), (old, 10)], 3);
    check([(old, 10), (old, 10), (old, 9)], 1);
    check([(old, 10), (old, 12), (old, 11)], 2);
    check([(old, 20), (&[(0, 0), (1, 10)], 11), (old, 5)], 2);
    check([NO_LOG, NO_LOG, NO_LOG], 3);
    // Broker 2 has led for a moment. Then broker 3 has committed its own records up to 11, and has written none since.
    check([(old, 9), (&[(0, 0), (1, 10)], 15), (old, 11)], 3);
}

#[test]
fn the_last_known_leader_that_starts_with_an_equal_log_is_waited_for() {
    let log = (&[(0, 0)][..], 10);
    for (is_unfenced, expected) in [(true, 3), (false, NO_LEADER)] {
        let mut outage = Outage::new();
        outage.fence(3);
        assert_eq!([1, 2, 3].map(|id| outage.report(id, log)), [NO_LEADER; 3]);
        if is_unfenced {
            outage.0.heartbeat(3, false, false);
        }
        assert_eq!(outage.report(1, log), expected);
    }
}

/// The backup's last leader had an unreplicated end. It led, and the others truncated all that was acknowledged since.
#[test]
fn after_a_restore_the_last_known_leader_is_no_measure() {
    let mut outage = Outage::new();
    let later = (&[(0, 0), (1, 12)][..], 1_012);
    outage.0.run(outage.operation(1, later, Some(Loss::Metadata)));
    assert_eq!([outage.report(2, (&[(0, 0)], 12)), outage.report(3, (&[(0, 0)], 14))], [NO_LEADER, 1]);
}

/// The last known leader was elected with an empty log.
#[test]
fn a_replica_that_has_lost_its_log_does_not_lead_while_another_has_one() {
    for loss in [Loss::Log, Loss::LogDir] {
        for log in [(&[(0, 0)][..], 10), NO_LOG] {
            let mut outage = Outage::before(&[]);
            outage.set("min.insync.replicas", "2");
            (1..=3).for_each(|id| outage.restart(id));
            assert_eq!([outage.report_loss(1, loss), outage.report_loss(3, loss)], [NO_LEADER; 2]);
            assert_eq!(outage.report(2, log), 2);
        }
    }
}

#[test]
fn a_replica_that_has_lost_its_log_is_neither_in_sync_nor_eligible_after_a_clean_stop() {
    for features_off in [&[][..], &[ELIGIBLE_LEADER_REPLICAS_VERSION]] {
        let mut outage = Outage::before(features_off);
        (1..=3).for_each(|id| _ = outage.0.stop_broker(id));
        let request = Cluster::registration(3, 99, outage.epoch(3));
        outage.0.run(Operation::RegisterBroker { version: 4, request });
        let candidates = |outage: &Outage| [outage.partition().isr, outage.partition().elr].concat();
        assert_eq!(candidates(&outage), [3]);

        outage.report_loss(3, Loss::Log);
        outage.0.heartbeat(3, false, false);
        assert_eq!((outage.leader(), candidates(&outage)), (NO_LEADER, vec![]));
    }
}

#[test]
fn a_partition_whose_logs_are_all_gone_begins_anew_unless_a_disk_may_return() {
    let mut outage = Outage::new();
    assert_eq!([1, 2, 3].map(|id| outage.report_loss(id, Loss::Log)), [NO_LEADER, NO_LEADER, 1]);

    let mut outage = Outage::new();
    assert_eq!([1, 2, 3].map(|id| outage.report_loss(id, Loss::LogDir)), [NO_LEADER; 3]);
    assert_eq!(outage.request_unclean_election(), 1);
    assert_eq!(outage.partition().directories, [UNASSIGNED_DIRECTORY, directory(2), directory(3)]);
}

#[test]
fn only_a_running_replica_begins_anew() {
    let mut outage = Outage::new();
    outage.report_loss(1, Loss::Log);
    outage.fence(1);
    assert_eq!([2, 3].map(|id| outage.report_loss(id, Loss::Log)), [NO_LEADER, 2]);
}

/// The others have records of broker 3's last leader epoch where its own log has older ones.
#[test]
fn an_older_copy_of_the_last_leaders_log_is_no_measure() {
    let mut outage = Outage::new();
    let complete = (&[(0, 0), (outage.partition().leader_epoch - 1, 2)][..], 22);
    assert_eq!([outage.report(3, (&[(0, 0)], 4)), outage.report(2, complete)], [NO_LEADER; 2]);
    assert_eq!(outage.report(1, complete), 1);
}

#[test]
fn a_report_ends_with_its_broker_epoch_its_leader_epoch_and_its_controller() {
    let log = (&[(0, 0)][..], 10);
    let ends: [fn(&mut Outage); 3] = [
        |outage| outage.restart(1),
        |outage| {
            outage.fence(1);
            assert_eq!(outage.request_unclean_election(), 3);
            outage.restart(3);
            outage.0.heartbeat(1, false, false);
        },
        |outage| outage.0.log_reports = LogReports::default(),
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut outage = Outage::new();
        let late = outage.operation(1, log, None);
        outage.0.run(late.clone());
        end(&mut outage);
        if index < 2 {
            outage.0.run(late);
        }
        assert_eq!([outage.report(2, log), outage.report(3, log)], [NO_LEADER; 2], "{index}");
        assert_eq!(outage.report(1, (&[(0, 0)], 5)), 3);
    }
}

#[test]
fn the_best_log_is_awaited_while_its_broker_is_fenced() {
    let mut outage = Outage::new();
    outage.fence(2);
    let leaders = [(1, 10), (2, 12), (3, 10)].map(|(id, end)| outage.report(id, (&[(0, 0)], end)));
    assert_eq!(leaders, [NO_LEADER; 3]);
    outage.0.heartbeat(2, false, false);
    assert_eq!(outage.leader(), 2);
}

#[test]
fn an_unclean_election_takes_the_best_log_that_is_there() {
    let waiting = || {
        let mut outage = Outage::new();
        outage.fence(3);
        outage.report(1, (&[(0, 0)], 10));
        outage.report(2, (&[(0, 0)], 12));
        assert!(outage.0.run(Operation::ElectUncleanLeaders).records.is_empty());
        outage
    };
    assert_eq!(waiting().request_unclean_election(), 2);

    let mut outage = waiting();
    outage.set("unclean.leader.election.enable", "true");
    outage.0.run(Operation::ElectUncleanLeaders);
    assert_eq!(outage.leader(), 2);
}

/// Beside a broker that was gone at the adoption, the last leader was elected with an empty log, and erased the other's.
#[test]
fn the_best_log_leads_beside_a_registration_that_kafka_left() {
    for features_off in [&[][..], &[ELIGIBLE_LEADER_REPLICAS_VERSION]] {
        let mut outage = Outage::before(features_off);
        outage.fence(3);
        let mut records = outage.0.image.records();
        for record in &mut records {
            match record {
                Record::RegisterBroker(broker) if broker.broker_id == 3 => broker.features.clear(),
                _ => {}
            }
        }
        records.push(Record::Adopted(AdoptedRecord { end_offset: 0, epoch: 0, kept_features: Vec::new() }));
        outage.0.image = MetadataImage::from_records(&records, outage.0.image.offset, 1);

        (1..=2).for_each(|id| outage.restart(id));
        assert_eq!((outage.leader(), outage.report(2, NO_LOG)), (NO_LEADER, NO_LEADER));
        assert_eq!(outage.report(1, (&[(0, 0)], 10)), 1);
    }
}
