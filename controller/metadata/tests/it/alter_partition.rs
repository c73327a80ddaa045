//! AlterPartition: a leader changes its in-sync replicas, or reports that it has recovered.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::{AlterPartitionRequest, BrokerId};
use milena_metadata::record::{LEADER_RECOVERED, LEADER_RECOVERING, PartitionChangeRecord};
use milena_metadata::{Decision, Operation, Record, Response};
use uuid::Uuid;

use crate::support::Cluster;
use crate::topics::{create, new_topic};

/// One partition on brokers 1, 2 and 3.
fn cluster() -> (Cluster, [i32; 3]) {
    let mut cluster = Cluster::with_brokers(3);
    create(&mut cluster, vec![new_topic("t", 1, 3)]);
    let replicas = cluster.topic("t").partitions[&0].replicas.clone().try_into().unwrap();
    (cluster, replicas)
}

fn in_sync(cluster: &Cluster, isr: &[i32]) -> Vec<BrokerState> {
    let epoch = |id: &i32| cluster.image.brokers.get(*id).map_or(-1, |broker| broker.epoch);
    isr.iter().map(|id| BrokerState::default().with_broker_id(BrokerId(*id)).with_broker_epoch(epoch(id))).collect()
}

/// The request of a leader whose metadata is up to date.
pub(crate) fn wanted(cluster: &Cluster, isr: &[i32]) -> PartitionData {
    let partition = &cluster.topic("t").partitions[&0];
    PartitionData::default()
        .with_leader_epoch(partition.leader_epoch)
        .with_partition_epoch(partition.partition_epoch)
        .with_new_isr_with_epochs(in_sync(cluster, isr))
}

pub(crate) fn alter_partition_request(cluster: &Cluster, broker: i32, partition: PartitionData) -> Operation {
    let topic = TopicData::default().with_topic_id(cluster.topic("t").id).with_partitions(vec![partition]);
    let request = AlterPartitionRequest::default()
        .with_broker_id(BrokerId(broker))
        .with_broker_epoch(cluster.image.brokers.get(broker).unwrap().epoch)
        .with_topics(vec![topic]);
    Operation::AlterPartition { version: 3, request }
}

/// Error code, ISR and partition epoch of the answer's only row.
fn partition_outcome(decision: &Decision) -> (i16, Vec<i32>, i32) {
    let Response::AlterPartition(response) = &decision.response else { panic!("not AlterPartition") };
    assert_eq!(response.error_code, 0);
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.isr.iter().map(|id| id.0).collect(), partition.partition_epoch)
}

#[test]
fn a_follower_leaves_the_isr_and_joins_it_again() {
    let (mut cluster, [a, b, c]) = cluster();
    for (isr, epoch) in [(vec![a, c], 1), (vec![a, b, c], 2)] {
        let decision = cluster.run(alter_partition_request(&cluster, a, wanted(&cluster, &isr)));
        let change =
            PartitionChangeRecord { isr: Some(isr.clone()), ..PartitionChangeRecord::new(cluster.topic("t").id, 0) };
        assert_eq!(decision.records, [Record::PartitionChange(change)]);
        assert_eq!(partition_outcome(&decision), (0, isr, epoch));
        assert_eq!(cluster.topic("t").partitions[&0].leader_epoch, 0, "the leader leads on");
    }
    let decision = cluster.run(alter_partition_request(&cluster, a, wanted(&cluster, &[a, b, c])));
    assert!(decision.records.is_empty(), "nothing changes");
    assert_eq!(partition_outcome(&decision), (0, vec![a, b, c], 2));
}

#[test]
fn requests_that_kafka_refuses_are_refused() {
    let (mut cluster, [a, b, c]) = cluster();
    cluster.run(alter_partition_request(&cluster, a, wanted(&cluster, &[a, b])));
    // The leader epoch rises to 1, the partition epoch to 2.
    let epoch = cluster.image.brokers.get(a).unwrap().epoch;
    cluster.run(Operation::FenceBroker { broker_id: a, broker_epoch: epoch });
    assert_eq!(cluster.topic("t").partitions[&0].leader, b);

    let check = |broker: i32, change: &dyn Fn(&mut PartitionData), error: ResponseError| {
        let mut partition = wanted(&cluster, &[b]);
        change(&mut partition);
        let decision = cluster.decide(alter_partition_request(&cluster, broker, partition));
        assert_eq!(partition_outcome(&decision), (error.code(), vec![], 0), "{error:?}");
        assert!(decision.records.is_empty());
    };
    check(b, &|wanted| wanted.partition_index = 1, ResponseError::UnknownTopicOrPartition);
    check(b, &|wanted| wanted.leader_epoch = 2, ResponseError::NotController);
    check(b, &|wanted| wanted.partition_epoch = 3, ResponseError::NotController);
    check(b, &|wanted| wanted.leader_epoch = 0, ResponseError::FencedLeaderEpoch);
    check(c, &|_| {}, ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.partition_epoch = 1, ResponseError::InvalidUpdateVersion);
    check(b, &|wanted| wanted.new_isr_with_epochs = in_sync(&cluster, &[b, 4]), ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.new_isr_with_epochs = in_sync(&cluster, &[b, b]), ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.new_isr_with_epochs = in_sync(&cluster, &[c]), ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.leader_recovery_state = LEADER_RECOVERING, ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.leader_recovery_state = 2, ResponseError::InvalidRequest);
    check(b, &|wanted| wanted.new_isr_with_epochs = in_sync(&cluster, &[b, a]), ResponseError::IneligibleReplica);
    let restarted = |wanted: &mut PartitionData| {
        wanted.new_isr_with_epochs = in_sync(&cluster, &[b, c]);
        wanted.new_isr_with_epochs[1].broker_epoch -= 1;
    };
    check(b, &restarted, ResponseError::IneligibleReplica);

    let Operation::AlterPartition { version, mut request } =
        alter_partition_request(&cluster, b, wanted(&cluster, &[b]))
    else {
        panic!()
    };
    request.topics[0].topic_id = Uuid::from_u128(5);
    let decision = cluster.decide(Operation::AlterPartition { version, request: request.clone() });
    assert_eq!(partition_outcome(&decision).0, ResponseError::UnknownTopicId.code());
    request.broker_epoch -= 1;
    let decision = cluster.decide(Operation::AlterPartition { version, request });
    let Response::AlterPartition(response) = decision.response else { panic!("not AlterPartition") };
    assert_eq!((response.error_code, response.topics.len()), (ResponseError::StaleBrokerEpoch.code(), 0));
}

#[test]
fn others_join_the_isr_once_the_leader_has_recovered() {
    let (mut cluster, [a, b, c]) = cluster();
    for id in [c, b, a] {
        cluster.start_broker(id, 99, -1);
    }
    cluster.report_equal_logs("t");
    let partition = std::sync::Arc::clone(&cluster.topic("t").partitions[&0]);
    let leader = partition.leader;
    assert_eq!((&*partition.isr, partition.leader_recovery_state), (&[leader][..], LEADER_RECOVERING));

    let too_early = wanted(&cluster, &[a, b, c]).with_leader_recovery_state(LEADER_RECOVERING);
    let refused = cluster.run(alter_partition_request(&cluster, leader, too_early));
    assert_eq!(partition_outcome(&refused).0, ResponseError::InvalidRequest.code());

    let recovered = cluster.run(alter_partition_request(&cluster, leader, wanted(&cluster, &[leader])));
    let change = PartitionChangeRecord {
        leader_recovery_state: LEADER_RECOVERED,
        ..PartitionChangeRecord::new(cluster.topic("t").id, 0)
    };
    assert_eq!(recovered.records, [Record::PartitionChange(change)]);
    let joined = cluster.run(alter_partition_request(&cluster, leader, wanted(&cluster, &[a, b, c])));
    assert_eq!(partition_outcome(&joined).1, [a, b, c]);
}

#[test]
fn a_leader_gets_an_epoch_above_those_of_its_log() {
    let (mut cluster, [a, b, c]) = cluster();
    let with_log_epoch = |cluster: &Cluster, epoch: i32| {
        let mut data = wanted(cluster, &[a, b, c]);
        data.unknown_tagged_fields.insert(milena_metadata::decide::LOG_EPOCH, epoch.to_be_bytes().to_vec().into());
        data
    };
    for (broker, epoch) in [(b, 12), (a, -1), (a, i32::MAX)] {
        let decision = cluster.run(alter_partition_request(&cluster, broker, with_log_epoch(&cluster, epoch)));
        assert_eq!((partition_outcome(&decision).0, decision.records.len()), (ResponseError::InvalidRequest.code(), 0));
    }

    let decision = cluster.run(alter_partition_request(&cluster, a, with_log_epoch(&cluster, 12)));
    assert_eq!(partition_outcome(&decision), (0, vec![a, b, c], 1));
    let partition = &cluster.topic("t").partitions[&0];
    assert_eq!((partition.leader, partition.leader_epoch), (a, 13));
}

/// Brokers whose disks filled together each saw the others in sync, and no partition had a leader.
#[test]
fn the_last_in_sync_replica_is_not_fenced_at_its_own_wish() {
    let (mut cluster, [a, b, c]) = cluster();
    for broker in [a, b, c] {
        cluster.heartbeat(broker, true, false);
    }
    assert_eq!([a, b, c].map(|broker| cluster.image.brokers.is_unfenced(broker)), [false, false, true]);
    assert_eq!(cluster.topic("t").partitions[&0].leader, c);
}
