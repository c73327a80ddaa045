//! AlterPartitionReassignments: replicas that move to other brokers, and moves that are given up.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest};
use milena_metadata::image::PartitionRegistration;
use milena_metadata::{Operation, Response};

use crate::alter_partition::{alter_partition_request, wanted};
use crate::support::{Cluster, directory, topic_name};
use crate::topics::{assigned, create};

/// One partition on brokers 1 and 2 of five.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_brokers(5);
    create(&mut cluster, vec![assigned("t", &[(0, &[1, 2])])]);
    cluster
}

/// `None` gives the move up. Returns the error code and message.
pub(crate) fn reassign(cluster: &mut Cluster, replicas: Option<&[i32]>) -> (i16, Option<String>) {
    let replicas = replicas.map(|replicas| replicas.iter().map(|id| BrokerId(*id)).collect());
    let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(replicas);
    let topic = ReassignableTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let decision = cluster.run(Operation::AlterPartitionReassignments { version: 1, request });
    let Response::AlterPartitionReassignments(response) = decision.response else { panic!("another answer") };
    let result = &response.responses[0].partitions[0];
    (result.error_code, result.error_message.as_ref().map(ToString::to_string))
}

fn partition(cluster: &Cluster) -> PartitionRegistration {
    PartitionRegistration::clone(&cluster.topic("t").partitions[&0])
}

/// The leader reports these in-sync replicas.
pub(crate) fn in_sync(cluster: &mut Cluster, isr: &[i32]) {
    let leader = partition(cluster).leader;
    let operation = alter_partition_request(cluster, leader, wanted(cluster, isr));
    cluster.run(operation);
}

#[test]
fn a_cordoned_broker_keeps_a_replica_and_gets_no_new_one() {
    let mut cluster = cluster();
    for broker_id in [2, 3] {
        let broker_epoch = cluster.image.brokers.get(broker_id).unwrap().epoch;
        cluster.run(Operation::CordonLogDirs { broker_id, broker_epoch, cordoned: vec![directory(broker_id)] });
    }

    let cordoned = "The manual partition assignment includes broker 3, but all its log directories are cordoned.";
    assert_eq!(reassign(&mut cluster, Some(&[1, 3])), (39, Some(cordoned.to_owned())));
    assert_eq!(reassign(&mut cluster, Some(&[2])).0, 39, "only cordoned brokers would remain");
    assert_eq!(reassign(&mut cluster, Some(&[4, 2])), (0, None));

    create(&mut cluster, vec![assigned("u", &[(0, &[1, 2])])]);
    assert!(cluster.image.topics.by_name("u").is_none());
}

#[test]
fn a_move_ends_when_the_new_replicas_are_in_sync() {
    let mut cluster = cluster();
    assert_eq!(reassign(&mut cluster, Some(&[3, 4])), (0, None));
    let moving = partition(&cluster);
    assert_eq!(
        (moving.replicas, moving.adding_replicas, moving.removing_replicas),
        (vec![3, 4, 1, 2], vec![3, 4], vec![1, 2])
    );
    assert_eq!((moving.leader, moving.leader_epoch), (1, 0), "nothing changes for clients yet");

    in_sync(&mut cluster, &[1, 2, 3]);
    assert!(partition(&cluster).is_reassigning(), "4 is missing");
    in_sync(&mut cluster, &[1, 2, 3, 4]);
    let moved = partition(&cluster);
    assert!(!moved.is_reassigning());
    assert_eq!((moved.replicas, moved.isr, moved.leader, moved.leader_epoch), (vec![3, 4], vec![3, 4], 3, 1));
}

#[test]
fn a_move_that_is_given_up_leaves_the_replicas_as_they_were() {
    let mut cluster = cluster();
    assert_eq!(reassign(&mut cluster, None).0, ResponseError::NoReassignmentInProgress.code());
    // Asked for twice, as `--additional` does: what was there before is not forgotten.
    reassign(&mut cluster, Some(&[3, 4]));
    reassign(&mut cluster, Some(&[3, 4]));
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(reassign(&mut cluster, None), (0, None));
    let partition = partition(&cluster);
    assert!(!partition.is_reassigning());
    assert_eq!((partition.replicas, partition.isr, partition.leader), (vec![1, 2], vec![1, 2], 1));
    assert_eq!(partition.leader_epoch, 1, "3 must not fetch any longer");
}

#[test]
fn a_replica_that_was_never_in_sync_is_always_one_that_is_being_added() {
    let mut cluster = cluster();
    reassign(&mut cluster, Some(&[1, 3]));
    reassign(&mut cluster, Some(&[1, 4]));
    let moving = partition(&cluster);
    assert_eq!((moving.adding_replicas, moving.removing_replicas), (vec![4], vec![2]));

    reassign(&mut cluster, Some(&[1, 3]));
    assert_eq!(partition(&cluster).adding_replicas, [3]);
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(partition(&cluster).replicas, [1, 3]);
}

#[test]
fn unknown_and_repeated_brokers_are_refused() {
    let mut cluster = cluster();
    for replicas in [&[1, 9][..], &[1, 1], &[]] {
        assert_eq!(reassign(&mut cluster, Some(replicas)).0, ResponseError::InvalidReplicaAssignment.code());
    }
    assert!(!partition(&cluster).is_reassigning());
}

/// Each partition of the topic was looked for in the request.
#[test]
fn named_partitions_are_listed_in_the_order_of_the_request() {
    let mut cluster = Cluster::with_brokers(2);
    create(&mut cluster, vec![assigned("t", &[(0, &[1]), (1, &[1]), (2, &[1])])]);
    let moved =
        |index| ReassignablePartition::default().with_partition_index(index).with_replicas(Some(vec![BrokerId(2)]));
    let topic = ReassignableTopic::default().with_name(topic_name("t")).with_partitions(vec![moved(0), moved(2)]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    cluster.run(Operation::AlterPartitionReassignments { version: 1, request });

    let named =
        ListPartitionReassignmentsTopics::default().with_name(topic_name("t")).with_partition_indexes(vec![2, 9, 1, 0]);
    let request = ListPartitionReassignmentsRequest::default().with_topics(Some(vec![named]));
    let decision = cluster.decide(Operation::ListPartitionReassignments { version: 0, request });
    let Response::ListPartitionReassignments(response) = decision.response else { panic!("another answer") };
    assert_eq!(response.topics[0].partitions.iter().map(|result| result.partition_index).collect::<Vec<_>>(), [2, 0]);
}
